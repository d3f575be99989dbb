//! A check against the cluster, a dry run and a push run the same rehearsal.

use std::fs;
use std::time::Duration;

use balsa_engine::testing::{COMMAND, ModuleSection, Tape};
use balsa_protocol::command::TrialFindingKind;

use crate::access::rules::{allow, token};
use crate::fixtures::operator::{activated, push, refused};
use crate::harness::{Cluster, File, Setup, until};

const PUT: &str = "tape.v1.Tape/Put";

/// One node with a tape, and the tokens `deployer`, which may change modules, and `owner`.
async fn start() -> Cluster {
    let wasm = Tape::default().wasm();
    let files = [File { name: "tape", wasm: &wasm, allow_breaking: false }];
    let setup = Setup { replicas: 1, modules: Some(&files), ..Setup::default() };
    let mut cluster = Cluster::stopped(setup).await;

    let mut security = allow(&["*"], "*");
    for (name, right) in [("deployer", "modules"), ("owner", "*")] {
        security += &token(&cluster, name).await.1;
        security += &format!("[[allow]]\nwho = ['token:{name}']\noperate = ['{right}']\n");
    }
    cluster.give_all(Setup { security: &security, ..setup });
    cluster.start_all();
    cluster.ready().await;
    cluster
}

/// Runs a command with the token of `operator`, and returns all that it prints.
async fn run(cluster: &Cluster, operator: &str, line: &str, code: i32) -> String {
    let token = cluster.dir().join(format!("{operator}.token")).display().to_string();
    let line = line.replace("DIR", &cluster.dir().display().to_string());
    let arguments: Vec<_> = ["--token-file", &token].into_iter().chain(line.split(' ')).collect();

    let ran = cluster.balsa(&arguments).await;
    let printed = format!("{}{}", ran.out, ran.err);
    ran.ends(code);
    printed
}

fn write_next(cluster: &Cluster, migrate: &str, backfill: u32) {
    let next = Tape { version: "0.2.0", migrate, backfill, ..Tape::default() };
    fs::write(cluster.dir().join("next.wasm"), next.wasm()).unwrap();
}

const CHECK: &str = "module check DIR/next.wasm --against-cluster";

