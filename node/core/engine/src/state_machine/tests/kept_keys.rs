//! A key belongs to its caller. For a day, a retry gets the first response, and a new key runs.

use std::ops::ControlFlow;

use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::limits::Replicated;

use crate::command::{KEPT_KEYS_VERSION, Outcome, Refusal};
use crate::state_machine::{KeptKeys, key_in_stream, place_in_stream};
use crate::storage::keys;
use crate::testing::Tape;
use crate::testing::harness::{called_by, key_at, tape_call};
use crate::testing::shop::{Shop, with_shop};

pub(super) const WINDOW_MS: u64 = 4_000;
/// Stands for the day.
pub(super) const KEEP_MS: u64 = 30_000;
const YEAR_MS: u64 = 365 * 24 * 3_600_000;
pub(super) const SUCCEEDED: Outcome = Outcome::Refused(Refusal::ResponseForgotten);
pub(super) const FORGOTTEN: Outcome = Outcome::Refused(Refusal::KeyForgotten);

/// What a client can tell of an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Got {
    Ran,
    Replay,
    Other(Outcome),
}

pub(super) fn put(key: &str) -> Kind {
    tape_call("Put", "a=ann@example.com", key)
}

pub(super) fn with(kind: Kind, change: impl FnOnce(&mut pb::Call)) -> Kind {
    let Kind::Call(mut call) = kind else { panic!("it is a call") };
    change(&mut call);
    Kind::Call(call)
}

impl Shop {
    /// Installs the tape, with short times, at this apply version.
    pub(super) fn begin_with(&mut self, apply_version: u32, limits: Replicated) {
        self.activate("tape", &Tape::default().wasm(), None);
        let limits =
            Replicated { idempotency_window_ms: WINDOW_MS, idempotency_keep_ms: KEEP_MS, ..limits };
        let limits = Some(limits.into());
        self.enter(Kind::SetLimits(pb::SetLimits { limits, ..<_>::default() }));
        self.enter(Kind::UseVersion(pb::UseVersion { apply_version }));
    }

    fn begin(&mut self) {
        self.begin_with(KEPT_KEYS_VERSION, Replicated::default());
    }

    pub(super) fn run_for(&mut self, ms: u64) {
        for _ in 0..ms / 1000 {
            self.now_ms += 1000;
            self.enter(Kind::Tick(pb::Tick {}));
        }
    }

    pub(super) fn trim(&mut self, room_bytes: Option<u64>, erased_by: &str) {
        self.enter(Kind::TrimKeys(pb::TrimKeys { room_bytes, erased_by: erased_by.into() }));
    }

    pub(super) fn attempt(&mut self, command: Kind) -> Got {
        match self.enter(command) {
            refused @ Outcome::Refused(_) => Got::Other(refused),
            _ if self.reply().replayed => Got::Replay,
            _ => Got::Ran,
        }
    }

    pub(super) fn kept(&self) -> KeptKeys {
        let view = self.view();
        view.progress().kept(view.limits()).unwrap()
    }

    /// A UUIDv7, the same in quotes, and an opaque key.
    fn new_keys(&self, tail: u8) -> [String; 3] {
        let timed = key_at(self.now_ms, tail);
        [timed.clone(), format!("\"{timed}\""), format!("order-{}-{tail}", self.now_ms)]
    }

    fn put_all(&mut self, keys: &[String; 3]) -> [Got; 3] {
        keys.each_ref().map(|key| self.attempt(put(key)))
    }

    /// How many rows of keys, responses and sequences have the text.
    fn rows_with(&self, text: &str) -> usize {
        let mut count = 0;
        let visit = |_: &[u8], value: &[u8]| {
            count += usize::from(value.windows(text.len()).any(|part| part == text.as_bytes()));
            ControlFlow::Continue(())
        };
        self.view().state().each(&[0x20], Some(&[0x30]), visit).unwrap();
        count
    }
}

const RAN: [Got; 3] = [Got::Ran, Got::Ran, Got::Ran];
const REPLAYS: [Got; 3] = [Got::Replay, Got::Replay, Got::Replay];
const ALL_SUCCEEDED: [Got; 3] = [const { Got::Other(SUCCEEDED) }; 3];
const ONLY_OPAQUE_KNOWN: [Got; 3] =
    [Got::Other(FORGOTTEN), Got::Other(FORGOTTEN), Got::Other(SUCCEEDED)];

