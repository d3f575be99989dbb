//! The rows that clients write between the copy and the activation.
//!
//! The active version gives such a row the keys of its own index functions. If the candidate gives
//! it another key, a unique index would take that key a second time before its check has reached
//! the row. So the leader brings these rows to the copy, and has the candidate index them there.
//! The candidate must also be able to convert them. The leader holds commands back during the last
//! round, until the activation is logged.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use balsa_engine::state_machine::{Fork, Reader, WrittenKeys, sdk_rows};
use balsa_engine::storage::keys;
use balsa_engine::wasm::{HostFault, Module};
use balsa_sdk::abi::{self, Collection, Phase, Work};

use super::indexes::{compared_indexes, converted_maps, derived, indexes};
use super::late_entries::LateEntries;
use super::work::{STEP_ROWS, describe_failure, failure_of};
use super::{Rehearsed, Unfinished, declared, stored_prefix};
use crate::{Candidate, Review, Stage, Urgency, Watcher};

/// Rows that are brought to the copy between two looks at its memory.
const COPIED_ROWS: usize = 256;

/// The reviewed copy, and the keys that were written in the real state since.
#[derive(Debug)]
pub struct LateRows {
    fork: Fork,
    written: WrittenKeys,
    entries: LateEntries,
    /// The indexes that are complete on the copy, and the converted maps that none of those reads.
    watched: Vec<Collection>,
    /// A late row of these maps would first need the migrations.
    migrated_maps: BTreeSet<String>,
    /// The converted maps and their indexes, whose late rows must all be tried.
    conversions: BTreeSet<String>,
    /// Otherwise a duplicate in another index is only a warning.
    is_thorough: bool,
}

/// The keys that clients write from now on. A set that overflows leaves its collections unchecked,
/// so a busy map with a plain index does not share one with the unique indexes.
#[derive(Debug)]
pub(crate) struct LateKeys {
    /// Of the converted maps, and of the compared indexes with their maps.
    compared: WrittenKeys,
    /// Of all maps with an index or a copy.
    sources: WrittenKeys,
}

impl LateKeys {
    /// `None` if no key matters to the indexes, copies and conversions of `module`.
    pub(crate) fn watch(real: &Reader, module: &Module) -> Option<Self> {
        let view = real.view();
        let prefix = |name: &str| stored_prefix(module.name(), name);
        let names = compared_indexes(&view, module).flat_map(|index| [&index.name, &index.map]);
        let names = names.chain(converted_maps(&view, module).map(|map| &map.name));
        let compared: Vec<_> = names.map(|name| prefix(name)).collect();
        let sources: Vec<_> = derived(module).map(|it| prefix(it.source())).collect();

        (!compared.is_empty() || !sources.is_empty()).then(|| Self {
            compared: real.watch_writes(compared),
            sources: real.watch_writes(sources),
        })
    }
}

impl LateRows {
    pub(crate) fn new(
        candidate: &Candidate,
        rehearsed: Rehearsed,
        keys: LateKeys,
        review: &Review,
    ) -> Option<Self> {
        let LateKeys { compared: written, sources } = keys;
        let entries = LateEntries::new(&candidate.module, &rehearsed, sources, review);
        let Rehearsed {
            mut fork, migrated_maps, incomplete_indexes, converted, conversions, ..
        } = rehearsed;
        // A copy begins anew with its indexes, unless `entries` finds it unchanged.
        let is_copy = |name: &str| {
            declared(&candidate.module).any(|map| map.name == name && !map.copy_of.is_empty())
        };
        let matters = |index: &&Collection| {
            (index.unique || review.unchanged_indexes.contains(&index.name))
                && !incomplete_indexes.contains(&index.name)
                && !is_copy(&index.map)
        };
        let indexes: Vec<_> = indexes(&candidate.module).filter(matters).collect();

        let is_thorough = candidate.urgency == Urgency::Normal;
        let is_unread = |map: &Collection| indexes.iter().all(|index| index.map != map.name);
        let maps =
            converted.into_iter().filter(|map| conversions.contains(&map.name) && is_unread(map));
        let watched: Vec<_> = indexes.iter().copied().cloned().chain(maps).collect();

        if candidate.activate.limits.is_some_and(|limits| limits.max_bytes.is_some()) {
            fork.set_quota(u64::MAX);
        }
        let late =
            Self { fork, written, entries, watched, migrated_maps, conversions, is_thorough };
        (!late.is_over()).then_some(late)
    }

    /// Checks the rows that were written since the last call, and adds the result to `review`.
    pub fn check(&mut self, review: &mut Review, watcher: &Watcher) {
        self.entries.check(&mut self.fork, review, watcher);
        if self.watched.is_empty() {
            return;
        }
        if let Err(Unfinished(why)) = self.try_check(review, watcher) {
            for collection in std::mem::take(&mut self.watched) {
                if collection.unique {
                    review.note_changed(&collection.name);
                }
                self.leave_unchecked(&collection, review, &why);
            }
        }
    }

