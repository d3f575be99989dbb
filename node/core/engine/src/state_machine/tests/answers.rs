//! Answers to effects: exactly once, held, failed, retried, dropped and skipped.

use std::collections::BTreeSet;

use balsa_protocol::command as pb;
use balsa_protocol::command::EffectState::{self, Failed, Held, Unknown, Waiting};
use balsa_protocol::command::command::Kind;
use balsa_protocol::limits::{ANSWERS_MAX, OUTBOX_BYTES_MAX, UNKNOWN_EFFECTS_MAX};
use balsa_protocol::raft::{LogId, Membership};
use balsa_sdk::abi::{GRPC, Response};
use prost::Message;

use super::super::effect_problem;
use crate::command::{Outcome, TrapClass};
use crate::testing::courier::{self, Answer, Effect, effect, invocation, path};
use crate::testing::harness::{TERM, alarm, open, transfer};
use crate::testing::shop::{MAIL, SHOP, Shop, answer, answers, request, to_mail, with_shop};
use crate::testing::sim_disk::SimDisk;
use crate::testing::{Tape, on_a_wasm_thread, relay};

impl Shop {
    fn problems(&self, state: EffectState) -> Vec<String> {
        self.rows(state).iter().map(effect_problem).collect()
    }

    /// Checks that the only answer stays held for this reason, and is taken after `remedy`.
    fn holds_until(&mut self, why: &str, remedy: impl FnOnce(&mut Self)) {
        let held = self.rows(Held);
        assert!(held.len() == 1 && held[0].failure.contains(why), "{held:?}");
        assert_eq!((self.retry(Held), self.rows(Held)), (vec![1], held.clone()));
        assert!(self.reply().effects.is_empty());
        remedy(self);
        let before = self.taken();
        assert_eq!([self.retry(Held), self.retry(Held)], [[1], [0]]);
        assert_eq!(self.taken(), before + 1);
        assert_eq!(self.told(&held[0]).response.unwrap().body, "ok");
    }

    fn skip(&mut self, kind: Kind) {
        let command = pb::Command { kind: Some(kind), ..<_>::default() }.encode_to_vec().into();
        assert_eq!(self.enter(Kind::Skip(pb::Skip { command })), Outcome::Trap(TrapClass::Skipped));
    }
}

#[test]
fn only_the_first_answer_counts_also_in_a_new_version() {
    with_shop(|shop| {
        let row = shop.send_from(SHOP, &Effect { tag: "seat 7".into(), ..effect(MAIL, "store") });
        shop.courier(SHOP, "0.2.0");
        let answers = vec![
            pb::Answer { key: "of another".into(), ..answer(&row, Some(500)) },
            pb::Answer { target: "a".repeat(300), ..answer(&row, Some(500)) },
            answer(&row, Some(402)),
            answer(&row, Some(200)),
        ];
        shop.enter(Kind::Answers(pb::Answers { answers, bounded: false }));
        assert_eq!(shop.answer(std::slice::from_ref(&row), None), [0]);
        let expected = Answer {
            is_certain: false,
            key: row.key.clone(),
            handler: "store".into(),
            tag: "seat 7".into(),
            response: Some(Response { status: 402, headers: vec![], body: "ok".into() }),
            reason: String::new(),
        };
        assert_eq!((shop.told(&row), shop.taken(), shop.counts()), (expected, 1, [0; 4]));
    });
}

#[test]
fn an_answer_whose_handler_fails_is_kept_for_the_next_version_and_is_not_sent_again() {
    with_shop(|shop| {
        let rows = ["store", "error", "trap", "gone", "store"].map(|handler| shop.send(handler));
        assert_eq!(shop.answer(&rows, Some(200)), [3, 2], "a trap ends its entry");
        let problems = [
            "handler error failed: code 9",
            "handler trap failed: trap: unreachable",
            "handler gone failed: code 12",
        ];
        assert_eq!(shop.problems(Failed), problems);
        assert_eq!(shop.answer(&rows, Some(500)), [0]);
        assert_eq!(shop.retry(Failed), [2, 1]);
        assert_eq!((shop.taken(), shop.counts()), (2, [0, 0, 3, 0]));
        shop.courier(SHOP, "0.2.0");
        assert_eq!(shop.retry(Failed), [3]);
        assert_eq!((shop.taken(), shop.counts()), (5, [0; 4]));
        assert!(rows.iter().all(|row| shop.told(row).response.unwrap().status == 200));
    });
}