#[test]
fn a_retry_gets_its_response_for_a_day_from_its_first_attempt_and_a_queued_key_runs() {
    with_shop(|shop| {
        shop.begin();
        let (sent, queued) = (shop.new_keys(1), shop.new_keys(2));
        assert_eq!(shop.put_all(&sent), RAN);
        let index = shop.reply().index;

        shop.run_for(KEEP_MS - 1000);
        assert_eq!((shop.put_all(&sent), shop.reply().index), (REPLAYS, index));
        assert_eq!(shop.put_all(&queued), RAN);
        let other = tape_call("Put", "a=other", &sent[0]);
        assert_eq!(shop.enter(other), Outcome::Refused(Refusal::KeyReused));

        shop.run_for(KEEP_MS - 1000);
        assert_eq!(shop.put_all(&queued), REPLAYS);
        assert_eq!(shop.put_all(&sent), ALL_SUCCEEDED, "their pack has newer keys");
        shop.run_for(4000);
        assert_eq!([&sent, &queued].map(|keys| shop.put_all(keys)), [ONLY_OPAQUE_KNOWN; 2]);
        assert_eq!((shop.kept().keys, shop.kept().bytes), (0, 0));
    });
}

#[test]
fn a_key_belongs_to_its_caller_and_its_issuer() {
    with_shop(|shop| {
        shop.begin();
        let callers = [("user:ann", ""), ("", ""), ("jwt:bob", "iss\ta"), ("jwt:bob", "iss\tb")];
        for expected in [Got::Ran, Got::Replay] {
            for key in shop.new_keys(1) {
                for (name, claims) in callers {
                    let call = with(called_by(name, put(&key)), |it| it.claims = claims.into());
                    assert_eq!(shop.attempt(call), expected, "{name} {claims} {key}");
                }
            }
        }
    });
}

#[test]
fn an_error_is_replayed_for_the_window_and_no_attempt_from_before_runs_afterwards() {
    with_shop(|shop| {
        shop.begin();
        for key in shop.new_keys(1) {
            let (fails, first_ms) = (tape_call("Fail", "f=1", &key), shop.now_ms);
            assert_eq!(shop.attempt(fails.clone()), Got::Ran);
            shop.run_for(WINDOW_MS);
            assert_eq!(shop.attempt(fails.clone()), Got::Replay);

            shop.run_for(1000);
            let delayed = with(fails.clone(), |it| it.received_ms = first_ms);
            assert_eq!(shop.enter(delayed), Outcome::Refused(Refusal::Overdue));
            assert_eq!([(); 2].map(|()| shop.attempt(fails.clone())), [Got::Ran, Got::Replay]);
        }
        assert_eq!(shop.kept().opaque.bytes, 0);
    });
}

#[test]
fn a_full_room_drops_old_responses_then_old_uuids_and_nothing_within_the_window() {
    with_shop(|shop| {
        shop.begin();
        let (old, queued, never_sent) = (shop.new_keys(1), shop.new_keys(2), shop.new_keys(3));
        shop.put_all(&old);
        shop.run_for(WINDOW_MS + 1000);
        let newer = shop.new_keys(1);
        shop.put_all(&newer);
        shop.run_for(WINDOW_MS + 1000);

        let kept = shop.kept();
        shop.trim(Some(kept.bytes + kept.opaque.bytes - 1), "");
        assert_eq!([&old, &newer].map(|keys| shop.put_all(keys)), [ALL_SUCCEEDED, REPLAYS]);

        shop.trim(Some(1 << 20), "");
        assert_eq!(shop.put_all(&queued), RAN);
        shop.trim(Some(0), "");
        assert_eq!([&old, &newer].map(|keys| shop.put_all(keys)), [ONLY_OPAQUE_KNOWN; 2]);
        assert_eq!(shop.put_all(&queued), REPLAYS, "they have only just run");
        let forgotten = || Got::Other(FORGOTTEN);
        assert_eq!(shop.put_all(&never_sent), [forgotten(), forgotten(), Got::Ran]);

        let fresh = shop.new_keys(4);
        assert_eq!(shop.put_all(&fresh), RAN);
        shop.run_for(WINDOW_MS);
        assert_eq!(shop.put_all(&fresh), REPLAYS);
    });
}

