//! Several modules in one test.
//!
//! Each has a [`Host`] of its own. The one that the test works with holds the others, and they take
//! log index, time and the like from it before they run.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::{fmt, mem};

use prost::Message;
use prost::bytes::Bytes;

use super::{COMMAND, Exports, Host, QUERY, joined};
use crate::context::Context;
use crate::rpc::Rpc;
use crate::service::{self, Kind, Method, Reply};
use crate::status::Status;

/// A method, and its code.
pub(super) type Route =
    (Method, Arc<dyn Fn(&mut Context, Bytes) -> Result<Reply, Status> + Send + Sync>);

/// What other modules see of one.
#[derive(Clone, Default)]
pub(super) struct Module {
    pub(super) exports: Exports,
    roles: Vec<String>,
    fakes: BTreeMap<&'static str, Route>,
}

impl Module {
    pub(super) fn name(&self) -> &'static str {
        if self.exports.name.is_empty() { "test" } else { self.exports.name }
    }

    /// What its callees get from the import `caller`.
    pub(super) fn as_caller(&self) -> String {
        self.roles.iter().fold(format!("module:{}", self.name()), |text, role| text + "\n" + role)
    }

    pub(super) fn route(&self, path: &str) -> Option<Route> {
        self.fakes.get(path).cloned().or_else(|| {
            self.exports.services.iter().find_map(|&(methods, call)| -> Option<Route> {
                let at = methods.iter().position(|method| method.path == path)?;
                Some((methods[at], Arc::new(move |ctx, input| call(ctx, at as u32, input))))
            })
        })
    }
}

impl fmt::Debug for Module {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Host {
    /// Adds another module, with a state of its own, as [`of`](Self::of) would create it:
    /// `host.add(ledger::BALSA_EXPORTS)`. All modules can call each other: there are no access
    /// rules. [`advance`](Self::advance) runs the timers of all.
    ///
    /// # Panics
    /// If its name or one of its methods is taken, or if its `init` fails.
    pub fn add(&mut self, exports: Exports) {
        let name = exports.name;
        assert!(self.named(name).is_none(), "there is a module {name} already");
        let methods = exports.services.iter().flat_map(|(methods, _)| *methods);
        methods.for_each(|method| self.expect_free(name, method.path));
        let module = Module { exports, ..Module::default() };
        self.world.others.push(Self { module, ..Self::default() });
        self.within(name, |host| host.install(exports));
    }

    /// Gives a module a method, or replaces it, and creates the module if needed:
    /// `host.fake("ledger", LedgerClient::TRANSFER, |ctx, request| ..)`. The function works on the
    /// state of that module, and its writes are undone like those of a real one.
    ///
    /// # Panics
    /// If another module has the method.
    pub fn fake<Request: Message + Default, Response: Message>(
        &mut self,
        module: &'static str,
        rpc: Rpc<Request, Response>,
        method: impl Fn(&mut Context, Request) -> Result<Response, Status> + Send + Sync + 'static,
    ) {
        self.expect_free(module, rpc.path);
        if self.named(module).is_none() {
            self.add(Exports::default().named(module).shares_index(true));
        }
        let route: Route = (
            Method { path: rpc.path, kind: rpc.kind, streaming: false },
            Arc::new(move |ctx, input| service::answer(input, |request| method(ctx, request))),
        );
        self.within(module, |host| host.module.fakes.insert(rpc.path, route));
    }

    /// Calls a method of any module as a client: `host.request(LedgerClient::TRANSFER, &request)`.
    ///
    /// # Panics
    /// If no module has it.
    pub fn request<Request: Message, Response: Message + Default>(
        &mut self,
        rpc: Rpc<Request, Response>,
        request: &Request,
    ) -> Result<Response, Status> {
        let (module, route) =
            self.serving(rpc.path).unwrap_or_else(|| panic!("no module has {}", rpc.path));
        self.index += u64::from(route.0.kind == Kind::Command);
        let reply = self.within(module, |host| host.serve(&route, &request.encode_to_vec()))?;
        Ok(Response::decode(Bytes::from(reply)).expect("the response fits the client's .proto"))
    }

