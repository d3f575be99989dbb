//! Sequences of commands, whose attempts come late, twice and in any order.

use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::kvstore::{PutRequest, PutResponse};
use balsa_protocol::raft::{LogId, Membership};
use prost::Message;

use super::super::{Place, SequenceKey, StateMachine};
use super::harness::{self, TERM, called_by, outcome};
use crate::command::{Outcome, Refusal, Reply, SEQUENCES_APPLY_VERSION};
use crate::storage::keys::Key;
use crate::testing::sim_disk::SimDisk;
use crate::testing::{install, on_a_wasm_thread};
use crate::wasm::embedded;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;

struct Store {
    machine: StateMachine,
    now_ms: u64,
}

/// An open sequence.
#[derive(Clone, Copy)]
struct Page {
    caller: &'static str,
    id: [u8; 16],
    opened: u64,
}

fn with_store(test: impl FnOnce(&mut Store) + Send + 'static) {
    on_a_wasm_thread(|| {
        let mut store = Store { machine: harness::open(&SimDisk::default()), now_ms: HOUR_MS - 1 };
        install("kvstore", embedded::KVSTORE, 0).for_each(|kind| drop(store.enter(kind)));
        test(&mut store);
    });
}

impl Store {
    fn enter(&mut self, kind: Kind) -> Reply {
        let index = self.machine.progress().index() + 1;
        let entry = harness::command_of_version(SEQUENCES_APPLY_VERSION, index, self.now_ms, kind);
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
        let (start, end) = (Key::Sequence { owner: [0; 16], id: [0; 16] }, Key::Outbox(""));
        let left = super::super::rows::load_all::<()>(
            &store.machine.reader().view().state,
            (start.encode(), end.encode()),
        );
        assert_eq!(left.unwrap().len(), 0);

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
        store
            .machine
            .begin_anew(LogId { term: TERM, index: 1_000 }, Membership::default())
            .unwrap();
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
        let first = store.open("token:ann", 0).unwrap();
        let opened = (1..1000).map_while(|id| store.open("token:ann", id).ok()).count();
        assert_eq!(opened + 1, 256);
        assert_eq!(store.open("token:ann", 1000).err(), Some(Outcome::Refused(Refusal::KeysFull)));
        assert_eq!(store.count(first, 0, 0), Ok(1));

        let stolen = Page { caller: "token:bob", ..first };
        assert_eq!(store.count(stolen, 0, 0), Err(Refusal::SequenceForgotten));
        let own = store.open("token:bob", 0).unwrap();
        assert_eq!(store.count(own, 0, 0), Ok(2));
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
        assert_eq!(store.send(page, 1, 1, large), Outcome::Refused(Refusal::KeyForgotten));
        assert_eq!(store.count(page, 2, 2), Ok(3));
    });
}
