//! The records of a segment: a frame of 24 bytes, a payload, and zeros up to a multiple of 8.
//!
//! ```text
//! byte  0  u32  CRC-32C of bytes 4..24, seeded with the log's salt
//!       4  u32  CRC-32C of the payload
//!       8  u32  length of the payload
//!      12  u32  synced: offset up to which the segment was durable when the record was written
//!      16  u64  segment number * 256 + kind of record
//! ```
//!
//! Numbers are little-endian. The payload's checksum is computed when the record is encoded, the
//! frame's by the writer, which knows the record's place. The frame's checksum includes the salt
//! and the segment number, so old records in a reused file, or values chosen by a client, are not
//! mistaken for records.

use balsa_protocol::raft as pb;
use prost::Message;

use super::error::Damage;
use crate::raft::codec::{ToPb, ToRaft, log_id};
use crate::raft::types::{Entry, LogId, Vote};

/// Bytes of a frame.
pub(super) const FRAME_BYTES: usize = 24;
/// Records begin at multiples of this, so that recovery can search a damaged segment for records.
pub(super) const ALIGN: usize = 8;
/// A header has fewer, including its frame.
pub(super) const HEADER_BYTES_MAX: usize = 256;
/// The format that this version writes and reads.
pub(super) const FORMAT: u32 = 1;

/// The first record of a segment: a [`Header`].
const HEADER: u8 = 1;
/// A log entry: `raft.Entry`.
pub(super) const ENTRY: u8 = 2;
/// The current vote: `raft.Vote`.
pub(super) const VOTE: u8 = 3;
/// Deletes the entries after a log id: a [`Mark`].
const TRUNCATE: u8 = 4;
/// Entries up to a log id are not needed any more: a [`Mark`].
const PURGE: u8 = 5;
/// A lower bound of the commit index: a [`Mark`].
pub(super) const COMMITTED: u8 = 6;
/// Empty; written for its `synced`.
const SEAL: u8 = 7;

/// Payload of the first record of a segment. It repeats the state of the log, so that older
/// segments can be deleted.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Header {
    #[prost(uint32, tag = "1")]
    pub(super) format: u32,
    /// Size of the file. A shorter file was truncated.
    #[prost(uint64, tag = "2")]
    pub(super) file_bytes: u64,
    /// End of the previous segment, which was synced before this record was written.
    #[prost(uint64, tag = "3")]
    pub(super) previous_end: u64,
    #[prost(message, optional, tag = "4")]
    pub(super) vote: Option<pb::Vote>,
    #[prost(message, optional, tag = "5")]
    pub(super) purged: Option<pb::LogId>,
    #[prost(message, optional, tag = "6")]
    pub(super) committed: Option<pb::LogId>,
    /// The last entry before this segment; `purged` if there is none.
    #[prost(message, optional, tag = "7")]
    pub(super) last: Option<pb::LogId>,
}

/// Payload of `TRUNCATE`, `PURGE` and `COMMITTED`: an optional log id.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Mark {
    #[prost(message, optional, tag = "1")]
    pub(super) id: Option<pb::LogId>,
}

/// The first two fields of `raft.Entry`. Recovery needs only these.
#[derive(Clone, PartialEq, Message)]
struct EntryId {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    index: u64,
}

/// A record; of an entry only the id.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Record {
    Header(Box<Header>),
    Entry(LogId),
    Vote(Vote),
    Truncate(Option<LogId>),
    Purge(LogId),
    Committed(LogId),
    Seal,
}

/// The place of a record: its log and segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Key {
    pub(super) salt: u32,
    pub(super) segment: u64,
}

/// A frame with a valid checksum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Frame {
    pub(super) kind: u8,
    pub(super) length: usize,
    pub(super) synced: u64,
    payload_crc: u32,
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

fn word_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

impl Frame {
    /// Reads the frame at the beginning of `bytes`; an error if it does not belong to `key`.
    pub(super) fn parse(bytes: &[u8], key: Key) -> Result<Self, Damage> {
        if bytes.len() < FRAME_BYTES {
            return Err(Damage::Frame);
        }
        let word = word_at(bytes, 16);
        if word >> 8 != key.segment
            || u32_at(bytes, 0) != crc32c::crc32c_append(key.salt, &bytes[4..FRAME_BYTES])
        {
            return Err(Damage::Frame);
        }
        Ok(Self {
            kind: word.to_le_bytes()[0],
            length: u32_at(bytes, 8) as usize,
            synced: u64::from(u32_at(bytes, 12)),
            payload_crc: u32_at(bytes, 4),
        })
    }

