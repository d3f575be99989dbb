//! Apply versions on one node. `tests/cluster/released` has clusters with older releases.

use std::sync::Arc;

use balsa_protocol::ids::NodeId;

use super::*;
use crate::leader::Term;
use crate::leader::effects::Effects;
use crate::tests::{Rig, leader, until, with_module};
use balsa_consensus::cluster::MemberChange;
use balsa_consensus::raft::types::Member;

#[test]
fn the_status_names_the_nodes_that_need_an_upgrade() {
    let warning = |versions: [u32; 3]| {
        let node = |(name, known_apply_version): (&str, u32)| NodeStatus {
            name: name.into(),
            known_apply_version,
            ..NodeStatus::default()
        };
        outdated(&["a", "b", "c"].into_iter().zip(versions).map(node).collect::<Vec<_>>(), 3)
    };
    assert_eq!(warning([4, 0, 4]), None, "one was never heard from");
    let expected = "apply version 3 is in use, and some nodes know 4; upgrade b (knows 3)";
    assert_eq!(warning([4, 3, 0]).as_deref(), Some(expected));
}

#[tokio::test]
async fn a_silent_learner_prevents_a_new_version_and_does_not_end_the_one_in_use() {
    let (node, _dir) = with_module().await;
    let leading = node.0.seat.leading().unwrap();
    let members = leading.members();
    assert_eq!(members.common_version(None), APPLY_VERSION);
    let _silent = add_silent_learner(members).await;
    assert_eq!(members.common_version(None), 0);
    members.raise_apply_version().await.unwrap();
    assert_eq!(
        node.0.report.cluster_status(crate::service::Audience::Operators).apply_version,
        APPLY_VERSION
    );
}

#[tokio::test]
async fn an_older_node_is_refused() {
    let (node, _dir) = with_module().await;
    let leading = node.0.seat.leading().unwrap();
    let members = leading.members();
    members.expect_knows_version("b", APPLY_VERSION).await.unwrap();
    let why = members.expect_knows_version("b", 3).await.unwrap_err().to_string();
    let expected = format!("b knows apply version 3, and this cluster uses {APPLY_VERSION}");
    assert!(why.starts_with(&expected), "{why}");
}

#[tokio::test]
async fn a_new_cluster_begins_with_the_newest_version_although_a_member_is_silent() {
    let Rig { base, health, writes, .. } = &Rig::open().await;
    let cluster = &base.cluster;
    cluster.bootstrap().await.unwrap();
    until(|| cluster.is_leader() && cluster.settled_membership().is_some()).await;
    let term = Arc::new(Term {
        number: cluster.term(),
        cluster: cluster.clone(),
        has_ended: false.into(),
    });
    let effects = Effects::new(base, health, writes, &term);
    let members = Members::new(base, health, writes, &term, &effects, Arc::default());

    let _silent = add_silent_learner(&members).await;
    members.raise_apply_version().await.unwrap();
    assert_eq!(base.applied.apply_version(), APPLY_VERSION);
}

#[tokio::test]
async fn a_cluster_without_a_module_waits_for_a_silent_member_once_it_has_a_version() {
    let (node, _dir) = leader().await;
    let leading = node.0.seat.leading().unwrap();
    let members = leading.members();
    until(|| members.applied.apply_version() == APPLY_VERSION).await;
    let _silent = add_silent_learner(members).await;
    assert_eq!(members.common_version(None), 0);
}

#[test]
fn no_pin_allows_the_newest_version() {
    assert_eq!([0, 5, 6, 7].map(|held| allowed(7, held)), [7, 5, 6, 6]);
}

/// The learner holds its port, and never answers.
async fn add_silent_learner(members: &Members) -> std::net::TcpListener {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let peer_addr = silent.local_addr().unwrap().to_string();
    let learner = Member { name: "b".into(), peer_addr, pinned: true, ..Member::default() };
    let _changing = members.change_lock.lock().await;

    let (cluster, admit) = (&members.cluster, MemberChange::Admit(NodeId(7), learner, [].into()));
    cluster.change_members(admit, &cluster.membership()).await.unwrap();
    let deadline = Instant::now() + COMMAND_TIMEOUT;
    members.applied.wait_published(cluster.last_index(), deadline).await.unwrap();
    silent
}
