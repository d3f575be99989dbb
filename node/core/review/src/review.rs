//! The result of a review: objections, warnings, and what was not checked.

use balsa_protocol::admin::TrialDetail;
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::command::{self as pb, TrialVerdict};
use balsa_protocol::ids::ModuleHash;
use balsa_protocol::peer::operate_response::Done;

use crate::compare::{Allowed, Kind, Objection, add_warning};
use crate::invariant::InvariantCheck;
use crate::score::{Score, shortened};
use crate::{Candidate, Figures, Urgency, words};

/// Texts about what is unchecked, and ids of accepted objections, in a row of the history.
const RECORDED_MAX: usize = 64;
const RECORDED_BYTES_MAX: usize = 1024;
/// Of one text in an objection. A rejection is cut off at 4 KiB, and must keep its ids.
const UNTRIED_BYTES_MAX: usize = 256;

/// What the review of a version has found so far.
#[derive(Debug, Clone)]
pub struct Review {
    name: String,
    hash: ModuleHash,
    allowed: Allowed,
    urgency: Urgency,
    /// Also the accepted ones. The findings in `score` are one further objection, and so is
    /// `untried`.
    objections: Vec<Objection>,
    /// Why those of them that stand reject the version.
    reason: Option<String>,
    pub(crate) warnings: Vec<String>,
    pub(crate) unchecked: Vec<String>,
    /// The part of `unchecked` that a rollback cannot undo.
    untried: Vec<String>,
    pub(crate) score: Score,
    /// The record of an earlier review whose rejection still holds.
    pub(crate) earlier: Option<pb::Trial>,
    /// The findings of such a review, if an operator accepts them. This one may not see them again.
    pub(crate) accepted_findings: Vec<pb::TrialFinding>,
    /// Whether the history gets a record even if there is nothing to report.
    pub(crate) is_recorded: bool,
    pub(crate) settings_checksum: u32,
    /// Whether it has got beyond the compatibility of the version.
    pub is_rehearsed: bool,
    /// Whether it has repeated an earlier rejection, without trying the version again.
    pub repeats_rejection: bool,
    /// Whether the objection is that `init`, `migrate` or `configure` fails. The real activation
    /// would fail in the same way, and leave the module's log lines and its error.
    pub fails_in_activation: bool,
    /// For the activation: what the comparison of declarations has seen.
    pub checked: pb::Checked,
    /// Whether rows that are written later could make the version incompatible.
    pub depends_on_rows: bool,
    /// For [`pb::Activate::changed_indexes`].
    pub changed_indexes: Vec<String>,
    /// For [`pb::Activate::unchanged_indexes`].
    pub unchanged_indexes: Vec<String>,
    /// For [`pb::Activate::kept_work`].
    pub kept_work: Vec<String>,
    /// For [`pb::Activate::outdated_builds`].
    pub outdated_builds: Vec<String>,
    /// For how long the migrations would stop the module's calls; 0: there is no estimate.
    pub pause_ms: u64,
    /// What the candidate's invariant says after the migrations. Its message is users' data.
    pub invariant: Option<InvariantCheck>,
    /// What the activation and its work have done on the copy.
    pub figures: Figures,
}

impl Review {
    /// A review that has checked nothing yet.
    pub fn new(candidate: &Candidate) -> Self {
        Self {
            name: candidate.name().into(),
            hash: candidate.module.hash(),
            allowed: candidate.allowed.clone(),
            urgency: candidate.urgency,
            objections: Vec::new(),
            reason: None,
            warnings: Vec::new(),
            unchecked: Vec::new(),
            untried: Vec::new(),
            score: Score::default(),
            earlier: None,
            accepted_findings: Vec::new(),
            is_recorded: false,
            settings_checksum: 0,
            is_rehearsed: false,
            repeats_rejection: false,
            fails_in_activation: false,
            checked: pb::Checked::default(),
            depends_on_rows: false,
            changed_indexes: Vec::new(),
            unchanged_indexes: Vec::new(),
            kept_work: Vec::new(),
            outdated_builds: Vec::new(),
            pause_ms: 0,
            invariant: None,
            figures: Figures::default(),
        }
    }

    /// Why the version must not become active. `None`: no objection stands.
    pub fn rejection(&self) -> Option<String> {
        let by_findings = || {
            self.findings_stand()
                .then(|| words::rejection(&self.name, self.hash, &self.score.findings()))
        };
        let by_faults = self.reason.clone().or_else(by_findings);
        let Some(untried) = self.of_untried().filter(|untried| !self.accepts(untried)) else {
            return by_faults;
        };

        // One rejection names all ids, so that one more push can accept them.
        let untried = words::with_remedy(&untried);
        Some(by_faults.map_or_else(|| untried.clone(), |why| format!("{untried}. Also, {why}")))
    }

    /// The objections that no operator has accepted.
    pub fn objections(&self) -> Vec<Objection> {
        self.all_objections().filter(|objection| !self.accepts(objection)).collect()
    }

    /// What an author should know, although it is no reason to reject the version.
    pub fn warnings(&self) -> Vec<String> {
        self.warnings.iter().cloned().chain(self.score.warnings_in_words()).collect()
    }

    /// What was not checked, and why.
    pub fn unchecked(&self) -> Vec<String> {
        self.unchecked.iter().cloned().chain(self.score.gaps_in_words()).collect()
    }

