//! Whether the store is full.
//!
//! A refused put writes nothing, so it cannot raise an alarm. NOSPACE follows from the room that is
//! left instead: it is raised before the largest put would fail, and ends by itself. It refuses
//! nothing, since smaller puts may still fit.

use balsa_sdk::{Status, View};

use crate::error;
use crate::rpc::{AlarmMember, AlarmType};
use crate::settings::Settings;
use crate::v1::State;

/// What puts store besides their request: the longest key once more, and the rows' other fields.
const MARGIN_BYTES: u64 = 128 << 10;
/// Nodes accept no larger request, whatever the settings say.
const REQUEST_BYTES_MAX: usize = 2 << 20;
/// As in the node's warning, which does not know of the reserve.
const WARN_PERCENT: u64 = 80;

impl State {
    /// The alarms of clients, and NOSPACE if the largest put would not fit into `room`.
    pub(crate) fn alarms_with(
        &self,
        ctx: &View,
        room: Option<u64>,
    ) -> Result<Vec<AlarmMember>, Status> {
        // It holds for all members, so it names none.
        let (mut alarms, full) = (self.alarms.clone(), no_space(0));
        if let Some(room) = room
            && !alarms.contains(&full)
            && room < needed_room(ctx)?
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

/// With less room than this, NOSPACE is raised.
fn needed_room(ctx: &View) -> Result<u64, Status> {
    let settings = Settings::read(ctx);
    let request = settings.max_request_bytes()?.min(REQUEST_BYTES_MAX) as u64;
    Ok(settings.reserve_bytes()?.saturating_add(request + MARGIN_BYTES))
}

/// Fails if so many more bytes reach the last part of the quota, which is for deletions.
pub(crate) fn keep_reserve(ctx: &View, room: Option<u64>, bytes: u64) -> Result<(), Status> {
    // Without any room, the node refuses, and knows whether a disk is the reason.
    let Some(room @ 1..) = room else { return Ok(()) };
    if room.saturating_sub(bytes) >= Settings::read(ctx).reserve_bytes()? {
        return Ok(());
    }
    error::NO_SPACE.when(room < needed_room(ctx)?)?;
    Err(error::STORES_TOO_MUCH.into())
}

/// A warning if NOSPACE will soon be raised, or is. Anyone can read it, so it has no sizes.
pub(crate) fn warning(ctx: &View) -> Result<Option<String>, Status> {
    let Some((bytes, max_bytes)) = quota(ctx) else { return Ok(None) };
    let usable = max_bytes.saturating_sub(needed_room(ctx)?);
    let percent = (bytes * 100).checked_div(usable).unwrap_or(100);
    Ok((percent >= WARN_PERCENT).then(|| {
        format!(
            "over {WARN_PERCENT} % of the room for puts (max_bytes less reserve_bytes and \
             max_request_bytes) is used: compact the history, after deleting keys if need be, or \
             raise max_bytes"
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
