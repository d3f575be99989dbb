//! Calls between modules in tests, in one transaction.
//!
//! The [`World`] moves to the module that runs. A callee that succeeds keeps its writes, and notes
//! how to undo them. A trap is a panic, which undoes each call that it passes. A refusal unwinds
//! the same way, because the caller must not go on, and becomes the error of the outermost call.

use std::any::Any;
use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use super::modules::{Module, Route};
use super::{Effect, Host};
use crate::imports::{self, Call, Undo};
use crate::limits::{CALL_DEPTH_MAX, RESULT_BYTES_MAX};
use crate::random::Random;
use crate::scan::Range;
use crate::service::Kind;
use crate::status::{Code, Status};
use crate::{abi, local};

/// What a node charges for a call, beside its bytes and the callee's own fuel.
const INVOKE_FUEL: u64 = 10_000;

/// What the modules of a test share.
#[derive(Debug, Default)]
pub(crate) struct World {
    /// The modules that are not running.
    pub(super) others: Vec<Host>,
    /// Those that wait, and how many there have been.
    pub(super) effects: Vec<Effect>,
    pub(super) effect_count: u64,
    /// The numbers of those with an attempt that may have arrived.
    pub(super) attempted: Vec<u64>,
    /// Those that have an answer, by number. If its handler has failed, one also waits.
    pub(super) ended: std::collections::BTreeMap<u64, (Effect, abi::Answer)>,
    /// By target.
    pub(super) answer_headers: std::collections::BTreeMap<String, Vec<String>>,
    /// The modules that are running, the outermost first.
    chain: Vec<Frame>,
    /// The rest is about the outermost call.
    pub(crate) origin: Option<String>,
    pub(crate) is_command: bool,
    calls: u64,
    /// The callees that do not share an index, and have used this one.
    spent: Vec<&'static str>,
    /// The positions of the effects that it has withdrawn.
    pub(super) withdrawn: Vec<usize>,
    finished: Vec<Finished>,
    reads: Vec<(&'static str, Range)>,
}

/// A running module, and the lengths of the lists when it began.
#[derive(Debug)]
struct Frame {
    module: Module,
    effects: usize,
    withdrawn: usize,
    finished: usize,
}

/// What a callee had before a call that has succeeded.
#[derive(Debug)]
struct Finished {
    module: &'static str,
    undo: Undo,
    changed: usize,
    alarm: (Option<u64>, Option<&'static str>),
}

/// Unwinds to the outermost call.
struct Refused(Status);

impl World {
    pub(super) fn running(&self) -> &Module {
        &self.chain.last().expect("a call has begun").module
    }

    /// Notes what a callee reads, for live streams.
    pub(crate) fn read(&mut self, range: impl FnOnce() -> Range) {
        if self.chain.len() > 1 && !self.is_command {
            self.reads.push((self.running().name(), range()));
        }
    }

    /// Takes out the module that has this method.
    fn take_callee(&mut self, path: &str, may_write: bool) -> (Host, Route) {
        let is_running = self.chain.iter().any(|frame| frame.module.route(path).is_some());
        assert!(!is_running, "bad_host_call: the module of {path} is running already");
        assert!(self.chain.len() < CALL_DEPTH_MAX, "bad_host_call: {path} is too deep a call");
        let mut others = self.others.iter().enumerate();
        let Some((at, route)) = others.find_map(|(at, it)| Some((at, it.module.route(path)?)))
        else {
            refuse(Status::unavailable(format!(
                "no module has {path}: use Host::add or Host::fake"
            )));
        };
        assert!(may_write || route.0.kind == Kind::Query, "write_in_query: {path} is a command");
        let name = self.others[at].module.name();
        if self.others[at].backfill.is_some() {
            refuse(Status::unavailable(format!("module {name} is backfilling")));
        }
        if route.0.kind == Kind::Command && self.spent.contains(&name) {
            refuse(Status::failed_precondition(format!(
                "module {name} has run a command at this log index already; that needs \
                 `shares_index = true` in its export!"
            )));
        }
        (self.others.remove(at), route)
    }

