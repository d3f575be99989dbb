//! Timers that run again after a restore.
//!
//! The earlier cluster may have run each timer that was due before the restore, and sent its effects.
//! So those are as old as the timer's due time, and a target may have forgotten their keys. The same
//! holds for the further parts of long work, which such a timer, or a handler that runs again, sets
//! for the present time.

use std::ops::ControlFlow;

use balsa_sdk::abi::{self, Kind};
use prost::Message;

use super::execute::Job;
use super::{StateMachine, gaps, rows};
use crate::command::REPEATS_APPLY_VERSION;
use crate::fail_point::FailPoint;
use crate::storage::keys::{self, Key};
use crate::wasm::{HostFault, Module, Written};

/// Timers that were overdue in the backup have run this long after the restore. Later ones with
/// such a time are new: a command can set any time in the past, to mean "at once".
const BACKLOG_MS: u64 = 7 * 24 * 3_600_000;

/// The time that a restore has lost. Times are log times, unless they say otherwise.
#[derive(Clone, Copy, Message)]
pub(super) struct LostTime {
    #[prost(uint64, tag = "1")]
    backup_ms: u64,
    #[prost(uint64, tag = "2")]
    restore_ms: u64,
    /// The first timer in the backup, if that was overdue. Otherwise `backup_ms`.
    #[prost(uint64, tag = "3")]
    first_due_ms: u64,
    /// How far running time was behind log time in the backup.
    #[prost(uint64, tag = "4")]
    outages_ms: u64,
    /// The running time of the last such timer in the backup. Later ones are new.
    #[prost(uint64, tag = "5")]
    last_running_ms: u64,
    #[prost(message, optional, tag = "6")]
    continued: Option<Continued>,
}

/// Repeated timers that were due from `since_ms` on have set others for these times.
#[derive(Clone, Copy, Message)]
struct Continued {
    #[prost(uint64, tag = "1")]
    from_ms: u64,
    #[prost(uint64, tag = "2")]
    until_ms: u64,
    #[prost(uint64, tag = "3")]
    since_ms: u64,
}

/// The time of a timer, by its clock.
#[derive(Clone, Copy)]
enum Due {
    Log(u64),
    Running(u64),
}

impl LostTime {
    /// From when on the earlier cluster may have run a timer that runs now.
    fn ran_since(&self, due: Due, now_ms: u64) -> Option<u64> {
        let due_ms = match (due, self.continued) {
            (Due::Log(ms), Some(it)) if (it.from_ms..=it.until_ms).contains(&ms) => {
                return Some(it.since_ms);
            }
            (Due::Log(ms), _) => ms,
            (Due::Running(ms), _) if ms <= self.last_running_ms => {
                ms.saturating_add(self.outages_ms)
            }
            (Due::Running(_), _) => return None,
        };

        let has_backlog = now_ms < self.restore_ms + BACKLOG_MS;
        let start_ms = if has_backlog { self.first_due_ms } else { self.backup_ms };
        (start_ms..=self.restore_ms).contains(&due_ms).then_some(due_ms)
    }

    fn continue_at(&mut self, now_ms: u64, since_ms: u64) {
        let first = Continued { from_ms: now_ms, until_ms: now_ms, since_ms };
        let continued = self.continued.get_or_insert(first);
        continued.until_ms = now_ms;
        continued.since_ms = continued.since_ms.min(since_ms);
    }
}

impl StateMachine {
    /// What a restore of this state at `restore_ms` loses. `None` if no module can have timers.
    pub(super) fn lost_time(&self, restore_ms: u64) -> Result<Option<LostTime>, HostFault> {
        let backup_ms = self.view.progress.time_ms;
        let restore_ms = restore_ms.max(backup_ms);
        if !self.view.registry.modules().any(Module::takes_alarms) {
            return Ok(None);
        }

        let outages_ms = backup_ms - self.view.progress.running_ms();
        let mut first_due_ms = self.view.alarms().map(|it| it.time_ms).fold(backup_ms, u64::min);
        let mut last_running_ms = 0;
        for (module, active) in self.view.registry.iter() {
            for (name, is_running) in timers(&active.module) {
                for time_ms in self.outer_times(module, name)? {
                    let behind_ms = if is_running { outages_ms } else { 0 };
                    first_due_ms = first_due_ms.min(time_ms.saturating_add(behind_ms));
                    last_running_ms = last_running_ms.max(if is_running { time_ms } else { 0 });
                }
            }
        }

        let continued = None;
        Ok(Some(LostTime {
            backup_ms,
            restore_ms,
            first_due_ms,
            outages_ms,
            last_running_ms,
            continued,
        }))
    }

