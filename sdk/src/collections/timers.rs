//! A timer for each key, with one handler.

use std::fmt;

use super::timer::Clock;
use super::{Code, Collection, expect_listed, pending, seed, tasks, times};
use crate::abi::{Kind, Timing, Work};
use crate::context::{Context, View};
use crate::key::{AsKey, Key};
use crate::map::{Due, read_key};
use crate::name;
use crate::service::with_frame;
use crate::status::Status;

/// A [`Timer`](crate::Timer) for each key:
/// `const EXPIRIES: Timers<String> = Timers::new("expiries", expire);`
///
/// When the time of a key has come, the handler gets the key, and runs as a command:
///
/// ```
/// use std::time::Duration;
///
/// use balsa_sdk::collections::Collections;
/// use balsa_sdk::testing::Host;
/// use balsa_sdk::{Context, Map, Status, Timers, collections};
///
/// const NOTES: Map<String, String> = Map::new("notes");
/// const EXPIRIES: Timers<String> = Timers::new("expiries", expire);
/// static COLLECTIONS: Collections = collections![NOTES, EXPIRIES];
///
/// fn note(ctx: &mut Context, (name, text): (&str, &str)) -> Result<(), Status> {
///     NOTES.insert(ctx, name, &text.to_owned())?;
///     EXPIRIES.set(ctx, name, ctx.now_ms() + 60_000)
/// }
///
/// fn expire(ctx: &mut Context, name: String) -> Result<(), Status> {
///     NOTES.take(ctx, &name).map(drop)
/// }
///
/// let mut host = Host::with(&COLLECTIONS);
/// host.command(note, ("a", "milk")).unwrap();
/// assert_eq!(host.read(|ctx| EXPIRIES.get(ctx, "a")), Ok(Some(60_000)));
/// host.advance(Duration::from_secs(60));
/// assert_eq!(host.dump(), "");
/// ```
///
/// If the handler fails or panics, its writes are undone, and it runs again after one second, then
/// two, and so on up to a minute. Other timers do not wait for it.
///
/// # In place of a `Schedule`
///
/// With the name, the key and the clock of a [`Schedule`](crate::Schedule), these timers take over
/// its entries, and the schedule can take them back. A key with several times keeps them all until
/// it is set or cancelled. More than about 2 000 entries are indexed in steps. Meanwhile they wait,
/// and `set`, `cancel` and `get` fail with UNAVAILABLE, which clients retry. A migration that calls
/// one of these builds the whole index, within its own limits.
pub struct Timers<K> {
    name: &'static str,
    clock: Clock,
    handler: Handler<K>,
}

type Handler<K> = fn(&mut Context, K) -> Result<(), Status>;

impl<K> Timers<K> {
    /// Creates timers by log time. The name is that of a [`Map`](crate::Map).
    pub const fn new(name: &'static str, handler: Handler<K>) -> Self {
        name::check(name);
        Self { name, clock: Clock::LOG, handler }
    }

    /// Creates timers by [`View::running_ms`], for leases.
    pub const fn running(name: &'static str, handler: Handler<K>) -> Self {
        Self { clock: Clock::RUNNING, ..Self::new(name, handler) }
    }

    /// Makes each timer recur, like [`Timer::every`](crate::Timer::every).
    pub const fn every(self, period_ms: u64) -> Self {
        Self { clock: self.clock.every(period_ms), ..self }
    }
}

impl<K: Key> Timers<K> {
    /// Sets the time of a key, in milliseconds, in place of an earlier one. If it has passed, the
    /// timer runs at once. In a handler, a time up to [`due_ms`](View::due_ms) means the present.
    /// Fails with RESOURCE_EXHAUSTED if the key exceeds its [limit](crate::limits).
    pub fn set<Q: AsKey<K> + ?Sized>(
        &self,
        ctx: &mut Context,
        key: &Q,
        time_ms: u64,
    ) -> Result<(), Status> {
        set(ctx, self.name, self.clock, &encoded(key), time_ms, Timing::Chosen)
    }

    /// Cancels the timer of a key, also one that waits for a retry. Returns whether it was set.
    pub fn cancel<Q: AsKey<K> + ?Sized>(&self, ctx: &mut Context, key: &Q) -> Result<bool, Status> {
        cancel(ctx, self.name, &encoded(key))
    }

