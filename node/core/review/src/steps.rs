//! The steps of a review, in their order.

use std::sync::Arc;

use balsa_engine::state_machine::View;
use balsa_engine::wasm::{HostFault, Module};
use balsa_protocol::command::{self as pb, TrialFinding, TrialFindingKind};

use crate::compare::{self, Objection};
use crate::rehearsal::{Rehearsal, adds_steps};
use crate::trial::{ActiveResponses, Trial};
use crate::{Bounds, Candidate, Evidence, LateRows, Review, Urgency, earlier};

const ALL_ALLOWED: &str = "whether clients and stored data fit, since breaking changes are allowed";
const STILL_MIGRATING: &str = "everything, since the active version was still migrating";
const NEW_STEPS: &str = "its new migrations or conversions, since the active version was still \
                         migrating";
const TAKES_OVER: &str = "calls and the invariant, since the version takes over a service";
const SKIPPED: &str = "calls, the invariant, new indexes and copies, since the trial was skipped";
const NOT_MIGRATED: &str = "calls, the invariant and background work, which need the migrations";

/// The copy of the state, after the activation and its background work.
#[derive(Debug)]
pub struct ReviewedCopy {
    pub view: Arc<View>,
    /// Only if an activation follows, and depends on what the review has found in an index.
    pub late_rows: Option<LateRows>,
}

impl Review {
    /// Begins a review by comparing the candidate with the version that it replaces, which may be
    /// stopped. Without a `view`, only the two files are compared.
    pub fn compare(
        candidate: &Candidate,
        old: Option<&Module>,
        view: Option<&View>,
    ) -> Result<Self, HostFault> {
        let change = candidate.change(old, view);
        let compared = compare::compare(&change)?;
        let why = compared.refusal(&change).unwrap_or_default();

        let mut review = Self::new(candidate);
        review.object(compared.objections, why);
        review.unchecked = compared.unchecked;
        review.depends_on_rows = compared.depends_on_rows;
        let Some(view) = view else { return Ok(review) };

        if candidate.allowed.all && candidate.replaces_code(view) {
            review.leave_unchecked(ALL_ALLOWED.into());
        }
        review.checked = pb::Checked {
            index: view.index(),
            handlers: compared.unfit_handlers,
            empty: compared.empty,
            rows: compared.rows,
        };
        review.settings_checksum = earlier::settings_checksum(&candidate.activate, *view.limits());
        review.repeat_rejection(candidate, view)?;
        Ok(review)
    }

    /// Rejects code that has failed on a call before. The nodes may have forgotten that call since.
    fn repeat_rejection(&mut self, candidate: &Candidate, view: &View) -> Result<(), HostFault> {
        let is_urgent = candidate.urgency != Urgency::Normal;
        if is_urgent || self.rejection().is_some() || !candidate.replaces_code(view) {
            return Ok(());
        }

        let history = view.history(Some(candidate.name()))?;
        let found = earlier::standing_rejection(&history, candidate, self.settings_checksum);
        let Some((why, record)) = found else { return Ok(()) };
        if self.accepts(&self.of_findings()) {
            self.accepted_findings = record.unwrap_or_default().findings;
            return Ok(());
        }

        let text = why.lines().next().unwrap_or_default().to_owned();
        self.object(vec![Objection { text, ..self.of_findings() }], why);
        self.earlier = record;
        self.is_rehearsed = true;
        self.repeats_rejection = true;
        Ok(())
    }

    /// Tries the candidate on a copy of the state. That takes as long as `bounds` allow. Returns the
    /// copy, unless the candidate does not serve on it.
    pub fn rehearse(
        &mut self,
        candidate: &Candidate,
        evidence: Evidence,
        bounds: &Bounds,
    ) -> Option<ReviewedCopy> {
        let start = &evidence.start;
        let active = start.registry().get(candidate.name());
        let loses_invariant = candidate.gets_trial(start)
            && active.is_some_and(|active| active.module.has_invariant())
            && !candidate.module.has_invariant();

        let copy = self.run_steps(candidate, evidence, bounds);
        if loses_invariant {
            let kind = TrialFindingKind::InvariantRemoved.into();
            self.score.find(TrialFinding { kind, ..<_>::default() }, String::new(), "", None);
        }
        copy
    }

    fn run_steps(
        &mut self,
        candidate: &Candidate,
        evidence: Evidence,
        bounds: &Bounds,
    ) -> Option<ReviewedCopy> {
        let Evidence { real, start, entries, calls, rewinds, written } = evidence;
        let replaces_code = candidate.replaces_code(&start);
        self.is_rehearsed = true;
        self.is_recorded = replaces_code && candidate.urgency != Urgency::Rollback;
        // The module does not serve, so the version that corrects its migration is not delayed.
        if start.is_backfilling(candidate.name()) {
            self.leave_unchecked(STILL_MIGRATING.into());
            if adds_steps(&start, &candidate.module) {
                self.leave_untried(NEW_STEPS.into());
            }
            return None;
        }

        // This comes first, since a long migration lets go of the state that it began with.
        let responses = candidate
            .gets_trial(&start)
            .then(|| ActiveResponses::collect(candidate, &real, &start, calls, rewinds, bounds));
        match candidate.urgency {
            Urgency::Normal if replaces_code && responses.is_none() => {
                self.leave_unchecked(TAKES_OVER.into());
            }
            Urgency::Hotfix if replaces_code => self.leave_unchecked(SKIPPED.into()),
            _ => {}
        }

        let Some(rehearsed) = Rehearsal::run(candidate, &real, start, bounds, self) else {
            if responses.is_some() && self.rejection().is_none() {
                self.leave_unchecked(NOT_MIGRATED.into());
            }
            return None;
        };
        if let Some(responses) = responses.filter(|_| !rehearsed.has_objection) {
            let trial = Trial { candidate, real: &real, rehearsed: &rehearsed, bounds };
            trial.run(&entries, &responses, self);
        }

        let view = rehearsed.fork.view();
        let late_rows =
            written.and_then(|written| LateRows::new(candidate, rehearsed, written, self));
        Some(ReviewedCopy { view, late_rows })
    }
}
