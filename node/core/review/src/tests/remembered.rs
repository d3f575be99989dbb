//! On an idle cluster, both versions run the calls that the nodes remember, and the pending timers.

use std::sync::{Arc, Mutex};

use balsa_engine::storage::Txn;
use balsa_engine::testing::harness::set_alarm;
use balsa_engine::testing::{Tape, module_wasm};
use balsa_engine::wasm::Module;
use balsa_protocol::command::TrialFindingKind::{
    ActiveInvariantByCall, ExcusedTrap, InvariantByCall, NearFuelLimit, Trap,
};
use balsa_protocol::command::{self as pb, TrialVerdict, command::Kind};
use balsa_protocol::limits::Replicated;

use super::invariants::{BREAKS, checked};
use super::work::{DECLARED, Plan};
use super::{Begun, GET, PUT, Pot, Real, Report, SPARE, TRAPS, rebuilt, with_module, with_pot};
use crate::{Rewind, Rewinds};

const DAY_MS: u64 = 24 * 3600 * 1000;

#[test]
fn a_trap_in_a_remembered_command_or_query_is_a_finding() {
    with_pot(Pot::default(), |real| {
        for method in [SPARE, GET] {
            let calls = [(PUT, "a"), (method, "!odd"), (GET, "b")];
            let report = real.recall(Pot { call: TRAPS, ..Pot::default() }, &calls);
            assert_eq!(report.found(), [(Trap, method, 0)]);
            assert_eq!(report.details[0].request, r#"{"text":"!odd"}"#);
        }
    });
}

#[test]
fn a_version_passes_only_if_each_method_was_tried() {
    with_pot(Pot::default(), |real| {
        let quiet = Pot { alarm: "", ..Pot::default() };
        let some = real.recall(quiet, &[(PUT, "a")]);
        assert_eq!(some.trial.verdict(), TrialVerdict::Inconclusive);
        assert_eq!(
            some.trial.unchecked[0],
            format!("methods without a request to try: {GET}, {SPARE}")
        );

        // Each method responds with its log index, its time and its random bytes.
        let timed = Pot {
            call: "(if (call $is (i32.const 116)) (then (call $alarm (i64.const 1))))",
            ..quiet
        };
        let all = real.recall(timed, &[(PUT, "a"), (GET, "a"), (SPARE, "t"), (PUT, "b")]);
        assert_eq!(
            (all.trial.verdict(), &all.trial.unchecked[..]),
            (TrialVerdict::Passed, &[][..])
        );
        assert_eq!(
            [PUT, GET, SPARE].map(|method| all.counts(method)),
            [[2, 0, 0], [1, 0, 0], [1, 0, 0]]
        );
    });
}

#[test]
fn a_method_whose_requests_only_get_errors_now_is_unchecked_but_must_not_trap() {
    let refuses = Pot {
        call: "(if (call $is (i32.const 33)) (then (return (i32.const 9))))",
        ..Pot::default()
    };
    with_pot(refuses, |real| {
        let calls = [(PUT, "a"), (SPARE, "!")];
        real.recall(refuses, &calls).assert_harmless(&[&format!("all got an error now: {SPARE}")]);
        let report = real.recall(Pot { call: TRAPS, ..Pot::default() }, &calls);
        assert_eq!(report.found(), [(Trap, SPARE, 0)]);
    });
}

/// Runs commands. Returns what reviews a version on an idle cluster that remembers the first one.
fn after_commands<'a>(
    real: &'a mut Real<'_>,
    requests: &'a [&str],
) -> impl Fn(Pot<'_>) -> Report + 'a {
    let rewinds = Arc::new(Mutex::new(Rewinds::default()));
    let observer = rewinds.clone();
    real.machine.observe_calls(Arc::new(move |call: &pb::Call, module: &Module, txn: &Txn| {
        observer.lock().unwrap().offer(call, module, txn);
    }));
    for request in requests {
        real.put(request);
    }

    let real = Real(&mut *real.0);
    move |candidate| {
        let rewinds = Rewind::all_of(rewinds.lock().unwrap().select(|_| true));
        let begun = real.begin(&candidate.wasm("0.2.0")).remembering(&[(PUT, requests[0])]);
        Begun { rewinds, ..begun }.finish()
    }
}

#[test]
fn a_command_that_succeeds_only_once_must_keep_the_invariant() {
    let once = "(if (i32.and (call $is (i32.const 33)) (call $has (i32.const 33)))
        (then (return (i32.const 6))))";
    let faulty = &format!("{once} {BREAKS}");
    with_pot(Pot { call: once, ..checked() }, |real| {
        let review = after_commands(real, &["!"]);
        assert_eq!(review(Pot { call: faulty, ..checked() }).found(), [(InvariantByCall, PUT, 0)]);
        let lax = Pot { call: faulty, check: "nop", ..Pot::default() };
        assert_eq!(review(lax).found(), [(ActiveInvariantByCall, PUT, 0)]);
    });

    // `!` deletes row 0, and `y` needs that row. So both versions break this on the earlier rows.
    let count =
        "(if (call $is (i32.const 33)) (then (drop (call $delete (i32.const 70100) (i32.const 1))))
        (else (call $put (i32.const 70100) (i32.const 1) (i32.const 0) (i32.const 1))))";
    let check = "(if (i32.and (call $has (i32.const 121)) (i32.eqz (call $has (i32.const 0))))
        (then (return (i32.const 9))))";
    let active = Pot { call: &format!("{once} {count}"), check, ..Pot::default() };
    with_pot(active, |real| {
        let review = after_commands(real, &["!", "y"]);
        review(active).assert_harmless(&[]);
        let other_writes = Pot { call: &format!("{faulty} {count}"), ..active };
        review(other_writes).assert_harmless(&["the invariant after pot.v1.Pot/Put, which"]);
    });
}

