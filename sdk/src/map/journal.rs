//! Changes in the order of the log.

mod follow;

use std::fmt;
use std::marker::PhantomData;
use std::mem::take;

use prost::bytes::Bytes;

use super::Map;
use crate::abi::Kind;
use crate::collections::Collection;
use crate::context::{Context, View};
use crate::key::{Key, KeyType};
use crate::name;
use crate::scan::Range;
use crate::status::Status;
use crate::value::Value;

pub(crate) use follow::Following;

/// The log index of a change, its number in the journal, and a number that counts its rows up to 0.
/// Only changes above [`PART_BYTES`] have several rows.
type Row = (u64, u64, i8);

/// Bytes of a change in one row.
const PART_BYTES: usize = 1024 * 1024;
/// Rows that one [`Journal::trim`] deletes.
const TRIMMED_ROWS_MAX: usize = 5_000;

/// Changes in the order of the log, for [live streams](crate::Sender#live-streams) that send each
/// of them: `const SALES: Journal<Sale> = Journal::new("sales");`
///
/// ```
/// use balsa_sdk::testing::{Host, Live};
/// use balsa_sdk::{Bytes, Context, Journal, Sender, Status, View};
///
/// #[derive(Clone, PartialEq, prost::Message)]
/// struct Sale {
///     #[prost(bytes = "bytes", tag = "1")]
///     cursor: Bytes,
///     #[prost(string, tag = "2")]
///     name: String,
/// }
///
/// const SALES: Journal<String> = Journal::new("sales");
///
/// fn sell(ctx: &mut Context, names: [&str; 2]) -> Result<(), Status> {
///     for name in names {
///         SALES.append(ctx, &name.to_owned())?;
///     }
///     SALES.trim(ctx, 1000).map(drop)
/// }
///
/// /// Sends the sales behind a cursor, and then each new one.
/// fn follow(ctx: &View, cursor: Bytes, out: &mut Sender<Sale>) -> Result<(), Status> {
///     SALES.follow(ctx, &cursor, out, |cursor, name| Some(Sale { cursor, name }))
/// }
///
/// let mut host = Host::new();
/// host.command(sell, ["apple", "pear"]).unwrap();
/// let sales = Live::new(follow, Bytes::new()).next(&mut host).unwrap();
/// // A client that has got only the first one continues with the second.
/// let rest = Live::new(follow, sales[0].cursor.clone()).next(&mut host).unwrap();
/// assert_eq!((&*sales[0].name, &rest[..]), ("apple", &sales[1..]));
/// ```
///
/// For the changes of a map, use a [`Feed`](crate::collections::Feed).
///
/// The journal is stored as a [`Map`] with this name, so no other map can have it.
pub struct Journal<T> {
    rows: Map<Row, Bytes>,
    change: PhantomData<fn() -> T>,
}

/// Changes of a [`Journal`]. See [`Journal::after`].
#[derive(Debug, Clone, PartialEq)]
pub struct Changes<T> {
    /// The log index of each change, and the change.
    pub changes: Vec<(u64, T)>,
    /// There are no other changes up to this log index.
    pub index: u64,
    /// Whether there are more after it.
    pub has_more: bool,
}

impl<T> Journal<T> {
    /// Creates a journal. The name is that of a [`Map`].
    pub const fn new(name: &'static str) -> Self {
        Self { rows: Map::new(name), change: PhantomData }
    }

    /// Where changes after a log index are stored, for
    /// [`Sender::wait_for`](crate::Sender::wait_for). A stream that uses
    /// [`follow`](Self::follow) does not need it.
    pub fn range_after(&self, index: u64) -> Range {
        let first = self.rows.stored_key(&first_after(index));
        name::map_range(self.rows.name()).starting_at(&first)
    }

    /// Deletes the oldest changes, so that about `keep` are left. One call deletes at most 5000
    /// changes, or 32 MiB. Returns whether to call it again.
    pub fn trim(&self, ctx: &mut Context, keep: u64) -> Result<bool, Status> {
        let (Some(first), Some((_, last, _))) = (self.first(ctx)?, self.last(ctx)?) else {
            return Ok(false);
        };
        let (_, number, part) = first;
        // The oldest one that is left only shows up to where changes were deleted.
        let oldest = last.saturating_sub(keep);
        if number >= oldest {
            return Ok(false);
        }
        let surplus = usize::try_from(oldest - number).unwrap_or(usize::MAX);
        let rows_of_first = 1 + usize::from(part.unsigned_abs());
        // Only one page, because large values cost much fuel. It begins at the first row, so that
        // the host does not step over deleted ones again.
        let rows = self.rows.range(ctx, first..).into_range().keys_only().page_bytes(PART_BYTES);
        let limit = surplus.saturating_add(rows_of_first).min(TRIMMED_ROWS_MAX);
        let page = ctx.scan(&rows.limit(limit));
        let prefix_len = self.rows.name().len() + 1;
        for (key, _) in &page {
            if Row::read(&mut &key[prefix_len..]).is_none_or(|(_, number, _)| number >= oldest) {
                return Ok(false);
            }
            ctx.delete(key);
        }
        Ok(page.has_more())
    }

