//! `balsa bench`.

use std::collections::BTreeSet;

use balsa_client::fake::{FakeNode, stream, stream_without_end};
use balsa_protocol::admin::ModulePushResponse;
use balsa_protocol::admin::module_push_response::Event;
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::command::{Activated, Activation, Refused};
use balsa_protocol::kvstore::PutRequest;
use balsa_tls::{Certificates, Identity, Mode};
use prost::Message;
use serde_json::json;

use super::*;

/// A short benchmark with further arguments.
fn bench(endpoints: &str, arguments: &str) -> Shell {
    let short = "bench --duration 1s --warmup 0s --in-flight 4 --keys 10 --endpoints";
    Shell::new(&format!("{short} {endpoints} {arguments}").split_whitespace().collect::<Vec<_>>())
}

#[test]
fn a_benchmark_writes_all_keys_and_then_sends_its_mix() {
    let cluster = FakeCluster::of(3);
    let arguments = "--mix mixed:50 --stale --connections 2 --value-size 7 -o json";
    let json = bench(&cluster.endpoints(), arguments).run().exits(Exit::Ok).json();
    let setup = json!({
        "mix": "50 % put, 50 % get", "connections": 2, "in_flight": 4, "value_size": 7, "keys": 10,
        "endpoints": cluster.endpoints().split(',').take(2).collect::<Vec<_>>(),
        "idempotency_keys": false, "stale_reads": true, "warmup_seconds": 0.0,
        "duration_seconds": 1.0,
    });
    assert_eq!((&json["setup"], &json["errors"]), (&setup, &json!({})));
    let (puts, gets): (Vec<_>, Vec<_>) =
        cluster.asked().into_iter().partition(|asked| asked.path.ends_with("/Put"));
    let number = |kind: &str, name: &str| json[kind][name].as_f64().unwrap();
    // Requests that are in flight at the end do not count.
    let uncounted = (puts.len() - 10 + gets.len()) as f64
        - (number("put", "requests") + number("get", "requests"));
    assert!((0.0..=4.0).contains(&uncounted), "{uncounted} {json}");
    assert_eq!(number("put", "per_second"), number("put", "requests"));
    assert!(["p50_ms", "p99_ms", "p99_9_ms", "max_ms"].map(|at| number("get", at)).is_sorted());
    assert!(gets.iter().all(|get| get.text("balsa-consistency") == Some("stale")));
    assert!(puts.iter().all(|put| put.key().is_none()));
    assert_eq!(PutRequest::decode(puts[0].message.clone()).unwrap().value.len(), 7);
    let keys: String = (0..10).map(|at| format!("bench/0000000{at}\n")).collect();
    assert_eq!(Shell::on(&cluster, &["list", "--keys-only"]).run().text(), keys);
}

#[test]
fn a_benchmark_can_send_puts_with_idempotency_keys_to_the_leader() {
    let cluster = FakeCluster::of(2);
    let endpoints = cluster.endpoints();
    let follower = endpoints.split(',').nth(1).unwrap();
    let ran = bench(follower, "--leader --idempotency-keys on").run().exits(Exit::Ok);
    let expected = "put (linearizable reads, idempotency keys on); 4 in flight on 1 connection to \
                    127.0.0.1:60000; 10 keys, values of 256 bytes; 1 s after 0 s of warm-up\n\
                    \n        requests      per s    p50 ms    p99 ms  p99.9 ms    max ms\nput  ";
    assert!(cluster.without_ports(ran.text()).starts_with(expected), "{}", ran.text());
    assert_eq!(ran.text().lines().count(), 4);
    let asked = cluster.asked();
    let keys: BTreeSet<_> = asked.iter().filter_map(|asked| asked.key()).collect();
    assert_eq!(keys.len(), asked.len() - 1, "one for each call but that for the status");

    cluster.change(|cluster| cluster.unreachable.push(0));
    let ran = bench(follower, "--leader").run().exits(Exit::Unavailable);
    assert_eq!(ran.err, "error: the cluster has no leader at present\n");
}

#[test]
fn a_benchmark_counts_errors_by_code() {
    let cluster = FakeCluster::answering(|asked| match asked.attempt {
        0 | 1 => Err(Status::resource_exhausted("full")),
        2 => Err(Status::unavailable("away")),
        _ => reply("", 1),
    });
    let ran = bench(&cluster.endpoints(), "").run().exits(Exit::Ok);
    let errors = "\nerrors: RESOURCE_EXHAUSTED 2, UNAVAILABLE 1\n";
    assert!(ran.text().ends_with(errors), "{}", ran.text());
}

#[test]
fn a_benchmark_without_a_success_is_exit_code_3() {
    let cluster = FakeCluster::answering(|_| Err(Status::resource_exhausted("full")));
    let closed = store::runtime().block_on(closed_port()).to_string();
    for (endpoints, arguments, error) in [
        (&cluster.endpoints(), "", "no request succeeded: RESOURCE_EXHAUSTED "),
        (&cluster.endpoints(), "--mix get", "that gets read: RESOURCE_EXHAUSTED: full\n"),
        (&closed, "", "error: cannot connect to 127.0.0.1:"),
    ] {
        let ran = bench(endpoints, arguments).run().exits(Exit::Unavailable);
        assert!(ran.err.contains(error) && ran.out.is_empty(), "{}", ran.err);
    }
}

