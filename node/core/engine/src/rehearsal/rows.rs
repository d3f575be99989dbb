//! The rows of one module, as a rehearsal changes them.
//!
//! At first, the changes lie in memory over a view of the state. A longer rehearsal moves all rows to
//! a file of its own, since that view keeps the state's file from reusing pages.

use std::ops::ControlFlow;
use std::sync::Arc;

use crate::storage::{self, Incoming, Overlay, ReadView, Row, Txn, keys};
use crate::wasm::{HostFault, Written};

/// Makes a temporary file, which is removed when it is dropped.
pub type ScratchFiles = Arc<dyn Fn() -> Result<Incoming, storage::Error> + Send + Sync>;

/// Memory for rows that are not in the file. One call can exceed it by what it writes.
const UNWRITTEN_BYTES_MAX: u64 = if cfg!(test) { 4096 } else { 8 * 1024 * 1024 };
/// What a row takes in memory besides its key and value.
const ROW_BYTES: u64 = 64;
/// The fuel of all calls before the move: about a second.
const FUEL_IN_MEMORY: u64 = 2_000_000_000;

pub(super) struct Rows {
    pub(super) txn: Txn,
    file: Option<Incoming>,
    unwritten_bytes: u64,
    fuel: u64,
}

impl Rows {
    pub(super) fn over(state: ReadView) -> Self {
        Self { txn: Txn::new(state), file: None, unwritten_bytes: 0, fuel: 0 }
    }

    pub(super) fn is_on_disk(&self) -> bool {
        self.file.is_some()
    }

    /// Whether it is time to [move](Self::move_to).
    pub(super) fn needs_file(&self) -> bool {
        !self.is_on_disk() && (self.is_full() || self.fuel >= FUEL_IN_MEMORY)
    }

    fn is_full(&self) -> bool {
        self.unwritten_bytes >= UNWRITTEN_BYTES_MAX
    }

    /// Counts a call, and writes the changes to the file if they fill their memory.
    pub(super) fn note(&mut self, written: &Written, fuel: u64) -> Result<(), HostFault> {
        self.unwritten_bytes += written.bytes + ROW_BYTES * written.count;
        self.fuel = self.fuel.saturating_add(fuel);

        if self.is_full()
            && let Some(file) = &mut self.file
        {
            file.insert(&self.txn.take_writes())?;
            (self.txn, self.unwritten_bytes) = (Txn::new(file.finish()?), 0);
        }
        Ok(())
    }

    /// Copies the module's rows to `file`. `report` gets their number so far, and can end that.
    pub(super) fn move_to<E: From<HostFault>>(
        &mut self,
        mut file: Incoming,
        module: &str,
        mut report: impl FnMut(u64) -> Result<(), E>,
    ) -> Result<(), E> {
        let prefix = keys::state_prefix(module);
        let (end, mut next, mut rows) = (keys::after_prefix(&prefix), Some(prefix), 0);
        let state = self.txn.view().for_full_scan().map_err(HostFault::from)?;
        while let Some(start) = next {
            report(rows)?;
            next = copy_page(&state, &start, end.as_deref(), &mut file, &mut rows)?;
        }

        // The changes so far go on top.
        (self.file, self.unwritten_bytes) = (Some(file), UNWRITTEN_BYTES_MAX);
        Ok(self.note(&Written::default(), 0)?)
    }
}

/// Returns where the next page begins.
fn copy_page(
    state: &ReadView,
    start: &[u8],
    end: Option<&[u8]>,
    file: &mut Incoming,
    rows: &mut u64,
) -> Result<Option<Vec<u8>>, HostFault> {
    let (mut page, mut bytes, mut next) = (Overlay::default(), 0, None);
    state.each(start, end, |key, value| {
        if bytes >= UNWRITTEN_BYTES_MAX / 8 {
            next = Some(key.to_vec());
            return ControlFlow::Break(());
        }
        page.insert(Row::new(&[key], Some(value)));
        bytes += ROW_BYTES + (key.len() + value.len()) as u64;
        *rows += 1;
        ControlFlow::Continue(())
    })?;

    file.insert(&page)?;
    Ok(next)
}
