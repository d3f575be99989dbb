//! Names and meters of what a module runs besides its methods. No outcome depends on them.
//!
//! All timers of a module share one export. A timer begins by deleting its own row, whose key has
//! the name of its collection. So the host learns the name without costing the module any fuel.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use balsa_sdk::abi::{self, Kind};

use super::metadata::Metadata;
use super::{Call, CallResult, Export, Module};
use crate::command::Outcome;
use crate::measure::{ByMethod, RunMeter};

/// Of one module. Further tasks, and those with longer names, count without a name.
const NAMED_MAX: usize = 128;
const NAME_BYTES_MAX: usize = 128;
const OUTCOMES: [&str; 4] = ["ok", "status", "trap", "refused"];

/// A timer, a handler, or something else that no client calls.
#[derive(Debug)]
pub struct Task {
    /// `timer`, `handler`, `alarm`, `work` or `backfill`.
    pub kind: &'static str,
    /// Empty unless the module declares it.
    pub name: String,
    /// Versions of a module share it.
    pub meter: Arc<TaskMeter>,
}

/// The runs of a task on this node.
#[derive(Debug, Default)]
pub struct TaskMeter {
    /// What they have used.
    pub runs: RunMeter,
    outcomes: [AtomicU64; OUTCOMES.len()],
}

impl TaskMeter {
    pub(crate) fn observe(&self, result: &CallResult) {
        let at = match result.outcome {
            Outcome::Ok(_) => 0,
            Outcome::Status(_) => 1,
            Outcome::Trap(_) => 2,
            Outcome::Refused(_) => 3,
        };
        self.outcomes[at].fetch_add(1, Ordering::Relaxed);
        self.runs.time.took(result.took.elapsed());
        self.runs.fuel.observe(result.fuel_used);
        self.runs.memory.observe(result.memory_bytes);
    }

    /// The number of runs by outcome, `ok` first.
    pub fn outcomes(&self) -> impl Iterator<Item = (&'static str, u64)> {
        OUTCOMES.into_iter().zip(self.outcomes.iter().map(|it| it.load(Ordering::Relaxed)))
    }
}

impl fmt::Display for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let space = if self.name.is_empty() { "" } else { " " };
        write!(f, "{}{space}{}", self.kind, self.name)
    }
}

/// All that a module can have, by kind and name.
pub(super) fn declared(metadata: &Metadata, meters: &ByMethod<TaskMeter>) -> Vec<Arc<Task>> {
    let collections = metadata.declared().and_then(Result::ok).unwrap_or_default().collections;
    let timers = collections.iter().filter(|it| matches!(it.kind(), Kind::Timer | Kind::Schedule));
    let handlers = metadata.handler_names().into_iter().map(|name| ("handler", name));
    let named = timers.map(|it| ("timer", it.name.as_str())).chain(handlers);
    let named = named.filter(|(_, name)| name.len() <= NAME_BYTES_MAX).take(NAMED_MAX);
    let unnamed = ["alarm", "backfill", "handler", "work"].map(|kind| (kind, ""));
    let all: BTreeSet<_> = named.chain(unnamed).collect();
    let tasks = all.into_iter().map(|(kind, name)| {
        let meter = meters.of(&metadata.name, &format!("{kind} {name}"));
        Arc::new(Task { kind, name: name.into(), meter })
    });
    tasks.collect()
}

impl Call {
    /// The first write of an alarm deletes `key`.
    pub(super) fn deletes_first(&mut self, key: &[u8]) {
        let name = key.split(|byte| *byte <= 1).next().unwrap_or_default();
        self.task = String::from_utf8_lossy(name).into();
    }
}

impl Module {
    /// Those that it declares, and those without a name that have run.
    pub fn tasks(&self) -> impl Iterator<Item = &Arc<Task>> {
        let all = self.compiled.tasks.iter();
        all.filter(|task| !task.name.is_empty() || task.meter.runs.fuel.count() > 0)
    }

    /// The task that `call` has run.
    pub(super) fn task_of(&self, call: &Call) -> Option<Arc<Task>> {
        let (named, unnamed) = match call.export {
            Export::Alarm if self.declaration().is_some() && call.task != abi::ALARM => {
                ("timer", "work")
            }
            Export::Alarm => ("alarm", "alarm"),
            Export::Answer => ("handler", "handler"),
            Export::Backfill => ("backfill", "backfill"),
            _ => return None,
        };
        let tasks = &self.compiled.tasks;
        let find = |key: (&str, &str)| tasks.binary_search_by(|it| (it.kind, &*it.name).cmp(&key));
        let at = find((named, &call.task)).or_else(|_| find((unnamed, ""))).ok()?;
        Some(tasks[at].clone())
    }
}
