//! The path of a command: to the leader, into the log, and back.

use std::error::Error;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use balsa_engine::clock::{LogClock, wall_clock_ms};
use balsa_engine::command::{
    CLAIMS_APPLY_VERSION, Executed, METADATA_APPLY_VERSION, Outcome, Refusal, Reply,
};
use balsa_engine::measure::Stopwatch;
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::ids::NodeId;
use balsa_protocol::limits::KEY_AHEAD_MAX_MS;
use balsa_protocol::peer::peer_client::PeerClient;
use balsa_protocol::peer::{self, execute_response::Result as Answer};
use bytes::Bytes;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use opentelemetry::trace::SpanKind;
use parking_lot::Mutex;
use prost::Message;
use tokio::time::timeout_at;

use super::Node;
use super::admission::Admission;
use super::cluster::{Leader, not_leader};
use super::forwarding::Forwarding;
use super::versions::entry_version;
use crate::metrics::Meters;
use crate::raft::types::{Command, TypeConfig};
use crate::service::{Execute, Result, ServiceError};
use crate::traces::{ActiveSpan, Parent, Traces};

/// How long a command without a deadline is tried.
pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for a new leader before the next attempt.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// What proposing needs, and what is measured of it.
pub(super) struct Proposals {
    pub(super) admission: Admission,
    forwarding: Forwarding,
    pub(super) clock: Mutex<LogClock>,
    /// The disk of some member is full, so that the state must not grow.
    pub(super) disk_full: AtomicBool,
    pub(super) meters: Meters,
    pub(super) traces: Traces,
}

impl Proposals {
    pub(super) fn new(clock: LogClock, meters: Meters, traces: Traces) -> Self {
        Self {
            admission: Admission::new(meters.log.backlog.clone()),
            forwarding: Forwarding::default(),
            clock: Mutex::new(clock),
            disk_full: AtomicBool::new(false),
            meters,
            traces,
        }
    }

    /// Adds the log's time and random bytes to an entry, and whether the state may grow. `in_use`
    /// is the cluster's apply version.
    pub(super) fn stamp(&self, mut kind: Kind, in_use: u32) -> Command {
        if let (Kind::Call(call), ..CLAIMS_APPLY_VERSION) = (&mut kind, in_use) {
            // No rule and no module can read them yet.
            call.claims.clear();
        }
        if let (Kind::Call(call), ..METADATA_APPLY_VERSION) = (&mut kind, in_use) {
            call.metadata.clear();
            call.canonical_hash.clear();
        }
        let kind = if self.disk_full.load(Ordering::Relaxed) { bounded(kind) } else { kind };
        let stamp = self.clock.lock().stamp(wall_clock_ms(), Instant::now());
        Command::new(&pb::Command {
            apply_version: entry_version(&kind, in_use),
            time_ms: stamp.time_ms,
            clock_ms: stamp.clock_ms,
            random: Bytes::copy_from_slice(&rand::random::<[u8; 32]>()),
            kind: Some(kind),
        })
    }

    /// Creates a key like a client with a correct clock. This node's clock may be wrong, and log
    /// time may be ahead.
    fn make_key(&self) -> String {
        let time_ms = self.clock.lock().clients_ms(wall_clock_ms(), Instant::now());
        uuid::Builder::from_unix_timestamp_millis(time_ms, &rand::random()).into_uuid().to_string()
    }

    /// Refuses a key from far in the future: it would be kept until its own time has come.
    pub(super) fn check_key(&self, key: Option<&str>) -> Result<()> {
        // The state machine treats other forms, such as 32 digits, as opaque keys.
        let key = key.filter(|key| key.len() == uuid::fmt::Hyphenated::LENGTH);
        let uuid = key.and_then(|key| uuid::Uuid::parse_str(key).ok());
        let uuid = uuid.filter(|uuid| {
            uuid.get_version_num() == 7 && uuid.get_variant() == uuid::Variant::RFC4122
        });
        let Some(stamp) = uuid.and_then(|uuid| uuid.get_timestamp()) else { return Ok(()) };
        let latest_ms = self.clock.lock().clients_latest_ms(wall_clock_ms(), Instant::now());
        if stamp.to_unix().0.saturating_mul(1000) <= latest_ms.saturating_add(KEY_AHEAD_MAX_MS) {
            return Ok(());
        }
        Err(ServiceError::KeyInvalid(
            "this UUIDv7 is more than ten minutes in the future; set the client's clock".into(),
        ))
    }
}

impl Node {
    /// Checks that this node accepts commands of clients, with this idempotency key.
    pub(super) fn accepts(&self, key: Option<&str>) -> Result<()> {
        self.0.lifecycle.accepting()?;
        if !self.0.reads.has_module() {
            return Err(ServiceError::NoModule);
        }
        self.expect_rules()?;
        self.0.proposals.check_key(key)
    }

