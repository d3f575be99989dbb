//! Only an invariant that has held can reject a version.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use balsa_engine::testing::append_section;
use balsa_protocol::command::InvariantResult::{self, Fails, Passes, Unchecked, Unspecified};
use balsa_protocol::command::TrialFindingKind::{
    ActiveInvariantByCall, ActiveInvariantByMigration, InvariantByBoth, InvariantByCall,
    InvariantByMigration, InvariantFailedBefore, InvariantRemoved, InvariantUnexplained,
};
use balsa_protocol::command::{self as pb, TrialVerdict, command::Kind};
use balsa_sdk::abi;
use prost::Message;

use super::lacks::WRITES_MUCH;
use super::{PUT, Pot, Real, Report, with_pot};
use crate::{Stage, Urgency};

/// There is no row `x`.
const NO_X: &str = "(if (call $has (i32.const 120)) (then (return (i32.const 9))))";
/// There is no row `x` or `y`.
const STRICTER: &str = "(if (i32.or (call $has (i32.const 120)) (call $has (i32.const 121)))
    (then (return (i32.const 9))))";
pub(super) const SETS_X: &str = "(call $set (i32.const 120))";
const DELETES_X: &str = "(i32.store8 (i32.const 70000) (i32.const 120))
    (drop (call $delete (i32.const 70000) (i32.const 1)))";
/// An invariant that always holds.
const LAX: &str = "nop";
const SETS_M: &str = "(call $set (i32.const 109))";
/// For a request that begins with `!`.
pub(super) const BREAKS: &str = "(if (call $is (i32.const 33)) (then (call $set (i32.const 120))))";

pub(super) fn checked() -> Pot<'static> {
    Pot { check: NO_X, ..Pot::default() }
}

fn results(report: &Report) -> [InvariantResult; 2] {
    [report.trial.invariant_before(), report.trial.invariant_after()]
}

#[test]
fn an_invariant_that_holds_passes_also_without_calls() {
    with_pot(checked(), |real| {
        for requests in [&[][..], &["a"]] {
            let report = real.try_pot(checked(), requests);
            report.assert_harmless(&[]);
            assert_eq!(results(&report), [Passes; 2]);
        }
    });
}

#[test]
fn a_check_that_only_compares_indexes_is_no_invariant() {
    with_pot(Pot::default(), |real| {
        let mut wasm = Pot { migrate: SETS_X, ..checked() }.wasm("0.2.0");
        append_section(&mut wasm, "balsa.no_invariant", b"");
        let report = real.trial(&wasm, |_| ());
        report.assert_harmless(&[]);
        assert_eq!(results(&report), [Unspecified; 2]);
    });
}

#[test]
fn the_call_that_has_broken_the_invariant_is_found_wherever_it_is() {
    with_pot(checked(), |real| {
        for culprit in [0, 1, 255, 256, 257, 511, 512, 519] {
            let mut requests = ["a"; 520];
            requests[culprit] = "!odd";
            let index = real.view().index() + 1 + culprit as u64;
            let report = real.try_pot(Pot { call: BREAKS, ..checked() }, &requests);

            assert_eq!(report.found(), [(InvariantByCall, PUT, index)]);
            assert_eq!(report.details[0].request, r#"{"text":"!odd"}"#);
            assert_eq!((results(&report), report.gaps()), ([Passes, Fails], vec![]));
        }
    });
}

#[test]
fn a_broken_invariant_rejects_the_version_also_if_no_call_can_be_named() {
    // While there is a row `x` and no row `z`, the invariant needs more memory than it has.
    let check = format!(
        "(if (i32.and (call $has (i32.const 120)) (i32.eqz (call $has (i32.const 122))))
           (then (drop (memory.grow (i32.const 4000))) unreachable)) {NO_X}"
    );
    with_pot(checked(), |real| {
        let candidate = Pot { call: BREAKS, check: &check, ..Pot::default() };
        let report = real.try_pot(candidate, &["a", "!", "a", "a", "z"]);
        assert_eq!(report.found(), [(InvariantByCall, "", real.view().index())]);
        assert_eq!(report.gaps(), ["which call has broken the invariant"]);
    });
}