    /// Runs a part of the test with the host of another module:
    /// `host.within("ledger", |ledger| ledger.dump())`.
    ///
    /// # Panics
    /// If there is no such module.
    pub fn within<T>(&mut self, module: &str, part: impl FnOnce(&mut Self) -> T) -> T {
        let own = self.module.name();
        self.switch_to(module);
        let result = catch_unwind(AssertUnwindSafe(|| part(self)));
        self.switch_to(own);
        result.unwrap_or_else(|panic| resume_unwind(panic))
    }

    /// Sets the roles that this module has when it calls others.
    pub fn set_roles(&mut self, roles: &[&str]) {
        self.module.roles = roles.iter().map(|role| (*role).to_owned()).collect();
    }

    fn all(&self) -> impl Iterator<Item = &Self> {
        [self].into_iter().chain(&self.world.others)
    }

    pub(super) fn named(&self, module: &str) -> Option<&Self> {
        self.all().find(|host| host.module.name() == module)
    }

    fn serving(&self, path: &str) -> Option<(&'static str, Route)> {
        self.all().find_map(|host| Some((host.module.name(), host.module.route(path)?)))
    }

    fn expect_free(&self, module: &str, path: &str) {
        let owner = self.serving(path).map_or(module, |(owner, _)| owner);
        assert!(owner == module, "module {owner} has {path} already");
    }

    fn switch_to(&mut self, module: &str) {
        if self.module.name() == module {
            return;
        }
        let at = self.world.others.iter().position(|host| host.module.name() == module);
        let at = at.unwrap_or_else(|| panic!("there is no module {module}"));
        let mut world = mem::take(&mut self.world);
        world.others[at].follow(self);
        mem::swap(self, &mut world.others[at]);
        self.world = world;
    }

    /// Takes over what belongs to the cluster and the client, and not to a module.
    pub(super) fn follow(&mut self, other: &Self) {
        (self.index, self.time_ms, self.random) = (other.index, other.time_ms, other.random);
        (self.outages_ms, self.elected_ms) = (other.outages_ms, other.elected_ms);
        self.is_linearizable = other.is_linearizable;
        self.gaps.clone_from(&other.gaps);
        self.cluster.clone_from(&other.cluster);
        self.caller.clone_from(&other.caller);
        self.claims.clone_from(&other.claims);
        self.metadata.clone_from(&other.metadata);
    }

    /// Runs a unary method at the present index.
    pub(super) fn serve(
        &mut self,
        (method, code): &Route,
        input: &[u8],
    ) -> Result<Vec<u8>, Status> {
        let allowed = if method.kind == Kind::Command { COMMAND } else { QUERY };
        self.run(allowed, |ctx| match code(ctx, Bytes::copy_from_slice(input))? {
            Reply::Message(last) => Ok(joined(&last)),
            Reply::Streamed => panic!("bad_host_call: {} returns a stream", method.path),
        })
    }

    /// Runs what no client has asked for, such as a timer.
    pub(super) fn without_caller<T>(&mut self, run: impl FnOnce(&mut Self) -> T) -> T {
        let client = (self.caller.take(), self.claims.take(), self.metadata.take());
        let result = catch_unwind(AssertUnwindSafe(|| run(self)));
        (self.caller, self.claims, self.metadata) = client;
        result.unwrap_or_else(|panic| resume_unwind(panic))
    }

    /// The time and the module of the first alarm that can run up to a log time.
    pub(super) fn first_alarm(&self, until_ms: u64) -> Option<(u64, &'static str)> {
        let due = |host: &Self| {
            let alarm_ms = host.alarm_ms?;
            let is_due = match host.declared {
                // The earliest alarm that can be set is 1.
                Some(_) => host.backfill.is_none() && alarm_ms <= until_ms.max(1),
                None => host.on_alarm.is_some() && alarm_ms <= until_ms,
            };
            is_due.then_some((alarm_ms, host.module.name()))
        };
        self.all().filter_map(due).min()
    }
}
