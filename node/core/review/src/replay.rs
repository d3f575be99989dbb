//! Real entries for a state that has another version of a module, and their messages for people.
//! The review and `balsa module dry-run --replay` share this.

use std::collections::BTreeMap;

use balsa_protocol::command::EffectState::Waiting;
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::raft::{Entry, entry::Payload};
use balsa_protocol::text::escape;
use balsa_protojson::Shown;
use balsa_sdk::abi::{MIGRATIONS, RECORD, WORK};
use bytes::Bytes;
use prost::Message;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use serde_json::Value;

use balsa_engine::command::{Outcome, Reply};
use balsa_engine::state_machine::{EffectEvent, Fate, Registry, View};
use balsa_engine::storage::keys::Key;
use balsa_engine::wasm::Method;

/// Stands for a method where timers have run.
pub const TIMER: &str = "timer";
/// Stands for a method where handlers of effects have run.
pub const ANSWERS: &str = "answers";

/// The numbers of the effects that wait in the other state, by target and key. Several can have a
/// named key. A version that sends more or fewer effects shifts the numbers.
#[derive(Debug, Default)]
pub struct EffectNumbers(BTreeMap<[String; 2], Vec<u64>>);

impl EffectNumbers {
    /// Notes what an entry has done with effects in the other state, which is `after` now.
    pub fn note(&mut self, events: &[EffectEvent], after: &View) {
        for EffectEvent { effect, fate, .. } in events {
            let key = [effect.target.clone(), effect.key.clone()];
            let mut waiting = self.0.remove(&key).unwrap_or_default();
            waiting.extend((*fate == Fate::Asked).then_some(effect.number));
            waiting.retain(|it| !matches!(after.effect(&effect.target, Waiting, *it), Ok(None)));
            self.0.extend((!waiting.is_empty()).then_some((key, waiting)));
        }
    }

    /// Gives real answers the numbers that their effects have in the other state.
    pub fn adapt(&self, all: &mut pb::Answers) {
        let mut left = BTreeMap::new();
        for answer in &mut all.answers {
            let key = [answer.target.clone(), answer.key.clone()];
            let Some(waiting) = self.0.get(&key) else { continue };
            let left = left.entry(key).or_insert_with(|| waiting.clone());
            if !left.contains(&answer.number) {
                answer.number = left.first().copied().unwrap_or(answer.number);
            }
            left.retain(|number| *number != answer.number);
        }
    }
}

/// A call lacks metadata that the `real` version did not ask for. This marks it as absent, so that
/// the call runs in the `other` state. Returns whether it has done so.
pub fn adapt_metadata(path: &str, metadata: &mut String, real: &Registry, other: &View) -> bool {
    let both = real.resolve(path).zip(other.registry().resolve(path));
    let Some(((_, old, _), (_, new, _))) = both else { return false };
    if !new.module.misses_any(metadata) || old.module.misses_any(metadata) {
        return false;
    }

    let names = new.module.request_metadata().iter().map(String::as_str);
    let line = |name| metadata.lines().find(|it| it.split('\t').next() == Some(name));
    *metadata = names.map(|name| line(name).unwrap_or(name)).collect::<Vec<_>>().join("\n");
    true
}

/// Makes an edit for the `real` version one for the version in the `other` state.
pub fn adapt_edit(edit: &mut pb::EditRows, real: &Registry, other: &View) {
    if let Some((real, own)) = real.row(&edit.module).zip(other.registry().row(&edit.module)) {
        let was_current = edit.module_hash == real.hash;
        edit.module_hash = if was_current { own.hash.clone() } else { Bytes::new() };
    }
}

/// The module whose version, settings or life a command is about.
pub fn changed_module(kind: &Kind) -> Option<&str> {
    match kind {
        Kind::Activate(pb::Activate { name, .. })
        | Kind::Deactivate(pb::Deactivate { name, .. })
        | Kind::Drop(pb::Drop { name, .. })
        | Kind::Refuse(pb::Refuse { name, .. }) => Some(name),
        _ => None,
    }
}

/// The command of an entry that was applied. Empty if the entry is one of Raft's own.
pub fn command_of(entry: &Entry) -> pb::Command {
    match &entry.payload {
        Some(Payload::Command(command)) => {
            Message::decode(command.clone()).expect("it was applied")
        }
        _ => pb::Command::default(),
    }
}

/// `None` for an alarm that could not run.
pub(crate) fn outcome(reply: &Reply) -> Option<Outcome> {
    pb::Outcome::decode(reply.outcome.clone()).ok()?.try_into().ok()
}

pub(crate) fn has_succeeded(reply: &Reply) -> bool {
    matches!(outcome(reply), Some(Outcome::Ok(_)))
}

/// `entry` with another command.
pub fn entry_with(entry: &Entry, command: &pb::Command) -> Entry {
    Entry { payload: Some(Payload::Command(command.encode_to_vec().into())), ..*entry }
}

/// Whether a stored key is that of a row in which the SDK keeps track of a module's versions.
pub fn is_about_versions(stored: &[u8]) -> bool {
    let is_own =
        |key: &[u8]| [MIGRATIONS, RECORD, WORK].iter().any(|name| key.starts_with(name.as_bytes()));
    matches!(Key::decode(stored), Some(Key::State { key, .. }) if is_own(key))
}

/// The input of a method that collects a stream of requests.
#[derive(Message)]
struct Collected {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    requests: Vec<Bytes>,
}

/// The request of a call in JSON.
pub fn request(request: &Bytes, method: Option<&Method>) -> Value {
    let input = || method.map(|method| method.descriptor.input());
    let collected = method.filter(|it| it.collects()).map(|_| Collected::decode(request.clone()));
    match collected {
        Some(Ok(all)) => all.requests.iter().map(|one| message(one, input())).collect(),
        _ => message(request, input()),
    }
}

/// A message in JSON, or its escaped bytes. Unlike bytes, this is equal for equal messages.
pub fn message(bytes: &Bytes, descriptor: Option<MessageDescriptor>) -> Value {
    let decoded = descriptor.and_then(|of| DynamicMessage::decode(of, bytes.clone()).ok());
    let shown = decoded.as_ref().map(Shown::of);
    shown.and_then(|it| serde_json::to_value(it).ok()).unwrap_or_else(|| escape(bytes).into())
}
