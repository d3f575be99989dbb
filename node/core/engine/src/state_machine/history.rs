//! The history of modules, for operators. It is bounded, for each module and in all.

use std::ops::ControlFlow;

use balsa_protocol::command as pb;
use balsa_protocol::limits::{HISTORY_ROWS_ALL_MAX, HISTORY_ROWS_MAX};
use prost::Message;

use super::rows;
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
