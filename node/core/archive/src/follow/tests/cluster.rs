//! A log and its state, which a test drives. Log time moves only when it says so.

use std::sync::Arc;
use std::time::Duration;

use balsa_engine::testing::engine;
use balsa_protocol::admin::{CommittedEntry, FollowLogResponse, LogPosition};
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::raft::{Entry, entry::Payload};
use bytes::Bytes;
use futures::stream::{self, StreamExt};
use parking_lot::Mutex;
use prost::Message;

use crate::Scratch;
use crate::follow::{Homes, Restorable, Source, SourceError, Stream, async_trait};

#[derive(Clone)]
pub(super) struct Cluster(pub(super) Arc<Mutex<Inner>>);

pub(super) struct Inner {
    state: Scratch,
    end: LogPosition,
    entries: Vec<CommittedEntry>,
    /// The last index that the log has lost.
    pub(super) trimmed: u64,
    /// The last index that was sent.
    pub(super) sent: u64,
    pub(super) backups: usize,
    pub(super) requires_peer_tls: Option<bool>,
    pub(super) homes: Homes,
    /// Each backup that is being read has a clone.
    pub(super) view: Arc<()>,
}

impl Cluster {
    pub(super) fn new(digit: &str) -> Self {
        Self::with_id(digit.repeat(32))
    }

    pub(super) fn with_id(cluster_id: String) -> Self {
        let end = LogPosition { cluster_id, term: 1, ..Default::default() };
        let (entries, trimmed, sent, backups, view) = Default::default();
        let state = Scratch::new(engine()).unwrap();
        let (requires_peer_tls, homes) = Default::default();
        let inner =
            Inner { state, end, entries, trimmed, sent, backups, view, requires_peer_tls, homes };
        let cluster = Self(Arc::new(Mutex::new(inner)));
        cluster.tick(1_000_000_000);
        cluster
    }

    pub(super) fn tick(&self, seconds: u64) -> Restorable {
        self.log(seconds, Kind::Tick(pb::Tick {}))
    }

    pub(super) fn command(&self) -> Restorable {
        self.log(1, Kind::SetLimits(pb::SetLimits::default()))
    }

    fn log(&self, seconds: u64, kind: Kind) -> Restorable {
        let Inner { state, end, entries, .. } = &mut *self.0.lock();
        let index = end.index + 1;
        let time_ms = end.time_ms + 1000 * seconds;
        let random = vec![7; 32].into();
        let kind = Some(kind);
        let command = pb::Command { apply_version: 1, time_ms, random, kind, ..Default::default() };
        let payload = Some(Payload::Command(command.encode_to_vec().into()));
        let entry = Entry { term: 1, index, payload };
        state.machine.apply(std::slice::from_ref(&entry), &mut |_, _| ()).unwrap();
        let digest = Bytes::copy_from_slice(&state.machine.progress().digest().0[..8]);
        (end.index, end.time_ms, end.digest) = (index, time_ms, digest.clone());
        entries.push(CommittedEntry { entry: entry.encode_to_vec().into(), digest });
        Restorable { index, time_ms }
    }
}

impl Inner {
    fn differs(&self, place: &LogPosition) -> bool {
        let own = self.entries.get(place.index as usize - 1);
        own.is_none_or(|own| place.index >= self.trimmed && own.digest != place.digest)
    }

    fn after(&mut self, index: Option<u64>) -> (FollowLogResponse, u64) {
        let mut response = FollowLogResponse { is_current: true, ..Default::default() };
        response.requires_peer_tls = self.requires_peer_tls;
        match index {
            None => response.start = Some(self.end.clone()),
            Some(index) if index < self.trimmed => response.gap = "trimmed".into(),
            Some(index) => response.entries = self.entries[index as usize..].into(),
        }
        self.sent = self.end.index;
        (response, self.sent)
    }
}

#[async_trait]
impl Source for Cluster {
    async fn log(
        &self,
        after: Option<LogPosition>,
    ) -> Result<Stream<FollowLogResponse>, SourceError> {
        if after.as_ref().is_some_and(|place| self.0.lock().differs(place)) {
            let gap = FollowLogResponse { gap: "differs".into(), differs: true, ..<_>::default() };
            return Ok(stream::iter([Ok(gap)]).boxed());
        }
        let next = |(cluster, index): (Self, _)| async move {
            tokio::time::sleep(Duration::from_millis(1)).await;
            let (response, sent) = cluster.0.lock().after(index);
            Some((Ok(response), (cluster, Some(sent))))
        };
        Ok(stream::unfold((self.clone(), after.map(|it| it.index)), next).boxed())
    }

    async fn backup(&self) -> Result<(String, Stream<Bytes>), SourceError> {
        let mut inner = self.0.lock();
        inner.backups += 1;
        let reader = inner.state.machine.reader().snapshot().unwrap().reader();
        let chunks = stream::unfold((reader, inner.view.clone()), |mut held| async move {
            Some((Ok(held.0.next_chunk().unwrap()?), held))
        });
        Ok((inner.end.cluster_id.clone(), chunks.boxed()))
    }

    fn homes(&self) -> Homes {
        self.0.lock().homes.clone()
    }
}
