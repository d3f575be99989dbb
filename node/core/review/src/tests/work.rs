//! Background work runs on every row, also on the rows that clients write during the review.

use std::sync::Arc;

use balsa_engine::command::{Outcome, Refusal};
use balsa_engine::testing::harness::{alarm, call};
use balsa_engine::testing::{module_wasm, uploads};
use balsa_protocol::command::TrialFindingKind::BackgroundWork;
use balsa_protocol::command::{self as pb, TrialVerdict, command::Kind};
use prost::Message;

use super::{Begun, Real, Report, rebuilt, with_module};
use crate::compare::Allowed;
use crate::{Candidate, Review, Stage, Urgency, Watcher};

pub(super) const DECLARED: &str = "balsa-sdk-declared";
/// Seats from 0 to here, each with ten times its number as its code. An activation itself looks
/// only at the first and the last few.
const SEATS: u32 = 300;
/// The conversion changes the first code to that of seat 140, and the second one to the free 1,505.
const BECOMES_DUPLICATE: u32 = 1_401;
const BECOMES_OTHER: u32 = 1_506;
pub(super) const UNCONVERTIBLE: u32 = 1_509;

/// A seat with its code, or an import of seats.
#[derive(Message)]
struct Seat {
    #[prost(uint32, tag = "1")]
    number: u32,
    #[prost(uint32, tag = "2")]
    code: u32,
}

#[derive(Message)]
struct Import {
    #[prost(message, optional, tag = "1")]
    first: Option<Seat>,
    #[prost(uint32, tag = "2")]
    count: u32,
}

#[derive(Message)]
pub(super) struct Plan {
    #[prost(string, repeated, tag = "1")]
    pub(super) names: Vec<String>,
    #[prost(uint64, tag = "2")]
    pub(super) time_ms: u64,
}

impl Real<'_> {
    pub(super) fn seats(&mut self, method: &str, request: &impl Message) -> Outcome {
        self.enter(call(
            &format!("/declared.v1.Seats/{method}"),
            request.encode_to_vec().into(),
            "",
        ))
    }

    pub(super) fn seat(&mut self, number: u32, code: u32) {
        let outcome = self.seats("Put", &Seat { number, code });
        assert!(matches!(outcome, Outcome::Ok(_)), "{outcome:?}");
    }

    /// Stores a seat without a row in the index.
    fn import(&mut self, number: u32, code: u32) {
        self.seats("Import", &Import { first: Some(Seat { number, code }), count: 1 });
    }

    /// Logs the activation as a leader does after this review.
    pub(super) fn activate_after(&mut self, review: &Review, candidate: Candidate, wasm: &[u8]) {
        uploads(wasm).for_each(|part| drop(self.enter(part)));
        let activate = pb::Activate {
            changed_indexes: review.changed_indexes.clone(),
            unchanged_indexes: review.unchanged_indexes.clone(),
            kept_work: review.kept_work.clone(),
            outdated_builds: review.outdated_builds.clone(),
            ..candidate.activate
        };
        assert!(matches!(self.enter(Kind::Activate(activate)), Outcome::Ok(_)));
    }

    /// The review of the converting version. Each of `rounds` writes seats after the copy was made.
    fn review_with_late(&mut self, rounds: &[&[(u32, u32)]]) -> Review {
        let (mut review, copy) = self.begin(&converted()).run();
        assert_eq!(review.rejection(), None);
        let mut late_rows = copy.unwrap().late_rows.unwrap();

        let watcher: Watcher = Arc::new(|_, _| Ok(()));
        for seats in rounds {
            seats.iter().for_each(|(number, code)| self.seat(*number, *code));
            late_rows.check(&mut review, &watcher);
        }
        review
    }
}

pub(super) fn converted() -> Vec<u8> {
    module_wasm("balsa-sdk-converted")
}

