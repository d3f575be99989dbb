//! The rows of the history: their size, new changes, and the deletion of old ones.
//!
//! This writes the rows of a journal itself, as `sdk/ABI.md` describes them: it needs their sizes,
//! and the largest commands have no fuel to spare. Sizes count keys and values, as a quota does.

use balsa_sdk::prost::Message;
use balsa_sdk::prost::encoding::{encode_varint, encoded_len_varint};
use balsa_sdk::{Context, Range, View};

use crate::Event;
use crate::limits::ROW_WORK;

const USAGE: &[u8] = b"history.usage\0";
const ROWS: &[u8] = b"history.events\x01";
/// The key of a row: [`ROWS`], a log index, the number of its change, and a part.
pub(crate) const ROW_KEY_BYTES: usize = ROWS.len() + 17;
/// The last byte in the key of a change's last row.
const LAST_PART: u8 = 0x80;
/// The value of a row is a message with this tag: bytes in field 1.
const BYTES_FIELD: u8 = 0x0a;
/// Bytes of a change in one row.
const PART_BYTES: usize = 1024 * 1024;

/// Most calls delete few rows.
const PAGE_BYTES: usize = 8 * 1024;

/// Counts of the history. Its row has a fixed size, so that updates need no room.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Usage {
    /// Bytes of the changes from the number `counted_from` on. Version 0.1 did not count its own.
    pub(crate) bytes: i64,
    pub(crate) counted_from: u64,
    /// No change has a lower number.
    pub(crate) oldest: u64,
    /// The number of the next change.
    pub(crate) next: u64,
    /// Decides which watches send their position next.
    pub(crate) phase: u64,
}

/// Changes are deleted until all of this holds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Goal {
    /// At least so many bytes are freed.
    pub(crate) freed: i64,
    /// At most so many are left.
    pub(crate) bytes: i64,
    /// No change has a lower number.
    pub(crate) oldest: u64,
}

/// What [`Usage::trim`] has done.
#[derive(Debug, Default)]
pub(crate) struct Trimmed {
    pub(crate) freed: i64,
    /// The key of the last deleted row, and its log index.
    pub(crate) last: Option<(Vec<u8>, u64)>,
    /// Whether it has stopped before the goal, at the limits of a call.
    pub(crate) more: bool,
}

impl Usage {
    /// Begins a new count if there is none, or another version has changed the history since.
    pub(crate) fn load(ctx: &View) -> Self {
        let last = ctx.scan(&Range::prefix(ROWS).reverse().keys_only().limit(1));
        let next = last.last_key().map_or(0, |key| word(key, 1) + 1);
        let stored = Self::stored(ctx).filter(|usage| usage.next == next);
        stored.unwrap_or(Self { counted_from: next, next, ..Self::default() })
    }

    pub(crate) fn stored(ctx: &View) -> Option<Self> {
        let row = ctx.get_head(USAGE, size_of::<Self>())?;
        let words: [[u8; 8]; 5] = row.as_chunks().0.try_into().ok()?;
        let [bytes, counted_from, oldest, next, phase] = words.map(u64::from_le_bytes);
        Some(Self { bytes: bytes as i64, counted_from, oldest, next, phase })
    }

    pub(crate) fn store(self, ctx: &mut Context) {
        let words = [self.bytes as u64, self.counted_from, self.oldest, self.next, self.phase];
        ctx.put(USAGE, words.map(u64::to_le_bytes).as_flattened());
    }

    pub(crate) fn delete(ctx: &mut Context) {
        ctx.delete(USAGE);
    }

    /// Adds changes at the log index of this command.
    pub(crate) fn append(&mut self, ctx: &mut Context, events: &[Event]) {
        let mut key = [ROWS, &ctx.index().to_be_bytes(), &[0; 9]].concat();
        let (mut change, mut row) = (Vec::new(), Vec::new());
        for event in events {
            change.clear();
            event.encode(&mut change).expect("a Vec takes everything");
            key[ROW_KEY_BYTES - 9..][..8].copy_from_slice(&self.next.to_be_bytes());
            let parts = change.chunks(PART_BYTES);
            for (left, part) in (0..parts.len() as u8).rev().zip(parts) {
                key[ROW_KEY_BYTES - 1] = LAST_PART - left;
                row.clear();
                row.push(BYTES_FIELD);
                encode_varint(part.len() as u64, &mut row);
                row.extend_from_slice(part);
                ctx.put(&key, &row);
                self.bytes += (key.len() + row.len()) as i64;
            }
            self.next += 1;
        }
    }

    /// Deletes the oldest changes, as far as `work` allows: their bytes, and [`ROW_WORK`] for each
    /// row.
    pub(crate) fn trim(&mut self, ctx: &mut Context, goal: Goal, work: i64) -> Trimmed {
        let (mut trimmed, mut rows, mut is_whole) = (Trimmed::default(), 0, true);
        let (mut last, mut is_emptied) = (Vec::new(), true);
        'pages: for page in ctx.pages(Range::prefix(ROWS).page_bytes(PAGE_BYTES)) {
            for (key, value) in &page {
                let number = word(key, 1);
                self.oldest = number;
                let is_done = trimmed.freed >= goal.freed
                    && self.bytes <= goal.bytes
                    && number >= goal.oldest;
                let is_spent = trimmed.freed + rows * ROW_WORK >= work;
                if is_whole && (is_done || is_spent) {
                    (trimmed.more, is_emptied) = (!is_done, false);
                    break 'pages;
                }
                ctx.delete(key);
                let bytes = (key.len() + value.len()) as i64;
                // An empty row only shows up to where changes were deleted.
                if number >= self.counted_from && !value.is_empty() {
                    self.bytes = (self.bytes - bytes).max(0);
                }
                trimmed.freed += bytes;
                (rows, is_whole) = (rows + 1, key.last() == Some(&LAST_PART));
                key.clone_into(&mut last);
            }
        }
        // Another version may have deleted changes that were counted.
        if is_emptied {
            self.bytes = 0;
        }
        trimmed.last = (rows > 0).then(|| word(&last, 0)).map(|index| (last, index));
        trimmed
    }
}

/// The log index (0) or the number (1) in the key of a row.
pub(crate) fn word(key: &[u8], at: usize) -> u64 {
    key[ROWS.len()..].as_chunks().0.get(at).map_or(0, |word| u64::from_be_bytes(*word))
}

/// The size of the rows for a change whose message has `len` bytes.
pub(crate) fn stored_bytes(len: usize) -> i64 {
    let parts = (0..len).step_by(PART_BYTES).map(|start| (len - start).min(PART_BYTES));
    parts.map(|part| (ROW_KEY_BYTES + 1 + encoded_len_varint(part as u64) + part) as i64).sum()
}
