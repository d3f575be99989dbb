//! Stale reads, elections, restores and quotas in tests.

use super::Host;
use crate::situation::Situation;

impl Host {
    /// Makes later queries linearizable, or stale reads again, as they are at first. A stream waits
    /// for a log index that a stale read has not reached, and fails in a linearizable one.
    pub fn set_stale(&mut self, is_stale: bool) {
        self.is_linearizable = !is_stale;
    }

    /// Continues the log at `index`, as after a restore of the present state. The indexes in
    /// between are lost, and there is a new leader.
    pub fn restore_at(&mut self, index: u64) {
        self.gaps.push(self.index + 1..index);
        self.index = index;
        self.elect();
    }

    /// Lets a new leader take over now: see [`View::elected_ms`](crate::View::elected_ms).
    pub fn elect(&mut self) {
        self.elected_ms = self.time_ms.saturating_sub(self.outages_ms);
    }

    /// Sets the quota for [`room`](crate::Context::room) and [`usage`](crate::View::usage).
    /// Unlike a node, this host does not refuse commands that exceed it.
    pub fn set_quota(&mut self, max_bytes: Option<u64>) {
        self.quota = max_bytes;
    }

    /// What the next call is told.
    pub(super) fn situation(&self, is_command: bool) -> Situation {
        let used = || self.state.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum();
        Situation {
            has_seeds: false,
            is_stale: !self.is_linearizable && !is_command,
            follows_undeclared: self.declared.is_none(),
            alarm_ms: is_command.then_some(self.alarm_ms.unwrap_or(u64::MAX)),
            room: self.quota.filter(|_| is_command).map(|quota| quota.saturating_sub(used())),
            gaps: self.gaps.clone(),
        }
    }
}
