//! What `balsa_check` runs in tests: compares indexes and copies with their maps, and then runs
//! the invariant.

use super::building::{WORK, check_of, expect_index};
use super::{Code, Collection, Collections, pending, times};
use crate::abi::Phase;
use crate::context::View;
use crate::local::{self, Guard};
use crate::map::Rebuild;
use crate::name;
use crate::private::Invariant;
use crate::scan::Range;
use crate::service::with_frame;
use crate::status::Status;

impl Collections {
    /// An index that is being built or checked is left out. So is the invariant during a build.
    #[cold]
    pub(crate) fn audit(&self, view: &View, invariant: Option<Invariant>) -> Result<(), Status> {
        local::GUARD.set(Guard::Off);
        let mut is_complete = true;
        for collection in self.listed {
            match collection.code {
                Code::Index(..) | Code::Handler(_) if is_being_built(view, collection.name)? => {
                    is_complete = false;
                }
                Code::Index(..) if WORK.contains(view, &check_of(collection.name)) => {}
                // Its map is a copy that begins anew.
                Code::Index(..)
                    if WORK
                        .get(view, collection.map)?
                        .is_some_and(|it| it.phase() == Phase::Sweep) => {}
                Code::Index(index, upkeep) => (upkeep.audit)(view, collection, index)?,
                Code::Handler(timers) => timers.audit(view)?,
                _ => {}
            }
        }
        self.copier.map_or(Ok(()), |copier| copier.audit(self, view))?;
        let Some(invariant) = invariant.filter(|_| is_complete) else { return Ok(()) };
        self.run_invariant(|| with_frame(invariant)(view))
    }

    /// Whether no index is being built.
    pub(crate) fn is_built(&self, view: &View) -> Result<bool, Status> {
        for collection in self.listed {
            if matches!(collection.code, Code::Index(..) | Code::Handler(_))
                && is_being_built(view, collection.name)?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Whether lookups in an index wait, also for the keys of converted values.
fn is_being_built(view: &View, index: &str) -> Result<bool, Status> {
    Ok(WORK.get(view, index)?.is_some() && expect_index(index, false).is_err())
}

pub(super) fn audit_index(
    view: &View,
    collection: &Collection,
    index: &dyn Rebuild,
) -> Result<(), Status> {
    let name = collection.name;
    each_row(view, name::map_range(collection.map), &mut |key, value| {
        let rows = index.rows_of(key, value.to_vec().into())?;
        expect(rows.iter().all(|row| view.get_head(row, 0).is_some()), name, LACKS, key)
    })?;
    let mut last = Vec::new();
    each_row(view, name::map_range(name), &mut |row, _| {
        expect(index.has_entry(view, row)?, name, STRAY, row)?;
        let key = index.key_of(row);
        expect(!collection.unique || key != last, name, "has two entries with the key", key)?;
        last = key.to_vec();
        Ok(())
    })
}

pub(super) fn audit_timers(view: &View, name: &str) -> Result<(), Status> {
    for entries in [name::map_range(name), pending::failed(name)] {
        each_row(view, entries, &mut |row, _| {
            let entry = pending::entry_of(row);
            expect(view.get_head(&times::row_of(&entry), 0).is_some(), name, LACKS, &entry)
        })?;
    }
    each_row(view, times::range(name), &mut |row, _| {
        expect(times::has_entry(view, name, row), name, STRAY, row)
    })
}

const LACKS: &str = "lacks the entry";
const STRAY: &str = "has no entry for its row";

/// Takes a state key and its value.
pub(super) type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<(), Status>;

#[inline(never)]
pub(super) fn each_row(view: &View, range: Range, visit: Visit) -> Result<(), Status> {
    view.pages(range).try_for_each(|page| page.iter().try_for_each(|(key, it)| visit(key, it)))
}

#[inline(never)]
fn expect(holds: bool, index: &str, fault: &str, stored_key: &[u8]) -> Result<(), Status> {
    if holds {
        return Ok(());
    }
    let key = stored_key[name::of(stored_key).len() + 1..].escape_ascii();
    Err(Status::data_loss(format!("the index `{index}` {fault} `{key}`")))
}
