//! The manual's steps erase an address from all files, while clients go on.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use balsa_engine::testing::courier::{self, Effect, effect};
use balsa_engine::testing::{COMMAND, ModuleSection, hostile_wasm, module_wasm};
use balsa_engine::wasm::embedded;
use bytes::Buf;
use futures::future::join_all;
use memchr::memmem;
use prost::Message;

use crate::fixtures::load::Load;
use crate::fixtures::operator::push;
use crate::harness::{Act, Cluster, File, Node, Ran, Setup, Target, program_at, run, until};

const PAGE: &str = include_str!("../../../../docs/operating/security.md");
const ADDRESS: &str = "ann@example.com";
const SHORT_LOG: &str = "keep_log_bytes = \"0 B\"\nsnapshot_log_bytes = \"1 MiB\"\n";
const CHECK: &str = "rm -f check.backup && balsa backup check.backup >/dev/null && \
                     grep -cF ann@example.com check.backup";

/// A module that logs its request.
fn diary() -> Vec<u8> {
    let text = r#"(module
      (import "balsa_v1" "input_read" (func $read (param i32 i32 i32)))
      (import "balsa_v1" "log" (func $log (param i32 i32 i32)))
      (import "balsa_v1" "output" (func $output (param i32 i32)))
      (memory (export "memory") 1)
      (func (export "balsa_abi_1"))
      (func (export "balsa_call") (param i32) (param $len i32) (result i32)
        (call $read (i32.const 0) (i32.const 0) (local.get $len))
        (call $log (i32.const 3) (i32.const 0) (local.get $len))
        (call $output (i32.const 0) (i32.const 0))
        (i32.const 0)))"#;
    let mut wasm = wat::parse_str(text).unwrap();
    ModuleSection::of_service("diary", "Diary", &[("Note", COMMAND)], false).append_to(&mut wasm);
    wasm
}

/// The totals, with another name for their feed.
fn with_new_feed(totals: &[u8]) -> Vec<u8> {
    let mut wasm = totals.to_vec();
    for at in memmem::find_iter(totals, "changes") {
        wasm[at..at + 7].copy_from_slice(b"updates");
    }
    wasm
}

/// Checks that the page has this text.
fn quoted(text: &str) -> &str {
    assert!(PAGE.contains(text), "the page lacks {text}");
    text
}

async fn shell(cluster: &Cluster, line: &str) -> Ran {
    let script = format!("balsa() {{ \"$0\" --timeout 50s \"$@\"; }}; {line}");
    let mut shell = program_at(Path::new("sh"));
    shell.args(["-c", &script, env!("CARGO_BIN_EXE_balsa")]);
    shell.env("BALSA_ENDPOINTS", cluster.endpoints()).current_dir(cluster.dir());
    run(shell).await
}

fn has_address(bytes: &[u8]) -> bool {
    memmem::find(bytes, ADDRESS.as_bytes()).is_some()
}

/// The files at or below `path` that have the address, as they are or decompressed.
async fn files_with_address(cluster: &Cluster, path: &str) -> Vec<String> {
    let plain = shell(cluster, &format!("{} {path}", quoted("grep -rlF ann@example.com"))).await;
    let compressed = shell(cluster, &format!("find {path} -name '*.zst'")).await;
    let compressed = compressed.out.lines().filter(|name| {
        has_address(&zstd::decode_all(fs::File::open(cluster.dir().join(name)).unwrap()).unwrap())
    });
    plain.out.lines().chain(compressed).map(Into::into).collect()
}

/// Takes bytes that follow their length, and `more`.
fn take<'a>(bytes: &mut &'a [u8], more: usize) -> &'a [u8] {
    let length = bytes.get_u32_le() as usize;
    bytes.split_off(..length + more).unwrap()
}

