//! The committed log and the state of a cluster, from whichever node can give them.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use balsa_archive::follow::{Source, SourceError, Stream, async_trait};
use balsa_client::{Client, Error, Messages};
use balsa_protocol::admin::{FollowLogResponse, LogPosition};
use bytes::Bytes;
use futures::stream::{self, StreamExt};
use tokio::time::{Instant, sleep, timeout};

/// Between two rounds over all nodes.
const PAUSE: Duration = Duration::from_millis(250);

pub(crate) struct Nodes {
    client: Client,
    timeout: Duration,
    /// The places among the client's endpoints of the nodes to ask next.
    log_at: Arc<AtomicUsize>,
    backup_at: AtomicUsize,
    started: Instant,
    /// Until a node has answered, the addresses may be wrong.
    has_begun: AtomicBool,
    /// Why the log cannot be followed at all.
    pub(crate) refusal: OnceLock<Error>,
}

/// The log of one node.
struct Log {
    node: Client,
    messages: Messages<FollowLogResponse>,
    timeout: Duration,
}

impl Nodes {
    pub(crate) fn new(client: Client, timeout: Duration) -> Self {
        let (log_at, backup_at, has_begun, refusal) = Default::default();
        Self { client, timeout, log_at, backup_at, started: Instant::now(), has_begun, refusal }
    }

    fn node(&self, at: usize) -> Client {
        let endpoints = self.client.endpoints();
        self.client.pinned(endpoints[at % endpoints.len()].clone())
    }

    /// The first response has a gap if no node gives the entries.
    async fn ask_all(
        &self,
        after: Option<&LogPosition>,
    ) -> Result<(FollowLogResponse, Log), Error> {
        let (mut gap, mut errors) = (None, Vec::new());
        for _ in 0..self.client.endpoints().len() {
            match self.ask(after).await {
                Ok(opened) if opened.0.gap.is_empty() => return Ok(opened),
                Ok(opened) => gap = Some(opened),
                Err(error) => errors.push(error),
            }
            self.log_at.fetch_add(1, Relaxed);
        }
        gap.ok_or_else(|| errors.into_iter().max_by_key(is_outage).expect("there is a node"))
    }

    async fn ask(&self, after: Option<&LogPosition>) -> Result<(FollowLogResponse, Log), Error> {
        let node = self.node(self.log_at.load(Relaxed));
        let messages = node.until(Instant::now() + self.timeout / 5).follow_log(after).await?;
        let mut log = Log { node, messages, timeout: self.timeout / 2 };
        Ok((log.next().await?, log))
    }

    fn failure(&self, error: Error) -> SourceError {
        let (text, is_young) = (error.to_string(), self.started.elapsed() < self.timeout);
        if is_outage(&error) && (self.has_begun.load(Relaxed) || is_young) {
            return SourceError::Unavailable(text);
        }
        let _ = self.refusal.set(error);
        SourceError::Refused(text)
    }
}

#[async_trait]
impl Source for Nodes {
    async fn log(
        &self,
        after: Option<LogPosition>,
    ) -> Result<Stream<FollowLogResponse>, SourceError> {
        let mut opened = self.ask_all(after.as_ref()).await;
        // A node that has not answered may have the entries.
        if opened.as_ref().is_ok_and(|(first, _)| !first.gap.is_empty()) {
            sleep(PAUSE).await;
            opened = self.ask_all(after.as_ref()).await;
        }
        let (first, log) = opened.map_err(|error| self.failure(error))?;
        self.has_begun.store(true, Relaxed);
        // It ends at any trouble, so that all nodes are asked, and this one last.
        let rest = stream::unfold((log, self.log_at.clone()), |(mut log, at)| async move {
            let response = log.next().await.ok().filter(|it| it.gap.is_empty());
            at.fetch_add(response.is_none().into(), Relaxed);
            Some((Ok(response?), (log, at)))
        });
        Ok(stream::iter([Ok(first)]).chain(rest).boxed())
    }

    async fn backup(&self) -> Result<(String, Stream<Bytes>), SourceError> {
        let failed = |error: Error| SourceError::Unavailable(error.to_string());
        let (node, limit) = (self.node(self.backup_at.fetch_add(1, Relaxed)), self.timeout);
        let opened = node.until(Instant::now() + limit / 2).open_backup(false).await;
        let (cluster_id, chunks) = opened.map_err(failed)?;
        let chunks = stream::try_unfold((node, chunks), move |(node, mut chunks)| async move {
            let silent = |_| SourceError::Unavailable("the node sends nothing".into());
            let chunk = timeout(limit * 6, chunks.next()).await.map_err(silent)?.map_err(failed)?;
            Ok(chunk.map(|chunk| (chunk.data, (node, chunks))))
        });
        Ok((cluster_id, chunks.boxed()))
    }
}

impl Log {
    async fn next(&mut self) -> Result<FollowLogResponse, Error> {
        // Even an idle node sends several responses a second.
        let response = timeout(self.timeout, self.messages.next()).await.unwrap_or(Ok(None))?;
        let endpoint = &self.node.endpoints()[0];
        response.ok_or_else(|| Error::Interrupted(format!("{endpoint} sends nothing in time")))
    }
}

fn is_outage(error: &Error) -> bool {
    matches!(error, Error::Unavailable { .. } | Error::Interrupted(_))
}
