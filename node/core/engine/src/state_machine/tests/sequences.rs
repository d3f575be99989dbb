//! Sequences of commands, whose attempts come late, twice and in any order.

use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::kvstore::{PutRequest, PutResponse};
use balsa_protocol::raft::{LogId, Membership};
use prost::Message;

use super::super::{Place, SequenceKey, StateMachine};
use crate::command::{Outcome, Refusal, Reply};
use crate::policy::Caller;
use crate::state_machine::versions::Feature;
use crate::storage::keys::Key;
use crate::testing::harness::{self, TERM, called_by, outcome};
use crate::testing::sim_disk::SimDisk;
use crate::testing::{install, on_a_wasm_thread};
use crate::wasm::embedded;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const NO_ROOM: Option<Outcome> = Some(Outcome::Refused(Refusal::KeysFull));

struct Store {
    machine: StateMachine,
    now_ms: u64,
    apply_version: u32,
}

/// An open sequence.
#[derive(Clone, Copy)]
struct Page {
    caller: &'static str,
    id: [u8; 16],
    opened: u64,
}

/// Runs a test before and after the cluster has begun to evict.
fn with_store(test: fn(&mut Store)) {
    with_store_of(Feature::Sequences.since(), test);
    with_store_of(Feature::Eviction.since(), test);
}

fn with_store_of(apply_version: u32, test: fn(&mut Store)) {
    on_a_wasm_thread(move || {
        let machine = harness::open(&SimDisk::default());
        let mut store = Store { machine, now_ms: HOUR_MS - 1, apply_version };
        install("kvstore", embedded::KVSTORE, 0).for_each(|kind| drop(store.enter(kind)));
        test(&mut store);
    });
}

impl Store {
    fn enter(&mut self, kind: Kind) -> Reply {
        let index = self.machine.progress().index() + 1;
        let entry = harness::command_of_version(self.apply_version, index, self.now_ms, kind);
        harness::apply(&mut self.machine, &[entry]).unwrap().remove(0)
    }

    fn call(&mut self, caller: &str, key: SequenceKey, put: PutRequest) -> Reply {
        let put = put.encode_to_vec().into();
        self.enter(called_by(
            caller,
            harness::call("/kvstore.v1.KvStore/Put", put, &key.to_string()),
        ))
    }

    fn open(&mut self, caller: &'static str, id: u128) -> Result<Page, Outcome> {
        let id = id.to_be_bytes();
        let reply = self.call(caller, SequenceKey { id, place: None }, put("never stored"));
        match outcome(&reply) {
            Outcome::Ok(_) => Ok(Page { caller, id, opened: reply.index }),
            other => Err(other),
        }
    }

    fn send(&mut self, page: Page, number: u64, first_open: u64, put: PutRequest) -> Outcome {
        let place = Some(Place { opened: page.opened, number, first_open });
        outcome(&self.call(page.caller, SequenceKey { id: page.id, place }, put))
    }

    /// Puts the one key of the tests, and returns the version in the reply.
    fn count(&mut self, page: Page, number: u64, first_open: u64) -> Result<u64, Refusal> {
        match self.send(page, number, first_open, put("count")) {
            Outcome::Ok(reply) => Ok(PutResponse::decode(reply).unwrap().version),
            Outcome::Refused(refusal) => Err(refusal),
            other => panic!("{other:?}"),
        }
    }

    /// Opens a sequence, and runs its first command.
    fn open_and_use(&mut self, caller: &'static str, id: u128) -> Page {
        let page = self.open(caller, id).unwrap();
        self.count(page, 0, 0).unwrap();
        page
    }

