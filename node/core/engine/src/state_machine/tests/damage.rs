//! A damaged state answers nothing, sends nothing, and is replaced by a snapshot.

use std::sync::{Arc, mpsc};

use super::super::{Options, Receiver, StateMachine};
use crate::storage::damage;
use crate::testing::harness::{self, apply, command, eventful_log, fingerprint, open, tape_call};
use crate::testing::sim_disk::SimDisk;
use crate::testing::{Tape, engine, install, on_a_wasm_thread};

/// A machine without a cache, whose module has a row `d` that is damaged.
fn damaged(disk: &SimDisk) -> (StateMachine, mpsc::Receiver<String>) {
    let (sender, reports) = mpsc::channel();
    let on_damage = Arc::new(move |text: &str| drop(sender.send(text.to_owned())));
    let options = Options { cache_bytes: 0, on_damage, ..harness::options(disk) };
    let mut machine = StateMachine::open(engine(), options).unwrap();
    // More than one page: redb keeps the root in memory.
    let wasm = Tape { padding: 10_000, ..Tape::default() }.wasm();
    let kinds = install("tape", &wasm, 0).chain([tape_call("Put", "d=round 3", "")]);
    let log: Vec<_> = (0..).zip(kinds).map(|(index, kind)| command(index, 0, kind)).collect();
    apply(&mut machine, &log).unwrap();
    harness::checkpoint(&mut machine).unwrap();
    disk.tamper("d/state/state.redb", |bytes| {
        let copies = bytes.windows(7).enumerate().filter(|(_, text)| *text == b"round 3");
        let copies: Vec<_> = copies.map(|(at, _)| at).collect();
        copies.into_iter().for_each(|at| bytes[at] ^= 8);
    });
    (machine, reports)
}

#[test]
fn damage_that_a_command_meets_is_a_host_fault() {
    on_a_wasm_thread(|| {
        for (method, text) in [("Put", "d=new"), ("Delete", "d")] {
            let (mut machine, reports) = damaged(&SimDisk::default());
            let entry = command(machine.progress().index() + 1, 0, tape_call(method, text, ""));
            let applied = machine.apply(&[entry], &mut |_, _| panic!("it has an outcome"));
            assert_eq!(applied.unwrap_err().0, reports.try_recv().unwrap());
        }
    });
}

#[test]
fn a_snapshot_of_a_damaged_state_fails() {
    on_a_wasm_thread(|| {
        let (machine, reports) = damaged(&SimDisk::default());
        let mut reader = machine.reader().snapshot().unwrap().reader();
        assert_eq!(reader.next_chunk().unwrap_err().0, reports.try_recv().unwrap());
        assert!(reader.next_chunk().is_err(), "and does not go on");
    });
}

#[test]
fn a_snapshot_replaces_a_state_that_cannot_be_opened() {
    on_a_wasm_thread(|| {
        let (disk, mut healthy) = (SimDisk::default(), open(&SimDisk::default()));
        apply(&mut healthy, &eventful_log()).unwrap();
        let (machine, reports) = damaged(&disk);
        assert!(machine.reader().view().state_hash().is_err());
        drop(machine);
        let text = reports.try_recv().unwrap();
        assert_eq!(harness::try_open(&disk).unwrap_err().0, text);
        assert_eq!(damage(&disk, "d".as_ref()).unwrap(), Some(text));

        let receiver = Receiver::replacing(engine(), &harness::options(&disk)).unwrap();
        let mut writer = receiver.begin().unwrap();
        let mut reader = healthy.reader().snapshot().unwrap().reader();
        while let Some(chunk) = reader.next_chunk().unwrap() {
            writer.write(&chunk).unwrap();
        }
        writer.finish().unwrap().replace_state().unwrap();
        assert_eq!(fingerprint(&open(&disk)), fingerprint(&healthy));
    });
}