#[test]
fn calls_that_break_the_invariant_in_the_active_version_too_reject_nothing() {
    // The active version need not have the invariant.
    for check in [NO_X, ""] {
        with_pot(Pot { call: BREAKS, check, ..Pot::default() }, |real| {
            let candidate = Pot { call: BREAKS, migrate: SETS_M, ..checked() };
            for report in [real.recall(candidate, &[(PUT, "!")]), real.try_pot(candidate, &["!"])] {
                report.assert_harmless(&["which the active version breaks too"]);
                assert_eq!(report.warned(), [InvariantByBoth]);
            }
        });
    }
}

#[test]
fn a_stricter_invariant_that_old_data_violates_hides_no_call_that_breaks_the_old_one() {
    with_pot(checked(), |real| {
        real.put("y");
        let candidate = Pot { call: BREAKS, check: STRICTER, ..Pot::default() };
        let report = real.recall(candidate, &[(PUT, "!")]);
        assert_eq!(report.found(), [(ActiveInvariantByCall, PUT, 0)]);
    });
}

#[test]
fn the_active_invariant_judges_a_version_with_a_weaker_one_until_an_operator_accepts_that() {
    with_pot(checked(), |real| {
        let lax = Pot { check: LAX, ..Pot::default() };
        real.recall(lax, &[(PUT, "!")]).assert_harmless(&[]);

        let report = real.try_pot(Pot { migrate: SETS_X, ..lax }, &[]);
        assert_eq!(report.found(), [(ActiveInvariantByMigration, "migrate", real.view().index())]);

        let faulty = Pot { call: BREAKS, ..lax };
        let report = real.try_pot(faulty, &["a", "!"]);
        assert_eq!(report.found(), [(ActiveInvariantByCall, PUT, real.view().index())]);
        assert_eq!(results(&report), [Passes; 2], "those are of the new invariant");

        let begin = || real.begin(&faulty.wasm("0.2.0")).remembering(&[(PUT, "!")]);
        let mut accepting = begin();
        accepting.candidate.allowed.ids.push(begin().run().0.objections()[0].id());
        assert_eq!(accepting.finish().trial.verdict(), TrialVerdict::Accepted);
    });
}

#[test]
fn a_version_without_the_invariant_is_an_objection_except_in_a_hotfix_or_a_rollback() {
    with_pot(checked(), |real| {
        assert_eq!(real.recall(Pot::default(), &[]).found(), [(InvariantRemoved, "", 0)]);

        let faulty = Pot { call: BREAKS, ..Pot::default() }.wasm("0.2.0");
        let begin = || real.begin(&faulty).remembering(&[(PUT, "!")]);
        let (review, _) = begin().run();
        let found = [(ActiveInvariantByCall, PUT, 0), (InvariantRemoved, "", 0)];
        assert_eq!((Report::of(&review).found(), review.objections().len()), (found.into(), 1));

        for urgency in [Urgency::Hotfix, Urgency::Rollback] {
            let mut begun = begin();
            begun.candidate.urgency = urgency;
            assert_eq!(begun.run().0.rejection(), None);
        }
    });
}

#[test]
fn a_hotfix_that_repairs_the_rows_is_not_rejected_for_the_bug_that_has_broken_them() {
    // The hotfix may be the first version with the invariant, or with so strict an invariant.
    for check in [NO_X, "", LAX] {
        with_pot(Pot { call: BREAKS, check, ..Pot::default() }, |real| {
            real.put("!");
            let fix = Pot { call: BREAKS, migrate: DELETES_X, ..checked() };
            for report in [real.recall(fix, &[(PUT, "!")]), real.try_pot(fix, &["!"])] {
                report.assert_harmless(&["which fails already"]);
                assert_eq!(report.warned(), [InvariantFailedBefore]);
            }
        });
    }
}

