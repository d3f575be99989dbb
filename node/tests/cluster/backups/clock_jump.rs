//! The manual's way back after one start with a clock that was a year ahead.

use std::time::Duration;

use balsa_client::{Call, Error};

use super::places::shell;
use crate::harness::{Cluster, Setup, until};
use crate::members::clocks::{key_at, now, put};

const PAGE: &str = include_str!("../../../../docs/start/guarantees.md");
const RESTORE: &str =
    "balsa restore /mnt/archive --until '0s ago' --config balsa.toml --name balsa-0";
const HOUR: Duration = Duration::from_secs(3600);
const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

async fn restart(cluster: &mut Cluster, ahead: Duration) {
    assert!(cluster.nodes[0].terminate().await.success());
    cluster.nodes[0].set_clock(ahead);
    cluster.start_all();
    cluster.ready().await;
}

async fn await_archive(cluster: &Cluster) {
    let index = cluster.nodes[0].tells_own_status().await.applied_index;
    let has_all = async || cluster.status().await.archive.filter(|it| it.restorable_index >= index);
    until("the archive has all commands", has_all).await;
}

async fn assert_forgotten(cluster: &Cluster, call: &Call) {
    let outcome = cluster.client().call(call).await;
    let Err(Error::Refused(refusal)) = outcome else { panic!("it has run: {outcome:?}") };
    assert_eq!(refusal.reason.as_deref(), Some("KEY_FORGOTTEN"));
}

#[tokio::test]
async fn a_restore_undoes_a_jump_of_log_time_and_lets_no_old_key_run() {
    let (security, limits) = ("[archive]\nurl = \"archive\"\n", "idempotency_window_ms = 3600000");
    let setup = Setup { replicas: 1, clocks: true, security, limits, ..Setup::default() };
    let mut cluster = Cluster::start(setup).await;
    let forgotten = put("forgotten", key_at(now() - 2 * HOUR));
    await_archive(&cluster).await;
    shell(&cluster, "balsa put ticket valid --ttl 30d").await.ends(0);
    let kept = [put("timed", key_at(now())), put("opaque", "order-17".into())];
    for call in &kept {
        cluster.client().call(call).await.unwrap();
    }

    restart(&mut cluster, YEAR).await;
    let has_expired = async || (shell(&cluster, "balsa get ticket").await.code == 1).then_some(());
    until("the ticket has expired", has_expired).await;
    restart(&mut cluster, Duration::ZERO).await;
    let lost = put("lost", key_at(now()));
    cluster.client().call(&lost).await.unwrap();
    assert!(cluster.nodes[0].terminate().await.success());
    cluster.nodes[0].lose_volume();

    // The archive's end has the wrong time too, and both commands say so.
    let verified = shell(&cluster, "balsa backup verify archive").await.ends(1);
    assert!(verified.contains("in the future"), "{verified}");
    let line = "balsa restore archive --config balsa.toml --name balsa-0 --data-dir end";
    let to_the_end = shell(&cluster, line).await;
    assert!(to_the_end.err.contains("its log time is in the future"), "{to_the_end:?}");

    assert!(PAGE.contains(RESTORE));
    cluster.configure(Setup { security: "[archive]\nurl = \"new\"\n", ..setup });
    shell(&cluster, &RESTORE.replace("/mnt/", "")).await.ends(0);
    cluster.start_all();
    cluster.ready().await;

    for call in [&lost, &forgotten] {
        assert_forgotten(&cluster, call).await;
    }
    for call in &kept {
        assert!(cluster.client().call(call).await.unwrap().replayed);
    }
    assert_eq!(shell(&cluster, "balsa get ticket").await.ends(0).trim(), "valid");
    shell(&cluster, "balsa get lost").await.ends(1);
    shell(&cluster, "balsa put new order").await.ends(0);
    let time_ms = cluster.nodes[0].tells_own_status().await.time_ms;
    assert!(Duration::from_millis(time_ms).abs_diff(now()) < HOUR);
    await_archive(&cluster).await;
    shell(&cluster, "balsa backup verify new").await.ends(0);
}
