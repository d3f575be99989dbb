//! Timers and handlers that run again after a restore.
//!
//! The earlier cluster may have run each timer that was due before the restore, and sent its effects.
//! So those are *repeats*, and as old as the timer's due time. Running time goes on from the backup,
//! so its timers run again one by one, long after the restore.
//!
//! A target recognizes a repeat only by its idempotency key. That key is [unchanged](pb::Unchanged)
//! if the module has chosen it, or if the effect has a name and a cause that is in the backup. A
//! leader sends no other repeat before an operator has approved it.
//!
//! A timer that a repeat sets is a repeat too, if the earlier cluster had the time to run it. Its
//! cause is not in the backup, and can differ: by an id in its key, or by a time that counts from
//! now. Each such timer has a row with its age. If the earlier cluster has run a timer again, the
//! work may have been split differently between those runs, so the first run has no sure cause
//! either.
//!
//! A command with an opaque idempotency key can be the retry of a lost command. Its timers have their
//! first causes again, unless their keys have [new ids](has_new_id). Most such timers are new, and
//! many get cancelled. So only those that are due at once have rows; one row has [ranges](Continued)
//! of the times of the others.
//!
//! Up to apply version 14, such ranges take the place of all rows with ages, and cover only timers
//! that a repeat sets for now or by running time.

use std::ops::ControlFlow;

use balsa_protocol::command::{self as pb, Unchanged};
use balsa_sdk::abi::{self, Kind, Timing};
use prost::Message;

use super::execute::Job;
use super::versions::Feature;
use super::{StateMachine, View, gaps, rows};
use crate::fail_point::FailPoint;
use crate::storage::keys::{self, Key};
use crate::wasm::{HostFault, Module, Written, has_new_id};

/// Timers that were overdue in the backup have run this long after the restore. Later ones with
/// such a time are new: a command can set any time in the past, to mean "at once".
const BACKLOG_MS: u64 = 7 * 24 * 3_600_000;

/// Clients retry a lost command for at most this long after the restore.
const RETRIES_MS: u64 = 24 * 3_600_000;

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
    /// Timers that repeats have set. At most one range for each collection of timers.
    #[prost(message, repeated, tag = "6")]
    continued: Vec<Continued>,
    /// Likewise, timers with new ids that possible retries have set.
    #[prost(message, repeated, tag = "7")]
    retried: Vec<Continued>,
}

/// The earlier cluster may have run the timers with these times, by their clock, from `since_ms` on.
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

/// The run of a timer or a handler that the earlier cluster may have made, too.
#[derive(Debug, Clone, Copy)]
pub(super) struct Repeat {
    /// The earliest log time of that.
    since_ms: u64,
    has_same_cause: bool,
}

/// A timer, and its time by its clock.
#[derive(Default)]
struct Due {
    /// The prefix of the rows of its collection.
    timers: Vec<u8>,
    /// The stored key of its row. The alarm of a module without timers has only that prefix.
    row: Vec<u8>,
    time_ms: u64,
    is_running: bool,
    timing: Timing,
}

impl Due {
    fn of_alarm(module: &str, time_ms: u64) -> Self {
        let timers = entries_prefix(module, abi::ALARM);
        Self { row: timers.clone(), timers, time_ms, ..Self::default() }
    }

    /// The key that the module has given the timer.
    fn key(&self) -> &[u8] {
        self.row.get(self.timers.len() + size_of::<u64>()..).unwrap_or_default()
    }

    /// Whether `other` is the same timer, at any time.
    fn is_same_timer(&self, other: &Self) -> bool {
        self.timers == other.timers && self.key() == other.key()
    }

    /// The row that says that it is a repeat.
    fn mark(&self) -> Vec<u8> {
        let hash = *blake3::hash(&self.row).as_bytes().first_chunk().expect("it has 32 bytes");
        Key::RepeatedTimer(hash).encode()
    }
}

impl LostTime {
    /// From when on the earlier cluster may have run a timer that runs now.
    fn ran_since(&self, due: &Due, now_ms: u64) -> Option<u64> {
        let due_ms = match (due.is_running, Continued::of(&self.continued, due)) {
            (false, Some(it)) => return Some(it.since_ms),
            (false, None) => due.time_ms,
            (true, None) if due.time_ms > self.last_running_ms => return None,
            (true, _) => due.time_ms.saturating_add(self.outages_ms),
        };

        let has_backlog = now_ms < self.restore_ms + BACKLOG_MS;
        let start_ms = if has_backlog { self.first_due_ms } else { self.backup_ms };
        (start_ms..=self.restore_ms).contains(&due_ms).then_some(due_ms)
    }

