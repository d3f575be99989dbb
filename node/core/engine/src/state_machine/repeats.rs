//! Timers that run again after a restore.
//!
//! The earlier cluster may have run each timer that was due before the restore, and sent its effects.
//! So those are as old as the timer's due time, and a target may have forgotten their keys. The same
//! holds for the further parts of long work, which such a timer, or a handler that runs again, sets
//! for the present time.
//!
//! Running time goes on from the backup, so its timers run again one by one, long after the restore.
//! Those in the backup are repeats, and so are all that a repeat sets, such as its next occurrence.
//!
//! A target recognizes a repeated effect only by its idempotency key. A key is *stable* if the
//! module has named it, or if it is derived from the timer and the request alone. Other keys are
//! random, or change when the run sends one request more or less. A leader sends no repeat with
//! such a key before an operator has approved it.

use std::ops::ControlFlow;

use balsa_protocol::command as pb;
use balsa_sdk::abi::{self, Kind};
use prost::Message;

use super::execute::Job;
use super::versions::Feature;
use super::{StateMachine, View, gaps, rows};
use crate::fail_point::FailPoint;
use crate::storage::keys::{self, Key};
use crate::wasm::{HostFault, Module, Written};

/// Timers that were overdue in the backup have run this long after the restore. Later ones with
/// such a time are new: a command can set any time in the past, to mean "at once".
const BACKLOG_MS: u64 = 7 * 24 * 3_600_000;

/// The time that a restore has lost. Times are log times, unless they say otherwise.
#[derive(Clone, Message)]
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
    /// At most one for each collection of timers.
    #[prost(message, repeated, tag = "6")]
    continued: Vec<Continued>,
}

/// Repeated timers that were due from `since_ms` on have set others for these times, by their clock.
#[derive(Clone, Message)]
struct Continued {
    #[prost(uint64, tag = "1")]
    from_ms: u64,
    #[prost(uint64, tag = "2")]
    until_ms: u64,
    #[prost(uint64, tag = "3")]
    since_ms: u64,
    /// As in [`Due`].
    #[prost(bytes, tag = "4")]
    timers: Vec<u8>,
}

/// The time of a timer, by its clock.
struct Due {
    /// The prefix of the rows of its collection.
    timers: Vec<u8>,
    time_ms: u64,
    is_running: bool,
}

impl Due {
    fn of_alarm(module: &str, time_ms: u64) -> Self {
        Self { timers: entries_prefix(module, abi::ALARM), time_ms, is_running: false }
    }
}

impl LostTime {
    /// From when on the earlier cluster may have run a timer that runs now.
    fn ran_since(&self, due: &Due, now_ms: u64) -> Option<u64> {
        let continued = self.continued.iter().find(|it| it.timers == due.timers);
        let continued = continued.filter(|it| (it.from_ms..=it.until_ms).contains(&due.time_ms));
        let due_ms = match (due.is_running, continued) {
            (false, Some(it)) => return Some(it.since_ms),
            (false, None) => due.time_ms,
            (true, None) if due.time_ms > self.last_running_ms => return None,
            (true, _) => due.time_ms.saturating_add(self.outages_ms),
        };

        let has_backlog = now_ms < self.restore_ms + BACKLOG_MS;
        let start_ms = if has_backlog { self.first_due_ms } else { self.backup_ms };
        (start_ms..=self.restore_ms).contains(&due_ms).then_some(due_ms)
    }

    /// Notes a timer that a repeat from `since_ms` has set.
    fn continue_with(&mut self, Due { timers, time_ms, .. }: Due, since_ms: u64) {
        let Some(known) = self.continued.iter_mut().find(|it| it.timers == timers) else {
            let first = Continued { from_ms: time_ms, until_ms: time_ms, since_ms, timers };
            return self.continued.push(first);
        };

        known.from_ms = known.from_ms.min(time_ms);
        known.until_ms = known.until_ms.max(time_ms);
        known.since_ms = known.since_ms.min(since_ms);
    }
}

impl View {
    /// Whether the cluster before a restore may have sent `effect` under another idempotency key.
    pub fn may_have_had_another_key(&self, effect: &pb::Effect) -> bool {
        effect.repeats_ms.is_some()
            && !effect.has_stable_key.unwrap_or_else(|| self.seems_to_have_stable_key(effect))
    }

    /// Judges a row of apply version 12, which does not say whether its key is stable.
    fn seems_to_have_stable_key(&self, effect: &pb::Effect) -> bool {
        if self.registry.row(&effect.module).is_some_and(|row| row.counts_equal_effects) {
            return true;
        }

        // A module that can withdraw effects has this flag on all of them, not only on named ones.
        let may_withdraw = self.registry.get(&effect.module).is_none_or(|it| it.module.withdraws());
        effect.is_withdrawable && !(may_withdraw && has_shape_of_uuid(&effect.key))
    }
}

