//! The first step of a repair: a damaged log becomes one that has [lost](super::Lost) its entries.
//!
//! Its segments are set aside unchanged, and an empty log takes over the vote, the purge and the id
//! of the last entry. [`kept`](super::kept) then brings the entries back.
//!
//! Those three are in the receipt, in each header, and in later records, so it does not matter
//! which votes, truncations and purges a hole has swallowed. If nothing shows what the vote was,
//! or where the log ended, it is refused.
//!
//! The receipt is written first. The new segment's number leaves a gap, so after a crash the log is
//! damaged until the last old segment is set aside, and the repair begins again.

use balsa_engine::marks::Mark;

use super::allocator::new_segment_bytes;
use super::dir::Dir;
use super::error::{Damage, Error};
use super::index::Index;
use super::kept::KEPT;
use super::receipt::{RECEIPT, Receipt, ReceiptFile};
use super::record::{FRAME_BYTES, HEADER_BYTES_MAX, Record, salt_of};
use super::scan::{Piece, Scan};
use super::segment::{SEGMENT, Segment, file_name, segment_name};
use super::state::{State, next};
use super::{Options, recover};
use crate::raft::codec::{ToRaft, log_id};
use crate::raft::types::{LogId, Vote};

/// Says what was damaged. Its time of modification is that of the last repair.
pub(crate) const REPAIRED: &str = "log.repaired";

/// Replaces the log in `dir`, which has this `damage`. If that is not safe, nothing is changed.
pub(super) fn set_aside(dir: &Dir, options: &Options, damage: Error) -> Result<(), Error> {
    let salt = recover::read_salt(dir)?;
    let (receipt, numbers) = (Receipt::read(dir, salt)?, dir.numbers(SEGMENT)?);
    let survey = Survey::of(dir, salt, &numbers, receipt)?;
    if !survey.is_certain() && !options.is_copy {
        return Err(damage);
    }
    tracing::error!("{damage}; repairing the log");
    Mark::LogSetAside.note();
    let lost = survey.last().max(receipt.and_then(|it| it.lost).map(ToRaft::raft));
    let State { vote, purged, .. } = survey.state;
    let state = State { vote, purged, committed: None, last: purged };
    let used = dir.numbers(KEPT)?.pop().max(numbers.last().copied());
    let number = used.max(receipt.map(|it| it.segment)).unwrap_or(0) + 2;
    ReceiptFile::create(dir, salt, Receipt::new((number, 0), &state, lost))?;
    note(dir, &damage.to_string());
    for spare in &survey.spare {
        dir.remove(&segment_name(*spare))?;
    }
    let bytes = new_segment_bytes(dir, options.segment_bytes);
    let segment = Segment::create(dir, number, bytes, drop)?;
    recover::begin(segment, salt, &state, &mut Index::default())?;
    let mut old = numbers.into_iter().filter(|number| !survey.spare.contains(number));
    old.try_for_each(|number| dir.rename(&segment_name(number), &file_name(number, KEPT)))
}

/// Writes `log.meta` again if it is damaged. One frame gives its salt, and others confirm that.
pub(super) fn restore_salt(dir: &Dir) -> Result<(), Error> {
    let Err(damage @ Error::Damaged { .. }) = recover::read_salt(dir) else { return Ok(()) };
    for number in dir.numbers(SEGMENT)? {
        let (segment, mut frame) = (Segment::open(dir, number)?, [0; FRAME_BYTES]);
        let Ok(salt) = segment.read(&mut frame, 0).map(|()| salt_of(&frame)) else { continue };
        if Scan::of(&segment, salt)?.pieces.len() > 1 {
            tracing::error!("{damage}; writing it again");
            note(dir, &damage.to_string());
            return recover::write_salt(dir, salt).map(drop);
        }
    }
    Ok(())
}

/// During a repair, only the receipt shows what the log lacks. Without it, the node would vote with
/// a short log, and delete the old segments.
pub(super) fn expect_receipt(dir: &Dir) -> Result<(), Error> {
    if dir.numbers(KEPT)?.is_empty() || Receipt::read(dir, recover::read_salt(dir)?)?.is_some() {
        return Ok(());
    }
    let damage = Damage::Unreadable("it was lost during a repair".into());
    let damage = Error::Damaged { file: dir.path.join(RECEIPT), offset: 0, damage };
    Err(Error::Unrepaired(Box::new(damage)))
}

