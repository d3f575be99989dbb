//! Runs the candidate's background work on every row of the copy: conversions of values, copies of
//! maps, and the building and checking of indexes.
//!
//! Once a version is active, its first converted row closes the way back. So work that would stop
//! at a row rejects the version, unless the active version stops at that row too.

use balsa_engine::fail_point::FailPoint;
use balsa_engine::inspect::collections::describe_row;
use balsa_engine::state_machine::{Fork, sdk_rows};
use balsa_engine::storage::Txn;
use balsa_engine::wasm::HostFault;
use balsa_protocol::command::{TrialFinding, TrialFindingKind};
use balsa_sdk::abi::{self, Collection, Phase, Work};

use super::indexes::indexes;
use super::{Rehearsal, Unfinished, declared};
use crate::Urgency;
use crate::replay::outcome;

/// Rows of one step. Clients' calls seldom wait behind so short a step.
pub(super) const STEP_ROWS: u32 = 64;
/// Entries in a row in which the module runs something else than the step that is due first.
const IDLE_ENTRIES_MAX: u32 = 1_000;

impl Rehearsal<'_> {
    /// Afterwards no work on the copy is due, so that calls are tried without it.
    pub(super) fn finish_work(&mut self) -> Result<(), HostFault> {
        // The quota would undo a repair, and the index would pass for one that does not differ.
        let quota = self.candidate.activate.limits.and_then(|limits| limits.max_bytes);
        if quota.is_some() {
            self.copy.fork.set_quota(u64::MAX);
        }
        let bytes_before = self.stored_bytes()?;

        let mut all = self.pending_work()?;
        // A conversion that fails would also stop the indexes of its map.
        // Unique indexes are next, because a hotfix may not have time for all.
        all.sort_by_key(|(name, work)| {
            (work.phase() != Phase::Rewrite, !self.is_unique(collection_of(name)))
        });
        let grows = all.iter().find(|(_, work)| !work.is_check && work.phase() != Phase::Delete);
        let grows = grows.map(|(name, _)| name.clone());
        for (name, work) in all {
            self.keep_if_unchanged(&name, collection_of(&name), &work)?;
            self.finish_one(&name, &work)?;

            // A check follows a build that other code has begun.
            let check_name = [&name, abi::CHECK].concat();
            if let Some(check) = self.work(&check_name)? {
                self.finish_one(&check_name, &check)?;
            }
        }

        let Some(max_bytes) = quota else { return Ok(()) };
        self.copy.fork.set_quota(max_bytes);
        let bytes = self.stored_bytes()?;
        if bytes > max_bytes.max(bytes_before) {
            self.report_quota(grows, bytes, max_bytes);
        }
        Ok(())
    }

    fn pending_work(&self) -> Result<Vec<(String, Work)>, HostFault> {
        let has_collections = self.candidate.module.declaration().is_some();
        let mut all = sdk_rows::all_work(&self.copy.fork.rows(), self.candidate.name())?;
        // Without a phase, it is the report of a check, or the mark of a copy.
        all.retain(|(_, work)| has_collections && work.phase() != Phase::Unspecified);
        Ok(all)
    }

    /// Runs the work with this name in `balsa.work`, for as long as that can find anything.
    fn finish_one(&mut self, name: &str, first: &Work) -> Result<(), HostFault> {
        let collection = collection_of(name);
        if let Err(Unfinished(why)) = self.run_work(name) {
            self.leave_work(collection, &why);
        }

        let left = self.work(name)?;
        if first.follows_conversion && self.has_agreed(collection, left.as_ref())? {
            self.review.unchanged_indexes.push(collection.into());
        }
        let Some(left) = left.filter(|left| left.phase() != Phase::Unspecified) else {
            return Ok(());
        };
        if !left.is_check
            || left.phase() == Phase::Fill
            || left.repaired + u64::from(left.failures) > 0
        {
            self.copy.incomplete_indexes.insert(collection.into());
        }
        self.copy.fork.suspend_work(name, left)
    }

    fn run_work(&mut self, name: &str) -> Result<(), Unfinished> {
        let collection = collection_of(name);
        let mut idle_entries = 0;
        while let Some(work) = self.work(name)?.filter(|work| work.phase() != Phase::Unspecified) {
            let is_compared =
                work.is_check && (self.is_unique(collection) || work.follows_conversion);
            if is_compared && work.repaired > 0 {
                self.review.note_changed(collection);
            }
            if work.failures > 0 {
                return Ok(self.report_failure(name, &work)?);
            }
            if !self.can_find_more(&work, collection) {
                return Ok(());
            }

            self.prepare(self.stage_of_work(collection, work.rows))?;
            let step = Work { step: work.step.min(STEP_ROWS), time_ms: 0, ..work };
            let (reply, _) = self.apply(|fork| fork.step_work(name, step.clone()))?;

            // A module notes the failure of a step in its work. Otherwise its whole alarm fails.
            idle_entries = if self.work(name)? == Some(step) { idle_entries + 1 } else { 0 };
            let view = self.copy.fork.view();
            let has_failed =
                view.alarms().any(|it| it.module == self.candidate.name() && it.failures > 0);
            if has_failed || outcome(&reply).is_none() || idle_entries > IDLE_ENTRIES_MAX {
                return Err(Unfinished("the module does not run the next step".into()));
            }
        }

        // After the last step of a check, only its report tells of repairs.
        let has_repaired = self.work(collection)?.is_some_and(|report| report.repaired > 0);
        if has_repaired && self.is_unique(collection) {
            self.review.note_changed(collection);
        }
        Ok(())
    }

    /// Whether further steps can change the result of the review.
    fn can_find_more(&self, work: &Work, collection: &str) -> bool {
        let is_thorough = self.is_thorough(collection);
        if !work.is_check {
            return is_thorough;
        }

        let has_repaired = work.repaired > 0;
        match work.phase() {
            _ if FailPoint::UncomparedIndex.is_on() => false,
            _ if self.review.kept_work.iter().any(|kept| kept == collection) => false,
            // The function of the index may fail for a row, and a unique index needs all keys.
            Phase::Fill => {
                is_thorough
                    || self.is_unique(collection)
                    || work.follows_conversion && !has_repaired
            }
            // A converted value may have lost its key. An earlier SDK begins with this phase.
            Phase::Sweep if !has_repaired => work.follows_conversion,
            // Only a new key can be a duplicate.
            _ => is_thorough && has_repaired,
        }
    }

    /// Whether the check of an index has compared all rows, and has repaired none.
    fn has_agreed(&self, index: &str, check: Option<&Work>) -> Result<bool, HostFault> {
        let report = self.work(index)?;
        Ok(check.is_none_or(|check| check.phase() == Phase::Verify && check.repaired == 0)
            && report.is_none_or(|report| report.is_check && report.repaired == 0))
    }

    fn report_failure(&mut self, name: &str, work: &Work) -> Result<(), HostFault> {
        let collection = collection_of(name);
        let finding = failure_of(collection, self.review.score.from_index);
        let message = describe_failure(&self.copy.fork, self.declared(collection), work)?;

        // Such an index would never take a new key again.
        let is_beyond_repair =
            work.phase() == Phase::Fill && work.repaired > 0 && self.is_unique(collection);
        let matters = self.is_thorough(collection)
            || self.candidate.urgency == Urgency::Hotfix && is_beyond_repair;
        let rejects = matters && !self.fails_already(name, work)?;
        if rejects {
            self.review.score.find(finding, String::new(), &message, None);
        } else {
            self.review.score.warn(finding, String::new(), &message);
        }

        let collection = collection.escape_debug();
        let what =
            format!("the background work on `{collection}`, after the row at which it stops");
        self.review.leave_unchecked(what);
        Ok(())
    }

    /// Whether the active version has the same collection, and fails in the same step.
    fn fails_already(&self, name: &str, work: &Work) -> Result<bool, HostFault> {
        let module = self.candidate.name();
        let real = self.real.view();
        let Some(active) = real.registry().get(module) else { return Ok(false) };
        let old = declared(&active.module).find(|old| old.name == collection_of(name));
        let Some((old, new)) = old.zip(self.declared(collection_of(name))) else {
            return Ok(false);
        };
        if (old.version, old.unique, &old.copy_of) != (new.version, new.unique, &new.copy_of) {
            return Ok(false);
        }

        let has_failed = |rows: &Txn| {
            Ok(sdk_rows::work(rows, module, name)?.is_some_and(|work| work.failures > 0))
        };
        // A step of a copy cannot run twice.
        if !new.copy_of.is_empty() {
            return has_failed(&Txn::new(real.state().clone()));
        }
        let mut fork = Fork::of(&real, &active.module, false, None)?;
        let step =
            Work { failures: 0, error: String::new(), duplicates: Vec::new(), ..work.clone() };
        fork.step_work(name, step)?;
        has_failed(&fork.rows())
    }

    /// `grows` is an index or a copy that would stop at the quota.
    fn report_quota(&mut self, grows: Option<String>, bytes: u64, max_bytes: u64) {
        let needs = format!("needs {bytes} bytes, above the quota of {max_bytes}");
        match grows.filter(|collection| self.is_thorough(collection)) {
            Some(collection) => {
                let finding = failure_of(&collection, self.review.score.from_index);
                let message = format!("the module {needs}; raise its max_bytes");
                self.review.score.find(finding, String::new(), &message, None);
            }
            None => self.review.warn(format!(
                "the repair of its indexes {needs}; a unique one takes no new keys until you raise \
                 max_bytes of the module"
            )),
        }
    }

    fn work(&self, name: &str) -> Result<Option<Work>, HostFault> {
        sdk_rows::work(&self.copy.fork.rows(), self.candidate.name(), name)
    }

    fn declared(&self, name: &str) -> Option<&Collection> {
        declared(&self.candidate.module).find(|collection| collection.name == name)
    }

    fn is_unique(&self, name: &str) -> bool {
        indexes(&self.candidate.module).any(|index| index.name == name && index.unique)
    }

    /// 0 for a module without a quota.
    fn stored_bytes(&self) -> Result<u64, HostFault> {
        Ok(self.copy.fork.view().usage(self.candidate.name())?.unwrap_or_default().bytes)
    }
}

