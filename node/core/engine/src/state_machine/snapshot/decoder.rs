//! Decodes and verifies a snapshot's stream, for receivers, backups and dry runs.
//!
//! Every checksum is right, rows come in order, and the trailer at the end agrees with them. The
//! caller gets the rows; nothing here touches a disk.

use prost::Message;

use super::{FORMAT, FRAME_BYTES_MAX, FRAME_HEAD, FRAME_TAIL, Header, SnapshotError, Trailer};
use crate::state_machine::Progress;
use crate::state_machine::digest::{StateHash, StateHasher};
use crate::storage::keys::Key;

/// A key and its value.
pub(super) type Pair<'a> = (&'a [u8], &'a [u8]);
/// Gets the rows of one frame, in order of their keys.
type TakeRows<'a> = &'a mut dyn FnMut(&[Pair<'_>]) -> Result<(), SnapshotError>;

/// Decodes a stream.
pub struct SnapshotDecoder {
    /// Whether the format is known.
    begun: bool,
    progress: Progress,
    hasher: StateHasher,
    last_key: Option<Vec<u8>>,
    trailer: Option<Trailer>,
    /// The next frame, as far as it has arrived.
    buffer: Vec<u8>,
}

/// The contents of a whole stream.
#[derive(Debug, Clone)]
pub struct Contents {
    /// The last entry in it, and the rolling digest there.
    pub progress: Progress,
    /// Rows, their bytes, and their hash.
    pub state: StateHash,
}

impl Default for SnapshotDecoder {
    fn default() -> Self {
        Self {
            begun: false,
            progress: Progress::default(),
            hasher: StateHasher::new(),
            last_key: None,
            trailer: None,
            buffer: Vec::new(),
        }
    }
}

impl SnapshotDecoder {
    /// Decodes the next bytes of the stream, cut anywhere.
    pub fn write(&mut self, mut bytes: &[u8], rows: TakeRows<'_>) -> Result<(), SnapshotError> {
        while !bytes.is_empty() {
            let (part, rest) = bytes.split_at(self.missing_bytes()?.min(bytes.len()));
            self.buffer.extend_from_slice(part);
            bytes = rest;

            if self.missing_bytes()? == 0 {
                let mut frame = std::mem::take(&mut self.buffer);
                let (kind, payload) = verified(&frame)?;
                self.take(kind, payload, rows)?;
                frame.clear();
                self.buffer = frame;
            }
        }
        Ok(())
    }

    /// Whether the last frame has arrived.
    pub(super) fn has_trailer(&self) -> bool {
        self.trailer.is_some()
    }

    /// Ends the stream: checks that it is complete.
    pub fn finish(self) -> Result<Contents, SnapshotError> {
        let trailer = self.trailer.filter(|_| self.buffer.is_empty());
        let trailer = trailer.ok_or(SnapshotError::Damaged("it ends too early"))?;
        let state = self.hasher.finish();
        if (state.keys, state.bytes, &state.hash[..])
            != (trailer.rows, trailer.bytes, &trailer.state_hash)
        {
            return Err(SnapshotError::Damaged("its rows are not those that were sent"));
        }
        Ok(Contents { progress: self.progress, state })
    }

    /// What the next frame lacks. While its length is not known, what its head lacks.
    fn missing_bytes(&self) -> Result<usize, SnapshotError> {
        let Some(len) = self.buffer.first_chunk().map(|len| u32::from_le_bytes(*len) as usize)
        else {
            return Ok(FRAME_HEAD - self.buffer.len());
        };
        if len > FRAME_BYTES_MAX {
            return Err(SnapshotError::Damaged("a frame is too long"));
        }
        Ok(FRAME_HEAD + len + FRAME_TAIL - self.buffer.len())
    }

    fn take(&mut self, kind: u8, payload: &[u8], rows: TakeRows<'_>) -> Result<(), SnapshotError> {
        match (kind, self.begun, &self.trailer) {
            (b'H', false, None) => self.take_header(payload),
            (b'R', true, None) => rows(&self.rows(payload)?),
            (b'T', true, None) => {
                let trailer =
                    Trailer::decode(payload).map_err(|_| SnapshotError::Damaged("its trailer"))?;
                self.trailer = Some(trailer);
                Ok(())
            }
            _ => Err(SnapshotError::Damaged("its frames are out of order")),
        }
    }

    fn take_header(&mut self, payload: &[u8]) -> Result<(), SnapshotError> {
        let header = Header::decode(payload).map_err(|_| SnapshotError::Damaged("its header"))?;
        if header.format != FORMAT {
            return Err(SnapshotError::Format(header.format));
        }
        self.begun = true;
        Ok(())
    }

    fn rows<'a>(&mut self, payload: &'a [u8]) -> Result<Vec<Pair<'a>>, SnapshotError> {
        let progress_key = Key::Progress.encode();
        let mut last_key = self.last_key.as_deref();
        let mut rows = Vec::new();
        let mut rest = payload;
        while !rest.is_empty() {
            let (key, value) = take_bytes(&mut rest)
                .and_then(|key| Some((key, take_bytes(&mut rest)?)))
                .ok_or(SnapshotError::Damaged("a row is cut short"))?;
            if last_key.is_some_and(|last| last >= key) {
                return Err(SnapshotError::Damaged("its rows are out of order"));
            }
            if key == progress_key {
                self.progress = Progress::decode(value)
                    .map_err(|_| SnapshotError::Damaged("its progress row"))?;
            }
            last_key = Some(key);
            rows.push((key, value));
        }

        self.last_key = last_key.map(<[u8]>::to_vec);
        self.hasher.encoded_rows(payload, rows.len());
        Ok(rows)
    }
}

/// The kind and the payload of a whole frame, if its checksum is right.
fn verified(frame: &[u8]) -> Result<(u8, &[u8]), SnapshotError> {
    let (content, crc) = frame.split_at(frame.len() - FRAME_TAIL);
    if crc32c::crc32c(&content[FRAME_HEAD - 1..]).to_le_bytes()[..] != *crc {
        return Err(SnapshotError::Damaged("a checksum is wrong"));
    }
    Ok((content[FRAME_HEAD - 1], &content[FRAME_HEAD..]))
}

fn take_bytes<'a>(from: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (len, rest) = from.split_first_chunk()?;
    let (bytes, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    *from = rest;
    Some(bytes)
}

impl std::fmt::Debug for SnapshotDecoder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotDecoder").field("progress", &self.progress).finish_non_exhaustive()
    }
}
