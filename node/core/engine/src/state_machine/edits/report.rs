//! What operators are told about an edit. None of it enters the state.

use balsa_protocol::admin::EditFailure;
use balsa_protocol::admin::edit_failure::Kind;
use balsa_protocol::command as pb;
use balsa_sdk::Code;
use balsa_sdk::abi::{Edit, FAILED_ROW, FailedRow};
use prost::Message;

use crate::command::{GuestStatus, Outcome, Refusal};
use crate::state_machine::tasks::Details;

/// What an edit asks for, without its data: `put 2, remove 1`, or `import 500`.
pub fn describe_edit(edit: &pb::EditRows) -> String {
    let rows = Edit::decode(edit.edit.clone()).unwrap_or_default().rows;
    let puts = rows.iter().filter(|row| row.value.is_some()).count();
    let verb = if edit.import_id.is_empty() { "put" } else { "import" };
    match (puts, rows.len() - puts) {
        (_, 0) => format!("{verb} {puts}"),
        (0, removals) => format!("remove {removals}"),
        (_, removals) => format!("{verb} {puts}, remove {removals}"),
    }
}

/// How an edit has ended. `detail` is the text of its trap or refusal.
pub fn edit_result(outcome: Outcome, detail: Option<&str>) -> Result<pb::RecentEdit, EditFailure> {
    let (kind, code, message) = match outcome {
        Outcome::Ok(done) => return Ok(pb::RecentEdit::decode(done).unwrap_or_default()),
        Outcome::Status(status) => return Err(of_module(status)),
        Outcome::Trap(class) => {
            let cause = detail.and_then(|detail| detail.lines().next());
            let message = cause.map_or_else(|| class.to_string(), |it| format!("{class}: {it}"));
            match class.is_limit() {
                true => (Kind::TooLarge, Code::ResourceExhausted, message),
                false => (Kind::Refused, Code::Internal, message),
            }
        }
        Outcome::Refused(refusal) => {
            let (kind, code) = match refusal {
                Refusal::GenerationMismatch => (Kind::OtherVersion, Code::Aborted),
                Refusal::OutOfTurn => (Kind::OtherPosition, Code::Aborted),
                Refusal::Backfilling => (Kind::Busy, Code::Unavailable),
                Refusal::QuotaExceeded | Refusal::DiskFull => {
                    (Kind::NoRoom, Code::ResourceExhausted)
                }
                _ => (Kind::Refused, Code::FailedPrecondition),
            };
            (kind, code, detail.map_or_else(|| refusal.to_string(), String::from))
        }
    };
    Err(EditFailure { kind: kind.into(), code: code as u32, message, row: None })
}

fn of_module(status: GuestStatus) -> EditFailure {
    let GuestStatus { code, message, details } = status;
    let details = Details::decode(details).unwrap_or_default().details;
    let detail = details.iter().find(|detail| detail.type_url == FAILED_ROW);
    let failed = detail.and_then(|detail| FailedRow::decode(&detail.value[..]).ok());
    let kind = match failed {
        Some(FailedRow { is_too_large: true, .. }) => Kind::TooLarge,
        Some(FailedRow { is_conflict: true, .. }) => Kind::Conflict,
        _ => Kind::Refused,
    };
    EditFailure { kind: kind.into(), code, message, row: failed.map(|it| it.row) }
}
