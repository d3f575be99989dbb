//! Upgrades of stored [`Versioned`] values, in several calls.
//!
//! Old values are converted when they are read, so rewriting them is optional. But once all are
//! rewritten, the module no longer needs the code that converts them.

use prost::bytes::Bytes;

use super::Map;
use super::entries::{behind_token, next_token};
use crate::context::Context;
use crate::key::Key;
use crate::name;
use crate::status::Status;
use crate::value::{Upgrade, Value, Versioned, take_version};

/// Superseded by [`collections!`](crate::collections!), like the two methods that return it.
///
/// The result of one [`Map::upgrade`] or [`IndexedMap::reindex`](crate::IndexedMap::reindex).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Upgraded {
    /// Number of rewritten values, or of added and deleted rows of indexes.
    pub rewritten: u64,
    /// The token for the next call; empty if nothing is left.
    pub next: Bytes,
}

impl<K: Key, T: Upgrade> Map<K, Versioned<T>> {
    /// Superseded by listing the map in [`collections!`](crate::collections!): its values are then
    /// rewritten in the background.
    ///
    /// Reads up to `entries` entries, and rewrites those with an older version. `token` is empty
    /// for the first call, and [`next`](Upgraded::next) of the previous one for the others. Call it
    /// from a command, and repeat that until `next` is empty, as a
    /// [backfill](Context::start_backfill) does.
    pub fn upgrade(
        &self,
        ctx: &mut Context,
        entries: usize,
        token: &[u8],
    ) -> Result<Upgraded, Status> {
        let prefix_len = self.name.len() + 1;
        let mut range = name::map_range(self.name).limit(entries);
        if !token.is_empty() {
            range = behind_token(range, prefix_len, token)?;
        }
        let page = ctx.scan(&range);
        let mut rewritten = 0;
        for (key, stored) in &page {
            let stored = page.slice(stored);
            if take_version(&mut stored.clone()) == Ok(T::VERSION.into()) {
                continue;
            }
            let value =
                Versioned::<T>::from_stored(stored).map_err(|error| name::located(error, key))?;
            super::store(ctx, key, &value.to_stored())?;
            rewritten += 1;
        }
        Ok(Upgraded { rewritten, next: next_token(&page, prefix_len) })
    }
}