    fn roll_back(&mut self, frame: &Frame) {
        for at in self.withdrawn.drain(frame.withdrawn..) {
            self.effects[at].is_withdrawn = false;
        }
        self.effects.truncate(frame.effects);
        for mut call in self.finished.drain(frame.finished..).rev() {
            let host = self.others.iter_mut().find(|host| host.module.name() == call.module);
            let host = host.expect("a callee has returned");
            imports::roll_back(&mut host.state, &mut call.undo);
            host.changed.truncate(call.changed);
            (host.alarm_ms, host.alarm_owner) = call.alarm;
        }
    }
}

impl Host {
    /// Hands the world to a call of this module.
    pub(super) fn lend_world(&mut self, is_command: bool) -> World {
        let mut world = mem::take(&mut self.world);
        if world.chain.is_empty() {
            world.others.iter_mut().for_each(|other| other.follow(self));
            (world.origin, world.is_command, world.calls) = (self.caller.clone(), is_command, 0);
            world.finished.clear();
            world.spent.clear();
            world.withdrawn.clear();
        }
        let (effects, finished) = (world.effects.len(), world.finished.len());
        let withdrawn = world.withdrawn.len();
        world.chain.push(Frame { module: self.module.clone(), effects, withdrawn, finished });
        world
    }

    /// Takes it back, before the host takes over anything else of the call.
    pub(super) fn return_world(&mut self, call: &mut Call, has_succeeded: bool) {
        self.world = mem::take(&mut call.world);
        let frame = self.world.chain.pop().expect("a call has begun");
        if !has_succeeded {
            self.world.roll_back(&frame);
        }
        if self.world.chain.is_empty() {
            call.waits.callees = mem::take(&mut self.world.reads);
        } else if has_succeeded {
            self.world.finished.push(Finished {
                module: self.module.name(),
                undo: call.undo.clone(),
                changed: self.changed.len(),
                alarm: (self.alarm_ms, self.alarm_owner),
            });
        }
    }

    /// The error of an outermost call that was refused. Anything else goes on unwinding.
    pub(super) fn refusal(&self, panic: Box<dyn Any + Send>) -> Status {
        match panic.downcast_ref() {
            Some(Refused(status)) if self.world.chain.is_empty() => status.clone(),
            _ => resume_unwind(panic),
        }
    }
}

/// The import `invoke`.
pub(crate) fn invoke(path: &str, request: &[u8]) -> Result<Vec<u8>, Status> {
    assert!(request.len() <= RESULT_BYTES_MAX, "too_large: a request of {} bytes", request.len());
    let (callee, route) = imports::with(|call| {
        call.expect_active("call a module");
        call.charge(INVOKE_FUEL, path.len() + request.len());
        call.world.take_callee(path, call.writable)
    });
    let name = callee.module.name();
    let reply = run_callee(callee, &route, request).map_err(|status| {
        let is_building = status.details().iter().any(|it| it.type_url == abi::BUILDING);
        if is_building && status.code() == Code::Unavailable {
            refuse(Status::unavailable(format!("module {name}: {}", status.message())));
        }
        Status::decode(status.code() as u32, &status.encode())
    })?;
    assert!(reply.len() <= RESULT_BYTES_MAX, "bad_result: a response of {} bytes", reply.len());
    Ok(reply)
}

/// Sets the current call aside meanwhile, with all that its own instance would hold on a node.
fn run_callee(mut callee: Host, route: &Route, request: &[u8]) -> Result<Vec<u8>, Status> {
    let (mut call, restore_locals) = (imports::replace(None).expect("it runs"), local::save());
    call.world.calls += 1;
    // The caller's own generators count up from 0.
    callee.random = Some(Random::new(call.random).nth(!call.world.calls).seed());
    callee.caller = Some(call.world.running().as_caller());
    (callee.claims, callee.metadata) = (None, None);
    callee.is_linearizable |= call.world.is_command;
    callee.world = mem::take(&mut call.world);
    let logged = callee.logs.len();

    let result = catch_unwind(AssertUnwindSafe(|| callee.serve(route, request)));

    call.world = mem::take(&mut callee.world);
    let has_changed = route.0.kind == Kind::Command && matches!(result, Ok(Ok(_)));
    if has_changed && !callee.module.exports.shares_index {
        call.world.spent.push(callee.module.name());
    }
    call.logs.extend(callee.logs.drain(logged..));
    // Without the quarter for a module's own code, which the caller's host adds again.
    call.charge(callee.fuel - callee.fuel / 5, 0);
    call.world.others.push(callee);
    imports::replace(Some(call));
    restore_locals();
    result.unwrap_or_else(|panic| resume_unwind(panic))
}

fn refuse(why: Status) -> ! {
    resume_unwind(Box::new(Refused(why)))
}

#[cfg(test)]
mod tests;
