//! A command runs once per idempotency key, whatever happens to the cluster between its attempts.

use std::time::Duration;

use balsa_client::{Client, Error, RawCodec, Read, Reply};
use balsa_engine::state_machine::key_in_stream;
use tonic::Request;
use tonic::client::Grpc;
use uuid::Uuid;

use crate::fixtures::hostile::{ADD, add, number, total, total_in};
use crate::fixtures::operator::connect;
use crate::harness::{Cluster, Node, SLOW_ELECTIONS, Setup, until};
use crate::members::clocks::{key_at, now};

fn refusal(result: Result<Reply, Error>) -> String {
    match result {
        Err(Error::Refused(refusal)) => refusal.reason.unwrap_or_default(),
        other => panic!("it was not refused: {other:?}"),
    }
}

/// A UUIDv7 of this age.
fn old_key(age: Duration) -> String {
    key_at(now() - age)
}

async fn assert_total(client: &Client, expected: u64) {
    assert_eq!(total(client, Read::Linearizable).await.unwrap(), expected);
}

/// Sends the same Add again, and gets the first answer.
async fn assert_replayed(client: &Client, key: &str, amount: u64, first: &Reply) {
    let again = client.call(&add(key, amount)).await.unwrap();
    assert!(again.replayed, "{again:?}");
    assert_eq!((again.index, &again.message), (first.index, &first.message));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_is_applied_once_per_key_after_any_leader_change_or_restart() {
    let mut cluster = Cluster::start(Setup { hostile: true, ..Setup::default() }).await;
    let client = cluster.client();
    let mut replies = Vec::new();
    for (key, total) in [(Uuid::now_v7().to_string(), 5), ("an-opaque-key".into(), 10)] {
        let first = client.call(&add(&key, 5)).await.unwrap();
        assert!(!first.replayed);
        assert_eq!(total_in(&first), total);
        for node in &cluster.nodes {
            assert_replayed(&node.client(), &key, 5, &first).await;
        }
        replies.push((key, first));
    }
    let assert_all_replayed = async || {
        for (key, first) in &replies {
            assert_replayed(&client, key, 5, first).await;
            assert_eq!(refusal(client.call(&add(key, 6)).await), "KEY_REUSED");
        }
    };
    assert_all_replayed().await;
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill().await;
    assert_all_replayed().await;
    for at in (0..3).filter(|at| *at != leader) {
        cluster.nodes[at].kill().await;
    }
    cluster.start_all();
    cluster.ready().await;
    assert_all_replayed().await;
    assert_total(&client, 10).await;
    duplicates_in_flight_are_applied_once(&mut cluster, 10).await;
}

#[tokio::test]
async fn a_queued_key_runs_and_keeps_its_response_until_an_operator_drops_it() {
    let cluster = Cluster::start(Setup { hostile: true, ..Setup::default() }).await;
    let client = cluster.client();
    let queued = old_key(Duration::from_secs(23 * 3600));
    let quoted = format!("\"{queued}\"");
    let keys = [key_in_stream(&quoted, 12), quoted, queued, "order-17".into()];
    for key in &keys {
        let first = client.call(&add(key, 1)).await.unwrap();
        assert_replayed(&client, key, 1, &first).await;
    }
    // A key from the future would be stored for too long.
    let ahead = key_at(now() + Duration::from_secs(900));
    for key in [format!("\"{ahead}\""), ahead] {
        assert_eq!(refusal(client.call(&add(&key, 1)).await), "KEY_INVALID");
    }

    cluster.balsa(&["drop-responses"]).await.ends(2);
    cluster.balsa(&["drop-responses", "--yes"]).await.ends(0);
    for key in &keys {
        let late = client.call(&add(key, 1)).await;
        assert!(matches!(&late, Err(Error::Refused(it)) if it.has_succeeded), "{late:?}");
    }
    assert_total(&client, 4).await;
    assert!(cluster.balsa(&["audit"]).await.ends(0).contains("drop_responses"));
    cluster.assert_same_state().await;

    let node = &cluster.nodes[0];
    let free = node.metric("balsa_filesystem_available_bytes").await.unwrap();
    let has_grown =
        async || node.metric("balsa_sessions_limit_bytes").await.filter(|it| *it > free / 8);
    until("the room follows the disks", has_grown).await;
}

/// Like a client that does not know idempotency keys.
async fn add_one_without_a_key(node: &Node) {
    let mut grpc = Grpc::new(connect(node.uri()).await.unwrap());
    grpc.ready().await.unwrap();
    grpc.unary(Request::new(number(1).into()), ADD.parse().unwrap(), RawCodec).await.unwrap();
}

#[tokio::test]
async fn a_command_without_a_key_gets_one_only_when_it_is_forwarded() {
    let (raft, limits) = (Some(SLOW_ELECTIONS), "idempotency_keys = 1000");
    let cluster = Cluster::start(Setup { hostile: true, raft, limits, ..Setup::default() }).await;
    let (leader, follower) =
        (&cluster.nodes[cluster.leader().await], &cluster.nodes[cluster.follower().await]);
    add_one_without_a_key(leader).await;
    assert_total(&leader.client(), 1).await;
    let remembered = async || {
        until("it says how many keys", async || leader.metric("balsa_sessions").await).await
    };
    assert_eq!(remembered().await, 0);
    add_one_without_a_key(follower).await;
    assert_total(&leader.client(), 2).await;
    until("the follower's key is remembered", async || (remembered().await == 1).then_some(()))
        .await;

    // Without room for the follower's keys, commands still run, and so do those of clients' keys.
    for _ in 0..10 {
        futures::future::join_all((0..100).map(|_| add_one_without_a_key(follower))).await;
    }
    let client = leader.client();
    client.call(&add(&Uuid::now_v7().to_string(), 1)).await.unwrap();
    assert_total(&client, 1003).await;
    assert!(remembered().await < 1000, "the last places are for sequences");
}

#[tokio::test]
async fn a_command_logged_only_by_a_lost_leader_is_applied_once_when_retried() {
    // Slow enough for the leader to accept a write after the others were frozen.
    let slow = "heartbeat_interval_ms = 250\nelection_timeout_min_ms = 2500\n\
                election_timeout_max_ms = 3000\n";
    let mut cluster =
        Cluster::start(Setup { hostile: true, raft: Some(slow), ..Setup::default() }).await;
    let leader = cluster.leader().await;
    let followers: Vec<_> = (0..3).filter(|at| *at != leader).collect();
    let key = Uuid::now_v7().to_string();
    let alone = cluster.nodes[leader].client_within(Duration::from_millis(500));
    until("its connection is made", async || total(&alone, Read::Linearizable).await.ok()).await;
    for at in &followers {
        cluster.nodes[*at].freeze();
    }
    // One attempt is only in the leader's log. The other one waits at a frozen node.
    until("the leader has logged it", async || match alone.call(&add(&key, 3)).await {
        Err(Error::OutcomeUnknown { .. }) => Some(()),
        Err(Error::Unavailable { .. }) => None,
        other => panic!("one node of three answered {other:?}"),
    })
    .await;
    let (waiting, call) = (cluster.nodes[followers[0]].client(), add(&key, 3));
    let waiting = tokio::spawn(async move { waiting.call(&call).await });
    cluster.nodes[leader].kill().await;
    for at in &followers {
        cluster.nodes[*at].thaw();
    }
    let first = waiting.await.unwrap().unwrap();
    assert_eq!(total_in(&first), 3);

    cluster.start_all();
    cluster.ready().await;
    for node in &cluster.nodes {
        assert_replayed(&node.client(), &key, 3, &first).await;
    }
    assert_total(&cluster.client(), 3).await;
    cluster.assert_same_state().await;
}

/// The leader is killed while the same commands are sent through each node.
async fn duplicates_in_flight_are_applied_once(cluster: &mut Cluster, mut sent: u64) {
    for _ in 0..2 {
        let leader = cluster.leader().await;
        let keys: Vec<_> = (0..40).map(|_| Uuid::now_v7().to_string()).collect();
        let through_each = cluster.nodes.iter().map(|node| node.client());
        let clients: Vec<_> = through_each.chain([cluster.client()]).collect();
        let calls: Vec<_> = keys
            .iter()
            .flat_map(|key| clients.iter().map(|client| (client.clone(), add(key, 1))))
            .map(|(client, call)| tokio::spawn(async move { client.call(&call).await }))
            .collect();
        cluster.nodes[leader].kill().await;
        cluster.start_all();
        sent += keys.len() as u64;
        let mut answers = Vec::new();
        for call in calls {
            answers.push(call.await.unwrap());
        }
        // All answers for a key are the same, and the client of all nodes always has one.
        for answers in answers.chunks(clients.len()) {
            let first = answers.last().unwrap().as_ref().unwrap();
            for answer in answers.iter().flatten() {
                assert_eq!((answer.index, &answer.message), (first.index, &first.message));
            }
        }
        cluster.ready().await;
        assert_total(&cluster.client(), sent).await;
    }
    cluster.assert_same_state().await;
}
