//! The path of a command: to the leader, into the log, and back.

mod admission;
mod forwarding;
mod gate;
mod limits;
mod messages;
mod openings;
mod pace;
mod pipeline;
mod rates;
mod sequences;
mod time;
mod turns;

pub(crate) use self::messages::{decode, unanswered};

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use balsa_consensus::cluster::{Cluster, Leader};
use balsa_consensus::fatal::Fatal;
use balsa_consensus::raft::types::Command;
use balsa_engine::command::{
    Executed, KEPT_KEYS_VERSION, OLDEST_APPLY_VERSION, Outcome, Refusal, Reply,
};
use balsa_engine::marks::Mark;
use balsa_engine::measure::Stopwatch;
use balsa_engine::state_machine::{SequenceKey, quoted_key_ms};
use balsa_protocol::FIRST_SENT_HEADER;
use balsa_protocol::command::command::Kind;
use balsa_protocol::ids::NodeId;
use balsa_protocol::limits::KEY_AHEAD_MAX_MS;
use balsa_protocol::{command as pb, peer};
use balsa_telemetry::metrics::Meters;
use balsa_telemetry::traces::{ActiveSpan, Parent, Traces};
use bytes::Bytes;
use opentelemetry::trace::SpanKind;
use parking_lot::Mutex;
use tokio::time::timeout_at;

use self::admission::{Admission, Permits};
use self::forwarding::Forwarding;
use self::gate::Gate;
pub(crate) use self::gate::HeldCommands;
use self::messages::{answered, executed};
use self::openings::Openings;
use self::rates::Rates;
use crate::base::{
    Applied, Base, Files, Lifecycle, Patience, Quorum, Volume, Waiter, Waiting, is_held_up, start,
};
use crate::health::{Clock, Health, OlderMembers, PeerStatus, Rules};
use crate::service::{Execute, Result, ServiceError};

/// How long a command without a deadline is tried.
pub(crate) const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for a new leader before the next attempt.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// More than two rounds of comparing clocks. If they fail, commands matter more than the time.
const LEARN_TIME_MAX: Duration = Duration::from_secs(3);

/// Proposes commands, or forwards them.
pub(crate) struct Writes {
    cluster: Arc<Cluster>,
    applied: Arc<Applied>,
    lifecycle: Arc<Lifecycle>,
    quorum: Arc<Quorum>,
    volume: Arc<Volume>,
    gate: Gate,
    waiting: Arc<Waiting>,
    meters: Meters,
    traces: Traces,
    peers: Arc<PeerStatus>,
    clock: Arc<Clock>,
    rules: Arc<Rules>,
    older_members: Arc<OlderMembers>,
    files: Files,
    rates: Rates,
    openings: Openings,
    admission: Admission,
    forwarding: Forwarding,
    /// The smallest budget of the members whose disks are full; 0: none is.
    budget_bytes: AtomicU64,
    /// The last term in which an entry has waited for the time, and since when.
    learning_time: Mutex<Option<(u64, Instant)>>,
}

impl Writes {
    pub(crate) fn new(base: &Base, health: &Health) -> Arc<Self> {
        Arc::new(Self {
            cluster: base.cluster.clone(),
            applied: base.applied.clone(),
            lifecycle: base.lifecycle.clone(),
            quorum: base.quorum.clone(),
            volume: base.volume.clone(),
            waiting: base.waiting.clone(),
            meters: base.meters.clone(),
            traces: base.traces.clone(),
            peers: health.peers.clone(),
            clock: health.clock.clone(),
            rules: health.rules.clone(),
            older_members: health.older_members.clone(),
            files: base.files.clone(),
            rates: Rates::default(),
            openings: Openings::new(&base.meters),
            admission: Admission::new(base.volume.log().backlog().clone()),
            forwarding: Forwarding::default(),
            learning_time: Mutex::default(),
            budget_bytes: AtomicU64::new(0),
            gate: Gate::default(),
        })
    }

    pub(crate) fn start(self: &Arc<Self>, fatal: &Fatal) {
        start!(fatal, keep, self => adapt_limits, renew_time);
    }

    /// Keeps entries that run a module out of the log, until the result is dropped.
    pub(crate) async fn hold_commands(&self) -> HeldCommands {
        self.gate.close().await
    }

    /// The number of commands that are not applied yet.
    pub(crate) fn pending(&self) -> usize {
        self.admission.pending()
    }

