//! Which effects may have had another idempotency key before a restore.

use balsa_protocol::command as pb;
use balsa_protocol::command::EffectState::Waiting;
use balsa_protocol::command::command::Kind;
use balsa_protocol::raft::{LogId, Membership};
use prost::Message;

use crate::state_machine::versions::Feature;
use crate::testing::courier::{Effect, effect, invocation, path};
use crate::testing::harness::TERM;
use crate::testing::on_a_wasm_thread;
use crate::testing::shop::{MAIL, SHOP, Shop, request, to_mail};

/// [`SHOP`] is installed before apply version 12, and this module afterwards.
const NEW: &str = "bank";

/// The effect that a handler of `module` sends, itself or through `callee`. If `is_restored`, a
/// restore comes before the handler. Also returns whether the effect may have had another key.
fn sent_by_handler(
    apply_version: u32,
    is_restored: bool,
    (module, callee): (&str, Option<&str>),
) -> (pb::Effect, bool) {
    let mut shop = Shop::new();
    shop.enter(Kind::UseVersion(pb::UseVersion { apply_version }));
    shop.courier(NEW, "0.1.0");
    let (handler, tag) = match callee {
        Some(callee) => ("invoke", invocation(&path(callee, "Send"), &to_mail(""))),
        None => ("again", to_mail("")),
    };
    let first = Effect { tag: tag.into(), ..effect(MAIL, handler) };
    shop.enter(request(module, "Send", first.encode_to_vec(), ""));

    if is_restored {
        let anew = LogId { term: TERM, index: 1_000 };
        shop.machine.begin_anew(anew, Membership::default()).unwrap();
    }
    let waiting = shop.rows(Waiting);
    assert!(!shop.view().may_have_had_another_key(&waiting[0]), "the backup has its key");
    shop.answer(&waiting, Some(200));

    let [sent] = <[_; 1]>::try_from(shop.rows(Waiting)).unwrap();
    assert_eq!(sent.module, callee.unwrap_or(module));
    let is_in_doubt = shop.view().may_have_had_another_key(&sent);
    (sent, is_in_doubt)
}

#[test]
fn versions_13_and_14_store_a_stable_key_only_if_neither_the_module_nor_the_sender_is_old() {
    on_a_wasm_thread(|| {
        let runs = [(SHOP, None), (NEW, None), (NEW, Some(SHOP)), (SHOP, Some(NEW))];
        let stored = runs.map(|run| sent_by_handler(Feature::StableKeys.since(), true, run).0);
        assert_eq!(stored.map(|row| row.has_stable_key), [false, true, false, false].map(Some));

        let (usual, is_in_doubt) = sent_by_handler(Feature::StableKeys.since(), false, runs[0]);
        assert_eq!((usual.has_stable_key, is_in_doubt), (None, false));
    });
}

#[test]
fn a_repeat_without_a_name_is_held_whichever_version_has_stored_it() {
    on_a_wasm_thread(|| {
        for version in Feature::Repeats.since()..=Feature::NamedEffects.since() {
            let (sent, is_in_doubt) = sent_by_handler(version, true, (NEW, None));
            let stores_stability = (13..=14).contains(&version);
            assert_eq!((sent.has_stable_key.is_some(), is_in_doubt), (stores_stability, true));
        }
    });
}
