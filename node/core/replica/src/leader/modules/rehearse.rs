//! Before an activation, the leader [rehearses](balsa_engine::rehearsal) it while the old version
//! serves. If it lacks the room or the time for that, it warns, and goes on.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_engine::rehearsal::{Findings, Rehearsal, Stage};
use balsa_engine::wasm::{Module, on_a_deep_stack};
use balsa_protocol::admin::StageKind;
use balsa_protocol::command as pb;
use tokio::sync::watch;
use tokio::time::timeout;

use super::change::{Change, INTERVAL, Undecided};
use crate::base::Volume;
use crate::checks::blocking;

/// For a rollback, which is urgent, and for clients whose timeouts allow for no rehearsal.
pub(super) const DEFAULT_TIME: Duration = Duration::from_secs(10);
/// After this, a rehearsal runs beside another one, which may never end.
const TURN_TIMEOUT: Duration = Duration::from_secs(60);
/// Between two reports of progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// Between two looks at the free space.
const SPACE_INTERVAL: Duration = Duration::from_millis(20);

/// Reports the progress of a rehearsal on its thread, and ends it.
struct Guard {
    volume: Arc<Volume>,
    deadline: Option<Instant>,
    /// Closes when the change has ended.
    stages: watch::Sender<String>,
    next_report: Instant,
    next_look: Instant,
}

impl Change {
    /// Rehearses once for each generation, however often the activation is attempted.
    pub(super) async fn rehearse(
        &self,
        module: &Module,
        activate: &pb::Activate,
    ) -> Result<Findings, Undecided> {
        let generation = activate.expected_generation;
        let known = self.rehearsed.lock().clone().filter(|(of, _)| *of == generation);
        if let Some((_, findings)) = known {
            return Ok(findings);
        }

        let (stages, mut progress) = watch::channel(String::new());
        let mut running = pin!(self.run_rehearsal(module, activate, stages));
        let findings = loop {
            if let Ok(findings) = timeout(INTERVAL, &mut running).await {
                break findings?;
            }
            self.expect_requested()?;
            if progress.has_changed().unwrap_or(false) {
                let text = format!("rehearsing: {}", *progress.borrow_and_update());
                self.stage_of_kind(StageKind::Rehearsing, &text);
            }
        };

        *self.rehearsed.lock() = Some((generation, findings.clone()));
        Ok(findings)
    }

    async fn run_rehearsal(
        &self,
        module: &Module,
        activate: &pb::Activate,
        stages: watch::Sender<String>,
    ) -> Result<Findings, Undecided> {
        let (volume, now) = (self.modules.volume.clone(), Instant::now());
        let files = volume.scratch_files();
        let prepare =
            || Rehearsal::of(&self.modules.applied.view(), module, activate, Some(files.clone()));
        if prepare().is_none() {
            return Ok(Findings::default());
        }

        let deadline = self.operator.as_ref().and_then(|it| now.checked_add(it.rehearsal_time));
        let mut guard = Guard { volume, deadline, stages, next_report: now, next_look: now };
        let turn = loop {
            let next = self.modules.notes.rehearsing.clone().lock_owned();
            match timeout(INTERVAL, next).await {
                Ok(turn) => break Some(turn),
                Err(_) if guard.is_late() || now.elapsed() > TURN_TIMEOUT => break None,
                Err(_) => guard.report(|| format!("{} s behind another", now.elapsed().as_secs())),
            }
        };

        let Some(rehearsal) = prepare() else { return Ok(Findings::default()) };
        let run = move || {
            let _turn = turn;
            rehearsal.run(&mut |stage, uses_disk| guard.check(stage, uses_disk))
        };
        Ok(blocking(|| on_a_deep_stack(run)).await?)
    }
}

impl Guard {
    fn check(&mut self, stage: Stage<'_>, uses_disk: bool) -> Result<(), String> {
        if self.stages.is_closed() || self.is_late() {
            return Err(
                "its time is over; `balsa module push` without --timeout waits for it".into()
            );
        }
        if uses_disk
            && is_due(&mut self.next_look, SPACE_INTERVAL)
            && self.volume.space().is_scarce()
        {
            return Err("the leader's disk has no room for a copy of the module's rows".into());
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