fn has_shape_of_uuid(key: &str) -> bool {
    key.split('-').map(str::len).eq([8, 4, 4, 4, 12])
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

        let continued = Vec::new();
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
        let is_known = self.view.progress.has(Feature::Repeats);
        if self.view.gaps.is_empty() || !is_known || FailPoint::AgeFromRestore.is_on() {
            return Ok(None);
        }

        let (key, now_ms) = (Key::Gaps.encode(), self.view.progress.time_ms);
        let mut row: gaps::Row = rows::decode(&self.txn.get(&key)?.unwrap_or_default())?;
        let since_ms = match job.answered {
            Some(effect) => self.view.handled_since(effect),
            None => self.due(job, written).and_then(|it| row.lost.as_ref()?.ran_since(&it, now_ms)),
        };
        let Some(since_ms) = since_ms else { return Ok(None) };

        let continuations = self.continuations(job, written);
        if let Some(lost) = row.lost.as_mut().filter(|_| !continuations.is_empty()) {
            continuations.into_iter().for_each(|next| lost.continue_with(next, since_ms));
            self.txn.put(key, row.encode_to_vec());
        }
        Ok(Some(since_ms))
    }

    /// Notes in the new `effects` of `job` from when on the earlier cluster may have sent them.
    /// Only such repeats store whether their keys are stable.
    pub(super) fn mark_repeats(
        &self,
        job: Job<'_>,
        repeats_ms: Option<u64>,
        effects: &mut [pb::Effect],
    ) {
        let stores_stability = repeats_ms.is_some() && self.view.progress.has(Feature::StableKeys);
        for effect in effects {
            // Until an effect is stored, only a named key makes it withdrawable.
            let is_named = effect.is_withdrawable;
            // A caller with unstable keys can put them, or its seeds, into its callees' requests.
            let is_stable =
                effect.has_stable_key() && (is_named || job.active.counts_equal_effects);
            effect.has_stable_key = stores_stability.then_some(is_stable);
            effect.repeats_ms = repeats_ms;
        }
    }

    /// The time of the timer that an alarm has run. `None` for other work.
    fn due(&self, job: Job<'_>, written: &Written) -> Option<Due> {
        if !job.active.module.has_tasks() {
            return Some(Due::of_alarm(job.name, self.view.alarms.get(job.name)?.time_ms));
        }

        let row = written.first_deleted.as_deref()?;
        timers(&job.active.module).find_map(|(name, is_running)| {
            let time_ms = time_of(row.strip_prefix(name.as_bytes())?.strip_prefix(&[1])?)?;
            Some(Due { timers: entries_prefix(job.name, name), time_ms, is_running })
        })
    }

    /// The timers that a call, or a module that it has called, has set for the present time, or by
    /// running time.
    fn continuations(&self, job: Job<'_>, written: &Written) -> Vec<Due> {
        let now_ms = self.view.progress.time_ms;
        if !job.active.module.has_tasks() {
            let alarm = written.alarm.filter(|time_ms| (1..=now_ms).contains(time_ms));
            return Vec::from_iter(alarm.map(|_| Due::of_alarm(job.name, now_ms)));
        }

        let mut found = Vec::new();
        for (module, active) in self.view.registry.iter() {
            for (name, is_running) in timers(&active.module) {
                let timers = entries_prefix(module, name);
                let times =
                    self.txn.put_keys(&timers).filter_map(|it| time_of(&it[timers.len()..]));
                for time_ms in times.filter(|time_ms| is_running || *time_ms == now_ms) {
                    found.push(Due { timers: timers.clone(), time_ms, is_running });
                }
            }
        }
        found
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

    fn lost() -> LostTime {
        LostTime {
            first_due_ms: 90,
            backup_ms: 100,
            restore_ms: 200,
            outages_ms: 30,
            last_running_ms: 120,
            continued: Vec::new(),
        }
    }

    fn by_log(timers: &str, time_ms: u64) -> Due {
        Due { timers: timers.into(), time_ms, is_running: false }
    }

    fn running(timers: &str, time_ms: u64) -> Due {
        Due { is_running: true, ..by_log(timers, time_ms) }
    }

    #[test]
    fn only_timers_of_the_lost_time_and_their_further_parts_are_repeats() {
        let mut lost = lost();
        lost.continue_with(by_log("parts", 210), 150);
        lost.continue_with(by_log("parts", 212), 160);

        let parts = [0, 90, 150, 205, 211, 213].map(|ms| lost.ran_since(&by_log("parts", ms), 300));
        assert_eq!(parts, [None, Some(90), Some(150), None, Some(150), None]);
        assert_eq!(lost.ran_since(&by_log("others", 211), 300), None);

        let much_later = [90, 150].map(|ms| lost.ran_since(&by_log("parts", ms), u64::MAX));
        assert_eq!(much_later, [None, Some(150)]);
    }

    #[test]
    fn timers_by_running_time_are_repeats_if_the_backup_has_them_or_a_repeat_has_set_them() {
        let mut lost = lost();
        lost.continue_with(running("hourly", 160), 150);
        lost.continue_with(running("hourly", 200), 190);

        let leases = [120, 160].map(|ms| lost.ran_since(&running("leases", ms), 300));
        assert_eq!(leases, [Some(150), None]);
        let hourly = [160, 200].map(|ms| lost.ran_since(&running("hourly", ms), 300));
        assert_eq!(hourly, [Some(190), None], "the second would have run after the restore");
    }
}
