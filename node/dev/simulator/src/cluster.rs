//! The nodes, and what their operator does: writes their files, restarts them, and empties a volume
//! where the manual says so.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use balsa_consensus::start;
use balsa_engine::marks::Mark;
use balsa_server::config::{Config, Source};
use balsa_server::run::{self, Stop};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::effects::{service, shop};
use crate::kernel::{self, NODES_MAX, Pid};
use crate::report::{count, fail};
use crate::scenario::Scenario;
use crate::{module, moves, observer, versions};

pub(crate) const CLIENT_PORT: u16 = 6000;
pub(crate) const PEER_PORT: u16 = 6001;
pub(crate) const HTTP_PORT: u16 = 6080;
/// `storage.reserve_bytes`
pub(crate) const RESERVE_BYTES: u64 = 2 << 20;
/// From a node's end to its next start.
const RESTART: Duration = Duration::from_millis(500);
/// Several times what a node has without faults, and those that read ahead.
const THREADS_MAX: usize = 64 + 48;
const DESCRIPTORS_MAX: usize = 512;

/// What all nodes' files should say.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Desired {
    pub(crate) replicas: usize,
    pub(crate) version: u64,
    /// Whether that version traps for some calls.
    pub(crate) is_faulty: bool,
}

pub(crate) struct Cluster {
    scenario: Scenario,
    pub(crate) desired: Desired,
    pub(crate) was_resized: bool,
    pub(crate) nodes: [Node; NODES_MAX],
}

#[derive(Default)]
pub(crate) struct Node {
    process: Option<Process>,
    /// When its last process began or ended.
    pub(crate) since: Duration,
    /// It has run on its present volume, so it may be a member.
    has_run: bool,
    /// A file of its present volume was damaged.
    pub(crate) has_damaged_state: bool,
    pub(crate) log_damaged_at: Option<Duration>,
    /// When a process began that has then found no member to heal it.
    pub(crate) unhealed_since: Option<Duration>,
}

impl Node {
    fn is_damaged(&self) -> bool {
        self.has_damaged_state || self.log_damaged_at.is_some()
    }
}

struct Process {
    pid: Pid,
    /// Never dropped, since that would wake a runtime whose descriptors are closed.
    stop: &'static mpsc::Sender<Stop>,
    is_stopped: bool,
    exit: Arc<Mutex<Option<Result<(), run::Error>>>>,
}

fn files_dir(node: usize) -> PathBuf {
    format!("files-{node}").into()
}

/// Writes a version of the shop, and returns its part of `balsa.toml`.
fn write_shop(node: usize, version: u64, scenario: &Scenario) -> String {
    let file = format!("shop-{version}.wasm");
    fs::write(files_dir(node).join(&file), shop::wasm(version)).expect("files can be written");
    format!(
        "[[module]]\nname = \"shop\"\npath = {file:?}\n{}",
        service::target(scenario.target_keys)
    )
}

/// The data directory of a node.
pub(crate) fn data_dir(node: usize) -> PathBuf {
    kernel::volume_dir(node).join("data")
}

impl Cluster {
    /// Creates the files and the volumes of all nodes.
    pub(crate) fn new(scenario: &Scenario) -> Self {
        let cluster = Self {
            scenario: scenario.clone(),
            desired: Desired { replicas: scenario.nodes, version: 1, is_faulty: false },
            was_resized: false,
            nodes: Default::default(),
        };
        for node in 0..NODES_MAX {
            fs::create_dir(files_dir(node)).expect("a directory can be created");
            kernel::replace_volume(node);
            cluster.write_files(node);
        }
        cluster
    }

