//! The leader sends the effects that wait in the outboxes, and logs their answers.
//!
//! This runs on the thread `effects`, so TLS, slow targets and reads of the disk delay neither Raft
//! nor commands. The thread starts with the first effect of a term. Each target has a [`Lane`],
//! which shares no limit with the others.
//!
//! Attempts are not logged. A new leader sends all that still waits, with the same keys, and the
//! state machine takes only the first answer. It does not repeat an effect that [may have
//! arrived](arrivals) if the target could act twice.

mod answers;
mod arrivals;
mod backlog;
mod entries;
mod lane;
mod pace;
mod schedule;
#[cfg(test)]
mod tests;
mod untried;
mod warnings;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use balsa_engine::clock::CLOCK_OFFSET_MAX_MS;
use balsa_engine::sending::{KEY_LIFETIME_MS, NotAgain, why_not_again};
use balsa_engine::state_machine::{Outbox, View};
use balsa_protocol::command as pb;
use balsa_protocol::command::EffectState;
use futures::future::{join_all, select};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::time::{sleep, sleep_until, timeout};

use self::lane::{Lane, Remote};
use crate::base::Base;
use crate::health::{Clock, Health, Rules};
use crate::leader::Term;
use crate::target::Endpoint;
use crate::write::Writes;

/// How often the term, the policy, the files and a pause are looked at. New rows are announced.
const INTERVAL: Duration = Duration::from_millis(250);
/// How much longer than an attempt a planned hand-over waits, for the answer to be logged.
const LOG_TIMEOUT: Duration = Duration::from_secs(5);
/// The most that it waits. The rest of a stop needs up to 25 s of a pod's 60 s.
const SETTLE_TIMEOUT_MAX: Duration = Duration::from_secs(35);
/// If this node still leads so long after that, the hand-over has failed, and it sends again.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(5);

/// What this leader knows about a target.
#[derive(Debug, Default)]
pub(crate) struct TargetState {
    pub(crate) in_flight: u32,
    /// Why the last attempt has failed, if it has.
    pub(crate) last_error: Option<String>,
    /// Why this node cannot send to it.
    pub(crate) problem: Option<String>,
}

/// What this leader knows about a waiting effect.
#[derive(Debug, Default)]
pub(crate) struct Attempts {
    pub(crate) failed: u32,
    pub(crate) last_error: String,
    /// How the target has explained it.
    pub(crate) excerpt: String,
}

/// Sends effects during one term.
pub(crate) struct Effects {
    base: Base,
    clock: Arc<Clock>,
    rules: Arc<Rules>,
    writes: Arc<Writes>,
    term: Arc<Term>,
    lanes: Mutex<BTreeMap<String, Arc<Remote>>>,
    /// No entry from this index on is of an earlier term.
    own_from: u64,
    /// Until when the last planned hand-over waits for answers.
    settles_until: Mutex<Option<Instant>>,
}

impl Effects {
    pub(super) fn new(
        base: &Base,
        health: &Health,
        writes: &Arc<Writes>,
        term: &Arc<Term>,
    ) -> Arc<Self> {
        Arc::new(Self {
            base: base.clone(),
            clock: health.clock.clone(),
            rules: health.rules.clone(),
            writes: writes.clone(),
            term: term.clone(),
            lanes: Mutex::default(),
            own_from: base.volume.log().range().end.max(base.applied.published() + 1),
            settles_until: Mutex::default(),
        })
    }

    pub(crate) fn target(&self, name: &str) -> TargetState {
        let problem = self.endpoint(&self.base.applied.view(), name).err();
        let mut state = TargetState { problem, ..Default::default() };
        if let Some(lane) = self.lanes.lock().get(name) {
            let schedule = lane.schedule.lock();
            (state.in_flight, state.last_error) = (schedule.in_flight(), schedule.last_error());
        }
        state
    }

    /// `None` if it has not failed in this term, or too many others have.
    pub(crate) fn attempts(&self, target: &str, number: u64) -> Option<Attempts> {
        self.lanes.lock().get(target)?.schedule.lock().attempts(number)
    }

    /// Ends the back-off of one effect, or of all.
    pub(crate) fn hurry(&self, target: &str, number: Option<u64>) {
        if let Some(lane) = self.lanes.lock().get(target) {
            lane.hurry(number);
        }
    }

    /// Prepares a hand-over: begins no more attempts, and waits for the answers of those
    /// under way, which the next leader would repeat. A repeated call does not prolong the wait.
    pub(crate) async fn settle(&self) {
        let now = Instant::now();
        let deadline = self.settling(now).unwrap_or(now + self.settle_timeout());
        *self.settles_until.lock() = Some(deadline);
        let mut pause = Pause { effects: self, goes_on_until: None };
        let lanes: Vec<_> = self.lanes.lock().values().map(|lane| lane.when_idle()).collect();
        if self.lanes.lock().values().any(|lane| lane.schedule.lock().in_flight() > 0) {
            tracing::info!("waiting for the effects under way");
        }
        // Without a majority, as when all nodes stop, no answer can be logged.
        let while_it_leads = async {
            while self.leads() {
                sleep(LOG_TIMEOUT).await;
            }
        };
        tokio::select! {
            biased;
            _ = join_all(lanes) => {}
            () = while_it_leads => {}
            () = sleep_until(deadline.into()) => {
                tracing::warn!("handing over while effects are under way");
            }
        }
        pause.goes_on_until = Some(deadline.min(Instant::now() + LOG_TIMEOUT));
        drop(pause);
    }