#[test]
fn an_active_invariant_that_cannot_read_the_new_rows_judges_nothing() {
    let [old, new] = ["old", "new"].map(declaring_item);
    with_pot(Pot { declaration: Some(&old), ..checked() }, |real| {
        let candidate =
            Pot { migrate: SETS_X, check: LAX, declaration: Some(&new), ..Pot::default() };
        real.try_pot(candidate, &["a"]).assert_harmless(&["the active version's invariant"]);
    });
}

fn declaring_item(name: &str) -> Vec<u8> {
    let item =
        abi::Collection { name: name.into(), kind: abi::Kind::Item.into(), ..<_>::default() };
    abi::Declaration { collections: vec![item], ..<_>::default() }.encode_to_vec()
}

#[test]
fn an_invariant_that_needs_its_long_migration_excuses_no_call() {
    let check = format!("(if (i32.eqz (call $has (i32.const 109))) (then unreachable)) {NO_X}");
    let migrate = format!("{SETS_M} {WRITES_MUCH}");
    let [old, new] = ["old", "new"].map(declaring_item);

    // Without declarations, the new invariant seems to fail on the real rows. The old one does not.
    for (old, new, kind) in
        [(Some(&old[..]), Some(&new[..]), InvariantByCall), (None, None, ActiveInvariantByCall)]
    {
        with_pot(Pot { declaration: old, ..checked() }, |real| {
            let faulty = Pot { call: BREAKS, declaration: new, ..Pot::default() };
            let faulty = Pot { check: &check, migrate: &migrate, ..faulty };
            for report in [real.recall(faulty, &[(PUT, "!")]), real.try_pot(faulty, &["!"])] {
                assert_eq!(report.found()[0].0, kind, "{report:?}");
            }
        });
    }
}

#[test]
fn an_invariant_gets_fuel_for_each_row_and_rests_whenever_the_watcher_does() {
    // It reads 100,000 times, which takes far more fuel than it gets without the rows.
    let check = format!(
        "(i32.store (i32.const 80000) (i32.const 100000))
         (loop $again
           (drop (call $has (i32.const 0)))
           (i32.store (i32.const 80000) (i32.sub (i32.load (i32.const 80000)) (i32.const 1)))
           (br_if $again (i32.load (i32.const 80000)))) {NO_X}"
    );
    let wasm = Pot { check: &check, ..Pot::default() }.wasm("0.2.0");
    with_pot(checked(), |real| {
        let looks = Arc::new(AtomicU64::new(0));
        let review = |real: &Real<'_>| {
            let mut begun = real.begin(&wasm);
            let counted = looks.clone();
            begun.bounds.invariant_fuel = 1_000_000;
            begun.bounds.watcher = Arc::new(move |_, _| {
                counted.fetch_add(1, Ordering::Relaxed);
                Ok(())
            });
            begun.finish()
        };
        review(real).assert_harmless(&["more fuel or memory than a review has"]);

        // The second byte of a long request's length is its key.
        (1..100).for_each(|key| _ = real.put(&"a".repeat(128 * key)));
        assert_eq!(results(&review(real)), [Passes; 2]);
        assert!(looks.load(Ordering::Relaxed) > 100_000);
    });
}

#[test]
fn a_migration_that_breaks_the_invariant_is_a_finding() {
    // The invariant of the active version can be absent, endless, or wrong.
    for check in [NO_X, "", "(loop $again (br $again))", "(return (i32.const 9))"] {
        with_pot(Pot { check, ..Pot::default() }, |real| {
            let report = real.try_pot(Pot { migrate: SETS_X, ..checked() }, &[]);
            assert_eq!(report.found(), [(InvariantByMigration, "migrate", real.view().index())]);
        });
    }
}

