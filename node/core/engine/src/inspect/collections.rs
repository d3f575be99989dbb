//! What modules do by themselves: work in steps, timers, and entries that fail.
//!
//! The SDK keeps this in rows of the module's state (`balsa_sdk::abi`). A module can write anything
//! there, and any client can ask for the status. So only few rows are read, and those that do not
//! decode are left out; `balsa module rows` shows them.

use std::ops::ControlFlow;

use balsa_protocol::admin::Task;
use balsa_protocol::command::NextAlarm;
use balsa_sdk::Key;
use balsa_sdk::abi::{self, Declaration, Failure, Kind, Phase, Work};
use prost::Message;

use super::typed_keys;
use crate::state_machine::{View, sdk_rows};
use crate::storage::{Txn, keys};
use crate::wasm::{HostFault, Module};

/// Collections of a module whose work, or whose next timer, is shown.
const COLLECTIONS_MAX: usize = 64;
/// Failing entries of a module that are counted.
const FAILING_MAX: usize = 100;
/// Bytes of a module's rows after which a scan ends.
const SCAN_BYTES_MAX: usize = 256 * 1024;
/// Characters of a name, a key or an error.
const TEXT_MAX: usize = 300;

/// The values of [`Task::kind`].
pub mod kind {
    /// An index is built.
    pub const INDEX: &str = "index";
    /// An index serves while it is compared with its map, or was repaired by that.
    pub const CHECK: &str = "check";
    /// A map is copied to another one, which is to replace it.
    pub const COPY: &str = "copy";
    /// Values get another version.
    pub const REWRITE: &str = "rewrite";
    /// The rows of a collection are deleted.
    pub const DELETE: &str = "delete";
    /// A migration in steps.
    pub const BACKFILL: &str = "backfill";
    /// A plain alarm.
    pub const ALARM: &str = "alarm";
    /// A timer, or the first entry of a schedule.
    pub const TIMER: &str = "timer";
    /// Entries of schedules whose handler has failed.
    pub const RETRY: &str = "retry";
}

/// The [`Task::phase`] of a check that has ended, and has repaired rows.
pub const DONE: &str = "done";

/// The rows of a module that declares its collections.
struct Declared<'a> {
    view: &'a View,
    module: &'a str,
    declaration: &'a Declaration,
}

impl View {
    /// The tasks of the modules that serve, without their `text`. `late_ms` includes outages, and
    /// only duplicates make one `stalled`.
    pub fn tasks(&self) -> Result<Vec<Task>, HostFault> {
        let mut all = Vec::new();
        for (module, active) in self.registry().iter() {
            let mut tasks = Vec::new();
            if let Some(declaration) = active.module.declaration() {
                let declared = Declared { view: self, module, declaration };
                tasks = [declared.work()?, declared.timers()?, declared.failing()?].concat();
            }
            if self.is_backfilling(module) {
                // They wait for its end.
                tasks.iter_mut().for_each(|task| task.late_ms = 0);
            }
            let alarm = self.alarms().find(|row| row.module == module);
            let mut alarm = alarm.and_then(|row| self.alarm(row, &active.module));
            if let Some(step) =
                alarm.as_mut().filter(|it| it.kind == kind::BACKFILL && it.failures > 0)
            {
                step.detail = describe_next_step(&Txn::new(self.state().clone()), module)?;
            }
            let tasks = alarm.into_iter().chain(tasks);
            all.extend(tasks.map(|task| Task { module: module.into(), ..task }));
        }
        Ok(all)
    }

    /// With a declaration, the alarm only serves the other tasks, and is shown if it fails.
    fn alarm(&self, row: &NextAlarm, module: &Module) -> Option<Task> {
        let is_own = module.declaration().is_none() || row.failures > 0;
        let kind = match row.backfill {
            Some(_) => module.has_backfill().then_some(kind::BACKFILL),
            None => (module.takes_alarms() && is_own).then_some(kind::ALARM),
        };
        Some(Task { failures: row.failures, ..self.task_at(kind?, "", row.time_ms) })
    }

