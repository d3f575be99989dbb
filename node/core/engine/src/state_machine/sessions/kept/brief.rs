//! Records that are needed only for the window, each in a row of its own. A second row has the order
//! in which they are deleted.
//!
//! ```text
//! value = u64be time of the second row, record
//! ```

use balsa_protocol::limits::KEY_AHEAD_MAX_MS;

use super::packs::ROW_BYTES;
use super::{Cache, Id, Kept, Record};
use crate::state_machine::rows::corrupt;
use crate::state_machine::sessions::{lower, take_range};
use crate::storage::Txn;
use crate::storage::keys::{self, Key};
use crate::wasm::HostFault;

/// What the two rows of a key take.
pub(super) const KEY_BYTES: u64 = 2 * ROW_BYTES;

pub(super) fn find(txn: &Txn, kept: &Kept, id: Id) -> Result<Option<Record>, HostFault> {
    if kept.brief_keys == 0 {
        return Ok(None);
    }
    Ok(load(txn, id)?.map(|(_, record)| record))
}

fn load(txn: &Txn, id: Id) -> Result<Option<(u64, Record)>, HostFault> {
    let Some(row) = txn.get(&Key::BriefKey(id).encode())? else { return Ok(None) };
    let parts = row
        .split_first_chunk()
        .and_then(|(time, record)| Some((u64::from_be_bytes(*time), Record::decode(record)?)));
    parts.map(Some).ok_or_else(|| corrupt("a brief key has the wrong length"))
}

impl Cache {
    /// Keeps `record` until an attempt that was received at `received_ms` is overdue.
    pub(super) fn add_brief(
        &mut self,
        txn: &mut Txn,
        kept: &mut Kept,
        id: Id,
        record: Record,
        received_ms: u64,
    ) -> Result<(), HostFault> {
        match load(txn, id)? {
            Some((time_ms, _)) => txn.delete(Key::BriefEnd { time_ms, id }.encode()),
            None => kept.brief_keys += 1,
        }

        let time_ms = received_ms.clamp(kept.now_ms, kept.now_ms + KEY_AHEAD_MAX_MS);
        let end = Key::BriefEnd { time_ms, id }.encode();
        lower(&mut self.brief_from, &end);
        txn.put(end, []);
        txn.put(
            Key::BriefKey(id).encode(),
            [&time_ms.to_be_bytes()[..], &record.encode()].concat(),
        );
        Ok(())
    }

    /// Deletes up to `keys_max` keys from before `time_ms`.
    pub(super) fn evict_brief(
        &mut self,
        txn: &mut Txn,
        kept: &mut Kept,
        time_ms: u64,
        keys_max: usize,
    ) -> Result<(), HostFault> {
        let ends = keys::brief_ends_before(time_ms);
        for (end, _) in take_range(txn, &mut self.brief_from, ends, keys_max)? {
            let Some(Key::BriefEnd { id, .. }) = Key::decode(&end) else {
                return Err(corrupt("the end of a brief key is malformed"));
            };
            txn.delete(Key::BriefKey(id).encode());
            txn.delete(end);
            kept.brief_keys -= 1;
        }
        Ok(())
    }
}
