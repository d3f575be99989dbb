//! Reads a checkpoint past the state's cache, so that a scan of all rows leaves the hot pages there.
//!
//! It has a redb of its own ([`image`]). Each inner page that it reads names the next pages, which
//! are fetched together, wherever they are in the file.

use std::sync::{Arc, Weak};

use super::pages::Pages;
use super::view::{Base, Table, open_table};
use super::{Error, hints, image};

/// Enough for the upper pages of the tree.
const CACHE_BYTES: usize = 4 * 1024 * 1024;

/// Keeps a table from [`open`] readable.
pub(super) struct Bypass {
    /// Dropped first. When redb closes, it reads its own tables, whose pages may be reused by then.
    _access: Arc<Access>,
    _redb: redb::Database,
}

struct Access {
    pages: Arc<Pages>,
    /// Keeps the pages of the rows from being reused.
    _base: Arc<Base>,
}

/// The rows of `base`; `None` if the last commit has others, since no earlier one can be opened.
pub(super) fn open(base: &Arc<Base>) -> Result<Option<(Table, Bypass)>, Error> {
    let _committing = base.pages.committing.lock();
    let commit = base.pages.committed();
    if commit.root() != base.root {
        return Ok(None);
    }
    let access = Arc::new(Access { pages: base.pages.clone(), _base: base.clone() });
    let read = reader(Arc::downgrade(&access), commit.header.clone());
    let redb = image::open(commit, read, CACHE_BYTES)?;
    Ok(Some((open_table(&redb)?, Bypass { _access: access, _redb: redb })))
}

fn reader(access: Weak<Access>, header: Vec<u8>) -> impl Fn(u64, &mut [u8]) -> Result<(), Error> {
    move |offset, page| {
        let access = access.upgrade().ok_or(redb::Error::DatabaseClosed)?;
        access.pages.fetch(offset, page)?;
        access.pages.prefetch(hints::children(page, &header));
        Ok(())
    }
}
