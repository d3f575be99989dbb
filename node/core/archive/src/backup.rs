//! The file of a backup: what a follower gets as a snapshot, behind a header.
//!
//! ```text
//! file    = "balsa backup 1\n" (15 bytes), u32le length of header, header,
//!           u32le CRC-32C of header, stream
//! header  = protobuf BackupHeader
//! stream  = as in state_machine/snapshot.rs, with checksums of its own
//! ```
//!
//! It is verified while it is written, and gets its name once it is whole and durable.

use std::fmt;
use std::io::Write;

use balsa_engine::state_machine::{Contents, SnapshotDecoder, SnapshotError, StateMachine};
use prost::Message;

use crate::error::file_error;
use crate::{Error, Input, Observer, Work, damaged};

/// Said of a stale backup.
pub const MAY_BE_OLD: &str =
    "this backup may be old: no majority has confirmed that it has all acknowledged commands";

/// The number is that of the format.
const MAGIC: &[u8; 15] = b"balsa backup 1\n";
const HEADER_BYTES_MAX: u32 = 64 * 1024;
/// Read from the file at a time. So little stays in the processor's cache until it is decoded.
const PIECE_BYTES: u64 = 128 * 1024;

#[derive(Clone, PartialEq, Message)]
pub struct BackupHeader {
    /// 32 hex digits.
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    /// Unix time of the machine that ran `balsa backup`.
    #[prost(uint64, tag = "2")]
    pub made_ms: u64,
    /// Of that `balsa`.
    #[prost(string, tag = "3")]
    pub version: String,
    /// No majority has confirmed that the state was the newest.
    #[prost(bool, tag = "4")]
    pub is_stale: bool,
    /// The cluster required TLS between its nodes. Releases before 0.5.0 do not say.
    #[prost(bool, tag = "5")]
    pub requires_peer_tls: bool,
}

/// A backup that is being written.
pub struct Writer<F> {
    file: F,
    /// For errors.
    place: String,
    decoder: SnapshotDecoder,
    bytes: u64,
}

/// A whole backup, which is not durable yet.
#[derive(Debug)]
pub struct Written<F> {
    pub file: F,
    pub contents: Contents,
    /// Of the stream.
    pub bytes: u64,
}

impl BackupHeader {
    pub fn new(cluster_id: String, made_ms: u64, is_stale: bool) -> Self {
        let version = env!("CARGO_PKG_VERSION").into();
        Self { cluster_id, made_ms, version, is_stale, requires_peer_tls: false }
    }
}

impl<F: Write> Writer<F> {
    pub fn begin(file: F, place: &str, header: BackupHeader) -> Result<Self, Error> {
        let header = header.encode_to_vec();
        let length = u32::try_from(header.len()).expect("an id, a time and a version are short");
        let decoder = SnapshotDecoder::default();
        let mut writer = Self { file, place: place.into(), decoder, bytes: 0 };
        let checksum = crc32c::crc32c(&header).to_le_bytes();
        writer.append(&[MAGIC, &length.to_le_bytes()[..], &header, &checksum].concat())?;
        Ok(writer)
    }

    /// Verifies and writes the next bytes of the stream.
    pub fn write(&mut self, chunk: &[u8]) -> Result<(), Error> {
        self.bytes += chunk.len() as u64;
        self.decoder.write(chunk, &mut |_| Ok(())).map_err(damaged(&self.place))?;
        self.append(chunk)
    }

    pub fn get_mut(&mut self) -> &mut F {
        &mut self.file
    }

    fn append(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.file.write_all(bytes).map_err(file_error("write", &self.place))
    }

    pub fn finish(self) -> Result<Written<F>, Error> {
        let Self { file, place, decoder, bytes } = self;
        let contents = decoder.finish().map_err(damaged(&place))?;
        Ok(Written { file, contents, bytes })
    }
}

/// A backup that is being read.
#[derive(Debug)]
pub struct Backup {
    input: Input,
    pub header: BackupHeader,
}

impl Backup {
    /// Reads the header.
    pub fn open(mut input: Input) -> Result<Self, Error> {
        match read_header(&mut input)? {
            Some(header) => Ok(Self { input, header }),
            None => Err(Error::NotABackup(input.place)),
        }
    }

    /// Reads all of it.
    pub fn verify(mut self, observer: &mut dyn Observer) -> Result<Contents, Error> {
        let mut decoder = SnapshotDecoder::default();
        self.read(observer, &mut |piece| decoder.write(piece, &mut |_| Ok(())))?;
        decoder.finish().map_err(damaged(self.input.place))
    }

    /// Makes it the state of `machine`, as a node does with a snapshot: all checksums are verified
    /// and the modules compiled first.
    pub fn install(
        self,
        machine: &mut StateMachine,
        observer: &mut dyn Observer,
    ) -> Result<(), Error> {
        self.install_with(machine, observer, |_| Ok(()))
    }

    /// Does both in one pass, since a pipe can be read only once.
    pub(crate) fn verify_and_install(
        self,
        machine: &mut StateMachine,
        observer: &mut dyn Observer,
    ) -> Result<Contents, Error> {
        let (mut decoder, place) = (SnapshotDecoder::default(), self.input.place.clone());
        self.install_with(machine, observer, |piece| decoder.write(piece, &mut |_| Ok(())))?;
        decoder.finish().map_err(damaged(place))
    }

    fn install_with(
        mut self,
        machine: &mut StateMachine,
        observer: &mut dyn Observer,
        mut see: impl FnMut(&[u8]) -> Result<(), SnapshotError>,
    ) -> Result<(), Error> {
        let mut writer = machine.receiver().begin().map_err(damaged(&self.input.place))?;
        self.read(observer, &mut |piece| see(piece).and_then(|()| writer.write(piece)))?;
        observer.begin(Work::Install);
        Ok(machine.install(writer.finish().map_err(damaged(self.input.place))?)?)
    }

    /// Hands the stream to `take`, piece by piece.
    fn read(
        &mut self,
        observer: &mut dyn Observer,
        take: &mut dyn FnMut(&[u8]) -> Result<(), SnapshotError>,
    ) -> Result<(), Error> {
        observer.begin(Work::ReadBackup(self.input.size));
        loop {
            let piece = self.input.next(PIECE_BYTES)?;
            if piece.is_empty() {
                return Ok(());
            }
            take(&piece).map_err(damaged(&self.input.place))?;
            observer.advance(piece.len());
        }
    }
}

/// `None` if it is not whole.
fn read_header(input: &mut Input) -> Result<Option<BackupHeader>, Error> {
    let mut read = |length: u32| input.next(length.into());
    let word = |bytes: Vec<u8>| bytes.try_into().map_or(u32::MAX, u32::from_le_bytes);
    if read(MAGIC.len() as u32)? != MAGIC {
        return Ok(None);
    }
    let length = word(read(4)?);
    let header = read(length.min(HEADER_BYTES_MAX))?;
    let sound = crc32c::crc32c(&header) == word(read(4)?);
    Ok(BackupHeader::decode(&header[..]).ok().filter(|_| sound))
}

impl<F> fmt::Debug for Writer<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Writer").field("place", &self.place).finish_non_exhaustive()
    }
}
