//! Finds a healthy member, and receives its snapshot.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use balsa_engine::state_machine::{Received, Receiver};
use balsa_engine::storage::Files;
use balsa_protocol::ids::NodeId;
use balsa_protocol::peer::PullSnapshotRequest;
use balsa_protocol::peer::peer_client::PeerClient;
use futures::future::join_all;
use tokio::time::{Instant, sleep};
use tokio_stream::StreamExt;
use tonic::Status;

use super::{Obstacle, members, state_file};
use crate::cluster::copy;
use crate::config::Config;
use crate::raft::bootstrap::identify_at;
use crate::raft::peers::{Peers, Purpose};
use crate::raft::snapshot::{self, TooLittle};
use crate::start::{Error, blocking};

/// How long a node waits for a member that begins to send. After a power cut, the others may need
/// minutes to start.
const PATIENCE: Duration = Duration::from_secs(300);
/// Snapshots that may break off. Each one renews the patience.
const BROKEN_MAX: u32 = 10;
/// Between two rounds of asking all members.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Timeout for a member's answer, and for each chunk of its snapshot.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(20);

/// The members that a damaged node can ask.
pub(super) struct Members<'a> {
    config: &'a Config,
    peers: Peers,
    /// Addresses from before a move. The originals of copies may run there.
    left: BTreeSet<String>,
}

/// Those members, as sources of a snapshot.
pub(super) struct Sources<'a> {
    pub(super) members: Members<'a>,
    pub(super) receiver: Receiver,
    /// The node's own state is sound. So that is not deleted, and each member is asked only once.
    pub(super) has_state: bool,
    /// The log continues after a snapshot that ends here, or later.
    pub(super) index_min: u64,
}

/// A node of this cluster.
pub(super) struct Source<'a> {
    pub(super) id: NodeId,
    name: String,
    pub(super) addr: &'a str,
}

/// Why a member gave no snapshot.
enum Failure {
    /// It sent nothing.
    Refused(Status),
    /// It sent a part, or something that is not valid.
    Broken(Status),
}

impl<'c> Members<'c> {
    pub(super) fn new(config: &'c Config, peers: Peers) -> Result<Self, Error> {
        Ok(Self { config, peers, left: copy::load(&config.data_dir)?.into_values().collect() })
    }

    /// The addresses at which other members are expected, and all at which they may be.
    pub(super) fn addrs(&self) -> (Vec<String>, BTreeSet<String>) {
        let cluster = &self.config.cluster;
        let [first, beyond] = [&cluster.members, &cluster.beyond].map(|members| {
            let others = members.iter().filter(|member| member.name != cluster.own.name);
            others.map(|member| member.peer_addr.clone()).collect::<Vec<_>>()
        });
        let is_current = |addrs: &Vec<String>| !addrs.iter().any(|addr| self.left.contains(addr));
        let stored = members::load(&self.config.data_dir).filter(is_current);
        let expected = stored.unwrap_or_else(|| first.clone());
        let possible = expected.iter().cloned().chain(first).chain(beyond).collect();
        (expected, possible)
    }

    /// The nodes of this cluster that answer, and why expected ones do not.
    pub(super) async fn find<'a>(
        &self,
        expected: &[String],
        possible: &'a BTreeSet<String>,
    ) -> (Vec<Source<'a>>, Vec<String>) {
        let identify = async |addr: &'a String| {
            let found = identify_at(&self.peers, addr).await?;
            let is_ours = self.peers.cluster().is_some_and(|own| own.0[..] == found.cluster_id[..]);
            if !is_ours {
                // The address may lead elsewhere by the next round.
                self.peers.forget(addr);
                return Err(format!("{} is not of this cluster", found.name));
            }
            Ok(Source { id: NodeId(found.id), name: found.name, addr })
        };
        let (mut sources, mut reasons) = (Vec::new(), Vec::new());
        for (addr, found) in possible.iter().zip(join_all(possible.iter().map(identify)).await) {
            match found {
                Ok(source) => sources.push(source),
                Err(why) if expected.contains(addr) => reasons.push(format!("{addr}: {why}")),
                Err(_) => {}
            }
        }
        (sources, reasons)
    }
}

