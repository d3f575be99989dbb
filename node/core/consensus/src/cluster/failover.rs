//! Replaces a leader whose process has ended, without waiting for the election timeout.
//!
//! A voter *misses* its leader if all of the leader's streams have closed, and then its port
//! refuses a connection, or it answers that it has restarted. The voter asks the others whether
//! they miss it too. If a majority does, the one with the best log stands, as if the leader had
//! handed over to it. Their logs no longer grow, so all of them choose the same one.
//!
//! This only decides when an election begins. A firewall can give the same signs, and then a live
//! leader is deposed, which is safe: no read rests on its lease. In all other cases, and if this
//! election fails, Raft's timeouts apply.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use balsa_engine::marks::Mark;
use balsa_protocol::ids::NodeId;
use balsa_protocol::peer::peer_client::PeerClient;
use balsa_protocol::peer::{CheckLeaderRequest, CheckLeaderResponse};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::raft::TransferLeaderRequest;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::Status;

use super::inbound::unavailable;
use super::{Cluster, Leader};
use crate::raft::codec::{ToPb, ToRaft};
use crate::raft::peers::Purpose;
use crate::raft::types::{LogId, TypeConfig, Vote};

/// Between two attempts. It doubles while no stream opens or closes.
const RETRY_DELAY: Duration = Duration::from_millis(10);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(1);
/// How long a voter looks for signs that the leader has ended.
const LOOK_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a voter waits for the others to do so.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// When a majority has answered, the others get as long again, and this part of the election
/// timeout. One may be better and stand too, and a split vote costs a whole timeout.
const GRACE_DIVISOR: u64 = 5;
/// A process closes its sockets one by one, so the first calls may break instead of being refused.
const CALLS_MAX: usize = 3;

/// How many streams of entries or heartbeats each node has open to this one.
#[derive(Clone, Default)]
pub(super) struct Streams(watch::Sender<BTreeMap<NodeId, usize>>);

/// Counts as open until it is dropped.
pub(super) struct OpenStream(Streams, NodeId);

impl Streams {
    pub(super) fn open(&self, from: NodeId) -> OpenStream {
        self.0.send_modify(|counts| {
            counts.retain(|_, count| *count > 0);
            *counts.entry(from).or_default() += 1;
        });
        OpenStream(self.clone(), from)
    }

    /// Whether there were streams from this node, and none is left.
    fn have_closed(&self, from: NodeId) -> bool {
        self.0.borrow().get(&from) == Some(&0)
    }

    async fn closed(&self, from: NodeId) {
        let _ = self.0.subscribe().wait_for(|counts| counts.get(&from) == Some(&0)).await;
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        let Self(Streams(counts), from) = self;
        counts.send_modify(|counts| _ = counts.entry(*from).and_modify(|count| *count -= 1));
    }
}

impl Cluster {
    /// Stands whenever a majority misses the leader, and this node is the best of them.
    pub async fn replace_dead_leaders(&self) {
        let (mut streams, mut delay) = (self.streams.0.subscribe(), RETRY_DELAY);
        loop {
            if let Leader::Other(id, member) = self.leader()
                && self.streams.have_closed(id)
                && self.stands()
                && let Some(Some(request)) = self.unless_replaced(self.succession()).await
            {
                Mark::FastElection.note();
                tracing::info!(leader = member.name, "a majority misses the leader; standing now");
                // Raft ignores this if its vote has changed meanwhile.
                let _ = self.raft.handle_transfer_leader(request).await;
            }
            delay = match timeout(delay, streams.changed()).await {
                Ok(_) => RETRY_DELAY,
                Err(_) => RETRY_DELAY_MAX.min(2 * delay),
            };
        }
    }