    /// Deletes the oldest rows until they are so many bytes, but not the newest one.
    pub(crate) fn free(&self, ctx: &mut Context, mut bytes: u64) {
        while bytes > 0 {
            let page = ctx.scan(&name::map_range(self.rows.name()).limit(1));
            let Some((key, value)) = page.iter().next().filter(|_| page.has_more()) else { return };
            bytes = bytes.saturating_sub((key.len() + value.len()) as u64);
            ctx.delete(key);
        }
    }

    fn first(&self, view: &View) -> Result<Option<Row>, Status> {
        self.rows.range(view, ..).limit(1).keys().next().transpose()
    }

    /// The last row up to a log index.
    fn before(&self, view: &View, index: u64) -> Result<Option<Row>, Status> {
        let rows = self.rows.range(view, ..first_after(index));
        rows.reverse().limit(1).keys().next().transpose()
    }

    fn last(&self, view: &View) -> Result<Option<Row>, Status> {
        self.rows.range(view, ..).reverse().limit(1).keys().next().transpose()
    }
}

impl<T: Value> Journal<T> {
    /// Adds a change at the log index of this command. Returns its number, which counts all changes
    /// from 0. A change can have several megabytes. Fails like [`Map::insert`].
    pub fn append(&self, ctx: &mut Context, change: &T) -> Result<u64, Status> {
        let number = self.last(ctx)?.map_or(0, |(_, last, _)| last + 1);
        let stored = Bytes::from(change.to_stored());
        let last = stored.len().saturating_sub(1) / PART_BYTES;
        for part in 0..=last {
            let end = stored.len().min((part + 1) * PART_BYTES);
            let row = (ctx.index(), number, -((last - part) as i8));
            self.rows.insert(ctx, &row, &stored.slice(part * PART_BYTES..end))?;
        }
        Ok(number)
    }

    /// Returns the changes after a log index, in order: at most `bytes`, but all of at least one
    /// command. Changes of one command stay together, so a client can only continue at an index if
    /// it has got them in one message. With a message for each, use [`follow`](Self::follow).
    ///
    /// In a command, and in a query that a command has called, more changes can follow at the
    /// present index. A reader there must leave those of that index for its next read.
    ///
    /// Fails with OUT_OF_RANGE if some of them were deleted by [`trim`](Self::trim), if a restore
    /// has lost `index`, or if `index` is ahead of the log and the read is not a stale one. A
    /// cluster that was set up again can reach `index` anew. To detect that too, store a random
    /// number with the journal, and let clients send it back with the index.
    pub fn after(&self, view: &View, index: u64, bytes: usize) -> Result<Changes<T>, Status> {
        view.check_index(index)?;
        let mut found =
            Changes { changes: Vec::new(), index: view.index().max(index), has_more: false };
        let (mut read, mut change) = (0, Vec::new());
        // Looks no further back than needed: deleted rows take time, too.
        let mut is_oldest = self.before(view, index)?.is_none();
        for row in self.rows.range(view, first_after(index)..) {
            let ((at, number, part), stored) = row?;
            if take(&mut is_oldest) && number > 0 {
                return Err(trimmed(index, at));
            }
            read += stored.len();
            if read > bytes && found.changes.first().is_some_and(|(first, _)| *first != at) {
                found.changes.retain(|(index, _)| *index != at);
                found.index = found.changes.last().map_or(index, |(last, _)| *last);
                found.has_more = true;
                break;
            }
            // A change in one row is not copied.
            if part < 0 || !change.is_empty() {
                change.extend_from_slice(&stored);
            }
            if part == 0 {
                let whole = if change.is_empty() { stored } else { take(&mut change).into() };
                found.changes.push((at, T::from_stored(whole)?));
            }
        }
        Ok(found)
    }

    #[doc(hidden)]
    pub const fn declare(&self, value: (&'static str, &'static str)) -> Collection {
        Collection::new(self.rows.name(), Kind::Journal, KeyType::NONE).of::<T>(value)
    }
}

fn first_after(index: u64) -> Row {
    (index.saturating_add(1), 0, i8::MIN)
}

#[cold]
#[inline(never)]
fn trimmed(index: u64, oldest: u64) -> Status {
    Status::out_of_range(format!(
        "changes after log index {index} were deleted; those after {oldest} are kept"
    ))
}

