//! Streams of commands on a node that leads, and on one that forwards them to it.

use balsa_engine::command::Refusal;
use balsa_engine::testing::{PUT, Text, board, install};
use futures::FutureExt;
use openraft::errors::{ClientWriteError, ForwardToLeader};
use prost::Message;
use tempfile::TempDir;

use super::*;
use crate::fatal::Fatal;
use crate::node::tests::{leader, open, serve};

/// More than are proposed at once.
const COMMANDS: usize = 3 * STREAMED_COMMANDS_MAX;

/// A node that leads, and serves the module `board`.
pub(in crate::node) async fn with_module() -> (Node, TempDir) {
    let (node, dir) = leader().await;
    let deadline = Instant::now() + Duration::from_secs(20);
    for kind in install("board", &board(), 0) {
        node.propose(None, kind, deadline).await.unwrap();
    }
    let served = async {
        while !node.0.reads.has_module() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), served).await.expect("the module is served");
    (node, dir)
}

pub(in crate::node) fn put(text: &str) -> Execute {
    let request = Text { text: text.into() }.encode_to_vec().into();
    Execute {
        method: PUT.into(),
        request,
        key: None,
        caller: String::new(),
        deadline: None,
        trace: None,
    }
}

fn puts(count: usize) -> Commands {
    stream::iter((0..count).map(|number| put(&format!("k={number}")))).boxed()
}

/// The log indexes of commands that succeeded.
async fn indexes(outcomes: Outcomes) -> Vec<u64> {
    let succeeded = |result: Result<Executed>| {
        let Executed { index, outcome, .. } = result.unwrap();
        assert!(matches!(outcome, Outcome::Ok(_)), "{outcome:?}");
        index
    };
    outcomes.map(succeeded).collect().await
}

#[tokio::test]
async fn commands_are_applied_in_order() {
    let (node, _dir) = with_module().await;
    let indexes = indexes(node.run_commands(puts(COMMANDS))).await;
    assert_eq!(indexes.len(), COMMANDS);
    assert!(indexes.is_sorted_by(|one, next| one < next));
    // They did not wait for each other: only ticks come between their entries.
    assert!(indexes[COMMANDS - 1] - indexes[0] < 2 * COMMANDS as u64);
    assert_eq!(node.0.proposals.admission.pending_bytes(), 0);
}

#[tokio::test]
async fn commands_that_have_arrived_reach_raft_in_large_batches() {
    let (node, _dir) = with_module().await;
    let mut pipeline = Pipeline::new(&node, puts(COMMANDS)).unwrap();
    // For a new budget.
    tokio::task::yield_now().await;
    assert!(pipeline.next().now_or_never().is_none());
    let batch = pipeline.proposed.len();
    assert!((100..STREAMED_COMMANDS_MAX).contains(&batch), "Raft runs after {batch} commands");
}

#[tokio::test]
async fn a_follower_forwards_a_stream() {
    let (node, _dir) = with_module().await;
    let (follower, _other_dir) = open(&Fatal::default()).await;
    follower.peers().set_cluster(node.peers().cluster().unwrap());
    let (id, addr) = (node.peers().own(), serve(node).await);
    let outcomes = follower.forward_commands(id, &addr, puts(COMMANDS)).await.unwrap();
    assert_eq!(indexes(outcomes).await.len(), COMMANDS);
}

#[tokio::test]
async fn a_stream_ends_with_its_first_failure() {
    let (node, _dir) = with_module().await;
    let unknown = Execute { method: "/none".into(), ..put("") };
    let commands = puts(2).chain(stream::iter([unknown])).chain(puts(2)).boxed();
    let outcomes: Vec<_> = node.run_commands(commands).collect().await;
    assert_eq!(outcomes.len(), 3);
    let last = outcomes[2].as_ref().unwrap();
    assert_eq!(last.outcome, Outcome::Refused(Refusal::UnknownMethod));
}

#[tokio::test]
async fn a_node_that_does_not_lead_refuses_a_forwarded_stream() {
    let (node, _dir) = open(&Fatal::default()).await;
    let outcomes: Vec<_> = node.lead_commands(puts(2)).collect().await;
    assert_eq!(outcomes, [Err(ServiceError::NotLeader { leader: None })]);
}

#[tokio::test]
async fn nothing_is_proposed_after_a_refused_command() {
    let (node, _dir) = with_module().await;
    let mut pipeline = Pipeline::new(&node, stream::empty().boxed()).unwrap();
    let permits = async || node.0.proposals.admission.admit_streamed(1, false).await.unwrap();
    let (refused, result) = oneshot::channel();
    let error = ClientWriteError::ForwardToLeader(ForwardToLeader::empty());
    refused.send(Err(error)).unwrap();
    let refused = Proposed { at: Instant::now(), result, _permits: permits().await };
    pipeline.proposed.push_back(refused);
    pipeline.next = Some((put("k=v"), permits().await));
    let refusal = pipeline.next().await.unwrap();
    assert_eq!(refusal, Err(ServiceError::NotLeader { leader: None }));
    assert!(pipeline.next.is_some(), "it was not proposed");
}
