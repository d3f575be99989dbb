//! Members hold apply versions, and are released one by one.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use balsa_engine::command::{APPLY_VERSION, OLDEST_APPLY_VERSION};
use balsa_protocol::command::Command;
use balsa_protocol::raft::Entry;
use balsa_protocol::raft::entry::Payload;
use futures::future::join_all;
use prost::Message;
use rand::RngExt;
use tokio::time::sleep;

use crate::history::{Checked, ensure};
use crate::report::count;
use crate::scenario::Dice;
use crate::world::World;

/// What the nodes hold that are never removed; 0: nothing.
static HELD: [AtomicU32; 3] = [const { AtomicU32::new(0) }; 3];
static APPLIED: AtomicU32 = AtomicU32::new(0);

/// Lets a node hold a version, before its first start.
pub(crate) fn hold(node: usize, version: u32) {
    HELD[node].store(version, Relaxed);
}

pub(crate) fn held(node: usize) -> Option<u32> {
    Some(HELD.get(node)?.load(Relaxed)).filter(|version| *version > 0)
}

/// The newest version of an entry that a node has applied.
pub(crate) fn applied() -> u32 {
    APPLIED.load(Relaxed)
}

/// No entry has a version before all members allow it, or one that is only replayed.
pub(crate) fn check(entry: &Entry) -> Checked {
    let Some(Payload::Command(bytes)) = &entry.payload else { return Ok(()) };
    let command = Command::decode(bytes.clone()).map_err(|error| error.to_string())?;
    let version = command.apply_version;
    let allowed = (0..HELD.len()).filter_map(held).fold(APPLY_VERSION, u32::min);
    ensure!(version <= allowed, "apply version {version} is used while a member holds {allowed}");
    ensure!(version >= OLDEST_APPLY_VERSION, "an entry has apply version {version}");
    APPLIED.fetch_max(version, Relaxed);
    Ok(())
}

impl World {
    /// Restarts a node without its hold.
    pub(crate) fn release(&self, node: usize) {
        tracing::info!("node {node} holds {:?} no longer", held(node));
        count("checks", "no version before all allow it");
        self.cluster.borrow_mut().kill(node);
        hold(node, 0);
    }

    /// In some runs, nodes hold the previous release's version from now on. The result releases them
    /// during the storm.
    pub(crate) fn hold_some(&self, dice: &mut Dice) -> impl Future<Output = ()> + use<'_> {
        let nodes = if dice.random_bool(0.3) { self.replicas().min(HELD.len()) } else { 0 };
        let releases = join_all((0..nodes).map(|node| {
            let after = self.scenario.storm.mul_f64(dice.random_range(0.2..1.0));
            hold(node, OLDEST_APPLY_VERSION);
            async move {
                sleep(after).await;
                // A cluster that has not begun does not wait for the pins of silent members.
                let released = if applied() == 0 { 0..nodes } else { node..node + 1 };
                released.filter(|node| held(*node).is_some()).for_each(|node| self.release(node));
            }
        }));
        async { drop(releases.await) }
    }
}
