//! Prometheus metrics.
//!
//! Names end in a base unit (seconds, bytes), and counters in `_total`. Labels have few values:
//! methods of active modules, members, gRPC codes and fixed words, never client input. Calls are
//! counted in [`crate::measure`]; gauges are read on each scrape. `docs/reference/metrics.md` is
//! generated from what is registered here.

mod calls;
mod process;
mod tasks;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use balsa_engine::measure::{ByMethod, Histogram};
use balsa_engine::storage::Scrubbed;
use balsa_engine::wasm::{Method, Module};
use prometheus_client::encoding::text;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Metric, Registry, Unit};

pub(crate) use self::calls::Shown;
use self::calls::{Methods, Served};
use self::process::Process;
use self::tasks::Tasks;
use crate::effects::EffectMeter;
use crate::log::LogMeter;
use crate::measure::{ApplyMeter, CallMeter, LATENCY_NS, Labels, OwnedLabels, ReplicationMeter};

/// The roles of `balsa_raft_role`.
pub const ROLES: [&str; 9] = [
    "leader",
    "follower",
    "candidate",
    "learner",
    "joining",
    "starting",
    "fenced",
    "restored",
    "stopped",
];

/// The metrics of a node that is not open yet.
const OPENING: [&str; 2] = ["ready", "state_damaged"];

type Seconds = Gauge<f64, AtomicU64>;
type Ratios = Family<OwnedLabels, Gauge<f64, AtomicU64>>;
type Gauges<L = Labels> = Family<L, Gauge>;
type Counters<L = Labels> = Family<L, Counter>;

/// Counters and histograms that other parts of the node update.
#[derive(Debug, Clone)]
pub struct Meters {
    /// Replication.
    pub replication: ReplicationMeter,
    /// The apply thread.
    pub apply: ApplyMeter,
    /// The log.
    pub log: LogMeter,
    /// The scrub of the state.
    pub scrubbed: Scrubbed,
    /// Nanoseconds from proposing a command on this leader until it is applied.
    pub proposals: Histogram,
    /// Nanoseconds from when a live stream is due until it has its results.
    pub live_lag: Histogram,
    /// Alarms that this leader has logged, by `module` and `outcome`.
    pub alarms: Counters<OwnedLabels<2>>,
    /// Terms in which this leader has handed over, by `reason`.
    pub handovers: Counters,
    /// Commands that this leader has refused, by `rate`.
    pub rate_refusals: Counters<OwnedLabels>,
    /// Openings of sequences that this leader has rejected, by `cause`.
    pub sequence_refusals: Counters,
    /// Effects that this leader has sent.
    pub effects: EffectMeter,
    /// Clients' calls.
    pub calls: Arc<ByMethod<CallMeter>>,
}

impl Default for Meters {
    fn default() -> Self {
        Self {
            replication: ReplicationMeter::default(),
            apply: ApplyMeter::default(),
            log: LogMeter::default(),
            scrubbed: Scrubbed::default(),
            proposals: Histogram::new(LATENCY_NS),
            live_lag: Histogram::new(LATENCY_NS),
            alarms: Counters::default(),
            handovers: Counters::default(),
            rate_refusals: Counters::default(),
            sequence_refusals: Counters::default(),
            effects: EffectMeter::default(),
            calls: Arc::default(),
        }
    }
}

/// Registers a metric. A name that ends in a unit has that unit.
fn register(registry: &mut Registry, name: &str, help: &str, metric: impl Metric) {
    match name.rsplit_once('_') {
        Some((name, "seconds")) => registry.register_with_unit(name, help, Unit::Seconds, metric),
        Some((name, "bytes")) => registry.register_with_unit(name, help, Unit::Bytes, metric),
        _ => registry.register(name, help, metric),
    }
}

