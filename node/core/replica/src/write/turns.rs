//! Callers take turns before the log, by the fuel that they use.
//!
//! Nothing overtakes in the log. So the leader logs only a *window* of work ahead, enough to keep
//! the apply thread busy, and other commands wait here.
//!
//! A *flow* is the commands of one caller for one method. They keep their order, and each is
//! expected to use as much fuel as the last few did. A command passes at once if its flow stays
//! within an equal share of the window. The others are ordered by start-time fair queueing: the
//! flow that has had the least fuel goes next, and an idle one saves nothing up.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use balsa_engine::command::Timing;
use balsa_protocol::limits::PENDING_COMMANDS_MAX;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::service::Execute;

/// The window has room for this many commands, however heavy they are.
const WINDOW_COMMANDS: u64 = 4;
/// It also has room for this much fuel, so that light commands reach Raft in large batches.
const WINDOW_FUEL: u64 = 50_000_000;
/// With slow links or disks, it has room for the work that is applied during so many commits.
const WINDOW_COMMITS: u32 = 3;
/// What an entry costs besides its module's fuel.
const ENTRY_FUEL: u64 = 5_000;
/// What is expected of a method that has had no outcome.
const UNKNOWN_FUEL: u64 = WINDOW_FUEL / WINDOW_COMMANDS;
/// The newest command counts as one of so many in what is expected.
const AVERAGE_OF: u64 = 8;
/// With so many flows, the idle ones are forgotten. Each of the others has a pending command.
const FLOWS_MAX: usize = PENDING_COMMANDS_MAX * 3 / 2;

/// The commands that wait for the log, and those in it that are not applied yet.
#[derive(Default)]
pub(super) struct Turns {
    hasher: RandomState,
    queue: Arc<Mutex<Queue>>,
}

/// A command's place in the queue, and then in the window, until it is dropped.
pub(super) struct Ticket {
    queue: Arc<Mutex<Queue>>,
    flow: FlowId,
    number: u64,
    /// `None`: it has not had to wait.
    called: Option<oneshot::Receiver<()>>,
    /// Set once it is applied.
    used: Option<Used>,
}

/// Hashes, so that long names take no memory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct FlowId {
    caller: u64,
    method: u64,
}

#[derive(Clone, Copy)]
struct Used {
    /// `None`: the module did not run, as for a repeated key.
    fuel: Option<u64>,
    time: Duration,
}

#[derive(Default)]
struct Queue {
    flows: HashMap<FlowId, Flow>,
    /// The fuel of each method's last command, which is expected of a new flow.
    methods: HashMap<u64, u64>,
    totals: Totals,
    /// Virtual time, in fuel: the start of the last command that was called.
    now: u64,
    last_number: u64,
    /// The fuel that is applied during [`WINDOW_COMMITS`].
    commits_fuel: u64,
    /// What was applied since that was computed.
    applied_fuel: u64,
    applied_time: Duration,
    /// The number of commands for which a module has run.
    runs: u64,
}

/// What follows from all flows.
#[derive(Default)]
struct Totals {
    /// The flows that wait only for room in the window.
    ready: BTreeSet<Rank>,
    /// The number of flows that have commands.
    active: u64,
    logged: u64,
    logged_fuel: u64,
}

#[derive(Default)]
struct Flow {
    /// By the numbers of their tickets.
    waiting: BTreeMap<u64, oneshot::Sender<()>>,
    logged: u64,
    /// What is expected of each command.
    fuel: u64,
    outcomes: u64,
    /// The virtual time of its next command.
    start: u64,
}

/// The lowest goes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    start: u64,
    fuel: u64,
    number: u64,
    flow: FlowId,
}

impl Turns {
    /// Queues a command.
    pub(super) fn enter(&self, command: &Execute) -> Ticket {
        let flow = FlowId {
            caller: self.hasher.hash_one(command.identity()),
            method: self.hasher.hash_one(&command.method),
        };
        let mut queue = self.queue.lock();
        let called = queue.enter(flow);
        Ticket { queue: self.queue.clone(), flow, number: queue.last_number, called, used: None }
    }

    /// The number of commands for which a module has run so far.
    pub(super) fn runs(&self) -> u64 {
        self.queue.lock().runs
    }

    /// Adapts the window to the time of a commit, and to the speed of recent commands.
    pub(super) fn adapt(&self, commit_time: Duration) {
        let mut queue = self.queue.lock();
        let work = u128::from(queue.applied_fuel) * (commit_time * WINDOW_COMMITS).as_nanos();
        if let Some(fuel) = work.checked_div(queue.applied_time.as_nanos()) {
            queue.commits_fuel = fuel.try_into().unwrap_or(u64::MAX);
            (queue.applied_fuel, queue.applied_time) = (0, Duration::ZERO);
            queue.call_next();
        }
    }
}

impl Ticket {
    /// Waits until the command may be logged.
    pub(super) async fn turn(&mut self) {
        if let Some(called) = &mut self.called {
            let _ = called.await;
            self.called = None;
        }
    }

