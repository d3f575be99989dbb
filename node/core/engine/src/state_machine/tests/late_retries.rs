//! Apply version 14: retries of opaque keys after the window, and the room for their fingerprints.

use std::ops::ControlFlow;

use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::limits::{IDEMPOTENCY_KEEP_MS, Replicated};

use crate::command::{Outcome, Refusal};
use crate::state_machine::OpaqueKeys;
use crate::testing::harness::{apply, called_by, command, open};
use crate::testing::on_a_wasm_thread;
use crate::testing::shop::{SHOP, Shop, request, to_mail, with_shop};
use crate::testing::sim_disk::SimDisk;

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
const UPGRADE: Kind = Kind::UseVersion(pb::UseVersion { apply_version: 14 });
const SUCCEEDED: Outcome = Outcome::Refused(Refusal::ResponseForgotten);
const FULL: Outcome = Outcome::Refused(Refusal::OpaqueKeysFull);
/// For about 500 keys.
const SMALL_ROOM: u64 = 29_000;

fn pay(key: &str) -> Kind {
    request(SHOP, "Send", to_mail(""), key)
}

fn is_ok(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Ok(_))
}

impl Shop {
    fn upgrade_with(&mut self, idempotency_keep_ms: u64, opaque_keys_bytes: u64) {
        self.enter(UPGRADE);
        let limits = Replicated { idempotency_keep_ms, opaque_keys_bytes, ..Replicated::default() };
        self.enter(Kind::SetLimits(pb::SetLimits {
            limits: Some(limits.into()),
            ..<_>::default()
        }));
    }

    /// Lets so much time pass, and then the hour for which a leap is doubted.
    fn wait(&mut self, ms: u64) {
        for ms in [ms].into_iter().chain([30_000; 120]) {
            self.now_ms += ms;
            self.enter(Kind::Tick(pb::Tick {}));
        }
    }

    fn room(&self) -> OpaqueKeys {
        let view = self.view();
        view.progress().opaque_keys(view.limits()).unwrap()
    }

    /// Pays with new keys until one is rejected, or `max` have run. Returns how many have run.
    fn fill(&mut self, caller: &str, prefix: &str, max: usize) -> usize {
        let mut runs = |at: &usize| {
            let outcome = self.enter(called_by(caller, pay(&format!("{prefix}-{at}"))));
            assert!(is_ok(&outcome) || outcome == FULL, "{outcome:?}");
            is_ok(&outcome)
        };
        (0..max).take_while(&mut runs).count()
    }
}

#[test]
fn a_retry_gets_the_response_within_the_window_and_later_learns_of_its_success() {
    with_shop(|shop| {
        shop.enter(UPGRADE);
        for key in ["order-17", "0192f0c1-7a8b-4cde-af00-112233445566"] {
            let first = shop.enter(pay(key));
            shop.now_ms += 20_000;
            assert!(is_ok(&first) && shop.enter(pay(key)) == first);

            for ms in [150_000, 5 * HOUR_MS, 200 * DAY_MS] {
                shop.wait(ms);
                assert_eq!(shop.enter(pay(key)), SUCCEEDED);
                let other = request(SHOP, "Send", to_mail("store"), key);
                assert_eq!(shop.enter(other), Outcome::Refused(Refusal::KeyReused));
            }
        }
        assert_eq!(shop.counts(), [2, 0, 0, 0]);
    });
}

#[test]
fn neither_the_response_nor_the_key_nor_the_caller_outlives_the_window() {
    with_shop(|shop| {
        shop.upgrade_with(DAY_MS, SMALL_ROOM);
        let first = shop.enter(called_by("user:ann", pay("ann@example.com")));
        let waiting = shop.rows(pb::EffectState::Waiting);
        shop.answer(&waiting, Some(200));
        shop.wait(150_000);

        let Outcome::Ok(response) = first else { panic!("{first:?}") };
        let has = |row: &[u8], text: &[u8]| row.windows(text.len()).any(|part| part == text);
        let scanned = shop.view().state().each(&[], None, |key, value| {
            for text in [&response[..], b"ann@example.com", b"user:ann"] {
                assert!(!has(key, text) && !has(value, text), "{key:?}");
            }
            ControlFlow::Continue(())
        });
        scanned.unwrap();
        assert_eq!(shop.enter(called_by("user:ann", pay("ann@example.com"))), SUCCEEDED);
    });
}

#[test]
fn a_key_whose_command_has_failed_runs_again_after_the_window() {
    with_shop(|shop| {
        shop.enter(UPGRADE);
        let fails = request(SHOP, "SendAndFail", to_mail(""), "order-17");
        let runs = |shop: &mut Shop| {
            assert!(matches!(shop.enter(fails.clone()), Outcome::Status(_)));
            !shop.reply().replayed
        };
        assert_eq!([runs(shop), runs(shop)], [true, false]);

        shop.wait(150_000);
        assert!(runs(shop));
        assert_eq!(shop.room().bytes, 0);
    });
}

