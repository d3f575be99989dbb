//! A release that adds a field, a method, a map and a schedule goes back, and forward again.

use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::fixtures::operator::{activated, decided, history_of};
use crate::harness::projects::{cargo, new_project, target_dir};
use crate::harness::{Cluster, File, Setup, balsa, until};
use crate::modules::swaps::files;

/// Lines with `+` are only in the second version.
const PROTO: &str = r#"syntax = "proto3";
package billing.v1;
service Billing {
  rpc Get(Invoice) returns (Invoice) { option idempotency_level = NO_SIDE_EFFECTS; }
  rpc Put(Invoice) returns (Invoice);
+ rpc Remind(Invoice) returns (Invoice);
}
message Invoice {
  uint32 id = 1;
+ uint32 tax = 2;
}"#;

/// A reminder fails until its invoice exists, and then sets the tax.
const SOURCE: &str = r#"use balsa_sdk::{collections::Collections, *};
use proto::billing::v1::*;
mod proto;
const INVOICES: Map<u32, Invoice> = Map::new("invoices");
+ const NOTES: Map<u32, String> = Map::new("notes");
+ const REMINDERS: Timers<u32> = Timers::new("reminders", |ctx, id| {
+     INVOICES.get(ctx, &id)?.ok_or_else(|| Status::not_found("no such invoice"))?;
+     INVOICES.insert(ctx, &id, &Invoice { id, tax: 7 })
+ });
static ALL: Collections = collections![
+   NOTES, REMINDERS,
    INVOICES
];
struct Module;
impl Billing for Module {
    fn get(ctx: &View, it: Invoice) -> Result<Invoice, Status> {
        INVOICES.get_or_default(ctx, &it.id)
    }
    fn put(ctx: &mut Context, it: Invoice) -> Result<Invoice, Status> {
        INVOICES.insert(ctx, &it.id, &it).map(|_| it)
    }
+   fn remind(ctx: &mut Context, it: Invoice) -> Result<Invoice, Status> {
+       REMINDERS.set(ctx, &it.id, ctx.now_ms()).map(|_| it)
+   }
}
export!(BillingServer<Module>, collections = ALL);"#;

async fn build(project: &Path, version: &str, plus: &str) -> Vec<u8> {
    let manifest = fs::read_to_string(project.join("Cargo.toml")).unwrap();
    fs::write(project.join("Cargo.toml"), manifest.replacen("0.1.0", version, 1)).unwrap();
    for (file, text) in [("proto/billing.proto", PROTO), ("src/lib.rs", SOURCE)] {
        fs::write(project.join(file), text.replace('+', plus)).unwrap();
    }
    balsa(project, &["module", "generate"]).await.ends(0);
    cargo(project, "build --release --target wasm32-wasip1").await;
    fs::read(target_dir().join("wasm32-wasip1/release/billing.wasm")).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn going_back_and_forth_loses_nothing_or_says_what_it_would_lose() {
    let project = new_project("billing").await;
    let (first, second) =
        (build(&project, "0.1.0", "//").await, build(&project, "0.2.0", "").await);
    let modules = [File { name: "billing", wasm: &first, allow_breaking: false }];
    let setup = Setup { replicas: 1, ..files(&modules) };
    let cluster = Cluster::start(setup).await;
    let run = async |line: &str, exit| {
        cluster.balsa(&line.split(' ').collect::<Vec<_>>()).await.ends(exit)
    };
    let json = async |line: &str, exit| run(line, exit).await.parse::<Value>().unwrap();
    cluster.put_all("billing.wasm", &second);
    activated(&decided(&cluster, "billing", &second, 0).await);
    run(r#"call Billing/Put {"id":1}"#, 0).await;
    fs::write(cluster.dir().join("second.wasm"), &second).unwrap();
    let go_forward = "module push second.wasm --skip-trial";
    assert!(run("module rollback billing", 0).await.starts_with("billing 0.1.0"));
    assert!(run(go_forward, 0).await.starts_with("billing 0.2.0"));

    run(r#"call Billing/Put {"id":2,"tax":19}"#, 0).await;
    run(r#"call Billing/Remind {"id":3}"#, 0).await;
    let (field, schedule) = ("lost:invoices/Invoice.tax", "undeclared:reminders");
    let checked = json("module rollback billing --check -o json", 1).await;
    let ids = checked["objections"].as_array().unwrap().iter().map(|it| &it["id"]);
    assert_eq!(ids.collect::<Vec<_>>(), [schedule, field]);
    for (allowed, other) in [(field, "1 pending entry would wait"), (schedule, "in 1 of 2 rows")] {
        let said = run(&format!("module rollback billing --allow {allowed}"), 5).await;
        assert!(said.contains(other) && !said.contains(allowed), "{said}");
    }
    let said = run("module rollback billing --check", 1).await;
    let (flags, _) = said.split_once("by its id: ").unwrap().1.split_once(", or ").unwrap();
    run(&format!("module rollback billing {flags}"), 0).await;
    run(r#"call Billing/Put {"id":3}"#, 0).await;
    run(go_forward, 0).await;
    assert_eq!(json(r#"call Billing/Get {"id":2}"#, 0).await["tax"], 19);
    until("the reminder has run", async || {
        (json(r#"call Billing/Get {"id":3}"#, 0).await["tax"] == 7).then_some(())
    })
    .await;

    let said = cluster.said();
    cluster.put_all("billing.wasm", &first);
    cluster.one_says(&said, "it is in 2 of 3 rows").await;
    let refused = history_of(&cluster, "billing").await.pop().unwrap().index;
    let toml = cluster.toml(setup);
    let toml = toml.replace("allow_breaking = false", &format!("allow = [{field:?}]"));
    cluster.put_all("balsa.toml", toml.as_bytes());
    activated(&decided(&cluster, "billing", &first, refused).await);
}
