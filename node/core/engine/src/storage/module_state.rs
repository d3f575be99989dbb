//! A transaction as the [`State`] of one module.

use std::mem::take;
use std::ops::ControlFlow;

use super::{Reads, Trail, Txn, keys};
use crate::wasm::{HostFault, ScanRange, State};

/// A transaction as one module sees it: only its own keys, under the names that it gave them.
/// Owned, so that a wasm instance can hold it without a lifetime.
#[derive(Debug)]
pub struct ModuleState {
    pub(crate) txn: Txn,
    prefix: Vec<u8>,
    /// What the module reads, if that is recorded.
    pub(crate) reads: Option<Reads>,
    /// What the module's migrations touch, if that is recorded.
    pub(crate) trail: Option<Box<Trail>>,
}

impl ModuleState {
    pub(super) fn new(txn: Txn, name: &str) -> Self {
        Self { txn, prefix: keys::state_prefix(name), reads: None, trail: None }
    }

    /// A state that [`Txn::lend`] made.
    pub(crate) fn of(state: &mut dyn State) -> &mut Self {
        let state: &mut dyn std::any::Any = state;
        state.downcast_mut().expect("a call hands back the state it was given")
    }

    fn full(&self, key: &[u8]) -> Vec<u8> {
        [&self.prefix, key].concat()
    }

    /// Calls `work` with the full key, which needs no allocation.
    fn with_full<T>(&mut self, key: &[u8], work: impl FnOnce(&mut Txn, &[u8]) -> T) -> T {
        let mut full = take(&mut self.txn.known.full_key);
        full.clear();
        full.reserve(self.prefix.len() + key.len());
        full.extend_from_slice(&self.prefix);
        full.extend_from_slice(key);
        let result = work(&mut self.txn, &full);
        self.txn.known.full_key = full;
        result
    }
}

impl State for ModuleState {
    fn note_caller(&mut self) {
        if let Some(reads) = &mut self.reads {
            reads.has_caller = true;
        }
    }

    fn note_clock(&mut self) {
        if let Some(reads) = &mut self.reads {
            reads.has_clock = true;
        }
    }

    fn read(&mut self, key: &[u8], read: &mut dyn FnMut(&[u8])) -> Result<bool, HostFault> {
        if let Some(trail) = &mut self.trail {
            trail.note_get(key);
        }
        if let Some(reads) = &mut self.reads {
            reads.add([&self.prefix, key].concat(), Some([&self.prefix, key, &[0]].concat()));
        }
        Ok(self.with_full(key, |txn, key| txn.read(key, read))?)
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), HostFault> {
        if let Some(trail) = &mut self.trail {
            trail.note_write(key, Some(value));
        }
        self.with_full(key, |txn, key| txn.command.insert(key, Some(value)));
        Ok(())
    }

    fn delete(&mut self, key: &[u8]) -> Result<Option<usize>, HostFault> {
        if let Some(trail) = &mut self.trail {
            trail.note_write(key, None);
        }
        self.with_full(key, |txn, key| {
            let deleted = txn.value_len(key)?;
            txn.command.insert(key, None);
            Ok(deleted)
        })
    }

    fn scan(
        &mut self,
        range: &ScanRange,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), HostFault> {
        if let Some(trail) = &mut self.trail {
            trail.note_scan(range);
        }
        let mut start = self.full(&range.start);
        let end = match &range.end {
            Some(end) => Some(self.full(end)),
            None => keys::after_prefix(&self.prefix),
        };
        if let Some(reads) = &mut self.reads {
            reads.add(start.clone(), end.clone());
        }

        let txn = &mut self.txn;
        let is_unchanged =
            |from: &[u8], to: &[u8]| txn.command.range(from, Some(to)).next().is_none();
        if !range.reverse
            && let Some(end) = txn.known.queue_heads.end(&start)
            && is_unchanged(&start, end)
        {
            start = end.to_vec();
        }

        let mut first = None;
        let skipped = txn.view.skipped();
        txn.scan(&start, end.as_deref(), range.reverse, &mut |key, value| {
            debug_assert!(key.starts_with(&self.prefix), "a module sees a row of another");
            first.get_or_insert_with(|| key.to_vec());
            visit(&key[self.prefix.len()..], value)
        })?;

        if !range.reverse
            && txn.view.skipped() > skipped
            && let Some(first) = first.or(end).filter(|first| start < *first)
            && is_unchanged(&start, &first)
        {
            txn.known.queue_heads.add(start, first);
        }
        Ok(())
    }
}
