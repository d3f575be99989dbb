//! The parts of a response that are compressed, each alone, and once for all who get it.

use std::collections::HashMap;
use std::mem;
use std::ops::Range;
use std::sync::Arc;

use balsa_protocol::limits::COMPRESSED_BYTES_MAX;
use bytes::Bytes;
use flate2::{Compress, Compression, FlushCompress};
use parking_lot::Mutex;
use prost::encoding::decode_varint;
use tokio::sync::{OnceCell, Semaphore};

use crate::api::wire::{gzip, message};
use crate::transport::{Share, Usage};

/// Less fits a packet anyway.
pub(super) const PART_BYTES_MIN: usize = 1024;
/// Larger parts are cut, so that other callers get their turn after milliseconds.
const PART_BYTES_MAX: usize = 256 * 1024;
/// Deflating this much takes about half a millisecond, so the network thread does it.
const SMALL_BYTES: usize = 16 * 1024;
/// Larger parts that wait for their turn. Further ones are sent as they are, rather than late.
const WAITING_MAX: usize = 8;
/// From this size on, speed counts more than the last bytes.
const QUICK_BYTES: usize = 64 * 1024;
/// The key of the field `response` in `balsa.live.v1.Update`.
const RESPONSE_KEY: u8 = 2 << 3 | 2;

/// What the frames of a response have.
#[derive(Debug, Clone, Copy)]
pub(super) enum Content {
    /// The result of one call.
    Any,
    /// Results of several queries. Each larger one has a frame of its own.
    LiveProtobuf,
    /// The same, in which each is a string.
    LiveJson,
}

impl Content {
    /// Where the parts of a frame are, in order.
    pub(super) fn parts(self, frame: &[u8]) -> Vec<Range<usize>> {
        let mut whole = Vec::new();
        match self {
            _ if frame.len() < PART_BYTES_MIN => {}
            Self::Any => whole.push(0..frame.len()),
            Self::LiveProtobuf => whole.extend(is_result(frame).then_some(0..frame.len())),
            Self::LiveJson => {
                let mut start = 0;
                for text in frame.split(|byte| *byte == b'"') {
                    whole.push(start..start + text.len());
                    start += text.len() + 1;
                }
            }
        }
        let cut = |Range { start, end }: Range<usize>| {
            (start..end).step_by(PART_BYTES_MAX).map(move |at| at..end.min(at + PART_BYTES_MAX))
        };
        whole.into_iter().flat_map(cut).filter(|part| part.len() >= PART_BYTES_MIN).collect()
    }
}

fn is_result(frame: &[u8]) -> bool {
    let Some(mut rest) = frame.strip_prefix(&[RESPONSE_KEY]) else { return false };
    decode_varint(&mut rest).is_ok_and(|length| length == rest.len() as u64)
}

/// The parts that responses have had lately, by their hashes.
pub(super) struct Recent {
    parts: Mutex<Parts>,
    waiting: Semaphore,
}

impl Default for Recent {
    fn default() -> Self {
        Self { parts: Mutex::default(), waiting: Semaphore::new(WAITING_MAX) }
    }
}

/// Empty until a response needs it, and `None` if the part does not get smaller.
type Deflated = Arc<OnceCell<Option<Bytes>>>;

/// Those that were not used since the last turnover are dropped at the next one.
#[derive(Default)]
struct Parts {
    used: HashMap<blake3::Hash, Deflated>,
    /// Before their compression.
    used_bytes: usize,
    older: HashMap<blake3::Hash, Deflated>,
}

