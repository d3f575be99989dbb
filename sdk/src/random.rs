//! A deterministic random number generator: xoshiro256**, seeded with 32 bytes from the log entry.

/// A random number generator with the same results on every node. See
/// [`View::random`](crate::View::random).
///
/// It is small and fast, and good enough for sampling, jitter and names. Do not use it for secrets:
/// every node knows the seed. [`seed`](Self::seed) returns a seed for other generators.
#[derive(Debug, Clone)]
pub struct Random {
    state: [u64; 4],
}

impl Random {
    pub(crate) fn new(seed: [u8; 32]) -> Self {
        let mut state = [0; 4];
        for (word, bytes) in state.iter_mut().zip(seed.as_chunks().0) {
            *word = u64::from_le_bytes(*bytes);
        }
        // With a state of zeros, which only a test would set, the generator returns only zeros.
        if state == [0; 4] {
            state = [1, 2, 3, 4];
        }
        Self { state }
    }

    /// The generator with this number among those of one seed. The first one is this one.
    pub(crate) fn nth(mut self, number: u64) -> Self {
        if number > 0 {
            // SplitMix64, which the authors of xoshiro recommend for seeds.
            let mut mixed = number;
            for word in &mut self.state {
                mixed = (mixed ^ *word).wrapping_add(0x9e37_79b9_7f4a_7c15);
                mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
                mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
                *word = mixed ^ (mixed >> 31);
            }
        }
        self
    }

    /// Returns 64 random bits.
    pub fn u64(&mut self) -> u64 {
        let [a, b, c, d] = &mut self.state;
        let result = b.wrapping_mul(5).rotate_left(7).wrapping_mul(9);
        let shifted = *b << 17;
        *c ^= *a;
        *d ^= *b;
        *b ^= *c;
        *a ^= *d;
        *c ^= shifted;
        *d = d.rotate_left(45);
        result
    }

    /// Returns a number less than `end`, or 0 if `end` is 0. The bias is less than `end` / 2^64.
    pub fn below(&mut self, end: u64) -> u64 {
        ((u128::from(self.u64()) * u128::from(end)) >> 64) as u64
    }

    /// Fills `bytes` with random bytes.
    pub fn fill(&mut self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&self.u64().to_le_bytes()[..chunk.len()]);
        }
    }

    /// Returns a seed for another generator.
    pub fn seed(&mut self) -> [u8; 32] {
        let mut seed = [0; 32];
        self.fill(&mut seed);
        seed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sequence_is_the_published_one() {
        // Results of the reference implementation by Blackman and Vigna, for the state 1, 2, 3, 4.
        let mut seed = [0; 32];
        for (word, value) in seed.chunks_mut(8).zip(1_u64..) {
            word.copy_from_slice(&value.to_le_bytes());
        }
        let mut random = Random::new(seed);
        assert_eq!([random.u64(), random.u64(), random.u64()], [11_520, 0, 1_509_978_240]);
    }

    #[test]
    fn each_generator_of_a_call_has_its_own_numbers() {
        let mut host = crate::testing::Host::new();
        host.set_random([7; 32]);
        let mut draw = || host.read(|ctx| Ok([(); 50].map(|()| ctx.random().u64()))).unwrap();
        let numbers = draw();
        assert_eq!(std::collections::BTreeSet::from(numbers).len(), 50);
        assert_eq!(numbers[0], Random::new([7; 32]).u64());
        assert_eq!(draw(), numbers, "as on every node");
    }

    #[test]
    fn a_seed_of_zeros_works() {
        let mut random = Random::new([0; 32]);
        assert_ne!(random.u64(), random.u64());
    }

    #[test]
    fn below_returns_every_number_below_its_limit() {
        let mut random = Random::new([7; 32]);
        let mut seen = [false; 6];
        for _ in 0..200 {
            seen[random.below(6) as usize] = true;
        }
        assert_eq!(seen, [true; 6]);
        assert_eq!(random.below(0), 0);
    }

    #[test]
    fn fill_works_for_any_length() {
        let mut bytes = [0; 13];
        Random::new([3; 32]).fill(&mut bytes);
        assert!(bytes[8..].iter().any(|byte| *byte != 0));
    }
}
