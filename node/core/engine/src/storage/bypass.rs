//! Reads a checkpoint past the state's cache, so that a scan of all rows leaves the hot pages there.
//!
//! It has a redb of its own ([`image`]). Each inner page that it reads names the next pages, which
//! are fetched together, wherever they are in the file.

use std::sync::Arc;

use super::view::{Base, Table, open_table};
use super::{Error, hints, image};

/// Enough for the upper pages of the tree.
const CACHE_BYTES: usize = 4 * 1024 * 1024;

/// The rows of `base`; `None` if the last commit has others, since no earlier one can be opened.
pub(super) fn open(base: &Arc<Base>) -> Result<Option<Table>, Error> {
    let _committing = base.pages.committing.lock();
    let commit = base.pages.committed();
    if commit.root() != base.root {
        return Ok(None);
    }

    let read = reader(base.clone(), commit.header.clone());
    open_table(&image::open(commit, read, CACHE_BYTES)?).map(Some)
}

/// It lives as long as the table, and `base` keeps the pages of the rows from being reused.
fn reader(base: Arc<Base>, header: Vec<u8>) -> impl Fn(u64, &mut [u8]) -> Result<(), Error> {
    move |offset, page| {
        base.pages.fetch(offset, page)?;
        base.pages.prefetch(hints::children(page, &header));
        Ok(())
    }
}
