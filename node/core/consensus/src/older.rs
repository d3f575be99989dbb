//! Nodes that are too old to run beside this release.
//!
//! Every new entry has at least [`OLDEST_APPLY_VERSION`], and an older node would stop at the first
//! one. So this node neither joins such nodes, nor converts a data directory that they could take
//! back.

use balsa_engine::command::OLDEST_APPLY_VERSION;
use balsa_protocol::ids::NodeId;
use balsa_protocol::peer::IdentifyResponse;
use futures::future::join_all;

use crate::config::Config;
use crate::meta::Meta;
use crate::raft::bootstrap::identify_at;
use crate::raft::peers::Peers;

/// The names of nodes that allow no version that this release writes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "this release cannot run beside {}, whose release is older than 0.6.0, or pinned below apply \
     version {OLDEST_APPLY_VERSION}. Either run their release on this node too, or stop \
     all nodes and then start them with this release (docs/operating/upgrades.md)",
    .0.join(", ")
)]
pub struct OlderNodes(pub Vec<String>);

/// Whether the node that has sent `answer` is too old.
pub(crate) fn is_older(answer: &IdentifyResponse) -> bool {
    answer.known_apply_version < OLDEST_APPLY_VERSION
}

/// Fails if one of the `answers` is from a node of `cluster_name` that is too old.
pub(crate) fn expect_none<'a>(
    cluster_name: &str,
    answers: impl IntoIterator<Item = &'a IdentifyResponse>,
) -> Result<(), OlderNodes> {
    let older = answers
        .into_iter()
        .filter(|answer| answer.cluster_name == cluster_name && is_older(answer));
    let names: Vec<_> = older.map(|answer| answer.name.clone()).collect();
    if names.is_empty() { Ok(()) } else { Err(OlderNodes(names)) }
}

/// Fails if opening the data directory would convert it while older nodes still run.
pub async fn expect_none_before_conversion(config: &Config) -> Result<(), OlderNodes> {
    if !Meta::needs_conversion(&config.data_dir) {
        return Ok(());
    }

    let cluster = &config.cluster;
    let peers = Peers::new(NodeId(0), None, config.tls.clone());
    let others = cluster.members.iter().filter(|member| member.name != cluster.own.name);
    let answers = join_all(others.map(|member| identify_at(&peers, &member.peer_addr))).await;
    expect_none(&cluster.name, answers.iter().flatten())
}
