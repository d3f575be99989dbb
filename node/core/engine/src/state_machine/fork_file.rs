//! Moves the rows of a [`Fork`] to a file of its own.
//!
//! At first, the changes of a fork lie in memory over a view of the real state. That view keeps the
//! state's file from reusing pages, so a fork that runs for long, or writes much, lets go of it.
//!
//! The file gets the candidate's rows, and the small rows about all modules. It gets the rows of
//! other modules only if modules call each other. It lacks code, idempotency keys, sequences and
//! effects, which can be large and which no migration reads.

use std::ops::ControlFlow;
use std::sync::Arc;

use super::fork::Fork;
use super::sessions::Sessions;
use crate::guest_log::Tally;
use crate::storage::{self, Incoming, Overlay, ReadView, Row, Txn, keys};
use crate::wasm::{HostFault, Module};

/// Makes a temporary file, which is removed when it is dropped.
pub type ScratchFiles = Arc<dyn Fn() -> Result<Incoming, storage::Error> + Send + Sync>;

/// Memory for rows that are not in the file. One entry can exceed it by what it writes.
const UNWRITTEN_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// What a row takes in memory besides its key and value.
const ROW_BYTES: u64 = 64;
/// The fuel of all calls before the move: about ten seconds.
const FUEL_IN_MEMORY: u64 = 20_000_000_000;

/// Where the rows of a fork are, and what it has used.
#[derive(Default)]
pub(super) struct Backing {
    /// `None`: all changes stay in memory.
    files: Option<ScratchFiles>,
    file: Option<Incoming>,
    unwritten_bytes: u64,
    fuel: u64,
}

impl Backing {
    pub(super) fn new(files: Option<ScratchFiles>) -> Self {
        Self { files, ..Self::default() }
    }

    /// Counts the calls of an entry.
    pub(super) fn note(&mut self, tally: &Tally) {
        self.unwritten_bytes += tally.written_bytes;
        self.fuel = self.fuel.saturating_add(tally.fuel);
    }
}

impl Fork {
    /// Whether it has moved to a file.
    pub fn is_on_disk(&self) -> bool {
        self.backing.file.is_some()
    }

    /// Keeps the memory within its bound. Call it between entries. While the rows are first copied
    /// to a file, `report` gets their number so far, and can end that.
    pub fn make_room<E: From<HostFault>>(
        &mut self,
        mut report: impl FnMut(u64) -> Result<(), E>,
    ) -> Result<(), E> {
        let changed_bytes = self.machine.txn.view().recent_bytes() as u64;
        let is_full = changed_bytes.max(self.backing.unwritten_bytes) >= UNWRITTEN_BYTES_MAX;
        if self.is_on_disk() {
            return if is_full { Ok(self.write_changes()?) } else { Ok(()) };
        }

        let is_due = is_full || self.backing.fuel >= FUEL_IN_MEMORY;
        let Some(new_file) = self.backing.files.clone().filter(|_| is_due) else { return Ok(()) };
        report(0)?;
        let mut file = new_file().map_err(HostFault::from)?;
        self.copy_to(&mut file, report)?;

        let state = file.finish().map_err(HostFault::from)?;
        self.backing.file = Some(file);
        self.machine.sessions = Sessions::default();
        if !self.needs_other_modules() {
            Arc::make_mut(&mut self.machine.view.registry).stop_all_but(self.candidate.name());
        }
        self.continue_on(state);
        Ok(())
    }

    fn needs_other_modules(&self) -> bool {
        self.machine.view.registry.modules().any(Module::invokes)
    }

    fn copy_to<E: From<HostFault>>(
        &self,
        file: &mut Incoming,
        mut report: impl FnMut(u64) -> Result<(), E>,
    ) -> Result<(), E> {
        let state = self.machine.txn.view().for_full_scan().map_err(HostFault::from)?;
        for (start, end) in keys::bookkeeping() {
            let mut next = Some(start);
            while let Some(start) = next {
                next = copy_page(&state, &start, Some(&end), file, &mut 0)?;
            }
        }

        let is_needed = |name: &&str| *name == self.candidate.name() || self.needs_other_modules();
        let mut rows = 0;
        for name in self.machine.view.registry.iter().map(|(name, _)| name).filter(is_needed) {
            let prefix = keys::state_prefix(name);
            let end = keys::after_prefix(&prefix);
            let mut next = Some(prefix);
            while let Some(start) = next {
                report(rows)?;
                next = copy_page(&state, &start, end.as_deref(), file, &mut rows)?;
            }
        }
        Ok(())
    }

    fn write_changes(&mut self) -> Result<(), HostFault> {
        let Some(file) = &mut self.backing.file else { return Ok(()) };
        file.insert(&self.machine.txn.view().recent_changes())?;
        let state = file.finish()?;
        self.continue_on(state);
        Ok(())
    }

    fn continue_on(&mut self, state: ReadView) {
        self.machine.txn = Txn::new(state);
        self.machine.publish();
        self.backing.unwritten_bytes = 0;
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
