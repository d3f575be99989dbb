//! A command or a query with one response.

use std::time::Instant;

use balsa_engine::command::{Executed, Outcome};
use balsa_engine::wasm::MethodKind;
use balsa_replica::service::{Backend, Execute, ServiceError};
use tonic::Status;

use super::admission::Admitted;
use super::answer::{Answer, Content};
use super::outage::{self, OutageWait};
use super::shared::Core;
use super::{fallback, waiting};
use crate::api::wire::services::within;
use crate::api::wire::status::{of_error, outcome_for};
use crate::api::wire::{large, message, metadata};
use crate::boxed::boxed;

pub(super) async fn run<B: Backend>(call: &mut Admitted<'_, B>) -> Result<Answer, Status> {
    let (core, mut kind) = (call.core, call.record.route.method.kind);
    let outage_wait = OutageWait::of(call);
    let mut request = None;
    let mut executed = match kind {
        MethodKind::Command if call.record.route.options.wait()?.is_some() => {
            Ok(Box::pin(waiting::run(call)).await?)
        }
        MethodKind::Command => {
            let command = call.command().await?;
            request = call.record.route.options.fallback.as_ref().map(|_| command.request.clone());
            let _running = call.usage.running();
            let execute = |command| execute(&core.backend, command);
            match outage_wait {
                None => within(call.deadline, execute(command)).await?,
                Some(wait) => {
                    let command = Execute { waiting_since: Some(Instant::now()), ..command };
                    within(call.deadline, boxed(|| repeat(core, wait, command, execute))).await?
                }
            }
        }
        MethodKind::Query => {
            let query = call.query().await?;
            let _running = call.usage.running();
            let run = |query| boxed(|| core.backend.query(query));
            match outage_wait {
                None => within(call.deadline, run(query)).await?,
                Some(wait) => {
                    within(call.deadline, boxed(|| repeat(core, wait, query, run))).await?
                }
            }
        }
    }
    .map_err(of_error)?;
    if let Some(request) = request.filter(|_| !matches!(executed.outcome, Outcome::Ok(_)))
        && let Some(answer) = Box::pin(fallback::run(call, request, &executed)).await?
    {
        (executed, kind) = (answer, MethodKind::Query);
    }
    let (index, replayed) = (executed.index, executed.replayed);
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
    let content = Content::Whole(message::reply(&message, &set, charge));
    Ok(Answer { headers, index: Some(index), replayed, content })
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
