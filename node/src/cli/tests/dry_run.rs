//! Backups, and commands that use one: dry runs and checks.

use balsa_engine::command::APPLY_VERSION;
use balsa_engine::state_machine::{Options, StateMachine};
use balsa_engine::testing::{Tape, engine, install, on_a_wasm_thread};
use balsa_protocol::command as pb;
use balsa_protocol::command::command::Kind;
use balsa_protocol::raft::{Entry, entry::Payload};
use bytes::Bytes;
use prost::Message;

use super::*;

/// A cluster with `tape` 0.1.0, in which `a` and `b` are stored.
fn cluster() -> FakeCluster {
    let cluster = FakeCluster::of(1);
    let snapshot = on_a_wasm_thread(|| snapshot(&Tape::default()));
    cluster.change(|cluster| cluster.snapshot = snapshot);
    cluster
}

/// The stream of the state after a module was activated and used.
fn snapshot(tape: &Tape<'_>) -> Vec<Bytes> {
    let directory = tempfile::tempdir().unwrap();
    let mut machine = StateMachine::open(engine(), Options::new(directory.path())).unwrap();
    let put = |text: &str| {
        let request = [&[0x0a, text.len() as u8], text.as_bytes()].concat().into();
        let method = "/tape.v1.Tape/Put".into();
        Kind::Call(pb::Call { method, request, ..pb::Call::default() })
    };
    let wasm = tape.wasm();
    let kinds = install("tape", &wasm, 0).chain([put("a=1"), put("b=2")]);
    let entries: Vec<_> = (0..).zip(kinds).map(|(index, kind)| entry(index, kind)).collect();
    assert_eq!(machine.apply(&entries, &mut |_, _| ()).unwrap(), entries.len());
    let mut reader = machine.reader().snapshot().unwrap().reader();
    std::iter::from_fn(|| reader.next_chunk().unwrap()).collect()
}

pub(super) fn entry(index: u64, kind: Kind) -> Entry {
    let random = vec![index as u8; 32].into();
    let command = pb::Command {
        apply_version: APPLY_VERSION,
        time_ms: 1_000 + index,
        random,
        kind: Some(kind),
        clock_ms: 0,
        budget_bytes: 0,
    };
    Entry { term: 1, index, payload: Some(Payload::Command(command.encode_to_vec().into())) }
}

/// A backup of that cluster.
pub(super) fn backup() -> Vec<u8> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("b").display().to_string();
    Shell::on(&cluster(), &["backup", &path]).run().exits(Exit::Ok);
    std::fs::read(path).unwrap()
}

fn dry_run(backup: &[u8], tape: Tape<'_>, arguments: &[&str]) -> Ran {
    let arguments = [&["module", "dry-run", "t.wasm", "--backup", "b"], arguments].concat();
    Shell::new(&arguments).file("t.wasm", &tape.wasm()).file("b", backup).run()
}

fn next(migrate: &str) -> Tape<'_> {
    Tape { version: "0.2.0", migrate, ..Tape::default() }
}

/// Fuel, times and hashes differ from one machine or compiler to another.
fn without_figures(text: &str) -> String {
    let mut lines = Vec::new();
    for line in text.lines() {
        let measured = line.starts_with("  fuel")
            || line.starts_with("  time")
            || line.starts_with("backup of");
        let kept = if measured { line.split_whitespace().next().unwrap_or_default() } else { line };
        let is_hash = |word: &str| word.len() >= 12 && word.chars().all(|c| c.is_ascii_hexdigit());
        let words = kept
            .split(' ')
            .map(|word| if is_hash(word.trim_end_matches(',')) { "HASH" } else { word });
        lines.push(words.collect::<Vec<_>>().join(" "));
    }
    lines.join("\n")
}

#[test]
fn a_backup_is_verified_and_says_what_it_holds() {
    let cluster = cluster();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("b");
    std::fs::write(&path, "an older one").unwrap();
    let ran = Shell::on(&cluster, &["backup", &path.display().to_string()]).run().exits(Exit::Ok);
    assert!(ran.text().contains(": the state after index 3, "), "{}", ran.text());
    let file = std::fs::read(&path).unwrap();
    assert!(
        ran.text().ends_with(&format!("BLAKE3      {}\n", blake3::hash(&file).to_hex())),
        "{}",
        ran.text()
    );
    assert!(file.starts_with(b"balsa backup 1\n"));
    assert_eq!(
        std::fs::read_dir(directory.path()).unwrap().count(),
        1,
        "the draft has become the file"
    );
}

#[test]
fn a_backup_that_comes_damaged_or_cut_leaves_the_older_one() {
    let whole: Vec<u8> = on_a_wasm_thread(|| snapshot(&Tape::default())).concat();
    let mut flipped = whole.clone();
    flipped[whole.len() / 2] ^= 1;
    for stream in [flipped, whole[..whole.len() - 1].to_vec(), Vec::new()] {
        let cluster = FakeCluster::of(1);
        cluster.change(|cluster| cluster.snapshot = vec![stream.into()]);
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("b");
        std::fs::write(&path, "older").unwrap();
        let ran =
            Shell::on(&cluster, &["backup", &path.display().to_string()]).run().exits(Exit::Usage);
        assert!(ran.err.contains("the snapshot is damaged: "), "{}", ran.err);
        assert_eq!(std::fs::read(&path).unwrap(), b"older");
        assert_eq!(
            std::fs::read_dir(directory.path()).unwrap().count(),
            1,
            "nothing is left of the new one"
        );
    }
}