    /// Runs `command` through the log, wherever the leader is; through leader changes, within its
    /// deadline.
    ///
    /// A command that was surely not logged is tried again. One that may have been is tried again
    /// only under an idempotency key.
    pub(super) async fn run_command(&self, mut command: Execute) -> Result<Executed> {
        self.accepts(command.key.as_deref())?;
        let deadline = command.deadline.unwrap_or_else(|| Instant::now() + COMMAND_TIMEOUT);
        let mut last = ServiceError::NoLeader;
        let mut own_key = OwnKey::Unused;
        loop {
            if let Err(error) = self.0.lifecycle.serving() {
                return Err(less_certain(last, error));
            }
            let leader = self.0.cluster.leader();
            let attempt = match &leader {
                Leader::This => self.propose_call(&command, deadline).await,
                Leader::Other(id, member) => {
                    // Forwarding can lose a reply too, so a client without a key gets one here.
                    // While few are free, they are left to clients that send their own.
                    if command.key.is_none() && own_key == OwnKey::Unused && !self.lacks_keys() {
                        (command.key, own_key) = (Some(self.0.proposals.make_key()), OwnKey::Used);
                    }
                    // In a box: its future is large, and that of each command would contain it.
                    let sent = Box::pin(self.forward(*id, &member.peer_addr, &command, deadline));
                    match command.key {
                        Some(_) => self.0.cluster.unless_replaced(sent).await,
                        None => Some(sent.await),
                    }
                    .unwrap_or(Err(ServiceError::OutcomeUnknown))
                }
                Leader::Unknown => Err(ServiceError::NoLeader),
            };
            let error = match attempt {
                Err(error) => error,
                // A refusal is about this attempt. An earlier one may have been applied, for example
                // before the module changed, or may still be.
                Ok(Executed { outcome: Outcome::Refused(_), .. })
                    if last == ServiceError::OutcomeUnknown =>
                {
                    return Err(last);
                }
                Ok(done) if own_key == OwnKey::Used && is_about_key(&done.outcome) => {
                    (command.key, own_key) = (None, OwnKey::Refused);
                    continue;
                }
                // A client without a key has not retried.
                Ok(done) if own_key == OwnKey::Used => {
                    return Ok(Executed { replayed: false, ..done });
                }
                done => return done,
            };
            let again = is_repeatable(&error, &command) && Instant::now() + RETRY_DELAY < deadline;
            last = less_certain(last, error);
            if !again {
                return Err(last);
            }
            self.0.cluster.leader_change(&leader, RETRY_DELAY).await;
        }
    }

    /// Runs a command that another node forwarded, if this node leads.
    pub(super) async fn execute_for_peer(&self, request: peer::ExecuteRequest) -> Result<Executed> {
        self.0.lifecycle.accepting()?;
        let (node, command) = (self.clone(), Execute::from(request));
        let deadline = Instant::now() + COMMAND_TIMEOUT;
        // In a task of its own: the command keeps its permits if the other node hangs up.
        let executed = Box::pin(async move { node.propose_call(&command, deadline).await });
        tokio::spawn(executed).await.unwrap_or(Err(ServiceError::OutcomeUnknown))
    }

    /// Proposes a client's command on this node, if it leads.
    async fn propose_call(&self, command: &Execute, deadline: Instant) -> Result<Executed> {
        let proposals = &self.0.proposals;
        let span = proposals.traces.begin(command.trace.as_ref(), "propose", SpanKind::Internal);
        let kind = Kind::Call(command.clone().into());
        let trace = span.as_ref().map(ActiveSpan::parent);
        let reply = self.propose(trace, kind, deadline).await;
        match (span, &reply) {
            (Some(span), Err(error)) => span.failed(error),
            (Some(mut span), Ok(reply)) => {
                span.at(reply.index, reply.replayed);
                // The index of a replayed command is that of its first attempt.
                let log = self.0.storage.log.metrics();
                let flush = log.flush_of(reply.index).filter(|_| !reply.replayed);
                proposals.traces.applied(&span.parent(), flush, reply.timing);
            }
            (None, _) => {}
        }
        executed(reply?)
    }

