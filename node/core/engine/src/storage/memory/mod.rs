//! Rows in memory.
//!
//! One structure holds them: a [`table`], whose keys and values lie in [`buffers`], and whose keys can
//! have an [`order`]. A lookup or a change of a known key is one search in a hash table, and
//! allocates nothing. Only new keys need sorting.
//!
//! | table | has | is read by |
//! |---|---|---|
//! | [`Overlay`] | the writes of the running command | that command |
//! | [`Layer`] | the changes since a checkpoint, with the versions that views see | all threads |
//! | [`RowCache`] | rows that commands have read from the file | commands |

mod buffers;
mod cursor;
mod gaps;
mod layer;
mod order;
mod overlay;
mod row_cache;
mod table;

pub(super) use buffers::Value;
pub(super) use cursor::Cursor;
pub(super) use gaps::Gaps;
pub(crate) use layer::Layer;
pub use overlay::Overlay;
pub(crate) use overlay::Savepoint;
pub(super) use row_cache::RowCache;
pub(super) use table::Hashed;

/// A key and its value, or `None` if the row is deleted.
pub(super) type Change<'a> = (&'a [u8], Option<&'a [u8]>);

/// Gets the value of a row, if the row has one.
pub(super) type Read<'a> = dyn FnMut(&[u8]) + 'a;

/// The next item from one of the two ends.
pub(super) fn step<I: DoubleEndedIterator>(iterator: &mut I, reverse: bool) -> Option<I::Item> {
    if reverse { iterator.next_back() } else { iterator.next() }
}
