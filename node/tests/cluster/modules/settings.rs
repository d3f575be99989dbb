//! A change of settings alone changes no code.

use balsa_engine::testing::almanac::{self, NOTE, told};
use balsa_engine::testing::courier;

use crate::fixtures::operator::{activated, decided, history_of, push, refused};
use crate::harness::{Cluster, Setup, until};
use crate::modules::side_by_side::file;

/// Changes the setting, and returns the version that has got it.
async fn set(cluster: &Cluster, setup: Setup<'_>, name: char) -> String {
    let toml = format!("{}config = {{ {name} = 1 }}", cluster.toml(setup));
    cluster.put_all("balsa.toml", toml.as_bytes());
    until("the setting holds", async || {
        let reply = cluster.client().command(NOTE, "").await.ok()?;
        (told(reply.message).2 == name).then_some(())
    })
    .await;
    history_of(cluster, "almanac").await.pop().unwrap().version
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_undo_neither_a_push_nor_a_rollback() {
    let [first, second, third] = ["1", "2", "3"].map(almanac::wasm);
    let modules = [file("almanac", &first)];
    let setup = Setup { modules: Some(&modules), ..Setup::default() };
    let cluster = Cluster::start(setup).await;
    activated(&push(&cluster.nodes[0], &second).await);
    assert_eq!(set(&cluster, setup, 'a').await, "2");

    // The settings and the limits of a rejected file's entry still reach the pushed version.
    let other = courier::wasm("other", "1.0.0");
    cluster.put_all("almanac.wasm", &other);
    refused(&decided(&cluster, "almanac", &other, 0).await);
    activated(&push(&cluster.nodes[0], &almanac::wasm("2.1")).await);
    assert_eq!(set(&cluster, setup, 'b').await, "2.1");
    let toml = format!("{}config = {{ b = 1 }}\nmax_bytes = 1234567", cluster.toml(setup));
    cluster.put_all("balsa.toml", toml.as_bytes());
    until("the quota holds", async || {
        (cluster.status().await.nodes[0].modules[0].max_bytes == 1234567).then_some(())
    })
    .await;

    cluster.put_all("almanac.wasm", &third);
    let row = decided(&cluster, "almanac", &third, 0).await;
    activated(&row);
    cluster.balsa(&["module", "rollback", "almanac"]).await.ends(0);
    cluster.lead(cluster.follower().await).await;
    assert_eq!(set(&cluster, setup, 'c').await, "2.1");

    cluster.put_all("almanac.wasm", &first);
    activated(&decided(&cluster, "almanac", &first, row.index).await);
    cluster.assert_same_state().await;
}
