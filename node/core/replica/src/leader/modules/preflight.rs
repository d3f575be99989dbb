//! Before an activation, the voters check and compile the module.
//!
//! A voter that cannot do so is asked again, and an operator can skip it. It may be behind, out of
//! memory, or unable to start a thread. If it finds the module *invalid*, although the leader has
//! loaded it, it has an older release, and needs an upgrade.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use balsa_consensus::raft::types::Member;
use balsa_protocol::ids::{ModuleHash, NodeId};
use balsa_protocol::peer::PreflightRequest;
use balsa_protocol::peer::peer_client::PeerClient;
use balsa_protocol::peer::preflight_response::Verdict;
use futures::StreamExt;
use futures::stream::FuturesUnordered;

use super::Undecided;
use super::change::{Change, INTERVAL};
use crate::deploy::voters::{self, Readiness};

/// Timeout for a voter to compile. It continues after the timeout, so that the next request
/// succeeds quickly.
const COMPILE_TIMEOUT: Duration = Duration::from_secs(60);
/// Until a voter that was not ready is asked again: doubled each time.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(250);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);

/// What a voter has last said.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Answer {
    Compiling,
    Ready,
    Cannot(String),
    None,
}

impl Answer {
    /// Why the voter is not ready.
    fn excuse(&self) -> Option<&str> {
        match self {
            Self::Compiling => Some("compiling"),
            Self::Ready => None,
            Self::Cannot(why) => Some(why),
            Self::None => Some("it does not answer"),
        }
    }
}

impl Change {
    /// Asks every voter until [enough are ready](voters), and returns the names of those that are.
    /// The code was uploaded up to the log index `index`.
    pub(super) async fn preflight(
        &self,
        hash: ModuleHash,
        index: u64,
    ) -> Result<Vec<String>, Undecided> {
        let voters = self.modules.cluster.voters();
        let request = PreflightRequest { hash: hash.0.to_vec().into(), index };
        let ask = async |(id, member): (NodeId, Member), delay| {
            tokio::time::sleep(delay).await;
            let answer = self.preflight_on(id, &member, request.clone()).await;
            ((id, member), (delay * 2).clamp(RETRY_DELAY_MIN, RETRY_DELAY_MAX), answer)
        };
        let mut asked: FuturesUnordered<_> =
            voters.iter().map(|voter| ask(voter.clone(), Duration::ZERO)).collect();
        let mut answers = BTreeMap::new();

        loop {
            let said: Vec<_> = (voters.iter())
                .map(|(id, member)| (&member.name, self.last_answer(*id, answers.get(id))))
                .collect();
            if self.are_enough_ready(&said)? {
                let ready = said.iter().filter(|(_, answer)| *answer == Answer::Ready);
                return Ok(ready.map(|(name, _)| (*name).clone()).collect());
            }
            let shown =
                said.iter().filter_map(|(name, it)| Some(format!("{name} ({})", it.excuse()?)));
            self.stage(&format!("waiting for {}", shown.collect::<Vec<_>>().join(", ")));

            // Voters need the bytes, and an upload expires.
            let has_wasm = self.modules.applied.view().has_wasm(hash)?;
            if !has_wasm || self.modules.cluster.voters() != voters {
                return Err(Undecided::Outdated);
            }
            if let Ok(Some((voter, delay, answer))) =
                tokio::time::timeout(INTERVAL, asked.next()).await
            {
                if answer != Answer::Ready {
                    asked.push(ask(voter.clone(), delay));
                }
                answers.insert(voter.0, answer);
            }
        }
    }

    /// A call to a frozen voter ends only after a minute, so the voter's status counts too.
    fn last_answer(&self, id: NodeId, answer: Option<&Answer>) -> Answer {
        let is_alive = id == self.modules.cluster.own_id() || self.modules.peers.is_fresh(id);
        match answer {
            Some(Answer::Ready) => Answer::Ready,
            _ if !is_alive => Answer::None,
            answer => answer.cloned().unwrap_or(Answer::Compiling),
        }
    }

    fn are_enough_ready(&self, said: &[(&String, Answer)]) -> Result<bool, Undecided> {
        let without = self.request()?.without;
        // The first modules disturb no clients.
        let is_first = self.modules.applied.reader().registry().is_empty();
        let readiness = |(name, answer): &(&String, Answer)| match answer {
            Answer::Ready => Readiness::Ready,
            Answer::None => Readiness::Skipped,
            _ if is_first || without.contains(name) => Readiness::Skipped,
            Answer::Compiling | Answer::Cannot(_) => Readiness::Unready,
        };
        Ok(voters::are_ready(&said.iter().map(readiness).collect::<Vec<_>>()))
    }

    async fn preflight_on(&self, id: NodeId, member: &Member, request: PreflightRequest) -> Answer {
        let peers = self.modules.cluster.peers();
        let begun = Instant::now();
        let verdict = if id == peers.own() {
            Some(self.modules.checks.check_uploaded(request).await)
        } else {
            let addr = &member.peer_addr;
            let response = peers.call(id, addr, COMPILE_TIMEOUT, request, PeerClient::preflight);
            response.await.ok().and_then(|response| response.verdict)
        };

        match verdict {
            Some(Verdict::Ok(_)) => Answer::Ready,
            Some(Verdict::CannotHere(why) | Verdict::Invalid(why)) => Answer::Cannot(why),
            None if begun.elapsed() >= COMPILE_TIMEOUT => Answer::Compiling,
            None => Answer::None,
        }
    }
}
