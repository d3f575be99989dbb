//! The whole state as a stream of bytes.
//!
//! ```text
//! stream  = frame(H) frame(R)* frame(T)
//! frame   = u32le length of payload, u8 kind, payload, u32le CRC-32C of kind and payload
//! H       = protobuf Header: version of the format
//! R       = rows, about 1 MiB of them: u32le length, key, u32le length, value;
//!           keys strictly ascending over the whole stream
//! T       = protobuf Trailer: number of rows, their bytes, state hash
//! ```
//!
//! It is read from one view, which later writes do not change, and cut into chunks of at most
//! [`CHUNK_BYTES_MAX`] without regard to frames, since a row may be larger than a message between
//! nodes. The state hash is at the end because it is computed while rows are sent.
//!
//! The receiver writes into a database file of its own in `tmp/`. It accepts the result only if
//! every checksum is right, the trailer came and agrees with what was received, and every module in
//! it compiles here. Only then can it be
//! [installed](super::StateMachine::install). A snapshot holds no identity: neither node id nor
//! vote nor fence.

mod compilation;
mod decoder;

use std::fmt;
use std::ops::ControlFlow;
use std::sync::Arc;

use balsa_protocol::ids::Digest;
use balsa_protocol::raft::{LogId, StoredMembership};
use bytes::{Bytes, BytesMut};
use prost::Message;

use self::compilation::Compilation;
use super::digest::{StateHash, StateHasher};
use super::{Options, Progress, Registry, View, load_membership};
use crate::storage::{self, Database, Incoming, ReadView};
use crate::wasm::{Engine, HostFault};

pub use decoder::{Contents, SnapshotDecoder};

/// The version of this format.
const FORMAT: u32 = 1;
/// A chunk of the stream: well below the 4 MiB that gRPC takes in one message.
pub const CHUNK_BYTES_MAX: usize = 1024 * 1024;
/// Rows are gathered into a frame until it has this size.
const FRAME_BYTES: usize = 1024 * 1024;
/// The last row of a frame has at most a remembered reply in it, of 15 MiB; anything much longer is
/// not a snapshot.
const FRAME_BYTES_MAX: usize = FRAME_BYTES + 16 * 1024 * 1024;

const FRAME_HEAD: usize = 5;
const FRAME_TAIL: usize = 4;

/// Backups made before version 0.1.0 have more fields.
#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(uint32, tag = "1")]
    format: u32,
}

#[derive(Clone, PartialEq, Message)]
struct Trailer {
    #[prost(uint64, tag = "1")]
    rows: u64,
    #[prost(uint64, tag = "2")]
    bytes: u64,
    #[prost(bytes = "vec", tag = "3")]
    state_hash: Vec<u8>,
}

