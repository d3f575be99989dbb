//! Decides which waiting effect of a target is sent next, and which may be given up.
//!
//! It knows effects only by their numbers, and does no I/O. Its memory does not depend on the
//! backlog: untried effects are ranges, and only [`TRACKED_MAX`] failed ones have a back-off of
//! their own. The others are tried again by a sweep.
//!
//! The [`Source`]s share the requests in flight equally, so effects that always fail or hang do not
//! starve the others.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use super::Attempts;
use super::pace::{PROBE_DELAY_MAX, Pace, RETRY_AFTER_MAX, Rate, back_off};
use super::untried::Untried;
use crate::target::Failure;

/// About 2 MiB with usual errors, and up to 5 MiB for excerpts.
const TRACKED_MAX: usize = 10_000;
/// The longest back-off, and the pause before a sweep.
const DELAY_MAX: Duration = Duration::from_secs(60);
/// How many of the last numbers count as new.
const NEWEST: u64 = 1024;

/// Why it is an effect's turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// It is the first untried one.
    Oldest,
    /// Its back-off has ended.
    Retry,
    /// It is the last untried one, and others fail: so may the whole backlog before it.
    Newest,
    /// It has failed, and is not tracked.
    Sweep,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    /// It counts as this many requests.
    InFlight(Source, u32),
    BackOff(Instant),
    /// Its answer is not applied yet.
    #[default]
    Finished,
}

#[derive(Default)]
struct Tracked {
    stage: Stage,
    failed: u32,
    last_error: String,
    excerpt: String,
    /// The cause of its failures may be gone, so it gets another attempt before it is given up.
    is_spared: bool,
}

/// What to do with an effect whose time is over.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Overdue {
    /// With this last error.
    GiveUp(String),
    /// It is in flight or finished.
    Skip,
    /// It needs an attempt first.
    Wait,
}

#[derive(Default)]
pub(super) struct Schedule {
    untried: Untried,
    /// The number after all known ones.
    end: u64,
    tracked: BTreeMap<u64, Tracked>,
    /// Those in back-off, by its end.
    due: BTreeSet<(Instant, u64)>,
    sweep: Range<u64>,
    /// When the next sweep may begin, and its numbers.
    forgotten: Option<(Instant, Range<u64>)>,
    in_flight: u32,
    /// By source: the weight of its requests in flight, and its last turn.
    shares: [(u32, u64); 4],
    turns: u64,
    pace: Pace,
    pub(super) rate: Rate,
    /// `end` at the last failure.
    end_at_failure: u64,
    /// Since the last answer.
    last_error: Option<String>,
}

impl Schedule {
    /// Notes that all waiting effects have these numbers.
    pub(super) fn observe(&mut self, waiting: Range<u64>) {
        self.untried.push(self.end..waiting.end);
        self.untried.remove_below(waiting.start);
        self.end = waiting.end;
    }

    /// Takes the next number. The caller must call [`Self::begin`], [`Self::finish`] or
    /// [`Self::skip`] with it.
    pub(super) fn next(&mut self, in_flight_max: u32, now: Instant) -> Option<(Source, u64)> {
        let weight: u32 = self.shares.iter().map(|(weight, _)| weight).sum();
        if weight >= in_flight_max || self.blocked_until(now).is_some() {
            return None;
        }
        if let Some((_, all)) =
            self.forgotten.take_if(|(at, _)| *at <= now && self.sweep.is_empty())
        {
            self.sweep = all;
        }
        loop {
            let (source, number) = self.choose(in_flight_max, now)?;
            match source {
                Source::Oldest => self.untried.remove_below(number + 1),
                Source::Newest => self.untried.remove_last(),
                Source::Sweep => self.sweep.start += 1,
                Source::Retry => return Some((source, number)),
            }
            if !self.tracked.contains_key(&number) {
                return Some((source, number));
            }
        }
    }

    fn choose(&self, in_flight_max: u32, now: Instant) -> Option<(Source, u64)> {
        let share = |source: Source| self.shares[source as usize];
        let repeated = share(Source::Retry).0 + share(Source::Sweep).0;
        // The other half stays free for effects that are yet to come.
        let may_repeat = repeated < in_flight_max.div_ceil(2);
        let others_fail = repeated > 0 || !self.due.is_empty();
        let due = self.due.first().filter(|(at, _)| may_repeat && *at <= now);
        let offers = [
            (Source::Oldest, self.untried.first()),
            (Source::Retry, due.map(|(_, number)| *number)),
            (
                Source::Newest,
                self.untried.last().filter(|it| others_fail && it + NEWEST >= self.end),
            ),
            (Source::Sweep, self.sweep.clone().next().filter(|_| may_repeat)),
        ];
        let offers = offers.into_iter().filter_map(|(source, number)| Some((source, number?)));
        offers.min_by_key(|(source, _)| share(*source))
    }

    /// When a back-off ends next.
    pub(super) fn wake_at(&self, now: Instant) -> Option<Instant> {
        let due = self.due.first().map(|(at, _)| *at).filter(|at| *at > now);
        self.blocked_until(now).or(due)
    }

    fn blocked_until(&self, now: Instant) -> Option<Instant> {
        self.pace.blocked_until(now).max(self.rate.next().filter(|next| *next > now))
    }

    /// There is nothing to send with these numbers, the first of which was taken.
    pub(super) fn skip(&mut self, numbers: Range<u64>) {
        self.forget(numbers.start);
        if self.untried.first().is_some_and(|first| numbers.contains(&first)) {
            self.untried.remove_below(numbers.end);
        }
        if numbers.contains(&self.sweep.start) {
            self.sweep.start = numbers.end;
        }
    }

