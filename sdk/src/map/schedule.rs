//! Many entries with a time.

use std::fmt;

use prost::bytes::Bytes;

use super::{Map, read_key};
use crate::abi::{Kind, Work};
use crate::collections::{Code, Collection, check_entry, expect_listed, pending, seed};
use crate::context::{Context, View};
use crate::item::store;
use crate::key::{AsKey, Key};
use crate::status::Status;
use crate::{alarm, local, name};

/// Entries that become due: `const EXPIRIES: Schedule<String> = Schedule::new("expiries").on(f);`
///
/// This is the low-level layer below [`Timers`](crate::Timers). It writes one row for each entry,
/// where timers write two, but you must know an entry's time to cancel it.
///
/// An entry is a key and a time. At that time, the handler gets the key, as a command:
///
/// ```
/// use std::time::Duration;
///
/// use balsa_sdk::collections::Collections;
/// use balsa_sdk::testing::Host;
/// use balsa_sdk::{Context, Map, Schedule, Status, collections};
///
/// const NOTES: Map<String, String> = Map::new("notes");
/// const EXPIRIES: Schedule<String> = Schedule::new("expiries").on(expire);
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
/// host.advance(Duration::from_secs(60));
/// assert_eq!(host.dump(), "");
/// ```
///
/// A module can have any number of schedules. Each entry has the limits of a command, and several
/// can have the same log index. If one fails or panics, its writes are undone, and it runs again
/// after one second, then two, and so on up to a minute. The others do not wait for it.
///
/// The entries are those of a [`Map`] with this name, the key `(time, key)` and no value. That map
/// lacks those that wait for a retry, so read them with [`entries`](Self::entries).
///
/// # Without a declaration
///
/// In a module without [collections](mod@crate::collections), a schedule has no handler. It brings
/// the module's [alarm](Context::alarm_at) forward to its first entry, and the alarm must call
/// [`due`](Self::due) of each schedule. So the alarm can come before the time that `alarm_at` has
/// set, which it must then set again, and a later call of `alarm_at` or `no_alarm` holds the
/// schedules back. One entry that fails blocks all others.
pub struct Schedule<K> {
    entries: Map<(u64, K), ()>,
    /// Whether times are those of [`View::running_ms`].
    running: bool,
    handler: Option<Handler<K>>,
}

type Handler<K> = fn(&mut Context, K) -> Result<(), Status>;

/// A schedule with keys of any type, or a timer.
pub(crate) trait Due: Sync {
    /// Runs the handler for the entry with this state key.
    fn run(&self, ctx: &mut Context, stored_key: &[u8]) -> Result<(), Status>;

    /// Does a step of the work on its index by key, if it has one. `None` begins that.
    fn index(&self, _: &mut Context, _: Option<Work>) -> Result<(), Status> {
        Ok(())
    }

    /// Compares that index with its entries.
    fn audit(&self, _: &View) -> Result<(), Status> {
        Ok(())
    }

    /// Called whenever a version with it takes over.
    fn activate(&self, _: &mut Context) -> Result<(), Status> {
        Ok(())
    }

    /// Whether it takes over the alarm of a version without a declaration.
    fn replaces_alarm(&self) -> bool {
        false
    }
}

impl<K> Schedule<K> {
    /// Creates a schedule by log time. The name is that of a [`Map`].
    pub const fn new(name: &'static str) -> Self {
        Self { entries: Map::new(name), running: false, handler: None }
    }

    /// Creates a schedule by [`View::running_ms`], for leases.
    pub const fn running(name: &'static str) -> Self {
        Self { running: true, ..Self::new(name) }
    }

    /// Sets the function that gets the key of each entry when its time has come. The schedule must
    /// be in the module's [`collections!`](crate::collections!).
    pub const fn on(self, handler: fn(&mut Context, K) -> Result<(), Status>) -> Self {
        Self { handler: Some(handler), ..self }
    }

    fn now_ms(&self, view: &View) -> u64 {
        if self.running { view.running_ms() } else { view.now_ms() }
    }
}

impl<K: Key> Schedule<K> {
    /// Adds an entry. A key can have several times. To replace one, [`cancel`](Self::cancel) it.
    /// Fails with RESOURCE_EXHAUSTED if the key exceeds its [limit](crate::limits).
    pub fn set<Q: AsKey<K> + ?Sized>(
        &self,
        ctx: &mut Context,
        key: &Q,
        time_ms: u64,
    ) -> Result<(), Status> {
        let stored_key = self.entries.stored_key(&(time_ms, key));
        let mut seed = Bytes::new();
        if self.handler.is_some() {
            check_entry(&stored_key)?;
            seed = seed::of_entry(ctx, &stored_key, None, time_ms, crate::abi::Timing::Chosen);
            expect_listed(&stored_key)?.cancel_failed(ctx, &stored_key);
        }
        store(ctx, &stored_key, &seed)?;
        // The alarm is set for an earlier one already, or has failed and waits.
        if self.first(ctx)? == Some(time_ms) { self.arm(ctx) } else { Ok(()) }
    }