/// The parts of the state that have the address, by the formats in `docs/internals/formats.md`.
async fn parts_with_address(cluster: &Cluster) -> BTreeSet<&'static str> {
    shell(cluster, CHECK).await.ends(0);
    let backup = fs::read(cluster.dir().join("check.backup")).unwrap();
    let mut frames = backup.strip_prefix(b"balsa backup 1\n").unwrap();
    let _header = take(&mut frames, 4);
    let mut parts = BTreeSet::new();
    while !frames.is_empty() {
        let [b'R', rows @ .., _, _, _, _] = take(&mut frames, 5) else { continue };
        let mut rows = rows;
        while !rows.is_empty() {
            let key = take(&mut rows, 0);
            let value = take(&mut rows, 0);
            if has_address(key) || has_address(value) {
                parts.insert(match key[0] {
                    0x20..=0x23 => "reply",
                    0x31 => "effect",
                    _ if memmem::find(key, b"history.events").is_some() => "history",
                    _ if memmem::find(key, b"changes").is_some() => "feed",
                    _ => "row",
                });
            }
        }
    }
    parts
}

/// Adds to the person's total. One that becomes 0 is removed.
async fn add(cluster: &Cluster, amount: i64) {
    let total = format!(r#"{{"name": "{ADDRESS}", "amount": {amount}}}"#);
    shell(cluster, &format!("balsa call Totals/Add '{total}'")).await.ends(0);
}

/// Gives the address to all modules. Returns the key of an effect that fails.
async fn spread(cluster: &Cluster) -> String {
    shell(cluster, r#"balsa call KvStore/KeepHistory '{"changes": 2500}'"#).await.ends(0);
    shell(cluster, &format!("balsa put person {ADDRESS}")).await.ends(0);
    add(cluster, 1).await;
    let client = cluster.client();
    client.command("/diary.v1.Diary/Note", ADDRESS.to_owned().encode_to_vec()).await.unwrap();
    let letter = Effect { body: ADDRESS.into(), ..effect("mail", "") }.encode_to_vec();
    let sent = client.command(&courier::path("shop", "Send"), letter).await.unwrap();
    String::decode(sent.message).unwrap()
}

async fn logs_have_address(cluster: &Cluster) -> bool {
    shell(cluster, "balsa logs").await.ends(0).contains(ADDRESS)
}

async fn trim_logs(cluster: &mut Cluster) {
    assert!(!cluster.has_purged(1).await);
    for at in 0..cluster.nodes.len() {
        assert!(cluster.nodes[at].terminate().await.success());
        cluster.nodes[at].start();
        cluster.ready().await;
    }
    let fill = "head -c 600000 /dev/zero >filler\n\
                balsa put filler @filler && balsa put filler @filler && balsa delete filler";
    shell(cluster, quoted(fill)).await.ends(0);
    until("all logs are trimmed", async || cluster.has_purged(1).await.then_some(())).await;
}

/// The first checkpoint that ends may have begun earlier.
async fn await_checkpoint(node: &Node) {
    let count = async || node.metric(quoted("balsa_checkpoint_seconds_count")).await;
    let before = until("it counts its checkpoints", count).await;
    until("it has a new checkpoint", async || count().await.filter(|now| *now >= before + 2)).await;
}

async fn replace(cluster: &mut Cluster, at: usize) {
    let node = &mut cluster.nodes[at];
    let old = node.tells_own_status().await.id;
    assert!(node.terminate().await.success());
    node.lose_volume();
    fs::remove_file(cluster.dir().join(format!("balsa-{at}.log"))).unwrap();
    cluster.nodes[at].start();
    cluster.ready().await;
    until("the new node has taken the place of the old", async || {
        let list = shell(cluster, quoted("balsa member list")).await.out;
        (list.starts_with("3 voters") && !list.contains(&format!("{old:016x}"))).then_some(())
    })
    .await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn an_address_leaves_all_files_while_clients_go_on() {
        let mail = Target::start(|_| Act::answer(400, "{}")).await;
        let [old_archive, new_archive] = ["old", "new"].map(|place| {
            let target = format!("name = 'mail'\nmodules = ['shop']\nurl = '{}'", mail.url());
            format!("[[target]]\n{target}\n[archive]\nurl = '../../{place}'\n")
        });
        let totals = module_wasm("balsa-sdk-totals");
        let modules = [
            (embedded::NAME, embedded::KVSTORE.to_vec()),
            ("hostile", hostile_wasm()),
            ("balsa-sdk-totals", totals.clone()),
            ("shop", courier::wasm("shop", "0.1.0")),
            ("diary", diary()),
        ];
        let files =
            modules.each_ref().map(|(name, wasm)| File { name, wasm, allow_breaking: false });
        let setup = Setup { modules: Some(&files), security: &old_archive, ..Setup::default() };
        let mut cluster = Cluster::stopped(setup).await;
        for node in &mut cluster.nodes {
            node.environment.push(("BALSA_STORAGE__CHECKPOINT_INTERVAL_MS", "2000".into()));
        }
        cluster.start_all();
        cluster.ready().await;
        until("modules, target and archive are in force", async || {
            let status = cluster.status().await;
            let are_active = status.nodes.iter().all(|node| node.modules.len() == files.len());
            let has_archive = status.archive?.restorable_index > 0;
            (are_active && has_archive && !status.targets.is_empty()).then_some(())
        })
        .await;
        let load = Load::patient(&cluster, 1, 100);
        let letter = spread(&cluster).await;
        assert!(logs_have_address(&cluster).await);
        let is_archived = async || files_with_address(&cluster, "old").await.pop();
        until("the archive has the address", is_archived).await;

        // Step 1. Its restarts also write the state files.
        cluster.give_all(Setup { raft: Some(quoted(SHORT_LOG)), ..setup });
        trim_logs(&mut cluster).await;
        cluster.give_all(setup);
        let found = files_with_address(&cluster, ".").await.join("\n");
        for node in &cluster.nodes {
            for place in ["/log/", "/state/state.redb", ".log"] {
                assert!(found.contains(&format!("{}{place}", node.name)), "{place}: {found}");
            }
        }

        // Step 2.
        shell(&cluster, "balsa delete person").await.ends(0);
        add(&cluster, -1).await;
        assert_eq!(
            parts_with_address(&cluster).await,
            ["effect", "feed", "history", "reply"].into()
        );
        push(&cluster.nodes[0], &with_new_feed(&totals)).await;
        let history = shell(&cluster, quoted("balsa call KvStore/KeepHistory '{}'")).await.json();
        assert_eq!(history["more"], false);
        assert!(shell(&cluster, quoted("balsa effects list")).await.ends(0).contains(&letter));
        shell(&cluster, &quoted("balsa effects drop KEY").replace("KEY", &letter)).await.ends(0);
        shell(&cluster, quoted("balsa drop-responses --yes")).await.ends(0);
        let is_clear = async || (shell(&cluster, quoted(CHECK)).await.out == "0\n").then_some(());
        until("the state lacks the address", is_clear).await;

        // Step 3.
        cluster.give_all(Setup { security: &new_archive, ..setup });
        let verify = quoted("balsa backup verify NEW_URL --deep").replace("NEW_URL", "new");
        let restores = async || (shell(&cluster, &verify).await.code == 0).then_some(());
        until("the new archive restores", restores).await;
        fs::remove_dir_all(cluster.dir().join("old")).unwrap();

        // Steps 4 and 5.
        join_all(cluster.running().map(await_checkpoint)).await;
        for at in 0..cluster.nodes.len() {
            assert!(!files_with_address(&cluster, &format!("data/balsa-{at}")).await.is_empty());
            replace(&mut cluster, at).await;
            load.goes_on(3).await;
        }

        let tally = load.stop().await;
        assert_eq!(tally.refused + tally.unknown, 0);
        tally.assert_kept(&cluster, 100).await;
        assert!(!logs_have_address(&cluster).await);
        let stops = cluster.nodes.iter_mut().map(|node| node.terminate());
        assert!(join_all(stops).await.iter().all(|exit| exit.success()));
        assert_eq!(files_with_address(&cluster, ".").await, [""; 0]);
    }
}
