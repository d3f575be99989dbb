//! What one entry of the log did, in JSON: its request, its outcome and its rows.
//!
//! Messages and rows are decoded by the module that was active then. Others are escaped bytes.

use std::collections::BTreeSet;
use std::sync::Arc;

use balsa_engine::command::{Outcome, Reply};
use balsa_engine::inspect::audit;
use balsa_engine::inspect::row_json::RowDecoder;
use balsa_engine::state_machine::{StateMachine, View, edit_result};
use balsa_engine::storage::keys::Key;
use balsa_engine::wasm::{HostFault, Method};
use balsa_protocol::admin::AuditEntry;
use balsa_protocol::code_name;
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::raft::Entry;
use balsa_protocol::text::escape;
use balsa_review::replay::{self, ANSWERS, TIMER, message};
use bytes::Bytes;
use prost::Message;
use serde_json::{Map, Value, json};
use tonic::Code;

pub struct Step {
    pub entry: Entry,
    /// Empty if the entry is one of Raft's own.
    pub command: pb::Command,
    pub reply: Reply,
    /// Stored keys.
    pub written: BTreeSet<Vec<u8>>,
    pub before: Arc<View>,
    pub after: Arc<View>,
}

impl Step {
    pub fn apply(entry: Entry, machine: &mut StateMachine) -> Result<Self, HostFault> {
        let (before, mut reply) = (machine.reader().view(), Reply::default());
        let entries = std::slice::from_ref(&entry);
        let (applied, written) =
            machine.with_written(|it| it.apply(entries, &mut |_, got| reply = got));
        applied?;
        let command = replay::command_of(&entry);
        Ok(Self { entry, command, reply, written, before, after: machine.reader().view() })
    }

    /// Who asked for what. `None` for entries such as ticks, and alarms that were not due.
    pub fn head(&self) -> Option<AuditEntry> {
        let mut head = match &self.command.kind {
            Some(Kind::Alarm(pb::Alarm { module, .. })) if !self.reply.outcome.is_empty() => {
                let row = self.before.alarms().find(|row| row.module == *module);
                let kind = if row?.backfill.is_some() { "backfill" } else { TIMER };
                AuditEntry { kind: kind.into(), module: module.clone(), ..Default::default() }
            }
            _ => audit::of_command(self.command.clone()).or_else(|| {
                let answers = AuditEntry { kind: ANSWERS.into(), ..Default::default() };
                (!self.reply.effects.is_empty()).then_some(answers)
            })?,
        };
        if let Some((module, ..)) = self.before.registry().resolve(&head.method) {
            head.module = module.into();
        }
        Some(AuditEntry { index: self.entry.index, time_ms: self.after.progress().time_ms, ..head })
    }

    pub fn call(&self) -> Option<&pb::Call> {
        match self.command.kind.as_ref()? {
            Kind::Call(call) | Kind::BoundedCall(call) => Some(call),
            _ => None,
        }
    }

    fn method(&self) -> Option<&Method> {
        Some(self.before.registry().resolve(&self.call()?.method)?.2)
    }

    pub fn request(&self) -> Option<Value> {
        Some(replay::request(&self.call()?.request, self.method()))
    }

    /// `null` if nothing ran.
    pub fn outcome(&self) -> Value {
        let stored = pb::Outcome::decode(self.reply.outcome.clone()).unwrap_or_default();
        let metadata: Vec<_> =
            stored.metadata.iter().map(|it| json!([it.name, it.value])).collect();
        let is_edit = matches!(self.command.kind, Some(Kind::EditRows(_)));
        let mut json = match stored.try_into() {
            Ok(outcome @ (Outcome::Ok(_) | Outcome::Refused(_))) if is_edit => of_edit(outcome),
            Ok(Outcome::Ok(_)) if self.call().is_none() => json!({ "ok": {} }),
            Ok(Outcome::Ok(response)) => {
                json!({ "ok": message(&response, self.method().map(|it| it.descriptor.output())) })
            }
            Ok(Outcome::Status(status)) => {
                let code = i32::try_from(status.code).map_or(Code::Unknown, Code::from_i32);
                json!({ "error": code_name(code), "message": status.message })
            }
            Ok(Outcome::Trap(class)) => json!({ "trap": class.name() }),
            Ok(Outcome::Refused(refusal)) => json!({ "refused": refusal.to_string() }),
            Err(_) => return Value::Null,
        };
        if let Some(detail) = &self.reply.trap_detail {
            json["message"] = detail.as_str().into();
        }
        if !metadata.is_empty() {
            json["metadata"] = metadata.into();
        }
        if self.reply.replayed {
            json["retry_of"] = self.reply.index.to_string().into();
        }
        json
    }
}

fn of_edit(outcome: Outcome) -> Value {
    match edit_result(outcome, None) {
        Ok(done) => json!({ "ok": { "changed": done.changed, "unchanged": done.unchanged } }),
        Err(failure) => json!({ "refused": failure.kind().as_str_name().to_lowercase() }),
    }
}

/// The rows of one module in one state.
pub(crate) struct Rows<'a> {
    view: &'a View,
    module: &'a str,
    decoder: std::cell::OnceCell<Option<RowDecoder<'a>>>,
}

impl<'a> Rows<'a> {
    pub(crate) fn new(view: &'a View, module: &'a str) -> Self {
        Self { view, module, decoder: Default::default() }
    }

    /// The name of a row, such as `accounts "ann"`, and what it holds.
    fn decode(&self, key: &[u8], value: Vec<u8>) -> (String, Value) {
        let active = self.view.registry().get(self.module);
        let decoder = self.decoder.get_or_init(|| RowDecoder::new(&active?.module));
        let value = Bytes::from(value);
        let row = decoder.as_ref().map(|it| it.decode(key.to_vec().into(), value.clone(), None));
        let Some(row) = row.filter(|row| row.problem.is_empty()) else {
            return (escape(key), escape(&value).into());
        };
        let (mut name, mut parts) = (escape(row.collection.as_bytes()), Map::new());
        for part in row.parts {
            if part.name == "key" {
                name = format!("{name} {}", part.json);
            } else {
                let json = serde_json::from_str(&part.json).unwrap_or_else(|_| part.json.into());
                parts.insert(part.name, json);
            }
        }
        (name, parts.into())
    }
}

/// The row with this stored key as `{row, before, after}`, if it is the module's and the two states
/// have other bytes there.
pub(crate) fn row_change(stored: &[u8], sides: &[Rows<'_>; 2]) -> Result<Option<Value>, HostFault> {
    let [before, after] = sides;
    let Some(Key::State { module, key }) = Key::decode(stored) else { return Ok(None) };
    let (old, new) = (before.view.state().get(stored)?, after.view.state().get(stored)?);
    if module != before.module || old == new {
        return Ok(None);
    }
    let (old_name, old) = old.map(|value| before.decode(key, value)).unzip();
    let (new_name, new) = new.map(|value| after.decode(key, value)).unzip();
    Ok(Some(json!({ "row": new_name.or(old_name), "before": old, "after": new })))
}
