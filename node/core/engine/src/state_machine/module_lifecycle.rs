//! The lifecycle of a module in the log: uploaded, activated, refused, stopped, dropped.
//!
//! ```text
//!            Upload*            Activate                 Deactivate            Drop*
//!  nothing ─────────▶ uploaded ──────────▶ serving ◀───────────────▶ stopped ────────▶ nothing
//!                                │  ▲         Activate                (state kept)
//!                                ▼  └─ Activate (replaces it, `balsa_migrate` first)
//!                             refused (recorded; the old one still serves)
//! ```
//!
//! A change takes effect at one index, on every replica, or on none. It names the generation that
//! it was made for, so that it cannot undo a change that its leader has not seen. `balsa_init` or
//! `balsa_migrate` of the new module runs first, in the same overlay as commands: if it fails, it
//! leaves nothing behind and the old module still serves. Replicated limits bound what it may use.
//!
//! The leader has checked the module and the voters have compiled it before
//! (`leader/modules/change.rs`), so its code is in memory. A node that was away compiles it now,
//! and applies nothing until then.
//!
//! Every decision is a row of the history. Its texts come from the log or from the guest, never
//! from this binary, since other replicas may run another release.

use std::ops::ControlFlow;
use std::sync::Arc;

use balsa_protocol::command as pb;
use balsa_protocol::command::activation::Outcome as Event;
use balsa_protocol::ids::ModuleHash;
use balsa_protocol::limits::{DROP_BYTES_MAX, DROP_ROWS_MAX};
use bytes::Bytes;
use prost::Message;

use super::fork::Deviation;
use super::modules::kept_code;
use super::rows::corrupt;
use super::versions::Feature;
use super::wanted::{self, Decides};
use super::{ActiveModule, Registry, StateMachine, history, sdk_rows, uploads};
use crate::command::{Outcome, Refusal, Reply, TrapClass};
use crate::storage::keys::{self, Key};
use crate::wasm::{Call, CallResult, Context, Export, HostFault, Module, Rejection};

impl StateMachine {
    /// Activates a module under a name. The same code again changes nothing, whichever generation
    /// was expected.
    pub(super) fn apply_activate(
        &mut self,
        activate: &pb::Activate,
        context: Context,
    ) -> Result<Reply, HostFault> {
        let name = activate.name.as_str();
        let row = self.view.registry.row(name).cloned();
        let not_uploaded = Ok(Reply::refused(Refusal::NotUploaded, None));
        let Ok(hash) = ModuleHash::try_from(&activate.hash[..]) else { return not_uploaded };
        let is_this = |row: &pb::ActiveModule| {
            row.hash == hash.0[..]
                && row.serving() == pb::Serving::Serving
                && row.limits == activate.limits
                && row.config == activate.config
        };
        if Decides::from(activate).is_outdated(&self.txn)? {
            return Ok(Reply::refused(Refusal::GenerationMismatch, None));
        }
        if row.as_ref().is_some_and(is_this) {
            Decides::from(activate).accept(&mut self.txn, context.index);
            return Ok(Reply::ok());
        }
        if activate.expected_generation != row.as_ref().map_or(0, |row| row.generation) {
            return Ok(Reply::refused(Refusal::GenerationMismatch, None));
        }
        if row.as_ref().is_some_and(|row| row.serving() == pb::Serving::Dropping) {
            return Ok(Reply::refused(Refusal::ModuleDropping, None));
        }
        // Uploaded, or another module's code, perhaps of one that was stopped.
        let size = self.uploaded(hash).or_else(|| self.view.registry.size_of(hash));
        let Some(size) = size else { return not_uploaded };
        let change = Change { activate, row, hash, size, context };
        match self.load(&change)? {
            Ok(module) if self.is_check_outdated(activate, &module)? => {
                Ok(Reply::refused(Refusal::GenerationMismatch, None))
            }
            Ok(module) => self.replace(&change, module),
            // Other nodes may have taken it, so this one must not refuse it.
            Err(why) if why.is_of_this_node() => Err(cannot_load(name, &why)),
            Err(why) => self.refuse(&change, "", Refusal::InvalidModule, why.to_string()),
        }
    }

    fn load(&self, change: &Change<'_>) -> Result<Result<Module, Rejection>, HostFault> {
        let Change { activate, hash, size, .. } = *change;
        if let Some(module) = Module::compiled(&self.engine, hash) {
            return Ok(Ok(module));
        }
        let wasm = uploads::assemble(hash, size, |key| self.txn.get(key))?;
        let damaged =
            || corrupt(format!("the code that was uploaded for {} is not there", activate.name));
        Ok(Module::load(&self.engine, &wasm.ok_or_else(damaged)?))
    }

