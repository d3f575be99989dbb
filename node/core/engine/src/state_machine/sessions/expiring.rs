//! [Reads ahead](crate::read_ahead) the packs of keys and responses that expire next.
//!
//! Nothing has read a pack for a whole window, so it is often only on the disk, even if all rows
//! that commands use are in memory. Scouts would then run every command twice, and still not read
//! the pack. So these waits pay for no scouts, and one job reads the next packs instead.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use super::super::{Reader, View};
use super::packs::period_of;
use crate::read_ahead::{Job, unpaid};
use crate::storage::{Error, keys};

/// Log time between two jobs.
const STEP_MS: u64 = 500;
/// Of the window's table, a job reads the packs that expire within this time.
const AHEAD_MS: u64 = 3 * STEP_MS;
/// Of each table, a job reads at most so many bytes.
const AHEAD_BYTES_MAX: usize = 4 * 1024 * 1024;

#[derive(Debug, Default)]
pub(in crate::state_machine) struct Expiring {
    /// Whether reading packs has waited for the disk since the last job began.
    has_waited: Arc<AtomicBool>,
    /// The log time at which the last job began.
    began_ms: u64,
    /// It runs only while it is kept.
    job: Option<Job>,
}

impl Expiring {
    /// Runs `read`, which reads packs that have expired.
    pub(super) fn watch<T>(&self, read: impl FnOnce() -> T) -> T {
        watch(&self.has_waited, read)
    }

    /// Starts the next job if it is time for one, and the packs come from the disk.
    pub(in crate::state_machine) fn read_ahead(&mut self, reader: &Reader, time_ms: u64) {
        if time_ms.abs_diff(self.began_ms) < STEP_MS || !self.has_waited.swap(false, Relaxed) {
            return;
        }
        let own_reader = reader.clone();
        let has_waited = self.has_waited.clone();
        let job = Job::new(move || Ok(watch(&has_waited, || read_packs(&own_reader.view()))?));
        self.began_ms = time_ms;
        self.job = Some(reader.shared.scouts.commands.start(job));
    }
}

fn watch<T>(has_waited: &AtomicBool, read: impl FnOnce() -> T) -> T {
    let (result, waited) = unpaid(read);
    has_waited.fetch_or(waited, Relaxed);
    result
}

fn read_packs(view: &View) -> Result<(), Error> {
    let forgotten_ms = view.progress.forgotten_before_ms;
    let times = [period_of(forgotten_ms), forgotten_ms.saturating_add(AHEAD_MS)];
    let of_window = times.map(|time_ms| keys::session_packs_before(time_ms).1).into();
    let kept = view.progress.kept.iter().flat_map(|kept| kept.next_evicted());

    for (start, end) in kept.chain([of_window]) {
        let mut bytes = 0;
        view.state.each(&start, Some(&end), |_, pack| {
            bytes += pack.len();
            if bytes < AHEAD_BYTES_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
    }
    Ok(())
}
