//! Alarms: calls that modules have scheduled. Backfills: migrations in steps.
//!
//! A module has one alarm at most, which is a row of the state. Once log time has reached it, the
//! leader logs an entry, and `balsa_alarm` runs like a call, with an index, fuel and a digest of
//! its own. It runs only if it is set and due, so an alarm that two leaders have logged runs once.
//!
//! An alarm that runs is no longer set, unless it sets itself again. One that fails has its writes
//! undone, and is retried a little later, or a day later if an operator had to skip it. Until then
//! it does not run, whatever calls set, unless its module is activated again. The alarm of a module
//! that does not serve, or does not take alarms, waits for one that does.
//!
//! A module can run many [tasks](super::tasks) on its alarm.
//!
//! The steps of a **backfill** run like alarms that are due at once. A step that leaves a token is
//! followed by another one. Until the last step has run, calls of the module are refused, and its
//! alarm waits. A new version that is activated before that begins its own backfill.

use std::collections::BTreeMap;
use std::sync::Arc;

use balsa_protocol::command as pb;
use balsa_sdk::abi::SMALL_STEP;
use bytes::Bytes;
use prost::Message;

use super::digest::Fold;
use super::execute::Job;
use super::versions::Feature;
use super::{ActiveModule, StateMachine, View, rows};
use crate::command::{Outcome, Reply};
use crate::storage::keys::{self, Key};
use crate::storage::{ReadView, Txn};
use crate::wasm::{Call, CallResult, Context, HostFault, Module};

/// Delay after the first failure. It doubles with each further one.
const RETRY_MS: u64 = 1_000;
const RETRY_MS_MAX: u64 = 60_000;
/// Delay after an alarm that stopped every node: time to fix the cause.
const SKIPPED_MS: u64 = 24 * 3600 * 1_000;

/// The alarms that are set, by module. Few, so all are held in memory beside their rows.
pub(super) type Alarms = BTreeMap<String, pb::NextAlarm>;

/// An alarm or a step of a backfill that is due.
pub(super) struct Ringing<'a> {
    pub(super) active: &'a ActiveModule,
    pub(super) row: pb::NextAlarm,
    /// No disk is full.
    pub(super) may_grow: bool,
}

/// The reply to the entry of an alarm that has ended like this.
pub(super) fn reply_of(rung: &CallResult) -> Reply {
    let (trap_detail, timing) = (rung.trap_detail.clone(), rung.timing());
    Reply { trap_detail, timing, ..Reply::with(&rung.outcome) }
}

/// Whether `module` exports the function that `row` schedules.
fn can_run(module: &Module, row: &pb::NextAlarm) -> bool {
    if row.backfill.is_some() { module.has_backfill() } else { module.takes_alarms() }
}

/// Those in `view`.
pub(super) fn load(view: &ReadView) -> Result<Alarms, HostFault> {
    let rows = rows::load_all::<pb::NextAlarm>(view, keys::alarms())?;
    Ok(rows.into_iter().map(|row| (row.module.clone(), row)).collect())
}

/// Notes a row that was written, if it is that of an alarm.
pub(super) fn note(alarms: &mut Arc<Alarms>, key: &[u8], value: Option<&[u8]>) {
    let Some(module) = keys::alarm_of(key) else { return };
    let alarms = Arc::make_mut(alarms);
    match value {
        Some(row) => {
            let row = pb::NextAlarm::decode(row).expect("only this file writes such rows");
            alarms.insert(module.to_owned(), row);
        }
        None => drop(alarms.remove(module)),
    }
}

/// The alarm of a module, as the running command sees it.
pub(super) fn alarm(txn: &Txn, module: &str) -> Result<Option<pb::NextAlarm>, HostFault> {
    txn.get(&Key::Alarm(module).encode())?.map(|row| rows::decode(&row)).transpose()
}

