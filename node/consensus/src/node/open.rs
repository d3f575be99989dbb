//! Starting and stopping a node.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use balsa_engine::clock::LogClock;
use balsa_engine::guest_log::GuestLog;
use balsa_engine::state_machine::{self, StateMachine, View};
use balsa_engine::storage::{Disk, SCRUB_BYTES_PER_SECOND};
use balsa_engine::wasm::{Engine, HostFault};
use openraft::SnapshotPolicy;
use parking_lot::Mutex;
use tokio::sync::{SetOnce, watch};

use super::cluster::Cluster;
use super::lifecycle::Lifecycle;
use super::live::Live;
use super::members::Members;
use super::modules::Modules;
use super::peer_status::PeerStatus;
use super::proposals::Proposals;
use super::reads::Reads;
use super::stalls::Disks;
use super::storage::{self, Storage};
use super::{Components, Node};
use crate::config::Config;
use crate::desired::FileState;
use crate::fatal::Fatal;
use crate::heal;
use crate::log_store::{self, LogHandle, LogStore};
use crate::meta::{self, Meta};
use crate::metrics::Meters;
use crate::raft::Raft;
use crate::raft::apply::Applier;
use crate::raft::bootstrap::Identity;
use crate::raft::codec::ToRaft;
use crate::raft::network::Network;
use crate::raft::peers::Peers;
use crate::raft::snapshot::TooLittle;
use crate::traces::Traces;

