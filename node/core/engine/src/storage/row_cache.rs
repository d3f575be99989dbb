//! The rows that commands have read lately, by the hashes of their keys.
//!
//! A search in the changed rows and in redb's tree waits for main memory about a dozen times, even
//! if all pages are cached. A search here waits three times. Only the apply thread uses this cache,
//! and only for the newest state, so the cache needs neither locks nor versions.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, Hasher, RandomState};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Row;

/// A larger row would displace many others, and copying it costs more than the search.
const ROW_BYTES_MAX: usize = 2048;
/// The memory of a row besides its bytes: its places in the map and in the queue, which may both be
/// half empty, and the overhead of an allocation.
const PLACE_BYTES: usize = 128;
/// A new row gives at most so many others a second chance, or it could walk the whole queue.
const CHANCES_MAX: usize = 16;

/// Each of its rows is as the state has it, and may be a deleted one. The default keeps no rows.
#[derive(Debug, Default)]
pub(super) struct RowCache {
    bytes_max: usize,
    bytes: usize,
    /// Is random, so that clients cannot choose keys that make the map slow.
    seed: u64,
    /// Of two keys with the same hash, only one is kept.
    places: HashMap<u64, Place, BuildHasherDefault<AsItIs>>,
    /// The hash of each place, the oldest first.
    queue: VecDeque<u64>,
}

#[derive(Debug)]
struct Place {
    /// `None` if the row has become too large.
    row: Option<Row>,
    /// Whether the row was read since it last entered the queue.
    was_read: bool,
}

/// Hashes a number that is a hash already.
#[derive(Default)]
struct AsItIs(u64);

impl RowCache {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, seed: RandomState::new().hash_one(0), ..Self::default() }
    }

    pub(super) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    pub(super) fn get(&mut self, key: &[u8]) -> Option<&Row> {
        if self.bytes == 0 {
            return None;
        }
        let place = self.places.get_mut(&xxh3_64_with_seed(key, self.seed))?;
        let row = place.row.as_ref().filter(|row| row.key() == key)?;
        place.was_read = true;
        Some(row)
    }

    /// Keeps a row that a command has read from the state, if there can be room for it.
    pub(super) fn add(&mut self, key: &[u8], value: &[u8]) {
        let bytes = key.len() + value.len();
        if bytes > ROW_BYTES_MAX || bytes + PLACE_BYTES > self.bytes_max {
            return;
        }
        let place = Place { row: Some(Row::new(&[key], Some(value))), was_read: false };
        self.bytes += place.memory();
        match self.places.entry(xxh3_64_with_seed(key, self.seed)) {
            Entry::Occupied(mut entry) => self.bytes -= entry.insert(place).memory(),
            Entry::Vacant(entry) => {
                self.queue.push_back(*entry.key());
                entry.insert(place);
            }
        }
        self.shrink();
    }

    /// Must be called for each change of the state. Rows that are only written are not added,
    /// because most of them, such as the lines of a history, are not read soon.
    pub(super) fn update(&mut self, row: &Row) {
        if self.bytes == 0 {
            return;
        }
        let hash = xxh3_64_with_seed(row.key(), self.seed);
        let Some(place) = self.places.get_mut(&hash) else { return };
        self.bytes -= place.memory();
        place.row = (row.bytes() <= ROW_BYTES_MAX).then(|| row.clone());
        self.bytes += place.memory();
        self.shrink();
    }

    /// Drops the oldest rows until the rest fits. A row that was read again gets a second chance.
    fn shrink(&mut self) {
        let mut chances = CHANCES_MAX;
        while self.bytes > self.bytes_max {
            let hash = self.queue.pop_front().expect("each place is in the queue");
            let Entry::Occupied(mut entry) = self.places.entry(hash) else {
                unreachable!("a place is removed only together with its hash");
            };
            if std::mem::take(&mut entry.get_mut().was_read) && chances > 0 {
                chances -= 1;
                self.queue.push_back(hash);
            } else {
                self.bytes -= entry.remove().memory();
            }
        }
    }
}

impl Place {
    fn memory(&self) -> usize {
        PLACE_BYTES + self.row.as_ref().map_or(0, Row::bytes)
    }
}

impl Hasher for AsItIs {
    fn write(&mut self, _: &[u8]) {
        unreachable!("the keys of the map are numbers");
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value<'a>(cache: &'a mut RowCache, key: &[u8]) -> Option<Option<&'a [u8]>> {
        cache.get(key).map(Row::value)
    }

    #[test]
    fn a_row_follows_the_changes_of_its_key() {
        let mut cache = RowCache::new(1 << 20);
        cache.add(b"a", b"1");
        cache.update(&Row::new(&[b"a"], Some(b"2")));
        assert_eq!(value(&mut cache, b"a"), Some(Some(&b"2"[..])));
        cache.update(&Row::new(&[b"a"], None));
        assert_eq!(value(&mut cache, b"a"), Some(None));
        cache.update(&Row::new(&[b"a"], Some(&[0; ROW_BYTES_MAX])));
        assert_eq!(value(&mut cache, b"a"), None);
        cache.update(&Row::new(&[b"only written"], Some(b"3")));
        assert_eq!(value(&mut cache, b"only written"), None);
    }

    #[test]
    fn a_row_that_is_read_often_outlasts_many_others_within_the_limit() {
        let mut cache = RowCache::new(10_000);
        cache.add(b"hot", b"1");
        for key in (0..1000_u32).map(u32::to_be_bytes) {
            cache.add(&key, b"small");
            cache.update(&Row::new(&[&key], Some(&[0; 1000])));
            assert!(cache.get(b"hot").is_some());
            assert!(cache.bytes <= 10_000 && cache.queue.len() == cache.places.len());
        }
        assert!(cache.places.len() <= 10);
        assert!(cache.get(&999_u32.to_be_bytes()).is_some() && cache.get(&[0; 4]).is_none());
    }

    #[test]
    fn the_default_keeps_nothing() {
        let mut cache = RowCache::default();
        cache.add(b"a", b"");
        assert!(cache.get(b"a").is_none() && cache.places.capacity() == 0);
    }
}
