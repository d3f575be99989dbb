//! Before an activation, the leader [rehearses](balsa_engine::rehearsal) it while the old version
//! serves, and tries new code on the cluster's own calls. If it lacks the room or the time for
//! that, it says so, and goes on.

use std::pin::pin;
use std::time::{Duration, Instant};

use balsa_engine::rehearsal::trial::Report;
use balsa_engine::wasm::Module;
use balsa_protocol::command as pb;
use balsa_protocol::command::TrialVerdict;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::change::{Change, INTERVAL, Undecided};
use super::verdict;
use crate::checks::{Purpose, Rehearsed};
use crate::service::ServiceError;

/// For a rollback, which is urgent, and for clients whose timeouts allow for no rehearsal.
pub(super) const DEFAULT_TIME: Duration = Duration::from_secs(10);
/// How soon a rehearsal ends that is no longer needed. It holds memory.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// How often a trial begins anew, so that a series of other swaps cannot keep a version out.
const REPEATS_MAX: u32 = 3;

impl Change {
    /// Rehearses once for each generation, however often the activation is attempted.
    pub(super) async fn rehearse(
        &self,
        module: &Module,
        activate: &pb::Activate,
    ) -> Result<Rehearsed, Undecided> {
        let generation = activate.expected_generation;
        let known = self.rehearsed.lock().clone().filter(|(of, _)| *of == generation);
        if let Some((_, rehearsed)) = known {
            return Ok(rehearsed);
        }

        let replaces_code = self.replaces_code(&activate.name);
        let purpose = match self.is_rollback() {
            true => Purpose::Rollback,
            false if replaces_code && !self.spec.skip_trial => Purpose::Trial,
            false => Purpose::Migrations,
        };

        let time = self.operator.as_ref().map(|operator| operator.rehearsal_time);
        let deadline = time.and_then(|time| Instant::now().checked_add(time));
        let checksum = self.settings_checksum(activate);
        let once = move |is_repeat| async move {
            if is_repeat {
                self.stage("beginning the trial again, since another module has changed");
            }
            match self.watch_rehearsal(module, activate, purpose, deadline).await? {
                Some(rehearsed) => Ok(rehearsed),
                None => Err(self.await_rollback(&activate.name).await),
            }
        };
        let mut rehearsed = repeat_if_cut_short(deadline, once).await?;
        if purpose == Purpose::Migrations && replaces_code {
            let trial = pb::Trial { verdict: TrialVerdict::Skipped.into(), ..pb::Trial::default() };
            rehearsed.report = Some(Report { trial, details: Vec::new() });
        }

        let Rehearsed { findings, report } = &mut rehearsed;
        findings.warnings.extend(findings.unfinished.take());
        if let Some(Report { trial, .. }) = report {
            verdict::accept_if_allowed(trial, self.hash, &self.allowed());
            if trial.verdict() == TrialVerdict::Rejected {
                trial.settings_checksum = checksum;
            }
            let is_pushed = self.operator.is_some();
            findings.warnings.extend(verdict::warning(&activate.name, trial, is_pushed));
        }
        *self.rehearsed.lock() = Some((generation, rehearsed.clone()));
        Ok(rehearsed)
    }

    /// The rejection of this code by an earlier trial, if it still holds.
    pub(super) fn standing_rejection(
        &self,
        activate: &pb::Activate,
    ) -> Result<Option<pb::Activation>, Undecided> {
        let is_overruled = self.is_rollback()
            || self.spec.skip_trial
            || self.allowed().covers(&verdict::objection_id(self.hash));
        if is_overruled || !self.replaces_code(&activate.name) {
            return Ok(None);
        }

        let history = self.modules.applied.view().history(Some(&activate.name));
        let history = history.map_err(ServiceError::from)?;
        let checksum = self.settings_checksum(activate);
        let rejection = verdict::earlier_rejection(&history, self.hash, checksum);

        let has_asked = self.operator.is_some() || self.modules.notes.is_retried(&self.spec);
        let generation = activate.expected_generation;
        Ok(rejection.filter(|it| !verdict::is_tried_again(it, generation, has_asked)))
    }

    fn settings_checksum(&self, activate: &pb::Activate) -> u32 {
        verdict::settings_checksum(activate, *self.modules.applied.view().limits())
    }

    fn replaces_code(&self, name: &str) -> bool {
        let registry = self.modules.applied.reader().registry();
        registry.get(name).is_some_and(|active| active.module.hash() != self.hash)
    }

