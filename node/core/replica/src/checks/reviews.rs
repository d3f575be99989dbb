//! Runs the [reviews](balsa_review) of this node, each on a thread of its own.
//!
//! Each review needs memory and disk, so only two run at a time. At most one of those is a check,
//! so no check holds up a deployment. A rollback and a hotfix are urgent, and wait for no turn.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_engine::wasm::on_a_deep_stack;
use balsa_protocol::Stage;
use balsa_review::{Bounds, Candidate, LateRows, Review, Urgency};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::timeout;

use super::blocking;
use super::evidence::Collector;
use super::watch::Watch;
use crate::base::{Base, Volume};
use crate::service::ServiceError;

const REVIEWS_MAX: usize = 2;
/// How soon a review ends that is no longer needed.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// A shorter review is not worth a line.
const SILENT_TIME: Duration = Duration::from_millis(500);

/// What a review is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Activation,
    /// Nobody will log an activation.
    Check,
}

/// A review, with what the activation needs of it.
pub(crate) struct Reviewed {
    pub(crate) review: Review,
    pub(crate) late_rows: Option<LateRows>,
    /// The members that have not sent the requests that they remember.
    pub(crate) silent: Vec<String>,
    /// Kept for the late rows: commands wait for their last round, so that must wait for no review.
    _turns: Vec<OwnedSemaphorePermit>,
}

impl From<Review> for Reviewed {
    fn from(review: Review) -> Self {
        Self { review, late_rows: None, silent: Vec::new(), _turns: Vec::new() }
    }
}

pub(crate) struct Reviews {
    collector: Collector,
    volume: Arc<Volume>,
    turns: Arc<Semaphore>,
    turn_of_checks: Arc<Semaphore>,
}

impl Reviews {
    pub(super) fn new(base: &Base) -> Self {
        Self {
            collector: Collector::new(base),
            volume: base.volume.clone(),
            turns: Arc::new(Semaphore::new(REVIEWS_MAX)),
            turn_of_checks: Arc::new(Semaphore::new(1)),
        }
    }

    /// Goes on with a review that has found the candidate compatible. `look` is called ten times a
    /// second, with each new stage. Its error ends the review.
    pub(crate) async fn rehearse<E: From<ServiceError>>(
        &self,
        review: Review,
        candidate: &Arc<Candidate>,
        purpose: Purpose,
        deadline: Option<Instant>,
        look: impl Fn(Option<Stage>) -> Result<(), E>,
    ) -> Result<Reviewed, E> {
        let (progress, stages) = watch::channel(None);
        let watch = Watch::new(&self.volume, candidate.urgency, deadline, progress);
        follow(self.run(review, candidate, purpose, watch), stages, look).await
    }

    async fn run(
        &self,
        mut review: Review,
        candidate: &Arc<Candidate>,
        purpose: Purpose,
        watch: Arc<Watch>,
    ) -> Result<Reviewed, ServiceError> {
        let turns = match purpose {
            _ if candidate.urgency != Urgency::Normal && purpose == Purpose::Activation => &[][..],
            Purpose::Activation => &[&self.turns],
            Purpose::Check => &[&self.turn_of_checks, &self.turns],
        };
        let turns = await_turns(turns, &watch).await;

        let will_activate = purpose == Purpose::Activation;
        let (evidence, silent) = self.collector.collect(candidate, will_activate, &watch).await?;
        if !silent.is_empty() {
            let nodes = silent.join(", ");
            review.leave_unchecked(format!("the queries of {nodes}, which did not respond"));
        }

        let bounds = Bounds::new(watch.watcher(), Some(self.volume.scratch_files()));
        let candidate = candidate.clone();
        let run = move || {
            // The thread keeps the turns until it ends, also if the caller has given up.
            let copy = review.rehearse(&candidate, evidence, &bounds);
            let late_rows = copy.and_then(|copy| copy.late_rows);
            let _turns = if late_rows.is_some() { turns } else { Vec::new() };
            Reviewed { review, late_rows, silent, _turns }
        };
        blocking(|| on_a_deep_stack(run)).await
    }

    /// Checks the rows that clients have written since the last round. An urgent round does not
    /// rest. After `time`, the rest of those rows stays untried. `look` is as in a rehearsal.
    pub(crate) async fn check_late_rows<E: From<ServiceError>>(
        &self,
        mut reviewed: Reviewed,
        urgency: Urgency,
        time: Duration,
        look: impl Fn(Option<Stage>) -> Result<(), E>,
    ) -> Result<Reviewed, E> {
        let (progress, stages) = watch::channel(None);
        let watcher =
            Watch::new(&self.volume, urgency, Some(Instant::now() + time), progress).watcher();
        let run = move || {
            if let Some(late_rows) = &mut reviewed.late_rows {
                late_rows.check(&mut reviewed.review, &watcher);
            }
            reviewed
        };
        follow(blocking(|| on_a_deep_stack(run)), stages, look).await
    }
}

/// Waits for a part of a review, and shows its stages to `look`.
async fn follow<E: From<ServiceError>>(
    running: impl Future<Output = Result<Reviewed, ServiceError>>,
    mut stages: watch::Receiver<Option<Stage>>,
    look: impl Fn(Option<Stage>) -> Result<(), E>,
) -> Result<Reviewed, E> {
    let begun = Instant::now();
    let mut running = pin!(running);
    loop {
        let ended = timeout(LOOK_INTERVAL, &mut running).await;
        let is_new = begun.elapsed() >= SILENT_TIME && stages.has_changed().unwrap_or(false);
        look(is_new.then(|| stages.borrow_and_update().clone()).flatten())?;
        if let Ok(reviewed) = ended {
            return Ok(reviewed?);
        }
    }
}

async fn await_turns(turns: &[&Arc<Semaphore>], watch: &Watch) -> Vec<OwnedSemaphorePermit> {
    let begun = Instant::now();
    let mut permits = Vec::new();
    for turn in turns {
        let mut acquired = pin!(Arc::clone(turn).acquire_owned());
        loop {
            match timeout(LOOK_INTERVAL, &mut acquired).await {
                Ok(permit) => break permits.extend(permit),
                Err(_) => watch.report_waiting(begun.elapsed()),
            }
        }
    }
    permits
}
