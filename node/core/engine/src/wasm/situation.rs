//! The fields of the import `context` after its first 48 bytes.

use std::ops::Range;
use std::sync::Arc;

/// What a call may have to know about the node and the log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Situation {
    /// A query whose state may lack commands that were acknowledged before it.
    pub is_stale: bool,
    /// A module with a declaration migrates from one without, whatever their versions say.
    pub follows_undeclared: bool,
    /// The module is to store seeds with its timers. [`Module::call`](super::Module::call) sets it.
    pub has_seeds: bool,
    /// Bytes by which a command may enlarge its module's state; `None`: there is no limit.
    pub room: Option<u64>,
    /// The log time of the module's alarm before this command, or `u64::MAX` if none is set.
    /// `None`: the module is not told.
    pub alarm_ms: Option<u64>,
    /// Log indexes that restores have skipped, in ascending order.
    pub gaps: Arc<[Range<u64>]>,
}

impl Situation {
    /// Appends the fields as `sdk/ABI.md` describes them, unless all have their defaults in a
    /// command. A query without them cannot know whether it is stale.
    pub(super) fn encode(&self, is_query: bool, bytes: &mut Vec<u8>) {
        let Self { is_stale, follows_undeclared, has_seeds, room, alarm_ms, gaps } = self;
        if is_query || room.is_some() || alarm_ms.is_some() || !gaps.is_empty() {
            let flags = u64::from(*is_stale)
                | u64::from(alarm_ms.is_some()) << 1
                | u64::from(*follows_undeclared) << 2
                | u64::from(*has_seeds) << 3;
            let head = [flags, room.unwrap_or(u64::MAX), alarm_ms.unwrap_or(0), gaps.len() as u64];
            let gaps = gaps.iter().flat_map(|gap| [gap.start, gap.end]);
            bytes.extend(head.into_iter().chain(gaps).flat_map(u64::to_le_bytes));
        }
    }
}
