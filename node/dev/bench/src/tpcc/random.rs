//! The random numbers and texts of the specification (2.1.6 and 4.3.2).

use std::ops::RangeInclusive;

use rand::distr::{Alphanumeric, SampleString};
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::Size;

const SYLLABLES: [&str; 10] =
    ["BAR", "OUGHT", "ABLE", "PRI", "PRES", "ESE", "ANTI", "CALLY", "ATION", "EING"];

/// The constant C of NURand for last names. The constants of the rows and of the clients must
/// differ by 65 to 119, so that clients do not favour the most frequent names (2.1.6.1).
pub(super) const NAMES_IN_ROWS: u32 = 30;
pub(super) const NAMES_IN_CALLS: u32 = 110;

pub(super) struct Random(SmallRng);

impl Random {
    pub(super) fn new(seed: u64) -> Self {
        Self(SmallRng::seed_from_u64(seed))
    }

    pub(super) fn within(&mut self, range: RangeInclusive<u32>) -> u32 {
        self.0.random_range(range)
    }

    /// True in this percentage of the calls.
    pub(super) fn percent(&mut self, percent: u32) -> bool {
        self.0.random_ratio(percent, 100)
    }

    /// NURand: a number below `count`, of which some are far more frequent than others.
    fn skewed(&mut self, mask: u32, constant: u32, count: u32) -> u32 {
        ((self.within(0..=mask) | self.within(0..=count - 1)) + constant) % count
    }

    pub(super) fn item(&mut self, size: Size) -> u32 {
        1 + self.skewed(8191, 4001, size.items())
    }

    pub(super) fn customer(&mut self, size: Size) -> u32 {
        1 + self.skewed(1023, 601, size.customers())
    }

    pub(super) fn last_name(&mut self, size: Size, constant: u32) -> String {
        last_name(self.skewed(255, constant, size.last_names()))
    }

    /// Another warehouse than `home` in this percentage of the calls, if there is another one.
    pub(super) fn warehouse(&mut self, size: Size, home: u32, remote_percent: u32) -> u32 {
        if size.warehouses == 1 || !self.percent(remote_percent) {
            return home;
        }
        let other = self.within(1..=size.warehouses - 1);
        other + u32::from(other >= home)
    }

    pub(super) fn text(&mut self, lengths: RangeInclusive<u32>) -> String {
        let length = self.within(lengths);
        Alphanumeric.sample_string(&mut self.0, length as usize)
    }

    pub(super) fn digits(&mut self, length: u32) -> String {
        (0..length).map(|_| char::from(self.0.random_range(b'0'..=b'9'))).collect()
    }

    /// The numbers from 1 to `count`, in a random order.
    pub(super) fn permutation(&mut self, count: u32) -> Vec<u32> {
        let mut numbers: Vec<_> = (1..=count).collect();
        numbers.shuffle(&mut self.0);
        numbers
    }
}

/// The name with this number below 1000. Each digit stands for a syllable.
pub(super) fn last_name(number: u32) -> String {
    [number / 100, number / 10 % 10, number % 10].map(|digit| SYLLABLES[digit as usize]).concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_names_are_those_of_the_specification() {
        assert_eq!([last_name(371), last_name(40)], ["PRICALLYOUGHT", "BARPRESBAR"]);
    }

    #[test]
    fn a_fifth_of_the_items_get_most_orders() {
        let (size, mut random) = (Size { warehouses: 1, shrink: 1 }, Random::new(1));
        let mut counts = vec![0; 100_000];
        (0..1_000_000).for_each(|_| counts[random.item(size) as usize - 1] += 1);
        counts.sort_unstable();
        let most_ordered: u32 = counts[80_000..].iter().sum();
        assert!((800_000..900_000).contains(&most_ordered), "{most_ordered}");
    }
}
