//! Whether the cluster has a leader.
//!
//! Raft does not report a leader that has lost its majority. Such a leader stays one until it hears
//! of a later term, and because of the pre-vote its followers do not campaign without a majority.
//! So once a second each node has the leader confirmed by a majority, like a query. A node without
//! a recent confirmation is not ready.

use std::time::{Duration, Instant};

use crate::service::Result;

/// Interval of the confirmations.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);
/// The same after one has failed.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How long a confirmation stays valid. It outlasts an election, during which clients need not
/// change nodes, and a slow confirmation under load.
const CONFIRMED_FOR: Duration = Duration::from_secs(5);
/// After so many election timeouts without a leader no other node seems able to win.
const ELECTIONS: u32 = 10;
/// An ordinary failover takes fewer election timeouts.
const FAILOVER_ELECTIONS: u32 = 3;

/// How long calls wait for a leader: as long as a failover with a split vote takes.
pub(super) fn calls_wait(election: Duration) -> Duration {
    election.max(INTERVAL) * (FAILOVER_ELECTIONS + 1)
}

/// The last confirmation of the leader.
#[derive(Debug)]
pub(crate) struct Leadership {
    started: Instant,
    confirmed: Option<Instant>,
    /// The leader's commit index then.
    committed: Option<u64>,
    /// When the first of the confirmations began that have failed since.
    failing_since: Option<Instant>,
}

impl Leadership {
    pub(crate) fn new(now: Instant) -> Self {
        Self { started: now, confirmed: None, committed: None, failing_since: None }
    }

    /// Records that a majority has confirmed the leader, whose commit index is `committed`.
    pub(super) fn confirm(&mut self, committed: u64, now: Instant) {
        (self.confirmed, self.committed) = (Some(now), Some(committed));
        self.failing_since = None;
    }

    /// Records that a confirmation has failed which was `begun` then.
    pub(super) fn fail(&mut self, begun: Instant) {
        self.failing_since.get_or_insert(begun);
    }

    /// Whether confirmations have failed for longer than calls wait. The age of the last one would
    /// also count a pause of this process.
    pub(super) fn keeps_failing(&self, election: Duration, now: Instant) -> bool {
        let limit = calls_wait(election);
        self.failing_since.is_some_and(|since| now.saturating_duration_since(since) > limit)
    }

    pub(crate) fn committed(&self) -> Option<u64> {
        self.committed
    }

    /// Whether there has been no leader for many elections, each of which takes about `election`.
    pub(super) fn is_missing(&self, election: Duration, now: Instant) -> bool {
        self.age(now) > election * ELECTIONS
    }

    /// Whether there has been none for longer than a failover takes, or a slow confirmation.
    pub(super) fn is_lost(&self, election: Duration, now: Instant) -> bool {
        self.age(now) > INTERVAL + election.max(INTERVAL) * FAILOVER_ELECTIONS
    }

    fn age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.confirmed.unwrap_or(self.started))
    }

    /// Whether a majority has recently confirmed `leader`; if not, why.
    pub(crate) fn check(&self, leader: Option<&str>, now: Instant) -> Result<(), String> {
        let Some(leader) = leader else { return Err("no leader is known".into()) };
        match self.confirmed.map(|at| now.saturating_duration_since(at)) {
            Some(age) if age <= CONFIRMED_FOR => Ok(()),
            Some(age) => Err(format!(
                "no majority has confirmed for {} s that {leader} leads: too few voters are \
                 reachable",
                age.as_secs()
            )),
            None => Err(format!("no majority has confirmed yet that {leader} leads")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_counts_only_as_long_as_a_majority_confirms_it() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let mut leadership = Leadership::new(start);
        assert_eq!(leadership.check(None, start).unwrap_err(), "no leader is known");
        let unconfirmed = "no majority has confirmed yet that balsa-0 leads";
        assert_eq!(leadership.check(Some("balsa-0"), after(1)).unwrap_err(), unconfirmed);
        leadership.confirm(1, after(2));
        assert_eq!(leadership.check(Some("balsa-0"), after(7)), Ok(()), "an election may pass");
        assert_eq!(
            leadership.check(None, after(3)).unwrap_err(),
            "no leader is known",
            "as soon as that is known"
        );
        let lost = leadership.check(Some("balsa-0"), after(9)).unwrap_err();
        assert!(lost.starts_with("no majority has confirmed for 7 s that balsa-0 leads"), "{lost}");
        leadership.confirm(1, after(10));
        assert_eq!(leadership.check(Some("balsa-0"), after(11)), Ok(()));
    }

    #[test]
    fn a_leader_is_lost_only_after_the_time_of_a_failover() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        let mut leadership = Leadership::new(start);
        leadership.confirm(1, start + second);
        assert_eq!([5, 6].map(|at| leadership.is_lost(second, start + at * second)), [false, true]);
        assert!(!leadership.is_lost(second / 10, start + 5 * second));
        assert!(!leadership.is_lost(2 * second, start + 8 * second));
    }

    #[test]
    fn only_confirmations_that_fail_for_four_elections_keep_failing() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        let mut leadership = Leadership::new(start);
        assert!(!leadership.keeps_failing(second, start + 60 * second), "none was tried");

        [1, 3].into_iter().for_each(|at| leadership.fail(start + at * second));
        let fails = [5, 6].map(|at| leadership.keeps_failing(second, start + at * second));
        assert_eq!(fails, [false, true]);
        assert!(!leadership.keeps_failing(2 * second, start + 9 * second));

        leadership.confirm(1, start + 7 * second);
        assert!(!leadership.keeps_failing(second, start + 7 * second));
    }

    #[test]
    fn a_leader_is_missing_when_no_majority_has_confirmed_one_for_many_elections() {
        let start = Instant::now();
        let mut leadership = Leadership::new(start);
        let is_missing = |leadership: &Leadership, seconds| {
            leadership.is_missing(Duration::from_secs(1), start + Duration::from_secs(seconds))
        };
        assert!(!is_missing(&leadership, 10) && is_missing(&leadership, 11));
        leadership.confirm(1, start + Duration::from_secs(4));
        assert!(!is_missing(&leadership, 14) && is_missing(&leadership, 15));
    }
}
