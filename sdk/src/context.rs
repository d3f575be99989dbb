//! Access to the state, the caller, and index, time and random bytes of the log entry.
//!
//! A [`Context`] is a [`View`] that can also write. Both are zero-sized: each method calls the
//! host, which is [`testing::Host`](crate::testing::Host) in native tests.

use std::ops::Deref;
use std::time::Duration;

use prost::bytes::Bytes;
use prost_types::Timestamp;

use crate::caller::{Caller, Claims};
use crate::local::{self, Backfill, Migration};
use crate::random::Random;
use crate::scan::{Page, Pages, Range};
use crate::{alarm, imports};

/// The state and the log entry, read-only. Passed to queries.
#[derive(Debug)]
pub struct View(());

/// The state and the log entry. Passed to commands. Dereferences to [`View`].
#[derive(Debug)]
pub struct Context(View);

impl View {
    /// Returns the value stored under `key`.
    pub fn get(&self, key: &[u8]) -> Option<Bytes> {
        local::note(Migration::Inspected);
        _ = local::admit_read(key);
        imports::get(key).map(Bytes::from)
    }

    /// Returns the first `len` bytes of the value stored under `key`, or all of a shorter one. This
    /// copies less than [`get`](Self::get), for example to read the header of a large value.
    pub fn get_head(&self, key: &[u8], len: usize) -> Option<Vec<u8>> {
        local::note(Migration::Inspected);
        _ = local::admit_read(key);
        imports::get_head(key, len)
    }

    /// Reads one page of `range`. Later writes do not change it.
    pub fn scan(&self, range: &Range) -> Page {
        _ = local::admit_read(&range.start);
        self.scan_unguarded(range)
    }

    /// The same for the SDK, which also reads copies that are not complete.
    pub(crate) fn scan_unguarded(&self, range: &Range) -> Page {
        local::note(Migration::Inspected);
        if range.limit == 0 { Page::empty() } else { imports::scan(range) }
    }

    /// Returns an iterator over the pages of `range`. It borrows nothing, so a loop over it can
    /// write. Each page is read when the iterator reaches it.
    pub fn pages(&self, range: Range) -> Pages {
        Pages::new(range)
    }

    /// The number of keys in `range`, up to its limit. The host visits each of them, but copies
    /// nothing.
    pub fn count(&self, range: &Range) -> u64 {
        local::note(Migration::Inspected);
        _ = local::admit_read(&range.start);
        let is_empty = range.end.as_ref().is_some_and(|end| *end <= range.start);
        if is_empty { 0 } else { imports::count(range).into() }
    }

    /// The log index of this command, or for a query of the last command that it sees. Each call
    /// of a command has a higher one than the call before, unless the module declares
    /// [`shares_index`](crate::export!). Its own timers and handlers can share one in any case.
    /// For ids that are always unique, count in an [`Item`](crate::Item).
    pub fn index(&self) -> u64 {
        imports::index_and_time().0
    }

    /// Log time since 1970-01-01 UTC, in whole milliseconds. It is the same on every node and never
    /// decreases.
    pub fn now(&self) -> Duration {
        Duration::from_millis(self.now_ms())
    }

    /// Log time in milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        imports::index_and_time().1
    }

    /// Log time without outages, in milliseconds: each entry of the log adds at most two seconds.
    /// Measure leases with it. By log time, all of them would have expired after an outage of the
    /// cluster, before clients could renew them. Compare it only with itself.
    pub fn running_ms(&self) -> u64 {
        imports::running_ms()
    }

    /// In the handler of a timer, the time that was set, by its clock. That is before the present
    /// after an outage or a failure. `None` in other calls.
    pub fn due_ms(&self) -> Option<u64> {
        local::DUE_MS.get()
    }

    /// Log time as a `google.protobuf.Timestamp`.
    pub fn timestamp(&self) -> Timestamp {
        let now = self.now();
        Timestamp { seconds: now.as_secs() as i64, nanos: now.subsec_nanos() as i32 }
    }

    /// Who made this call. `None` if the client has not identified itself, and in `init`,
    /// `migrate`, the alarm and handlers. The result is the same on every node.
    pub fn caller(&self) -> Option<Caller> {
        imports::caller().map(Caller::new)
    }

    /// Who made the outermost call, if another module has made this one. Otherwise the
    /// [`caller`](Self::caller). Any module that a client calls can act under this name, so check
    /// the caller too.
    pub fn origin(&self) -> Option<Caller> {
        imports::origin().map(Caller::new)
    }

    /// The claims of the caller's JSON Web Token, if it has one. They are the same on every node.
    pub fn claims(&self) -> Option<Claims> {
        imports::claims().map(Claims::new)
    }

    /// Returns a random number generator, seeded by the log entry. Its numbers are the same on
    /// every node. Clients cannot predict them, but they are not secret. Each generator of a call
    /// has its own numbers.
    pub fn random(&self) -> Random {
        let number = local::GENERATORS.replace(local::GENERATORS.get() + 1);
        Random::new(imports::random()).nth(number)
    }
}

