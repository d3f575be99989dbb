//! The outcomes of commands, in [packs](super::packs) in the order of their commands. So writing
//! and evicting them touches few pages.
//!
//! ```text
//! pack = for each command: id (12 bytes), u32le length, balsa.command.v1.Session
//! ```

use std::ops::ControlFlow;

use balsa_protocol::command as pb;
use prost::Message;

use super::packs::ROW_BYTES;
use super::{Cache, Id};
use crate::marks::Mark;
use crate::state_machine::rows::{corrupt, decode};
use crate::state_machine::sessions::packs::PACK_BYTES;
use crate::storage::Txn;
use crate::storage::keys::{self, Key};
use crate::wasm::HostFault;

/// A pack has the commands of at most this time, so its stored key says when it may be evicted.
const SPAN_MS: u64 = 1_000;

#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Table {
    #[prost(uint64, tag = "1")]
    pub(super) bytes: u64,
    /// When the oldest pack began, if there is one.
    #[prost(uint64, tag = "2")]
    pub(super) oldest_ms: u64,
    /// The number of the newest pack.
    #[prost(uint64, tag = "3")]
    number: u64,
    /// When the newest pack began, if it takes further records.
    #[prost(uint64, optional, tag = "4")]
    open_ms: Option<u64>,
    /// An operator has dropped all responses before this time.
    #[prost(uint64, tag = "5")]
    erased_ms: u64,
}

/// Which responses are evicted.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cut {
    /// All that are older.
    pub(super) expired_ms: u64,
    /// So many bytes of those that are older than `recent_ms`.
    pub(super) excess_bytes: u64,
    pub(super) recent_ms: u64,
}

impl Table {
    /// Drops the responses before `time_ms`. Eviction deletes them.
    pub(super) fn erase_before(&mut self, time_ms: u64) {
        (self.erased_ms, self.open_ms) = (time_ms, None);
    }

    /// Whether all responses of some pack are older than `time_ms`.
    pub(super) fn has_pack_before(&self, time_ms: u64) -> bool {
        self.bytes > 0 && self.oldest_ms + SPAN_MS <= time_ms
    }

    pub(super) fn has_erased_pack(&self) -> bool {
        self.bytes > 0 && self.oldest_ms < self.erased_ms
    }

    /// Whether the oldest pack is to go, after so many bytes have gone.
    pub(super) fn is_due(&self, cut: Cut, freed_bytes: u64) -> bool {
        self.has_erased_pack()
            || self.has_pack_before(cut.expired_ms)
            || freed_bytes < cut.excess_bytes && self.has_pack_before(cut.recent_ms)
    }
}

impl Cache {
    pub(super) fn add_response(
        &mut self,
        txn: &mut Txn,
        table: &mut Table,
        time_ms: u64,
        id: Id,
        response: &pb::Session,
    ) -> Result<(), HostFault> {
        let length = response.encoded_len();
        let mut record = Vec::with_capacity(size_of::<Id>() + size_of::<u32>() + length);
        record.extend(id.into_iter().chain((length as u32).to_le_bytes()));
        response.encode(&mut record).expect("a Vec grows");
        if table.bytes == 0 {
            table.oldest_ms = time_ms;
        }
        table.bytes += record.len() as u64;

        let open_ms = table.open_ms.filter(|first_ms| time_ms < first_ms + SPAN_MS);
        if let Some(first_ms) = open_ms {
            let key = Key::ResponsePack { first_ms, number: table.number }.encode();
            if self.packs.append(txn, key, &record)? {
                return Ok(());
            }
        }
        table.number += 1;
        table.bytes += ROW_BYTES;
        table.open_ms = (record.len() < PACK_BYTES).then_some(time_ms);
        txn.put(Key::ResponsePack { first_ms: time_ms, number: table.number }.encode(), record);
        Ok(())
    }

    /// The outcome of the command that ran at `time_ms` under the key `id`.
    pub(super) fn find_response(
        &self,
        txn: &Txn,
        table: &Table,
        time_ms: u64,
        id: Id,
    ) -> Result<Option<pb::Session>, HostFault> {
        if table.bytes == 0 || time_ms < table.oldest_ms.max(table.erased_ms) {
            return Ok(None);
        }

        let times = [time_ms.saturating_sub(SPAN_MS).max(table.oldest_ms), time_ms, time_ms + 1];
        let [start, own, end] = times.map(|time_ms| keys::response_packs_from(time_ms).0);
        let mut found = Ok(None);
        txn.scan(&start, Some(&end), true, &mut |key, stored| {
            found = find_in(self.packs.whole(key, stored), id);
            // Of the packs that began earlier, only the last can reach into this millisecond.
            let goes_on = matches!(found, Ok(None)) && key >= own.as_slice();
            if goes_on { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        found
    }

    /// Deletes the oldest packs that are due, up to about `pages_max`. Returns the freed bytes.
    pub(super) fn evict_responses(
        &mut self,
        txn: &mut Txn,
        table: &mut Table,
        cut: Cut,
        pages_max: usize,
    ) -> Result<u64, HostFault> {
        let (start, end) = keys::response_packs_from(table.oldest_ms);
        let (mut due, mut pages, mut freed_bytes) = (Vec::new(), 0, 0);
        txn.scan(&start, Some(&end), false, &mut |key, stored| {
            if let Some(Key::ResponsePack { first_ms, .. }) = Key::decode(key) {
                table.oldest_ms = first_ms;
            }
            if pages >= pages_max || !table.is_due(cut, freed_bytes) {
                return ControlFlow::Break(());
            }
            let bytes = self.packs.whole(key, stored).len();
            pages += bytes.div_ceil(PACK_BYTES);
            freed_bytes += bytes as u64 + ROW_BYTES;
            due.push(key.to_vec());
            ControlFlow::Continue(())
        })?;

        for key in due {
            Mark::ResponsesEvicted.note();
            self.packs.delete(txn, key);
        }
        table.bytes -= freed_bytes;
        Ok(freed_bytes)
    }
}

fn find_in(mut pack: &[u8], wanted: Id) -> Result<Option<pb::Session>, HostFault> {
    while !pack.is_empty() {
        let record = pack.split_first_chunk().and_then(|(id, rest)| {
            let (length, rest) = rest.split_first_chunk()?;
            Some((id, rest.split_at_checked(u32::from_le_bytes(*length) as usize)?))
        });
        let (id, (response, rest)) = record.ok_or_else(|| corrupt("a response is cut short"))?;
        if *id == wanted {
            return decode(response).map(Some);
        }
        pack = rest;
    }
    Ok(None)
}
