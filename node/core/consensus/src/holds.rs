//! Readers that hold an old state for as long as another machine takes: snapshots, backups and
//! streaming queries.
//!
//! While one reads, the state's file cannot reuse any page that a checkpoint replaces, so it grows
//! by about all that is written to it. The node therefore ends readers that cost too much.

use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// The readers of one node. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Holds(Arc<Mutex<Vec<Weak<Hold>>>>);

/// What an old state is read for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reading {
    /// For the member with this name.
    Snapshot(String),
    /// For an operator or the archive.
    Backup,
    /// For a client of this method.
    Query(String),
}

/// One reader, until it is dropped.
#[derive(Debug)]
pub struct Hold {
    reading: Reading,
    begun: Instant,
    /// The bytes that its receiver has taken, and when it took the last ones.
    sent: Mutex<(u64, Instant)>,
    written_at_first: OnceLock<u64>,
    ended: CancellationToken,
}

impl std::fmt::Display for Reading {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Snapshot(member) => write!(f, "a snapshot to {member}"),
            Self::Backup => write!(f, "a backup"),
            Self::Query(method) => write!(f, "a stream of {method}"),
        }
    }
}

impl Holds {
    /// Adds a reader.
    pub fn begin(&self, reading: Reading) -> Arc<Hold> {
        let begun = Instant::now();
        let hold = Arc::new(Hold {
            reading,
            begun,
            sent: Mutex::new((0, begun)),
            written_at_first: OnceLock::new(),
            ended: CancellationToken::new(),
        });

        let mut all = self.0.lock();
        all.retain(|hold| hold.strong_count() > 0);
        all.push(Arc::downgrade(&hold));
        hold
    }

    /// The readers that are under way, oldest first.
    pub fn open(&self) -> Vec<Arc<Hold>> {
        self.0.lock().iter().filter_map(Weak::upgrade).filter(|hold| !hold.is_ended()).collect()
    }
}

impl Hold {
    /// What it reads for.
    pub fn reading(&self) -> &Reading {
        &self.reading
    }

    /// How long it has been reading.
    pub fn age(&self) -> Duration {
        self.begun.elapsed()
    }

    /// The bytes that its receiver has taken.
    pub fn sent_bytes(&self) -> u64 {
        self.sent.lock().0
    }

    /// For how long its receiver has taken nothing.
    pub fn stall(&self) -> Duration {
        self.sent.lock().1.elapsed()
    }

    /// About how much space it has cost since the first call of this. `written` counts all bytes
    /// that were written to the state's files.
    pub fn cost(&self, written: u64) -> u64 {
        written - self.written_at_first.get_or_init(|| written)
    }

    /// Makes the reader give up its state.
    pub fn end(&self) {
        self.ended.cancel();
    }

    /// Whether the reader has to give up its state.
    pub fn is_ended(&self) -> bool {
        self.ended.is_cancelled()
    }

    /// Counts bytes that the receiver has taken.
    pub fn note_sent(&self, bytes: usize) {
        let mut sent = self.sent.lock();
        *sent = (sent.0 + bytes as u64, Instant::now());
    }

    /// Blocks until `queue` takes a chunk of `bytes`. Returns false if the receiver is gone, or the
    /// reader is ended first.
    pub fn send<T>(&self, on: &Handle, queue: &mpsc::Sender<T>, chunk: T, bytes: usize) -> bool {
        let sent = on.block_on(self.ended.run_until_cancelled(queue.send(chunk)));
        sent.and_then(Result::ok).inspect(|()| self.note_sent(bytes)).is_some()
    }
}
