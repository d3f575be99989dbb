//! When the leader objects to a module that takes over another module's service.

use std::collections::BTreeSet;

use balsa_engine::command::Outcome;
use balsa_engine::state_machine::View;
use balsa_engine::testing::harness::{call, tape_call};
use balsa_engine::testing::shop::Shop;
use balsa_engine::testing::{COMMAND, ModuleSection, on_a_wasm_thread, tape};
use balsa_engine::wasm::embedded;
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::kvstore::PutRequest;
use prost::Message;

use super::succession::load;
use crate::compare::{Allowed, Change, compare, predecessors};

/// A module that serves `<package>.v1.<service>`, and stores nothing.
fn serving(name: &str, package: &str, service: &str) -> Vec<u8> {
    let text = r#"(module (memory (export "memory") 1) (func (export "balsa_abi_1"))
        (func (export "balsa_call") (param i32 i32) (result i32) (i32.const 0)))"#;
    let mut wasm = wat::parse_str(text).unwrap();
    let section = ModuleSection::of_service(package, service, &[("Put", COMMAND)], false);
    ModuleSection { name: name.into(), ..section }.append_to(&mut wasm);
    wasm
}

fn renamed() -> Vec<u8> {
    serving("reel", "tape", "Tape")
}

fn allowing(id: &str) -> Allowed {
    Allowed { all: false, ids: vec![id.into()] }
}

/// The ids of the objections that stand, and the text of the refusal.
fn check(view: &View, wasm: &[u8], allowed: &Allowed) -> (Vec<String>, Option<String>) {
    let new = load(wasm);
    let change = Change { old: None, view: Some(view), allowed, ..Change::between(&new, &new) };
    let verdict = compare(&change).unwrap();
    (verdict.standing(allowed).map(|it| it.id()).collect(), verdict.refusal(&change))
}

fn objections(view: &View, wasm: &[u8]) -> Vec<String> {
    check(view, wasm, &Allowed::default()).0
}

fn succeeds(shop: &mut Shop, kind: Kind) {
    assert!(matches!(shop.enter(kind), Outcome::Ok(_)), "{:?}", shop.reply());
}

fn stop(shop: &mut Shop, name: &str) {
    let expected_generation = shop.view().registry().row(name).unwrap().generation;
    let stop = pb::Deactivate { name: name.into(), expected_generation, ..Default::default() };
    succeeds(shop, Kind::Deactivate(stop));
}

fn with_a_row_on_tape(test: impl FnOnce(&mut Shop) + Send) {
    on_a_wasm_thread(|| {
        let mut shop = Shop::new();
        shop.activate("tape", &tape("Tape", ""), None);
        succeeds(&mut shop, tape_call("Put", "a=1", ""));
        test(&mut shop);
    });
}

#[test]
fn a_service_leaves_its_rows_only_if_an_operator_accepts_that() {
    with_a_row_on_tape(|shop| {
        let (ids, why) = check(&shop.view(), &renamed(), &Allowed::default());
        assert_eq!(ids, ["invalid:reel", "takeover:tape"]);
        let why = why.unwrap();
        for part in ["served by module tape already\n", "Cargo.toml", "--allow takeover:tape,"] {
            assert!(why.contains(part), "{why}");
        }

        let foreseen = shop.view().after_stopping(&["tape".into()]);
        stop(shop, "tape");
        for view in [&foreseen, &*shop.view()] {
            assert_eq!(objections(view, &renamed()), ["takeover:tape"]);
            assert_eq!(objections(view, &serving("reel", "tape", "Other")), [""; 0]);
            for allowed in [allowing("takeover:tape"), Allowed { all: true, ids: Vec::new() }] {
                assert_eq!(check(view, &renamed(), &allowed).1, None);
            }
        }
    });
}

#[test]
fn a_takeover_is_accepted_once_and_the_old_module_can_return() {
    with_a_row_on_tape(|shop| {
        stop(shop, "tape");
        shop.activate("reel", &renamed(), None);
        assert_eq!(objections(&shop.view(), &renamed()), [""; 0]);

        stop(shop, "reel");
        assert_eq!(objections(&shop.view(), &renamed()), [""; 0]);
        assert_eq!(objections(&shop.view(), &tape("Tape", "")), [""; 0]);
    });
}

#[test]
fn a_later_version_cannot_take_over_a_service_either() {
    with_a_row_on_tape(|shop| {
        shop.activate("reel", &serving("reel", "reel", "Reel"), None);
        stop(shop, "tape");
        assert_eq!(objections(&shop.view(), &renamed()), ["takeover:tape"]);
    });
}

#[test]
fn the_built_in_store_can_be_replaced_until_a_client_has_written_to_it() {
    on_a_wasm_thread(|| {
        let mut shop = Shop::new();
        shop.activate(embedded::NAME, embedded::KVSTORE, None);
        let fork = serving("fork", "kvstore", "KvStore");
        let of =
            |shop: &Shop| objections(&shop.view().after_stopping(&[embedded::NAME.into()]), &fork);
        assert_eq!(of(&shop), [""; 0]);

        let put = PutRequest { key: "a".into(), ..PutRequest::default() };
        succeeds(&mut shop, call("/kvstore.v1.KvStore/Put", put.encode_to_vec().into(), ""));
        assert_eq!(of(&shop), ["takeover:kvstore-wasm"]);
    });
}

#[test]
fn a_module_is_stopped_only_if_it_is_in_the_way_and_was_removed_or_named() {
    with_a_row_on_tape(|shop| {
        let (view, new) = (shop.view(), load(&renamed()));
        let stopped = |removed: &[&str], allowed: Allowed| {
            let removed: BTreeSet<_> = removed.iter().map(|name| (*name).to_owned()).collect();
            predecessors(&view, "reel", &new, &removed, &allowed)
        };
        assert_eq!(stopped(&["shop", "tape"], Allowed::default()), ["tape"]);
        assert_eq!(stopped(&[], allowing("takeover:tape")), ["tape"]);
        assert_eq!(stopped(&[], allowing("takeover:shop")), [""; 0]);
        assert_eq!(stopped(&[], Allowed { all: true, ids: Vec::new() }), [""; 0]);
    });
}