    /// The time that is set for a key, also while it waits for a retry.
    pub fn get<Q: AsKey<K> + ?Sized>(&self, view: &View, key: &Q) -> Result<Option<u64>, Status> {
        expect_listed(&name::map_prefix(self.name))?;
        Ok(times::of(view, self.name, &encoded(key))?.first().copied())
    }

    /// Returns all keys with their times: first those that wait for a retry, and then the others,
    /// each in order of time.
    pub fn entries(&self, view: &View) -> impl Iterator<Item = Result<(K, u64), Status>> + use<K> {
        pending::entries(view, self.name)
    }

    /// Removes the first `limit` of the [`entries`](Self::entries), due or not, and returns them.
    /// That is how a migration moves them to other timers.
    pub fn take(&self, ctx: &mut Context, limit: usize) -> Result<Vec<(K, u64)>, Status> {
        pending::take(ctx, self.name, limit)
    }

    #[doc(hidden)]
    pub const fn declare(&'static self, _: (&str, &str)) -> Collection {
        let schedule = Collection::new(self.name, Kind::Schedule, K::KEY_TYPE);
        let (running, code) = (self.clock.is_running, Code::Handler(self));
        Collection { running, keyed: true, code, ..schedule }
    }
}

fn encoded<K, Q: AsKey<K> + ?Sized>(key: &Q) -> Vec<u8> {
    let mut encoded = Vec::new();
    key.write(&mut encoded);
    encoded
}

#[inline(never)]
fn set(
    ctx: &mut Context,
    name: &str,
    clock: Clock,
    key: &[u8],
    asked_ms: u64,
    timing: Timing,
) -> Result<(), Status> {
    let now_ms = clock.now_ms(ctx);
    // A handler that sets the same time again would always be the first.
    let repeats = ctx.due_ms().is_some_and(|due_ms| asked_ms <= due_ms);
    let time_ms = if repeats { asked_ms.max(now_ms) } else { asked_ms };
    let entry = times::entry(name, key, time_ms);
    tasks::check_entry(&entry)?;
    let earlier = entries_of(ctx, name, key)?;
    let moved = earlier.first().map(Vec::as_slice);
    let seed = seed::of_entry(ctx, &entry, moved, seed::occurrence(ctx, asked_ms, now_ms), timing);
    earlier.iter().for_each(|entry| times::remove(ctx, entry));
    times::insert(ctx, &entry, &seed);
    let is_first = tasks::first_row(ctx, name)?.is_some_and(|(first_ms, _)| first_ms == time_ms);
    if is_first { expect_listed(&entry)?.arm(ctx) } else { Ok(()) }
}

#[inline(never)]
fn cancel(ctx: &mut Context, name: &str, key: &[u8]) -> Result<bool, Status> {
    let entries = entries_of(ctx, name, key)?;
    entries.iter().for_each(|entry| times::remove(ctx, entry));
    Ok(!entries.is_empty())
}

/// The state keys of a timer's entries. Only a schedule can have left more than one.
#[inline(never)]
fn entries_of(view: &View, name: &str, key: &[u8]) -> Result<Vec<Vec<u8>>, Status> {
    expect_listed(&name::map_prefix(name))?;
    let set = times::of(view, name, key)?;
    Ok(set.into_iter().map(|time_ms| times::entry(name, key, time_ms)).collect())
}

impl<K: Key> Due for Timers<K> {
    fn run(&self, ctx: &mut Context, entry: &[u8]) -> Result<(), Status> {
        let (_, key): (u64, K) = read_key(entry, self.name.len() + 1)?;
        ctx.delete(&times::row_of(entry));
        // Of several times that a schedule has left, only the last one recurs.
        if let Some((next_ms, timing)) = self.clock.next(ctx)
            && self.get(ctx, &key)?.is_none()
        {
            set(ctx, self.name, self.clock, &encoded(&key), next_ms, timing)?;
        }
        with_frame(self.handler)(ctx, key)
    }

    fn index(&self, ctx: &mut Context, work: Option<Work>) -> Result<(), Status> {
        match work {
            Some(work) => times::step(ctx, self.name, work),
            None => times::begin(ctx, self.name),
        }
    }

    fn audit(&self, view: &View) -> Result<(), Status> {
        super::audit::audit_timers(view, self.name)
    }
}

impl<K> fmt::Debug for Timers<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Timers({})", self.name)
    }
}
