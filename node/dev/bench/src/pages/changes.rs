//! The changes of one key, and how long each takes to reach the last of its pages.

use std::time::{Duration, Instant};

/// Their numbers count from 1.
#[derive(Default)]
pub(super) struct Changes {
    all: Vec<Change>,
    /// So many have been reported.
    reported: usize,
}

struct Change {
    sent: Instant,
    /// Pages that do not show it yet.
    missing: usize,
    last_shown: Instant,
}

impl Changes {
    /// Returns the number of a new change.
    pub(super) fn send(&mut self, pages: usize, now: Instant) -> usize {
        self.all.push(Change { sent: now, missing: pages, last_shown: now });
        self.all.len()
    }

    /// A page has gone from one number to another, and so shows those between too. `None` if it has
    /// gone back, or to a change that was not sent.
    pub(super) fn show(&mut self, from: usize, to: usize, now: Instant) -> Option<()> {
        for change in self.all.get_mut(from..to)? {
            change.missing -= 1;
            change.last_shown = now;
        }
        Some(())
    }

    /// The pages that lack the newest change.
    pub(super) fn missing(&self) -> usize {
        self.all.last().map_or(0, |change| change.missing)
    }

    /// Of the changes since the last call. One that a page still lacks has taken until `now`.
    pub(super) fn delays(&mut self, now: Instant) -> impl Iterator<Item = Duration> {
        let from = std::mem::replace(&mut self.reported, self.all.len());
        let end = move |it: &Change| if it.missing == 0 { it.last_shown } else { now };
        self.all[from..].iter().map(move |change| end(change) - change.sent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_takes_until_the_last_page_shows_it_or_a_later_one() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut changes = Changes::default();
        assert_eq!([0, 10, 20].map(|ms| changes.send(2, at(ms))), [1, 2, 3]);
        for (from, to, ms) in [(0, 1, 2), (0, 2, 14), (1, 3, 25)] {
            changes.show(from, to, at(ms)).unwrap();
        }
        assert_eq!(changes.show(2, 1, at(30)), None);
        assert_eq!(changes.show(3, 4, at(30)), None);
        assert_eq!(changes.missing(), 1);
        assert!(changes.delays(at(90)).map(|it| it.as_millis()).eq([14, 15, 70]));
        assert_eq!(changes.delays(at(90)).count(), 0);
    }
}
