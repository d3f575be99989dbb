//! Runs the [rehearsals](balsa_engine::rehearsal) of this node, within its time, memory and disk.
//!
//! Rehearsals take turns, since each needs memory and disk. A rollback is urgent, and runs at once.
//! A check decides nothing, so it gives way to a rollback and to an activation.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use balsa_engine::rehearsal::{Findings, Rehearsal, Stage};
use balsa_engine::wasm::{Module, on_a_deep_stack};
use balsa_protocol::command as pb;
use tokio::sync::{Mutex, OwnedMutexGuard, Semaphore, watch};
use tokio::time::timeout;

use super::blocking;
use crate::base::{Applied, Base, Volume};
use crate::service::Result;

/// After this, the rehearsal of an activation runs beside another one, which may never end.
const TURN_TIMEOUT: Duration = Duration::from_secs(60);
/// After this, a check gives up waiting for its turn.
const CHECK_TURN_TIMEOUT: Duration = Duration::from_secs(10);
/// Checks that rehearse or wait for their turn. Each keeps a compiled module in memory.
const CHECKS_MAX: usize = 4;
/// Between two looks at the time, while a rehearsal waits for its turn.
const TURN_INTERVAL: Duration = Duration::from_millis(500);
/// Between two reports of progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// Between two looks at the free space.
const SPACE_INTERVAL: Duration = Duration::from_millis(20);

const BUSY: &str = "this node is rehearsing another version; try again later";

pub(crate) struct Rehearsals {
    applied: Arc<Applied>,
    volume: Arc<Volume>,
    turn: Arc<Mutex<()>>,
    checks: Semaphore,
    /// Each activation and rollback holds a clone, so that a check can tell whether there is one.
    urgent: Arc<()>,
}

/// Reports the progress of a rehearsal on its thread, and ends it.
struct Guard {
    volume: Arc<Volume>,
    deadline: Option<Instant>,
    /// Closes when nobody waits for the rehearsal any more.
    stages: watch::Sender<String>,
    /// For a check: [`Rehearsals::urgent`].
    gives_way_to: Weak<()>,
    next_report: Instant,
    next_look: Instant,
}

impl Rehearsals {
    pub(super) fn new(base: &Base) -> Self {
        Self {
            applied: base.applied.clone(),
            volume: base.volume.clone(),
            turn: Arc::default(),
            checks: Semaphore::new(CHECKS_MAX),
            urgent: Arc::default(),
        }
    }

    /// Rehearses an activation that the leader is about to log, until `stages` closes.
    pub(crate) async fn before_activation(
        &self,
        module: &Module,
        activate: &pb::Activate,
        is_rollback: bool,
        deadline: Option<Instant>,
        stages: watch::Sender<String>,
    ) -> Result<Findings> {
        let files = self.volume.scratch_files();
        let prepare = || Rehearsal::of(&self.applied.view(), module, activate, Some(files.clone()));
        if prepare().is_none() {
            return Ok(Findings::default());
        }

        let _urgent = self.urgent.clone();
        let mut guard = self.guard(deadline, stages);
        let turn = match is_rollback {
            true => self.turn.clone().try_lock_owned().ok(),
            false => self.await_turn(&mut guard).await,
        };

        let Some(mut rehearsal) = prepare() else { return Ok(Findings::default()) };
        rehearsal.is_rollback = is_rollback;
        guard.run(rehearsal, turn).await
    }

    /// Rehearses an activation that nobody will log. Returns at the deadline, also during a step.
    pub(super) async fn for_check(
        &self,
        module: &Module,
        activate: &pb::Activate,
        shows_data: bool,
        deadline: Instant,
    ) -> Result<Findings> {
        let files = self.volume.scratch_files();
        let prepare =
            || Rehearsal::for_check(&self.applied.view(), module, activate, Some(files.clone()));
        if prepare().is_none() {
            return Ok(Findings::default());
        }

        let time_left = || deadline.saturating_duration_since(Instant::now());
        let late = || Findings::not_rehearsed("the time is over; a longer --timeout gives it more");
        if time_left().is_zero() {
            return Ok(late());
        }
        let Ok(_place) = self.checks.try_acquire() else {
            return Ok(Findings::not_rehearsed(BUSY));
        };
        let next_turn = self.turn.clone().lock_owned();
        let Ok(turn) = timeout(time_left().min(CHECK_TURN_TIMEOUT), next_turn).await else {
            return Ok(Findings::not_rehearsed(BUSY));
        };

        let Some(mut rehearsal) = prepare() else { return Ok(Findings::default()) };
        rehearsal.shows_data = shows_data;
        let (stages, _waiting) = watch::channel(String::new());
        let guard =
            Guard { gives_way_to: Arc::downgrade(&self.urgent), ..self.guard(None, stages) };
        timeout(time_left(), guard.run(rehearsal, Some(turn))).await.unwrap_or_else(|_| Ok(late()))
    }

    fn guard(&self, deadline: Option<Instant>, stages: watch::Sender<String>) -> Guard {
        let now = Instant::now();
        Guard {
            volume: self.volume.clone(),
            deadline,
            stages,
            gives_way_to: Weak::new(),
            next_report: now,
            next_look: now,
        }
    }

    /// `None` if the rehearsal is to run beside another one.
    async fn await_turn(&self, guard: &mut Guard) -> Option<OwnedMutexGuard<()>> {
        let begun = Instant::now();
        loop {
            match timeout(TURN_INTERVAL, self.turn.clone().lock_owned()).await {
                Ok(turn) => return Some(turn),
                Err(_) if guard.is_late() || begun.elapsed() > TURN_TIMEOUT => return None,
                Err(_) => {
                    guard.report(|| format!("{} s behind another", begun.elapsed().as_secs()))
                }
            }
        }
    }
}

impl Guard {
    /// The thread keeps the turn until it ends, also if the caller has given up.
    async fn run(
        mut self,
        rehearsal: Rehearsal,
        turn: Option<OwnedMutexGuard<()>>,
    ) -> Result<Findings> {
        let run = move || {
            let _turn = turn;
            rehearsal.run(&mut |stage, uses_disk| self.check(stage, uses_disk))
        };
        blocking(|| on_a_deep_stack(run)).await
    }

    fn check(&mut self, stage: Stage<'_>, uses_disk: bool) -> Result<(), String> {
        if self.stages.is_closed() || self.is_late() {
            return Err(
                "its time is over; `balsa module push` without --timeout waits for it".into()
            );
        }
        if self.gives_way_to.strong_count() > 1 {
            return Err(BUSY.into());
        }
        if uses_disk
            && is_due(&mut self.next_look, SPACE_INTERVAL)
            && self.volume.space().is_scarce()
        {
            return Err("the node's disk has no room for a copy of the module's rows".into());
        }

        self.report(|| match stage {
            Stage::Copying(rows) => format!("{rows} rows copied"),
            Stage::Migrating(steps) => format!("{steps} steps of the migrations"),
            Stage::Comparing(index, rows) => {
                format!("{rows} rows compared with the index {}", index.escape_debug())
            }
        });
        Ok(())
    }

    fn is_late(&self) -> bool {
        self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }

    fn report(&mut self, progress: impl FnOnce() -> String) {
        if is_due(&mut self.next_report, REPORT_INTERVAL) {
            self.stages.send_replace(progress());
        }
    }
}

/// Whether the time `next` has come. If so, it is set again.
fn is_due(next: &mut Instant, interval: Duration) -> bool {
    let now = Instant::now();
    let has_come = *next <= now;
    if has_come {
        *next = now + interval;
    }
    has_come
}