    /// Replaces the active module of this name, if there is one, by `module`.
    fn replace(&mut self, change: &Change<'_>, module: Module) -> Result<Reply, HostFault> {
        let (name, version) = (change.activate.name.as_str(), module.version());
        if let Some(objection) = Registry::misnamed(name, &module) {
            return self.refuse(change, version, Refusal::InvalidModule, objection);
        }
        if let Some(objection) = self.view.registry.taken(name, &module) {
            return self.refuse(change, version, Refusal::ServiceTaken, objection);
        }
        self.retry_alarm(name);
        let migrated = self.migrate(change, &module)?;
        let (fuel, writes, bytes) = migrated.as_ref().map_or((0, 0, 0), |migrated| {
            (migrated.fuel_used, migrated.written.count, migrated.written.bytes)
        });
        let is_new_code = migrated.is_some();
        let mut previous = self.previous(change, migrated.as_ref());
        if let Some(failed) = migrated.filter(has_failed) {
            return self.fail(change, version, failed, Export::Migrate);
        }
        let configured = match self.configure(change, &module)? {
            Some(failed) if has_failed(&failed) => {
                return self.fail(change, version, failed, Export::Configure);
            }
            ran => ran.map(|CallResult { fuel_used, written, .. }| pb::Configured {
                fuel: fuel_used,
                writes: written.count,
                bytes: written.bytes,
            }),
        };
        if let Some(previous) = &mut previous {
            previous.converted |= configured.is_some_and(|it| it.writes > 0);
        }
        self.continue_work(change.activate, &module)?;
        for index in &change.activate.changed_indexes {
            sdk_rows::report_difference(&mut self.txn, name, index)?;
        }
        for index in &change.activate.unchanged_indexes {
            sdk_rows::report_agreement(&mut self.txn, name, index)?;
        }
        if !self.room()?.fits(0) {
            // It is not recorded, so the leader tries again.
            self.txn.roll_back();
            return Ok(Reply::refused(Refusal::DiskFull, None));
        }
        let limits = change.activate.limits.unwrap_or_default();
        let counts_equal_effects = match &change.row {
            Some(old) => old.counts_equal_effects,
            None => self.view.progress.has(Feature::Repeats),
        };
        let tries_steps = is_new_code && self.deviation != Some(Deviation::UntriedSteps);
        if tries_steps && self.view.progress.has(Feature::Steps) {
            let active = ActiveModule {
                generation: change.context.index,
                module: module.clone(),
                limits,
                config: change.activate.config.clone(),
                counts_equal_effects,
            };
            if let Some(failed) = self.try_first_steps(name, &active, change.context)? {
                return self.fail(change, version, failed, Export::Backfill);
            }
        }
        if limits.max_bytes.is_none() {
            self.forget_usage(name)?;
        } else if let Some(exceeded) = self.charge_quota(name, limits.max_bytes)? {
            self.txn.roll_back();
            return self.refuse(change, version, Refusal::QuotaExceeded, exceeded);
        }
        if change.activate.must_fail {
            self.txn.roll_back();
            return Ok(Reply::refused(Refusal::GenerationMismatch, None));
        }

        let old = change.row.clone().unwrap_or_default();
        let row = pb::ActiveModule {
            name: name.to_owned(),
            generation: change.context.index,
            hash: change.hash.0.to_vec().into(),
            version: version.to_owned(),
            size: change.size,
            serving: pb::Serving::Serving.into(),
            // It stays so until the operator lets a module without `balsa_migrate` take the state
            // over. What `balsa_init` writes is not a migration.
            migrated: module.has_migrate() && (old.migrated || change.row.is_some() && writes > 0),
            limits: change.activate.limits,
            config: change.activate.config.clone(),
            previous,
            next_effect: Bytes::new(),
            counts_equal_effects,
        };
        if let Some(old) = &change.row {
            self.delete_code(old, Some(&row));
        }
        self.end_upload(change.hash);
        let (from_version, from_hash) = (old.version, old.hash);
        let activated = pb::Activated {
            from_version,
            from_hash,
            fuel,
            writes,
            bytes,
            configured,
            warning: None,
        };
        if !self.view.progress.has(Feature::LastingRejections) {
            wanted::reconsider(&mut self.txn, name)?;
        }
        Decides::from(change.activate).accept(&mut self.txn, change.context.index);
        let recorded = change.recorded(version, Event::Activated(activated));
        history::record(&mut self.txn, &recorded)?;
        self.txn.put(Key::Module(name).encode(), row.encode_to_vec());
        if module.measures_running_time() {
            self.view.progress.outages_ms.get_or_insert(0);
        }
        if module.follows_elections() {
            self.view.progress.note_election();
        }
        Arc::make_mut(&mut self.view.registry).set(row, Some(module));
        Ok(Reply::ok())
    }

