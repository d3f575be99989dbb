//! Joining a cluster, and noticing a removal from it.
//!
//! A node that was never a member looks for a cluster until it finds one. It notes the cluster
//! before it asks to join ([`MemberState::Joining`]), so that a crash in between changes nothing.
//! It learns from its own log that it was admitted.

mod fresh_start;

pub(crate) use self::fresh_start::FreshStart;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use balsa_consensus::cluster::{Cluster, Leader};
use balsa_consensus::fatal::Fatal;
use balsa_consensus::meta::{MemberState, REMOVED};
use balsa_consensus::raft::bootstrap::{Found, NotYet, meet};
use balsa_consensus::start::blocking;
use balsa_engine::marks::Mark;
use balsa_protocol::peer as pb;
use balsa_protocol::peer::peer_client::PeerClient;

use self::fresh_start::PossibleLoss;
use crate::base::{Base, Lifecycle, start};
use crate::health::{Health, PeerStatus};

/// Between two attempts, at first.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(300);
/// Between two attempts that failed for the same reason.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(3);
/// How often the members' addresses are read from the membership.
const ADDRESS_INTERVAL: Duration = Duration::from_millis(500);
/// How long the leader has to answer; it asks others meanwhile.
const LEADER_TIMEOUT: Duration = Duration::from_secs(8);

/// Why empty nodes with an archive do not begin a cluster yet.
#[derive(Debug, thiserror::Error)]
enum MustWait {
    /// Not all nodes are known to be new.
    #[error(transparent)]
    Members(NotYet),
    #[error(transparent)]
    Archive(Box<PossibleLoss>),
}

/// This node's own membership.
pub(crate) struct Join {
    cluster: Arc<Cluster>,
    lifecycle: Arc<Lifecycle>,
    fatal: Fatal,
    data_dir: PathBuf,
    peers: Arc<PeerStatus>,
    fresh_start: FreshStart,
}

impl Join {
    pub(crate) fn new(base: &Base, health: &Health, fresh_start: FreshStart) -> Arc<Self> {
        Arc::new(Self {
            cluster: base.cluster.clone(),
            lifecycle: base.lifecycle.clone(),
            fatal: base.fatal.clone(),
            data_dir: base.volume.config().data_dir.clone(),
            peers: health.peers.clone(),
            fresh_start,
        })
    }

    pub(crate) fn start(self: &Arc<Self>, fatal: &Fatal) {
        start!(fatal, spawn, self => join_cluster, follow_moves);
        start!(fatal, keep, self => check_membership, follow_addresses);
    }

    /// Checks whether this node was removed, whenever a peer does not know it.
    async fn check_membership(&self) {
        loop {
            self.peers.doubted().await;
            self.retire_if_removed().await;
        }
    }

    /// Keeps the connections to the members at their addresses.
    async fn follow_addresses(&self) {
        loop {
            tokio::time::sleep(ADDRESS_INTERVAL).await;
            self.cluster.peers().set_addrs(self.cluster.membership().nodes());
        }
    }

    /// Stores the moves of members, and retires if this member has moved away from this directory.
    async fn follow_moves(&self) {
        let (moves, mut has_failed) = (self.cluster.peers().moves(), false);
        loop {
            match has_failed {
                true => tokio::time::sleep(RETRY_DELAY_MAX).await,
                false => moves.changed().await,
            }
            if let Some(why) = moves.superseded() {
                Mark::OldDirectoryRetired.note();
                return self.retire(why.to_owned());
            }
            let (peers, dir) = (self.cluster.peers().clone(), self.data_dir.clone());
            let stored = blocking(move || peers.moves().store(&dir)).await;
            if let (Err(error), false) = (&stored, has_failed) {
                tracing::warn!("{error}; trying again");
            }
            has_failed = stored.is_err();
        }
    }

    /// Bootstraps a cluster or joins one; returns once this node is a member.
    async fn join_cluster(&self) {
        let (cluster, lifecycle) = (&self.cluster, &self.lifecycle);
        let (mut logged, mut delay) = (String::new(), RETRY_DELAY_MIN);
        let was_empty = cluster.last_index() == 0;
        loop {
            let state = cluster.identity().meta.lock().member_state.clone();
            if cluster.is_committed_member() || state == MemberState::Member {
                if was_empty && state == MemberState::New {
                    lifecycle.set_bootstrapped();
                }
                lifecycle.set_joining(None);
                self.fresh_start.end();
                return self.note_member_state(MemberState::Member);
            }
            if lifecycle.is_retired() || lifecycle.is_fenced() || cluster.is_muted() {
                return;
            }
            if cluster.membership().get_node(&cluster.own_id()).is_some() {
                lifecycle.set_joining(None);
            } else if let Err(why) = self.try_to_join().await {
                lifecycle.set_outside(Some(why.clone()));
                delay =
                    if why == logged { (delay * 2).min(RETRY_DELAY_MAX) } else { RETRY_DELAY_MIN };
                if why != logged {
                    tracing::info!("not a member of a cluster yet: {why}");
                    logged = why;
                }
            } else {
                lifecycle.set_outside(None);
            }
            match cluster.leader() {
                Leader::Unknown => cluster.leader_change(&Leader::Unknown, delay).await,
                // The leader has added this node, and will soon have committed that.
                _ => tokio::time::sleep(RETRY_DELAY_MIN).await,
            }
        }
    }

