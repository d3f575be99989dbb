//! Queries, mostly on a node that has no parts above this one.

use std::future::{pending, ready};
use std::pin::pin;

use balsa_engine::command::Outcome;
use futures::{FutureExt, poll};
use tokio::sync::oneshot;

use super::*;
use crate::stream::channel;
use crate::tests::{Rig, open, put, serve, two_nodes, until};
use balsa_consensus::raft::codec::ToPb;
use balsa_consensus::raft::types::Vote;
use balsa_engine::testing::Text;
use balsa_protocol::peer::AppendRequest;
use balsa_protocol::peer::peer_client::PeerClient;
use futures::stream;
use tokio::time::timeout;

/// The result of a query that read at `index`.
fn executed(index: u64, bytes: usize) -> Executed {
    let outcome = Outcome::Ok(vec![0; bytes].into());
    Executed::new(index, outcome)
}

#[test]
fn a_speculative_result_counts_only_if_its_state_includes_the_read_index() {
    let memory = Semaphore::new(100);
    let of = |run| speculate(ready(run), ready(Ok(7)), &memory).now_or_never().unwrap();
    assert_eq!(of(Ok(executed(6, 10))), Ok(None));
    assert_eq!(of(Ok(executed(7, 10))), Ok(Some(executed(7, 10))));
    assert_eq!(of(Ok(executed(8, 10))), Ok(Some(executed(8, 10))));
    assert_eq!(of(Err(ServiceError::UnknownMethod)), Ok(None), "a newer state may have it");
}

#[test]
fn a_speculative_result_is_not_returned_without_a_read_index() {
    let (memory, run) = (Semaphore::new(100), || ready(Ok(executed(7, 10))));
    assert_eq!(speculate(run(), pending(), &memory).now_or_never(), None);
    let (no_leader, error) = (|| ready(Err(ServiceError::NoLeader)), ServiceError::NoLeader);
    assert_eq!(speculate(run(), no_leader(), &memory).now_or_never(), Some(Err(error.clone())));
    assert_eq!(speculate(pending(), no_leader(), &memory).now_or_never(), Some(Err(error)));
}

#[tokio::test]
async fn speculative_results_that_wait_have_limited_memory() {
    let (memory, run) = (Semaphore::new(100), || ready(Ok(executed(7, 60))));
    let (send, read_index) = oneshot::channel();
    let read_index = read_index.map(Result::unwrap).shared();
    let mut kept = pin!(speculate(run(), read_index.clone(), &memory));
    let mut dropped = pin!(speculate(run(), read_index, &memory));
    assert!(poll!(&mut kept).is_pending() && poll!(&mut dropped).is_pending());
    send.send(Ok(7)).unwrap();
    assert_eq!(dropped.await, Ok(None));
    assert_eq!(kept.await, Ok(Some(executed(7, 60))));
    assert_eq!(memory.available_permits(), 100);
}

#[tokio::test]
async fn a_result_that_does_not_wait_may_have_any_size() {
    let (memory, large) = (Semaphore::new(100), executed(7, 1000));
    let late = tokio::task::yield_now().map(|()| Ok(large.clone()));
    assert_eq!(speculate(late, ready(Ok(7)), &memory).await, Ok(Some(large)));
}

#[tokio::test]
async fn a_follower_lets_the_commit_index_wait_unless_it_has_readers() {
    let ((node, _dir), (follower, _follower_dir)) = two_nodes().await;
    let (id, addr) = (follower.peers().own(), serve(follower.clone()).await);
    let vote = Some(Vote::new_committed(1, node.peers().own()).pb());
    let commit_may_wait = async || {
        let append = stream::iter([AppendRequest { vote, ..AppendRequest::default() }]);
        let call =
            node.peers().call(id, &addr, Duration::from_secs(20), append, PeerClient::append);
        call.await.unwrap().message().await.unwrap().unwrap().commit_may_wait
    };
    assert!(commit_may_wait().await);

    let reads = &follower.0.reads;
    let (sender, _messages) = channel(Box::new(()), reads.queries.deliver());
    let live_stream =
        reads.live.client(sender, None, super::live::tests::plenty(), None, Arc::default());
    assert!(!commit_may_wait().await);
    drop(live_stream);
    assert!(commit_may_wait().await);

    reads.wait_consistent(Consistency::Stale { min_index: 0 }, Instant::now()).await.unwrap();
    assert!(reads.has_readers(), "after a query");
}

#[tokio::test]
async fn a_panic_of_a_thread_or_task_of_the_node_ends_it() {
    let fatal = Fatal::default();
    let (node, _dir) = open(&fatal).await;
    let deadline = Instant::now() + Duration::from_secs(20);
    let _ = node.0.reads.queries.run::<()>(0, deadline, || panic!("on purpose")).await;
    assert!(timeout(Duration::from_secs(20), fatal.raised()).await.unwrap().contains("`query`"));

    let fatal = Fatal::default();
    let (node, _dir) = open(&fatal).await;
    node.0.reads.queries.deliver().send(|| panic!("on purpose"));
    assert!(timeout(Duration::from_secs(20), fatal.raised()).await.unwrap().contains("`deliver`"));
}