#[test]
fn data_that_was_wrong_before_rejects_nothing() {
    for active in [checked(), Pot::default()] {
        with_pot(active, |real| {
            real.put("x");
            for migrate in ["", SETS_M, SETS_X] {
                let report = real.try_pot(Pot { migrate, call: BREAKS, ..checked() }, &["!"]);
                report.assert_harmless(&["which fails already"]);
                if migrate.is_empty() || !active.check.is_empty() {
                    assert_eq!(report.warned(), [InvariantFailedBefore]);
                } else {
                    assert_eq!(report.warned(), [InvariantUnexplained]);
                }
                assert_eq!(results(&report), [Fails; 2]);
            }
        });
    }
}

#[test]
fn a_stricter_invariant_that_old_data_violates_rejects_nothing() {
    with_pot(checked(), |real| {
        real.put("y");
        for migrate in ["", SETS_M] {
            let report = real.try_pot(Pot { migrate, check: STRICTER, ..Pot::default() }, &["a"]);
            report.assert_harmless(&["which fails already"]);
        }

        let report = real.try_pot(Pot { migrate: SETS_X, check: STRICTER, ..Pot::default() }, &[]);
        assert_eq!(report.found().len(), 1, "the old invariant has held, and fails now");
    });
}

#[test]
fn if_neither_version_reads_the_rows_of_the_other_the_old_invariant_must_have_held() {
    let [old, new] = ["old", "new"].map(declaring_item);
    let candidate = Pot { migrate: SETS_X, declaration: Some(&new), ..checked() };

    for (check, findings) in [(NO_X, 1), ("", 0), ("(return (i32.const 9))", 0)] {
        with_pot(Pot { check, declaration: Some(&old), ..Pot::default() }, |real| {
            assert_eq!(real.try_pot(candidate, &[]).found().len(), findings, "{check}");
        });
    }
}

#[test]
fn an_invariant_that_time_alone_breaks_rejects_nothing() {
    let check = "(drop (call $context (i32.const 0) (i32.const 48)))
        (if (i64.gt_u (i64.load (i32.const 8)) (i64.const 1000000)) (then (return (i32.const 9))))";
    with_pot(Pot::default(), |real| {
        let report = real.trial(&Pot { check, ..Pot::default() }.wasm("0.2.0"), |real| {
            real.put("a");
            real.now_ms += 1;
            real.enter(Kind::Tick(pb::Tick {}));
            real.put("b");
        });
        report.assert_harmless(&["which the active version breaks too"]);
    });
}

#[test]
fn an_endless_or_a_huge_invariant_is_unchecked() {
    let spins = "(loop $again (br $again))";
    let reads = "(loop $again (drop (call $has (i32.const 0))) (br $again))";
    // 129 MiB.
    let grows = "(if (i32.lt_s (memory.grow (i32.const 2064)) (i32.const 0)) (then unreachable))";
    with_pot(checked(), |real| {
        for check in [spins, reads, grows] {
            let report = real.try_pot(Pot { check, migrate: SETS_M, ..Pot::default() }, &["a"]);
            report.assert_harmless(&["more fuel or memory than a review has"]);
            assert_eq!((results(&report), report.counts(PUT)), ([Unchecked; 2], [1, 0, 0]));
        }
    });
}

#[test]
fn the_watcher_ends_an_invariant_that_has_fuel_left() {
    let check = "(loop $again (drop (call $has (i32.const 0))) (br $again))";
    with_pot(checked(), |real| {
        let mut begun = real.begin(&Pot { check, ..Pot::default() }.wasm("0.2.0"));
        let looks = AtomicU64::new(0);
        begun.bounds.invariant_fuel = u64::MAX / 2;
        begun.bounds.watcher = Arc::new(move |stage, _| match stage {
            Stage::Invariant if looks.fetch_add(1, Ordering::Relaxed) > 100 => {
                Err("it is late".into())
            }
            _ => Ok(()),
        });

        let report = begun.finish();
        report.assert_harmless(&["the invariant: it is late"]);
        assert_eq!(report.trial.verdict(), TrialVerdict::Unchecked);
    });
}
