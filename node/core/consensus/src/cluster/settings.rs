//! A node's configuration as Raft needs it.

use openraft::SnapshotPolicy;
use parking_lot::Mutex;

use crate::config::Config;
use crate::error::Result;
use crate::meta::Meta;
use crate::raft::bootstrap::Identity;
use crate::start::Error;

pub(super) fn identity(config: &Config, meta: Meta) -> Identity {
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

pub(super) fn raft_config(config: &Config) -> Result<openraft::Config, Error> {
    let raft = openraft::Config {
        cluster_name: config.cluster.name.clone(),
        heartbeat_interval: config.raft.heartbeat_interval_ms,
        election_timeout_min: config.raft.election_timeout_min_ms,
        election_timeout_max: config.raft.election_timeout_max_ms,
        max_payload_entries: 1024,
        api_batch_linger_ms: Some(0),
        purge_batch_size: 1024,
        // Snapshots and purges depend on the log's size, not on a number of entries:
        // 10 000 entries can be a tenth of a second at full load, or 10 GB.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: u64::MAX,
        // A range of the log each, read only when applied. The core waits when this is full, and a
        // core that waits misses heartbeats: so it holds more than a stalled apply can gather in
        // many election timeouts.
        state_machine_channel_size: Some(1 << 20),
        // Until the node knows that it may stand.
        enable_elect: false,
        enable_pre_vote: Some(true),
        // A leader without a majority must pause, but `network::pause` decides when.
        quorum_loss_probe_interval: None,
        // A follower whose disk has lost the end of its log gets those entries again.
        allow_log_reversion: Some(true),
        // A restarted leader would stand at once, even if it is fenced or has lost entries.
        // `leader_commit` also needs each restart to end the node's term as the leader.
        enable_leader_restore: Some(false),
        ..openraft::Config::default()
    };
    raft.validate().map_err(|error| Error::Raft(error.to_string()))
}
