//! When a node that is told to stop may do so without taking the majority away.
//!
//! Kubernetes stops a pod for a rolling update even while another pod is down, and stops all
//! surplus pods at once when `replicas` falls. So such a node keeps voting until the others can do
//! without it.
//!
//! Two nodes may be told at the same time, and must not count on each other. So a node first
//! announces that it leaves, and then asks the others. At least one of the two sees the other's
//! announcement, takes its own back, and tries again after a random pause.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_consensus::cluster::Cluster;
use balsa_protocol::ids::NodeId;
use balsa_protocol::peer::Departure as Intent;
use parking_lot::Mutex;

use super::peers::PeerView;
use super::{Fitness, PeerStatus};
use crate::base::{Base, Lifecycle};

/// If no voter is ready for this long, there is no majority to protect. Elections take less.
const OUTAGE: Duration = Duration::from_secs(10);
/// With fewer voters, no node could ever stop.
const VOTERS_MIN: usize = 3;
const PAUSE_MS: std::ops::Range<u64> = 100..600;

/// Why a node may stop now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Turn {
    /// The other nodes do not need it.
    Alone,
    /// The whole cluster stops.
    WithAll,
}

/// Another voter, as far as its last answer tells.
#[derive(Debug)]
struct Voter {
    id: NodeId,
    name: String,
    is_ready: bool,
    /// `None` if the voter does not answer.
    intent: Option<Intent>,
}

/// What decides whether this node may stop.
#[derive(Debug)]
struct Situation {
    own: NodeId,
    /// During a change of the members there are two sets, and each needs a majority.
    voter_sets: Vec<BTreeSet<NodeId>>,
    others: Vec<Voter>,
    /// Whether some nodes are known to be wanted after this stop.
    goes_on: bool,
    /// The names of the voters whose removal by the leader this node awaits.
    surplus: BTreeSet<String>,
}

impl Situation {
    /// The node's turn, or else until when the node keeps voting.
    fn turn(&self) -> Result<Turn, String> {
        let own_sets = || self.voter_sets.iter().filter(|set| set.contains(&self.own));
        // If this node went first, the remaining voters might lack the majority to remove it.
        // And this node cannot count on voters that are about to be removed.
        if !self.surplus.is_empty() && own_sets().next().is_some() {
            return Err(format!(
                "the leader has removed {}; to call that off, scale up again \
                 (docs/operating/kubernetes.md#scale)",
                Vec::from_iter(self.surplus.clone()).join(", ")
            ));
        }
        if own_sets().all(|set| set.len() < VOTERS_MIN) {
            return Ok(Turn::Alone);
        }
        if !self.goes_on && self.others.iter().all(|it| it.intent != Some(Intent::Stays)) {
            return Ok(Turn::WithAll);
        }

        let (serving, lacking): (Vec<_>, Vec<_>) =
            self.others.iter().partition(|it| it.is_ready && it.intent != Some(Intent::Leaves));
        let keeps_majority = |set: &BTreeSet<NodeId>| {
            serving.iter().filter(|it| set.contains(&it.id)).count() > set.len() / 2
        };
        if own_sets().all(keeps_majority) {
            return Ok(Turn::Alone);
        }
        let names: BTreeSet<_> = lacking.iter().map(|it| it.name.as_str()).collect();
        Err(format!(
            "a majority is ready without it; it waits for {} \
             (docs/operating/kubernetes.md#rolling-updates)",
            Vec::from_iter(names).join(", ")
        ))
    }
}

/// This node's intent to stop.
pub(crate) struct Departure {
    cluster: Arc<Cluster>,
    lifecycle: Arc<Lifecycle>,
    peers: Arc<PeerStatus>,
    fitness: Arc<Fitness>,
    /// The names that nodes may have, by ordinal.
    names: Vec<String>,
    intent: Mutex<Intent>,
    waiting: Mutex<Option<String>>,
}

impl Departure {
    pub(crate) fn new(base: &Base, peers: &Arc<PeerStatus>, fitness: &Arc<Fitness>) -> Arc<Self> {
        Arc::new(Self {
            cluster: base.cluster.clone(),
            lifecycle: base.lifecycle.clone(),
            peers: peers.clone(),
            fitness: fitness.clone(),
            names: base.volume.config().cluster.names.clone(),
            intent: Mutex::new(Intent::Stays),
            waiting: Mutex::default(),
        })
    }

    pub(crate) fn intent(&self) -> Intent {
        if self.lifecycle.is_stopping() { Intent::Leaves } else { *self.intent.lock() }
    }

    /// Whether [`Self::wait_for_turn`] was called. A node also stops by itself, to heal.
    pub(crate) fn is_asked(&self) -> bool {
        *self.intent.lock() != Intent::Stays
    }

    /// For whom this node waits, if it is told to stop and cannot yet.
    pub(crate) fn waiting(&self) -> Option<String> {
        self.waiting.lock().clone().filter(|_| !self.lifecycle.is_stopping())
    }

