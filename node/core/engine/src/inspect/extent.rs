//! How many rows a migration or a background task has to read, for the status.
//!
//! The state does not record how many rows a map has, and counting them in the log would pause
//! the cluster. So each node counts for itself, in batches, beside the task that it watches.

use std::ops::ControlFlow;

use balsa_protocol::admin::Task;
use balsa_sdk::abi::{self, Phase};

use super::collections::kind;
use crate::state_machine::{View, sdk_rows};
use crate::storage::{Txn, keys};
use crate::wasm::HostFault;

/// Bytes of the rows that one batch counts. A view must not be held for long.
const BATCH_BYTES: usize = if cfg!(test) { 200 } else { 16 << 20 };
/// Keys that an [`Extent`] keeps to locate a migration, and their bytes.
const MARKS_MAX: usize = if cfg!(test) { 16 } else { 4096 };
const MARK_BYTES_MAX: usize = 1 << 20;

/// One pass of a task over a collection: a migration of each row, or a phase of other work.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pass {
    module: String,
    generation: u64,
    /// Of the migration, or of the work's row in `balsa.work`.
    name: String,
    phase: i32,
    /// The collection whose rows the pass reads.
    source: String,
}

/// Where a [`Pass`] is in one state.
#[derive(Debug, Clone)]
pub struct Cursor {
    /// The same for as long as the pass lasts.
    pub pass: Pass,
    /// The last key that the pass has read, without the collection's prefix. Empty: none yet.
    after: Vec<u8>,
    /// The key before which the pass ends, in the same form. `None`: it reads to the last row.
    end: Option<Vec<u8>>,
    /// How many rows the pass has read. A migration does not record that.
    rows: Option<u64>,
}

/// The number of rows of a [`Pass`], complete once [`View::count_batch`] returns true.
#[derive(Debug)]
pub struct Extent {
    pass: Pass,
    /// The last key that was counted, like [`Cursor::after`].
    after: Vec<u8>,
    /// [`Cursor::end`] when the count began.
    end: Option<Vec<u8>>,
    rows: u64,
    /// Only of a migration.
    marks: Option<Marks>,
}

/// Evenly spaced keys of a map, among which a migration's last key tells how far it has got.
#[derive(Debug)]
struct Marks {
    /// `keys[n]` is the key of row number `(n + 1) * distance`.
    keys: Vec<Vec<u8>>,
    distance: u64,
    bytes: usize,
}

impl Marks {
    /// Takes each row of the map in turn, numbered from 1.
    fn note(&mut self, number: u64, key: &[u8]) {
        if !number.is_multiple_of(self.distance) {
            return;
        }
        self.keys.push(key.to_vec());
        self.bytes += key.len();

        while self.keys.len() > MARKS_MAX || self.bytes > MARK_BYTES_MAX {
            self.keys = self.keys.drain(..).skip(1).step_by(2).collect();
            self.bytes = self.keys.iter().map(Vec::len).sum();
            self.distance *= 2;
        }
    }

    /// The number of rows up to `key`, rounded down to a mark.
    fn rows_up_to(&self, key: &[u8]) -> u64 {
        self.keys.partition_point(|mark| &mark[..] <= key) as u64 * self.distance
    }
}

impl Extent {
    /// Begins to count the rows that a pass has left. For a migration, that is its whole map.
    pub fn new(Cursor { pass, after, end, rows }: Cursor) -> Self {
        match rows {
            Some(rows) => Self { pass, after, end, rows, marks: None },
            None => {
                let marks = Marks { keys: Vec::new(), distance: 1, bytes: 0 };
                Self { pass, after: Vec::new(), end, rows: 0, marks: Some(marks) }
            }
        }
    }

    /// The rows that the pass has read when it is at `cursor`.
    pub fn done_rows(&self, cursor: &Cursor) -> u64 {
        let located = || self.marks.as_ref().map(|marks| marks.rows_up_to(&cursor.after));
        cursor.rows.or_else(located).unwrap_or(0)
    }

    /// All rows of the pass. Commands may have added rows since they were counted.
    pub fn total_rows(&self, cursor: &Cursor) -> u64 {
        self.rows.max(self.done_rows(cursor))
    }
}

