//! Commands and their results as the log and other nodes have them.

use std::error::Error;
use std::time::{Duration, Instant};

use balsa_engine::command::{Executed, Outcome, Reply};
use balsa_protocol::peer::execute_response::Result as Answer;
use balsa_protocol::{command as pb, peer};
use balsa_telemetry::traces::Parent;
use bytes::Bytes;
use prost::Message;

use crate::service::{Execute, Result, ServiceError};

/// The result of a client's command.
pub(crate) fn executed(reply: Reply) -> Result<Executed> {
    let Reply { index, outcome, replayed, trap_detail, .. } = reply;
    let (outcome, metadata) = with_metadata(outcome)?;
    Ok(Executed { replayed, trap_detail, metadata, ..Executed::new(index, outcome) })
}

/// The result of a forwarded command, from the leader's response.
pub(crate) fn answered(response: peer::ExecuteResponse) -> Result<Executed> {
    match response.result {
        Some(Answer::Executed(done)) => executed(Reply {
            index: done.index,
            outcome: done.outcome,
            replayed: done.replayed,
            trap_detail: Some(done.trap_detail).filter(|text| !text.is_empty()),
            ..Reply::default()
        }),
        Some(Answer::Failure(failure)) => Err(failure.into()),
        None => Err(ServiceError::OutcomeUnknown),
    }
}

/// An outcome that a newer leader wrote and this version cannot read was applied all the same:
/// unknown here, not lost. So was one that is missing, because there was no memory for it.
pub(crate) fn decode(outcome: Bytes) -> Result<Outcome> {
    with_metadata(outcome).map(|(outcome, _)| outcome)
}

fn with_metadata(outcome: Bytes) -> Result<(Outcome, Vec<pb::Metadatum>)> {
    let mut decoded = pb::Outcome::decode(outcome).map_err(|_| ServiceError::OutcomeUnknown)?;
    let metadata = std::mem::take(&mut decoded.metadata);
    Ok((decoded.try_into().map_err(|_| ServiceError::OutcomeUnknown)?, metadata))
}

impl From<Execute> for pb::Call {
    fn from(command: Execute) -> Self {
        let Execute { method, request, key, caller, claims, metadata, canonical_hash, .. } =
            command;
        let Execute { received_ms, first_sent_ms, has_key_of_node, place, .. } = command;
        Self {
            method,
            request,
            key: key.unwrap_or_default(),
            caller,
            claims,
            metadata,
            canonical_hash,
            received_ms,
            first_sent_ms,
            has_key_of_node,
            place,
            ..Self::default()
        }
    }
}

impl From<Execute> for peer::ExecuteRequest {
    fn from(command: Execute) -> Self {
        let parent = command.trace.as_ref().map(Parent::header).unwrap_or_default();
        let Execute { received_ms, first_sent_ms, has_key_of_node, place, .. } = command;
        let Execute { host, is_undo, .. } = command;
        let left = command.deadline.map(|at| at.saturating_duration_since(Instant::now()));
        let timeout_ms = left.map_or(0, |left| left.as_millis().try_into().unwrap_or(u32::MAX));
        let pb::Call { method, request, key, caller, claims, metadata, canonical_hash, .. } =
            command.into();
        Self {
            method,
            request,
            key,
            caller,
            claims,
            metadata,
            canonical_hash,
            received_ms,
            first_sent_ms,
            has_key_of_node,
            place,
            number: 0,
            parent,
            host,
            timeout_ms,
            is_undo,
        }
    }
}

impl From<peer::ExecuteRequest> for Execute {
    fn from(command: peer::ExecuteRequest) -> Self {
        let peer::ExecuteRequest { method, request, key, caller, claims, parent, .. } = command;
        let (metadata, canonical_hash) = (command.metadata, command.canonical_hash);
        let given = |text: String| Some(text).filter(|text| !text.is_empty());
        let trace = given(parent).and_then(|parent| Parent::parse(&parent));
        let peer::ExecuteRequest { received_ms, first_sent_ms, has_key_of_node, place, .. } =
            command;
        let key = given(key);
        let timeout = Duration::from_millis(command.timeout_ms.into());
        let deadline = (!timeout.is_zero()).then(|| Instant::now() + timeout);
        Self {
            method,
            request,
            key,
            caller,
            claims,
            metadata,
            canonical_hash,
            received_ms,
            first_sent_ms,
            has_key_of_node,
            place,
            waiting_since: None,
            deadline,
            call_deadline: None,
            trace,
            host: command.host,
            client: 0,
            is_undo: command.is_undo,
            is_lasting: false,
        }
    }
}

/// The error of a call to the leader that was not answered. A peer that refused the connection or
/// the call has surely not run it.
pub(crate) fn unanswered(status: &tonic::Status) -> ServiceError {
    let refused = status.code() == tonic::Code::FailedPrecondition || is_connect_error(status);
    if refused { ServiceError::NotLeader { leader: None } } else { ServiceError::OutcomeUnknown }
}

/// Whether the connection was never made. The system's error does not tell: an open connection can
/// end with "host unreachable" too.
fn is_connect_error(status: &tonic::Status) -> bool {
    let mut causes = std::iter::successors(status.source(), |error| (*error).source());
    causes.any(|error| error.is::<tonic::ConnectError>())
}
