//! The transfer of a snapshot to one peer.
//!
//! openraft drops its call when the leader's lease lapses, and calls again later. The transfer goes
//! on meanwhile. Otherwise a leader that needs this peer for its quorum would begin anew at each
//! lapse, and on a congested link never end.
//!
//! openraft counts the response towards its lease from the later call on. Reads do not rely on that
//! lease, but on [`Acks`](crate::raft::acks::Acks).

use std::future::Future;
use std::time::Duration;

use balsa_engine::marks::Mark;
use balsa_protocol::peer as pb;
use balsa_protocol::peer::peer_client::PeerClient;
use futures::StreamExt;
use openraft::OptionalSend;
use openraft::errors::{ReplicationClosed, StreamingError};
use openraft::network::{NetSnapshot, RPCOption};
use openraft::raft::SnapshotResponse;
use openraft::type_config::alias::SnapshotOf;
use tokio::task::JoinSet;
use tonic::Status;

use super::{Link, checked};
use crate::holds::Reading;
use crate::raft::codec::{ToPb, ToRaft};
use crate::raft::peers::Purpose;
use crate::raft::snapshot::SnapshotData;
use crate::raft::types::{TypeConfig, Vote};

/// A snapshot whose response openraft has not got yet.
#[derive(Debug)]
pub(super) struct Transfer {
    header: pb::SnapshotHeader,
    /// Dropping the set ends the task.
    task: JoinSet<Result<pb::SnapshotResponse, Status>>,
}

impl Transfer {
    fn begin(link: &mut Link, header: pb::SnapshotHeader, data: SnapshotData) -> Self {
        let peers = link.network.peers.clone();
        let hold = link.network.holds.begin(Reading::Snapshot(link.member.name.clone()));
        let (chunks, pin) = data.into_chunks(header.clone(), hold, peers.meter().clone());
        link.kept_log = pin;
        let target = link.target;
        let last = header.last.map(|last| last.index);
        // Logged when the first chunk is sent, and not at each attempt to connect.
        let chunks = chunks.enumerate().map(move |(at, chunk)| {
            if at == 0 {
                Mark::SnapshotSent.note();
                tracing::info!(%target, last, "sending a snapshot");
            }
            chunk
        });
        let request = peers.addressed(target, chunks);
        let addr = link.addr();
        let mut task = JoinSet::new();
        // Without a timeout, since the state may be large. HTTP/2 keepalive detects a peer that is
        // gone, and the node limits what a slow one holds of its log and state.
        task.spawn(async move {
            peers.send(&addr, Purpose::Snapshot, Duration::MAX, request, PeerClient::snapshot).await
        });
        Self { header, task }
    }

    async fn response(&mut self) -> Result<pb::SnapshotResponse, Status> {
        let ended = self.task.join_next().await.expect("the response is taken once");
        ended.map_err(|error| Status::internal(error.to_string()))?
    }
}

impl NetSnapshot<TypeConfig> for Link {
    type SnapshotData = SnapshotData;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let header = pb::SnapshotHeader {
            vote: Some(vote.pb()),
            last: snapshot.meta.last_log_id.as_ref().map(ToPb::pb),
            membership: Some(snapshot.meta.last_membership.pb()),
        };
        // The response to an older snapshot would not prove that the peer has this one.
        let begun = self.transfer.take().filter(|begun| begun.header == header);
        if begun.is_none() && !self.network.acks.follows(self.target, vote.leader_id.term) {
            // It could not store the snapshot either, and would hold the log and the state.
            self.kept_log = None;
            return Err(self.unreachable(&Status::unavailable("it answers no heartbeats")).into());
        }

        let transfer = begun.unwrap_or_else(|| Transfer::begin(self, header, snapshot.snapshot));
        let response = tokio::select! {
            response = self.transfer.insert(transfer).response() => response,
            closed = cancel => return Err(closed.into()),
        };
        self.transfer = None;
        self.kept_log.take_if(|_| response.is_err());
        let response = response.map_err(|status| self.snapshot_failed(&status))?;
        Ok(SnapshotResponse::new(checked(response.vote.unwrap_or_default().raft(), &vote)?))
    }
}
