//! The writes of one command, which it can undo.

use super::Change;
use super::buffers::{Held, Value};
use super::order::Order;
use super::table::{Hashed, Id, Table};

/// Changes on top of other rows, for one thread.
#[derive(Debug, Default)]
pub struct Overlay {
    /// A deleted row has no value.
    rows: Table<Option<Held>>,
    order: Order,
    /// The writes since the first savepoint that has not ended.
    undo: Vec<Write>,
    /// The length of `undo` at the last savepoint, if there is one.
    saved_at: Option<usize>,
}

#[derive(Debug)]
struct Write {
    id: Id,
    len: Option<usize>,
    /// The change that it has replaced.
    before: Option<Option<Held>>,
}

/// A point of the running command to which it can go back. Savepoints end in reverse order.
#[must_use]
pub(crate) struct Savepoint(Option<usize>);

/// The length of a row's value; `None` if the row is deleted.
type Len = Option<usize>;

impl Overlay {
    /// Sets the value of a key, or deletes it.
    pub fn insert(&mut self, key: &[u8], value: Option<&[u8]>) {
        let key = Hashed::new(key);
        let known = self.rows.find(key);
        let id = known.unwrap_or_else(|| {
            let id = self.rows.add(key, None);
            self.order.insert(&self.rows, id);
            id
        });

        let (held, buffers) = self.rows.data_mut(id);
        if self.saved_at.is_some() {
            let before = known.map(|_| held.take());
            self.undo.push(Write { id, len: value.map(<[u8]>::len), before });
        }
        buffers.replace(held, value.map(Value::Bytes));
    }

    /// The value of `key`, or `Some(None)` if it was deleted; `None` if it was not changed.
    pub(in crate::storage) fn get(&self, key: Hashed<'_>) -> Option<Option<&[u8]>> {
        Some(self.value(self.rows.find(key)?).map(Value::bytes))
    }

    fn value(&self, id: Id) -> Option<Value<'_>> {
        self.rows.data(id).as_ref().map(|held| self.rows.buffers.get(held))
    }

    /// The rows from `start` up to `end` (not included; `None`: to the last), from both sides.
    pub fn range<'a>(
        &'a self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = Change<'a>> + use<'a> {
        let ids = self.order.range(&self.rows, start, end);
        ids.map(|id| (self.rows.key(id), self.value(id).map(Value::bytes)))
    }

    /// All rows, in order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = Change<'_>> {
        self.range(b"", None)
    }

    /// The same, for another table.
    pub(in crate::storage) fn values(&self) -> impl Iterator<Item = (&[u8], Option<Value<'_>>)> {
        self.order.range(&self.rows, b"", None).map(|id| (self.rows.key(id), self.value(id)))
    }

    /// How many rows were changed.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether nothing was changed.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Forgets all changes, and keeps some memory for the next ones.
    pub(in crate::storage) fn clear(&mut self) {
        assert!(self.saved_at.is_none(), "a savepoint could still undo these writes");
        if self.rows.peak_len() > 0 {
            self.rows.clear();
            self.order.clear();
        }
    }

    pub(in crate::storage) fn savepoint(&mut self) -> Savepoint {
        Savepoint(self.saved_at.replace(self.undo.len()))
    }

    /// Each write since the last savepoint: its key, the change that it has replaced, and its own.
    pub(in crate::storage) fn recent(&self) -> impl Iterator<Item = (&[u8], Option<Len>, Len)> {
        let saved_at = self.saved_at.expect("there is a savepoint to count from");
        let len_of = |held: &Option<Held>| held.as_ref().map(|it| self.rows.buffers.get(it).len());
        let writes = self.undo[saved_at..].iter();
        writes.map(move |it| (self.rows.key(it.id), it.before.as_ref().map(len_of), it.len))
    }

    /// Keeps the writes since a savepoint. An earlier one can still undo them.
    pub(in crate::storage) fn release(&mut self, Savepoint(earlier): Savepoint) {
        debug_assert!(self.saved_at.is_some(), "the savepoint is of another overlay");
        self.saved_at = earlier;
        if earlier.is_none() {
            let replaced = self.undo.drain(..).filter_map(|write| write.before.flatten());
            replaced.for_each(|held| self.rows.buffers.release(held));
        }
    }

    /// Undoes the writes since a savepoint.
    pub(in crate::storage) fn roll_back_to(&mut self, Savepoint(earlier): Savepoint) {
        let saved_at = std::mem::replace(&mut self.saved_at, earlier);
        let saved_at = saved_at.expect("the writes since the savepoint were recorded");
        for Write { id, before, .. } in self.undo.drain(saved_at..).rev() {
            let (held, buffers) = self.rows.data_mut(id);
            buffers.replace(held, None);
            match before {
                Some(before) => *held = before,
                None => {
                    self.order.remove(&self.rows, id);
                    self.rows.remove(id);
                }
            }
        }
    }
}
