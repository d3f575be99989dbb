//! The methods of all active modules, by path.
//!
//! A [`Table`] belongs to one catalog, and is rebuilt when a module is activated. A request needs
//! one hash look-up, and finds its counters without a lock.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use balsa_engine::state_machine::Registry;
use balsa_engine::wasm::Method;
use balsa_protojson::Plans;
use balsa_telemetry::measure::CallMeter;
use balsa_telemetry::metrics::Metrics;
use bytes::Bytes;
use parking_lot::Mutex;

use super::canonical::can_hold_map;
use super::options::Options;
use super::reflection::reflection;
use super::rest::{self, Binding};
use crate::api::wire::services::Services;
use crate::api::wire::split;

/// One served method.
#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) method: Method,
    /// Counts its calls.
    pub(crate) meter: Arc<CallMeter>,
    /// The names of the metadata that its module reads.
    pub(crate) request_metadata: Vec<String>,
    /// Whether its module can set metadata.
    pub(crate) sets_metadata: bool,
    pub(crate) options: Options,
    /// For the JSON of its module's messages.
    pub(crate) plans: Plans,
    can_hold_map: OnceLock<bool>,
}

impl Route {
    /// Whether equal requests can have different bytes.
    pub(super) fn can_hold_map(&self) -> bool {
        *self.can_hold_map.get_or_init(|| can_hold_map(self.method.descriptor.input()))
    }
}

/// The methods of one catalog.
pub(crate) struct Table {
    /// Kept, so that no other catalog can have its address.
    catalog: Arc<Registry>,
    /// By path.
    pub(crate) routes: HashMap<String, Arc<Route>>,
    /// REST paths, in order of precedence.
    pub(crate) rest: Vec<Binding>,
    /// `/openapi.json`, once it was requested.
    pub(crate) openapi: OnceLock<Bytes>,
    /// Method names by service, both ascending.
    services: BTreeMap<String, Vec<String>>,
    pub(crate) reflection: Services,
}

impl Table {
    pub(crate) fn new(catalog: Arc<Registry>, metrics: &Metrics) -> Self {
        let (mut routes, mut services) = (HashMap::new(), BTreeMap::<_, Vec<_>>::new());
        let modules = || catalog.modules();
        let mut methods = Vec::new();
        for module in modules() {
            let (options, problems) = Options::of(module);
            let plans = Plans::new(module.descriptors());
            problems.iter().for_each(|problem| tracing::warn!("{problem}"));
            for (method, options) in module.methods().iter().zip(options) {
                methods.push((method, options.rest()));
                let Some((service, name)) = split(&method.path) else { continue };
                services.entry(service.to_owned()).or_default().push(name.to_owned());
                let meter = metrics.calls(module.name(), method);
                let route = Arc::new(Route {
                    method: method.clone(),
                    meter,
                    request_metadata: module.request_metadata().into(),
                    sets_metadata: module.sets_metadata(),
                    options,
                    plans: plans.clone(),
                    can_hold_map: OnceLock::new(),
                });
                routes.insert(method.path.clone(), route);
            }
        }
        let rest = Binding::all(methods.into_iter());
        let descriptors = modules().map(|module| (module.name(), module.descriptors()));
        let names = services.keys().map(String::as_str);
        let reflection = reflection(names, descriptors).unwrap_or_else(|error| {
            tracing::warn!(%error, "there is no reflection for the active modules");
            Services::default()
        });
        Self { catalog, routes, rest, openapi: OnceLock::new(), services, reflection }
    }

    /// The method that a web request calls, possibly by a REST path.
    pub(crate) fn find(
        &self,
        verb: &http::Method,
        path: &str,
    ) -> Option<(Arc<Route>, Option<rest::Call>)> {
        if let Some(route) = self.routes.get(path) {
            return Some((Arc::clone(route), None));
        }
        let call = self.rest.iter().find_map(|binding| binding.call(verb, path))?;
        Some((Arc::clone(self.routes.get(&call.method)?), Some(call)))
    }

    pub(crate) fn serves(&self, service: &str) -> bool {
        self.services.contains_key(service)
    }

    /// The error for an unknown `path`, with the known ones.
    pub(crate) fn no_such_method(&self, path: &str) -> String {
        let known = split(path)
            .and_then(|(service, method)| Some((service, method, self.services.get(service)?)));
        match known {
            Some((service, method, methods)) => {
                format!("{service} has no method {method}; it has: {}", methods.join(", "))
            }
            None => {
                let services: Vec<_> = self.services.keys().map(String::as_str).collect();
                format!("no active module serves {path}; services are: {}", services.join(", "))
            }
        }
    }
}

/// The table of the current catalog.
pub(crate) struct Routes {
    metrics: Arc<Metrics>,
    table: ArcSwap<Table>,
    /// All threads see a new catalog at the same time, and one builds its table.
    building: Mutex<()>,
}

impl Routes {
    pub(crate) fn new(catalog: Arc<Registry>, metrics: Arc<Metrics>) -> Self {
        let table = ArcSwap::from_pointee(Table::new(catalog, &metrics));
        Self { metrics, table, building: Mutex::new(()) }
    }

    /// The method with this path. Leaves the table's reference count alone, which all threads
    /// would write.
    pub(crate) fn get(&self, catalog: &Arc<Registry>, path: &str) -> Option<Arc<Route>> {
        let table = self.table.load();
        match Arc::ptr_eq(&table.catalog, catalog) {
            true => table.routes.get(path).cloned(),
            false => self.table(catalog).routes.get(path).cloned(),
        }
    }

    /// The table of `catalog`, which is rebuilt if the catalog is new.
    pub(crate) fn table(&self, catalog: &Arc<Registry>) -> Arc<Table> {
        let built = || Some(self.table.load_full()).filter(|it| Arc::ptr_eq(&it.catalog, catalog));
        if let Some(table) = built() {
            return table;
        }
        let _building = self.building.lock();
        built().unwrap_or_else(|| {
            let table = Arc::new(Table::new(Arc::clone(catalog), &self.metrics));
            self.table.store(Arc::clone(&table));
            table
        })
    }
}
