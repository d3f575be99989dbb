//! The version that a review decides on, and what the review may use.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use balsa_engine::state_machine::{FileWrite, ScratchFiles, View};
use balsa_engine::wasm::Module;
use balsa_protocol::command as pb;
use balsa_protocol::limits::MEMORY_BYTES_MAX;

use crate::compare::{Allowed, Change};

/// An invariant's memory on a node, beside the node's own.
const INVARIANT_MEMORY_BYTES: u64 = 128 * 1024 * 1024;
/// An invariant's fuel besides that for the rows: about half a minute.
const INVARIANT_FUEL: u64 = 30_000_000_000;
/// Ends the rehearsal of a migration that would never end, where no operator watches its progress.
const OFFLINE_ENTRIES_MAX: usize = 100_000;

/// A version of a module that is to become active.
#[derive(Debug, Clone)]
pub struct Candidate {
    pub module: Module,
    /// The entry that would activate it.
    pub activate: pb::Activate,
    /// The objections that an operator accepts.
    pub allowed: Allowed,
    pub urgency: Urgency,
    /// Whether an operator has asked for it. Otherwise the leader has found it in the files.
    pub is_asked_for: bool,
    /// Whether objections may name rows and quote the module, which can show users' data.
    pub shows_data: bool,
}

/// How long a version can wait for its review.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// Everything is tried.
    Normal,
    /// With `--skip-trial`. Only what a rollback cannot undo is tried: migrations and conversions.
    /// Indexes whose keys may change are compared.
    Hotfix,
    /// Only the migrations are tried, and only their failure rejects the version.
    Rollback,
}

/// How far a review has come.
#[derive(Debug, Clone, Copy)]
pub enum Stage<'a> {
    /// The copy's file is about to grow.
    Copying(FileWrite),
    /// So many steps of the migrations have run.
    Migrating(u64),
    /// The background work on this collection has read so many rows, in its present phase.
    Working(&'a str, u64),
    /// The same for a conversion, which must be tried to its end.
    Converting(&'a str, u64),
    /// So many calls were tried.
    Calling(u64),
    Timers,
    Invariant,
    /// The rows that clients have written since the copy.
    LateRows,
}

/// Gets each stage, and whether the review needs room on the disk. It is called very often, and may
/// wait to slow the review down. An error ends the present step, which is then unchecked, and an
/// objection if a rollback cannot undo the step. The error is replicated, so it must not have
/// users' data.
pub type Watcher = Arc<dyn Fn(Stage<'_>, bool) -> Result<(), String> + Send + Sync>;

/// What a review may use.
#[derive(Clone)]
pub struct Bounds {
    pub watcher: Watcher,
    /// For a copy that outgrows its memory. `None`: all changes stay in memory.
    pub files: Option<ScratchFiles>,
    pub invariant_memory_bytes: u64,
    /// An invariant gets this much, and more for each stored row.
    pub invariant_fuel: u64,
    /// Whether the lines that the migrations log go to this program's log.
    pub shows_logs: bool,
}

impl Candidate {
    /// The version of a push, which keeps the limits and the settings that it finds in `view`.
    pub fn pushed(module: &Module, view: Option<&View>) -> Self {
        let row = view.and_then(|view| view.registry().row(module.name()));
        let row = row.cloned().unwrap_or_default();
        let activate = pb::Activate {
            name: module.name().into(),
            expected_generation: row.generation,
            hash: module.hash().0.to_vec().into(),
            limits: row.limits,
            config: row.config,
            ..pb::Activate::default()
        };
        Self {
            module: module.clone(),
            activate,
            allowed: Allowed::default(),
            urgency: Urgency::Normal,
            is_asked_for: true,
            shows_data: true,
        }
    }

    pub fn name(&self) -> &str {
        &self.activate.name
    }

    /// The change from `old` to this version.
    pub fn change<'a>(&'a self, old: Option<&'a Module>, view: Option<&'a View>) -> Change<'a> {
        let is_rollback = self.urgency == Urgency::Rollback;
        Change {
            name: self.name(),
            old,
            new: &self.module,
            view,
            is_rollback,
            allowed: &self.allowed,
        }
    }

    /// Whether its activation in `view` would run other code, or stop another module. A change of
    /// settings alone has nothing to rehearse.
    pub fn needs_rehearsal(&self, view: &View) -> bool {
        let registry = view.registry();
        registry.row(self.name()).is_none_or(|old| old.hash != self.activate.hash)
            || registry.taken(self.name(), &self.module).is_some()
    }

    /// Whether a rehearsal in `view` would compare its calls with those of the active version.
    pub fn gets_trial(&self, view: &View) -> bool {
        self.urgency == Urgency::Normal
            && self.replaces_code(view)
            && !view.is_backfilling(self.name())
            && view.registry().taken(self.name(), &self.module).is_none()
    }

    /// Whether other code serves under its name.
    pub(crate) fn replaces_code(&self, view: &View) -> bool {
        let active = view.registry().get(self.name());
        active.is_some_and(|active| active.module.hash() != self.module.hash())
    }
}

impl Urgency {
    /// From what an operator has asked for.
    pub fn of(is_rollback: bool, skips_trial: bool) -> Self {
        match (is_rollback, skips_trial) {
            (true, _) => Self::Rollback,
            (false, true) => Self::Hotfix,
            (false, false) => Self::Normal,
        }
    }
}

impl Bounds {
    /// The bounds of a node.
    pub fn new(watcher: Watcher, files: Option<ScratchFiles>) -> Self {
        Self {
            watcher,
            files,
            invariant_memory_bytes: INVARIANT_MEMORY_BYTES,
            invariant_fuel: INVARIANT_FUEL,
            shows_logs: false,
        }
    }

    /// The bounds of a command that has the machine to itself, and that no clock ends.
    pub fn offline(files: Option<ScratchFiles>) -> Self {
        let entries = AtomicUsize::new(0);
        let watcher = move |stage: Stage<'_>, _| match stage {
            Stage::Migrating(_) if entries.fetch_add(1, Relaxed) >= OFFLINE_ENTRIES_MAX => {
                Err("they have too many steps".into())
            }
            _ => Ok(()),
        };
        Self { invariant_memory_bytes: MEMORY_BYTES_MAX, ..Self::new(Arc::new(watcher), files) }
    }
}

impl fmt::Debug for Bounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bounds").finish_non_exhaustive()
    }
}

impl fmt::Display for Stage<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Copying(write) => write!(f, "{} rows copied", write.rows),
            Self::Migrating(steps) => write!(f, "{steps} steps of the migrations"),
            Self::Working(collection, rows) => {
                write!(f, "{rows} rows of the background work on {}", collection.escape_debug())
            }
            Self::Converting(collection, rows) => {
                write!(f, "{rows} rows of the conversion of {}", collection.escape_debug())
            }
            Self::Calling(0) => f.write_str("trying the cluster's own calls"),
            Self::Calling(calls) => write!(f, "{calls} of the cluster's own calls tried"),
            Self::Timers => f.write_str("running the pending timers"),
            Self::LateRows => f.write_str("checking the rows that were written meanwhile"),
            Self::Invariant => f.write_str("running the invariant"),
        }
    }
}
