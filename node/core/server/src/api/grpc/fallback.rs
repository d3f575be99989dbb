//! A query that answers in place of a command that has exceeded a limit. The node does what the
//! client could do itself, with the client's rights.

use balsa_engine::command::{Executed, Outcome};
use balsa_replica::service::{Backend, Consistency, Query};
use bytes::Bytes;
use tonic::{Code, Status};

use super::admission::Admitted;
use crate::api::wire::services::within;
use crate::api::wire::status::outcome_for;

/// The success of the query, or `None` if the client gets the error of the `failed` command.
pub(super) async fn run<B: Backend>(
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
