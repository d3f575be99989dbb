//! Streams of commands on a node that leads, and on one that forwards them to it.

use balsa_consensus::fatal::Fatal;
use balsa_protocol::command::SetLimits;
use balsa_protocol::limits::Replicated;
use futures::FutureExt;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::body::Body;

use super::*;
use crate::Replica;
use crate::tests::{open, put, serve, serve_as, with_module};

/// More than are proposed at once.
const COMMANDS: usize = 3 * STREAMED_COMMANDS_MAX;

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
    let indexes = indexes(node.0.writes.run_commands(puts(COMMANDS))).await;
    assert_eq!(indexes.len(), COMMANDS);
    assert!(indexes.is_sorted_by(|one, next| one < next));
    // They did not wait for each other: only ticks come between their entries.
    assert!(indexes[COMMANDS - 1] - indexes[0] < 2 * COMMANDS as u64);
    assert_eq!(node.0.writes.admission.pending_bytes(), 0);
}

#[tokio::test]
async fn commands_that_have_arrived_reach_raft_in_large_batches() {
    let (node, _dir) = with_module().await;
    // Few are logged until their fuel is known.
    indexes(node.0.writes.run_commands(puts(STREAMED_COMMANDS_MAX))).await;
    let mut pipeline = Pipeline::new(&node.0.writes, puts(COMMANDS)).unwrap();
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
    let outcomes = follower.0.writes.forward_commands(id, &addr, puts(COMMANDS)).await.unwrap();
    assert_eq!(indexes(outcomes).await.len(), COMMANDS);
}

#[tokio::test]
async fn a_follower_reads_little_of_a_stream_that_the_leader_holds_back() {
    let (node, _dir) = open(&Fatal::default()).await;
    crate::tests::lead_alone(&node.0.base, &node.0.writes).await;
    // The leader refuses the first command after a while.
    let _blocked = node.0.writes.admission.block(0);
    let (follower, _other_dir) = open(&Fatal::default()).await;
    follower.peers().set_cluster(node.peers().cluster().unwrap());
    let (id, addr) = (node.peers().own(), serve(node).await);
    let (reads, read) = mpsc::unbounded_channel();
    let commands = stream::iter(0..COMMANDS).map(move |number| {
        let _ = reads.send(());
        keyed("held", number)
    });
    let outcomes = follower.0.writes.forward_commands(id, &addr, commands.boxed()).await.unwrap();
    let outcomes: Vec<_> = outcomes.collect().await;
    assert!(matches!(outcomes[..], [Err(ServiceError::Overloaded(_))]), "{outcomes:?}");
    assert!(read.len() < 100, "{} commands were read", read.len());
}

#[tokio::test]
async fn a_stream_ends_with_its_first_failure() {
    let (node, _dir) = with_module().await;
    let unknown = Execute { method: "/none".into(), ..put("") };
    let commands = puts(2).chain(stream::iter([unknown])).chain(puts(2)).boxed();
    let outcomes: Vec<_> = node.0.writes.run_commands(commands).collect().await;
    assert_eq!(outcomes.len(), 3);
    let last = outcomes[2].as_ref().unwrap();
    assert_eq!(last.outcome, Outcome::Refused(Refusal::UnknownMethod));
}

#[tokio::test]
async fn a_lasting_stream_is_applied_in_order_up_to_its_end_or_its_first_failure() {
    let (node, _dir) = with_module().await;
    let run = |commands| lasting::run(node.0.writes.clone(), commands);
    assert_eq!(indexes(run(puts(COMMANDS))).await.len(), COMMANDS);
    let unknown = Execute { method: "/none".into(), ..put("") };
    assert_eq!(run(puts(2).chain(stream::iter([unknown])).chain(puts(2)).boxed()).count().await, 3);
}

#[tokio::test]
async fn a_node_that_does_not_lead_refuses_a_forwarded_stream() {
    let (node, _dir) = open(&Fatal::default()).await;
    let outcomes: Vec<_> = node.0.writes.lead_commands(puts(2)).collect().await;
    assert_eq!(outcomes, [Err(ServiceError::NotLeader { leader: None })]);
}

#[tokio::test]
async fn nothing_is_proposed_after_a_refused_command() {
    let (node, _dir) = with_module().await;
    let mut pipeline = Pipeline::new(&node.0.writes, stream::empty().boxed()).unwrap();
    let permits = async || node.0.writes.admission.admit_streamed(&put("")).await.unwrap();
    let result = Proposal::refused();
    let refused = Proposed { at: Instant::now(), result, permits: permits().await };
    pipeline.proposed.push_back(refused);
    pipeline.next = Some((put("k=v"), permits().await));
    let refusal = pipeline.next().await.unwrap();
    assert_eq!(refusal, Err(ServiceError::NotLeader { leader: None }));
    assert!(pipeline.next.is_some(), "it was not proposed");
}

/// Command `number` of the stream with this key.
fn keyed(key: &str, number: usize) -> Execute {
    Execute { key: Some(format!("{key}/{number}")), ..put(&format!("k={number}")) }
}

