//! Retries of commands that a restore has lost.

use std::collections::BTreeSet;

use balsa_protocol::command::EffectState::Waiting;
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::raft::{LogId, Membership, entry::Payload};
use prost::Message;

use crate::command::{APPLY_VERSION, Outcome, Refusal};
use crate::state_machine::Departure;
use crate::testing::courier::{Effect, effect, invocation, path, target};
use crate::testing::harness::{TERM, called_by, entry, open, transfer};
use crate::testing::on_a_wasm_thread;
use crate::testing::shop::{MAIL, SHOP, Shop, request, to_mail};
use crate::testing::sim_disk::SimDisk;

const HOUR_MS: u64 = 3_600_000;
const UPGRADE: Kind = Kind::UseVersion(pb::UseVersion { apply_version: APPLY_VERSION });
const LOST: Outcome = Outcome::Refused(Refusal::KeyLost);

fn pay(key: &str) -> Kind {
    request(SHOP, "Send", to_mail(""), key)
}

fn key_at(time_ms: u64) -> String {
    uuid::Builder::from_unix_timestamp_millis(time_ms, &[7; 10]).into_uuid().to_string()
}

impl Shop {
    /// The present state, as it is restored at `now_ms` by a machine whose clock shows `clock_ms`.
    pub(super) fn restored(&self, now_ms: u64, clock_ms: u64) -> Self {
        let mut machine = open(&SimDisk::default());
        transfer(&self.machine, &mut machine, 1 << 20).unwrap();
        let last = LogId { term: TERM, index: clock_ms * 1000 };
        machine.begin_anew(last, Membership::default()).unwrap();

        let mut shop = Self { machine, now_ms, log: Vec::new() };
        shop.enter(UPGRADE);
        shop
    }

    /// The idempotency keys of the effects that this command sends.
    fn effect_keys(&mut self, command: Kind) -> Vec<String> {
        let outcome = self.enter(command);
        assert!(matches!(outcome, Outcome::Ok(_)), "{outcome:?}");
        self.reply().effects.iter().map(|event| event.effect.key.clone()).collect()
    }
}

#[test]
fn a_uuid_from_before_the_restore_is_refused_unless_the_backup_has_it() {
    on_a_wasm_thread(|| {
        let mut old = Shop::new();
        old.enter(UPGRADE);
        let (backup_ms, restore_ms) = (old.now_ms, old.now_ms + 12 * HOUR_MS);
        let saved = old.enter(pay(&key_at(backup_ms)));

        let mut new = old.restored(restore_ms, restore_ms);
        assert_eq!(new.enter(pay(&key_at(backup_ms))), saved);
        for made_ms in [backup_ms - 1, backup_ms + 7 * HOUR_MS, restore_ms - 1] {
            assert_eq!(new.enter(pay(&key_at(made_ms))), LOST);
            assert_eq!(new.enter(pay(&format!("\"{}\"", key_at(made_ms)))), LOST);
            let Kind::Call(call) = pay("order-17") else { unreachable!() };
            assert_eq!(new.enter(Kind::Call(pb::Call { first_sent_ms: made_ms, ..call })), LOST);
        }
        assert_eq!(new.effect_keys(pay(&key_at(restore_ms))).len(), 1);
        assert_eq!(new.counts(), [2, 0, 0, 0]);
    });
}

#[test]
fn a_restore_by_a_machine_whose_clock_is_ahead_blocks_no_new_key() {
    on_a_wasm_thread(|| {
        let old = Shop::new();
        let restore_ms = old.now_ms + HOUR_MS;
        let mut new = old.restored(restore_ms, restore_ms + 9000 * HOUR_MS);
        assert_eq!(new.enter(pay(&key_at(restore_ms - 1))), LOST);
        assert_eq!(new.effect_keys(pay(&key_at(restore_ms))).len(), 1);
    });
}

#[test]
fn new_keys_work_once_clocks_are_corrected_that_were_ahead_during_a_restore() {
    on_a_wasm_thread(|| {
        let old = Shop::new();
        let (true_ms, wrong_ms) = (old.now_ms + HOUR_MS, old.now_ms + 9000 * HOUR_MS);
        let mut new = old.restored(wrong_ms, wrong_ms);

        let command = pb::Command {
            apply_version: APPLY_VERSION,
            time_ms: wrong_ms,
            clock_ms: true_ms,
            random: vec![0; 32].into(),
            kind: Some(pay(&key_at(true_ms))),
            budget_bytes: 0,
        };
        let payload = Some(Payload::Command(command.encode_to_vec().into()));
        let outcome = new.append(entry(new.view().index() + 1, payload));
        assert!(matches!(outcome, Outcome::Ok(_)), "{outcome:?}");
    });
}

#[test]
fn a_lost_command_that_runs_again_gives_its_effects_the_same_keys() {
    on_a_wasm_thread(|| {
        for is_backup_upgraded in [true, false] {
            let mut old = Shop::new();
            old.courier("bank", "0.1.0");
            if is_backup_upgraded {
                old.enter(UPGRADE);
            }
            let mut new = old.restored(old.now_ms + HOUR_MS, old.now_ms + HOUR_MS);
            old.enter(UPGRADE);

            let through_callee = invocation(&path("bank", "SendTwice"), &to_mail(""));
            for command in [
                request(SHOP, "SendTwice", to_mail(""), "order-17"),
                request(SHOP, "Try", through_callee, "order-17"),
            ] {
                let keys = old.effect_keys(command.clone());
                assert_ne!(keys[0], keys[1]);
                assert_eq!(new.effect_keys(command), keys);
            }
        }
    });
}

#[test]
fn other_callers_methods_requests_keys_and_clusters_get_other_keys_for_their_effects() {
    on_a_wasm_thread(|| {
        let mut first = Shop::new();
        first.enter(UPGRADE);
        let other_request = Effect { tag: "other".into(), ..effect(MAIL, "") }.encode_to_vec();
        let commands = [
            pay("order-17"),
            pay("order-18"),
            called_by("user:ann", pay("order-17")),
            request(SHOP, "SendTwice", to_mail(""), "order-17"),
            request(SHOP, "Send", other_request, "order-17"),
        ];
        let run = |command| first.restored(2_000_000, 2_000_000).effect_keys(command).remove(0);
        let mut keys = BTreeSet::from(commands.map(run));

        let machine = open(&SimDisk::default());
        let mut unrelated = Shop { machine, now_ms: first.now_ms, log: Vec::new() };
        unrelated.enter(UPGRADE);
        unrelated.set_targets([target(MAIL)]);
        unrelated.courier(SHOP, "0.1.0");
        keys.extend(unrelated.effect_keys(pay("order-17")));
        assert_eq!(keys.len(), 6);
    });
}

#[test]
fn an_effect_from_within_a_pause_cannot_have_left_before_the_pause_ended() {
    on_a_wasm_thread(|| {
        let mut old = Shop::new();
        old.send("");
        let mut new = old.restored(old.now_ms + HOUR_MS, old.now_ms + HOUR_MS);
        new.send("");
        new.now_ms += 48 * HOUR_MS;
        new.enter(Kind::PauseEffects(pb::PauseEffects::default()));

        let since = |row: &pb::Effect| match new.view().departure(row) {
            Departure::Unlogged { since_ms, .. } => since_ms,
            other => panic!("{other:?}"),
        };
        assert_eq!(Vec::from_iter(new.rows(Waiting).iter().map(since)), [old.now_ms, new.now_ms]);
    });
}
