//! Recovery of the last node of a lost majority: nothing changes without confirmation.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use balsa_consensus::log_store::{LogStore, Options};
use balsa_consensus::meta::Meta;
use balsa_consensus::raft::codec::ToRaft;
use balsa_consensus::raft::codec::log_id;
use balsa_consensus::raft::types::{Entry, Member, Membership, TypeConfig};
use balsa_engine::storage::{Fence, Files};
use balsa_protocol::ids::NodeId;
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;

use super::*;

/// The data directory of `balsa-0`, one of two voters.
fn survivor() -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path();
    // With `--force`, because another cluster may run on this machine's default ports.
    let arguments =
        ["restore", "b", "--force", "--name", "balsa-0", "--data-dir", dir.to_str().unwrap()];
    Shell::new(&arguments).file("b", &dry_run::backup()).run().exits(Exit::Ok);
    let own = Meta::open(dir, "balsa-0").unwrap().node_id;
    let member = |name: &str| Member {
        name: name.into(),
        peer_addr: "127.0.0.1:1".into(),
        ..Member::default()
    };
    let nodes = BTreeMap::from([(own, member("balsa-0")), (NodeId(7), member("balsa-1"))]);
    let both = Membership::new(vec![nodes.keys().copied().collect()], nodes).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut log = LogStore::open(&dir.join("log"), Options::default()).unwrap();
        let last = log.get_log_state().await.unwrap().last_log_id.unwrap();
        let next = log_id(last.committed_leader_id().term, last.index + 1);
        let (sender, done) = TypeConfig::oneshot();
        let entry = Entry::new(next, EntryPayload::Membership(both));
        log.append([entry], IOFlushed::signal(sender)).await.unwrap();
        done.await.unwrap().unwrap();
    });
    directory
}

fn recover(dir: &Path, more: &[&str]) -> Shell {
    let arguments =
        ["recover", "--force", "--name", "balsa-0", "--data-dir", dir.to_str().unwrap()];
    Shell::new(&[&arguments, more].concat())
}

/// Writes a vote for another node in that term.
fn vote(dir: &Path, term: u64) {
    let vote = balsa_protocol::raft::Vote { term, node: 7, committed: false }.raft();
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime
        .block_on(LogStore::open(&dir.join("log"), Options::default()).unwrap().save_vote(&vote))
        .unwrap();
}

fn identity(dir: &Path) -> String {
    fs::read_to_string(dir.join("node.meta")).unwrap()
}

#[test]
fn a_node_is_recovered_after_its_name_was_typed() {
    let directory = survivor();
    let (dir, before) = (directory.path(), identity(directory.path()));
    let ran = recover(dir, &[]).terminal().stdin(b"balsa-0\n").run().exits(Exit::Ok);
    assert!(ran.err.ends_with("To go on, type the node's name, balsa-0: "), "{}", ran.err);
    assert!(
        ran.text().starts_with("balsa-0 is the only voter of the new cluster "),
        "{}",
        ran.text()
    );
    assert_ne!(identity(dir), before);
    let ran = recover(dir, &[]).terminal().stdin(b"balsa-0\n").run().exits(Exit::Usage);
    assert!(ran.err.contains("is the only voter of its cluster already"), "{}", ran.err);
}

#[test]
fn the_new_cluster_goes_on_from_the_last_term_that_was_not_forged() {
    for (voted, last) in [(2, 2), (40, 40), (u64::MAX, 1)] {
        let directory = survivor();
        let dir = directory.path();
        vote(dir, voted);
        recover(dir, &["--yes"]).run().exits(Exit::Ok);
        let term = || {
            LogStore::open(&dir.join("log"), Options::default())
                .unwrap()
                .handle()
                .vote()
                .unwrap()
                .leader_id
                .term
        };
        assert_eq!(term(), last + 1);
        recover(dir, &["--yes"]).run().exits(Exit::Usage);
        // It also repairs the term of a cluster with one node.
        vote(dir, u64::MAX);
        recover(dir, &["--yes"]).run().exits(Exit::Ok);
        assert_eq!(term(), last + 2);
    }
}

#[test]
fn an_answer_that_is_not_the_name_of_the_node_changes_nothing() {
    let directory = survivor();
    let (dir, before) = (directory.path(), identity(directory.path()));
    for answer in ["balsa-1\n", "yes\n", "BALSA-0\n", "\n", ""] {
        let ran = recover(dir, &[]).terminal().stdin(answer.as_bytes()).run().exits(Exit::No);
        assert!(
            ran.err.ends_with("nothing was changed\n") && ran.out.is_empty(),
            "{answer:?}: {}",
            ran.err
        );
    }
    // Input from a pipe is no confirmation.
    let ran = recover(dir, &[]).stdin(b"balsa-0\n").run().exits(Exit::Usage);
    assert!(ran.err.contains("pass --yes to confirm"), "{}", ran.err);
    assert_eq!(identity(dir), before);
    recover(dir, &["--yes"]).run().exits(Exit::Ok);
    assert_ne!(identity(dir), before);
}

#[test]
fn the_losses_are_shown_before_the_question_in_every_output_format() {
    let directory = survivor();
    for more in [&[][..], &["-o", "json"]] {
        let ran = recover(directory.path(), more).terminal().stdin(b"no\n").run().exits(Exit::No);
        let (told, asked) =
            (ran.err.find("Given up: every entry after"), ran.err.find("To go on, type"));
        assert!(told.is_some() && told < asked, "{}", ran.err);
        // Survivors are compared by term first: a longer log may be of an earlier term.
        assert!(
            ran.err.contains(" of term 1; index ") && ran.err.contains("ends in the highest term"),
            "{}",
            ran.err
        );
    }
    let ran = recover(directory.path(), &["-o", "json", "--yes"]).run().exits(Exit::Ok);
    assert_eq!(ran.json()["cluster_id"].as_str().map(str::len), Some(32));
}

#[test]
fn a_node_without_a_usable_state_is_refused() {
    let directory = survivor();
    let (dir, before) = (directory.path(), identity(directory.path()));
    Fence::new(Arc::new(Files), dir).set("its state differs").unwrap();
    let ran = recover(dir, &["--yes"]).run().exits(Exit::Usage);
    assert!(ran.err.contains("its state differs"), "{}", ran.err);
    assert_eq!(identity(dir), before);

    // It was never a member: its log does not have it.
    let directory = survivor();
    let dir = directory.path();
    let mut meta = Meta::open(dir, "balsa-0").unwrap();
    meta.node_id = NodeId(8);
    meta.store().unwrap();
    drop(meta);
    let other = identity(dir);
    let ran = recover(dir, &["--yes"]).run().exits(Exit::Usage);
    assert!(ran.err.contains("0000000000000008"), "{}", ran.err);
    assert_eq!(identity(dir), other);
}

#[test]
fn a_restore_says_if_balsa_up_would_not_find_it() {
    let directory = tempfile::tempdir().unwrap();
    let [config, own] = ["balsa.toml", "balsa-0"].map(|name| directory.path().join(name));
    std::fs::write(&config, crate::common::local::FIRST_LINE).unwrap();
    let (config, own) = (config.to_str().unwrap(), own.to_str().unwrap());
    for more in [&[][..], &["--data-dir", own]] {
        let arguments = [&["restore", "b", "--force", "--name=balsa-0", "--config", config], more];
        let ran =
            Shell::new(&arguments.concat()).file("b", &dry_run::backup()).run().exits(Exit::Ok);
        assert_eq!(ran.err.contains(&format!("move it to {own}")), more.is_empty(), "{}", ran.err);
    }
}
