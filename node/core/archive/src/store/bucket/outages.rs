//! Lets a reader wait for a bucket that is overloaded or down. A restore cannot resume.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{Objects, explain};
use crate::store::{Error, Kind, Result};

/// Between two attempts, each of which has retries of its own.
const PAUSE: Duration = Duration::from_secs(1);
const NOTE_INTERVAL: Duration = Duration::from_secs(10);

/// What a reader does in an outage. By default, it fails.
#[derive(Debug, Clone, Copy, Default)]
pub struct OnOutage {
    /// How long each request is repeated.
    pub timeout: Duration,
    /// Gets a line for the operator now and then, on any thread.
    pub note: Option<fn(&str)>,
}

/// What the requests to one bucket share.
#[derive(Default)]
pub(super) struct Outages {
    /// Until then, a failure to connect is more likely a wrong address than an outage.
    has_answered: AtomicBool,
    noted_at: Mutex<Option<Instant>>,
}

impl Objects {
    /// Repeats a request while the bucket has an outage.
    pub(super) async fn through_outages<T, F>(&self, request: impl Fn() -> F) -> Result<T>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        let begun = Instant::now();
        loop {
            let result = request().await;
            let status = result.as_ref().err().and_then(explain::status);
            let is_answer = result.is_ok() || status.is_some();
            let has_answered = self.outages.has_answered.fetch_or(is_answer, Ordering::Relaxed);
            let is_outage = status.map_or(has_answered, |it| matches!(it, 408 | 429 | 500..));
            match self.explain(result) {
                Err(error) if is_outage => self.wait_after(error, begun).await?,
                result => return result,
            }
        }
    }

    /// Pauses before the next attempt, or returns the error if there is to be none.
    pub(super) async fn wait_after(&self, error: Error, begun: Instant) -> Result<()> {
        if error.kind != Kind::Failed || begun.elapsed() >= self.on_outage.timeout {
            return Err(error);
        }
        self.note_wait(&error, begun);
        sleep(PAUSE).await;
        Ok(())
    }

    fn note_wait(&self, error: &Error, begun: Instant) {
        let Some(note) = self.on_outage.note else { return };
        let mut noted_at = self.outages.noted_at.lock();
        if noted_at.is_none_or(|at| at.elapsed() >= NOTE_INTERVAL) {
            *noted_at = Some(Instant::now());
            let waited = begun.elapsed().as_secs();
            let limit = self.on_outage.timeout.as_secs();
            note(&format!("waiting for the bucket, {waited} of at most {limit} s: {error}"));
        }
    }
}