#[test]
fn neither_an_outage_nor_a_jump_of_the_clocks_makes_a_key_older() {
    with_shop(|shop| {
        shop.begin();
        let (sent, queued) = (shop.new_keys(1), shop.new_keys(2));
        shop.put_all(&sent);
        shop.now_ms += YEAR_MS;
        shop.run_for(KEEP_MS - 3000);
        assert_eq!([&sent, &queued].map(|keys| shop.put_all(keys)), [REPLAYS, RAN]);
    });
}

#[test]
fn no_retry_runs_again_because_of_the_upgrade() {
    with_shop(|shop| {
        shop.begin_with(14, Replicated::default());
        let expired = shop.new_keys(1);
        shop.put_all(&expired);
        shop.run_for(WINDOW_MS + 1000);
        let (recent, ahead) = (shop.new_keys(1), key_at(shop.now_ms + 9000, 1));
        shop.put_all(&recent);
        shop.enter(put(&ahead));
        shop.enter(put("load/0"));

        shop.enter(Kind::UseVersion(pb::UseVersion { apply_version: KEPT_KEYS_VERSION }));
        assert_eq!([&expired, &recent].map(|it| shop.put_all(it)), [ONLY_OPAQUE_KNOWN, REPLAYS]);
        let turn = Some(pb::Turn { after: "load/0".into(), stream: 0 });
        assert_eq!(shop.attempt(with(put("load/1"), |it| it.turn = turn)), Got::Ran);
        shop.run_for(10_000);
        assert_eq!(shop.attempt(put(&ahead)), Got::Replay);

        let queued = shop.new_keys(2);
        shop.run_for(2 * WINDOW_MS);
        assert_eq!(shop.put_all(&recent), ONLY_OPAQUE_KNOWN);
        assert_eq!((shop.enter(put(&ahead)), shop.put_all(&queued)), (FORGOTTEN, RAN));
    });
}

#[test]
fn an_operator_drops_all_responses_and_keeps_the_keys() {
    with_shop(|shop| {
        shop.begin();
        let keys = shop.new_keys(1);
        shop.put_all(&keys);
        let mut commands = Vec::new();
        // More than one entry changes.
        for number in 0..300_u32 {
            let (open, caller) =
                (format!("sequence {number:032x}"), format!("user:{}", number % 2));
            shop.enter(called_by(&caller, put(&open)));
            commands.push(called_by(&caller, put(&format!("{open} {} 0 0", shop.reply().index))));
            assert_eq!(shop.attempt(commands[number as usize].clone()), Got::Ran);
        }
        assert_eq!(shop.rows_with("ann@example.com"), 301);

        shop.trim(None, "cert:root");
        assert_eq!((shop.put_all(&keys), shop.kept().is_erasing), (ALL_SUCCEEDED, true));
        shop.trim(None, "");
        assert_eq!((shop.rows_with("ann@example.com"), shop.kept().is_erasing), (0, false));
        for command in commands {
            assert_eq!(shop.enter(command), SUCCEEDED);
        }
        let later = shop.new_keys(2);
        assert_eq!([(); 2].map(|()| shop.put_all(&later)), [RAN, REPLAYS]);
    });
}

#[test]
fn keys_that_nodes_make_take_no_room_beyond_the_window() {
    with_shop(|shop| {
        shop.begin();
        let forwarded = with(put(&key_at(shop.now_ms, 1)), |it| it.has_key_of_node = true);
        assert_eq!([(); 2].map(|()| shop.attempt(forwarded.clone())), [Got::Ran, Got::Replay]);
        shop.run_for(WINDOW_MS + 1000);
        assert_eq!((shop.machine.progress().key_bytes(), shop.enter(forwarded)), (0, FORGOTTEN));
    });
}

#[test]
fn the_uuid_of_a_webhook_outlasts_the_day() {
    with_shop(|shop| {
        shop.begin();
        let delivery = called_by("webhook:bank", put(&key_at(shop.now_ms, 1)));
        shop.enter(delivery.clone());
        shop.run_for(3 * KEEP_MS);
        assert_eq!(shop.enter(delivery), SUCCEEDED);
    });
}

