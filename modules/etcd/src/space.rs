//! Whether the store is full.
//!
//! A refused put writes nothing, so it cannot raise an alarm. NOSPACE follows from the room that is
//! left instead, and so ends by itself. It refuses nothing: smaller puts may still fit.

use balsa_sdk::{Status, View};

use crate::CHANGES;
use crate::rpc::{AlarmMember, AlarmType};
use crate::settings::Settings;
use crate::store::CHANGE_BYTES;
use crate::v1::State;

/// Writes of one kind differ a little in size.
const MARGIN_BYTES: u64 = 4096;
/// So much of the newest history shows what clients put. No request needs more room.
const RECENT_BYTES: u64 = 4 << 20;
/// As in the node's warning, which does not know of the reserve.
const WARN_PERCENT: u64 = 80;

impl State {
    /// The alarms of clients, and NOSPACE if a recent write would not fit into `room` again.
    pub(crate) fn alarms_with(
        &self,
        ctx: &View,
        room: Option<u64>,
    ) -> Result<Vec<AlarmMember>, Status> {
        // It holds for all members, so it names none.
        let (mut alarms, full) = (self.alarms.clone(), no_space(0));
        if let Some(room) = room
            && !alarms.contains(&full)
            && is_full(ctx, room)?
        {
            alarms.push(full);
        }
        Ok(alarms)
    }

    /// The same for a query, which also knows whose disk is full.
    pub(crate) fn all_alarms(&self, ctx: &View) -> Result<Vec<AlarmMember>, Status> {
        let room = quota(ctx).map(|(bytes, max_bytes)| max_bytes.saturating_sub(bytes));
        let mut alarms = self.alarms_with(ctx, room)?;
        alarms.extend(ctx.members().iter().filter(|it| it.is_disk_full).map(|it| no_space(it.id)));
        Ok(alarms)
    }
}

/// Whether the puts of a recent revision need more room, as far as compaction has left them.
fn is_full(ctx: &View, room: u64) -> Result<bool, Status> {
    let kept = Settings::read(ctx).reserve_bytes()?.saturating_add(MARGIN_BYTES);
    let Some(room) = room.checked_sub(kept) else { return Ok(true) };
    if room >= RECENT_BYTES {
        return Ok(false);
    }
    let (mut read, mut current, mut needed) = (0, 0, 0);
    for row in CHANGES.range(ctx, ..).reverse() {
        let ((revision, _, key), change) = row?;
        if revision != current {
            (current, needed) = (revision, 0);
        }
        let mut bytes = CHANGE_BYTES + 2 * key.len() as u64;
        if !change.is_deletion() {
            bytes += change.read_value(ctx, &key)?.len() as u64;
            needed += bytes;
        }
        read += bytes;
        if needed > room || read > RECENT_BYTES {
            break;
        }
    }
    Ok(needed > room)
}

/// A warning if puts will soon reach the reserve, or have. Anyone can read it, so it has no sizes.
pub(crate) fn warning(ctx: &View) -> Result<Option<String>, Status> {
    let Some((bytes, max_bytes)) = quota(ctx) else { return Ok(None) };
    let usable = max_bytes.saturating_sub(Settings::read(ctx).reserve_bytes()?);
    let percent = (bytes * 100).checked_div(usable).unwrap_or(100);
    Ok((percent >= WARN_PERCENT).then(|| {
        format!(
            "over {WARN_PERCENT} % of the room for puts (max_bytes less reserve_bytes) is used: \
             compact the history, after deleting keys if need be, or raise max_bytes"
        )
    }))
}

/// The used bytes and their limit.
fn quota(ctx: &View) -> Option<(u64, u64)> {
    ctx.usage().and_then(|usage| Some((usage.bytes, usage.max_bytes?)))
}

fn no_space(member_id: u64) -> AlarmMember {
    AlarmMember { member_id, alarm: AlarmType::Nospace.into() }
}
