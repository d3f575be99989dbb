//! Alarms of modules run once, even if leaders are killed. So leases end, and keys with a time to
//! live are deleted, without any client. Long migrations continue in the same way.

use std::time::Duration;

use balsa_client::{Client, Read};
use balsa_engine::testing::{Tape, module_wasm};

use crate::harness::{Cluster, Setup, until};
use crate::members::clocks::now;
use crate::modules::side_by_side::file;

/// Sets the alarm of the tape to this log time, which is near this machine's clock.
async fn set_alarm(client: &Client, time: Duration) {
    let time_ms = u64::try_from(time.as_millis()).unwrap();
    let request = [&b"\x0a\x0a@="[..], &time_ms.to_le_bytes()].concat();
    client.command("/tape.v1.Tape/Put", request).await.unwrap();
}

/// How often the alarm has run. Each run adds a letter to the reply's text, which follows a tag and
/// a length.
async fn runs(client: &Client) -> usize {
    let request = b"\x0a\x01n";
    let reply = until("the tape serves", async || {
        client.query("/tape.v1.Tape/Get", request.to_vec(), Read::Linearizable).await.ok()
    })
    .await;
    reply.message.len().saturating_sub(2)
}

/// Runs `balsa` until it exits with this code.
async fn exits(cluster: &Cluster, arguments: &[&str], code: i32) {
    until(&format!("balsa {arguments:?} exits with {code}"), async || {
        (cluster.balsa(arguments).await.code == code).then_some(())
    })
    .await;
}

/// Replaces the tape with a version that converts its data in many steps, and kills the leader
/// during the conversion.
async fn convert(cluster: &mut Cluster, client: &Client) {
    const STEPS: u32 = 300;
    let next = Tape { version: "0.2.0", alarm: true, backfill: STEPS, ..Tape::default() }.wasm();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("tape.wasm").display().to_string();
    std::fs::write(&path, next).unwrap();
    cluster.balsa(&["module", "push", &path]).await.ends(0);
    let converts = "module tape is converting its data, and answers no calls yet";
    until("the status says so", async || {
        cluster.status().await.warnings.iter().any(|warning| warning == converts).then_some(())
    })
    .await;
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill().await;

    exits(cluster, &["put", "fruit", "pear"], 0).await;
    let last = until("the tape serves again", async || {
        client.query("/tape.v1.Tape/Get", b"\x0a\x01b".to_vec(), Read::Linearizable).await.ok()
    })
    .await;
    assert_eq!(last.message[2..], STEPS.to_le_bytes(), "after the last step");
    cluster.nodes[leader].start();
    cluster.ready().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_alarm_runs_once_though_leaders_are_killed() {
    let tape = Tape { alarm: true, ..Tape::default() }.wasm();
    let (lock, store) = (module_wasm("lock"), module_wasm("kvstore-wasm"));
    let files = [("tape", &tape), ("lock", &lock), ("kvstore-wasm", &store)]
        .map(|(name, wasm)| file(name, wasm));
    let mut cluster = Cluster::start(Setup { modules: Some(&files), ..Setup::default() }).await;
    let client = cluster.client();
    assert_eq!(runs(&client).await, 0);

    // The lease and the key expire after the first leader was killed.
    let lease = r#"{"name": "db", "owner": "ann", "ttlMs": 3000}"#;
    exits(&cluster, &["call", "Lock/Acquire", lease], 0).await;
    exits(&cluster, &["put", "fruit", "apple", "--ttl", "3s"], 0).await;

    // The first alarm may be in the log of the leader that dies, or on its way there.
    for (count, wait) in [(1, Duration::ZERO), (2, Duration::from_secs(1))] {
        let leader = cluster.leader().await;
        set_alarm(&client, now() + wait).await;
        cluster.nodes[leader].kill().await;
        until(&format!("alarm {count} has run"), async || {
            (runs(&client).await == count).then_some(())
        })
        .await;
        cluster.nodes[leader].start();
        cluster.ready().await;
    }

    exits(&cluster, &["get", "fruit"], 1).await;
    // Nothing is left of the lease.
    for collection in ["leases", "expiries"] {
        exits(&cluster, &["module", "rows", "lock", collection], 1).await;
    }
    convert(&mut cluster, &client).await;
    cluster.assert_same_state().await;
    assert_eq!(runs(&client).await, 2, "none has run again");
}
