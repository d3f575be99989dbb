//! The leader's [review](balsa_review) of a version, while the old version serves.
//!
//! A review is kept while its activation is attempted again. It is repeated if it could now find
//! more: when a node has returned with the queries that it remembers, or a callee has changed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_engine::state_machine::Registry;
use balsa_engine::wasm::Module;
use balsa_protocol::Stage;
use balsa_protocol::command::{Tick, command::Kind};
use balsa_review::{Candidate, Review, Urgency};
use tokio::time::timeout;

use super::Undecided;
use super::change::Change;
use crate::checks::{Purpose, Reviewed};
use crate::write::HeldCommands;

/// For the review of a rollback, which is urgent.
const ROLLBACK_TIME: Duration = Duration::from_secs(10);
/// How often a review is repeated, so that a series of other swaps cannot keep a version out.
const REPEATS_MAX: u32 = 3;
/// How long the reviewed copy is kept while voters are waited for. It holds memory and disk.
const KEEP_TIME: Duration = Duration::from_secs(60);

/// Rounds over the late rows, in each of which clients write fewer than in the one before.
const ROUNDS_MAX: u32 = 12;
/// So many of them rest, and so take half a core.
const RESTING_ROUNDS: u32 = 6;
const ROUND_TIME_MAX: Duration = Duration::from_secs(300);
/// After so short a round, the last one follows.
const SHORT_ROUND: Duration = Duration::from_millis(10);
/// Commands wait during the last round, so that may take only this long.
const LAST_ROUND_TIME_MAX: Duration = Duration::from_secs(2);

/// What the attempts of one change know of its review.
#[derive(Default)]
pub(super) struct Memo {
    /// The last review, and the generations of the modules that it has seen.
    last: Option<(Reviewed, Vec<u64>)>,
    /// Of the module itself, at that review.
    generation: u64,
    repeats: u32,
    deadline: Option<Instant>,
}

