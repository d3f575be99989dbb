//! The rows about migrations and indexes that the SDK shares with the host, as `sdk/ABI.md` has them.
//! Outcomes depend on how this file reads them. A row that does not decode counts as absent.

use std::ops::ControlFlow;

use balsa_sdk::abi::{self, Migrated, Record, Work};
use balsa_sdk::{Item, Map};
use prost::Message;

use crate::storage::Txn;
use crate::storage::keys::{self, Key};
use crate::wasm::HostFault;

/// The migration whose step is next.
pub(crate) struct NextStep {
    pub(crate) migration: String,
    /// In a migration of each row: the key of that row in the module's state.
    pub(crate) row: Option<Vec<u8>>,
}

/// `None` if no migration with a name is running.
pub(crate) fn next_step(txn: &Txn, module: &str) -> Result<Option<NextStep>, HostFault> {
    let Some((migration, Migrated { map, token, .. })) = running_migration(txn, module)? else {
        return Ok(None);
    };
    let row = if map.is_empty() { None } else { row_after(txn, module, &map, &token)? };
    Ok(Some(NextStep { migration, row }))
}

/// The name and the row of the first migration that has not ended.
pub(crate) fn running_migration(
    txn: &Txn,
    module: &str,
) -> Result<Option<(String, Migrated)>, HostFault> {
    for migration in record(txn, module)?.migrating {
        let key = Map::<String, Migrated>::new(abi::MIGRATIONS).stored_key(&migration);
        if let Some(row @ Migrated { is_pending: true, .. }) = read(txn, module, &key)? {
            return Ok(Some((migration, row)));
        }
    }
    Ok(None)
}

/// The key in the module's state of a collection's first row after a page's `token`.
pub fn row_after(
    txn: &Txn,
    module: &str,
    collection: &str,
    token: &[u8],
) -> Result<Option<Vec<u8>>, HostFault> {
    let state = keys::state_prefix(module);
    let prefix = [&state, collection.as_bytes(), &[1]].concat();
    let start = if token.is_empty() { prefix.clone() } else { [&prefix, token, &[0]].concat() };

    let mut row = None;
    txn.scan(&start, keys::after_prefix(&prefix).as_deref(), false, &mut |key, _| {
        row = Some(key[state.len()..].to_vec());
        ControlFlow::Break(())
    })?;
    Ok(row)
}

/// Whether an item is set, or another collection has any row.
pub(super) fn has_rows(txn: &Txn, module: &str, collection: &str) -> Result<bool, HostFault> {
    let item = Key::State { module, key: &[collection.as_bytes(), &[0]].concat() }.encode();
    Ok(txn.value_len(&item)?.is_some() || row_after(txn, module, collection, &[])?.is_some())
}

pub(crate) fn record(txn: &Txn, module: &str) -> Result<Record, HostFault> {
    Ok(read(txn, module, &Item::<Record>::new(abi::RECORD).stored_key())?.unwrap_or_default())
}

/// The row of `balsa.work` with this name.
pub fn work(txn: &Txn, module: &str, name: &str) -> Result<Option<Work>, HostFault> {
    read(txn, module, &work_key(name, ""))
}

/// The check of an index, until it has ended.
pub(super) fn check(txn: &Txn, module: &str, index: &str) -> Result<Option<Work>, HostFault> {
    read(txn, module, &work_key(index, abi::CHECK))
}

/// The rows of `balsa.work`, each with its name.
pub fn all_work(txn: &Txn, module: &str) -> Result<Vec<(String, Work)>, HostFault> {
    let prefix = [&keys::state_prefix(module), abi::WORK.as_bytes(), &[1]].concat();
    let mut all = Vec::new();
    txn.scan(&prefix, keys::after_prefix(&prefix).as_deref(), false, &mut |key, value| {
        let name = <String as balsa_sdk::Key>::read(&mut &key[prefix.len()..]);
        all.extend(name.zip(Work::decode(value).ok()));
        ControlFlow::Continue(())
    })?;
    Ok(all)
}

pub(super) fn set_work(txn: &mut Txn, module: &str, name: &str, work: &Work) {
    txn.put(Key::State { module, key: &work_key(name, "") }.encode(), work.encode_to_vec());
}

pub(super) fn delete_work(txn: &mut Txn, module: &str, name: &str) {
    txn.delete(Key::State { module, key: &work_key(name, "") }.encode());
}

/// Tells the SDK that an index differs from its map, if it is checking that one.
pub(super) fn report_difference(txn: &mut Txn, module: &str, index: &str) -> Result<(), HostFault> {
    let key = Key::State { module, key: &work_key(index, "") }.encode();
    if check(txn, module, index)?.is_some() && txn.value_len(&key)?.is_none() {
        txn.put(key, Work::report(0).encode_to_vec());
    }
    Ok(())
}

/// Lets an index serve that would wait for its check, because its map has values of a new version.
pub(super) fn report_agreement(txn: &mut Txn, module: &str, index: &str) -> Result<(), HostFault> {
    let is_converted = check(txn, module, index)?.is_some_and(|check| check.follows_conversion);
    if is_converted && work(txn, module, index)?.is_some_and(|report| report.is_check) {
        delete_work(txn, module, index);
    }
    Ok(())
}

pub(super) fn work_key(collection: &str, suffix: &str) -> Vec<u8> {
    Map::<String, Work>::new(abi::WORK).stored_key(&[collection, suffix].concat())
}

fn read<M: Message + Default>(txn: &Txn, module: &str, key: &[u8]) -> Result<Option<M>, HostFault> {
    Ok(txn.get(&Key::State { module, key }.encode())?.and_then(|row| M::decode(&*row).ok()))
}