    /// The first and the last time of a collection's timers, and of those that wait for a retry.
    fn outer_times(&self, module: &str, name: &str) -> Result<Vec<u64>, HostFault> {
        let failed = [&entries_prefix(module, abi::FAILED), name.as_bytes(), &[0]].concat();
        let mut times = Vec::new();
        for prefix in [entries_prefix(module, name), failed] {
            for reverse in [false, true] {
                self.txn.scan(
                    &prefix,
                    keys::after_prefix(&prefix).as_deref(),
                    reverse,
                    &mut |key, _| {
                        times.extend(time_of(&key[prefix.len()..]));
                        ControlFlow::Break(())
                    },
                )?;
            }
        }
        Ok(times)
    }

    /// After an alarm or a handler has succeeded: from when on the earlier cluster may have run it.
    pub(super) fn note_repeat(
        &mut self,
        job: Job<'_>,
        written: &Written,
    ) -> Result<Option<u64>, HostFault> {
        let is_known = self.view.progress.apply_version() >= REPEATS_APPLY_VERSION;
        if self.view.gaps.is_empty() || !is_known || FailPoint::AgeFromRestore.is_on() {
            return Ok(None);
        }

        let (key, now_ms) = (Key::Gaps.encode(), self.view.progress.time_ms);
        let mut row: gaps::Row = rows::decode(&self.txn.get(&key)?.unwrap_or_default())?;
        let since_ms = match job.answered {
            Some(effect) => self.view.handled_since(effect),
            None => self.due(job, written).and_then(|due| row.lost?.ran_since(due, now_ms)),
        };
        let Some(since_ms) = since_ms else { return Ok(None) };

        if let Some(lost) = &mut row.lost
            && self.has_set_for_now(job, written)?
        {
            lost.continue_at(now_ms, since_ms);
            self.txn.put(key, row.encode_to_vec());
        }
        Ok(Some(since_ms))
    }

    /// The time of the timer that an alarm has run. `None` for other work.
    fn due(&self, job: Job<'_>, written: &Written) -> Option<Due> {
        if !job.active.module.has_tasks() {
            return Some(Due::Log(self.view.alarms.get(job.name)?.time_ms));
        }

        let row = written.first_deleted.as_deref()?;
        timers(&job.active.module).find_map(|(name, is_running)| {
            let time_ms = time_of(row.strip_prefix(name.as_bytes())?.strip_prefix(&[1])?)?;
            Some(if is_running { Due::Running(time_ms) } else { Due::Log(time_ms) })
        })
    }

    /// Whether a call, or a module that it has called, has set a timer for the present time.
    fn has_set_for_now(&self, job: Job<'_>, written: &Written) -> Result<bool, HostFault> {
        let now_ms = self.view.progress.time_ms;
        if !job.active.module.has_tasks() {
            return Ok(written.alarm.is_some_and(|time_ms| (1..=now_ms).contains(&time_ms)));
        }

        for (module, active) in self.view.registry.iter() {
            for (name, _) in timers(&active.module) {
                let start = [&entries_prefix(module, name)[..], &now_ms.to_be_bytes()].concat();
                if self.txn.growth(&start, keys::after_prefix(&start).as_deref(), 0)? > 0 {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

/// The names of a module's timers, and whether each goes by running time.
fn timers(module: &Module) -> impl Iterator<Item = (&str, bool)> {
    let all = module.declaration().into_iter().flat_map(|it| &it.collections);
    let timers = all.filter(|it| matches!(it.kind(), Kind::Timer | Kind::Schedule));
    timers.map(|it| (&*it.name, it.running)).chain([(abi::ALARM, false)])
}

fn entries_prefix(module: &str, collection: &str) -> Vec<u8> {
    [&keys::state_prefix(module), collection.as_bytes(), &[1]].concat()
}

fn time_of(key: &[u8]) -> Option<u64> {
    key.first_chunk().copied().map(u64::from_be_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_timers_of_the_lost_time_and_their_further_parts_are_repeats() {
        let mut lost = LostTime {
            first_due_ms: 90,
            backup_ms: 100,
            restore_ms: 200,
            outages_ms: 30,
            last_running_ms: 120,
            continued: None,
        };
        lost.continue_at(210, 150);
        lost.continue_at(212, 160);

        let by_log = [0, 90, 150, 205, 211, 213].map(|ms| lost.ran_since(Due::Log(ms), 300));
        assert_eq!(by_log, [None, Some(90), Some(150), None, Some(150), None]);
        assert_eq!([120, 121].map(|ms| lost.ran_since(Due::Running(ms), 300)), [Some(150), None]);
        assert_eq!([90, 150].map(|ms| lost.ran_since(Due::Log(ms), u64::MAX)), [None, Some(150)]);
    }
}
