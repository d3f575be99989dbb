//! A Bloom filter with one hash, which saves most searches for keys that were not changed.

use xxhash_rust::xxh3::xxh3_64;

/// 128 KiB stay in a processor's cache. With the small rows that fit a checkpoint of 32 MiB, about
/// one in eight other keys passes. More rows only make that more.
const WORDS: usize = 16 * 1024;

/// Takes no memory until it has a key.
#[derive(Debug, Default)]
pub(super) struct Filter(Vec<u64>);

impl Filter {
    pub(super) fn add(&mut self, key: &[u8]) {
        if self.0.is_empty() {
            self.0 = vec![0; WORDS];
        }
        let (word, bit) = place(key);
        self.0[word] |= bit;
    }

    /// True for all keys that were added, and for some others.
    pub(super) fn may_have(&self, key: &[u8]) -> bool {
        let (word, bit) = place(key);
        self.0.get(word).is_some_and(|word| word & bit != 0)
    }
}

fn place(key: &[u8]) -> (usize, u64) {
    let hash = xxh3_64(key);
    ((hash / 64) as usize % WORDS, 1 << (hash % 64))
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
}
