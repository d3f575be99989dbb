//! What a seed chooses before its run begins.

use std::time::Duration;

use balsa_consensus::config::LogSizes;
use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;

use crate::effects::service::Keys;
use crate::faults::Kind;
use crate::kernel::{Conditions, Disk, Link, Micros, WORLD};

pub(crate) type Dice = Xoshiro256PlusPlus;

const KIB: u64 = 1024;
/// The default window, which no retry of a client outlasts.
const KEY_WINDOW: Duration = Duration::from_secs(120);

/// A cluster, its machines, and what happens to them.
#[derive(Debug, Clone)]
pub(crate) struct Scenario {
    pub(crate) nodes: usize,
    /// Whether `modules/etcd` runs too.
    pub(crate) has_etcd: bool,
    /// Whether the [shop](crate::effects) does.
    pub(crate) has_effects: bool,
    /// Whether the cluster keeps an [archive](crate::archive).
    pub(crate) has_archive: bool,
    pub(crate) target_keys: Keys,
    /// Few kinds in a run find more than all at once, since some faults hide others.
    pub(crate) faults: Vec<Kind>,
    /// How long faults come at random, and the usual time between two.
    pub(crate) storm: Duration,
    pub(crate) fault_pause: Duration,
    /// The usual pause of a client.
    pub(crate) client_pause: Duration,
    pub(crate) padding_max: usize,
    /// Whether clients fill and delete [rows](crate::scraps), and their largest reply.
    pub(crate) has_scraps: bool,
    pub(crate) reply_max: u64,
    /// `limits.idempotency_window_ms`
    pub(crate) key_window: Duration,
    /// `limits.idempotency_keep_ms`, unless it has its default.
    pub(crate) keys_kept: Option<Duration>,
    /// `commands_per_second` of a `[[rate]]` for the books, during the storm.
    pub(crate) rate: Option<u32>,

    /// Between nodes, in one direction.
    pub(crate) delay: Micros,
    pub(crate) sync: Micros,
    pub(crate) jitter: Micros,
    pub(crate) window: usize,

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
        let possible = possible.filter(|kind| *kind != Kind::RestoredVolume);
        let mut faults: Vec<_> = possible.filter(|_| dice.random_bool(share)).collect();
        // Damage has many forms, so some runs have little else.
        if nodes > 1 && dice.random_bool(0.15) {
            faults.retain(|kind| !kind.changes_members());
            let damage = [Kind::DamagedLog, Kind::DamagedLog, Kind::DamagedState];
            faults.extend(damage.repeat(faults.len() / 3 + 1));
        }
        // A delete on a full disk compacts the history, which the check of etcd's answers needs.
        faults.retain(|kind| !has_etcd || *kind != Kind::FullDisk);
        if faults.is_empty() {
            faults.push(Kind::PowerCut);
        }
        let mut drawn = Self {
            nodes,
            has_etcd,
            has_effects,
            has_archive: false,
            target_keys: Keys::Kept,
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
            has_scraps: dice.random_bool(0.4),
            reply_max: pick(dice, &[2000, 120_000]),
            key_window: pick(dice, &[KEY_WINDOW, Duration::from_secs(4)]),
            keys_kept: None,
            rate: None,
        };
        if has_effects {
            drawn.target_keys = pick(dice, &[Keys::Kept, Keys::Forgotten, Keys::Ignored]);
            // These wait for the requests under way.
            drawn.faults.push(Kind::Restart);
            drawn.faults.extend((nodes > 1).then_some(Kind::NewLeader));
        }
        // A new segment takes several syncs. One for every few commands would overload such a disk.
        let has_large_commands = drawn.padding_max >= 8000 || drawn.has_scraps;
        if drawn.sync >= 20_000 && has_large_commands {
            drawn.log.segment_bytes = 256 * KIB;
        }
        drawn
    }

    /// Sometimes with a rate, below what the clients send.
    pub(crate) fn with_rate(self, dice: &mut Dice) -> Self {
        let rate = pick(dice, &[1.5, 3.0]) / self.client_pause.as_secs_f64();
        Self { rate: dice.random_bool(0.2).then_some(rate as u32), ..self }
    }

    /// Sometimes with volumes that are restored from snapshots.
    pub(crate) fn with_restores(mut self, dice: &mut Dice) -> Self {
        if dice.random_bool(0.3) && self.allows(Kind::RestoredVolume) {
            self.faults.extend([Kind::RestoredVolume].repeat(self.faults.len() / 4 + 1));
        }
        self
    }

    /// Ordinary machines without faults, for [written scenarios](crate::written).
    pub(crate) fn plain(nodes: usize) -> Self {
        Self {
            nodes,
            has_etcd: false,
            has_effects: false,
            has_archive: false,
            target_keys: Keys::Kept,
            faults: Vec::new(),
            storm: Duration::ZERO,
            fault_pause: Duration::ZERO,
            client_pause: Duration::from_millis(300),
            padding_max: 1000,
            has_scraps: false,
            reply_max: 0,
            key_window: KEY_WINDOW,
            keys_kept: None,
            rate: None,
            delay: 200,
            sync: 1000,
            jitter: 1000,
            window: 1 << 20,
            log: LogSizes { segment_bytes: 64 * KIB, cache_bytes: 16 << 10 },
            snapshot_log_bytes: 1024 * KIB,
            keep_log_bytes: 1024 * KIB,
            checkpoint_bytes: 64 * KIB,
            checkpoint_interval_ms: 2000,
            connection_age_ms: 0,
        }
    }

    /// Whether keys can expire while their clients still retry.
    pub(crate) fn forgets_keys(&self) -> bool {
        self.key_window < KEY_WINDOW
    }

    /// From an entry's arrival until its receipt is durable: two syncs of the log, 0.1 s and two
    /// syncs of the receipt, each at its slowest, and some waits for a processor.
    pub(crate) fn receipt_window(&self) -> Duration {
        Duration::from_micros(105_000 + 4 * self.sync * 3 / 2 + 3 * self.jitter)
    }

    pub(crate) fn has(&self, kind: Kind) -> bool {
        self.faults.contains(&kind)
    }

    /// Whether a voter can lose its volume, and with it its id.
    pub(crate) fn may_lose_volumes(&self) -> bool {
        self.has(Kind::LostVolume) || self.has(Kind::RestoredVolume)
    }

    pub(crate) fn allows(&self, kind: Kind) -> bool {
        self.nodes > 1 || kind.suits_one_node()
    }

    /// The machines without faults.
    pub(crate) fn conditions(&self) -> Conditions {
        let mut conditions =
            Conditions { window: self.window, jitter: self.jitter, ..Conditions::default() };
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