#[tokio::test]
async fn a_migration_that_cannot_finish_is_refused_by_a_check_a_dry_run_and_a_push() {
    let cluster = &start().await;
    write_next(cluster, "", 3);
    let checked = run(cluster, "deployer", CHECK, 0).await;
    assert!(!checked.contains("not rehearsed"), "{checked}");

    // With this row, each step traps.
    cluster.balsa(&["call", PUT, r#"{"text": "t=1"}"#]).await.ends(0);
    run(cluster, "owner", "backup DIR/b", 0).await;
    for (line, code) in [
        (CHECK, 1),
        ("module dry-run DIR/next.wasm --backup DIR/b", 1),
        ("module push DIR/next.wasm", 5),
    ] {
        let printed = run(cluster, "deployer", line, code).await;
        assert!(printed.contains("its rehearsal has failed in step 1, the backfill"), "{printed}");
    }
}

/// A module whose only command runs these instructions.
fn with_command(code: &str) -> Vec<u8> {
    with_command_and("", code)
}

/// The same module, with further imports and functions.
fn with_command_and(more: &str, code: &str) -> Vec<u8> {
    let text = format!(
        r#"(module (import "balsa_v1" "output" (func $output (param i32 i32))) {more}
             (memory (export "memory") 1) (func (export "balsa_abi_1"))
             (func (export "balsa_call") (param i32 i32) (result i32)
               {code} (call $output (i32.const 0) (i32.const 0)) (i32.const 0)))"#
    );
    let mut wasm = wat::parse_str(text).unwrap();
    ModuleSection::of_service("tape", "Tape", &[("Put", COMMAND)], false).append_to(&mut wasm);
    wasm
}

/// One open node, whose only command does nothing.
async fn start_with_command() -> Cluster {
    let wasm = with_command("");
    let files = [File { name: "tape", wasm: &wasm, allow_breaking: false }];
    Cluster::start(Setup { replicas: 1, modules: Some(&files), ..Setup::default() }).await
}

#[tokio::test]
async fn a_restarted_node_tries_the_commands_in_its_log() {
    let mut cluster = start_with_command().await;
    cluster.balsa(&["call", PUT, "{}"]).await.ends(0);

    // After an orderly stop, the node does not apply the command again.
    cluster.nodes[0].terminate().await;
    cluster.nodes[0].start();
    cluster.ready().await;

    let row = push(&cluster.nodes[0], &with_command("unreachable")).await;
    refused(&row);
    assert_eq!(row.trial.unwrap().findings[0].kind(), TrialFindingKind::Trap);
}

/// So many entries take more than 10 s by their commits alone.
const LONG: u32 = 5200;

#[tokio::test]
async fn a_long_pause_is_an_objection() {
    let cluster = &start().await;
    run(cluster, "owner", "backup DIR/b", 0).await;
    let dry_run = "module dry-run DIR/next.wasm --backup DIR/b";
    let push = "module push DIR/next.wasm";

    write_next(cluster, "", LONG);
    let as_json = format!("{CHECK} -o json");
    for (line, code, own_part) in
        [(&*as_json, 1, r#""id":"pause:0.2.0""#), (dry_run, 1, "NOT OK"), (push, 5, ": refused")]
    {
        let printed = run(cluster, "deployer", line, code).await;
        for part in ["change values with `versioned`", "--allow pause:0.2.0", own_part] {
            assert!(printed.contains(part), "{part}: {printed}");
        }
        assert!(!printed.contains("has failed"), "{printed}");
        assert_eq!(printed.contains("commands of other modules wait"), line == dry_run);
    }

    let printed = run(cluster, "deployer", &format!("{push} --allow pause:0.2.0"), 0).await;
    assert!(printed.contains("wait for about") && !printed.contains("would stop"), "{printed}");

    // A deploy script waits for the end of the pause with a query.
    let query = ["call", "tape.v1.Tape/Get", r#"{"text": "b"}"#, "--timeout", "10m"];
    cluster.balsa_within(Duration::from_mins(10), &query).await.ends(0);
    assert!(cluster.status().await.tasks.iter().all(|task| task.kind != "backfill"));
}

#[tokio::test]
async fn a_short_pause_is_estimated_and_calls_at_a_follower_wait_for_its_end() {
    let wasm = Tape::default().wasm();
    let files = [File { name: "tape", wasm: &wasm, allow_breaking: false }];
    let cluster = &Cluster::start(Setup { modules: Some(&files), ..Setup::default() }).await;
    let follower = &cluster.nodes[(cluster.leader().await + 1) % cluster.nodes.len()];
    write_next(cluster, "", 20);
    let file = cluster.dir().join("next.wasm").display().to_string();
    let backup = cluster.dir().join("b").display().to_string();
    cluster.balsa(&["backup", &backup]).await.ends(0);

    // These calls are not retried, and see the number of the last step or nothing.
    let calls = async {
        loop {
            let put = follower.post_json(&format!("/{PUT}"), r#"{"text": "a=1"}"#).await;
            let got = follower.post_json("/tape.v1.Tape/Get", r#"{"text": "b"}"#).await;
            assert!(!put.contains("code") && !got.contains("code"), "{put} {got}");
            if got.contains(r"\u0014") {
                break;
            }
        }
    };
    let changes = async {
        for arguments in [
            &["module", "check", &file, "--against-cluster"][..],
            &["module", "dry-run", &file, "--backup", &backup],
            &["module", "push", &file, "--skip-trial"],
        ] {
            let ran = cluster.balsa(arguments).await;
            assert!(ran.err.contains("migration: calls of the module wait for about "), "{ran:?}");
            ran.ends(0);
        }
    };
    tokio::join!(calls, changes);
}

#[tokio::test]
async fn a_check_quotes_the_module_only_to_an_operator_who_may_take_a_backup() {
    let cluster = &start().await;
    write_next(cluster, "refuse", 0);

    let printed = run(cluster, "owner", CHECK, 1).await;
    assert!(printed.contains("migrate refused: no\n"), "{printed}");
    let printed = run(cluster, "deployer", CHECK, 1).await;
    assert!(printed.contains("migrate refused: only operators with the right"), "{printed}");
}

#[tokio::test]
async fn a_check_of_an_endless_migration_ends_in_its_timeout_and_frees_the_node() {
    let cluster = &start().await;
    write_next(cluster, "", u32::MAX);
    run(cluster, "deployer", &format!("{CHECK} --timeout 8s --allow pause:0.2.0"), 3).await;

    let copies = || fs::read_dir(cluster.nodes[0].data_dir.join("tmp")).unwrap().count();
    until("the copy is deleted", async || (copies() == 0).then_some(())).await;
    write_next(cluster, "refuse", 0);
    run(cluster, "deployer", CHECK, 1).await;
}

/// A migration without an end. Each step writes 60 kB, so the review soon moves its copy to a file.
const ENDLESS: &str = r#"
    (import "balsa_v1" "put" (func $put (param i32 i32 i32 i32)))
    (import "balsa_v1" "backfill" (func $backfill (param i32 i32)))
    (func $step (result i32)
      (call $put (i32.const 0) (i32.const 1) (i32.const 0) (i32.const 60000))
      (call $backfill (i32.const 0) (i32.const 0))
      (i32.const 0))
    (func (export "balsa_migrate") (param i32) (result i32) (call $step))
    (func (export "balsa_backfill") (param i32) (result i32) (call $step))"#;

#[tokio::test]
async fn an_endless_check_does_not_hold_up_a_push() {
    let cluster = start_with_command().await;
    let endless = cluster.dir().join("endless.wasm").display().to_string();
    fs::write(&endless, with_command_and(ENDLESS, "")).unwrap();

    let hotfix = async {
        let copies = || fs::read_dir(cluster.nodes[0].data_dir.join("tmp")).unwrap().count();
        until("the check has its copy on disk", async || (copies() > 0).then_some(())).await;
        push(&cluster.nodes[0], &with_command("nop")).await
    };
    let check = ["module", "check", &endless, "--against-cluster", "--allow-breaking"];
    tokio::select! {
        ran = cluster.balsa(&check) => panic!("the check has ended: {ran:?}"),
        row = hotfix => drop(activated(&row)),
    }
}
