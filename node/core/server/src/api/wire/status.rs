//! The gRPC status of every failure: the only place where codes, reasons and details are chosen.
//!
//! Client libraries may retry the **code** UNAVAILABLE, so it means that the call was not applied.
//! Programs use the **reason**: a `google.rpc.ErrorInfo` with the domain `balsa`, a [`Reason`], and
//! in its metadata whether a retry is safe. `docs/reference/errors.md` lists the reasons.
//!
//! A module's own statuses pass through unchanged. Violations of the gRPC protocol itself (a
//! compressed message, a truncated body) have a code and a message, and no reason.

use std::collections::HashMap;
use std::error::Error as _;
use std::sync::Arc;

use balsa_engine::command::{Executed, GuestStatus, Outcome, Refusal, TrapClass};
use balsa_protocol::command::Metadatum;
use balsa_protocol::limits::PUSHBACK_MS;
use balsa_protocol::{DOMAIN, KEY_FORGOTTEN_HEADER, Reason, SUCCEEDED_HEADER, anonymous};
use balsa_replica::service::ServiceError;
use bytes::Bytes;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

use crate::transport::Full;

/// The longest message or trap text in headers, percent-encoded. With a module's whole status in
/// base64 (5.5 KiB) it stays below the 8 KiB of headers that C-core clients accept.
const TEXT_BYTES_MAX: usize = 1024;

/// A failure with a reason.
pub(crate) fn failure(reason: Reason, message: &str) -> Status {
    with_facts(reason, reason.code(), message, &[])
}

/// The failure of a caller that has proved no name, and that no rule allows to do this.
pub(crate) fn not_allowed_anonymously(message: &str) -> Status {
    let reason = Reason::NotAllowed;
    with_facts(reason, reason.code(), message, &[(anonymous::FACT, "true")])
}

fn with_facts(reason: Reason, code: Code, message: &str, facts: &[(&str, &str)]) -> Status {
    let facts = facts.iter().copied().chain([("retry", reason.retry().name())]);
    let facts: HashMap<_, _> = facts.map(|(name, value)| (name.into(), value.into())).collect();
    let info = ErrorDetails::with_error_info(reason.name(), DOMAIN, facts);
    let mut status = Status::with_error_details(code, clip(message), info);
    if reason == Reason::Overloaded {
        status.metadata_mut().insert("grpc-retry-pushback-ms", PUSHBACK_MS.into());
    } else if reason == Reason::KeyForgotten {
        status.metadata_mut().insert(KEY_FORGOTTEN_HEADER, MetadataValue::from_static("true"));
    }
    status
}

/// The reason of an error of the node itself.
pub(crate) fn own_reason(status: &Status) -> Option<Reason> {
    let info = status.get_details_error_info().filter(|info| info.domain == DOMAIN)?;
    Reason::ALL.into_iter().find(|reason| reason.name() == info.reason)
}

/// Such an error with another code or text. Some clients take both from its details.
pub(crate) fn reworded(status: &Status, code: Option<Code>, message: Option<&str>) -> Status {
    let mut details = ErrorDetails::new();
    if let Some(mut info) = status.get_details_error_info() {
        if message.is_some() {
            info.metadata.entry("message".into()).or_insert_with(|| status.message().into());
        }
        details.set_error_info(info.reason, info.domain, info.metadata);
    }
    let (code, message) = (code.unwrap_or(status.code()), message.unwrap_or(status.message()));
    Status::with_error_details_and_metadata(code, clip(message), details, status.metadata().clone())
}

