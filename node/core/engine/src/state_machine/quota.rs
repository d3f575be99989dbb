//! How much the state of a module holds, where it has a quota.
//!
//! The count is a row of the state, so that snapshots and backups have it. It begins with the
//! quota: the rows that are there already are counted in order of their keys, some with each
//! command, and what is counted so far is what the quota is compared with. A module without a quota
//! costs nothing.

use std::ops::ControlFlow;

use balsa_protocol::command::Usage;
use balsa_protocol::limits::{DROP_BYTES_MAX, DROP_ROWS_MAX};
use prost::Message;

use super::versions::Feature;
use super::{StateMachine, View, rows};
use crate::storage::Txn;
use crate::storage::keys::{self, Key};
use crate::wasm::{HostFault, Situation};

impl View {
    /// What the next command or alarm of a module is told.
    pub(super) fn situation(
        &self,
        txn: &Txn,
        name: &str,
        max_bytes: Option<u64>,
        may_grow: bool,
    ) -> Result<Situation, HostFault> {
        if !self.progress.has(Feature::Situation) {
            return Ok(Situation::default());
        }
        let room = match max_bytes {
            _ if !may_grow => Some(0),
            Some(max_bytes) => {
                let row = txn.get(&Key::Usage(name).encode())?.unwrap_or_default();
                Some(max_bytes.saturating_sub(rows::decode::<Usage>(&row)?.bytes))
            }
            None => None,
        };
        Ok(Situation { room, gaps: self.gaps.clone(), ..Situation::default() })
    }
}

impl StateMachine {
    /// Adds to the count by how much the running command let the module's state grow. Returns a
    /// message if that exceeds the quota; the command must be rolled back then.
    pub(super) fn charge_quota(
        &mut self,
        name: &str,
        max_bytes: Option<u64>,
    ) -> Result<Option<String>, HostFault> {
        let Some(max_bytes) = max_bytes else { return Ok(None) };
        let txn = &mut self.txn;
        let (key, prefix) = (Key::Usage(name).encode(), keys::state_prefix(name));
        let before = txn.get(&key)?.map(|row| rows::decode::<Usage>(&row)).transpose()?;
        let mut usage = before.clone().unwrap_or(Usage { bytes: 0, next: Some(Vec::new().into()) });
        let counted = match &usage.next {
            Some(next) => Some([&prefix, &next[..]].concat()),
            None => keys::after_prefix(&prefix),
        };
        let growth = txn.growth(&prefix, counted.as_deref(), prefix.len())?;
        usage.bytes = usage.bytes.saturating_add_signed(growth);
        if growth > 0 && usage.bytes > max_bytes {
            return Ok(Some(format!(
                "the state of module {name} would grow to {} bytes, above its quota of \
                 {max_bytes}; delete something, or raise max_bytes of the module in balsa.toml",
                usage.bytes
            )));
        }
        if let Some(next) = usage.next.take() {
            count_on(txn, &prefix, &next, &mut usage)?;
        }
        if before.as_ref() != Some(&usage) {
            txn.put(key, usage.encode_to_vec());
        }
        Ok(None)
    }

    /// Removes the count of a module that has no quota any more, or no state.
    pub(super) fn forget_usage(&mut self, name: &str) -> Result<(), HostFault> {
        let (txn, key) = (&mut self.txn, Key::Usage(name).encode());
        // Only where there is one: each write changes the digest.
        if txn.value_len(&key)?.is_some() {
            txn.delete(key);
        }
        Ok(())
    }
}

/// Counts the rows from `next` on, as many as one entry may.
fn count_on(txn: &Txn, prefix: &[u8], next: &[u8], usage: &mut Usage) -> Result<(), HostFault> {
    let (mut rows, mut bytes) = (0, 0);
    let start = [prefix, next].concat();
    txn.scan(&start, keys::after_prefix(prefix).as_deref(), false, &mut |key, value| {
        let key = &key[prefix.len()..];
        if rows == DROP_ROWS_MAX || bytes >= DROP_BYTES_MAX {
            usage.next = Some(key.to_vec().into());
            return ControlFlow::Break(());
        }
        rows += 1;
        bytes += key.len() + value.len();
        ControlFlow::Continue(())
    })?;
    usage.bytes += bytes as u64;
    Ok(())
}

impl View {
    /// How much the state of a module holds, if it has a quota.
    pub fn usage(&self, name: &str) -> Result<Option<Usage>, HostFault> {
        rows::load(&self.state, Key::Usage(name))
    }
}
