//! Sending and receiving snapshots.
//!
//! The state machine defines the format (`state_machine/snapshot.rs`). Here it is split into
//! messages. Reading and writing the state blocks, so both run on threads of their own.

use std::error::Error;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use balsa_engine::state_machine::{Received, Receiver, Snapshot, SnapshotError, SnapshotWriter};
use balsa_protocol::peer as pb;
use futures::{Stream, TryStreamExt};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::holds::Hold;
use crate::log_store::Pin;
use balsa_telemetry::measure::{RECEIVED, ReplicationMeter, SENT};

/// Chunks between the network and the disk, each about 1 MiB.
const CHUNKS_QUEUED: usize = 4;
/// How long snapshots are rejected after one did not fit, unless there is more room. Later the
/// state may be smaller.
const REJECT_TIME: Duration = Duration::from_secs(3600);

/// A state file is at most about so many times as large as its snapshot.
const FILE_FACTOR: u64 = 4;

/// The content of a snapshot.
#[derive(Debug)]
pub enum SnapshotData {
    /// This node's state, which is read while it is sent.
    Outgoing {
        /// The state.
        snapshot: Box<Snapshot>,
        /// Keeps the log after the snapshot for the peer.
        pin: Pin,
    },
    /// A peer's state: received and verified, but not installed yet.
    Incoming(Box<Received>),
}

impl SnapshotData {
    /// Returns the snapshot as messages, and the pin of the log after it. If reading fails or
    /// `hold` is ended, the trailer is missing, and the peer rejects the snapshot.
    pub fn into_chunks(
        self,
        header: pb::SnapshotHeader,
        hold: Arc<Hold>,
        meter: ReplicationMeter,
    ) -> (ReceiverStream<pb::SnapshotChunk>, Option<Pin>) {
        let (snapshot, pin) = match self {
            Self::Outgoing { snapshot, pin } => (Some(snapshot), Some(pin)),
            Self::Incoming(_) => (None, None),
        };
        let (queue, chunks) = mpsc::channel(CHUNKS_QUEUED);
        let part = Some(pb::snapshot_chunk::Part::Header(header));
        queue.try_send(pb::SnapshotChunk { part }).expect("the queue is empty");
        if let Some(snapshot) = snapshot {
            read_into(queue, *snapshot, hold, meter);
        }
        (ReceiverStream::new(chunks), pin)
    }
}

/// Returns `snapshot` as messages, without a header.
pub fn send(
    snapshot: Snapshot,
    hold: Arc<Hold>,
    meter: ReplicationMeter,
) -> ReceiverStream<pb::SnapshotChunk> {
    let (queue, chunks) = mpsc::channel(CHUNKS_QUEUED);
    read_into(queue, snapshot, hold, meter);
    ReceiverStream::new(chunks)
}

fn read_into(
    queue: mpsc::Sender<pb::SnapshotChunk>,
    snapshot: Snapshot,
    hold: Arc<Hold>,
    meter: ReplicationMeter,
) {
    let runtime = Handle::current();
    let spawned = thread::Builder::new().name("snapshot-out".into()).spawn(move || {
        let mut reader = snapshot.reader();
        loop {
            let bytes = match reader.next_chunk() {
                Ok(Some(bytes)) => bytes,
                Ok(None) => return meter.snapshot_whole(&SENT, hold.sent_bytes()),
                Err(fault) => {
                    return tracing::error!(%fault, "cannot read the state for a snapshot");
                }
            };

            let size = bytes.len();
            meter.snapshot_piece(&SENT, size);
            let part = Some(pb::snapshot_chunk::Part::Data(bytes));
            if !hold.send(&runtime, &queue, pb::SnapshotChunk { part }, size) {
                return;
            }
        }
    });
    if let Err(error) = spawned {
        tracing::error!(%error, "no thread to send a snapshot with");
    }
}

/// Why a transfer has failed. For a broken connection, the status itself says "transport error".
pub fn why_broken(status: &Status) -> String {
    let causes = std::iter::successors(status.source(), |error| (*error).source());
    causes.last().map_or_else(|| status.message().to_owned(), ToString::to_string)
}

/// Free bytes that were not enough for a snapshot, and when.
pub type TooLittle = Mutex<Option<(u64, Instant)>>;

/// Receives a snapshot into a temporary file and verifies it.
///
/// `room` returns the free bytes on disk. The sender retries a snapshot that does not fit;
/// `too_little` prevents that it fills the disk each time.
pub async fn receive(
    receiver: &Receiver,
    mut inbound: impl Stream<Item = Result<pb::SnapshotChunk, Status>> + Unpin,
    meter: &ReplicationMeter,
    room: impl Fn() -> u64,
    too_little: &TooLittle,
) -> Result<Received, Status> {
    let no_room = || Status::resource_exhausted("the disk has no room for the snapshot");
    let (mut whole, had) = (0, room());
    if too_little.lock().is_some_and(|(bytes, at)| had <= bytes && at.elapsed() < REJECT_TIME) {
        return Err(no_room());
    }
    let writer = receiver.begin().map_err(|error| Status::internal(error.to_string()))?;
    let (queue, chunks) = mpsc::channel(CHUNKS_QUEUED);
    let writing = tokio::task::spawn_blocking(move || write_all(writer, chunks));
    while let Some(chunk) = inbound.try_next().await? {
        let Some(pb::snapshot_chunk::Part::Data(bytes)) = chunk.part else {
            return Err(Status::invalid_argument("a snapshot has one header"));
        };
        meter.snapshot_piece(&RECEIVED, bytes.len());
        whole += bytes.len() as u64;
        if room() == 0 {
            // Another program may have taken most of the room, and may give it back.
            let had = had.min(FILE_FACTOR * whole);
            // With a margin, since other files change the free space.
            *too_little.lock() = Some((had + had / 8, Instant::now()));
            tracing::warn!(
                room = had,
                "the disk has no room for the snapshot: it needs more than this"
            );
            return Err(no_room());
        }
        if queue.send(bytes).await.is_err() {
            break;
        }
    }
    drop(queue);
    let received = writing.await.map_err(|error| Status::internal(error.to_string()))??;
    meter.snapshot_whole(&RECEIVED, whole);
    Ok(received)
}

