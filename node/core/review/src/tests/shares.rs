//! A method that writes much keeps no other method, and no timer, from being tried.

use balsa_protocol::command::TrialFindingKind::{InvariantByCall, Trap};

use super::invariants::{BREAKS, checked};
use super::{GET, PUT, Pot, Real, Report, SPARE, TRAPS, with_pot};

/// The request of `Put` is the key of a row of 120,000 bytes.
const PUT_WRITES_MUCH: &str = "(if (i32.eqz (local.get $method))
    (then (call $put (i32.const 2) (i32.const 3) (i32.const 0) (i32.const 120000))))";

/// The cluster remembers 300 different requests of `Put`, and then `last`.
fn recall_after_puts(real: &Real<'_>, candidate: Pot<'_>, last: (&str, &str)) -> Report {
    let numbers: Vec<_> = (100..400).map(|number: u32| number.to_string()).collect();
    let puts = numbers.iter().map(|number| (PUT, number.as_str()));
    real.recall(candidate, &puts.chain([last]).collect::<Vec<_>>())
}

#[test]
fn each_method_is_tried_whichever_version_writes_much() {
    let call = &format!("{PUT_WRITES_MUCH} {TRAPS}");
    for active in [PUT_WRITES_MUCH, ""] {
        with_pot(Pot { call: active, ..Pot::default() }, |real| {
            for method in [GET, SPARE, PUT] {
                let report = recall_after_puts(real, Pot { call, ..Pot::default() }, (method, "!"));
                assert_eq!(report.found(), [(Trap, method, 0)], "{active}");
            }
        });
    }
}

#[test]
fn the_invariant_judges_each_method_whichever_version_writes_much() {
    let call = &format!("{PUT_WRITES_MUCH} {BREAKS}");
    for active in [PUT_WRITES_MUCH, ""] {
        with_pot(Pot { call: active, ..checked() }, |real| {
            let report = recall_after_puts(real, Pot { call, ..checked() }, (SPARE, "!"));
            assert_eq!(report.found(), [(InvariantByCall, SPARE, 0)], "{active}");
        });
    }
}

#[test]
fn commands_beyond_their_share_are_tried_alone_and_reject_no_sound_version() {
    let sound = Pot { call: PUT_WRITES_MUCH, ..checked() };
    with_pot(sound, |real| {
        let report = recall_after_puts(real, sound, (GET, "a"));
        report.assert_harmless(&["which ran alone"]);
        assert_eq!([PUT, GET].map(|method| report.counts(method)), [[300, 0, 0], [1, 0, 0]]);
    });
}

#[test]
fn timers_are_tried_after_commands_that_have_used_up_the_memory() {
    let call = &format!("{PUT_WRITES_MUCH} (call $alarm (i64.const 1))");
    with_pot(Pot { call, ..Pot::default() }, |real| {
        let candidate = Pot { call, alarm: "unreachable", ..Pot::default() };
        assert_eq!(recall_after_puts(real, candidate, (PUT, "a")).found()[0], (Trap, "timer", 0));
    });
}
