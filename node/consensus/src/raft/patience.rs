//! Timeouts of elections grow while disks are slow.
//!
//! openraft's are fixed, but an election takes four syncs in a row: the candidate and its voters
//! store the vote, and then its result. Answers to heartbeats wait for the entries before them. So:
//!
//! - After a sync of its log, a node starts no election for [a few times as long](Patience::slack).
//! - A leader accepts answers that are so much later than its lease.
//! - A candidate accepts late votes: see [`Runtime`].
//!
//! The timeouts follow the last sync, not the number of failed elections. So they grow before the
//! first election fails, do not grow in a partition, and fall back with the first fast sync.

use std::any::type_name;
use std::time::Duration;

use balsa_engine::fail_point::FailPoint;
use balsa_telemetry::log::LogMeter;
use openraft::errors::RPCError;
use openraft::raft::VoteResponse;
use openraft::{AsyncRuntime, OptionalSend};
use openraft_rt_tokio::TokioRuntime as Tokio;

use super::types::TypeConfig;

/// The most that a timeout grows. A majority whose disks have just hung serves within ten seconds.
pub(super) const SLACK_MAX: Duration = Duration::from_secs(3);
const SYNCS_OF_ELECTION: u32 = 4;

/// Follows the syncs of this node's log.
#[derive(Debug, Clone, Default)]
pub struct Patience(pub LogMeter);

impl Patience {
    /// How long the last sync took; zero if it ended more than `age` ago.
    fn sync_within(&self, age: Duration) -> Duration {
        let last = self.0.last_sync().filter(|_| !FailPoint::FixedTimeouts.is_on());
        last.filter(|(ended, _)| ended.elapsed() < age).map_or(Duration::ZERO, |(_, took)| took)
    }

    /// How long the last sync took; zero if it can no longer delay an answer.
    pub fn recent_sync(&self) -> Duration {
        self.sync_within(SLACK_MAX)
    }

    /// By how much timeouts have grown.
    pub fn slack(&self) -> Duration {
        SLACK_MAX.min(SYNCS_OF_ELECTION * self.recent_sync())
    }

    /// What the syncs of an election take on disks like this one, before it hung if it does.
    pub(crate) fn election(&self) -> Duration {
        SYNCS_OF_ELECTION * self.sync_within(Duration::MAX)
    }

    /// Whether the node that caused the last sync may still be waiting for other disks.
    pub(super) fn postpones_election(&self) -> bool {
        !self.sync_within(self.slack()).is_zero()
    }
}

/// Tokio, with more time for votes. openraft drops a request after the shortest election timeout,
/// and has no setting for that, so a voter with a slower sync would never count. A late vote is
/// safe: it counts only while the same candidacy lasts.
#[derive(Debug)]
pub struct Runtime(Tokio);

impl AsyncRuntime for Runtime {
    type JoinError = <Tokio as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <Tokio as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <Tokio as AsyncRuntime>::Sleep;
    type Instant = <Tokio as AsyncRuntime>::Instant;
    type TimeoutError = <Tokio as AsyncRuntime>::TimeoutError;
    type Timeout<R, F: Future<Output = R> + OptionalSend> = tokio::time::Timeout<F>;
    type ThreadLocalRng = <Tokio as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <Tokio as AsyncRuntime>::Mpsc;
    type Watch = <Tokio as AsyncRuntime>::Watch;
    type Oneshot = <Tokio as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <Tokio as AsyncRuntime>::Mutex<T>;

    fn timeout<R, F>(limit: Duration, future: F) -> Self::Timeout<R, F>
    where
        F: Future<Output = R> + OptionalSend,
    {
        // `TypeId` would need `R: 'static`.
        let vote = type_name::<Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>>>();
        let grows = type_name::<R>() == vote && !FailPoint::FixedTimeouts.is_on();
        Tokio::timeout(if grows { limit + SLACK_MAX } else { limit }, future)
    }

    fn timeout_at<R, F>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F>
    where
        F: Future<Output = R> + OptionalSend,
    {
        Tokio::timeout_at(deadline, future)
    }

    fn spawn<F>(future: F) -> Self::JoinHandle<F::Output>
    where
        F: Future + OptionalSend + 'static,
        F::Output: OptionalSend + 'static,
    {
        Tokio::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        Tokio::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        Tokio::sleep_until(deadline)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        Tokio::is_panic(error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        Tokio::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(Tokio::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}