    /// Stamps an entry, has it replicated and applied. Past the deadline it may still be applied.
    /// What other nodes do for it is traced under `trace`.
    pub(super) async fn propose(
        &self,
        trace: Option<Parent>,
        kind: Kind,
        deadline: Instant,
    ) -> Result<Reply> {
        let proposals = &self.0.proposals;
        let permits = match &kind {
            Kind::Call(call) => {
                let (bytes, has_key) = (call.request.len(), !call.key.is_empty());
                tokio::select! {
                    biased;
                    permits = proposals.admission.admit(bytes, has_key, deadline) => Some(permits?),
                    // If its disk hangs, no permits are released.
                    () = self.until_deposed() => return Err(ServiceError::NotLeader { leader: None }),
                }
            }
            _ => None,
        };
        let watch = Stopwatch::start();
        let (responder, mut answered) = ProgressResponder::complete_only();
        let mut command = proposals.stamp(kind, self.apply_version());
        command.trace = trace.map(Box::new);
        let raft = &self.0.cluster.raft;
        let written = raft.client_write_ff(command, Some(responder)).await;
        written.map_err(|_| ServiceError::ShuttingDown)?;
        let Ok(answer) = timeout_at(deadline.into(), &mut answered).await else {
            // The entry stays under way, and with it its permits.
            tokio::spawn(async move {
                let _ = answered.await;
                drop(permits);
            });
            return Err(ServiceError::OutcomeUnknown);
        };
        let reply = applied(answer)?;
        proposals.meters.proposals.took(watch.stop().elapsed());
        Ok(reply)
    }

    async fn until_deposed(&self) {
        // Raft does not announce it if this node resigns.
        while self.0.cluster.is_leader() {
            tokio::time::sleep(4 * RETRY_DELAY).await;
        }
    }

    pub(super) async fn forward(
        &self,
        id: NodeId,
        addr: &str,
        command: &Execute,
        deadline: Instant,
    ) -> Result<Executed> {
        let (peers, proposals) = (&self.0.cluster.peers, &self.0.proposals);
        let permits = proposals.admission.accept(command.request.len())?;
        let span = proposals.traces.begin(command.trace.as_ref(), "forward", SpanKind::Client);
        let trace = span.as_ref().map(ActiveSpan::parent);
        let request = peer::ExecuteRequest::from(Execute { trace, ..command.clone() });
        let (forwarding, term) = (&proposals.forwarding, self.0.cluster.term());
        let answer = if *forwarding.older_leader.lock() == Some(term) {
            let timeout = deadline.saturating_duration_since(Instant::now());
            peers.call(id, addr, timeout, request, PeerClient::execute).await
        } else {
            let answer = forwarding.send(peers, (id, addr), request, permits);
            match timeout_at(deadline.into(), answer).await {
                Ok(Ok(answer)) => answer,
                Ok(Err(_)) => Err(tonic::Status::failed_precondition("it was not sent")),
                Err(_) => Err(tonic::Status::deadline_exceeded("no answer")),
            }
        };
        if answer.as_ref().is_err_and(|status| status.code() == tonic::Code::Unimplemented) {
            *forwarding.older_leader.lock() = Some(term);
        }
        let answer = answer.map_err(|status| unanswered(&status)).and_then(answered);
        if let (Some(span), Err(error)) = (span, &answer) {
            span.failed(error);
        }
        answer
    }
}

/// The same entry, but it is refused if it would make the state larger.
fn bounded(kind: Kind) -> Kind {
    match kind {
        Kind::Call(call) => Kind::BoundedCall(call),
        Kind::Alarm(alarm) => Kind::Alarm(pb::Alarm { bounded: true, ..alarm }),
        other => other,
    }
}

/// The idempotency key that this node makes for a client that sent none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OwnKey {
    Unused,
    Used,
    /// The command goes without a key from now on, as on the leader itself: the client must not be
    /// refused for a key that it did not send.
    Refused,
}

/// Whether a command was refused only because of its idempotency key, and so has not been applied
/// in this attempt.
fn is_about_key(outcome: &Outcome) -> bool {
    use Refusal::{KeyForgotten, KeyReused, KeysFull, ReplyTooLarge};
    matches!(outcome, Outcome::Refused(KeyForgotten | KeyReused | KeysFull | ReplyTooLarge))
}

/// Whether another attempt is safe and can help.
fn is_repeatable(error: &ServiceError, command: &Execute) -> bool {
    match error {
        ServiceError::NotLeader { .. } | ServiceError::NoLeader | ServiceError::NotReady(_) => true,
        ServiceError::OutcomeUnknown => command.key.is_some(),
        _ => false,
    }
}

/// Returns the less certain of two errors: "outcome unknown" wins over "not applied".
pub(super) fn less_certain(earlier: ServiceError, now: ServiceError) -> ServiceError {
    if earlier == ServiceError::OutcomeUnknown { earlier } else { now }
}