impl Sources<'_> {
    /// Asks all members in turn, until one has sent a whole snapshot.
    pub(super) async fn pull(&self, report: &impl Fn(&str)) -> Result<Received, Obstacle> {
        if self.members.peers.cluster().is_none() {
            return Err(Obstacle::Unjoined);
        }
        let (expected, possible) = self.members.addrs();
        let (mut deadline, mut broken, mut logged) = (Instant::now() + PATIENCE, 0, String::new());
        loop {
            let (sources, mut reasons) = self.members.find(&expected, &possible).await;
            if expected.is_empty() && sources.is_empty() {
                return Err(Obstacle::Alone);
            }
            for source in sources {
                let name = &source.name;
                let status = match self.pull_from(&source, report).await {
                    Ok(received) => return Ok(received),
                    Err(Failure::Refused(status)) => status,
                    Err(Failure::Broken(status)) => {
                        tracing::warn!(
                            from = name,
                            why = snapshot::why_broken(&status),
                            "the snapshot broke off"
                        );
                        (deadline, broken) = (Instant::now() + PATIENCE, broken + 1);
                        status
                    }
                };
                reasons.push(format!("{name}: {}", status.message()));
            }
            let reasons = reasons.join("; ");
            if self.has_state || Instant::now() >= deadline || broken >= BROKEN_MAX {
                return Err(Obstacle::NoSource(reasons));
            }
            report(&format!("waiting for a healthy member ({reasons})"));
            if reasons != logged {
                tracing::warn!("waiting for a healthy member ({reasons})");
                logged = reasons;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn pull_from(
        &self,
        source: &Source<'_>,
        report: &impl Fn(&str),
    ) -> Result<Received, Failure> {
        let Source { id, name, addr } = source;
        let request =
            self.members.peers.addressed(*id, PullSnapshotRequest { index_min: self.index_min });
        let rpc = PeerClient::pull_snapshot;
        let chunks =
            self.members.peers.send(addr, Purpose::Snapshot, CHUNK_TIMEOUT, request, rpc).await;
        let chunks = chunks.map_err(Failure::Refused)?.timeout(CHUNK_TIMEOUT);
        let stalled = |_| Err(Status::deadline_exceeded("it has stopped sending"));
        let chunks = std::pin::pin!(chunks.map(|chunk| chunk.unwrap_or_else(stalled)));
        tracing::info!(from = name, "receiving a snapshot to heal with");
        report(&format!("receiving a snapshot from {name}"));
        let (room, too_little) = (|| self.room(), TooLittle::default());
        let meter = self.members.peers.meter();
        let received = snapshot::receive(&self.receiver, chunks, meter, room, &too_little).await;
        if too_little.into_inner().is_some() && !self.has_state {
            self.make_room().await;
        }
        let received = received.map_err(Failure::Broken)?;
        match received.last_applied() {
            Some(last) if last.index >= self.index_min => Ok(received),
            _ => Err(Failure::Broken(Status::out_of_range("its snapshot ends before this log"))),
        }
    }

    /// Free bytes for the snapshot. Beside the damaged file, it has to leave half the reserve free.
    fn room(&self) -> u64 {
        let free =
            Files.capacity(&self.members.config.data_dir).map_or(u64::MAX, |disk| disk.available);
        match state_file(&self.members.config.data_dir).exists() {
            true => free.saturating_sub(self.members.config.storage.reserve_bytes / 2),
            false => free,
        }
    }

    /// Deletes the damaged file, which is otherwise kept until there is a better one. Its mark
    /// stays.
    async fn make_room(&self) {
        let path = state_file(&self.members.config.data_dir);
        if blocking(move || fs::remove_file(path)).await.is_ok() {
            tracing::warn!("deleted the damaged state, to make room for the snapshot");
        }
    }
}
