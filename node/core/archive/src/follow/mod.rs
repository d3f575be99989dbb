//! Keeps an archive of a cluster. Nodes and `balsa backup --follow` run the same [`Archiver`].
//!
//! The log is followed while backups are written, also during the first one. So a long backup
//! neither delays the log nor leads to a gap.
//!
//! Writers of one cluster need no lock. They add only what is committed, under names that say what
//! it is, so a second one only repeats entries. A copy of the cluster has other entries. It is told
//! by its `home`, or else at its `turn`, and begins a history of its own (`lineage`).

mod added_heads;
mod backups;
mod ends;
mod home;
mod lineage;
mod prune;
mod resume;
mod spool;
mod state;
mod tail;
#[cfg(test)]
mod tests;
mod turn;
mod witness;

use std::convert::Infallible;
use std::fmt;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

pub use async_trait::async_trait;
use balsa_protocol::admin::{FollowLogResponse, LogPosition};
use bytes::Bytes;
use futures::future::try_join;
use futures::stream::BoxStream;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::added_heads::AddedHeads;
pub use self::ends::last_archived;
pub use self::home::{Home, Homes};
use self::state::{Job, Report};
pub use self::state::{Restorable, State};
use self::tail::Tail;
pub use self::witness::Witness;
use crate::Error;
pub use crate::head::Gap;
use crate::seal::Seal;
use crate::store::{self, Kind, Store};

const HOUR: Duration = Duration::from_secs(3600);

/// A cluster, as an archive needs it.
#[async_trait]
pub trait Source: Send + Sync {
    /// The committed log after this place, or from now on. It is opened again if it ends or fails.
    async fn log(
        &self,
        after: Option<LogPosition>,
    ) -> Result<Stream<FollowLogResponse>, SourceError>;

    /// The cluster's id, and a snapshot with all that is acknowledged.
    async fn backup(&self) -> Result<(String, Stream<Bytes>), SourceError>;

    /// What tells the cluster from its copies. Only its own nodes know that.
    fn homes(&self) -> Homes {
        Homes::default()
    }
}

/// What a [`Source`] sends.
pub type Stream<T> = BoxStream<'static, Result<T, SourceError>>;

/// Why a [`Source`] sends nothing.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// It is asked again.
    #[error("{0}")]
    Unavailable(String),
    /// If it says so of the log, archiving ends.
    #[error("{0}")]
    Refused(String),
}

/// Why archiving has ended before all was archived.
#[derive(Debug, thiserror::Error)]
pub enum Stopped {
    /// The cluster gives nothing.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// The store takes nothing.
    #[error(transparent)]
    Archive(#[from] Error),
}

/// How an archive is kept.
#[derive(Debug, Clone)]
pub struct Options {
    /// Between two backups.
    pub every: Duration,
    /// With less log than this since the last backup, the next one is never early.
    pub early_log_bytes: u64,
    /// How far back the archive reaches.
    pub keep: Duration,
    /// Another one than last time begins a new history.
    pub seal: Seal,
    /// A directory for one sealed backup, while it is uploaded.
    pub scratch: PathBuf,
    /// A backup fails rather than leave less free space there.
    pub reserve_bytes: u64,
    /// Between two files of the log. The pauses between attempts and checks are derived from it.
    pub interval: Duration,
    /// The same while the cluster logs only ticks.
    pub idle_interval: Duration,
    /// How long a stop waits for the last entries, and then for the store.
    pub grace: Duration,
    /// Whether an error of the store ends archiving. Otherwise it is tried again.
    pub gives_up: bool,
    /// Takes the lines that are otherwise logged.
    pub notes: Option<mpsc::UnboundedSender<String>>,
}

impl Options {
    /// A backup each day, kept for a week.
    pub fn new(seal: Seal, scratch: PathBuf) -> Self {
        Self {
            every: 24 * HOUR,
            early_log_bytes: 256 << 20,
            keep: 7 * 24 * HOUR,
            seal,
            scratch,
            reserve_bytes: 0,
            // The rest of the promised ten seconds is for a change of nodes.
            interval: Duration::from_secs(4),
            idle_interval: HOUR,
            grace: Duration::from_secs(2),
            gives_up: false,
            notes: None,
        }
    }