fn get(consistency: Consistency) -> Query {
    Query {
        method: "/tape.v1.Tape/Get".into(),
        request: Text { text: "a".into() }.encode_to_vec().into(),
        consistency,
        caller: String::new(),
        claims: String::new(),
        metadata: String::new(),
        client: 0,
        deadline: None,
        lasting: None,
        wants_marks: false,
        watch: None,
    }
}

#[tokio::test]
async fn a_query_sees_each_command_that_was_acknowledged() {
    let Rig { writes, reads, .. } = &Rig::leading().await;
    for number in 0..50 {
        let written = writes.run_command(put(&format!("a={number}"))).await.unwrap();
        let read = reads.run_query(get(Consistency::Linearizable)).await.unwrap();
        assert!(read.index >= written.index && matches!(read.outcome, Outcome::Ok(_)), "{read:?}");
    }
}

#[tokio::test]
async fn the_commit_of_a_leader_includes_each_command_that_it_has_answered() {
    let Rig { base, writes, .. } = &Rig::leading().await;
    let index = writes.run_command(put("a=1")).await.unwrap().index;
    let term = base.cluster.term();
    assert_eq!(base.cluster.leader_commit(), Some(LeaderCommit { term, index }));

    base.cluster.resign(term);
    assert_eq!(base.cluster.leader_commit(), None);
}

#[tokio::test]
async fn the_commit_index_of_a_follower_is_no_read_index() {
    let Rig { base, .. } = &Rig::open().await;
    base.cluster.bootstrap().await.unwrap();
    until(|| base.applied.published() > 0).await;
    let (leader, _dir) = open(&Fatal::default()).await;
    let (id, addr) = (leader.peers().own(), serve(leader).await);
    base.cluster.follow(id, &addr).await;

    let committed = || base.volume.log().committed().unwrap().pb();
    until(|| !base.cluster.is_leader() && committed().term == base.cluster.term()).await;
    assert_eq!(base.cluster.leader_commit(), None);
}

#[tokio::test]
async fn a_query_runs_only_when_the_state_has_its_index() {
    let Rig { base, writes, reads, .. } = &Rig::leading().await;
    let index = base.cluster.last_index() + 1;
    let query = get(Consistency::Linearizable);
    let mut run = pin!(reads.run_from(index, &query, Instant::now() + QUERY_TIMEOUT));
    assert!(poll!(&mut run).is_pending());
    writes.run_command(put("a=1")).await.unwrap();
    assert_eq!(run.await.unwrap().index, index);
}

#[tokio::test]
async fn a_stale_query_waits_for_its_index() {
    let Rig { base, writes, reads, .. } = &Rig::leading().await;
    let min_index = base.cluster.last_index() + 1;
    let mut query = pin!(reads.run_query(get(Consistency::Stale { min_index })));
    assert!(poll!(&mut query).is_pending());
    writes.run_command(put("a=1")).await.unwrap();
    assert_eq!(query.await.unwrap().index, min_index);
}

#[tokio::test]
async fn a_stale_query_waits_for_what_its_node_has_answered_unless_that_never_arrives() {
    let Rig { base, writes, reads, .. } = &Rig::leading().await;
    let (stale, index) = (Consistency::Stale { min_index: 0 }, base.cluster.last_index() + 1);
    base.applied.note_answered(index);
    let mut waiting = pin!(reads.wait_consistent(stale, Instant::now() + QUERY_TIMEOUT));
    assert!(poll!(&mut waiting).is_pending());
    writes.run_command(put("a=1")).await.unwrap();
    base.applied.wait_published(index, Instant::now() + QUERY_TIMEOUT).await.unwrap();
    // An index can be read before its waiters are woken, but they are before the next one.
    let index = index + 1;
    writes.run_command(put("a=2")).await.unwrap();
    base.applied.wait_published(index, Instant::now() + QUERY_TIMEOUT).await.unwrap();
    assert_eq!(waiting.now_or_never(), Some(Ok(0)));

    base.applied.note_answered(index + 1);
    let soon = Instant::now() + std::time::Duration::from_millis(20);
    assert_eq!(reads.wait_consistent(stale, soon).await, Ok(0), "a short deadline fails no read");
    assert_eq!(reads.run_query(get(stale)).await.unwrap().index, index);
    let next = reads.wait_consistent(stale, Instant::now() + QUERY_TIMEOUT);
    assert_eq!(next.now_or_never(), Some(Ok(0)), "later ones do not wait again");
}