impl View {
    /// Sets the alarm of a module, as a part of the running command. 0 cancels it.
    pub(super) fn set_alarm(
        &self,
        txn: &mut Txn,
        module: &str,
        time_ms: u64,
    ) -> Result<(), HostFault> {
        let (key, before) = (Key::Alarm(module).encode(), alarm(txn, module)?);
        if time_ms == 0 {
            if before.is_some() {
                txn.delete(key);
            }
            return Ok(());
        }
        let now_ms = self.progress.time_ms;
        let row = before.unwrap_or_else(|| pb::NextAlarm {
            module: module.to_owned(),
            time_ms: now_ms,
            ..pb::NextAlarm::default()
        });
        // The earliest alarm runs first. So one that is to run at once comes after those that are
        // due already, and keeps its place if it is one of them.
        let time_ms = if time_ms > now_ms { time_ms } else { row.time_ms.min(now_ms) };
        let row = pb::NextAlarm { time_ms: time_ms.max(row.retry_ms), ..row };
        txn.put(key, row.encode_to_vec());
        Ok(())
    }

    /// Its log time, also if it waits for a backfill. `u64::MAX` if none is set.
    pub(super) fn alarm_ms(&self, txn: &Txn, module: &str) -> Result<u64, HostFault> {
        let time_ms = |row: &pb::NextAlarm| match row.backfill {
            Some(_) if row.alarm_ms == 0 => u64::MAX,
            Some(_) => row.alarm_ms,
            None => row.time_ms,
        };
        // Calls of methods begin without writes, and need not search the state.
        Ok(match txn.has_written() && txn.has_changed(&Key::Alarm(module).encode()) {
            true => alarm(txn, module)?.as_ref().map(time_ms),
            false => self.alarms.get(module).map(time_ms),
        }
        .unwrap_or(u64::MAX))
    }
}

impl StateMachine {
    /// Schedules the first or the next step of a backfill. The module's alarm waits for the last.
    pub(super) fn set_backfill(&mut self, module: &str, token: Bytes) -> Result<(), HostFault> {
        let row = pb::NextAlarm {
            module: module.to_owned(),
            time_ms: self.view.progress.time_ms,
            backfill: Some(token),
            alarm_ms: alarm(&self.txn, module)?.map_or(0, |alarm| alarm.time_ms),
            ..pb::NextAlarm::default()
        };
        self.txn.put(Key::Alarm(module).encode(), row.encode_to_vec());
        Ok(())
    }

    /// Stops a backfill. Returns whether there was one.
    pub(super) fn stop_backfill(&mut self, module: &str) -> bool {
        let row = self.view.alarms.get(module).filter(|row| row.backfill.is_some()).cloned();
        row.iter().for_each(|row| self.take_alarm(row));
        row.is_some()
    }

    /// The same for one that the running command may have begun. Returns its token.
    pub(super) fn pause_backfill(&mut self, module: &str) -> Result<Option<Bytes>, HostFault> {
        let row = alarm(&self.txn, module)?.filter(|row| row.backfill.is_some());
        row.iter().for_each(|row| self.take_alarm(row));
        Ok(row.and_then(|row| row.backfill))
    }

    /// Removes an alarm, or a step of a backfill. An alarm that waited for the step is set again.
    fn take_alarm(&mut self, row: &pb::NextAlarm) {
        let (module, time_ms) = (row.module.clone(), row.alarm_ms);
        let key = Key::Alarm(&module).encode();
        if time_ms == 0 {
            return self.txn.delete(key);
        }
        let alarm = pb::NextAlarm { module, time_ms, ..pb::NextAlarm::default() };
        self.txn.put(key, alarm.encode_to_vec());
    }

