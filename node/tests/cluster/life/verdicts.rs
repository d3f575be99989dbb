//! `balsa module dry-run`, `check --against-cluster` and `push` must agree on each version of the
//! club. Otherwise an operator who has tried a version learns nothing about its activation.

use std::fs;

use super::club::{self, FOUNDERS};
use super::nodes::{cents, csv, files, on_socket, says, setup};
use crate::fixtures::operator::{activated, decided};
use crate::harness::{Cluster, until};

/// Lengthens each address, so that the rows fit a quota of 1 MiB, but not together with their copy.
const PADDING: usize = 800;

/// Asks all three commands about a file. If they accept the version, the push has activated it.
async fn judge(cluster: &Cluster, file: &str, refusal: Option<&str>) {
    let _ = fs::remove_file(cluster.dir().join("now.backup"));
    says(cluster, "backup now.backup", 0, "").await;

    let dry_run = format!("module dry-run {file} --backup now.backup");
    let check = format!("module check {file} --against-cluster");
    let (dry_run, check) = tokio::join!(on_socket(cluster, &dry_run), on_socket(cluster, &check));
    let push = on_socket(cluster, &format!("module push {file}")).await;

    let report = format!("{file}\ndry run: {dry_run:#?}\ncheck: {check:#?}\npush: {push:#?}");
    for (ran, code_of_refusal) in [(dry_run, 1), (check, 1), (push, 5)] {
        let printed = format!("{}{}", ran.out, ran.err);
        assert!(printed.contains(refusal.unwrap_or_default()), "{refusal:?} is missing: {report}");
        assert!(!printed.contains("not rehearsed"), "{report}");
        ran.ends(if refusal.is_some() { code_of_refusal } else { 0 });
    }
}

/// `wasm` must be the active code, and that of the files.
async fn set_quota(cluster: &Cluster, wasm: &[u8], max_bytes: &str) {
    let index = cluster.nodes[0].tells_own_status().await.applied_index;
    let toml = cluster.toml(setup(&files(wasm), "")) + &format!("max_bytes = {max_bytes:?}\n");
    cluster.put_all("balsa.toml", toml.as_bytes());
    activated(&decided(cluster, "club", wasm, index).await);
}

async fn first_fee(cluster: &Cluster) -> u32 {
    let mail = format!("m1{}", "x".repeat(PADDING));
    until("the club serves", async || cents(cluster, &mail).await).await
}

#[tokio::test]
async fn a_dry_run_a_check_and_a_push_agree_on_each_version() {
    let [first, second, third] = club::versions("rust");
    let cluster = &Cluster::start(setup(&files(&first), "")).await;
    let write = |name, bytes: &[u8]| fs::write(cluster.dir().join(name), bytes).unwrap();
    write("v1.wasm", &first);
    write("v2.wasm", &second);
    write("v3.wasm", &third);
    write("v4.wasm", &club::another_build(&third));
    write("renamed.wasm", &club::renamed(&first));
    write("members.csv", csv(1..=FOUNDERS, PADDING).as_bytes());
    says(cluster, "import club members.csv --no-counter", 0, "320 changed").await;

    judge(cluster, "v2.wasm", None).await;
    judge(cluster, "v1.wasm", None).await;
    judge(cluster, "renamed.wasm", Some("[takeover:club]")).await;

    // An activation itself tries fewer rows than come before this one.
    judge(cluster, "v3.wasm", Some(r#"migration `cents` at row "290" of `members`"#)).await;
    says(cluster, "module edit club members 290 --set fee=14", 0, "13 -> 14").await;

    set_quota(cluster, &first, "1 MiB").await;
    judge(cluster, "v3.wasm", Some("above its quota of 1048576")).await;
    assert_eq!(first_fee(cluster).await, 1200);

    set_quota(cluster, &first, "2 MiB").await;
    judge(cluster, "v3.wasm", None).await;
    assert_eq!(first_fee(cluster).await, 1200);

    judge(cluster, "v4.wasm", None).await;
    judge(cluster, "v2.wasm", Some("[converted:")).await;
    assert_eq!(first_fee(cluster).await, 1200);
}
