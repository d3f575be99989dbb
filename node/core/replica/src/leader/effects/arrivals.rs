//! Knows which effects of a target may have arrived there, and since when.
//!
//! A leader knows that of its own attempts. An effect from before its term may have been sent at
//! any time since it was asked for. Times are those of the majority's clock.

use std::collections::BTreeMap;

use balsa_engine::state_machine::Departure;

/// Beyond this, the oldest effects are treated like those of an earlier term.
const TRACKED_MAX: usize = 20_000;

pub(super) struct Arrivals {
    /// No entry from this index on is of an earlier term.
    own_from: u64,
    /// By number: the beginning of the first attempt that may have arrived.
    first_ms: BTreeMap<u64, u64>,
    /// Attempts of the numbers up to this one may be missing there.
    untracked_until: u64,
}

impl Arrivals {
    pub(super) fn new(own_from: u64) -> Self {
        Self { own_from, first_ms: BTreeMap::new(), untracked_until: 0 }
    }

    /// The earliest time at which an attempt that has ended may have arrived. `None`: none has.
    /// `clock_ms` converts a log time.
    pub(super) fn first_ms(
        &self,
        number: u64,
        departure: Departure,
        clock_ms: impl FnOnce(u64) -> u64,
    ) -> Option<u64> {
        let is_known = |index| index >= self.own_from && number > self.untracked_until;
        self.first_ms.get(&number).copied().or_else(|| match departure {
            Departure::Never => None,
            Departure::Unlogged { index, .. } if is_known(index) => None,
            Departure::Unlogged { since_ms, .. } | Departure::Possible { since_ms } => {
                Some(clock_ms(since_ms))
            }
        })
    }

    pub(super) fn note(&mut self, number: u64, first_ms: u64) {
        self.first_ms.insert(number, first_ms);
        if self.first_ms.len() > TRACKED_MAX
            && let Some((oldest, _)) = self.first_ms.pop_first()
        {
            self.untracked_until = self.untracked_until.max(oldest);
        }
    }

    /// The effect waits no more.
    pub(super) fn forget(&mut self, number: u64) {
        self.first_ms.remove(&number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_effect_that_is_inherited_or_no_longer_tracked_may_have_arrived_from_its_beginning() {
        let (mut arrivals, last) = (Arrivals::new(10), TRACKED_MAX as u64 + 1);
        (1..=last).for_each(|number| arrivals.note(number, 7));
        let found = [(1, 10), (2, 10), (last + 1, 9), (last + 1, 10)].map(|(number, index)| {
            arrivals.first_ms(number, Departure::Unlogged { index, since_ms: 5 }, |ms| ms)
        });
        assert_eq!(found, [Some(5), Some(7), Some(5), None]);
    }
}
