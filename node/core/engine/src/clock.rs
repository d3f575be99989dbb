//! Log time: the only clock that a module sees, stamped into entries by the leader.
//!
//! It must never go back, must not depend on one machine's wrong clock, and must be near the wall
//! clock, since leases and idempotency windows are measured with it. So a leader stamps the
//! *median* of the voters' wall clocks, which nodes exchange once a second. In between, time
//! advances by the monotonic clock. Until a majority's clocks are known, a leader adds only the
//! monotonic time since the last entry. While the median is behind log time, log time runs at half
//! speed until the two meet. So a leader whose clock is ten years ahead changes nothing, and after
//! the whole cluster was switched off for a night, log time catches up in one step.
//!
//! A node with such a clock does not campaign, and transfers leadership: if it lost contact with
//! the others' clocks, its own would count.
//!
//! If a majority's clocks were ahead and are corrected, log time stays ahead for as long as it
//! takes. Idempotency keys are made by clients' clocks, so they cannot be judged by it. A
//! majority's clock that is behind log time is therefore stamped into entries as well, for
//! `state_machine::sessions`. If log time has not leapt lately, the clocks may be wrong; then this
//! begins after [`BACK_FOR`].
//!
//! `apply` keeps log time monotone by itself, whatever a leader stamps.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A node whose wall clock is further than this from the median does not campaign.
pub const CLOCK_OFFSET_MAX_MS: u64 = 5_000;
/// How long the majority's clock must have been set back for clients' clocks to be taken for the
/// same.
const BACK_FOR: Duration = Duration::from_secs(600);

/// Milliseconds since 1970 by this machine's clock. Nothing else outside tests reads it.
#[allow(clippy::disallowed_methods)]
pub fn wall_clock_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

/// Makes the stamps. Each node has one, but only the leader's stamps are used.
#[derive(Debug)]
pub struct LogClock {
    /// Last stamp made or seen in an applied entry.
    last_ms: u64,
    /// When that was.
    at: Instant,
    /// The median of the voters' clocks, if a majority's are known.
    median: Option<Reading>,
    /// Whether this machine's own was far from that.
    is_off: bool,
    /// The latest that clients' clocks may say: the median, or what it was before it was set back.
    clients: Option<Reading>,
    /// Since when the median is behind that.
    back_since: Option<Instant>,
    /// Whether log time has leapt lately, and is more likely to be wrong than the clocks.
    has_leapt: bool,
    /// Whether `last_ms` is this node's own stamp, made when it knew the time.
    is_current: bool,
}

/// Milliseconds since 1970, and when they were read.
type Reading = (u64, Instant);

/// The times in an entry, in milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    /// Log time.
    pub time_ms: u64,
    /// The majority's clock, if log time is ahead of it and wrong; else 0.
    pub clock_ms: u64,
}

impl LogClock {
    /// A clock that continues after `last_ms`, the log time of the state at start.
    pub fn new(last_ms: u64, now: Instant) -> Self {
        Self {
            last_ms,
            at: now,
            median: None,
            is_off: false,
            clients: None,
            back_since: None,
            has_leapt: false,
            is_current: false,
        }
    }

    /// Notes the log time of an applied entry.
    pub fn observe(&mut self, time_ms: u64, now: Instant) {
        if time_ms > self.last_ms {
            (self.last_ms, self.at, self.is_current) = (time_ms, now, false);
        }
    }

    /// Notes whether log time has leapt lately, as the state has it.
    pub fn set_leapt(&mut self, has_leapt: bool) {
        self.has_leapt = has_leapt;
    }

    /// Updates the wall clocks as of `now`: this machine's, and the known ones of the other voters.
    /// `voters` is the number of all voters, this node included, or 0 if it belongs to no cluster
    /// yet.
    pub fn set_clocks(&mut self, own_ms: u64, others_ms: &[u64], voters: usize, now: Instant) {
        let mut clocks = others_ms.to_vec();
        clocks.push(own_ms);
        clocks.sort_unstable();
        // Of two middle ones the lower: when half of the clocks are wrong, waiting is safe and
        // jumping ahead is not. But the upper one is no jump if only it agrees with log time.
        let (lower, upper) = (clocks[(clocks.len() - 1) / 2], clocks[clocks.len() / 2]);
        let log_ms = reading_at((self.last_ms, self.at), now);
        let fits = |clock_ms: u64| log_ms.abs_diff(clock_ms) <= CLOCK_OFFSET_MAX_MS;
        let middle = if fits(upper) && !fits(lower) { upper } else { lower };
        self.median = (voters > 0 && clocks.len() > voters / 2).then_some((middle, now));
        // Nodes can differ on that, so the lower one is never off: else both could be.
        self.is_off = !self.agrees_with(own_ms, now) && own_ms != lower;
        if self.median.is_some() {
            self.follow((middle, now));
        }
    }

