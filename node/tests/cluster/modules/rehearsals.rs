//! A check against the cluster, a dry run and a push run the same rehearsal.

use std::fs;

use balsa_engine::testing::Tape;

use crate::access::rules::{allow, token};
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
    let printed = run(cluster, "deployer", &format!("{CHECK} --timeout 8s"), 0).await;
    assert!(printed.contains("unchecked: migrations and unique indexes were not"), "{printed}");

    let copies = || fs::read_dir(cluster.nodes[0].data_dir.join("tmp")).unwrap().count();
    until("the copy is deleted", async || (copies() == 0).then_some(())).await;
    write_next(cluster, "refuse", 0);
    run(cluster, "deployer", CHECK, 1).await;
}

#[tokio::test]
async fn a_check_gives_way_to_a_push() {
    let cluster = &start().await;
    write_next(cluster, "", u32::MAX);
    // It is rehearsed and refused, so it can be pushed again and again.
    let refused = Tape { version: "0.3.0", migrate: "refuse", backfill: 1, ..Tape::default() };
    fs::write(cluster.dir().join("refused.wasm"), refused.wasm()).unwrap();

    let pushes = async {
        loop {
            run(cluster, "deployer", "module push DIR/refused.wasm", 5).await;
        }
    };
    let printed = tokio::select! {
        printed = run(cluster, "deployer", CHECK, 0) => printed,
        never = pushes => never,
    };
    assert!(printed.contains("this node is rehearsing another version"), "{printed}");
}