#[test]
fn without_a_handler_all_but_a_success_fails_and_can_be_sent_again() {
    with_shop(|shop| {
        let grpc = Effect { method: GRPC.into(), path: "/a.B/C".into(), ..effect(MAIL, "") };
        let http = effect(MAIL, "");
        for (effect, success, failure, problem) in [
            (&http, 204, Some(302), "the target answered with status 302"),
            (&http, 200, None, "the outcome is unknown: timed out"),
            (&grpc, 0, Some(5), "the target answered with status 5"),
        ] {
            let first = [shop.send_from(SHOP, effect)];
            shop.answer(&first, failure);
            assert_eq!(shop.problems(Failed), [problem]);
            shop.now_ms += 1_000;
            shop.retry(Failed);
            assert_eq!(shop.answer(&first, failure), [0], "it was logged twice");
            let [first] = first;
            let again = [pb::Effect { number: first.number + 2, since_ms: shop.now_ms, ..first }];
            assert_eq!(shop.rows(Waiting), again);
            shop.answer(&again, Some(success));
            assert_eq!((shop.taken(), shop.counts()), (0, [0; 4]));
        }
    });
}

#[test]
fn an_effect_that_is_given_up_is_unknown_to_its_handler_and_then_only_listed() {
    with_shop(|shop| {
        let rows = ["store", "error"].map(|handler| shop.send(handler));
        shop.answer(&rows, None);
        assert_eq!(shop.counts(), [0, 0, 1, 1]);
        shop.courier(SHOP, "0.2.0");
        shop.retry(Failed);
        assert_eq!([shop.retry(Unknown), shop.answer(&rows, Some(200))], [[0], [0]]);
        assert_eq!(shop.problems(Unknown), ["the outcome is unknown: timed out"; 2]);
        for row in shop.rows(Unknown) {
            let told = shop.told(&row);
            assert!(row.body.is_empty() && told.response.is_none() && told.reason == "timed out");
        }
        assert_eq!(shop.drop_all(Unknown), [2]);
        assert_eq!((shop.taken(), shop.counts()), (2, [0; 4]));
    });
}

#[test]
fn an_answer_is_held_while_its_module_is_stopped_or_has_no_room() {
    with_shop(|shop| {
        let rows = ["store"; 3].map(|handler| shop.send(handler));
        shop.stop(SHOP);
        shop.answer(&rows[..1], Some(200));
        shop.holds_until("stopped", |shop| shop.courier(SHOP, "0.1.0"));

        shop.activate(SHOP, &courier::wasm(SHOP, "0.1.0"), Some(10));
        shop.answer(&rows[1..2], Some(200));
        shop.holds_until("quota", |shop| shop.courier(SHOP, "0.1.0"));

        shop.enter(Kind::Answers(pb::Answers { bounded: true, ..answers(&rows, Some(200)) }));
        shop.change(pb::ChangeEffects { bounded: true, ..shop.all(Held) });
        assert_eq!((shop.taken(), shop.counts()), (2, [0, 1, 0, 0]));
        shop.retry(Held);
        assert_eq!((shop.taken(), shop.counts()), (3, [0; 4]));
    });
}

#[test]
fn an_answer_is_held_while_a_callee_is_missing_or_an_outbox_is_full() {
    with_shop(|shop| {
        let tag = invocation(&path("bank", "SendTwice"), &to_mail("")).into();
        let effect = Effect { tag, ..effect(MAIL, "invoke") };
        let rows = [(); 2].map(|()| shop.send_from(SHOP, &effect));
        shop.answer(&rows[..1], Some(200));
        shop.holds_until("bank", |shop| shop.courier("bank", "0.1.0"));

        shop.set_targets([pb::Target { max_waiting: 1, ..courier::target(MAIL) }]);
        shop.answer(&rows[1..], Some(200));
        shop.holds_until("too many", |shop| drop(shop.drop_all(Waiting)));
        assert_eq!(shop.counts(), [2, 0, 0, 0], "handlers may fill it twice");
    });
}

#[test]
fn a_held_answer_names_the_target_that_its_handler_lacks() {
    with_shop(|shop| {
        let tag = effect("late", "").encode_to_vec().into();
        let row = shop.send_from(SHOP, &Effect { tag, ..effect(MAIL, "again") });
        shop.answer(&[row], Some(200));
        let add = |shop: &mut Shop| shop.set_targets(["late", MAIL].map(courier::target));
        shop.holds_until("may not send to \"late\"; add a [[target]]", add);
    });
}