    /// Reports the stages of the rehearsal. `None`: it was ended, since the version that it
    /// compares with is being replaced.
    async fn watch_rehearsal(
        &self,
        module: &Module,
        activate: &pb::Activate,
        purpose: Purpose,
        deadline: Option<Instant>,
    ) -> Result<Option<Rehearsed>, Undecided> {
        let begun = Instant::now();
        let (stages, mut progress) = watch::channel(None);
        let rehearsals = self.modules.checks.rehearsals();
        let mut running =
            pin!(rehearsals.before_activation(module, activate, purpose, deadline, stages));

        loop {
            let ended = timeout(LOOK_INTERVAL, &mut running).await;
            // Also at the end: the other change may have cut the trial short.
            if purpose == Purpose::Trial && self.is_overtaken(activate) {
                return Ok(None);
            }
            if let Ok(rehearsed) = ended {
                return Ok(Some(rehearsed?));
            }
            self.expect_requested()?;

            // A short rehearsal is not worth a line.
            if begun.elapsed() >= INTERVAL
                && progress.has_changed().unwrap_or(false)
                && let Some(stage) = &*progress.borrow_and_update()
            {
                self.stage_of_kind(stage.kind, &stage.text);
            }
        }
    }

    fn is_overtaken(&self, activate: &pb::Activate) -> bool {
        let registry = self.modules.applied.reader().registry();
        let generation = registry.row(&activate.name).map_or(0, |row| row.generation);
        generation != activate.expected_generation
            || self.modules.notes.is_rolled_back(&activate.name)
    }

    /// Waits until no rollback of the module is under way. The change then begins anew.
    async fn await_rollback(&self, name: &str) -> Undecided {
        while self.modules.notes.is_rolled_back(name) {
            self.stage("waiting for a rollback");
            if let Err(ended) = self.expect_requested() {
                return ended;
            }
            sleep(LOOK_INTERVAL).await;
        }
        Undecided::Outdated
    }
}

/// The swap of a caller or a callee ends a trial, and the version would pass almost untried. So
/// this rehearses again, a few times and until `deadline`. `once` is told whether it repeats.
async fn repeat_if_cut_short<F: Future<Output = Result<Rehearsed, Undecided>>>(
    deadline: Option<Instant>,
    mut once: impl FnMut(bool) -> F,
) -> Result<Rehearsed, Undecided> {
    let mut rehearsed = once(false).await?;
    for _ in 0..REPEATS_MAX {
        let is_late = deadline.is_some_and(|deadline| Instant::now() >= deadline);
        if is_late || !rehearsed.report.as_ref().is_some_and(Report::is_cut_short) {
            break;
        }

        let repeated = once(true).await?;
        // The earlier rehearsal has run all migrations, and knows which indexes have changed.
        if repeated.findings.unfinished.is_some() {
            break;
        }
        rehearsed = repeated;
    }
    Ok(rehearsed)
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use balsa_engine::rehearsal::Findings;

    use super::*;

    fn ended_by(why: &str) -> Rehearsed {
        Rehearsed { report: Some(Report::unchecked(why)), ..Rehearsed::default() }
    }

    /// How many rehearsals run if they end like `ends`, and whether the result is cut short.
    async fn repeats(deadline: Option<Instant>, ends: &[&Rehearsed]) -> (usize, bool) {
        let mut runs = 0;
        let once = |is_repeat| {
            assert_eq!(is_repeat, runs > 0);
            runs += 1;
            ready(Ok(ends[runs - 1].clone()))
        };
        let rehearsed = repeat_if_cut_short(deadline, once).await.unwrap();
        (runs, rehearsed.report.unwrap().is_cut_short())
    }

    #[tokio::test]
    async fn a_trial_that_was_cut_short_begins_again_a_few_times_and_until_the_deadline() {
        let cut = &ended_by("later calls, since a module has changed");
        let whole = &ended_by("nothing");
        let unfinished = &Rehearsed { findings: Findings::not_rehearsed("late"), ..whole.clone() };
        let of_push = Some(Instant::now() + Duration::from_secs(3600));

        assert_eq!(repeats(None, &[whole]).await, (1, false));
        assert_eq!(repeats(of_push, &[cut, cut, whole]).await, (3, false));
        assert_eq!(repeats(None, &[cut; 9]).await, (4, true));
        assert_eq!(repeats(Some(Instant::now()), &[cut, whole]).await, (1, true));
        assert_eq!(repeats(of_push, &[cut, unfinished]).await, (2, true));
    }
}
