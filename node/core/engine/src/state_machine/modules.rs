//! The replicated registry: which module serves which method, from which log index on.
//!
//! A row says that a module is active, its generation is the log index of its activation, and its
//! wasm lies beside it, in parts; all of it is in the state, so a snapshot brings everything a new
//! node needs. Each node compiles the code itself, again at each start. A stopped module keeps its
//! row, its code and its state, and serves nothing.
//!
//! A module's name is the name it was activated under; that is its key space. A service belongs to
//! one module: a second one that claims a service already served is refused.

use std::collections::BTreeMap;
use std::sync::Arc;

use balsa_protocol::command as pb;
use balsa_protocol::ids::ModuleHash;
use balsa_protocol::limits::{METHOD_BYTES_MAX, Replicated};
use bytes::Bytes;

use super::module_lifecycle::cannot_load;
use super::rows::{self, corrupt, hash_of};
use super::versions::Feature;
use super::{View, settings, uploads};
use crate::storage::ReadView;
use crate::storage::keys::{self, MODULE_NAME_BYTES_MAX};
use crate::wasm::{Engine, HostFault, Method, Module};

/// A module that serves.
#[derive(Debug, Clone)]
pub struct ActiveModule {
    /// The log index of its activation.
    pub generation: u64,
    /// Its code.
    pub module: Module,
    /// Its own limits.
    pub limits: pb::ModuleLimits,
    /// Its settings.
    pub config: String,
    /// As in its [row](pb::ActiveModule::counts_equal_effects).
    pub counts_equal_effects: bool,
}

/// All modules that have state here, by name.
#[derive(Debug, Clone, Default)]
pub struct Registry {
    /// Of those that serve and of those that do not.
    rows: BTreeMap<String, pb::ActiveModule>,
    /// Those that serve.
    active: BTreeMap<String, ActiveModule>,
}

impl ActiveModule {
    fn of(row: &pb::ActiveModule, module: Module) -> Self {
        Self {
            generation: row.generation,
            module,
            limits: row.limits.unwrap_or_default(),
            config: row.config.clone(),
            counts_equal_effects: row.counts_equal_effects,
        }
    }
}

impl View {
    /// The cluster's limits, raised to those that `module` declares.
    pub fn limits_for(&self, module: &Module) -> Replicated {
        let all = self.limits;
        let own = module.limits().filter(|_| self.progress.has(Feature::OwnLimits));
        let Some(own) = own else { return all };
        settings::clamp(Replicated {
            command_fuel: all.command_fuel.max(own.command_fuel),
            query_fuel: all.query_fuel.max(own.query_fuel),
            memory_bytes: all.memory_bytes.max(own.memory_bytes),
            command_write_bytes: all.command_write_bytes.max(own.command_write_bytes),
            ..all
        })
    }

    /// The same, with the fuel that an operator has given it.
    pub fn limits_of(&self, active: &ActiveModule) -> Replicated {
        let all = self.limits_for(&active.module);
        let (command, query) = (active.limits.command_fuel, active.limits.query_fuel);
        Replicated {
            command_fuel: command.map_or(all.command_fuel, settings::clamp_command_fuel),
            query_fuel: query.map_or(all.query_fuel, settings::clamp_query_fuel),
            ..all
        }
    }

    /// This state as it would be if these modules were stopped. Only the registry differs, so the
    /// result is for checks.
    pub fn after_stopping(&self, names: &[String]) -> Self {
        let mut view = self.clone();
        for row in names.iter().filter_map(|name| self.registry.row(name)) {
            let stopped = pb::ActiveModule { serving: pb::Serving::Stopped.into(), ..row.clone() };
            Arc::make_mut(&mut view.registry).set(stopped, None);
        }
        view
    }
}

#[cfg(any(test, feature = "testing"))]
impl FromIterator<Module> for Registry {
    fn from_iter<I: IntoIterator<Item = Module>>(modules: I) -> Self {
        let active = modules.into_iter().map(|module| {
            (module.name().to_owned(), ActiveModule::of(&pb::ActiveModule::default(), module))
        });
        Self { active: active.collect(), ..Self::default() }
    }
}

impl Registry {
    /// The registry in `view`, compiled.
    pub(super) fn load(engine: &Engine, view: &ReadView) -> Result<Self, HostFault> {
        let mut registry = Self::default();
        for row in rows::load_all::<pb::ActiveModule>(view, keys::modules())? {
            let serves = row.serving() == pb::Serving::Serving;
            let module = serves.then(|| compile(engine, view, &row)).transpose()?;
            registry.set(row, module);
        }
        Ok(registry)
    }

    /// The module that serves `path`, with its name and the method.
    pub fn resolve(&self, path: &str) -> Option<(&str, &ActiveModule, &Method)> {
        self.active
            .iter()
            .find_map(|(name, active)| Some((name.as_str(), active, active.module.method(path)?)))
    }

    /// The module `name`, if it serves.
    pub fn get(&self, name: &str) -> Option<&ActiveModule> {
        self.active.get(name)
    }

