//! Fails the calls that read a [copy](super::MapCopy), or one of its indexes, before the copy is
//! complete. Such a call would miss rows.
//!
//! The error is FAILED_PRECONDITION. A copy can take hours, so neither nodes nor clients should
//! wait for it, as they do for an index.
//!
//! Only the code here turns the [`Guard`] on, and only a module with copies contains that code. In
//! other modules, the compiler removes the test from each read.

use super::activation::RECORD;
use super::building::WORK;
use super::copying::is_copy;
use super::{Collections, MapCopy};
use crate::abi::Kind;
use crate::context::Context;
use crate::local::{self, Guard};
use crate::name;
use crate::status::Status;

/// The incomplete copy to which a state key, or the name of a collection, belongs.
pub(super) fn find(all: &Collections, stored_key: &[u8]) -> Option<&'static MapCopy> {
    let name = name::of(stored_key);
    if local::IS_COPYING.get() || stored_key.get(name.len()) == Some(&name::ITEM) {
        return None;
    }

    let collection = all.get(name)?;
    let map = if collection.kind == Kind::Index { collection.map } else { collection.name };
    let copy = all.copy_to(map)?;

    // The invariant of one version also runs on the states of others, which keep no copy.
    let view = Context::new();
    let is_kept = local::GUARD.get() == Guard::Call
        || RECORD.get(&view).ok().flatten().is_some_and(|record| is_copy(&record.collections, map));
    (!is_kept || WORK.contains(&view, map)).then_some(copy)
}

/// Fails the read and the whole call, which might make a wrong answer of the error.
#[cold]
pub(super) fn reject(copy: &MapCopy) -> Status {
    let (from, to) = copy.names();
    let error = Status::failed_precondition(format!(
        "`{to}` is a copy of `{from}` that is not complete: use `{from}` in this version"
    ));

    if local::GUARD.get() == Guard::Invariant {
        local::GUARD.set(Guard::VoidInvariant);
    }
    local::UNREAD.set(Some(error.clone()));
    error
}

impl Collections {
    /// Has the following reads of this call checked, if the module has copies.
    pub(super) fn guard_copies(&self, guard: Guard) {
        if let Some(copier) = self.copier {
            copier.guard(guard);
        }
    }

    /// Runs an invariant. One that needs an incomplete copy does not count, as during the build of
    /// an index.
    pub(crate) fn run_invariant(
        &self,
        invariant: impl FnOnce() -> Result<(), Status>,
    ) -> Result<(), Status> {
        self.guard_copies(Guard::Invariant);
        let result = invariant();
        if local::GUARD.get() != Guard::VoidInvariant {
            return result;
        }
        local::UNREAD.take();
        Ok(())
    }
}
