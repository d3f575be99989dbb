//! Random choices, which are the same for a seed on every platform.

use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, SeedableRng};

#[derive(Debug)]
pub(crate) struct Dice(Xoshiro256PlusPlus);

impl Dice {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Xoshiro256PlusPlus::seed_from_u64(seed))
    }

    pub(crate) fn bits(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// A number below `end`, or 0 if there is none.
    pub(crate) fn below(&mut self, end: usize) -> usize {
        ((u128::from(self.bits()) * end as u128) >> 64) as usize
    }

    pub(crate) fn percent(&mut self, chance: usize) -> bool {
        self.below(100) < chance
    }

    pub(crate) fn among<T: Copy, const N: usize>(&mut self, choices: [T; N]) -> T {
        choices[self.below(N)]
    }

    pub(crate) fn pick<'a, T>(&mut self, items: &'a [T]) -> Option<&'a T> {
        items.get(self.below(items.len()))
    }

    /// Like `pick`, but prefers the last few.
    pub(crate) fn recent<'a, T>(&mut self, items: &'a [T]) -> Option<&'a T> {
        let reach = self.among([2, 6, usize::MAX]);
        self.pick(&items[items.len().saturating_sub(reach)..])
    }

    /// A position, in proportion to its weight. `None`: all weights are 0.
    pub(crate) fn weighted(&mut self, weights: &[usize]) -> Option<usize> {
        let (goal, mut sum) = (self.below(weights.iter().sum()), 0);
        weights.iter().position(|weight| {
            sum += weight;
            goal < sum
        })
    }

    /// Adds `item`, in place of a random one if there are `max`.
    pub(crate) fn keep<T>(&mut self, items: &mut Vec<T>, max: usize, item: T) {
        if items.len() < max {
            items.push(item);
        } else {
            items[self.below(max)] = item;
        }
    }
}
