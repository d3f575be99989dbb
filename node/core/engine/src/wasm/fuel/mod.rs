//! Fuel, which a rewritten module counts by itself.
//!
//! The fuel that a call used, and whether it ran out, enter the digest. wasmtime's own rules change
//! between its versions, so it counts nothing. These rules give the results of wasmtime 48, with
//! which the first logs were written. docs/internals/formats.md states them; none may ever change.

mod code;
mod constants;
mod instance;
mod rewrite;
mod variables;

use wasmtime::{AsContextMut, Global, Instance, Val};

pub(super) use instance::InstanceCost;
pub(super) use rewrite::{Checks, instrument, instrument_for_lines, instrument_with};

/// The export of the global with the fuel that is left. Like the next, it has the reserved prefix.
const EXPORT: &str = "balsa:stack:fuel";
/// The export of the start function. The host calls it, once the instance has fuel.
pub(super) const START: &str = "balsa:stack:start";
/// What the global holds after a check has failed. It can't get there by counting.
const SPENT: i64 = i64::MIN;
/// A constant length that costs at most this is paid for without a check.
const UNCHECKED_MAX: u64 = 128;

/// The fuel of an instance.
#[derive(Clone, Copy)]
pub(super) struct Counter(Global);

impl Counter {
    /// The most that it holds: centuries of work.
    pub(super) const MAX: u64 = i64::MAX as u64;

    pub(super) fn of(store: impl AsContextMut, instance: Instance) -> Self {
        Self(instance.get_global(store, EXPORT).expect("added by `instrument`"))
    }

    /// Between two checks a module can use more than it has. Then nothing is left.
    pub(super) fn left(self, store: impl AsContextMut) -> u64 {
        self.0.get(store).unwrap_i64().try_into().unwrap_or(0)
    }

    pub(super) fn set(self, store: impl AsContextMut, left: u64) {
        let left = Val::I64(left.min(Self::MAX) as i64);
        self.0.set(store, left).expect("it is a mutable i64");
    }

    /// Whether the module has stopped itself.
    pub(super) fn is_spent(self, store: impl AsContextMut) -> bool {
        self.0.get(store).unwrap_i64() == SPENT
    }
}