    /// Returns once this node may stop. `replicas` tells how many nodes are to go on, if any are
    /// known to.
    pub(crate) async fn wait_for_turn(&self, replicas: impl Fn() -> Option<u32>) -> Turn {
        let mut served = Instant::now();
        loop {
            *self.intent.lock() = Intent::Waits;
            if self.lifecycle.is_fenced() || self.cluster.is_muted() {
                return Turn::Alone;
            }
            let last_known = self.situation(replicas(), PeerView::is_fresh);
            if self.fitness.readiness().is_ready() || last_known.others.iter().any(|it| it.is_ready)
            {
                served = Instant::now();
            } else if served.elapsed() >= OUTAGE {
                return Turn::Alone;
            }

            let turn = match last_known.turn() {
                Ok(Turn::Alone) => self.try_to_leave(replicas()).await,
                other => other,
            };
            match turn {
                Ok(turn) => return turn,
                Err(until) => self.note_waiting(&until),
            }
            tokio::time::sleep(Duration::from_millis(rand::random_range(PAUSE_MS))).await;
        }
    }

    async fn try_to_leave(&self, replicas: Option<u32>) -> Result<Turn, String> {
        *self.intent.lock() = Intent::Leaves;
        let asked = Instant::now();
        self.peers.exchange_status().await;
        let turn = self.situation(replicas, |view| view.at >= asked).turn();
        turn.inspect_err(|_| *self.intent.lock() = Intent::Waits)
    }

    fn situation(&self, replicas: Option<u32>, is_recent: impl Fn(&PeerView) -> bool) -> Situation {
        let (own, membership) = (self.cluster.own_id(), self.cluster.membership());
        let others = self.cluster.voters().into_iter().filter(|(id, _)| *id != own);
        let others = others.map(|(id, member)| {
            let view = self.peers.of(id).filter(|view| is_recent(view));
            Voter {
                id,
                name: member.name,
                is_ready: view.as_ref().is_some_and(|view| view.status.not_ready.is_empty()),
                intent: view.map(|view| view.causes.departure()),
            }
        });
        let beyond = replicas.and_then(|count| self.names.get(count as usize..)).unwrap_or(&[]);
        // A node that is not ready may need its restart before the leader can remove other voters.
        let is_ready = self.fitness.readiness().is_ready();
        let surplus = self.cluster.voters().into_iter().filter(|(id, member)| {
            beyond.contains(&member.name) && !member.pinned && (is_ready || *id == own)
        });

        Situation {
            own,
            voter_sets: membership.membership().get_joint_config().clone(),
            others: others.collect(),
            goes_on: replicas.is_some(),
            surplus: surplus.map(|(_, member)| member.name).collect(),
        }
    }

    fn note_waiting(&self, until: &str) {
        let name = self.cluster.own_name();
        let text = format!("{name} is told to stop, but keeps voting until {until}");
        if self.waiting.lock().replace(text.clone()).as_ref() != Some(&text) {
            tracing::warn!("{text}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This node is 0. Each letter is another voter: it is `r`eady, `u`nready, `d`own, or ready and
    /// `w`aits or `l`eaves.
    fn situation(others: &str) -> Situation {
        let voter = |(id, letter): (u64, char)| Voter {
            id: NodeId(id),
            name: format!("balsa-{id}"),
            is_ready: !"ud".contains(letter),
            intent: match letter {
                'd' => None,
                'w' => Some(Intent::Waits),
                'l' => Some(Intent::Leaves),
                _ => Some(Intent::Stays),
            },
        };
        Situation {
            own: NodeId(0),
            voter_sets: vec![(0..=others.len() as u64).map(NodeId).collect()],
            others: (1..).zip(others.chars()).map(voter).collect(),
            goes_on: true,
            surplus: BTreeSet::new(),
        }
    }

    #[test]
    fn a_node_stops_only_if_a_ready_majority_remains() {
        for others in ["rr", "rw", "ww", "rrrd", "rrwl", "", "r", "d"] {
            assert_eq!(situation(others).turn(), Ok(Turn::Alone), "{others}");
        }
        for (others, awaited) in [
            ("rd", "balsa-2 ("),
            ("ur", "balsa-1 ("),
            ("wl", "balsa-2 ("),
            ("wd", "balsa-2 ("),
            ("rrd", "balsa-3 ("),
            ("rlrd", "balsa-2, balsa-4 ("),
        ] {
            let until = situation(others).turn().unwrap_err();
            assert!(until.contains(&format!("waits for {awaited}")), "{others}: {until}");
        }
    }

    #[test]
    fn all_nodes_stop_together_unless_some_are_known_to_be_wanted() {
        let turn = |others| Situation { goes_on: false, ..situation(others) }.turn();
        assert_eq!([turn("wl"), turn("wd")], [Ok(Turn::WithAll), Ok(Turn::WithAll)]);
        assert!(turn("rd").is_err(), "a node that nobody has told to stop needs the majority");
    }

    #[test]
    fn no_voter_stops_until_the_surplus_voters_are_removed() {
        let shrinking =
            |id, others| Situation { surplus: [format!("balsa-{id}")].into(), ..situation(others) };
        for (id, others) in [(0, "rrrr"), (0, "r"), (4, "drww")] {
            let until = shrinking(id, others).turn().unwrap_err();
            assert!(until.contains(&format!("has removed balsa-{id};")), "{until}");
        }

        let removed = Situation { voter_sets: vec![[NodeId(1)].into()], ..shrinking(1, "r") };
        assert_eq!(removed.turn(), Ok(Turn::Alone));
    }

    #[test]
    fn during_a_change_of_the_members_both_majorities_must_remain() {
        let mut changing = situation("drrr");
        assert_eq!(changing.turn(), Ok(Turn::Alone));
        changing.voter_sets.push((0..4).map(NodeId).collect());
        assert!(changing.turn().is_err());
    }
}
