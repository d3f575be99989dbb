//! Operators' calls. The leader changes members and modules, and any other node forwards such a
//! call to it.

mod archiving;
mod audit;
mod backup;
mod follow;
mod logs;
mod recover;
mod report;
mod trial;

pub(crate) use self::archiving::Archiving;
use self::recover::Recovery;
pub(crate) use self::report::Report;
use crate::service::Audience;

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_consensus::cluster::{Cluster, Leader};
use balsa_consensus::fatal::Fatal;
use balsa_engine::state_machine::View;
use balsa_engine::wasm::HostFault;
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::ids::NodeId;
use balsa_protocol::limits::PUSHES_MAX;
use balsa_protocol::peer::operate_request::Call;
use balsa_protocol::peer::operate_response::{Done, Event};
use balsa_protocol::peer::peer_client::PeerClient;
use balsa_protocol::peer::{OperateRequest, OperateResponse};
use balsa_protocol::{Stage, admin, command};
use futures::stream;
use futures::stream::{BoxStream, StreamExt};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;

use crate::base::{Applied, Base, Lifecycle, Quorum, Volume, acquire};
use crate::checks::Checks;
use crate::checks::rollback::ROLLED_BACK_BY;
use crate::health::{Health, PeerStatus};
use crate::leader::{SEND_TIMEOUT, Seat, Stages};
use crate::read::Reads;
use crate::service::{Events, PushPermit, Result, ServiceError, why_refused};
use crate::write::{less_certain, unanswered};

/// Timeout of a call, except of a push, which takes as long as its operator waits.
const CALL_TIMEOUT: Duration = Duration::from_secs(9);
/// How long the leader may take to accept a call.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(5);
/// Between two attempts, unless the leader changes.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Between two attempts of a push, which sends the module again each time.
const PUSH_RETRY_DELAY: Duration = Duration::from_secs(2);
/// Stages that the reader of a call has not read yet.
const STAGES_QUEUED: usize = 64;
/// How long a node waits for the entry after which its state is to be hashed. An idle leader logs
/// one a second, and a follower may be behind by some.
const STATE_AFTER_TIMEOUT: Duration = Duration::from_secs(5);

/// Answers operators.
pub(crate) struct Admin {
    cluster: Arc<Cluster>,
    applied: Arc<Applied>,
    lifecycle: Arc<Lifecycle>,
    quorum: Arc<Quorum>,
    volume: Arc<Volume>,
    fatal: Fatal,
    peers: Arc<PeerStatus>,
    reads: Arc<Reads>,
    checks: Arc<Checks>,
    seat: Arc<Seat>,
    report: Arc<Report>,
    recovery: Arc<Recovery>,
    /// For modules that operators push. Each is held in memory until it is decided.
    pushes: Arc<Semaphore>,
    /// Held while one of them is sent to the leader.
    sending: tokio::sync::Mutex<()>,
    backups: Arc<Semaphore>,
    deep_checks: Arc<Semaphore>,
}

impl Admin {
    pub(crate) fn new(
        base: &Base,
        health: &Health,
        reads: &Arc<Reads>,
        checks: &Arc<Checks>,
        seat: &Arc<Seat>,
        report: &Arc<Report>,
    ) -> Arc<Self> {
        Arc::new(Self {
            cluster: base.cluster.clone(),
            applied: base.applied.clone(),
            lifecycle: base.lifecycle.clone(),
            quorum: base.quorum.clone(),
            volume: base.volume.clone(),
            fatal: base.fatal.clone(),
            peers: health.peers.clone(),
            reads: reads.clone(),
            checks: checks.clone(),
            seat: seat.clone(),
            report: report.clone(),
            recovery: Recovery::new(base),
            pushes: Arc::new(Semaphore::new(PUSHES_MAX)),
            sending: tokio::sync::Mutex::default(),
            backups: Arc::new(Semaphore::new(1)),
            deep_checks: Arc::new(Semaphore::new(1)),
        })
    }

    pub(crate) async fn status(&self, audience: Audience) -> admin::StatusResponse {
        tokio::join!(self.peers.exchange_status(), self.reads.run_probes());
        self.report.cluster_status(audience)
    }

    pub(crate) async fn members(&self) -> admin::MembersResponse {
        self.peers.exchange_status().await;
        self.report.member_list()
    }

