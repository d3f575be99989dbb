//! The methods of `balsa.admin.v1`. Those of `Operator` are served at a node's socket and port for
//! peers; see [`Client::peers`].
//!
//! All of them are idempotent, so they need no key and are retried at other nodes. An attempt of a
//! long operation may take all of the timeout.

use std::ops::ControlFlow;
use std::time::Duration;

use balsa_protocol::admin::module_push_response::Event;
use balsa_protocol::admin::operator_client::OperatorClient;
use balsa_protocol::{Stage, admin, command};
use bytes::Bytes;
use prost::Message;
use tonic::metadata::MetadataValue;
use tonic::{Request, Status, Streaming};

use super::connection::Connection;
use super::failure::describe;
use super::{Attempts, Call, Client, Endpoint, Error, Read, all, attempt_timeout, raw};

/// A message has up to 4 MiB of entries, and its last one can have the largest request.
const ENTRIES_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A stream from one node.
#[derive(Debug)]
pub struct Messages<M>(Streaming<M>);

impl<M> Messages<M> {
    /// The next message; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<M>, Error> {
        self.0.message().await.map_err(|status| Error::Interrupted(describe(&status)))
    }
}

impl Client {
    /// The cluster as the first node that answers sees it.
    pub async fn status(&self) -> Result<admin::StatusResponse, Error> {
        self.ask("Admin/Status", &admin::StatusRequest {}, attempt_timeout).await
    }

    /// Has one node hash its state right after entry `index`, or the present one if that is 0. See
    /// [`hash_states`](super::hash_states) for several nodes.
    pub async fn deep_check(&self, index: u64) -> Result<admin::DeepCheckResponse, Error> {
        let left = self.deadline().saturating_duration_since(tokio::time::Instant::now());
        let log_ms = u64::try_from(left.as_millis() / 2).unwrap_or(u64::MAX);
        self.ask("Admin/DeepCheck", &admin::DeepCheckRequest { index, log_ms }, all).await
    }

    /// The nodes' ports for peers, as the first node that answers knows them.
    pub async fn peers(&self) -> Result<Vec<Endpoint>, Error> {
        let nodes = self.status().await?.nodes;
        let source = self.connections.next();
        let peers = nodes.iter().filter_map(|node| node.peer_addr.parse::<Endpoint>().ok());
        Ok(peers.map(|peer| peer.named_by(&source)).collect())
    }

    /// The activations and refusals of all modules, or of the one called `name`; oldest first.
    pub async fn module_history(&self, name: &str) -> Result<Vec<command::Activation>, Error> {
        let request = admin::ModuleHistoryRequest { name: name.into() };
        let history = self.ask("Admin/ModuleHistory", &request, attempt_timeout);
        history.await.map(|history: admin::ModuleHistoryResponse| history.activations)
    }

    /// The last trial of a new version of a module, with the details that the caller may see.
    pub async fn module_trial(&self, name: &str) -> Result<admin::ModuleTrialResponse, Error> {
        let request = admin::ModuleTrialRequest { name: name.into() };
        self.ask("Operator/ModuleTrial", &request, all).await
    }

    /// Retries changes of modules that were refused or wait. Returns the modules' names.
    pub async fn module_retry(
        &self,
        request: &admin::ModuleRetryRequest,
    ) -> Result<Vec<String>, Error> {
        let retried = self.ask("Operator/ModuleRetry", request, all).await;
        retried.map(|retried: admin::ModuleRetryResponse| retried.retried)
    }

    /// Stops a module and deletes its state.
    pub async fn module_drop(&self, name: &str) -> Result<(), Error> {
        let request = admin::ModuleDropRequest { name: name.into(), ..Default::default() };
        let dropped = self.ask("Operator/ModuleDrop", &request, all).await;
        dropped.map(|admin::ModuleDropResponse {}| ())
    }

    /// The members of the cluster, and the nodes that ask to join.
    pub async fn members(&self) -> Result<admin::MembersResponse, Error> {
        self.ask("Admin/Members", &admin::MembersRequest {}, attempt_timeout).await
    }

    /// Changes the members of the cluster, or its leader. Returns a description of the result.
    pub async fn change_member(&self, change: &admin::MemberChange) -> Result<String, Error> {
        let changed = self.ask("Operator/ChangeMember", change, all).await;
        changed.map(|changed: admin::MemberChangeResponse| changed.done)
    }

    /// Shows where the members' logs end. With the `plan` of such a response, it recovers a cluster
    /// without a leader from the newest log, unless the members have changed since.
    pub async fn recover(&self, plan: Bytes) -> Result<admin::RecoverResponse, Error> {
        let attempt = |node: Connection, timeout| {
            let mut request = Request::new(admin::RecoverRequest { plan: plan.clone() });
            request.set_timeout(timeout);
            async move { OperatorClient::new(node).recover(request).await }
        };
        self.await_contact().await?;
        Ok(self.retry(None, all, attempt).await?.into_inner())
    }