#[test]
fn a_migration_is_rehearsed_on_the_state_of_a_backup() {
    let backup = backup();
    let ran = dry_run(&backup, next("ok"), &[]).exits(Exit::Ok);
    insta::assert_snapshot!(without_figures(ran.text()), @"
    backup
    tape 0.2.0 HASH in place of 0.1.0 HASH
    migrate:
      writes  1 of 100000
      bytes   6 of 67108864
    fuel
      steps   1
    time
    rows changed: 1
      + m = 0.1.0
    OK
    ");
    let ran = dry_run(&backup, next("ok"), &["-o", "json"]).exits(Exit::Ok);
    let json = ran.json();
    assert_eq!((&json["from_version"], &json["ran"]["rows"]), (&"0.1.0".into(), &1.into()));
}

#[test]
fn the_steps_of_a_backfill_are_rehearsed_too() {
    let backup = backup();
    let tape = Tape { backfill: 3, ..next("") };
    let ran = dry_run(&backup, tape, &[]).exits(Exit::Ok);
    insta::assert_snapshot!(without_figures(ran.text()), @r"
    backup
    tape 0.2.0 HASH in place of 0.1.0 HASH
    migrate:
      writes  2 of 100000
      bytes   6 of 67108864
    fuel
      steps   4
    time
    rows changed: 2
      ~ b = \x03\x00\x00\x00 (was 2)
      + m = 0.1.0
    OK
    ");
    let json = dry_run(&backup, tape, &["-o", "json"]).exits(Exit::Ok).json();
    assert_eq!((&json["ran"]["steps"], &json["ran"]["rows"]), (&4.into(), &2.into()));
}

#[test]
fn a_migration_that_would_fail_says_why() {
    let backup = backup();
    for (migrate, why) in [
        ("refuse", "refused: no\n"),
        ("trap", "failed: the module stopped with a trap"),
        ("flood", "failed: the call wrote more than its limits allow (`migrate_writes` and "),
    ] {
        let ran = dry_run(&backup, next(migrate), &[]).exits(Exit::No);
        let why = format!("\nit would be refused: its init or migrate {why}");
        assert!(ran.text().contains(&why), "{migrate}: {}", ran.text());
        assert!(ran.text().ends_with("\nNOT OK\n"), "{}", ran.text());
    }
}

#[test]
fn what_clients_would_notice_is_an_objection_unless_it_is_allowed() {
    let backup = backup();
    let other = Tape { service: "Disc", ..next("ok") };
    let ran = dry_run(&backup, other, &[]).exits(Exit::No);
    assert!(
        ran.text().contains("it would be refused: tape 0.2.0 would break clients of 0.1.0:\n- "),
        "{}",
        ran.text()
    );
    assert!(ran.text().contains("tape.v1.Tape"), "{}", ran.text());
    dry_run(&backup, other, &["--allow-breaking"]).exits(Exit::Ok);
}

#[test]
fn nothing_runs_for_the_code_that_is_there_or_has_nothing_to_do() {
    let backup = backup();
    for tape in [Tape::default(), next("")] {
        let ran = dry_run(&backup, tape, &[]).exits(Exit::Ok);
        assert!(
            !ran.text().contains("migrate") && ran.text().ends_with("\nOK\n"),
            "{}",
            ran.text()
        );
    }
}

#[test]
fn a_module_that_no_node_takes_is_refused_before_the_backup_is_read() {
    let ran = Shell::new(&["module", "dry-run", "t.wasm", "--backup", "b"])
        .file("t.wasm", b"\0asm\x01\0\0\0")
        .run();
    let ran = ran.exits(Exit::No);
    assert!(ran.err.starts_with("error: t.wasm is refused: "), "{}", ran.err);
}

#[test]
fn a_file_that_is_no_backup_is_told_so() {
    let ran = dry_run(b"PK\x03\x04", next(""), &[]).exits(Exit::Usage);
    assert!(ran.err.contains("is not a backup of this version"), "{}", ran.err);
    let mut damaged = backup();
    damaged[20] ^= 1;
    let ran = dry_run(&damaged, next(""), &[]).exits(Exit::Usage);
    assert!(ran.err.ends_with("or its header is damaged\n"), "{}", ran.err);
    let mut cut = backup();
    cut.truncate(cut.len() - 10);
    let ran = dry_run(&cut, next(""), &[]).exits(Exit::Usage);
    assert!(ran.err.ends_with("the snapshot is damaged: it ends too early\n"), "{}", ran.err);
}

#[test]
fn a_check_compares_with_an_older_file() {
    let check = |new: Tape<'_>| {
        Shell::new(&["module", "check", "new.wasm", "--against", "old.wasm"])
            .file("new.wasm", &new.wasm())
            .file("old.wasm", &Tape::default().wasm())
            .run()
    };
    check(next("")).exits(Exit::Ok);
    let ran = check(Tape { service: "Disc", ..next("") }).exits(Exit::No);
    let why = "\nit would be refused: tape 0.2.0 would break clients of 0.1.0:\n- ";
    assert!(ran.text().contains(why) && ran.text().ends_with("\nNOT OK\n"), "{}", ran.text());
}

#[test]
fn a_check_reads_a_compressed_module() {
    // `zstd` of eight bytes: a frame with one raw block.
    let wasm = b"\0asm\x01\0\0\0";
    let frame = [&[0x28, 0xb5, 0x2f, 0xfd, 0x20, 8, 0x41, 0, 0][..], wasm].concat();
    let ran = Shell::new(&["module", "check", "m.wasm.zst"])
        .file("m.wasm.zst", &frame)
        .run()
        .exits(Exit::No);
    assert!(ran.err.contains("no custom section"), "it was expanded and read: {}", ran.err);
    let ran =
        Shell::new(&["module", "check", "m.zst"]).file("m.zst", &frame[..12]).run().exits(Exit::No);
    assert!(ran.err.contains("is not a complete zstd file"), "{}", ran.err);
}
