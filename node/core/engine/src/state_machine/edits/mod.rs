//! Rows that an operator puts and removes, through the module's `balsa_edit`.
//!
//! An edit is a kind of entry, and no method, so nothing that calls methods reaches it. It has the
//! limits and the quota of a command.
//!
//! Idempotency keys expire too soon for an import that resumes the next day. So each module has a
//! row with its last edits, written together with them. It answers retries, and has the position of
//! each import.

mod report;

pub use self::report::{describe_edit, edit_result};

use balsa_protocol::admin::{EditRowsRequest, EditRowsResponse, ModuleSchema};
use balsa_protocol::command as pb;
use balsa_protocol::limits::RECENT_EDITS_MAX;
use balsa_sdk::abi::{Edit, Edited};
use bytes::Bytes;
use prost::Message;

use super::alarms::reply_of;
use super::execute::Job;
use super::versions::Feature;
use super::{ActiveModule, StateMachine, View, rows, sdk_rows};
use crate::command::{Outcome, Refusal, Reply};
use crate::inspect::Conversions;
use crate::storage::Txn;
use crate::storage::keys::Key;
use crate::wasm::{Call, Context, HostFault};

impl StateMachine {
    /// The outcome of a success is a [`pb::RecentEdit`].
    pub(super) fn apply_edit(
        &mut self,
        edit: &pb::EditRows,
        context: Context,
    ) -> Result<Reply, HostFault> {
        let name = edit.module.as_str();
        let key = Key::Edits(name).encode();
        let mut recent: pb::RecentEdits = rows::decode(&self.txn.get(&key)?.unwrap_or_default())?;
        if let Some(first) = recent.edits.iter().find(|it| it.request_id == edit.request_id) {
            return Ok(Reply { index: first.index, replayed: true, ..success(first) });
        }
        let registry = self.view.registry.clone();
        let Some(active) = registry.get(name) else {
            let why = format!("module {name} is not active");
            return Ok(Reply::refused(Refusal::UnknownModule, Some(why)));
        };
        if let Some((refusal, why)) = self.view.refuses_edit(edit, active, &recent) {
            return Ok(Reply::refused(refusal, Some(format!("module {name} {why}"))));
        }
        if self.view.is_backfilling(name) && !self.corrects_failing_row(edit)? {
            let why = format!("module {name} is converting its data; retry later");
            return Ok(Reply::refused(Refusal::Backfilling, Some(why)));
        }

        // An alarm that the edit sets waits for the migration, which then goes on at once.
        let token = self.pause_backfill(name)?;
        let job = Job::new(name, active, "edit", !edit.bounded);
        let call = Call::edit(edit.edit.clone(), context, &self.view.limits_of(active));
        let result = self.execute(job, call)?;
        let Outcome::Ok(output) = &result.outcome else { return Ok(reply_of(&result)) };
        if let Some(token) = token {
            self.set_backfill(name, token)?;
        }

        // The counts are only shown, so a module need not give them.
        let Edited { changed, unchanged } = Edited::decode(&output[..]).unwrap_or_default();
        let records_migrations =
            !edit.import_id.is_empty() && self.view.progress.has(Feature::Positions);
        let done = pb::RecentEdit {
            request_id: edit.request_id,
            index: context.index,
            changed,
            unchanged,
            import_id: edit.import_id.clone(),
            position: edit.to,
            migrations: records_migrations
                .then(|| migrations(&self.txn, name, active))
                .transpose()?,
        };
        let reply = Reply { timing: result.timing(), ..success(&done) };
        remember(&mut recent.edits, done);
        self.txn.put(key, recent.encode_to_vec());
        Ok(reply)
    }

    /// Whether an edit has only the row at which a migration has stopped. Of any other row, the
    /// operator could not tell whether it is converted.
    fn corrects_failing_row(&self, edit: &pb::EditRows) -> Result<bool, HostFault> {
        let has_failed = self.view.alarms.get(&edit.module).is_some_and(|step| step.failures > 0);
        let is_known = self.view.progress.has(Feature::Corrections);
        if !has_failed || !is_known || !edit.import_id.is_empty() {
            return Ok(false);
        }

        let failing = sdk_rows::next_step(&self.txn, &edit.module)?.and_then(|step| step.row);
        let rows = Edit::decode(edit.edit.clone()).unwrap_or_default().rows;
        Ok(matches!(&rows[..], [row] if failing.is_some_and(|key| row.key == key)))
    }

    /// Forgets the edits of a module whose state is dropped.
    pub(super) fn forget_edits(&mut self, name: &str) -> Result<(), HostFault> {
        let key = Key::Edits(name).encode();
        // Only where there are any: each write changes the digest.
        if self.txn.value_len(&key)?.is_some() {
            self.txn.delete(key);
        }
        Ok(())
    }
}

