//! Finds a key to which a file gives two values. With `--overwrite`, the cluster would take both.

use std::collections::HashMap;
use std::io;

use balsa_sdk::abi::Kind;

use super::Flaw;
use super::spool::Spool;
use crate::Table;

/// Keys in memory at a time. They take about 20 MiB.
const KEYS_MAX: usize = 400_000;
/// Rows with more keys are split into so many temporary files.
const PARTS: usize = 32;

type Digest = [u8; 16];

/// Returns the flaw of a row whose key an earlier row has with another value.
pub(super) fn find(table: &Table, rows: &mut Spool) -> io::Result<Option<Flaw>> {
    // A plain schedule can have many times for one key.
    if table.collection.keyed || table.collection.kind() == Kind::Timer {
        return find_within(&mut times_by_key(table, rows)?, KEYS_MAX);
    }
    find_within(rows, KEYS_MAX)
}

/// A timer's stored key begins with its time. The result has that time as the value.
fn times_by_key(table: &Table, timers: &mut Spool) -> io::Result<Spool> {
    let mut times = Spool::new()?;
    for row in timers.rows()? {
        let row = row?;
        let (time, key) = row.key[table.prefix.len()..].split_at(size_of::<u64>());
        times.push(row.line, key, time)?;
    }
    Ok(times)
}

fn find_within(rows: &mut Spool, keys_max: usize) -> io::Result<Option<Flaw>> {
    let mut seen = HashMap::new();
    for row in rows.rows()? {
        let row = row?;
        let value = digest(&row.value);
        let (line, first_value) = *seen.entry(digest(&row.key)).or_insert((row.line, value));
        if value != first_value {
            let why = format!("line {line} has the same key with another value; remove one row");
            return Ok(Some(Flaw::at(row.line, why)));
        }
        if seen.len() > keys_max {
            break;
        }
    }
    if seen.len() <= keys_max {
        return Ok(None);
    }

    drop(seen);
    for mut part in split(rows)? {
        if let Some(flaw) = find_within(&mut part, keys_max)? {
            return Ok(Some(flaw));
        }
    }
    Ok(None)
}

/// Rows with the same key get into the same part. A part has only their digests, so splitting it
/// again hashes other bytes, and spreads its keys anew.
fn split(rows: &mut Spool) -> io::Result<Vec<Spool>> {
    let mut parts = (0..PARTS).map(|_| Spool::new()).collect::<io::Result<Vec<_>>>()?;
    for row in rows.rows()? {
        let row = row?;
        let key = digest(&row.key);
        parts[usize::from(key[0]) % PARTS].push(row.line, &key, &digest(&row.value))?;
    }
    Ok(parts)
}

fn digest(bytes: &[u8]) -> Digest {
    *blake3::hash(bytes).as_bytes().first_chunk().expect("a hash has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_value_is_found_among_more_keys_than_fit_into_memory() -> io::Result<()> {
        let flaw_with_last = |value: &[u8], keys_max| {
            let mut rows = Spool::new()?;
            for line in 1..=200_u64 {
                rows.push(line, &line.to_le_bytes(), b"first")?;
            }
            rows.push(201, &150_u64.to_le_bytes(), value)?;
            find_within(&mut rows, keys_max).map(|flaw| flaw.map(|flaw| flaw.in_file("f")))
        };

        let expected = "f:201: line 150 has the same key with another value; remove one row";
        for keys_max in [8, 199, 200] {
            assert_eq!(flaw_with_last(b"first", keys_max)?, None);
            assert_eq!(flaw_with_last(b"second", keys_max)?.as_deref(), Some(expected));
        }
        Ok(())
    }
}