    /// Opens many sequences in one batch. Returns how many of the openings succeeded.
    fn flood(&mut self, caller: &str, ids: std::ops::Range<u128>) -> usize {
        let first = self.machine.progress().index() + 1;
        let opening = |(id, index): (u128, u64)| {
            let key = SequenceKey { id: id.to_be_bytes(), place: None }.to_string();
            let call = harness::call("/kvstore.v1.KvStore/Put", Default::default(), &key);
            let call = called_by(caller, call);
            harness::command_of_version(self.apply_version, index, self.now_ms, call)
        };
        let entries: Vec<_> = ids.zip(first..).map(opening).collect();
        let replies = harness::apply(&mut self.machine, &entries).unwrap();
        replies.iter().filter(|reply| matches!(outcome(reply), Outcome::Ok(_))).count()
    }

    fn has(&self, page: Page) -> bool {
        let caller = Caller { name: page.caller, claims: "", metadata: "" };
        self.machine.reader().view().has_sequence(caller, page.id).unwrap()
    }

    fn restore(&mut self) {
        let last = LogId { term: TERM, index: self.machine.progress().index() + 1_000 };
        self.machine.begin_anew(last, Membership::default()).unwrap();
    }

    /// The number of stored rows that belong to sequences.
    fn rows(&self) -> usize {
        let start = Key::Sequence { owner: [0; 16], id: [0; 16] }.encode();
        let range = (start, Key::Outbox("").encode());
        super::super::rows::load_all::<()>(&self.machine.reader().view().state, range)
            .unwrap()
            .len()
    }

    /// The cluster runs for this long.
    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / 30_000 {
            self.now_ms += 30_000;
            self.enter(Kind::Tick(pb::Tick::default()));
        }
    }
}

fn put(key: &'static str) -> PutRequest {
    PutRequest { key: key.into(), ..PutRequest::default() }
}

#[test]
fn commands_run_once_and_in_order_however_their_attempts_arrive() {
    with_store(|store| {
        let page = store.open("", 1).unwrap();
        let (mut first_open, mut attempts) = (0, Vec::new());
        let mut dice = blake3::Hasher::new().finalize_xof();
        let mut roll = |sides: usize| {
            let mut bytes = [0; 2];
            dice.fill(&mut bytes);
            usize::from(u16::from_le_bytes(bytes)) % sides
        };
        while first_open < 100 {
            attempts.push((first_open + roll(4) as u64, first_open));
            // One of the last attempts arrives, perhaps again.
            let (number, told) = attempts[attempts.len() - 1 - roll(attempts.len().min(8))];
            match store.count(page, number, told) {
                Ok(version) => {
                    assert_eq!(version, number + 1);
                    let is_heard = roll(2) == 0;
                    first_open += u64::from(is_heard && number == first_open);
                }
                Err(Refusal::OutOfTurn) => assert!(number > first_open),
                Err(refusal) => assert!(refusal == Refusal::KeyForgotten && number < first_open),
            }
        }
    });
}

#[test]
fn a_rejection_uses_its_number_and_a_refusal_does_not() {
    with_store(|store| {
        let page = store.open("token:ann", 1).unwrap();
        assert!(matches!(store.send(page, 0, 0, put("")), Outcome::Status(_)));
        assert_eq!(store.count(page, 1, 0), Ok(1));
        assert!(matches!(store.send(page, 0, 0, put("")), Outcome::Status(_)));
        assert_eq!(store.count(page, 0, 0), Err(Refusal::KeyReused));

        store.enter(harness::allow(&["token:bob"]));
        assert_eq!(store.count(page, 2, 2), Err(Refusal::NotAllowed));
        store.enter(harness::allow(&[]));
        assert_eq!(store.count(page, 3, 2), Err(Refusal::OutOfTurn));
        // The client gives the command up, so that a late attempt of it must not run.
        assert_eq!(store.count(page, 3, 3), Ok(2));
        assert_eq!(store.count(page, 2, 2), Err(Refusal::KeyForgotten));
    });
}

