//! Opening a log: replay of all segments, and what happens to records that cannot be read.
//!
//! **Torn writes.** Only the last batch of the last segment can be unsynced. A crash may have lost
//! any of its sectors, so a whole record can follow a torn one. Such a batch was never
//! acknowledged. It is truncated and overwritten with zeros, because its whole records must not
//! reappear after new ones.
//!
//! **Damage.** Each record has a watermark, `synced`: the offset up to which the segment was
//! durable when the record was written. If any later record has a watermark beyond the bad record,
//! that was synced, so it is damaged, and needs a [`repair`]. After each batch the writer
//! appends a seal with such a watermark.
//!
//! **A lost end.** Damage can take the later records too. Then the log ends before its
//! [receipt](super::receipt), which says what is missing. So the segment that the receipt names
//! may be cut short, empty or missing, if it is the last one. The loss is made durable in the
//! receipt before the log is changed.
//!
//! Recovery looks for later records at every multiple of 8 bytes, since a damaged frame does not
//! tell the length of its record.
//!
//! These are always errors: a bad record in a segment that has a successor, a record with valid
//! checksums that does not decode, and any other segment that is cut short or missing.
//!
//! **Prepared files** after the last segment have no valid header and are removed.
//!
//! All checks precede the first change, and a crash during recovery does no harm.
//!
//! **Failed syncs.** After a failed `fdatasync`, ext4 and XFS mark the pages as clean: they can be
//! read, and later syncs do not write them. So recovery writes the end of the last segment again,
//! from the highest `synced` on.

use std::ops::Range;
use std::sync::Arc;

use balsa_engine::marks::Mark;

use super::dir::Dir;
use super::error::{Damage, Error, is_unreadable};
use super::index::Index;
use super::kept::KEPT;
use super::loss::Loss;
use super::receipt::{Place, RECEIPT, Receipt, ReceiptFile};
use super::record::{ALIGN, FORMAT, FRAME_BYTES, Frame, HEADER_BYTES_MAX, Header, Key, Record};
use super::repair;
use super::scan::{Piece, Scan};
use super::segment::{META, SEGMENT, Segment, UNFINISHED, segment_name};
use super::state::{State, next};
use super::writer::Tail;
use crate::raft::codec::{ToPb, ToRaft};
use crate::raft::types::LogId;

/// An opened log.
#[derive(Debug)]
pub(super) struct Recovered {
    pub(super) salt: u32,
    pub(super) state: State,
    pub(super) index: Index,
    pub(super) tail: Tail,
    pub(super) receipt: ReceiptFile,
    pub(super) loss: Loss,
}

/// Opens the log in `dir`, or creates one.
pub(super) fn open(dir: &Dir, segment_bytes: u64) -> Result<Recovered, Error> {
    // A killed process may have left file names that are not durable.
    dir.disk.sync_dir(&dir.path).map_err(Error::io("sync", &dir.path))?;
    let files = dir.disk.list(&dir.path).map_err(Error::io("list", &dir.path))?;
    let names: Vec<&str> = files.iter().filter_map(|file| file.file_name()?.to_str()).collect();
    if names.contains(&UNFINISHED) {
        dir.remove(UNFINISHED)?;
    }
    let numbers = dir.numbers(SEGMENT)?;
    let was_begun = names.contains(&RECEIPT);
    let is_new = numbers.is_empty() && !names.contains(&META) && !was_begun;
    let salt = if is_new { write_salt(dir, rand::random())? } else { read_salt(dir)? };
    let found = Receipt::read(dir, salt)?;
    let (segments, prepared) = open_segments(dir, &numbers, salt)?;
    check_files(&segments, &prepared, found.map(|receipt| receipt.segment))?;
    if was_begun && found.is_none() && segments.is_empty() {
        let file = dir.path.join(RECEIPT);
        return Err(Error::Damaged { file, offset: 0, damage: Damage::NothingLeft });
    }
    let mut replay = Replay { salt, state: State::default(), index: Index::default() };
    let end = replay.segments(&segments, found.and_then(|it| it.purged).map(ToRaft::raft))?;
    let Replay { state, mut index, .. } = replay;
    let place = end.as_ref().map_or((0, 0), |end| (end.segment.number, end.end));
    let (mut receipt, mut loss) = (None, Loss::default());
    if let Some(found) = found {
        loss = Loss::find(&found, place, &state, &index);
        let file = receipt.insert(ReceiptFile::open(dir, salt, found)?);
        if place < found.place() {
            let (path, synced) = (dir.path.join(segment_name(found.segment)), found.offset);
            check_nothing_follows(dir, salt, &numbers, place)?;
            Mark::LogEndLost.note();
            repair::note(dir, &format!("{} has lost synced records", path.display()));
            tracing::error!(file = %path.display(), synced, "the log has lost synced records");
            file.write(Receipt { lost: loss.last.as_ref().map(ToPb::pb), ..found })?;
            file.sync()?;
        }
    }
    // In reverse order, so that a crash leaves no gap in the numbers.
    for segment in prepared.iter().rev() {
        dir.remove(&segment_name(segment.number))?;
    }
    let tail = match end {
        Some(end) => end.truncate()?,
        None => {
            let number = dir.numbers(KEPT)?.pop().unwrap_or(0) + 1;
            begin(Segment::create(dir, number, segment_bytes, drop)?, salt, &state, &mut index)?
        }
    };
    let receipt = match receipt {
        Some(file) => file,
        None => ReceiptFile::create(dir, salt, Receipt::new(tail.durable(), &state, None))?,
    };
    Ok(Recovered { salt, state, index, tail, receipt, loss })
}

