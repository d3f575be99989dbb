//! The history of modules, for operators, and the desired states that were applied or refused, for
//! the leader.
//!
//! Both are rows of the state. The history is bounded, for each module and in all. A leader
//! compares the desired state of the files with the last one that was decided, and does nothing
//! while they are the same: neither a restart nor another leader repeats what was refused, or
//! undoes what an operator has pushed since.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use balsa_protocol::command as pb;
use balsa_protocol::limits::{HISTORY_ROWS_ALL_MAX, HISTORY_ROWS_MAX};
use prost::Message;

use super::rows::{self, corrupt};
use crate::storage::keys::{self, Key, MODULE_NAME_BYTES_MAX};
use crate::storage::{ReadView, Txn};
use crate::wasm::HostFault;

/// Writes a row of the history. The oldest one goes, of the module or of all, when there are too
/// many.
pub(super) fn record(txn: &mut Txn, activation: &pb::Activation) -> Result<(), HostFault> {
    let (mut own, mut all) = (Vec::new(), Vec::new());
    let (start, end) = keys::history(None);
    txn.scan(&start, Some(&end), false, &mut |key, _| {
        if let Some(Key::History { module, index }) = Key::decode(key) {
            if module == activation.name {
                own.push((index, key.to_vec()));
            }
            all.push((index, key.to_vec()));
        }
        ControlFlow::Continue(())
    })?;
    let oldest = match (own.len() >= HISTORY_ROWS_MAX, all.len() >= HISTORY_ROWS_ALL_MAX) {
        (true, _) => own.into_iter().min(),
        (false, true) => all.into_iter().min(),
        (false, false) => None,
    };
    if let Some((_, key)) = oldest {
        txn.delete(key);
    }
    let key = Key::History { module: &activation.name, index: activation.index };
    txn.put(key.encode(), activation.encode_to_vec());
    Ok(())
}

/// Notes which desired state of `name` was decided, if the change was made for one.
pub(super) fn decide(
    txn: &mut Txn,
    name: &str,
    spec_hash: &bytes::Bytes,
    index: u64,
    refused: bool,
) {
    if !spec_hash.is_empty() && is_name(name) {
        let decided = pb::Decided { spec_hash: spec_hash.clone(), index, refused };
        txn.put(Key::Decided(name).encode(), decided.encode_to_vec());
    }
}

/// Notes that the files no longer have `name`.
pub(super) fn decide_absent(txn: &mut Txn, name: &str, index: u64) {
    let decided = pb::Decided { spec_hash: bytes::Bytes::new(), index, refused: false };
    txn.put(Key::Decided(name).encode(), decided.encode_to_vec());
}

/// Forgets that the last desired state of `name` was refused, so that it is tried again.
pub(super) fn reconsider(txn: &mut Txn, name: &str) -> Result<(), HostFault> {
    if !is_name(name) {
        return Ok(());
    }
    let key = Key::Decided(name).encode();
    let Some(bytes) = txn.get(&key)? else { return Ok(()) };
    if rows::decode::<pb::Decided>(&bytes)?.refused {
        txn.delete(key);
    }
    Ok(())
}

/// Whether a row can be kept under this name.
pub(super) fn is_name(name: &str) -> bool {
    (1..=MODULE_NAME_BYTES_MAX).contains(&name.len())
}

/// The history of `module`, or of one module after the other; each in order of time.
pub(super) fn activations(
    view: &ReadView,
    module: Option<&str>,
) -> Result<Vec<pb::Activation>, HostFault> {
    if module.is_some_and(|name| !is_name(name)) {
        return Ok(Vec::new());
    }
    rows::load_all(view, keys::history(module))
}

/// The last desired state that was decided, by name.
pub(super) fn decisions(view: &ReadView) -> Result<BTreeMap<String, pb::Decided>, HostFault> {
    let (start, end) = keys::decided();
    let mut named = Vec::new();
    view.each(&start, Some(&end), |key, value| {
        named.push(match Key::decode(key) {
            Some(Key::Decided(name)) => rows::decode(value).map(|row| (name.to_owned(), row)),
            _ => Err(corrupt("a decision without a name")),
        });
        ControlFlow::Continue(())
    })?;
    named.into_iter().collect()
}