    /// Activates the module in the pushed wasm. Calls `on_stage` with each stage of the change, and
    /// returns the result. After a timeout, the cluster goes on with the change.
    pub async fn module_push(
        &self,
        push: &admin::ModulePushRequest,
        on_stage: &(dyn Fn(&Stage) + Sync),
    ) -> Result<command::Activation, Error> {
        let request_id = if push.request_id == 0 { rand::random() } else { push.request_id };
        let attempt = |node: Connection, timeout| async move {
            let mut request = Request::new(admin::ModulePushRequest { request_id, ..push.clone() });
            request.set_timeout(timeout);
            let mut events = OperatorClient::new(node).module_push(request).await?.into_inner();
            decided(&mut events, on_stage).await.map(|checked| checked.activation)
        };
        self.await_contact().await?;
        self.retry(None, all, attempt).await
    }

    /// Returns the result that a push would have, without activating the module. With
    /// `rehearsal_ms`, the node also rehearses the module, for as long as a push would.
    pub async fn module_verdict(
        &self,
        push: &admin::ModulePushRequest,
        on_stage: &(dyn Fn(&Stage) + Sync),
    ) -> Result<ModuleVerdict, Error> {
        let attempt = |node: Connection, timeout: Duration| async move {
            let mut request = Request::new(push.clone());
            request.set_timeout(timeout);
            let mut events = OperatorClient::new(node).module_check(request).await?.into_inner();
            decided(&mut events, on_stage).await
        };
        self.await_contact().await?;
        self.retry(None, all, attempt).await
    }

    /// A page of the rows of a module.
    pub async fn rows(&self, request: &admin::RowsRequest) -> Result<admin::RowsResponse, Error> {
        self.ask("Operator/Rows", request, attempt_timeout).await
    }

    /// Puts and removes rows of a module, once in spite of retries. The response can have a
    /// `failure`.
    pub async fn edit_rows(
        &self,
        request: &admin::EditRowsRequest,
    ) -> Result<admin::EditRowsResponse, Error> {
        let mut request = request.clone();
        if request.request_id == 0 {
            request.request_id = rand::random();
        }
        let attempt = |node: Connection, timeout| {
            let mut request = Request::new(request.clone());
            request.set_timeout(timeout);
            async move { OperatorClient::new(node).edit_rows(request).await }
        };
        // With a key, an edit that may have run ends in `Error::OutcomeUnknown`.
        let only_asks = request.edit.is_empty() && request.from == request.to;
        let key = (!only_asks).then_some("");
        Ok(self.retry(key, all, attempt).await?.into_inner())
    }

    /// What it takes to encode rows for [`Self::edit_rows`]. Fails unless the module is active.
    pub async fn module_schema(&self, module: &str) -> Result<admin::ModuleSchema, Error> {
        let request = admin::EditRowsRequest { module: module.into(), ..Default::default() };
        Ok(self.edit_rows(&request).await?.schema.unwrap_or_default())
    }

    /// A page of the effects in the outbox.
    pub async fn effects(
        &self,
        request: &admin::EffectsRequest,
    ) -> Result<admin::EffectsResponse, Error> {
        self.ask("Operator/Effects", request, attempt_timeout).await
    }

    /// Retries or drops as many effects as one log entry can, or pauses or resumes sending.
    pub async fn change_effects(
        &self,
        change: &admin::EffectsChange,
    ) -> Result<admin::EffectsChangeResponse, Error> {
        self.ask("Operator/ChangeEffects", change, all).await
    }

    /// Drops the stored responses, or with `goes_on` deletes more of them. Returns whether some are
    /// left to delete.
    pub async fn drop_responses(&self, goes_on: bool) -> Result<bool, Error> {
        let request = admin::DropResponsesRequest { goes_on, dropped_by: String::new() };
        let step: admin::DropResponsesResponse =
            self.ask("Operator/DropResponses", &request, all).await?;
        Ok(step.more)
    }

    /// Shows who would lose access if the cluster were closed. If `confirmed`, also closes it.
    pub async fn close(&self, confirmed: bool) -> Result<admin::CloseResponse, Error> {
        self.ask("Operator/Close", &admin::CloseRequest { confirmed }, all).await
    }

    /// A token for the console of the node that answers.
    pub async fn console_token(&self) -> Result<admin::ConsoleTokenResponse, Error> {
        self.ask("Operator/ConsoleToken", &admin::ConsoleTokenRequest {}, attempt_timeout).await
    }

    /// Streams the whole state of one node to `take`. It is not retried, because what `take` has
    /// got belongs to one state. `take` can end the stream.
    pub async fn backup(
        &self,
        take: &mut (dyn FnMut(Bytes) -> ControlFlow<()> + Send),
    ) -> Result<(), Error> {
        let (_, chunks) = self.open_backup(false).await?;
        hand_over(chunks, &mut |chunk| take(chunk.data)).await
    }

