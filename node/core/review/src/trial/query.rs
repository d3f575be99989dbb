//! Runs a remembered query on a copy of the state.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_engine::command::{Executed, Outcome, Refusal};
use balsa_engine::policy::Caller;
use balsa_engine::state_machine::{QueryError, View};
use balsa_engine::wasm::{HostFault, Interrupted};
use balsa_protocol::command::{Call, Metadatum};
use bytes::Bytes;
use parking_lot::Mutex;

use super::compare::End;

/// Of a query that responds with a stream, only the first messages are compared.
const STREAM_MESSAGES_MAX: usize = 256;
/// A query that takes longer is unchecked. Its fuel usually ends it long before.
const QUERY_TIME: Duration = Duration::from_secs(30);

/// `None` if the query has taken too long.
pub(super) fn run(call: &Call, view: &View) -> Result<Option<End>, HostFault> {
    let deadline = Some(Instant::now() + QUERY_TIME);
    let caller = Caller { name: &call.caller, claims: &call.claims, metadata: &call.metadata };
    view.take_tally();
    let executed = match view.registry().resolve(&call.method) {
        Some((_, _, method)) if method.streaming => run_stream(call, caller, view, deadline),
        _ => view.query(&call.method, caller, call.request.clone(), deadline),
    };

    let executed = match executed {
        Ok(executed) => executed,
        Err(QueryError::Fault(fault)) => return Err(fault),
        Err(QueryError::Interrupted(_)) => return Ok(None),
        Err(_) => Executed::new(view.index(), Outcome::Refused(Refusal::UnknownMethod)),
    };
    let Executed { outcome, metadata, nested, trap_detail: detail, .. } = executed;
    Ok(Some(End { outcome, metadata, fuel: view.take_tally().fuel, nested, detail }))
}

/// Runs it until it ends or waits. A trailer with the hash of its messages stands for them.
fn run_stream(
    call: &Call,
    caller: Caller<'_>,
    view: &View,
    deadline: Option<Instant>,
) -> Result<Executed, QueryError> {
    let hasher = Arc::new(Mutex::new(blake3::Hasher::new()));
    let of_sink = Arc::clone(&hasher);
    let mut messages = 0;
    let sink = Box::new(move |message: Bytes| {
        of_sink.lock().update(&message.len().to_le_bytes()).update(&message);
        messages += 1;
        match messages < STREAM_MESSAGES_MAX {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        }
    });

    let ended = view.query_stream(&call.method, caller, call.request.clone(), deadline, sink, None);
    let mut executed = match ended {
        Err(QueryError::Interrupted(Interrupted::Disconnected)) => {
            Executed::new(view.index(), Outcome::Ok(Bytes::new()))
        }
        ended => ended?.0,
    };
    let value = hasher.lock().finalize().to_string();
    executed.metadata.push(Metadatum { name: "messages".into(), value, is_trailer: true });
    Ok(executed)
}
