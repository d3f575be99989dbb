//! The time that a thread works for one stream.

use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_engine::wasm::HostFault;

use super::Live;
use super::queue::Party;
use crate::read::QUERY_TIMEOUT;

/// After this time, a stream with many queries lets other callers go first.
const SLICE: Duration = Duration::from_millis(5);
/// A stream that took longer than this is not run in the middle of another one.
const LONG: Duration = Duration::from_millis(100);
/// Streams that a thread has interrupted at once. Each holds a state and its results so far.
const DEPTH_MAX: usize = 2;

/// Measures the work for one call of a stream.
pub(super) struct Stint {
    party: Party,
    /// How many others it has interrupted.
    depth: usize,
    /// In earlier slices.
    spent: Duration,
    resumed_at: Instant,
}

impl Stint {
    pub(super) fn begin(party: Party, depth: usize) -> Self {
        Self { party, depth, spent: Duration::ZERO, resumed_at: Instant::now() }
    }

    pub(super) fn is_long(&self) -> bool {
        self.spent + self.resumed_at.elapsed() > LONG
    }

    /// When it will have had the time of a query. `None`: it has.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let deadline = self.resumed_at + QUERY_TIMEOUT.checked_sub(self.spent)?;
        (Instant::now() < deadline).then_some(deadline)
    }
}

impl Live {
    /// Charges the present slice to its caller.
    pub(super) fn end_slice(&self, stint: &mut Stint) {
        let slice = stint.resumed_at.elapsed();
        stint.spent += slice;
        self.jobs.charge(stint.party, slice);
    }

    /// Between two queries of a stream: runs the jobs whose turn has come meanwhile.
    pub(super) fn give_way(self: &Arc<Self>, stint: &mut Stint) -> Result<(), HostFault> {
        if stint.depth == DEPTH_MAX || stint.resumed_at.elapsed() < SLICE {
            return Ok(());
        }
        self.end_slice(stint);
        // Not for longer, since this stream's state grows old.
        let until = Instant::now() + LONG;
        while Instant::now() < until
            && let Some(job) = self.jobs.before(stint.party)
        {
            self.run(job, stint.depth + 1)?;
            self.jobs.wake();
        }
        stint.resumed_at = Instant::now();
        Ok(())
    }
}
