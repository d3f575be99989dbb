//! Tells a fresh start from the loss of all volumes. The nodes look the same in both cases, and
//! only the archive can tell.
//!
//! An operator overrules it with a file in the data directory. Unlike a setting, that file is gone
//! after the next loss.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use balsa_archive::follow::Options;
use balsa_archive::seal::Seal;
use balsa_archive::store::{self, Place};
use balsa_archive::{Folder, precise};
use balsa_consensus::meta::BEGIN_ANEW;
use balsa_consensus::start::blocking;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::base::{Base, Files};
use crate::desired::{Archive, OpenStore};

/// After this long, the node says that it waits, and looks for a cluster again.
const PATIENCE: Duration = Duration::from_secs(3);

type Listing = BoxFuture<'static, Result<Vec<Folder>, store::Error>>;

/// The volumes of an earlier cluster may be lost. The text says what an operator can do.
#[derive(Debug, thiserror::Error)]
#[error(
    "all nodes are empty, but {doubt}. If volumes are only missing, mount them. If they are \
     lost, stop the nodes, and run `balsa restore {place}{key_flag} {flags}`. To begin with no \
     data instead, run `balsa begin-anew {flags}` on that node \
     (docs/operating/backups.md#empty-nodes-wait)"
)]
pub(super) struct PossibleLoss {
    doubt: Doubt,
    place: Place,
    key_flag: &'static str,
    flags: String,
}

/// Why the archive is not known to be empty.
#[derive(Debug, thiserror::Error)]
enum Doubt {
    #[error(
        "the archive {place} has the cluster {}, since {}",
        .last.cluster_id,
        precise(.last.begun_ms)
    )]
    HasCluster { place: Place, last: Folder },
    #[error(
        "the archive cannot be read yet, and may have an earlier cluster: {0}. If it turns out to \
         be empty, the cluster begins by itself"
    )]
    Unreadable(ListError),
}

#[derive(Debug, thiserror::Error)]
enum ListError {
    #[error("{0} does not answer")]
    NoAnswer(Place),
    #[error(transparent)]
    Store(store::Error),
}

/// Decides whether a cluster may begin empty.
pub(crate) struct FreshStart {
    files: Files,
    open: OpenStore,
    data_dir: PathBuf,
    /// With these, a command means the node that begins a cluster.
    flags: String,
    /// A listing that has outlasted its attempt. Each new one of a mount that hangs would take a
    /// thread, and those of a slow store would never end.
    pending: Mutex<Option<(Place, Listing)>>,
}

impl FreshStart {
    /// For clients, who must not learn where the archive is.
    pub(super) const SUMMARY: &str = "it begins no empty cluster while its archive has another \
        cluster, or cannot be read; its log says what to do";

    pub(crate) fn new(base: &Base, open: OpenStore, flags: String) -> Self {
        let config = base.volume.config();
        let first = config.cluster.members.first().map_or(&config.name, |first| &first.name);
        Self {
            files: base.files.clone(),
            open,
            data_dir: config.data_dir.clone(),
            flags: format!("{flags} --name {first}").trim_start().into(),
            pending: Mutex::default(),
        }
    }

    /// The archive in this node's file, unless an operator has chosen to begin anew.
    pub(super) fn archive_to_check(&self) -> Option<Archive> {
        self.files.get().archive.clone().filter(|_| !self.data_dir.join(BEGIN_ANEW).exists())
    }

    /// Fails unless the archive is known to be empty.
    pub(super) async fn check(&self, archive: &Archive) -> Result<(), Box<PossibleLoss>> {
        let place = archive.place.clone();
        let doubt = match self.list(&place).await.map(|mut folders| folders.pop()) {
            Ok(None) => return Ok(()),
            Ok(Some(last)) => Doubt::HasCluster { place: place.clone(), last },
            Err(error) => Doubt::Unreadable(error),
        };

        let is_encrypted = !archive.encrypt_to.is_empty();
        let key_flag = if is_encrypted { " --decrypt-with archive.key" } else { "" };
        Err(Box::new(PossibleLoss { doubt, place, key_flag, flags: self.flags.clone() }))
    }

    /// The node is a member now, so an operator's choice is used up.
    pub(super) fn end(&self) {
        let _ = fs::remove_file(self.data_dir.join(BEGIN_ANEW));
    }

    async fn list(&self, place: &Place) -> Result<Vec<Folder>, ListError> {
        let mut pending = self.pending.lock().await;
        let earlier = pending.take().filter(|(listed, _)| listed == place);
        let mut listing = earlier.map_or_else(|| self.begin_listing(place), |(_, it)| it);

        let Ok(listed) = timeout(PATIENCE, &mut listing).await else {
            *pending = Some((place.clone(), listing));
            return Err(ListError::NoAnswer(place.clone()));
        };
        listed.map_err(ListError::Store)
    }

    fn begin_listing(&self, place: &Place) -> Listing {
        let (open, place) = (self.open, place.clone());
        let mut options = Options::new(Seal::Plain, self.data_dir.clone());
        async move { Folder::list(&blocking(move || open(&place, &mut options)).await?).await }
            .boxed()
    }
}