    /// Removes an entry, also one that waits for a retry. Returns whether it existed. The alarm may
    /// come for nothing.
    pub fn cancel<Q: AsKey<K> + ?Sized>(&self, ctx: &mut Context, key: &Q, time_ms: u64) -> bool {
        let stored_key = self.entries.stored_key(&(time_ms, key));
        super::remove(ctx, &stored_key)
            || local::DECLARED.get().is_some_and(|it| it.cancel_failed(ctx, &stored_key))
    }

    /// Returns all keys with their times: first those that wait for a retry, and then the others,
    /// each in order of time.
    pub fn entries(&self, view: &View) -> impl Iterator<Item = Result<(K, u64), Status>> + use<K> {
        pending::entries(view, self.entries.name())
    }

    /// Removes the first `limit` of the [`entries`](Self::entries), due or not, and returns them.
    pub fn take(&self, ctx: &mut Context, limit: usize) -> Result<Vec<(K, u64)>, Status> {
        pending::take(ctx, self.entries.name(), limit)
    }

    /// Removes up to `limit` entries whose time has come, and returns their keys, the earliest
    /// first. Sets the alarm for the next one, which is at once if more are due.
    ///
    /// For a schedule without a handler, call it in the module's alarm. A version that takes over
    /// entries for which no alarm is set calls it in `migrate`, with a limit of 0.
    pub fn due(&self, ctx: &mut Context, limit: usize) -> Result<Vec<K>, Status> {
        let mut end = name::map_prefix(self.entries.name());
        end.extend_from_slice(&(self.now_ms(ctx) + 1).to_be_bytes());
        let range = name::map_range(self.entries.name()).ending_before(&end);
        let mut due = Vec::new();
        for entry in self.entries.entries(ctx, range).limit(limit).keys() {
            let (time_ms, key) = entry?;
            self.cancel(ctx, &key, time_ms);
            due.push(key);
        }
        self.arm(ctx)?;
        Ok(due)
    }

    #[doc(hidden)]
    pub const fn declare(&'static self, _: (&str, &str)) -> Collection {
        assert!(self.handler.is_some(), "a schedule in collections![..] needs a handler: .on(f)");
        let schedule = Collection::new(self.entries.name(), Kind::Schedule, K::KEY_TYPE);
        Collection { running: self.running, code: Code::Handler(self), ..schedule }
    }

    /// Makes the alarm come in time for the first entry.
    fn arm(&self, ctx: &mut Context) -> Result<(), Status> {
        if let Some(declared) = local::DECLARED.get() {
            return declared.arm(ctx);
        }
        let time_ms = self.first(ctx)?.map_or(alarm::NEVER, |time_ms| {
            let left_ms = time_ms.saturating_sub(self.now_ms(ctx));
            ctx.now_ms().saturating_add(left_ms).min(i64::MAX as u64)
        });
        alarm::bring_forward(self.entries.name(), time_ms);
        Ok(())
    }

    fn first(&self, view: &View) -> Result<Option<u64>, Status> {
        let first = self.entries.range(view, ..).limit(1).keys().next().transpose()?;
        Ok(first.map(|(time_ms, _)| time_ms))
    }
}

impl<K: Key> Due for Schedule<K> {
    fn run(&self, ctx: &mut Context, stored_key: &[u8]) -> Result<(), Status> {
        let (_, key): (u64, K) = read_key(stored_key, self.entries.name().len() + 1)?;
        self.handler.expect("`declare` has checked it")(ctx, key)
    }
}

