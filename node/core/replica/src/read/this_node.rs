//! What this node gives its queries: facts about the cluster, and memory for large messages.

use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_consensus::cluster::{Cluster, Leader};
use balsa_engine::wasm::{Member, Node, Reserved, Surroundings, Usage};
use balsa_protocol::ids::ModuleHash;
use balsa_tls::Mode;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::base::{Applied, Base, Files, Quorum, Volume, files_bytes};
use crate::health::{Health, PeerStatus};

/// For how long the size of the state is not measured again.
const SIZE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct ThisNode {
    cluster: Arc<Cluster>,
    applied: Arc<Applied>,
    quorum: Arc<Quorum>,
    volume: Arc<Volume>,
    files: Files,
    peers: Arc<PeerStatus>,
    /// A permit for each byte.
    memory: Arc<Semaphore>,
    state_bytes: Mutex<Option<(Instant, u64)>>,
}

impl ThisNode {
    /// Queries use it for as long as it is kept.
    pub(super) fn new(base: &Base, health: &Health) -> Arc<Self> {
        let node = Arc::new(Self {
            cluster: base.cluster.clone(),
            applied: base.applied.clone(),
            quorum: base.quorum.clone(),
            volume: base.volume.clone(),
            files: base.files.clone(),
            peers: health.peers.clone(),
            memory: Arc::new(Semaphore::new(base.volume.config().large_message_bytes)),
            state_bytes: Mutex::default(),
        });
        base.applied.reader().set_surroundings(Arc::<Self>::downgrade(&node));
        node
    }

    fn state_bytes(&self) -> u64 {
        let known = *self.state_bytes.lock();
        if let Some((_, bytes)) = known.filter(|(at, _)| at.elapsed() < SIZE_INTERVAL) {
            return bytes;
        }
        let bytes = files_bytes(&self.volume.config().data_dir.join("state"));
        *self.state_bytes.lock() = Some((Instant::now(), bytes));
        bytes
    }
}

impl Surroundings for ThisNode {
    fn node(&self) -> Node {
        let id = self.cluster.own_id().0;
        Node {
            cluster_id: self.cluster.peers().cluster().map_or(0, |id| u128::from_be_bytes(id.0)),
            id,
            leader: match self.cluster.leader() {
                _ if self.quorum.is_leaderless() => None,
                Leader::This => Some(id),
                Leader::Other(id, _) => Some(id.0),
                Leader::Unknown => None,
            },
            term: self.cluster.term(),
            // Raft's metrics can be behind what is applied.
            last_index: self.volume.log().range().end.saturating_sub(1),
            state_bytes: self.state_bytes(),
        }
    }

    fn usage(&self, module: ModuleHash) -> Usage {
        let view = self.applied.view();
        let active = view.registry().iter().find(|(_, it)| it.module.hash() == module);
        let quota = active.and_then(|(name, it)| Some((name, it.limits.max_bytes?)));
        // A state that cannot be read ends the node wherever it is used.
        let bytes = match quota {
            Some((name, _)) => view.usage(name).ok().flatten().unwrap_or_default().bytes,
            None => view.state().live_bytes().ok().flatten().unwrap_or_else(|| self.state_bytes()),
        };
        Usage { bytes, max_bytes: quota.map(|(_, max_bytes)| max_bytes) }
    }

    fn members(&self) -> Vec<Member> {
        let membership = self.cluster.membership();
        let has_tls = |said: Option<&String>, own: Mode| match said.filter(|it| !it.is_empty()) {
            Some(mode) => *mode != Mode::Off.to_string(),
            None => own != Mode::Off,
        };
        let members = membership.nodes().map(|(id, member)| {
            let view = self.peers.of(*id);
            let said = view.as_ref().map(|view| &view.status);
            Member {
                id: id.0,
                name: member.name.clone(),
                is_voter: membership.voter_ids().any(|voter| voter == *id),
                peer_addr: member.peer_addr.clone(),
                client_addr: member.client_addr.clone(),
                peer_tls: has_tls(said.map(|it| &it.tls_peers), self.volume.config().tls.mode()),
                client_tls: has_tls(said.map(|it| &it.tls_clients), self.files.get().clients),
                is_disk_full: match *id == self.cluster.own_id() {
                    true => self.volume.space().is_full(),
                    false => {
                        view.is_some_and(|it| it.is_fresh() && !it.status.disk_full.is_empty())
                    }
                },
            }
        });
        let mut members: Vec<_> = members.collect();
        members.sort_by(|left, right| left.name.cmp(&right.name));
        members
    }

    fn reserve(&self, bytes: usize) -> Option<Reserved> {
        Some(Box::new(self.memory.clone().try_acquire_many_owned(bytes.try_into().ok()?).ok()?))
    }
}