    /// Their size.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.admission.pending_bytes()
    }

    /// The number of clients' commands that this node has logged, and for which a module has run.
    pub(crate) fn runs(&self) -> u64 {
        self.admission.turns.runs()
    }

    /// Adds the apply version, the log's time and random bytes to an entry, and whether the state
    /// may grow.
    fn stamp(&self, kind: Kind) -> Result<Command> {
        let in_use = self.applied.apply_version();
        if in_use < OLDEST_APPLY_VERSION {
            self.older_members.expect_none()?;
        }
        let apply_version = match &kind {
            Kind::UseVersion(new) => new.apply_version,
            _ => in_use,
        };

        let budget_bytes = self.budget_bytes.load(Ordering::Relaxed);
        let kind = if budget_bytes > 0 { bounded(kind) } else { kind };
        let stamp = self.clock.stamp();
        Ok(Command::new(&pb::Command {
            apply_version: apply_version.max(OLDEST_APPLY_VERSION),
            time_ms: stamp.time_ms,
            clock_ms: stamp.clock_ms,
            budget_bytes,
            random: Bytes::copy_from_slice(&rand::random::<[u8; 32]>()),
            kind: Some(kind),
        }))
    }

    /// Creates a key like a client with a correct clock. This node's clock may be wrong, and log
    /// time may be ahead.
    fn make_key(&self) -> String {
        let time_ms = self.clock.clients_ms();
        uuid::Builder::from_unix_timestamp_millis(time_ms, &rand::random()).into_uuid().to_string()
    }

    /// Whether the table for such keys has room. Its last part is for the replies of sequences, and
    /// for clients' keys until an upgrade is finished.
    fn may_make_keys(&self) -> bool {
        let view = self.applied.view();
        !view.progress().is_window_crowded(view.limits())
    }

    /// Notes the time of a call with a key. Any time keeps it from running after its failure was
    /// forgotten, but one that is too early would keep it from running at all.
    fn receive(&self, mut command: Execute) -> Execute {
        if command.key.is_none() || command.received_ms != 0 {
            return command;
        }
        let view = self.applied.view();
        let (progress, window_ms) = (view.progress(), view.limits().idempotency_window_ms);
        // Until an upgrade is finished, entries have only one of the two times.
        if command.first_sent_ms != 0 && progress.apply_version() < KEPT_KEYS_VERSION {
            return Execute { received_ms: command.first_sent_ms, ..command };
        }

        // Keys expire by this time, which is ahead of clocks that were set back.
        let keys_ms = progress.time_ms.min(progress.forgotten_before_ms.saturating_add(window_ms));
        let now_ms = self.clock.clients_latest_ms().max(keys_ms);
        // The key of an earlier attempt may have expired while this one waited for a leader.
        let waited = command.waiting_since.map_or(Duration::ZERO, |since| since.elapsed());
        command.received_ms = now_ms.saturating_sub(waited.as_millis() as u64).max(1);
        command
    }

    /// Refuses a key from far in the future: it would be kept until its own time has come.
    fn check_key(&self, key: Option<&str>) -> Result<()> {
        let plain_ms = time_of(key).map(|stamp| stamp.to_unix().0.saturating_mul(1000));
        let Some(made_ms) = plain_ms.or_else(|| quoted_key_ms(key?)) else { return Ok(()) };
        let latest_ms = self.clock.clients_latest_ms();
        if made_ms <= latest_ms.saturating_add(KEY_AHEAD_MAX_MS) {
            return Ok(());
        }
        Err(ServiceError::KeyInvalid(
            "this UUIDv7 is more than ten minutes in the future; set the client's clock".into(),
        ))
    }

    /// Refuses a call whose client tells a time that would not keep it from running twice.
    fn check_first_sent(&self, first_ms: u64) -> Result<()> {
        if first_ms == 0
            || first_ms <= self.clock.clients_latest_ms().saturating_add(KEY_AHEAD_MAX_MS)
        {
            return Ok(());
        }
        Err(ServiceError::KeyInvalid(format!(
            "{FIRST_SENT_HEADER} is more than ten minutes in the future; set the client's clock"
        )))
    }

    /// Checks that this node accepts commands of clients, with this idempotency key.
    fn accepts(&self, key: Option<&str>) -> Result<()> {
        self.lifecycle.accepting()?;
        if !self.applied.has_module() {
            return Err(ServiceError::NoModule);
        }
        self.rules.expect_rules()?;
        self.check_key(key)
    }

    /// Runs `command` through the log, wherever the leader is; through leader changes, within its
    /// deadline.
    ///
    /// A command that was surely not logged is tried again. One that may have been is tried again
    /// only under an idempotency key. One that a migration has held up is tried again after that.
    pub(crate) async fn run_command(&self, command: Execute) -> Result<Executed> {
        self.accepts(command.key.as_deref())?;
        self.check_first_sent(command.first_sent_ms)?;
        if let Some(key) = command.key.as_deref().and_then(SequenceKey::parse) {
            Box::pin(self.wait_for_turn(key, &command)).await;
        }
        let mut command = self.receive(command);
        let deadline = command.deadline.unwrap_or_else(|| Instant::now() + COMMAND_TIMEOUT);
        let mut last = ServiceError::NoLeader;
        let mut is_own_key_refused = false;
        let mut patience = Patience::default();
        loop {
            if let Err(error) = self.lifecycle.serving() {
                return Err(less_certain(last, error));
            }
            if last == ServiceError::OutcomeUnknown {
                assert!(command.key.is_some(), "only a key keeps a retry from running twice");
            } else {
                self.quorum.expect_leader_soon()?;
            }

            let leader = self.cluster.leader();
            let attempt = match &leader {
                Leader::This => self.propose_call(&command, deadline).await,
                Leader::Other(id, member) => {
                    // Forwarding can lose a reply too, so a client without a key gets one here.
                    if command.key.is_none() && !is_own_key_refused && self.may_make_keys() {
                        (command.key, command.has_key_of_node) = (Some(self.make_key()), true);
                    }
                    // In a box: its future is large, and that of each command would contain it.
                    let sent = Box::pin(self.forward(*id, &member.peer_addr, &command, deadline));
                    match command.key {
                        Some(_) => self.cluster.unless_replaced(sent).await,
                        None => Some(sent.await),
                    }
                    .unwrap_or(Err(ServiceError::OutcomeUnknown))
                }
                Leader::Unknown => Err(ServiceError::NoLeader),
            };
            let error = match attempt {
                // The leader is unreachable, or has lost its majority, and no other is known.
                Err(ServiceError::NotLeader { leader: None }) => ServiceError::NoLeader,
                Err(error) => error,
                // A refusal is about this attempt. An earlier one may have been applied, for
                // example before the module changed, or may still be.
                Ok(Executed { outcome: Outcome::Refused(why), .. })
                    if last == ServiceError::OutcomeUnknown
                        && !matches!(why, Refusal::Overdue | Refusal::ResponseForgotten) =>
                {
                    return Err(last);
                }
                Ok(done)
                    if is_held_up(&done.outcome)
                        && Box::pin(self.outwait(&command, &done, deadline, &mut patience))
                            .await =>
                {
                    continue;
                }
                // The client must not be refused for a key that it did not send.
                Ok(done) if command.has_key_of_node && is_about_key(&done.outcome) => {
                    (command.key, command.has_key_of_node) = (None, false);
                    is_own_key_refused = true;
                    continue;
                }
                // A client without a key has not retried.
                Ok(done) if command.has_key_of_node => {
                    return Ok(Executed { replayed: false, ..done });
                }
                done => return done,
            };
            let again = is_repeatable(&error, &command) && Instant::now() + RETRY_DELAY < deadline;
            last = less_certain(last, error);
            if !again {
                return Err(last);
            }
            self.cluster.leader_change(&leader, RETRY_DELAY).await;
        }
    }

    /// Waits for the migration that has held up a command. Returns whether to try again.
    async fn outwait(
        &self,
        command: &Execute,
        refused: &Executed,
        deadline: Instant,
        patience: &mut Patience,
    ) -> bool {
        let deadline = command.call_deadline.map_or(deadline, |client| client.min(deadline));
        let call = waiter(command, Some(deadline));
        if !self.waiting.after_refusal(call, refused, patience).await {
            return false;
        }

        // The earlier commands of its sequence have waited too.
        if let Some(key) = command.key.as_deref().and_then(SequenceKey::parse) {
            self.wait_for_turn(key, command).await;
        }
        true
    }

    /// Runs a command that another node forwarded, if this node leads.
    pub(crate) async fn execute_for_peer(
        self: &Arc<Self>,
        request: peer::ExecuteRequest,
    ) -> Result<Executed> {
        self.lifecycle.accepting()?;
        let writes = self.clone();
        let command = Execute::from(request);
        let deadline = Instant::now() + COMMAND_TIMEOUT;
        // In a task of its own: the command keeps its permits if the other node hangs up.
        let executed = Box::pin(async move { writes.propose_call(&command, deadline).await });
        tokio::spawn(executed).await.unwrap_or(Err(ServiceError::OutcomeUnknown))
    }

    /// A command as the log has it. It has its trace only if effects can follow from it.
    fn call_of(&self, command: Execute) -> pb::Call {
        let may_send = |_: &&Parent| {
            let registry = self.applied.reader().registry();
            let found = registry.resolve(&command.method);
            found.is_some_and(|(_, active, _)| active.module.invokes() || active.module.sends())
        };
        let traceparent = command.trace.as_ref().filter(may_send).map(Parent::header);
        pb::Call { traceparent: traceparent.unwrap_or_default(), ..command.into() }
    }

    /// Proposes a client's command on this node, if it leads.
    async fn propose_call(&self, command: &Execute, deadline: Instant) -> Result<Executed> {
        let span = self.traces.begin(command.trace.as_ref(), "propose", SpanKind::Internal);
        let trace = span.as_ref().map(ActiveSpan::parent);
        let reply = self.propose_in_turn(trace, command, deadline).await;

        match (span, &reply) {
            (Some(span), Err(error)) => span.failed(error),
            (Some(mut span), Ok(reply)) => {
                span.at(reply.index, reply.replayed);
                // The index of a replayed command is that of its first attempt.
                let log = self.volume.log().metrics();
                let flush = log.flush_of(reply.index).filter(|_| !reply.replayed);
                self.traces.applied(&span.parent(), flush, reply.timing.clone());
            }
            (None, _) => {}
        }
        executed(reply?)
    }

    async fn propose_in_turn(
        &self,
        trace: Option<Parent>,
        command: &Execute,
        deadline: Instant,
    ) -> Result<Reply> {
        self.check_rates(command)?;
        if let Some(rejection) = self.limit_opening(command) {
            return Ok(rejection);
        }

        // A forwarded command keeps its place in the queue for as long as its client waits.
        let latest = command.deadline.map_or(deadline, |client| client.max(deadline));
        let permits = tokio::select! {
            biased;
            permits = self.admission.admit(command, latest) => permits?,
            // If its disk hangs, no permits are released.
            () = self.until_deposed() => return Err(ServiceError::NotLeader { leader: None }),
        };
        let deadline = (Instant::now() + COMMAND_TIMEOUT).clamp(deadline, latest);
        let kind = Kind::Call(self.call_of(command.clone()));
        let reply = self.propose_with(Some(permits), trace, kind, deadline).await?;
        self.note_sequence(command, &reply);
        Ok(reply)
    }

    /// Stamps an entry, has it replicated and applied. Past the deadline it may still be applied.
    /// What other nodes do for it is traced under `trace`.
    pub(crate) async fn propose(
        &self,
        trace: Option<Parent>,
        kind: Kind,
        deadline: Instant,
    ) -> Result<Reply> {
        self.propose_with(None, trace, kind, deadline).await
    }

    /// Proposes an entry that holds `permits` until it is applied.
    async fn propose_with(
        &self,
        permits: Option<Permits>,
        trace: Option<Parent>,
        kind: Kind,
        deadline: Instant,
    ) -> Result<Reply> {
        let release = move |reply: &Reply| {
            if let Some(permits) = permits {
                permits.applied(reply);
            }
        };
        if !self.knows_the_time() {
            Box::pin(self.learn_time(deadline)).await?;
        }

        let watch = Stopwatch::start();
        let passage = if gate::runs_a_module(&kind) { Some(self.gate.pass().await) } else { None };
        let mut command = self.stamp(kind)?;
        command.trace = trace.map(Box::new);
        let mut answered = self.cluster.propose(command).await?;
        drop(passage);

        let Ok(answer) = timeout_at(deadline.into(), &mut answered).await else {
            // The entry stays under way, and with it its permits.
            tokio::spawn(async move {
                if let Ok(reply) = answered.await {
                    release(&reply);
                }
            });
            return Err(ServiceError::OutcomeUnknown);
        };

        let reply = answer?;
        release(&reply);
        self.meters.proposals.took(watch.stop().elapsed());
        Ok(reply)
    }

    /// Whether this node knows the time: it is alone, or has learned it from a majority.
    pub(crate) fn knows_the_time(&self) -> bool {
        if self.clock.knows_the_time() {
            return true;
        }
        let voters = self.cluster.voters();
        // Just after a start, the periodic comparison may not have seen the membership yet.
        if matches!(voters[..], [(id, _)] if id == self.cluster.own_id()) {
            self.clock.compare(&[], 1, Instant::now());
        }
        voters.len() <= 1
    }

    /// Waits until a new leader knows the time. Before that, log time would lack the outage that
    /// has just ended, and a lease that begins now would expire with the next entry.
    async fn learn_time(&self, deadline: Instant) -> Result<()> {
        let is_patient = || {
            let term = self.cluster.term();
            let mut learning = self.learning_time.lock();
            // A round without a majority is not one that has failed.
            learning.take_if(|(of, _)| *of != term || !self.cluster.hears_majority());
            learning.get_or_insert((term, Instant::now())).1.elapsed() < LEARN_TIME_MAX
        };
        while !self.knows_the_time() && self.cluster.is_leader() && is_patient() {
            Mark::TimeAwaited.note();
            if Instant::now() >= deadline {
                return Err(ServiceError::NoLeader);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Ok(())
    }

    async fn until_deposed(&self) {
        // Raft does not announce it if this node resigns, or is cut off.
        while self.cluster.is_leader() && self.quorum.expect_leader_soon().is_ok() {
            tokio::time::sleep(4 * RETRY_DELAY).await;
        }
    }

    async fn forward(
        &self,
        id: NodeId,
        addr: &str,
        command: &Execute,
        deadline: Instant,
    ) -> Result<Executed> {
        let permits = self.admission.accept(command.bytes())?;
        let span = self.traces.begin(command.trace.as_ref(), "forward", SpanKind::Client);
        let trace = span.as_ref().map(ActiveSpan::parent);

        let request = peer::ExecuteRequest::from(Execute { trace, ..command.clone() });
        let answer = self.forwarding.send(self.cluster.peers(), (id, addr), request, permits);
        let answer = match timeout_at(deadline.into(), answer).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(tonic::Status::failed_precondition("it was not sent")),
            Err(_) => Err(tonic::Status::deadline_exceeded("no answer")),
        };

        let answer = answer.map_err(|status| unanswered(&status)).and_then(answered);
        if let (Some(span), Err(error)) = (span, &answer) {
            span.failed(error);
        }
        answer
    }
}