    fn settle_timeout(&self) -> Duration {
        let view = self.base.applied.view();
        let timeout_ms = |name: &String| Some(view.target(name)?.timeout_ms);
        let longest_ms = self.lanes.lock().keys().filter_map(timeout_ms).max().unwrap_or(0);
        (Duration::from_millis(longest_ms) + LOG_TIMEOUT).min(SETTLE_TIMEOUT_MAX)
    }

    /// `settles_until`, while that hand-over is under way.
    fn settling(&self, now: Instant) -> Option<Instant> {
        self.settles_until.lock().filter(|until| now < *until + HAND_OVER_TIMEOUT)
    }

    /// Whether an attempt may begin. Without the time, an outage would not count in an effect's age.
    fn may_begin(&self, now: Instant) -> bool {
        let is_leaving = self.base.lifecycle.is_stopping() || self.settling(now).is_some();
        self.leads() && !is_leaving && self.writes.knows_the_time()
    }

    /// The earliest that the majority's clock can have shown at a log time. That is not known
    /// while log time is ahead of the clocks, by more than a small part of a key's lifetime.
    fn clock_ms(&self, log_ms: u64, key_lifetime_ms: u64) -> u64 {
        let ahead_ms = self.clock.now_ms().saturating_sub(self.clock.clients_ms());
        let is_known = ahead_ms <= CLOCK_OFFSET_MAX_MS.max(key_lifetime_ms / 100);
        if is_known { log_ms.saturating_sub(ahead_ms) } else { 0 }
    }

    /// Why the target could act twice if an operator retried `row` now.
    pub(crate) fn why_not_retried(&self, view: &View, row: &pb::Effect) -> Option<NotAgain> {
        let (target, arrival_ms) =
            view.target(&row.target).zip(view.arrival_before_retry_ms(row))?;
        let set_ms =
            self.endpoint(view, &row.target).ok().and_then(|it| it.options.key_lifetime_ms);
        let lifetime_ms = set_ms.unwrap_or(KEY_LIFETIME_MS);
        let age_ms = self.clock.clients_ms().abs_diff(self.clock_ms(arrival_ms, lifetime_ms));
        why_not_again(view, target, lifetime_ms, row, age_ms)
    }

    fn endpoint(&self, view: &View, target: &str) -> Result<Arc<Endpoint>, String> {
        let would_repeat = view.target(target).is_some_and(|it| !it.at_most_once);
        if would_repeat && self.rules.wants_at_most_once(target) {
            return Err("`at_most_once` of the leader's balsa.toml is not in force yet".into());
        }
        let own = self.base.files.get().targets.get(target).cloned();
        own.unwrap_or_else(|| Err("the leader's balsa.toml has no such [[target]]".into()))
    }

    /// Whether an answer could be logged now.
    fn leads(&self) -> bool {
        let Base { lifecycle, cluster, .. } = &self.base;
        self.term.holds() && lifecycle.accepting().is_ok() && cluster.hears_majority()
    }

    fn has_ended(&self) -> bool {
        self.term.has_ended() || self.base.lifecycle.is_draining()
    }

    /// Waits for the first effect, and then has the thread run until the term ends.
    pub(super) async fn send_effects(self: Arc<Self>) {
        let mut changes = self.base.applied.effects();
        while !self.has_ended() {
            if !self.base.applied.view().outboxes().iter().any(has_work) {
                if let Ok(Err(_)) = timeout(4 * INTERVAL, changes.changed()).await {
                    return;
                }
            } else if self
                .base
                .quorum
                .read_index()
                .await
                .and_then(|_| self.rules.expect_rules())
                .is_err()
            {
                // The last leader may have logged answers or a pause that are not applied here.
                // And targets from before the start may allow more than the files do.
                sleep(INTERVAL).await;
            } else {
                let Err(error) = self.run_thread().await else { return };
                tracing::warn!(%error, "cannot start to send effects; trying again");
                sleep(20 * INTERVAL).await;
            }
        }
    }

    /// The thread also ends if this future is dropped.
    async fn run_thread(self: &Arc<Self>) -> io::Result<()> {
        let (effects, node) = (Arc::clone(self), Handle::current());
        let (mut end, ended) = oneshot::channel();
        thread::Builder::new().name("effects".into()).spawn(move || {
            let _guard = effects.base.fatal.guard("effects");
            let runtime = Builder::new_current_thread().thread_name("dns").enable_all().build();
            let result = runtime.map(|runtime| {
                runtime.block_on(select(pin!(effects.start_lanes(&node)), pin!(end.closed())));
                // A DNS lookup may hang.
                runtime.shutdown_background();
            });
            let _ = end.send(result);
        })?;
        ended.await.unwrap_or(Ok(()))
    }

    async fn start_lanes(self: &Arc<Self>, node: &Handle) {
        let mut changes = self.base.applied.effects();
        while !self.has_ended() {
            for outbox in self.base.applied.view().outboxes().into_iter().filter(has_work) {
                let start = || Lane::start(self, outbox.target(), node);
                self.lanes.lock().entry(outbox.target().into()).or_insert_with(start);
            }
            if let Ok(Err(_)) = timeout(INTERVAL, changes.changed()).await {
                return;
            }
        }
    }
}

/// Lets attempts begin again if a hand-over is given up while it waits.
struct Pause<'a> {
    effects: &'a Effects,
    goes_on_until: Option<Instant>,
}

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        *self.effects.settles_until.lock() = self.goes_on_until;
    }
}

fn has_work(outbox: &Outbox) -> bool {
    outbox.queue(EffectState::Waiting).count + outbox.queue(EffectState::Held).count > 0
}