    /// Whether no collection is left whose late rows can be checked.
    pub fn is_over(&self) -> bool {
        self.watched.is_empty() && self.entries.is_over()
    }

    fn try_check(&mut self, review: &mut Review, watcher: &Watcher) -> Result<(), Unfinished> {
        let too_many = || Unfinished("clients have written too many of them".into());
        let (written, real) = self.written.take().ok_or_else(too_many)?;
        for keys in written.chunks(COPIED_ROWS) {
            let row = |key: &Vec<u8>| Ok((key.clone(), real.state().get(key)?));
            self.fork.put_rows(keys.iter().map(row).collect::<Result<Vec<_>, HostFault>>()?)?;
            self.prepare(watcher)?;
        }
        drop(real);

        for collection in self.watched.clone() {
            let is_index = collection.kind() == abi::Kind::Index;
            let map = if is_index { &collection.map } else { &collection.name };
            let entries = self.with_prefix(&written, map);
            if entries.is_empty() {
                continue;
            }
            if self.migrated_maps.contains(map) {
                self.watched.retain(|other| *other != collection);
                self.leave_unchecked(&collection, review, "they would first need the migrations");
                continue;
            }

            let failed = if is_index {
                let rows = self.with_prefix(&written, &collection.name);
                self.check_index(&collection, entries, rows, review, watcher)?
            } else {
                self.run_steps(&collection, Phase::Rewrite, entries, &mut Vec::new(), watcher)?
            };
            if let Some(failed) = failed {
                self.watched.retain(|other| *other != collection);
                self.report(&collection, &failed, review)?;
            }
        }
        Ok(())
    }

    /// `entries` are the late keys of the map, and `rows` those of the index. Returns the work that
    /// has failed, if any has.
    fn check_index(
        &mut self,
        index: &Collection,
        entries: &[Vec<u8>],
        rows: &[Vec<u8>],
        review: &mut Review,
        watcher: &Watcher,
    ) -> Result<Option<Work>, Unfinished> {
        let mut added = Vec::new();
        let failed = self.run_steps(index, Phase::Fill, entries, &mut added, watcher)?;
        if failed.is_some() || !added.is_empty() {
            // The real index lacks these keys, so it must take no new key until it is repaired.
            review.note_changed(&index.name);
        }
        if failed.is_some() || !index.unique {
            return Ok(failed);
        }

        // A row that only an earlier value has given its entry is no duplicate.
        let suspects = self.suspects(index, entries, rows.iter().chain(&added))?;
        match self.run_steps(index, Phase::Sweep, &suspects, &mut Vec::new(), watcher)? {
            None => self.run_steps(index, Phase::Verify, &suspects, &mut Vec::new(), watcher),
            failed => Ok(failed),
        }
    }