/// A whole entry after the `end` of a log that has lost records must not be truncated.
fn check_nothing_follows(dir: &Dir, salt: u32, numbers: &[u64], end: Place) -> Result<(), Error> {
    for &number in numbers.iter().filter(|number| **number >= end.0) {
        let (segment, from) = (Segment::open(dir, number)?, end.max((number, 0)).1);
        let follows = |(at, piece): &(u64, Piece)| {
            *at > from && matches!(piece, Piece::Record(Record::Entry(_), _))
        };
        if Scan::of(&segment, salt)?.pieces.iter().any(follows) {
            return Err(segment.damaged(from, Damage::Hole));
        }
    }
    Ok(())
}

/// Begins the first segment of a log.
pub(super) fn begin(
    segment: Segment,
    salt: u32,
    state: &State,
    index: &mut Index,
) -> Result<Tail, Error> {
    let mut header = Vec::new();
    state.header(segment.file_bytes, 0).push(&mut header);
    super::record::stamp(&mut header, Key { salt, segment: segment.number }, 0);
    segment.write(&header, 0)?;
    segment.sync()?;
    let (segment, end) = (Arc::new(segment), header.len() as u64);
    index.add_segment(segment.clone(), end);
    Ok(Tail { segment, end, synced: end })
}

/// The content of `log.meta`: a random salt for the checksums, which clients do not know.
fn meta(salt: u32) -> String {
    let text = format!("balsa log {FORMAT} {salt:08x}");
    format!("{text} {:08x}\n", crc32c::crc32c(text.as_bytes()))
}

pub(super) fn write_salt(dir: &Dir, salt: u32) -> Result<u32, Error> {
    let path = dir.path.join(UNFINISHED);
    dir.disk.write(&path, meta(salt).as_bytes()).map_err(Error::io("write", &path))?;
    dir.rename(UNFINISHED, META)?;
    Ok(salt)
}

pub(super) fn read_salt(dir: &Dir) -> Result<u32, Error> {
    let path = dir.path.join(META);
    let bytes = match dir.disk.read(&path).or_else(|_| dir.disk.read(&path)) {
        Err(error) if is_unreadable(&error) => {
            let damage = Damage::Unreadable(error.to_string());
            return Err(Error::Damaged { file: path, offset: 0, damage });
        }
        read => read.map_err(Error::io("read", &path))?.unwrap_or_default(),
    };
    let text = String::from_utf8_lossy(&bytes);
    let salt = text.split(' ').nth(3).and_then(|salt| u32::from_str_radix(salt, 16).ok());
    salt.filter(|salt| text.starts_with(&meta(*salt))).ok_or(Error::Damaged {
        file: path,
        offset: 0,
        damage: Damage::Meta,
    })
}

/// A segment with a header.
#[derive(Debug)]
struct Begun {
    segment: Arc<Segment>,
    header: Box<Header>,
    /// Offset after the header.
    begin: u64,
    /// The size of the file as it was found. `segment` has the size that it should have.
    found_bytes: u64,
}

