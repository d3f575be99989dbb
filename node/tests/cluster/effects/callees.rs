//! A module that calls another. [`relay`] explains the scripts.

use std::time::Duration;

use balsa_client::{Call, Client, Error, Read, Stream};
use balsa_engine::testing::relay::{self, request, said};
use futures::stream;

use crate::access::rules::allow;
use crate::fixtures::operator::{activated, push};
use crate::harness::{Cluster, SLOW_ELECTIONS, Setup, until};
use crate::modules::side_by_side::file;

fn command(script: &str) -> Call {
    let (path, request) = request(script);
    Call::command(&path, request)
}

fn reason(error: Error) -> Option<String> {
    let Error::Refused(refusal) = error else { return None };
    refusal.reason
}

/// Sends three commands, each of which says a number of keys. The second needs the callee.
async fn load(client: &Client, call: &Call) -> Result<String, Error> {
    let requests = ["AL*+a1", "AL*+b1(BC+k1)", "AL*+c1"].map(|script| request(script).1);
    let (mut responses, mut all) =
        (client.stream(call, stream::iter(requests)).await?, String::new());
    while let Some(response) = responses.next().await? {
        all += &said(&response);
    }
    Ok(all)
}

async fn all_hear(streams: &mut [Stream], text: &str) {
    for stream in streams {
        while said(&stream.next().await.unwrap().expect("it stays open")) != text {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_module_calls_another_that_comes_later_is_replaced_and_is_closed_to_it() {
    let (shop, open) = (relay::wasm("shop", "A", ""), allow(&["*"], "relay.v1.A/*"));
    let open = open + &allow(&["*"], "balsa.admin.v1.Admin/DeepCheck");
    let rules = open.clone() + &allow(&["module:shop"], "relay.v1.B/*");
    let modules = [file("shop", &shop)];
    // An election would end the streams.
    let (modules, raft) = (Some(&modules[..]), Some(SLOW_ELECTIONS));
    let setup = Setup { modules, raft, security: &rules, ..Setup::default() };
    let cluster = Cluster::start(setup).await;
    let follower = &cluster.nodes[cluster.follower().await];
    let (client, loading) = (follower.client_within(Duration::from_secs(300)), command("AL"));

    let missing = load(&client, &loading).await.unwrap_err().to_string();
    assert!(missing.contains("module:shop calls /relay.v1.B/C, which no active"), "{missing}");
    activated(&push(follower, &relay::wasm("stock", "B", "")).await);
    assert_eq!(load(&client, &loading).await.unwrap(), "012", "each has run once, in order");

    let (path, follow) = request("AS(BQ?k)w");
    let follow =
        async || client.query_stream(&path, follow.clone(), Read::Linearizable).await.unwrap();
    let mut streams = [follow().await, follow().await];
    all_hear(&mut streams, "1").await;
    let direct = client.call(&command("BC+k0")).await.unwrap_err();
    assert_eq!(reason(direct).unwrap(), "NOT_ALLOWED");
    assert_eq!(said(&client.call(&command("AC(BC+k2c)")).await.unwrap().message), "module:shop");
    all_hear(&mut streams, "2").await;

    for (script, is_told) in [("AQ(BQn)", true), ("AC(BQn)", false)] {
        let node = client.call(&command(script)).await.unwrap().message;
        assert_eq!(node[2..] != [0; 56], is_told, "{script}");
    }

    let migrates = r#"(data (i32.const 200) "k3")
        (func (export "balsa_migrate") (param i32) (result i32)
          (call $put (i32.const 200) (i32.const 1) (i32.const 201) (i32.const 1)) (i32.const 0))"#;
    activated(&push(follower, &relay::wasm("stock", "B", migrates)).await);
    all_hear(&mut streams, "3").await;
    client.call(&command("AC(BC+k4)")).await.unwrap();
    all_hear(&mut streams, "4").await;
    let runs = r#"balsa_run_fuel_count{module="stock",method="relay.v1.B/C"}"#;
    assert_eq!(follower.metric(runs).await, Some(3));

    cluster.give_all(Setup { security: &open, ..setup });
    let ended = until("the stream ends", async || streams[0].next().await.err()).await;
    let refused = client.call(&command("AC(BC+k5)")).await.unwrap_err();
    assert_eq!([ended, refused].map(|error| reason(error).unwrap()), ["CALLEE_NOT_ALLOWED"; 2]);
    cluster.assert_same_state().await;
}
