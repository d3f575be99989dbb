//! Rows of the state as protobuf messages.

use std::fmt::Display;
use std::ops::ControlFlow;

use balsa_protocol::ids::ModuleHash;
use prost::Message;

use crate::storage::ReadView;
use crate::storage::keys::Key;
use crate::wasm::HostFault;

/// A row that no balsa wrote.
pub(super) fn corrupt(what: impl Display) -> HostFault {
    HostFault(format!(
        "the state is damaged: {what}; keep this volume until the other members have a leader, \
         then empty it and start the node, which joins anew \
         (docs/operating/recovery.md, A lost node)"
    ))
}

pub(super) fn decode<T: Message + Default>(row: &[u8]) -> Result<T, HostFault> {
    T::decode(row).map_err(|error| corrupt(format!("{}: {error}", std::any::type_name::<T>())))
}

/// The row under `key`, if there is one.
pub(super) fn load<T: Message + Default>(
    view: &ReadView,
    key: Key<'_>,
) -> Result<Option<T>, HostFault> {
    view.get(&key.encode())?.map(|row| decode(&row)).transpose()
}

/// All rows from `start` up to `end`.
pub(super) fn load_all<T: Message + Default>(
    view: &ReadView,
    (start, end): (Vec<u8>, Vec<u8>),
) -> Result<Vec<T>, HostFault> {
    let mut rows = Vec::new();
    view.each(&start, Some(&end), |_, value| {
        rows.push(decode(value));
        ControlFlow::Continue(())
    })?;
    rows.into_iter().collect()
}

/// The hash in a row.
pub(super) fn hash_of(bytes: &[u8]) -> Result<ModuleHash, HostFault> {
    ModuleHash::try_from(bytes).map_err(|_| corrupt("a module's hash has not 32 bytes"))
}
