//! An effect's key comes from its name and its cause.

use std::collections::BTreeSet;

use balsa_protocol::command::EffectState::{Failed, Waiting};
use balsa_protocol::command::{self as pb, command::Kind};
use prost::Message;

use crate::command::{APPLY_VERSION, Outcome};
use crate::testing::courier::{Effect, effect, invocation, path};
use crate::testing::on_a_wasm_thread;
use crate::testing::shop::{MAIL, SHOP, Shop, request, with_shop};

const HOUR_MS: u64 = 3_600_000;
const UPGRADE: Kind = Kind::UseVersion(pb::UseVersion { apply_version: APPLY_VERSION });

fn named(name: &str, handler: &str, tag: Vec<u8>) -> Vec<u8> {
    Effect { name: name.into(), tag: tag.into(), ..effect(MAIL, handler) }.encode_to_vec()
}

fn upgraded() -> Shop {
    let mut shop = Shop::new();
    shop.enter(UPGRADE);
    shop.courier("bank", "0.1.0");
    shop
}

#[test]
fn two_effects_with_one_name_in_one_run_are_an_error_from_apply_version_15_on() {
    with_shop(|shop| {
        let twice = request(SHOP, "SendTwice", named("pay-ann", "", Vec::new()), "");
        shop.enter(Kind::UseVersion(pb::UseVersion { apply_version: 14 }));
        assert!(matches!(shop.enter(twice.clone()), Outcome::Ok(_)));

        shop.enter(UPGRADE);
        let Outcome::Status(error) = shop.enter(twice) else { panic!("{:?}", shop.reply()) };
        assert_eq!(error.code, 3);
        assert!(error.message.contains(r#"already sent an effect named "pay-ann""#), "{error:?}");
        assert_eq!(shop.counts(), [2, 0, 0, 0]);
    });
}

#[test]
fn each_command_without_a_key_and_each_handler_is_a_cause_of_its_own() {
    on_a_wasm_thread(|| {
        let mut shop = upgraded();
        let chain = named("pay", "again", named("pay", "", Vec::new()));
        for module in [SHOP, SHOP, "bank"] {
            shop.enter(request(module, "Send", chain.clone(), ""));
        }
        let first = shop.rows(Waiting);
        shop.answer(&first, Some(200));
        let keys = first.into_iter().chain(shop.rows(Waiting)).map(|row| row.key);
        assert_eq!(BTreeSet::from_iter(keys).len(), 6);
    });
}

#[test]
fn a_handler_that_runs_again_keeps_only_the_keys_of_named_effects() {
    on_a_wasm_thread(|| {
        for (name, is_held) in [("receipt", false), ("", true)] {
            let last = named(name, "", Vec::new());
            for (handler, tag) in
                [("again", last.clone()), ("invoke", invocation(&path("bank", "Send"), &last))]
            {
                let mut old = upgraded();
                old.enter(request(SHOP, "Send", named("charge", handler, tag), ""));
                let mut new = old.restored(old.now_ms + HOUR_MS, old.now_ms + HOUR_MS);

                let [first, again] = [&mut old, &mut new].map(|shop| {
                    shop.answer(&shop.rows(Waiting), Some(200));
                    shop.rows(Waiting).remove(0)
                });
                assert_eq!(first.key, again.key);
                assert!(!old.view().may_have_had_another_key(&first));
                assert_eq!(new.view().may_have_had_another_key(&again), is_held, "{handler}");
            }
        }
    });
}

#[test]
fn a_name_keeps_no_key_across_an_upgrade_or_a_deployment_after_the_restore() {
    on_a_wasm_thread(|| {
        for (apply_version, deploys) in [(14, false), (APPLY_VERSION, true)] {
            let mut old = Shop::new();
            old.enter(Kind::UseVersion(pb::UseVersion { apply_version }));
            let chain = named("charge", "again", named("receipt", "", Vec::new()));
            old.enter(request(SHOP, "Send", chain, ""));

            let mut new = old.restored(old.now_ms + HOUR_MS, old.now_ms + HOUR_MS);
            if deploys {
                new.courier(SHOP, "0.2.0");
            }
            new.answer(&new.rows(Waiting), Some(200));
            assert!(new.view().may_have_had_another_key(&new.rows(Waiting)[0]), "{apply_version}");
        }
    });
}

#[test]
fn a_confirmed_retry_lets_an_effect_count_as_never_sent() {
    with_shop(|shop| {
        shop.enter(UPGRADE);
        let rows = [shop.send(""), shop.send("")];
        shop.answer(&rows[..1], None);
        shop.now_ms += 48 * HOUR_MS;

        for state in [Failed, Waiting] {
            let row = shop.rows(state).remove(0);
            assert_eq!(shop.view().arrival_before_retry_ms(&row), Some(rows[0].time_ms));
            let one = pb::ChangeEffects { first: row.number, last: row.number, ..shop.all(state) };
            assert_eq!(shop.change(pb::ChangeEffects { is_confirmed: true, ..one }), [1]);

            let again = shop.rows(Waiting).pop().unwrap();
            assert_eq!((&again.key, &again.body), (&row.key, &row.body));
            assert_eq!(shop.view().arrival_before_retry_ms(&again), Some(shop.now_ms));
        }
    });
}
