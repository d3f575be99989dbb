//! What the SDK remembers during one call. On a node, each call begins with the initial values.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use crate::alarm::Scheduled;
use crate::context::Context;
use crate::effects::private::Handlers;
use crate::scan::Reader;
use crate::status::Status;

/// What the rest of the SDK asks of [`Collections`](crate::collections::Collections). Through a
/// trait, a module without a declaration contains none of their code.
pub(crate) trait Declared {
    /// Fails unless this state key is one of a declared collection, and the writer keeps its
    /// indexes up to date or it has none.
    fn admit(&self, stored_key: &[u8], keeps_indexes: bool) -> Result<(), Status>;
    /// The same before a plain [`Map`](crate::Map) with this name removes entries, but panics.
    fn admit_removal(&self, map: &str);
    /// Called before each put and delete.
    fn writing(&self, ctx: &mut Context, stored_key: &[u8], value: Option<&[u8]>);
    /// Called after each put, and each delete of a key that existed.
    fn written(&self, ctx: &mut Context, stored_key: &[u8], value: Option<&[u8]>);
    /// Fails while this index cannot be read, or cannot tell whether a new key is unique.
    fn expect_index(&self, name: &str, is_write: bool) -> Result<Listing, Status>;
    /// Fails the whole call if this state key is one of an incomplete copy, or of its indexes.
    fn admit_read(&self, stored_key: &[u8]) -> Result<(), Status>;
    /// Whether this is the name of an incomplete copy, or of one of its indexes.
    fn is_incomplete_copy(&self, name: &str) -> bool;
    /// A write has found that an entry lacks its row in this index.
    fn note_difference(&self, ctx: &mut Context, index: &str) -> Result<(), Status>;
    /// Sets the host's alarm for the first timer, entry of a schedule, or step of work.
    fn arm(&self, ctx: &mut Context) -> Result<(), Status>;
    /// Sets or cancels the timer of [`Context::alarm_at`].
    fn set_alarm(&self, ctx: &mut Context, time_ms: Option<u64>);
    /// Removes the entry of a schedule with this state key, if it waits for a retry.
    fn cancel_failed(&self, ctx: &mut Context, stored_key: &[u8]) -> bool;
}

/// The rows of an index that can be read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Listing {
    Exact,
    /// It is being repaired, and has rows that an earlier function has made.
    WithOldKeys,
}

/// What a `migrate` has done with its module's state.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Migration {
    Idle,
    /// It has looked for data to convert, or has planned work.
    Inspected,
    /// It has changed data, or begun a backfill.
    Converted,
}

/// The `backfill` of a module, during its activation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Backfill {
    /// A test gives it to its host later.
    Unknown,
    Absent,
    Idle,
    Begun,
}

/// Whose reads are checked for copies that are not complete.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Guard {
    /// The module has no copies, or the SDK itself reads.
    Off,
    Call,
    Invariant,
    /// An invariant has read such a copy, so its result does not count.
    VoidInvariant,
}

/// A step of a [migration in steps](crate::collections::Migration::in_steps).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Own,
    /// Its token comes from other code, which may have read another range.
    Inherited,
}

/// Gets the key of a put with its value, or that of a delete.
type Watcher = fn(&[u8], Option<&[u8]>);

thread_local! {
    pub(crate) static DECLARED: Cell<Option<&'static dyn Declared>> = const { Cell::new(None) };
    pub(crate) static HANDLERS: Cell<Handlers> = const { Cell::new(&[]) };
    /// The call is `init`, `migrate`, or a step of a backfill or of work on a collection.
    pub(crate) static IS_MIGRATING: Cell<bool> = const { Cell::new(false) };
    /// Only while the `migrate` of a module with a declaration runs.
    pub(crate) static MIGRATION: Cell<Option<Migration>> = const { Cell::new(None) };
    pub(crate) static BACKFILL: Cell<Backfill> = const { Cell::new(Backfill::Unknown) };
    /// The call has changed a row that is not the SDK's own. Only kept while [`IS_MIGRATING`].
    pub(crate) static HAS_CHANGED: Cell<bool> = const { Cell::new(false) };
    /// The state key of the row that a migration of each row is converting. Empty: none.
    pub(crate) static CONVERTED_ROW: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    /// That row's function has put or deleted a later row of the same map.
    pub(crate) static HAS_WRITTEN_AHEAD: Cell<bool> = const { Cell::new(false) };
    /// How many rows this step of such a migration converts at most.
    pub(crate) static BATCH_ROWS: Cell<u32> = const { Cell::new(1) };
    /// The SDK is writing to the copy of a map, which the module itself must not do.
    pub(crate) static IS_COPYING: Cell<bool> = const { Cell::new(false) };
    pub(crate) static GUARD: Cell<Guard> = const { Cell::new(Guard::Off) };
    pub(crate) static STEP: Cell<Option<Step>> = const { Cell::new(None) };
    /// The last index without a declaration that was seen to have its first rows.
    pub(crate) static FILLED_INDEX: Cell<&'static str> = const { Cell::new("") };
    /// Why a read had no rows, or a copy could not follow a write. The call fails with it, because
    /// `count` or `flatten` would turn that into a wrong answer, and `put` has no result.
    pub(crate) static UNREAD: Cell<Option<Status>> = const { Cell::new(None) };
    /// Bytes that removals have added to feeds.
    pub(crate) static REMOVAL_BYTES: Cell<u64> = const { Cell::new(0) };
    /// Changes with each put and delete. While it stays, what was read ahead is current.
    pub(crate) static WRITES: Cell<u32> = const { Cell::new(0) };
    /// The loops that are still reading the start of their range in batches.
    pub(crate) static READERS: Cell<Vec<Rc<RefCell<Reader>>>> = const { Cell::new(Vec::new()) };
    /// Tells those of a write. Through this pointer, only modules with a loop contain that code.
    pub(crate) static BEFORE_WRITE: Cell<Option<Watcher>> = const { Cell::new(None) };
    /// Calls of [`View::random`](crate::View::random).
    pub(crate) static GENERATORS: Cell<u64> = const { Cell::new(0) };
    /// The time that the call has given to [`Context::alarm_at`]; `u64::MAX`: it has cancelled.
    pub(crate) static ALARM_MS: Cell<Option<u64>> = const { Cell::new(None) };
    /// The time of the timer whose handler is running.
    pub(crate) static DUE_MS: Cell<Option<u64>> = const { Cell::new(None) };
    /// In a handler: the key of its effect, and whether the outcome is certain.
    pub(crate) static ANSWERED: Cell<Option<(String, bool)>> = const { Cell::new(None) };
    /// What schedules without a declaration have needed in this call.
    pub(crate) static SCHEDULED: Cell<Scheduled> = const { Cell::new(Scheduled::NONE) };
}

