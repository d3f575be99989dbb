//! Making logs, and applying them.

use std::sync::Arc;

use balsa_protocol::command as pb;
use balsa_protocol::command::command::Kind;
use balsa_protocol::ids::Digest;
use balsa_protocol::limits::UPLOAD_EXPIRES_MS;
use balsa_protocol::raft::{Entry, Member, Membership, entry::Payload, membership};
use bytes::Bytes;
use prost::Message;

use crate::command::{Outcome, Reply};
use crate::state_machine::first_version;
use crate::state_machine::{Options, SnapshotError, StateMachine};
use crate::testing::sim_disk::SimDisk;
use crate::testing::{self, Text, install, tape, uploads};
use crate::wasm::HostFault;

/// Small, so that redb must write pages out before a checkpoint is whole.
pub const CACHE_BYTES: usize = 64 * 1024;
pub const TERM: u64 = 7;

/// A state machine on a simulated disk, which syncs in no time.
pub fn open(disk: &SimDisk) -> StateMachine {
    try_open(disk).unwrap()
}

pub fn try_open(disk: &SimDisk) -> Result<StateMachine, HostFault> {
    StateMachine::open(testing::engine(), options(disk))
}

pub fn options(disk: &SimDisk) -> Options {
    Options { disk: Arc::new(disk.clone()), cache_bytes: CACHE_BYTES, ..Options::new("d") }
}

pub fn command(index: u64, time_ms: u64, kind: Kind) -> Entry {
    command_of_version(1, index, time_ms, kind)
}

/// The same from a leader that uses at least this apply version.
pub fn command_of_version(version: u32, index: u64, time_ms: u64, kind: Kind) -> Entry {
    let random = [index as u8; 32].to_vec().into();
    let command = pb::Command {
        apply_version: first_version(&kind).max(version),
        time_ms,
        random,
        kind: Some(kind),
        clock_ms: 0,
        budget_bytes: 0,
    };
    entry(index, Some(Payload::Command(command.encode_to_vec().into())))
}

/// An entry with this payload.
pub fn entry(index: u64, payload: Option<Payload>) -> Entry {
    Entry { term: TERM, index, payload }
}

pub fn blank(index: u64) -> Entry {
    entry(index, None)
}

pub fn membership(index: u64, names: &[&str]) -> Entry {
    let members = names.iter().enumerate().map(|(at, name)| {
        let member = Member {
            name: (*name).into(),
            peer_addr: format!("{name}:6001"),
            client_addr: format!("{name}:6000"),
            pinned: false,
        };
        membership::Node { id: at as u64 + 1, member: Some(member) }
    });
    let nodes: Vec<_> = members.collect();
    let voters = nodes.iter().map(|node| node.id).collect();
    let configs = vec![membership::Config { voters }];
    entry(index, Some(Payload::Membership(Membership { configs, nodes })))
}

pub fn call(method: &str, request: Bytes, key: &str) -> Kind {
    let (method, key) = (method.into(), key.into());
    Kind::Call(pb::Call { method, request, key, ..pb::Call::default() })
}

/// The same call, made by `caller`.
pub fn called_by(caller: &str, kind: Kind) -> Kind {
    let Kind::Call(call) = kind else { panic!("it is a call") };
    Kind::Call(pb::Call { caller: caller.into(), ..call })
}

/// Sets a policy that allows `who` to call everything, as tellers. Without any, it has no rules.
pub fn allow(who: &[&str]) -> Kind {
    let rule = pb::Rule {
        who: who.iter().map(|who| (*who).to_owned()).collect(),
        call: vec!["*".into()],
        role: "teller".into(),
        ..pb::Rule::default()
    };
    let rules = Some(rule).filter(|_| !who.is_empty()).into_iter().collect();
    Kind::SetPolicy(pb::SetPolicy { policy: Some(pb::Policy { rules, ..pb::Policy::default() }) })
}

pub fn tape_call(method: &str, text: &str, key: &str) -> Kind {
    call(&format!("/tape.v1.Tape/{method}"), Text { text: text.into() }.encode_to_vec().into(), key)
}

/// Has the tape that serves `service` set its alarm.
pub fn set_alarm(service: &str, time_ms: u64) -> Kind {
    let request = [&b"\x0a\x0a@="[..], &time_ms.to_le_bytes()].concat();
    call(&format!("/tape.v1.{service}/Put"), request.into(), "")
}

