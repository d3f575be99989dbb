//! Gauges of `/metrics`, which are set when they are read.

use std::sync::atomic::Ordering;
use std::time::UNIX_EPOCH;

use balsa_consensus::heal;
use balsa_engine::inspect::collections::{DONE, kind};
use balsa_engine::read_ahead;
use balsa_protocol::admin;
use balsa_protocol::ids::short;
use balsa_protocol::limits::{PENDING_COMMANDS_MAX, PENDING_QUERIES_MAX, STREAMS_MAX};
use balsa_telemetry::metrics::Metrics;
use prometheus_client::metrics::gauge::Gauge;

use super::effects::fill;
use super::warnings::refused_by;
use crate::admin::Report;
use crate::base::files_bytes;
use crate::leader::target_status;

fn set(gauge: &Gauge, value: impl TryInto<i64>) {
    gauge.set(value.try_into().unwrap_or(i64::MAX));
}

#[expect(clippy::cast_precision_loss, reason = "milliseconds since 1970 are below 2^53")]
fn seconds(ms: i64) -> f64 {
    ms as f64 / 1e3
}

fn set_archive_gauges(metrics: &Metrics, archive: Option<&admin::ArchiveStatus>) {
    for (gauges, value) in [
        (&metrics.archive_restorable_timestamp_seconds, archive.map(|it| it.restorable_ms / 1000)),
        (&metrics.archive_backup_timestamp_seconds, archive.map(|it| it.backup_ms / 1000)),
        (&metrics.archive_gap_timestamp_seconds, archive.map(|it| it.gap_ms / 1000)),
        (&metrics.archive_failing, archive.map(|it| u64::from(!it.error.is_empty()))),
    ] {
        match value {
            Some(value) => set(&gauges.get_or_create(&[]), value),
            None => gauges.clear(),
        }
    }
}

fn set_read_waits(metrics: &Metrics) {
    let (waits, time) = read_ahead::waits();
    metrics.storage_read_waits.inner().store(waits, Ordering::Relaxed);
    let bits = time.as_secs_f64().to_bits();
    metrics.storage_read_wait_seconds.inner().store(bits, Ordering::Relaxed);
}

/// Stands for "never" in a forecast.
const YEAR_MS: u64 = 365 * 24 * 3_600_000;

impl Report {
    /// Sets every gauge to its present value.
    pub(crate) fn set_gauges(&self, metrics: &Metrics) {
        // The methods of a new module are shown before their first call.
        metrics.serve(self.applied.reader().registry().modules());
        let status = self.own_status();
        self.set_raft_gauges(metrics, &status);
        self.set_member_gauges(metrics, &status);
        self.set_storage_gauges(metrics);
        set_read_waits(metrics);
        self.set_damage_gauges(metrics);
        self.set_queue_gauges(metrics);
        self.set_health_gauges(metrics);
        self.set_guard_gauges(metrics, &status);
        self.set_module_gauges(metrics, &status);
        self.set_task_gauges(metrics);
        self.set_effect_gauges(metrics);
        set_archive_gauges(metrics, status.archive.as_ref());
    }

    fn set_raft_gauges(&self, metrics: &Metrics, status: &admin::NodeStatus) {
        metrics.set_role(&status.role);
        set(&metrics.raft_term, status.term);
        set(&metrics.raft_leader_known, i64::from(self.quorum.expect_led().is_ok()));
        // The counter elsewhere only grows, so this one does too.
        let changes = self.cluster.leader_changes();
        metrics.raft_leader_changes.inner().store(changes, Ordering::Relaxed);
        set(&metrics.raft_last_index, status.last_index);
        set(&metrics.raft_committed_index, status.committed_index);
        set(&metrics.raft_applied_index, status.applied_index);
        set(&metrics.raft_lag_entries, status.committed_index.saturating_sub(status.applied_index));
        let behind = self.quorum.lag(status.applied_index);
        metrics.raft_lag_seconds.set(behind.as_secs_f64());
        set(&metrics.digest_index, status.digest_index);
    }

