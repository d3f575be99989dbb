//! With default settings, a late retry, a restore and a long outage charge nobody twice.

use std::time::Duration;

use balsa_client::{Call, Error, Kind, Reply};
use balsa_engine::testing::courier::{self, Answer, effect};
use prost::Message;
use uuid::Uuid;

use crate::effects::operators::{answer, send, start};
use crate::harness::{Act, Cluster, Setup, Target, balsa, until};

fn payment(key: &str) -> Call {
    let (path, request) = (courier::path("shop", "Send"), effect("mail", "").encode_to_vec());
    Call { path, request: request.into(), kind: Kind::Command { key: key.into() } }
}

async fn pay(cluster: &Cluster, key: &str) -> Result<Reply, Error> {
    cluster.client().call(&payment(key)).await
}

fn assert_refused(result: Result<Reply, Error>, reason: &str, text: &str) {
    let Err(Error::Refused(refusal)) = result else { panic!("it was not refused: {result:?}") };
    assert_eq!(refusal.reason.as_deref(), Some(reason));
    assert!(format!("{refusal:?}").contains(text), "{refusal:?}");
}

async fn told(cluster: &Cluster, key: &String) -> Answer {
    let told = async || Some(answer(cluster, key).await).filter(|it| it.key == *key);
    until("its handler runs", told).await
}

async fn gets(target: &Target, requests: usize) -> Vec<String> {
    let keys = || target.received().iter().map(|it| it.key().to_owned()).collect::<Vec<_>>();
    until("requests arrive", async || Some(keys()).filter(|keys| keys.len() >= requests)).await
}

#[tokio::test]
async fn an_opaque_key_runs_once_and_a_full_room_is_forecast_and_explained() {
    let provider = Target::start(|_| Act::answer(200, "")).await;
    let limits = "opaque_keys_bytes = '64 KiB'";
    let cluster = start(Setup { replicas: 1, limits, ..Setup::default() }, &provider).await;
    let node = &cluster.nodes[0];
    assert!(node.tells("/metrics").await.contains("balsa_opaque_keys_min_seconds 86400.0\n"));

    pay(&cluster, "order-17").await.unwrap();
    cluster.balsa(&["drop-responses", "--yes"]).await.ends(0);
    assert_refused(pay(&cluster, "order-17").await, "KEY_FORGOTTEN", "has succeeded");
    assert_eq!(gets(&provider, 1).await.len(), 1);

    for paid in 1..=1000 {
        pay(&cluster, &format!("bulk-{paid}")).await.unwrap();
        if paid == 200 {
            let status = cluster.balsa(&["status"]).await;
            assert!(status.out.contains("will be full in about 3 h"), "{status:?}");
        }
    }
    // A client retries this rejection until its timeout.
    let impatient = node.client_within(Duration::from_secs(2));
    until("new keys are rejected", async || {
        let refused = impatient.call(&payment(&rand::random::<u64>().to_string())).await.err()?;
        refused.to_string().contains("use UUIDv7 keys, enlarge the volumes").then_some(())
    })
    .await;
    pay(&cluster, &Uuid::now_v7().to_string()).await.unwrap();

    let text = std::fs::read_to_string(node.config()).unwrap();
    let draft = node.config().with_extension("new");
    std::fs::write(&draft, text.replace("'64 KiB'", "'1 MiB'")).unwrap();
    std::fs::rename(draft, node.config()).unwrap();
    until("the room has grown", async || pay(&cluster, "after").await.ok()).await;
}

#[tokio::test]
async fn a_retry_of_a_command_that_a_restore_has_lost_charges_nobody_twice() {
    let provider = Target::start(|_| Act::answer(200, "")).await;
    let mut cluster = start(Setup { replicas: 1, ..Setup::default() }, &provider).await;
    cluster.balsa(&["backup", "night.backup"]).await.ends(0);
    let timed = Uuid::now_v7().to_string();
    pay(&cluster, "order-17").await.unwrap();
    let first_key = gets(&provider, 1).await.remove(0);
    pay(&cluster, &timed).await.unwrap();
    gets(&provider, 2).await;

    cluster.nodes[0].kill().await;
    cluster.nodes[0].lose_volume();
    let config = cluster.nodes[0].config().display().to_string();
    let restore = ["restore", "night.backup", "--config", &config, "--name", "balsa-0"];
    balsa(cluster.dir(), &restore).await.ends(0);
    cluster.nodes[0].start();
    cluster.ready().await;
    cluster.balsa(&["effects", "resume"]).await.ends(0);

    assert_refused(pay(&cluster, &timed).await, "KEY_FORGOTTEN", "the outcome is unknown");
    pay(&cluster, "order-17").await.unwrap();
    assert_eq!(gets(&provider, 3).await[2], first_key);
    pay(&cluster, &Uuid::now_v7().to_string()).await.unwrap();

    // A provider that has the key from a request with another order id.
    provider.script(|_| Act::answer(400, "idempotency_error"));
    let key = send(&cluster, effect("mail", "store")).await;
    let told = told(&cluster, &key).await;
    assert!(told.response.is_some() && !told.is_certain, "{told:?}");
}

#[tokio::test]
async fn an_effect_that_may_have_arrived_is_not_sent_again_after_an_outage_of_thirty_hours() {
    let provider = Target::start(|_| Act::Hang).await;
    let setup = Setup { replicas: 1, clocks: true, ..Setup::default() };
    let mut cluster = start(setup, &provider).await;
    let key = send(&cluster, effect("mail", "store")).await;
    gets(&provider, 1).await;

    cluster.nodes[0].kill().await;
    let attempts = provider.received().len();
    provider.script(|_| Act::answer(200, ""));
    cluster.nodes[0].set_clock(Duration::from_secs(30 * 3600));
    cluster.nodes[0].start();
    cluster.ready().await;

    let told = told(&cluster, &key).await;
    assert!(told.response.is_none() && told.reason.contains("key_lifetime_ms"), "{told:?}");
    assert_eq!(provider.received().len(), attempts);
    let listed = cluster.balsa(&["effects", "list", "--state", "unknown"]).await;
    assert!(listed.out.contains(&key), "{listed:?}");
}
