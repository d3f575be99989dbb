//! A module from before SDK 0.7.0 gives its effects no names. After a restore, a target may
//! therefore not recognize what the module's overdue timers send.

use std::collections::BTreeSet;

use balsa_client::Call;
use prost::Message;
use serde_json::Value;

use super::club::{self, Member, Members, path};
use super::nodes::{files, on_socket, says, setup};
use super::old_data::start_with_old_module;
use crate::harness::{Act, Cluster, Setup, Target, balsa, program, until};

#[derive(Clone, Copy, PartialEq)]
enum Way {
    Backup,
    PointInTime,
    Recovery,
}

/// Sets a timer that is due at once, and sends `report ID` without a named key. Returns its index.
async fn report(cluster: &Cluster, id: u64) -> u64 {
    let request = Member { id, cents: 1, ..Member::default() }.encode_to_vec();
    let call = Call::command(&path("Remind"), request);
    cluster.client().call(&call).await.unwrap().index.unwrap()
}

/// Sets a timer that is due at once, and sends `trial ID` with a named key. Returns the id.
async fn join(cluster: &Cluster) -> u64 {
    let members = vec![Member { mail: "ann".into(), ..Member::default() }];
    let request = Members { members, ..Members::default() }.encode_to_vec();
    let reply = cluster.client().call(&Call::command(&path("Put"), request)).await.unwrap();
    Members::decode(reply.message).unwrap().members[0].id
}

/// Sets the timers of reports 1 and 2. Returns the command that begins a new cluster with them.
async fn prepare(cluster: &Cluster, way: Way) -> String {
    if way != Way::PointInTime {
        report(cluster, 1).await;
        report(cluster, 2).await;
        says(cluster, "backup night.backup", 0, "").await;
        return if way == Way::Backup { "restore night.backup" } else { "recover --yes" }.into();
    }

    let mut follow = program();
    follow.args(["backup", "--follow", "archive", "--peers", &cluster.nodes[0].peer_address()]);
    let _follower = follow.current_dir(cluster.dir()).kill_on_drop(true).spawn().unwrap();
    let archived = async |index: u64| {
        let ran = balsa(cluster.dir(), &["backup", "verify", "archive", "-o", "json"]).await;
        let verified: Value = serde_json::from_str(&ran.out).ok()?;
        verified["contents"][0]["index"].as_u64().filter(|last| *last >= index)
    };
    until("the archive has a backup", async || archived(0).await).await;

    report(cluster, 1).await;
    let index = report(cluster, 2).await;
    until("the archive has the timers", async || archived(index).await).await;
    format!("restore archive --until {index}")
}

/// The key of the held effect with this body, once there is one.
async fn held(cluster: &Cluster, body: &str) -> String {
    until(&format!("{body} is held"), async || {
        let list = on_socket(cluster, "effects list --state held").await.out;
        let lines: Vec<_> = list.lines().collect();
        let effect = lines.windows(3).find(|lines| lines[2] == format!("  request: {body}"))?;
        assert!(effect[1].contains("another idempotency key"), "{list}");
        Some(effect[0].split(' ').next()?.to_owned())
    })
    .await
}

async fn only_unnamed_effects_of_overdue_timers_await_approval(way: Way) {
    let [wasm, ..] = club::versions(club::FOR_HELD);
    let files = files(&wasm);
    let replicas = if way == Way::Recovery { 2 } else { 1 };
    let mut cluster = start_with_old_module(Setup { replicas, ..setup(&files, "") }, &wasm).await;

    // Without their target the timers fail, and so stay overdue.
    let member = join(&cluster).await;
    let command = prepare(&cluster, way).await;
    for node in &mut cluster.nodes {
        node.kill().await;
    }
    if way != Way::Recovery {
        cluster.nodes[0].lose_volume();
    }

    // Nothing but the keys speaks against sending to this target again.
    let pay = Target::start(|_| Act::answer(200, "")).await;
    let target = format!("[[target]]\nname = 'pay'\nmodules = ['club']\nurl = {:?}\n", pay.url());
    cluster.give_all(Setup { replicas, ..setup(&files, &target) });
    let config = cluster.nodes[0].config().display().to_string();
    let words = command.split(' ').chain(["--config", &config, "--name", "balsa-0"]);
    balsa(cluster.dir(), &Vec::from_iter(words)).await.ends(0);
    cluster.nodes[0].start();
    cluster.ready().await;

    says(&cluster, "effects resume", 0, "").await;
    let approved = held(&cluster, "report 1").await;
    let dropped = held(&cluster, "report 2").await;
    // The handler of the named effect runs again, too.
    held(&cluster, &format!("receipt {member}")).await;
    report(&cluster, 3).await;

    // The job `billing` may have sent a report of its own meanwhile, with a time as its id.
    let arrived = || -> BTreeSet<String> {
        let bodies = pay.received().into_iter().map(|it| String::from_utf8(it.body).unwrap());
        bodies.filter(|body| !body.starts_with("report") || body.len() == 8).collect()
    };
    until("the later run arrives", async || arrived().contains("report 3").then_some(())).await;
    let mut expected = BTreeSet::from([format!("trial {member}"), "report 3".into()]);
    assert_eq!(arrived(), expected);

    says(&cluster, &format!("effects drop {dropped}"), 0, "1 dropped").await;
    says(&cluster, &format!("effects retry {approved}"), 0, "").await;
    until("the approved one arrives", async || arrived().contains("report 1").then_some(())).await;
    expected.insert("report 1".into());
    assert_eq!(arrived(), expected);
}

#[tokio::test]
async fn unstable_keys_await_approval_after_the_restore_of_a_backup() {
    only_unnamed_effects_of_overdue_timers_await_approval(Way::Backup).await;
}

#[tokio::test]
async fn unstable_keys_await_approval_after_a_restore_to_a_point_in_time() {
    only_unnamed_effects_of_overdue_timers_await_approval(Way::PointInTime).await;
}

#[tokio::test]
async fn unstable_keys_await_approval_after_a_recovery() {
    only_unnamed_effects_of_overdue_timers_await_approval(Way::Recovery).await;
}
