//! The scrub: reads the whole log from the disk, to find damage while other copies still exist.
//!
//! It opens each file by its name, as a start would, and holds none between two steps.

use std::io::ErrorKind;
use std::time::Duration;

use balsa_engine::storage::SCRUB_BYTES_PER_SECOND;
use tokio::time::sleep;

use super::LogHandle;
use super::dir::Dir;
use super::error::{Damage, Error};
use super::receipt::{Place, RECEIPT};
use super::record::{FRAME_BYTES, Frame, Key};
use super::recover::read_salt;
use super::segment::{META, Segment, segment_name};
use crate::start::blocking;

/// Bytes that are read at once, unless a record is larger.
const STEP_BYTES: u64 = SCRUB_BYTES_PER_SECOND / 4;
const STEP_PAUSE: Duration = Duration::from_millis(250);
/// Before each pass, so that a small log is not read all the time.
const PASS_PAUSE: Duration = Duration::from_secs(15);

impl LogHandle {
    /// Verifies the log slowly, again and again.
    pub async fn scrub(&self) {
        loop {
            sleep(PASS_PAUSE).await;
            // It may be temporary, like a lack of file descriptors. Damage is reported already.
            if let Err(error @ Error::Io { .. }) = self.verify_pausing(STEP_PAUSE).await {
                tracing::error!(%error, "the scrub of the log begins again");
            }
        }
    }

    /// Verifies all that is durable now. Damage makes the log [ask for a repair](Self::damage).
    pub async fn verify(&self) -> Result<(), Error> {
        self.verify_pausing(Duration::ZERO).await
    }

    async fn verify_pausing(&self, pause: Duration) -> Result<(), Error> {
        let extents = self.0.view.lock().index.extents();
        for (number, end, file_bytes) in extents {
            let (mut at, is_live) = (0, || self.0.view.lock().index.has_segment(number));
            while at < end && is_live() {
                let log = self.clone();
                match blocking(move || log.verify_or_repeat((number, at), end, file_bytes)).await {
                    Ok(next) => at = next,
                    Err(error) if is_live() => return Err(self.noted(missing(error))),
                    Err(_) => {}
                }
                if !pause.is_zero() {
                    sleep(pause).await;
                }
            }
        }
        let (dir, receipt) = (self.0.dir.clone(), self.0.dir.path.join(RECEIPT));
        let opened = blocking(move || {
            uncache(&dir, META);
            read_salt(&dir)?;
            // Each batch overwrites the receipt, so only its name can stay damaged.
            dir.disk.open(&receipt).map(drop).map_err(Error::io("open", &receipt))
        });
        opened.await.map_err(|error| self.noted(missing(error)))
    }

    /// One bad read may be a passing fault of the memory or of the way to the disk.
    fn verify_or_repeat(&self, place: Place, end: u64, expected: u64) -> Result<u64, Error> {
        self.verify_step(place, end, expected).or_else(|_| {
            // The repair reads through the page cache, where a sound copy would hide the damage.
            uncache(&self.0.dir, &segment_name(place.0));
            self.verify_step(place, end, expected)
        })
    }

    /// Verifies some records of a segment whose last one ends at `end`. Returns where the next is.
    fn verify_step(&self, (number, from): Place, end: u64, expected: u64) -> Result<u64, Error> {
        let segment = Segment::open(&self.0.dir, number)?;
        let (key, found) = (Key { salt: self.0.salt, segment: number }, segment.file_bytes);
        if found < expected {
            return Err(segment.damaged(found, Damage::Short { expected, found }));
        }
        let mut bytes = segment.read_from_disk(from..end.min(from + STEP_BYTES))?;
        let mut at = 0;
        loop {
            let damaged = |damage| segment.damaged(from + at as u64, damage);
            let frame = Frame::parse(&bytes[at..], key).map_err(damaged)?;
            let next = at + frame.span();
            if next > bytes.len() {
                bytes
                    .extend(segment.read_from_disk(from + bytes.len() as u64..from + next as u64)?);
            }
            frame.payload(&bytes[at..]).map_err(damaged)?;
            if next + FRAME_BYTES > bytes.len() {
                return Ok(from + next as u64);
            }
            at = next;
        }
    }
}

/// Drops a whole file from the page cache. The read that follows reports any error.
fn uncache(dir: &Dir, name: &str) {
    if let Ok(file) = dir.disk.open(&dir.path.join(name)) {
        file.uncache(0, u64::from(u32::MAX));
    }
}

/// A file of the log that is not found is damage.
fn missing(error: Error) -> Error {
    match error {
        Error::Io { file, source, .. } if source.kind() == ErrorKind::NotFound => {
            Error::Damaged { file, offset: 0, damage: Damage::Unreadable(source.to_string()) }
        }
        error => error,
    }
}