impl View {
    /// Why an edit must not run. The text follows the name of the module.
    fn refuses_edit(
        &self,
        edit: &pb::EditRows,
        active: &ActiveModule,
        recent: &pb::RecentEdits,
    ) -> Option<(Refusal, &'static str)> {
        if !active.module.takes_edits() {
            let why = "does not let operators edit its rows; push a version that sets `editable`";
            Some((Refusal::UnknownMethod, why))
        } else if edit.module_hash != active.module.hash().0[..] {
            Some((Refusal::GenerationMismatch, "has another version than the rows were made for"))
        } else if position(recent, &edit.import_id) != edit.from {
            Some((Refusal::OutOfTurn, "has this import at another position; does it run twice?"))
        } else {
            None
        }
    }

    /// How far an import into a module has come; 0 if it is not known.
    pub fn import_position(&self, module: &str, import_id: &Bytes) -> Result<u64, HostFault> {
        let recent = rows::load(&self.state, Key::Edits(module))?.unwrap_or_default();
        Ok(position(&recent, import_id))
    }

    /// The answer to a request that only asks, if its module is active.
    pub fn describe_import(
        &self,
        request: &EditRowsRequest,
    ) -> Result<Option<EditRowsResponse>, HostFault> {
        let Some(mut schema) = self.module_schema(&request.module) else { return Ok(None) };
        let Conversions { finished, running, unnamed_by, .. } =
            self.conversions(&request.module)?;
        let now = pb::Migrations { names: [finished, running].concat(), unnamed_by };

        let recent = rows::load(&self.state, Key::Edits(&request.module))?.unwrap_or_default();
        let last = last_batch(&recent, &request.import_id).cloned().unwrap_or_default();
        let position_migrations = match last.migrations {
            None if is_import(&last) => {
                self.migrations_before(&request.module, last.index, &now)?
            }
            recorded => recorded,
        };

        schema.migrations = Some(now);
        schema.footprints = self.footprints(&request.module)?;
        Ok(Some(EditRowsResponse {
            index: self.index(),
            position: last.position,
            position_migrations,
            schema: Some(schema),
            ..EditRowsResponse::default()
        }))
    }

    /// For a position that records no migrations: `now` without those of the active version, if they
    /// have certainly run after `index`.
    fn migrations_before(
        &self,
        module: &str,
        index: u64,
        now: &pb::Migrations,
    ) -> Result<Option<pb::Migrations>, HostFault> {
        let record = sdk_rows::record(&Txn::new(self.state().clone()), module)?;
        if record.migrated_index <= index || record.migrating.is_empty() {
            return Ok(None);
        }

        let mut before = now.clone();
        before.names.retain(|name| !record.migrating.contains(name));
        Ok(Some(before))
    }

    /// What it takes to encode rows for a module, if it is active. It reads only memory.
    pub fn module_schema(&self, name: &str) -> Option<ModuleSchema> {
        let active = self.registry.get(name)?;
        let module = &active.module;
        Some(ModuleSchema {
            hash: module.hash().0.to_vec().into(),
            version: module.version().into(),
            declaration: module.declaration().map(|it| it.encode_to_vec().into()),
            descriptors: module.descriptors().encode_to_vec().into(),
            takes_edits: module.takes_edits(),
            fuel: self.limits_of(active).command_fuel,
            time_ms: self.progress.time_ms,
            running_ms: self.progress.running_ms(),
            migrations: None,
            footprints: Vec::new(),
        })
    }
}

fn success(edit: &pb::RecentEdit) -> Reply {
    Reply::with(&Outcome::Ok(edit.encode_to_vec().into()))
}

fn position(recent: &pb::RecentEdits, import_id: &Bytes) -> u64 {
    last_batch(recent, import_id).map_or(0, |it| it.position)
}

fn last_batch<'a>(recent: &'a pb::RecentEdits, import_id: &Bytes) -> Option<&'a pb::RecentEdit> {
    recent.edits.iter().find(|it| is_import(it) && it.import_id == *import_id)
}

fn migrations(txn: &Txn, name: &str, active: &ActiveModule) -> Result<pb::Migrations, HostFault> {
    let names = active.module.declaration().map(|it| it.migrations.clone()).unwrap_or_default();
    Ok(pb::Migrations { names, unnamed_by: sdk_rows::record(txn, name)?.last_unnamed().into() })
}

fn is_import(edit: &pb::RecentEdit) -> bool {
    !edit.import_id.is_empty()
}

/// Imports and other edits are counted apart, so that corrections do not displace a paused import.
fn remember(recent: &mut Vec<pb::RecentEdit>, new: pb::RecentEdit) {
    recent.retain(|it| !is_import(it) || it.import_id != new.import_id);
    let is_alike = |it: &pb::RecentEdit| is_import(it) == is_import(&new);
    if recent.iter().filter(|it| is_alike(it)).count() >= RECENT_EDITS_MAX
        && let Some(oldest) = recent.iter().position(is_alike)
    {
        recent.remove(oldest);
    }
    recent.push(new);
}