    pub(crate) async fn deep_check(
        &self,
        index: u64,
        log_ms: u64,
    ) -> Result<admin::DeepCheckResponse> {
        let time_for_log = tokio::time::sleep(Duration::from_millis(log_ms));
        let view = match index {
            0 => self.applied.view(),
            _ => match self.state_after(index).await {
                Ok(view) => view,
                Err(at) => return Ok(admin::DeepCheckResponse { index: at, ..Default::default() }),
            },
        };
        let permit = acquire(&self.deep_checks, "another deep check of this node is under way")?;
        let hash = tokio::task::spawn_blocking(move || {
            Ok((view.state_hash()?, view.progress().clone(), permit))
        });
        let hash = hash.await.unwrap_or_else(|panic| Err(HostFault(panic.to_string())));
        let (hash, progress, _permit) = hash.inspect_err(|fault| self.fatal.raise(fault))?;
        let verified = tokio::select! {
            biased;
            () = time_for_log => None,
            verified = self.volume.log().verify() => Some(verified),
        };
        Ok(admin::DeepCheckResponse {
            index: progress.index(),
            hash: hash.hash.to_vec().into(),
            digest: progress.digest().0.to_vec().into(),
            keys: hash.keys,
            bytes: hash.bytes,
            log_unfinished: verified.is_none(),
            log_damage: verified
                .and_then(Result::err)
                .map(|error| error.to_string())
                .unwrap_or_default(),
        })
    }

    pub(crate) fn recovery(&self) -> &Arc<Recovery> {
        &self.recovery
    }

    pub(crate) fn cluster_id(&self) -> String {
        self.cluster.peers().cluster().map(|id| id.to_string()).unwrap_or_default()
    }

    pub(crate) fn audit(
        &self,
        from: u64,
        to: u64,
    ) -> BoxStream<'static, Result<admin::AuditEntry>> {
        audit::entries(self.volume.log().clone(), self.applied.published(), from, to)
    }

    pub(crate) async fn module_history(
        &self,
        module: Option<String>,
    ) -> Result<Vec<command::Activation>> {
        self.lifecycle.serving()?;
        self.quorum.read_index().await?;
        let mut rows = self.applied.view().history(module.as_deref())?;
        rows.sort_by_key(|row| row.index);
        Ok(rows.into_iter().map(in_words).collect())
    }

    pub(crate) fn push_permit(&self) -> Result<PushPermit> {
        acquire(&self.pushes, "too many modules are being pushed")
    }

    pub(crate) fn module_push(
        self: &Arc<Self>,
        mut push: admin::ModulePushRequest,
        permit: PushPermit,
    ) -> Events {
        let verb = if push.rollback.is_some() { ROLLED_BACK_BY } else { "pushed by" };
        push.pushed_by = format!("{verb} {}", push.pushed_by);
        // The push is sent again if the leader changes.
        if push.request_id == 0 {
            push.request_id = rand::random_range(1..=u64::MAX);
        }
        let (this, call) = (self.clone(), Call::PushModule(push));
        let events = run_call(|stages| async move {
            let _permit = permit;
            this.ask_leader(call, &stages).await
        });
        events.map(pushed).boxed()
    }

    pub(crate) fn module_check(
        self: &Arc<Self>,
        push: admin::ModulePushRequest,
        permit: PushPermit,
        shows_data: bool,
    ) -> Events {
        let this = self.clone();
        let events = run_call(move |stages| async move {
            // Confirms the upload to the operator, because compilation takes up to a minute.
            let _ = stages.try_send(Stage::other("checking"));
            match &push.rollback {
                Some(rollback) => this.checks.check_rollback(rollback, &push).await,
                None => this.checks.check_module(push, permit, shows_data, &stages).await,
            }
        });
        events.flat_map(|event| stream::iter(checked(event))).boxed()
    }

    pub(crate) async fn rows(&self, request: admin::RowsRequest) -> Result<admin::RowsResponse> {
        self.lifecycle.serving()?;
        let deadline = Instant::now() + CALL_TIMEOUT;
        self.reads.inspect(deadline, move |view| view.rows(&request)).await
    }

    pub(crate) async fn operate(&self, mut call: Call) -> Result<Done> {
        if let Call::ChangeMember(change) = &mut call
            && (change.id == 0 || change.kind() != admin::member_change::Kind::Remove)
        {
            change.id = self.identify_member(change);
        }
        if let Call::EditRows(request) = &mut call {
            self.lifecycle.serving()?;
            if request.request_id == 0 {
                request.request_id = rand::random();
            }
        }
        let (stages, _unread) = mpsc::channel(1);
        self.ask_leader(call, &stages).await
    }
}

