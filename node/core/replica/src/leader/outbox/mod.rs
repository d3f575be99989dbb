//! Operators' calls about effects. The leader answers them, because only it knows the attempts.

mod page;

pub use self::page::queues;
pub(crate) use self::page::target_status;

use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_engine::command::{KEPT_KEYS_VERSION, Outcome};
use balsa_engine::policy::OPERATOR;
use balsa_engine::state_machine::View;
use balsa_protocol::admin::effects_change::Kind as Asked;
use balsa_protocol::admin::{
    EffectStatus, EffectsChange, EffectsChangeResponse, EffectsRequest, EffectsResponse,
};
use balsa_protocol::command::{self as pb, EffectState, command::Kind};
use prost::Message;
use tokio::sync::Semaphore;

use super::effects::Effects;
use crate::base::{Applied, Base, Quorum, acquire};
use crate::service::{Result, ServiceError};
use crate::write::{Writes, decode};

/// For one entry.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Pages that are read at once, each on a thread.
const READS_MAX: usize = 4;

/// Lists and changes effects.
pub(super) struct Outbox {
    applied: Arc<Applied>,
    quorum: Arc<Quorum>,
    writes: Arc<Writes>,
    reads: Arc<Semaphore>,
}

impl Outbox {
    pub(super) fn new(base: &Base, writes: &Arc<Writes>) -> Self {
        Self {
            applied: base.applied.clone(),
            quorum: base.quorum.clone(),
            writes: writes.clone(),
            reads: Arc::new(Semaphore::new(READS_MAX)),
        }
    }

    pub(super) async fn list(
        &self,
        request: EffectsRequest,
        sender: &Effects,
    ) -> Result<EffectsResponse> {
        self.quorum.read_index().await?;
        let permit = acquire(&self.reads, "too many lists of effects are being read")?;
        let view = self.applied.view();
        let read = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            page::read(&view, &request).map(|page| (page, view))
        });
        let (mut page, view) =
            read.await.map_err(|panic| ServiceError::NotReady(panic.to_string()))??;
        let waiting = page.effects.iter_mut().filter(|it| it.queue() == EffectState::Waiting);
        waiting.for_each(|effect| explain(effect, &view, sender));
        Ok(page)
    }

    pub(super) async fn change(
        &self,
        change: EffectsChange,
        sender: &Effects,
    ) -> Result<EffectsChangeResponse> {
        self.quorum.read_index().await?;
        let asked = change.kind();
        let is_confirmed = asked == Asked::Retry && self.is_overruled(&change, sender)?;
        let EffectsChange { target, queue, first, last, module, changed_by, .. } = change;
        let kind = match (asked, EffectState::try_from(queue)) {
            (Asked::Unspecified, _) | (_, Err(_)) => {
                return Err(refuse("the change has no known `kind` or `queue`"));
            }
            (Asked::Pause | Asked::Resume, _) if !(target.is_empty() && module.is_empty()) => {
                return Err(refuse("a pause is for all targets and modules"));
            }
            (Asked::Pause | Asked::Resume, _) => Kind::PauseEffects(pb::PauseEffects {
                paused: asked == Asked::Pause,
                proposed_by: changed_by,
            }),
            (Asked::Retry, Ok(EffectState::Waiting)) if !is_confirmed => {
                let number = (first == last).then_some(first);
                let count = self.waiting(&target, number)?;
                sender.hurry(&target, number);
                return Ok(EffectsChangeResponse { count, next: None });
            }
            (Asked::Retry | Asked::Drop, Ok(state)) => {
                let view = self.applied.view();
                page::expect_module(&view, &module)?;
                if view.outbox(&target).queue(state).count == 0 || first > last {
                    return Ok(EffectsChangeResponse::default());
                }
                Kind::ChangeEffects(pb::ChangeEffects {
                    target,
                    state: queue,
                    first,
                    last,
                    module,
                    drop: asked == Asked::Drop,
                    // Without a name, the entry would be the leader's own.
                    proposed_by: if changed_by.is_empty() { OPERATOR.into() } else { changed_by },
                    bounded: false,
                    is_confirmed,
                })
            }
        };
        self.log(kind).await
    }

    /// Whether a retry is of one effect that the leader would not send by itself. Such a retry needs
    /// the operator's confirmation.
    fn is_overruled(&self, retry: &EffectsChange, sender: &Effects) -> Result<bool> {
        let view = self.applied.view();
        let row = view.effect(&retry.target, retry.queue(), retry.first)?;
        let Some(row) = row.filter(|_| retry.first == retry.last) else { return Ok(false) };
        let Some(why) = sender.why_not_retried(&view, &row) else { return Ok(false) };

        let remedy = match (retry.confirmed, view.progress().apply_version() >= KEPT_KEYS_VERSION) {
            (true, true) => return Ok(true),
            (_, false) => "once the upgrade is finished, you can send it anyway",
            (false, true) => {
                "if the target has not acted on it, run `balsa effects retry KEY --yes`"
            }
        };
        Err(refuse(format!("effect {} was not retried: {why}; {remedy}", row.key)))
    }

    /// How many effects wait: of all, or of the one with this number.
    fn waiting(&self, target: &str, number: Option<u64>) -> Result<u64> {
        let view = self.applied.view();
        Ok(match (view.outbox(target).queue(EffectState::Waiting).count, number) {
            (1.., Some(at)) => view.effect(target, EffectState::Waiting, at)?.is_some().into(),
            (count, _) => count,
        })
    }

    async fn log(&self, kind: Kind) -> Result<EffectsChangeResponse> {
        let reply = self.writes.propose(None, kind, Instant::now() + TIMEOUT).await?;
        let step = match decode(reply.outcome)? {
            Outcome::Ok(step) => pb::EffectsStep::decode(step).ok(),
            Outcome::Refused(refusal) => return Err(refuse(refusal.to_string())),
            _ => None,
        };
        let pb::EffectsStep { count, next } = step.ok_or(ServiceError::OutcomeUnknown)?;
        Ok(EffectsChangeResponse { count, next })
    }
}

/// Adds why an effect still waits.
fn explain(effect: &mut EffectStatus, view: &View, sender: &Effects) {
    let (target, tried) =
        (sender.target(&effect.target), sender.attempts(&effect.target, effect.number));
    effect.attempts = tried.as_ref().map_or(0, |it| it.failed);
    effect.excerpt = tried.as_ref().map(|it| it.excerpt.clone()).unwrap_or_default();
    if !effect.reason.is_empty() {
        return;
    }
    effect.reason = if view.are_effects_paused() {
        "sending is paused".into()
    } else if !view.may_send(&effect.module, &effect.target) {
        "balsa.toml no longer has this target for this module".into()
    } else if view.outbox(&effect.target).is_clogged() {
        "held and failed effects fill the outbox".into()
    } else {
        let own = tried.filter(|it| it.failed > 0).map(|it| it.last_error);
        let others = target.last_error.map(|why| format!("the target fails: {why}"));
        page::cut(&target.problem.or(own).or(others).unwrap_or_default())
    };
}

fn refuse(why: impl Into<String>) -> ServiceError {
    ServiceError::Effect(why.into())
}