/// Why a received snapshot is refused. The state is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// Not made by this format.
    #[error("the snapshot is of format {0}, this balsa knows format {FORMAT}; upgrade this node")]
    Format(u32),
    /// Damaged on its way, or never whole.
    #[error("the snapshot is damaged: {0}")]
    Damaged(&'static str),
    /// This node cannot take it.
    #[error(transparent)]
    Fault(#[from] HostFault),
}

impl From<storage::Error> for SnapshotError {
    fn from(error: storage::Error) -> Self {
        Self::Fault(error.into())
    }
}

/// A state that can be sent, any number of times. Later changes use more memory while it exists.
#[derive(Debug, Clone)]
pub struct Snapshot {
    state: ReadView,
    progress: Progress,
    membership: Arc<StoredMembership>,
}

impl Snapshot {
    /// `None` for a state to which nothing was applied.
    pub(super) fn of(view: &View) -> Option<Self> {
        view.progress.last_applied.is_some().then(|| Self {
            state: view.state.clone(),
            progress: view.progress.clone(),
            membership: view.membership.clone(),
        })
    }

    /// The same, of a state in a database.
    pub(super) fn load(state: ReadView) -> Result<Option<Self>, HostFault> {
        let progress = Progress::load(&state)?;
        let membership = Arc::new(load_membership(&state)?);
        Ok(progress.last_applied.is_some().then_some(Self { state, progress, membership }))
    }

    /// The last entry in it.
    pub fn last_applied(&self) -> LogId {
        self.progress.last_applied.expect("a snapshot is made only of a state that has one")
    }

    /// The last membership in it.
    pub fn membership(&self) -> &StoredMembership {
        &self.membership
    }

    /// The rolling digest at `last_applied`.
    pub fn digest(&self) -> Digest {
        self.progress.digest()
    }

    /// The stream, from its beginning.
    pub fn reader(&self) -> SnapshotReader {
        SnapshotReader {
            state: self.state.clone(),
            hasher: Some(StateHasher::new()),
            next: Vec::new(),
            buffer: frame(b'H', &Header { format: FORMAT }.encode_to_vec()),
        }
    }
}

/// The bytes of a snapshot, chunk by chunk.
pub struct SnapshotReader {
    state: ReadView,
    /// `None` once the trailer is in the buffer.
    hasher: Option<StateHasher>,
    /// Where the next frame's rows begin.
    next: Vec<u8>,
    buffer: BytesMut,
}

impl SnapshotReader {
    /// The next chunk, never empty; `None` at the end. Reads from disk.
    pub fn next_chunk(&mut self) -> Result<Option<Bytes>, HostFault> {
        while self.buffer.len() < CHUNK_BYTES_MAX && self.hasher.is_some() {
            self.fill()?;
        }
        let len = self.buffer.len().min(CHUNK_BYTES_MAX);
        Ok((len > 0).then(|| self.buffer.split_to(len).freeze()))
    }

    /// Adds one frame of rows to the buffer, or the trailer after the last.
    fn fill(&mut self) -> Result<(), storage::Error> {
        let hasher = self.hasher.as_mut().expect("fill is called only before the trailer");
        if self.next.is_empty() {
            self.state = self.state.for_full_scan()?;
        }
        let (mut rows, mut last) = (Vec::new(), None);
        let mut count = 0;
        self.state.each(&self.next, None, |key, value| {
            count += 1;
            put_bytes(&mut rows, key);
            put_bytes(&mut rows, value);
            if rows.len() < FRAME_BYTES {
                return ControlFlow::Continue(());
            }
            last = Some(key.to_vec());
            ControlFlow::Break(())
        })?;
        if !rows.is_empty() {
            hasher.encoded_rows(&rows, count);
            self.buffer.unsplit(frame(b'R', &rows));
        }
        match last {
            // The next key in order is this one with a zero after it.
            Some(last) => self.next = [last.as_slice(), &[0]].concat(),
            None => self.finish(),
        }
        Ok(())
    }

    fn finish(&mut self) {
        if let Some(hasher) = self.hasher.take() {
            let StateHash { hash, keys, bytes } = hasher.finish();
            let trailer = Trailer { rows: keys, bytes, state_hash: hash.to_vec() };
            self.buffer.unsplit(frame(b'T', &trailer.encode_to_vec()));
        }
    }
}

/// Begins to receive snapshots, on any thread.
#[derive(Clone)]
pub struct Receiver {
    engine: Engine,
    incoming: Arc<dyn Fn() -> Result<Incoming, storage::Error> + Send + Sync>,
}

impl Receiver {
    pub(super) fn new(
        engine: Engine,
        incoming: impl Fn() -> Result<Incoming, storage::Error> + Send + Sync + 'static,
    ) -> Self {
        Self { engine, incoming: Arc::new(incoming) }
    }

    /// Receives snapshots for a state that is not open, and may be damaged. See
    /// [`Received::replace_state`].
    pub fn replacing(engine: Engine, options: &Options) -> Result<Self, HostFault> {
        let Options { disk, data_dir, cache_bytes, .. } = options;
        Ok(Self::new(engine, Database::replacements(disk.clone(), data_dir, *cache_bytes)?))
    }

    /// Begins to receive.
    pub fn begin(&self) -> Result<SnapshotWriter, SnapshotError> {
        Ok(SnapshotWriter {
            compilation: Compilation::new(self.engine.clone()),
            incoming: (self.incoming)()?,
            decoder: SnapshotDecoder::default(),
        })
    }
}

/// Receives a snapshot into a file of its own. Dropped, it leaves nothing behind.
pub struct SnapshotWriter {
    compilation: Compilation,
    incoming: Incoming,
    decoder: SnapshotDecoder,
}

impl SnapshotWriter {
    /// Takes the next bytes of the stream, cut anywhere. Writes to disk.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        self.decoder.write(bytes, &mut |rows| {
            self.compilation.begin_if_ready(&mut self.incoming, rows)?;
            Ok(self.incoming.append(rows)?)
        })
    }

    /// Whether the last frame has arrived.
    pub fn has_trailer(&self) -> bool {
        self.decoder.has_trailer()
    }

    /// Ends the stream: checks all of it, compiles its modules, and makes it durable beside the
    /// present state.
    pub fn finish(mut self) -> Result<Received, SnapshotError> {
        let progress = self.decoder.finish()?.progress;
        let view = self.incoming.finish()?;
        let registry = self.compilation.finish(&view)?;
        Ok(Received { incoming: self.incoming, progress, registry })
    }
}

/// A snapshot that arrived whole, is durable beside the present state, and can be installed.
pub struct Received {
    incoming: Incoming,
    progress: Progress,
    registry: Registry,
}

impl Received {
    /// The last entry in it.
    pub fn last_applied(&self) -> Option<LogId> {
        self.progress.last_applied
    }

    /// Makes it the state, which must not be open, without reading the old one. After a crash, a
    /// damaged state is either replaced or still marked as damaged.
    pub fn replace_state(self) -> Result<(), HostFault> {
        Ok(self.incoming.replace_state()?)
    }

    pub(super) fn into_parts(self) -> (Incoming, Registry) {
        (self.incoming, self.registry)
    }
}

fn frame(kind: u8, payload: &[u8]) -> BytesMut {
    let len = u32::try_from(payload.len()).expect("a frame is closed soon after FRAME_BYTES");
    let mut frame = BytesMut::with_capacity(FRAME_HEAD + payload.len() + FRAME_TAIL);
    frame.extend_from_slice(&len.to_le_bytes());
    frame.extend_from_slice(&[kind]);
    frame.extend_from_slice(payload);
    let crc = crc32c::crc32c(&frame[FRAME_HEAD - 1..]);
    frame.extend_from_slice(&crc.to_le_bytes());
    frame
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    let len = u32::try_from(bytes.len()).expect("limits keep every key and value far below 4 GiB");
    out.extend_from_slice(&len.to_le_bytes());
    out.extend_from_slice(bytes);
}

impl fmt::Debug for SnapshotReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotReader").field("state", &self.state).finish_non_exhaustive()
    }
}

impl fmt::Debug for Receiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Receiver")
    }
}

impl fmt::Debug for SnapshotWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotWriter").field("decoder", &self.decoder).finish_non_exhaustive()
    }
}

impl fmt::Debug for Received {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Received").field("progress", &self.progress).finish_non_exhaustive()
    }
}
