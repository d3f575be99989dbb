//! The receipt: a small file, apart from the segments, that says how far the log was synced.
//!
//! A log whose last page or last segment is lost looks like one that never had it. With the
//! receipt, a start notices the loss, and knows what the node has promised.
//!
//! # When it is written
//!
//! After each sync of the log and before the acknowledgement, it is overwritten in place, within
//! one sector. That survives the end of the process. Another thread syncs it after [`SYNC_DELAY`],
//! so commands do not wait. Only a vote and a new segment wait until it is durable. For a vote,
//! both files are synced at the same time, because elections on slow disks have none to spare.
//!
//! # Why there is no false alarm
//!
//! A receipt names a [`Place`] that was durable before it was written. Places only grow, since
//! truncations and purges are records too. So the log reaches any receipt that a power cut leaves.
//! It also does after a version without receipts, which ignores the file, has written to it.
//!
//! # Why a node may go on after a loss
//!
//! What remains is a log that the node once had. Raft needs two things of the rest.
//!
//! - **The vote.** It is written to the log again. A vote that was never acknowledged may be
//!   completed in this way, as if its sync had just succeeded.
//! - **No leader without the committed entries.** For that, a voter only compares the id of its
//!   last entry with the candidate's. The receipt has that id, and keeps it as `lost`. The node
//!   refuses each candidate whose log ends before it, including itself. So it grants no vote that
//!   it would have refused without the damage.
//!
//! `lost` is dropped when the log durably reaches that id, or a greater one. With the same term,
//! the log has all lost entries again. With a later term, it has all that this term's leader had at
//! its election, which includes the committed ones. Any leader brings about one of the two.
//!
//! # What is not noticed
//!
//! - The power fails, and the disk also loses entries that it synced after the last durable
//!   receipt: within [`SYNC_DELAY`] and two syncs before the cut.
//! - Both the receipt and the end of the log are lost. A receipt that is damaged, old or missing is
//!   replaced with one for the log as it is.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, Sender, SyncSender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use balsa_engine::storage::File;
use balsa_protocol::raft as pb;
use prost::Message;

use super::dir::Dir;
use super::error::{Error, is_unreadable};
use super::handle::LogHandle;
use super::recover::read_salt;
use super::segment::UNFINISHED;
use super::state::State;
use crate::raft::codec::ToPb;
use crate::raft::types::{LogId, Vote};

/// The name of the file.
pub(crate) const RECEIPT: &str = "log.receipt";
/// One sector, which a power cut leaves either old or new.
const FILE_BYTES: usize = 512;
/// From a write to its sync. This costs a busy disk ten syncs a second.
const SYNC_DELAY: Duration = Duration::from_millis(100);

/// The number of a segment, and an offset in it.
pub(super) type Place = (u64, u64);

/// A place up to which the log was durable, and its state there.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Receipt {
    #[prost(uint64, tag = "1")]
    pub(super) segment: u64,
    #[prost(uint64, tag = "2")]
    pub(super) offset: u64,
    #[prost(message, optional, tag = "3")]
    pub(super) vote: Option<pb::Vote>,
    #[prost(message, optional, tag = "4")]
    pub(super) purged: Option<pb::LogId>,
    #[prost(message, optional, tag = "5")]
    pub(super) last: Option<pb::LogId>,
    /// The vote of the batch after that place.
    #[prost(message, optional, tag = "6")]
    pub(super) next_vote: Option<pb::Vote>,
    /// The last entry before an earlier loss, which the log has not reached again.
    #[prost(message, optional, tag = "7")]
    pub(super) lost: Option<pb::LogId>,
    /// The batch after that place begins the next segment.
    #[prost(bool, tag = "8")]
    pub(super) rolls: bool,
}

impl Receipt {
    pub(super) fn new((segment, offset): Place, state: &State, lost: Option<LogId>) -> Self {
        let [purged, last, lost] = [state.purged, state.last, lost].map(|id| Some(id?.pb()));
        let vote = state.vote.as_ref().map(ToPb::pb);
        Self { segment, offset, vote, purged, last, next_vote: None, lost, rolls: false }
    }

    /// The receipt in `dir`, unless it is missing or damaged.
    pub(super) fn read(dir: &Dir, salt: u32) -> Result<Option<Self>, Error> {
        let path = dir.path.join(RECEIPT);
        let bytes = match dir.disk.read(&path).or_else(|_| dir.disk.read(&path)) {
            Ok(None) => return Ok(None),
            Ok(Some(bytes)) => bytes,
            // Unless the whole disk fails, and may come back with the receipt.
            Err(error) if is_unreadable(&error) && read_salt(dir).is_ok() => Vec::new(),
            Err(error) => return Err(Error::io("read", &path)(error)),
        };
        let checked = bytes.split_first_chunk().filter(|(sum, rest)| **sum == checksum(salt, rest));
        let receipt = checked.and_then(|(_, rest)| Self::decode_length_delimited(rest).ok());
        if receipt.is_none() {
            tracing::warn!("{} is damaged, so the log's end cannot be verified", path.display());
        }
        Ok(receipt)
    }

