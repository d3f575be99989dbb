//! The keys of named effects, in a cluster and in its restored copy.

use std::collections::BTreeSet;

use balsa_engine::testing::{Text, engine, on_a_wasm_thread};
use balsa_host::{Activation, Call, Code, Host, Outcome};

use super::club;
use super::model::HOUR_MS;
use super::world::call_of;

const MINUTE_MS: u64 = 60_000;

/// A waiting effect.
#[derive(Debug, PartialEq)]
struct Payout {
    payee: String,
    key: String,
    awaits_approval: bool,
}

fn with_payouts(test: impl FnOnce(&mut Host) + Send) {
    let [wasm] = club::payouts();
    on_a_wasm_thread(|| {
        let mut host = Host::new(engine(), 0).unwrap();
        host.activate(&Code::load(host.engine(), wasm).unwrap(), &Activation::default()).unwrap();
        test(&mut host);
    });
}

fn place(host: &mut Host, order: &str, key: &str) {
    let call = Call { key: key.into(), ..call_of("Place", &Text { text: order.into() }) };
    assert!(matches!(host.call(&call).unwrap().outcome, Outcome::Ok(_)));
}

/// The payouts once so much time has passed.
fn payouts_after(host: &mut Host, ms: u64) -> Vec<Payout> {
    assert!(host.advance(ms).unwrap());
    let payout = |effect: balsa_protocol::command::Effect| Payout {
        awaits_approval: host.view().may_have_had_another_key(&effect),
        payee: String::from_utf8(effect.body.to_vec()).unwrap(),
        key: effect.key,
    };
    host.effects().unwrap().into_iter().map(payout).collect()
}

#[test]
fn a_timer_that_runs_again_pays_with_the_same_key_although_its_request_has_changed() {
    with_payouts(|host| {
        place(host, "renew ann", "");
        let backup = host.mark().unwrap();
        let first = payouts_after(host, MINUTE_MS);
        let path = host.effects().unwrap().remove(0).path;

        host.restore_mark(&backup, HOUR_MS).unwrap();
        assert_eq!(payouts_after(host, 0), first);
        assert_ne!(host.effects().unwrap()[0].path, path);
    });
}

#[test]
fn a_recurring_timer_that_has_lost_only_one_run_needs_no_approval() {
    with_payouts(|host| {
        place(host, "subscribe ann", "");
        let backup = host.mark().unwrap();
        let first = payouts_after(host, MINUTE_MS);

        host.restore_mark(&backup, MINUTE_MS / 2).unwrap();
        assert_eq!(payouts_after(host, 0), first);
        assert!(!payouts_after(host, MINUTE_MS / 2)[1].awaits_approval);
    });
}

#[test]
fn a_lost_command_that_runs_again_gives_each_payee_and_each_timer_its_first_key() {
    with_payouts(|host| {
        for order in ["owe ann", "owe bob"] {
            place(host, order, "");
        }
        let backup = host.mark().unwrap();
        let pay_all = |host: &mut Host| {
            place(host, "pay", "run-17");
            place(host, "renew cy", "order-18");
            payouts_after(host, MINUTE_MS)
        };
        let first = pay_all(host);
        assert_eq!(Vec::from_iter(first.iter().map(|it| &*it.payee)), ["ann", "bob", "cy"]);

        host.restore_mark(&backup, HOUR_MS).unwrap();
        place(host, "forgive ann", "");
        assert_eq!(pay_all(host), first[1..]);
    });
}

#[test]
fn each_run_of_a_timer_pays_with_a_key_of_its_own_even_for_the_same_time() {
    with_payouts(|host| {
        place(host, "subscribe ann", "");
        for key in ["", "", "order-1", "order-2"] {
            place(host, "renew-at-1 ann", key);
            payouts_after(host, 0);
        }
        let keys = payouts_after(host, 3 * MINUTE_MS).into_iter().map(|it| it.key);
        assert_eq!(BTreeSet::from_iter(keys).len(), 7);
    });
}

#[test]
fn a_timer_that_a_repeat_sets_awaits_approval_only_if_the_earlier_cluster_could_have_run_it() {
    with_payouts(|host| {
        for order in ["invoice ann", "invoice late", "subscribe bob"] {
            place(host, order, "");
        }
        let backup = host.mark().unwrap();
        host.restore_mark(&backup, HOUR_MS).unwrap();
        place(host, "invoice new", "");

        // Bob's first two runs may do the work of the sixty that the earlier cluster made.
        let payouts = payouts_after(host, 3 * MINUTE_MS);
        let mut held =
            Vec::from_iter(payouts.iter().filter(|it| it.awaits_approval).map(|it| &*it.payee));
        held.sort_unstable();
        assert_eq!((held, payouts.len()), (vec!["ann", "bob", "bob"], 6), "{payouts:?}");

        host.outage(366 * 24 * HOUR_MS).unwrap();
        let late = payouts_after(host, 0).into_iter().find(|it| it.payee == "late");
        assert!(late.is_some_and(|it| !it.awaits_approval));
    });
}

#[test]
fn a_timer_keeps_its_key_if_a_lost_command_has_moved_it() {
    with_payouts(|host| {
        for order in ["renew ann", "subscribe bob", "report"] {
            place(host, order, "");
        }
        let backup = host.mark().unwrap();
        place(host, "postpone ann", "");
        let keys = |payouts: Vec<Payout>| BTreeSet::from_iter(payouts.into_iter().map(|it| it.key));
        let first = keys(payouts_after(host, 2 * MINUTE_MS));
        assert_eq!(first.len(), 3);

        host.restore_mark(&backup, HOUR_MS).unwrap();
        assert_eq!(keys(payouts_after(host, 0)), first);
    });
}

#[test]
fn a_repeat_awaits_approval_if_its_name_or_its_chosen_key_has_a_new_id() {
    with_payouts(|host| {
        for order in ["refund name", "refund key"] {
            place(host, order, "");
        }
        let backup = host.mark().unwrap();
        host.restore_mark(&backup, HOUR_MS).unwrap();
        let held = payouts_after(host, 0).into_iter().map(|it| it.awaits_approval);
        assert_eq!(Vec::from_iter(held), [true, true]);
    });
}

#[test]
fn a_timer_with_a_new_id_awaits_approval_if_its_command_may_be_the_retry_of_a_lost_one() {
    with_payouts(|host| {
        let backup = host.mark().unwrap();
        host.restore_mark(&backup, HOUR_MS).unwrap();
        let is_held = |host: &mut Host, order, key, due_ms| {
            place(host, order, key);
            host.outage(due_ms).unwrap();
            payouts_after(host, 0).pop().unwrap().awaits_approval
        };
        assert!(is_held(host, "charge ann", "order-17", MINUTE_MS));
        assert!(!is_held(host, "charge bob", "", MINUTE_MS), "a command without a key is new");
        assert!(is_held(host, "charge-at-0 dan", "order-16", 0));
        assert!(!is_held(host, "charge-at-0 eve", "", 0));

        // The earlier cluster had no time to run this timer.
        place(host, "charge late", "order-18");
        host.outage(24 * HOUR_MS).unwrap();
        assert!(!is_held(host, "charge cy", "order-19", MINUTE_MS), "no client retries so late");
        host.outage(365 * 24 * HOUR_MS).unwrap();
        let late = payouts_after(host, 0).pop().unwrap();
        assert_eq!((&*late.payee, late.awaits_approval), ("late", false));
    });
}
