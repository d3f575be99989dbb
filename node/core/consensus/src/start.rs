//! The first steps of a start, and why a node cannot go on.

use std::sync::Arc;

use balsa_engine::storage::Disk;
use balsa_engine::wasm::HostFault;

use crate::config::{Config, LogSizes};
use crate::log_store::LogStore;
use crate::meta::Meta;
use crate::older::OlderNodes;
use crate::{heal, log_store, meta};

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
    /// The log is damaged, or the state is marked so: the next start heals it.
    #[error("{0}")]
    Damaged(String),
    /// The next start goes on with a [restored](crate::origin) directory.
    #[error("{0}")]
    StartsOver(String),
    /// The state is damaged, and healing has failed.
    #[error(transparent)]
    Unhealed(#[from] heal::Unhealed),
    /// openraft refused its configuration or its storage.
    #[error("Raft cannot start: {0}")]
    Raft(String),
    /// The data directory needs a conversion, and other nodes still run its release.
    #[error("{0}. Nothing was converted")]
    OlderNodes(#[from] OlderNodes),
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

/// The exit code of a node that was removed from its cluster, or whose directory is a copy.
pub const EXIT_RETIRED: u8 = 6;

/// Locks the data directory, and opens its identity and its log.
pub fn open_log(config: &Config, disk: Arc<dyn Disk>) -> Result<(Meta, LogStore), Error> {
    let data_dir = &config.data_dir;
    // The ballast of a node that runs there must stay.
    if !matches!(meta::lock(data_dir), Err(meta::Error::InUse(_))) {
        crate::ballast::free_if_needed(config);
    }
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
    let LogSizes { segment_bytes, cache_bytes } = config.storage.log;
    let options =
        log_store::Options { segment_bytes, cache_bytes, skipped, disk, ..Default::default() };
    let log_store = LogStore::open(&data_dir.join("log"), options)?;
    Ok((meta, log_store))
}

/// Runs `work` on another thread, so that probes are answered meanwhile.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}
