//! Which nodes have written a history. A copy of a cluster has the same ids, but other homes.

use crate::head::Head;

/// A head has no more. Those of nodes that are long gone drop out.
const HOMES_MAX: usize = 32;

/// A node's data directory at its address.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Home {
    /// Random, and new after each move or copy. 0: the writer is no node.
    pub id: u64,
    /// Whether the node has had another home.
    pub is_copy: bool,
}

/// The homes of a writer's cluster.
#[derive(Debug, Clone, Default)]
pub struct Homes {
    pub own: Home,
    /// Of the other members that answer.
    pub others: Vec<u64>,
}

/// Whose a history is, the surest claim first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    /// It names a home of this cluster. So its nodes can move one by one.
    Own,
    /// One of its writers is no node, or of an earlier release.
    Unknown,
    Other,
}

impl Homes {
    pub(super) fn owner_of(&self, head: Option<&Head>) -> Owner {
        let named = head.map(|head| &head.homes[..]).unwrap_or_default();
        if self.ids().any(|id| named.contains(&id)) {
            Owner::Own
        } else if self.own.id == 0 || named.is_empty() && !self.own.is_copy {
            Owner::Unknown
        } else {
            Owner::Other
        }
    }

    pub(super) fn add_to(&self, head: &mut Head) {
        head.homes.retain(|old| self.ids().all(|id| id != *old));
        head.homes.splice(..0, self.ids());
        head.homes.truncate(HOMES_MAX);
    }

    fn ids(&self) -> impl Iterator<Item = u64> {
        [self.own.id].into_iter().chain(self.others.iter().copied()).filter(|id| *id != 0)
    }
}
