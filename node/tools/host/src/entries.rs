//! The entries that a leader would log, and what their replies mean. Dry runs use this too.

use balsa_engine::command::{APPLY_VERSION, Outcome, Reply};
use balsa_engine::state_machine::{StateMachine, View};
use balsa_engine::wasm::{HostFault, Module};
use balsa_protocol::command::activation::Outcome as Recorded;
use balsa_protocol::command::command::Kind;
use balsa_protocol::raft::{Entry, entry::Payload};
use balsa_protocol::{code_name, command as pb};
use balsa_review::Candidate;
use balsa_review::compare::{add_warnings, why_refused};
use bytes::Bytes;
use prost::Message;

/// An encoded command of the newest apply version.
pub fn command(kind: Kind, time_ms: u64, random: [u8; 32]) -> Bytes {
    let command = pb::Command {
        apply_version: APPLY_VERSION,
        time_ms,
        random: random.to_vec().into(),
        kind: Some(kind),
        ..pb::Command::default()
    };
    command.encode_to_vec().into()
}

/// The entry after the last one, in the same term.
pub fn next(machine: &StateMachine, command: Bytes) -> Entry {
    let last = machine.last_applied().unwrap_or_default();
    Entry { term: last.term, index: last.index + 1, payload: Some(Payload::Command(command)) }
}

/// Applies one entry.
pub fn apply(machine: &mut StateMachine, entry: &Entry) -> Result<Reply, HostFault> {
    let mut reply = Reply::default();
    machine.apply(std::slice::from_ref(entry), &mut |_, got| reply = got)?;
    Ok(reply)
}

/// The outcome in a reply, and the metadata that the module has set.
pub fn outcome(reply: &Reply) -> (Outcome, Vec<pb::Metadatum>) {
    let outcome = pb::Outcome::decode(reply.outcome.clone());
    let mut outcome = outcome.expect("the state machine has encoded it");
    let metadata = std::mem::take(&mut outcome.metadata);
    // An alarm that cannot run has no outcome.
    (outcome.try_into().unwrap_or(Outcome::Ok(Bytes::new())), metadata)
}

/// An error in words, with the `detail` of a trap or a refusal. `None` for a success.
pub fn why(outcome: &Outcome, detail: Option<&str>) -> Option<String> {
    let why = match outcome {
        Outcome::Ok(_) => return None,
        Outcome::Status(status) => {
            format!("{}: {}", code_name(status.code.cast_signed().into()), status.message)
        }
        Outcome::Trap(class) => class.to_string(),
        Outcome::Refused(refusal) => refusal.to_string(),
    };
    Some(detail.into_iter().fold(why, |why, detail| why + ": " + detail))
}

/// Activates an uploaded module, which keeps its limits. Without `config`, it keeps its settings.
pub fn activation(view: &View, module: &Module, config: Option<&str>) -> pb::Activate {
    let kept = Candidate::pushed(module, Some(view)).activate;
    pb::Activate { config: config.map_or_else(|| kept.config.clone(), str::to_owned), ..kept }
}

/// What the activation in the last entry of `view` has done, or why it was refused.
pub fn activated(
    view: &View,
    name: &str,
    outcome: &Outcome,
) -> Result<Result<pb::Activated, String>, HostFault> {
    let mut recorded = view.history(Some(name))?.pop().filter(|row| row.index == view.index());
    recorded.iter_mut().try_for_each(|row| add_warnings(view, row))?;
    Ok(match recorded.and_then(|row| row.outcome) {
        Some(Recorded::Refused(why)) => Err(why_refused(&why)),
        Some(Recorded::Activated(activated)) => Ok(activated),
        // The code is active already, or was not looked at.
        _ => why(outcome, None).map_or_else(|| Ok(pb::Activated::default()), Err),
    })
}