    /// Runs `balsa_init` or `balsa_migrate`. Code that was only stopped has nothing to migrate. If
    /// the previous version has not finished its backfill, the new one begins its own.
    fn migrate(
        &mut self,
        change: &Change<'_>,
        module: &Module,
    ) -> Result<Option<CallResult>, HostFault> {
        let from = change.row.as_ref();
        if from.is_some_and(|row| row.hash == change.hash.0[..]) {
            return Ok(None);
        }
        let (name, version) = (&change.activate.name, from.map(|row| row.version.as_str()));
        let mut call = Call::transition(version, change.context, &self.view.limits_for(module));
        call.config.clone_from(&change.activate.config);
        call.situation.follows_undeclared = module.declaration().is_some()
            && self.view.registry.get(name).is_some_and(|old| old.module.declaration().is_none());
        let method = if from.is_some() { "migrate" } else { "init" };
        let was_backfilling = self.stop_backfill(name);
        let result = self.run(name, method, module, call)?;
        let may_begin =
            matches!(result.outcome, Outcome::Ok(_)) && result.written.backfill.is_none();
        if was_backfilling && may_begin && module.has_backfill() {
            self.set_backfill(name, Bytes::new())?;
        }
        Ok(Some(result))
    }

    /// Runs `balsa_configure`. An alarm that it sets waits for the end of a backfill.
    fn configure(
        &mut self,
        change: &Change<'_>,
        module: &Module,
    ) -> Result<Option<CallResult>, HostFault> {
        if !module.has_configure() {
            return Ok(None);
        }
        let pb::Activate { name, config, .. } = change.activate;
        // Other bytes than the call before it has got.
        let random = *blake3::hash(&change.context.random).as_bytes();
        let context = Context { random, ..change.context };
        let call = Call::transition(None, context, &self.view.limits_for(module));
        let call = Call { export: Export::Configure, config: config.clone(), ..call };
        let token = self.pause_backfill(name)?;
        let result = self.run(name, "configure", module, call)?;
        if let Some(token) = token.filter(|_| !has_failed(&result)) {
            self.set_backfill(name, token)?;
        }
        Ok(Some(result))
    }

    /// Refuses a change, because a call of its module has failed.
    fn fail(
        &mut self,
        change: &Change<'_>,
        version: &str,
        failed: CallResult,
        by: Export,
    ) -> Result<Reply, HostFault> {
        let refused = match failed.outcome {
            Outcome::Trap(class) => pb::Refused { trap: class as u32, ..Default::default() },
            Outcome::Status(status) => pb::Refused { status: Some(status), ..Default::default() },
            Outcome::Ok(_) | Outcome::Refused(_) => pb::Refused::default(),
        };
        let (refusal, fuel) = (Refusal::MigrationFailed, failed.fuel_used);
        let refused = pb::Refused {
            refusal: refusal as u32,
            fuel,
            by_configure: by == Export::Configure,
            by_step: by == Export::Backfill,
            ..refused
        };
        self.record_refused(change, version, refused)?;
        Ok(Reply::refused(refusal, failed.trap_detail))
    }

    /// The code to keep for a rollback. The same code with other limits keeps what it had.
    fn previous(
        &self,
        change: &Change<'_>,
        migrated: Option<&CallResult>,
    ) -> Option<pb::PreviousModule> {
        let old = change.row.as_ref()?;
        let Some(CallResult { written, .. }) = migrated else { return old.previous.clone() };
        // An alarm is how a long migration continues while the module serves.
        let schedules = written.backfill.is_some() || written.alarm.is_some_and(|time| time > 0);
        let keeps = self.view.progress.has(Feature::Rollback);
        keeps.then(|| pb::PreviousModule {
            hash: old.hash.clone(),
            version: old.version.clone(),
            size: old.size,
            config: old.config.clone(),
            converted: written.count > 0 || schedules || self.view.is_backfilling(&old.name),
        })
    }

