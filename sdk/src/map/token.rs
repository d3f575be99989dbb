//! Page tokens, which belong to their query.
//!
//! A token names its map or index, its direction, and either the prefix of its range or which ends
//! of the range have a bound. It does not name the values of the bounds, because those can depend
//! on the time or on the state. Its key only has to be within them. The bytes are:
//!
//! | part | bytes | |
//! |---|---|---|
//! | position | | the last key, without the map's prefix; in descending order, that key minus 1 |
//! | fill | 2 | 0, or 255 in descending order |
//! | origin | to 255 | in a step of a migration: the state key at which the range begins |
//! | length | 1 | of the origin |
//! | [`MARK`] | 4 | |
//! | checksum | 4 | of the query |
//!
//! SDKs up to 0.5.0 use the last key alone, and modules store such tokens as cursors. So a token
//! without the mark is a key. In turn, these SDKs read a whole token as a key. With the position
//! and the fill, that key lies between the last row and the next one, so a rollback repeats no row.

use prost::bytes::Bytes;

use crate::context::View;
use crate::limits::STORED_KEY_BYTES_MAX;
use crate::local::{self, Step};
use crate::scan::Range;
use crate::status::Status;

const MARK: [u8; 4] = [0xb5, 0x9e, 0xf7, 0x01];
const FILL_BYTES: usize = 2;
/// Of all parts but the position and the origin.
const FIXED_BYTES: usize = FILL_BYTES + 1 + MARK.len() + 4;

/// What a token belongs to.
pub(super) struct Query<'a> {
    /// Before a token has narrowed it.
    range: &'a Range,
    /// Length of the map's prefix in each key.
    prefix_len: usize,
    is_prefix: bool,
}

impl<'a> Query<'a> {
    pub(super) fn new(range: &'a Range, prefix_len: usize, is_prefix: bool) -> Self {
        Self { range, prefix_len, is_prefix }
    }

    /// The token for the rows after this state key.
    pub(super) fn token(&self, last_key: &[u8]) -> Bytes {
        let position = &last_key[self.prefix_len..];
        let origin = if local::STEP.get().is_some() { self.origin() } else { &[] };
        let mut token = Vec::with_capacity(position.len() + origin.len() + FIXED_BYTES);

        token.extend_from_slice(position);
        if self.range.reverse {
            add(&mut token, u8::MAX, 0);
        }
        token.extend_from_slice(&self.fill());
        token.extend_from_slice(origin);
        token.push(origin.len() as u8);
        token.extend_from_slice(&MARK);
        token.extend_from_slice(&self.checksum());
        token.into()
    }

    /// The part of the range after the page that has returned `token`, and before the page that
    /// follows `end`. An empty token does not narrow the range.
    pub(super) fn between(&self, view: &View, token: &[u8], end: &[u8]) -> Result<Range, Status> {
        let mut range = self.range.clone();
        if !end.is_empty() {
            let (key, _) = self.read(&range, end)?;
            range = match range.reverse {
                true => range.starting_at(&key),
                false => range.ending_before(&super::behind(key)),
            };
        }
        if token.is_empty() {
            return Ok(range);
        }

        let (key, origin) = self.read(&range, token)?;
        if local::STEP.get() == Some(Step::Inherited) && self.has_rows_before(view, origin) {
            return Err(foreign());
        }
        Ok(range.behind(&key))
    }

    /// The state key and the origin of a token. The key must be in `range`.
    fn read<'t>(&self, range: &Range, token: &'t [u8]) -> Result<(Vec<u8>, &'t [u8]), Status> {
        let marked = token
            .split_last_chunk()
            .and_then(|(rest, checksum)| Some((rest.strip_suffix(&MARK)?, checksum)));
        let (position, origin) = match marked {
            None => (token, &[][..]),
            Some((rest, checksum)) => {
                self.split(rest).filter(|_| *checksum == self.checksum()).ok_or_else(foreign)?
            }
        };

        let mut key = [&self.range.start[..self.prefix_len], position].concat();
        if marked.is_some() && self.range.reverse {
            add(&mut key[self.prefix_len..], 1, u8::MAX);
        }
        if key.len() > STORED_KEY_BYTES_MAX || !range.contains(&key) {
            return Err(foreign());
        }
        Ok((key, origin))
    }

    /// The position and the origin in the bytes before the mark.
    fn split<'t>(&self, bytes: &'t [u8]) -> Option<(&'t [u8], &'t [u8])> {
        let (origin_len, rest) = bytes.split_last()?;
        let (rest, origin) = rest.split_at(rest.len().checked_sub(usize::from(*origin_len))?);
        Some((rest.strip_suffix(&self.fill())?, origin))
    }

    /// The bound at which the range begins, in its direction.
    fn origin(&self) -> &[u8] {
        let Range { start, end, reverse, .. } = self.range;
        let bound = end.as_ref().filter(|_| *reverse).unwrap_or(start);
        &bound[..bound.len().min(u8::MAX.into())]
    }

    /// Whether the range has rows that an earlier range with this origin has left out. A corrected
    /// step of a migration would never convert them.
    #[cold]
    fn has_rows_before(&self, view: &View, origin: &[u8]) -> bool {
        let range = self.range.clone().keys_only().limit(1);
        match self.range.reverse {
            _ if origin.is_empty() => false,
            true => origin < self.origin() && !view.scan(&range.starting_at(origin)).is_empty(),
            false => origin > self.origin() && !view.scan(&range.ending_before(origin)).is_empty(),
        }
    }

    fn fill(&self) -> [u8; FILL_BYTES] {
        [if self.range.reverse { u8::MAX } else { 0 }; FILL_BYTES]
    }

    /// FNV-1a of the query. Stored tokens contain it, so it must never change.
    fn checksum(&self) -> [u8; 4] {
        let Range { start, end, .. } = self.range;
        let map = &start[..self.prefix_len];
        let has_start = start.len() > map.len();
        let (named, bounds) = match self.is_prefix {
            true => (&start[..], 0),
            false => {
                let has_end = end.as_ref().is_some_and(|end| end.starts_with(map));
                (map, u8::from(has_start) | u8::from(has_end) << 1)
            }
        };

        let mix = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
        mix(named.iter().fold(0x811c_9dc5, mix), &bounds).to_le_bytes()
    }
}

/// Adds 1 or -1 to a big-endian number. A byte that has been `carries` passes the addition on.
fn add(number: &mut [u8], summand: u8, carries: u8) {
    for byte in number.iter_mut().rev() {
        if std::mem::replace(byte, byte.wrapping_add(summand)) != carries {
            return;
        }
    }
}

#[cold]
#[inline(never)]
fn foreign() -> Status {
    Status::invalid_argument("the page token is for another range")
}
