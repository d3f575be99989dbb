//! An entry that ends every node, and the same log with that entry skipped.

use balsa_protocol::command as pb;
use balsa_protocol::command::command::Kind;
use balsa_protocol::raft::{Entry, entry::Payload};
use prost::Message;

use crate::command::{Outcome, TrapClass};
use crate::testing::harness::{apply, command, fingerprint, open, outcome, tape_call};
use crate::testing::sim_disk::SimDisk;
use crate::testing::{install, on_a_wasm_thread, tape};

fn put(index: u64, text: &str, key: &str) -> Entry {
    command(index, 1_000 + index, tape_call("Put", text, key))
}

fn bytes(entry: &Entry) -> bytes::Bytes {
    let Some(Payload::Command(command)) = &entry.payload else { panic!("it is a command") };
    command.clone()
}

#[test]
fn a_skipped_call_writes_nothing_and_a_retry_gets_the_same_trap() {
    on_a_wasm_thread(|| {
        let wasm = tape("Tape", "");
        let installed = (0..).zip(install("tape", &wasm, 0));
        let installed: Vec<_> =
            installed.map(|(index, kind)| command(index, 1_000 + index, kind)).collect();
        let log = |rest: &[Entry]| [&installed[..], rest].concat();
        let mut poison = put(2, "a=poison", "k");
        // What only a newer balsa can apply ends this one.
        let newer =
            pb::Command { apply_version: 99, ..pb::Command::decode(bytes(&poison)).unwrap() };
        poison.payload = Some(Payload::Command(newer.encode_to_vec().into()));
        let mut machine = open(&SimDisk::default());
        let error = apply(&mut machine, &log(std::slice::from_ref(&poison))).unwrap_err();
        assert!(error.to_string().contains("entry 2 needs apply version 99"), "{error}");

        let skip = command(2, 0, Kind::Skip(pb::Skip { command: bytes(&poison) }));
        let log = log(&[skip, put(3, "a=poison", "k"), put(4, "b=1", "")]);
        let (mut one, mut other) = (open(&SimDisk::default()), open(&SimDisk::default()));
        let replies = apply(&mut one, &log).unwrap();
        let skipped = Outcome::Trap(TrapClass::Skipped);
        assert_eq!((outcome(&replies[2]), outcome(&replies[3])), (skipped.clone(), skipped));
        assert!(replies[3].replayed && replies[3].index == 2);
        assert!(matches!(outcome(&replies[4]), Outcome::Ok(_)));
        log.chunks(1).for_each(|entry| drop(apply(&mut other, entry).unwrap()));
        assert_eq!(fingerprint(&one), fingerprint(&other));
    });
}

#[test]
fn a_skipped_command_that_cannot_be_read_does_nothing() {
    let mut machine = open(&SimDisk::default());
    let skip = |index, bytes: &'static [u8]| {
        command(index, 0, Kind::Skip(pb::Skip { command: bytes.into() }))
    };
    let replies = apply(&mut machine, &[skip(1, b"\xff\xff"), skip(2, b"")]).unwrap();
    replies.iter().for_each(|reply| assert_eq!(outcome(reply), Outcome::Trap(TrapClass::Skipped)));
}
