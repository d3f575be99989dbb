//! Calls between modules.
//!
//! A callee runs in its caller's transaction, behind a savepoint. Its status undoes what it and its
//! own callees have done, and goes to the caller. A callee that cannot run now refuses the whole
//! command instead: the caller would turn a status into an outcome, which an idempotency key keeps
//! after the cause is gone.
//!
//! A module can rely on a log index of its own for each command, unless it declares `shares_index`.
//! So only one command of such a callee succeeds in an entry: a second call is refused, and further
//! tasks and handlers wait for the next entry.
//!
//! Quotas are checked once, when the outermost call has [returned](super::execute).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;

use super::versions::Feature;
use super::{ActiveModule, View, tasks};
use crate::command::{Nested, Outcome, Refusal, TrapClass};
use crate::fail_point::FailPoint;
use crate::guest_log;
use crate::policy::{Caller, MODULE_PREFIX};
use crate::storage::{ModuleState, Reads, Txn, keys};
use crate::wasm::{
    Access, Call, CallResult, Callees, Export, HostError, HostFault, Method, MethodKind, State,
};

/// Calls of one command or query that a trace shows.
const TIMED_MAX: u64 = 32;

/// What all calls below one outermost call share.
pub(super) struct Calls {
    /// For modules, rules and limits. Rows are read through the transaction.
    view: View,
    /// No disk is full.
    may_grow: bool,
    tally: Mutex<Tally>,
}

/// What the callees have done.
#[derive(Default)]
pub(super) struct Tally {
    count: u64,
    /// Bytes that each module has added to its state, if its room is limited.
    grown: BTreeMap<String, i64>,
    /// The modules that may have written.
    pub(super) writers: BTreeSet<String>,
    /// The modules that do not share an index, and have used this one.
    pub(super) spent: BTreeSet<String>,
    notes_reads: bool,
    /// What each module has read, if that is noted, also in calls that failed.
    pub(super) reads: BTreeMap<String, Reads>,
    pub(super) nested: Vec<Nested>,
}

/// A running module, as a caller.
struct Frame {
    calls: Arc<Calls>,
    /// `module:NAME`.
    caller: String,
    /// The names of this module, and of those that wait for it.
    running: Vec<String>,
}

impl View {
    /// Lets `call` of the module `name` call others, if it has the import.
    pub(super) fn connect(
        &self,
        name: &str,
        active: &ActiveModule,
        call: &mut Call,
        may_grow: bool,
    ) -> Option<Arc<Calls>> {
        active.module.invokes().then(|| {
            let view = self.clone();
            let tally = Tally { notes_reads: call.sink.is_some(), ..Tally::default() };
            let calls = Arc::new(Calls { view, may_grow, tally: Mutex::new(tally) });
            call.callees = Some(calls.frame(name, &[]));
            calls
        })
    }

    /// Whether a client may call `method`. A node of an earlier release can have taken the name of
    /// a module from a certificate.
    pub(super) fn admits(&self, client: Caller<'_>, method: &Method) -> bool {
        let poses_as_module =
            client.name.starts_with(MODULE_PREFIX) && self.progress.has(Feature::ReservedCallers);
        !poses_as_module && self.policy.may_call(client, &method.path, method.kind)
    }
}

impl Calls {
    /// Notes what callees read, as for a stream.
    pub(super) fn note_reads(&self) {
        self.tally.lock().notes_reads = true;
    }

    /// After the outermost call.
    pub(super) fn finish(self: Arc<Self>) -> Tally {
        std::mem::take(&mut self.tally.lock())
    }

    fn frame(self: &Arc<Self>, name: &str, outer: &[String]) -> Box<dyn Callees> {
        let running = outer.iter().cloned().chain([name.to_owned()]).collect();
        Box::new(Frame { calls: self.clone(), caller: [MODULE_PREFIX, name].concat(), running })
    }

    /// Runs a callee on its part of `txn`, with random bytes of its own.
    fn run(
        &self,
        (name, active, method): Callee<'_>,
        mut call: Call,
        txn: &mut Txn,
    ) -> Result<CallResult, HostFault> {
        let (index, depth, mut state) = (call.context.index, call.depth(), txn.lend(name));
        let mut tally = self.tally.lock();
        tally.count += 1;
        let (number, place) = (tally.count, tally.nested.len());
        state.reads = tally.notes_reads.then(|| tally.reads.remove(name).unwrap_or_default());
        drop(tally);
        let seed = [*b"callee #", number.to_le_bytes()];
        call.context.random = blake3::keyed_hash(&call.context.random, seed.as_flattened()).into();
        call.counts_equal_effects = active.counts_equal_effects;
        if let Some(cause) = &mut call.cause {
            let goes_by_place = !(active.counts_equal_effects || cause.is_command);
            cause.pass_to(name, goes_by_place.then_some(seed.as_flattened()));
        }

        let (time_ms, is_replicated) = (call.context.time_ms, call.is_replicated());
        let is_scout = call.is_scout;
        let mut result = active.module.call(call, state)?;
        txn.take_back(&mut *result.state);
        let logged =
            guest_log::Call { module: name, method: &method.path, index, time_ms, is_replicated };
        if !is_scout {
            self.view.guest_log.finished(logged, &result);
        }

        let (mut tally, is_ok) = (self.tally.lock(), matches!(result.outcome, Outcome::Ok(_)));
        if let Some(reads) = ModuleState::of(&mut *result.state).reads.take() {
            tally.reads.insert(name.to_owned(), reads);
        }
        if is_ok && result.written.count > 0 {
            tally.writers.insert(name.to_owned());
        }
        if is_ok && method.kind == MethodKind::Command && !active.module.shares_index() {
            tally.spent.insert(name.to_owned());
        }
        if number <= TIMED_MAX {
            let (method, ran) = (method.path.clone(), (result.took, result.fuel_used));
            tally.nested.insert(place, Nested { method, depth, ran, is_ok });
        }
        Ok(result)
    }
}