fn waiter(command: &Execute, deadline: Option<Instant>) -> Waiter<'_> {
    Waiter {
        method: &command.method,
        bytes: command.bytes() + command.metadata.len(),
        client: command.client,
        deadline,
        has_key: command.key.is_some(),
    }
}

/// The time in a key, unless it is opaque.
fn time_of(key: Option<&str>) -> Option<uuid::Timestamp> {
    // The state machine treats other forms, such as 32 digits, as opaque keys.
    let key = key.filter(|key| key.len() == uuid::fmt::Hyphenated::LENGTH);
    let uuid = key.and_then(|key| uuid::Uuid::parse_str(key).ok());
    let uuid = uuid
        .filter(|uuid| uuid.get_version_num() == 7 && uuid.get_variant() == uuid::Variant::RFC4122);
    uuid?.get_timestamp()
}

/// The same entry, but it is refused if it would make the state larger.
fn bounded(kind: Kind) -> Kind {
    match kind {
        Kind::Call(call) => Kind::BoundedCall(call),
        Kind::Alarm(alarm) => Kind::Alarm(pb::Alarm { bounded: true, ..alarm }),
        Kind::Answers(answers) => Kind::Answers(pb::Answers { bounded: true, ..answers }),
        Kind::ChangeEffects(it) => Kind::ChangeEffects(pb::ChangeEffects { bounded: true, ..it }),
        Kind::EditRows(edit) => Kind::EditRows(pb::EditRows { bounded: true, ..edit }),
        other => other,
    }
}

/// Whether a command was refused only because of its idempotency key, and so has not been applied
/// in this attempt.
fn is_about_key(outcome: &Outcome) -> bool {
    use Refusal::{KeyForgotten, KeyLost, KeyReused, KeysFull, ReplyTooLarge};
    matches!(
        outcome,
        Outcome::Refused(KeyForgotten | KeyLost | KeyReused | KeysFull | ReplyTooLarge)
    )
}

/// Whether another attempt is safe and can help.
fn is_repeatable(error: &ServiceError, command: &Execute) -> bool {
    match error {
        ServiceError::NotLeader { .. } | ServiceError::NoLeader => true,
        ServiceError::NotReady(_) | ServiceError::CutOff => true,
        ServiceError::OutcomeUnknown => command.key.is_some(),
        _ => false,
    }
}

/// Returns the less certain of two errors: "outcome unknown" wins over "not applied".
pub(crate) fn less_certain(earlier: ServiceError, now: ServiceError) -> ServiceError {
    if earlier == ServiceError::OutcomeUnknown { earlier } else { now }
}

#[cfg(test)]
mod tests;