/// The result of a call, unless it rests on an index or a copy that could not be read.
pub(crate) fn checked<T>(result: Result<T, Status>) -> Result<T, Status> {
    UNREAD.take().map_or(result, Err)
}

/// Whether [`checked`] will fail the call.
pub(crate) fn has_unread() -> bool {
    UNREAD.take().map(|error| UNREAD.set(Some(error))).is_some()
}

/// The declaration, if reads must be checked. In a module without copies, this is no code.
#[inline(always)]
pub(crate) fn guarding() -> Option<&'static dyn Declared> {
    if GUARD.get() == Guard::Off { None } else { DECLARED.get() }
}

/// Must be called before each read, with its state key or the start of its range. Fails the whole
/// call if that is in a copy that is not complete.
#[inline(always)]
pub(crate) fn admit_read(stored_key: &[u8]) -> Result<(), Status> {
    guarding().map_or(Ok(()), |declared| declared.admit_read(stored_key))
}

/// Must be called before each put, and without a value before each delete. Not inlined, which
/// keeps modules small.
#[inline(never)]
pub(crate) fn before_write(key: &[u8], value: Option<&[u8]>) {
    if let Some(tell_readers) = BEFORE_WRITE.get() {
        tell_readers(key, value);
    }
    WRITES.set(WRITES.get().wrapping_add(1));
}

/// Notes what `migrate` has done, if that is running. Without a declaration, this is no code.
#[inline]
pub(crate) fn note(done: Migration) {
    if DECLARED.get().is_some() && MIGRATION.get().is_some_and(|before| before < done) {
        MIGRATION.set(Some(done));
    }
}

/// Begins a call of the test host.
#[cfg(not(target_arch = "wasm32"))]
pub(crate) fn reset(declared: Option<&'static dyn Declared>, handlers: Handlers) {
    HANDLERS.set(handlers);
    DECLARED.set(declared);
    IS_MIGRATING.set(false);
    MIGRATION.set(None);
    BACKFILL.set(Backfill::Unknown);
    HAS_CHANGED.set(false);
    CONVERTED_ROW.take();
    HAS_WRITTEN_AHEAD.set(false);
    BATCH_ROWS.set(1);
    IS_COPYING.set(false);
    GUARD.set(Guard::Call);
    STEP.set(None);
    FILLED_INDEX.set("");
    UNREAD.set(None);
    REMOVAL_BYTES.set(0);
    READERS.take();
    BEFORE_WRITE.set(None);
    GENERATORS.set(0);
    ALARM_MS.set(None);
    DUE_MS.set(None);
    ANSWERED.set(None);
    SCHEDULED.set(Scheduled::NONE);
}

/// Returns a function that restores what [`reset`] sets, after a call of another module.
#[cfg(not(target_arch = "wasm32"))]
pub(crate) fn save() -> impl FnOnce() {
    fn saved<T: Copy>(local: &'static std::thread::LocalKey<Cell<T>>) -> Box<dyn FnOnce()> {
        let value = local.get();
        Box::new(move || local.set(value))
    }
    let (unread, answered) = (UNREAD.take(), ANSWERED.take());
    let readers = READERS.take();
    let all = [
        saved(&HANDLERS),
        saved(&DECLARED),
        saved(&IS_MIGRATING),
        saved(&MIGRATION),
        saved(&BACKFILL),
        saved(&GUARD),
        saved(&STEP),
        saved(&FILLED_INDEX),
        Box::new(move || UNREAD.set(unread)),
        saved(&REMOVAL_BYTES),
        Box::new(move || READERS.set(readers)),
        saved(&BEFORE_WRITE),
        saved(&GENERATORS),
        saved(&ALARM_MS),
        saved(&DUE_MS),
        Box::new(move || ANSWERED.set(answered)),
        saved(&SCHEDULED),
    ];
    move || all.into_iter().for_each(|restore| restore())
}
