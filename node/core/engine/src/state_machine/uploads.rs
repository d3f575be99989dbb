//! Uploads of modules: parts that arrive through the log before the module is activated.
//!
//! One entry of 32 MiB would delay every command behind it, so a module travels in parts of
//! [`MODULE_PART_BYTES_MAX`], with commands between them. Parts are rows of their own; until the
//! module is activated, another row says how much has arrived and when. The hash names the upload,
//! so that another leader continues it, and a part that is there already changes nothing.
//!
//! An upload that is not activated expires in log time. Until then uploads are limited in bytes and
//! in number: their rows are held in memory, and each entry checks which have expired.

use std::collections::BTreeMap;

use balsa_protocol::command as pb;
use balsa_protocol::ids::ModuleHash;
use balsa_protocol::limits::{
    MODULE_BYTES_MAX, MODULE_PART_BYTES_MAX, UPLOAD_EXPIRES_MS, UPLOADS_BYTES_MAX, UPLOADS_MAX,
};
use bytes::Bytes;
use prost::Message;

use super::StateMachine;
use super::rows::{self, hash_of};
use crate::command::{Refusal, Reply};
use crate::storage::keys::{self, Key};
use crate::storage::{self, ReadView, Txn};
use crate::wasm::HostFault;

const PART: u64 = MODULE_PART_BYTES_MAX as u64;

/// The uploads that are under way. Few, so all are held in memory beside their rows.
pub(super) type Uploads = BTreeMap<ModuleHash, pb::Uploaded>;

/// Those in `view`.
pub(super) fn load(view: &ReadView) -> Result<Uploads, HostFault> {
    let rows = rows::load_all::<pb::Uploaded>(view, keys::uploads())?;
    rows.into_iter().map(|row| Ok((hash_of(&row.hash)?, row))).collect()
}

impl StateMachine {
    /// Takes in a part. One that is there already, or belongs to a module that a row has, changes
    /// nothing; one that leaves a gap is refused. With the last one, all of them must be what the
    /// hash says.
    pub(super) fn apply_upload(&mut self, part: &pb::Upload) -> Result<Reply, HostFault> {
        let out_of_place = Ok(Reply::refused(Refusal::UploadOutOfPlace, None));
        let Ok(hash) = ModuleHash::try_from(&part.hash[..]) else { return out_of_place };
        if self.view.registry.size_of(hash).is_some() {
            return Ok(Reply::ok());
        }
        let begun = self.uploads.get(&hash).cloned();
        let is_new = begun.is_none();
        let known = begun.unwrap_or_else(|| pb::Uploaded {
            // The hash in the part shares the memory of its entry.
            hash: hash.0.to_vec().into(),
            size: part.size,
            ..Default::default()
        });
        if !fits(part, known.size) || part.offset > known.received {
            return out_of_place;
        }
        let bytes: u64 = self.uploads.values().map(|row| row.size).sum();
        if is_new && (self.uploads.len() >= UPLOADS_MAX || bytes + part.size > UPLOADS_BYTES_MAX) {
            return Ok(Reply::refused(Refusal::UploadsFull, None));
        }
        if part.offset < known.received {
            return Ok(Reply::ok());
        }
        if !self.room()?.fits(known.size - known.received) {
            return Ok(Reply::refused(Refusal::DiskFull, None));
        }
        let received = known.received + part.data.len() as u64;
        self.txn.put(Key::Wasm { hash, part: number(part.offset) }.encode(), &part.data[..]);
        let row = pb::Uploaded { received, time_ms: self.view.progress.time_ms, ..known };
        self.txn.put(Key::Upload(hash).encode(), row.encode_to_vec());
        self.uploads.insert(hash, row);
        if received < part.size || assemble(hash, part.size, |key| self.txn.get(key))?.is_some() {
            return Ok(Reply::ok());
        }
        // Left there, wrong bytes would keep the right ones out.
        delete_parts(&mut self.txn, hash, part.size);
        self.end_upload(hash);
        out_of_place
    }

    /// The size of `hash`, if it was uploaded whole.
    pub(super) fn uploaded(&self, hash: ModuleHash) -> Option<u64> {
        self.uploads.get(&hash).filter(|row| row.received == row.size).map(|row| row.size)
    }

    /// Forgets the upload of `hash`, and leaves its parts.
    pub(super) fn end_upload(&mut self, hash: ModuleHash) {
        if self.uploads.remove(&hash).is_some() {
            self.txn.delete(Key::Upload(hash).encode());
        }
    }

    /// Deletes what was not activated in time.
    pub(super) fn expire_uploads(&mut self) {
        let now = self.view.progress.time_ms;
        let is_late = |row: &pb::Uploaded| row.time_ms.saturating_add(UPLOAD_EXPIRES_MS) < now;
        let late = self.uploads.iter().filter(|(_, row)| is_late(row));
        for (hash, received) in late.map(|(hash, row)| (*hash, row.received)).collect::<Vec<_>>() {
            delete_parts(&mut self.txn, hash, received);
            self.end_upload(hash);
        }
    }
}

/// Splits a module with this hash into the parts of its upload.
pub fn upload_parts(hash: ModuleHash, wasm: Bytes) -> impl Iterator<Item = pb::Upload> {
    let size = wasm.len();
    (0..size).step_by(MODULE_PART_BYTES_MAX).map(move |offset| pb::Upload {
        hash: hash.0.to_vec().into(),
        size: size as u64,
        offset: offset as u64,
        data: wasm.slice(offset..size.min(offset + MODULE_PART_BYTES_MAX)),
    })
}

/// Whether `part` is a part of something of `size` bytes at all: whole parts, in their places.
fn fits(part: &pb::Upload, size: u64) -> bool {
    let expected = size.saturating_sub(part.offset).min(PART);
    part.size == size
        && (1..=MODULE_BYTES_MAX as u64).contains(&size)
        && part.offset.is_multiple_of(PART)
        && expected > 0
        && part.data.len() as u64 == expected
}

fn number(offset: u64) -> u32 {
    u32::try_from(offset / PART).expect("a module has far fewer parts")
}

/// Deletes the parts of something of `size` bytes.
pub(super) fn delete_parts(txn: &mut Txn, hash: ModuleHash, size: u64) {
    for part in 0..number(size.div_ceil(PART) * PART) {
        txn.delete(Key::Wasm { hash, part }.encode());
    }
}

/// All bytes of `hash`, of which there are `size`; `get` reads a row. `None` if they are not what
/// their hash says: parts are missing, or the hash was wrong.
pub(super) fn assemble(
    hash: ModuleHash,
    size: u64,
    get: impl Fn(&[u8]) -> Result<Option<Vec<u8>>, storage::Error>,
) -> Result<Option<Bytes>, storage::Error> {
    let mut wasm = Vec::with_capacity(usize::try_from(size).unwrap_or(0).min(MODULE_BYTES_MAX));
    // Restored backups of older versions have parts of another size.
    for part in 0.. {
        if wasm.len() as u64 >= size {
            break;
        }
        match get(&Key::Wasm { hash, part }.encode())? {
            Some(data) => wasm.extend_from_slice(&data),
            None => return Ok(None),
        }
    }
    Ok((ModuleHash::of(&wasm) == hash).then(|| wasm.into()))
}

/// The size of `hash` if it was uploaded whole and is not activated yet, as of `view`.
pub(super) fn whole_size(view: &ReadView, hash: ModuleHash) -> Result<Option<u64>, HostFault> {
    let row = rows::load::<pb::Uploaded>(view, Key::Upload(hash))?;
    Ok(row.filter(|row| row.received == row.size).map(|row| row.size))
}
