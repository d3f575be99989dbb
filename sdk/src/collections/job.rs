//! A timer that sets itself.

use std::fmt;

use super::{Code, Collection, timer};
use crate::abi::{Kind, Timing};
use crate::context::Context;
use crate::key::KeyType;
use crate::map::Due;
use crate::name;
use crate::service::with_frame;
use crate::status::Status;

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;

/// A function that runs again and again, as a command, for as long as the module lists it in its
/// [`collections!`](crate::collections!):
///
/// ```
/// use std::time::Duration;
///
/// use balsa_sdk::collections::{Collections, Job};
/// use balsa_sdk::testing::Host;
/// use balsa_sdk::{Context, Item, Status, collections};
///
/// const NIGHTS: Item<u64> = Item::new("nights");
/// const NIGHTLY: Job = Job::daily_at_utc("nightly", "03:30", count);
/// static COLLECTIONS: Collections = collections![NIGHTS, NIGHTLY];
///
/// fn count(ctx: &mut Context) -> Result<(), Status> {
///     NIGHTS.set(ctx, &(NIGHTS.get_or_default(ctx)? + 1))
/// }
///
/// let mut host = Host::with(&COLLECTIONS);
/// host.advance(Duration::from_secs(2 * 86_400));
/// assert_eq!(host.read(|ctx| NIGHTS.get(ctx)), Ok(Some(2)));
/// ```
///
/// If several times were missed, it runs only once. It fails and is retried like a
/// [`Timer`](crate::Timer). Any version can add or remove a job, or change its times.
#[derive(Clone, Copy)]
pub struct Job {
    name: &'static str,
    handler: Handler,
    times: Times,
}

#[derive(Clone, Copy)]
enum Times {
    /// A period, and the first time after the start of 1970.
    Every(u64, u64),
    Computed(Next),
}

type Next = fn(u64) -> Result<u64, Status>;

type Handler = fn(&mut Context) -> Result<(), Status>;

impl Job {
    /// Runs at each multiple of the period since 1970, so an hourly job runs on the hour. The name
    /// is that of a [`Map`](crate::Map).
    pub const fn every(name: &'static str, period_ms: u64, handler: Handler) -> Self {
        name::check(name);
        assert!(period_ms > 0, "the period of a job is at least one millisecond");
        Self { name, handler, times: Times::Every(period_ms, 0) }
    }

    /// Runs each day at `time`, such as `"03:30"`.
    pub const fn daily_at_utc(name: &'static str, time: &str, handler: Handler) -> Self {
        let minutes = minutes(time).expect("the time of a job is \"00:00\" to \"23:59\"");
        Self {
            times: Times::Every(DAY_MS, minutes * MINUTE_MS),
            ..Self::every(name, DAY_MS, handler)
        }
    }

    /// Runs at times that a function computes, such as 09:00 in Berlin. `next` returns the first one
    /// after the time that it gets, both in milliseconds since 1970.
    ///
    /// It is called in each activation and before each run, which fail unless its result is later.
    pub const fn at(name: &'static str, next: Next, handler: Handler) -> Self {
        name::check(name);
        Self { name, handler, times: Times::Computed(next) }
    }

    #[doc(hidden)]
    pub const fn declare(&'static self, _: (&str, &str)) -> Collection {
        let timer = Collection::new(self.name, Kind::Timer, KeyType::NONE);
        Collection { job: true, code: Code::Handler(self), ..timer }
    }

    fn time_after(&self, time_ms: u64) -> Result<u64, Status> {
        match self.times {
            Times::Every(period_ms, offset_ms) => Ok(match time_ms.checked_sub(offset_ms) {
                Some(since_ms) => (time_ms - since_ms % period_ms).saturating_add(period_ms),
                None => offset_ms,
            }),
            Times::Computed(next) => next(time_ms),
        }
    }

    fn set_next(&self, ctx: &mut Context) -> Result<(), Status> {
        let now_ms = ctx.now_ms();
        let next_ms = self.time_after(now_ms)?;
        if next_ms <= now_ms {
            return Err(Status::failed_precondition(format!(
                "the job `{}` needs a next time after {now_ms} ms, and not {next_ms}",
                self.name
            )));
        }
        // Only effects need the timing, and a computed time can be costly.
        let timing = match ctx.due_ms().filter(|_| crate::imports::situation().has_seeds) {
            Some(due_ms) if due_ms < now_ms && self.time_after(due_ms)? < next_ms => {
                Timing::AfterAGap
            }
            _ => Timing::Regular,
        };
        timer::store(ctx, self.name, next_ms, now_ms, timing)
    }
}

/// Those since midnight.
const fn minutes(time: &str) -> Option<u64> {
    let [a @ b'0'..=b'2', b @ b'0'..=b'9', b':', c @ b'0'..=b'5', d @ b'0'..=b'9'] =
        *time.as_bytes()
    else {
        return None;
    };
    let hour = (a - b'0') * 10 + (b - b'0');
    let minute = (c - b'0') * 10 + (d - b'0');
    if hour < 24 { Some(hour as u64 * 60 + minute as u64) } else { None }
}

impl Due for Job {
    fn run(&self, ctx: &mut Context, _: &[u8]) -> Result<(), Status> {
        self.set_next(ctx)?;
        with_frame(self.handler)(ctx)
    }

    fn activate(&self, ctx: &mut Context) -> Result<(), Status> {
        let is_due = timer::time_of(ctx, self.name)?.is_some_and(|it| it <= ctx.now_ms());
        if is_due { Ok(()) } else { self.set_next(ctx) }
    }
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Job({})", self.name)
    }
}
