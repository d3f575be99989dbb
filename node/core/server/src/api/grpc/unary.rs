//! A command or a query with one response.

use std::time::Instant;

use balsa_engine::command::{Executed, Outcome, Refusal};
use balsa_engine::wasm::MethodKind;
use balsa_replica::service::{Backend, Execute, Query, ServiceError};
use bytes::Bytes;
use tonic::Status;

use super::admission::Admitted;
use super::answer::{Answer, Content};
use super::outage::{self, OutageWait};
use super::shared::Core;
use crate::api::wire::services::within;
use crate::api::wire::status::{of_error, outcome_for};
use crate::api::wire::{large, message, metadata};
use crate::boxed::boxed;

/// A larger reply takes several frames of HTTP/2 anyway, so it is not copied behind its prefix.
const COPIED_BYTES_MAX: usize = 16 * 1024;

pub(super) async fn run<B: Backend>(call: &mut Admitted<'_, B>) -> Result<Answer, Status> {
    let kind = call.record.route.method.kind;
    // Reading the request can give up the headers, which say how long the call waits.
    let outage_wait = OutageWait::of(call);

    let executed = match kind {
        MethodKind::Command => {
            let command = call.command().await?;
            run_command(call, command, outage_wait).await?
        }
        MethodKind::Query => {
            let query = call.query().await?;
            run_query(call, query, outage_wait).await?
        }
    };
    answer(call, executed, kind)
}

/// Hands a command to the backend, and waits for its outcome until the call's deadline.
pub(super) async fn run_command<B: Backend>(
    call: &mut Admitted<'_, B>,
    command: Execute,
    outage_wait: Option<OutageWait>,
) -> Result<Executed, Status> {
    let core = call.core;
    let _running = call.usage.running();
    let execute = |command| execute(&core.backend, command);

    let executed = match outage_wait {
        None => within(call.deadline, execute(command)).await?,
        Some(wait) => {
            let command = Execute { waiting_since: Some(Instant::now()), ..command };
            within(call.deadline, boxed(|| repeat(core, wait, command, execute))).await?
        }
    };
    executed.map_err(of_error)
}

async fn run_query<B: Backend>(
    call: &mut Admitted<'_, B>,
    query: Query,
    outage_wait: Option<OutageWait>,
) -> Result<Executed, Status> {
    let core = call.core;
    let _running = call.usage.running();
    let run = |query| boxed(|| core.backend.query(query));

    let executed = match outage_wait {
        None => within(call.deadline, run(query)).await?,
        Some(wait) => within(call.deadline, boxed(|| repeat(core, wait, query, run))).await?,
    };
    executed.map_err(of_error)
}

/// Turns the outcome of a command or a query into the call's answer, and charges the client for it.
pub(super) fn answer<B: Backend>(
    call: &mut Admitted<'_, B>,
    mut executed: Executed,
    kind: MethodKind,
) -> Result<Answer, Status> {
    let core = call.core;
    // A provider looks only at the status, and would go on delivering an event that was booked.
    if executed.outcome == Outcome::Refused(Refusal::ResponseForgotten)
        && call.record.route.options.webhook.is_some()
    {
        (executed.outcome, executed.replayed) = (Outcome::Ok(Bytes::new()), true);
    }
    let Executed { index, replayed, .. } = executed;
    call.record.at(index, replayed);
    if let (Some(span), MethodKind::Query) = (&call.record.span, kind) {
        core.traces.nested(span.parent(), &executed.nested);
    }

    let (message, set) = outcome_for(executed, call.shows_traps)?;
    let message = match kind {
        MethodKind::Command => {
            call.record.route.options.fill.apply(message, || core.backend.responder())
        }
        MethodKind::Query => message,
    };

    // The response's headers reuse the memory of the request's.
    let mut headers = std::mem::take(&mut call.headers);
    headers.clear();
    let mut charge = call.release();
    charge.cover(large::share(&message, kind)).map_err(|full| match kind {
        // It was applied, and a retry with its key gets the reply.
        MethodKind::Command => of_error(ServiceError::OutcomeUnknown),
        MethodKind::Query => full.into(),
    })?;

    metadata::append(&mut headers, set.iter().filter(|it| !it.is_trailer));
    let body = if message.len() > COPIED_BYTES_MAX && call.is_untranslated() {
        message::reply_in_pieces(message, &set, charge)
    } else {
        message::reply(&message, &set, charge)
    };
    Ok(Answer { headers, index: Some(index), replayed, content: Content::Whole(body) })
}

/// Runs a command in a task of its own: neither a deadline nor a client that hangs up cancels it.
fn execute<B: Backend>(
    backend: &B,
    command: Execute,
) -> impl Future<Output = Result<Executed, ServiceError>> + use<B> {
    let backend = backend.clone();
    // Boxed, because it is large and moved several times.
    let executed = boxed(|| async move { backend.execute(command).await });
    async { tokio::spawn(executed).await.unwrap_or(Err(ServiceError::OutcomeUnknown)) }
}

/// Runs a command or a query, and again after each wait for a leader.
async fn repeat<B: Backend, C: Clone, F: Future<Output = Result<Executed, ServiceError>>>(
    core: &Core<B>,
    wait: OutageWait,
    call: C,
    run: impl Fn(C) -> F,
) -> Result<Executed, ServiceError> {
    loop {
        let result = run(call.clone()).await;
        if !outage::is_rejected(&result) || !wait.wait(core).await {
            return result;
        }
    }
}
