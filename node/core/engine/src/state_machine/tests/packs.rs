//! Idempotency keys in packs give the answers of keys in rows.

use std::sync::Arc;
use std::time::Duration;

use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::limits::Replicated;
use balsa_protocol::raft::Entry;
use proptest::collection::vec;
use proptest::prelude::*;

use super::super::Progress;
use super::super::sessions::{Attempt, KeyLookup, Sessions};
use crate::command::{Outcome, Refusal};
use crate::measure::Stopwatch;
use crate::state_machine::versions::Feature;
use crate::storage::{Database, Txn};
use crate::testing::harness::{self, apply, checkpoint, fingerprint, key_at, open, tape_call};
use crate::testing::sim_disk::SimDisk;
use crate::testing::{install, on_a_wasm_thread, tape};

const BASE_MS: u64 = 1_000_000;
const WINDOW_MS: u64 = 20_000;
const TICK: Kind = Kind::Tick(pb::Tick {});
const PACKED: Kind = Kind::UseVersion(pb::UseVersion { apply_version: Feature::Packs.since() });

/// Each entry has the milliseconds since the one before.
fn log(limits: Replicated, kinds: impl IntoIterator<Item = (u64, Kind)>) -> Vec<Entry> {
    let limits = Some(Replicated { idempotency_window_ms: WINDOW_MS, ..limits }.into());
    let (wasm, mut time_ms) = (tape("Tape", ""), BASE_MS);
    let set = Kind::SetLimits(pb::SetLimits { limits, ..Default::default() });
    let first = install("tape", &wasm, 0).chain([set]).map(|kind| (0, kind));
    let entries = (1..).zip(first.chain(kinds)).map(|(index, (pause, kind))| {
        time_ms += pause;
        harness::command(index, time_ms, kind)
    });
    entries.collect()
}

fn put(key: &str) -> (u64, Kind) {
    (0, tape_call("Put", "a=1", key))
}