/// What a leader logs when the alarm of `module` is due.
pub fn alarm(module: &str) -> Kind {
    Kind::Alarm(pb::Alarm { module: module.into(), bounded: false })
}

/// A UUIDv7 made at `millis`.
pub fn key_at(millis: u64, tail: u8) -> String {
    let random = [0, 0, 0, 0, 0, 0, 0, 0, 0, tail];
    uuid::Builder::from_unix_timestamp_millis(millis, &random).into_uuid().to_string()
}

pub fn apply(machine: &mut StateMachine, entries: &[Entry]) -> Result<Vec<Reply>, HostFault> {
    let mut replies = Vec::new();
    while replies.len() < entries.len() {
        let before = replies.len();
        let applied = machine.apply(&entries[before..], &mut |position, reply| {
            assert_eq!(before + position, replies.len(), "replies come in order");
            replies.push(reply);
        })?;
        assert_eq!(before + applied, replies.len());
    }
    Ok(replies)
}

pub fn outcome(reply: &Reply) -> Outcome {
    pb::Outcome::decode(reply.outcome.clone()).unwrap().try_into().unwrap()
}

/// A checkpoint of a machine whose log is durable.
pub fn checkpoint(machine: &mut StateMachine) -> Result<(), HostFault> {
    machine.checkpoint(&mut |_| Ok(()))
}

/// Everything two replicas must agree on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fingerprint {
    pub digest: Digest,
    pub state: [u8; 32],
    pub rows: u64,
}

pub fn fingerprint(machine: &StateMachine) -> Fingerprint {
    let view = machine.reader().view();
    let hash = view.state_hash().unwrap();
    Fingerprint { digest: view.progress().digest(), state: hash.hash, rows: hash.keys }
}

/// Sends the state of one to the other, through pieces of `piece` bytes.
pub fn transfer(
    from: &StateMachine,
    to: &mut StateMachine,
    piece: usize,
) -> Result<(), SnapshotError> {
    let mut writer = to.receiver().begin()?;
    let mut reader = from.reader().snapshot().unwrap().reader();
    while let Some(chunk) = reader.next_chunk().unwrap() {
        assert!(!chunk.is_empty() && chunk.len() <= crate::state_machine::CHUNK_BYTES_MAX);
        chunk.chunks(piece).try_for_each(|piece| writer.write(piece))?;
    }
    let received = writer.finish()?;
    Ok(to.install(received)?)
}

/// Of the four rounds of [`eventful_log`]; each takes 7 s of log time and begins with a key of its
/// own time.
fn calls_of(round: u64) -> [Kind; 14] {
    let minted = 1_001_500 + round * 7_000;
    let first = ['a', 'b', 'c', 'd'][round as usize];
    [
        tape_call("Put", &format!("{first}=round {round}"), &key_at(minted, 1)),
        tape_call("Put", "z=again", &key_at(minted, 1)),
        tape_call("Put", &format!("z={round}"), "an opaque key"),
        tape_call("Put", &format!("z={round}"), "an opaque key"),
        tape_call("Fail", "f=failed", &key_at(minted, 2)),
        tape_call("Trap", "t=trapped", &key_at(minted, 3)),
        tape_call("Spin", "s=spun", ""),
        tape_call("Big", "6", &key_at(minted + 2_000, 4)),
        tape_call("Put", "z=too late", &key_at(minted - 4_000, 5)),
        tape_call("Now", "", ""),
        tape_call("Delete", "z", ""),
        tape_call("Get", "a", ""),
        tape_call("Nothing", "a", ""),
        Kind::Tick(pb::Tick {}),
    ]
}

