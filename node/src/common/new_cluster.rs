//! What `restore` and `recover` check and say when they begin a new cluster.

use balsa_consensus::raft::bootstrap::meet;
use balsa_consensus::raft::peers::Peers;
use balsa_consensus::raft::types::Member;
use balsa_engine::state_machine::View;
use balsa_protocol::ids::NodeId;
use balsa_server::config::Config;
use balsa_server::files::tls_to_peers;

use super::error::Error;

pub(crate) const PAUSED: &str = "\
Effects are paused, because the old cluster may have sent some of those that wait.
Check them with `balsa effects list`, and then run `balsa effects resume`.
Timers that were due since then run again. Resuming holds their effects if the target could act
twice: by key_lifetime_ms or at_most_once, or because an effect's key may have changed.
Then retry or drop each of `balsa effects list --state held`.";

/// Whether a new cluster with this state has targets, for which its pause matters.
pub(crate) fn will_wait(view: &View, config: &Config) -> bool {
    !(view.outboxes().is_empty() && config.targets.is_empty())
}

/// Refuses if a node of a cluster runs at a configured address.
pub(crate) async fn refuse_beside_others(config: &Config) -> Result<(), Error> {
    let cluster = &config.cluster;
    let nodes = cluster.nodes.iter().chain([&config.node]).map(|node| &node.member);
    let places: Vec<Member> = nodes.chain(&cluster.beyond).cloned().collect();
    let peers = Peers::new(NodeId::default(), None, tls_to_peers(config)?);
    match meet(&peers, &cluster.name, places.iter()).await.first() {
        None => Ok(()),
        Some(met) => Err(Error::ClusterRuns {
            name: met.place.name.clone(),
            addr: met.place.peer_addr.clone(),
            cluster: met.cluster,
        }),
    }
}
