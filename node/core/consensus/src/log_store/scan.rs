//! Reads what is left of a damaged segment.

use super::error::{Damage, Error};
use super::record::{ALIGN, COMMITTED, ENTRY, FORMAT, FRAME_BYTES, Frame, Key, Record, VOTE};
use super::segment::Segment;

/// No entry and no vote is smaller.
const RECORD_BYTES_MIN: usize = FRAME_BYTES + ALIGN;
/// The unit in which reads fail.
const PAGE_BYTES: usize = 4096;

#[derive(Debug)]
pub(super) enum Piece {
    /// With its size.
    Record(Record, usize),
    /// Bytes that are no valid record, and what they may have been at most.
    Hole { entries: u64, has_vote: bool },
}

/// A segment up to its last valid frame.
#[derive(Debug, Default)]
pub(super) struct Scan {
    /// Each with its offset.
    pub(super) pieces: Vec<(u64, Piece)>,
    /// The highest `synced` of any frame.
    pub(super) synced: u64,
    /// The file is cut short, or has unreadable pages.
    pub(super) is_partial: bool,
}

impl Scan {
    /// Fails for records of a newer version, which are no damage.
    pub(super) fn of(segment: &Segment, salt: u32) -> Result<Self, Error> {
        let (mut scan, key) = (Self::default(), Key { salt, segment: segment.number });
        let bytes = scan.read(segment)?;
        let (mut at, mut end) = (0, 0);
        while at < bytes.len() {
            // The kind of a record is never 0.
            let frame = bytes.get(at + 16).filter(|kind| **kind != 0);
            let Some(Ok(frame)) = frame.map(|_| Frame::parse(&bytes[at..], key)) else {
                at += ALIGN;
                continue;
            };
            if at > end {
                let entries = ((at - end) / RECORD_BYTES_MIN) as u64;
                scan.pieces.push((end as u64, Piece::Hole { entries, has_vote: entries > 0 }));
            }
            let piece = piece(&frame, &bytes[at..]).map_err(|it| segment.damaged(at as u64, it))?;
            if let Piece::Record(Record::Header(header), _) = &piece {
                scan.is_partial |= segment.file_bytes < header.file_bytes;
            }
            scan.pieces.push((at as u64, piece));
            scan.synced = scan.synced.max(frame.synced);
            at += frame.span();
            end = at;
        }
        Ok(scan)
    }

    /// The whole file, with zeros for unreadable pages.
    fn read(&mut self, segment: &Segment) -> Result<Vec<u8>, Error> {
        let mut bytes = vec![0; segment.file_bytes as usize];
        if segment.read(&mut bytes, 0).is_err() {
            for (page, offset) in bytes.chunks_mut(PAGE_BYTES).zip((0..).step_by(PAGE_BYTES)) {
                match segment.read(page, offset) {
                    Err(Error::Damaged { .. }) => {
                        page.fill(0);
                        self.is_partial = true;
                    }
                    read => read?,
                }
            }
        }
        Ok(bytes)
    }
}

fn piece(frame: &Frame, bytes: &[u8]) -> Result<Piece, Damage> {
    let Ok(payload) = frame.payload(bytes) else {
        let entries = u64::from(![VOTE, COMMITTED].contains(&frame.kind));
        return Ok(Piece::Hole { entries, has_vote: ![ENTRY, COMMITTED].contains(&frame.kind) });
    };
    match Record::decode(frame.kind, payload)? {
        Record::Header(header) if header.format != FORMAT => Err(Damage::Format(header.format)),
        record => Ok(Piece::Record(record, frame.span())),
    }
}
