//! One time, with its own handler.

use std::fmt;

use super::{Code, Collection, expect_listed, tasks};
use crate::abi::Kind;
use crate::context::{Context, View};
use crate::key::KeyType;
use crate::map::Due;
use crate::name;
use crate::status::Status;

/// A function that runs once at the time that is set, as a command:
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
/// const CLOCK: Timer = Timer::new("clock", strike);
/// static COLLECTIONS: Collections = collections![HOURS, CLOCK];
///
/// fn strike(ctx: &mut Context) -> Result<(), Status> {
///     HOURS.set(ctx, &(HOURS.get_or_default(ctx)? + 1))?;
///     CLOCK.set(ctx, ctx.now_ms() + 3_600_000)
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
/// many times with one handler, use a [`Schedule`](crate::Schedule).
#[derive(Clone, Copy)]
pub struct Timer {
    name: &'static str,
    handler: fn(&mut Context) -> Result<(), Status>,
}

impl Timer {
    /// Creates a timer. The name is that of a [`Map`](crate::Map).
    pub const fn new(name: &'static str, handler: fn(&mut Context) -> Result<(), Status>) -> Self {
        name::check(name);
        Self { name, handler }
    }

    /// Sets the log time, in milliseconds since 1970, in place of an earlier one. If it has passed,
    /// the present is set. For long work, do a part of it and set the timer to the present.
    pub fn set(&self, ctx: &mut Context, time_ms: u64) -> Result<(), Status> {
        let declared = expect_listed(&name::map_prefix(self.name))?;
        replace(ctx, self.name, Some(time_ms))?;
        declared.arm(ctx)
    }

    /// Cancels the timer. Returns whether it was set.
    pub fn cancel(&self, ctx: &mut Context) -> Result<bool, Status> {
        replace(ctx, self.name, None)
    }

    /// The time that is set, until the handler has succeeded.
    pub fn get(&self, view: &View) -> Result<Option<u64>, Status> {
        let time = |key: Vec<u8>| key.last_chunk().copied().map(u64::from_be_bytes);
        match tasks::first_row(view, self.name)? {
            Some((time_ms, _)) => Ok(Some(time_ms)),
            None => Ok(tasks::first_failed(view, self.name).and_then(time)),
        }
    }

    #[doc(hidden)]
    pub const fn declare(&'static self, _: (&str, &str)) -> Collection {
        let code = Code::Handler(self);
        Collection { code, ..Collection::new(self.name, Kind::Timer, KeyType::NONE) }
    }
}

/// Sets or cancels the timer with this name. Returns whether it was set.
#[inline(never)]
pub(super) fn replace(ctx: &mut Context, name: &str, time_ms: Option<u64>) -> Result<bool, Status> {
    let was_set = match tasks::first_row(ctx, name)? {
        Some((_, key)) => ctx.delete(&key),
        None => {
            let failed = tasks::first_failed(ctx, name);
            failed.and_then(|key| tasks::take_failed(ctx, &key)).is_some()
        }
    };
    // With a time in the past, a handler that sets its timer again would always be the first.
    if let Some(time_ms) = time_ms.map(|time_ms| time_ms.max(ctx.now_ms())) {
        ctx.put(&[name::map_prefix(name), time_ms.to_be_bytes().into()].concat(), &[]);
    }
    Ok(was_set)
}

impl Due for Timer {
    fn run(&self, ctx: &mut Context, _: &[u8]) -> Result<(), Status> {
        (self.handler)(ctx)
    }
}

impl fmt::Debug for Timer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Timer({})", self.name)
    }
}