/// A log in which everything happens at least once: activations good and bad, answers, errors,
/// traps, retries, deletes, limits, policies, alarms, backfills, members, sessions of both kinds
/// remembered and forgotten.
pub fn eventful_log() -> Vec<Entry> {
    let mut log = vec![membership(0, &["balsa-0"]), blank(1)];
    let mut time = 999_500;
    // The index of the entry, which is a module's generation if it activates one.
    let mut add = |kind| {
        let index = log.len() as u64;
        time += 500;
        log.push(command(index, time, kind));
        index
    };
    let small_window = pb::Limits {
        idempotency_window_ms: 3_000,
        ..balsa_protocol::limits::Replicated::default().into()
    };
    let little_fuel = pb::Limits { command_fuel: 400_000, migrate_fuel: 4_000_000, ..small_window };
    let one = install("tape", &tape("Tape", "one"), 0).map(&mut add).last().unwrap();
    add(Kind::SetLimits(pb::SetLimits { limits: Some(little_fuel), ..<_>::default() }));
    for round in 0..4_u64 {
        for kind in calls_of(round) {
            add(kind);
        }
    }
    let two = install("tape", &tape("Tape", "two"), one).map(&mut add).last().unwrap();
    for (name, wasm, expected_generation) in [
        ("tape", tape("Tape", "three"), one),
        ("other", tape("Tape", "claims a service"), 0),
        ("bad", b"not wasm".to_vec(), 0),
    ] {
        for kind in install(name, &wasm, expected_generation) {
            add(kind);
        }
    }
    let other = install("other", &tape("Other", ""), 0).map(&mut add).last().unwrap();
    let bell = testing::Tape { service: "Bell", alarm: true, ..testing::Tape::default() }.wasm();
    let of_bell = |method: &str, text: &str| {
        let request = Text { text: text.into() }.encode_to_vec().into();
        call(&format!("/tape.v1.Bell/{method}"), request, "")
    };
    let generation = install("bell", &bell, 0).map(&mut add).last().unwrap();
    let ring = [set_alarm("Bell", 1), alarm("bell"), alarm("bell")];
    let ring_again = [of_bell("Put", "t=fail"), set_alarm("Bell", 2), alarm("bell"), alarm("bell")];
    for kind in ring.into_iter().chain(ring_again) {
        add(kind);
    }
    let converting =
        testing::Tape { service: "Bell", alarm: true, backfill: 2, ..testing::Tape::default() }
            .wasm();
    let steps = [alarm("bell"), of_bell("Put", "x=refused"), alarm("bell"), alarm("bell")];
    let upgrade = install("bell", &converting, generation);
    for kind in [of_bell("Delete", "t")].into_iter().chain(upgrade).chain(steps) {
        add(kind);
    }
    add(tape_call("Put", "e=end", ""));
    add(allow(&["cert:alice"]));
    add(called_by("cert:alice", tape_call("Put", "p=alice", "her key")));
    add(called_by("cert:bob", tape_call("Put", "p=bob", "")));
    add(allow(&[]));
    // A client calls between the parts of a large one.
    let wasm = testing::Tape {
        version: "0.2.0",
        migrate: "ok",
        padding: 1_200_000,
        ..testing::Tape::default()
    }
    .wasm();
    let mut entries = install("tape", &wasm, two);
    add(entries.next().unwrap());
    add(tape_call("Put", "y=between the parts", ""));
    let large = entries.map(&mut add).last().unwrap();
    for migrate in ["refuse", "trap", "spin", "flood"] {
        let bad = testing::Tape { version: "0.3.0", migrate, ..testing::Tape::default() }.wasm();
        for kind in install("tape", &bad, large) {
            add(kind);
        }
        add(tape_call("Get", "m", ""));
    }
    for part in uploads(&tape("Tape", "it is never activated")) {
        add(part);
    }
    let refuse = pb::Refuse {
        name: "tape".into(),
        expected_generation: large,
        decides: vec![7; 32].into(),
        ..pb::Refuse::default()
    };
    add(Kind::Refuse(refuse));
    add(Kind::Retry(pb::Retry { name: "tape".into() }));
    let stop = pb::Deactivate {
        name: "other".into(),
        expected_generation: other,
        source: pb::Source::Files.into(),
        ..pb::Deactivate::default()
    };
    add(Kind::Deactivate(stop));
    add(call("/tape.v1.Other/Put", Bytes::new(), ""));
    add(Kind::Drop(pb::Drop { name: "other".into(), proposed_by: "me".into() }));
    let next = log.len() as u64;
    // So late that the upload that is never activated has expired.
    log.push(command(next, time + UPLOAD_EXPIRES_MS, Kind::Tick(pb::Tick {})));
    let next = log.len() as u64;
    log.push(membership(next, &["balsa-0", "balsa-1", "balsa-2"]));
    log
}