    /// Bytes from this record to the next.
    pub(super) fn span(&self) -> usize {
        span(self.length)
    }

    /// The payload of the record at the beginning of `bytes`, checked.
    pub(super) fn payload<'a>(&self, bytes: &'a [u8]) -> Result<&'a [u8], Damage> {
        let payload = bytes.get(FRAME_BYTES..FRAME_BYTES + self.length).ok_or(Damage::Payload)?;
        if crc32c::crc32c(payload) == self.payload_crc { Ok(payload) } else { Err(Damage::Payload) }
    }
}

impl Record {
    /// Decodes the payload of a record of `kind`.
    pub(super) fn decode(kind: u8, payload: &[u8]) -> Result<Self, Damage> {
        let mark = || Mark::decode(payload).map(|mark| mark.id.map(ToRaft::raft));
        Ok(match kind {
            HEADER => Self::Header(Box::new(Header::decode(payload)?)),
            ENTRY => {
                let EntryId { term, index } = EntryId::decode(payload)?;
                Self::Entry(log_id(term, index))
            }
            VOTE => Self::Vote(pb::Vote::decode(payload)?.raft()),
            TRUNCATE => Self::Truncate(mark()?),
            PURGE => Self::Purge(mark()?.ok_or(Damage::Misplaced)?),
            COMMITTED => Self::Committed(mark()?.ok_or(Damage::Misplaced)?),
            SEAL => Self::Seal,
            unknown => return Err(Damage::UnknownKind(unknown)),
        })
    }

    /// Appends this record to `buffer`, unstamped, and returns its size. Entries have
    /// [`push_entry`].
    pub(super) fn push(&self, buffer: &mut Vec<u8>) -> usize {
        let mark = |id: Option<LogId>| Mark { id: id.as_ref().map(ToPb::pb) };
        match self {
            Self::Header(header) => push(buffer, HEADER, header.as_ref()),
            Self::Entry(_) => unreachable!("entries are written by push_entry"),
            Self::Vote(vote) => push(buffer, VOTE, &vote.pb()),
            Self::Truncate(after) => push(buffer, TRUNCATE, &mark(*after)),
            Self::Purge(upto) => push(buffer, PURGE, &mark(Some(*upto))),
            Self::Committed(id) => push(buffer, COMMITTED, &mark(Some(*id))),
            Self::Seal => push(buffer, SEAL, &Mark { id: None }),
        }
    }
}

/// Appends `entry` to `buffer`, unstamped, and returns its size.
pub(super) fn push_entry(buffer: &mut Vec<u8>, entry: &Entry) -> usize {
    push(buffer, ENTRY, &entry.pb())
}

fn span(length: usize) -> usize {
    (FRAME_BYTES + length).next_multiple_of(ALIGN)
}

fn push(buffer: &mut Vec<u8>, kind: u8, payload: &impl Message) -> usize {
    let start = buffer.len();
    buffer.resize(start + FRAME_BYTES, 0);
    payload.encode(buffer).expect("a Vec grows as needed");
    let length = buffer.len() - start - FRAME_BYTES;
    let crc = crc32c::crc32c(&buffer[start + FRAME_BYTES..]);
    buffer.resize(start + span(length), 0);
    buffer[start + 4..start + 8].copy_from_slice(&crc.to_le_bytes());
    let checked = u32::try_from(length).expect("commands are limited to a few MiB");
    buffer[start + 8..start + 12].copy_from_slice(&checked.to_le_bytes());
    buffer[start + 16] = kind;
    span(length)
}

/// Completes the frame at the beginning of `bytes` for the place where it will be written.
pub(super) fn stamp(bytes: &mut [u8], key: Key, synced: u64) {
    let synced = u32::try_from(synced).expect("segments are below 4 GiB");
    bytes[12..16].copy_from_slice(&synced.to_le_bytes());
    let kind = u64::from(bytes[16]);
    bytes[16..FRAME_BYTES].copy_from_slice(&(key.segment << 8 | kind).to_le_bytes());
    let crc = crc32c::crc32c_append(key.salt, &bytes[4..FRAME_BYTES]);
    bytes[..4].copy_from_slice(&crc.to_le_bytes());
}

