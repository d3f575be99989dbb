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
use crate::storage::{self, Incoming, Overlay, ReadView, Txn, keys};
use crate::wasm::{HostFault, Module};

/// Makes a temporary file, which is removed when it is dropped.
pub type ScratchFiles = Arc<dyn Fn() -> Result<Incoming, storage::Error> + Send + Sync>;

/// Memory for rows that are not in the file. One entry can exceed it by what it writes.
const UNWRITTEN_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// What a row takes in memory besides its key and value.
const ROW_BYTES: u64 = 64;
/// A changed row can make the file copy a page of this size.
const PAGE_BYTES: u64 = 4 * 1024;
/// The fuel of all calls before the move: about ten seconds.
const FUEL_IN_MEMORY: u64 = 20_000_000_000;

/// A write to the file of a fork, before it happens.
#[derive(Debug, Clone, Copy)]
pub struct FileWrite {
    /// How many rows were written to the file before.
    pub rows: u64,
    /// By how much the file may grow.
    pub bytes: u64,
}

/// Where the rows of a fork are, and what it has used.
#[derive(Default)]
pub(super) struct Backing {
    /// `None`: all changes stay in memory.
    files: Option<ScratchFiles>,
    file: Option<ScratchFile>,
    unwritten_bytes: u64,
    fuel: u64,
}

/// The file of a fork, and what was written to it.
struct ScratchFile {
    incoming: Incoming,
    rows: u64,
    /// An upper estimate.
    bytes: u64,
    /// The part of `bytes` that may still be in the file's cache, and so takes no disk space yet.
    cached_bytes: u64,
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

impl ScratchFile {
    /// Writes `rows`, unless `permit` objects. They change at most `changed_pages` of the file.
    fn write<E: From<HostFault>>(
        &mut self,
        rows: &Overlay,
        changed_pages: u64,
        permit: &mut impl FnMut(FileWrite) -> Result<(), E>,
    ) -> Result<(), E> {
        let sizes = rows.range(&[], None).map(|(key, value)| row_bytes(key, value));
        // Pages may be half empty.
        let added_bytes = 2 * sizes.sum::<u64>();
        let copied_bytes = self.bytes.min(changed_pages * PAGE_BYTES);
        let bytes = added_bytes + copied_bytes + self.cached_bytes;
        permit(FileWrite { rows: self.rows, bytes })?;

        self.incoming.insert(rows).map_err(HostFault::from)?;
        self.rows += rows.len() as u64;
        self.bytes += added_bytes;
        self.cached_bytes = UNWRITTEN_BYTES_MAX.min(self.cached_bytes + added_bytes);
        Ok(())
    }

    /// Returns all of its rows.
    fn finish(&mut self) -> Result<ReadView, HostFault> {
        self.cached_bytes = 0;
        Ok(self.incoming.finish()?)
    }
}

impl Fork {
    /// Whether it has moved to a file.
    pub fn is_on_disk(&self) -> bool {
        self.backing.file.is_some()
    }

    /// Keeps the memory within its bound. Call it between entries. `permit` is asked before each
    /// write to the file. After its error, the fork still has all of its rows.
    pub fn make_room<E: From<HostFault>>(
        &mut self,
        mut permit: impl FnMut(FileWrite) -> Result<(), E>,
    ) -> Result<(), E> {
        let changed_bytes = self.machine.txn.view().recent_bytes() as u64;
        let is_full = changed_bytes.max(self.backing.unwritten_bytes) >= UNWRITTEN_BYTES_MAX;
        if self.is_on_disk() {
            return if is_full { self.write_changes(&mut permit) } else { Ok(()) };
        }

        let is_due = is_full || self.backing.fuel >= FUEL_IN_MEMORY;
        let Some(new_file) = self.backing.files.clone().filter(|_| is_due) else { return Ok(()) };
        permit(FileWrite { rows: 0, bytes: PAGE_BYTES })?;
        let incoming = new_file().map_err(HostFault::from)?;
        let mut file = ScratchFile { incoming, rows: 0, bytes: 0, cached_bytes: 0 };
        self.copy_to(&mut file, &mut permit)?;

        let state = file.finish()?;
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
        file: &mut ScratchFile,
        permit: &mut impl FnMut(FileWrite) -> Result<(), E>,
    ) -> Result<(), E> {
        let is_needed = |name: &&str| *name == self.candidate.name() || self.needs_other_modules();
        let modules = self.machine.view.registry.iter().map(|(name, _)| name).filter(is_needed);
        let of_modules = modules.map(|name| {
            let prefix = keys::state_prefix(name);
            let end = keys::after_prefix(&prefix);
            (prefix, end)
        });
        let bookkeeping = keys::bookkeeping().into_iter().map(|(start, end)| (start, Some(end)));

        let state = self.machine.txn.view().for_full_scan().map_err(HostFault::from)?;
        for (start, end) in bookkeeping.chain(of_modules) {
            let mut next = Some(start);
            while let Some(start) = next {
                let (rows, rest) = read_part(&state, &start, end.as_deref())?;
                // The rows are neighbours, and the file has none between them.
                file.write(&rows, 1, permit)?;
                next = rest;
            }
        }
        Ok(())
    }

    fn write_changes<E: From<HostFault>>(
        &mut self,
        permit: &mut impl FnMut(FileWrite) -> Result<(), E>,
    ) -> Result<(), E> {
        let file = self.backing.file.as_mut().expect("the fork is on disk");
        let changes = self.machine.txn.view().recent_changes();
        file.write(&changes, changes.len() as u64, permit)?;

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

/// The first rows of a range, and where the next ones begin.
fn read_part(
    state: &ReadView,
    start: &[u8],
    end: Option<&[u8]>,
) -> Result<(Overlay, Option<Vec<u8>>), HostFault> {
    let mut rows = Overlay::default();
    let mut bytes = 0;
    let mut next = None;
    state.each(start, end, |key, value| {
        if bytes >= UNWRITTEN_BYTES_MAX / 8 {
            next = Some(key.to_vec());
            return ControlFlow::Break(());
        }
        rows.insert(key, Some(value));
        bytes += row_bytes(key, Some(value));
        ControlFlow::Continue(())
    })?;
    Ok((rows, next))
}

fn row_bytes(key: &[u8], value: Option<&[u8]>) -> u64 {
    ROW_BYTES + (key.len() + value.map_or(0, <[u8]>::len)) as u64
}
