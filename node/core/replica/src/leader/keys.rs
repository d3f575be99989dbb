//! The room for idempotency keys and their responses, and an operator's drop of those responses.
//!
//! Every node must evict the same keys, so the leader measures the disks, and logs the room.

use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_consensus::cluster::Cluster;
use balsa_engine::command::{KEPT_KEYS_VERSION, Outcome};
use balsa_engine::policy::OPERATOR;
use balsa_engine::state_machine::KeptKeys;
use balsa_protocol::admin::DropResponsesRequest;
use balsa_protocol::command::{Dropped, TrimKeys, command::Kind};
use balsa_protocol::limits::RESERVE_BYTES_MIN;
use prost::Message;

use crate::base::{Applied, Base, Quorum, Volume};
use crate::health::{Health, PeerStatus};
use crate::service::{Result, ServiceError};
use crate::write::{COMMAND_TIMEOUT, Writes, decode};

/// Entries evict as much as they add. Beyond this excess, the leader helps with entries of its own.
const EXCESS_BYTES_MAX: u64 = 4 << 20;
/// A minority's disks do not shrink the room below this.
const HARMLESS_BYTES: u64 = RESERVE_BYTES_MIN / 4;
/// How long the leader logs such entries before it turns to its other work.
const TRIM_TIME: Duration = Duration::from_millis(500);

pub(super) struct Keys {
    cluster: Arc<Cluster>,
    applied: Arc<Applied>,
    quorum: Arc<Quorum>,
    volume: Arc<Volume>,
    peers: Arc<PeerStatus>,
    writes: Arc<Writes>,
}

impl Keys {
    pub(super) fn new(base: &Base, health: &Health, writes: &Arc<Writes>) -> Self {
        Self {
            cluster: base.cluster.clone(),
            applied: base.applied.clone(),
            quorum: base.quorum.clone(),
            volume: base.volume.clone(),
            peers: health.peers.clone(),
            writes: writes.clone(),
        }
    }

    /// Logs the room if it has changed, and evicts what exceeds it.
    pub(super) async fn adapt_room(&self) -> Result<()> {
        let Some(kept) = self.kept() else { return Ok(()) };
        let room_bytes = self.measure_room(kept.bytes + kept.opaque.bytes);
        let room_bytes = room_bytes.filter(|it| it.abs_diff(kept.room_bytes) > kept.room_bytes / 8);
        let excess_bytes = kept.bytes.saturating_sub(kept.bytes_max)
            + kept.opaque.bytes.saturating_sub(kept.opaque.bytes_max);

        // On a full disk, entries that are refused evict no opaque keys.
        let is_pressed = excess_bytes > EXCESS_BYTES_MAX || self.writes.is_a_disk_full();
        let mut is_due = room_bytes.is_some() || is_pressed || kept.is_erasing;
        let begun = Instant::now();
        while is_due && begun.elapsed() < TRIM_TIME {
            is_due = self.log(TrimKeys { room_bytes, ..TrimKeys::default() }).await?;
        }
        Ok(())
    }

    /// Returns whether dropped responses are left to delete.
    pub(super) async fn drop_responses(&self, request: DropResponsesRequest) -> Result<bool> {
        self.quorum.read_index().await?;
        if self.applied.apply_version() < KEPT_KEYS_VERSION {
            let why = "responses can be dropped once the upgrade is finished; until then, they \
                       expire after limits.idempotency_window_ms";
            return Err(ServiceError::Module(why.into()));
        }

        let erased_by = match request {
            DropResponsesRequest { goes_on: true, .. } => String::new(),
            DropResponsesRequest { dropped_by, .. } if dropped_by.is_empty() => OPERATOR.into(),
            DropResponsesRequest { dropped_by, .. } => dropped_by,
        };
        self.log(TrimKeys { room_bytes: None, erased_by }).await?;
        Ok(self.kept().is_some_and(|kept| kept.is_erasing))
    }

    fn kept(&self) -> Option<KeptKeys> {
        let view = self.applied.view();
        view.progress().kept(view.limits())
    }

    /// The room, if keys take `used_bytes` now. `None` if too few voters have reported their disks.
    fn measure_room(&self, used_bytes: u64) -> Option<u64> {
        let others = self.peers.fresh(&self.cluster.others());
        let others = others.into_iter().filter_map(|(id, view)| Some((id, view.status.disk_room?)));
        let free: Vec<_> = others.chain([(self.cluster.own_id(), self.volume.room())]).collect();

        let spare_of = |wanted| {
            let found = free.iter().find(|(id, _)| *id == wanted);
            found.map(|(_, bytes)| bytes.saturating_add(used_bytes))
        };
        let voters = self.cluster.voters().into_iter().map(|(id, _)| spare_of(id)).collect();
        room(voters, free.iter().filter_map(|(id, _)| spare_of(*id)).min()?)
    }

    /// Returns whether more is left to evict.
    async fn log(&self, trim: TrimKeys) -> Result<bool> {
        let deadline = Instant::now() + COMMAND_TIMEOUT;
        let reply = self.writes.propose(None, Kind::TrimKeys(trim), deadline).await?;
        self.applied.wait_published(reply.index, deadline).await?;
        match decode(reply.outcome)? {
            Outcome::Ok(step) => Ok(Dropped::decode(step).is_ok_and(|step| step.more)),
            _ => Err(ServiceError::OutcomeUnknown),
        }
    }
}

/// Three eighths of what a majority of the `voters` has to spare, so that a node can still receive
/// a second copy of its state. One full disk stops all growth, so the room also fits the member
/// with the `least` to spare, down to a size that cannot be what fills a disk.
fn room(mut voters: Vec<Option<u64>>, least: u64) -> Option<u64> {
    voters.sort_unstable_by(|a, b| b.cmp(a));
    let of_majority = (*voters.get(voters.len() / 2)?)?;
    Some((of_majority / 8 * 3).min((least / 4 * 3).max(HARMLESS_BYTES)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_room_grows_with_a_majority_and_fills_no_disk() {
        let room_mib = |voters: &[Option<u64>]| {
            let voters = Vec::from_iter(voters.iter().map(|mib| mib.map(|mib| mib << 20)));
            let least = voters.iter().flatten().min().copied().unwrap();
            room(voters, least).map(|bytes| bytes >> 20)
        };
        assert_eq!(room_mib(&[Some(800)]), Some(300));
        assert_eq!(room_mib(&[Some(8000), Some(800), Some(400)]), Some(300));
        assert_eq!(room_mib(&[Some(800), None, Some(1600)]), Some(300));
        assert_eq!(room_mib(&[Some(800), Some(800), Some(40)]), Some(30));
        assert_eq!(room_mib(&[Some(800), Some(800), Some(0)]), Some(16));
        assert_eq!(room_mib(&[Some(800), Some(0), Some(0)]), Some(0));
        assert_eq!(room_mib(&[Some(800), None, None]), None);
    }
}
