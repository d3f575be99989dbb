//! The entries that follow the copied state: commands, timers, handlers and calls of other modules.

use balsa_protocol::admin::LogsRequest;
use balsa_protocol::command::TrialFindingKind::Trap;
use balsa_protocol::command::{EffectState, TrialVerdict};

use balsa_engine::command::{Outcome, TrapClass};
use balsa_engine::testing::harness::{alarm, fingerprint, set_alarm, tape_call};
use balsa_engine::testing::shop::{SHOP, Shop, request};
use balsa_engine::testing::{Tape, clerk, courier};

use super::{GET, PUT, Pot, SPARE, TRAPS, keyed, rebuilt, text, with_module, with_pot, with_shop};

fn with_alarm() -> Tape<'static> {
    Tape { alarm: true, ..Tape::default() }
}

#[test]
fn a_trap_on_a_call_that_has_succeeded_is_a_finding_whose_request_is_only_in_the_details() {
    with_pot(Pot::default(), |real| {
        let from = real.view().index();
        let report = real.try_pot(Pot { call: TRAPS, ..Pot::default() }, &["a", "!secret", "b"]);

        assert_eq!(report.trial.verdict(), TrialVerdict::Rejected);
        assert_eq!([report.trial.from_index, report.trial.to_index], [from, from + 3]);
        assert_eq!(report.found(), [(Trap, PUT, from + 2)]);
        assert_eq!(report.trial.findings[0].trap, TrapClass::Unreachable as u32);
        assert_eq!([PUT, GET].map(|it| report.counts(it)), [[2, 0, 1], [0, 0, 0]]);

        let [detail] = &report.details[..] else { panic!("{report:?}") };
        assert_eq!(detail.request, r#"{"text":"!secret"}"#);
        assert!(detail.message.contains("unreachable") && detail.backtrace.contains("  in "));
        assert!(!format!("{:?}", report.trial).contains("secret"));
    });
}

#[test]
fn running_out_of_the_real_fuel_is_a_finding() {
    with_pot(Pot::default(), |real| {
        let report = real.try_pot(Pot { call: "(loop $a (br $a))", ..Pot::default() }, &["a"]);
        assert_eq!(report.trial.findings[0].trap, TrapClass::OutOfFuel as u32);
    });
}

#[test]
fn a_call_that_traps_in_the_active_version_rejects_nothing() {
    for (active, candidate, counts) in [(TRAPS, TRAPS, [1, 0, 0]), (TRAPS, "", [0, 1, 0])] {
        with_pot(Pot { call: active, ..Pot::default() }, |real| {
            let wasm = Pot { call: candidate, ..Pot::default() }.wasm("0.2.0");
            let report = real.trial(&wasm, |real| drop(real.enter(keyed(PUT, "!", ""))));
            assert_eq!((report.found(), report.counts(PUT)), (vec![], counts));
        });
    }
}

#[test]
fn other_answers_and_more_fuel_are_only_reported() {
    with_pot(Pot::default(), |real| {
        let call = "(drop (call $has (i32.const 0))) (drop (call $has (i32.const 0)))
            (drop (call $has (i32.const 0))) (drop (call $has (i32.const 0)))
            (if (call $is (i32.const 98)) (then (return (i32.const 9))))";
        let report = real.try_pot(Pot { call, ..Pot::default() }, &["a", "b", "c"]);

        report.assert_harmless(&[]);
        assert_eq!(report.counts(PUT), [2, 0, 0]);
        let put = report.trial.methods.iter().find(|it| it.method == PUT).unwrap();
        assert_eq!(put.new_errors, 1);
        assert!(0 < put.active_fuel && put.active_fuel < put.candidate_fuel, "{put:?}");
    });
}

#[test]
fn a_call_that_traps_or_is_now_an_error_adds_no_fuel() {
    with_pot(Pot::default(), |real| {
        for call in ["(loop $a (br $a))", "(return (i32.const 9))"] {
            let report = real.try_pot(Pot { call, ..Pot::default() }, &["a"]);
            let put = report.trial.methods.iter().find(|it| it.method == PUT).unwrap();
            assert_eq!(
                [put.trapped + put.new_errors, put.active_fuel, put.candidate_fuel],
                [1, 0, 0]
            );
        }
    });
}

#[test]
fn without_calls_and_an_invariant_nothing_is_checked() {
    with_pot(Pot::default(), |real| {
        let report = real.try_pot(Pot { call: TRAPS, ..Pot::default() }, &[]);
        assert_eq!(report.trial.verdict(), TrialVerdict::Unchecked);
        assert_eq!([PUT, GET, SPARE].map(|it| report.counts(it)), [[0; 3]; 3]);
    });
}

#[test]
fn the_same_code_and_a_version_that_is_migrating_have_no_trial() {
    let wasm = Tape::default().wasm();
    with_module("tape", &wasm, |real| {
        assert!(!real.begin(&wasm).candidate.needs_rehearsal(&real.view()));
        real.activate("tape", &Tape { backfill: 3, ..Tape::default() }.wasm(), None);
        real.begin(&wasm).finish().assert_harmless(&["the active version was still migrating"]);
    });
}

#[test]
fn a_trial_changes_no_row_and_logs_and_measures_no_call() {
    // Versions share their meters, so no other test may use this name.
    let quiet = |call, version| Pot { call, ..Pot::default() }.named("quiet", version);
    let [put, get] = ["quiet.v1.Pot/Put", "quiet.v1.Pot/Get"];
    with_module("quiet", &quiet(TRAPS, "0.1.0"), |real| {
        let traces = |real: &Shop| {
            let view = real.view();
            let request = LogsRequest { limit: Some(100), ..LogsRequest::default() };
            let module = &view.registry().get("quiet").unwrap().module;
            let runs: Vec<_> =
                module.methods().iter().map(|it| module.meter(it).fuel.count()).collect();
            (fingerprint(&real.machine), view.logs(&request, String::new()).lines, runs)
        };
        let begun =
            real.begin(&quiet("unreachable", "0.2.0")).remembering(&[(get, "!"), (put, "b")]);
        real.enter(keyed(put, "a", ""));

        let before = traces(real);
        let report = begun.finish();
        assert_eq!([get, put].map(|it| report.counts(it)), [[1, 0, 0], [0, 0, 2]]);
        assert_eq!(traces(real), before);
    });
}

#[test]
fn a_timer_that_traps_is_a_finding_unless_the_active_version_fails_in_a_timer_too() {
    // The alarm traps if there is a row `t`.
    let migrate = "(call $note (i32.const 116) (i32.const 1))";
    let candidate = Tape { migrate, ..with_alarm() }.wasm();
    for fails_too in [false, true] {
        with_module("tape", &with_alarm().wasm(), |real| {
            let from = real.view().index();
            let report = real.trial(&candidate, |real| {
                real.enter(set_alarm("Tape", 1));
                real.enter(alarm("tape"));
                if fails_too {
                    real.enter(tape_call("Put", "t=trap", ""));
                    real.enter(set_alarm("Tape", 1));
                    assert!(matches!(real.enter(alarm("tape")), Outcome::Trap(_)));
                }
            });

            if fails_too {
                assert!(
                    report.found().is_empty()
                        && report.gaps().concat().contains("of timers that trapped")
                );
            } else {
                assert_eq!(report.found(), [(Trap, "timer", from + 2)]);
            }
        });
    }
}

#[test]
fn a_timer_that_only_the_candidate_has_must_not_trap() {
    let migrate = "(call $note (i32.const 116) (i32.const 1)) (call $alarm (i64.const 1))";
    with_module("tape", &with_alarm().wasm(), |real| {
        let report = real.trial(&Tape { migrate, ..with_alarm() }.wasm(), |real| {
            real.enter(tape_call("Put", "a=1", ""));
        });
        assert_eq!(report.found()[0], (Trap, "timer", real.view().index()));
    });
}

#[test]
fn a_handler_that_traps_is_a_finding_and_the_copy_sends_nothing() {
    with_shop(|real| {
        // The handler `trap` fails only in 0.1.0.
        real.courier(SHOP, "0.2.0");
        let earlier = real.send("store");
        let report = real.trial(&courier::wasm(SHOP, "0.1.0"), |real| {
            let rows = [earlier, real.send("store"), real.send("trap")];
            real.answer(&rows, Some(200));
        });

        assert_eq!(report.counts("answers"), [2, 0, 1]);
        assert_eq!(report.found(), [(Trap, "answers", real.view().index())]);
        assert_eq!(real.counts(), [0; 4]);
    });
}

#[test]
fn a_call_by_another_module_counts_for_the_method_of_the_candidate() {
    with_shop(|real| {
        real.activate("pot", &Pot::default().wasm("0.1.0"), None);
        let report = real.trial(&Pot { call: TRAPS, ..Pot::default() }.wasm("0.2.0"), |real| {
            real.send("store");
            for sent in ["a", "!"] {
                let invocation = courier::invocation(&format!("/{PUT}"), &text(sent));
                assert!(matches!(
                    real.enter(request(SHOP, "Invoke", invocation, "")),
                    Outcome::Ok(_)
                ));
            }
        });

        assert_eq!(report.counts(PUT), [1, 0, 1]);
        assert_eq!(report.found(), [(Trap, PUT, real.view().index())]);
        assert_eq!(report.trial.methods.len(), 3, "it has no method of the caller");
    });
}

#[test]
fn an_answer_finds_its_effect_although_the_copy_has_other_numbers() {
    with_module("clerk", &clerk::wasm("clerk"), |real| {
        real.set_targets([courier::target("mail")]);
        real.activate("other", &clerk::wasm("other"), None);
        let report = real.trial(&rebuilt(clerk::wasm("clerk")), |real| {
            // The copy leaves out the calls of a module that is no concern of the candidate.
            real.enter(keyed("other.v1.Tape/Plain", "a", ""));
            real.enter(keyed("clerk.v1.Tape/Plain", "a", ""));
            let rows = real.rows(EffectState::Waiting);
            assert_eq!(real.answer(&rows, Some(200)), [2]);
        });
        report.assert_harmless(&[]);
        assert_eq!(report.counts("answers"), [1, 0, 0]);
    });
}

#[test]
fn an_answer_finds_the_effect_of_a_command_with_an_idempotency_key() {
    with_module("clerk", &clerk::wasm("clerk"), |real| {
        real.set_targets([courier::target("mail")]);
        let report = real.trial(&rebuilt(clerk::wasm("clerk")), |real| {
            real.enter(keyed("clerk.v1.Tape/Plain", "a", "order-17"));
            let rows = real.rows(EffectState::Waiting);
            assert_eq!(real.answer(&rows, Some(200)), [1]);
        });
        report.assert_harmless(&[]);
        assert_eq!(report.counts("answers"), [1, 0, 0]);
    });
}
