//! A histogram of latencies, whose size does not depend on the length of a measurement.

use std::collections::BTreeMap;
use std::time::Duration;

/// Significant digits that are kept of each latency.
const DIGITS: u32 = 4;

/// How often each latency occurred.
#[derive(Debug, Default)]
pub struct Latencies {
    /// By nanoseconds.
    counts: BTreeMap<u64, u64>,
}

impl Latencies {
    /// Adds one.
    pub fn record(&mut self, latency: Duration) {
        let nanos = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX);
        let step = 10u64.pow(nanos.max(1).ilog10().saturating_sub(DIGITS - 1));
        *self.counts.entry(nanos - nanos % step).or_default() += 1;
    }

    /// How many there are.
    pub fn count(&self) -> u64 {
        self.counts.values().sum()
    }

    /// The median, the 99th and the 99.9th percentile, and the maximum; 0 if there are none.
    pub fn percentiles_ms(&self) -> [f64; 4] {
        let count = self.count();
        [500, 990, 999, 1000].map(|per_mille| {
            let (rank, mut seen) = ((count * per_mille / 1000 + 1).min(count), 0);
            let found = self.counts.iter().find(|(_, times)| {
                seen += **times;
                seen >= rank
            });
            found.map_or(0.0, |(nanos, _)| *nanos as f64 / 1e6)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_of_the_sorted_latencies() {
        let mut latencies = Latencies::default();
        assert_eq!(latencies.percentiles_ms(), [0.0; 4]);
        (1..=2000).rev().for_each(|ms| latencies.record(Duration::from_millis(ms)));
        assert_eq!(latencies.percentiles_ms(), [1001.0, 1981.0, 1999.0, 2000.0]);
    }

    #[test]
    fn close_latencies_share_a_count() {
        let mut latencies = Latencies::default();
        (1_234_000..1_236_000).for_each(|nanos| latencies.record(Duration::from_nanos(nanos)));
        latencies.record(Duration::ZERO);
        assert_eq!((latencies.count(), latencies.counts.len()), (2001, 3));
        assert_eq!(latencies.percentiles_ms(), [1.234, 1.235, 1.235, 1.235]);
    }
}