    /// Brings the files of one node up to date.
    pub(crate) fn write_files(&self, node: usize) {
        let Desired { replicas, version, is_faulty } = self.desired;
        // A trial takes seconds, and few activations would fall into a storm.
        let skip_trial = version % 2 == 1;
        let Scenario { checkpoint_interval_ms, connection_age_ms, .. } = self.scenario;
        let age = format!("max_connection_age_ms = {connection_age_ms}");
        let age = if connection_age_ms == 0 { "" } else { &age };
        let etcd = "[[module]]\nname = \"etcd\"\npath = \"../etcd.wasm\"\n";
        let etcd = if self.scenario.has_etcd { etcd } else { "" };
        let shop = if self.scenario.has_effects {
            write_shop(node, version, &self.scenario)
        } else {
            String::new()
        };
        let archive = if self.scenario.has_archive { "url = \"/memory\"" } else { "" };
        let rate = self.scenario.rate.map_or(String::new(), |rate| {
            format!("[[rate]]\nname = \"all\"\nmodule = \"books\"\ncommands_per_second = {rate}\n")
        });
        let window_ms = self.scenario.key_window.as_millis();
        let keep = |time: Duration| format!("idempotency_keep_ms = {}", time.as_millis());
        let keep = self.scenario.keys_kept.map_or(String::new(), keep);
        let peer_addrs: Vec<_> = (0..NODES_MAX).map(|it| moves::address(it, PEER_PORT)).collect();
        let client_threads = [2, 0][node % 2];
        let toml = format!(
            r#"[node]
client_addr = "127.0.0.1{{ordinal}}:{CLIENT_PORT}"
peer_addr = {peer_addrs:?}
http_addr = "127.0.0.1{{ordinal}}:{HTTP_PORT}"
socket = "balsa.sock"
query_threads = 1
client_threads = {client_threads}
drain_wait_ms = 500
{age}
[cluster]
replicas = {replicas}
[[module]]
name = "books"
path = "books-{version}.wasm"
skip_trial = {skip_trial}
{etcd}{shop}{rate}[limits]
idempotency_window_ms = {window_ms}
{keep}
[archive]
{archive}
[storage]
cache_bytes = "1 MiB"
checkpoint_interval_ms = {checkpoint_interval_ms}
"#
        );
        let dir = files_dir(node);
        let wasm = module::wasm(version, is_faulty);
        let written = fs::write(dir.join(format!("books-{version}.wasm")), wasm)
            .and_then(|()| fs::write(dir.join("new"), toml))
            .and_then(|()| fs::rename(dir.join("new"), dir.join("balsa.toml")));
        written.expect("files can be written");
    }

    /// Takes the rate out of all files, since it could refuse the commands that prove service.
    pub(crate) fn lift_rate(&mut self) {
        if self.scenario.rate.take().is_some() {
            (0..NODES_MAX).for_each(|node| self.write_files(node));
        }
    }

    /// What a node would start with now.
    pub(crate) fn config(&self, node: usize) -> Config {
        let source = Source {
            path: Some(files_dir(node).join("balsa.toml")),
            name: Some(format!("balsa-{node}")),
            data_dir: Some(data_dir(node)),
            ..Source::default()
        };
        let mut config = source.load().unwrap_or_else(|error| fail(error));
        config.held_apply_version = versions::held(node);
        config.open_store = crate::archive::open;
        config.birth_time = kernel::birth_time;
        config.read_claim = || balsa_consensus::origin::ClaimAnswer::Absent;
        config.storage.always_compile = true;
        // The digests then compare nodes that have a row cache with one that has none.
        config.storage.row_cache_bytes_min = [256 << 10, 2 << 10, 0][node % 3];
        // Below what a file may say, so that each run reaches these limits many times.
        config.storage.reserve_bytes = RESERVE_BYTES;
        config.storage.log = self.scenario.log;
        config.storage.checkpoint_bytes = self.scenario.checkpoint_bytes;
        config.raft.snapshot_log_bytes = self.scenario.snapshot_log_bytes;
        config.raft.keep_log_bytes = self.scenario.keep_log_bytes;
        config
    }

    fn start(&mut self, node: usize) {
        let config = self.config(node);
        let ((stop, mut stops), exit) = (mpsc::channel(1), Arc::new(Mutex::new(None)));
        let result = Arc::clone(&exit);
        let pid = kernel::spawn(node, move || {
            let runtime = Box::leak(Box::new(crate::runtime()));
            let served = runtime.block_on(run::serve(config, drop, &mut stops));
            *result.lock() = Some(served);
        });
        self.nodes[node].process =
            Some(Process { pid, stop: Box::leak(Box::new(stop)), is_stopped: false, exit });
        self.nodes[node].has_run = true;
        self.nodes[node].since = kernel::now();
    }

    pub(crate) fn is_running(&self, node: usize) -> bool {
        self.nodes[node].process.is_some()
    }

    /// Whether its present process has read its data directory.
    pub(crate) fn has_started(&self, node: usize) -> bool {
        observer::opened(node).is_some_and(|(_, time)| time > self.nodes[node].since)
    }

    /// Whether a [trap](kernel::set_trap) has frozen the node.
    pub(crate) fn is_frozen(&self, node: usize) -> bool {
        self.nodes[node].process.as_ref().is_some_and(|it| kernel::usage(it.pid).is_frozen)
    }

    /// Whether the node has got SIGTERM, and still runs.
    pub(crate) fn is_stopping(&self, node: usize) -> bool {
        self.nodes[node].process.as_ref().is_some_and(|it| it.is_stopped)
    }