    fn task_at(&self, kind: &str, collection: &str, time_ms: u64) -> Task {
        let late_ms = self.progress().time_ms.saturating_sub(time_ms);
        Task {
            kind: kind.into(),
            collection: line(collection),
            time_ms,
            late_ms,
            ..Task::default()
        }
    }
}

impl Declared<'_> {
    /// Calls `visit` with the first rows of a map: the key in the module's state, the key in the
    /// map, and the value. Returns whether there are more.
    fn each(
        &self,
        name: &str,
        mut rows_left: usize,
        mut visit: impl FnMut(&[u8], &[u8], &[u8]),
    ) -> Result<bool, HostFault> {
        let prefix = keys::state_prefix(self.module);
        let [start, end] = [1, 2].map(|last| [&prefix, name.as_bytes(), &[last]].concat());
        let (mut bytes, mut has_more) = (0, false);
        self.view.state().each(&start, Some(&end), |key, value| {
            has_more = rows_left == 0 || bytes > SCAN_BYTES_MAX;
            if has_more {
                return ControlFlow::Break(());
            }
            (rows_left, bytes) = (rows_left - 1, bytes + key.len() + value.len());
            visit(&key[prefix.len()..], &key[start.len()..], value);
            ControlFlow::Continue(())
        })?;
        Ok(has_more)
    }

    fn work(&self) -> Result<Vec<Task>, HostFault> {
        let mut tasks = Vec::new();
        self.each(abi::WORK, COLLECTIONS_MAX, |_, mut key, value| {
            let read = String::read(&mut key).zip(Work::decode(value).ok());
            let Some((key, work)) = read else { return };
            let name = key.strip_suffix(abi::CHECK).unwrap_or(&key);
            // The report of a check comes first, and counts only once that has ended.
            tasks.retain(|it: &Task| it.phase != DONE || it.collection != name);
            tasks.extend(self.of_work(name, &work));
        })?;
        Ok(tasks)
    }

    fn of_work(&self, name: &str, work: &Work) -> Option<Task> {
        let declared = self.declaration.collections.iter().find(|it| it.name == name);
        let copy_of = declared.map_or("", |it| it.copy_of.as_str());
        let index = match copy_of {
            _ if work.is_check => kind::CHECK,
            "" => kind::INDEX,
            _ => kind::COPY,
        };
        let (kind, phase) = match work.phase() {
            Phase::Sweep => (index, "sweep"),
            Phase::Fill => (index, "fill"),
            Phase::Verify => (index, "verify"),
            Phase::Rewrite => (kind::REWRITE, ""),
            Phase::Delete => (kind::DELETE, ""),
            Phase::Unspecified if work.is_check => {
                let task = self.view.task_at(kind::CHECK, name, 0);
                return Some(Task {
                    phase: DONE.into(),
                    repaired: work.repaired,
                    late_ms: 0,
                    ..task
                });
            }
            Phase::Unspecified => return None,
        };
        let duplicates = match &work.duplicates[..] {
            [one, other, ..] => {
                let [key, one, other] = [("key", one), ("entry", one), ("entry", other)]
                    .map(|(part, row)| self.part(row, part).unwrap_or_else(|| raw(row)));
                Some(format!("the entries {one} and {other} both have the key {key}"))
            }
            _ => None,
        };
        Some(Task {
            phase: phase.into(),
            copy_of: if kind == kind::COPY { line(copy_of) } else { String::new() },
            count: work.rows,
            repaired: work.repaired,
            late_ms: self.view.progress().time_ms.saturating_sub(work.progress_ms),
            failures: work.failures,
            stalled: duplicates.is_some(),
            detail: duplicates.unwrap_or_else(|| line(&work.error)),
            ..self.view.task_at(kind, name, work.time_ms)
        })
    }

    fn timers(&self) -> Result<Vec<Task>, HostFault> {
        let all = self.declaration.collections.iter();
        let timers = all.filter(|it| matches!(it.kind(), Kind::Schedule | Kind::Timer));
        let timers = timers.take(COLLECTIONS_MAX).map(|it| (&*it.name, it.running));
        let outages_ms = self.view.progress().time_ms - self.view.progress().running_ms();
        let mut tasks = Vec::new();
        for (name, is_running) in timers.chain([(abi::ALARM, false)]) {
            let (kind, shown) =
                if name == abi::ALARM { (kind::ALARM, "") } else { (kind::TIMER, name) };
            self.each(name, 1, |row, mut key, _| {
                let Some(time_ms) = u64::read(&mut key) else { return };
                let time_ms = time_ms.saturating_add(if is_running { outages_ms } else { 0 });
                let detail = self.part(row, "key").map(|key| format!("key {key}"));
                let task = self.view.task_at(kind, shown, time_ms);
                tasks.push(Task { detail: detail.unwrap_or_default(), ..task });
            })?;
        }
        Ok(tasks)
    }

    /// One task for all, which names the first of those that have failed most often.
    fn failing(&self) -> Result<Vec<Task>, HostFault> {
        let (mut count, mut worst) = (0, None::<(Vec<u8>, String, Failure)>);
        let has_more = self.each(abi::FAILED, FAILING_MAX, |row, mut key, value| {
            let read = String::read(&mut key).zip(Failure::decode(value).ok());
            let Some((name, failure)) = read else { return };
            count += 1;
            if worst.as_ref().is_none_or(|(.., worst)| failure.failures > worst.failures) {
                worst = Some((row.to_vec(), name, failure));
            }
        })?;
        let Some((row, name, failure)) = worst else { return Ok(Vec::new()) };
        let key = self.part(&row, "key").map(|key| format!("key {key}: ")).unwrap_or_default();
        Ok(vec![Task {
            count,
            has_more,
            failures: failure.failures,
            detail: key + &line(&failure.error),
            ..self.view.task_at(kind::RETRY, &name, failure.retry_ms)
        }])
    }

    /// A part of a stored key, in JSON.
    fn part(&self, row: &[u8], name: &str) -> Option<String> {
        let parts = typed_keys::read(self.declaration, row).ok()?.parts;
        parts.iter().find(|(own, _)| *own == name).map(|(_, part)| line(&part.to_string()))
    }
}