    /// Begins a backup; a stale one needs no majority. Also returns the node's cluster id.
    pub async fn open_backup(
        &self,
        is_stale: bool,
    ) -> Result<(String, Messages<admin::BackupChunk>), Error> {
        let open = |node: Connection, _| async move {
            let mut request = Request::new(admin::BackupRequest {});
            if is_stale {
                let stale = MetadataValue::from_static("stale");
                request.metadata_mut().insert("balsa-consistency", stale);
            }
            let response = OperatorClient::new(node).backup(request).await?;
            let cluster_id = raw::text(response.metadata(), "balsa-cluster")
                .ok_or_else(|| Status::unimplemented("the node does not name its cluster"))?;
            Ok((cluster_id.to_owned(), Messages(response.into_inner())))
        };
        self.retry(None, attempt_timeout, open).await
    }

    /// Follows the committed log of one node, after this place or from now on.
    pub async fn follow_log(
        &self,
        after: Option<&admin::LogPosition>,
    ) -> Result<Messages<admin::FollowLogResponse>, Error> {
        let open = |node: Connection, _| async move {
            let mut node = OperatorClient::new(node).max_decoding_message_size(ENTRIES_BYTES_MAX);
            node.follow_log(admin::FollowLogRequest { after: after.cloned() }).await
        };
        Ok(Messages(self.retry(None, all, open).await?.into_inner()))
    }

    /// The recent lines of modules, from the first node that answers.
    pub async fn logs(
        &self,
        request: &admin::LogsRequest,
    ) -> Result<Messages<admin::LogsResponse>, Error> {
        self.retry(None, attempt_timeout, |node, _| open_logs(node, request.clone())).await
    }

    /// The recent lines of modules, with a single attempt.
    pub async fn logs_once(
        &self,
        request: &admin::LogsRequest,
    ) -> Result<Messages<admin::LogsResponse>, Error> {
        let open = |node, _| open_logs(node, request.clone());
        self.attempt(attempt_timeout(self.options.timeout), &open).await.map_err(|failure| {
            let mut attempts = Attempts::new(self, None);
            attempts.judge(failure).err().unwrap_or_else(|| attempts.give_up())
        })
    }

    /// Streams the commands in one node's log to `take`, from index `from` to index `to`. 0 is the
    /// first and the last index. `take` can end the stream.
    pub async fn audit(
        &self,
        from: u64,
        to: u64,
        take: &mut (dyn FnMut(admin::AuditEntry) -> ControlFlow<()> + Send),
    ) -> Result<(), Error> {
        let open = |node: Connection, _| async move {
            let request = admin::AuditRequest { from, to };
            Ok(OperatorClient::new(node).audit(request).await?.into_inner())
        };
        let entries: Streaming<admin::AuditEntry> = self.retry(None, attempt_timeout, open).await?;
        hand_over(Messages(entries), take).await
    }

    /// Calls a method of `balsa.admin.v1`; one attempt may take `share` of the timeout.
    async fn ask<M: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
        share: fn(Duration) -> Duration,
    ) -> Result<M, Error> {
        let path = format!("/balsa.admin.v1.{method}");
        let call = Call::query(&path, request.encode_to_vec(), Read::default());
        let reply = self.unary(share, &call).await?;
        M::decode(reply.message).map_err(|source| Error::Undecodable { path, source })
    }
}

async fn open_logs(
    node: Connection,
    request: admin::LogsRequest,
) -> Result<Messages<admin::LogsResponse>, Status> {
    let mut node = OperatorClient::new(node).max_decoding_message_size(ENTRIES_BYTES_MAX);
    Ok(Messages(node.logs(request).await?.into_inner()))
}

/// Hands each message of a stream to `take`, until that ends it.
async fn hand_over<M>(
    mut messages: Messages<M>,
    take: &mut (dyn FnMut(M) -> ControlFlow<()> + Send),
) -> Result<(), Error> {
    while let Some(message) = messages.next().await? {
        if take(message).is_break() {
            break;
        }
    }
    Ok(())
}

/// What a node says about a version of a module.
#[derive(Debug, Clone)]
pub struct ModuleVerdict {
    /// The result that a push would have.
    pub activation: command::Activation,
    /// The objections that are not allowed.
    pub objections: Vec<admin::Objection>,
    /// What is unchecked, and what else the operator of a rollback should know.
    pub notes: Vec<String>,
    /// Of the findings and the warnings, if the caller may see users' data.
    pub details: Vec<admin::TrialDetail>,
}

async fn decided(
    events: &mut Streaming<admin::ModulePushResponse>,
    on_stage: &(dyn Fn(&Stage) + Sync),
) -> Result<ModuleVerdict, Status> {
    let mut notes = Vec::new();
    let mut objections = Vec::new();
    let mut details = Vec::new();
    while let Some(response) = events.message().await? {
        match response.event {
            Some(Event::Stage(text)) => on_stage(&Stage::received(response.stage_kind, text)),
            Some(Event::Note(note)) => notes.push(note),
            Some(Event::Objection(objection)) => objections.push(objection),
            Some(Event::Detail(detail)) => details.push(detail),
            Some(Event::Done(activation)) => {
                return Ok(ModuleVerdict { activation, objections, notes, details });
            }
            None => {}
        }
    }
    Err(Status::unavailable("the node ended the push without a result"))
}