    /// Says whether this node misses its leader, and what the choice of the next one depends on.
    pub async fn check_leader(
        &self,
        request: CheckLeaderRequest,
    ) -> Result<CheckLeaderResponse, Status> {
        self.open_term()?;
        let misses = timeout(LOOK_TIMEOUT, self.misses(request.term)).await.unwrap_or(false);
        // Unlike the metrics, this has all that the closed streams have brought.
        let state = self.raft.with_raft_state(|it| (*it.vote_ref(), it.log_ids.last().copied()));
        let (vote, last) = state.await.map_err(unavailable)?;
        let last = last.max(self.lost().map(|lost| lost.last));
        let (vote, last) = (Some(vote.pb()), last.as_ref().map(ToPb::pb));
        Ok(CheckLeaderResponse { vote, last, misses, stands: self.stands() })
    }

    fn stands(&self) -> bool {
        self.stands.load(Ordering::Relaxed)
            && self.membership().voter_ids().any(|id| id == self.own_id())
    }

    async fn misses(&self, term: u64) -> bool {
        let Leader::Other(id, member) = self.leader() else { return false };
        if self.term() != term {
            return false;
        }
        self.streams.closed(id).await;
        for _ in 0..CALLS_MAX {
            let has_ended = match self.ask(id, &member.peer_addr, term).await {
                // After a restart, a leader is only a candidate of its term.
                Ok(answer) => answer.vote == Vote::new(term, id),
                Err(status) if is_refused(&status) => true,
                Err(_) => {
                    sleep(RETRY_DELAY).await;
                    continue;
                }
            };
            return has_ended && self.streams.have_closed(id);
        }
        false
    }

    /// The transfer that the leader cannot send any more, if it would be one to this node.
    async fn succession(&self) -> Option<TransferLeaderRequest<TypeConfig>> {
        let term = self.term();
        let own = Answer::from(self.check_leader(CheckLeaderRequest { term }).await.ok()?);
        if !own.misses {
            return None;
        }
        let mut others = self.voters();
        others.retain(|(id, _)| ![self.own_id(), own.vote.leader_id.voted_for].contains(id));
        let mut asked = FuturesUnordered::new();
        for (id, member) in others {
            asked.push(async move { (id, self.ask(id, &member.peer_addr, term).await) });
        }
        let (membership, begun) = (self.membership(), Instant::now());
        let voters = membership.membership().get_joint_config();
        let mut answers = BTreeMap::from([(self.own_id(), own)]);
        let grace = Duration::from_millis(self.raft.config().election_timeout_min / GRACE_DIVISOR);
        let mut deadline = begun + ASK_TIMEOUT;
        while let Ok(Some((id, answer))) = timeout_at(deadline, asked.next()).await {
            answers.extend(answer.map(|answer| (id, answer)));
            if successor(term, voters, &answers).is_some() {
                deadline = deadline.min(Instant::now() + begun.elapsed() + grace);
            }
        }
        // Raft would wait until the dead leader had sent the last entry, which may be an older one.
        let awaited = None;
        (successor(term, voters, &answers) == Some(self.own_id()) && self.stands())
            .then(|| TransferLeaderRequest::new(own.vote, self.own_id(), awaited))
    }

    async fn ask(&self, id: NodeId, addr: &str, term: u64) -> Result<Answer, Status> {
        let request = self.peers.addressed(id, CheckLeaderRequest { term });
        let rpc = PeerClient::check_leader;
        self.peers.send(addr, Purpose::Heartbeat, ASK_TIMEOUT, request, rpc).await.map(Answer::from)
    }
}