macro_rules! metrics {
    ($($name:ident: $type:ty, $help:literal;)*) => {
        /// The metrics of a node. Each field has the name of its metric.
        #[derive(Debug)]
        pub struct Metrics {
            registry: Registry,
            process: Registry,
            calls: Arc<ByMethod<CallMeter>>,
            methods: Arc<Methods>,
            tasks: Arc<Tasks>,
            $(#[doc = $help] pub $name: $type,)*
        }

        impl Metrics {
            fn unregistered() -> Self {
                Self {
                    registry: Registry::with_prefix("balsa"),
                    process: Registry::with_prefix("process"),
                    calls: Arc::default(),
                    methods: Arc::default(),
                    tasks: Arc::default(),
                    $($name: <$type>::default(),)*
                }
            }

            fn register(&mut self, is_wanted: impl Fn(&str) -> bool) {
                $(if is_wanted(stringify!($name)) {
                    register(&mut self.registry, stringify!($name), $help, self.$name.clone());
                })*
            }
        }
    };
}

metrics! {
    unknown_methods: Counter, "Calls of methods that no active module has";
    alarms: Counters<OwnedLabels<2>>, "Alarms and backfill batches run by this leader, by outcome";
    rate_refusals: Counters<OwnedLabels>, "Commands that this leader rejected, by rate limit";
    pending: Gauges, "Accepted calls without a response";
    pending_bytes: Gauge, "Size of accepted commands without a response";
    pending_limit: Gauges, "Limit of pending calls; further calls wait or are rejected";
    live_streams: Gauge, "Open streams, including those that wait for changes";
    streams_refused: Counter, "New streams for which there was no room";

    panics: Counter, "Panics: bugs in Balsa, each of which has ended a call or a connection";
    stderr_dropped_lines: Counter, "Lines of diagnostics that standard error did not take in time";

    ready: Gauge, "1 if the node is ready for clients";
    ready_check: Gauges, "1 for each readiness check that passes";
    fenced: Gauge, "1 if the node has fenced itself: its state differs from the majority's";
    restored: Gauge, "1 while the node waits because its volume was restored or is outdated";
    restore_noticed: Gauge, "1 for a day after the node has gone on from a copy of its data";
    states_undecided: Gauge, "1 if states differ and none has a majority: commands are rejected";
    digest_index: Gauge, "Log index of the newest state digest";

    raft_term: Gauge, "Current term";
    raft_role: Gauges, "1 for the current role, 0 for the others";
    raft_leader_known: Gauge, "1 if the node knows a leader that a majority confirmed recently";
    raft_leader_changes: Counter, "Changes of the known leader, including its loss";
    raft_handovers: Counters, "Leadership transfers from this node to another, by reason";
    raft_voters: Gauge, "Members with a vote";
    raft_learners: Gauge, "Members without a vote";
    cluster_shrunk: Gauge, "1 if the cluster had three voters or more, and has fewer now";
    members_waiting: Gauge, "Membership changes that the leader cannot make yet";
    members_refused: Gauge, "Nodes that the leader did not admit in the last 30 seconds";
    raft_voters_reachable: Gauge, "Voters heard from in the last 5 seconds, including this node";
    raft_last_index: Gauge, "Last log index";
    raft_committed_index: Gauge, "Last log index known to be committed";
    raft_applied_index: Gauge, "Last log index that is applied and visible to queries";
    raft_lag_entries: Gauge, "Committed entries that are not applied yet";
    raft_lag_seconds: Seconds, "How long the oldest committed entry has waited to be applied";
    peer_reachable: Gauges<OwnedLabels>, "1 if the peer was heard from in the last 5 seconds";
    peer_lag_entries: Gauges<OwnedLabels>, "On the leader: entries that the peer has not synced";

    log_entries: Counter, "Log entries written and synced";
    log_written_bytes: Counter, "Log records written and synced";
    log_unsynced_bytes: Gauge, "Log records that wait in memory for the disk";
    log_first_index: Gauge, "First log index; earlier entries were purged";
    log_segments: Gauge, "Segment files of the log";
    log_segments_begun: Counter, "Segment files that the log has begun to write";
    log_segment_waits: Counter, "Times that a write waited for the next segment file";
    log_entries_read: Counters, "Log entries read, for apply and for followers";

    snapshots: Counters, "Snapshots transferred completely";
    snapshot_transferred_bytes: Counters, "Transferred bytes of snapshots, also of failed ones";
    snapshot_last_bytes: Gauges, "Size of the last snapshot that was transferred completely";

    storage_bytes: Gauges, "Size on disk";
    storage_cache_limit_bytes: Gauge, "Limit of the state's cache";
    storage_dirty_bytes: Gauge, "Changes of the state since the last checkpoint";
    storage_read_waits: Counter,
        "Reads of the state that waited for the disk, without scrubs and full scans";
    storage_read_wait_seconds: Counter<f64, AtomicU64>,
        "Time of those reads of the state that waited for the disk";
    disk_stall_seconds: Seconds, "How long the oldest operation on the disk has been waiting";
    scrub_read_bytes: Counter, "Bytes of the state that the scrub has verified";
    scrub_passes: Counter, "Times that the scrub has verified the whole state";
    state_damaged: Gauge, "1 while the node replaces its corrupt state";
    state_healed_seconds: Gauge, "When corrupt state was last replaced, since 1970; 0: never";
    filesystem_size_bytes: Gauge, "Size of the file system with the data directory";
    filesystem_available_bytes: Gauge, "Free space of the file system with the data directory";

    sessions: Gauge, "Stored idempotency keys, without the opaque keys of successful commands";
    sessions_size_bytes: Gauge, "Size of those idempotency keys and of all stored responses";
    sessions_limit_bytes: Gauge, "Room for those keys and responses; then the oldest responses go";
    sessions_oldest_seconds: Seconds, "Age of the oldest stored response";
    opaque_keys_size_bytes: Gauge, "What opaque idempotency keys take of their room";
    opaque_keys_limit_bytes: Gauge, "Room for opaque idempotency keys; then the oldest go";
    opaque_keys_min_seconds: Seconds, "Least time for which an opaque idempotency key is kept";
    opaque_keys_full_seconds: Seconds,
        "Forecast until new opaque idempotency keys are rejected; a year means never";
    sequences: Gauge, "Open client sessions (sequences)";
    sequences_anonymous: Gauge, "Open client sessions of anonymous callers";
    sequence_refusals: Counters, "New client sessions that this leader rejected, by cause";

    module_active: Gauges<OwnedLabels<2>>, "Log index of the module's activation";
    module_state_bytes: Gauges<OwnedLabels<2>>, "Size of the module's state, if it has a quota";
    module_quota_bytes: Gauges<OwnedLabels<2>>, "Quota of the module's state";
    module_desired: Gauges<OwnedLabels<2>>, "1 for each module in this node's files";
    module_wanted: Gauges<OwnedLabels<2>>, "Another name of `balsa_module_desired`";
    module_refused: Gauges<OwnedLabels<2>>, "1 for each module in the files that was rejected";
    module_warning: Gauges<OwnedLabels>, "1 for each module whose own probe warns";
    module_changes: Gauge, "Module changes in progress on this leader";
    module_stalled: Gauges<OwnedLabels<2>>, "Failing or overdue background tasks and timers";
    module_work_rows: Gauges<OwnedLabels<2>>, "Rows a migration or a task's phase has read";
    module_work_total_rows: Gauges<OwnedLabels<2>>, "All rows of a migration or a task's phase";
    module_work_remaining_seconds: Gauges<OwnedLabels<2>>, "Time left of a migration or a phase";
    module_failing_entries: Gauges<OwnedLabels>, "Entries of schedules that fail, at most 100";

    effects: Gauges<OwnedLabels<2>>, "Effects in the outbox, by state";
    effects_fill_ratio: Ratios, "Used part of the outbox; at 1, commands that send are rejected";
    effects_oldest_seconds: Gauges<OwnedLabels>, "Age of the first waiting effect, in log time";
    effects_paused: Gauge, "1 if there are targets, and sending is paused";
    effects_in_flight: Gauges<OwnedLabels>, "Requests of this leader that have no response yet";
    effects_given_up: Counters<OwnedLabels>, "Effects whose retries this leader exhausted";
    effect_attempts: Counters<OwnedLabels<2>>, "Requests of this leader to a target, by outcome";

    clock_offset_seconds: Seconds, "This node's clock minus the median of the voters' clocks";
    clock_off: Gauge, "1 if the clock is so far off that the node leads only if no other can";
    log_time_seconds: Seconds, "Log time of the last applied entry, since 1970";
    certificate_expires_seconds: Gauges<Labels<0>>, "Earliest expiry of a certificate, since 1970";
    certificate_renew_seconds: Gauges<Labels<0>>, "When to renew that certificate, since 1970";

    files_problems: Gauge, "Files that are invalid or were not reloaded, and settings not in force";
    files_differ: Gauge, "1 if this node's files differ from those of a majority of the voters";
    tls_mode: Gauges<OwnedLabels<2>>, "1 for the TLS mode in force on each port";
    access_open: Gauge, "1 if other machines can call modules here, with no access rules";
    peers_open: Gauge, "1 if strangers may reach the peer port, and it does not require TLS";
    issuer_failing: Gauges<OwnedLabels>, "1 if the last request for the issuer's keys has failed";
    issuer_keys_expire_seconds: Gauges<OwnedLabels>, "When its public keys expire, since 1970";

    archive_backup_timestamp_seconds: Gauges<Labels<0>>,
        "Time of the last archived backup, since 1970";
    archive_failing: Gauges<Labels<0>>,
        "1 if this node fails to archive, or does not see what the leader archives";
    archive_gap_timestamp_seconds: Gauges<Labels<0>>,
        "When the archive's last gap was noticed, since 1970; 0: there is none";
    archive_restorable_timestamp_seconds: Gauges<Labels<0>>,
        "Newest time that the archive restores, since 1970; 0: none is known";

    build_info: Gauges<Labels<2>>, "1, with the version and architecture of the binary";
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

impl Metrics {
    /// Registers all metrics.
    pub fn new() -> Self {
        Self::with(&Meters::default())
    }

    /// Registers all metrics, including those of `meters`.
    pub fn with(meters: &Meters) -> Self {
        let Meters { replication, apply, log, proposals, alarms, effects, calls, .. } = meters;
        let mut metrics = Self {
            alarms: alarms.clone(),
            raft_handovers: meters.handovers.clone(),
            rate_refusals: meters.rate_refusals.clone(),
            sequence_refusals: meters.sequence_refusals.clone(),
            effect_attempts: effects.attempts.clone(),
            effects_given_up: effects.given_up.clone(),
            panics: crate::panics::PANICS.clone(),
            stderr_dropped_lines: crate::diagnostics::DROPPED.clone(),
            calls: Arc::clone(calls),
            log_entries: log.entries.clone(),
            log_written_bytes: log.bytes.clone(),
            log_segments_begun: log.segments_begun.clone(),
            log_segment_waits: log.segment_waits.clone(),
            log_entries_read: log.reads.clone(),
            snapshots: replication.snapshots.clone(),
            snapshot_transferred_bytes: replication.snapshot_bytes.clone(),
            snapshot_last_bytes: replication.snapshot_last_bytes.clone(),
            ..Self::unregistered()
        };
        metrics.module_wanted = metrics.module_desired.clone();
        metrics.registry.register_collector(Box::new(Arc::clone(&metrics.methods)));
        metrics.registry.register_collector(Box::new(Arc::clone(&metrics.tasks)));
        metrics.process.register_collector(Box::new(Process));
        metrics.register(|_| true);
        let histograms = [
            ("raft_proposal_seconds", "From proposing a command until it is applied", proposals),
            (
                "raft_append_seconds",
                "From sending entries to a follower until it has synced them",
                &replication.append,
            ),
            (
                "live_lag_seconds",
                "From when a live stream is due until it has run",
                &meters.live_lag,
            ),
            ("log_fsync_seconds", "Writing and syncing a batch of log records", &log.syncs),
            ("apply_batch_seconds", "Applying a batch and publishing the state", &apply.batch),
            ("checkpoint_seconds", "Syncing the log and the state", &apply.checkpoint),
        ];
        for (name, help, histogram) in histograms {
            register(&mut metrics.registry, name, help, Shown::seconds(histogram));
        }
        let help = "A request to a target, with its response";
        register(&mut metrics.registry, "effect_attempt_seconds", help, effects.latency.clone());
        let build = [("version", env!("CARGO_PKG_VERSION")), ("arch", std::env::consts::ARCH)];
        metrics.build_info.get_or_create(&build).set(1);
        metrics
    }

    /// Registers the few metrics that a node has before it is open. Zeros for the others would
    /// raise alerts.
    pub fn opening() -> Self {
        let mut metrics = Self::unregistered();
        metrics.process.register_collector(Box::new(Process));
        metrics.register(|name| OPENING.contains(&name));
        metrics
    }

    /// Encodes all metrics in OpenMetrics' text format.
    pub fn encode(&self) -> String {
        let mut encoded = String::new();
        [&self.registry, &self.process]
            .into_iter()
            .try_for_each(|registry| text::encode_registry(&mut encoded, registry))
            .and_then(|()| text::encode_eof(&mut encoded))
            .expect("writing to a String cannot fail");
        encoded
    }

    /// The meter of a method. Versions of a module share it.
    pub fn calls(&self, module: &str, method: &Method) -> Arc<CallMeter> {
        self.calls.of(module, &method.path)
    }

    /// Sets the active modules, whose methods, timers and handlers have series.
    pub fn serve<'a>(&self, modules: impl Iterator<Item = &'a Module>) {
        let served = |module: &Module, method: &Method| Served {
            kind: method.kind,
            labels: [
                ("module", module.name().to_owned()),
                ("method", method.path.trim_start_matches('/').to_owned()),
            ],
            calls: self.calls(module.name(), method),
            runs: Arc::clone(module.meter(method)),
        };
        let modules: Vec<_> = modules.collect();
        self.tasks.set(&modules);
        let methods = modules
            .into_iter()
            .flat_map(|module| module.methods().iter().map(move |method| served(module, method)));
        self.methods.0.store(Arc::new(methods.collect()));
    }

    /// Sets the current role, one of [`ROLES`].
    pub fn set_role(&self, role: &str) {
        debug_assert!(ROLES.contains(&role), "unknown role {role}");
        for name in ROLES {
            self.raft_role.get_or_create(&[("role", name)]).set(i64::from(name == role));
        }
    }
}
