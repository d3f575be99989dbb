//! Slows entries down evenly if they are faster than checkpoints.
//!
//! Otherwise they would fill the memory for changes at full speed, and then all wait for the end of
//! the checkpoint. Instead, that memory is given out over the time that the checkpoint will take.

use std::time::Duration;

/// The share of the memory that is free at once.
const AT_ONCE: f64 = 0.05;
/// The share that is free when the checkpoint should end.
const IN_TIME: f64 = 0.6;
/// The rest is for a checkpoint that is late, and lasts this many times as long for its size.
const LATE_FACTOR: f64 = 2.0;
/// Checkpoints of a smaller share say little, since they mostly wait for their syncs.
const TELLING: f64 = 0.1;

/// How fast checkpoints are.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// For one of all the memory; zero if that is not known yet.
    whole: Duration,
}

impl Throttle {
    /// Notes the time of a checkpoint that had this share of the memory.
    pub(super) fn learn(&mut self, share: f64, took: Duration) {
        if share < TELLING {
            return;
        }
        let whole = took.div_f64(share);
        // One odd checkpoint must not set the pace alone.
        self.whole = if self.whole.is_zero() { whole } else { (self.whole + whole) / 2 };
    }

    /// How long after the start of a checkpoint of `share`, later changes may have the share `used`.
    ///
    /// Reads from the disk can take both above 1. The pace then stays that of a full memory.
    pub(super) fn allows(&self, share: f64, used: f64) -> Duration {
        let in_time = used.clamp(AT_ONCE, IN_TIME) - AT_ONCE;
        let late = used.max(IN_TIME) - IN_TIME;
        self.whole.mul_f64(share.min(1.0) * (in_time + LATE_FACTOR * late) / (IN_TIME - AT_ONCE))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_lasts_for_twice_the_expected_time_in_similar_steps() {
        let mut throttle = Throttle::default();
        throttle.learn(0.5, Duration::from_millis(700));
        throttle.learn(1.0, Duration::from_millis(800));
        throttle.learn(0.001, Duration::from_millis(100));
        let ms = |percent| throttle.allows(0.5, f64::from(percent) / 100.0).as_secs_f64() * 1e3;
        let times = [0, 5, 6, 59, 60, 61, 100].map(|percent| ms(percent).round() as u32);
        assert_eq!(times, [0, 0, 10, 540, 550, 570, 1350]);
    }

    #[test]
    fn the_pace_stays_the_same_beyond_a_full_memory() {
        let mut throttle = Throttle::default();
        throttle.learn(2.0, Duration::from_millis(2200));
        let ms = |share, used| (throttle.allows(share, used).as_secs_f64() * 1e3).round() as u32;
        assert_eq!([0.9, 1.0, 1.1].map(|used| ms(1.0, used)), [2300, 2700, 3100]);
        assert_eq!(ms(3.0, 1.1), 3100);
    }
}
