//! Histograms and timers for calls, made of atomics.
//!
//! A method's meters are looked up when its module is loaded, so a call needs no lock, no
//! allocation and no look-up. (The histogram of Prometheus' client has a lock.)
//!
//! A histogram is read while others add to it, so its sum may include a few observations more or
//! fewer than its buckets.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

const RELAXED: Ordering = Ordering::Relaxed;

/// Nanoseconds in a module: from a get of one key to all of a large command's fuel.
pub const RUN_NS: &[u64] = &[
    5_000,
    10_000,
    25_000,
    50_000,
    100_000,
    250_000,
    1_000_000,
    5_000_000,
    25_000_000,
    100_000_000,
    1_000_000_000,
];
/// Fuel: about one unit an instruction; the default limits are 50 and 200 million.
pub const FUEL: &[u64] =
    &[3_000, 10_000, 30_000, 100_000, 1_000_000, 10_000_000, 100_000_000, 1_000_000_000];
/// Bytes of linear memory: a small module's first megabyte, up to the most that can be allowed.
pub const MEMORY_BYTES: &[u64] =
    &[64 << 10, 1 << 20, 2 << 20, 4 << 20, 8 << 20, 16 << 20, 64 << 20, 256 << 20];

/// A stretch of time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    /// Its begin.
    pub from: Instant,
    /// Its end.
    pub to: Instant,
}

/// The clock for metrics and traces, in code whose results must not depend on it.
#[derive(Debug, Clone, Copy)]
pub struct Stopwatch(Instant);

impl Stopwatch {
    /// Now.
    pub fn start() -> Self {
        Self(Instant::now())
    }

    /// From then until now.
    pub fn stop(self) -> Span {
        Span { from: self.0, to: Instant::now() }
    }

    /// Returns the span until now, and starts again at its end.
    pub fn lap(&mut self) -> Span {
        let span = self.stop();
        self.0 = span.to;
        span
    }
}

impl Span {
    /// How long it is.
    pub fn elapsed(&self) -> Duration {
        self.to.saturating_duration_since(self.from)
    }
}

/// Counts observations by their size. Clones are the same one.
#[derive(Debug, Clone)]
pub struct Histogram(Arc<Buckets>);

#[derive(Debug)]
struct Buckets {
    bounds: &'static [u64],
    /// Not cumulative; the last one is for what is above all bounds.
    counts: Box<[AtomicU64]>,
    sum: AtomicU64,
}

impl Histogram {
    /// With these upper bounds, ascending.
    pub fn new(bounds: &'static [u64]) -> Self {
        let counts = (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect();
        Self(Arc::new(Buckets { bounds, counts, sum: AtomicU64::new(0) }))
    }

    /// Takes in one observation, in the unit of the bounds.
    pub fn observe(&self, value: u64) {
        let Buckets { bounds, counts, sum } = &*self.0;
        counts[bounds.partition_point(|bound| *bound < value)].fetch_add(1, RELAXED);
        sum.fetch_add(value, RELAXED);
    }

    /// Takes in a duration, for a histogram whose bounds are nanoseconds.
    pub fn took(&self, duration: Duration) {
        self.observe(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX));
    }

    /// Each bound with how many are at most that and above the one before; the last bound is
    /// `None`.
    pub fn buckets(&self) -> impl Iterator<Item = (Option<u64>, u64)> {
        let bounds = self.0.bounds.iter().copied().map(Some).chain([None]);
        bounds.zip(self.0.counts.iter().map(|count| count.load(RELAXED)))
    }

    /// Of all observations.
    pub fn sum(&self) -> u64 {
        self.0.sum.load(RELAXED)
    }

    /// How many there were.
    pub fn count(&self) -> u64 {
        self.buckets().map(|(_, count)| count).sum()
    }
}

/// What one method of one module used on this node.
#[derive(Debug)]
pub struct RunMeter {
    /// Nanoseconds in the module, without any waiting; not of streams, which wait for their clients
    /// meanwhile.
    pub time: Histogram,
    /// Fuel of a call.
    pub fuel: Histogram,
    /// Linear memory at the end of a call, bytes; memory never shrinks.
    pub memory: Histogram,
}

impl Default for RunMeter {
    fn default() -> Self {
        let [time, fuel, memory] = [RUN_NS, FUEL, MEMORY_BYTES].map(Histogram::new);
        Self { time, fuel, memory }
    }
}

/// One meter for each method while it is in use. A module that replaces another continues its
/// meters.
#[derive(Debug)]
pub struct ByMethod<T>(Mutex<HashMap<(String, String), Weak<T>>>);

impl<T> Default for ByMethod<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Default> ByMethod<T> {
    /// The meter of the method at `path` of `module`. For when a module is loaded or begins to
    /// serve, not for each call.
    pub fn of(&self, module: &str, path: &str) -> Arc<T> {
        let mut known = self.0.lock();
        known.retain(|_, meter| meter.strong_count() > 0);
        let slot = known.entry((module.to_owned(), path.to_owned())).or_default();
        slot.upgrade().unwrap_or_else(|| {
            let meter = Arc::<T>::default();
            *slot = Arc::downgrade(&meter);
            meter
        })
    }

    /// The meters in use, by the path of their method.
    pub fn by_path(&self) -> BTreeMap<String, Arc<T>> {
        let known = self.0.lock();
        let in_use = |((_, path), meter): (&(String, String), &Weak<T>)| {
            Some((path.clone(), meter.upgrade()?))
        };
        known.iter().filter_map(in_use).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_observation_lands_in_the_first_bucket_that_holds_it() {
        let histogram = Histogram::new(&[10, 20]);
        [0, 10, 11, 20, 21, u64::MAX / 2].into_iter().for_each(|value| histogram.observe(value));
        let buckets: Vec<_> = histogram.buckets().collect();
        assert_eq!(buckets, [(Some(10), 2), (Some(20), 2), (None, 2)]);
        assert_eq!((histogram.count(), histogram.sum()), (6, 62 + u64::MAX / 2));
    }

    #[test]
    fn all_bounds_ascend() {
        for bounds in [RUN_NS, FUEL, MEMORY_BYTES] {
            assert!(bounds.is_sorted_by(|left, right| left < right), "{bounds:?}");
        }
    }

    #[test]
    fn a_new_version_continues_the_meters_of_the_old_one() {
        let meters = ByMethod::<RunMeter>::default();
        let old = meters.of("kv", "/kv/Put");
        old.fuel.observe(1);
        let new = meters.of("kv", "/kv/Put");
        drop(old);
        assert_eq!(new.fuel.count(), 1);
        drop(new);
        assert_eq!(meters.of("kv", "/kv/Put").fuel.count(), 0);
        assert_eq!(meters.0.lock().len(), 1);
    }
}
