//! Nodes that might not notice a [restored volume](balsa_consensus::origin).

use balsa_protocol::admin::NodeStatus;

/// An operator can fix this, or it ends by itself.
pub(super) fn warning(node: &NodeStatus) -> Option<String> {
    (node.reachable && !node.unread_claim.is_empty()).then(|| {
        format!(
            "{} cannot tell whether its volume was restored, and goes on asking Kubernetes: {} \
             (docs/operating/recovery.md#volume-snapshots)",
            node.name, node.unread_claim
        )
    })
}

/// Only a note, because it usually follows from the file system, and matters only with snapshots.
pub(super) fn note(nodes: &[NodeStatus]) -> Option<String> {
    let blind = nodes.iter().filter(|node| node.lacks_evidence && node.unread_claim.is_empty());
    let names: Vec<_> = blind.map(|node| node.name.as_str()).collect();
    (!names.is_empty()).then(|| {
        format!(
            "no evidence on the volume would show a restore of {}, so never start a node on an \
             old copy of its data (docs/operating/recovery.md#volume-snapshots)",
            names.join(", ")
        )
    })
}