#[test]
fn a_reply_is_kept_for_a_day_and_then_nothing_is_left() {
    with_store(|store| {
        let page = store.open("token:ann", 1).unwrap();
        store.pass(2 * HOUR_MS);
        assert_eq!(store.count(page, 0, 0), Ok(1));
        store.pass(24 * HOUR_MS);
        assert_eq!(store.count(page, 0, 0), Ok(1));

        store.pass(HOUR_MS + 3 * MINUTE_MS);
        assert_eq!(store.count(page, 0, 0), Err(Refusal::SequenceForgotten));
        assert_eq!(store.machine.progress().sequences, 0);
        assert_eq!(store.rows(), 0);

        // A late attempt to open it does not let the command run again.
        let again = store.open("token:ann", 1).unwrap();
        assert_eq!(store.count(page, 0, 0), Err(Refusal::SequenceForgotten));
        assert_eq!(store.count(again, 0, 0), Ok(2));
    });
}

#[test]
fn a_restore_ends_all_sequences() {
    with_store(|store| {
        let page = store.open("", 1).unwrap();
        assert_eq!(store.count(page, 0, 0), Ok(1));
        assert_eq!(store.open("", 1).unwrap().opened, page.opened);
        store.restore();
        for number in [0, 1, 5] {
            assert_eq!(store.count(page, number, number), Err(Refusal::SequenceForgotten));
        }

        let again = store.open("", 1).unwrap();
        assert_eq!(store.count(page, 0, 0), Err(Refusal::SequenceForgotten));
        assert_eq!((store.count(again, 0, 0), store.machine.progress().sequences), (Ok(2), 1));
    });
}

#[test]
fn a_caller_neither_uses_up_nor_enters_the_sequences_of_another() {
    with_store(|store| {
        let first = store.open_and_use("token:ann", 0);
        for id in 1..256 {
            store.open_and_use("token:ann", id);
        }
        assert_eq!(store.open("token:ann", 1000).err(), NO_ROOM);
        assert_eq!(store.count(first, 0, 0), Ok(1));

        let stolen = Page { caller: "token:bob", ..first };
        assert_eq!(store.count(stolen, 0, 0), Err(Refusal::SequenceForgotten));
        let own = store.open("token:bob", 0).unwrap();
        assert_eq!(store.count(own, 0, 0), Ok(257));
    });
}

#[test]
fn a_large_reply_is_kept_for_the_window_and_never_runs_again() {
    with_store(|store| {
        let page = store.open("", 1).unwrap();
        let large = PutRequest { value: vec![7; 100_000].into(), prev_kv: true, ..put("count") };
        store.send(page, 0, 0, large.clone());
        let first = store.send(page, 1, 1, large.clone());
        assert!(matches!(&first, Outcome::Ok(reply) if reply.len() > 100_000));
        assert_eq!(store.send(page, 1, 1, large.clone()), first);

        store.pass(3 * MINUTE_MS);
        let expected = match store.apply_version < Feature::Eviction.since() {
            true => Refusal::KeyForgotten,
            false => Refusal::ResponseForgotten,
        };
        assert_eq!(store.send(page, 1, 1, large), Outcome::Refused(expected));
        assert_eq!(store.count(page, 2, 2), Ok(3));
    });
}

#[test]
fn a_caller_without_room_loses_its_unused_sequences_and_then_those_idle_for_an_hour() {
    with_store_of(Feature::Eviction.since(), |store| {
        let of_bob = store.open("token:bob", 0).unwrap();
        let pages: Vec<_> = (0..255).map(|id| store.open_and_use("token:ann", id)).collect();
        let unused = store.open("token:ann", 255).unwrap();
        store.open_and_use("token:ann", 256);
        assert_eq!(store.count(unused, 0, 0), Err(Refusal::SequenceForgotten));

        store.pass(59 * MINUTE_MS);
        assert_eq!(store.open("token:ann", 257).err(), NO_ROOM);
        assert_eq!(store.count(pages[0], 1, 1), Ok(257));

        store.pass(3 * MINUTE_MS);
        let unused = store.open("token:ann", 257).unwrap();
        assert!(store.has(pages[0]) && !store.has(pages[1]));
        store.pass(MINUTE_MS);
        store.open_and_use("token:ann", 258);
        assert!(!store.has(unused) && store.has(pages[2]) && store.has(of_bob));
        assert_eq!(store.machine.progress().sequences, 257);
    });
}

