//! Adapts [admission](super::admission) to the members' disks.

use std::sync::atomic::Ordering;
use std::time::Duration;

use balsa_engine::marks::Mark;
use balsa_protocol::limits::{COMMAND_RESPONSE_BYTES_MAX, PENDING_COMMANDS_MAX};

use super::admission::COPIES;
use crate::base::every;
use crate::write::Writes;

/// How often the limits change.
const INTERVAL: Duration = Duration::from_millis(100);
/// Commands that may be pending even without room, if half of the reserve holds their writes.
const PENDING_COMMANDS_MIN: usize = 8;

impl Writes {
    /// Adapts the limits to the members' disks, and to the time of a commit.
    pub(super) async fn adapt_limits(&self) {
        let mut ticks = every(INTERVAL);
        loop {
            ticks.tick().await;
            self.check_disks();
            self.admission.turns.adapt(self.cluster.commit_time());
        }
    }

    /// Whether the disk of any member is full, as far as this node knows.
    pub(crate) fn is_a_disk_full(&self) -> bool {
        self.budget_bytes.load(Ordering::Relaxed) > 0
    }

    /// Adapts the limits of commands to the free space of all members.
    fn check_disks(&self) {
        let own = self.volume.space();
        let others = self.peers.fresh(&self.cluster.others());
        let (mut budget, mut room) = (own.is_full().then(|| own.budget()), own.room());
        for (_, view) in others {
            if !view.status.disk_full.is_empty() {
                // A budget of 0 would mean that no disk is full.
                budget = Some(view.status.disk_budget.max(1).min(budget.unwrap_or(u64::MAX)));
            }
            room = room.min(view.status.disk_room.unwrap_or(u64::MAX));
        }
        let view = self.applied.view();
        let of_modules =
            view.registry().modules().map(|it| view.limits_for(it).command_write_bytes);
        let write_bytes = of_modules.fold(view.limits().command_write_bytes, u64::max);
        let kept = view.progress().kept(view.limits());
        let replies_bytes = kept.map_or(view.limits().idempotency_bytes, |it| it.large_bytes_max);
        let reserve = own.usable_reserve();
        self.admission.pace.renew(bytes_in_interval(room, reserve));
        self.admission.limit_logged(match budget {
            // The budget limits what they store.
            Some(_) => PENDING_COMMANDS_MAX,
            None => logged_with_replies_max(room, write_bytes, replies_bytes)
                .max(logged_min(reserve, write_bytes)),
        });
        match (budget.is_some(), self.budget_bytes.swap(budget.unwrap_or(0), Ordering::Relaxed) > 0)
        {
            (true, false) => {
                Mark::GrowthRefused.note();
                tracing::warn!("a member's disk is full: the state must not grow");
            }
            (false, true) => tracing::info!("the members' disks have room again"),
            _ => {}
        }
    }
}

/// How much of the disks commands may take in the next [`INTERVAL`]. In the two seconds until the
/// leader surely knows of a full disk, that is the `room`, and a quarter of the `reserve`.
fn bytes_in_interval(room: u64, reserve: u64) -> u64 {
    let per_second = room / 2 + reserve / 8;
    per_second / 1000 * INTERVAL.as_millis() as u64
}

/// How many commands may be in the log without any room, if each may write `write_bytes`.
fn logged_min(reserve: u64, write_bytes: u64) -> usize {
    logged_max(reserve / 2, write_bytes).clamp(1, PENDING_COMMANDS_MIN)
}

/// How many commands may be in the log before they are applied, if the state may grow by `room`
/// bytes and each of them may write `write_bytes`.
fn logged_max(room: u64, write_bytes: u64) -> usize {
    let max = usize::try_from(room / (COPIES * write_bytes)).unwrap_or(usize::MAX);
    max.min(PENDING_COMMANDS_MAX)
}

/// The same if each may also store a reply, and all large replies have at most `replies_bytes`.
fn logged_with_replies_max(room: u64, write_bytes: u64, replies_bytes: u64) -> usize {
    let beside_all = room.saturating_sub(replies_bytes.saturating_mul(COPIES));
    let with_each = write_bytes + COMMAND_RESPONSE_BYTES_MAX as u64;
    logged_max(beside_all, write_bytes).max(logged_max(room, with_each))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_commands_in_the_log_write_fits_on_the_disks() {
        const MIB: u64 = 1 << 20;
        assert_eq!(logged_max(3200 * MIB, 16 * MIB), 100);
        assert_eq!([2, 64, 512, 4096].map(|mib| logged_min(mib * MIB, 16 * MIB)), [1, 1, 8, 8]);
        assert_eq!(logged_max(u64::MAX, 16 * MIB), PENDING_COMMANDS_MAX);
        let with_replies = |room| logged_with_replies_max(room * MIB, MIB, 512 * MIB);
        assert_eq!([640, 3024].map(with_replies), [20, 1000]);
    }
}