#[test]
fn a_handler_ends_its_entry_if_a_callee_does_not_share_the_index() {
    with_shop(|shop| {
        let (path, request) = relay::request("BC+k1");
        let calling = Effect { tag: invocation(&path, &request).into(), ..effect(MAIL, "invoke") };
        for (shares_index, counts) in [(false, &[2, 1][..]), (true, &[3])] {
            shop.activate("bank", &relay::sharing("bank", "B", "", shares_index), None);
            let rows = [&effect(MAIL, "store"), &calling, &calling];
            let rows = rows.map(|effect| shop.send_from(SHOP, effect));
            assert_eq!(shop.answer(&rows, Some(200)), counts);
            assert_eq!(shop.counts(), [0; 4]);
        }
    });
}

#[test]
fn a_handler_that_runs_again_after_a_restore_gives_its_effects_the_same_keys() {
    on_a_wasm_thread(|| {
        let mut shop = Shop::new();
        shop.courier("bank", "0.1.0");
        let nested = invocation(&path("bank", "SendTwice"), &to_mail(""));
        let rows = [("again", to_mail("")), ("again", to_mail("")), ("invoke", nested)]
            .map(|(handler, tag)| Effect { tag: tag.into(), ..effect(MAIL, handler) })
            .map(|effect| shop.send_from(SHOP, &effect));
        let keys_after_restore = |index: u64| {
            let mut machine = open(&SimDisk::default());
            transfer(&shop.machine, &mut machine, 1 << 20).unwrap();
            machine.begin_anew(LogId { term: TERM, index }, Membership::default()).unwrap();
            let mut restored = Shop { machine, now_ms: shop.now_ms + index, log: Vec::new() };
            restored.answer(&rows, Some(200));
            BTreeSet::from_iter(restored.rows(Waiting).into_iter().map(|row| row.key))
        };
        let first = keys_after_restore(1_000);
        assert_eq!(first.len(), 4, "equal requests have keys of their own");
        assert_eq!(keys_after_restore(2_000), first);
    });
}

#[test]
fn held_answers_do_not_keep_each_other_from_sending() {
    with_shop(|shop| {
        let again = Effect { tag: to_mail("").into(), ..effect(MAIL, "again") };
        let rows = [(); 4].map(|()| shop.send_from(SHOP, &again));
        shop.enter(Kind::Answers(pb::Answers { bounded: true, ..answers(&rows, Some(200)) }));
        shop.set_targets([pb::Target { max_waiting: 1, ..courier::target(MAIL) }]);
        for held in [2, 0] {
            shop.retry(Held);
            assert_eq!(shop.counts(), [2, held, 0, 0]);
            shop.answer(&shop.rows(Waiting), Some(200));
        }
    });
}

#[test]
fn held_answers_do_not_wait_for_room_in_the_outbox_that_they_clog() {
    on_a_wasm_thread(|| {
        let mut shop = Shop::new();
        let set_room = |shop: &mut Shop, max_waiting| {
            shop.set_targets(
                [MAIL, "other"].map(|it| pb::Target { max_waiting, ..courier::target(it) }),
            );
        };
        set_room(&mut shop, 9);
        let again = |to| Effect { tag: to_mail("").into(), ..effect(to, "again") };
        let rows = [MAIL, "other"].map(|to| shop.send_from(SHOP, &again(to)));
        let [large, ..] = [(); 3].map(|()| shop.send(""));
        set_room(&mut shop, 1);
        shop.answer(&rows, Some(200));
        assert_eq!(shop.counts(), [3, 1, 0, 0]);

        let mut clog = answers(&[large], Some(500));
        clog.answers[0].response.as_mut().unwrap().body = vec![0; OUTBOX_BYTES_MAX as usize].into();
        shop.enter(Kind::Answers(clog));
        assert!(shop.view().outbox(MAIL).is_clogged());
        let held_after_retry = [MAIL, "other"].map(|target| {
            shop.change(shop.view().outbox(target).retry(Held));
            shop.view().outbox(target).queue(Held).count
        });
        assert_eq!(held_after_retry, [0, 1], "another target could fill it without end");
    });
}

#[test]
fn an_answer_waits_for_a_backfill_and_fails_in_a_version_without_handlers() {
    with_shop(|shop| {
        let row = shop.send("store");
        shop.stop(SHOP);
        shop.answer(&[row], Some(200));
        shop.activate(SHOP, &Tape { backfill: 1, ..Tape::default() }.wasm(), None);
        shop.retry(Held);
        let problem = "handler store cannot run now: the module is converting its data";
        assert_eq!((shop.problems(Held), shop.counts()), (vec![problem.into()], [0, 1, 0, 0]));
        shop.enter(alarm(SHOP));
        shop.retry(Held);
        assert_eq!(shop.problems(Failed), ["handler store failed: the module has no handlers"]);
    });
}

