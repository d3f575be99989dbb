//! Scouts overlap reads from the disk, and change nothing else.

use std::sync::Arc;

use balsa_protocol::command::command::Kind;
use balsa_protocol::kvstore::{GetRequest, PutRequest};
use balsa_protocol::raft::Entry;
use prost::Message;

use super::super::{Options, StateMachine};
use crate::command::APPLY_VERSION;
use crate::guest_log::GuestLog;
use crate::testing::harness::{
    self, apply, call, checkpoint, command_of_version, fingerprint, open,
};
use crate::testing::sim_disk::SimDisk;
use crate::testing::{install, module_wasm, on_a_wasm_thread, relay};
use crate::wasm::Engine;

const KEYS: usize = 900;

fn log(first: usize, kinds: impl Iterator<Item = Kind>) -> Vec<Entry> {
    let entry = |(index, kind)| command_of_version(APPLY_VERSION, index, 1000 + index, kind);
    (first as u64..).zip(kinds).map(entry).collect()
}

/// The keys of similar numbers are far apart.
fn key(number: usize) -> String {
    format!("key {:04}", number * 311 % KEYS)
}

fn put(number: usize) -> Kind {
    let value = vec![1; 2500].into();
    let put = PutRequest { key: key(number).into(), value, ..PutRequest::default() };
    call("/kvstore.v1.KvStore/Put", put.encode_to_vec().into(), "")
}

fn store(disk: &SimDisk) -> StateMachine {
    let mut machine = open(disk);
    let wasm = module_wasm("kvstore-wasm");
    apply(&mut machine, &log(1, install("kv", &wasm, 0).chain((0..KEYS).map(put)))).unwrap();
    checkpoint(&mut machine).unwrap();
    machine
}

#[test]
fn commands_overlap_their_reads_and_reach_the_same_state() {
    on_a_wasm_thread(|| {
        let disk = SimDisk::default();
        let mut cold = store(&disk);
        let mut warm = store(&SimDisk::default());
        let puts = log(cold.progress().index() as usize + 1, (0..KEYS).map(put));
        disk.drop_cache();
        let replies = apply(&mut cold, &puts).unwrap();
        assert!(disk.misses().overlap >= 4, "{:?}", disk.misses());
        // A batch of one entry has no scouts.
        for (put, reply) in puts.chunks(1).zip(replies) {
            assert_eq!(apply(&mut warm, put).unwrap()[0].outcome, reply.outcome);
        }
        assert_eq!(fingerprint(&cold), fingerprint(&warm));
    });
}

#[test]
fn reads_from_the_disk_bring_the_next_checkpoint_forward() {
    on_a_wasm_thread(|| {
        let disk = SimDisk::default();
        let mut machine = store(&disk);
        machine.checkpoints.cold_bytes_max = 1 << 20;
        let puts = log(machine.progress().index() as usize + 1, (0..KEYS).map(put));
        disk.drop_cache();
        let is_due = puts.chunks(1).any(|put| {
            machine.apply(put, &mut |_, _| ()).unwrap();
            machine.is_checkpoint_due()
        });
        assert!(is_due);
        assert!(machine.dirty_bytes() < machine.checkpoints.bytes_max as u64 / 2);
        checkpoint(&mut machine).unwrap();
        assert!(!machine.is_checkpoint_due());
    });
}

#[test]
fn reads_from_the_disk_do_not_stop_commands_until_a_late_checkpoint_ends() {
    on_a_wasm_thread(|| {
        let disk = SimDisk::default();
        let mut machine = store(&disk);
        machine.checkpoints.cold_bytes_max = 1 << 18;
        let puts = log(machine.progress().index() as usize + 1, (0..KEYS).map(put));
        let (first, rest) = puts.split_at(1);
        machine.apply(first, &mut |_, _| ()).unwrap();
        let late = machine.begin_checkpoint().unwrap().unwrap();
        disk.drop_cache();
        assert_eq!(machine.apply(rest, &mut |_, _| ()).unwrap(), rest.len());
        assert!(machine.begin_checkpoint().unwrap().is_none());
        late.write(|_| Ok(()));
        machine.end_checkpoint(false).unwrap();
        assert!(machine.is_checkpoint_due());
    });
}

#[test]
fn a_query_after_its_scout_does_not_wait() {
    let disk = SimDisk::default();
    let reader = store(&disk).reader();
    let get = |number| GetRequest { key: key(number).into() }.encode_to_vec().into();
    let method = "/kvstore.v1.KvStore/Get";
    disk.drop_cache();
    on_a_wasm_thread(|| {
        for number in 10..30 {
            reader.view().query(method, "", get(number), None).unwrap();
        }
        reader.note_query_waits();
    });
    assert!(reader.do_queries_wait());
    let before = disk.misses().pages;
    reader.scout_query(method, "".into(), get(2)).run_here().unwrap();
    let scouted = disk.misses().pages;
    reader.view().query(method, "", get(2), None).unwrap();
    assert!(scouted > before);
    assert_eq!(disk.misses().pages, scouted);
}

#[test]
fn a_scout_and_its_callees_leave_no_trace() {
    let guest_log = Arc::new(GuestLog::default());
    let options = Options { guest_log: guest_log.clone(), ..harness::options(&SimDisk::default()) };
    // Its meters count no other test.
    let mut machine = StateMachine::open(Engine::new(1).unwrap(), options).unwrap();
    let modules = [("a", "A"), ("b", "B")].map(|(name, it)| (name, relay::wasm(name, it, "")));
    let mut kinds: Vec<_> =
        modules.iter().flat_map(|(name, wasm)| install(name, wasm, 0)).collect();
    for kind in &mut kinds {
        if let Kind::Activate(activate) = kind {
            activate.apply_version = APPLY_VERSION;
        }
    }
    apply(&mut machine, &log(1, kinds.into_iter())).unwrap();
    let scripts = ["AC+k1(BC+k2@1)", "AC(BC#)", "AC(BC~)", "AC(BCg)", "AC(BCKKKKKKKK)"];
    let calls = scripts.map(relay::request).map(|(path, request)| call(&path, request, ""));
    let entries = log(machine.progress().index() as usize + 1, calls.into_iter());
    let reader = machine.reader();
    let traces = || {
        let registry = reader.registry();
        let runs = registry.modules().map(|it| it.meter(&it.methods()[0]).fuel.count());
        (runs.sum::<u64>(), guest_log.runs.take().len())
    };
    guest_log.runs.keep(true);
    let before = fingerprint(&machine);
    entries.iter().for_each(|entry| reader.scout_of(entry).run_here().unwrap());
    assert_eq!(traces(), (0, 0));
    assert_eq!(fingerprint(&machine), before);
    apply(&mut machine, &entries).unwrap();
    assert_eq!(traces(), (10, 10));
}