    /// Gives up its place, and notes what the command has used.
    pub(super) fn applied(mut self, timing: &Timing) {
        let time = timing.applied.map(|span| span.elapsed()).unwrap_or_default();
        self.used = Some(Used { fuel: timing.ran.map(|(_, fuel)| fuel + ENTRY_FUEL), time });
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.queue.lock().leave(self.flow, self.number, self.used);
    }
}

impl Queue {
    fn window_fuel(&self) -> u64 {
        self.commits_fuel.max(WINDOW_FUEL)
    }

    /// Adds a command. Returns what it has to wait for, if anything.
    fn enter(&mut self, id: FlowId) -> Option<oneshot::Receiver<()>> {
        if self.flows.len() >= FLOWS_MAX {
            self.flows.retain(|_, flow| flow.is_active());
            self.methods.clear();
        }

        self.last_number += 1;
        let number = self.last_number;
        let window_fuel = self.window_fuel();
        let called = self.change(id, |flow, others| {
            let is_in_share = (flow.logged + 1) * flow.fuel <= window_fuel / (others.active + 1);
            if is_in_share && flow.waiting.is_empty() && flow.may_log() {
                flow.logged += 1;
                return None;
            }
            let (call, called) = oneshot::channel();
            flow.waiting.insert(number, call);
            Some(called)
        });

        self.call_next();
        called
    }

    fn leave(&mut self, id: FlowId, number: u64, used: Option<Used>) {
        self.change(id, |flow, _| {
            if flow.waiting.remove(&number).is_none() {
                flow.logged -= 1;
            }
            if let Some(used) = used {
                flow.learn(used.fuel);
            }
        });

        if let Some(Used { fuel: Some(fuel), time }) = used {
            self.methods.insert(id.method, fuel);
            self.applied_fuel += fuel;
            self.applied_time += time;
            self.runs += 1;
        }

        self.call_next();
    }

    /// Fills the window.
    fn call_next(&mut self) {
        while (self.totals.logged < WINDOW_COMMANDS || self.totals.logged_fuel < self.window_fuel())
            && let Some(&Rank { start, flow, .. }) = self.totals.ready.first()
        {
            self.now = start;
            self.change(flow, |flow, _| {
                let (_, call) = flow.waiting.pop_first().expect("a ready flow has a command");
                let _ = call.send(());
                flow.logged += 1;
                flow.start += flow.fuel;
            });
        }
    }

    /// Changes a flow, and the totals with it. `change` also gets the totals of the other flows.
    fn change<T>(&mut self, id: FlowId, change: impl FnOnce(&mut Flow, &Totals) -> T) -> T {
        let flow = self.flows.entry(id).or_default();
        self.totals.remove(id, flow);
        flow.start = flow.start.max(self.now);
        if flow.outcomes == 0 {
            flow.fuel = self.methods.get(&id.method).copied().unwrap_or(UNKNOWN_FUEL);
        }
        let result = change(flow, &self.totals);
        self.totals.add(id, flow);

        let Totals { ready, active, logged, logged_fuel } = &self.totals;
        debug_assert!(ready.len() as u64 <= *active, "only flows with commands are ready");
        debug_assert!(*logged > 0 || *logged_fuel == 0, "an empty window has no fuel");
        result
    }
}

impl Totals {
    fn add(&mut self, id: FlowId, flow: &Flow) {
        self.ready.extend(flow.rank(id));
        self.active += u64::from(flow.is_active());
        self.logged += flow.logged;
        self.logged_fuel += flow.logged * flow.fuel;
    }

    fn remove(&mut self, id: FlowId, flow: &Flow) {
        if let Some(rank) = flow.rank(id) {
            let was_ready = self.ready.remove(&rank);
            debug_assert!(was_ready, "a rank changes only while it is out of the totals");
        }
        self.active -= u64::from(flow.is_active());
        self.logged -= flow.logged;
        self.logged_fuel -= flow.logged * flow.fuel;
    }
}

impl Flow {
    fn is_active(&self) -> bool {
        self.logged > 0 || !self.waiting.is_empty()
    }

    /// A new flow may be far heavier than others of its method, or than its first command. So it
    /// begins with a few commands, and gets a few more with each outcome.
    fn may_log(&self) -> bool {
        self.logged < WINDOW_COMMANDS * self.outcomes.max(1)
    }

    fn rank(&self, flow: FlowId) -> Option<Rank> {
        let (&number, _) = self.waiting.first_key_value().filter(|_| self.may_log())?;
        Some(Rank { start: self.start, fuel: self.fuel, number, flow })
    }

    fn learn(&mut self, fuel: Option<u64>) {
        self.fuel = match fuel {
            Some(fuel) if self.outcomes == 0 => fuel,
            // A command that did not run says little about the next ones, but many of them do.
            _ => (self.fuel * (AVERAGE_OF - 1) + fuel.unwrap_or(ENTRY_FUEL)) / AVERAGE_OF,
        };
        self.outcomes += 1;
    }
}
