//! Compares the rows that a version derives from a map with those that an index has, or with those
//! that another version derives.
//!
//! A map and its index have different orders, so looking up each row would read the file at random.
//! Instead, each side is read once, in its own order, and adds up the hashes of its rows.

use std::ops::ControlFlow;

use balsa_engine::state_machine::{Fork, MapEntry};
use balsa_engine::storage::{ReadView, keys};
use balsa_engine::wasm::{HostFault, Module};
use balsa_sdk::abi::Collection;

use super::stored_prefix;

/// Entries that are read together. That is about a millisecond of a module in Rust.
pub(super) const PAGE_ROWS: usize = 512;
/// Half of what one step of the SDK reads.
pub(super) const PAGE_BYTES: usize = 128 * 1024;
/// The size of a [`RowSet`]'s filter: 4 MiB.
const FILTER_BITS: usize = 1 << 25;

/// How the rows of the candidate compare with those of the other side.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Likeness {
    Same,
    /// `lacks_row`: the other side is known to lack a row of the candidate.
    Different {
        lacks_row: bool,
    },
    /// A function has failed for an entry, or the time or the room was over.
    Unknown,
}

/// Reads a collection from its first row to its last.
pub(super) struct Pages {
    /// Of all stored keys of the module.
    state_len: usize,
    next: Option<Vec<u8>>,
    end: Option<Vec<u8>>,
    pub(super) rows_read: u64,
}

impl Pages {
    pub(super) fn of(module: &str, collection: &str) -> Self {
        let prefix = stored_prefix(module, collection);
        let end = keys::after_prefix(&prefix);
        Self { state_len: keys::state_prefix(module).len(), next: Some(prefix), end, rows_read: 0 }
    }

    pub(super) fn has_more(&self) -> bool {
        self.next.is_some()
    }

    pub(super) fn read(&mut self, state: &ReadView) -> Result<Vec<MapEntry>, HostFault> {
        let start = self.next.take().expect("rows are left");
        let mut page = Vec::with_capacity(PAGE_ROWS);
        let mut bytes = 0;
        state.each(&start, self.end.as_deref(), |key, value| {
            bytes += key.len() + value.len();
            if page.len() == PAGE_ROWS || bytes > PAGE_BYTES && !page.is_empty() {
                self.next = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            page.push((key[self.state_len..].to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        })?;

        self.rows_read += page.len() as u64;
        Ok(page)
    }
}

/// Hashes rows. Its key is a digest of the state, so no client can choose rows whose sums collide.
#[derive(Debug, Clone, Copy)]
pub(super) struct RowHasher([u8; 32]);

impl RowHasher {
    pub(super) fn of(fork: &Fork) -> Self {
        Self(fork.view().progress().digest().0)
    }

    /// The hashes of the distinct rows, in ascending order.
    pub(super) fn hash(&self, rows: Vec<MapEntry>) -> Vec<u128> {
        let mut bytes = Vec::new();
        let hash = |(key, value): MapEntry| {
            bytes.clear();
            bytes.extend_from_slice(&(key.len() as u32).to_le_bytes());
            bytes.extend_from_slice(&key);
            bytes.extend_from_slice(&value);
            let hash = blake3::keyed_hash(&self.0, &bytes);
            u128::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
        };

        let mut hashes: Vec<_> = rows.into_iter().map(hash).collect();
        hashes.sort_unstable();
        hashes.dedup();
        hashes
    }
}

/// The rows of an index, in constant memory.
pub(super) struct RowSet {
    sum: u128,
    /// A bit for each row. It shows most missing rows at once, and the sum only at the end.
    filter: Vec<u64>,
}

impl RowSet {
    pub(super) fn new() -> Self {
        Self { sum: 0, filter: vec![0; FILTER_BITS / 64] }
    }

    pub(super) fn add(&mut self, hash: u128) {
        let (word, bit) = Self::place(hash);
        self.filter[word] |= bit;
        self.sum = self.sum.wrapping_add(hash);
    }

    /// Returns false if the set never had this row.
    pub(super) fn remove(&mut self, hash: u128) -> bool {
        let (word, bit) = Self::place(hash);
        self.sum = self.sum.wrapping_sub(hash);
        self.filter[word] & bit != 0
    }

    /// Whether exactly the rows that were added have been removed.
    pub(super) fn is_empty(&self) -> bool {
        self.sum == 0
    }

    fn place(hash: u128) -> (usize, u64) {
        let bit = hash as usize % FILTER_BITS;
        (bit / 64, 1 << (bit % 64))
    }
}

/// The function of one version for an index or a copy.
#[derive(Debug)]
pub(super) struct Function {
    module: Module,
    collection: String,
    hasher: RowHasher,
    /// Entries of one call. It shrinks if they are too many for the module's limits.
    step: usize,
}

impl Function {
    pub(super) fn new(module: &Module, collection: &Collection, hasher: RowHasher) -> Self {
        Self {
            module: module.clone(),
            collection: collection.name.clone(),
            hasher,
            step: PAGE_ROWS,
        }
    }

    /// The hashes of the rows for these sorted entries, in ascending order. `None` if the function
    /// fails for one of the entries.
    pub(super) fn apply(
        &mut self,
        fork: &mut Fork,
        mut entries: &[MapEntry],
    ) -> Result<Option<Vec<u128>>, HostFault> {
        let mut hashes = Vec::new();
        while !entries.is_empty() {
            let (step, rest) = entries.split_at(self.step.min(entries.len()));
            match fork.derive(&self.module, &self.collection, step)? {
                Some(rows) => {
                    hashes.extend(self.hasher.hash(rows));
                    entries = rest;
                }
                None if step.len() == 1 => return Ok(None),
                None => self.step = step.len().div_ceil(2),
            }
        }

        hashes.sort();
        Ok(Some(hashes))
    }
}

/// The functions of the active version and of the candidate for one index or copy.
#[derive(Debug)]
pub(super) struct Functions {
    pub(super) collection: Collection,
    active: Function,
    candidate: Function,
}

impl Functions {
    pub(super) fn new(of: &Collection, active: &Module, candidate: &Module, fork: &Fork) -> Self {
        let function = |module| Function::new(module, of, RowHasher::of(fork));
        Self { collection: of.clone(), active: function(active), candidate: function(candidate) }
    }

    /// Whether both give each of these sorted entries the same rows.
    pub(super) fn compare(
        &mut self,
        fork: &mut Fork,
        entries: &[MapEntry],
    ) -> Result<Likeness, HostFault> {
        // A row of an index has the key of its entry. A row of a copy could be that of any entry.
        let together = if self.collection.copy_of.is_empty() { PAGE_ROWS } else { 1 };
        for entries in entries.chunks(together) {
            let Some(old) = self.active.apply(fork, entries)? else { return Ok(Likeness::Unknown) };
            let Some(new) = self.candidate.apply(fork, entries)? else {
                return Ok(Likeness::Unknown);
            };
            if old != new {
                let lacks_row = new.iter().any(|row| old.binary_search(row).is_err());
                return Ok(Likeness::Different { lacks_row });
            }
        }
        Ok(Likeness::Same)
    }
}
