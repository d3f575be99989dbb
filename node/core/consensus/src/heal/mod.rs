//! Healing: a node replaces its damaged state with a snapshot of a healthy member.
//!
//! The engine marks a damaged state on disk. A process that finds the mark heals before it starts
//! Raft, so meanwhile the node neither votes, leads, serves nor sends snapshots. A node that finds
//! damage while it runs starts over. The snapshot comes from any member ([`source`]): no leader is
//! needed, so a minority can heal a majority.
//!
//! The node keeps its id, its vote and its log, which is repaired apart. The snapshot is verified
//! and durable before the log is prepared for it ([`log`]), and the mark is removed last. After a
//! crash at any step, the node is either healed or heals again.

pub mod entries;
pub mod log;
pub mod members;
mod source;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use balsa_engine::marks::Mark;
use balsa_engine::state_machine::{Options, Receiver};
use balsa_engine::storage::{self, Fence, Files};
use balsa_engine::wasm::{Engine, HostFault};
use tokio::sync::watch;

use self::source::{Members, Sources};
use crate::config::Config;
use crate::log_store::{LogStore, REPAIRED};
use crate::meta::{self, Meta};
use crate::raft::codec::ToRaft;
use crate::raft::peers::Peers;
use crate::start::{Error, blocking, open_log};

/// Says what was damaged. Its time of modification is that of the last healing.
const HEALED: &str = "healed";
/// Damage that is found this soon after a healing has returned, so the disk or the memory is at
/// fault. In that time, the scrub reads a state of 84 GiB.
const RETURN_WINDOW: Duration = Duration::from_secs(24 * 3600);

/// redb writes a snapshot only when its cache is full. Until then, a lack of room would not show.
const CACHE_BYTES_MAX: usize = 32 * 1024 * 1024;

/// A damaged state that the node cannot replace by itself.
#[derive(Debug, thiserror::Error)]
#[error(
    "{damage}. {}This node cannot heal itself: {obstacle} \
     (docs/operating/recovery.md, A damaged state)",
    .rebuild.as_deref().map(rebuild_in_words).unwrap_or_default()
)]
pub struct Unhealed {
    /// Names the file.
    damage: String,
    obstacle: Obstacle,
    /// The directory of the state, if the log has all entries to compute that again.
    rebuild: Option<PathBuf>,
}

fn rebuild_in_words(state: &Path) -> String {
    format!(
        "The log is complete, so nothing need be lost: move {} elsewhere and start the node, which \
         computes its state from the log. ",
        state.display()
    )
}

/// Why a node does not heal, and the way out.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error(
        "its cluster has no other member. Restore a backup into an empty data directory, and keep \
         this one. If you can repair the file instead, do that and delete state/damaged"
    )]
    Alone,
    #[error(
        "no member gave it a snapshot ({0}). Start it again when a healthy member runs. If the \
         others have a leader, you can also empty its data directory, and it joins anew. If no \
         member is healthy, keep their data directories, and restore a backup"
    )]
    NoSource(String),
    #[error(
        "the damage has returned within a day of the last healing, so its disk or its memory is \
         faulty. Replace them, but keep its data until the others have a leader. Then start the \
         node with an empty data directory. To let it heal once more instead, delete {}",
        .0.display()
    )]
    Returned(PathBuf),
    #[error(
        "it has fenced itself. Keep a copy of its data directory. Once the others have a leader, \
         empty the directory, and it joins anew"
    )]
    Fenced,
    #[error("it belongs to no cluster yet. Empty its data directory, and start it again")]
    Unjoined,
}

/// What is wrong with the state in `data_dir`, if it is marked as damaged. If the mark cannot be
/// read, opening the state reports that.
pub fn damage(data_dir: &Path) -> Option<String> {
    storage::damage(&Files, data_dir).ok().flatten()
}

/// Marks a state as damaged whose pages are all right.
pub fn mark(data_dir: &Path, damage: &str) -> Result<(), meta::Error> {
    meta::replace(&data_dir.join("state"), "damaged", &format!("{damage}\n"))
}