/// Leaves a trace of `damage` for the operator. A repair does not depend on it.
pub(super) fn note(dir: &Dir, damage: &str) {
    if let Err(error) = dir.disk.write(&dir.path.join(REPAIRED), format!("{damage}\n").as_bytes()) {
        tracing::warn!(%error, "{REPAIRED} cannot be written");
    }
}

/// What a damaged log has promised.
#[derive(Debug, Default)]
struct Survey {
    state: State,
    /// So many entries may have followed `state.last` in holes.
    hidden_entries: u64,
    /// A hole may have a later vote.
    hides_vote: bool,
    /// Records after the last one that was found may be gone.
    hides_end: bool,
    /// Files after the last segment, without any record.
    spare: Vec<u64>,
}

impl Survey {
    fn of(dir: &Dir, salt: u32, numbers: &[u64], receipt: Option<Receipt>) -> Result<Self, Error> {
        let (mut survey, mut newest) = (Self::default(), 0);
        for &number in numbers.iter().rev() {
            let segment = Segment::open(dir, number)?;
            let scan = Scan::of(&segment, salt)?;
            survey.hides_end |= scan.is_partial || segment.file_bytes < HEADER_BYTES_MAX as u64;
            if !scan.pieces.is_empty() {
                newest = number;
                break;
            }
            survey.hides_end |= !numbers.contains(&number.saturating_sub(1));
            survey.spare.extend((!scan.is_partial).then_some(number));
        }
        // Otherwise a version without receipts has written to the log since.
        let receipt = receipt.filter(|it| it.segment + u64::from(it.rolls) >= newest);
        survey.hides_end = receipt.is_none() && (survey.hides_end || newest == 0);
        let voted = receipt.map(|it| it.next_vote.or(it.vote).map(ToRaft::raft));
        if let Some(Receipt { purged, last, .. }) = receipt {
            let [purged, last] = [purged, last].map(|id| id.map(ToRaft::raft));
            survey.state = State { vote: voted.flatten(), purged, committed: None, last };
        }
        let from = receipt.map_or((0, 0), |it| it.place());
        for &number in numbers.iter().filter(|number| (from.0..=newest).contains(number)) {
            let Scan { pieces, synced, .. } = Scan::of(&Segment::open(dir, number)?, salt)?;
            for (n, (at, piece)) in pieces.iter().enumerate() {
                let end = pieces.get(n + 1).map_or(at + 1, |(end, _)| *end);
                let is_unsynced = number == newest && (number, *at).max(from).1 >= synced;
                match piece {
                    _ if (number, end) <= from => {}
                    Piece::Record(record, _) => survey.take(record),
                    // A torn write.
                    Piece::Hole { .. } if is_unsynced => break,
                    Piece::Hole { entries, has_vote } => {
                        survey.hidden_entries += entries;
                        // A vote is durable in the receipt, unless an older version has cast it.
                        survey.hides_vote |= *has_vote && voted != Some(survey.state.vote);
                    }
                }
            }
        }
        Ok(survey)
    }

    fn take(&mut self, record: &Record) {
        let Self { state, hidden_entries, hides_vote, .. } = self;
        match record {
            Record::Header(header) => {
                (*state, *hidden_entries, *hides_vote) = (State::begin(header), 0, false);
            }
            Record::Entry(id) => (state.last, *hidden_entries) = (Some(*id), 0),
            Record::Truncate(after) => (state.last, *hidden_entries) = (*after, 0),
            Record::Vote(vote) => (state.vote, *hides_vote) = (Some(*vote), false),
            Record::Purge(upto) => state.purged = state.purged.max(Some(*upto)),
            Record::Committed(_) | Record::Seal => {}
        }
        state.last = state.last.max(state.purged);
    }

    fn term(&self) -> u64 {
        self.state.vote.map_or(0, |vote: Vote| vote.leader_id.term)
    }

    fn is_certain(&self) -> bool {
        let has_voted = |last: LogId| last.committed_leader_id().term <= self.term();
        !self.hides_vote && !self.hides_end && self.state.last.is_none_or(has_voted)
    }

    /// The last entry, or an id beyond it.
    fn last(&self) -> Option<LogId> {
        let hidden = self.hidden_entries.checked_sub(1);
        hidden.map(|more| log_id(self.term(), next(self.state.last) + more)).max(self.state.last)
    }
}