/// Opens the segments of these numbers, and returns those with a header and those without.
fn open_segments(
    dir: &Dir,
    numbers: &[u64],
    salt: u32,
) -> Result<(Vec<Begun>, Vec<Segment>), Error> {
    let (mut begun, mut prepared) = (Vec::<Begun>::new(), Vec::<Segment>::new());
    for &number in numbers {
        let mut segment = Segment::open(dir, number)?;
        match (read_header(&segment, salt)?, prepared.last()) {
            (Some(_), Some(last)) => return Err(last.damaged(0, Damage::Frame)),
            (Some((header, begin)), None) => {
                if begun.last().is_some_and(|last| last.segment.number + 1 != number) {
                    return Err(segment.damaged(0, Damage::MissingSegment(number - 1)));
                }
                let found_bytes = segment.file_bytes;
                segment.file_bytes = found_bytes.max(header.file_bytes);
                begun.push(Begun { segment: Arc::new(segment), header, begin, found_bytes });
            }
            (None, _) => prepared.push(segment),
        }
    }
    Ok((begun, prepared))
}

/// Refuses files that are cut short or missing, unless the receipt says what they had. It names the
/// segment `newest`.
fn check_files(begun: &[Begun], prepared: &[Segment], newest: Option<u64>) -> Result<(), Error> {
    let last = begun.last().map_or(0, |last| last.segment.number);
    let is_end_known = newest >= Some(last);
    for Begun { segment, found_bytes, .. } in begun {
        let (expected, found) = (segment.file_bytes, *found_bytes);
        if found < expected && !(segment.number == last && is_end_known) {
            return Err(segment.damaged(found, Damage::Short { expected, found }));
        }
    }
    let Some(next) = prepared.first().filter(|_| !is_end_known) else { return Ok(()) };
    if next.number != last + 1 {
        return Err(next.damaged(0, Damage::MissingSegment(next.number.saturating_sub(1))));
    }
    // A file has its full size before it gets its name.
    let (expected, found) = (HEADER_BYTES_MAX as u64, next.file_bytes);
    if found < expected {
        return Err(next.damaged(found, Damage::Short { expected, found }));
    }
    Ok(())
}

/// Reads the header of a segment, and where it ends; `None` if it was never synced.
fn read_header(segment: &Segment, salt: u32) -> Result<Option<(Box<Header>, u64)>, Error> {
    let key = Key { salt, segment: segment.number };
    let mut bytes = vec![0; (HEADER_BYTES_MAX as u64).min(segment.file_bytes) as usize];
    segment.read(&mut bytes, 0)?;
    let (header, end) = match read_record(&bytes, key) {
        Ok((Record::Header(header), frame)) => (header, frame.span() as u64),
        Ok(_) => return Err(segment.damaged(0, Damage::Misplaced)),
        Err(bad) if bad.may_be_torn() => {
            return match Remains::search(&read_all(segment, segment.file_bytes)?, key, 0).synced {
                0 => Ok(None),
                synced => Err(segment.damaged(0, Damage::Synced { bad: Box::new(bad), synced })),
            };
        }
        Err(bad) => return Err(segment.damaged(0, bad)),
    };
    if header.format != FORMAT {
        return Err(segment.damaged(0, Damage::Format(header.format)));
    }
    Ok(Some((header, end)))
}

impl Damage {
    /// Whether an interrupted write can look like this.
    fn may_be_torn(&self) -> bool {
        matches!(self, Self::Frame | Self::Payload)
    }
}

/// The content of a segment, with zeros after the `found_bytes` of its file.
fn read_all(segment: &Segment, found_bytes: u64) -> Result<Vec<u8>, Error> {
    let mut bytes = vec![0; segment.file_bytes as usize];
    segment.read(&mut bytes[..found_bytes as usize], 0)?;
    Ok(bytes)
}

/// Reads the record at the beginning of `bytes`.
fn read_record(bytes: &[u8], key: Key) -> Result<(Record, Frame), Damage> {
    let frame = Frame::parse(bytes, key)?;
    Ok((Record::decode(frame.kind, frame.payload(bytes)?)?, frame))
}

/// The frames after a bad record.
#[derive(Debug, Default)]
struct Remains {
    /// The highest `synced` of any.
    synced: u64,
    /// Where the last record ends; 0 if there is none.
    end: u64,
}

impl Remains {
    fn search(bytes: &[u8], key: Key, from: u64) -> Self {
        let mut remains = Self::default();
        let mut at = from as usize;
        while at + FRAME_BYTES <= bytes.len() {
            if bytes[at..].starts_with(&ZEROS) {
                // No frame begins in the first 4096 bytes.
                at += ZEROS.len() - FRAME_BYTES;
                continue;
            }
            if let Ok(frame) = Frame::parse(&bytes[at..], key) {
                remains.synced = remains.synced.max(frame.synced);
                remains.end = remains.end.max((at + frame.span()).min(bytes.len()) as u64);
            }
            at += ALIGN;
        }
        remains
    }
}