impl Change {
    /// Goes on with a review that has found the candidate compatible, unless `memo` has the result.
    pub(super) async fn review<'a>(
        &self,
        compared: Review,
        candidate: &Arc<Candidate>,
        memo: &'a mut Memo,
    ) -> Result<&'a Review, Undecided> {
        let generation = candidate.activate.expected_generation;
        memo.last.take_if(|_| memo.generation != generation);
        memo.generation = generation;
        if candidate.urgency == Urgency::Rollback {
            memo.deadline.get_or_insert_with(|| Instant::now() + ROLLBACK_TIME);
        }

        let last = match memo.last.take() {
            Some(last) => last,
            None => {
                let seen =
                    related_generations(&self.modules.applied.reader().registry(), candidate);
                (self.rehearse(compared, candidate, memo.deadline).await?, seen)
            }
        };
        Ok(&memo.last.insert(last).0.review)
    }

    async fn rehearse(
        &self,
        review: Review,
        candidate: &Arc<Candidate>,
        deadline: Option<Instant>,
    ) -> Result<Reviewed, Undecided> {
        if !candidate.needs_rehearsal(&self.modules.applied.view()) {
            return Ok(review.into());
        }

        let look = |stage| self.look(candidate, stage);
        look(None)?;
        let reviews = self.modules.checks.reviews();
        reviews.rehearse(review, candidate, Purpose::Activation, deadline, look).await
    }

    /// Shows a new stage of the review, or ends a review that is no longer needed.
    fn look(&self, candidate: &Candidate, stage: Option<Stage>) -> Result<(), Undecided> {
        self.expect_wanted()?;
        let registry = self.modules.applied.reader().registry();
        let generation = registry.row(&self.name).map_or(0, |row| row.generation);
        if generation != candidate.activate.expected_generation {
            return Err(Undecided::Outdated);
        }
        stage.iter().for_each(|stage| self.stage_of_kind(stage.kind, &stage.text));
        Ok(())
    }

    /// Waits until the voters have compiled the code that was uploaded at this index. The change
    /// begins anew if a review could find more by then.
    pub(super) async fn await_voters(
        &self,
        uploaded_at: u64,
        candidate: &Candidate,
        memo: &mut Memo,
    ) -> Result<(), Undecided> {
        let mut compiled = std::pin::pin!(self.preflight(candidate.module.hash(), uploaded_at));
        let ready = match timeout(KEEP_TIME, &mut compiled).await {
            Ok(ready) => ready?,
            Err(_) => {
                let dropped = memo.last.take_if(|(it, _)| it.late_rows.is_some()).is_some();
                let ready = compiled.await?;
                if dropped {
                    return Err(Undecided::Outdated);
                }
                ready
            }
        };
        self.expect_fresh(candidate, &ready, memo)
    }

    /// `ready` has the names of the voters that have compiled the candidate.
    fn expect_fresh(
        &self,
        candidate: &Candidate,
        ready: &[String],
        memo: &mut Memo,
    ) -> Result<(), Undecided> {
        let Some((reviewed, seen)) = &memo.last else { return Ok(()) };
        let registry = self.modules.applied.reader().registry();

        let is_stale = reviewed.silent.iter().any(|name| ready.contains(name))
            || candidate.urgency == Urgency::Normal
                && *seen != related_generations(&registry, candidate);
        let is_late = memo.deadline.is_some_and(|deadline| Instant::now() >= deadline);
        if !is_stale || is_late || memo.repeats == REPEATS_MAX {
            return Ok(());
        }
        memo.last = None;
        memo.repeats += 1;
        Err(Undecided::Outdated)
    }

    /// Completes the review with the rows that clients have written since its copy. Commands that
    /// could write more of those wait until the second result is dropped.
    pub(super) async fn finish_review(
        &self,
        candidate: &Candidate,
        memo: &mut Memo,
    ) -> Result<(Review, Option<HeldCommands>), Undecided> {
        let (mut reviewed, seen) = memo.last.take().expect("the version was reviewed");
        let reviews = self.modules.checks.reviews();
        let look = |stage| self.look(candidate, stage);
        let goes_on = |reviewed: &Reviewed| {
            let has_rows = reviewed.late_rows.as_ref().is_some_and(|rows| !rows.is_over());
            has_rows && reviewed.review.rejection().is_none()
        };

        for round in 0..ROUNDS_MAX {
            if !goes_on(&reviewed) {
                break;
            }
            let begun = Instant::now();
            let urgency = if round < RESTING_ROUNDS { candidate.urgency } else { Urgency::Hotfix };
            let left =
                memo.deadline.map_or(Duration::MAX, |end| end.saturating_duration_since(begun));
            let time = left.clamp(LAST_ROUND_TIME_MAX, ROUND_TIME_MAX);
            reviewed = reviews.check_late_rows(reviewed, urgency, time, look).await?;
            if begun.elapsed() <= SHORT_ROUND || left.is_zero() {
                break;
            }
        }

        let mut held = None;
        if goes_on(&reviewed) {
            held = Some(self.hold_commands().await?);
            reviewed = reviews
                .check_late_rows(reviewed, Urgency::Hotfix, LAST_ROUND_TIME_MAX, look)
                .await?;
        }
        Ok((memo.last.insert((reviewed, seen)).0.review.clone(), held))
    }

    /// Returns once all earlier commands are applied. Later ones wait until the result is dropped.
    pub(super) async fn hold_commands(&self) -> Result<HeldCommands, Undecided> {
        let held = self.modules.writes.hold_commands().await;
        // Once this entry is applied, so are all commands that were proposed before it.
        self.modules.log_change(Kind::Tick(Tick {})).await?;
        Ok(held)
    }
}

/// The generations of the other modules that the candidate may call, or be called by.
fn related_generations(registry: &Registry, candidate: &Candidate) -> Vec<u64> {
    let is_related = |other: &Module| {
        other.name() != candidate.name() && (other.invokes() || candidate.module.invokes())
    };
    let related = registry.iter().filter(|(_, active)| is_related(&active.module));
    related.map(|(_, active)| active.generation).collect()
}