/// The salt with which `frame` has a valid checksum: its CRC, computed backwards.
pub(super) fn salt_of(frame: &[u8; FRAME_BYTES]) -> u32 {
    const POLYNOMIAL: u32 = 0x82f6_3b78;
    let undo_bit =
        |crc: u32, _| if crc >> 31 == 1 { (crc ^ POLYNOMIAL) << 1 | 1 } else { crc << 1 };
    let undo_byte = |crc, byte: &u8| (0..8).fold(crc, undo_bit) ^ u32::from(*byte);
    !frame[4..].iter().rfold(!u32_at(frame, 0), undo_byte)
}

#[cfg(test)]
mod tests {
    use balsa_protocol::ids::NodeId;
    use openraft::entry::RaftEntry;
    use proptest::prelude::*;

    use super::*;
    use crate::raft::types::Command;

    const KEY: Key = Key { salt: 7, segment: 3 };

    fn ids() -> impl Strategy<Value = LogId> {
        (any::<u64>(), any::<u64>()).prop_map(|(term, index)| log_id(term, index))
    }

    fn records() -> impl Strategy<Value = Record> {
        prop_oneof![
            (any::<u64>(), any::<u64>(), any::<bool>()).prop_map(|(term, node, committed)| {
                Record::Vote(pb::Vote { term, node: NodeId(node).0, committed }.raft())
            }),
            prop::option::of(ids()).prop_map(Record::Truncate),
            ids().prop_map(Record::Purge),
            ids().prop_map(Record::Committed),
            Just(Record::Seal),
            (any::<u64>(), prop::option::of(ids())).prop_map(|(file_bytes, last)| {
                let last = last.as_ref().map(ToPb::pb);
                Record::Header(Box::new(Header {
                    format: FORMAT,
                    file_bytes,
                    last,
                    ..Header::default()
                }))
            }),
        ]
    }

    fn stamped(record: &Record, synced: u32) -> Vec<u8> {
        let mut bytes = Vec::new();
        let span = record.push(&mut bytes);
        assert_eq!((span, span % ALIGN), (bytes.len(), 0));
        stamp(&mut bytes, KEY, u64::from(synced));
        bytes
    }

    proptest! {
        #[test]
        fn a_record_reads_back(record in records(), synced: u32) {
            let bytes = stamped(&record, synced);
            let frame = Frame::parse(&bytes, KEY)?;
            prop_assert_eq!((frame.span(), frame.synced), (bytes.len(), u64::from(synced)));
            prop_assert_eq!(Record::decode(frame.kind, frame.payload(&bytes)?)?, record);
        }

        #[test]
        fn an_entry_reads_back(term: u64, index: u64, command: Vec<u8>) {
            let payload = openraft::EntryPayload::Normal(Command::encoded(command));
            let entry = Entry::new(log_id(term, index), payload);
            let mut bytes = Vec::new();
            push_entry(&mut bytes, &entry);
            stamp(&mut bytes, KEY, 0);
            let frame = Frame::parse(&bytes, KEY)?;
            let payload = frame.payload(&bytes)?;
            let id = Record::Entry(log_id(term, index));
            prop_assert_eq!(Record::decode(frame.kind, payload)?, id);
            prop_assert_eq!(pb::Entry::decode(payload)?.raft().unwrap(), entry);
        }

        #[test]
        fn a_flipped_bit_is_detected(record in records(), at: prop::sample::Index, bit in 0..8u8) {
            let mut bytes = stamped(&record, 0);
            let used = FRAME_BYTES + Frame::parse(&bytes, KEY)?.length; // what follows is padding
            bytes[at.index(used)] ^= 1 << bit;
            let frame = Frame::parse(&bytes, KEY);
            prop_assert!(frame.and_then(|frame| frame.payload(&bytes).map(drop)).is_err());
        }

        #[test]
        fn arbitrary_bytes_are_rejected_without_a_panic(bytes: Vec<u8>, kind in 1..8u8) {
            prop_assert!(Frame::parse(&bytes, KEY).is_err());
            let _ = Record::decode(kind, &bytes);
        }
    }

    #[test]
    fn records_of_other_segments_and_logs_are_rejected() {
        let bytes = stamped(&Record::Seal, 0);
        assert_eq!(Frame::parse(&bytes, Key { segment: 2, ..KEY }), Err(Damage::Frame));
        assert_eq!(Frame::parse(&bytes, Key { salt: 8, ..KEY }), Err(Damage::Frame));
    }
}