    /// Begins an attempt that counts as `weight` requests.
    pub(super) fn begin(&mut self, source: Source, number: u64, weight: u32, now: Instant) {
        self.turns += 1;
        self.shares[source as usize].1 = self.turns;
        self.pace.begin(now);
        self.rate.begin(now);
        self.enter(number, Stage::InFlight(source, weight));
    }

    /// Ends an attempt after which the effect is not sent again.
    pub(super) fn answer(&mut self, number: u64) {
        self.pace.answer();
        self.last_error = None;
        self.tracked.entry(number).or_default().excerpt.clear();
        self.finish(number);
    }

    /// Ends an attempt, and begins the effect's back-off.
    pub(super) fn fail(&mut self, number: u64, failure: &Failure, now: Instant) {
        self.pace.fail(failure, now);
        // Not for retries, or a few effects that are always refused would stop all others.
        if failure.is_rate_limited && self.attempts(number).is_none() {
            self.pace.hold(failure.retry_after, now);
        }
        (self.last_error, self.end_at_failure) = (Some(failure.why.clone()), self.end);
        if self.due.len() >= TRACKED_MAX {
            let (_, all) = self.forgotten.get_or_insert((now + DELAY_MAX, number..number));
            *all = all.start.min(number)..all.end.max(number + 1);
            return self.forget(number);
        }
        let tracked = self.tracked.entry(number).or_default();
        tracked.failed = tracked.failed.saturating_add(1);
        (tracked.last_error, tracked.is_spared) = (failure.why.clone(), false);
        tracked.excerpt.clone_from(&failure.excerpt);
        let max = if failure.is_unreachable { PROBE_DELAY_MAX } else { DELAY_MAX };
        let delay = back_off(tracked.failed, max).max(failure.retry_after.min(RETRY_AFTER_MAX));
        self.enter(number, Stage::BackOff(now + delay));
    }

    /// Begins no attempt for the whole time that the target asks for.
    pub(super) fn stop(&mut self, retry_after: Duration, now: Instant) {
        self.pace.stop(retry_after, now);
    }

    /// Ends an attempt that has sent nothing, since the row has changed. It is looked at again.
    pub(super) fn put_back(&mut self, number: u64, now: Instant) {
        self.enter(number, Stage::BackOff(now));
        self.tracked.entry(number).or_default().is_spared = true;
    }

    /// The effect is not sent again, although its row still waits.
    pub(super) fn finish(&mut self, number: u64) {
        self.enter(number, Stage::Finished);
    }

    pub(super) fn forget(&mut self, number: u64) {
        self.finish(number);
        self.tracked.remove(&number);
    }

    /// Keeps `due` and the counts in step with the stages.
    fn enter(&mut self, number: u64, stage: Stage) {
        match std::mem::replace(&mut self.tracked.entry(number).or_default().stage, stage) {
            Stage::InFlight(source, weight) => {
                self.shares[source as usize].0 -= weight;
                self.in_flight -= 1;
            }
            Stage::BackOff(at) => _ = self.due.remove(&(at, number)),
            Stage::Finished => {}
        }
        match stage {
            Stage::InFlight(source, weight) => {
                self.shares[source as usize].0 += weight;
                self.in_flight += 1;
            }
            Stage::BackOff(at) => _ = self.due.insert((at, number)),
            Stage::Finished => {}
        }
    }

    /// An effect is given up only after an attempt has failed. At a target that stays down, those
    /// of other effects count too: one for each would take too long, or flood it.
    pub(super) fn overdue(&self, number: u64, give_up_after: Duration) -> Overdue {
        let is_down =
            self.pace.is_down_for(give_up_after.min(DELAY_MAX)) && number < self.end_at_failure;
        match self.tracked.get(&number) {
            Some(Tracked { stage: Stage::InFlight(..) | Stage::Finished, .. }) => Overdue::Skip,
            Some(own) if is_down || !own.is_spared => Overdue::GiveUp(own.last_error.clone()),
            None if is_down || !self.untried.contains(number) => {
                Overdue::GiveUp(self.last_error.clone().unwrap_or("its attempts failed".into()))
            }
            _ => Overdue::Wait,
        }
    }

    /// Ends the back-off of an effect, and of the target.
    pub(super) fn hurry(&mut self, number: u64, now: Instant) {
        self.pace = Pace::default();
        let stage = self.tracked.get(&number).map(|tracked| tracked.stage);
        if matches!(stage, Some(Stage::BackOff(_)))
            || stage.is_none() && self.due.len() < 2 * TRACKED_MAX
        {
            self.enter(number, Stage::BackOff(now));
            self.tracked.entry(number).or_default().is_spared = true;
        }
    }

    /// Ends all back-offs, and looks at each number again.
    pub(super) fn hurry_all(&mut self, now: Instant) {
        for (_, number) in self.due.clone() {
            self.hurry(number, now);
        }
        (self.pace, self.untried, self.sweep, self.forgotten) = Default::default();
        self.untried.push(0..self.end);
    }

    pub(super) fn in_flight(&self) -> u32 {
        self.in_flight
    }

    pub(super) fn last_error(&self) -> Option<String> {
        self.last_error.clone()
    }

    pub(super) fn attempts(&self, number: u64) -> Option<Attempts> {
        let tracked = self.tracked.get(&number).filter(|tracked| tracked.failed > 0)?;
        Some(Attempts {
            failed: tracked.failed,
            last_error: tracked.last_error.clone(),
            excerpt: tracked.excerpt.clone(),
        })
    }
}

#[cfg(test)]
mod tests;