/// The status of a call that has no outcome.
pub(crate) fn of_error(error: ServiceError) -> Status {
    let leader = match &error {
        ServiceError::NotLeader { leader: Some(leader) } => &[("leader", &**leader)][..],
        _ => &[],
    };
    let reason = match &error {
        ServiceError::NotLeader { .. } => Reason::NotLeader,
        ServiceError::NoLeader => Reason::NoLeader,
        ServiceError::NotReady(_) | ServiceError::CutOff | ServiceError::StreamEnded(_) => {
            Reason::NotReady
        }
        ServiceError::NoModule => Reason::NoModule,
        ServiceError::Overloaded(_) | ServiceError::RateExceeded { .. } => Reason::Overloaded,
        ServiceError::OutcomeUnknown => Reason::OutcomeUnknown,
        ServiceError::OutOfOrder => Reason::OutOfOrder,
        ServiceError::UnknownMethod => Reason::UnknownMethod,
        ServiceError::Deadline | ServiceError::SlowClient => Reason::Deadline,
        ServiceError::ResultTooLarge => Reason::ResultTooLarge,
        ServiceError::Fenced(_) => Reason::Fenced,
        ServiceError::ShuttingDown => Reason::ShuttingDown,
        ServiceError::KeyInvalid(_) => Reason::KeyInvalid,
        ServiceError::Module(_) => Reason::ModuleRefused,
        ServiceError::Member(_) => Reason::MemberRefused,
        ServiceError::Effect(_) => Reason::EffectRefused,
        ServiceError::NotAllowed(_) => Reason::NotAllowed,
    };
    let mut status = with_facts(reason, reason.code(), &error.to_string(), leader);
    if let ServiceError::RateExceeded { retry_ms, .. } = error {
        status.metadata_mut().insert("grpc-retry-pushback-ms", retry_ms.into());
        status.metadata_mut().insert("retry-after", retry_ms.div_ceil(1000).into());
    } else if error == ServiceError::CutOff {
        // Its reason has other causes too. The source is not sent.
        status.set_source(Arc::new(error));
    }
    status
}

/// Whether [`of_error`] has made this status of [`ServiceError::CutOff`].
pub(crate) fn is_cut_off(status: &Status) -> bool {
    matches!(status.source().and_then(|it| it.downcast_ref()), Some(ServiceError::CutOff))
}

impl From<Full> for Status {
    fn from(_: Full) -> Self {
        failure(
            Reason::Overloaded,
            "this client's address has used up its share of this node's budget for calls",
        )
    }
}

/// The message and the metadata of a success, or the status of any other outcome.
fn outcome(executed: Executed) -> Result<(Bytes, Vec<Metadatum>), Status> {
    let Executed { index, outcome, replayed, trap_detail, metadata, .. } = executed;
    let mut status = match outcome {
        Outcome::Ok(message) => return Ok((message, metadata)),
        Outcome::Status(guest) => of_guest(guest),
        Outcome::Trap(class) => of_trap(class, trap_detail.as_deref()),
        Outcome::Refused(refusal) => of_refusal(refusal, trap_detail),
    };
    super::metadata::append(status.metadata_mut().as_mut(), &metadata);
    status.metadata_mut().insert("balsa-index", index.into());
    if replayed {
        status.metadata_mut().insert("balsa-replayed", MetadataValue::from_static("true"));
    }
    Err(status)
}

/// The [`outcome`] for a client. Unless it `shows_traps`, a trap has only the host's line about a
/// limit.
pub(crate) fn outcome_for(
    mut executed: Executed,
    shows_traps: bool,
) -> Result<(Bytes, Vec<Metadatum>), Status> {
    if let (Outcome::Trap(class), false) = (&executed.outcome, shows_traps) {
        let detail = executed.trap_detail.take().filter(|_| class.is_limit());
        executed.trap_detail = detail.and_then(|text| Some(text.lines().next()?.to_owned()));
    }
    outcome(executed)
}

/// The status that a client gets for an outcome, without its headers.
pub fn status_of(of: Outcome, trap_detail: Option<String>) -> GuestStatus {
    let Err(status) = outcome(Executed { trap_detail, ..Executed::new(0, of) }) else {
        return GuestStatus::default();
    };
    let details = Bytes::copy_from_slice(status.details());
    GuestStatus { code: status.code() as u32, message: status.message().into(), details }
}

/// A module's own error, with its details as the guest encoded them.
fn of_guest(guest: GuestStatus) -> Status {
    // The wasm host accepts only 1 to 16.
    let code = i32::try_from(guest.code).map_or(Code::Unknown, Code::from_i32);
    Status::with_details(code, clip(&guest.message), guest.details)
}

