//! What a seed chooses before its run begins.

use std::time::Duration;

use balsa_consensus::config::LogSizes;
use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;

use crate::faults::Kind;
use crate::kernel::{Conditions, Disk, Link, Micros, WORLD};

pub(crate) type Dice = Xoshiro256PlusPlus;

const KIB: u64 = 1024;

/// A cluster, its machines, and what happens to them.
#[derive(Debug, Clone)]
pub(crate) struct Scenario {
    pub(crate) nodes: usize,
    /// Whether `modules/etcd` runs too.
    pub(crate) has_etcd: bool,
    /// Whether the [shop](crate::effects) does.
    pub(crate) has_effects: bool,
    /// Few kinds in a run find more than all at once, since some faults hide others.
    pub(crate) faults: Vec<Kind>,
    /// How long faults come at random, and the usual time between two.
    pub(crate) storm: Duration,
    pub(crate) fault_pause: Duration,
    /// The usual pause of a client.
    pub(crate) client_pause: Duration,
    pub(crate) padding_max: usize,

    /// Between nodes, in one direction.
    delay: Micros,
    sync: Micros,
    jitter: Micros,
    window: usize,

    pub(crate) log: LogSizes,
    pub(crate) snapshot_log_bytes: u64,
    pub(crate) keep_log_bytes: u64,
    pub(crate) checkpoint_bytes: u64,
    pub(crate) checkpoint_interval_ms: u64,
    pub(crate) connection_age_ms: u64,
}

/// One of `choices`.
pub(crate) fn pick<T: Copy>(dice: &mut Dice, choices: &[T]) -> T {
    *choices.choose(dice).expect("there are choices")
}

impl Scenario {
    pub(crate) fn new(dice: &mut Dice, has_etcd: bool, has_effects: bool) -> Self {
        let nodes = pick(dice, &[1, 3, 3, 3, 3, 3, 3, 5, 5, 5]);
        let share = pick(dice, &[0.2, 0.4, 0.8]);
        let possible = Kind::ALL.iter().copied().filter(|kind| nodes > 1 || kind.suits_one_node());
        let mut faults: Vec<_> = possible.filter(|_| dice.random_bool(share)).collect();
        if faults.is_empty() {
            faults.push(Kind::PowerCut);
        }
        Self {
            nodes,
            has_etcd,
            has_effects,
            faults,
            storm: Duration::from_secs(dice.random_range(15..=45)),
            fault_pause: Duration::from_millis(pick(dice, &[800, 2000, 5000])),
            client_pause: Duration::from_millis(pick(dice, &[100, 300, 600])),
            padding_max: pick(dice, &[0, 1000, 1000, 8000]),
            delay: pick(dice, &[50, 200, 200, 1000, 10_000, 60_000, 130_000]),
            sync: pick(dice, &[100, 1000, 5000, 20_000]),
            jitter: pick(dice, &[0, 1000, 20_000]),
            window: pick(dice, &[4 << 10, 64 << 10, 1 << 20]),
            log: LogSizes {
                segment_bytes: pick(dice, &[16, 64, 256]) * KIB,
                cache_bytes: pick(dice, &[0, 16 << 10, 1 << 20]),
            },
            snapshot_log_bytes: pick(dice, &[16, 64, 1024]) * KIB,
            keep_log_bytes: pick(dice, &[0, 0, 32, 1024]) * KIB,
            checkpoint_bytes: pick(dice, &[8, 64, 1024]) * KIB,
            checkpoint_interval_ms: pick(dice, &[300, 2000, 10_000]),
            connection_age_ms: pick(dice, &[0, 0, 10_000]),
        }
    }

    pub(crate) fn has(&self, kind: Kind) -> bool {
        self.faults.contains(&kind)
    }

    pub(crate) fn allows(&self, kind: Kind) -> bool {
        self.nodes > 1 || kind.suits_one_node()
    }

    /// The machines without faults.
    pub(crate) fn conditions(&self) -> Conditions {
        // A window that is small for a long link would be a fault that never ends.
        let window = self.window.max(self.delay as usize * 8);
        let mut conditions = Conditions { window, jitter: self.jitter, ..Conditions::default() };
        conditions.disks.fill(Disk { sync: self.sync, ..Disk::default() });
        for (from, links) in conditions.links.iter_mut().enumerate() {
            for (to, link) in links.iter_mut().enumerate() {
                let is_near = from == WORLD || to == WORLD || from == to;
                *link = Link { delay: if is_near { 100 } else { self.delay }, ..Link::default() };
            }
        }
        conditions
    }
}