    pub(super) fn place(&self) -> Place {
        (self.segment, self.offset)
    }

    /// A checksum, the message with its length, and zeros.
    fn sector(&self, salt: u32) -> [u8; FILE_BYTES] {
        let mut bytes = [0; FILE_BYTES];
        let (sum, rest) = bytes.split_at_mut(4);
        self.encode_length_delimited(&mut &mut *rest).expect("a receipt is below 200 bytes");
        sum.copy_from_slice(&checksum(salt, rest));
        bytes
    }
}

fn checksum(salt: u32, bytes: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(salt, bytes).to_le_bytes()
}

/// The open file. Dropping it waits for its last sync.
#[derive(Debug)]
pub(super) struct ReceiptFile {
    file: Arc<dyn File>,
    path: PathBuf,
    salt: u32,
    written: Receipt,
    syncer: Option<Syncer>,
}

/// The thread that syncs the file.
#[derive(Debug)]
struct Syncer {
    changed: SyncSender<()>,
    /// Dropping it ends the delay.
    open: Sender<()>,
    thread: JoinHandle<()>,
}

impl ReceiptFile {
    /// Creates or replaces the file, durably.
    pub(super) fn create(dir: &Dir, salt: u32, receipt: Receipt) -> Result<Self, Error> {
        let path = dir.path.join(UNFINISHED);
        dir.disk.write(&path, &receipt.sector(salt)).map_err(Error::io("write", &path))?;
        dir.rename(UNFINISHED, RECEIPT)?;
        Self::open(dir, salt, receipt)
    }

    /// Opens the file, which has `written`.
    pub(super) fn open(dir: &Dir, salt: u32, written: Receipt) -> Result<Self, Error> {
        let path = dir.path.join(RECEIPT);
        let file = dir.disk.open(&path).map_err(Error::io("open", &path))?.into();
        Ok(Self { file, path, salt, written, syncer: None })
    }

    /// Starts the thread. If a sync fails, so does `log`.
    pub(super) fn sync_in_background(&mut self, log: LogHandle) -> Result<(), Error> {
        let ((changed, changes), (open, closed)) = (mpsc::sync_channel(1), mpsc::channel());
        let (file, path) = (self.file.clone(), self.path.clone());
        let started = thread::Builder::new().name("log-receipt".to_owned()).spawn(move || {
            while changes.recv().is_ok() {
                let _ = closed.recv_timeout(SYNC_DELAY);
                // This sync includes the changes during the delay.
                let _ = changes.try_recv();
                if let Err(error) = file.sync() {
                    return log.poison(Arc::new(Error::io("sync", &path)(error)));
                }
            }
        });
        let thread = started.map_err(Error::io("start a thread for", &self.path))?;
        self.syncer = Some(Syncer { changed, open, thread });
        Ok(())
    }

    /// Overwrites the receipt. The first one for a segment is durable at once, others soon.
    pub(super) fn write(&mut self, receipt: Receipt) -> Result<(), Error> {
        let sector = receipt.sector(self.salt);
        self.file.write_at(&sector, 0).map_err(Error::io("write", &self.path))?;
        if std::mem::replace(&mut self.written, receipt).segment != receipt.segment {
            return self.sync();
        }
        if let Some(syncer) = &self.syncer {
            let _ = syncer.changed.try_send(());
        }
        Ok(())
    }

    pub(super) fn sync(&self) -> Result<(), Error> {
        self.file.sync().map_err(Error::io("sync", &self.path))
    }

    /// Makes `vote` durable here, while `sync_log` makes it durable in the log.
    pub(super) fn save_vote(
        &mut self,
        vote: Vote,
        sync_log: impl FnOnce() -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.write(Receipt { next_vote: Some(vote.pb()), ..self.written })?;
        thread::scope(|scope| {
            let spawn = |_| thread::Builder::new().spawn_scoped(scope, || self.sync()).ok();
            // A log that is still being opened uses no threads.
            match self.syncer.as_ref().and_then(spawn) {
                Some(other) => sync_log().and(other.join().unwrap_or(Err(Error::Closed))),
                None => self.sync().and_then(|()| sync_log()),
            }
        })
    }
}

impl Drop for ReceiptFile {
    fn drop(&mut self) {
        if let Some(Syncer { changed, open, thread }) = self.syncer.take() {
            drop((changed, open));
            let _ = thread.join();
        }
    }
}
