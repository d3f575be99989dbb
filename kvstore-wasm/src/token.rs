//! Page tokens. Clients treat them as opaque.
//!
//! A token is a byte for the direction, a checksum of the request's range, and the last key that
//! was read.

use balsa_sdk::{Bytes, Range, Status};

use crate::key;

/// First bytes of a token, in ascending and in descending order.
const DIRECTIONS: [u8; 2] = [3, 4];

/// What a token belongs to.
pub(crate) struct Query<'a> {
    /// The fields `prefix`, `start` and `end`.
    bounds: [&'a [u8]; 3],
    reverse: bool,
}

impl<'a> Query<'a> {
    pub(crate) fn new(bounds: [&'a [u8]; 3], reverse: bool) -> Self {
        Self { bounds, reverse }
    }

    /// The token for the keys after this state key.
    pub(crate) fn token(&self, last: &[u8]) -> Bytes {
        [&self.head(), key::client(last)].concat().into()
    }

    /// The rest of `range` after the page that returned `token`.
    pub(crate) fn behind(&self, range: Range, token: &[u8]) -> Result<Range, Status> {
        if token.is_empty() {
            return Ok(range);
        }
        let key = token.strip_prefix(&self.head());
        match key.map(key::bound).transpose()? {
            Some(last) if range.contains(&last) => Ok(range.behind(&last)),
            _ => Err(Status::invalid_argument("page_token is for another range or direction")),
        }
    }

    /// The direction, and FNV-1a of the bounds and their lengths.
    fn head(&self) -> [u8; 5] {
        let mix = |hash: u32, part: u32| (hash ^ part).wrapping_mul(0x0100_0193);
        let mut hash = 0x811c_9dc5;
        for bound in self.bounds {
            hash =
                bound.iter().map(|byte| u32::from(*byte)).fold(mix(hash, bound.len() as u32), mix);
        }

        let mut head = [DIRECTIONS[usize::from(self.reverse)]; 5];
        head[1..].copy_from_slice(&hash.to_le_bytes());
        head
    }
}
