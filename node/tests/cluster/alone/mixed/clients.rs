//! Writers, readers and watchers that call random nodes.

use std::sync::Arc;
use std::time::Duration;

use balsa_client::Read;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio::sync::{OwnedRwLockWriteGuard, RwLock};
use tokio::task::JoinSet;

use super::schedule::Random;
use crate::load::pause;
use crate::witness::{KEYS, Witness};

const CLIENTS: u64 = 8;
/// Shorter than an election, and longer.
const TIMEOUTS: [Duration; 2] = [Duration::from_millis(400), Duration::from_secs(3)];
/// Of a command with an idempotency key.
const ATTEMPTS: usize = 4;
/// With commands of this size the log is trimmed, so nodes that fall behind may need snapshots.
const FILLER_BYTES: usize = 128 << 10;

/// Running clients. Dropping it stops them, except for the watchers.
pub(super) struct Clients {
    /// Each client holds it during its calls.
    calling: Arc<RwLock<()>>,
    tasks: JoinSet<()>,
}

impl Clients {
    pub(super) fn start(witness: &Witness, seed: u64) -> Self {
        (0..witness.nodes()).for_each(|node| witness.add_watcher(node));
        let (calling, mut tasks) = (Arc::new(RwLock::new(())), JoinSet::new());
        for number in 1..=CLIENTS {
            let random = Random::seed_from_u64(seed.wrapping_add(number));
            let mut client = Client { witness: witness.clone(), random, seen: 0 };
            let calling = Arc::clone(&calling);
            tasks.spawn(async move {
                loop {
                    let guard = calling.read().await;
                    client.act().await;
                    drop(guard);
                    pause().await;
                }
            });
        }
        Self { calling, tasks }
    }

    /// No client calls until the result is dropped.
    pub(super) async fn suspend(&self) -> OwnedRwLockWriteGuard<()> {
        Arc::clone(&self.calling).write_owned().await
    }

    /// Stops the clients after their current calls. Fails if one has failed.
    pub(super) async fn stop(mut self) {
        let _suspended = self.suspend().await;
        self.tasks.abort_all();
        while let Some(ended) = self.tasks.join_next().await {
            assert!(ended.is_err_and(|error| error.is_cancelled()), "a client has failed");
        }
    }
}

struct Client {
    witness: Witness,
    random: Random,
    /// The highest log index in its replies.
    seen: u64,
}

impl Client {
    async fn act(&mut self) {
        let (witness, random) = (&self.witness, &mut self.random);
        let (key, within) = (*KEYS.choose(random).unwrap(), *TIMEOUTS.choose(random).unwrap());
        let node = random.random_range(0..witness.nodes());
        let index = match random.random_range(0..20) {
            0..8 => witness.get(node, key, Read::Linearizable, within).await.ok(),
            8..10 => {
                witness.get(node, key, Read::Stale { min_index: self.seen }, within).await.ok()
            }
            10..14 => witness.put(node, &witness.command(key), within).await.ok(),
            14..18 => self.put_with_key(key, within).await,
            18 => return witness.load(node, within).await,
            _ => witness.fill(node, FILLER_BYTES, within).await,
        };
        self.seen = self.seen.max(index.unwrap_or(0));
    }

    /// Sends a command again after errors, and sometimes after its reply.
    async fn put_with_key(&mut self, key: &'static str, within: Duration) -> Option<u64> {
        let command = self.witness.command(key).keyed();
        for _ in 0..ATTEMPTS {
            let node = self.random.random_range(0..self.witness.nodes());
            let index = self.witness.put(node, &command, within).await.ok();
            if index.is_some() && self.random.random_bool(0.7) {
                return index;
            }
        }
        None
    }
}
