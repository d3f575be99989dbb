//! The rows that commands have lately read from the file.
//!
//! A search in redb's tree waits for main memory about a dozen times, even if all pages are cached.
//! Only the apply thread uses this cache, and only for the newest state, so the cache needs neither
//! locks nor versions.

use super::buffers::{Held, Value};
use super::table::{Hashed, Id, Table};

/// A larger row would displace many others, and copying it costs more than the search.
const ROW_BYTES_MAX: usize = 2048;
/// The memory of a row besides its bytes: its places in the table, which may be half empty.
const PLACE_BYTES: usize = 80;
/// A new row gives at most so many others a second chance, or it could walk the whole table.
const CHANCES_MAX: usize = 16;

/// Each of its rows is as the state has it. The default keeps no rows.
#[derive(Debug, Default)]
pub(in crate::storage) struct RowCache {
    bytes_max: usize,
    rows: Table<Row>,
    /// The row that is dropped next. This goes round all ids.
    hand: Id,
}

#[derive(Debug)]
struct Row {
    /// Is absent only while it is replaced.
    value: Option<Held>,
    /// Whether the row was read since the hand last passed it.
    was_read: bool,
}

impl RowCache {
    pub(in crate::storage) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub(in crate::storage) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    pub(in crate::storage) fn get(&mut self, key: Hashed<'_>) -> Option<&[u8]> {
        let (row, buffers) = self.rows.data_mut(self.rows.find(key)?);
        row.was_read = true;
        Some(buffers.get(row.value.as_ref()?).bytes())
    }

    /// Keeps a row that the cache lacks, if there can be room for it.
    pub(in crate::storage) fn add(&mut self, key: Hashed<'_>, value: &[u8]) {
        if self.has_room_for(key, value) {
            let value = Some(self.rows.buffers.hold(Value::Bytes(value)));
            self.rows.add(key, Row { value, was_read: false });
            self.shrink();
        }
    }

    /// Must be called for each change of the state. Rows that are only written are not added,
    /// because most of them, such as the lines of a history, are not read soon.
    pub(in crate::storage) fn update(&mut self, key: Hashed<'_>, value: Option<Value<'_>>) {
        let Some(id) = self.rows.find(key) else { return };
        if !value.is_some_and(|value| self.has_room_for(key, &value)) {
            return self.remove(id);
        }
        let (row, buffers) = self.rows.data_mut(id);
        buffers.replace(&mut row.value, value);
        self.shrink();
    }

    fn has_room_for(&self, key: Hashed<'_>, value: &[u8]) -> bool {
        let bytes = key.bytes.len() + value.len();
        bytes <= ROW_BYTES_MAX && bytes + PLACE_BYTES <= self.bytes_max
    }

    fn remove(&mut self, id: Id) {
        let mut row = self.rows.remove(id);
        self.rows.buffers.replace(&mut row.value, None);
    }

    /// The memory, with the places of rows that were dropped.
    fn bytes(&self) -> usize {
        self.rows.buffers.bytes() + self.rows.peak_len() * PLACE_BYTES
    }

    fn used_bytes(&self) -> usize {
        let buffers = &self.rows.buffers;
        buffers.bytes() - buffers.released_bytes() + self.rows.len() * PLACE_BYTES
    }

    /// Drops rows until the rest fits. A row that was read again gets a second chance.
    fn shrink(&mut self) {
        // An eighth is left for the places of dropped rows, which only rows of their size can use.
        let mut chances = CHANCES_MAX;
        while self.used_bytes() > self.bytes_max - self.bytes_max / 8 {
            self.hand = (self.hand + 1) % self.rows.peak_len() as Id;
            if !self.rows.has(self.hand) {
                continue;
            }
            if std::mem::take(&mut self.rows.data_mut(self.hand).0.was_read) && chances > 0 {
                chances -= 1;
            } else {
                self.remove(self.hand);
            }
        }

        // The sizes of the rows have changed.
        if self.bytes() > self.bytes_max {
            *self = Self::new(self.bytes_max);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(bytes: &[u8]) -> Hashed<'_> {
        Hashed::new(bytes)
    }

    #[test]
    fn a_row_follows_the_changes_of_its_key() {
        let mut cache = RowCache::new(1 << 20);
        for gone in [None, Some(Value::Bytes(&[0; ROW_BYTES_MAX]))] {
            cache.add(key(b"a"), b"1");
            cache.update(key(b"a"), Some(Value::Bytes(b"2")));
            assert_eq!(cache.get(key(b"a")), Some(&b"2"[..]));
            cache.update(key(b"a"), gone);
            assert_eq!(cache.get(key(b"a")), None);
        }
        cache.update(key(b"only written"), Some(Value::Bytes(b"3")));
        assert_eq!(cache.get(key(b"only written")), None);
    }

    #[test]
    fn a_row_that_is_read_often_outlasts_many_others_within_the_limit() {
        let mut cache = RowCache::new(20_000);
        cache.add(key(b"hot"), b"1");
        for number in (0..1000_u32).map(u32::to_be_bytes) {
            cache.add(key(&number), b"small");
            cache.update(key(&number), Some(Value::Bytes(&[0; 1000])));
            assert!(cache.get(key(b"hot")).is_some() && cache.bytes() <= 20_000);
        }
        assert!(cache.rows.len() <= 20);
        assert!(cache.get(key(&999_u32.to_be_bytes())).is_some());
        assert!(cache.get(key(&[0; 4])).is_none());
    }

    #[test]
    fn rows_of_ever_new_sizes_stay_within_the_limit() {
        let mut cache = RowCache::new(20_000);
        for number in 0..10_000_usize {
            cache.add(key(&number.to_be_bytes()), &vec![0; number / 20]);
            assert!(cache.bytes() <= 20_000);
        }
    }

    #[test]
    fn the_default_keeps_nothing() {
        let mut cache = RowCache::default();
        cache.add(key(b"a"), b"");
        assert!(cache.get(key(b"a")).is_none() && cache.bytes() == 0);
    }
}
