//! The committed log as a stream, for an archive.
//!
//! The stream pins nothing. A reader that is too slow is told of a gap.

use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_consensus::raft::codec::ToPb;
use balsa_engine::state_machine::Progress;
use balsa_protocol::admin::{CommittedEntry, FollowLogResponse, LogPosition};
use balsa_protocol::ids::Digest;
use balsa_tls::Mode;
use bytes::Bytes;
use futures::stream::{self, StreamExt};
use prost::Message;
use tokio::task::spawn_blocking;

use super::Admin;
use super::audit::unreadable;
use crate::service::{LogStream, Result, ServiceError};

/// Short enough that the digests of the new entries are still known.
const INTERVAL: Duration = Duration::from_millis(200);
/// How long a node that stops waits for the entries that it knows to be committed.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);
const DIGEST_BYTES: usize = 8;

/// Who reads a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reader {
    Operator,
    /// It goes on while the node stops, when the other nodes may be gone already.
    OwnArchive,
}

/// One stream.
struct Following {
    admin: Arc<Admin>,
    reader: Reader,
    /// The last index that was sent.
    sent: u64,
    /// The state up to which entries are being sent.
    goal: Progress,
}

impl Admin {
    pub(crate) async fn follow_log(
        self: &Arc<Self>,
        after: Option<LogPosition>,
    ) -> Result<LogStream> {
        self.follow_log_for(Reader::Operator, after).await
    }

    pub(super) async fn follow_log_for(
        self: &Arc<Self>,
        reader: Reader,
        after: Option<LogPosition>,
    ) -> Result<LogStream> {
        let goal = self.current(reader).await?;
        let now = LogPosition {
            cluster_id: self.cluster_id(),
            term: goal.last_applied.unwrap_or_default().term,
            index: goal.index(),
            time_ms: goal.time_ms,
            digest: shortened(goal.digest()),
        };
        let sent = after.as_ref().unwrap_or(&now).index;
        let is_same_id = after.as_ref().is_some_and(|after| after.cluster_id == now.cluster_id);
        let mut following = Following { admin: self.clone(), reader, sent, goal };
        let first = match after.map(|after| self.other_history(&after, &now)) {
            None => FollowLogResponse { start: Some(now), is_current: true, ..Default::default() },
            Some(Some(gap)) => FollowLogResponse { gap, differs: is_same_id, ..Default::default() },
            Some(None) => following.read().await?,
        };
        let rest = stream::try_unfold(first.gap.is_empty().then_some(following), async |open| {
            let Some(mut following) = open else { return Ok(None) };
            let response = following.next().await?;
            let open = response.gap.is_empty().then_some(following);
            Ok(Some((response, open)))
        });
        Ok(stream::iter([Ok(first)]).chain(rest).boxed())
    }

    /// A state with all that is acknowledged. A node that is cut off must not seem idle.
    async fn current(&self, reader: Reader) -> Result<Progress> {
        self.serves(reader)?;
        if self.lifecycle.is_draining() {
            let last = self.quorum.committed().unwrap_or(0).max(self.applied.answered().0);
            self.applied.wait_published(last, Instant::now() + APPLY_TIMEOUT).await?;
        } else {
            self.quorum.read_index().await?;
        }
        Ok(self.applied.view().progress().clone())
    }

    fn serves(&self, reader: Reader) -> Result<()> {
        match (self.lifecycle.accepting(), reader) {
            (Err(ServiceError::ShuttingDown), Reader::OwnArchive) => Ok(()),
            (accepting, _) => accepting,
        }
    }

    /// Why `after` is not a place in this node's history, which ends at `now`.
    fn other_history(&self, after: &LogPosition, now: &LogPosition) -> Option<String> {
        let index = after.index;
        if after.cluster_id != now.cluster_id {
            return Some(format!("the cluster has another id, {}", now.cluster_id));
        }
        let (id, digest) =
            (self.volume.log().log_id(index), self.applied.reader().digest_at(index));
        let differs = index > now.index
            || id.is_some_and(|id| id.pb().term != after.term)
            || digest.is_some_and(|digest| !digest.0.starts_with(&after.digest));
        differs.then(|| format!("the cluster's history differs at index {index}"))
    }
}

impl Following {
    async fn next(&mut self) -> Result<FollowLogResponse> {
        if self.sent == self.goal.index() {
            tokio::time::sleep(INTERVAL).await;
            self.goal = self.admin.current(self.reader).await?;
        }
        self.admin.serves(self.reader)?;
        self.read().await
    }

    /// The next entries towards the goal.
    async fn read(&mut self) -> Result<FollowLogResponse> {
        let (admin, next, goal) = (self.admin.clone(), self.sent + 1, self.goal.clone());
        let read = spawn_blocking(move || entries(&admin, next, &goal));
        let entries = read.await.map_err(unreadable)??;
        self.sent += entries.len() as u64;
        let is_current = self.sent == self.goal.index();
        let gap = match entries.is_empty() && !is_current {
            true => format!("entry {next} is no longer in the log"),
            false => String::new(),
        };
        let requires_peer_tls = Some(self.admin.volume.config().tls.mode() == Mode::Required);
        Ok(FollowLogResponse { entries, is_current, gap, requires_peer_tls, ..Default::default() })
    }
}

/// The first entries from `next` up to `goal`; none if the log lacks them.
fn entries(admin: &Admin, next: u64, goal: &Progress) -> Result<Vec<CommittedEntry>> {
    let (log, last) = (admin.volume.log(), goal.index());
    // After a snapshot, the log can still have entries that were never committed. If it has the
    // last one of the state, all before that are right.
    if log.log_id(last).map(|id| id.pb()) != goal.last_applied {
        return Ok(Vec::new());
    }
    let entries = log.read(next..last + 1).map_err(unreadable)?;
    let committed = entries.iter().map(ToPb::pb).map(|entry| {
        let digest = match entry.index == last {
            true => Some(goal.digest()),
            false => admin.applied.reader().digest_at(entry.index),
        };
        let digest = digest.map(shortened).unwrap_or_default();
        CommittedEntry { entry: entry.encode_to_vec().into(), digest }
    });
    Ok(committed.collect())
}

fn shortened(digest: Digest) -> Bytes {
    Bytes::copy_from_slice(&digest.0[..DIGEST_BYTES])
}