    fn set_member_gauges(&self, metrics: &Metrics, status: &admin::NodeStatus) {
        let (cluster, peers) = (&self.cluster, &self.peers);
        let (voters, others, matched) = (cluster.voters(), cluster.others(), cluster.matched());
        let is_reachable = |id| id == cluster.own_id() || peers.is_fresh(id);
        set(&metrics.raft_voters, voters.len());
        set(&metrics.raft_learners, (others.len() + 1).saturating_sub(voters.len()));
        set(
            &metrics.raft_voters_reachable,
            voters.iter().filter(|(id, _)| is_reachable(*id)).count(),
        );
        set(&metrics.members_waiting, status.waiting.len());
        set(&metrics.members_refused, status.candidates.len());
        metrics.peer_reachable.clear();
        metrics.peer_lag_entries.clear();
        for (id, member) in others {
            let labels = [("peer", member.name)];
            metrics.peer_reachable.get_or_create(&labels).set(i64::from(is_reachable(id)));
            if let Some(matched) = matched.get(&id) {
                let lag = status.last_index.saturating_sub(matched.map_or(0, |id| id.index()));
                set(&metrics.peer_lag_entries.get_or_create(&labels), lag);
            }
        }
    }

    fn set_storage_gauges(&self, metrics: &Metrics) {
        let (storage, view) = (&self.volume, self.applied.view());
        let progress = view.progress();
        let kept = progress.kept(view.limits()).unwrap_or_default();
        set(&metrics.sessions, progress.session_rows + kept.keys);
        set(&metrics.sessions_size_bytes, progress.key_bytes());
        set(&metrics.sessions_limit_bytes, kept.bytes_max);
        let opaque = progress.opaque_keys(view.limits()).unwrap_or_default();
        set(&metrics.opaque_keys_size_bytes, opaque.bytes);
        set(&metrics.opaque_keys_limit_bytes, opaque.bytes_max);
        let min_ms = opaque.min_ms.max(view.limits().idempotency_window_ms);
        metrics.opaque_keys_min_seconds.set(seconds(min_ms.cast_signed()));
        let full_in = opaque.full_in_ms.map_or(YEAR_MS, |ms| ms.min(YEAR_MS));
        metrics.opaque_keys_full_seconds.set(seconds(full_in.cast_signed()));
        set(&metrics.sequences, progress.sequences);
        // A state that cannot be read ends the node wherever it is used; here it only leaves a
        // number out.
        set(&metrics.sequences_anonymous, view.anonymous_sequences().unwrap_or(0));
        let oldest = view.oldest_session_ms().ok().flatten().unwrap_or(progress.time_ms);
        let oldest_ms = progress.time_ms.saturating_sub(oldest).max(kept.oldest_ms);
        metrics.sessions_oldest_seconds.set(seconds(oldest_ms.cast_signed()));
        metrics.log_time_seconds.set(seconds(progress.time_ms.cast_signed()));
        let dirty = &storage.applier().meter().dirty_bytes;
        set(&metrics.storage_dirty_bytes, dirty.load(Ordering::Relaxed));
        set(&metrics.storage_cache_limit_bytes, storage.config().storage.cache_bytes);
        let (log, dir) = (storage.log().size(), &storage.config().data_dir);
        set(&metrics.log_first_index, storage.log().range().start);
        set(&metrics.log_unsynced_bytes, storage.log().backlog().bytes());
        metrics.disk_stall_seconds.set(storage.disks().stall().as_secs_f64());
        set(&metrics.log_segments, log.segments);
        let stores = [
            ("log", log.bytes),
            ("state", files_bytes(&dir.join("state"))),
            ("incoming", files_bytes(&dir.join("tmp"))),
        ];
        for (store, bytes) in stores {
            set(&metrics.storage_bytes.get_or_create(&[("store", store)]), bytes);
        }
        if let Some(disk) = balsa_engine::storage::Files.capacity(dir) {
            set(&metrics.filesystem_size_bytes, disk.size);
            set(&metrics.filesystem_available_bytes, disk.available);
        }
    }

