//! Effects: asking for them, their limits, pauses, and modules that are dropped.

use std::collections::BTreeSet;

use balsa_protocol::command as pb;
use balsa_protocol::command::EffectState::{Failed, Waiting};
use balsa_protocol::command::command::Kind;
use balsa_protocol::limits::DROP_BYTES_MAX;
use balsa_protocol::raft::{LogId, Membership};
use balsa_sdk::abi::Header;
use balsa_sdk::limits::EFFECT_BODY_BYTES_MAX;
use prost::Message;

use super::super::Fate;
use crate::command::{Outcome, Refusal, TrapClass};
use crate::testing::courier::{self, Effect, effect, invocation, path};
use crate::testing::harness::{TERM, checkpoint, open};
use crate::testing::on_a_wasm_thread;
use crate::testing::shop::{MAIL, SHOP, Shop, message, request, to_mail, with_shop};
use crate::testing::sim_disk::SimDisk;

/// The first apply version with calls between modules, and with effects.
const EFFECTS_VERSION: u32 = 6;

fn with_body(bytes: usize) -> Effect {
    Effect { body: vec![0; bytes].into(), ..effect(MAIL, "") }
}

fn pause(paused: bool) -> Kind {
    Kind::PauseEffects(pb::PauseEffects { paused, proposed_by: "operator".into() })
}

#[test]
fn an_effect_is_stored_with_its_command_and_not_again_for_a_retry() {
    with_shop(|shop| {
        let headers = vec![Header { name: "x-a".into(), value: "b".into() }];
        let effect = Effect { headers, tag: "seat 7".into(), ..effect(MAIL, "store") };
        let send = request(SHOP, "Send", effect.encode_to_vec(), "key");
        let first = shop.enter(send.clone());
        let expected = pb::Effect {
            module: SHOP.into(),
            target: MAIL.into(),
            number: 1,
            index: shop.view().index(),
            time_ms: shop.now_ms,
            since_ms: shop.now_ms,
            method: "POST".into(),
            path: "/things".into(),
            headers: vec![pb::Header { name: "x-a".into(), value: "b".into() }],
            body: "{}".into(),
            handler: "store".into(),
            tag: "seat 7".into(),
            ..pb::Effect::default()
        };
        let [event] = &shop.reply().effects[..] else { panic!("{:?}", shop.reply()) };
        let expected = pb::Effect { key: event.effect.key.clone(), ..expected };
        assert_eq!(event.fate, Fate::Asked);
        let key = uuid::Uuid::parse_str(&expected.key).unwrap();
        assert_eq!((key.get_version_num(), key.get_variant()), (4, uuid::Variant::RFC4122));
        assert_eq!(shop.enter(send), first);
        assert_eq!(shop.rows(Waiting), [expected]);
    });
}

#[test]
fn a_failed_command_a_failed_callee_and_a_query_send_nothing() {
    with_shop(|shop| {
        shop.courier("bank", "0.1.0");
        let failed = shop.enter(request(SHOP, "SendAndFail", to_mail(""), ""));
        assert!(matches!(failed, Outcome::Status(_)) && shop.reply().effects.is_empty());
        let nested = invocation(&path("bank", "SendAndFail"), &to_mail(""));
        assert!(matches!(shop.enter(request(SHOP, "Try", nested, "")), Outcome::Ok(_)));
        assert_eq!(shop.query(SHOP, "Sneak", to_mail("")), Outcome::Trap(TrapClass::WriteInQuery));
        assert_eq!(shop.counts(), [0; 4]);
    });
}

#[test]
fn the_effects_of_a_callee_are_its_own() {
    with_shop(|shop| {
        shop.courier("bank", "0.1.0");
        let nested = invocation(&path("bank", "SendTwice"), &to_mail("store"));
        for (allowed, count) in [(SHOP, 0), ("bank", 2)] {
            shop.set_targets([pb::Target {
                modules: vec![allowed.into()],
                ..courier::target(MAIL)
            }]);
            shop.enter(request(SHOP, "Try", nested.clone(), ""));
            assert_eq!(shop.counts(), [count, 0, 0, 0]);
        }
        let rows = shop.rows(Waiting);
        assert_ne!(rows[0].key, rows[1].key);
        shop.answer(&rows, Some(200));
        assert!(rows.iter().all(|row| row.module == "bank" && shop.told(row).key == row.key));
        assert_eq!(shop.taken(), 0);
    });
}