#[test]
fn each_caller_can_use_a_key_once_but_not_within_the_window_of_another() {
    with_shop(|shop| {
        shop.enter(UPGRADE);
        let callers = ["user:ann", "user:bob", ""];
        for (at, caller) in callers.into_iter().enumerate() {
            assert!(is_ok(&shop.enter(called_by(caller, pay("order-17")))));
            let next = called_by(callers[(at + 1) % 3], pay("order-17"));
            assert_eq!(shop.enter(next), Outcome::Refused(Refusal::KeyReused));
            shop.wait(150_000);
        }

        for caller in callers {
            assert_eq!(shop.enter(called_by(caller, pay("order-17"))), SUCCEEDED);
        }
        assert_eq!(shop.counts(), [3, 0, 0, 0]);
    });
}

#[test]
fn a_late_stream_is_not_told_that_it_has_succeeded() {
    with_shop(|shop| {
        shop.enter(UPGRADE);
        let in_turn = |key: &str, after: &str| {
            let Kind::Call(call) = pay(key) else { unreachable!() };
            Kind::Call(pb::Call { turn: Some(pb::Turn { after: after.into(), stream: 0 }), ..call })
        };
        assert!(is_ok(&shop.enter(in_turn("load/0", ""))));
        assert!(is_ok(&shop.enter(in_turn("load/1", "load/0"))));

        shop.wait(150_000);
        assert_eq!(shop.enter(in_turn("load/0", "")), Outcome::Refused(Refusal::KeyForgotten));
        assert_eq!(shop.enter(in_turn("load/2", "load/1")), Outcome::Refused(Refusal::OutOfTurn));
    });
}

#[test]
fn a_full_room_rejects_the_caller_that_uses_most_and_forgets_nothing_before_the_minimum() {
    with_shop(|shop| {
        shop.upgrade_with(DAY_MS, SMALL_ROOM);
        assert_eq!(shop.fill("user:ann", "early", 20), 20);
        let stored = shop.fill("user:hog", "first", 1000);
        assert!((400..460).contains(&stored), "{stored}");
        assert_eq!(shop.room().full_in_ms, Some(0));

        shop.wait(20 * HOUR_MS);
        assert_eq!(shop.fill("user:hog", "second", 1), 0);
        assert_eq!([shop.fill("user:ann", "late", 20), shop.fill("user:new", "new", 5)], [20, 5]);
        let timed = uuid::Builder::from_unix_timestamp_millis(shop.now_ms, &[7; 10]).into_uuid();
        assert!(is_ok(&shop.enter(called_by("user:hog", pay(&timed.to_string())))));
        for at in 0..stored {
            assert_eq!(shop.enter(called_by("user:hog", pay(&format!("first-{at}")))), SUCCEEDED);
        }

        shop.wait(4 * HOUR_MS);
        assert_eq!(shop.fill("user:hog", "third", 400), 400);
        assert!(shop.room().bytes <= SMALL_ROOM, "{:?}", shop.room());
        assert_eq!(shop.enter(called_by("user:ann", pay("late-0"))), SUCCEEDED);
    });
}

#[test]
fn an_upgraded_cluster_rejects_no_key_and_evicts_the_oldest() {
    with_shop(|shop| {
        shop.upgrade_with(0, SMALL_ROOM);
        assert_eq!(shop.room().min_ms, Replicated::default().idempotency_window_ms);
        for hour in 0..8 {
            assert_eq!(shop.fill("", &format!("hour-{hour}"), 150), 150);
            shop.wait(150_000);
            assert!(shop.room().bytes <= SMALL_ROOM && shop.room().full_in_ms.is_none());
        }

        for at in 0..150 {
            assert_eq!(shop.enter(pay(&format!("hour-6-{at}"))), SUCCEEDED);
        }
        assert_eq!(shop.fill("", "hour-0", 150), 150, "these keys were evicted");
    });
}

#[test]
fn an_idle_cluster_shrinks_its_keys_to_a_smaller_room() {
    with_shop(|shop| {
        shop.upgrade_with(0, SMALL_ROOM);
        shop.fill("", "key", 400);
        shop.upgrade_with(0, SMALL_ROOM / 10);
        assert!(shop.room().bytes > SMALL_ROOM / 2, "the keys are within their window");

        shop.wait(150_000);
        assert!((1..=SMALL_ROOM / 10).contains(&shop.room().bytes), "{:?}", shop.room());
    });
}

#[test]
fn a_new_cluster_remembers_keys_for_a_day() {
    on_a_wasm_thread(|| {
        let mut machine = open(&SimDisk::default());
        apply(&mut machine, &[command(1, 1_000_000, UPGRADE)]).unwrap();
        let room = machine.progress().opaque_keys(&Replicated::default());
        assert_eq!(room.unwrap().min_ms, IDEMPOTENCY_KEEP_MS);
    });
}