impl Recent {
    /// The blocks for `part`. Whoever makes them is charged; without room, it sends the part as it is.
    pub(super) async fn deflate(
        &self,
        part: &Bytes,
        only_if_known: bool,
        usage: &Arc<Usage>,
    ) -> Option<Bytes> {
        let hash = blake3::hash(part);
        let (cell, is_known) = self.parts.lock().find(hash, part.len());
        if only_if_known && !is_known {
            return None;
        }
        let mut is_maker = false;
        let make = async || {
            is_maker = true;
            let part = part.clone();
            if part.len() <= SMALL_BYTES {
                return Ok(deflate(&part));
            }
            let _place = self.waiting.try_acquire().map_err(drop)?;
            gzip::one_at_a_time(move || deflate(&part)).await.map_err(drop)
        };
        let deflated = cell.get_or_try_init(make).await.ok()?.clone()?;
        if !is_maker {
            return Some(deflated);
        }
        let charge = usage.take(Share::Bytes, deflated.len()).ok()?;
        Some(message::charged(deflated, charge))
    }
}

impl Parts {
    /// Also returns whether the part was known.
    fn find(&mut self, hash: blake3::Hash, bytes: usize) -> (Deflated, bool) {
        if let Some(known) = self.used.get(&hash) {
            return (Arc::clone(known), true);
        }
        let older = self.older.remove(&hash);
        let (is_known, deflated) = (older.is_some(), older.unwrap_or_default());
        if self.used_bytes + bytes > COMPRESSED_BYTES_MAX / 2 {
            (self.older, self.used_bytes) = (mem::take(&mut self.used), 0);
        }
        self.used.insert(hash, Arc::clone(&deflated));
        self.used_bytes += bytes;
        (deflated, is_known)
    }
}

/// Blocks that end at a whole byte, unless they save less than an eighth.
fn deflate(part: &[u8]) -> Option<Bytes> {
    let level = Compression::new(if part.len() < QUICK_BYTES { 6 } else { 2 });
    let (mut compress, mut blocks) = (Compress::new(level, false), Vec::with_capacity(part.len()));
    compress.compress_vec(part, &mut blocks, FlushCompress::Sync).ok()?;
    // If there is room left, nothing is held back.
    let is_smaller = compress.total_in() == part.len() as u64 && blocks.len() < part.len() / 8 * 7;
    is_smaller.then(|| Bytes::copy_from_slice(&blocks))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_part_is_compressed_once_and_only_its_maker_is_charged() {
        let (recent, usage) = (Recent::default(), Usage::for_test());
        let part = || Bytes::from("a note ".repeat(5000));
        assert_eq!(recent.deflate(&part(), true, &usage).await, None);
        let made = recent.deflate(&part(), true, &usage).await.unwrap();

        let full: Vec<_> = std::iter::from_fn(|| usage.take(Share::Bytes, 1000).ok()).collect();
        let shared = recent.deflate(&part(), false, &usage).await.unwrap();
        assert_eq!(made.as_ptr(), shared.as_ptr());
        let numbers = Bytes::from(format!("{:?}", Vec::from_iter(0..5000)));
        assert_eq!(recent.deflate(&numbers, false, &usage).await, None);
        drop(full);
        assert!(recent.deflate(&numbers, false, &usage).await.is_some());
    }

    #[tokio::test]
    async fn a_part_does_not_wait_behind_many_others() {
        let (recent, usage) = (Recent::default(), Usage::for_test());
        let part = Bytes::from("a note ".repeat(5000));
        let others = recent.waiting.try_acquire_many(WAITING_MAX as u32).unwrap();
        assert_eq!(recent.deflate(&part, false, &usage).await, None);
        drop(others);
        assert!(recent.deflate(&part, false, &usage).await.is_some());
    }

    #[test]
    fn the_parts_that_are_kept_have_a_limit() {
        let mut parts = Parts::default();
        let mut is_known = |number: u8| parts.find(blake3::hash(&[number]), PART_BYTES_MAX).1;
        let kept = (COMPRESSED_BYTES_MAX / PART_BYTES_MAX) as u8;
        assert!(!(0..=kept).any(&mut is_known));
        assert_eq!([kept, kept / 2, 0].map(is_known), [true, true, false]);
    }
}
