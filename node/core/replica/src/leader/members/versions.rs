//! Apply versions: a cluster uses a new one only once all of its members know it.
//!
//! Each node reports the newest version that it knows. When all members, learners too, have just
//! reported a newer one than is in use, the leader logs it. From then on it is part of the state,
//! so neither a new leader nor a member that is down switches it off. Every later entry has that
//! version, so a member that was downgraded stops at the next one. Older nodes are not admitted.
//!
//! A member can [hold](HOLD) the switch back, so that the earlier release can take its place again.
//! So whatever that release cannot read, in the log or in a file, must wait for a new version.
//!
//! A new cluster has no earlier release to go back to, so it does not wait for silent members.
//!
//! To change what entries do, use the [`APPLY_VERSION`] that is not released yet, and either
//!
//! - let the leader write its decision into the entry, once that version is in use, or
//! - add a `Feature` in the state machine's `versions.rs`, which then stays for ever.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Instant;

use balsa_consensus::config::HOLD;
use balsa_engine::command::{APPLY_VERSION, OLDEST_APPLY_VERSION};
use balsa_engine::marks::Event;
use balsa_protocol::admin::NodeStatus;
use balsa_protocol::command::UseVersion;
use balsa_protocol::command::command::Kind;

use super::Members;
use super::admit::BUSY;
use crate::service::{Result, ServiceError};
use crate::write::COMMAND_TIMEOUT;

/// A warning if the members know different versions.
pub(crate) fn outdated(nodes: &[NodeStatus], in_use: u32) -> Option<String> {
    let heard = || nodes.iter().filter(|node| node.known_apply_version > 0);
    let newest = heard().map(|node| node.known_apply_version).max()?;
    let older = heard().filter(|node| node.known_apply_version < newest);
    let older: Vec<_> =
        older.map(|node| format!("{} (knows {})", node.name, node.known_apply_version)).collect();
    (!older.is_empty()).then(|| {
        let older = older.join(", ");
        format!("apply version {in_use} is in use, and some nodes know {newest}; upgrade {older}")
    })
}

/// The newest version that a node lets the cluster switch to; `held` is 0 without a pin. A node
/// that pins its own newest version by mistake must not close the way back.
fn allowed(known: u32, held: u32) -> u32 {
    if held == 0 { known } else { held.min(known.saturating_sub(1)) }
}

/// A warning for each version that members hold.
pub(crate) fn held(nodes: &[NodeStatus], in_use: u32) -> Vec<String> {
    let mut holders: BTreeMap<u32, Vec<&str>> = BTreeMap::new();
    for node in nodes.iter().filter(|node| node.held_apply_version > 0) {
        holders.entry(node.held_apply_version).or_default().push(&node.name);
    }
    let warning = |(held, names): (u32, Vec<&str>)| {
        let names = names.join(", ");
        match held < in_use {
            true => format!(
                "{HOLD} is {held} on {names}, but apply version {in_use} is already in use, so a \
                 release that lacks it cannot return; set it to {in_use}"
            ),
            false => format!(
                "the upgrade is held at apply version {in_use} by {names}; to finish it for good, \
                 restart each without {HOLD}, one at a time"
            ),
        }
    };
    holders.into_iter().map(warning).collect()
}

impl Members {
    /// Logs the newest version that all members know, unless it is in use.
    pub(crate) async fn raise_apply_version(&self) -> Result<()> {
        let deadline = Instant::now() + COMMAND_TIMEOUT;
        if self.is_new_cluster() {
            // The log may have entries that are not applied yet.
            self.applied.wait_published(self.cluster.last_index(), deadline).await?;
        }
        if self.common_version(None) <= self.applied.apply_version() {
            return Ok(());
        }

        // No node is admitted meanwhile.
        let busy = || ServiceError::NotReady(BUSY.into());
        let _changing = self.change_lock.try_lock().map_err(|_| busy())?;
        // A member may have been downgraded since its last answer.
        let asked = Instant::now();
        self.peers.exchange_status().await;
        let apply_version = self.common_version(Some(asked));
        if apply_version <= self.applied.apply_version() {
            return Ok(());
        }
        self.cluster.settled_membership().ok_or_else(busy)?;

        let entry = Kind::UseVersion(UseVersion { apply_version });
        let index = self.writes.propose(None, entry, deadline).await?.index;
        self.applied.wait_published(index, deadline).await?;
        Event::UsesVersion(apply_version).note();
        tracing::info!(index, apply_version, "all members know a new version");
        Ok(())
    }

    /// Whether the cluster has neither chosen a version nor had a module.
    fn is_new_cluster(&self) -> bool {
        self.applied.apply_version() < OLDEST_APPLY_VERSION && !self.applied.has_module()
    }

    /// The newest version that all members are known to allow, by recent answers from `since` on.
    fn common_version(&self, since: Option<Instant>) -> u32 {
        let is_new_cluster = self.is_new_cluster();
        let allowed_by = |(id, _)| match self.peers.of(id) {
            Some(view) if is_new_cluster || view.is_fresh() && Some(view.at) >= since => {
                allowed(view.status.known_apply_version, view.status.held_apply_version)
            }
            None if is_new_cluster => APPLY_VERSION,
            _ => 0,
        };
        let own = allowed(APPLY_VERSION, self.held_apply_version.unwrap_or(0));
        self.cluster.others().into_iter().map(allowed_by).fold(own, u32::min)
    }

    /// Refuses to admit a node that could not apply the log. The caller holds `change_lock`.
    pub(super) async fn expect_knows_version(&self, name: &str, known: u32) -> Result<()> {
        // A new version may be in the log, and not applied yet.
        let deadline = Instant::now() + COMMAND_TIMEOUT;
        self.applied.wait_published(self.cluster.last_index(), deadline).await?;
        let in_use = self.applied.view().progress().next_entry_version();
        if known >= in_use {
            return Ok(());
        }
        Err(ServiceError::Member(format!(
            "{name} knows apply version {known}, and this cluster uses {in_use}; upgrade {name}"
        )))
    }
}