pub(super) fn with_seats(test: impl FnOnce(&mut Real<'_>) + Send) {
    with_module(DECLARED, &module_wasm(DECLARED), |real| {
        (0..SEATS).for_each(|number| real.seat(number, 10 * number));
        test(real);
    });
}

#[test]
fn a_conversion_that_changes_no_key_lets_the_index_serve() {
    with_seats(|real| {
        let (review, _) = real.begin(&converted()).run();
        Report::of(&review).assert_harmless(&[]);
        assert_eq!(review.unchanged_indexes, ["by-code"]);
        assert!(review.changed_indexes.is_empty());
    });
}

#[test]
fn a_conversion_that_fails_for_one_row_rejects_the_version_and_names_the_row_only_in_the_details() {
    with_seats(|real| {
        real.seat(150, UNCONVERTIBLE);
        let report = real.begin(&converted()).finish();

        assert_eq!(report.found()[0], (BackgroundWork, "seats", real.view().index()));
        let message = &report.details[0].message;
        assert!(
            message.starts_with("at row 150 of `seats`: ") && message.contains("unlucky"),
            "{message}"
        );
        assert!(!format!("{:?}", report.trial).contains("unlucky"));
    });
}

#[test]
fn a_conversion_that_makes_two_unique_keys_equal_rejects_the_version() {
    with_seats(|real| {
        real.seat(150, BECOMES_DUPLICATE);
        let report = real.begin(&converted()).finish();
        assert_eq!(report.found(), [(BackgroundWork, "by-code", real.view().index())]);
        assert_eq!(report.details[0].message, "the entries 140 and 150 both have the key 1400");

        real.seat(150, BECOMES_OTHER);
        let (review, _) = real.begin(&converted()).run();
        assert_eq!((review.rejection(), review.changed_indexes), (None, vec!["by-code".into()]));
    });
}

#[test]
fn an_index_that_is_built_anew_must_have_no_duplicate() {
    with_seats(|real| {
        real.import(SEATS, 1_400);
        let report = real.begin(&rebuilt(module_wasm(DECLARED))).finish();
        assert_eq!(report.found(), [(BackgroundWork, "by-code", real.view().index())]);
    });
}

#[test]
fn work_that_stops_in_the_active_version_too_rejects_nothing() {
    with_seats(|real| {
        real.seat(150, UNCONVERTIBLE);
        real.activate(DECLARED, &converted(), None);
        while real.view().is_due(DECLARED) {
            real.enter(alarm(DECLARED));
        }

        let report = real.begin(&rebuilt(converted())).finish();
        assert_eq!((report.found(), report.warned()[0]), (vec![], BackgroundWork));
        assert!(
            report.gaps()[0].contains("`seats`, after the row at which it stops"),
            "{report:?}"
        );
    });
}

#[test]
fn an_operator_can_accept_such_work_but_not_skip_a_conversion() {
    with_seats(|real| {
        real.seat(150, BECOMES_DUPLICATE);
        let mut accepting = real.begin(&converted());
        let id = format!("trial:{}", accepting.candidate.module.hash().short());
        accepting.candidate.allowed = Allowed { all: false, ids: vec![id.clone()] };
        let trial = accepting.finish().trial;
        assert_eq!((trial.verdict(), trial.findings.len()), (TrialVerdict::Accepted, 1));
        assert_eq!(trial.accepted, [id]);

        let mut skipping = real.begin(&converted());
        skipping.candidate.urgency = Urgency::Hotfix;
        let (review, _) = skipping.run();
        assert_eq!(Report::of(&review).found()[0].0, BackgroundWork);
        assert_eq!(review.changed_indexes, ["by-code"]);
    });
}

#[test]
fn after_work_that_is_accepted_untried_the_calls_are_still_tried() {
    with_seats(|real| {
        let mut begun: Begun = real.begin(&converted());
        begun.candidate.allowed.all = true;
        begun.bounds.watcher = Arc::new(|stage, _| match stage {
            Stage::Working("seats", 100..) => Err("no room".into()),
            _ => Ok(()),
        });
        real.seat(7, 75);

        let report = begun.finish();
        report.assert_harmless(&["the conversion of `seats`: no room"]);
        assert_eq!(report.trial.verdict(), TrialVerdict::Inconclusive);
        assert_eq!(report.counts("declared.v1.Seats/Put"), [1, 0, 0]);
    });
}

#[test]
fn late_rows_with_the_same_keys_change_nothing() {
    with_seats(|real| {
        let appended: Vec<_> = (SEATS..2 * SEATS).map(|number| (number, 10 * number)).collect();
        // Two seats trade their codes, and one takes a code that was given up.
        let moved = [(140, 5), (150, 1_400), (140, 1_500), (0, 7), (200, 0)];
        let review = real.review_with_late(&[&appended, &moved, &[]]);

        Report::of(&review).assert_harmless(&[]);
        assert_eq!(review.unchanged_indexes, ["by-code"]);
        assert!(review.changed_indexes.is_empty());
    });
}

#[test]
fn a_late_row_with_another_key_keeps_the_index_from_taking_that_key_again() {
    with_seats(|real| {
        let candidate = real.begin(&converted()).candidate;
        let review = real.review_with_late(&[&[(9, 95)], &[(150, BECOMES_OTHER)]]);
        assert_eq!(
            (review.rejection(), &review.changed_indexes[..]),
            (None, &["by-code".to_owned()][..])
        );
        assert!(review.unchanged_indexes.is_empty());

        real.activate_after(&review, candidate, &converted());
        let second = Seat { number: 9_000, code: 1_505 };
        assert_eq!(real.seats("Put", &second), Outcome::Refused(Refusal::Backfilling));
        while real.view().is_due(DECLARED) {
            real.enter(alarm(DECLARED));
        }
        assert!(matches!(real.seats("Put", &second), Outcome::Status(status) if status.code == 6));
    });
}

#[test]
fn a_late_row_that_is_a_duplicate_or_cannot_be_converted_rejects_the_version() {
    for (late, message) in [
        (&[(150, BECOMES_DUPLICATE)][..], "the entries 140 and 150 both have the key 1400"),
        (&[(700, 5), (800, 6)], "the entries 700 and 800 both have the key 5"),
        (&[(149, 1_495), (150, UNCONVERTIBLE), (151, 1_515)], "at row 150 of `seats`"),
    ] {
        with_seats(|real| {
            let report = Report::of(&real.review_with_late(&[late]));
            assert_eq!(report.found()[0].1, "by-code");
            assert!(report.details[0].message.starts_with(message), "{report:?}");
        });
    }
}

#[test]
fn a_late_row_must_be_convertible_also_if_no_index_reads_it() {
    with_seats(|real| {
        // So the index waits for its check on the real state, and gets no look at late rows.
        let mut begun = real.begin(&converted());
        let id = format!("untried:{}", begun.candidate.module.hash().short());
        begun.candidate.allowed.ids.push(id);
        begun.bounds.watcher = Arc::new(|stage, _| match stage {
            Stage::Working("by-code", _) => Err("no room".into()),
            _ => Ok(()),
        });
        let (mut review, copy) = begun.run();
        let mut late_rows = copy.unwrap().late_rows.unwrap();
        let watcher: Watcher = Arc::new(|_, _| Ok(()));

        real.seat(150, 1_515);
        late_rows.check(&mut review, &watcher);
        assert_eq!(review.rejection(), None);

        real.seat(149, 1_495);
        real.seat(150, UNCONVERTIBLE);
        late_rows.check(&mut review, &watcher);
        let report = Report::of(&review);
        assert_eq!(report.found()[0].1, "seats");
        assert!(report.details[0].message.starts_with("at row 150 of `seats`"), "{report:?}");
    });
}

#[test]
fn a_unique_index_whose_late_rows_are_unchecked_waits_for_its_check() {
    with_seats(|real| {
        let (mut review, copy) = real.begin(&converted()).run();
        real.seat(150, BECOMES_OTHER);
        let out_of_time: Watcher = Arc::new(|_, _| Err("no time".into()));
        copy.unwrap().late_rows.unwrap().check(&mut review, &out_of_time);

        assert!(review.unchecked().iter().any(|what| what.ends_with("the review: no time")));
        assert_eq!(review.changed_indexes, ["by-code"]);
    });
}
