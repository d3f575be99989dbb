//! Streams of commands: many are in flight at once, and they are applied in order.
//!
//! One leader proposes all commands of a stream, in one term. If that leader fails, the log
//! therefore keeps a prefix of the stream. A [`lasting`] stream can go on with the next leader.
//!
//! A stream with a key may be sent again, and must then keep its order. So each command has a
//! [`Turn`]: it does not run after one that failed. That cannot help in a cluster with older
//! members, or if only the first keys have expired; there [`in_order`] ends the stream with an
//! error. Without a key, the turn has an id of the stream, and the state notes those that failed.

mod ahead;
mod lasting;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use balsa_consensus::cluster::{Leader, LeaderTerm, Proposal};
use balsa_consensus::raft::peers::Purpose;
use balsa_engine::command::{Executed, Outcome, Refusal, Reply};
use balsa_protocol::command::Turn;
use balsa_protocol::command::command::Kind;
use balsa_protocol::ids::NodeId;
use balsa_protocol::limits::STREAMED_COMMANDS_MAX;
use balsa_protocol::peer;
use balsa_protocol::peer::peer_client::PeerClient;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryFutureExt, stream};
use tokio::task::coop::{consume_budget, unconstrained};
use tokio::time::{Interval, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use self::ahead::Ahead;
use super::admission::Permits;
use super::messages::{answered, executed};
use crate::base::every;
use crate::service::{Commands, Execute, Outcomes, Result, ServiceError};
use crate::write::{COMMAND_TIMEOUT, RETRY_DELAY, Writes, unanswered, waiter};

/// How often the age of the oldest command is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// No command is proposed behind one that has waited this long for its outcome: the key of that
/// one could expire between their entries. Half of the shortest window.
const FOLLOWS_WITHIN: Duration = Duration::from_millis(500);

/// A command, and its permits.
type Admitted = (Execute, Permits);

/// Commands of one stream that this node proposes.
struct Pipeline {
    writes: Arc<Writes>,
    term: LeaderTerm,
    commands: BoxStream<'static, Result<Admitted>>,
    next: Option<Admitted>,
    /// Commands without an outcome yet, oldest first.
    proposed: VecDeque<Proposed>,
    /// The key of the last command that was proposed.
    last_key: String,
    /// For the turns of commands without a key.
    id: u64,
    checks: Interval,
    /// Why no more commands are proposed.
    error: Option<ServiceError>,
}

struct Proposed {
    at: Instant,
    result: Proposal,
    permits: Permits,
}

/// Commands that are forwarded to the leader.
struct Forwarded {
    commands: Commands,
}

impl Writes {
    /// Runs a stream of commands, here or through the leader.
    pub(crate) fn run_commands(self: &Arc<Self>, commands: Commands) -> Outcomes {
        let writes = self.clone();
        async move { writes.begin_commands(commands).await }.try_flatten_stream().boxed()
    }

    async fn begin_commands(self: &Arc<Self>, mut commands: Commands) -> Result<Outcomes> {
        // The leader can change before the first command arrives.
        let Some(first) = commands.next().await else { return Ok(stream::empty().boxed()) };
        self.accepts(first.key.as_deref())?;
        self.check_first_sent(first.first_sent_ms)?;
        let Execute { is_lasting, call_deadline, .. } = first;
        let first = self.receive(first);
        self.waiting.before_stream(waiter(&first, call_deadline)).await;

        let writes = self.clone();
        let rest = commands.map(move |command| writes.receive(command));
        let commands = stream::iter([first]).chain(rest).boxed();
        if is_lasting {
            return Ok(lasting::run(self.clone(), commands));
        }

        self.await_election(call_deadline).await?;
        self.pass_to_leader(commands).await
    }

    /// Waits while no leader is known, since no library repeats a stream of commands.
    ///
    /// A node that has had no leader for seconds may be cut off. Such a node leaves the client half
    /// of its time for another node, and rejects the stream at once if it still knows a leader.
    async fn await_election(&self, call_deadline: Option<Instant>) -> Result<()> {
        let begun = Instant::now();
        let half_of_the_time = call_deadline.map(|it| it.saturating_duration_since(begun) / 2);
        loop {
            let waited = begun.elapsed();
            if self.cluster.leader() != Leader::Unknown || waited >= COMMAND_TIMEOUT {
                return self.quorum.expect_leader_soon();
            }
            if half_of_the_time.is_some_and(|half| waited >= half) {
                self.quorum.expect_leader_soon()?;
            }
            self.cluster.leader_change(&Leader::Unknown, RETRY_DELAY).await;
        }
    }

    /// Has the present leader run a stream of commands.
    async fn pass_to_leader(self: &Arc<Self>, commands: Commands) -> Result<Outcomes> {
        match self.cluster.leader() {
            Leader::This => Ok(self.lead_commands(commands)),
            Leader::Other(id, member) => {
                self.forward_commands(id, &member.peer_addr, commands).await
            }
            Leader::Unknown => Err(ServiceError::NoLeader),
        }
    }

    /// Proposes the commands of a stream, if this node leads.
    pub(crate) fn lead_commands(self: &Arc<Self>, commands: Commands) -> Outcomes {
        let pipeline = match Pipeline::new(self, commands) {
            Ok(pipeline) => pipeline,
            Err(error) => return stream::iter([Err(error)]).boxed(),
        };
        let outcomes = stream::unfold(Some(pipeline), async |pipeline| {
            let mut pipeline = pipeline?;
            let mut result = pipeline.next().await?;
            if invites_retry(&result) && !pipeline.rest_is_unapplied().await {
                result = Err(ServiceError::OutcomeUnknown);
            }
            let goes_on = matches!(&result, Ok(Executed { outcome: Outcome::Ok(_), .. }));
            Some((result, goes_on.then_some(pipeline)))
        });
        in_order(outcomes)
    }

    /// Forwards a stream of commands to the leader.
    async fn forward_commands(
        &self,
        id: NodeId,
        addr: &str,
        commands: Commands,
    ) -> Result<Outcomes> {
        let ((mut ahead, commands), given_up) = (Ahead::new(commands), CancellationToken::new());
        let requests = Forwarded { commands };
        let requests = requests.take_until(given_up.clone().cancelled_owned());
        let (cluster, term) = (self.cluster.clone(), self.cluster.term());
        let mut silence = Box::pin(async move {
            cluster.gone(term).await;
            given_up.cancel();
            tonic::Status::unavailable("there is a new leader")
        });
        let request = self.cluster.peers().addressed(id, requests);
        let (purpose, rpc) = (Purpose::Streams, PeerClient::execute_many);
        let responses = tokio::select! {
            sent = self.cluster.peers().send(addr, purpose, COMMAND_TIMEOUT, request, rpc) => sent,
            status = &mut silence => Err(status),
        };
        let mut responses = responses.map_err(|status| match status.code() {
            // The leader has refused the call itself.
            Code::FailedPrecondition => unanswered(&status),
            _ => broken(ahead.is_pending()),
        })?;
        // The first error ends the stream, so `silence` is not polled after its end.
        let responses = stream::poll_fn(move |context| match responses.poll_next_unpin(context) {
            Poll::Pending => silence.as_mut().poll(context).map(|status| Some(Err(status))),
            next => next,
        });
        let outcomes = responses.map(move |response| {
            let response = response.map_err(|_| broken(ahead.is_pending()))?;
            ahead.answered(Instant::now());
            answered(response)
        });
        // Ends the stream at its first error.
        Ok(in_order(outcomes))
    }
}

impl Stream for Forwarded {
    type Item = peer::ExecuteRequest;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let command = ready!(self.commands.poll_next_unpin(context));
        Poll::Ready(command.map(Into::into))
    }
}