impl View {
    /// Where one of the [tasks](Self::tasks) is. `None` if the task does not go through a known
    /// collection, has not begun, or is only the routine check of an index.
    pub fn cursor(&self, task: &Task) -> Result<Option<Cursor>, HostFault> {
        let Some(active) = self.registry().get(&task.module) else { return Ok(None) };
        let Some(declaration) = active.module.declaration() else { return Ok(None) };
        let txn = Txn::new(self.state().clone());
        let pass = |name: &str, phase, source: &str| Pass {
            module: task.module.clone(),
            generation: active.generation,
            name: name.into(),
            phase,
            source: source.into(),
        };

        let name = match &*task.kind {
            kind::BACKFILL => {
                let running = sdk_rows::running_migration(&txn, &task.module)?;
                return Ok(running.filter(|(_, it)| !it.map.is_empty()).map(|(name, it)| Cursor {
                    pass: pass(&name, Phase::Unspecified.into(), &it.map),
                    after: it.token.into(),
                    end: None,
                    rows: None,
                }));
            }
            _ if self.is_backfilling(&task.module) => return Ok(None),
            kind::DELETE if task.count == 0 => return Ok(None),
            kind::INDEX | kind::COPY | kind::REWRITE | kind::DELETE => task.collection.clone(),
            kind::CHECK => [&task.collection, abi::CHECK].concat(),
            _ => return Ok(None),
        };
        let work = sdk_rows::work(&txn, &task.module, &name)?;
        // Calls can have to wait for a check that follows a conversion, as for a build.
        let Some(work) = work.filter(|it| !it.is_check || it.follows_conversion) else {
            return Ok(None);
        };

        let declared = declaration.collections.iter().find(|it| it.name == task.collection);
        let source = match declared.filter(|_| work.phase() == Phase::Fill) {
            Some(copy) if !copy.copy_of.is_empty() => &copy.copy_of,
            Some(index) if !index.map.is_empty() => &index.map,
            _ => &task.collection,
        };
        let prefix = [source.as_bytes(), &[1]].concat();
        let after = match &work.after[..] {
            [] => Some(&[][..]),
            key => key.strip_prefix(&prefix[..]),
        };
        Ok(after.map(|after| Cursor {
            pass: pass(&name, work.phase, source),
            after: after.into(),
            end: work.end.strip_prefix(&prefix[..]).map(<[u8]>::to_vec),
            rows: Some(work.rows),
        }))
    }

    /// Counts the next rows of `extent`, and returns whether those were the last. May wait for the
    /// disk. Each batch can use a newer view.
    pub fn count_batch(&self, extent: &mut Extent) -> Result<bool, HostFault> {
        let Pass { module, source, .. } = &extent.pass;
        let prefix = [&keys::state_prefix(module), source.as_bytes(), &[1]].concat();
        let start = match &extent.after[..] {
            [] => prefix.clone(),
            after => [&prefix, after, &[0]].concat(),
        };
        let end = match &extent.end {
            Some(end) => Some([&prefix[..], &end[..]].concat()),
            None => keys::after_prefix(&prefix),
        };

        let mut bytes = 0;
        let mut is_complete = true;
        self.state().for_full_scan()?.each(&start, end.as_deref(), |stored_key, value| {
            let key = &stored_key[prefix.len()..];
            extent.rows += 1;
            if let Some(marks) = &mut extent.marks {
                marks.note(extent.rows, key);
            }

            bytes += stored_key.len() + value.len();
            // An empty key would make the next batch begin at the first row again.
            if bytes < BATCH_BYTES || key.is_empty() {
                return ControlFlow::Continue(());
            }
            extent.after = key.into();
            is_complete = false;
            ControlFlow::Break(())
        })?;
        Ok(is_complete)
    }

    /// How long the rehearsal has expected the migrations of the active version to stop the
    /// module's calls. 0 if there is no estimate.
    pub fn estimated_pause_ms(&self, module: &str) -> Result<u64, HostFault> {
        let generation = self.registry().get(module).map(|active| active.generation);
        let history = self.history(Some(module))?;
        Ok(history.iter().find(|row| Some(row.index) == generation).map_or(0, |row| row.pause_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marks_of(rows: u64, key_bytes: usize) -> (Marks, impl Fn(u64) -> Vec<u8>) {
        let key = move |number: u64| [&number.to_be_bytes()[..], &vec![0; key_bytes]].concat();
        let mut marks = Marks { keys: Vec::new(), distance: 1, bytes: 0 };
        (1..=rows).for_each(|number| marks.note(number, &key(number)));
        (marks, key)
    }

    #[test]
    fn marks_locate_a_key_exactly_in_a_small_map_and_closely_in_a_large_one() {
        for (rows, distance) in [(16, 1), (17, 2), (1000, 64)] {
            let (marks, key) = marks_of(rows, 0);
            assert_eq!(marks.rows_up_to(&[]), 0);
            for number in 1..=rows {
                assert_eq!(marks.rows_up_to(&key(number)), number - number % distance);
            }
        }
    }

    #[test]
    fn marks_of_long_keys_stay_within_their_memory() {
        let (marks, key) = marks_of(64, MARK_BYTES_MAX / 4);
        assert!(marks.keys.iter().map(Vec::len).sum::<usize>() <= MARK_BYTES_MAX);
        assert_eq!(marks.rows_up_to(&key(33)), 32);
    }
}
