//! Whether the store is full.
//!
//! A refused put writes nothing, so it cannot raise an alarm. NOSPACE follows from the room that is
//! left instead, and so ends by itself. It refuses nothing: smaller puts may still fit.

use balsa_sdk::{Status, View};

use crate::rpc::{AlarmMember, AlarmType};
use crate::settings::Settings;
use crate::v1::State;

/// Writes of one kind differ a little in size.
const MARGIN_BYTES: u64 = 4096;
/// No request is larger. A transaction can count more, for its deletes.
const WRITE_BYTES_MAX: u64 = 2 << 20;
/// As in the node's warning, which does not know of the reserve.
const WARN_PERCENT: u64 = 80;

impl State {
    pub(crate) fn note_write(&mut self, bytes: u64) {
        self.largest_write = self.largest_write.max(bytes.min(WRITE_BYTES_MAX) as u32);
    }

    /// The alarms of clients, and NOSPACE if the largest write so far would not fit into `room`.
    pub(crate) fn alarms_with(
        &self,
        ctx: &View,
        room: Option<u64>,
    ) -> Result<Vec<AlarmMember>, Status> {
        let write = u64::from(self.largest_write) + MARGIN_BYTES;
        let needed = Settings::read(ctx).reserve_bytes()?.saturating_add(write);
        // It holds for all members, so it names none.
        let (mut alarms, full) = (self.alarms.clone(), no_space(0));
        if room.is_some_and(|room| room < needed) && !alarms.contains(&full) {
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

/// A warning if puts will soon reach the reserve, or have.
pub(crate) fn warning(ctx: &View) -> Result<Option<String>, Status> {
    let Some((bytes, max_bytes)) = quota(ctx) else { return Ok(None) };
    let usable = max_bytes.saturating_sub(Settings::read(ctx).reserve_bytes()?);
    let percent = (bytes * 100).checked_div(usable).unwrap_or(100);
    Ok((percent >= WARN_PERCENT).then(|| {
        format!(
            "{percent} % of the room for puts (max_bytes less reserve_bytes) is used: compact the \
             history, or raise max_bytes"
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