/// A way to send streams: to the leader, or through a follower.
async fn sender(node: &Replica, forwards: bool) -> impl AsyncFn(Vec<Execute>) -> Outcomes {
    let (follower, dir) = open(&Fatal::default()).await;
    follower.peers().set_cluster(node.peers().cluster().unwrap());
    let (id, addr) = (node.peers().own(), serve(node.clone()).await);
    async move |commands| {
        let (commands, _dir) = (stream::iter(commands).boxed(), &dir);
        match forwards {
            true => follower.0.writes.forward_commands(id, &addr, commands).await.unwrap(),
            false => node.0.writes.run_commands(commands),
        }
    }
}

async fn set_limits(node: &Replica, limits: Replicated) {
    let set = Kind::SetLimits(SetLimits { limits: Some(limits.into()), ..<_>::default() });
    node.0.writes.propose(None, set, Instant::now() + COMMAND_TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_stream_that_is_sent_again_after_a_refusal_keeps_its_order() {
    let (node, _dir) = with_module().await;
    for (key, forwards) in [("here", false), ("forwarded", true)] {
        let send = sender(&node, forwards).await;
        let commands: Vec<_> = (0..20).map(|number| keyed(key, number)).collect();
        let mut refused = commands.clone();
        refused[3].method = "/none".into();
        assert_eq!(send(refused).await.count().await, 4);
        let indexes = indexes(send(commands).await).await;
        assert!(indexes.len() == 20 && indexes.is_sorted(), "{indexes:?}");
    }
}

#[tokio::test]
async fn a_stream_fails_at_a_command_that_was_applied_before_its_turn() {
    let (node, _dir) = with_module().await;
    for (key, forwards) in [("here", false), ("forwarded", true)] {
        // The same as if the key of the first command had expired.
        node.0.writes.run_command(keyed(key, 1)).await.unwrap();
        let commands = (0..3).map(|number| keyed(key, number)).collect();
        let outcomes: Vec<_> = sender(&node, forwards).await(commands).await.collect().await;
        assert!(matches!(outcomes[..], [Ok(_), Err(ServiceError::OutOfOrder)]), "{outcomes:?}");
    }
}

#[tokio::test]
async fn a_stream_goes_on_after_its_keys_have_expired() {
    let (node, _dir) = with_module().await;
    set_limits(&node, Replicated { idempotency_window_ms: 1000, ..Replicated::default() }).await;
    let (commands, received) = mpsc::unbounded_channel();
    let mut outcomes = node.0.writes.run_commands(UnboundedReceiverStream::new(received).boxed());
    commands.send(keyed("slow", 0)).unwrap();
    let first = outcomes.next().await.unwrap().unwrap().index;
    let mut published = node.0.base.applied.indexes();
    let expired = |at: &u64| *at > first && node.0.base.applied.view().progress().session_rows == 0;
    let expired = tokio::time::timeout(Duration::from_secs(20), published.wait_for(expired));
    drop(expired.await.expect("the key expires"));
    (1..4).for_each(|number| commands.send(keyed("slow", number)).unwrap());
    drop(commands);
    assert_eq!(indexes(outcomes).await.len(), 3);
}

#[tokio::test]
async fn a_refusal_invites_a_retry_only_if_no_later_command_was_applied() {
    let (node, _dir) = with_module().await;
    set_limits(&node, Replicated { idempotency_keys: 4, ..Replicated::default() }).await;
    // Only the keys that nodes make are limited by their number.
    let keyed = |key, number| Execute { has_key_of_node: true, ..keyed(key, number) };
    for number in 0..4 {
        node.0.writes.run_command(keyed("used", number)).await.unwrap();
    }
    let end = async |second| {
        let mut outcomes =
            node.0.writes.lead_commands(stream::iter([keyed("new", 0), second]).boxed());
        outcomes.next().await.unwrap().map(|done| done.outcome)
    };
    assert_eq!(end(keyed("new", 1)).await, Ok(Outcome::Refused(Refusal::KeysFull)));
    assert_eq!(end(put("k=v")).await, Err(ServiceError::OutcomeUnknown));
}

#[tokio::test]
async fn a_forwarded_stream_that_breaks_has_an_unknown_outcome_whatever_the_status() {
    let addr = serve_as(async |request| {
        let mut requests = request.into_body();
        let end = stream::once(async move {
            http_body_util::BodyExt::frame(&mut requests).await;
            let mut trailers = http::HeaderMap::new();
            tonic::Status::failed_precondition("no").add_header(&mut trailers)?;
            Ok::<_, tonic::Status>(hyper::body::Frame::<bytes::Bytes>::trailers(trailers))
        });
        Ok(http::Response::new(Body::new(http_body_util::StreamBody::new(end))))
    })
    .await;
    let (follower, _dir) = open(&Fatal::default()).await;
    let outcomes = follower.0.writes.forward_commands(NodeId(7), &addr, puts(1)).await.unwrap();
    assert_eq!(outcomes.collect::<Vec<_>>().await, [Err(ServiceError::OutcomeUnknown)]);
}

#[tokio::test]
async fn a_stream_that_was_first_sent_in_the_future_is_refused() {
    let (node, _dir) = with_module().await;
    let command = Execute { key: Some("a".into()), first_sent_ms: u64::MAX, ..put("a=1") };
    let outcome = node.0.writes.run_commands(stream::iter([command]).boxed()).next().await;
    assert!(matches!(outcome, Some(Err(ServiceError::KeyInvalid(_)))));
}
