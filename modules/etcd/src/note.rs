//! Numbers that the module of c2421df8 can do without. They have raw keys, because nodes refuse a
//! rollback over any declared field or collection that it does not know.

use balsa_sdk::{Context, Status, View};

/// Its row has a fixed size, so that a change needs no room on a full disk.
pub(crate) struct Note(&'static str);

/// The most that the revision has been ahead of the clock in [`restore`](crate::restore). Absent in
/// stores that are older than that clock.
pub(crate) const LEAD: Note = Note("lead");
/// The last log index that has written deletions of a [`removal`](crate::removal).
pub(crate) const LATE_INDEX: Note = Note("late_index");
/// What such entries have added to `State.shared`: each the revisions since that of its removal.
pub(crate) const LATE_REVISIONS: Note = Note("late_revisions");

impl Note {
    pub(crate) fn get(&self, ctx: &View) -> Result<Option<u64>, Status> {
        let bytes = ctx.get(self.0.as_bytes()).map(|row| row[..].try_into()).transpose();
        let bytes = bytes.map_err(|_| Status::data_loss(format!("{} is no number", self.0)))?;
        Ok(bytes.map(u64::from_be_bytes))
    }

    pub(crate) fn set(&self, ctx: &mut Context, number: u64) {
        ctx.put(self.0.as_bytes(), &number.to_be_bytes());
    }
}
