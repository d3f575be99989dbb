//! Changes of modules that declare their callees, targets and tags.

use balsa_client::Call;
use balsa_engine::testing::courier::{self, Declaring, Fields, Type};
use prost::Message;

use crate::effects::operators::start;
use crate::fixtures::operator::{Push, activated, decided, drop_module, push, refused};
use crate::harness::{Act, Cluster, SLOW_ELECTIONS, Setup, Target, until};
use crate::modules::side_by_side::{file, serve};

/// A shop, and the bank that it calls.
fn pair(fields: Fields<'_>) -> [(&'static str, Vec<u8>); 2] {
    let shop = Declaring { name: "shop", callee: Some(("bank", fields)), ..<_>::default() };
    [("shop", shop.wasm()), ("bank", Declaring { name: "bank", fields, ..<_>::default() }.wasm())]
}

async fn warns(cluster: &Cluster, text: &str) {
    until(text, async || {
        let status = cluster.nodes[0].operators_status().await?;
        status.warnings.concat().contains(text).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_files_bring_a_caller_and_its_callee_in_any_order() {
    let (old, new) = (pair(&[]), pair(&[("validate_only", Type::Bool)]));
    let files = old.each_ref().map(|(name, wasm)| file(name, wasm));
    let setup = Setup { modules: Some(&files), ..Setup::default() };
    let cluster = Cluster::start(setup).await;
    serve(&cluster, &["bank", "shop"]).await;
    warns(&cluster, "module shop sends to target mail, which is not in balsa.toml").await;
    let effect = courier::effect("inline", "").encode_to_vec();
    cluster
        .client()
        .call(&Call::command(&courier::path("shop", "Send"), effect))
        .await
        .unwrap_err();
    warns(&cluster, "module shop sends to target inline, which is not in balsa.toml").await;
    let mut index = 0;
    // Forward and back, each time with the file first that must be activated last.
    for [early, late] in [[&new[0], &new[1]], [&old[1], &old[0]]] {
        cluster.put_all(&format!("{}.wasm", early.0), &early.1);
        warns(&cluster, &format!("a change waits, since {} 0.1.0 would break calls", early.0))
            .await;
        cluster.put_all(&format!("{}.wasm", late.0), &late.1);
        for (name, wasm) in [late, early] {
            let row = decided(&cluster, name, wasm, index).await;
            activated(&row);
            index = row.index;
        }
    }
    cluster.give_all(Setup { modules: Some(&files[..1]), ..setup });
    warns(&cluster, "module shop calls bank.v1.Courier/Send, which no active module serves").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_takes_nothing_from_under_a_caller_by_accident() {
    let ([_, old], [shop, bank]) = (pair(&[]), pair(&[("validate_only", Type::Bool)]));
    let cluster = Cluster::start(Setup::default()).await;
    let (node, lacks) = (&cluster.nodes[0], "bank lacks CourierText.validate_only");
    activated(&push(node, &old.1).await);
    assert!(refused(&push(node, &shop.1).await).reason.contains(lacks));
    activated(&push(node, &bank.1).await);
    activated(&push(node, &shop.1).await);
    assert!(drop_module(node, "bank").await.unwrap_err().message().contains("is called by shop"));
    assert!(cluster.balsa(&["module", "rollback", "bank"]).await.ends(5).contains(lacks));
    let allowed = ["module", "rollback", "bank", "--allow", "call:bank.v1.Courier/Send"];
    cluster.balsa(&allowed).await.ends(0);
    warns(&cluster, lacks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_effect_counts_that_is_sent_while_voters_compile() {
    let mail = Target::start(|_| Act::answer(503, "")).await;
    let mut cluster = start(Setup { raft: Some(SLOW_ELECTIONS), ..Setup::default() }, &mail).await;
    let [old, new] = ["google.protobuf.StringValue", "shop.v1.CourierText"]
        .map(|tag| Declaring { name: "shop", tag: (tag, 0), ..<_>::default() }.wasm());
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    activated(&push(&cluster.nodes[leader], &old).await);
    cluster.nodes[follower].freeze();
    let mut pushed = Push::begin(&cluster.nodes[leader], &new, <_>::default()).await.unwrap();
    assert_eq!(pushed.reaches("waiting for ").await.unwrap(), None);
    let effect = courier::effect("mail", "store").encode_to_vec();
    let send = Call::command(&courier::path("shop", "Send"), effect);
    cluster.nodes[leader].client().call(&send).await.unwrap();
    cluster.nodes[follower].thaw();
    assert!(refused(&pushed.done().await.unwrap()).reason.contains("[tag:store]"));
}
