//! What a trial may take of the leader, and what its report may take of the log.

use std::sync::Arc;

use balsa_engine::command::TrapClass;
use balsa_engine::testing::harness::{apply, command};
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::limits::Replicated;
use prost::Message;

use super::{PUT, Pot, SPARE, TRAPS, keyed, with_pot};

#[test]
fn a_version_without_migrations_copies_nothing() {
    with_pot(Pot::default(), |real| {
        // The second byte of a long request's length is its key.
        (1..30).for_each(|key| _ = real.put(&"a".repeat(128 * key)));
        let mut begun = real.begin(&Pot::default().wasm("0.2.0"));
        begun.bounds.watcher = Arc::new(|stage, _| panic!("{stage:?}"));
        begun.finish().assert_harmless(&[]);
    });
}

#[test]
fn a_tap_has_exactly_the_entries_after_its_state_while_batches_are_applied() {
    with_pot(Pot::default(), |real| {
        let (reader, first) = (real.machine.reader(), real.view().index() + 1);
        let log: Vec<_> =
            (first..first + 400).map(|index| command(index, 0, keyed(PUT, "a", ""))).collect();

        let mut taps = vec![reader.tap("pot")];
        std::thread::scope(|scope| {
            let applying = scope.spawn(|| {
                log.chunks(8).for_each(|batch| drop(apply(&mut real.machine, batch).unwrap()));
            });
            while !applying.is_finished() {
                if taps.last().unwrap().1.index() < reader.view().index() {
                    taps.push(reader.tap("pot"));
                }
            }
        });

        for (tap, view) in taps {
            let indexes = tap.into_entries().into_iter().map(|it| it.entry.index);
            assert!(indexes.eq(view.index() + 1..first + 400), "after {}", view.index());
        }
    });
}

#[test]
fn a_review_listens_to_no_entry_beyond_its_memory() {
    with_pot(Pot::default(), |real| {
        let begun = real.begin(&Pot { call: TRAPS, ..Pot::default() }.wasm("0.2.0"));
        (0..510).for_each(|_| _ = real.put(&"a".repeat(50_000)));
        real.put("!");

        assert!(begun.listening.is_full());
        let report = begun.finish();
        report.assert_harmless(&[]);
        assert!((490..503).contains(&report.counts(PUT)[0]), "{report:?}");
    });
}

#[test]
fn a_candidate_that_writes_much_ends_the_trial() {
    // The request is the key of a row of 120,000 bytes.
    let call = "(call $put (i32.const 2) (i32.const 3) (i32.const 0) (i32.const 120000))";
    with_pot(Pot::default(), |real| {
        let numbers: Vec<_> = (100..400).map(|number: u32| number.to_string()).collect();
        let requests: Vec<_> = numbers.iter().map(String::as_str).collect();
        let report = real.try_pot(Pot { call, ..Pot::default() }, &requests);
        report.assert_harmless(&["has used up the review's memory"]);
        assert!((270..281).contains(&report.counts(PUT)[0]), "{report:?}");
    });
}

#[test]
fn a_call_that_needs_more_memory_than_a_trial_has_is_unchecked() {
    // 65 MiB.
    let call = "(if (i32.lt_s (memory.grow (i32.const 1040)) (i32.const 0)) (then unreachable))";
    let candidate = Pot { call, ..Pot::default() };
    with_pot(Pot::default(), |real| {
        let report = real.try_pot(candidate, &["a"]);
        assert_eq!(report.trial.findings[0].trap, TrapClass::OutOfMemory as u32, "the real limit");

        let limits = Replicated { memory_bytes: 128 << 20, ..Replicated::default() };
        real.enter(Kind::SetLimits(pb::SetLimits {
            limits: Some(limits.into()),
            ..<_>::default()
        }));
        real.try_pot(candidate, &["a"]).assert_harmless(&["1 call above the review's own limits"]);
    });
}

#[test]
fn a_report_has_the_first_findings_of_each_method_with_short_requests() {
    with_pot(Pot::default(), |real| {
        let report = real.trial(&Pot { call: "unreachable", ..<_>::default() }.wasm("2"), |real| {
            (0..40).for_each(|_| _ = real.put(&"!".repeat(10_000)));
            real.enter(keyed(SPARE, "!", ""));
        });

        let methods: Vec<_> = report.found().into_iter().map(|(_, method, _)| method).collect();
        assert_eq!((methods, report.counts(PUT)), (vec![PUT, PUT, PUT, SPARE], [0, 0, 40]));
        assert_eq!(report.details[0].request.len(), 4 * 1024);
        assert!(report.trial.encoded_len() < 400);
    });
}
