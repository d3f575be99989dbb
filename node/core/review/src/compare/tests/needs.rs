//! New versions against the tags of effects in flight, and against callers and callees.

use balsa_engine::testing::courier::{self, Declaring, Effect, Fields, Type, effect};
use balsa_engine::testing::shop::{MAIL, SHOP, Shop, with_shop};
use balsa_sdk::limits::EFFECT_BODY_BYTES_MAX;

use crate::compare::{Allowed, Change, Compatibility, compare, unmet_needs};

const NUMBER: &str = "google.protobuf.UInt32Value";
const OWN: &str = "shop.v1.CourierText";
const CENTS: Fields<'_> = &[("cents", Type::Uint32)];

fn verdict(shop: &Shop, name: &str, wasm: &[u8], allowed: &[&str]) -> Compatibility {
    let mut other = Shop::new();
    other.activate(name, wasm, None);
    let (view, other) = (shop.view(), other.view());
    let [old, new] = [&view, &other].map(|it| it.registry().get(name).map(|it| &it.module));
    let allowed = &Allowed { all: false, ids: allowed.iter().map(|id| (*id).into()).collect() };
    let change =
        Change { name, old, new: new.unwrap(), view: Some(&view), is_rollback: true, allowed };
    compare(&change).unwrap()
}

#[track_caller]
fn assert_objects(verdict: &Compatibility, expected: &str) {
    let said: String = verdict.objections.iter().map(|it| &*it.text).collect();
    assert!(said.contains(expected) && said.is_empty() == expected.is_empty(), "{verdict:?}");
}

fn tagged(message: &str, version: u32, fields: Fields<'_>) -> Vec<u8> {
    Declaring { name: SHOP, tag: (message, version), fields, ..<_>::default() }.wasm()
}

fn caller(fields: Fields<'_>) -> Vec<u8> {
    Declaring { name: SHOP, callee: Some(("bank", fields)), ..<_>::default() }.wasm()
}

fn callee(fields: Fields<'_>) -> Vec<u8> {
    Declaring { name: "bank", fields, ..<_>::default() }.wasm()
}

#[test]
fn the_tag_of_a_waiting_effect_keeps_its_meaning_or_is_converted() {
    with_shop(|shop| {
        shop.send("store");
        let plain = |message| tagged(message, 0, &[]);
        for (old, new, expected) in [
            (plain(NUMBER), plain("google.protobuf.UInt64Value"), ""),
            (plain(NUMBER), plain("google.protobuf.Int32Value"), "was uint32 and is int32"),
            (plain(NUMBER), plain(""), "is a type without a descriptor"),
            (plain("google.protobuf.Empty"), plain(NUMBER), "its tag was google.protobuf.Empty"),
            (plain("google.protobuf.StringValue"), plain(OWN), "and is shop.v1.CourierText"),
            (plain(NUMBER), tagged(OWN, 1, &[]), ""),
            (tagged(OWN, 1, &[]), plain(NUMBER), "had version 1"),
            (plain(OWN), tagged(OWN, 0, CENTS), ""),
            (
                tagged(OWN, 0, CENTS),
                tagged(OWN, 0, &[("tax", Type::Uint32), CENTS[0]]),
                "and has 3",
            ),
        ] {
            shop.activate(SHOP, &old, None);
            assert_objects(&verdict(shop, SHOP, &new, &[]), expected);
        }
    });
}

#[test]
fn another_tag_is_refused_only_while_its_handler_has_yet_to_take_an_answer() {
    with_shop(|shop| {
        shop.activate(SHOP, &tagged(NUMBER, 0, &[]), None);
        let new = tagged(OWN, 0, &[]);
        let idle = verdict(shop, SHOP, &new, &[]);
        assert_objects(&idle, "");
        assert_eq!(idle.unfit_handlers, ["error", "store"]);
        let rows = ["store", "error"].map(|handler| shop.send(handler));
        shop.answer(&rows, Some(200));
        assert_objects(&verdict(shop, SHOP, &new, &[]), "error: its tag was");
        let allowed = verdict(shop, SHOP, &new, &["tag:error"]);
        assert_objects(&allowed, "");
        assert_eq!(allowed.unfit_handlers, ["store"]);
    });
}

#[test]
fn what_is_not_declared_is_reported_as_unchecked() {
    with_shop(|shop| {
        shop.courier("bank", "0.1.0");
        shop.send("store");
        assert_eq!(
            verdict(shop, SHOP, &courier::wasm(SHOP, "0.2.0"), &[]).unchecked.last_chunk().unwrap(),
            &[
                "the tags for handler store, since one of the versions does not declare their type",
                "its calls of other modules, which it does not declare",
                "its targets, which it does not declare",
                "calls from bank, which does not declare them",
            ]
        );
    });
}

