//! Members move to other peer ports, and the directories that they leave behind start again.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU16;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use balsa_consensus::raft::moves::FILE;
use balsa_engine::marks::Mark;
use balsa_server::config::Config;
use balsa_server::run;
use rand::RngExt;
use tokio::sync::mpsc;

use crate::cluster::{PEER_PORT, data_dir};
use crate::faults::{Fault, OnNode};
use crate::kernel::{self, NODES_MAX};
use crate::observer;
use crate::scenario::Dice;
use crate::world::World;

/// Few, so that members often move back.
const PORTS: u16 = 3;
/// How long a move waits for each step. Other faults may prevent it.
const PATIENCE: Duration = Duration::from_secs(5);
/// A call that has begun may still wait for its connection, and then travel.
const UNDER_WAY: Duration = Duration::from_secs(1);

static OFFSETS: [AtomicU16; NODES_MAX] = [const { AtomicU16::new(0) }; NODES_MAX];

/// The present address of one of a node's ports.
pub(crate) fn address(node: usize, port: u16) -> String {
    let offset = if port == PEER_PORT { OFFSETS[node].load(Relaxed) } else { 0 };
    kernel::address(node, port + offset).to_string()
}

/// What a member had before its move.
pub(crate) struct LeftBehind {
    node: usize,
    at: Duration,
    config: Config,
    files: Vec<(PathBuf, Vec<u8>)>,
}

/// All files in and below `dir`, in order.
fn files_in(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut files: Vec<_> =
        paths.flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] }).collect();
    files.sort();
    files
}

/// Moves `node`, or all nodes. Returns whether it did.
pub(crate) async fn cause(world: &World, node: usize, dice: &mut Dice) -> bool {
    // A node that is no member yet looks only at the addresses that it has started with.
    if !world.waits_for(PATIENCE, async || world.is_whole().await).await {
        return false;
    }
    let left = world.move_node(node, dice.random_range(1..PORTS));
    if dice.random_bool(0.3) {
        for other in (0..world.replicas()).filter(|other| *other != node) {
            world.move_node(other, dice.random_range(1..PORTS));
        }
    }
    // Removed members learn of no move.
    let may_return = dice.random() && !world.cluster.borrow().was_resized;
    if may_return && world.waits_for(PATIENCE, async || world.all_know_of(&left)).await {
        observer::excuse_old(node, UNDER_WAY);
        world.start_old(left).await;
    }
    true
}

impl World {
    /// Kills a node, which then starts `by` ports further, in a circle.
    pub(crate) fn move_node(&self, node: usize, by: u16) -> LeftBehind {
        let mut cluster = self.cluster.borrow_mut();
        cluster.kill(node);
        let (mut config, at) = (cluster.config(node), kernel::now());
        let (dir, old) = (data_dir(node), format!("old-{}", at.as_micros()));
        config.node.data_dir = kernel::volume_dir(node).join(old);
        let copy = |path: PathBuf| {
            Some((config.node.data_dir.join(path.strip_prefix(&dir).ok()?), fs::read(&path).ok()?))
        };
        let files = files_in(&dir).into_iter().filter_map(copy).collect();
        OFFSETS[node].store((OFFSETS[node].load(Relaxed) + by) % PORTS, Relaxed);
        cluster.write_files(node);
        LeftBehind { node, at, config, files }
    }

    /// Whether all members have stored this move.
    pub(crate) fn all_know_of(&self, left: &LeftBehind) -> bool {
        let line_at = |node: usize| {
            observer::reached(node, Mark::MoveStored).filter(|time| *time > left.at)?;
            let text = fs::read_to_string(data_dir(node).join(FILE)).ok()?;
            let (id, addr) = (observer::opened(left.node)?.0, address(left.node, PEER_PORT));
            let is_its = |line: &&str| line.starts_with(&id.to_string()) && line.ends_with(&addr);
            text.lines().find(is_its).map(str::to_owned)
        };
        let own = line_at(left.node);
        own.is_some() && (0..self.replicas()).all(|node| line_at(node) == own)
    }

    /// Runs the old directory for a while, instead of its member. Returns its error, if it has
    /// ended. The observer fails if it votes or acknowledges.
    pub(crate) async fn start_old(&self, left: LeftBehind) -> Option<String> {
        let LeftBehind { node, config, files, .. } = left;
        self.cluster.borrow_mut().kill(node);
        let down = PATIENCE + Duration::from_millis(500);
        self.faults.borrow_mut().add(&[Fault::Node(node, OnNode::Down)], down);
        observer::set_old(node, true);
        let (dir, exit) = (config.node.data_dir.clone(), Arc::new(OnceLock::new()));
        let result = Arc::clone(&exit);
        let pid = kernel::spawn(node, move || {
            let copied = files.iter().try_for_each(|(path, content)| {
                fs::create_dir_all(path.parent().expect("it is in a volume"))?;
                fs::write(path, content)
            });
            let (runtime, (_, stops)) = Box::leak(Box::new((crate::runtime(), mpsc::channel(1))));
            if copied.is_ok()
                && let Err(error) = runtime.block_on(run::serve(config, drop, stops))
            {
                let _ = result.set(error.to_string());
            }
        });
        self.waits_for(PATIENCE, async || exit.get().is_some()).await;
        kernel::kill(pid);
        observer::set_old(node, false);
        files_in(&dir).iter().for_each(|path| kernel::remove(node, path));
        exit.get().cloned()
    }
}