fn is_refused(status: &Status) -> bool {
    std::iter::successors(status.source(), |error| (*error).source())
        .filter_map(|error| error.downcast_ref::<io::Error>())
        .any(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}

/// A decoded [`CheckLeaderResponse`].
#[derive(Clone, Copy)]
struct Answer {
    vote: Vote,
    last: Option<LogId>,
    misses: bool,
    stands: bool,
}

impl From<CheckLeaderResponse> for Answer {
    fn from(CheckLeaderResponse { vote, last, misses, stands }: CheckLeaderResponse) -> Self {
        Self { vote: vote.unwrap_or_default().raft(), last: last.map(ToRaft::raft), misses, stands }
    }
}

/// Who stands after the leader of `term`. Nobody does if an election has begun, or if those who
/// miss the leader could not elect it: that takes a majority of each set of `voters`.
fn successor(
    term: u64,
    voters: &[BTreeSet<NodeId>],
    answers: &BTreeMap<NodeId, Answer>,
) -> Option<NodeId> {
    if answers.values().any(|it| it.vote.leader_id.term > term) {
        return None;
    }
    // The order of ids changes with the term, or two nodes that keep crashing could take turns.
    let lot = |id: NodeId| id.0.rotate_left((term % 64) as u32);
    let candidates = answers.iter().filter(|(_, it)| it.misses && it.stands);
    let (id, best) = candidates.max_by_key(|(id, it)| (it.last, lot(**id)))?;
    let grants = |id: &&NodeId| answers.get(id).is_some_and(|it| it.misses && it.last <= best.last);
    voters.iter().all(|set| set.iter().filter(grants).count() > set.len() / 2).then_some(*id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::codec::log_id;

    const THREE: &[u64] = &[1, 2, 3];
    const FIVE: &[u64] = &[1, 2, 3, 4, 5];

    /// Of a voter that misses node 1, the leader of term 7, and whose log ends at `index`.
    fn at(index: u64) -> Answer {
        let vote = Vote::new_committed(7, NodeId(1));
        Answer { vote, last: Some(log_id(7, index)), misses: true, stands: true }
    }

    /// With the answers of the nodes from 2 on.
    fn chosen(voters: &[&[u64]], answers: &[Answer]) -> Option<u64> {
        let set = |ids: &&[u64]| ids.iter().copied().map(NodeId).collect();
        let voters: Vec<_> = voters.iter().map(set).collect();
        let answers = (2..).map(NodeId).zip(answers.iter().copied()).collect();
        successor(7, &voters, &answers).map(|id| id.0)
    }

    #[test]
    fn the_best_log_of_a_majority_stands() {
        assert_eq!(chosen(&[THREE], &[at(9), at(8)]), Some(2));
        let older = Answer { last: Some(log_id(6, 99)), ..at(0) };
        assert_eq!(chosen(&[FIVE], &[at(8), at(9), older]), Some(3));
        assert_eq!(chosen(&[FIVE], &[at(8), at(9)]), None);
        assert_eq!(chosen(&[THREE], &[at(9), Answer { misses: false, ..at(8) }]), None);
    }

    #[test]
    fn a_joint_membership_needs_both_majorities() {
        assert_eq!(chosen(&[THREE, FIVE], &[at(9), at(8)]), None);
        assert_eq!(chosen(&[THREE, FIVE], &[at(9), at(8), at(8)]), Some(2));
        let content = Answer { misses: false, ..at(8) };
        assert_eq!(chosen(&[THREE, FIVE], &[at(9), content, at(8), at(8)]), None);
    }

    #[test]
    fn a_voter_that_does_not_stand_counts_unless_its_log_is_better() {
        let unwilling = Answer { stands: false, ..at(9) };
        assert_eq!(chosen(&[THREE], &[at(9), unwilling]), Some(2));
        assert_eq!(chosen(&[THREE], &[at(8), unwilling]), None);
    }

    #[test]
    fn nobody_stands_against_a_candidate() {
        let candidate = Answer { vote: Vote::new(8, NodeId(5)), misses: false, ..at(9) };
        assert_eq!(chosen(&[FIVE], &[at(9), at(9), at(9), candidate]), None);
    }

    #[test]
    fn streams_have_closed_only_after_the_last_one() {
        let (streams, id) = (Streams::default(), NodeId(1));
        assert!(!streams.have_closed(id));
        for open in [streams.open(id), streams.open(id)] {
            assert!(!streams.have_closed(id));
            drop(open);
        }
        assert!(streams.have_closed(id));
    }
}
