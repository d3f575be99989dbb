//! Rows to which records are appended, up to about a page. A command then costs no row of its own.
//!
//! A pack gets its row with its first record, so a scan finds every pack. Further records wait in
//! memory for the end of the batch. They are not in the digest until the pack is full, because
//! batches end at other entries on other nodes.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::mem::take;

use crate::state_machine::rows::corrupt;
use crate::state_machine::sessions::packs::PACK_BYTES;
use crate::storage::Txn;
use crate::wasm::HostFault;

/// What a row takes in the state's file besides its value.
pub(super) const ROW_BYTES: u64 = 40;

/// The packs that have grown in this batch, by their stored keys.
#[derive(Debug, Default)]
pub(super) struct Packs(BTreeMap<Vec<u8>, Vec<u8>>);

impl Packs {
    /// Appends `record` to a pack, or returns false if the pack is full. The running command must
    /// not be undone.
    pub(super) fn append(
        &mut self,
        txn: &mut Txn,
        key: Vec<u8>,
        record: &[u8],
    ) -> Result<bool, HostFault> {
        let mut pack = match self.0.remove(&key) {
            Some(pack) => pack,
            None => txn.get(&key)?.ok_or_else(|| corrupt("a pack for retries is missing"))?,
        };
        if pack.len() + record.len() > PACK_BYTES {
            txn.put(key, pack);
            return Ok(false);
        }
        pack.extend_from_slice(record);
        self.0.insert(key, pack);
        Ok(true)
    }

    /// All records of a pack, which has none if it is missing.
    pub(super) fn get(&self, txn: &Txn, key: &[u8]) -> Result<Cow<'_, [u8]>, HostFault> {
        Ok(match self.0.get(key) {
            Some(pack) => Cow::Borrowed(pack),
            None => Cow::Owned(txn.get(key)?.unwrap_or_default()),
        })
    }

    /// A pack that is to change, unless it is missing. The running command must not be undone.
    pub(super) fn get_mut(
        &mut self,
        txn: &Txn,
        key: &[u8],
    ) -> Result<Option<&mut Vec<u8>>, HostFault> {
        if !self.0.contains_key(key) {
            self.0.extend(txn.get(key)?.map(|pack| (key.to_vec(), pack)));
        }
        Ok(self.0.get_mut(key))
    }

    /// All records of the pack whose row a scan has found.
    pub(super) fn whole<'a>(&'a self, key: &[u8], stored: &'a [u8]) -> &'a [u8] {
        self.0.get(key).map_or(stored, Vec::as_slice)
    }

    pub(super) fn delete(&mut self, txn: &mut Txn, key: Vec<u8>) {
        self.0.remove(&key);
        txn.delete(key);
    }

    /// Puts the packs into the state, between two commands.
    pub(super) fn write_back(&mut self, txn: &mut Txn) {
        assert!(!txn.has_written(), "these writes would be missing in the digest");
        take(&mut self.0).into_iter().for_each(|(key, pack)| txn.put(key, pack));
        txn.merge(|_, _| ());
    }

    pub(super) fn is_written_back(&self) -> bool {
        self.0.is_empty()
    }
}