    pub(crate) fn has_met_a_disk_error(&self, node: usize) -> bool {
        self.nodes[node].process.as_ref().is_some_and(|it| !kernel::disk_errors(it.pid).is_empty())
    }

    /// Sends SIGTERM.
    pub(crate) fn stop(&mut self, node: usize) {
        if let Some(process) = &mut self.nodes[node].process {
            process.is_stopped = true;
            let _ = process.stop.try_send(Stop::Soon);
        }
    }

    pub(crate) fn kill(&mut self, node: usize) {
        self.reap(node);
        if let Some(process) = self.nodes[node].process.take() {
            kernel::kill(process.pid);
            self.nodes[node].since = kernel::now();
        }
    }

    pub(crate) fn cut_power(&mut self, node: usize) {
        kernel::cut_power(node);
        self.kill(node);
    }

    pub(crate) fn lose_volume(&mut self, node: usize) {
        self.kill(node);
        kernel::replace_volume(node);
        observer::forget(node);
        self.nodes[node] = Node { since: kernel::now(), ..Node::default() };
    }

    /// The one node with a bad disk.
    pub(crate) fn damaged_node(&self) -> Option<usize> {
        self.nodes.iter().position(Node::is_damaged)
    }

    /// Whether a node beyond the desired ones still has the volume with which it was a member.
    pub(crate) fn has_former_members(&self) -> bool {
        self.nodes[self.desired.replicas..].iter().any(|node| node.has_run)
    }

    /// Kills a node with damage, whose next start then finds it.
    pub(crate) fn reveal_damage(&mut self, node: usize) {
        if self.nodes[node].is_damaged() {
            self.kill(node);
        }
    }

    /// Starts the nodes that should run, unless they are kept down.
    pub(crate) fn supervise(&mut self, is_down: impl Fn(usize) -> bool) {
        // Then the vote of a surplus node may be needed for its own removal.
        let may_lose_voter = self.scenario.may_lose_volumes() || self.damaged_node().is_some();
        for node in 0..NODES_MAX {
            self.reap(node);
            let Node { process, since, has_run, .. } = &self.nodes[node];
            if let Some(usage) = process.as_ref().map(|process| kernel::usage(process.pid)) {
                if usage.threads > THREADS_MAX || usage.descriptors > DESCRIPTORS_MAX {
                    fail(format!("node {node} uses too much: {usage:?}"));
                }
            } else if (node < self.desired.replicas || *has_run && may_lose_voter)
                && !is_down(node)
                && (since.is_zero() || kernel::now() >= *since + RESTART)
            {
                self.write_files(node);
                self.start(node);
            }
        }
    }

    /// If the node has ended by itself, checks that a fault explains it.
    fn reap(&mut self, node: usize) {
        use start::Error::{Damaged, Fault, Retired, StartsOver, Unhealed};
        let ended = self.nodes[node].process.take_if(|process| process.exit.lock().is_some());
        let Some(Process { pid, is_stopped, exit, .. }) = ended else { return };
        let begun = std::mem::replace(&mut self.nodes[node].since, kernel::now());
        let exit = exit.lock().take().expect("it has ended");
        let error = match exit {
            Ok(()) if is_stopped => return count("exits", "stopped"),
            Ok(()) => fail(format!("node {node} has stopped without a signal")),
            Err(error) => error,
        };
        tracing::info!("node {node} has ended: {error}");
        // An error of the disk excuses only an end that names it.
        let is_named = |errno: &i32| {
            error.to_string().contains(&io::Error::from_raw_os_error(*errno).to_string())
        };
        let name = match &error {
            run::Error::Node(Retired(_)) if self.was_resized && !observer::is_member(node) => {
                self.lose_volume(node);
                "removed"
            }
            _ if kernel::disk_errors(pid).iter().any(is_named) => "disk error",
            // `balsa serve` starts over by itself.
            run::Error::Node(Damaged(_)) if self.nodes[node].is_damaged() => "damage found",
            run::Error::Node(StartsOver(_)) if observer::may_start_over(node) => "starts over",
            // A node that was told to stop leaves the healing to its next start.
            run::Error::Node(Fault(_)) if self.nodes[node].is_damaged() && is_stopped => {
                "stopped with damage"
            }
            run::Error::Node(Unhealed(_))
                if observer::reached(node, Mark::NoSnapshotSource) > Some(begun) =>
            {
                self.nodes[node].unhealed_since = Some(begun);
                "no member to heal from"
            }
            _ => fail(format!("node {node} has ended without a cause: {error}")),
        };
        count("exits", name);
    }
}