#[test]
fn an_invalid_effect_is_an_error_for_the_module() {
    with_shop(|shop| {
        for (invalid, why) in [
            (Effect { path: "/../a".into(), ..effect(MAIL, "") }.encode_to_vec(), "only dots"),
            (effect(&"a".repeat(300), "").encode_to_vec(), "1 to 64 letters"),
            (with_body(Effect::ENCODED_BYTES_MAX).encode_to_vec(), "larger than 1 MiB"),
            (b"\x1a\x02/\xff".to_vec(), "not UTF-8"),
        ] {
            let outcome = shop.enter(request(SHOP, "Send", invalid, ""));
            let Outcome::Status(status) = outcome else { panic!("{outcome:?}") };
            assert!(status.code == 3 && status.message.contains(why), "{status:?}");
        }
        assert_eq!(shop.counts(), [0; 4]);
    });
}

#[test]
fn the_fuel_of_an_effect_never_changes() {
    with_shop(|shop| {
        let [once, twice] = ["Send", "SendTwice"].map(|method| {
            shop.enter(request(SHOP, method, to_mail(""), ""));
            shop.reply().timing.ran.unwrap().1
        });
        let (effect, key, instructions) = (to_mail("").len() as u64, 36, 5);
        assert_eq!(twice - once, 10_000 + 4 * effect + key + instructions);
    });
}

#[test]
fn an_effect_counts_as_a_write() {
    with_shop(|shop| {
        let limits = Some(pb::Limits { command_write_bytes: 1 << 20, ..<_>::default() });
        shop.enter(Kind::SetLimits(pb::SetLimits { limits, ..<_>::default() }));
        let twice = request(SHOP, "SendTwice", with_body(1 << 19).encode_to_vec(), "");
        assert_eq!(shop.enter(twice), Outcome::Trap(TrapClass::WriteLimit));
        assert_eq!(shop.counts(), [0; 4]);
    });
}

#[test]
fn a_command_whose_effect_is_refused_keeps_its_key() {
    with_shop(|shop| {
        let (send, mail) = (request(SHOP, "SendTwice", to_mail(""), "key"), courier::target(MAIL));
        for (target, refusal, remedy) in [
            (courier::target("other"), Refusal::TargetNotAllowed, "add a [[target]]"),
            (
                pb::Target { modules: vec![], ..mail.clone() },
                Refusal::TargetNotAllowed,
                "`modules`",
            ),
            (
                pb::Target { max_waiting: 1, ..mail.clone() },
                Refusal::TargetNotAllowed,
                "sends 2 effects",
            ),
        ] {
            shop.set_targets([target]);
            assert_eq!(shop.enter(send.clone()), Outcome::Refused(refusal));
            assert!(shop.reply().trap_detail.as_ref().unwrap().contains(remedy));
            assert!(shop.reply().effects.is_empty());
        }
        shop.set_targets([pb::Target { max_waiting: 2, ..mail }]);
        let Kind::Call(call) = send.clone() else { unreachable!() };
        assert_eq!(shop.enter(Kind::BoundedCall(call)), Outcome::Refused(Refusal::DiskFull));
        assert_eq!(shop.counts(), [0; 4]);
        assert!(matches!(shop.enter(send), Outcome::Ok(_)));
        assert_eq!(shop.counts(), [2, 0, 0, 0]);
    });
}

#[test]
fn failed_effects_fill_only_their_own_outbox_and_unknown_ones_none() {
    with_shop(|shop| {
        let small = |name| pb::Target { max_waiting: 1, ..courier::target(name) };
        shop.set_targets([small(MAIL), small("mail2")]);
        for handler in ["store", ""] {
            let row = shop.send(handler);
            shop.answer(&[row], None);
        }
        let refused = shop.enter(request(SHOP, "Send", to_mail(""), ""));
        assert_eq!(refused, Outcome::Refused(Refusal::OutboxFull));
        let never = shop.enter(request(SHOP, "SendTwice", to_mail(""), ""));
        assert_eq!(never, Outcome::Refused(Refusal::TargetNotAllowed), "no retry can help");
        shop.send_from(SHOP, &effect("mail2", ""));
        assert_eq!(shop.counts(), [0, 0, 1, 1]);
    });
}

#[test]
fn a_removed_target_is_listed_while_it_has_rows_and_its_answers_count() {
    with_shop(|shop| {
        let row = shop.send("store");
        shop.set_targets([]);
        assert!(!shop.view().may_send(SHOP, MAIL));
        assert_eq!(shop.view().outboxes(), [shop.view().outbox(MAIL)]);
        shop.answer(&[row], Some(200));
        assert_eq!((shop.taken(), shop.view().outboxes()), (1, vec![]));
    });
}

