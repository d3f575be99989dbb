//! A call that writes, waits, and answers once.
//!
//! The node does what the client could do itself, with the client's rights: it runs the command,
//! passes its response to a live query, and answers with that query's first message. If there is
//! none, it passes the response to a command that undoes the first one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_engine::command::{Executed, Outcome};
use balsa_engine::wasm::MethodKind;
use balsa_protocol::Reason;
use balsa_protocol::limits::{CALL_BYTES, PUSHBACK_MS};
use balsa_replica::service::{Backend, Consistency, Execute, Query, ServiceError};
use bytes::Bytes;
use futures::future::{FutureExt, pending};
use tokio::sync::oneshot;
use tokio::time::sleep;
use tonic::Status;

use crate::api::grpc::admission::{Admitted, Client};
use crate::api::grpc::answer::Answer;
use crate::api::grpc::outage::{self, OutageWait};
use crate::api::grpc::shared::Core;
use crate::api::grpc::stream::Stream;
use crate::api::grpc::unary;
use crate::api::wire::services::within;
use crate::api::wire::status::{failure, of_error, own_reason};
use crate::transport::Share;

/// How long after its deadline the outcome of a command is awaited, in order to undo it.
const OVERTIME: Duration = Duration::from_secs(10);
/// Attempts to undo a command, on a node that takes none at the moment.
const UNDO_ATTEMPTS: u32 = 20;

pub(super) async fn run<B: Backend>(call: &mut Admitted<'_, B>) -> Result<Answer, Status> {
    let executed = execute_and_wait(call).await?;
    unary::answer(call, executed, MethodKind::Command)
}

/// Runs the command, and returns its outcome with the answer in place of its response. While it
/// waits, the call is charged as a live stream.
async fn execute_and_wait<B: Backend>(call: &mut Admitted<'_, B>) -> Result<Executed, Status> {
    let outage_wait = OutageWait::of(call);
    let mut command = call.command().await?;
    command.waiting_since = outage_wait.map(|_| Instant::now());
    let client = call.client();
    let charge = call.release();
    let _task = call.usage.take(Share::Live, CALL_BYTES)?;

    let wait = call.record.route.options.wait()?.expect("`Detour::of` has found it");
    let query = call.query_of(Bytes::new(), Consistency::Linearizable);
    // A client that has asked for a leader does not wait through an outage.
    let lasting = query.lasting.filter(|_| !call.leaderless.is_asked_for());
    let query = Query { method: wait.query.path.clone(), lasting, ..query };
    // A retry with the same key gets the same response, and must find its writes.
    let undo = wait.undo.as_ref().filter(|_| command.key.is_none()).map(|it| it.path.clone());
    if undo.is_some() {
        command.deadline = command.deadline.and_then(|deadline| deadline.checked_add(OVERTIME));
    }

    let core = Arc::clone(call.core);
    let deadline = call.deadline;
    let (mut sender, result) = oneshot::channel();
    // In a task of its own, which goes on when the client is gone.
    let steps = async move {
        let running = charge.running();
        let executed = loop {
            let executed = core.backend.execute(command.clone()).await;
            let Some(wait) = outage_wait.filter(|_| outage::is_rejected(&executed)) else {
                break executed;
            };
            tokio::select! {
                biased;
                () = sender.closed() => return,
                tries_again = wait.wait(&core) => if !tries_again { break executed },
            }
        };
        drop((command, running, charge));

        let Ok(executed @ Executed { outcome: Outcome::Ok(response), .. }) = &executed else {
            return drop(sender.send(executed.map_err(of_error)));
        };
        let query = Query { request: response.clone(), ..query };
        let answer = tokio::select! {
            biased;
            () = sender.closed() => Err(Status::cancelled("the client has given up")),
            answer = first_message(&core, &query, &client) => answer,
        };

        let undone = run_undo(&core.backend, undo, query);
        match answer {
            Ok(answer) => {
                let executed = Executed { outcome: Outcome::Ok(answer), ..executed.clone() };
                if sender.send(Ok(executed)).is_err() {
                    undone.await;
                }
            }
            Err(status) => {
                // First, so that the client's next call comes after it.
                undone.await;
                let _ = sender.send(Err(after_command(status)));
            }
        }
    };

    let result = async {
        tokio::spawn(steps);
        result.await.unwrap_or_else(|_| Err(of_error(ServiceError::OutcomeUnknown)))
    };
    within(deadline, result).await?
}

/// Begins the query again if the node has ended it, as during an election.
async fn first_message<B: Backend>(
    core: &Core<B>,
    query: &Query,
    client: &Client,
) -> Result<Bytes, Status> {
    let _open = client.usage.streaming();
    loop {
        client.lease.check()?;
        let messages = core.query_stream(query.clone(), None, &client.usage).await?.messages;
        let (stopping, never) = (core.stopping.clone(), pending().boxed());
        let stream = Stream::begin(messages, stopping, never, client.clone()).await;
        let first = async { stream?.first().await }.await;
        let reason = first.as_ref().err().and_then(own_reason);
        if reason != Some(Reason::NotReady) || client.usage.link.ending.is_cancelled() {
            return first;
        }
        sleep(Duration::from_millis(PUSHBACK_MS)).await;
    }
}

/// Calls `method`, if there is one, with the request and the caller of `query`.
async fn run_undo(backend: &impl Backend, method: Option<String>, query: Query) {
    let (Some(method), Query { request, caller, claims, metadata, .. }) = (method, query) else {
        return;
    };
    let command =
        Execute { method, request, caller, claims, metadata, is_undo: true, ..Execute::default() };
    let mut attempts = 1..UNDO_ATTEMPTS;
    let why = loop {
        match backend.execute(command.clone()).await {
            Err(ServiceError::Overloaded(_) | ServiceError::NotReady(_) | ServiceError::CutOff)
                if attempts.next().is_some() =>
            {
                sleep(Duration::from_millis(PUSHBACK_MS)).await;
            }
            Err(error) => break error.to_string(),
            Ok(Executed { outcome: Outcome::Refused(refusal), .. }) => break refusal.to_string(),
            Ok(Executed { outcome: Outcome::Trap(class), .. }) => break class.to_string(),
            Ok(_) => return,
        }
    };
    tracing::warn!(method = command.method, why, "a call that stopped waiting may not be undone");
}

/// Most reasons would tell the client that its command was not applied.
fn after_command(status: Status) -> Status {
    match own_reason(&status) {
        None | Some(Reason::Deadline | Reason::Trap) => status,
        Some(_) => {
            let why = format!("the command was applied, but its wait ended: {}", status.message());
            failure(Reason::OutcomeUnknown, &why)
        }
    }
}
