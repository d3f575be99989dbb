//! Who has asked for what in a command, for audits of the log and of archives.

use balsa_protocol::admin::AuditEntry;
use balsa_protocol::command as pb;
use balsa_protocol::command::command::Kind;
use prost::Message;

use crate::state_machine::describe_edit;

/// A command in an audit, without its index. `None` if neither a client nor an operator requested
/// it.
pub fn of_command(command: pb::Command) -> Option<AuditEntry> {
    let time_ms = command.time_ms;
    let (kind, module) = match command.kind? {
        Kind::Call(call) | Kind::BoundedCall(call) => {
            let pb::Call { method, key, caller, .. } = call;
            let kind = "call".to_owned();
            return Some(AuditEntry {
                time_ms,
                caller,
                method,
                key,
                kind,
                ..AuditEntry::default()
            });
        }
        Kind::Skip(skip) => {
            // It has no time of its own.
            let skipped = pb::Command::decode(skip.command).ok()?;
            let (time_ms, kind) = (skipped.time_ms, "skip".to_owned());
            return Some(AuditEntry { time_ms, kind, ..of_command(skipped).unwrap_or_default() });
        }
        Kind::Tick(_) | Kind::Upload(_) | Kind::Alarm(_) | Kind::UseVersion(_) => return None,
        Kind::Answers(_) | Kind::Intent(_) | Kind::Want(_) => return None,
        Kind::TrimKeys(trim) if trim.erased_by.is_empty() => return None,
        Kind::TrimKeys(pb::TrimKeys { erased_by: caller, .. }) => {
            let kind = "drop_responses".into();
            return Some(AuditEntry { time_ms, caller, kind, ..AuditEntry::default() });
        }
        // The leader retries held answers by itself.
        Kind::ChangeEffects(change) if change.proposed_by.is_empty() => return None,
        Kind::ChangeEffects(change) => {
            let queue = change.state().as_str_name().to_lowercase();
            return Some(AuditEntry {
                time_ms,
                caller: change.proposed_by,
                kind: if change.drop { "drop_effects" } else { "retry_effects" }.into(),
                module: change.module,
                detail: format!("{} {queue} {}-{}", change.target, change.first, change.last),
                ..AuditEntry::default()
            });
        }
        Kind::PauseEffects(pb::PauseEffects { paused, proposed_by: caller, .. }) => {
            let kind = if paused { "pause_effects" } else { "resume_effects" }.into();
            return Some(AuditEntry { time_ms, caller, kind, ..AuditEntry::default() });
        }
        Kind::EditRows(edit) => {
            return Some(AuditEntry {
                time_ms,
                kind: "edit_rows".into(),
                detail: describe_edit(&edit),
                caller: edit.proposed_by,
                module: edit.module,
                ..AuditEntry::default()
            });
        }
        Kind::Activate(change) => ("activate", change.name),
        Kind::Refuse(change) => ("refuse", change.name),
        Kind::Deactivate(change) => ("deactivate", change.name),
        Kind::Drop(change) => ("drop", change.name),
        Kind::Retry(change) => ("retry", change.name),
        Kind::SetLimits(_) => ("set_limits", String::new()),
        Kind::SetPolicy(_) => ("set_policy", String::new()),
    };
    Some(AuditEntry { time_ms, kind: kind.to_owned(), module, ..AuditEntry::default() })
}
