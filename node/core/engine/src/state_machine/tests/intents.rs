//! Intents of effects that are sent at most once.

use balsa_protocol::command::EffectState::Waiting;
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::raft::{LogId, Membership};

use crate::state_machine::Departure;
use crate::testing::shop::{MAIL, Shop, message, with_shop};
use crate::testing::{courier, on_a_wasm_thread};

fn send_at_most_once(shop: &mut Shop) -> pb::Effect {
    shop.set_targets([pb::Target { at_most_once: true, ..courier::target(MAIL) }]);
    shop.send("store")
}

#[test]
fn one_attempt_at_a_time_has_the_intent_however_often_entries_are_logged() {
    with_shop(|shop| {
        let number = send_at_most_once(shop).number;
        for (id, is_unused, count, is_free) in [
            (1, false, 1, false),
            (1, false, 1, false),
            (2, false, 0, false),
            (1, true, 1, true),
            (2, false, 1, false),
            (1, true, 0, false),
        ] {
            let intent = pb::Intent { target: MAIL.into(), number, id, is_unused };
            let step: pb::EffectsStep = message(shop.enter(Kind::Intent(intent)));
            let departure = shop.view().departure(&shop.rows(Waiting)[0]);
            assert_eq!((step.count, departure == Departure::Never), (count, is_free));
            assert_eq!(shop.reply().effects, []);
        }
    });
}

#[test]
fn a_restored_effect_may_have_left_without_an_intent() {
    on_a_wasm_thread(|| {
        let mut shop = Shop::new();
        let row = send_at_most_once(&mut shop);
        assert_eq!(shop.view().departure(&row), Departure::Never);
        let last = LogId { index: 1000, ..shop.machine.last_applied().unwrap() };
        shop.machine.begin_anew(last, Membership::default()).unwrap();
        assert_eq!(shop.view().departure(&row), Departure::Possible { since_ms: row.time_ms });
    });
}