/// The file with the state's pages.
pub fn state_file(data_dir: &Path) -> PathBuf {
    data_dir.join("state/state.redb")
}

/// When the node in `data_dir` last healed its state or repaired its log.
pub fn healed_at(data_dir: &Path) -> Option<SystemTime> {
    modified(&data_dir.join(HEALED)).max(modified(&data_dir.join("log").join(REPAIRED)))
}

fn modified(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).and_then(|file| file.modified()).ok()
}

/// Whether the damage was found soon after a healing. Both times are those of files, so a later
/// start comes to the same result.
fn has_returned(data_dir: &Path) -> bool {
    let found = modified(&data_dir.join("state/damaged"));
    let healed = modified(&data_dir.join(HEALED));
    healed.zip(found).is_some_and(|(healed, found)| found < healed + RETURN_WINDOW)
}

/// Replaces the state that has this [`damage`]. `doing` is told what the node does meanwhile.
pub async fn heal(
    config: &Config,
    damage: String,
    doing: &watch::Sender<String>,
) -> Result<(), Error> {
    tracing::warn!("healing: {damage}");
    doing.send_replace(format!("it is healing: {damage}"));
    let (dir, opening) = (config.data_dir.clone(), config.clone());
    let (meta, mut log, receiver) = blocking(move || open(&opening)).await?;
    let first = log.handle().range().start;
    let is_complete = first == 0 && log.handle().lost().is_none();
    let unhealed = |obstacle| {
        let helps = matches!(obstacle, Obstacle::Alone | Obstacle::NoSource(_));
        let rebuild = (helps && is_complete).then(|| dir.join("state"));
        Error::Unhealed(Unhealed { damage: damage.clone(), obstacle, rebuild })
    };
    if Fence::new(Arc::new(Files), &dir).reason().map_err(HostFault::from)?.is_some() {
        return Err(unhealed(Obstacle::Fenced));
    }
    if has_returned(&dir) {
        return Err(unhealed(Obstacle::Returned(dir.join(HEALED))));
    }
    let peers = Peers::new(meta.node_id, meta.cluster_id, config.tls.clone());
    let report = |step: &str| drop(doing.send_replace(format!("it is healing: {damage}; {step}")));
    let (members, index_min) = (Members::new(config, peers)?, first.saturating_sub(1));
    let sources = Sources { members, receiver, index_min, has_state: false };
    let received = sources.pull(&report).await.inspect_err(|_| Mark::NoSnapshotSource.note());
    let received = received.map_err(unhealed)?;
    let last = received.last_applied().expect("pull has checked it").raft();
    let prepared = log::prepare(&mut log, meta.node_id, last).await;
    prepared.map_err(|error| Error::Fault(error.to_string()))?;
    blocking(move || {
        received.replace_state()?;
        meta::replace(&dir, HEALED, &format!("{damage}\n"))?;
        drop((log, meta));
        Mark::StateHealed.note();
        tracing::info!(index = last.index, "healed: the state is that of the snapshot");
        Ok(())
    })
    .await
}

/// Verifies the identity and the log, without reading the state.
fn open(config: &Config) -> Result<(Meta, LogStore, Receiver), Error> {
    let (meta, log) = open_log(config, Arc::new(Files))?;
    let options = Options {
        cache_bytes: config.storage.cache_bytes.min(CACHE_BYTES_MAX),
        ..Options::new(&config.data_dir)
    };
    Ok((meta, log, Receiver::replacing(Engine::new(1)?, &options)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_has_returned_if_it_was_found_within_a_day_of_the_healing() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("state")).unwrap();
        let write = |name: &str, hour: u64| {
            let time = SystemTime::UNIX_EPOCH + Duration::from_secs(hour * 3600);
            fs::File::create(dir.path().join(name)).unwrap().set_modified(time).unwrap();
        };
        write("state/damaged", 100);
        assert!(!has_returned(dir.path()), "it has never healed");
        // The last one: the clock was set back.
        for (healed, returned) in [(75, false), (77, true), (100, true), (200, true)] {
            write(HEALED, healed);
            assert_eq!(has_returned(dir.path()), returned, "{healed}");
        }
    }
}
