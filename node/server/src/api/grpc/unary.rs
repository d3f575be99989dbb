//! A command or a query with one response.

use balsa_engine::wasm::MethodKind;
use balsa_replica::service::{Backend, ServiceError};
use tonic::Status;

use super::admission::Admitted;
use super::answer::{Answer, Content};
use super::waiting;
use crate::api::wire::services::within;
use crate::api::wire::status::{of_error, outcome_for};
use crate::api::wire::{large, message, metadata};
use crate::boxed::boxed;

pub(super) async fn run<B: Backend>(call: &mut Admitted<'_, B>) -> Result<Answer, Status> {
    let (core, kind) = (call.core, call.record.route.method.kind);
    let executed = match kind {
        MethodKind::Command if call.record.route.options.wait()?.is_some() => {
            Ok(Box::pin(waiting::run(call)).await?)
        }
        MethodKind::Command => {
            let (command, backend) = (call.command().await?, core.backend.clone());
            let _running = call.usage.running();
            // In a task of its own: neither a deadline nor a client that hangs up cancels it.
            // Boxed, because it is large and moved several times.
            let executed = boxed(|| async move { backend.execute(command).await });
            let executed = async { tokio::spawn(executed).await };
            within(call.deadline, executed).await?.unwrap_or(Err(ServiceError::OutcomeUnknown))
        }
        MethodKind::Query => {
            let query = call.query().await?;
            let _running = call.usage.running();
            within(call.deadline, boxed(|| core.backend.query(query))).await?
        }
    }
    .map_err(of_error)?;
    let (index, replayed) = (executed.index, executed.replayed);
    call.record.at(index, replayed);
    if let (Some(span), MethodKind::Query) = (&call.record.span, kind) {
        core.traces.nested(span.parent(), &executed.nested);
    }
    let (message, set) = outcome_for(executed, call.shows_traps)?;
    let message = call.record.route.options.fill.apply(message, || core.backend.responder());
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