    /// The rows of the index that may have the same key as one of `rows`, with that one. The host
    /// does not know where that key ends, but the key of one of the `entries` follows it.
    fn suspects<'a>(
        &self,
        index: &Collection,
        entries: &[Vec<u8>],
        rows: impl Iterator<Item = &'a Vec<u8>>,
    ) -> Result<Vec<Vec<u8>>, HostFault> {
        let prefix_len = stored_prefix(self.fork.name(), &index.map).len();
        let entry_keys: BTreeSet<_> = entries.iter().map(|key| &key[prefix_len..]).collect();
        let lengths: BTreeSet<_> = entry_keys.iter().map(|key| key.len()).collect();
        let index_prefix_len = stored_prefix(self.fork.name(), &index.name).len();

        let mut suspects = BTreeSet::new();
        for row in rows {
            let ends = lengths.iter().rev().filter_map(|length| row.len().checked_sub(*length));
            let mut ends = ends.filter(|end| *end >= index_prefix_len);
            let Some(end) = ends.find(|end| entry_keys.contains(&row[*end..])) else { continue };

            let alike = self.keys(&row[..end], STEP_ROWS as usize)?;
            if alike.len() > 1 {
                suspects.extend(alike.into_iter().chain([row.clone()]));
            }
        }
        Ok(suspects.into_iter().collect())
    }

    /// Runs a phase of an index's check, or a map's conversion, on the rows with these sorted keys,
    /// and notes the rows of that collection that it writes. Returns the work that has failed, if any has.
    fn run_steps(
        &mut self,
        collection: &Collection,
        phase: Phase,
        mut pending: &[Vec<u8>],
        written: &mut Vec<Vec<u8>>,
        watcher: &Watcher,
    ) -> Result<Option<Work>, Unfinished> {
        let is_check = phase != Phase::Rewrite;
        let name = format!("{}{}", collection.name, if is_check { abi::CHECK } else { "" });
        let state = keys::state_prefix(self.fork.name());
        let collection_prefix = stored_prefix(self.fork.name(), &collection.name);
        let scanned = if phase == Phase::Fill { &collection.map } else { &collection.name };
        let scanned = stored_prefix(self.fork.name(), scanned);

        let mut rows_max = STEP_ROWS;
        while let Some(first) = pending.first() {
            self.prepare(watcher)?;
            let rows = self.pending_neighbours(&scanned, pending, rows_max)?;
            if rows == 0 {
                pending = &pending[1..];
                continue;
            }

            let before = self.key_before(&scanned, first)?;
            let after = before.map(|key| key[state.len()..].to_vec()).unwrap_or_default().into();
            let step = Work { phase: phase.into(), after, step: rows, is_check, ..<_>::default() };
            self.fork.step_work(&name, step.clone())?;
            written.extend(
                self.fork.written.iter().filter(|key| key.starts_with(&collection_prefix)).cloned(),
            );

            let next = sdk_rows::work(&self.fork.rows(), self.fork.name(), &name)?;
            match next.filter(|next| next.phase() == phase) {
                Some(next) if next.failures > 0 => return Ok(Some(next)),
                // The step has failed, perhaps only for its size.
                Some(next) if next.after == step.after && next.step < rows => rows_max = next.step,
                Some(next) if next.after <= step.after => {
                    return Err(Unfinished("the module does not run the next step".into()));
                }
                Some(next) => {
                    let done = pending.partition_point(|key| key[state.len()..] <= next.after[..]);
                    pending = &pending[done..];
                    rows_max = STEP_ROWS;
                }
                // It has reached the last row.
                None => break,
            }
        }
        Ok(None)
    }

    /// How many stored rows from the first of `pending` on are all pending. 0 if that was deleted.
    fn pending_neighbours(
        &self,
        prefix: &[u8],
        pending: &[Vec<u8>],
        most: u32,
    ) -> Result<u32, HostFault> {
        let mut rows = 0;
        let end = keys::after_prefix(prefix);
        self.fork.rows().scan(&pending[0], end.as_deref(), false, &mut |key, _| {
            let is_pending = match rows {
                0 => key == pending[0],
                _ => pending.binary_search_by(|other| other[..].cmp(key)).is_ok(),
            };
            rows += u32::from(is_pending);
            if is_pending && rows < most {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        Ok(rows)
    }

    fn key_before(&self, prefix: &[u8], key: &[u8]) -> Result<Option<Vec<u8>>, HostFault> {
        let mut before = None;
        self.fork.rows().scan(prefix, Some(key), true, &mut |key, _| {
            before = Some(key.to_vec());
            ControlFlow::Break(())
        })?;
        Ok(before)
    }

    /// The first stored keys with a prefix.
    fn keys(&self, prefix: &[u8], most: usize) -> Result<Vec<Vec<u8>>, HostFault> {
        let mut found = Vec::new();
        self.fork.rows().scan(
            prefix,
            keys::after_prefix(prefix).as_deref(),
            false,
            &mut |key, _| {
                found.push(key.to_vec());
                if found.len() < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            },
        )?;
        Ok(found)
    }

    /// Those of the sorted `keys` that belong to a collection.
    fn with_prefix<'a>(&self, keys: &'a [Vec<u8>], collection: &str) -> &'a [Vec<u8>] {
        let prefix = stored_prefix(self.fork.name(), collection);
        let rest = &keys[keys.partition_point(|key| *key < prefix)..];
        &rest[..rest.partition_point(|key| key.starts_with(&prefix))]
    }

    fn prepare(&mut self, watcher: &Watcher) -> Result<(), Unfinished> {
        self.fork.make_room(|write| watcher(Stage::Copying(write), true).map_err(Unfinished))?;
        watcher(Stage::LateRows, self.fork.is_on_disk()).map_err(Unfinished)
    }

    fn report(
        &self,
        collection: &Collection,
        failed: &Work,
        review: &mut Review,
    ) -> Result<(), HostFault> {
        let finding = failure_of(&collection.name, review.score.to_index);
        let message = describe_failure(&self.fork, Some(collection), failed)?;
        if self.is_thorough || self.conversions.contains(&collection.name) {
            review.score.find(finding, String::new(), &message, None);
        } else {
            review.score.warn(finding, String::new(), &message);
        }
        Ok(())
    }

    /// After a conversion, an index then waits for its check on the real state.
    fn leave_unchecked(&self, collection: &Collection, review: &mut Review, why: &str) {
        review.unchanged_indexes.retain(|name| *name != collection.name);

        let name = collection.name.escape_debug();
        let what = format!("`{name}` for rows written during the review: {why}");
        if self.conversions.contains(&collection.name) {
            review.leave_untried(what);
        } else {
            review.leave_unchecked(what);
        }
    }
}