/// The migration whose step is next, and its row. Empty if it has no name.
pub fn describe_next_step(txn: &Txn, module: &str) -> Result<String, HostFault> {
    let Some(step) = sdk_rows::next_step(txn, module)? else { return Ok(String::new()) };
    let migration = format!("migration `{}`", line(&step.migration));
    let Some(row) = step.row else { return Ok(migration) };
    Ok(format!("{migration} at row {}", describe_row(txn, module, &row)?))
}

/// A key in the state of a module, such as ``7 of `orders` ``.
pub fn describe_row(txn: &Txn, module: &str, row: &[u8]) -> Result<String, HostFault> {
    // The record also has the earlier maps that a migration copies.
    let collections = sdk_rows::record(txn, module)?.collections;
    let declaration = Declaration { collections, ..Declaration::default() };
    let typed = typed_keys::read(&declaration, row).ok();
    Ok(match typed.as_ref().and_then(|it| Some((it.name, it.parts.first()?))) {
        Some((map, (_, key))) => format!("{} of `{}`", line(&key.to_string()), line(map)),
        None => raw(row),
    })
}

fn raw(key: &[u8]) -> String {
    line(&key[..key.len().min(TEXT_MAX + 1)].escape_ascii().to_string())
}

/// A module's text as one short line.
fn line(text: &str) -> String {
    let mut line = String::new();
    for (at, c) in text.chars().enumerate() {
        match c {
            _ if at == TEXT_MAX => return line + "...",
            _ if c.is_control() => line.extend(c.escape_default()),
            _ => line.push(c),
        }
    }
    line
}