fn of_trap(class: TrapClass, detail: Option<&str>) -> Status {
    // The first line names the limit and its setting. A remembered reply has no detail.
    let limit = detail.filter(|_| class.is_limit()).and_then(|text| text.lines().next());
    let message = limit.map_or(class.to_string(), |limit| format!("{class}: {limit}"));
    let code = if class.is_limit() { Code::ResourceExhausted } else { Reason::Trap.code() };
    let mut status = with_facts(Reason::Trap, code, &message, &[("trap", class.name())]);
    if let Some(detail) = detail {
        let value = MetadataValue::from_bytes(clip(detail).as_bytes());
        status.metadata_mut().insert_bin("balsa-trap-detail-bin", value);
    }
    status
}

fn of_refusal(refusal: Refusal, detail: Option<String>) -> Status {
    let message = match (refusal, detail) {
        (Refusal::QuotaExceeded, Some(detail)) => detail,
        (Refusal::KeysFull, Some(cause)) => {
            format!("{cause}: this idempotency key cannot be stored, and the command was not run")
        }
        (Refusal::ReplyTooLarge, Some(cause)) => format!("{cause}: {refusal}"),
        // The module's own words.
        (Refusal::Backfilling, Some(detail)) => format!("{}; retry later", clip(&detail)),
        (
            Refusal::CalleeMissing
            | Refusal::CalleeNotAllowed
            | Refusal::TargetNotAllowed
            | Refusal::OutboxFull,
            Some(detail),
        ) => clip(&detail),
        _ => refusal.to_string(),
    };
    match reason_of_refusal(refusal) {
        // Released clients take this reason to mean that they must not send the command again.
        Some(reason) if refusal == Refusal::ResponseForgotten => {
            let mut status =
                with_facts(reason, reason.code(), &message, &[("outcome", "succeeded")]);
            status.metadata_mut().insert(SUCCEEDED_HEADER, MetadataValue::from_static("true"));
            status
        }
        Some(reason) => failure(reason, &message),
        None => Status::internal(message),
    }
}

/// The reason of a refusal; `None`: it answers a change of modules, not a call.
fn reason_of_refusal(refusal: Refusal) -> Option<Reason> {
    Some(match refusal {
        Refusal::UnknownMethod => Reason::UnknownMethod,
        // The method became a query after the command was proposed; a retry runs it as one.
        Refusal::NotACommand => Reason::NotReady,
        // A stream ends at its first failure, so the command before has succeeded, and its key has
        // expired since.
        Refusal::OutOfTurn | Refusal::LacksMetadata => Reason::NotReady,
        Refusal::KeyForgotten | Refusal::ResponseForgotten => Reason::KeyForgotten,
        Refusal::SequenceForgotten => Reason::SequenceForgotten,
        Refusal::KeyReused => Reason::KeyReused,
        Refusal::KeysFull | Refusal::OpaqueKeysFull => Reason::KeysFull,
        Refusal::ReplyTooLarge => Reason::ReplyTooLarge,
        Refusal::QuotaExceeded => Reason::QuotaExceeded,
        Refusal::DiskFull => Reason::DiskFull,
        Refusal::NotAllowed => Reason::NotAllowed,
        Refusal::Backfilling => Reason::Backfilling,
        Refusal::CalleeMissing => Reason::CalleeMissing,
        Refusal::CalleeNotAllowed => Reason::CalleeNotAllowed,
        Refusal::TargetNotAllowed => Reason::TargetNotAllowed,
        Refusal::OutboxFull => Reason::OutboxFull,
        Refusal::Overdue | Refusal::KeyLost => Reason::KeyForgotten,
        _ => return None,
    })
}

/// As much of `text` as fits [`TEXT_BYTES_MAX`] once it is percent-encoded.
pub(crate) fn clip(text: &str) -> String {
    let mut bytes = 0;
    let too_many = |character: char| {
        let plain = matches!(character, ' '..='~') && character != '%';
        bytes += if plain { 1 } else { 3 * character.len_utf8() };
        bytes > TEXT_BYTES_MAX
    };
    text.find(too_many).map_or_else(|| text.to_owned(), |end| format!("{}...", &text[..end]))
}

/// The reason and its metadata that a status carries, for tests.
#[cfg(test)]
pub(crate) fn reason_of(status: &Status) -> Option<(String, HashMap<String, String>)> {
    let info = status.get_details_error_info()?;
    assert_eq!(info.domain, DOMAIN);
    Some((info.reason, info.metadata))
}

