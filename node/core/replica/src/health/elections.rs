//! Acts on the [decision](super::leadership) whether this node stands, and whether it hands over.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use balsa_engine::marks::Mark;
use balsa_protocol::ids::NodeId;
use parking_lot::Mutex;

use super::leadership::{Reason, Seen, Stall, Voter, decide, successor};
use super::stalls::Stalls;
use crate::base::{Base, confirmed, every, lag};
use crate::health::{Clock, PeerStatus};
use crate::service::Result;

/// Switches elections on and off, and hands over.
pub(crate) struct Elections {
    base: Base,
    peers: Arc<PeerStatus>,
    clock: Arc<Clock>,
    /// See [`Seen::yields`].
    yields_until: Option<Instant>,
    /// The term of the last hand-over that was counted.
    counted: Mutex<Option<u64>>,
    handing_over: tokio::sync::Mutex<()>,
    lingers: AtomicBool,
}

impl Elections {
    pub(crate) fn new(base: &Base, peers: &Arc<PeerStatus>, clock: &Arc<Clock>) -> Arc<Self> {
        // A series must exist before its first increase can be seen.
        for (_, label, _) in Reason::ALL {
            drop(base.meters.handovers.get_or_create(&[("reason", label)]));
        }
        let failover = 2 * base.cluster.election_timeout();
        let yields_until = base.cluster.has_led_last().then(|| Instant::now() + failover);
        Arc::new(Self {
            base: base.clone(),
            peers: peers.clone(),
            clock: clock.clone(),
            yields_until: yields_until.inspect(|_| Mark::LeaderYields.note()),
            counted: Mutex::default(),
            handing_over: tokio::sync::Mutex::default(),
            lingers: AtomicBool::new(false),
        })
    }

    /// Whether this node may lead: its clock is right, its log has lost nothing, no member is too
    /// old, and it is neither fenced nor removed.
    pub(crate) fn may_lead(&self) -> bool {
        decide(&self.own_health()).stands
    }

    /// Runs until the node stops.
    pub(super) async fn watch_leadership(&self) {
        let (mut ticks, mut stalls) = (every(lag::INTERVAL), Stalls::default());
        loop {
            ticks.tick().await;
            let stall = stalls.measure(&self.base, &self.peers);
            if self.step(stall, None, &[]).is_some() {
                self.hand_over(stall).await;
            }
        }
    }

    /// Keeps a stop from causing a hand-over before [`Self::give_up_leadership`].
    pub(crate) fn linger(&self) {
        self.lingers.store(true, Ordering::Relaxed);
    }

    /// Acts at once on a stop or a fence, and waits for the hand-over.
    pub(crate) async fn give_up_leadership(&self) {
        self.lingers.store(false, Ordering::Relaxed);
        self.step(Stall::default(), None, &[]);
        self.hand_over(Stall::default()).await;
    }

    /// Asks the best voter, and if that does not take over, the next best. The first request ends
    /// this node's heartbeats, so there is an election in any case.
    async fn hand_over(&self, stall: Stall) {
        let (cluster, _alone) = (&self.base.cluster, self.handing_over.lock().await);
        let (term, mut asked) = (cluster.term(), Vec::new());
        while cluster.leading_term() == Some(term) {
            let since = (!stall.is_late).then(Instant::now);
            if since.is_some() {
                self.peers.exchange_status().await;
            }
            let Some((to, why)) = self.step(stall, since, &asked) else { break };
            asked.push(to);
            let _ = self.transfer(to, why).await;
        }
        if !asked.is_empty() {
            cluster.resign(term);
        }
    }

    /// Asks one voter to lead, and counts the first reason of each term.
    pub(crate) async fn transfer(&self, to: NodeId, why: Reason) -> Result<()> {
        let ((_, reason, text), term) = (Reason::ALL[why as usize], self.base.cluster.term());
        if self.counted.lock().replace(term) != Some(term) {
            self.base.meters.handovers.get_or_create(&[("reason", reason)]).inc();
        }
        Mark::LeadershipTransferred.note();
        let trouble = match why {
            Reason::DiskHangs | Reason::Behind | Reason::DiskSlow | Reason::EntriesLost => {
                Some(Mark::StuckLeader)
            }
            Reason::LateAnswers => Some(Mark::LateLeader),
            Reason::Unreachable => Some(Mark::UnreachableLeader),
            _ => None,
        };
        match trouble.inspect(|mark| mark.note()) {
            Some(_) => {
                tracing::warn!(%to, reason, "transferring leadership from this node: {text}")
            }
            None => tracing::info!(%to, reason, "transferring leadership from this node: {text}"),
        }
        self.base.cluster.transfer_leadership(to).await
    }

    /// The best voter to lead instead of this node, of those that were heard from since `since`.
    pub(crate) fn best_successor(&self, since: Instant) -> Option<NodeId> {
        successor(&self.others(Some(since), &[]), Reason::Operator, |_| true)
    }

    /// Decides, and switches elections on or off. Returns the hand-over that is due.
    fn step(
        &self,
        stall: Stall,
        since: Option<Instant>,
        asked: &[NodeId],
    ) -> Option<(NodeId, Reason)> {
        let Base { cluster, lifecycle, quorum, .. } = &self.base;
        let decision = decide(&Seen {
            leads: cluster.is_leader(),
            is_settled: cluster.leader_age() > 3 * confirmed::INTERVAL,
            is_stopping: lifecycle.is_stopping() && !self.lingers.load(Ordering::Relaxed),
            yields: self.yields_until.is_some_and(|until| Instant::now() < until),
            misses_leader: quorum.misses_leader(),
            stall,
            voters: cluster.voters().len(),
            others: self.others(since, asked),
            ..self.own_health()
        });
        cluster.elect(decision.stands);
        decision.hands_over
    }

    fn own_health(&self) -> Seen {
        Seen {
            is_fenced: self.base.lifecycle.is_fenced(),
            is_retired: self.base.lifecycle.is_retired(),
            has_lost_entries: self.base.cluster.lost().is_some(),
            has_wrong_clock: self.clock.is_off(),
            has_older_member: self.base.lifecycle.beside_older().is_some(),
            ..Seen::default()
        }
    }

    fn others(&self, since: Option<Instant>, asked: &[NodeId]) -> Vec<Voter> {
        let (cluster, now) = (&self.base.cluster, Instant::now());
        let (matched, first) = (cluster.matched(), self.base.volume.log().range().start);
        let voter = |id| {
            let matched = matched.get(&id).copied().flatten().map(|last| last.index);
            let silent = Voter { id, matched, was_asked: asked.contains(&id), ..Voter::default() };
            self.peers.of(id).filter(|view| view.is_fresh()).map_or(silent, |view| Voter {
                is_current: Some(view.at) >= since,
                cannot_lead: view.status.cannot_lead
                    || !self.clock.agrees_with(view.clock_at(now), now),
                takes_entries: !view.status.cannot_lead && view.status.last_index + 1 >= first,
                excludes: view.excludes,
                applied: view.status.applied_index,
                sync: view.sync,
                ..silent
            })
        };
        cluster.membership().voter_ids().filter(|id| *id != cluster.own_id()).map(voter).collect()
    }
}