impl Pipeline {
    fn new(writes: &Arc<Writes>, commands: Commands) -> Result<Self> {
        let (term, proposer) = (writes.cluster.leader_term()?, writes.clone());
        let admitted = commands.then(move |command| {
            let writes = proposer.clone();
            async move {
                writes.await_rates(&command).await?;
                let permits = writes.admission.admit_streamed(&command).await;
                permits.map(|permits| (command, permits))
            }
        });
        Ok(Self {
            writes: writes.clone(),
            term,
            commands: admitted.fuse().boxed(),
            next: None,
            proposed: VecDeque::new(),
            last_key: String::new(),
            id: rand::random_range(1..=u64::MAX),
            checks: every(CHECK_INTERVAL),
            error: None,
        })
    }

    /// Returns the result of the oldest command, and proposes others until there is one.
    async fn next(&mut self) -> Option<Result<Executed>> {
        loop {
            // Reading a command counts once toward tokio's budget for this task. If each channel
            // and permit counted, the task would yield often, and Raft would get small batches.
            consume_budget().await;
            if self.proposed.is_empty() && self.next.is_some() {
                let learned = self.writes.learn_time(Instant::now() + COMMAND_TIMEOUT).await;
                if let Err(error) = learned {
                    (self.next, self.error) = (None, Some(error));
                }
            }
            self.propose_next().await;
            let has_room = self.next.is_none() && self.proposed.len() < STREAMED_COMMANDS_MAX;
            let may_read = has_room && self.error.is_none();
            tokio::select! {
                biased;
                Some(reply) = oldest(&mut self.proposed) => {
                    let command = self.proposed.pop_front().expect("it has a result");
                    if let Ok(reply) = &reply {
                        command.permits.applied(reply);
                        self.writes.meters.proposals.took(command.at.elapsed());
                    }
                    return Some(reply.and_then(executed));
                }
                _ = self.checks.tick(), if !self.proposed.is_empty() => {
                    if self.proposed[0].at.elapsed() > COMMAND_TIMEOUT {
                        return Some(Err(ServiceError::OutcomeUnknown));
                    }
                }
                Some(next) = unconstrained(self.commands.next()), if may_read => {
                    match next {
                        Ok(next) => self.next = Some(next),
                        Err(error) => self.error = Some(error),
                    }
                }
                else => return self.error.take().map(Err),
            }
        }
    }

