//! One time, with its own handler.

use std::fmt;

use super::{Code, Collection, expect_listed, seed, tasks, times};
use crate::abi::{Kind, Timing};
use crate::context::{Context, View};
use crate::key::KeyType;
use crate::map::Due;
use crate::service::with_frame;
use crate::status::Status;
use crate::{local, name};

/// A function that runs at the time that is set, as a command:
/// `const REPORT: Timer = Timer::new("report", report);`
///
/// ```
/// use std::time::Duration;
///
/// use balsa_sdk::collections::{Collections, Timer};
/// use balsa_sdk::testing::Host;
/// use balsa_sdk::{Context, Item, Status, collections};
///
/// const HOURS: Item<u64> = Item::new("hours");
/// const CLOCK: Timer = Timer::new("clock", strike).every(3_600_000);
/// static COLLECTIONS: Collections = collections![HOURS, CLOCK];
///
/// fn strike(ctx: &mut Context) -> Result<(), Status> {
///     HOURS.set(ctx, &(HOURS.get_or_default(ctx)? + 1))
/// }
///
/// let mut host = Host::with(&COLLECTIONS);
/// host.change(|ctx| CLOCK.set(ctx, 3_600_000)).unwrap();
/// host.advance(Duration::from_secs(3 * 3600));
/// assert_eq!(host.read(|ctx| HOURS.get(ctx)), Ok(Some(3)));
/// ```
///
/// A module can have any number of timers, and lists them in its
/// [`collections!`](crate::collections!). If a handler fails, its writes are undone, and it runs
/// again after one second, then two, and so on up to a minute. Other timers do not wait for it. For
/// many times with one handler, use [`Timers`](crate::Timers).
#[derive(Clone, Copy)]
pub struct Timer {
    name: &'static str,
    handler: fn(&mut Context) -> Result<(), Status>,
    clock: Clock,
    replaces_alarm: bool,
}

/// How a timer measures time, and when it recurs.
#[derive(Clone, Copy)]
pub(super) struct Clock {
    pub(super) is_running: bool,
    /// 0: never.
    period_ms: u64,
}

impl Clock {
    pub(super) const LOG: Self = Self { is_running: false, period_ms: 0 };
    pub(super) const RUNNING: Self = Self { is_running: true, period_ms: 0 };

    pub(super) const fn every(self, period_ms: u64) -> Self {
        assert!(period_ms > 0, "the period of a timer is at least one millisecond");
        Self { period_ms, ..self }
    }

    pub(super) fn now_ms(self, view: &View) -> u64 {
        if self.is_running { view.running_ms() } else { view.now_ms() }
    }

    /// The next time of the timer that is running, if it recurs.
    pub(super) fn next(self, view: &View) -> Option<(u64, Timing)> {
        let now_ms = self.now_ms(view);
        let late_ms = now_ms.saturating_sub(view.due_ms()?);
        let next_ms =
            (now_ms - late_ms.checked_rem(self.period_ms)?).saturating_add(self.period_ms);
        Some((next_ms, if late_ms < self.period_ms { Timing::Regular } else { Timing::AfterAGap }))
    }
}

impl Timer {
    /// Creates a timer. The name is that of a [`Map`](crate::Map).
    pub const fn new(name: &'static str, handler: fn(&mut Context) -> Result<(), Status>) -> Self {
        name::check(name);
        Self { name, handler, clock: Clock::LOG, replaces_alarm: false }
    }

    /// Creates a timer by [`View::running_ms`], for a lease.
    pub const fn running(
        name: &'static str,
        handler: fn(&mut Context) -> Result<(), Status>,
    ) -> Self {
        Self { clock: Clock::RUNNING, ..Self::new(name, handler) }
    }

    /// Makes the timer recur, from the time that is set until it is cancelled. A late run does not
    /// shift the later ones, and if several times were missed, the handler runs only once. The next
    /// time is set before the handler runs, which can move or cancel it.
    ///
    /// It does not run until it is set. A [`Job`](super::Job) starts by itself.
    pub const fn every(self, period_ms: u64) -> Self {
        Self { clock: self.clock.every(period_ms), ..self }
    }