/// A method, with its module and the name of that.
type Callee<'a> = (&'a str, &'a ActiveModule, &'a Method);

impl Frame {
    /// The method at `path`, if this module can call it now. The texts of refusals enter the state
    /// with a [failed task](tasks::failure), so they cannot change.
    fn resolve(&self, path: &str, access: Access) -> Result<Callee<'_>, HostError> {
        let (view, caller) = (&self.calls.view, self.caller.as_str());
        let Some((name, active, method)) = view.registry.resolve(path) else {
            let why = format!("{caller} calls {path}, which no active module serves");
            return Err(HostError::Refused(Refusal::CalleeMissing, why));
        };
        let trap = |class, why| Err(HostError::trap(class, format!("invoke: {path} {why}")));
        if !method.is_unary() {
            return trap(TrapClass::BadHostCall, "has a stream; modules call only unary methods");
        }
        // Its response would look like the end of the wait, such as a lock that is held.
        if active.module.lets_wait(method) {
            return trap(TrapClass::BadHostCall, "has the option `wait`, and a module cannot wait");
        }
        if self.running.iter().any(|running| running == name) {
            return trap(TrapClass::BadHostCall, "belongs to a module that is running already");
        }
        if method.kind == MethodKind::Command && matches!(access, Access::Read { .. }) {
            return trap(TrapClass::WriteInQuery, "is a command, and a query calls only queries");
        }
        if !view.policy.may_call(caller, path, method.kind) {
            let path = path.trim_start_matches('/');
            let why = format!("{caller} may not call {path}: it needs an [[allow]] in balsa.toml");
            return Err(HostError::Refused(Refusal::CalleeNotAllowed, why));
        }
        if view.is_backfilling(name) {
            let why = format!("module {name} is converting its data");
            return Err(HostError::Refused(Refusal::Backfilling, why));
        }
        if method.kind == MethodKind::Command
            && !active.module.shares_index()
            && self.calls.tally.lock().spent.contains(name)
        {
            let why = format!(
                "{caller} calls {path}, but module {name} has run a command at this log index \
                 already; that needs a version of {name} with `shares_index = true`"
            );
            return Err(HostError::Refused(Refusal::CalleeNotAllowed, why));
        }
        Ok((name, active, method))
    }

    /// Adds to `call` what is the callee's own.
    fn prepare(
        &self,
        (name, active, method): Callee<'_>,
        call: &mut Call,
        txn: &Txn,
    ) -> Result<(), HostFault> {
        let Calls { view, may_grow, .. } = &*self.calls;
        call.export = Export::Call(method.index);
        call.caller = view.policy.caller(self.caller.as_str());
        call.config.clone_from(&active.config);
        call.memory_bytes = view.limits_for(&active.module).memory_bytes;
        call.callees = active.module.invokes().then(|| self.calls.frame(name, &self.running));
        if method.kind == MethodKind::Command {
            call.situation = view.situation(txn, name, active.limits.max_bytes, *may_grow)?;
            if let Some(room) = &mut call.situation.room {
                let grown = self.calls.tally.lock().grown.get(name).copied().unwrap_or(0);
                *room = room.saturating_add_signed(-grown);
            }
            if active.module.takes_alarms() {
                call.situation.alarm_ms = Some(view.alarm_ms(txn, name)?);
            }
        } else {
            call.situation = view.query_situation();
            if let Access::Write { .. } = call.access {
                call.access = Access::Read { deadline: None };
            }
        }
        Ok(())
    }
}

impl Callees for Frame {
    fn call(
        &self,
        path: &str,
        mut call: Call,
        state: &mut dyn State,
    ) -> Result<CallResult, HostError> {
        let txn = &mut ModuleState::of(state).txn;
        let callee @ (name, ..) = self.resolve(path, call.access)?;
        self.prepare(callee, &mut call, txn)?;
        let (tally, is_limited) = (&self.calls.tally, call.situation.room.is_some());
        let (savepoint, grown) = (txn.savepoint(), tally.lock().grown.clone());
        let names = call.cause.as_ref().map(|cause| cause.used_names());
        let mut result = self.calls.run(callee, call, txn)?;
        if let Outcome::Ok(_) = result.outcome {
            if is_limited {
                let growth = txn.recent_growth(&keys::state_prefix(name))?;
                *tally.lock().grown.entry(name.to_owned()).or_default() += growth;
            }
            txn.release(savepoint);
            if let Some(time_ms) = result.written.alarm {
                self.calls.view.set_alarm(txn, name, time_ms)?;
            }
            result.written.sign(name);
        } else if FailPoint::CalleeNotUndone.is_on() {
            txn.release(savepoint);
        } else {
            txn.roll_back_to(savepoint);
            tally.lock().grown = grown;
            if let Some(names) = names {
                names.restore();
            }
        }
        if let Some(why) = tasks::waits_for_index(&result.outcome) {
            result.outcome = Outcome::Refused(Refusal::Backfilling);
            result.trap_detail = Some(format!("module {name}: {why}"));
        }
        Ok(result)
    }
}