    /// All that serve, ascending by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &ActiveModule)> {
        self.active.iter().map(|(name, active)| (name.as_str(), active))
    }

    /// The row of the module `name`, whether it serves or not.
    pub fn row(&self, name: &str) -> Option<&pb::ActiveModule> {
        self.rows.get(name)
    }

    /// All rows, ascending by name.
    pub fn rows(&self) -> impl Iterator<Item = &pb::ActiveModule> {
        self.rows.values()
    }

    /// The size of the code with this hash, if a module keeps it, whether it serves or not.
    pub(super) fn size_of(&self, hash: ModuleHash) -> Option<u64> {
        self.rows().flat_map(kept_code).find(|(kept, _)| **kept == hash.0[..]).map(|(_, size)| size)
    }

    /// Whether none is active: the genesis entry is not applied yet, or all were stopped.
    pub fn is_empty(&self) -> bool {
        self.active.is_empty()
    }

    /// The modules that serve, ascending by name.
    pub fn modules(&self) -> impl Iterator<Item = &Module> {
        self.active.values().map(|active| &active.module)
    }

    /// Sets the row of a module, which serves if `module` is given.
    pub(super) fn set(&mut self, row: pb::ActiveModule, module: Option<Module>) {
        match module {
            Some(module) => self.active.insert(row.name.clone(), ActiveModule::of(&row, module)),
            None => self.active.remove(&row.name),
        };
        self.rows.insert(row.name.clone(), row);
    }

    /// The same modules, for the rehearsal that has this engine.
    pub(super) fn in_rehearsal(&self, engine: &Engine) -> Self {
        let mut registry = self.clone();
        registry.active.values_mut().for_each(|it| it.module = it.module.in_rehearsal(engine));
        registry
    }

    /// The modules other than `name` that serve a service of `module`, with their generations.
    pub(super) fn rivals(&self, name: &str, module: &Module) -> Vec<(String, u64)> {
        let is_claimed = |served: &Method| {
            module.methods().iter().any(|method| service(&method.path) == service(&served.path))
        };
        self.iter()
            .filter(|(other, it)| *other != name && it.module.methods().iter().any(is_claimed))
            .map(|(other, active)| (other.to_owned(), active.generation))
            .collect()
    }

    /// For a fork that no longer has the rows of other modules.
    pub(super) fn stop_all_but(&mut self, name: &str) {
        self.active.retain(|other, _| other == name);
    }

    /// For a fork: changes the quota of a module that serves, without a trace in its row.
    pub(super) fn set_quota(&mut self, name: &str, max_bytes: u64) {
        if let Some(active) = self.active.get_mut(name) {
            active.limits.max_bytes = Some(max_bytes);
        }
    }

    /// Removes a module that does not serve.
    pub(super) fn remove(&mut self, name: &str) {
        self.rows.remove(name);
    }

    /// Why no module can be called `name`, in words; `None` if one can.
    pub fn bad_name(name: &str) -> Option<String> {
        let is_bad = name.is_empty() || name.len() > MODULE_NAME_BYTES_MAX;
        is_bad.then(|| format!("a module's name has 1 to {MODULE_NAME_BYTES_MAX} bytes"))
    }

    /// Why `module` cannot be called `name`, in words; `None` if it can.
    pub fn misnamed(name: &str, module: &Module) -> Option<String> {
        if let Some(why) = Self::bad_name(name) {
            return Some(why);
        }
        let long = module.methods().iter().find(|method| method.path.len() > METHOD_BYTES_MAX)?;
        Some(format!("the path of method {} is longer than {METHOD_BYTES_MAX} bytes", long.path))
    }

    /// A service of `module` that another module than `name` serves, in words; `None` if there is
    /// none.
    pub fn taken(&self, name: &str, module: &Module) -> Option<String> {
        let others = || self.active.iter().filter(|(other, _)| *other != name);
        module.methods().iter().map(|method| service(&method.path)).find_map(|wanted| {
            let serves = |active: &ActiveModule| {
                active.module.methods().iter().any(|m| service(&m.path) == wanted)
            };
            let (other, _) = others().find(|(_, active)| serves(active))?;
            Some(format!(
                "service {wanted} is claimed by module {name} and served by module {other} already"
            ))
        })
    }
}

/// Hash and size of a module's code, and of the code before it.
pub(super) fn kept_code(row: &pb::ActiveModule) -> impl Iterator<Item = (&Bytes, u64)> {
    let previous = row.previous.iter().map(|previous| (&previous.hash, previous.size));
    [(&row.hash, row.size)].into_iter().chain(previous)
}

fn compile(engine: &Engine, view: &ReadView, row: &pb::ActiveModule) -> Result<Module, HostFault> {
    let wasm = uploads::assemble(hash_of(&row.hash)?, row.size, |key| view.get(key))?;
    let wasm = wasm.ok_or_else(|| {
        corrupt(format!("the code of module {} is not what was activated", row.name))
    })?;
    Module::load(engine, &wasm).map_err(|why| cannot_load(&row.name, &why))
}

/// `/kvstore.v1.KvStore/Put` belongs to `kvstore.v1.KvStore`.
fn service(path: &str) -> &str {
    let path = path.trim_start_matches('/');
    path.split_once('/').map_or(path, |(service, _)| service)
}
