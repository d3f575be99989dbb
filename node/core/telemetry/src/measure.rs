//! Counters and histograms of calls, replication and the apply thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use balsa_engine::measure::Histogram;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use tonic::Code;

const RELAXED: Ordering = Ordering::Relaxed;

/// Labels with constant values.
pub type Labels<const N: usize = 1> = [(&'static str, &'static str); N];
/// Labels with values that are known at run time.
pub type OwnedLabels<const N: usize = 1> = [(&'static str, String); N];

/// Of snapshots to other nodes.
pub const SENT: Labels = [("direction", "sent")];
/// Of snapshots from other nodes.
pub const RECEIVED: Labels = [("direction", "received")];

/// Buckets from the latency of a local command to the usual timeouts of clients.
pub const LATENCY_NS: &[u64] = &from_us([
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 10_000_000,
]);
/// Buckets from the sync of a fast NVMe disk to that of a failing one.
pub const SYNC_NS: &[u64] =
    &from_us([32, 64, 128, 256, 512, 1_000, 2_000, 5_000, 10_000, 50_000, 250_000, 1_000_000]);

/// Converts microseconds to nanoseconds.
const fn from_us<const N: usize>(mut bounds: [u64; N]) -> [u64; N] {
    let mut at = 0;
    while at < N {
        bounds[at] *= 1000;
        at += 1;
    }
    bounds
}

/// Metrics of replication, both sent and received. Clones share them.
#[derive(Debug, Clone)]
pub struct ReplicationMeter {
    /// Nanoseconds from sending entries to a follower until it has synced them.
    pub append: Histogram,
    /// Snapshots transferred completely.
    pub snapshots: Family<Labels, Counter>,
    /// Transferred bytes of snapshots, also of failed transfers.
    pub snapshot_bytes: Family<Labels, Counter>,
    /// Size of the last snapshot that was transferred completely.
    pub snapshot_last_bytes: Family<Labels, Gauge>,
}

impl Default for ReplicationMeter {
    fn default() -> Self {
        let meter = Self {
            append: Histogram::new(LATENCY_NS),
            snapshots: Family::default(),
            snapshot_bytes: Family::default(),
            snapshot_last_bytes: Family::default(),
        };
        for direction in [&SENT, &RECEIVED] {
            meter.snapshot_piece(direction, 0);
            let _ = meter.snapshots.get_or_create(direction);
            let _ = meter.snapshot_last_bytes.get_or_create(direction);
        }
        meter
    }
}

impl ReplicationMeter {
    /// Counts a part of a snapshot.
    pub fn snapshot_piece(&self, direction: &Labels, bytes: usize) {
        self.snapshot_bytes.get_or_create(direction).inc_by(bytes as u64);
    }

    /// Counts a complete snapshot.
    pub fn snapshot_whole(&self, direction: &Labels, bytes: u64) {
        self.snapshots.get_or_create(direction).inc();
        self.snapshot_last_bytes.get_or_create(direction).set(bytes.cast_signed());
    }
}

/// Metrics of the apply thread. Clones share them.
#[derive(Debug, Clone)]
pub struct ApplyMeter {
    /// Nanoseconds to apply a batch of entries and publish the state.
    pub batch: Histogram,
    /// Nanoseconds for a checkpoint, including the wait for the log.
    pub checkpoint: Histogram,
    /// Changed bytes since the last checkpoint.
    pub dirty_bytes: Arc<AtomicU64>,
    /// Bytes of the rows in the state's file.
    pub live_bytes: Arc<AtomicU64>,
    /// Free bytes in the state's file.
    pub reusable_bytes: Arc<AtomicU64>,
    /// The last entry that was applied since the start, which may not be published yet.
    pub applied: Arc<AtomicU64>,
}

impl Default for ApplyMeter {
    fn default() -> Self {
        let [batch, checkpoint] = [LATENCY_NS; 2].map(Histogram::new);
        let [dirty_bytes, live_bytes, reusable_bytes, applied] = Default::default();
        Self { batch, checkpoint, dirty_bytes, live_bytes, reusable_bytes, applied }
    }
}

/// The number of gRPC codes.
const CODES: usize = 17;

/// Metrics of the calls of a method.
#[derive(Debug)]
pub struct CallMeter {
    /// Nanoseconds.
    latency: Histogram,
    codes: [AtomicU64; CODES],
    replayed: AtomicU64,
}

impl Default for CallMeter {
    fn default() -> Self {
        let latency = Histogram::new(LATENCY_NS);
        Self { latency, codes: Default::default(), replayed: AtomicU64::default() }
    }
}

impl CallMeter {
    /// Counts a reply.
    pub fn answered(&self, code: Code, took: Duration) {
        self.codes[code as usize].fetch_add(1, RELAXED);
        self.latency.took(took);
    }

    /// Counts a reply from the stored outcome of an earlier attempt.
    pub fn replayed(&self) {
        self.replayed.fetch_add(1, RELAXED);
    }

    /// The number of such replies.
    pub fn replays(&self) -> u64 {
        self.replayed.load(RELAXED)
    }

    /// Nanoseconds from the headers of a call to its reply.
    pub fn latency(&self) -> &Histogram {
        &self.latency
    }

    /// The number of replies with a code other than OK.
    pub fn errors(&self) -> u64 {
        self.codes[Code::Ok as usize + 1..].iter().map(|count| count.load(RELAXED)).sum()
    }

    /// The number of replies by code: always with OK, and with the other codes that occurred.
    pub fn codes(&self) -> impl Iterator<Item = (Code, u64)> {
        let counts = self.codes.iter().map(|count| count.load(RELAXED));
        let by_code = counts.zip(0..).map(|(count, code)| (Code::from_i32(code), count));
        by_code.filter(|(code, count)| *code == Code::Ok || *count > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ok_and_codes_that_occurred_are_shown() {
        let meter = CallMeter::default();
        meter.answered(Code::Unavailable, Duration::ZERO);
        assert_eq!(meter.codes().collect::<Vec<_>>(), [(Code::Ok, 0), (Code::Unavailable, 1)]);
        meter.answered(Code::Ok, Duration::ZERO);
        assert_eq!(meter.errors(), 1);
    }
}
