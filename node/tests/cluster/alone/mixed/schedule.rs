//! The faults of a run, which depend only on its seed.
//!
//! Nodes are ranks here: 0 is the leader when a step begins, and the others follow it by ordinal.

use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use crate::harness::{Disk, Way};

pub(super) type Random = Xoshiro256PlusPlus;

/// Faults that begin together, and are healed together.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Step {
    /// See [`read_at_a_deposed_leader`](crate::alone::deposed::read_at_a_deposed_leader).
    DeposedLeader,
    /// Any nodes have faults, for this time.
    Brief(Vec<(usize, Fault)>, Duration),
    /// A minority has faults. The cluster must serve at first, and again after this time. Then each
    /// node must serve, or stop being ready.
    Lasting(Vec<(usize, Fault)>, Duration),
}

/// A fault of one node.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Fault {
    Kill,
    Freeze,
    Disk(Disk),
    /// Its links to these nodes.
    Links(Vec<usize>, Direction, Harm),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Direction {
    Both,
    Sent,
    Received,
    /// The connections that it opens.
    Opened,
    /// The connections that it accepts.
    Accepted,
}

impl Direction {
    /// Whether a way of `node` has this direction.
    pub(super) fn includes(self, node: usize, way: Way) -> bool {
        match self {
            Self::Both => true,
            Self::Sent => way.from == node,
            Self::Received => way.to == node,
            Self::Opened => way.server() != node,
            Self::Accepted => way.server() == node,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Harm {
    Delay(Duration),
    Hold,
    Cut,
}

/// `count` steps. The first and every fourth after it deposes the leader.
pub(super) fn schedule(seed: u64, nodes: usize, count: usize) -> Vec<Step> {
    let random = &mut Random::seed_from_u64(seed);
    let step = |at| if at % 4 == 0 { Step::DeposedLeader } else { step(random, nodes) };
    (0..count).map(step).collect()
}

fn step(random: &mut Random, nodes: usize) -> Step {
    match random.random_bool(0.4) {
        true => Step::Brief(faults(random, nodes, nodes), millis(random, 100..2500)),
        false => Step::Lasting(faults(random, nodes, nodes / 2), millis(random, 1500..6000)),
    }
}

/// Faults of at most `most` nodes, usually including the leader.
fn faults(random: &mut Random, nodes: usize, most: usize) -> Vec<(usize, Fault)> {
    let mut ranks: Vec<_> = (0..nodes).collect();
    let first = usize::from(random.random_bool(0.6));
    ranks[first..].shuffle(random);
    ranks.truncate(random.random_range(1..=most + 1).min(most));
    ranks.into_iter().map(|rank| (rank, fault(random, nodes, rank))).collect()
}

fn fault(random: &mut Random, nodes: usize, rank: usize) -> Fault {
    use Direction::{Accepted, Both, Opened, Received, Sent};
    let harm = match random.random_range(0..14) {
        0..2 => return Fault::Kill,
        2 => return Fault::Freeze,
        3..5 => return Fault::Disk(Disk::Hung),
        5 => return Fault::Disk(Disk::Slow(millis(random, 20..1500))),
        6..8 => Harm::Delay(millis(random, 20..1000)),
        8..12 => Harm::Hold,
        _ => Harm::Cut,
    };
    let mut peers: Vec<_> = (0..nodes).filter(|peer| *peer != rank).collect();
    if random.random_bool(0.5) {
        peers.shuffle(random);
        peers.truncate(random.random_range(1..peers.len()));
    }
    let direction = [Both, Both, Sent, Received, Opened, Accepted].choose(random).unwrap();
    Fault::Links(peers, *direction, harm)
}

fn millis(random: &mut Random, range: std::ops::Range<u64>) -> Duration {
    Duration::from_millis(random.random_range(range))
}

#[test]
fn a_seed_repeats_its_schedule() {
    assert_eq!(schedule(1, 5, 20), schedule(1, 5, 20));
    assert_ne!(schedule(1, 5, 20), schedule(2, 5, 20));
}
