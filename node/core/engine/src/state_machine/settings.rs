//! The replicated limits and the policy, as rows of the state.
//!
//! They can change the result of a command, so they come from the log and never from a node's file.
//! Without limits in the log, the defaults of apply version 1 hold; those must therefore never
//! change under that version.
//!
//! Limits are clamped to a range in which every node can work: without fuel no command would
//! succeed, and a memory limit above that of the instance pool would be a host fault on every
//! replica. The clamp is part of the host's semantics (`APPLY_VERSION`).

use balsa_protocol::command as pb;
use balsa_protocol::limits::{MEMORY_BYTES_MAX, Replicated};
use prost::Message;

use super::rows;
use crate::policy::Policy;
use crate::storage::ReadView;
use crate::storage::keys::Key;
use crate::wasm::HostFault;

/// The limits in force in `view`.
pub(super) fn load(view: &ReadView) -> Result<Replicated, HostFault> {
    let row = rows::load::<pb::Limits>(view, Key::Limits)?;
    Ok(row.map_or_else(Replicated::default, Replicated::from))
}

/// The policy in force in `view`.
pub(super) fn load_policy(view: &ReadView) -> Result<Policy, HostFault> {
    Ok(rows::load::<pb::Policy>(view, Key::Policy)?.unwrap_or_default().into())
}

/// The value for [`Key::Limits`].
pub(super) fn encode(limits: Replicated) -> Vec<u8> {
    pb::Limits::from(limits).encode_to_vec()
}

/// `limits` within what every node can do.
pub fn clamp(limits: Replicated) -> Replicated {
    const MIB: u64 = 1024 * 1024;
    const DAY_MS: u64 = 24 * 60 * 60 * 1000;
    Replicated {
        command_fuel: clamp_command_fuel(limits.command_fuel),
        query_fuel: clamp_query_fuel(limits.query_fuel),
        memory_bytes: limits.memory_bytes.clamp(MIB, MEMORY_BYTES_MAX),
        idempotency_window_ms: limits.idempotency_window_ms.clamp(1_000, DAY_MS),
        idempotency_keys: limits.idempotency_keys.min(100_000_000),
        idempotency_bytes: limits.idempotency_bytes.min(64 * 1024 * MIB),
        idempotency_keep_ms: limits.idempotency_keep_ms.min(365 * DAY_MS),
        opaque_keys_bytes: limits.opaque_keys_bytes.min(1024 * 1024 * MIB),
        migrate_fuel: limits.migrate_fuel.clamp(1_000_000, 60_000_000_000),
        migrate_writes: limits.migrate_writes.clamp(1, 10_000_000),
        migrate_bytes: limits.migrate_bytes.clamp(MIB, 1024 * MIB),
        command_write_bytes: limits.command_write_bytes.clamp(MIB, 1024 * MIB),
    }
}

/// At about one fuel a nanosecond, the upper bound is a second, in which nothing else is applied.
pub(super) fn clamp_command_fuel(fuel: u64) -> u64 {
    fuel.clamp(10_000, 1_000_000_000)
}

/// The upper bound is a minute, of one query thread.
pub(super) fn clamp_query_fuel(fuel: u64) -> u64 {
    fuel.clamp(10_000, 60_000_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_within_the_range() {
        assert_eq!(clamp(Replicated::default()), Replicated::default());
    }
}