    /// Before a second attempt.
    fn pause(&self) -> Duration {
        self.interval / 16
    }
}

/// Writes backups and the log to a store, and deletes old ones.
pub struct Archiver {
    store: Store,
    source: Arc<dyn Source>,
    options: Options,
    report: Report,
    added_heads: AddedHeads,
}

impl Archiver {
    /// Does nothing until it is [run](Self::run).
    pub fn new(store: Store, source: Arc<dyn Source>, options: Options) -> Self {
        let added_heads = AddedHeads::default();
        Self { store, source, report: Report::new(&options), options, added_heads }
    }

    /// What can be restored, and what fails.
    pub fn state(&self) -> watch::Receiver<State> {
        self.report.subscribe()
    }

    /// Archives until `stop`, and then all that is acknowledged. It may also be dropped at any
    /// time, and be run again.
    pub async fn run(&self, stop: impl Future<Output = ()>) -> Result<(), Stopped> {
        self.report.reset();
        let mut tail = None;
        let grace = self.options.grace;
        let failed = tokio::select! {
            biased;
            () = stop => None,
            Err(error) = self.follow(&mut tail) => Some(error),
        };
        let deadline = Instant::now() + grace;
        if tail.is_none() && failed.is_none() {
            tail = timeout_at(deadline, self.resume()).await.ok().flatten();
        }
        let Some(mut tail) = tail else { return failed.map_or(Ok(()), Err) };
        if let Some(error) = failed {
            let _ = timeout(grace, tail.finish()).await;
            return Err(error);
        }
        let is_current = timeout_at(deadline, tail.catch_up()).await.unwrap_or(false);
        timeout(grace, tail.finish()).await.map_err(|_| Error::Unusable {
            place: self.store.to_string(),
            why: "it has not taken the last entries in time".into(),
        })??;
        if !is_current {
            self.report.warn("the cluster may have newer entries");
        }
        if self.report.known().lacks_backup {
            self.report.warn("this history has no backup yet, so it cannot be restored");
        }
        self.report.say(&format!("stopped after index {}", tail.end().index));
        Ok(())
    }

    async fn follow<'a>(&'a self, slot: &mut Option<Tail<'a>>) -> Result<Infallible, Stopped> {
        let mut ended = None;
        loop {
            let tail = slot.insert(self.open(ended).await?);
            let folder = tail.folder.clone();
            let index = tail.end().index;
            let fork = tail.head.fork;
            let place = self.store.show(&folder.to_string());
            self.report.say(&format!("following the log after index {index} into {place}"));
            // No backup may land in a history that cannot go on.
            let mut gap = tail.follow(|_| true).await?.gap;
            if gap.is_empty() {
                let mut backups =
                    pin!(try_join(self.keep_backups(&folder, fork), self.prune_heads(&folder)));
                gap = tokio::select! {
                    biased;
                    ended = tail.follow(|_| false) => ended?.gap,
                    Err(error) = &mut backups => return Err(error),
                };
                // Else a store that is slower than the log would never get a whole backup.
                tokio::select! {
                    biased;
                    () = self.report.until(|it| !(it.lacks_backup && it.is_uploading)) => {}
                    Err(error) = &mut backups => return Err(error),
                }
            }
            tail.finish().await?;
            ended = Some((tail.head.clone(), gap));
        }
    }

    /// Notes how a step has ended. `None`: it has failed, and may be tried again.
    fn outcome<T>(&self, job: Job, result: Result<T, Error>) -> Result<Option<T>, Error> {
        match result {
            Ok(value) => {
                self.report.works(job);
                Ok(Some(value))
            }
            Err(error) if self.options.gives_up => Err(error),
            Err(error) => {
                self.report.fails(job, &error);
                Ok(None)
            }
        }
    }

    /// Repeats a step until the store takes it.
    async fn retry<T, F>(&self, job: Job, step: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut pause = self.options.pause();
        let pause_max = self.options.interval * if job == Job::Log { 1 } else { 15 };
        loop {
            if let Some(value) = self.outcome(job, step().await)? {
                return Ok(value);
            }
            sleep(pause).await;
            pause = (pause * 2).min(pause_max);
        }
    }
}

impl fmt::Debug for Archiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Archiver").field("store", &self.store).finish_non_exhaustive()
    }
}

/// A file that exists has the same entries or state: its name says so.
fn added(result: Result<(), store::Error>) -> Result<(), Error> {
    match result {
        Err(error) if !matches!(error.kind, Kind::Exists) => Err(error.into()),
        _ => Ok(()),
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(|error| error.try_into_panic()) {
        Ok(value) => value,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime shuts down.
        Err(Err(_)) => std::future::pending().await,
    }
}

fn whole_ms(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX)
}
