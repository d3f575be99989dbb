//! Renews log time after an outage, for the queries that wait for that.

use std::time::Instant;

use balsa_consensus::cluster::Leader;
use balsa_engine::marks::Mark;
use balsa_protocol::command::Tick;
use balsa_protocol::command::command::Kind;

use crate::service::{Result, ServiceError};
use crate::write::{COMMAND_TIMEOUT, RETRY_DELAY, Writes};

/// A state whose time is no older needs no tick: that of an idle cluster gets as old.
const RECENT_MS: u64 = 1000;

impl Writes {
    /// Runs until the node stops.
    pub(crate) async fn renew_time(&self) {
        loop {
            let (outage, leader) = (self.quorum.outages().next().await, self.cluster.leader());
            match self.index_with_present_time().await {
                Ok(index) => self.quorum.outages().note_renewed(outage, index),
                Err(_) if leader == Leader::This => tokio::time::sleep(RETRY_DELAY).await,
                Err(_) => self.cluster.leader_change(&leader, COMMAND_TIMEOUT).await,
            }
        }
    }

    async fn index_with_present_time(&self) -> Result<u64> {
        self.lifecycle.serving()?;
        if !self.cluster.is_leader() {
            return Err(ServiceError::NoLeader);
        }

        let state = self.applied.view().progress().clone();
        let is_recent =
            self.knows_the_time() && self.clock.now_ms() <= state.time_ms.saturating_add(RECENT_MS);
        // Nothing is logged before the first module, or while the nodes' states differ.
        if is_recent || !self.applied.has_module() || self.lifecycle.undecided().is_some() {
            return Ok(state.index());
        }

        let tick =
            self.propose(None, Kind::Tick(Tick {}), Instant::now() + COMMAND_TIMEOUT).await?;
        Mark::TimeRenewed.note();
        Ok(tick.index)
    }
}
