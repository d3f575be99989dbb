//! A node's wall clock is ten years ahead. Log time stays that of the majority, whichever node
//! leads, and such a node leads for no longer than it takes to notice.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use balsa_client::{Call, Error, Kind, Reply};
use balsa_protocol::kvstore::PutRequest;
use prost::Message;
use uuid::Uuid;

use crate::harness::{Cluster, Node, Setup, calm, until};

const TEN_YEARS: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
/// How far log time may be from this machine's clock: far less than the window of an hour.
const NEAR: Duration = Duration::from_secs(30);
/// So long that no key of the test expires, even on a slow machine.
const WINDOW: &str = "idempotency_window_ms = 3600000";

pub(crate) fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap()
}

pub(crate) fn put(key: &str, idempotency_key: String) -> Call {
    let put = PutRequest { key: key.to_owned().into(), value: "v".into(), ..PutRequest::default() };
    let mut call = Call::command("/kvstore.v1.KvStore/Put", put.encode_to_vec());
    call.kind = Kind::Command { key: idempotency_key };
    call
}

/// A UUIDv7 that a client with such a clock makes.
pub(crate) fn key_at(time: Duration) -> String {
    uuid::Builder::from_unix_timestamp_millis(time.as_millis().try_into().unwrap(), &rand::random())
        .into_uuid()
        .to_string()
}

/// Log time is the majority's on every node, in the status and for idempotency keys.
async fn assert_time_stands(cluster: &Cluster, early: &(Call, Reply)) {
    for node in cluster.running() {
        let time = until("it answers", async || node.own_status().await).await.time_ms;
        let off = Duration::from_millis(time).abs_diff(now());
        assert!(off < NEAR, "log time is {off:?} off on {}", node.name);
        // The earlier key has not expired, and a new one is not too old.
        let again = node.client().call(&early.0).await.unwrap();
        assert!(again.replayed && again.index == early.1.index, "{again:?}");
        node.client().call(&put("fresh", Uuid::now_v7().to_string())).await.unwrap();
        let ahead = node.client().call(&put("ahead", key_at(now() + TEN_YEARS))).await;
        let Err(Error::Refused(refusal)) = ahead else {
            panic!("a key of another decade was taken: {ahead:?}")
        };
        assert_eq!(refusal.reason.as_deref(), Some("KEY_INVALID"));
    }
}

/// Returns once a node other than `odd` leads.
async fn another_leads(cluster: &Cluster, odd: usize) {
    until("a node with a right clock leads", async || {
        (cluster.leader().await != odd).then_some(())
    })
    .await;
}

fn times_led(node: &Node) -> u64 {
    node.log().matches("this node leads").count() as u64
}

#[tokio::test]
async fn a_leader_with_a_wrong_clock_moves_no_log_time_and_transfers_leadership() {
    let setup = Setup { clocks: true, limits: WINDOW, ..Setup::default() };
    let mut cluster = Cluster::stopped(setup).await;
    // The node that bootstraps the cluster.
    cluster.nodes[0].set_clock(TEN_YEARS);
    cluster.start_all();
    cluster.ready().await;
    another_leads(&cluster, 0).await;
    let call = put("early", Uuid::now_v7().to_string());
    let early = (call.clone(), cluster.client().call(&call).await.unwrap());
    assert_time_stands(&cluster, &early).await;
    let said = cluster.nodes[0].log().len();
    cluster.nodes[0].set_clock(Duration::ZERO);
    cluster.nodes[0].says(said, "agrees with the majority's again").await;

    let odd = cluster.leader().await;
    cluster.nodes[odd].set_clock(TEN_YEARS);
    // It still sets the time of entries until it notices.
    until("another node leads", async || {
        cluster.client().call(&put("meanwhile", Uuid::now_v7().to_string())).await.unwrap();
        (cluster.leader().await != odd).then_some(())
    })
    .await;
    cluster.nodes[odd].says(0, "clock is more than 5 s off").await;
    assert_time_stands(&cluster, &early).await;

    // With the other node down, the remaining one is elected, although two nodes run; and
    // leadership is not transferred to a node with a wrong clock.
    calm("it should not lead again", async || {
        let before = times_led(&cluster.nodes[odd]);
        for dies in [true, false] {
            let leader = cluster.leader().await;
            if dies {
                cluster.nodes[leader].kill().await;
            } else {
                assert!(cluster.nodes[leader].terminate().await.success());
            }
            another_leads(&cluster, odd).await;
            assert_time_stands(&cluster, &early).await;
            cluster.start_all();
            cluster.ready().await;
        }
        (before, times_led(&cluster.nodes[odd]))
    })
    .await;
    cluster.assert_same_state().await;
}

#[tokio::test]
async fn a_node_with_a_wrong_clock_leads_if_it_alone_has_all_entries() {
    let quick = "heartbeat_interval_ms = 100\nelection_timeout_min_ms = 250\n\
                 election_timeout_max_ms = 500\n";
    let mut cluster =
        Cluster::start(Setup { clocks: true, raft: Some(quick), ..Setup::default() }).await;
    let leader = cluster.leader().await;
    let (odd, behind) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.nodes[odd].set_clock(TEN_YEARS);
    cluster.nodes[odd].says(0, "clock is more than 5 s off").await;
    // Only the leader and the node with the wrong clock have this entry.
    cluster.nodes[behind].kill().await;
    cluster.nodes[leader].client().call(&put("a", Uuid::now_v7().to_string())).await.unwrap();
    cluster.nodes[leader].kill().await;
    cluster.nodes[behind].start();
    until("two of three go on", async || {
        cluster.nodes[behind].client().call(&put("b", Uuid::now_v7().to_string())).await.ok()
    })
    .await;
}