/// Few keys, so that there are retries, and replies that fill a pack soon or are too large for one.
fn call() -> impl Strategy<Value = (u64, Kind)> {
    let key = || {
        let times = prop::sample::select(vec![0, 99, 100, 9_000, 30_000]);
        let timed = (times, 0..24_u8).prop_map(|(ms, tail)| key_at(BASE_MS + ms, tail));
        prop_oneof![9 => timed, 1 => "[a-d]"]
    };
    let pause = prop_oneof![30 => 0..2_u64, 2 => 0..100_u64, 1 => 0..7_000_u64];
    let requests = vec![("Put", "a=1"), ("Fail", "f=1"), ("Big", "1"), ("Big", "1"), ("Big", "6")];
    (pause, prop::sample::select(requests), key(), prop::option::weighted(0.2, key())).prop_map(
        |(pause, (method, text), key, after)| {
            let Kind::Call(call) = tape_call(method, text, &key) else { unreachable!() };
            let turn = after.map(|after| pb::Turn { after, stream: 0 });
            (pause, Kind::Call(pb::Call { turn, ..call }))
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn answers_and_states_depend_on_neither_upgrades_nor_batches_nor_restarts(
        calls in vec(call(), 300),
        upgraded in 0..100_usize,
        batches in vec((1..40_usize, 0..6), 1..20),
    ) {
        let [in_rows, in_packs] = [TICK, PACKED].map(|kind| {
            let mut kinds = calls.clone();
            kinds.insert(upgraded, (0, kind));
            log(Replicated::default(), kinds.into_iter().chain(vec![(WINDOW_MS, TICK); 3]))
        });
        on_a_wasm_thread(move || {
            let expected = apply(&mut open(&SimDisk::default()), &in_rows).unwrap();
            let (mut disk, mut steady) = (SimDisk::default(), open(&SimDisk::default()));
            let (mut machine, mut at) = (open(&disk), 0);
            for (size, event) in batches.iter().cycle() {
                let batch = at..in_packs.len().min(at + size);
                if batch.is_empty() {
                    break;
                }
                at = batch.end;
                let (entries, replies) = (&in_packs[batch.clone()], &expected[batch]);
                assert_eq!(apply(&mut machine, entries).unwrap(), replies);
                entries.chunks(1).for_each(|one| drop(apply(&mut steady, one).unwrap()));
                assert_eq!(fingerprint(&machine), fingerprint(&steady));
                if *event == 0 {
                    checkpoint(&mut machine).unwrap();
                    drop(machine);
                    machine = open(&disk);
                } else if *event == 1 {
                    disk = SimDisk::default();
                    machine = open(&disk);
                    harness::transfer(&steady, &mut machine, 1 << 16).unwrap();
                }
            }
            let Progress { session_rows, session_bytes, small_bytes, .. } = *machine.progress();
            assert_eq!([session_rows, session_bytes, small_bytes], [0; 3]);
            assert_eq!(machine.reader().view().oldest_session_ms().unwrap(), None);
        });
    }
}

/// The hashes must be the same in all later releases.
#[test]
fn many_keys_take_few_rows() {
    on_a_wasm_thread(|| {
        let puts = (0..=255).map(|tail| put(&key_at(BASE_MS + u64::from(tail / 2), tail)));
        let kinds = [(0, PACKED), put("opaque")].into_iter().chain(puts);
        let log = log(Replicated::default(), kinds.chain([(WINDOW_MS + 100, TICK)]));
        let mut machine = open(&SimDisk::default());
        let states = [&log[..5], &log[5..261], &log[261..]].map(|entries| {
            apply(&mut machine, entries).unwrap();
            (fingerprint(&machine), machine.progress().session_rows)
        });
        assert_eq!(states[1].0.rows - states[0].0.rows, 5);
        assert_eq!([states[1].1, states[2].1], [257, 56]);
        assert_eq!(machine.reader().view().oldest_session_ms().unwrap(), Some(BASE_MS + 100));
        assert_eq!(balsa_protocol::ids::hex(&states[2].0.state[..8]), "1555aa9c8d2e4e7a");
    });
}

#[test]
fn packs_that_expire_next_are_read_ahead_and_start_no_scouts() {
    on_a_wasm_thread(|| {
        // Each reply fills a pack.
        let calls = (0..300).map(|at| (0, tape_call("Big", "3", &key_at(BASE_MS + 4 * at, 0))));
        let kinds = [(0, PACKED)].into_iter().chain(calls).chain([(WINDOW_MS + 100, TICK)]);
        let log = log(Replicated::default(), kinds);
        let (calls, tick) = log.split_at(log.len() - 1);
        let disk = SimDisk::default();
        let mut machine = open(&disk);
        apply(&mut machine, calls).unwrap();
        checkpoint(&mut machine).unwrap();

        disk.drop_cache();
        apply(&mut machine, tick).unwrap();
        assert_eq!(machine.progress().session_rows, 275);
        let watch = Stopwatch::start();
        // The state's own cache may have the others.
        while disk.misses().pages < 250 {
            assert!(watch.stop().elapsed() < Duration::from_secs(120), "{:?}", disk.misses());
            std::thread::park_timeout(Duration::from_millis(1));
        }
        machine.shared.scouts.commands.note_waits();
        assert!(!machine.shared.scouts.commands.is_useful());
    });
}

#[test]
fn a_set_limit_counts_keys_and_small_replies_leave_room_for_large_ones() {
    on_a_wasm_thread(|| {
        let limits =
            Replicated { idempotency_keys: 201, idempotency_bytes: 14_000, ..Default::default() };
        let keys = (0..100).flat_map(|tail| [key_at(BASE_MS, tail), format!("key {tail}")]);
        let large = (0, tape_call("Big", "6", "large"));
        let last = [large.clone(), large, put(&key_at(BASE_MS, 200))];
        let kinds = [(0, PACKED)].into_iter().chain(keys.map(|key| put(&key))).chain(last);
        let replies = apply(&mut open(&SimDisk::default()), &log(limits, kinds)).unwrap();
        let [.., retried, refused] = &replies[..] else { unreachable!() };
        assert!(retried.replayed);
        assert_eq!(harness::outcome(refused), Outcome::Refused(Refusal::KeysFull));
    });
}

#[test]
fn a_key_whose_reply_is_not_kept_takes_no_room_of_large_replies() {
    let database = Database::open(Arc::new(SimDisk::default()), "d".as_ref(), 0).unwrap();
    let (txn, mut sessions) = (&mut Txn::new(database.view().unwrap()), Sessions::default());
    let progress = &mut Progress { agreed_version: Feature::Packs.since(), ..<_>::default() };
    let limits = &Replicated { idempotency_bytes: 1, ..<_>::default() };
    for key in ["opaque", &key_at(1, 0)] {
        let (module, method, caller) = ("m", "/s/M", "".into());
        let attempt = &Attempt {
            module,
            method,
            key,
            caller,
            request: b"",
            canonical_hash: b"",
            after: None,
        };
        let Ok(KeyLookup::New(slot)) = sessions.check(txn, progress, limits, attempt) else {
            panic!()
        };
        let large = (&Outcome::Ok(vec![0; 5000].into())).into();
        assert!(sessions.remember(txn, progress, limits, slot, 7, large).unwrap());
        txn.merge(|_, _| ());
        assert!(matches!(sessions.check(txn, progress, limits, attempt), Ok(KeyLookup::Again(7))));
        assert_eq!(progress.small_bytes, progress.session_bytes);
    }
}

#[test]
fn the_default_limit_is_one_of_bytes() {
    let max = |agreed_version, has_fixed_keys, each: u64| {
        let (session_rows, small_bytes) = (1000, 1000 * each);
        let progress = Progress {
            agreed_version,
            has_fixed_keys,
            session_rows,
            small_bytes,
            ..<_>::default()
        };
        progress.keys_max(&Replicated::default())
    };
    assert_eq!(
        [0, 64, 256, 4096].map(|each| max(5, false, each)),
        [10_000_000, 10_000_000, 1 << 22, 1_000_000]
    );
    assert_eq!([max(4, false, 64), max(5, true, 64)], [1_000_000; 2]);
}