#[cfg(test)]
mod manual;

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn is(status: Status, code: Code, reason: Option<Reason>) -> Status {
        let told = reason_of(&status);
        assert_eq!(status.code(), code, "{status:?}");
        assert_eq!(told.as_ref().map(|told| told.0.as_str()), reason.map(Reason::name));
        if let (Some(reason), Some((_, facts))) = (reason, told) {
            assert_eq!(facts["retry"], reason.retry().name());
        }
        assert!(!status.message().is_empty());
        status
    }

    fn failed(outcome: Outcome, trap_detail: Option<&str>) -> Status {
        let trap_detail = trap_detail.map(str::to_owned);
        super::outcome(Executed { replayed: true, trap_detail, ..Executed::new(7, outcome) })
            .unwrap_err()
    }

    #[test]
    fn every_service_error_has_its_code_and_reason() {
        use ServiceError as E;
        let is = |error, code, reason| is(of_error(error), code, Some(reason));
        let leader = Some("balsa-1:6000".to_owned());
        let not_leader = is(E::NotLeader { leader }, Code::Unavailable, Reason::NotLeader);
        assert_eq!(reason_of(&not_leader).unwrap().1["leader"], "balsa-1:6000");
        is(E::NotLeader { leader: None }, Code::Unavailable, Reason::NotLeader);
        is(E::NoLeader, Code::Unavailable, Reason::NoLeader);
        is(E::NotReady("replays its log".into()), Code::Unavailable, Reason::NotReady);
        is(E::NoModule, Code::Unavailable, Reason::NoModule);
        is(E::OutcomeUnknown, Code::Unknown, Reason::OutcomeUnknown);
        is(E::OutOfOrder, Code::FailedPrecondition, Reason::OutOfOrder);
        is(E::UnknownMethod, Code::Unimplemented, Reason::UnknownMethod);
        is(E::Deadline, Code::DeadlineExceeded, Reason::Deadline);
        is(E::SlowClient, Code::DeadlineExceeded, Reason::Deadline);
        is(E::StreamEnded("other code".into()), Code::Unavailable, Reason::NotReady);
        is(E::ResultTooLarge, Code::ResourceExhausted, Reason::ResultTooLarge);
        is(E::Fenced("differs at 7".into()), Code::Unavailable, Reason::Fenced);
        is(E::ShuttingDown, Code::Unavailable, Reason::ShuttingDown);
        is(E::KeyInvalid("too old".into()), Code::InvalidArgument, Reason::KeyInvalid);
        is(E::Module("it serves".into()), Code::FailedPrecondition, Reason::ModuleRefused);
        is(E::Member("last voter".into()), Code::FailedPrecondition, Reason::MemberRefused);
        is(E::NotAllowed("no rule".into()), Code::PermissionDenied, Reason::NotAllowed);
    }

    #[test]
    fn overload_has_a_pushback() {
        for status in [of_error(ServiceError::Overloaded("commands")), Full.into()] {
            let status = is(status, Code::ResourceExhausted, Some(Reason::Overloaded));
            let pushback = status.metadata().get("grpc-retry-pushback-ms").unwrap();
            assert_eq!(pushback, &PUSHBACK_MS.to_string());
        }
    }

    #[test]
    fn every_refusal_has_its_code_and_reason() {
        let of_calls = [
            (Refusal::UnknownMethod, Code::Unimplemented, Reason::UnknownMethod),
            (Refusal::NotACommand, Code::Unavailable, Reason::NotReady),
            (Refusal::OutOfTurn, Code::Unavailable, Reason::NotReady),
            (Refusal::LacksMetadata, Code::Unavailable, Reason::NotReady),
            (Refusal::KeyForgotten, Code::FailedPrecondition, Reason::KeyForgotten),
            (Refusal::KeyReused, Code::InvalidArgument, Reason::KeyReused),
            (Refusal::KeysFull, Code::ResourceExhausted, Reason::KeysFull),
            (Refusal::ReplyTooLarge, Code::ResourceExhausted, Reason::ReplyTooLarge),
            (Refusal::QuotaExceeded, Code::ResourceExhausted, Reason::QuotaExceeded),
            (Refusal::DiskFull, Code::ResourceExhausted, Reason::DiskFull),
            (Refusal::NotAllowed, Code::PermissionDenied, Reason::NotAllowed),
            (Refusal::Backfilling, Code::Unavailable, Reason::Backfilling),
            (Refusal::CalleeMissing, Code::Unavailable, Reason::CalleeMissing),
            (Refusal::CalleeNotAllowed, Code::FailedPrecondition, Reason::CalleeNotAllowed),
            (Refusal::TargetNotAllowed, Code::FailedPrecondition, Reason::TargetNotAllowed),
            (Refusal::OutboxFull, Code::ResourceExhausted, Reason::OutboxFull),
            (Refusal::SequenceForgotten, Code::FailedPrecondition, Reason::SequenceForgotten),
            (Refusal::ResponseForgotten, Code::FailedPrecondition, Reason::KeyForgotten),
            (Refusal::Overdue, Code::FailedPrecondition, Reason::KeyForgotten),
            (Refusal::OpaqueKeysFull, Code::ResourceExhausted, Reason::KeysFull),
            (Refusal::KeyLost, Code::FailedPrecondition, Reason::KeyForgotten),
        ];
        for refusal in Refusal::all() {
            let of_call = of_calls.iter().find(|(of_call, ..)| *of_call == refusal);
            let (code, reason) =
                of_call.map_or((Code::Internal, None), |(_, code, reason)| (*code, Some(*reason)));
            is(failed(Outcome::Refused(refusal), None), code, reason);
        }
        let full = failed(Outcome::Refused(Refusal::QuotaExceeded), Some("9 of 8 bytes"));
        assert_eq!(full.message(), "9 of 8 bytes");
    }

    #[test]
    fn every_trap_has_its_class_and_detail() {
        for class in TrapClass::all() {
            let code = match class {
                TrapClass::OutOfFuel | TrapClass::OutOfMemory | TrapClass::WriteLimit => {
                    Code::ResourceExhausted
                }
                _ => Code::Internal,
            };
            let status = failed(Outcome::Trap(class), Some("panicked at src/lib.rs:7"));
            let status = is(status, code, Some(Reason::Trap));
            assert_eq!(reason_of(&status).unwrap().1["trap"], class.name());
            let has_detail = status.message().ends_with(": panicked at src/lib.rs:7");
            assert_eq!(has_detail, class.is_limit(), "{class:?}");
            let detail = status.metadata().get_bin("balsa-trap-detail-bin").unwrap();
            assert_eq!(detail.to_bytes().unwrap(), "panicked at src/lib.rs:7");
        }
    }

    #[test]
    fn the_status_of_a_module_keeps_its_details_and_gets_an_index() {
        for code in 1..=16 {
            let details = Bytes::from_static(b"\x08\x05\x12\x02no");
            let guest = GuestStatus { code, message: "no".into(), details: details.clone() };
            let status = failed(Outcome::Status(guest), None);
            assert_eq!(status.code() as u32, code);
            assert_eq!((status.message(), status.details()), ("no", &details[..]));
            let header = |name| status.metadata().get(name).unwrap().to_str().unwrap();
            assert_eq!((header("balsa-index"), header("balsa-replayed")), ("7", "true"));
        }
    }

    #[test]
    fn the_largest_status_fits_8_kib_of_headers() {
        let details = vec![0xff; balsa_protocol::limits::STATUS_BYTES_MAX].into();
        let guest = GuestStatus { code: 3, message: "\u{1f6f6}".repeat(1000), details };
        let response = failed(Outcome::Status(guest), None).into_http::<()>();
        let headers = response.headers().iter();
        let bytes: usize =
            headers.map(|(name, value)| name.as_str().len() + value.len() + 32).sum();
        assert!(bytes < 7 * 1024, "{bytes} bytes");
    }

    #[test]
    fn a_long_text_is_cut_between_characters() {
        assert_eq!(clip("100 % sure"), "100 % sure");
        assert_eq!(clip(&"a".repeat(TEXT_BYTES_MAX)).len(), TEXT_BYTES_MAX);
        assert_eq!(
            clip(&"ü".repeat(TEXT_BYTES_MAX)),
            format!("{}...", "ü".repeat(TEXT_BYTES_MAX / 6))
        );
    }
}
