//! A backfill that has not ended, across versions.
//!
//! The host forgets it when a version without a backfill is forced in, but the data is then still
//! half converted. So the record remembers it until its last step.

use super::activation::RECORD;
use super::{Collection, Exported, building};
use crate::abi::{Record, Unfinished};
use crate::context::Context;
use crate::local::{self, Backfill};
use crate::status::Status;
use crate::version::Version;

impl Exported<'_> {
    /// After `migrate`: notes a new backfill, and resumes or abandons an earlier one. `added` are
    /// the maps that are new in this version.
    #[cold]
    pub(super) fn plan_backfill(
        &self,
        ctx: &Context,
        record: &mut Record,
        added: &[&Collection],
    ) -> Result<(), Status> {
        let collections = self.collections;
        if local::BACKFILL.get() == Backfill::Begun && record.backfill.is_none() {
            record.backfill =
                Some(Unfinished { version: self.version.into(), ..Default::default() });
        }
        let Some(unfinished) = &mut record.backfill else { return Ok(()) };
        let mut filled = unfinished.maps.iter().filter_map(|name| collections.get(name.as_bytes()));
        if unfinished.is_abandoned
            && let Some(map) = filled.find(|map| building::has_rows(ctx, map.range()))
        {
            return Err(Status::failed_precondition(format!(
                "`{}` has rows of an abandoned backfill, which may be outdated: copy to a map with \
                 a new name, and name this one in `.deleting(..)`",
                map.name
            )));
        }
        let is_earlier = Version::read(self.version) < Version::read(&unfinished.version);
        unfinished.is_abandoned = is_earlier || local::BACKFILL.get() == Backfill::Absent;
        let has_rows = |name| building::has_rows(ctx, building::all_rows(collections, name));
        let mut deleted = collections.deleting.iter().copied().filter(|name| has_rows(name));
        if !unfinished.is_abandoned {
            local::BACKFILL.set(Backfill::Begun);
            unfinished.maps.extend(added.iter().map(|map| map.name.to_owned()));
            unfinished.deleting.extend(deleted.map(str::to_owned));
            return Ok(());
        }
        if let Some(name) = deleted.find(|name| unfinished.deleting.iter().any(|it| it == name)) {
            return Err(Status::failed_precondition(format!(
                "`{name}` would be deleted, but the backfill of {} has not copied it: give export! \
                 a backfill, which can be empty if the rows are not needed",
                unfinished.version
            )));
        }
        // Commands use a new map from now on, so a second copy would overwrite their writes.
        if !is_earlier && unfinished.maps.iter().any(|it| collections.get(it.as_bytes()).is_some())
        {
            record.backfill = None;
        }
        Ok(())
    }
}

/// After an activation: tells the host of a backfill that is resumed. Only a module with a
/// `backfill` may contain this import.
pub(crate) fn resume_backfill(ctx: &mut Context) {
    if local::BACKFILL.get() == Backfill::Begun {
        ctx.start_backfill();
    }
}

/// After the last step. That of an earlier version does not end a later one's backfill.
#[cold]
pub(crate) fn end_backfill(ctx: &mut Context) -> Result<(), Status> {
    let mut record = RECORD.get_or_default(ctx)?;
    record.backfill.take_if(|unfinished| !unfinished.is_abandoned);
    RECORD.set(ctx, &record)
}
