//! A query that answers in place of a command that has exceeded a limit. The node does what the
//! client could do itself, with the client's rights.

use balsa_engine::command::{Executed, Outcome};
use balsa_engine::wasm::MethodKind;
use balsa_replica::service::{Backend, Consistency, Query};
use bytes::Bytes;
use tonic::{Code, Status};

use crate::api::grpc::admission::Admitted;
use crate::api::grpc::answer::Answer;
use crate::api::grpc::outage::OutageWait;
use crate::api::grpc::unary;
use crate::api::wire::services::within;
use crate::api::wire::status::outcome_for;

pub(super) async fn run<B: Backend>(call: &mut Admitted<'_, B>) -> Result<Answer, Status> {
    let outage_wait = OutageWait::of(call);
    let command = call.command().await?;
    let request = command.request.clone();
    let executed = unary::run_command(call, command, outage_wait).await?;

    if !matches!(executed.outcome, Outcome::Ok(_))
        && let Some(queried) = Box::pin(query_instead(call, request, &executed)).await?
    {
        return unary::answer(call, queried, MethodKind::Query);
    }
    unary::answer(call, executed, MethodKind::Command)
}

/// The success of the query, or `None` if the client gets the error of the `failed` command.
async fn query_instead<B: Backend>(
    call: &mut Admitted<'_, B>,
    request: Bytes,
    failed: &Executed,
) -> Result<Option<Executed>, Status> {
    let code = outcome_for(failed.clone(), false).err().map(|status| status.code());
    let method = call.record.route.options.fallback.clone();
    let Some(method) = method.filter(|_| code == Some(Code::ResourceExhausted)) else {
        return Ok(None);
    };

    let query = Query { method, ..call.query_of(request, Consistency::Linearizable) };
    let _running = call.usage.running();
    let answer = within(call.deadline, call.core.backend.query(query)).await?;
    Ok(answer.ok().filter(|answer| matches!(answer.outcome, Outcome::Ok(_))))
}