    /// Runs an alarm, or a step of a backfill. The reply has no outcome if it was not due: it ran
    /// already, or was set to a later time.
    pub(super) fn apply_alarm(
        &mut self,
        alarm: &pb::Alarm,
        context: Context,
        fold: &mut Fold,
    ) -> Result<Reply, HostFault> {
        let (name, registry) = (alarm.module.as_str(), self.view.registry.clone());
        let active = registry.get(name).zip(self.due_alarm(name));
        let Some((active, row)) = active.filter(|(active, row)| can_run(&active.module, row))
        else {
            return Ok(Reply::default());
        };
        let ringing = Ringing { active, row, may_grow: !alarm.bounded };
        let limits = self.view.limits_of(active);
        let (method, call) = match &ringing.row.backfill {
            Some(token) if token == SMALL_STEP && self.takes_batches(&active.module) => {
                return self.run_batches(ringing, context, fold);
            }
            Some(token) if token == SMALL_STEP && self.view.progress.has(Feature::Steps) => {
                return self.run_small_steps(ringing, context, fold);
            }
            Some(token) => ("backfill", Call::backfill(token.clone(), context, &limits)),
            None if active.module.has_tasks() && self.view.progress.has(Feature::Tasks) => {
                return self.run_tasks(ringing, context, fold);
            }
            None => ("alarm", Call::alarm(context, &limits)),
        };
        let rung = self.ring(&ringing, method, call)?;
        if !matches!(rung.outcome, Outcome::Ok(_)) {
            self.back_off(ringing.row);
        }
        Ok(reply_of(&rung))
    }

    /// The alarm of a module, if its time has come.
    pub(super) fn due_alarm(&self, module: &str) -> Option<pb::NextAlarm> {
        let row = self.view.alarms.get(module);
        row.filter(|row| row.time_ms <= self.view.progress.time_ms).cloned()
    }

    /// Takes the alarm, and runs an export for it. If that fails, neither has happened.
    pub(super) fn ring(
        &mut self,
        ringing: &Ringing<'_>,
        method: &str,
        call: Call,
    ) -> Result<CallResult, HostFault> {
        let Ringing { active, ref row, may_grow } = *ringing;
        self.take_alarm(row);
        let name = &row.module;
        let job = Job::new(name, active, method, may_grow);
        self.execute(job, call)
    }

    /// Retries an alarm that has failed, the later the more often it has.
    pub(super) fn back_off(&mut self, row: pb::NextAlarm) {
        let delay_ms = (RETRY_MS << row.failures.min(6)).min(RETRY_MS_MAX);
        self.postpone_alarm(row, delay_ms);
    }

    /// Sets an alarm again that has failed.
    fn postpone_alarm(&mut self, row: pb::NextAlarm, delay_ms: u64) {
        let time_ms = self.view.progress.time_ms.saturating_add(delay_ms);
        let failures = row.failures.saturating_add(1);
        let row = pb::NextAlarm { time_ms, retry_ms: time_ms, failures, ..row };
        self.txn.put(Key::Alarm(&row.module).encode(), row.encode_to_vec());
    }

    /// Postpones an alarm that an operator has skipped: the next attempt may stop every node again.
    pub(super) fn skip_alarm(&mut self, module: &str) {
        if let Some(row) = self.view.alarms.get(module).cloned() {
            self.postpone_alarm(row, SKIPPED_MS);
        }
    }

    /// Lets an alarm that waits after a failure run at once, since its module is activated.
    pub(super) fn retry_alarm(&mut self, module: &str) {
        let row = self.view.alarms.get(module).filter(|row| row.time_ms == row.retry_ms);
        if let Some(row) = row.cloned() {
            let row = pb::NextAlarm { time_ms: self.view.progress.time_ms, retry_ms: 0, ..row };
            self.txn.put(Key::Alarm(module).encode(), row.encode_to_vec());
        }
    }
}

impl View {
    /// The first alarm of those that can run: its module, and its log time.
    pub fn next_alarm(&self) -> Option<(&str, u64)> {
        let able = self.alarms.values().filter(|row| {
            self.registry.get(&row.module).is_some_and(|active| can_run(&active.module, row))
        });
        able.map(|row| (row.module.as_str(), row.time_ms)).min_by_key(|(_, time_ms)| *time_ms)
    }

    /// Whether the time of the module's alarm has come, or that of the next step of its backfill.
    pub fn is_due(&self, module: &str) -> bool {
        self.alarms.get(module).is_some_and(|row| row.time_ms <= self.progress.time_ms)
    }

    /// Whether a backfill of the module is under way. Until it is done, calls are refused.
    pub fn is_backfilling(&self, module: &str) -> bool {
        self.alarms.get(module).is_some_and(|row| row.backfill.is_some())
    }

    /// All alarms that are set, by module.
    pub fn alarms(&self) -> impl Iterator<Item = &pb::NextAlarm> {
        self.alarms.values()
    }
}