#[test]
fn effects_of_handlers_have_their_own_keys_and_continue_the_trace() {
    with_shop(|shop| {
        let again = Effect { tag: to_mail("").into(), ..effect(MAIL, "again") }.encode_to_vec();
        let Kind::Call(call) = request(SHOP, "SendTwice", again, "") else { unreachable!() };
        shop.enter(Kind::Call(pb::Call { traceparent: "00-trace".into(), ..call }));
        let mut rows = shop.rows(Waiting);
        assert_eq!(shop.answer(&rows, Some(200)), [2]);
        let fates: Vec<_> = shop.reply().effects.iter().map(|event| event.fate).collect();
        assert_eq!(fates, [Fate::Done, Fate::Asked, Fate::Done, Fate::Asked]);
        rows.extend(shop.rows(Waiting));
        assert_eq!(BTreeSet::from_iter(rows.iter().map(|row| &row.key)).len(), 4);
        assert!(rows.iter().all(|row| row.traceparent == "00-trace"));
    });
}

#[test]
fn the_time_of_a_pause_does_not_count() {
    with_shop(|shop| {
        let mut rows = Vec::new();
        for paused in [false, true, true, false, true] {
            shop.enter(pause(paused));
            assert_eq!(shop.view().are_effects_paused(), paused);
            rows.push(shop.send(""));
            shop.now_ms += 100;
        }
        let outbox = shop.view().outbox(MAIL);
        let waited: Vec<_> = rows.iter().map(|row| outbox.waited_ms(row, shop.now_ms)).collect();
        assert_eq!(waited, [200, 100, 100, 100, 0]);
        assert_eq!(shop.answer(&rows[..1], Some(200)), [1], "it was in flight");
    });
}

#[test]
fn a_restored_state_is_paused_from_the_time_of_its_backup() {
    on_a_wasm_thread(|| {
        let (mut shop, anew) = (Shop::new(), LogId { term: TERM, index: 1_000 });
        let row = shop.send("store");
        shop.machine.begin_anew(anew, Membership::default()).unwrap();
        assert!(shop.view().outbox(MAIL).is_paused());
        shop.now_ms += 86_400_000;
        shop.enter(pause(false));
        let outbox = shop.view().outbox(MAIL);
        assert_eq!((outbox.is_paused(), outbox.waited_ms(&row, shop.now_ms + 5)), (false, 5));
        assert_eq!(shop.rows(Waiting), [row]);
    });
}

#[test]
fn a_restored_state_from_before_effects_is_paused_when_it_gets_them() {
    on_a_wasm_thread(|| {
        let mut machine = open(&SimDisk::default());
        machine.begin_anew(LogId { term: TERM, index: 1_000 }, Membership::default()).unwrap();
        assert!(machine.progress().apply_version() < EFFECTS_VERSION);
        let mut shop = Shop::on(machine);
        shop.send("store");
        assert!(shop.view().outbox(MAIL).is_paused());
        shop.enter(pause(false));
        assert!(!shop.view().outbox(MAIL).is_paused());
    });
}

#[test]
fn the_effects_of_a_dropped_module_go_with_it_in_steps() {
    on_a_wasm_thread(|| {
        let mut shop = Shop::new();
        shop.courier("bank", "0.1.0");
        shop.send("store");
        let large = DROP_BYTES_MAX / EFFECT_BODY_BYTES_MAX;
        (0..large).for_each(|_| drop(shop.send_from("bank", &with_body(EFFECT_BODY_BYTES_MAX))));
        let [late, failed, _] = ["store", "", "store"].map(|handler| shop.send(handler));
        shop.answer(&[failed], Some(400));
        shop.stop(SHOP);
        let step = Kind::Drop(pb::Drop { name: SHOP.into(), ..<_>::default() });
        assert!(message::<pb::Dropped>(shop.enter(step.clone())).more);
        assert!(!shop.view().may_send(SHOP, MAIL));
        shop.answer(&[late], Some(200));
        shop.retry(Failed);
        assert_eq!(shop.counts(), [large as u64 + 1, 0, 0, 0]);
        assert!(!message::<pb::Dropped>(shop.enter(step)).more);
        assert_eq!(shop.counts(), [large as u64, 0, 0, 0]);
        assert_eq!(shop.view().effects(MAIL, Waiting, 0, 100).unwrap().len(), 1, "a megabyte");
    });
}

#[test]
fn a_backlog_is_worked_off_without_stepping_over_deleted_rows() {
    with_shop(|shop| {
        (0..50).for_each(|_| drop(shop.send("")));
        checkpoint(&mut shop.machine).unwrap();
        for _ in 0..50 {
            let oldest = shop.view().effects(MAIL, Waiting, 0, 1).unwrap();
            assert_eq!(shop.answer(&oldest, Some(200)), [1]);
        }
        assert_eq!((shop.counts(), shop.view().state().skipped()), ([0; 4], 0));
    });
}
