//! A Bloom filter with one hash, which saves most searches for keys that were not changed.

use xxhash_rust::xxh3::xxh3_64;

/// 128 KiB stay in a processor's cache. With the small rows that fit a checkpoint of 32 MiB, about
/// one in eight other keys passes.
const WORDS: usize = 16 * 1024;
/// With more keys than this, a filter should be replaced by a [large](Filter::large) one.
pub(super) const SMALL_KEYS_MAX: usize = 8 * WORDS;
/// Enough for a checkpoint of 256 MiB. There is no third size, because commands and queries wait
/// while a filter is filled.
const LARGE_WORDS: usize = 8 * WORDS;

/// Takes no memory until it has a key.
#[derive(Debug, Default)]
pub(super) struct Filter(Vec<u64>);

impl Filter {
    /// A filter of these keys, with room for many more.
    #[cold]
    pub(super) fn large<'a>(keys: impl Iterator<Item = &'a [u8]>) -> Self {
        let mut filter = Self(vec![0; LARGE_WORDS]);
        keys.for_each(|key| filter.add(key));
        filter
    }

    /// Whether a large filter would be better for so many keys.
    pub(super) fn is_too_small_for(&self, keys: usize) -> bool {
        keys > SMALL_KEYS_MAX && self.0.len() < LARGE_WORDS
    }

    pub(super) fn add(&mut self, key: &[u8]) {
        if self.0.is_empty() {
            self.0 = vec![0; WORDS];
        }
        let (word, bit) = self.place(key);
        self.0[word] |= bit;
    }

    /// True for all keys that were added, and for some others.
    pub(super) fn may_have(&self, key: &[u8]) -> bool {
        let (word, bit) = self.place(key);
        self.0.get(word).is_some_and(|word| word & bit != 0)
    }

    fn place(&self, key: &[u8]) -> (usize, u64) {
        // Both sizes are powers of two.
        let mask = self.0.len().saturating_sub(1);
        let hash = xxh3_64(key);
        ((hash / 64) as usize & mask, 1 << (hash % 64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_added_keys_pass_and_few_others() {
        let mut filter = Filter::default();
        (0..50_000_u32).for_each(|key| filter.add(&key.to_be_bytes()));
        let passes = |key: &u32| filter.may_have(&key.to_be_bytes());
        assert_eq!((0..50_000).filter(passes).count(), 50_000);
        assert!((50_000..100_000).filter(passes).count() < 2_500);
    }

    #[test]
    fn a_large_filter_passes_as_few_with_eight_times_the_keys() {
        let keys: Vec<_> = (0..400_000_u32).map(u32::to_be_bytes).collect();
        let filter = Filter::large(keys.iter().map(|key| &key[..]));
        assert!(!filter.is_too_small_for(keys.len()));
        assert!(keys.iter().all(|key| filter.may_have(key)));
        let passes = |key: &u32| filter.may_have(&key.to_be_bytes());
        assert!((400_000..450_000).filter(passes).count() < 2_500);
    }
}