/// Most of a new segment; a search skips it quickly.
static ZEROS: [u8; 4096 + FRAME_BYTES] = [0; 4096 + FRAME_BYTES];

/// The end of a segment as it was found.
#[derive(Debug)]
struct End {
    segment: Arc<Segment>,
    /// The highest `synced` of its records.
    synced: u64,
    /// Offset after the last valid record.
    end: u64,
    /// Offset after the torn records that follow; 0 if there are none.
    torn_end: u64,
    /// The size of the file.
    found_bytes: u64,
}

impl End {
    /// Gives the file its size, overwrites torn records, and makes the valid ones durable.
    fn truncate(self) -> Result<Tail, Error> {
        let Self { segment, synced, end, torn_end, found_bytes } = self;
        segment.zero(found_bytes, segment.file_bytes, drop)?;
        if torn_end > end {
            let number = segment.number;
            Mark::TornWrite.note();
            tracing::warn!(segment = number, end, torn_end, "truncated a torn write of the log");
            let mut torn = vec![0; (torn_end - end) as usize];
            segment.read(&mut torn, end)?;
            // If this fails, the next start has to find the torn records again.
            segment.zero(end, torn_end, drop).inspect_err(|_| drop(segment.write(&torn, end)))?;
        }
        segment.rewrite(synced, end)?;
        Ok(Tail { segment, end, synced: end })
    }
}

/// The log up to some record.
#[derive(Debug)]
struct Replay {
    salt: u32,
    state: State,
    index: Index,
}

impl Replay {
    /// Replays all segments. Returns the end of the last one. `purged` is that of the receipt.
    fn segments(
        &mut self,
        segments: &[Begun],
        purged: Option<LogId>,
    ) -> Result<Option<End>, Error> {
        let mut end = None;
        for (n, begun) in segments.iter().enumerate() {
            let state = State::begin(&begun.header);
            if n == 0 {
                self.state = state;
            } else if self.state != state {
                let previous = begun.segment.number - 1;
                return Err(begun.segment.damaged(0, Damage::Discontinued(previous)));
            }
            self.index.add_segment(begun.segment.clone(), begun.begin);
            let successor = segments.get(n + 1).map(|next| next.header.previous_end);
            end = Some(self.segment(begun, successor)?);
        }
        let first = self.index.first().unwrap_or_else(|| next(self.state.last));
        match segments.first().map(|first| &first.segment) {
            // Older segments may only be missing if their entries were purged.
            Some(segment) if segment.number > 1 && first > next(self.state.purged.max(purged)) => {
                Err(segment.damaged(0, Damage::MissingSegment(segment.number - 1)))
            }
            _ => Ok(end),
        }
    }

    /// Replays the records of a segment. `synced_end` is its end if it has a successor.
    fn segment(&mut self, begun: &Begun, synced_end: Option<u64>) -> Result<End, Error> {
        let segment = &begun.segment;
        let key = Key { salt: self.salt, segment: segment.number };
        let found_bytes = begun.found_bytes;
        let all = read_all(segment, found_bytes)?;
        let limit = synced_end.map_or(all.len(), |end| all.len().min(end as usize));
        let (mut at, mut synced, mut torn_end) = (begun.begin as usize, 0, 0);
        while at < limit {
            let damaged = |damage| segment.damaged(at as u64, damage);
            match read_record(&all[at..limit], key) {
                Ok((record, frame)) => {
                    let end = at + frame.span();
                    self.record(&record, at as u64..end as u64).map_err(damaged)?;
                    (at, synced) = (end, synced.max(frame.synced));
                }
                Err(bad) => {
                    let remains = Remains::search(&all, key, at as u64);
                    let synced = synced_end.unwrap_or(remains.synced);
                    if synced_end.is_some() || synced > at as u64 {
                        return Err(damaged(Damage::Synced { bad: Box::new(bad), synced }));
                    }
                    if !bad.may_be_torn() {
                        return Err(damaged(bad));
                    }
                    torn_end = remains.end;
                    break;
                }
            }
        }
        Ok(End { segment: segment.clone(), synced, end: at as u64, torn_end, found_bytes })
    }

    fn record(&mut self, record: &Record, offsets: Range<u64>) -> Result<(), Damage> {
        self.state.apply(record)?;
        self.index.apply(record, offsets);
        Ok(())
    }
}