#[test]
fn a_caller_and_its_callee_are_compared_whichever_changes() {
    with_shop(|shop| {
        let wide: Fields<'_> = &[("cents", Type::Uint64)];
        for (copy, served, expected) in [
            (&[][..], CENTS, ""),
            (CENTS, &[("amount", Type::Uint32)][..], ""),
            (CENTS, &[], "shop calls bank.v1.Courier/Send, and bank lacks CourierText.cents"),
            (wide, CENTS, "has another request"),
            (CENTS, wide, "has another response"),
        ] {
            for (fields, name, new) in
                [(copy, "bank", callee(served)), (served, SHOP, caller(copy))]
            {
                shop.activate(SHOP, &caller(fields), None);
                shop.activate("bank", &callee(fields), None);
                assert_objects(&verdict(shop, name, &new, &[]), expected);
            }
        }
    });
}

#[test]
fn what_a_module_lacks_is_listed_and_holds_up_no_later_version() {
    with_shop(|shop| {
        shop.activate(SHOP, &caller(CENTS), None);
        shop.activate("bank", &callee(&[]), None);
        assert!(unmet_needs(&shop.view())[0].ends_with("bank lacks CourierText.cents"));
        assert_objects(&verdict(shop, "bank", &courier::wasm("bank", "0.2.0"), &[]), "");
        shop.stop("bank");
        shop.set_targets([]);
        assert_eq!(
            unmet_needs(&shop.view()),
            [
                "shop calls bank.v1.Courier/Send, which no active module serves",
                "shop sends to target mail, which is not in balsa.toml",
            ]
        );
        assert_objects(&verdict(shop, "bank", &callee(&[]), &[]), "lacks");
    });
}

#[test]
fn the_answer_to_a_waiting_effect_is_not_decoded_as_another_message() {
    with_shop(|shop| {
        let decoding =
            |answer, fields| Declaring { name: SHOP, answer, fields, ..<_>::default() }.wasm();
        shop.activate(SHOP, &decoding(Some("pay.Charge"), &[][..]), None);
        shop.send("store");
        for (answer, expected) in [
            (Some("pay.Charge"), ""),
            (Some("pay.Intent"), "store: its answer was pay.Charge and is pay.Intent"),
            (None, "and is an HTTP response"),
        ] {
            assert_objects(&verdict(shop, SHOP, &decoding(answer, CENTS), &[]), expected);
        }
    });
}

#[test]
fn a_callee_that_drops_shares_index_is_unchecked() {
    with_shop(|shop| {
        let sharing = Declaring { name: "bank", shares_index: true, ..<_>::default() };
        shop.activate("bank", &sharing.wasm(), None);
        shop.activate(SHOP, &caller(&[]), None);
        for shares_index in [true, false] {
            let new = Declaring { shares_index, fields: CENTS, ..sharing }.wasm();
            let unchecked = verdict(shop, "bank", &new, &[]).unchecked.concat();
            assert_eq!(unchecked.contains("whether shop needs `shares_index`"), !shares_index);
        }
    });
}

#[test]
fn a_version_needs_the_handlers_of_its_own_waiting_and_held_effects() {
    with_shop(|shop| {
        let mut other = Shop::new();
        let versions = [&[][..], &["store"], &["again"], &[""]].map(|handlers| {
            other.activate(SHOP, &courier::listing(SHOP, "0.2.0", handlers), None);
            other.view().registry().get(SHOP).unwrap().module.clone()
        });
        let refused = |shop: &Shop| {
            versions
                .each_ref()
                .map(|new| super::succession::refusal(&shop.view(), new, false).is_some())
        };
        shop.courier("bank", "0.1.0");
        shop.send_from("bank", &effect(MAIL, "store"));
        // It fills the first page.
        shop.send_from(
            SHOP,
            &Effect { body: vec![0; EFFECT_BODY_BYTES_MAX].into(), ..effect(MAIL, "") },
        );
        let failing = shop.send("error");
        shop.answer(&[failing], Some(200));
        assert_eq!(refused(shop), [false; 4]);
        let row = shop.send("store");
        assert_eq!(refused(shop), [false, false, true, true]);
        shop.stop(SHOP);
        shop.answer(&[row], Some(200));
        assert_eq!((shop.counts(), refused(shop)), ([2, 1, 1, 0], [false, false, true, true]));
    });
}
