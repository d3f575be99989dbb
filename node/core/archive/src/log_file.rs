//! A file with entries of the log. It is small enough to be verified before any of it is used.
//!
//! ```text
//! file = "balsa entries 1\n" (16 bytes), protobuf Body, BLAKE3 of all before (32 bytes)
//! ```

use balsa_protocol::admin::{CommittedEntry, LogPosition};
use balsa_protocol::raft::{Entry, entry::Payload};
use bytes::Bytes;
use prost::Message;

use crate::{Error, Input, Name};

/// The number is that of the format.
const MAGIC: &[u8; 16] = b"balsa entries 1\n";
/// A file ends once it has this many bytes.
const BYTES: usize = 8 * 1024 * 1024;
/// More than that and the largest response of a node.
const BYTES_MAX: u64 = 64 * 1024 * 1024;

#[derive(Clone, Message)]
struct Body {
    #[prost(message, required, tag = "1")]
    after: LogPosition,
    #[prost(message, repeated, tag = "2")]
    entries: Vec<CommittedEntry>,
}

/// The time of a `Command`.
#[derive(Message)]
struct Stamp {
    #[prost(uint64, tag = "2")]
    time_ms: u64,
}

/// Entries without a gap.
#[derive(Debug, Clone)]
pub struct LogFile {
    body: Body,
    end: LogPosition,
    bytes: usize,
}

/// One of them.
#[derive(Debug)]
pub(crate) struct Logged {
    pub(crate) entry: Entry,
    /// The leader's stamp; 0 if it is no command.
    pub(crate) time_ms: u64,
    /// How the cluster's digest after it begins; empty if that is not known.
    pub(crate) digest: Bytes,
}

impl Logged {
    fn decode(committed: CommittedEntry) -> Result<Self, prost::DecodeError> {
        let entry = Entry::decode(committed.entry)?;
        let time_ms = match &entry.payload {
            Some(Payload::Command(command)) => Stamp::decode(&command[..])?.time_ms,
            _ => 0,
        };
        Ok(Self { entry, time_ms, digest: committed.digest })
    }
}

impl LogFile {
    pub fn new(after: LogPosition) -> Self {
        Self { end: after.clone(), body: Body { after, entries: Vec::new() }, bytes: 0 }
    }

    pub(crate) fn is_in(input: &mut Input) -> Result<bool, Error> {
        input.begins_with(MAGIC)
    }

    pub fn read(mut input: Input) -> Result<Self, Error> {
        let bytes = input.next(BYTES_MAX)?;
        Self::decode(&bytes.into()).map_err(|why| Error::Unusable { place: input.place, why })
    }

    pub fn decode(bytes: &Bytes) -> Result<Self, String> {
        if !MAGIC.starts_with(&bytes[..bytes.len().min(MAGIC.len())]) {
            return Err("it is not a file of the log in a format of this version".into());
        }
        let whole =
            bytes.split_last_chunk::<32>().filter(|(rest, sum)| blake3::hash(rest) == **sum);
        let body = whole.and_then(|(rest, _)| rest.strip_prefix(MAGIC));
        let body = body.ok_or("it is damaged or cut short: its checksum is wrong")?;
        let body = Body::decode(bytes.slice_ref(body)).map_err(|error| error.to_string())?;
        let mut file = Self::new(body.after);
        body.entries.into_iter().try_for_each(|entry| file.push(entry))?;
        Ok(file)
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        self.body.encode(&mut bytes).expect("a Vec grows");
        let sum = blake3::hash(&bytes);
        bytes.extend(sum.as_bytes());
        bytes
    }

    /// Adds the next entry, or says why it is not that.
    pub fn push(&mut self, committed: CommittedEntry) -> Result<(), String> {
        let (end, decoded) = (&mut self.end, Logged::decode(committed.clone()));
        let Logged { entry, time_ms, digest } = decoded.map_err(|error| error.to_string())?;
        if entry.index.checked_sub(1) != Some(end.index) || entry.term < end.term {
            return Err(format!("entry {} cannot follow entry {}", entry.log_id(), end.index));
        }
        (end.term, end.index, end.digest) = (entry.term, entry.index, digest);
        end.time_ms = end.time_ms.max(time_ms);
        self.bytes += committed.encoded_len();
        self.body.entries.push(committed);
        Ok(())
    }

    pub(crate) fn into_entries(self) -> impl Iterator<Item = Logged> {
        self.body
            .entries
            .into_iter()
            .map(|entry| Logged::decode(entry).expect("`push` has done so"))
    }

    pub fn after(&self) -> &LogPosition {
        &self.body.after
    }

    pub fn end(&self) -> &LogPosition {
        &self.end
    }

    pub fn name(&self) -> Name {
        let first = Some(self.after().index.saturating_add(1));
        Name { first, last: self.end.index, time_ms: self.end.time_ms, suffix: "" }
    }

    pub fn is_empty(&self) -> bool {
        self.body.entries.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.bytes >= BYTES
    }
}