    fn set_damage_gauges(&self, metrics: &Metrics) {
        let scrubbed = &self.meters.scrubbed;
        metrics.scrub_read_bytes.inner().store(scrubbed.bytes(), Ordering::Relaxed);
        metrics.scrub_passes.inner().store(scrubbed.passes(), Ordering::Relaxed);
        let healed = heal::healed_at(&self.volume.config().data_dir);
        let since = healed.and_then(|at| at.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
        metrics.state_healed_seconds.set(since.as_secs().cast_signed());
    }

    fn set_queue_gauges(&self, metrics: &Metrics) {
        let [queries, streams, live_streams] = self.reads.load();
        let queues = [
            ("commands", self.writes.pending(), PENDING_COMMANDS_MAX),
            ("queries", queries, PENDING_QUERIES_MAX),
            ("streams", streams, STREAMS_MAX as usize),
        ];
        for (queue, pending, limit) in queues {
            set(&metrics.pending.get_or_create(&[("queue", queue)]), pending);
            set(&metrics.pending_limit.get_or_create(&[("queue", queue)]), limit);
        }
        set(&metrics.pending_bytes, self.writes.pending_bytes());
        set(&metrics.live_streams, live_streams);
    }

    fn set_health_gauges(&self, metrics: &Metrics) {
        let offset = self.clock.offset_ms();
        metrics.clock_offset_seconds.set(seconds(offset.unwrap_or(0)));
        if let Some(certificates) = self.volume.config().tls.certificates() {
            let expires = metrics.certificate_expires_seconds.get_or_create(&[]);
            set(&expires, certificates.expires_ms / 1000);
            set(
                &metrics.certificate_renew_seconds.get_or_create(&[]),
                certificates.renew_ms / 1000,
            );
        }
        set(&metrics.clock_off, i64::from(self.clock.is_off()));
        let readiness = self.fitness.readiness();
        set(&metrics.ready, i64::from(readiness.is_ready()));
        for check in &readiness.checks {
            let labels = [("check", check.name)];
            metrics.ready_check.get_or_create(&labels).set(i64::from(check.result.is_ok()));
        }
        set(&metrics.fenced, i64::from(self.lifecycle.is_fenced()));
        set(&metrics.restored, i64::from(self.lifecycle.restored().is_some()));
        set(&metrics.restore_noticed, i64::from(self.restored.note().is_some()));
        set(&metrics.states_undecided, i64::from(self.lifecycle.undecided().is_some()));
    }

    fn set_guard_gauges(&self, metrics: &Metrics, status: &admin::NodeStatus) {
        let files = self.files.get();
        set(&metrics.files_problems, self.file_problems().len());
        set(&metrics.files_differ, self.odd_files(std::slice::from_ref(status)).len());
        set(&metrics.access_open, status.open);
        set(&metrics.peers_open, status.open_peers);
        set(&metrics.cluster_shrunk, self.shrunk.warning(None).is_some());
        metrics.tls_mode.clear();
        for (port, mode) in [("clients", &status.tls_clients), ("peers", &status.tls_peers)] {
            metrics.tls_mode.get_or_create(&[("port", port.into()), ("mode", mode.clone())]).set(1);
        }
        metrics.issuer_failing.clear();
        metrics.issuer_keys_expire_seconds.clear();
        for issuer in &files.issuers {
            let labels = [("issuer", issuer.url.clone())];
            set(&metrics.issuer_failing.get_or_create(&labels), issuer.problem.is_some());
            let expire = metrics.issuer_keys_expire_seconds.get_or_create(&labels);
            set(&expire, issuer.keys_expire_ms / 1000);
        }
    }

    fn set_module_gauges(&self, metrics: &Metrics, status: &admin::NodeStatus) {
        metrics.module_active.clear();
        metrics.module_state_bytes.clear();
        metrics.module_quota_bytes.clear();
        for module in &status.modules {
            let labels = [("module", module.name.clone()), ("hash", short(&module.hash))];
            set(&metrics.module_active.get_or_create(&labels), module.generation);
            if module.max_bytes > 0 {
                set(&metrics.module_state_bytes.get_or_create(&labels), module.state_bytes);
                set(&metrics.module_quota_bytes.get_or_create(&labels), module.max_bytes);
            }
        }
        metrics.module_warning.clear();
        for name in self.reads.warnings().into_keys() {
            metrics.module_warning.get_or_create(&[("module", name)]).set(1);
        }
        metrics.module_desired.clear();
        for spec in status.desired.iter().flat_map(|desired| &desired.modules) {
            let hash = self.code_hash(spec);
            let hash = if hash.is_empty() { "embedded".into() } else { short(&hash) };
            let labels = [("module", spec.name.clone()), ("hash", hash)];
            metrics.module_desired.get_or_create(&labels).set(1);
        }
        metrics.module_refused.clear();
        for (row, refused) in self.refused_modules() {
            let by = refused_by(&row, &refused);
            let labels = [("module", row.name), ("by", by.into())];
            metrics.module_refused.get_or_create(&labels).set(1);
        }
        set(&metrics.module_changes, status.changes.len());
    }

    fn set_effect_gauges(&self, metrics: &Metrics) {
        let (view, leading) = (self.applied.view(), self.seat.leading());
        let targets = target_status(&view);
        set(&metrics.effects_paused, view.are_effects_paused() && !targets.is_empty());
        metrics.effects.clear();
        metrics.effects_fill_ratio.clear();
        metrics.effects_oldest_seconds.clear();
        metrics.effects_in_flight.clear();
        for it in targets {
            let labels = [("target", it.name.clone())];
            for (state, count) in [
                ("waiting", it.waiting),
                ("held", it.held),
                ("failed", it.failed - it.unknown),
                ("unknown", it.unknown),
            ] {
                let labels = [labels[0].clone(), ("state", state.into())];
                set(&metrics.effects.get_or_create(&labels), count);
            }
            metrics.effects_fill_ratio.get_or_create(&labels).set(fill(&view, &it));
            set(&metrics.effects_oldest_seconds.get_or_create(&labels), it.oldest_ms / 1000);
            let sent = leading.as_ref().map_or(0, |own| own.effects().target(&it.name).in_flight);
            set(&metrics.effects_in_flight.get_or_create(&labels), sent);
        }
    }

    fn set_task_gauges(&self, metrics: &Metrics) {
        metrics.module_stalled.clear();
        metrics.module_work_rows.clear();
        metrics.module_work_total_rows.clear();
        metrics.module_work_remaining_seconds.clear();
        metrics.module_failing_entries.clear();
        for task in self.tasks.all() {
            let module = ("module", task.module);
            let labels = [module.clone(), ("task", task.kind.clone())];
            metrics.module_stalled.get_or_create(&labels).inc_by(task.stalled.into());
            match &*task.kind {
                kind::INDEX
                | kind::CHECK
                | kind::COPY
                | kind::REWRITE
                | kind::DELETE
                | kind::BACKFILL
                    if task.phase != DONE =>
                {
                    let labels = [module, ("collection", task.collection)];
                    let done_rows = task.done_rows.unwrap_or(task.count);
                    set(&metrics.module_work_rows.get_or_create(&labels), done_rows);
                    if let Some(rows) = task.total_rows {
                        set(&metrics.module_work_total_rows.get_or_create(&labels), rows);
                    }
                    if let Some(ms) = task.remaining_ms {
                        let gauge = metrics.module_work_remaining_seconds.get_or_create(&labels);
                        set(&gauge, ms.div_ceil(1000));
                    }
                }
                kind::RETRY => {
                    set(&metrics.module_failing_entries.get_or_create(&[module]), task.count);
                }
                _ => {}
            }
        }
    }
}