impl<K> fmt::Debug for Schedule<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Schedule({})", self.entries.name())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::testing::Host;

    const SECOND: Duration = Duration::from_secs(1);
    const JOBS: Schedule<String> = Schedule::new("jobs");
    const LEASES: Schedule<String> = Schedule::running("leases");
    const DONE: Map<(u64, String), ()> = Map::new("done");

    /// Does two jobs at a time, and notes when.
    fn work(ctx: &mut Context) -> Result<(), Status> {
        let now_ms = ctx.now_ms();
        JOBS.due(ctx, 2)?.iter().try_for_each(|job| DONE.insert(ctx, &(now_ms, job), &()))
    }

    fn end_leases(ctx: &mut Context) -> Result<(), Status> {
        let now_ms = ctx.now_ms();
        LEASES.due(ctx, 9)?.iter().try_for_each(|name| DONE.insert(ctx, &(now_ms, name), &()))
    }

    fn host(jobs: &[(&str, u64)]) -> Host {
        let mut host = Host::new();
        for (job, time_ms) in jobs {
            host.change(|ctx| JOBS.set(ctx, *job, *time_ms)).unwrap();
        }
        host
    }

    fn done(host: &mut Host) -> Vec<(u64, String)> {
        host.read(|ctx| DONE.range(ctx, ..).keys().collect()).unwrap()
    }

    fn seconds(alarm: Option<Duration>) -> Option<u64> {
        alarm.map(|alarm| alarm.as_secs())
    }

    #[test]
    fn the_alarm_is_set_for_the_first_entry_and_at_once_if_more_are_due() {
        let mut host = host(&[("late", 9_000), ("b", 2_000), ("a", 2_000), ("c", 2_000)]);
        assert_eq!(seconds(host.alarm()), Some(2));
        host.advance(3 * SECOND);
        let mut due = |limit| {
            let due = host.change(|ctx| JOBS.due(ctx, limit)).unwrap();
            (due.concat(), seconds(host.alarm()))
        };
        assert_eq!(due(2), ("ab".to_owned(), Some(3)));
        assert_eq!(due(2), ("c".to_owned(), Some(9)));
        assert_eq!(due(2), (String::new(), Some(9)));
    }

    #[test]
    fn an_alarm_takes_each_entry_at_its_time() {
        let mut host = host(&[("c", 9_000), ("b", 2_000), ("a", 2_000), ("d", 2_000)]);
        host.on_alarm(work);
        host.advance(60 * SECOND);
        let at = |time_ms, job: &str| (time_ms, job.to_owned());
        let expected = [at(2_000, "a"), at(2_000, "b"), at(2_000, "d"), at(9_000, "c")];
        assert_eq!((done(&mut host), host.alarm()), (expected.to_vec(), None));
    }

    #[test]
    fn a_cancelled_entry_is_never_due() {
        let mut host = host(&[("a", 1_000), ("a", 5_000), ("b", 3_000)]);
        host.on_alarm(work);
        assert_eq!(host.change(|ctx| Ok(JOBS.cancel(ctx, "a", 1_000))), Ok(true));
        host.advance(10 * SECOND);
        assert_eq!(done(&mut host), [(3_000, "b".to_owned()), (5_000, "a".to_owned())]);
    }

    #[test]
    fn a_later_entry_does_not_disturb_an_alarm_that_has_failed() {
        let mut host = host(&[("a", 1_000)]);
        // As the host does after a failure.
        let wait = |ctx: &mut Context, ()| {
            ctx.alarm_at(60_000);
            Ok(())
        };
        host.command(wait, ()).unwrap();
        host.change(|ctx| JOBS.set(ctx, "b", 2_000)).unwrap();
        assert_eq!(seconds(host.alarm()), Some(60));
        host.change(|ctx| JOBS.due(ctx, 0).map(drop)).unwrap();
        assert_eq!(seconds(host.alarm()), Some(1), "as `migrate` does with older entries");
    }

    #[test]
    fn an_entry_does_not_postpone_an_alarm_that_is_set() {
        let mut host = Host::new();
        host.change(|ctx| JOBS.due(ctx, 0).map(|_| ctx.alarm_at(5_000))).unwrap();
        host.change(|ctx| JOBS.set(ctx, "tomorrow", 86_400_000)).unwrap();
        host.change(|ctx| LEASES.due(ctx, 9)).unwrap();
        assert_eq!(seconds(host.alarm()), Some(5));
    }

    #[test]
    fn two_schedules_do_not_cancel_each_other() {
        let mut host = host(&[("a", 1_000), ("b", 2_000)]);
        host.change(|ctx| LEASES.set(ctx, "c", 3_000)).unwrap();
        host.change(|ctx| JOBS.set(ctx, "d", 4_000)).unwrap();
        host.on_alarm(|ctx| {
            work(ctx)?;
            end_leases(ctx).map(|()| ctx.no_alarm())
        });
        host.advance(10 * SECOND);
        let times: Vec<_> = done(&mut host).into_iter().map(|(time_ms, _)| time_ms).collect();
        assert_eq!((times, host.alarm()), (vec![1_000, 2_000, 3_000, 4_000], None));
    }

    #[test]
    fn leases_outlive_an_outage() {
        let mut host = Host::new();
        host.on_alarm(end_leases);
        host.change(|ctx| LEASES.set(ctx, "a", 10_000)).unwrap();
        host.pass_outage(3600 * SECOND);
        assert_eq!((done(&mut host), seconds(host.alarm())), (vec![], Some(3_610)));
        host.advance(10 * SECOND);
        assert_eq!(done(&mut host), [(3_610_000, "a".to_owned())]);
    }
}
