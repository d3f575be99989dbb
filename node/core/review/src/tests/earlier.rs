//! Code that has failed on a call stays rejected.

use balsa_engine::testing::engine;
use balsa_engine::wasm::Module;
use balsa_protocol::command::{self as pb, command::Kind};

use super::invariants::{SETS_X, checked};
use super::{PUT, Pot, Real, TRAPS, with_pot};
use crate::compare::Allowed;
use crate::{Candidate, Review, Urgency};

impl Real<'_> {
    fn candidate(&self, wasm: &[u8]) -> Candidate {
        Candidate::pushed(&Module::load(&engine(), wasm).unwrap(), Some(&self.view()))
    }

    fn compare(&self, candidate: &Candidate) -> Review {
        let view = self.view();
        let old = &view.registry().get("pot").unwrap().module;
        Review::compare(candidate, Some(old), Some(&view)).unwrap()
    }

    /// Reviews a version with one remembered call, and logs its rejection.
    fn reject(&mut self, wasm: &[u8]) -> Review {
        let begun = self.begin(wasm).remembering(&[(PUT, "!")]);
        let mut review = self.compare(&begun.candidate);
        let evidence = begun.listening.stop().with_calls(begun.remembered, begun.rewinds);
        review.rehearse(&begun.candidate, evidence, &begun.bounds);

        let pb::Activate { name, expected_generation, hash, .. } = begun.candidate.activate;
        self.enter(Kind::Refuse(pb::Refuse {
            name,
            expected_generation,
            hash,
            reason: review.rejection().unwrap(),
            by_rehearsal: true,
            trial: review.record(),
            ..pb::Refuse::default()
        }));
        review
    }
}

#[test]
fn a_rejection_stands_until_an_operator_overrules_it_or_the_settings_change() {
    let wasm = Pot { call: TRAPS, ..Pot::default() }.wasm("0.2.0");
    with_pot(Pot::default(), |real| {
        let first = real.reject(&wasm);
        let same = real.candidate(&wasm);
        let again = real.compare(&same);
        assert_eq!((again.rejection(), again.record()), (first.rejection(), first.record()));
        assert_eq!(again.objections()[0].id(), first.objections()[0].id());

        let allowed = Allowed { all: false, ids: vec![first.objections()[0].id()] };
        let with_config = pb::Activate { config: "a\tb".into(), ..same.activate.clone() };
        for other in [
            Candidate { allowed, ..same.clone() },
            Candidate { urgency: Urgency::Hotfix, ..same.clone() },
            Candidate { activate: with_config, ..same.clone() },
            real.candidate(&Pot::default().wasm("0.2.1")),
        ] {
            assert_eq!(real.compare(&other).rejection(), None);
        }
    });
}

#[test]
fn accepted_findings_are_recorded_although_the_nodes_have_forgotten_their_call() {
    let wasm = Pot { call: TRAPS, ..Pot::default() }.wasm("0.2.0");
    with_pot(Pot::default(), |real| {
        let first = real.reject(&wasm);
        let ids = vec![first.objections()[0].id()];
        let allowed = Allowed { all: false, ids: ids.clone() };
        let accepted = Candidate { allowed, ..real.candidate(&wasm) };

        let begun = real.begin(&wasm);
        let mut review = real.compare(&accepted);
        review.rehearse(&accepted, begun.listening.stop(), &begun.bounds);

        let record = review.record().unwrap();
        assert_eq!(record.verdict(), pb::TrialVerdict::Accepted);
        assert_eq!(record.findings, first.record().unwrap().findings);
        assert_eq!(record.accepted, ids);
    });
}

#[test]
fn after_a_swap_only_an_operator_gets_a_new_review() {
    let wasm = Pot { call: TRAPS, ..Pot::default() }.wasm("0.2.0");
    with_pot(Pot::default(), |real| {
        real.reject(&wasm);
        real.activate("pot", &Pot::default().wasm("0.1.1"), None);

        let pushed = real.candidate(&wasm);
        assert_eq!(real.compare(&pushed).rejection(), None);
        assert!(real.compare(&Candidate { is_asked_for: false, ..pushed }).repeats_rejection);
    });
}

#[test]
fn a_finding_in_the_stored_rows_gets_a_new_review_since_they_may_be_corrected() {
    let wasm = Pot { migrate: SETS_X, ..checked() }.wasm("0.2.0");
    with_pot(checked(), |real| {
        real.reject(&wasm);
        assert_eq!(real.compare(&real.candidate(&wasm)).rejection(), None);
    });
}