    /// When the earlier cluster may have run a timer that a repeat from `since_ms` sets now.
    fn would_have_run_ms(&self, next: &Due, since_ms: u64, now_ms: u64) -> Option<u64> {
        let due_ms = match next {
            // It may do the work of the runs that were left out.
            Due { timing: Timing::AfterAGap, .. } => since_ms,
            Due { is_running: true, time_ms, .. } => time_ms.saturating_add(self.outages_ms),
            Due { timing: Timing::Regular, time_ms, .. } => *time_ms,
            // The module may have counted from now.
            Due { time_ms, .. } => {
                since_ms.saturating_add(time_ms.saturating_sub(now_ms)).min(*time_ms)
            }
        };
        Some(due_ms.max(since_ms)).filter(|ran_ms| *ran_ms <= self.restore_ms)
    }
}

impl Continued {
    fn of<'a>(ranges: &'a [Self], due: &Due) -> Option<&'a Self> {
        let range = ranges.iter().find(|it| it.timers == due.timers);
        range.filter(|it| (it.from_ms..=it.until_ms).contains(&due.time_ms))
    }

    /// Notes a timer that the earlier cluster may have run from `since_ms` on.
    fn add(ranges: &mut Vec<Self>, Due { timers, time_ms, .. }: Due, since_ms: u64) {
        let Some(known) = ranges.iter_mut().find(|it| it.timers == timers) else {
            return ranges.push(Self { from_ms: time_ms, until_ms: time_ms, since_ms, timers });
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
            && match effect.unchanged() {
                Unchanged::Unspecified => !self.seems_to_have_chosen_key(effect),
                unchanged => unchanged == Unchanged::Nothing,
            }
    }

    /// Whether the active version of a module was deployed before the last restore.
    fn is_from_backup(&self, module: &str) -> bool {
        let row = self.registry.row(module);
        let gap = self.gaps.last();
        row.zip(gap).is_some_and(|(row, gap)| row.generation < gap.end)
    }

    /// Judges a row from before apply version 15, which does not say where its key is from.
    fn seems_to_have_chosen_key(&self, effect: &pb::Effect) -> bool {
        // A module that can withdraw effects has this flag on all of them, not only with a chosen key.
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
            for Timers { name, is_running, .. } in timers(&active.module) {
                for time_ms in self.outer_times(module, name)? {
                    let behind_ms = if is_running { outages_ms } else { 0 };
                    first_due_ms = first_due_ms.min(time_ms.saturating_add(behind_ms));
                    last_running_ms = last_running_ms.max(if is_running { time_ms } else { 0 });
                }
            }
        }

        Ok(Some(LostTime {
            backup_ms,
            restore_ms,
            first_due_ms,
            outages_ms,
            last_running_ms,
            ..LostTime::default()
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

    /// After an alarm or a handler has succeeded: whether the earlier cluster may have run it.
    pub(super) fn note_repeat(
        &mut self,
        job: Job<'_>,
        written: &Written,
    ) -> Result<Option<Repeat>, HostFault> {
        let is_known = self.view.progress.has(Feature::Repeats);
        if self.view.gaps.is_empty() || !is_known || FailPoint::AgeFromRestore.is_on() {
            return Ok(None);
        }

        let now_ms = self.view.progress.time_ms;
        let mut row = self.gaps_row()?;
        let due = self.due(job, written).filter(|_| job.answered.is_none());
        let repeat = match (job.answered, due.as_ref().zip(row.lost.as_ref())) {
            (Some(effect), _) => self.view.handled_since(effect).map(|since_ms| Repeat {
                since_ms,
                has_same_cause: effect.repeats_ms.is_none()
                    || effect.unchanged() == Unchanged::KeyAndCause,
            }),
            (None, Some((due, lost))) => self.take_repeated_timer(due, lost)?,
            (None, None) => None,
        };
        let Some(Repeat { since_ms, has_same_cause }) = repeat else { return Ok(None) };
        let mut repeat = Repeat { since_ms, has_same_cause: has_same_cause && row.had_names };
        let Some(lost) = &mut row.lost else { return Ok(Some(repeat)) };

        let mut set = self.set_timers(job, written)?;
        if self.view.progress.has(Feature::NamedEffects) {
            for next in &set {
                let Some(ran_ms) = lost.would_have_run_ms(next, since_ms, now_ms) else { continue };
                self.txn.put(next.mark(), ran_ms.encode_to_vec());
                repeat.has_same_cause &= !due.as_ref().is_some_and(|due| due.is_same_timer(next));
            }
            return Ok(Some(repeat));
        }

        set.retain(|next| next.is_running || next.time_ms == now_ms);
        if !set.is_empty() {
            set.into_iter().for_each(|next| Continued::add(&mut lost.continued, next, since_ms));
            self.txn.put(Key::Gaps.encode(), row.encode_to_vec());
        }
        Ok(Some(repeat))
    }

    /// After a command with an opaque key has succeeded: notes the timers that a first, lost run of
    /// the command would have set under other keys.
    pub(super) fn note_retry(&mut self, job: Job<'_>, written: &Written) -> Result<(), HostFault> {
        let may_be_retry = self.view.restored_ago_ms().is_some_and(|ms| ms < RETRIES_MS);
        if !may_be_retry || !self.view.progress.has(Feature::NamedEffects) {
            return Ok(());
        }
        let mut set = self.set_timers(job, written)?;
        set.retain(|timer| has_new_id(timer.key(), &self.view.gaps));
        if set.is_empty() {
            return Ok(());
        }

        let mut row = self.gaps_row()?;
        let Some(lost) = &mut row.lost else { return Ok(()) };
        let now_ms = self.view.progress.time_ms;
        for timer in set {
            // The lost command ran at the time of the backup at the earliest.
            let clock_ms = if timer.is_running { self.view.progress.running_ms() } else { now_ms };
            let ran_ms = lost.backup_ms.saturating_add(timer.time_ms.saturating_sub(clock_ms));
            if timer.time_ms <= clock_ms {
                self.txn.put(timer.mark(), ran_ms.encode_to_vec());
            } else if ran_ms <= lost.restore_ms {
                Continued::add(&mut lost.retried, timer, ran_ms);
            }
        }
        self.txn.put(Key::Gaps.encode(), row.encode_to_vec());
        Ok(())
    }

    fn gaps_row(&self) -> Result<gaps::Row, HostFault> {
        rows::decode(&self.txn.get(&Key::Gaps.encode())?.unwrap_or_default())
    }

    /// Whether the timer that an alarm has run is a repeat. Deletes the row that says so.
    fn take_repeated_timer(
        &mut self,
        due: &Due,
        lost: &LostTime,
    ) -> Result<Option<Repeat>, HostFault> {
        if let Some(mark) = self.txn.get(&due.mark())? {
            self.txn.delete(due.mark());
            return Ok(Some(Repeat { since_ms: rows::decode(&mark)?, has_same_cause: false }));
        }

        let retried = Continued::of(&lost.retried, due);
        if let Some(range) = retried.filter(|_| has_new_id(due.key(), &self.view.gaps)) {
            return Ok(Some(Repeat { since_ms: range.since_ms, has_same_cause: false }));
        }

        let has_same_cause = Continued::of(&lost.continued, due).is_none();
        let since_ms = lost.ran_since(due, self.view.progress.time_ms);
        Ok(since_ms.map(|since_ms| Repeat { since_ms, has_same_cause }))
    }

    /// Notes in the new `effects` of `job` from when on the earlier cluster may have sent them.
    /// Only such repeats store whether their keys are unchanged.
    pub(super) fn mark_repeats(
        &self,
        job: Job<'_>,
        repeat: Option<Repeat>,
        effects: &mut [pb::Effect],
    ) {
        let progress = &self.view.progress;
        for effect in effects {
            // Until an effect is stored, only a chosen key makes it withdrawable.
            let has_chosen_key = effect.is_withdrawable;
            let was_stable = effect.has_stable_key();
            let had_cause = effect.unchanged() == Unchanged::KeyAndCause;
            (effect.has_stable_key, effect.unchanged) = (None, 0);
            let Some(Repeat { since_ms, has_same_cause }) = repeat else { continue };

            effect.repeats_ms = Some(since_ms);
            if progress.has(Feature::NamedEffects) {
                // Code that was deployed after the restore may give other names.
                let sender = if effect.module.is_empty() { job.name } else { &effect.module };
                let is_same = had_cause && has_same_cause && self.view.is_from_backup(sender);
                let is_kept = has_chosen_key && !has_new_id(effect.key.as_bytes(), &self.view.gaps);
                effect.set_unchanged(match (is_same, is_kept) {
                    (true, _) => Unchanged::KeyAndCause,
                    (false, true) => Unchanged::Key,
                    (false, false) => Unchanged::Nothing,
                });
            } else if progress.has(Feature::StableKeys) {
                // A caller with unstable keys can put them, or its seeds, into its callees' requests.
                effect.has_stable_key =
                    Some(was_stable && (has_chosen_key || job.active.counts_equal_effects));
            }
        }
    }

    /// The timer that an alarm has run. `None` for other work.
    fn due(&self, job: Job<'_>, written: &Written) -> Option<Due> {
        if !job.active.module.has_tasks() {
            return Some(Due::of_alarm(job.name, self.view.alarms.get(job.name)?.time_ms));
        }

        let deleted = written.first_deleted.as_deref()?;
        timers(&job.active.module).find_map(|Timers { name, is_running, .. }| {
            let time_ms = time_of(deleted.strip_prefix(name.as_bytes())?.strip_prefix(&[1])?)?;
            let row = Key::State { module: job.name, key: deleted }.encode();
            let timers = entries_prefix(job.name, name);
            Some(Due { timers, row, time_ms, is_running, timing: Timing::Chosen })
        })
    }

    /// The timers that a call, or a module that it has called, has set.
    fn set_timers(&self, job: Job<'_>, written: &Written) -> Result<Vec<Due>, HostFault> {
        let now_ms = self.view.progress.time_ms;
        if !job.active.module.has_tasks() {
            let alarm = written.alarm.filter(|time_ms| *time_ms > 0);
            return Ok(Vec::from_iter(alarm.map(|ms| Due::of_alarm(job.name, ms.max(now_ms)))));
        }

        let mut found = Vec::new();
        for (module, active) in self.view.registry.iter() {
            for Timers { name, is_running, is_job } in timers(&active.module) {
                let timers = entries_prefix(module, name);
                for row in self.txn.put_keys(&timers) {
                    let Some(time_ms) = time_of(&row[timers.len()..]) else { continue };
                    let seed = abi::Seed::decode(&*self.txn.get(row)?.unwrap_or_default());
                    let timing = match seed.unwrap_or_default().timing() {
                        // SDKs before 0.7.0 do not say so.
                        Timing::Chosen if is_job && time_ms > now_ms => Timing::Regular,
                        timing => timing,
                    };
                    let timers = timers.clone();
                    let row = row.to_vec();
                    found.push(Due { timers, row, time_ms, is_running, timing });
                }
            }
        }
        Ok(found)
    }
}

/// A collection of timers.
struct Timers<'a> {
    name: &'a str,
    /// Its timers go by running time.
    is_running: bool,
    is_job: bool,
}

fn timers(module: &Module) -> impl Iterator<Item = Timers<'_>> {
    let all = module.declaration().into_iter().flat_map(|it| &it.collections);
    let timers = all.filter(|it| matches!(it.kind(), Kind::Timer | Kind::Schedule));
    let timers = timers.map(|it| Timers { name: &it.name, is_running: it.running, is_job: it.job });
    timers.chain([Timers { name: abi::ALARM, is_running: false, is_job: false }])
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
            ..LostTime::default()
        }
    }

    fn by_log(timers: &str, time_ms: u64) -> Due {
        Due { timers: timers.into(), time_ms, ..Due::default() }
    }

    fn running(timers: &str, time_ms: u64) -> Due {
        Due { is_running: true, ..by_log(timers, time_ms) }
    }

    #[test]
    fn only_timers_of_the_lost_time_and_their_further_parts_are_repeats() {
        let mut lost = lost();
        Continued::add(&mut lost.continued, by_log("parts", 210), 150);
        Continued::add(&mut lost.continued, by_log("parts", 212), 160);

        let parts = [0, 90, 150, 205, 211, 213].map(|ms| lost.ran_since(&by_log("parts", ms), 300));
        assert_eq!(parts, [None, Some(90), Some(150), None, Some(150), None]);
        assert_eq!(lost.ran_since(&by_log("others", 211), 300), None);

        let much_later = [90, 150].map(|ms| lost.ran_since(&by_log("parts", ms), u64::MAX));
        assert_eq!(much_later, [None, Some(150)]);
    }

    #[test]
    fn a_timer_that_a_repeat_sets_is_a_repeat_if_its_delay_or_its_time_fits_the_lost_time() {
        let ran_ms = |due: Due| lost().would_have_run_ms(&due, 150, 300);
        let times = [0, 180, 300, 340, 360].map(|ms| ran_ms(by_log("next", ms)));
        assert_eq!(times, [Some(150), Some(150), Some(150), Some(190), None]);

        let regular = |time_ms| ran_ms(Due { timing: Timing::Regular, ..by_log("next", time_ms) });
        assert_eq!(ran_ms(Due { timing: Timing::AfterAGap, ..by_log("next", 340) }), Some(150));
        assert_eq!([180, 340].map(regular), [Some(180), None]);
        assert_eq!([160, 180].map(|ms| ran_ms(running("next", ms))), [Some(190), None]);
    }

    #[test]
    fn timers_by_running_time_are_repeats_if_the_backup_has_them_or_a_repeat_has_set_them() {
        let mut lost = lost();
        Continued::add(&mut lost.continued, running("hourly", 160), 150);
        Continued::add(&mut lost.continued, running("hourly", 200), 190);

        let leases = [120, 160].map(|ms| lost.ran_since(&running("leases", ms), 300));
        assert_eq!(leases, [Some(150), None]);
        let hourly = [160, 200].map(|ms| lost.ran_since(&running("hourly", ms), 300));
        assert_eq!(hourly, [Some(190), None], "the second would have run after the restore");
    }
}