/// What a running call tells its caller.
enum Update {
    Stage(Stage),
    Done(Box<Done>),
}

/// Converts an update of a call to a response for the node that has forwarded the call.
fn forwarded(update: Result<Update>) -> OperateResponse {
    let without_kind = |event| OperateResponse { event: Some(event), ..Default::default() };
    match update {
        Ok(Update::Stage(Stage { kind, text })) => {
            OperateResponse { event: Some(Event::Stage(text)), stage_kind: kind.into() }
        }
        Ok(Update::Done(done)) => without_kind(Event::Done(*done)),
        Err(error) => without_kind(Event::Failure((&error).into())),
    }
}

/// Converts an update of a push or a check to a response for the operator.
fn pushed(update: Result<Update>) -> Result<admin::ModulePushResponse> {
    use admin::module_push_response::Event as Pushed;
    Ok(match update? {
        Update::Stage(Stage { kind, text }) => {
            admin::ModulePushResponse { event: Some(Pushed::Stage(text)), stage_kind: kind.into() }
        }
        Update::Done(done) => {
            let event = done.activation.map(|row| Pushed::Done(in_words(row)));
            admin::ModulePushResponse { event, ..Default::default() }
        }
    })
}

/// Converts an update of a check, whose result follows its notes, objections and details.
fn checked(update: Result<Update>) -> Vec<Result<admin::ModulePushResponse>> {
    use admin::module_push_response::Event::{Detail, Note, Objection};
    let done =
        if let Ok(Update::Done(done)) = &update { Done::clone(done) } else { Done::default() };
    let first = done.names.into_iter().map(Note).chain(done.objections.into_iter().map(Objection));
    let first = first
        .chain(done.details.into_iter().map(Detail))
        .map(|event| Ok(admin::ModulePushResponse { event: Some(event), ..Default::default() }));
    first.chain([pushed(update)]).collect()
}

/// Replaces the reason of a refused activation by a text that also covers traps and statuses.
fn in_words(mut row: command::Activation) -> command::Activation {
    if let Some(Outcome::Refused(refused)) = &mut row.outcome {
        refused.reason = why_refused(refused);
    }
    row
}

impl Admin {
    /// The id of the member that a change is about; 0 if there is none of its name, or several.
    /// Another node may have the name, or lead, at a second attempt.
    fn identify_member(&self, change: &admin::MemberChange) -> u64 {
        if change.name.is_empty() && change.kind() == admin::member_change::Kind::TransferLeader {
            return self.cluster.leader_member().map_or(0, |(id, _)| id.0);
        }
        let membership = self.cluster.membership();
        let mut named = membership.nodes().filter(|(_, member)| member.name == change.name);
        let only = named.next().filter(|_| named.next().is_none());
        only.map_or(0, |(id, _)| id.0)
    }

    /// The state right after entry `index`; or the index of this node's state, if it is past that
    /// already or does not get there soon.
    async fn state_after(&self, index: u64) -> Result<Arc<View>, u64> {
        let (send, answer) = oneshot::channel();
        let _request = self.applied.reader().snapshot_at(index, |view| drop(send.send(view)));
        let answer = tokio::time::timeout(STATE_AFTER_TIMEOUT, answer).await;
        answer.ok().and_then(Result::ok).unwrap_or_else(|| Err(self.applied.published()))
    }