    /// Waits for the commands that are still under way. `false` if one may have run.
    async fn rest_is_unapplied(&mut self) -> bool {
        let deadline = Instant::now() + COMMAND_TIMEOUT;
        while let Ok(next) = timeout_at(deadline.into(), oldest(&mut self.proposed)).await {
            let Some(result) = next else { return true };
            self.proposed.pop_front();
            match result.and_then(executed) {
                Ok(
                    Executed { outcome: Outcome::Refused(_), .. } | Executed { replayed: true, .. },
                )
                | Err(ServiceError::NotLeader { .. }) => {}
                _ => return false,
            }
        }
        false
    }

    /// Proposes the next command, unless the previous one already has a result, or is late.
    ///
    /// openraft refuses commands while the leader's lease has expired, and could then accept the
    /// next one, which would leave a gap. A refused command has its result at once.
    async fn propose_next(&mut self) {
        if self.next.is_none() {
            return;
        }
        let writes = &self.writes;
        let _passage = writes.gate.pass().await;

        let waits =
            |last: &Proposed| last.result.has_result() || last.at.elapsed() > FOLLOWS_WITHIN;
        let may_follow = |_: &mut Admitted| !self.proposed.back().is_some_and(waits);
        let Some((command, permits)) = self.next.take_if(may_follow) else { return };
        if let Err(error) = writes.lifecycle.accepting() {
            self.error = Some(error);
            return;
        }
        let mut call = writes.call_of(command);
        if !call.key.is_empty() {
            let before = std::mem::replace(&mut self.last_key, call.key.clone());
            // If none is under way, all have succeeded, and their keys may have expired since.
            let after = if self.proposed.is_empty() { String::new() } else { before };
            call.turn = Some(Turn { after, stream: 0 });
        } else {
            call.turn = Some(Turn { after: String::new(), stream: self.id });
        }
        let entry = match writes.stamp(Kind::Call(call)) {
            Ok(entry) => entry,
            Err(error) => return self.error = Some(error),
        };
        // openraft runs on the same thread. `unconstrained` keeps this task from yielding to it
        // between the check above and the proposal.
        match unconstrained(writes.cluster.propose_in(self.term, entry)).await {
            Ok(result) => {
                let at = Instant::now();
                self.proposed.push_back(Proposed { at, result, permits });
                debug_assert!(self.proposed.len() <= STREAMED_COMMANDS_MAX, "a stream is bounded");
            }
            Err(error) => self.error = Some(error),
        }
    }
}

impl Drop for Pipeline {
    /// Commands keep their permits until they are applied.
    fn drop(&mut self) {
        let proposed = std::mem::take(&mut self.proposed);
        if !proposed.is_empty() {
            tokio::spawn(async move {
                for command in proposed {
                    if let Ok(reply) = command.result.await {
                        command.permits.applied(&reply);
                    }
                }
            });
        }
    }
}

/// The result of the oldest command, if there is one.
async fn oldest(proposed: &mut VecDeque<Proposed>) -> Option<Result<Reply>> {
    Some((&mut proposed.front_mut()?.result).await)
}

/// Ends a stream with an error at the first outcome that is not later in the log than the one
/// before. So if a stream succeeds, the last runs of its commands were in its order.
fn in_order(outcomes: impl Stream<Item = Result<Executed>> + Send + 'static) -> Outcomes {
    let checked = stream::unfold(Some((outcomes.boxed(), 0)), async |state| {
        let (mut outcomes, last) = state?;
        Some(match outcomes.next().await? {
            Ok(done @ Executed { index, .. }) if index > last => {
                (Ok(done), Some((outcomes, index)))
            }
            Ok(_) => (Err(ServiceError::OutOfOrder), None),
            Err(error) => (Err(error), None),
        })
    });
    checked.boxed()
}

/// Whether this end of a stream tells its client to go on after the last response, which is right
/// only if no later command was applied.
fn invites_retry(result: &Result<Executed>) -> bool {
    use Refusal::{
        Backfilling, CalleeMissing, KeysFull, LacksMetadata, NotACommand, OutOfTurn, OutboxFull,
    };
    match result {
        Ok(done) => {
            matches!(
                done.outcome,
                Outcome::Refused(Backfilling | KeysFull | LacksMetadata | NotACommand | OutOfTurn)
                    | Outcome::Refused(CalleeMissing | OutboxFull)
            )
        }
        Err(error) => *error != ServiceError::OutcomeUnknown,
    }
}

/// The error of a broken stream to the leader. `is_pending`: a command was sent, and has no outcome
/// yet. Then the cause does not matter: even an open connection can fail with "host unreachable".
fn broken(is_pending: bool) -> ServiceError {
    match is_pending {
        true => ServiceError::OutcomeUnknown,
        false => ServiceError::StreamEnded("the leader does not answer".into()),
    }
}
