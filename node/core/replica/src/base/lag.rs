//! How long committed entries wait until this node has applied them.
//!
//! The number of such entries says little: ten thousand take a tenth of a second or a minute. So
//! four times a second the node notes the commit index, and measures how long it takes until that
//! index is applied.

use std::time::{Duration, Instant};

use crate::service::Result;

/// How often the commit index is noted.
pub(crate) const INTERVAL: Duration = Duration::from_millis(250);
/// A client gives each node at least a second to answer. A node that lags by more only costs its
/// clients that second.
const LAG_MAX: Duration = Duration::from_secs(1);

/// The noted commit index.
#[derive(Debug, Default)]
pub(crate) struct Lag {
    /// An index, and when it was committed.
    goal: Option<(u64, Instant)>,
    /// Whether the node has ever caught up with a leader's commit index. Until then, entries may
    /// have waited for longer than it knows.
    has_caught_up: bool,
}

impl Lag {
    /// Notes the leader's commit index, if it is known, and the applied index.
    pub(crate) fn update(&mut self, committed: Option<u64>, applied: u64, now: Instant) {
        if self.goal.is_some_and(|(index, _)| applied < index) {
            return;
        }
        self.goal = committed.map(|index| (index, now));
        self.has_caught_up |= committed.is_some_and(|index| applied >= index);
    }

    /// How long the noted index has been waiting to be applied here.
    pub(crate) fn behind(&self, applied: u64, now: Instant) -> Duration {
        let goal = self.goal.filter(|(index, _)| applied < *index);
        goal.map_or(Duration::ZERO, |(_, since)| now.saturating_duration_since(since))
    }

    /// Whether the node has applied what was committed a second ago; if not, why.
    pub(crate) fn check(&self, applied: u64, now: Instant) -> Result<(), String> {
        let behind = self.behind(applied, now);
        match self.goal.filter(|(index, _)| applied < *index) {
            Some((index, _)) if !self.has_caught_up => {
                Err(format!("{} entries are still to be applied", index - applied))
            }
            Some((index, _)) if behind > LAG_MAX => Err(format!(
                "{} entries that were committed {:.1} s ago are not applied yet",
                index - applied,
                behind.as_secs_f64()
            )),
            None if !self.has_caught_up && self.goal.is_none() => {
                Err("the leader's commit index is not known yet".into())
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(start: Instant, ms: u64) -> Instant {
        start + Duration::from_millis(ms)
    }

    #[test]
    fn a_started_node_is_behind_until_it_reaches_the_leaders_commit_index() {
        let (start, mut lag) = (Instant::now(), Lag::default());
        assert!(lag.check(9, start).unwrap_err().contains("commit index"));
        lag.update(Some(100), 9, start);
        assert_eq!(
            lag.check(9, after(start, 10)).unwrap_err(),
            "91 entries are still to be applied"
        );
        assert_eq!(lag.check(100, after(start, 20)), Ok(()));
        lag.update(Some(200), 100, after(start, 250));
        assert!(lag.check(100, after(start, 260)).is_err(), "the commit index moves on");
        lag.update(Some(201), 201, after(start, 500));
        lag.update(Some(900), 300, after(start, 750));
        assert_eq!(
            lag.check(300, after(start, 800)),
            Ok(()),
            "it had caught up, and lags only briefly"
        );
    }

    #[test]
    fn a_lag_counts_in_seconds_not_in_entries() {
        let (start, mut lag) = (Instant::now(), Lag::default());
        lag.update(Some(1), 1, start);
        lag.update(Some(1_000_000), 1, after(start, 250));
        assert_eq!(lag.check(1, after(start, 1_000)), Ok(()), "many entries, and not long");
        lag.update(Some(1_000_000), 500_000, after(start, 1_000));
        let why = lag.check(999_998, after(start, 2_750)).unwrap_err();
        assert_eq!(why, "2 entries that were committed 2.5 s ago are not applied yet");
        assert_eq!(lag.check(1_000_000, after(start, 2_750)), Ok(()));
    }

    #[test]
    fn a_node_under_steady_load_is_not_behind() {
        let (start, mut lag) = (Instant::now(), Lag::default());
        lag.update(Some(0), 0, start);
        for turn in 1..100 {
            lag.update(Some(1_000 * (turn + 1)), 1_000 * turn, after(start, 250 * turn));
            assert_eq!(lag.check(1_000 * turn, after(start, 250 * turn)), Ok(()));
        }
    }

    #[test]
    fn without_a_leader_a_node_is_not_behind() {
        let (start, mut lag) = (Instant::now(), Lag::default());
        lag.update(Some(5), 5, start);
        lag.update(None, 5, after(start, 250));
        lag.update(None, 5, after(start, 5_000));
        assert_eq!(lag.check(5, after(start, 9_000)), Ok(()));
    }
}