impl Context {
    pub(crate) const fn new() -> Self {
        Self(View(()))
    }

    /// Stores `value` under `key`. The call traps if one of them exceeds its
    /// [limit](crate::limits).
    pub fn put(&mut self, key: &[u8], value: &[u8]) {
        if let Some(declared) = local::DECLARED.get() {
            declared.writing(self, key, Some(value));
        }
        imports::put(key, value);
        if let Some(declared) = local::DECLARED.get() {
            declared.written(self, key, Some(value));
        }
    }

    /// Deletes `key`. Returns whether it existed.
    pub fn delete(&mut self, key: &[u8]) -> bool {
        if let Some(declared) = local::DECLARED.get() {
            declared.writing(self, key, None);
        }
        let existed = imports::delete(key);
        if let Some(declared) = local::DECLARED.get().filter(|_| existed) {
            declared.written(self, key, None);
        }
        existed
    }

    /// Sets the module's alarm: at this log time, in milliseconds since 1970, the function that
    /// [`export!`](crate::export!) gets as `alarm = ..` runs once, as a command. If the time has
    /// passed, it runs at once.
    ///
    /// The last call counts. If this command fails, the alarm stays as it was. If the alarm fails,
    /// its writes are undone, and it runs again after one second, then two, and so on up to a
    /// minute.
    ///
    /// In a module that declares its [collections](mod@crate::collections), this is one
    /// [`Timer`](crate::collections::Timer) among others. Otherwise, it shares the host's one alarm
    /// with all [schedules](crate::Schedule#without-a-declaration).
    ///
    /// This is the low-level layer. With a declaration, prefer [`Timer::set`](crate::Timer::set).
    pub fn alarm_at(&mut self, time_ms: u64) {
        match local::DECLARED.get() {
            Some(declared) => declared.set_alarm(self, Some(time_ms)),
            None => alarm::replace(time_ms.min(i64::MAX as u64)),
        }
    }

    /// Cancels the module's [alarm](Self::alarm_at).
    pub fn no_alarm(&mut self) {
        match local::DECLARED.get() {
            Some(declared) => declared.set_alarm(self, None),
            None => alarm::replace(alarm::NEVER),
        }
    }

    /// Begins a backfill: a migration in steps, for changes that exceed the limits of `migrate`.
    ///
    /// This is the low-level layer. With a declaration, prefer
    /// [`Migration::in_steps`](crate::collections::Migration::in_steps), which runs only once.
    ///
    /// Call it in `migrate`. Then the function that [`export!`](crate::export!) gets as
    /// `backfill = ..` runs repeatedly, each time as a command of its own. The first step gets an
    /// empty token, and each later one the token that the previous one has returned. An empty token
    /// ends the backfill. Until then, calls of this module fail with UNAVAILABLE, which clients
    /// retry, and its alarm waits. Other modules serve.
    ///
    /// ```
    /// use balsa_sdk::testing::Host;
    /// use balsa_sdk::{Bytes, Context, Map, Status, Version};
    ///
    /// const PRICES: Map<String, u64> = Map::new("prices");
    /// /// Since 0.2: the same by price.
    /// const BY_PRICE: Map<(u64, String), ()> = Map::new("by-price");
    ///
    /// // In a module: export!(ShopServer<MyShop>, migrate = migrate, backfill = index);
    /// fn migrate(ctx: &mut Context, from: Version) -> Result<(), Status> {
    ///     if from < Version::new(0, 2, 0) {
    ///         ctx.start_backfill();
    ///     }
    ///     Ok(())
    /// }
    ///
    /// fn index(ctx: &mut Context, token: Bytes) -> Result<Bytes, Status> {
    ///     let page = PRICES.range(ctx, ..).page(ctx, 1000, &token)?;
    ///     for (name, price) in page.entries {
    ///         BY_PRICE.insert(ctx, &(price, name), &())?;
    ///     }
    ///     Ok(page.next)
    /// }
    ///
    /// let mut host = Host::new();
    /// for n in 0..2500 {
    ///     host.change(|ctx| PRICES.insert(ctx, &format!("{n}"), &n)).unwrap();
    /// }
    /// host.migrate("0.1.0", migrate).unwrap();
    /// assert_eq!(host.backfill(index), Ok(3));
    /// let cheapest = host.read(|ctx| BY_PRICE.first(ctx)).unwrap();
    /// assert_eq!(cheapest, Some(((0, "0".to_owned()), ())));
    /// ```
    ///
    /// A step has the limits of a command. If it fails, its writes are undone, and it runs again
    /// later, like an alarm. If another version of the module takes over before the end, its own
    /// backfill begins, with an empty token. So a step must accept entries that were converted
    /// before.
    pub fn start_backfill(&mut self) {
        local::note(Migration::Converted);
        local::BACKFILL.set(Backfill::Begun);
        imports::backfill(&[]);
    }
}

impl Deref for Context {
    type Target = View;

    fn deref(&self) -> &View {
        &self.0
    }
}