/// Writes and verifies a snapshot. One without a trailer is not damaged: that is how a sender
/// gives up, whereas a broken connection ends with an error.
fn write_all(
    mut writer: SnapshotWriter,
    mut chunks: mpsc::Receiver<bytes::Bytes>,
) -> Result<Received, Status> {
    let rejected = |error: SnapshotError| Status::data_loss(error.to_string());
    while let Some(chunk) = chunks.blocking_recv() {
        writer.write(&chunk).map_err(rejected)?;
    }

    if !writer.has_trailer() {
        return Err(Status::aborted("the sender has cancelled the snapshot"));
    }
    writer.finish().map_err(rejected)
}

#[cfg(test)]
mod tests {
    use balsa_engine::state_machine::{Options, StateMachine};
    use balsa_engine::testing;
    use futures::stream;
    use tonic::Code;

    use super::*;
    use crate::raft::codec::{ToPb, log_id};
    use crate::raft::types::Membership;

    /// A state machine in `dir`, and its whole snapshot.
    fn small_state(dir: &std::path::Path) -> (StateMachine, bytes::Bytes) {
        let mut machine = StateMachine::open(testing::engine(), Options::new(dir)).unwrap();
        machine.begin_anew(log_id(1, 1).pb(), Membership::default().pb()).unwrap();
        let bytes = machine.reader().snapshot().unwrap().reader().next_chunk().unwrap().unwrap();
        (machine, bytes)
    }

    #[tokio::test]
    async fn a_snapshot_that_its_sender_ends_is_not_called_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let (machine, bytes) = small_state(dir.path());
        let (receiver, meter) = (machine.receiver(), ReplicationMeter::default());
        let why = async |sent: Vec<u8>| {
            let part = Some(pb::snapshot_chunk::Part::Data(sent.into()));
            let chunks = stream::iter([Ok(pb::SnapshotChunk { part })]);
            let too_little = TooLittle::default();
            let received = receive(&receiver, chunks, &meter, || u64::MAX, &too_little).await;
            why_broken(&received.unwrap_err())
        };

        for sent in [0, bytes.len() / 2, bytes.len() - 1] {
            assert_eq!(why(bytes[..sent].to_vec()).await, "the sender has cancelled the snapshot");
        }
        let mut flipped = bytes.to_vec();
        *flipped.last_mut().unwrap() ^= 1;
        assert_eq!(why(flipped).await, "the snapshot is damaged: a checksum is wrong");
    }

    #[tokio::test]
    async fn a_snapshot_that_does_not_fit_is_rejected_until_there_is_more_room() {
        let dir = tempfile::tempdir().unwrap();
        let (machine, bytes) = small_state(dir.path());
        let (receiver, too_little) = (machine.receiver(), TooLittle::default());
        // Returns the result with that much free space, and the received bytes.
        let attempt = async |room: u64| {
            let meter = ReplicationMeter::default();
            let taken = || meter.snapshot_bytes.get_or_create(&RECEIVED).get();
            let data = |piece: &[u8]| pb::snapshot_chunk::Part::Data(piece.to_vec().into());
            let chunks =
                bytes.chunks(8).map(|piece| Ok(pb::SnapshotChunk { part: Some(data(piece)) }));
            let left = || room.saturating_sub(taken());
            let received =
                receive(&receiver, stream::iter(chunks), &meter, left, &too_little).await;
            (received.map(drop).map_err(|status| status.code()), taken())
        };
        let (half, whole) = (bytes.len() as u64 / 2, bytes.len() as u64);
        let (ended, taken) = attempt(half).await;
        assert_eq!(ended, Err(Code::ResourceExhausted));
        assert!((half..half + 8).contains(&taken), "{taken} of {half}");
        assert_eq!(
            attempt(half).await,
            (Err(Code::ResourceExhausted), 0),
            "as little room as before"
        );
        assert_eq!(attempt(2 * whole).await, (Ok(()), whole));

        // The state may have become smaller.
        let (room, at) = (2 * whole, Instant::now().checked_sub(REJECT_TIME).unwrap());
        *too_little.lock() = Some((room, at));
        assert_eq!(attempt(room).await, (Ok(()), whole));

        // Another program fills the disk for a moment.
        let (plenty, part) = (1 << 40, Some(pb::snapshot_chunk::Part::Data(bytes.clone())));
        let (left, chunks) = (std::cell::Cell::new(plenty), [Ok(pb::SnapshotChunk { part })]);
        let (meter, left) = (ReplicationMeter::default(), || left.take());
        assert!(receive(&receiver, stream::iter(chunks), &meter, left, &too_little).await.is_err());
        assert_eq!(attempt(plenty).await, (Ok(()), whole));
    }
}
