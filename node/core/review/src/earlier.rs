//! When an earlier rejection of the same code still holds.
//!
//! Nodes forget the call on which a version has failed, when they restart or get other requests. A
//! second review could then miss the bug. Findings in the stored rows are not repeated: a second
//! review sees those rows again, unless an operator has corrected them.

use balsa_protocol::command::activation::Outcome;
use balsa_protocol::command::{Activate, Activation, Limits, Refused, Trial, TrialFindingKind};
use balsa_protocol::ids::ModuleHash;
use balsa_protocol::limits::Replicated;
use prost::Message;

use crate::{Candidate, words};

/// Whether the rejection in a row of the history was found on a copy of the state.
pub fn is_by_rehearsal(refused: &Refused) -> bool {
    // Rows that were stored before 0.5.0 have only the words.
    refused.by_rehearsal || refused.reason.starts_with(words::FAILED)
}

/// For [`Trial::settings_checksum`]. `limits` are those of the cluster.
pub(crate) fn settings_checksum(activate: &Activate, limits: Replicated) -> u32 {
    let settings =
        Activate { limits: activate.limits, config: activate.config.clone(), ..<_>::default() };
    let bytes = [settings.encode_to_vec(), Limits::from(limits).encode_to_vec()].concat();
    let [first, second, ..] = ModuleHash::of(&bytes).0;
    u16::from_le_bytes([first, second]).into()
}

/// The reason and the record with which a call has rejected this code and these settings, unless
/// the code was activated since. After a swap, an operator can ask for a new review.
pub(crate) fn standing_rejection(
    history: &[Activation],
    candidate: &Candidate,
    settings_checksum: u32,
) -> Option<(String, Option<Trial>)> {
    let id = words::objection_id(candidate.module.hash());
    let is_rejection = |row: &Activation| match &row.outcome {
        Some(Outcome::Refused(refused)) => {
            // A row that was stored without its record counts for all settings.
            let applies = |trial: &Trial| {
                trial.settings_checksum == settings_checksum && has_failed_on_a_call(trial)
            };
            is_by_rehearsal(refused)
                && refused.reason.contains(&id)
                && row.trial.as_ref().is_none_or(applies)
        }
        _ => false,
    };
    let is_activation = |row: &Activation| matches!(row.outcome, Some(Outcome::Activated(_)));

    let mut rows = history.iter().filter(|row| row.hash == candidate.activate.hash);
    let last = rows.clone().rfind(|row| is_rejection(row) || is_activation(row))?;
    let Some(Outcome::Refused(refused)) = &last.outcome else { return None };
    // Later rows repeat a rejection without a review of their own.
    let first = rows.find(|row| row.outcome == last.outcome && row.trial == last.trial)?;

    let is_due_again =
        candidate.is_asked_for && candidate.activate.expected_generation > first.index;
    (!is_due_again).then(|| (refused.reason.clone(), first.trial.clone()))
}

fn has_failed_on_a_call(trial: &Trial) -> bool {
    trial.findings.iter().any(|finding| is_of_a_call(finding.kind()))
}

pub fn is_of_a_call(kind: TrialFindingKind) -> bool {
    use TrialFindingKind::{ActiveInvariantByCall, InvariantByCall, Trap};
    matches!(kind, Trap | InvariantByCall | ActiveInvariantByCall)
}