    pub fn warn(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    /// `what` is replicated, so it must not have users' data.
    pub fn leave_unchecked(&mut self, what: String) {
        if !self.unchecked.contains(&what) {
            self.unchecked.push(what);
        }
    }

    /// Like [`Review::leave_unchecked`], for a migration or a conversion. If such a step fails
    /// after the activation, the module is down and cannot be rolled back. So this is an objection,
    /// except in a rollback.
    pub(crate) fn leave_untried(&mut self, what: String) {
        if self.urgency != Urgency::Rollback {
            self.untried.push(shortened(what.clone(), UNTRIED_BYTES_MAX));
        }
        self.leave_unchecked(what);
    }

    /// The report for the deployment history, which has no data of users. `None` if the rejection
    /// says everything, or if a change without a trial has nothing to report.
    pub fn record(&self) -> Option<pb::Trial> {
        if self.reason.is_some() || self.rejection().is_some() && !self.findings_stand() {
            return self.earlier.clone();
        }
        let accepted = self.all_objections().filter(|objection| self.accepts(objection));
        let accepted = bounded(accepted.map(|objection| objection.id()).collect());
        if !self.is_recorded && accepted.is_empty() && !self.score.has_details() {
            return None;
        }

        let mut scored = self.score.record();
        if scored.findings.is_empty() {
            scored.findings.clone_from(&self.accepted_findings);
        }

        let unchecked = bounded(self.unchecked());
        let verdict = match self.has_findings() {
            true if self.findings_stand() => TrialVerdict::Rejected,
            true => TrialVerdict::Accepted,
            false if self.urgency != Urgency::Normal => TrialVerdict::Skipped,
            false if !self.score.has_tried_anything() => TrialVerdict::Unchecked,
            false if !unchecked.is_empty() => TrialVerdict::Inconclusive,
            false => TrialVerdict::Passed,
        };
        let is_rejected = verdict == TrialVerdict::Rejected;
        Some(pb::Trial {
            verdict: verdict.into(),
            unchecked,
            accepted,
            settings_checksum: if is_rejected { self.settings_checksum } else { 0 },
            ..scored
        })
    }

    /// The real index may lack keys of the candidate, so it must wait for its check.
    pub(crate) fn note_changed(&mut self, index: &str) {
        self.unchanged_indexes.retain(|name| name != index);
        if !self.changed_indexes.iter().any(|name| name == index) {
            self.changed_indexes.push(index.into());
        }
    }

    /// One for each finding of the record, and then for each warning. These are users' data.
    pub fn details(&self) -> Vec<TrialDetail> {
        self.score.details()
    }

    /// The result of a check, with the row of the history that a push in place of `active` would leave.
    pub fn forecast(&self, candidate: &Candidate, active: pb::ActiveModule) -> Done {
        let outcome = match self.rejection() {
            Some(reason) => {
                let by_rehearsal = self.is_rehearsed;
                Outcome::Refused(pb::Refused { reason, by_rehearsal, ..pb::Refused::default() })
            }
            None => {
                let pb::ActiveModule { version: from_version, hash: from_hash, .. } = active;
                let mut activated = pb::Activated { from_version, from_hash, ..<_>::default() };
                self.warnings()
                    .into_iter()
                    .for_each(|warning| add_warning(&mut activated, warning));
                Outcome::Activated(activated)
            }
        };
        let activation = pb::Activation {
            name: candidate.name().into(),
            version: candidate.module.version().into(),
            hash: candidate.activate.hash.clone(),
            outcome: Some(outcome),
            trial: self.record(),
            pause_ms: self.pause_ms,
            ..pb::Activation::default()
        };
        Done {
            activation: Some(activation),
            objections: self.objections().iter().map(Into::into).collect(),
            names: self.unchecked(),
            details: if candidate.shows_data { self.details() } else { Vec::new() },
            ..Done::default()
        }
    }

    /// Adds objections. `why` rejects the version unless an operator accepts all of them.
    pub(crate) fn object(&mut self, objections: Vec<Objection>, why: String) {
        if !objections.iter().all(|objection| self.accepts(objection)) {
            self.reason.get_or_insert(why);
        }
        self.objections.extend(objections);
    }

    /// Adds an objection that cannot be accepted, since the version could not serve.
    pub(crate) fn reject(&mut self, why: String) {
        let place = self.name.clone();
        self.object(vec![Objection { kind: Kind::Invalid, place, text: why.clone() }], why);
    }

    pub(crate) fn accepts(&self, objection: &Objection) -> bool {
        objection.kind != Kind::Invalid && self.allowed.covers(&objection.id())
    }

    /// The one objection that stands for all findings on the copy.
    pub(crate) fn of_findings(&self) -> Objection {
        let text = words::findings(&self.score.findings());
        Objection { kind: Kind::Trial, place: self.hash.short(), text }
    }

    /// Whether an operator has accepted that migrations and conversions stay untried.
    pub(crate) fn accepts_untried(&self) -> bool {
        self.accepts(&self.untried_objection())
    }

    fn of_untried(&self) -> Option<Objection> {
        (!self.untried.is_empty()).then(|| self.untried_objection())
    }

    /// Its id names only the code: the next review may end at another step, for another reason.
    fn untried_objection(&self) -> Objection {
        let text = words::untried(&self.untried);
        Objection { kind: Kind::Untried, place: self.hash.short(), text }
    }

    fn findings_stand(&self) -> bool {
        self.score.has_findings() && !self.accepts(&self.of_findings())
    }

    fn has_findings(&self) -> bool {
        self.score.has_findings() || !self.accepted_findings.is_empty()
    }

    fn all_objections(&self) -> impl Iterator<Item = Objection> {
        let of_findings = self.has_findings().then(|| self.of_findings());
        self.objections.iter().cloned().chain(self.of_untried()).chain(of_findings)
    }
}

fn bounded(mut texts: Vec<String>) -> Vec<String> {
    if texts.len() > RECORDED_MAX {
        let more = texts.split_off(RECORDED_MAX - 1).len();
        texts.push(format!("and {more} more"));
    }
    texts.into_iter().map(|text| shortened(text, RECORDED_BYTES_MAX)).collect()
}