impl<T> fmt::Debug for Journal<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Journal({})", self.rows.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::Code;
    use crate::testing::Host;

    const LINES: Journal<String> = Journal::new("lines");

    /// Appends these lines in one command.
    fn append(host: &mut Host, lines: &[&str]) {
        let lines = lines.iter().map(|line| (*line).to_owned());
        let append = |ctx: &mut Context| lines.map(|line| LINES.append(ctx, &line)).collect();
        let _: Vec<u64> = host.change(append).unwrap();
    }

    fn after(host: &mut Host, index: u64, bytes: usize) -> Result<Changes<String>, Status> {
        host.read(|view| LINES.after(view, index, bytes))
    }

    fn lines(found: &Changes<String>) -> Vec<(u64, &str)> {
        found.changes.iter().map(|(index, line)| (*index, line.as_str())).collect()
    }

    #[test]
    fn changes_come_in_order_and_those_of_a_command_together() {
        let mut host = Host::new();
        append(&mut host, &["a"]);
        append(&mut host, &["b", "c", "d"]);
        append(&mut host, &["e"]);
        let all = after(&mut host, 0, 1000).unwrap();
        assert_eq!(lines(&all), [(1, "a"), (2, "b"), (2, "c"), (2, "d"), (3, "e")]);
        assert_eq!((all.index, all.has_more), (3, false));
        let page = after(&mut host, 1, 1).unwrap();
        assert_eq!(lines(&page), [(2, "b"), (2, "c"), (2, "d")], "although that is more");
        assert_eq!((page.index, page.has_more), (2, true));
        // Each stored line has three bytes: a second command would fit only in part.
        let page = after(&mut host, 0, 8).unwrap();
        assert_eq!((lines(&page), page.index), (vec![(1, "a")], 1));
        assert_eq!(after(&mut host, 3, 1000).unwrap().changes, []);
    }

    #[test]
    fn what_was_trimmed_is_out_of_range() {
        let mut host = Host::new();
        for _ in 0..10 {
            append(&mut host, &["x", "y"]);
        }
        assert_eq!(host.change(|ctx| LINES.trim(ctx, 6)), Ok(false));
        assert_eq!(after(&mut host, 7, 1000).unwrap().changes.len(), 6);
        assert_eq!(after(&mut host, 6, 1000).unwrap_err().code(), Code::OutOfRange);
        host.change(|ctx| LINES.trim(ctx, 0)).unwrap();
        assert_eq!(after(&mut host, 9, 1000).unwrap_err().code(), Code::OutOfRange);
        append(&mut host, &["z"]);
        let last = after(&mut host, 11, 1000).unwrap();
        assert_eq!(lines(&last), [(13, "z")]);
    }

    #[test]
    fn an_index_that_a_restore_has_lost_is_out_of_range() {
        let mut host = Host::new();
        append(&mut host, &["in the backup"]);
        host.restore_at(1000);
        append(&mut host, &["new"]);
        for lost in [2, 999] {
            assert_eq!(after(&mut host, lost, 1000).unwrap_err().code(), Code::OutOfRange);
        }
        for kept in [1, 1000] {
            assert_eq!(lines(&after(&mut host, kept, 1000).unwrap()), [(1001, "new")]);
        }
    }

    #[test]
    fn only_a_stale_read_can_be_behind_an_index() {
        let mut host = Host::new();
        append(&mut host, &["a"]);
        host.set_stale(false);
        assert_eq!(after(&mut host, 2, 1000).unwrap_err().code(), Code::OutOfRange);
        host.set_stale(true);
        let found = after(&mut host, 2, 1000).unwrap();
        assert_eq!((found.changes, found.index), (vec![], 2), "it does not go back");
    }

    #[test]
    fn one_call_deletes_a_limited_number_of_changes() {
        let mut host = Host::new();
        let text = "x".to_owned();
        let append =
            |ctx: &mut Context| (0..6000).try_for_each(|_| LINES.append(ctx, &text).map(drop));
        host.change(append).unwrap();
        assert_eq!(host.change(|ctx| LINES.trim(ctx, 0)), Ok(true));
        assert_eq!((host.change(|ctx| LINES.trim(ctx, 0)), host.state().len()), (Ok(false), 1));
    }

    #[test]
    fn one_call_deletes_at_most_32_mib() {
        let mut host = Host::new();
        let large = "x".repeat(PART_BYTES - 8);
        for _ in 0..40 {
            append(&mut host, &[&large]);
        }
        assert_eq!((host.change(|ctx| LINES.trim(ctx, 0)), host.state().len()), (Ok(true), 8));
    }

    #[test]
    fn a_change_can_be_larger_than_a_row() {
        let mut host = Host::new();
        let large = "x".repeat(3 * PART_BYTES);
        append(&mut host, &[&large, "small", ""]);
        assert_eq!(host.state().len(), 6);
        let all = after(&mut host, 0, 1).unwrap();
        assert_eq!(lines(&all), [(1, &*large), (1, "small"), (1, "")]);
        let trimmed = host.change(|ctx| LINES.trim(ctx, 1));
        assert_eq!((trimmed, host.state().len()), (Ok(false), 2), "all rows of it are deleted");
    }
}
