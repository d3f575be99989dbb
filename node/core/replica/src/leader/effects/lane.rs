//! Carries out the [`Schedule`] of one target: reads rows, sends them, and gives them up.

use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_engine::fail_point::FailPoint;
use balsa_engine::sending::{
    KEY_LIFETIME_MS, NotAgain, WITHDRAWN, doubt, given_up, is_conclusive, may_reject_a_repeat,
    why_not_again,
};
use balsa_engine::state_machine::{Outbox, View};
use balsa_engine::wasm::HostFault;
use balsa_protocol::command::EffectState::Waiting;
use balsa_protocol::{FIRST_SENT_HEADER, command as pb};
use balsa_telemetry::effects::Request;
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use tokio::task::yield_now;
use tokio::time::sleep_until;

use super::answers::Answers;
use super::arrivals::Arrivals;
use super::backlog::{BATCH_MAX, Backlog};
use super::entries::Entries;
use super::schedule::{Overdue, Schedule};
use super::warnings::Warning;
use super::{Effects, INTERVAL};
use crate::base::{Base, start};
use crate::target::{Client, Failure, Sent};

/// Rows that a lane reads to send them, before other lanes get their turn.
const ROWS_MAX: usize = 64;
/// Of the bodies in flight. One that exceeds its share counts as several requests.
const BODIES_BYTES_MAX: usize = 16 * 1024 * 1024;

/// There is at most one for each request in flight, batch under way, or effect that an operator
/// names.
enum Event {
    /// With the earliest time at which this attempt or an earlier one may have arrived.
    Sent(Box<pb::Effect>, u64, Sent),
    /// The row with this number has not taken an intent.
    NotBegun(u64),
    /// A batch, and how many of its answers are applied.
    Logged(Vec<pb::Answer>, usize),
    Hurry(Option<u64>),
    WhenIdle(oneshot::Sender<()>),
}

/// A lane, as other threads see it.
pub(super) struct Remote {
    /// Only the lane changes it. It is not locked while the disk is read.
    pub(super) schedule: Mutex<Schedule>,
    events: UnboundedSender<Event>,
}

impl Remote {
    pub(super) fn hurry(&self, number: Option<u64>) {
        let _ = self.events.send(Event::Hurry(number));
    }

    /// Closes when no request is in flight and all answers are applied, or when the lane ends.
    pub(super) fn when_idle(&self) -> oneshot::Receiver<()> {
        let (sender, idle) = oneshot::channel();
        let _ = self.events.send(Event::WhenIdle(sender));
        idle
    }
}

pub(super) struct Lane {
    name: String,
    effects: Arc<Effects>,
    entries: Arc<Entries>,
    remote: Arc<Remote>,
    /// `None` while the policy or this node's files lack the target.
    client: Option<Arc<Client>>,
    answers: Answers,
    arrivals: Arrivals,
    when_idle: Vec<oneshot::Sender<()>>,
    /// Effects become overdue in the order of their numbers. Those up to this one are dealt with.
    overdue_until: u64,
    backlog: Backlog,
    cannot_send: Warning,
    fails: Warning,
    gives_up: Warning,
    /// The log's last word is that the target fails.
    has_warned: bool,
}

impl Lane {
    /// Starts tasks that end with the runtime.
    pub(super) fn start(effects: &Arc<Effects>, target: &str, node: &Handle) -> Arc<Remote> {
        let entries = Entries::new(effects, target, node);
        let (events, received) = unbounded_channel();
        let remote = Arc::new(Remote { schedule: Mutex::default(), events });
        start!(effects.base.fatal, spawn, entries => retry_held);
        let lane = Self {
            name: target.into(),
            effects: Arc::clone(effects),
            entries,
            remote: Arc::clone(&remote),
            client: None,
            answers: Answers::new(),
            arrivals: Arrivals::new(effects.own_from),
            when_idle: Vec::new(),
            overdue_until: 0,
            backlog: Backlog::new(Instant::now()),
            cannot_send: Warning::default(),
            fails: Warning::default(),
            gives_up: Warning::default(),
            has_warned: false,
        };
        effects.base.fatal.spawn("send_to_target", lane.run(received));
        remote
    }