#[test]
fn a_command_that_succeeds_only_once_is_tried_on_its_earlier_rows() {
    // The second run fails, or succeeds without a write.
    for (code, gaps) in [(6, &["all got an error now"][..]), (0, &[])] {
        let once = &format!(
            "(if (call $has (i32.const 33))
               (then (call $output (i32.const 0) (i32.const 0)) (return (i32.const {code}))))"
        );
        with_pot(Pot { call: once, ..Pot::default() }, |real| {
            let review = after_commands(real, &["!odd"]);
            let faulty = Pot { call: &format!("{once} {TRAPS}"), ..Pot::default() };
            let report = review(faulty);
            assert_eq!(report.found(), [(Trap, PUT, 0)]);
            assert_eq!(report.details[0].request, r#"{"text":"!odd"}"#);

            review(Pot { call: once, ..Pot::default() }).assert_harmless(&[]);
            let migrating = Pot { migrate: "(call $set (i32.const 109))", ..faulty };
            review(migrating).assert_harmless(gaps);
        });
    }
}

#[test]
fn a_remembered_call_of_a_removed_method_excuses_no_trap() {
    with_pot(Pot::default(), |real| {
        let candidate = Pot { call: TRAPS, lacks_spare: true, ..Pot::default() };
        assert_eq!(real.recall(candidate, &[(SPARE, "s"), (PUT, "!")]).found(), [(Trap, PUT, 0)]);
    });
}

#[test]
fn a_remembered_command_that_breaks_the_invariant_is_named() {
    with_pot(checked(), |real| {
        let mut calls = [(PUT, "a"); 600];
        calls[300] = (SPARE, "!odd");
        let report = real.recall(Pot { call: BREAKS, ..checked() }, &calls);
        assert_eq!(report.found(), [(InvariantByCall, SPARE, 0)]);
        assert_eq!(report.details[0].request, r#"{"text":"!odd"}"#);
    });
}

#[test]
fn a_call_near_its_fuel_limit_is_a_warning() {
    let spins =
        "(if (call $is (i32.const 33)) (then (i32.store (i32.const 80000) (i32.const 100000))
        (loop $again
          (i32.store (i32.const 80000) (i32.sub (i32.load (i32.const 80000)) (i32.const 1)))
          (br_if $again (i32.load (i32.const 80000))))))";
    let candidate = Pot { call: spins, ..Pot::default() };
    with_pot(Pot::default(), |real| {
        let methods = real.recall(candidate, &[(PUT, "!")]).trial.methods;
        let fuel = methods.iter().map(|method| method.candidate_fuel).sum::<u64>();

        for (percent, warnings) in [(79, vec![]), (81, vec![NearFuelLimit])] {
            let limits = Replicated { command_fuel: fuel * 100 / percent, ..Replicated::default() };
            real.enter(Kind::SetLimits(pb::SetLimits {
                limits: Some(limits.into()),
                ..<_>::default()
            }));
            let report = real.recall(candidate, &[(PUT, "a"), (PUT, "!"), (PUT, "!!")]);
            assert_eq!((report.found(), report.warned()), (vec![], warnings));
        }
    });
}

#[test]
fn a_timer_that_is_due_next_week_is_tried() {
    let active = Tape { alarm: true, ..Tape::default() };
    // The alarm traps if there is a row `t`.
    let candidate = Tape { migrate: "(call $note (i32.const 116) (i32.const 1))", ..active }.wasm();
    with_module("tape", &active.wasm(), |real| {
        assert_eq!(real.begin(&candidate).finish().found(), []);
        let next_week = real.now_ms + 7 * DAY_MS;
        real.enter(set_alarm("Tape", next_week));
        assert_eq!(real.begin(&candidate).finish().found()[0], (Trap, "timer", 0));
    });
}

#[test]
fn timers_that_are_still_due_after_the_last_leap_are_unchecked() {
    let again = "(call $alarm (i64.const 1))";
    let endless = Pot { call: again, alarm: again, ..Pot::default() };
    with_pot(endless, |real| {
        real.put("a");
        real.recall(endless, &[])
            .assert_harmless(&["the rest of the pending timers: there are too"]);
    });
}

#[test]
fn a_timer_that_would_trap_in_the_active_version_too_rejects_nothing() {
    let wasm = module_wasm(DECLARED);
    with_module(DECLARED, &wasm, |real| {
        let time_ms = real.now_ms + DAY_MS;
        real.seats("Plan", &Plan { names: vec!["a".into(), "panic".into()], time_ms });
        let report = real.begin(&rebuilt(wasm.clone())).finish();
        report.assert_harmless(&["as timers of the active version do"]);
        assert_eq!(report.warned()[0], ExcusedTrap);
    });
}
