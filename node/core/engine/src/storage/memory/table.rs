//! A hash table of rows, each of which has a number.

use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use hashbrown::HashTable;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::buffers::{Buffers, Held, Value};

/// Is random, so that clients cannot choose keys that make a table slow.
static SEED: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(0));

/// The number of a row. A new row can get the number of a removed one.
pub(super) type Id = u32;

/// A key with its hash, for searches in several tables.
#[derive(Debug, Clone, Copy)]
pub(in crate::storage) struct Hashed<'a> {
    pub(in crate::storage) bytes: &'a [u8],
    hash: u32,
}

/// Keys, each with a `T`, whose values lie in the table's buffers too.
#[derive(Debug)]
pub(super) struct Table<T> {
    pub(super) buffers: Buffers,
    rows: Vec<Option<(Held, T)>>,
    /// Has the hashes too, so that it grows without reading a key.
    ids: HashTable<(u32, Id)>,
    vacant: Vec<Id>,
}

impl<'a> Hashed<'a> {
    pub(in crate::storage) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, hash: xxh3_64_with_seed(bytes, *SEED) as u32 }
    }
}

/// The hash table uses the lowest and the highest bits of a hash.
fn widened(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self::with_capacity(Buffers::default(), 0)
    }
}

impl<T> Table<T> {
    fn with_capacity(buffers: Buffers, rows: usize) -> Self {
        let ids = HashTable::with_capacity(rows);
        Self { buffers, rows: Vec::with_capacity(rows), ids, vacant: Vec::new() }
    }

    /// An empty table that inherits the buffers, and needs not grow for about as many rows.
    pub(super) fn successor(&mut self) -> Self {
        Self::with_capacity(self.buffers.successor(), self.rows.len() + self.rows.len() / 8)
    }

    #[inline]
    pub(super) fn find(&self, key: Hashed<'_>) -> Option<Id> {
        let is_key = |&(hash, id): &(u32, Id)| hash == key.hash && self.key(id) == key.bytes;
        self.ids.find(widened(key.hash), is_key).map(|(_, id)| *id)
    }

    /// Adds a key that the table lacks.
    pub(super) fn add(&mut self, key: Hashed<'_>, data: T) -> Id {
        debug_assert!(self.find(key).is_none(), "a key would have two rows");
        let id = self.vacant.pop().unwrap_or_else(|| {
            self.rows.push(None);
            Id::try_from(self.rows.len() - 1).expect("so many rows fit no memory")
        });
        self.rows[id as usize] = Some((self.buffers.hold(Value::Bytes(key.bytes)), data));
        self.ids.insert_unique(widened(key.hash), (key.hash, id), |(hash, _)| widened(*hash));
        id
    }

    /// The caller releases the values in the result.
    pub(super) fn remove(&mut self, id: Id) -> T {
        let hash = widened(Hashed::new(self.key(id)).hash);
        self.ids.find_entry(hash, |(_, other)| *other == id).expect("each row is hashed").remove();
        self.vacant.push(id);

        let (key, data) = self.rows[id as usize].take().expect("the row has a key");
        self.buffers.release(key);
        data
    }

    #[inline]
    pub(super) fn key(&self, id: Id) -> &[u8] {
        let (key, _) = self.rows[id as usize].as_ref().expect("the row was not removed");
        self.buffers.get(key).bytes()
    }

    #[inline]
    pub(super) fn data(&self, id: Id) -> &T {
        &self.rows[id as usize].as_ref().expect("the row was not removed").1
    }

    pub(super) fn data_mut(&mut self, id: Id) -> (&mut T, &mut Buffers) {
        let (_, data) = self.rows[id as usize].as_mut().expect("the row was not removed");
        (data, &mut self.buffers)
    }

    /// Whether a row has this number now.
    pub(super) fn has(&self, id: Id) -> bool {
        self.rows.get(id as usize).is_some_and(Option::is_some)
    }

    pub(super) fn len(&self) -> usize {
        self.ids.len()
    }

    /// The most rows that it has had. All numbers are below this.
    pub(super) fn peak_len(&self) -> usize {
        self.rows.len()
    }

    /// Removes all rows, in a time that depends only on their number.
    pub(super) fn clear(&mut self) {
        if self.ids.capacity() > 64 * self.rows.len().max(16) {
            self.ids = HashTable::new();
            self.rows = Vec::new();
        }
        self.ids.clear();
        self.rows.clear();
        self.vacant.clear();
        self.buffers.clear();
    }
}
