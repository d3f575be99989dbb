//! Tells a data directory that has moved from a copy whose original still runs.
//!
//! Both have the same ids. Copies that found each other at their new addresses could elect a second
//! leader, whose entries the originals would accept. An original that is down or out of reach
//! cannot be detected.

use crate::cluster::Cluster;
use crate::meta::MemberState;
use crate::start::Error;

impl Cluster {
    /// Fails, and retires this node for good, if its ids answer at its previous address. This node
    /// must not serve its own peer port yet: that address may lead there too.
    pub(super) async fn refuse_copy(&self) -> Result<(), Error> {
        let Some(addr) = self.previous_addr().await else { return Ok(()) };
        if !self.answers_as(self.own_id(), &addr).await {
            return Ok(());
        }
        let why = format!(
            "is a copy of the member that was running at {addr}, and cannot take its place. To \
             move that member, stop it, and then copy its data directory again. To make a separate \
             cluster of this copy, run `balsa recover`"
        );
        self.stop().await?;
        // Otherwise a supervisor would restart it until the original is down for a moment.
        self.identity.meta.lock().set_member_state(MemberState::Removed(why.clone()))?;
        Err(Error::Retired(why))
    }

    /// This node's address in the membership, if it has another one now. The copy of a sole member
    /// calls nobody, and so does no harm.
    async fn previous_addr(&self) -> Option<String> {
        // Raft may not have published its metrics yet.
        let asked = self.raft.with_raft_state(|state| state.membership_state.effective().clone());
        let membership = asked.await.ok().filter(|it| it.nodes().count() > 1)?;
        let logged = &membership.get_node(&self.own_id())?.peer_addr;
        (*logged != self.identity.own.peer_addr).then(|| logged.clone())
    }
}
