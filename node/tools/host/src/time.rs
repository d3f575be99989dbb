//! Time, and what a leader does as it passes.

use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::raft::Entry;

use crate::effects::Attempts;
use crate::{Error, Host, Input};

/// The limit of [`Host::advance`], for timers that are set again and again.
const ENTRIES_MAX: usize = 100_000;
/// The end of the year 9999, and so of protobuf's timestamps.
const END_MS: u64 = 253_402_300_799_999;

impl Host {
    /// The log time of the next alarm or step of a backfill. It may have come already.
    pub fn next_due_ms(&self) -> Option<u64> {
        self.view().next_alarm().map(|(_, time_ms)| time_ms)
    }

    /// Logs that one if it is due, and returns whether it was. An entry can run several timers.
    pub fn step(&mut self) -> Result<bool, Error> {
        let view = self.view();
        let due = view.next_alarm().filter(|(_, time_ms)| *time_ms <= self.now_ms());
        let Some((module, _)) = due else { return Ok(false) };
        self.log(Kind::Alarm(pb::Alarm { module: module.into(), bounded: false }))?;
        Ok(true)
    }

    /// [`advance_within`](Self::advance_within) 100 000 entries.
    pub fn advance(&mut self, ms: u64) -> Result<bool, Error> {
        self.advance_within(ms, ENTRIES_MAX)
    }

    /// Lets time pass. Timers and streams run at their times, held answers are retried, and effects
    /// are given up that are overdue. So are withdrawn ones, unless `ms` is 0.
    ///
    /// After `entries_max` of these it jumps to the end, where as many more can run late. Returns
    /// whether nothing is due then.
    pub fn advance_within(&mut self, ms: u64, entries_max: usize) -> Result<bool, Error> {
        let end_ms = self.after(ms)?;
        let is_done = self.run_until(end_ms, entries_max)?;
        if self.now_ms() < end_ms {
            self.apply(Input::Idle(0, end_ms))?;
            self.log(Kind::Tick(pb::Tick {}))?;
        }
        Ok(is_done || self.run_until(end_ms, entries_max)?)
    }

    /// The cluster is down for a while, and then elects a leader. As on nodes, up to two seconds of
    /// that count as running time. No timer runs yet.
    pub fn outage(&mut self, ms: u64) -> Result<(), Error> {
        let (end_ms, last) = (self.after(ms)?, self.machine().last_applied().unwrap_or_default());
        let blank = Entry { term: last.term + 1, index: last.index + 1, payload: None };
        self.apply(Input::Entry(blank))?;
        self.leader.attempts = Attempts::after(last.index);
        self.log_at(Kind::Tick(pb::Tick {}), end_ms)?;
        Ok(())
    }

    /// Another leader takes over. It cannot know which effects have been sent.
    pub fn elect(&mut self) -> Result<(), Error> {
        self.outage(0)
    }

    fn after(&self, ms: u64) -> Result<u64, Error> {
        let end_ms = self.now_ms().checked_add(ms).filter(|end_ms| *end_ms <= END_MS);
        end_ms.ok_or_else(|| Error::Invalid("time ends with the year 9999".into()))
    }

    /// Returns whether it has done all that is due up to `end_ms`.
    fn run_until(&mut self, end_ms: u64, entries_max: usize) -> Result<bool, Error> {
        for _ in 0..entries_max {
            if self.step()? || self.now_ms() < end_ms && self.end_withdrawn()? {
                continue;
            }
            self.retry_held()?;
            let Some(time_ms) = self.next_event_ms()?.filter(|it| *it <= end_ms) else {
                return Ok(true);
            };
            self.apply(Input::Idle(0, time_ms))?;
            if !self.step()? && !self.end_overdue()? {
                self.log(Kind::Tick(pb::Tick {}))?;
            }
        }
        Ok(self.next_event_ms()?.is_none_or(|time_ms| time_ms > end_ms))
    }

    fn next_event_ms(&self) -> Result<Option<u64>, Error> {
        let deadline_ms = self.next_deadline()?.map(|(time_ms, _)| time_ms);
        let times = [self.next_due_ms(), deadline_ms, self.leader.streams.next_ms()];
        Ok(times.into_iter().flatten().min())
    }
}