    /// Deletes the code that `old` has kept, unless its successor or another module keeps it.
    fn delete_code(&mut self, old: &pb::ActiveModule, new: Option<&pb::ActiveModule>) {
        for (code, size) in kept_code(old) {
            let others = self.view.registry.rows().filter(|other| other.name != old.name);
            let is_kept = others.chain(new).flat_map(kept_code).any(|(kept, _)| kept == code);
            if !is_kept && let Ok(hash) = ModuleHash::try_from(&code[..]) {
                uploads::delete_parts(&mut self.txn, hash, size);
            }
        }
    }

    /// Refuses a change. `detail` is this node's text, for the proposer alone.
    fn refuse(
        &mut self,
        change: &Change<'_>,
        version: &str,
        refusal: Refusal,
        detail: String,
    ) -> Result<Reply, HostFault> {
        let refused = pb::Refused { refusal: refusal as u32, ..Default::default() };
        self.record_refused(change, version, refused)?;
        Ok(Reply::refused(refusal, Some(detail)))
    }

    fn record_refused(
        &mut self,
        change: &Change<'_>,
        version: &str,
        refused: pb::Refused,
    ) -> Result<(), HostFault> {
        let activate = change.activate;
        if !history::is_name(&activate.name) {
            return Ok(());
        }
        Decides::from(activate).refuse(&mut self.txn, change.context.index);
        history::record(&mut self.txn, &change.recorded(version, Event::Refused(refused)))
    }

    /// Refuses an activation that an operator has skipped, because it crashed every node. If its
    /// request stayed undecided, the next leader would log the same activation again.
    pub(super) fn skip_activation(
        &mut self,
        index: u64,
        activate: &pb::Activate,
    ) -> Result<(), HostFault> {
        let decides = Decides::from(activate);
        if activate.decision.is_none() || decides.is_outdated(&self.txn)? {
            return Ok(());
        }

        decides.refuse(&mut self.txn, index);
        let refused = pb::Refused { trap: TrapClass::Skipped as u32, ..Default::default() };
        let time_ms = self.view.progress.time_ms;
        let row = recorded(activate, index, time_ms, "", Event::Refused(refused));
        history::record(&mut self.txn, &row)
    }

    /// Records a refusal by the leader's check.
    pub(super) fn apply_refuse(
        &mut self,
        index: u64,
        refuse: pb::Refuse,
    ) -> Result<Reply, HostFault> {
        let generation = self.view.registry.row(&refuse.name).map_or(0, |row| row.generation);
        if !history::is_name(&refuse.name) {
            return Ok(Reply::refused(Refusal::UnknownModule, None));
        }
        let decides = Decides::from(&refuse);
        if refuse.expected_generation != generation || decides.is_outdated(&self.txn)? {
            return Ok(Reply::refused(Refusal::GenerationMismatch, None));
        }

        decides.refuse(&mut self.txn, index);
        let refused = pb::Refused {
            reason: refuse.reason,
            by_rehearsal: refuse.by_rehearsal,
            ..Default::default()
        };
        let recorded = pb::Activation {
            name: refuse.name,
            index,
            time_ms: self.view.progress.time_ms,
            hash: refuse.hash,
            version: refuse.version,
            source: refuse.source,
            proposed_by: refuse.proposed_by,
            outcome: Some(Event::Refused(refused)),
            trial: refuse.trial,
            pause_ms: 0,
        };
        history::record(&mut self.txn, &recorded)?;
        Ok(Reply::ok())
    }

    /// Stops serving a module. Its row, code and state stay.
    pub(super) fn apply_deactivate(
        &mut self,
        index: u64,
        stop: &pb::Deactivate,
    ) -> Result<Reply, HostFault> {
        let row = self.view.registry.row(&stop.name).cloned();
        let row = row.filter(|row| row.serving() == pb::Serving::Serving);
        if row.as_ref().is_some_and(|row| row.generation != stop.expected_generation) {
            return Ok(Reply::refused(Refusal::GenerationMismatch, None));
        }
        if stop.source() == pb::Source::Files {
            wanted::unlist(&mut self.txn, &stop.name, index);
        }
        if let Some(row) = row {
            self.record_end(index, &row, stop.source, &stop.proposed_by, Event::Stopped(true))?;
            self.retire(pb::ActiveModule { serving: pb::Serving::Stopped.into(), ..row });
        }
        Ok(Reply::ok())
    }

