//! How many bytes the rows of a state file take, and how many deleted rows have left.

use redb::{ReadableDatabase, ReadableTableMetadata, TableDefinition, WriteTransaction};

use super::Error;
use super::view::open_table;

/// Facts about the file that are no part of the state.
const FILE: TableDefinition<'static, &'static str, u64> = TableDefinition::new("balsa.file.1");
const LIVE: &str = "live";
const REUSABLE: &str = "reusable";

/// What a row costs a B-tree page besides its bytes.
const ROW_OVERHEAD_BYTES: u64 = 16;

/// Bytes of rows, without the free space in their pages. Each checkpoint stores them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Usage {
    /// Of the rows in the file.
    pub(super) live: u64,
    /// Of deleted rows, whose pages new rows reuse: how far `live` is below its maximum.
    pub(super) reusable: u64,
}

impl Usage {
    /// The usage as of the last commit. Reads all rows of a file that an earlier release has
    /// written last.
    pub(super) fn load(redb: &redb::Database) -> Result<Self, Error> {
        let (live, reusable) = stored(redb)?;
        Ok(Self { live: live.map_or_else(|| count(redb), Ok)?, reusable: reusable.unwrap_or(0) })
    }

    pub(super) fn store(self, txn: &WriteTransaction) -> Result<(), Error> {
        let mut table = txn.open_table(FILE)?;
        table.insert(LIVE, self.live)?;
        table.insert(REUSABLE, self.reusable)?;
        Ok(())
    }

    /// The usage after the rows have grown by `bytes`.
    pub(super) fn grown(self, bytes: i64) -> Self {
        Self {
            live: self.live.saturating_add_signed(bytes),
            reusable: self.reusable.saturating_add_signed(bytes.saturating_neg()),
        }
    }
}

/// The live and the reusable bytes, if the last commit has them.
pub(super) fn stored(redb: &impl ReadableDatabase) -> Result<(Option<u64>, Option<u64>), Error> {
    let table = match redb.begin_read()?.open_table(FILE) {
        Err(redb::TableError::TableDoesNotExist(_)) => return Ok((None, None)),
        table => table?,
    };
    let get = |name| table.get(name).map(|row| row.map(|bytes| bytes.value()));
    Ok((get(LIVE)?, get(REUSABLE)?))
}

fn count(redb: &redb::Database) -> Result<u64, Error> {
    let table = open_table(redb)?;
    Ok(table.stats()?.stored_bytes() + table.len()? * ROW_OVERHEAD_BYTES)
}

pub(super) fn row_bytes(key: &[u8], value: &[u8]) -> u64 {
    ROW_OVERHEAD_BYTES + (key.len() + value.len()) as u64
}
