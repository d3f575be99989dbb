//! Logs the entries of one target: intents, new answers, and retries of held ones.

use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_engine::command::{Outcome, Reply};
use balsa_engine::marks::Mark;
use balsa_engine::state_machine::{EffectEvent, Fate, effect_problem};
use balsa_protocol::command::command::Kind;
use balsa_protocol::command::{self as pb, EffectState};
use parking_lot::Mutex;
use prost::Message;
use tokio::runtime::Handle;
use tokio::time::sleep;

use super::pace::back_off;
use super::warnings::Warning;
use super::{Effects, INTERVAL};
use crate::write::decode;

/// How long an entry may take before it is proposed again.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The longest pause after an entry that has ended early.
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// Delay while a checkpoint is slower than new changes.
const DISK_DELAY: Duration = Duration::from_millis(10);
/// Delay while a full disk has no room for the first answer.
const FULL_DELAY: Duration = Duration::from_secs(1);
/// The longest back-off of a few held answers.
const HELD_DELAY_MAX: Duration = Duration::from_secs(5);
/// What many of them add to that at most.
const HELD_PAUSE_MAX: Duration = Duration::from_secs(60);

pub(super) struct Entries {
    effects: Arc<Effects>,
    target: String,
    /// The runtime of Raft. Entries are stamped and proposed there, so they keep their order.
    node: Handle,
    not_taken: Mutex<Warning>,
}

impl Entries {
    pub(super) fn new(effects: &Arc<Effects>, target: &str, node: &Handle) -> Arc<Self> {
        let (effects, target, node) = (effects.clone(), target.into(), node.clone());
        Arc::new(Self { effects, target, node, not_taken: Mutex::default() })
    }

    /// Returns how many of the first answers are surely applied, and visible in the state.
    pub(super) async fn log_answers(&self, answers: Vec<pb::Answer>) -> usize {
        let all = answers.len();
        let step = self.log(Kind::Answers(pb::Answers { answers, bounded: false })).await;
        step.map_or(0, |step| step.next.map_or(all, |next| next as usize))
    }

    /// Logs an intent until it is surely applied. Returns whether the row has taken it.
    pub(super) async fn log_intent(&self, number: u64, id: u64, is_unused: bool) -> bool {
        let intent = pb::Intent { target: self.target.clone(), number, id, is_unused };
        loop {
            if let Some(step) = self.log(Kind::Intent(intent.clone())).await {
                return step.count == 1;
            }
        }
    }

    /// Has the handlers of held answers run again, with back-off.
    pub(super) async fn retry_held(&self) {
        let outbox = || self.effects.base.applied.view().outbox(&self.target);
        let mut rounds = 0;
        loop {
            sleep(back_off(rounds, HELD_DELAY_MAX).max(INTERVAL)).await;
            if !outbox().has_held_answers() {
                rounds = 0;
                continue;
            }
            let (mut change, begun) = (outbox().retry(EffectState::Held), Instant::now());
            while let Some(pb::EffectsStep { next: Some(next), .. }) =
                self.log(Kind::ChangeEffects(change.clone())).await
            {
                change.first = next;
            }
            rounds = rounds.saturating_add(1);
            // However many stay held, they take little of the apply thread's time.
            sleep(begun.elapsed().saturating_mul(rounds.min(20)).min(HELD_PAUSE_MAX)).await;
        }
    }

    /// `None`, after a delay, if the entry may not have been applied.
    async fn log(&self, kind: Kind) -> Option<pb::EffectsStep> {
        while self.effects.base.volume.is_behind() {
            sleep(DISK_DELAY).await;
        }
        let begun = Instant::now();
        let step = self.propose(kind, begun + TIMEOUT).await.and_then(|reply| {
            reply.effects.into_iter().for_each(|event| self.report(event));
            let Ok(Outcome::Ok(step)) = decode(reply.outcome) else { return None };
            pb::EffectsStep::decode(step).ok()
        });
        match step {
            None => sleep(INTERVAL).await,
            Some(pb::EffectsStep { next: Some(0), .. }) => sleep(FULL_DELAY).await,
            // Clients' commands get half of the time, even if handlers use all their fuel.
            Some(step) if step.next.is_some() => sleep(begun.elapsed().min(PAUSE_MAX)).await,
            Some(_) => {}
        }
        step
    }

    async fn propose(&self, kind: Kind, deadline: Instant) -> Option<Reply> {
        let effects = self.effects.leads().then(|| Arc::clone(&self.effects))?;
        let proposed = self.node.spawn(async move {
            let reply = effects.writes.propose(None, kind, deadline).await?;
            effects.base.applied.wait_published(reply.index, deadline).await.map(|()| reply)
        });
        let reply = proposed.await.ok()?;
        reply.inspect_err(|error| tracing::debug!(%error, "answers were not logged")).ok()
    }

    fn report(&self, EffectEvent { effect, fate, detail, .. }: EffectEvent) {
        let pb::Effect { target: to, module, key, .. } = &effect;
        let what = match fate {
            Fate::Held if effect.is_in_doubt => "an effect is held after a restore",
            Fate::Held => {
                Mark::AnswerHeld.note();
                "an answer is held"
            }
            Fate::Failed => "an effect has failed",
            _ => return,
        };
        if let Some(count) = self.not_taken.lock().count() {
            let why = detail.unwrap_or_else(|| effect_problem(&effect));
            tracing::warn!(to, module, key, count, why, "{what}");
        }
    }
}