    /// Lets clients' clocks be the median, unless that was set back lately.
    fn follow(&mut self, median: Reading) {
        let now = median.1;
        let known = self.clients.or((!self.has_leapt).then_some((self.last_ms, self.at)));
        let is_back = known.is_some_and(|known| {
            median.0.saturating_add(CLOCK_OFFSET_MAX_MS) < reading_at(known, now)
        });
        if is_back && now.saturating_duration_since(*self.back_since.get_or_insert(now)) < BACK_FOR
        {
            self.clients = known;
        } else {
            (self.clients, self.back_since) = (Some(median), None);
        }
    }

    /// Whether a majority's clocks are known.
    pub fn has_median(&self) -> bool {
        self.median.is_some()
    }

    /// Whether a stamp would be the present time. Otherwise it continues from an entry that may be
    /// from before an outage.
    pub fn knows_the_time(&self) -> bool {
        self.has_median() || self.is_current
    }

    /// Whether this node's own clock is so far off that another should lead.
    pub fn is_off(&self) -> bool {
        self.is_off
    }

    /// How far a clock that says `clock_ms` now is ahead of the majority's, if that is known;
    /// negative: behind.
    pub fn offset_ms(&self, clock_ms: u64, now: Instant) -> Option<i64> {
        self.median_at(now)
            .map(|median| clock_ms.cast_signed().saturating_sub(median.cast_signed()))
    }

    /// Whether a clock that says `clock_ms` now is near the majority's, as far as that is known.
    pub fn agrees_with(&self, clock_ms: u64, now: Instant) -> bool {
        self.median_at(now).is_none_or(|median| median.abs_diff(clock_ms) <= CLOCK_OFFSET_MAX_MS)
    }

    fn median_at(&self, now: Instant) -> Option<u64> {
        self.median.map(|median| reading_at(median, now))
    }

    /// The time on clients' clocks, as far as this node can tell: the majority's clock, else log
    /// time.
    pub fn clients_ms(&self, wall_ms: u64, now: Instant) -> u64 {
        self.median_at(now).unwrap_or_else(|| self.now(wall_ms, now))
    }

    /// The latest time that a client's clock can show.
    pub fn clients_latest_ms(&self, wall_ms: u64, now: Instant) -> u64 {
        match self.clients {
            Some(clients) => reading_at(clients, now),
            None => self.now(wall_ms, now).max(wall_ms),
        }
    }

    /// Log time now. `wall_ms` is this machine's clock, which counts only if nothing else is known.
    pub fn now(&self, wall_ms: u64, now: Instant) -> u64 {
        let elapsed = now.saturating_duration_since(self.at);
        match self.median_at(now) {
            Some(median) if median >= self.last_ms => median,
            Some(_) => self.last_ms.saturating_add(whole_ms(elapsed / 2)),
            None => self.last_ms.max(self.floor(wall_ms)).saturating_add(whole_ms(elapsed)),
        }
    }

    /// The stamp for an entry proposed now.
    pub fn stamp(&mut self, wall_ms: u64, now: Instant) -> Stamp {
        let (time_ms, is_current) = (self.now(wall_ms, now), self.knows_the_time());
        self.observe(time_ms, now);
        self.is_current = is_current;
        let clock = self.median.filter(|_| self.has_leapt).or(self.clients);
        let clock_ms = clock.map(|clock| reading_at(clock, now));
        let is_behind = |clock_ms: &u64| clock_ms.saturating_add(CLOCK_OFFSET_MAX_MS) < time_ms;
        Stamp { time_ms, clock_ms: clock_ms.filter(is_behind).unwrap_or(0) }
    }

    /// A new cluster has no log time yet, and a module should not see 1970; its first entries start
    /// from the leader's clock.
    fn floor(&self, wall_ms: u64) -> u64 {
        if self.last_ms == 0 { wall_ms } else { 0 }
    }
}