    fn schedule(&self) -> MutexGuard<'_, Schedule> {
        self.remote.schedule.lock()
    }

    async fn run(mut self, mut events: UnboundedReceiver<Event>) {
        let mut changes = self.effects.base.applied.effects();
        loop {
            while let Ok(event) = events.try_recv() {
                self.handle(event);
            }
            changes.mark_unchanged();
            let now = Instant::now();
            let wake_at = match self.work(now) {
                Ok(at) => at.unwrap_or(now + INTERVAL).min(now + INTERVAL),
                Err(fault) => return self.effects.base.fatal.raise(fault),
            };
            self.log_answers();
            let is_busy = !self.answers.is_empty() || self.schedule().in_flight() > 0;
            self.when_idle.retain(|waiter| is_busy && !waiter.is_closed());
            yield_now().await;
            if wake_at > now {
                tokio::select! {
                    biased;
                    Some(event) = events.recv() => self.handle(event),
                    Ok(()) = changes.changed() => {}
                    () = sleep_until(wake_at.into()) => {}
                }
            }
        }
    }

    /// Returns when there is more to do.
    fn work(&mut self, now: Instant) -> Result<Option<Instant>, HostFault> {
        let view = self.effects.base.applied.view();
        let outbox = view.outbox(&self.name);
        let waiting = outbox.queue(Waiting);
        if self.follow_settings(&view, waiting.count) {
            self.hurry_all(now);
        }
        let is_open = waiting.count > 0 && !outbox.is_paused() && !outbox.is_clogged();
        let Some(client) = self.client.clone().filter(|_| is_open && self.effects.may_begin(now))
        else {
            return Ok(None);
        };
        self.schedule().rate.per_minute = client.endpoint.options.max_per_minute;
        self.schedule().observe(waiting.first..outbox.last_number() + 1);
        if !self.answers.has_room() {
            return Ok(None);
        }
        let send_at = self.send_next(&view, &outbox, &client, now)?;
        if self.backlog.next().is_some_and(|at| at <= now) {
            let delay = self.give_up_overdue(&view, &outbox, &client.target, now)?;
            self.backlog.wait_until(now + delay);
        }
        Ok(send_at.into_iter().chain(self.backlog.next()).min())
    }

    /// Makes the client fit the policy and the files. Returns whether it is a new one.
    fn follow_settings(&mut self, view: &View, waiting: u64) -> bool {
        let target = view.target(&self.name).ok_or_else(|| "its [[target]] was removed".to_owned());
        match target.and_then(|target| Ok((target, self.effects.endpoint(view, &self.name)?))) {
            Ok((target, endpoint)) => {
                self.client.take_if(|old| old.target != *target || old.endpoint != endpoint);
                let is_new = self.client.is_none();
                let new = || Client::new(target.clone(), endpoint).into();
                let max = self.client.get_or_insert_with(new).in_flight_max;
                if is_new && max < target.max_in_flight {
                    tracing::warn!(to = self.name, max, "`ulimit -Hn` lowers max_in_flight");
                }
                is_new
            }
            Err(why) => {
                if waiting > 0 && self.cannot_send.count().is_some() {
                    tracing::warn!(to = self.name, waiting, why, "cannot send effects");
                }
                self.client = None;
                false
            }
        }
    }

    fn hurry_all(&mut self, now: Instant) {
        self.schedule().hurry_all(now);
        self.overdue_until = 0;
    }

    /// Begins attempts, and returns when there may be more.
    fn send_next(
        &mut self,
        view: &View,
        outbox: &Outbox,
        client: &Arc<Client>,
        now: Instant,
    ) -> Result<Option<Instant>, HostFault> {
        for _ in 0..ROWS_MAX {
            let next = self.schedule().next(client.in_flight_allowed(), now);
            let Some((source, number)) = next else { return Ok(self.schedule().wake_at(now)) };
            match view.effect(&self.name, Waiting, number)? {
                Some(effect) if effect.is_withdrawn => self.give_up(&effect, WITHDRAWN.into()),
                Some(effect) if view.may_send(&effect.module, &self.name) => {
                    let (first_ms, now_ms) =
                        (self.first_ms(&effect), self.effects.clock.clients_ms());
                    let age_ms = first_ms.map(|first_ms| now_ms.abs_diff(first_ms));
                    let lifetime_ms = self.key_lifetime_ms();
                    let risk =
                        |age_ms| why_not_again(view, &client.target, lifetime_ms, &effect, age_ms);
                    if let Some(why) = age_ms.and_then(risk) {
                        self.withhold(&effect, why);
                        continue;
                    }
                    let share = BODIES_BYTES_MAX / client.in_flight_max as usize;
                    let weight = effect.body.len().div_ceil(share).max(1) as u32;
                    self.schedule().begin(source, number, weight, now);
                    self.send(Arc::clone(client), effect.into(), first_ms.unwrap_or(now_ms));
                }
                Some(_) => self.schedule().skip(number..number + 1),
                None => {
                    let next = view.effects(&self.name, Waiting, number, 1)?.pop();
                    let end = next.map_or(outbox.last_number() + 1, |effect| effect.number);
                    self.schedule().skip(number..end);
                }
            }
        }
        Ok(Some(now))
    }

    /// Ends the attempts of an effect on which the target could act twice.
    fn withhold(&mut self, effect: &pb::Effect, why: NotAgain) {
        if let Some(answer) = doubt(effect, why) {
            self.schedule().finish(effect.number);
            return self.answers.push(answer);
        }

        let tried = self.schedule().attempts(effect.number).filter(|it| it.failed > 0);
        let cause = tried.map(|it| format!(": {}", it.last_error));
        self.give_up(effect, why.to_string() + &cause.unwrap_or_default());
    }

    fn key_lifetime_ms(&self) -> u64 {
        let set_ms = self.client.as_ref().and_then(|it| it.endpoint.options.key_lifetime_ms);
        set_ms.unwrap_or(KEY_LIFETIME_MS)
    }

    /// Whether a response tells all that the target has done with an effect's key.
    fn is_conclusive(&self, status: u32) -> bool {
        let view = self.effects.base.applied.view();
        is_conclusive(status) && !may_reject_a_repeat(&view, self.key_lifetime_ms(), status)
    }

    /// See [`Arrivals::first_ms`].
    fn first_ms(&self, effect: &pb::Effect) -> Option<u64> {
        let departure = self.effects.base.applied.view().departure(effect);
        let clock_ms = |log_ms| self.effects.clock_ms(log_ms, self.key_lifetime_ms());
        self.arrivals.first_ms(effect.number, departure, clock_ms)
    }

    fn send(&self, client: Arc<Client>, mut effect: Box<pb::Effect>, first_ms: u64) {
        if FailPoint::KeyOfLeader.is_on() && self.effects.term.number > 1 {
            effect.key.replace_range(..8, &format!("{:08x}", self.effects.term.number));
        }
        // With this, another cluster refuses an attempt whose key it may have forgotten.
        effect
            .headers
            .push(pb::Header { name: FIRST_SENT_HEADER.into(), value: first_ms.to_string() });
        let (effects, entries) = (Arc::clone(&self.effects), Arc::clone(&self.entries));
        let events = self.remote.events.clone();
        self.effects.base.fatal.spawn("send_effect", async move {
            let intent = effect.intent.map(|_| rand::random_range(1..=u64::MAX));
            // In a box: the future of each ordinary effect would contain it.
            let log = |id, is_unused| Box::pin(entries.log_intent(effect.number, id, is_unused));
            if let Some(id) = intent
                && !log(id, false).await
            {
                return drop(events.send(Event::NotBegun(effect.number)));
            }
            let Base { meters, traces, .. } = &effects.base;
            let pb::Effect { key, module, target, method, path, body, traceparent, .. } = &*effect;
            let request = Request { key, module, target, method, path, body, traceparent };
            let attempt = meters.effects.attempt(traces, request);
            let sent = client.send(&effect, attempt.traceparent()).await;
            match &sent {
                Sent::Answered(response, _) => attempt.answered(response.status, &response.body),
                Sent::Unknown(why) | Sent::Failed(Failure { why, .. }) => attempt.failed(why),
            }
            if let (Some(id), Sent::Failed(Failure { is_unreachable: true, .. })) = (intent, &sent)
            {
                log(id, true).await;
            }
            let _ = events.send(Event::Sent(effect, first_ms, sent));
        });
    }

    /// Returns the time until the next effect may be overdue.
    fn give_up_overdue(
        &mut self,
        view: &View,
        outbox: &Outbox,
        target: &pb::Target,
        now: Instant,
    ) -> Result<Duration, HostFault> {
        let limit = Duration::from_millis(target.give_up_after_ms);
        let now_ms = self.effects.clock.now_ms();
        self.overdue_until = self.overdue_until.max(outbox.queue(Waiting).first.saturating_sub(1));
        for _ in 0..BATCH_MAX {
            let next = view.effects(&self.name, Waiting, self.overdue_until, 1)?.pop();
            let is_overdue = |it: &_| outbox.waited_ms(it, now_ms) >= target.give_up_after_ms;
            let Some(effect) = next.filter(is_overdue) else { return Ok(INTERVAL) };
            let overdue = self.schedule().overdue(effect.number, limit);
            match overdue {
                _ if !view.may_send(&effect.module, &self.name) => {}
                Overdue::GiveUp(why) => {
                    self.backlog.give_up(effect.number, now);
                    self.give_up(&effect, given_up(target, &why));
                }
                Overdue::Skip => {}
                Overdue::Wait => return Ok(INTERVAL),
            }
            self.overdue_until = effect.number;
        }
        Ok(Duration::ZERO)
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Sent(effect, _, Sent::Answered(response, delay)) => {
                self.spare_backlog(delay);
                if std::mem::take(&mut self.has_warned) {
                    tracing::info!(to = self.name, "a target answers again");
                }
                self.schedule().answer(effect.number);
                let mut answer = self.answer_to(&effect);
                answer.is_certain &= self.is_conclusive(response.status);
                self.answers.push(pb::Answer { response: Some(response), ..answer });
            }
            Event::Sent(effect, first_ms, Sent::Unknown(why)) => {
                self.arrivals.note(effect.number, first_ms);
                self.schedule().answer(effect.number);
                self.give_up(&effect, why);
            }
            Event::Sent(effect, first_ms, Sent::Failed(failure)) => {
                if !failure.is_unreachable {
                    self.arrivals.note(effect.number, first_ms);
                }
                self.spare_backlog(failure.is_rate_limited.then_some(failure.retry_after));
                self.fail(&effect, &failure);
            }
            Event::NotBegun(number) => self.schedule().put_back(number, Instant::now()),
            Event::WhenIdle(waiter) => self.when_idle.push(waiter),
            Event::Logged(batch, applied) => {
                let now = Instant::now();
                for answer in self.answers.settle(batch, applied) {
                    self.backlog.settle(answer.number, now);
                    self.arrivals.forget(answer.number);
                    self.schedule().forget(answer.number);
                }
            }
            Event::Hurry(Some(number)) => self.schedule().hurry(number, Instant::now()),
            Event::Hurry(None) => self.hurry_all(Instant::now()),
        }
    }

    /// A busy target with `at_most_once` is not probed, since each refusal would end an effect.
    fn spare_backlog(&self, delay: Option<Duration>) {
        if let Some(delay) = delay
            && self.client.as_ref().is_some_and(|client| client.target.at_most_once)
        {
            self.schedule().stop(delay, Instant::now());
        }
    }

    fn fail(&mut self, effect: &pb::Effect, failure: &Failure) {
        self.schedule().fail(effect.number, failure, Instant::now());
        if let Some(count) = self.fails.count() {
            tracing::warn!(to = self.name, count, why = failure.why, "a target fails");
            self.has_warned = true;
        }
        if effect.intent.is_some() && !failure.is_unreachable {
            return self.give_up(effect, format!("{}: {}", NotAgain::AtMostOnce, failure.why));
        }
        let Some(client) = self.client.clone() else { return };
        let outbox = self.effects.base.applied.view().outbox(&self.name);
        let waited_ms = outbox.waited_ms(effect, self.effects.clock.now_ms());
        if waited_ms >= client.target.give_up_after_ms && !outbox.is_paused() {
            self.give_up(effect, given_up(&client.target, &failure.why));
        }
    }

    fn give_up(&mut self, effect: &pb::Effect, why: String) {
        if !effect.is_withdrawn
            && let Some(count) = self.gives_up.count()
        {
            let pb::Effect { target: to, module, key, .. } = effect;
            tracing::warn!(to, module, key, count, why, "the outcome of an effect is unknown");
        }
        if !effect.is_withdrawn {
            self.effects.base.meters.effects.given_up(&self.name);
        }
        self.schedule().finish(effect.number);
        let excerpt = self.schedule().attempts(effect.number).unwrap_or_default().excerpt;
        self.answers.push(pb::Answer { reason: why, excerpt, ..self.answer_to(effect) });
    }

    fn answer_to(&self, effect: &pb::Effect) -> pb::Answer {
        let (target, key) = (effect.target.clone(), effect.key.clone());
        let is_certain = self.first_ms(effect).is_none();
        pb::Answer { target, number: effect.number, key, is_certain, ..pb::Answer::default() }
    }

    fn log_answers(&mut self) {
        while let Some(batch) = self.answers.take() {
            let (entries, events) = (Arc::clone(&self.entries), self.remote.events.clone());
            self.effects.base.fatal.spawn("log_answers", async move {
                let applied = entries.log_answers(batch.clone()).await;
                let _ = events.send(Event::Logged(batch, applied));
            });
        }
    }
}