#[test]
fn the_handler_of_a_waiting_effect_that_is_dropped_is_told_unknown() {
    with_shop(|shop| {
        let rows = ["", "store", "error", "store"].map(|handler| shop.send(handler));
        assert_eq!(shop.retry(Waiting), [0]);
        let one = pb::ChangeEffects { first: 2, last: 2, drop: true, ..shop.all(Waiting) };
        assert_eq!([shop.change(one.clone()), shop.change(one)], [[1], [0]]);
        assert_eq!(shop.told(&rows[1]).reason, "an operator has dropped the effect");
        shop.stop(SHOP);
        assert_eq!([shop.drop_all(Waiting), shop.answer(&rows, Some(200))], [[3], [0]]);
        shop.courier(SHOP, "0.1.0");
        shop.retry(Held);
        assert_eq!(shop.drop_all(Failed), [1]);
        assert_eq!((shop.taken(), shop.counts()), (2, [0; 4]));
    });
}

#[test]
fn an_entry_deals_with_a_bounded_number_of_effects() {
    with_shop(|shop| {
        let max = ANSWERS_MAX as u64;
        shop.courier("bank", "0.1.0");
        (0..max / 2).for_each(|_| drop(shop.enter(request(SHOP, "SendTwice", to_mail(""), ""))));
        shop.send_from("bank", &effect(MAIL, ""));
        assert_eq!(shop.answer(&shop.rows(Waiting), Some(404)), [max, 1]);
        let of_bank = pb::ChangeEffects { module: "bank".into(), ..shop.all(Failed) };
        assert_eq!([shop.change(of_bank), shop.retry(Failed)], [vec![0, 1], vec![max]]);
        let all = pb::ChangeEffects { drop: true, ..shop.all(Waiting) };
        let later = shop.send("");
        assert_eq!((shop.change(all), shop.rows(Waiting)), (vec![max, 1], vec![later]));
    });
}

#[test]
fn an_entry_ends_when_it_has_read_a_megabyte_of_rows() {
    with_shop(|shop| {
        let large = Effect { body: vec![0; 1 << 19].into(), ..effect(MAIL, "") };
        let rows = [(); 3].map(|()| shop.send_from(SHOP, &large));
        assert_eq!([shop.answer(&rows, Some(413)), shop.retry(Failed)], [[2, 1]; 2]);
    });
}

#[test]
fn an_entry_ends_when_its_handlers_have_used_a_part_of_the_fuel() {
    with_shop(|shop| {
        let rows = ["store"; 5].map(|handler| shop.send(handler));
        let limits = Some(pb::Limits { command_fuel: 80_000, ..<_>::default() });
        shop.enter(Kind::SetLimits(pb::SetLimits { limits, ..<_>::default() }));
        assert_eq!((shop.answer(&rows, Some(200)), shop.taken()), (vec![2, 2, 1], 5));
    });
}

#[test]
fn the_answers_of_a_skipped_entry_are_kept_as_failed() {
    with_shop(|shop| {
        let rows = ["store", "store", ""].map(|handler| shop.send(handler));
        shop.skip(Kind::ChangeEffects(pb::ChangeEffects { drop: true, ..shop.all(Waiting) }));
        shop.enter(Kind::Answers(pb::Answers { bounded: true, ..answers(&rows[..1], Some(200)) }));
        shop.skip(Kind::Answers(answers(&rows, Some(200))));
        assert_eq!(shop.counts(), [0, 1, 1, 0]);
        shop.skip(Kind::ChangeEffects(shop.all(Held)));
        let problem = "handler store failed: an operator has skipped its entry";
        assert_eq!((shop.problems(Failed), shop.taken()), (vec![problem.into(); 2], 0));
        shop.retry(Failed);
        assert_eq!((shop.taken(), shop.counts()), (2, [0; 4]));
    });
}

mod long {
    use super::*;

    #[test]
    #[ignore = "make test-long"]
    fn only_the_newest_unknown_effects_are_listed() {
        with_shop(|shop| {
            let rows: Vec<_> = (0..UNKNOWN_EFFECTS_MAX + 5).map(|_| shop.send("store")).collect();
            rows.chunks(ANSWERS_MAX).for_each(|rows| drop(shop.answer(rows, None)));
            assert_eq!(shop.counts(), [0, 0, 0, UNKNOWN_EFFECTS_MAX]);
            assert_eq!(shop.rows(Unknown)[0].key, rows[5].key);
            assert_eq!(shop.taken(), rows.len() as u64);
        });
    }
}