/// The same clock now.
fn reading_at((ms, at): Reading, now: Instant) -> u64 {
    ms.saturating_add(whole_ms(now.saturating_duration_since(at)))
}

fn whole_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::disallowed_methods)]

    use super::*;

    const TEN_YEARS_MS: u64 = 10 * 365 * 24 * 3600 * 1000;

    fn after(start: Instant, ms: u64) -> Instant {
        start + Duration::from_millis(ms)
    }

    #[test]
    fn a_leader_ten_years_ahead_does_not_move_log_time() {
        let start = Instant::now();
        let mut clock = LogClock::new(1_000_000, start);
        let wall = 1_000_000 + TEN_YEARS_MS;
        assert_eq!(
            clock.stamp(wall, after(start, 10)).time_ms,
            1_000_010,
            "no majority known: monotonic time only"
        );
        clock.set_clocks(wall + 20, &[1_000_020, 1_000_021], 3, after(start, 20));
        assert_eq!(
            clock.stamp(wall + 20, after(start, 20)).time_ms,
            1_000_021,
            "the majority's clocks are taken"
        );
        assert!(clock.is_off());
        assert!(
            clock.agrees_with(1_000_050, after(start, 50))
                && !clock.agrees_with(wall, after(start, 50))
        );
    }

    #[test]
    fn a_clock_that_is_set_while_its_node_leads_does_not_move_log_time() {
        let start = Instant::now();
        let mut clock = LogClock::new(1_000_000, start);
        clock.set_clocks(1_000_000, &[1_000_000, 1_000_001], 3, start);
        assert!(!clock.is_off());
        let wall = 1_000_000 + TEN_YEARS_MS;
        assert_eq!(
            clock.stamp(wall + 900, after(start, 900)).time_ms,
            1_000_900,
            "it is not looked at"
        );
        clock.set_clocks(wall + 1000, &[1_001_000, 1_001_001], 3, after(start, 1000));
        assert_eq!(
            clock.stamp(wall + 1000, after(start, 1000)).time_ms,
            1_001_001,
            "one clock of three"
        );
        assert!(clock.is_off());
        clock.set_clocks(wall + 2000, &[1_002_000], 3, after(start, 2000));
        assert_eq!(
            clock.stamp(wall + 2500, after(start, 2500)).time_ms,
            1_002_500,
            "one of two: the lower counts"
        );
        clock.set_clocks(wall + 3000, &[], 3, after(start, 3000));
        assert_eq!(
            clock.stamp(wall + 3000, after(start, 3000)).time_ms,
            1_003_000,
            "alone it knows nothing"
        );
    }

    #[test]
    fn log_time_catches_up_in_one_step_when_a_majority_says_so() {
        let start = Instant::now();
        let mut clock = LogClock::new(1_000_000, start);
        clock.set_clocks(9_000_000, &[9_000_003], 3, start);
        assert_eq!(clock.stamp(9_000_000, start).time_ms, 9_000_000);
        assert!(!clock.is_off());
    }

    #[test]
    fn a_median_behind_log_time_slows_it_down_and_never_turns_it_back() {
        let start = Instant::now();
        let mut clock = LogClock::new(1_000_000, start);
        clock.set_clocks(899_900, &[899_900, 899_900], 3, start);
        assert_eq!(clock.stamp(900_000, after(start, 100)).time_ms, 1_000_050);
    }

    #[test]
    fn a_clock_from_before_there_was_a_cluster_does_not_count() {
        let start = Instant::now();
        let mut clock = LogClock::new(0, start);
        clock.set_clocks(TEN_YEARS_MS, &[], 0, start);
        assert!(!clock.has_median());
        clock.set_clocks(TEN_YEARS_MS, &[1_000_000, 1_000_000], 3, start);
        assert_eq!(clock.clients_latest_ms(TEN_YEARS_MS, start), 1_000_000);
    }

    #[test]
    fn a_minority_of_clocks_is_not_a_median() {
        let start = Instant::now();
        let mut clock = LogClock::new(1_000_000, start);
        clock.set_clocks(5_000_000, &[5_050_000], 5, start);
        assert_eq!(clock.stamp(5_000_000, after(start, 7)).time_ms, 1_000_007);
    }

    /// The other voters' clocks say what this one's does.
    fn agree(clock: &mut LogClock, wall_ms: u64, now: Instant) {
        clock.set_clocks(wall_ms, &[wall_ms, wall_ms], 3, now);
    }

    #[test]
    fn a_clock_behind_log_time_is_stamped_too_after_a_while_or_after_a_leap() {
        let start = Instant::now();
        let mut clock = LogClock::new(1_000_000, start);
        agree(&mut clock, 1_000_000 + TEN_YEARS_MS, start);
        let ahead = clock.stamp(0, start);
        assert_eq!(ahead, Stamp { time_ms: 1_000_000 + TEN_YEARS_MS, clock_ms: 0 });
        for (ms, clock_ms) in [(4_000, 0), (603_999, 0), (604_000, 1_604_000), (900_000, 1_900_000)]
        {
            let now = after(start, ms);
            agree(&mut clock, 1_000_000 + ms, now);
            let stamp = clock.stamp(0, now);
            assert_eq!(stamp.clock_ms, clock_ms, "after {ms} ms");
            assert!(stamp.time_ms >= ahead.time_ms, "log time never goes back");
        }
        // Where log time is known to have leapt, nothing is waited for.
        let mut clock = LogClock::new(1_000_000 + TEN_YEARS_MS, start);
        clock.set_leapt(true);
        agree(&mut clock, 1_000_000, start);
        assert_eq!(clock.stamp(0, start).clock_ms, 1_000_000);
        clock.set_clocks(0, &[], 3, start);
        assert_eq!(
            clock.stamp(0, start).clock_ms,
            1_000_000,
            "also while the others are not heard"
        );
    }

    #[test]
    fn clients_clocks_may_be_those_of_either_side_while_clocks_disagree() {
        let start = Instant::now();
        let mut clock = LogClock::new(1_000_000, start);
        let morning = 1_000_000 + 8 * 3_600_000;
        assert_eq!(
            clock.clients_latest_ms(morning, start),
            morning,
            "after a night; no other clock is known yet"
        );
        agree(&mut clock, 900_000, start);
        assert_eq!(clock.clients_latest_ms(900_000, start), 1_000_000);
        assert_eq!(clock.clients_ms(900_000, start), 900_000);
    }

    #[test]
    fn clocks_saturate_at_the_maximum() {
        let start = Instant::now();
        let mut clock = LogClock::new(1_000_000, start);
        agree(&mut clock, u64::MAX, start);
        for ms in [1, 500] {
            assert_eq!(clock.stamp(0, after(start, ms)).time_ms, u64::MAX);
            agree(&mut clock, u64::MAX, after(start, ms));
        }
    }

    #[test]
    fn without_a_median_only_a_leader_that_had_one_knows_the_time() {
        let now = Instant::now();
        let mut clock = LogClock::new(1_000, now);
        clock.stamp(60_000, now);
        assert!(!clock.knows_the_time());
        clock.set_clocks(60_000, &[60_000], 3, now);
        let stamp = clock.stamp(60_000, now);
        clock.set_clocks(60_000, &[], 3, now);
        clock.observe(stamp.time_ms, now);
        assert!(clock.knows_the_time());
        clock.observe(stamp.time_ms + 1, now);
        assert!(!clock.knows_the_time(), "another leader's entry may be applied late");
    }

    #[test]
    fn one_of_two_nodes_may_lead_whatever_they_know_of_log_time() {
        let (right, behind, now) = (10_000_000, 6_400_000, Instant::now());
        let [mut restarted, mut wrong] = [6_000, 0].map(|ago| LogClock::new(right - ago, now));
        restarted.set_clocks(right, &[behind], 3, now);
        wrong.set_clocks(behind, &[right], 3, now);
        assert_eq!((restarted.is_off(), wrong.is_off()), (true, false));
        assert_eq!(wrong.stamp(behind, now).time_ms, right);
    }

    #[test]
    fn one_wrong_clock_has_no_effect_while_a_node_is_down() {
        let (right, now) = (10_000_000, Instant::now());
        for wrong in [right - 3_600_000, right + 3_600_000] {
            let mut clock = LogClock::new(right - 500, now);
            clock.set_clocks(right, &[wrong], 3, now);
            assert_eq!((clock.now(right, now), clock.is_off()), (right, false));
        }
    }
}