/// From the name of a row in `balsa.work`.
fn collection_of(name: &str) -> &str {
    name.strip_suffix(abi::CHECK).unwrap_or(name)
}

pub(super) fn failure_of(collection: &str, index: u64) -> TrialFinding {
    let kind = TrialFindingKind::BackgroundWork.into();
    TrialFinding { kind, method: collection.into(), index, trap: 0 }
}

/// The duplicates that stop `work`, or its row and the module's error. That is users' data.
pub(super) fn describe_failure(
    fork: &Fork,
    collection: Option<&Collection>,
    work: &Work,
) -> Result<String, HostFault> {
    let Some(collection) = collection else { return Ok(work.error.clone()) };
    if !work.duplicates.is_empty() {
        let mut tasks = fork.view().tasks()?.into_iter();
        let stalled = tasks.find(|task| task.collection == collection.name && task.stalled);
        return Ok(stalled.map_or_else(|| work.error.clone(), |task| task.detail));
    }

    let scanned = match work.phase() {
        Phase::Fill if !collection.copy_of.is_empty() => &collection.copy_of,
        Phase::Fill if collection.kind() == abi::Kind::Index => &collection.map,
        _ => &collection.name,
    };
    let rows = fork.rows();
    let after = work.after.get(scanned.len() + 1..).unwrap_or_default();
    Ok(match sdk_rows::row_after(&rows, fork.name(), scanned, after)? {
        Some(row) => format!("at row {}: {}", describe_row(&rows, fork.name(), &row)?, work.error),
        None => work.error.clone(),
    })
}
