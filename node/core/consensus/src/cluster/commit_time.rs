//! How long this leader takes to commit a command, from samples.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Between two samples.
const INTERVAL: Duration = Duration::from_millis(20);
const SAMPLES: usize = 7;

#[derive(Default)]
pub(super) struct CommitTime {
    due: Mutex<Option<Instant>>,
    samples: Arc<Mutex<[Duration; SAMPLES]>>,
}

impl CommitTime {
    /// Whether the next proposal should be measured.
    pub(super) fn is_due(&self) -> bool {
        self.due.lock().is_none_or(|due| due <= Instant::now())
    }

    /// Measures the time until `committed` returns true.
    pub(super) fn measure(&self, committed: impl Future<Output = bool> + Send + 'static) {
        let (samples, begun) = (self.samples.clone(), Instant::now());
        *self.due.lock() = Some(begun + INTERVAL);
        tokio::spawn(async move {
            if committed.await {
                let mut samples = samples.lock();
                samples.rotate_right(1);
                samples[0] = begun.elapsed();
            }
        });
    }

    pub(super) fn median(&self) -> Duration {
        let mut samples = *self.samples.lock();
        samples.sort_unstable();
        samples[SAMPLES / 2]
    }
}