/// Why a node could not start, or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The data directory.
    #[error(transparent)]
    Meta(#[from] meta::Error),
    /// The log in it.
    #[error("the log cannot be opened: {0}")]
    Log(#[from] log_store::Error),
    /// The state in it, or the engine.
    #[error("the state cannot be opened: {0}")]
    State(#[from] HostFault),
    /// The state is damaged, and marked so: the next start heals it.
    #[error("{0}")]
    Damaged(String),
    /// The state is damaged, and healing has failed.
    #[error(transparent)]
    Unhealed(#[from] heal::Unhealed),
    /// openraft refused its configuration or its storage.
    #[error("Raft cannot start: {0}")]
    Raft(String),
    /// The exporter of traces.
    #[error("traces cannot be sent: {0}; check `endpoint` in [otlp]")]
    Traces(String),
    /// The node was removed from its cluster.
    #[error("this node {0}")]
    Retired(String),
    /// A host fault while running.
    #[error("stopped by a host fault: {0}")]
    Fault(String),
}

/// The exit code of a node that was removed from its cluster. Restarting it does not help.
pub const EXIT_RETIRED: u8 = 6;

/// Timeout for closing, after the node has stopped serving. In total, a stop takes less than 30 s
/// (docs/operations.md): 7 s for load balancers, 5 s for calls, 5 s for commands forwarded by other
/// nodes, 2 s for the last spans, and a few for leadership. Closing only makes the next start
/// faster.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(6);

/// The state machine, the index as of which its state can be read, and when the next alarm is due.
fn open_state(
    config: &Config,
    engine: Engine,
    disks: &Disks,
    log: &LogHandle,
    fatal: &Fatal,
) -> Result<(StateMachine, watch::Receiver<u64>, watch::Receiver<u64>), HostFault> {
    let (publish, published) = watch::channel(0);
    let (alarm, next_alarm) = watch::channel(0);
    let publish = Arc::new(publish);
    let on_publish = Arc::clone(&publish);
    let checkpoint_bytes = config.storage.changes_bytes_max();
    let (Range { start: first, end }, fatal) = (log.range(), fatal.clone());
    let raise = Arc::new(move |why: &str| fatal.raise(why));
    let options = state_machine::Options {
        expects_state: first > 0,
        on_damage: raise.clone(),
        on_fault: raise,
        scrub_bytes_per_second: SCRUB_BYTES_PER_SECOND,
        // The rest of the memory is redb's cache.
        cache_bytes: config.storage.cache_bytes - 2 * checkpoint_bytes,
        checkpoint_bytes,
        on_publish: Arc::new(move |view: &View| {
            let alarm_ms = view.next_alarm().map_or(0, |(_, time_ms)| time_ms);
            for (sender, now) in [(&*on_publish, view.index()), (&alarm, alarm_ms)] {
                sender.send_if_modified(|at| std::mem::replace(at, now) != now);
            }
        }),
        disk: Arc::new(disks.state.clone()),
        guest_log: Arc::new(GuestLog::new(&config.name)),
        ..state_machine::Options::new(&config.data_dir)
    };
    let file = heal::state_file(&config.data_dir);
    let is_lost = end > 0 && !file.exists();
    let machine = StateMachine::open(engine, options)?;
    if is_lost {
        tracing::warn!(
            "{} is missing; computing it from the log, which is complete",
            file.display()
        );
    }
    let next = machine.last_applied().map_or(0, |id| id.index + 1);
    if next < first {
        let damage = format!(
            "{} is damaged: it is older than the log, which begins with entry {first} instead of \
             {next}",
            file.display()
        );
        heal::mark(&config.data_dir, &damage).map_err(|error| HostFault(error.to_string()))?;
        return Err(HostFault(damage));
    }
    publish.send_replace(machine.progress().index());
    Ok((machine, published, next_alarm))
}

/// Locks the data directory, and opens its identity and its log.
pub(crate) fn open_log(config: &Config, disk: Arc<dyn Disk>) -> Result<(Meta, LogStore), Error> {
    let data_dir = &config.data_dir;
    let meta = Meta::open(data_dir, &config.name)?;
    if let Some(why) = meta.member_state.retired() {
        return Err(Error::Retired(why.to_owned()));
    }
    tracing::info!(
        name = config.name,
        id = %meta.node_id,
        data_dir = %data_dir.display(),
        "starting"
    );
    let skipped = meta.skipped.clone();
    let options = log_store::Options { skipped, disk, ..log_store::Options::default() };
    let log_store = LogStore::open(&data_dir.join("log"), options)?;
    Ok((meta, log_store))
}

/// The contents of a data directory.
struct Opened {
    meta: Meta,
    disks: Disks,
    log_store: LogStore,
    engine: Engine,
    machine: StateMachine,
    published: watch::Receiver<u64>,
    next_alarm: watch::Receiver<u64>,
}

impl Opened {
    /// Reads the whole log and compiles the modules, which can take minutes.
    fn open(config: &Config, fatal: &Fatal) -> Result<Self, Error> {
        let disks = Disks::default();
        let (mut meta, log_store) = open_log(config, Arc::new(disks.log.clone()))?;
        let engine = Engine::new(u32::try_from(config.query_threads).unwrap_or(u32::MAX))?;
        meta.raise_version()?;
        let (machine, published, next_alarm) =
            open_state(config, engine.clone(), &disks, &log_store.handle(), fatal)?;
        if let Some(bytes) = storage::log_bytes_at_start(config) {
            log_store.shorten(machine.last_applied().map(ToRaft::raft), bytes)?;
        }
        Ok(Self { meta, disks, log_store, engine, machine, published, next_alarm })
    }
}

/// Runs `work` on another thread, so that probes are answered meanwhile.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

fn identity(config: &Config, meta: Meta) -> Identity {
    let cluster = &config.cluster;
    Identity {
        meta: Mutex::new(meta),
        cluster_name: cluster.name.clone(),
        bootstrap_hash: cluster.bootstrap_hash,
        ordinal: config.ordinal,
        own: cluster.own.clone(),
        members: cluster.members.clone(),
        beyond: cluster.beyond.clone(),
    }
}

fn raft_config(config: &Config) -> Result<openraft::Config, Error> {
    let raft = openraft::Config {
        cluster_name: config.cluster.name.clone(),
        heartbeat_interval: config.raft.heartbeat_interval_ms,
        election_timeout_min: config.raft.election_timeout_min_ms,
        election_timeout_max: config.raft.election_timeout_max_ms,
        max_payload_entries: 1024,
        api_batch_linger_ms: 0,
        purge_batch_size: 1024,
        // Snapshots and purges depend on the log's size (`storage.rs`), not on a number of entries:
        // 10 000 entries can be a tenth of a second at full load, or 10 GB.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: u64::MAX,
        // A range of the log each, read only when applied. The core waits when this is full, and a
        // core that waits misses heartbeats: so it holds more than a stalled apply can gather in
        // many election timeouts.
        state_machine_channel_size: Some(1 << 20),
        enable_pre_vote: Some(true),
        // A leader without a majority pauses its heartbeats, long enough for an election on slow
        // links. Otherwise the followers that it still reaches would vote for nobody else.
        quorum_loss_probe_interval: Some(3 * config.raft.election_timeout_max_ms),
        // Putting back an old copy of a volume is forbidden (docs/operations.md). A leader that
        // meets one must not panic over it.
        allow_log_reversion: Some(true),
        // A restarted leader that leads on in its old term may answer reads from before its
        // restart.
        enable_leader_restore: Some(false),
        ..openraft::Config::default()
    };
    raft.validate().map_err(|error| Error::Raft(error.to_string()))
}

impl Node {
    /// Opens the data directory and starts Raft. A node that was removed from its cluster opens
    /// nothing but its identity.
    pub async fn open(
        config: Config,
        files: watch::Receiver<Arc<FileState>>,
        fatal: &Fatal,
    ) -> Result<Self, Error> {
        let opening = (config.clone(), fatal.clone());
        let Opened { meta, disks, log_store, engine, mut machine, published, next_alarm } =
            blocking(move || Opened::open(&opening.0, &opening.1)).await?;
        let fenced = machine.fence().reason().map_err(HostFault::from)?;
        let (log, reader, receiver) = (log_store.handle(), machine.reader(), machine.receiver());
        let live = Live::start(reader.view(), fatal);
        machine.set_listener(live.clone());
        let last = log.flushed().map_or(0, |id| id.index);
        tracing::info!(applied = machine.progress().index(), last, "opened the log and the state");

        let traces = match &config.otlp {
            Some(otlp) => Traces::start(&otlp.endpoint, otlp.sample_ratio, &config.name)
                .map_err(Error::Traces)?,
            None => Traces::off(),
        };
        let scrubbed = machine.scrubbed();
        let applier = Applier::start(machine, log.clone(), traces.clone(), fatal.clone());
        fatal.spawn("watch_log", {
            let (log, fatal) = (log.clone(), fatal.clone());
            async move { fatal.raise(format!("the log: {}", log.failed().await)) }
        });
        let peers = Peers::new(meta.node_id, meta.cluster_id, config.tls.clone());
        let network = Network::new(peers.clone(), &config.raft, fatal.clone());
        let raft_config = Arc::new(raft_config(&config)?);
        let raft =
            Raft::new(meta.node_id, raft_config, network.clone(), log_store, applier.clone()).await;
        let raft = raft.map_err(|error| Error::Raft(error.to_string()))?;
        if fenced.is_some() {
            raft.runtime_config().tick(false);
            raft.runtime_config().elect(false);
        }
        let meters = Meters {
            replication: peers.meter().clone(),
            apply: applier.meter().clone(),
            log: log.metrics().clone(),
            scrubbed,
            ..Meters::default()
        };
        let clock = LogClock::new(reader.view().progress().time_ms, Instant::now());
        Ok(Self(Arc::new(Components {
            cluster: Cluster::new(raft, network, identity(&config, meta), &config.raft),
            lifecycle: Lifecycle { fenced: SetOnce::new_with(fenced), ..Lifecycle::default() },
            peer_status: PeerStatus::default(),
            proposals: Proposals::new(clock, meters, traces),
            reads: Reads::new(reader, published, next_alarm, live, config.query_threads, fatal),
            modules: Modules::new(engine, files),
            members: Members::new(config.cluster.names.clone()),
            storage: Storage {
                config,
                disks,
                log,
                applier,
                receiver,
                too_little: TooLittle::default(),
            },
            fatal: fatal.clone(),
        })))
    }

    /// Makes the node unready, and transfers leadership. Returns whether clients may have been sent
    /// here.
    pub async fn leave(&self) -> bool {
        // Clients may come to a node that is ready without a probe.
        self.check_readiness();
        self.0.lifecycle.stopping.store(true, Ordering::Relaxed);
        self.update_elections();
        self.give_up_leadership().await;
        self.0.lifecycle.was_ready.load(Ordering::Relaxed)
    }

    /// Accepts no more calls, and waits until those that were accepted are answered.
    pub async fn drain(&self, timeout: Duration) {
        // It may have been elected once more.
        self.give_up_leadership().await;
        self.0.lifecycle.draining.store(true, Ordering::Relaxed);
        let deadline = Instant::now() + timeout;
        while self.0.proposals.admission.pending() > 0 && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Stops Raft and makes the state durable, within [`CLOSE_TIMEOUT`]. The next start then has no
    /// log entries to apply.
    pub async fn close(&self) -> Result<(), Error> {
        self.0.fatal.close();
        let close = async {
            let stopped = self.0.cluster.raft.shutdown().await;
            stopped.map_err(|error| Error::Raft(error.to_string()))?;
            self.0.storage.applier.stop().await.map_err(|error| Error::Fault(error.to_string()))
        };
        let closed = tokio::time::timeout(CLOSE_TIMEOUT, close).await;
        self.traces().stop().await;
        // Otherwise the next start continues from the last checkpoint.
        if let Ok(closed) = closed {
            closed?;
        }
        let left = self.0.cluster.last_index().saturating_sub(self.0.reads.published());
        if left > 0 {
            tracing::info!("{left} entries of the log are left to apply at the next start");
        }
        tracing::info!("stopped");
        Ok(())
    }
}