/// The error of a call to the leader that was not answered. A peer that refused the connection or
/// the call has surely not run it.
pub(super) fn unanswered(status: &tonic::Status) -> ServiceError {
    use tonic::Code::{FailedPrecondition, Unimplemented};
    let refused =
        matches!(status.code(), FailedPrecondition | Unimplemented) || is_connect_error(status);
    if refused { ServiceError::NotLeader { leader: None } } else { ServiceError::OutcomeUnknown }
}

/// Whether the connection was never made. The system's error does not tell: an open connection can
/// end with "host unreachable" too.
fn is_connect_error(status: &tonic::Status) -> bool {
    let mut causes = std::iter::successors(status.source(), |error| (*error).source());
    causes.any(|error| error.is::<tonic::ConnectError>())
}

/// The result of a proposal.
pub(super) fn applied<E>(answer: Result<ClientWriteResult<TypeConfig>, E>) -> Result<Reply> {
    match answer {
        Ok(Ok(response)) => Ok(response.data),
        Ok(Err(ClientWriteError::ForwardToLeader(to))) => Err(not_leader(to)),
        // Another leader's log replaced the entry, or Raft has stopped.
        Ok(Err(_)) | Err(_) => Err(ServiceError::OutcomeUnknown),
    }
}

/// The result of a client's command.
pub(super) fn executed(reply: Reply) -> Result<Executed> {
    let Reply { index, outcome, replayed, trap_detail, .. } = reply;
    let (outcome, metadata) = with_metadata(outcome)?;
    Ok(Executed { index, outcome, replayed, trap_detail, metadata })
}

/// The result of a forwarded command, from the leader's response.
pub(super) fn answered(response: peer::ExecuteResponse) -> Result<Executed> {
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
/// unknown here, not lost.
pub(super) fn decode(outcome: Bytes) -> Result<Outcome> {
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
        let key = key.unwrap_or_default();
        Self { method, request, key, caller, claims, metadata, canonical_hash, turn: None }
    }
}

impl From<Execute> for peer::ExecuteRequest {
    fn from(command: Execute) -> Self {
        let parent = command.trace.as_ref().map(Parent::header).unwrap_or_default();
        let pb::Call { method, request, key, caller, claims, metadata, canonical_hash, .. } =
            command.into();
        Self { method, request, key, caller, claims, metadata, canonical_hash, number: 0, parent }
    }
}

impl From<peer::ExecuteRequest> for Execute {
    fn from(command: peer::ExecuteRequest) -> Self {
        let peer::ExecuteRequest { method, request, key, caller, claims, parent, .. } = command;
        let (metadata, canonical_hash) = (command.metadata, command.canonical_hash);
        let given = |text: String| Some(text).filter(|text| !text.is_empty());
        let trace = given(parent).and_then(|parent| Parent::parse(&parent));
        let (key, deadline) = (given(key), None);
        Self { method, request, key, caller, claims, metadata, canonical_hash, deadline, trace }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::pipeline::tests::{put, with_module};

    #[tokio::test]
    async fn only_a_connection_that_was_never_made_proves_that_nothing_was_sent() {
        let unreachable = std::io::Error::from(std::io::ErrorKind::HostUnreachable);
        let broken = tonic::Status::from_error(Box::new(unreachable));
        assert_eq!(unanswered(&broken), ServiceError::OutcomeUnknown);

        let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let peers = crate::raft::peers::Peers::new(NodeId(1), None, Default::default());
        let (addr, request) = (closed.to_string(), peer::ExecuteRequest::default());
        let call = peers.call(NodeId(2), &addr, COMMAND_TIMEOUT, request, PeerClient::execute);
        assert_eq!(unanswered(&call.await.unwrap_err()), ServiceError::NotLeader { leader: None });
    }

    #[tokio::test]
    async fn a_command_does_not_wait_for_the_disk_of_a_leader_that_has_resigned() {
        let (node, _dir) = with_module().await;
        node.meters().log.backlog.add(balsa_protocol::limits::UNSYNCED_BYTES_MAX);
        let (command, deadline) = (put("a=1"), Instant::now() + COMMAND_TIMEOUT);
        let resign = async { node.0.cluster.resign(node.0.cluster.term()) };
        let (done, ()) = tokio::join!(node.propose_call(&command, deadline), resign);
        assert_eq!(done, Err(ServiceError::NotLeader { leader: None }));
    }

    #[test]
    fn what_may_have_been_applied_stays_so_when_the_node_stops_meanwhile() {
        let unknown = ServiceError::OutcomeUnknown;
        assert_eq!(less_certain(unknown.clone(), ServiceError::ShuttingDown), unknown);
        assert_eq!(
            less_certain(ServiceError::NoLeader, ServiceError::ShuttingDown),
            ServiceError::ShuttingDown
        );
    }
}