#[test]
fn the_room_for_opaque_keys_grows_and_when_it_shrinks_only_the_largest_caller_is_refused() {
    with_shop(|shop| {
        shop.begin();
        let floor = Replicated::default().opaque_keys_bytes;
        for (room_bytes, expected) in [(30 * floor, 20 * floor), (0, floor)] {
            shop.trim(Some(room_bytes), "");
            assert_eq!(shop.kept().opaque.bytes_max, expected);
        }
    });

    with_shop(|shop| {
        let small = Replicated { opaque_keys_bytes: 12_000, ..Replicated::default() };
        shop.begin_with(KEPT_KEYS_VERSION, small);
        let first_ms = shop.now_ms;
        let mut pay = |caller, key: String| shop.attempt(called_by(caller, put(&key)));
        let stored =
            (0..).take_while(|at| pay("user:hog", format!("hog-{at}")) == Got::Ran).count();
        assert!((160..200).contains(&stored), "{stored}");
        assert_eq!(pay("user:ann", "order-17".into()), Got::Ran);

        // An outage freezes no eviction.
        shop.now_ms += 35_000;
        shop.run_for(KEEP_MS + 2000);
        for at in 0..stored {
            assert_eq!(shop.attempt(called_by("user:hog", put(&format!("next-{at}")))), Got::Ran);
        }
        assert!(shop.kept().opaque.bytes <= 12_000, "{:?}", shop.kept());
        let evicted = with(called_by("user:hog", put("unknown")), |it| it.first_sent_ms = first_ms);
        assert_eq!(shop.enter(evicted), FORGOTTEN);
    });
}

#[test]
fn only_a_window_that_is_full_by_itself_refuses_a_uuid() {
    with_shop(|shop| {
        let small = Replicated { idempotency_keys: 4, ..Replicated::default() };
        shop.begin_with(KEPT_KEYS_VERSION, small);
        shop.trim(Some(0), "");
        let fill = |shop: &mut Shop| {
            let mut big = |tail| shop.attempt(tape_call("Big", "3", &key_at(shop.now_ms, tail)));
            (0..99).map(&mut big).find(|got| *got != Got::Ran)
        };
        for _ in 0..2 {
            assert_eq!(fill(shop), Some(Got::Other(Outcome::Refused(Refusal::KeysFull))));
            assert!((4..8).contains(&shop.kept().keys), "{:?}", shop.kept());
            shop.run_for(WINDOW_MS + 1000);
        }
        shop.trim(Some(1 << 20), "");
        assert_eq!(fill(shop), None);
    });
}

#[test]
fn more_keys_of_one_time_than_its_packs_hold_are_replayed_and_evicted_and_a_stream_takes_few_rows()
{
    for (has_places, rows) in [(false, 2 + 700 - 320), (true, 700_usize.div_ceil(128))] {
        with_shop(|shop| {
            shop.begin();
            let stream = key_at(shop.now_ms, 1);
            let command = |method: &str, number: u64| {
                let after = number.checked_sub(1).map(|before| key_in_stream(&stream, before));
                let turn = Some(pb::Turn { after: after.unwrap_or_default(), stream: 0 });
                let place = if has_places { place_in_stream(&stream, "", number) } else { 0 };
                let call = tape_call(method, "a=1", &key_in_stream(&stream, number));
                with(call, |it| (it.turn, it.place) = (turn, place))
            };
            for expected in [Got::Ran, Got::Replay] {
                (0..700).for_each(|it| assert_eq!(shop.attempt(command("Put", it)), expected));
            }
            assert_eq!(shop.enter(command("Put", 701)), Outcome::Refused(Refusal::OutOfTurn));
            let ((start, end), mut count) = (keys::key_packs(), 0);
            let visit = |_: &[u8], _: &[u8]| {
                count += 1;
                ControlFlow::Continue(())
            };
            shop.view().state().each(&start, Some(&end), visit).unwrap();
            assert_eq!(count, rows);

            for _ in 0..2 {
                let got = [(); 2].map(|()| shop.attempt(command("Fail", 0)));
                assert_eq!(got, [Got::Ran, Got::Replay]);
                shop.run_for(WINDOW_MS + 1000);
            }
            shop.run_for(KEEP_MS + 2000);
            assert_eq!((shop.enter(command("Put", 699)), shop.kept().bytes), (FORGOTTEN, 0));
        });
    }
}
