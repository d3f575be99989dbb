//! Watches the other nodes after a [restore](balsa_consensus::origin).
//!
//! A waiting node looks for a cluster that works without it. It asks only at the addresses of its
//! own file, because in a drill the originals run at those in its log.
//!
//! Any other node looks whether the archive has entries that a majority lacks.

use std::sync::Arc;
use std::time::Duration;

use balsa_consensus::cluster::Cluster;
use balsa_consensus::fatal::Fatal;
use balsa_consensus::raft::bootstrap::{Met, meet};
use balsa_protocol::ids::ClusterId;

use crate::base::{Base, Lifecycle, Quorum, Restored, every, start};
use crate::health::{Health, PeerStatus};

const INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct Rejoin {
    cluster: Arc<Cluster>,
    lifecycle: Arc<Lifecycle>,
    quorum: Arc<Quorum>,
    restored: Arc<Restored>,
    peers: Arc<PeerStatus>,
}

impl Rejoin {
    pub(crate) fn new(base: &Base, health: &Health) -> Arc<Self> {
        Arc::new(Self {
            cluster: base.cluster.clone(),
            lifecycle: base.lifecycle.clone(),
            quorum: base.quorum.clone(),
            restored: base.restored.clone(),
            peers: health.peers.clone(),
        })
    }

    pub(crate) fn start(self: &Arc<Self>, fatal: &Fatal) {
        start!(fatal, keep, self => watch_after_restore);
    }

    async fn watch_after_restore(&self) {
        let (mut ticks, mut logged) = (every(INTERVAL), None);
        loop {
            ticks.tick().await;
            if !self.cluster.is_muted() {
                self.compare_with_archive();
            } else if let Err(why) = self.try_to_rejoin().await
                && logged.replace(why.clone()).as_ref() != Some(&why)
            {
                tracing::warn!("this node cannot rejoin yet: {why}");
            }
        }
    }

    async fn try_to_rejoin(&self) -> Result<(), String> {
        let (identity, peers) = (self.cluster.identity(), self.cluster.peers());
        let beyond = identity.beyond.iter().filter(|member| member.name != identity.own.name);
        let mut met = meet(peers, &identity.cluster_name, identity.others().chain(beyond)).await;
        let Some(working) = working_cluster(&met) else { return Ok(()) };
        if !self.restored.cluster_id().is_some_and(|own| working == own || working.succeeds(own)) {
            return Err(format!(
                "the other nodes belong to the unrelated cluster {working}; to join that one, \
                 empty the data directory, but keep a copy"
            ));
        }

        // The directory that a moved member has left behind learns so here, and retires instead.
        self.peers.exchange_status().await;
        if peers.moves().superseded().is_some() {
            return Ok(());
        }
        met.retain(|one| one.cluster == working);
        self.restored.join(working, &met).await.map_err(|error| error.to_string())
    }

    fn compare_with_archive(&self) {
        if self.quorum.expect_led().is_ok() {
            self.cluster.forget_archive();
        }
        let loss = self.cluster.behind_archive().and_then(|index| self.loss_before(index));
        // A member that has shown the loss may restart. Only a leader disproves it.
        if loss.is_none() && self.cluster.behind_archive().is_some() {
            return;
        }
        if let (Some(why), None) = (&loss, self.lifecycle.restored()) {
            tracing::error!("{why}");
        }
        self.lifecycle.set_restored(loss);
    }

    /// The loss in words, if this node and others that lack the `archived` entry are a majority.
    fn loss_before(&self, archived: u64) -> Option<String> {
        let voters = self.cluster.voters();
        let others = self.peers.fresh(&voters).filter_map(|(_, view)| view.reach);
        let is_voter = voters.iter().any(|(id, _)| *id == self.cluster.own_id());
        let lacking = others.filter(|reach| *reach < archived).count() + usize::from(is_voter);
        (lacking > voters.len() / 2).then(|| {
            format!(
                "acknowledged entries are gone, as after a restore of the volumes: the archive has \
                 entry {archived} of this cluster, and a majority of the voters lacks it. Start \
                 any member that still has its original data. Otherwise restore the archive, or \
                 give up those entries with `balsa recover --all` \
                 (docs/operating/recovery.md#volume-snapshots)"
            )
        })
    }
}

/// The cluster in which these nodes alone are a majority that follows one leader. The word of the
/// leader would not do: it may still count on the original of this node.
fn working_cluster(met: &[Met<'_>]) -> Option<ClusterId> {
    let side = |one: &Met<'_>| Some((one.cluster, one.leader.as_ref()?.0));
    let has_majority = |one: &&Met<'_>| {
        let followers = met.iter().filter(|other| side(other) == side(one)).count();
        one.leader.is_some() && followers > one.voters as usize / 2
    };
    met.iter().find(has_majority).map(|one| one.cluster)
}

#[cfg(test)]
mod tests {
    use balsa_consensus::raft::types::Member;
    use balsa_protocol::ids::NodeId;

    use super::*;

    #[test]
    fn a_cluster_works_only_if_a_majority_names_its_leader() {
        let (place, cluster) = (Member::default(), ClusterId([1; 16]));
        let works = |voters: u32, leaders: &[Option<u64>]| {
            let one = |leader: &Option<u64>| Met {
                place: &place,
                cluster,
                voters: leader.map_or(0, |_| voters),
                leader: leader.map(|id| (NodeId(id), String::new())),
            };
            working_cluster(&leaders.iter().map(one).collect::<Vec<_>>()).is_some()
        };
        assert!(works(3, &[Some(1), Some(1)]) && works(1, &[Some(1), None]));
        assert!(!works(3, &[Some(1)]), "the leader's lease still counts the original");
        assert!(!works(3, &[None, None]) && !works(3, &[Some(1), Some(2)]));
        assert!(!works(5, &[Some(1), Some(1), None]));
    }
}