#[test]
fn wrong_arguments_of_a_benchmark_are_named_before_anything_is_sent() {
    let cluster = FakeCluster::of(1);
    for (arguments, error) in [
        ("--mix mixed:101", "mixed:N with N from 0 to 100"),
        ("--value-size 2000000", "--value-size is 2000000"),
        ("--connections 0", "--connections"),
        ("--swap absent.wasm", "cannot read absent.wasm"),
        ("--token-file absent", "cannot read the token in "),
        ("--ca absent.crt", "absent.crt"),
    ] {
        let ran = bench(&cluster.endpoints(), arguments).run().exits(Exit::Usage);
        assert!(ran.err.contains(error), "{arguments}: {}", ran.err);
    }
    assert!(cluster.asked().is_empty());
}

#[test]
fn a_benchmark_uses_tls_and_tokens_and_ends_when_it_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().display().to_string();
    Shell::new(&["cert", "create", &dir]).run().exits(Exit::Ok);
    let (runtime, identity) = (store::runtime(), Identity::default());
    identity.set(Certificates::load(dir.as_ref(), "balsa").unwrap().into(), Mode::Required);
    let node = FakeNode::start_with_tls(identity, |asked| match asked.text("authorization") {
        Some("Bearer writer") => reply("", 1),
        Some("Bearer reader") => Err(refuse(Code::PermissionDenied, "NOT_ALLOWED", &[])),
        _ => Err(refuse(Code::Unauthenticated, "UNAUTHENTICATED", &[])),
    });
    let node = runtime.block_on(node);
    let with = |token: &str| {
        let arguments = format!("--ca {dir}/ca.crt --token-file token -o json");
        bench(&node.endpoint().to_string(), &arguments).file("token", token.as_bytes()).run()
    };
    assert!(with("reader").exits(Exit::Rejected).err.contains("NOT_ALLOWED"));
    assert!(with("other").exits(Exit::Usage).err.contains("UNAUTHENTICATED"));
    assert!(node.asked().len() <= 8, "no worker has tried twice");
    let json = with("writer\n").exits(Exit::Ok).json();
    assert_eq!(json["errors"], json!({}));
    assert_eq!(json["setup"]["endpoints"][0], node.endpoint().with_tls().to_string());
}

/// A benchmark whose push ends with `outcome`, or never.
fn swap(outcome: Option<Outcome>, arguments: &str) -> Ran {
    let cluster = FakeCluster::of(1);
    let pushed = move || {
        let event = |event| ModulePushResponse { event: Some(event), ..Default::default() };
        let stage = event(Event::Stage("activating".into()));
        let Some(outcome) = outcome.clone() else { return stream_without_end([stage]) };
        let (name, version, outcome) = ("kvstore".into(), "0.2.0".into(), Some(outcome));
        let row = Activation { name, version, outcome, ..Activation::default() };
        stream([stage, event(Event::Done(row))])
    };
    cluster.change(|cluster| cluster.pushed = Some(Box::new(pushed)));
    let arguments = format!("--swap m.wasm {arguments}");
    let mut shell = bench(&cluster.endpoints(), &arguments).file("m.wasm", b"\0asm");
    shell.arguments[3] = "3s".into(); // The push has half of the duration.
    shell.run()
}

#[test]
fn a_benchmark_can_swap_the_module() {
    let activated = Activated { fuel: 20_000_000, writes: 7, ..Activated::default() };
    let ran = swap(Some(Outcome::Activated(activated)), "-o json").exits(Exit::Ok);
    let swap = &ran.json()["swap"];
    assert_eq!((&swap["module"], &swap["migrate_rows"]), (&"kvstore 0.2.0".into(), &7.into()));
    for name in ["took_ms", "quiet_gap_ms", "swap_gap_ms"] {
        assert!(swap[name].as_f64() > Some(0.0), "{name}: {swap}");
    }
    assert!(swap["ms_per_million_fuel"].is_f64(), "{swap}");
}

#[test]
fn a_swap_that_is_refused_is_exit_code_5() {
    let refused = Refused { reason: "it would break clients".into(), ..Refused::default() };
    let ran = swap(Some(Outcome::Refused(refused)), "").exits(Exit::Rejected);
    assert!(ran.err.starts_with("error: the module was not swapped: "), "{}", ran.err);
    assert!(ran.err.contains("it would break clients"), "{}", ran.err);
}

#[test]
fn a_swap_that_outlasts_the_benchmark_asks_for_more_time() {
    let ran = swap(None, "").exits(Exit::Usage);
    assert!(ran.err.ends_with("measure for longer than --duration 3s\n"), "{}", ran.err);
}
