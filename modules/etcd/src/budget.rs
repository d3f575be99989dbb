//! Estimates the fuel of a transaction, so that it is refused before its node has to stop it. The
//! costs are measured with the metric `balsa_run_fuel`.

use std::cell::Cell;

use balsa_sdk::{Bytes, Status, View};

use crate::v1::Record;
use crate::{COMMAND_FUEL, error};

/// Fuel for a key, and for each of its bytes.
#[derive(Clone, Copy)]
pub(crate) struct Cost(u64, u64);

pub(crate) const COUNT: Cost = Cost(205, 0);
pub(crate) const SCAN: Cost = Cost(3700, 6);
/// A scan that also looks at deletions.
pub(crate) const SCAN_LIVES: Cost = Cost(5400, 8);
/// Of a single change.
pub(crate) const LOOK_UP: Cost = Cost(6000, 3);
pub(crate) const COMPARE: Cost = Cost(300, 22);
pub(crate) const DELETE: Cost = Cost(4300, 6);
pub(crate) const ANSWER: Cost = Cost(1150, 6);
/// For each doubling of the keys that are kept.
pub(crate) const SORT: Cost = Cost(600, 22);

/// The fuel that is left, if it is counted.
pub(crate) struct Budget(Option<Cell<u64>>);

impl Budget {
    pub(crate) fn unlimited() -> Self {
        Self(None)
    }

    /// The rest is for its writes, and for errors of the estimate.
    pub(crate) fn of_command() -> Self {
        Self(Some(Cell::new(COMMAND_FUEL / 100 * 87)))
    }

    pub(crate) fn is_limited(&self) -> bool {
        self.0.is_some()
    }

    #[inline]
    pub(crate) fn spend(&self, cost: Cost, times: u64, bytes: usize) -> Result<(), Status> {
        let Some(left) = &self.0 else { return Ok(()) };
        let fuel = times * (cost.0 + cost.1 * bytes as u64);
        left.set(left.get().checked_sub(fuel).ok_or(error::TOO_MUCH_WORK)?);
        Ok(())
    }

    /// Pays for reading a value of so many bytes, unless the row has it.
    #[inline]
    pub(crate) fn spend_on_value(&self, row: &Record, bytes: usize) -> Result<(), Status> {
        self.spend(LOOK_UP, row.value.is_none().into(), bytes)
    }

    pub(crate) fn value(&self, ctx: &View, key: &Bytes, row: &Record) -> Result<Bytes, Status> {
        let value = row.read_value(ctx, key)?;
        self.spend_on_value(row, value.len()).map(|()| value)
    }
}