    /// Makes the timer take over the time that an earlier version of the module, which declared no
    /// collections, has given to [`Context::alarm_at`].
    pub const fn replacing_alarm(self) -> Self {
        assert!(!self.clock.is_running, "the alarm has a log time, so use Timer::new");
        Self { replaces_alarm: true, ..self }
    }

    /// Sets the time, in milliseconds since 1970, in place of an earlier one. If it has passed,
    /// the timer is set to now instead. For long work, do a part of it and set the timer to now.
    pub fn set(&self, ctx: &mut Context, time_ms: u64) -> Result<(), Status> {
        let declared = expect_listed(&name::map_prefix(self.name))?;
        set(ctx, self.name, time_ms, self.clock.now_ms(ctx))?;
        declared.arm(ctx)
    }

    /// Cancels the timer. Returns whether it was set.
    pub fn cancel(&self, ctx: &mut Context) -> Result<bool, Status> {
        let was_set = cancel(ctx, self.name)?;
        if let Some(declared) = local::DECLARED.get().filter(|_| was_set) {
            declared.arm(ctx)?;
        }
        Ok(was_set)
    }

    /// The time that is set, until the handler has succeeded.
    pub fn get(&self, view: &View) -> Result<Option<u64>, Status> {
        time_of(view, self.name)
    }

    #[doc(hidden)]
    pub const fn declare(&'static self, _: (&str, &str)) -> Collection {
        let (running, code) = (self.clock.is_running, Code::Handler(self));
        let recurs = self.clock.period_ms > 0;
        Collection {
            running,
            recurs,
            code,
            ..Collection::new(self.name, Kind::Timer, KeyType::NONE)
        }
    }
}

/// The time of the timer with this name.
pub(super) fn time_of(view: &View, name: &str) -> Result<Option<u64>, Status> {
    Ok(entry_of(view, name)?.and_then(|key| key.last_chunk().copied().map(u64::from_be_bytes)))
}

/// The state key of the timer with this name, also while the timer waits for a retry.
#[inline(never)]
fn entry_of(view: &View, name: &str) -> Result<Option<Vec<u8>>, Status> {
    let set = tasks::first_row(view, name)?.map(|(_, key)| key);
    Ok(set.or_else(|| tasks::first_failed(view, name)))
}

/// Sets the timer with this name, but to no time before `now_ms`. With a time in the past, a handler
/// that sets its timer again would always be the first.
pub(super) fn set(ctx: &mut Context, name: &str, time_ms: u64, now_ms: u64) -> Result<(), Status> {
    store(ctx, name, time_ms, now_ms, Timing::Chosen)
}

/// The same for a time of any origin.
#[inline(never)]
pub(super) fn store(
    ctx: &mut Context,
    name: &str,
    time_ms: u64,
    now_ms: u64,
    timing: Timing,
) -> Result<(), Status> {
    let entry = times::entry(name, &[], time_ms.max(now_ms));
    let moved = entry_of(ctx, name)?;
    let occurrence = seed::occurrence(ctx, time_ms, now_ms);
    let seed = seed::of_entry(ctx, &entry, moved.as_deref(), occurrence, timing);
    if let Some(moved) = moved {
        remove(ctx, &moved);
    }
    ctx.put(&entry, &seed);
    Ok(())
}

/// Cancels the timer with this name. Returns whether it was set.
#[inline(never)]
pub(super) fn cancel(ctx: &mut Context, name: &str) -> Result<bool, Status> {
    Ok(entry_of(ctx, name)?.is_some_and(|entry| remove(ctx, &entry)))
}

fn remove(ctx: &mut Context, entry: &[u8]) -> bool {
    ctx.delete(entry) || tasks::take_failed(ctx, entry).is_some()
}

impl Due for Timer {
    fn run(&self, ctx: &mut Context, _: &[u8]) -> Result<(), Status> {
        if let Some((next_ms, timing)) = self.clock.next(ctx) {
            store(ctx, self.name, next_ms, self.clock.now_ms(ctx), timing)?;
        }
        with_frame(self.handler)(ctx)
    }

    fn replaces_alarm(&self) -> bool {
        self.replaces_alarm
    }
}

impl fmt::Debug for Timer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Timer({})", self.name)
    }
}