    async fn try_to_join(&self) -> Result<(), String> {
        let cluster = &self.cluster;
        let (identity, peers) = (cluster.identity(), cluster.peers());
        let fatal_if_io = |error: NotYet| {
            if let NotYet::Meta(error) = &error {
                self.fatal.raise(error);
            }
            error.to_string()
        };
        // A node joins an existing cluster rather than bootstrap another one.
        let found = identity.find_cluster(peers).await;
        self.lifecycle.set_restored_peers(matches!(found, Err(NotYet::Restored(_))));
        let may_begin = matches!(found, Err(NotYet::NoCluster(_)));
        self.expect_no_loss(may_begin).await.map_err(|error| error.to_string())?;
        let found = match found {
            Err(NotYet::NoCluster(_)) if identity.may_bootstrap() => {
                cluster.bootstrap().await.map_err(fatal_if_io)?;
                tracing::info!(replicas = identity.members.len(), "bootstrapped a new cluster");
                return Ok(());
            }
            found => found.map_err(fatal_if_io)?,
        };
        identity.join(found.cluster, peers).map_err(fatal_if_io)?;
        let joined = self.ask_to_join(found).await;
        self.lifecycle.set_joining(joined.as_ref().err().cloned());
        joined
    }

    /// Fails if the nodes are about to begin an empty cluster, and the archive speaks against that.
    /// Only the first node decides. The others ask too, so that each node can say why it waits.
    async fn expect_no_loss(&self, may_begin: bool) -> Result<(), MustWait> {
        if self.cluster.identity().meta.lock().member_state != MemberState::New {
            return Ok(());
        }

        let checked = if may_begin { self.check_archive().await } else { Ok(()) };
        let waits_for_archive = matches!(checked, Err(MustWait::Archive(_)));
        self.lifecycle.set_joining(waits_for_archive.then(|| FreshStart::SUMMARY.to_owned()));
        checked
    }

    async fn check_archive(&self) -> Result<(), MustWait> {
        let Some(archive) = self.fresh_start.archive_to_check() else { return Ok(()) };

        // While a node is down, the cluster may still exist, and need no restore.
        let identity = self.cluster.identity();
        identity.new_members(self.cluster.peers()).await.map_err(MustWait::Members)?;
        self.fresh_start.check(&archive).await.map_err(MustWait::Archive)
    }

    async fn ask_to_join(&self, found: Found) -> Result<(), String> {
        let (id, addr) = found.leader.ok_or_else(|| {
            let (name, addr) = (&found.member.name, &found.member.client_addr);
            format!(
                "the cluster has no known leader; its member {name} says why: `balsa status \
                 --endpoints {addr}`"
            )
        })?;
        let (peers, own) = (self.cluster.peers(), &self.cluster.identity().own);
        let request = pb::JoinRequest {
            name: own.name.clone(),
            id: peers.own().0,
            peer_addr: own.peer_addr.clone(),
        };
        let answer = peers.call(id, &addr, LEADER_TIMEOUT, request, PeerClient::join).await;
        match answer {
            Ok(response) if response.refused.is_empty() => Ok(()),
            Ok(response) => Err(response.refused),
            Err(status) => Err(format!("the leader at {addr}: {}", status.message())),
        }
    }

    /// Asks to join although this node's log has its admission: a later leader may lack that entry,
    /// or have removed the node before it learned of the commit. Then nobody sends it the log.
    async fn join_again(&self) {
        let (cluster, peers) = (&self.cluster, self.cluster.peers());
        if cluster.membership().get_node(&cluster.own_id()).is_some()
            && let Ok(found) = cluster.identity().find_cluster(peers).await
            && Some(found.cluster) == peers.cluster()
        {
            match self.ask_to_join(found).await {
                Ok(()) => Mark::JoinedAgain.note(),
                Err(why) => tracing::debug!("not admitted again: {why}"),
            }
        }
    }

    /// Asks the leader, and retires if a majority confirms the removal.
    async fn retire_if_removed(&self) {
        let cluster = &self.cluster;
        let (identity, peers, own) = (cluster.identity(), cluster.peers(), cluster.own_id());
        // It gives up its id in any case, and then asks to join.
        if cluster.is_muted() {
            return;
        }
        // A node that was never a member asks to join instead.
        if identity.meta.lock().member_state != MemberState::Member
            && !cluster.is_committed_member()
        {
            return self.join_again().await;
        }
        let known: Vec<_> = cluster.others().into_iter().map(|(_, member)| member).collect();
        let known = known.iter().chain(identity.others());
        let met = meet(peers, &identity.cluster_name, known).await;
        let leaders = met.into_iter().filter(|one| Some(one.cluster) == peers.cluster());
        for (id, addr) in leaders.filter_map(|one| one.leader) {
            let request = pb::CheckMemberRequest {};
            let answer =
                peers.call(id, &addr, LEADER_TIMEOUT, request, PeerClient::check_member).await;
            let Ok(pb::CheckMemberResponse { member, removed }) = answer else { continue };
            if member {
                return;
            }
            if !removed.is_empty() {
                return self.retire(format!(
                    "{REMOVED} ({removed}), which does not accept its id {own} any more. Its data is \
                     kept. At a start at which `replicas` includes this node and its cluster \
                     answers, it sets that data aside and joins as a new member"
                ));
            }
        }
    }

    /// Durably marks this node as removed, and ends it.
    fn retire(&self, why: String) {
        self.cluster.elect(false);
        self.note_member_state(MemberState::Removed(why.clone()));
        self.lifecycle.retire(why);
    }

    fn note_member_state(&self, state: MemberState) {
        let mut meta = self.cluster.identity().meta.lock();
        if meta.member_state.retired().is_none()
            && let Err(error) = meta.set_member_state(state)
        {
            self.fatal.raise(error);
        }
    }
}
