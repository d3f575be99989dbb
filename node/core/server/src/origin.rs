//! Gathers the evidence by which a starting node notices a
//! [restored volume](balsa_consensus::origin).

use std::thread;
use std::time::Duration;

use balsa_archive::follow::{Home, Options, last_archived};
use balsa_archive::seal::Seal;
use balsa_consensus::config as consensus;
use balsa_consensus::meta;
use balsa_consensus::origin::{Evidence, Origin, ask_for_claim, set_aside_if_wanted};
use balsa_consensus::start::{Error, blocking};
use balsa_protocol::ids::ClusterId;
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::config::Config;
use crate::home;

/// An archive that is down delays a start by this much.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// A node must also end if its disk hangs.
const NOTE_TIMEOUT: Duration = Duration::from_secs(3);

/// Completes `node` with what is known about the origin of its data directory.
pub(crate) async fn examine(
    config: &Config,
    node: consensus::Config,
) -> Result<consensus::Config, Error> {
    set_aside_if_wanted(&node).await?;
    let claim = ask_for_claim(&node.data_dir, config.read_claim).await;
    let (evidence, examined) = (Evidence { claim, birth_time: config.birth_time }, node.clone());
    let origin = blocking(move || Origin::examine(&examined, evidence)).await?;

    let archived_index = match origin.cluster_id().filter(|_| origin.waits().is_none()) {
        Some(cluster) => {
            archived_index(config, cluster, home::find(config, &origin)).await.unwrap_or(0)
        }
        None => 0,
    };
    Ok(consensus::Config { data_dir: origin.dir_to_open(), origin, archived_index, ..node })
}

/// The last index that the archive has of `cluster`, if there is an archive and it answers.
async fn archived_index(config: &Config, cluster: ClusterId, home: Home) -> Option<u64> {
    let (place, open) = (config.archive.as_ref()?.place.clone(), config.open_store);
    let mut options = Options::new(Seal::Plain, config.node.data_dir.clone());
    let (sender, answer) = oneshot::channel();
    // A mounted directory that hangs keeps its threads, and those must not be the node's.
    let read = move || {
        let Ok(runtime) = Builder::new_current_thread().enable_all().build() else { return };
        let index = runtime.block_on(async {
            let store = open(&place, &mut options).ok()?;
            timeout(ARCHIVE_TIMEOUT, last_archived(&store, cluster, home)).await.ok()?.ok()
        });
        runtime.shutdown_background();
        let _ = sender.send(index);
    };
    thread::Builder::new().name("archive".into()).spawn(read).ok()?;

    let index = timeout(ARCHIVE_TIMEOUT, answer).await.ok().and_then(Result::ok).flatten();
    if index.is_none() {
        tracing::info!("the archive cannot be read now, so the log is not compared with it");
    }
    index?
}

/// What a start ends with after `error`. A waiting node whose data cannot be opened starts over
/// without that data, so that it can still rejoin, and tell an operator of the damage.
pub(crate) async fn after_failed_start(origin: &Origin, error: Error) -> Error {
    let is_damage = matches!(
        error,
        Error::Log(_)
            | Error::State(_)
            | Error::Raft(_)
            | Error::Fault(_)
            | Error::Meta(meta::Error::LostLog(_))
    );
    if !is_damage || origin.waits().is_none() || origin.damage().is_some() {
        return error;
    }
    let (origin, damage) = (origin.clone(), error.to_string());
    match blocking(move || origin.note_damage(damage)).await {
        Ok(()) => Error::StartsOver(error.to_string()),
        Err(_) => error,
    }
}

/// Stores that the node starts or stops. If that fails, the node goes on.
pub(crate) async fn note(origin: &Origin, event: fn(&Origin) -> Result<(), meta::Error>) {
    let origin = origin.clone();
    if let Ok(Err(error)) = timeout(NOTE_TIMEOUT, blocking(move || event(&origin))).await {
        tracing::warn!("{error}; a copy of this data directory may be misjudged");
    }
}