    fn record_end(
        &mut self,
        index: u64,
        row: &pb::ActiveModule,
        source: i32,
        proposed_by: &str,
        event: Event,
    ) -> Result<(), HostFault> {
        let recorded = pb::Activation {
            name: row.name.clone(),
            index,
            time_ms: self.view.progress.time_ms,
            hash: row.hash.clone(),
            version: row.version.clone(),
            source,
            proposed_by: proposed_by.to_owned(),
            outcome: Some(event),
            trial: None,
            pause_ms: 0,
        };
        history::record(&mut self.txn, &recorded)
    }

    fn retire(&mut self, row: pb::ActiveModule) {
        self.txn.put(Key::Module(&row.name).encode(), row.encode_to_vec());
        Arc::make_mut(&mut self.view.registry).set(row, None);
    }

    /// Deletes rows of a module that does not serve; with the last one, the module is deleted.
    pub(super) fn apply_drop(&mut self, index: u64, drop: &pb::Drop) -> Result<Reply, HostFault> {
        let Some(row) = self.view.registry.row(&drop.name).cloned() else {
            return Ok(Reply::refused(Refusal::UnknownModule, None));
        };
        if row.serving() == pb::Serving::Serving {
            return Ok(Reply::refused(Refusal::ModuleServes, None));
        }
        let (keys, more) = self.first_rows(&keys::state_prefix(&row.name))?;
        let rows = keys.len() as u64;
        keys.into_iter().for_each(|key| self.txn.delete(key));
        let next_effect = if more { Some(Bytes::new()) } else { self.drop_effects_of(&row)? };
        let more = next_effect.is_some();
        if let Some(next_effect) = next_effect {
            let serving = pb::Serving::Dropping.into();
            self.retire(pb::ActiveModule { serving, next_effect, ..row });
        } else {
            self.forget_usage(&row.name)?;
            self.forget_edits(&row.name)?;
            self.forget_footprints(&row.name)?;
            self.view.set_alarm(&mut self.txn, &row.name, 0)?;
            self.delete_code(&row, None);
            self.txn.delete(Key::Module(&row.name).encode());
            self.txn.delete(Key::Decided(&row.name).encode());
            Arc::make_mut(&mut self.view.registry).remove(&row.name);
            let source = pb::Source::Push.into();
            self.record_end(index, &row, source, &drop.proposed_by, Event::Dropped(true))?;
        }
        let dropped = pb::Dropped { rows, more };
        Ok(Reply::with(&Outcome::Ok(dropped.encode_to_vec().into())))
    }

    /// As many keys as one entry may delete, and whether there may be more.
    fn first_rows(&self, prefix: &[u8]) -> Result<(Vec<Vec<u8>>, bool), HostFault> {
        let (mut found, mut bytes, mut more) = (Vec::new(), 0, false);
        let end = keys::after_prefix(prefix);
        self.txn.scan(prefix, end.as_deref(), false, &mut |key, value| {
            found.push(key.to_vec());
            bytes += key.len() + value.len();
            more = found.len() >= DROP_ROWS_MAX || bytes >= DROP_BYTES_MAX;
            if more { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok((found, more))
    }

    /// Forgets that a desired state was refused.
    pub(super) fn apply_retry(&mut self, retry: &pb::Retry) -> Result<Reply, HostFault> {
        wanted::reconsider(&mut self.txn, &retry.name)?;
        Ok(Reply::ok())
    }
}

fn has_failed(result: &CallResult) -> bool {
    !matches!(result.outcome, Outcome::Ok(_))
}

/// A module that the log activated does not load on this node.
pub(super) fn cannot_load(name: &str, why: &Rejection) -> HostFault {
    HostFault(format!(
        "module {name}, which the log activated, cannot be loaded on this node: {why}"
    ))
}

/// An activation that is being applied.
struct Change<'a> {
    activate: &'a pb::Activate,
    /// The module that has the name now.
    row: Option<pb::ActiveModule>,
    hash: ModuleHash,
    size: u64,
    context: Context,
}

impl Change<'_> {
    fn recorded(&self, version: &str, outcome: Event) -> pb::Activation {
        recorded(self.activate, self.context.index, self.context.time_ms, version, outcome)
    }
}

/// The row of the history for the entry `activate`.
fn recorded(
    activate: &pb::Activate,
    index: u64,
    time_ms: u64,
    version: &str,
    outcome: Event,
) -> pb::Activation {
    pb::Activation {
        name: activate.name.clone(),
        index,
        time_ms,
        hash: activate.hash.clone(),
        version: version.to_owned(),
        source: activate.source,
        proposed_by: activate.proposed_by.clone(),
        outcome: Some(outcome),
        trial: activate.trial.clone(),
        pause_ms: activate.pause_ms,
    }
}
