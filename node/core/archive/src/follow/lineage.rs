//! Whether a writer may continue its cluster's history, or is a copy that must not.

use balsa_engine::clock::wall_clock_ms;
use balsa_protocol::admin::LogPosition;
use balsa_protocol::ids::ClusterId;
use tokio::time::{Instant, sleep};

use super::ends::{End, keep_closest};
use super::home::Owner;
use super::state::Job;
use super::turn::Turn;
use super::{Archiver, SourceError, Stopped, whole_ms};
use crate::Error;
use crate::fork::Fork;

/// A cluster that runs adds a head in each interval. This many without one show that it has ended.
const QUIET_INTERVALS: u32 = 4;
/// The same for a cluster that was seen to run, and may only have an outage: ten minutes.
const LONG_QUIET_INTERVALS: u32 = 150;

const BESIDE_ORIGINAL: &str = "this cluster is a copy, and its original has gone on in this \
                               archive; give this one another `url` in [archive]";

/// Whether a writer's log has the last entries of a history.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    Same,
    /// The log no longer reaches back so far.
    Unknown,
    Differs,
}

/// The history that is closest to a writer.
pub(super) struct Standing {
    pub(super) end: End,
    pub(super) turn: Turn,
    owner: Owner,
    fit: Fit,
}

/// The ends to which a writer has the surest claim.
pub(super) type Candidates = Vec<(End, Turn, Owner)>;

impl Standing {
    /// Why the writer must begin a fork, if it must.
    pub(super) fn why_fork(&self) -> Option<&'static str> {
        match (self.owner, self.fit) {
            (Owner::Other, _) => Some("the cluster was moved or copied"),
            (_, Fit::Differs) => Some("the archive has entries that the cluster lacks"),
            _ => None,
        }
    }
}

impl Archiver {
    /// `None` if the archive has nothing of the cluster. A copy waits here while its original may
    /// still run.
    pub(super) async fn await_standing(&self, id: &str) -> Result<Option<Standing>, Stopped> {
        let interval = self.options.interval;
        let mut deadline = Instant::now() + interval * QUIET_INTERVALS;
        let mut seen = None;
        loop {
            let candidates = self.retry(Job::Log, || self.candidates(id)).await?;
            let standing = self.closest(candidates).await?;
            let other = standing.as_ref().filter(|it| it.owner == Owner::Other);

            if let Some(Standing { end, fit, .. }) = other {
                let has_grown = seen.replace(end.index()).is_some_and(|it| it != end.index());
                // Any other writer may be the original, and just waits to hear of its members.
                if self.source.homes().own.is_copy && (has_grown || *fit == Fit::Differs) {
                    self.report.fails(Job::Original, &BESIDE_ORIGINAL);
                    deadline = Instant::now() + interval * LONG_QUIET_INTERVALS;
                }
            }
            if other.is_none() || Instant::now() >= deadline {
                self.report.works(Job::Original);
                return Ok(standing);
            }
            sleep(interval).await;
        }
    }

    pub(super) async fn candidates(&self, cluster_id: &str) -> Result<Candidates, Error> {
        let mut ends = End::read_all(&self.store, |id| id == cluster_id).await?;
        let Some(owner) = keep_closest(&mut ends, &self.source.homes()) else {
            return Ok(Vec::new());
        };

        let mut candidates = Vec::new();
        for end in ends {
            let turn = Turn::read(&self.store, &end.folder).await?;
            candidates.push((end, turn, owner));
        }
        Ok(candidates)
    }

    /// The latest of those that fit the log best.
    pub(super) async fn closest(&self, all: Candidates) -> Result<Option<Standing>, SourceError> {
        let mut standings = Vec::new();
        for (end, turn, owner) in all {
            let last = end.head.as_ref().map(|it| it.last.as_ref().unwrap_or(&it.end));
            let fit = self.fit(last).await?.max(self.fit(turn.place.as_ref()).await?);
            standings.push(Standing { end, turn, owner, fit });
        }
        Ok(standings.into_iter().min_by_key(|standing| standing.fit))
    }

    async fn fit(&self, place: Option<&LogPosition>) -> Result<Fit, SourceError> {
        let Some(place) = place else { return Ok(Fit::Same) };
        let (response, _) = self.receive(None, Some(place.clone())).await?;
        Ok(match (response.differs, response.gap.is_empty()) {
            (true, _) => Fit::Differs,
            (false, true) => Fit::Same,
            (false, false) => Fit::Unknown,
        })
    }

    pub(super) fn fork_from(&self, standing: &Standing) -> Fork {
        let parent = standing.end.fork().id;
        Fork {
            id: wall_clock_ms().max(parent.saturating_add(1)),
            parent,
            after: standing.end.index().unwrap_or(0),
            is_copy: standing.owner == Owner::Other && self.source.homes().own.is_copy,
        }
    }

    /// Waits while the cluster from which `cluster_id` was recovered still writes to the archive,
    /// as in a restore drill. With a history of the copy, a restore could not tell which cluster is
    /// meant. Returns whether it has waited.
    pub(super) async fn await_end_of_original(&self, cluster_id: &str) -> Result<bool, Error> {
        let Ok(own) = cluster_id.parse::<ClusterId>() else { return Ok(false) };
        let read = || async {
            let is_original = |id: &str| id.parse().is_ok_and(|id| own.succeeds(id));
            let ends = End::read_all(&self.store, is_original).await?;
            Ok(End::main(&ends).and_then(|end| end.head.clone()))
        };
        let Some(mut last) = self.retry(Job::Log, read).await? else { return Ok(false) };
        let interval = self.options.interval;
        let long_quiet = interval * LONG_QUIET_INTERVALS;
        if wall_clock_ms().saturating_sub(last.idle_ms) > whole_ms(long_quiet) {
            return Ok(false);
        }

        let mut deadline = Instant::now() + interval * QUIET_INTERVALS;
        while Instant::now() < deadline {
            sleep(interval).await;
            let head = self.retry(Job::Log, read).await?;
            let Some(head) = head.filter(|head| head.idle_index > last.idle_index) else {
                continue;
            };
            let why = format!(
                "this cluster was recovered from a copy of the cluster {}, which still writes to \
                 this archive; stop that cluster, or give this one another `url` in [archive]",
                head.end.cluster_id
            );
            self.report.fails(Job::Original, &why);
            (last, deadline) = (head, Instant::now() + long_quiet);
        }
        self.report.works(Job::Original);
        Ok(true)
    }
}
