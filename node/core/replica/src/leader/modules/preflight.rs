//! Before an activation, every voter checks and compiles the module.
//!
//! A voter that cannot do so is asked again, and an operator can skip it. It may be behind, out of
//! memory, or unable to start a thread. If it finds the module *invalid*, although the leader has
//! loaded it, it has an older release, and needs an upgrade.

use std::collections::BTreeMap;
use std::time::Duration;

use balsa_consensus::raft::types::Member;
use balsa_protocol::ids::NodeId;
use balsa_protocol::peer::PreflightRequest;
use balsa_protocol::peer::peer_client::PeerClient;
use balsa_protocol::peer::preflight_response::Verdict;
use futures::StreamExt;
use futures::stream::FuturesUnordered;

use super::change::{Change, INTERVAL, Undecided};
use crate::service::{Result, ServiceError};

/// Timeout for a voter to compile. It continues after the timeout, so that the next request
/// succeeds quickly.
const COMPILE_TIMEOUT: Duration = Duration::from_secs(60);
/// Until a voter that was not ready is asked again: doubled each time.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(250);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);

impl Change {
    /// Asks every voter until all are ready that must be.
    pub(super) async fn preflight(&self, index: u64) -> Result<(), Undecided> {
        let voters = self.modules.cluster.voters();
        let ask = async |(id, member): (NodeId, Member), delay| {
            tokio::time::sleep(delay).await;
            let verdict = self.preflight_on(id, &member, index).await;
            ((id, member), (delay * 2).clamp(RETRY_DELAY_MIN, RETRY_DELAY_MAX), verdict)
        };
        let mut asked: FuturesUnordered<_> =
            voters.iter().map(|voter| ask(voter.clone(), Duration::ZERO)).collect();
        let mut waiting: BTreeMap<_, _> = voters
            .iter()
            .map(|(_, member)| (member.name.clone(), "compiling".to_owned()))
            .collect();
        // The first modules disturb no clients: a cluster may begin with a majority.
        let is_first = self.modules.applied.reader().registry().is_empty();
        loop {
            let excused = self.excused();
            let has_majority = waiting.len() < voters.len().div_ceil(2);
            if has_majority && waiting.keys().all(|name| is_first || excused.contains(name)) {
                return Ok(());
            }
            let shown: Vec<_> =
                waiting.iter().map(|(name, why)| format!("{name} ({why})")).collect();
            self.stage(&format!("waiting for {}", shown.join(", ")));
            self.expect_requested()?;
            // A later leader would not know of the push, so the refusal must be logged now.
            if self.is_overruled(&self.modules.applied.view()) {
                return Err(Undecided::Outdated);
            }
            // Voters need the bytes, and an upload expires.
            let has_wasm = self.modules.applied.view().has_wasm(self.hash);
            if !has_wasm.map_err(ServiceError::from)? || self.modules.cluster.voters() != voters {
                return Err(Undecided::Outdated);
            }
            match tokio::time::timeout(INTERVAL, asked.next()).await {
                Ok(Some(((_, member), _, Verdict::Ok(_)))) => drop(waiting.remove(&member.name)),
                Ok(Some((voter, delay, Verdict::CannotHere(why) | Verdict::Invalid(why)))) => {
                    waiting.insert(voter.1.name.clone(), why);
                    asked.push(ask(voter, delay));
                }
                Ok(None) | Err(_) => {}
            }
        }
    }

    async fn preflight_on(&self, id: NodeId, member: &Member, index: u64) -> Verdict {
        let peers = self.modules.cluster.peers();
        let request = PreflightRequest { hash: self.hash.0.to_vec().into(), index };
        if id == peers.own() {
            return self.modules.checks.check_uploaded(request).await;
        }
        let (addr, rpc) = (&member.peer_addr, PeerClient::preflight);
        let response = peers.call(id, addr, COMPILE_TIMEOUT, request, rpc).await;
        let verdict = response.ok().and_then(|response| response.verdict);
        verdict.unwrap_or_else(|| Verdict::CannotHere("it does not answer".into()))
    }
}