    /// Has the leader carry out `call`, and retries when the leader changes. All calls are
    /// idempotent.
    async fn ask_leader(&self, call: Call, stages: &Stages) -> Result<Done> {
        use ServiceError::{CutOff, NoLeader, NotLeader, NotReady, OutcomeUnknown, ShuttingDown};
        let is_transient = |error: &ServiceError| {
            matches!(
                error,
                NoLeader | NotLeader { .. } | NotReady(_) | CutOff | OutcomeUnknown | ShuttingDown
            )
        };
        let is_push = matches!(call, Call::PushModule(_));
        let delay = if is_push { PUSH_RETRY_DELAY } else { RETRY_DELAY };
        let (deadline, mut last) = (Instant::now() + CALL_TIMEOUT, NoLeader);
        loop {
            if let Err(error) = self.lifecycle.serving() {
                return Err(less_certain(last, error));
            }
            if !is_push && last != OutcomeUnknown {
                self.quorum.expect_leader_soon()?;
            }

            let leader = self.cluster.leader();
            let attempt = match &leader {
                Leader::This => self.seat.carry_out(call.clone(), stages).await,
                Leader::Other(id, member) => {
                    self.forward_call(*id, &member.peer_addr, call.clone(), stages).await
                }
                Leader::Unknown => Err(NoLeader),
            };
            let error = match attempt {
                Err(error) if is_transient(&error) => error,
                // Other refusals are verdicts on the present state, which includes earlier
                // attempts.
                Err(error @ ServiceError::Overloaded(_)) => return Err(less_certain(last, error)),
                done => return done,
            };
            let _ = stages.try_send(Stage::other(&format!("waiting for the leader: {error}")));
            last = less_certain(last, error);
            let given_up = if is_push { stages.is_closed() } else { Instant::now() >= deadline };
            if given_up {
                return Err(last);
            }
            self.cluster.leader_change(&leader, delay).await;
        }
    }

    async fn forward_call(
        &self,
        id: NodeId,
        addr: &str,
        call: Call,
        stages: &Stages,
    ) -> Result<Done> {
        let (peers, sending) = (self.cluster.peers(), &self.sending);
        let forward = async {
            // One module at a time: the leader has all of it in memory before it can refuse it.
            let (turn, timeout) = match call {
                Call::PushModule(_) => (Some(sending.lock().await), SEND_TIMEOUT),
                _ => (None, ACCEPT_TIMEOUT),
            };
            let request = OperateRequest { call: Some(call) };
            let answer = peers.call(id, addr, timeout, request, PeerClient::operate).await;
            let mut answer = answer.map_err(|status| unanswered(&status))?;
            drop(turn);
            while let Ok(Some(OperateResponse { event: Some(event), stage_kind })) =
                answer.message().await
            {
                match event {
                    Event::Done(done) => return Ok(done),
                    Event::Failure(failure) => return Err(failure.into()),
                    Event::Stage(text) => drop(stages.try_send(Stage::received(stage_kind, text))),
                }
            }
            Err(ServiceError::OutcomeUnknown)
        };
        tokio::select! {
            done = forward => done,
            () = self.cluster.gone(self.cluster.term()) => Err(ServiceError::OutcomeUnknown),
            // The leader stops waiting when its stream is dropped.
            () = stages.closed() => Err(ServiceError::OutcomeUnknown),
        }
    }

    /// Carries out a call that another node forwarded, if this node leads.
    pub(crate) fn answer_operate(
        self: &Arc<Self>,
        request: OperateRequest,
    ) -> BoxStream<'static, OperateResponse> {
        let this = self.clone();
        let events = run_call(|stages| async move {
            let call = request.call.ok_or_else(|| {
                ServiceError::NotReady("this version of balsa does not know this call".into())
            })?;
            let is_push = matches!(call, Call::PushModule(_));
            let _permit = is_push.then(|| this.push_permit()).transpose()?;
            this.seat.carry_out(call, &stages).await
        });
        events.map(forwarded).boxed()
    }
}

/// Runs a call in a task; the stream has its stages, and at last its result.
fn run_call<F>(call: impl FnOnce(Stages) -> F) -> impl stream::Stream<Item = Result<Update>>
where
    F: Future<Output = Result<Done>> + Send + 'static,
{
    let (stages, queued) = mpsc::channel(STAGES_QUEUED);
    let call = tokio::spawn(call(stages));
    let done = async {
        let done = call.await.unwrap_or(Err(ServiceError::OutcomeUnknown))?;
        Ok(Update::Done(Box::new(done)))
    };
    ReceiverStream::new(queued).map(|stage| Ok(Update::Stage(stage))).chain(stream::once(done))
}
