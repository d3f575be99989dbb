//! Writes rows into the table, so that its pages are full.
//!
//! redb splits a full page in the middle, except at the end of the table. So ascending keys, such
//! as those of a module's history, would leave all their pages half empty. Its cursor fills pages,
//! but takes only new rows that no stored row lies between.

use std::ops::Bound;

use redb::{ReadableTable, WriteTransaction};

use super::super::usage::row_bytes;
use super::{Change, Error, STATE};

/// Rows that are written together. Each group costs a lookup, and may leave a page partly empty.
const GROUP_ROWS: usize = 256;

type Table<'txn> = redb::Table<'txn, &'static [u8], &'static [u8]>;

/// Writes `rows`, and returns by how many bytes the table has grown.
pub(super) fn put<'a>(
    txn: &WriteTransaction,
    rows: impl Iterator<Item = Change<'a>>,
    before_row: &mut dyn FnMut(),
) -> Result<i64, Error> {
    let (mut table, mut rows, mut growth) = (txn.open_table(STATE)?, rows.peekable(), 0);
    while rows.peek().is_some() {
        let group: Vec<_> = rows.by_ref().take(GROUP_ROWS).collect();
        growth += if is_run(&table, &group)? {
            put_run(&mut table, &group, before_row)?
        } else {
            put_each(&mut table, &group, before_row)?
        };
    }
    Ok(growth)
}

/// Writes ascending `rows` after all stored ones, and returns by how many bytes the table has grown.
pub(super) fn append(txn: &WriteTransaction, rows: &[(&[u8], &[u8])]) -> Result<i64, Error> {
    let mut table = txn.open_table(STATE)?;
    let mut cursor = table.upper_bound_mut(Bound::<&[u8]>::Unbounded)?;
    for &(key, value) in rows {
        cursor.insert_before(key, value)?;
    }
    cursor.close()?;
    Ok(rows.iter().map(|(key, value)| row_bytes(key, value).cast_signed()).sum())
}

/// Whether `group` is a whole group of ascending keys, with no stored row among or between them.
fn is_run(table: &Table<'_>, group: &[Change<'_>]) -> Result<bool, Error> {
    Ok(group.len() == GROUP_ROWS
        && group.is_sorted_by(|left, right| left.0 < right.0)
        && table
            .range::<&[u8]>(group[0].0..=group[GROUP_ROWS - 1].0)?
            .next()
            .transpose()?
            .is_none())
}

fn put_run(
    table: &mut Table<'_>,
    run: &[Change<'_>],
    before_row: &mut dyn FnMut(),
) -> Result<i64, Error> {
    let (mut cursor, mut growth) = (table.lower_bound_mut(Bound::Included(run[0].0))?, 0);
    for &(key, value) in run {
        before_row();
        // There is nothing to delete.
        let Some(value) = value else { continue };
        cursor.insert_before(key, value)?;
        growth += row_bytes(key, value).cast_signed();
    }
    cursor.close()?;
    Ok(growth)
}

fn put_each(
    table: &mut Table<'_>,
    rows: &[Change<'_>],
    before_row: &mut dyn FnMut(),
) -> Result<i64, Error> {
    let mut growth = 0;
    for &(key, value) in rows {
        before_row();
        let before = match value {
            Some(value) => table.insert(key, value)?,
            None => table.remove(key)?,
        };
        let before = before.map_or(0, |before| row_bytes(key, before.value()));
        let after = value.map_or(0, |value| row_bytes(key, value));
        growth += after.cast_signed() - before.cast_signed();
    }
    Ok(growth)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use redb::ReadableTableMetadata;
    use redb::backends::InMemoryBackend;

    use super::super::super::view::open_table;
    use super::*;
    use crate::testing::sim_disk::Dice;

    fn empty() -> redb::Database {
        redb::Builder::new().create_with_backend(InMemoryBackend::new()).unwrap()
    }

    fn commit(redb: &redb::Database, rows: &[([u8; 8], Option<Vec<u8>>)]) -> i64 {
        let txn = redb.begin_write().unwrap();
        let rows = rows.iter().map(|(key, value)| (&key[..], value.as_deref()));
        let growth = put(&txn, rows, &mut || ()).unwrap();
        txn.commit().unwrap();
        growth
    }

    #[test]
    fn ascending_keys_before_other_rows_fill_their_pages() {
        let redb = empty();
        let row = |key: u64| (key.to_be_bytes(), Some(vec![0; 256]));
        commit(&redb, &[row(u64::MAX)]);
        commit(&redb, &(0..10_000).map(row).collect::<Vec<_>>());
        let stats = open_table(&redb).unwrap().stats().unwrap();
        assert!(stats.fragmented_bytes() < stats.stored_bytes() / 8, "{stats:?}");
    }

    #[test]
    fn runs_among_other_changes_give_the_rows_of_a_map() {
        let (mut redb, mut dice, mut model, mut bytes) = (empty(), Dice(35), BTreeMap::new(), 0);
        for _ in 0..40 {
            // Some runs begin or end at a stored key.
            let (start, step) = (dice.below(100) * (GROUP_ROWS - 1), 1 + dice.below(2));
            let (count, deletes) = (GROUP_ROWS * (1 + dice.below(3)), dice.below(3) * 45);
            let row = |at: usize| {
                let length = if dice.below(100) == 0 { 9000 } else { dice.below(200) };
                let value = (dice.below(100) >= deletes).then(|| vec![at as u8; length]);
                (((start + at * step) as u64).to_be_bytes(), value)
            };
            let rows: Vec<_> = (0..count).map(row).collect();
            bytes += commit(&redb, &rows);
            model.extend(rows);
        }
        assert!(redb.check_integrity().unwrap());
        let table = open_table(&redb).unwrap();
        for (key, value) in &model {
            assert_eq!(table.get(&key[..]).unwrap().map(|found| found.value().to_vec()), *value);
        }
        let sizes = model.iter().filter_map(|(key, value)| Some(row_bytes(key, value.as_ref()?)));
        assert_eq!(table.iter().unwrap().count(), sizes.clone().count());
        assert_eq!(bytes.cast_unsigned(), sizes.sum::<u64>());
    }
}