#[test]
fn a_command_of_an_evicted_sequence_never_runs_again() {
    with_store_of(Feature::Eviction.since(), |store| {
        let pages: Vec<_> = (0..256).map(|id| store.open_and_use("token:ann", id)).collect();
        store.pass(62 * MINUTE_MS);
        store.open("token:ann", 256).unwrap();
        assert_eq!(store.count(pages[0], 0, 0), Err(Refusal::SequenceForgotten));

        let again = store.open("token:ann", 0).unwrap();
        assert_eq!(store.count(pages[0], 0, 0), Err(Refusal::SequenceForgotten));
        assert_eq!(store.count(again, 0, 0), Ok(257));

        store.pass(26 * HOUR_MS);
        assert_eq!(store.rows(), 0);
    });
}

#[test]
fn a_flood_of_anonymous_openings_pushes_out_neither_active_nor_new_visitors() {
    with_store_of(Feature::Eviction.since(), |store| {
        let named = store.open("token:ann", 0).unwrap();
        let active = store.open_and_use("", 0);
        assert_eq!(store.flood("", 1..32_770), 32_767);

        store.pass(MINUTE_MS);
        let new = store.open("", 40_000).unwrap();
        assert_eq!(store.flood("", 50_000..83_000), 32_766);
        assert_eq!(store.count(new, 0, 0), Ok(2));
        assert_eq!(store.count(active, 1, 1), Ok(3));
        assert_eq!(store.count(named, 0, 0), Ok(4));
        assert_eq!(store.machine.reader().view().anonymous_sequences().unwrap(), 32_768);
    });
}

#[test]
fn a_cluster_without_room_evicts_the_oldest_unused_sequence_of_any_caller() {
    with_store_of(Feature::Eviction.since(), |store| {
        let active = store.open_and_use("token:ann", 0);
        let oldest = store.open("token:ann", 1).unwrap();
        store.now_ms += 1;
        let opened = (0..256).map(|user| store.flood(&format!("token:{user}"), 0..256));
        assert_eq!(opened.sum::<usize>(), 65_534);

        store.pass(MINUTE_MS);
        store.open("token:bob", 0).unwrap();
        assert!(store.has(active) && !store.has(oldest));
        assert_eq!(store.machine.progress().sequences, 65_536);
    });
}

#[test]
fn sequences_from_before_an_upgrade_are_evicted_only_after_it() {
    with_store_of(Feature::Sequences.since(), |store| {
        let restored = store.open_and_use("token:bob", 0);
        store.restore();
        let pages: Vec<_> = (0..255).map(|id| store.open_and_use("token:ann", id)).collect();
        let unused = store.open("token:ann", 255).unwrap();
        store.pass(MINUTE_MS);
        assert_eq!(store.open("token:ann", 256).err(), NO_ROOM);
        assert!(store.has(restored));

        store.apply_version = Feature::Eviction.since();
        store.open_and_use("token:ann", 256);
        assert!(!store.has(unused) && !store.has(restored));
        assert_eq!(store.open("token:ann", 257).err(), NO_ROOM);
        assert_eq!(store.count(pages[0], 0, 0), Ok(2));

        store.pass(30 * MINUTE_MS);
        store.count(pages[0], 1, 1).unwrap();
        store.pass(30 * MINUTE_MS);
        store.open_and_use("token:ann", 257);
        assert!(store.has(pages[0]) && !store.has(pages[1]));
        store.pass(26 * HOUR_MS);
        assert_eq!(store.rows(), 0);
    });
}

#[test]
fn a_restore_frees_the_room_of_all_sequences() {
    with_store_of(Feature::Eviction.since(), |store| {
        for id in 0..256 {
            store.open_and_use("token:ann", id);
        }
        store.restore();
        assert_eq!((store.rows(), store.machine.progress().sequences), (0, 0));
        store.open_and_use("token:ann", 256);
    });
}
