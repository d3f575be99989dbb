//! Errors of the log, with the file and offset.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use balsa_engine::platform;

use crate::raft::codec::Malformed;

/// A failed operation. After `Damaged` and `Io` the log is not used any more. Nothing is retried:
/// after a failed `fdatasync`, a second one can succeed without writing the data.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Synced bytes differ from what was written.
    #[error("{} is damaged at byte {offset}: {damage}", file.display())]
    Damaged {
        /// The segment.
        file: PathBuf,
        /// Offset of the damaged record.
        offset: u64,
        /// What is wrong with it.
        damage: Damage,
    },
    /// Damage after which it is not known what the node has promised.
    #[error(
        "{0}. Nothing shows which votes and entries this node has acknowledged, so it does not \
         start. Keep its data directory, which may have the last copy of other entries \
         (docs/operating/recovery.md, A damaged log)"
    )]
    Unrepaired(Box<Error>),
    /// An error of the operating system.
    #[error("cannot {action} {}: {source}", file.display())]
    Io {
        /// `write`, `sync`, ...
        action: &'static str,
        /// The file or directory.
        file: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// An earlier operation failed.
    #[error("the log failed before: {0}")]
    Poisoned(Arc<Error>),
    /// The log was closed, or its writer panicked.
    #[error("the log is closed")]
    Closed,
    /// Appended entries do not continue the log: a bug.
    #[error("cannot append: {0}")]
    Gap(Damage),
    /// An entry that should be in the log is not: a bug or a failing disk.
    #[error("entry {index} should be in the log ({first}..{end}) and is not")]
    Missing {
        /// The first missing entry.
        index: u64,
        /// First index of the log.
        first: u64,
        /// Index after the last one.
        end: u64,
    },
}

impl Error {
    /// Adds the failed action and the file to the system's error.
    pub(super) fn io(action: &'static str, file: &Path) -> impl Fn(io::Error) -> Self {
        move |source| Self::Io { action, file: file.to_owned(), source }
    }
}

/// Whether a read has failed because the bytes are gone: a bad sector, or a file that is cut short.
pub(crate) fn is_unreadable(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::UnexpectedEof || platform::current().is_data_loss(error)
}

/// What is wrong at an offset of a segment.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// The checksum of the frame is wrong, so the length of the record is unknown.
    #[error("no record begins here (the checksum of its frame is wrong)")]
    Frame,
    /// The checksum of the payload is wrong.
    #[error("the record's payload does not match its checksum")]
    Payload,
    /// With the system's error.
    #[error("the file cannot be read: {0}")]
    Unreadable(String),
    /// Probably written by a newer version.
    #[error("records of kind {0} are not known to this version")]
    UnknownKind(u8),
    /// The checksums are right, but the payload is not a valid message.
    #[error("the record does not decode: {0}")]
    Malformed(#[from] Malformed),
    /// A header that is not the first record, or another first record.
    #[error("a segment begins with exactly one header record")]
    Misplaced,
    /// Written by a newer version.
    #[error("the segment has format {0}, which this version does not know")]
    Format(u32),
    /// An index is missing or repeated.
    #[error("entry {found} follows where {expected} should")]
    NotContiguous {
        /// The next index of the log.
        expected: u64,
        /// The entry's index.
        found: u64,
    },
    /// The record was synced once, so this is not a torn write.
    #[error("{bad}, but a later record shows that everything before byte {synced} was synced")]
    Synced {
        /// What is wrong with the record.
        bad: Box<Damage>,
        /// Up to where the segment was synced.
        synced: u64,
    },
    /// Only the receipt shows that this is not a torn write.
    #[error("a synced record is not valid, and whole ones follow it")]
    Hole,
    /// The header does not match the end of the segment before.
    #[error("this segment does not continue segment {0}")]
    Discontinued(u64),
    /// The file was truncated.
    #[error("the file has {found} bytes instead of at least {expected}")]
    Short {
        /// The size in its header.
        expected: u64,
        /// Its size.
        found: u64,
    },
    /// A segment was deleted, or not copied.
    #[error("segment {0} is missing")]
    MissingSegment(u64),
    /// `log.meta` is missing or unreadable, although there are segments.
    #[error("the log's identity cannot be read, and without it no record can be checked")]
    Meta,
    /// Neither the receipt nor any segment can be read.
    #[error("its checksum is wrong, and no segment has any record")]
    NothingLeft,
}

impl From<prost::DecodeError> for Damage {
    fn from(error: prost::DecodeError) -> Self {
        Malformed::new("record", error).into()
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        let kind = match &error {
            Error::Io { source, .. } => source.kind(),
            Error::Damaged { .. } => io::ErrorKind::InvalidData,
            _ => io::ErrorKind::Other,
        };
        Self::new(kind, error)
    }
}
