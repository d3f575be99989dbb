//! The review of a version on the command line: the flags that accept its objections, and its output.

use balsa_client::ModuleVerdict;
use balsa_history::refused;
use balsa_protocol::admin::{ModulePushRequest, ModuleTrialResponse, Objection};
use balsa_protocol::command::activation::Outcome;
use balsa_review::compare::Allowed;
use balsa_review::{Candidate, Review};
use serde_json::{Value, json};

use crate::common::push::{note_pause, without_advice};
use crate::common::{Terminal, json, trial};

const WITHHELD: &str = "only operators with the right \"backup\" see requests and messages";

#[derive(Debug, clap::Args)]
pub(super) struct Overrides {
    /// Accept the objection with this id, which a rejection shows. Can be repeated
    #[arg(long, value_name = "ID")]
    allow: Vec<String>,
    /// Accept all objections, even if clients break or data is misread or lost
    #[arg(long)]
    allow_breaking: bool,
}

impl Overrides {
    pub(super) fn allowed(&self) -> Allowed {
        Allowed { all: self.allow_breaking, ids: self.allow.clone() }
    }

    /// A request that has only these.
    pub(super) fn request(&self) -> ModulePushRequest {
        let (allow, allow_breaking) = (self.allow.clone(), self.allow_breaking);
        ModulePushRequest { allow, allow_breaking, ..ModulePushRequest::default() }
    }
}

/// The result of a review, by this program or by a node.
pub(super) struct Reviewed(pub(super) ModuleVerdict);

impl Reviewed {
    /// In the form in which a node returns its review.
    pub(super) fn of(candidate: &Candidate, review: &Review) -> Self {
        let done = review.forecast(candidate, Default::default());
        Self(ModuleVerdict {
            activation: done.activation.unwrap_or_default(),
            objections: done.objections,
            notes: done.names,
            details: done.details,
        })
    }

    /// Why the version would be rejected.
    pub(super) fn failure(&self) -> Option<String> {
        match without_advice(&self.0.activation).outcome? {
            Outcome::Refused(why) => Some(refused(&why.reason)),
            _ => None,
        }
    }

    pub(super) fn warning(&self) -> Option<String> {
        match self.0.activation.outcome.as_ref()? {
            Outcome::Activated(activated) => activated.warning.clone(),
            _ => None,
        }
    }

    pub(super) fn add_to(&self, mut report: Value) -> Value {
        let ModuleVerdict { activation, objections, notes, details } = &self.0;
        report["objections"] = to_json(objections);
        report["unchecked"] = json!(notes);
        if activation.pause_ms > 0 {
            report["pause_ms"] = activation.pause_ms.into();
        }
        if let Some(tried) = &activation.trial {
            report["trial"] = json::to_json(tried);
            report["details"] = details.iter().map(json::to_json).collect();
        }
        report
    }

    /// Prints the verdict, and what was not checked, to standard error.
    pub(super) fn print_notes(&self, terminal: &mut Terminal) {
        let ModuleVerdict { activation, notes, details, .. } = &self.0;
        note_pause(activation.pause_ms, terminal);
        let Some(tried) = &activation.trial else {
            return notes.iter().for_each(|what| terminal.note(&format!("unchecked: {what}")));
        };

        let is_withheld = details.is_empty() && trial::has_details(tried);
        let known = ModuleTrialResponse {
            details: details.clone(),
            details_missing: if is_withheld { WITHHELD } else { "" }.into(),
            ..ModuleTrialResponse::default()
        };
        trial::outline(activation, tried, &known).iter().for_each(|line| terminal.note(line));
    }
}

pub(super) fn to_json(objections: &[Objection]) -> Value {
    objections.iter().map(|it| json!({ "id": it.id, "text": it.text })).collect()
}
