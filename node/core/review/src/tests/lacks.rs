//! What the copy lacks, or has in another way than the real state, rejects no version.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use balsa_engine::command::Outcome;
use balsa_engine::testing::harness::{alarm, tape_call};
use balsa_engine::testing::shop::{SHOP, request};
use balsa_engine::testing::{Tape, courier, module_wasm};
use balsa_protocol::command::TrialFindingKind::{ExcusedTrap, Trap};
use balsa_protocol::command::command::Kind;
use balsa_protocol::command::{self as pb, EffectState, TrialVerdict};

use super::work::{DECLARED, Plan};
use super::{PUT, Pot, SPARE, TRAPS, keyed, rebuilt, text, with_module, with_pot, with_shop};

/// Overwrites one row with 9 MB in all, so that the copy moves to a file before the next step.
pub(super) const WRITES_MUCH: &str = "(i32.store (i32.const 80000) (i32.const 150))
    (loop $again
      (call $put (i32.const 70000) (i32.const 2) (i32.const 0) (i32.const 60000))
      (i32.store (i32.const 80000) (i32.sub (i32.load (i32.const 80000)) (i32.const 1)))
      (br_if $again (i32.load (i32.const 80000))))";

#[test]
fn after_a_migration_calls_have_their_real_indexes_times_and_random_bytes() {
    with_module("tape", &Tape::default().wasm(), |real| {
        let report = real.trial(&Tape { backfill: 30, ..Tape::default() }.wasm(), |real| {
            (0..5).for_each(|_| drop(real.enter(tape_call("Now", "", ""))));
        });
        report.assert_harmless(&[]);
        assert_eq!(report.counts("tape.v1.Tape/Now"), [5, 0, 0]);
    });
}

#[test]
fn a_retry_that_was_answered_from_memory_is_not_tried() {
    with_pot(Pot::default(), |real| {
        real.enter(keyed(PUT, "!", "a key"));
        let report = real.trial(&Pot { call: TRAPS, ..Pot::default() }.wasm("0.2.0"), |real| {
            real.enter(keyed(PUT, "!", "a key"));
            assert!(real.reply().replayed);
            assert!(matches!(real.enter(keyed(PUT, "!!", "a key")), Outcome::Refused(_)));
            real.enter(keyed(PUT, "a", "another key"));
        });
        report.assert_harmless(&[]);
        assert_eq!(report.counts(PUT), [1, 0, 0]);
    });
}

#[test]
fn a_copy_on_disk_needs_no_keys_or_effects_and_has_the_rows_of_callers() {
    with_shop(|real| {
        real.activate("pot", &Pot::default().wasm("0.1.0"), None);
        real.enter(keyed(PUT, "a", "a key"));
        let earlier = real.send("store");

        let mut begun = real.begin(&Pot { migrate: WRITES_MUCH, ..Pot::default() }.wasm("0.2.0"));
        let is_on_disk = Arc::new(AtomicBool::new(false));
        let noted = is_on_disk.clone();
        begun.bounds.watcher = Arc::new(move |_, uses_disk| {
            noted.fetch_or(uses_disk, Ordering::Relaxed);
            Ok(())
        });

        real.enter(keyed(PUT, "a", "a key"));
        real.answer(&[earlier], Some(200));
        real.send("store");
        real.enter(keyed(PUT, "b", "another key"));
        real.enter(request(
            SHOP,
            "Invoke",
            courier::invocation(&format!("/{PUT}"), &text("c")),
            "",
        ));
        real.now_ms += 48 * 3600 * 1000;
        real.enter(Kind::Tick(pb::Tick {}));

        let report = begun.finish();
        report.assert_harmless(&[]);
        assert!(is_on_disk.load(Ordering::Relaxed));
        assert_eq!((report.trial.to_index, report.counts(PUT)), (real.view().index(), [2, 0, 0]));
        assert_eq!(real.rows(EffectState::Waiting).len(), 1);
    });
}

#[test]
fn a_removed_method_is_no_trap_and_neither_is_the_lack_of_its_writes() {
    with_pot(Pot::default(), |real| {
        let call = "(if (i32.eqz (call $has (i32.const 115))) (then unreachable))";
        let candidate = Pot { call, lacks_spare: true, ..Pot::default() };
        let report = real.trial(&candidate.wasm("0.2.0"), |real| {
            real.enter(keyed(SPARE, "s", ""));
            real.put("a");
        });
        report.assert_harmless(&["1 call of methods that", "1 call that trapped, perhaps"]);
        assert_eq!(report.trial.verdict(), TrialVerdict::Inconclusive);
        assert_eq!(report.warned(), [ExcusedTrap]);
        assert_eq!(report.details[0].request, r#"{"text":"a"}"#);
    });
}

#[test]
fn a_trap_for_lack_of_metadata_that_the_active_version_does_not_read_is_unchecked() {
    with_pot(Pot::default(), |real| {
        let candidate = Pot { call: TRAPS, reads_tenant: true, ..Pot::default() };
        let report = real.try_pot(candidate, &["a", "!"]);
        report.assert_harmless(&["1 call without metadata"]);
        assert_eq!(report.counts(PUT), [1, 0, 0]);
    });
}

#[test]
fn a_trial_ends_at_a_change_of_its_module_but_not_at_that_of_an_unrelated_one() {
    with_pot(Pot::default(), |real| {
        let mut index = 0;
        let report = real.trial(&Pot { call: TRAPS, ..Pot::default() }.wasm("0.2.0"), |real| {
            real.activate("tape", &Tape::default().wasm(), None);
            index = real.put("!");
            real.activate("pot", &Pot::default().wasm("0.3.0"), None);
            real.put("!");
        });
        assert_eq!(report.found(), [(Trap, PUT, index)]);
        assert!(report.gaps()[0].ends_with("during the review: a module has changed"));
    });
}

#[test]
fn an_activation_that_changes_nothing_ends_no_trial() {
    with_pot(Pot::default(), |real| {
        let report = real.trial(&Pot { call: TRAPS, ..Pot::default() }.wasm("0.2.0"), |real| {
            let pb::ActiveModule { name, hash, limits, config, .. } =
                real.view().registry().row("pot").unwrap().clone();
            let same = pb::Activate { name, hash, limits, config, ..<_>::default() };
            assert!(matches!(real.enter(Kind::Activate(same)), Outcome::Ok(_)));
            real.put("!");
        });
        assert_eq!(report.found(), [(Trap, PUT, real.view().index())]);
    });
}

#[test]
fn a_trial_says_that_the_swap_of_a_caller_has_cut_it_short() {
    with_shop(|real| {
        real.activate("pot", &Pot::default().wasm("0.1.0"), None);
        let candidate = Pot { call: TRAPS, ..Pot::default() };
        let report = real.trial(&candidate.wasm("0.2.0"), |real| {
            real.put("a");
            real.courier(SHOP, "0.2.0");
            real.put("!");
        });

        report.assert_harmless(&["a module has changed"]);
        assert_eq!(report.trial.verdict(), TrialVerdict::Inconclusive);
    });
}

#[test]
fn the_timers_of_the_sdk_run_in_the_entries_of_the_real_ones() {
    let wasm = module_wasm(DECLARED);
    with_module(DECLARED, &wasm, |real| {
        let report = real.trial(&rebuilt(wasm.clone()), |real| {
            for name in ["a", "panic"] {
                let plan = Plan { names: vec![name.into()], time_ms: real.now_ms };
                real.seats("Plan", &plan);
                real.enter(alarm(DECLARED));
            }
        });
        report.assert_harmless(&[]);
        assert_eq!(report.counts("timer"), [2, 0, 0]);
    });
}
