//! The leader keeps the archive of its `balsa.toml`.
//!
//! A node's turn begins when it leads, and ends when it knows of another leader. So the last leader
//! of a cluster that stops archives the end of the log. Turns may overlap, which archives allow.
//! The other nodes look whether they see what it writes. If one does not, all mark their archives.
//!
//! All of this runs on a thread with a runtime of its own. It reads the log and the state as an
//! operator would, and only a stop waits for it.

use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{io, thread};

use balsa_archive::follow::{
    Archiver, Home, Homes, Options, Source, SourceError, State, Stream, Witness,
};
use balsa_archive::seal::Seal;
use balsa_archive::{Marker, Sharing};
use balsa_consensus::cluster::Leader;
use balsa_protocol::admin::{FollowLogResponse, LogPosition};
use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt};
use tokio::runtime::Builder;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::Admin;
use super::follow::Reader;
use crate::base::{Base, Files};
use crate::desired::{Archive, OpenStore};
use crate::service::Consistency;

/// Between two looks at the leader and the file.
const INTERVAL: Duration = Duration::from_millis(250);
/// Between two looks at a directory that another node writes to.
const WITNESS_INTERVAL: Duration = Duration::from_secs(5);
/// After an archiver could not start, or has ended by itself.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// How long a node that stops waits for its archive.
const FINISH_TIMEOUT: Duration = Duration::from_secs(4);
/// Each call to a mounted directory that hangs keeps a thread.
const THREADS_MAX: usize = 16;

pub(crate) struct Archiving {
    admin: Arc<Admin>,
    files: Files,
    home: OnceLock<Home>,
    /// Not the operators' permit, so that their backups never wait for the archive's.
    backups: Arc<Semaphore>,
    /// Why this node does not see what another one archives.
    unseen: parking_lot::Mutex<Option<String>>,
    closing: CancellationToken,
    /// Held by the thread.
    running: Arc<Mutex<()>>,
}

impl Archiving {
    pub(crate) fn new(base: &Base, admin: &Arc<Admin>) -> Arc<Self> {
        Arc::new(Self {
            admin: admin.clone(),
            files: base.files.clone(),
            home: OnceLock::new(),
            backups: Arc::new(Semaphore::new(1)),
            unseen: parking_lot::Mutex::default(),
            closing: CancellationToken::new(),
            running: Arc::default(),
        })
    }

    /// Starts the thread once the file has an archive.
    pub(crate) fn start(self: &Arc<Self>, open: OpenStore, home: Home) {
        self.home.get_or_init(|| home);
        let this = self.clone();
        self.admin.fatal.spawn("archive", async move {
            while this.files.await_archive().await
                && let Err(error) = this.clone().spawn(open).await
            {
                tracing::warn!(%error, "archive: its thread cannot be started");
                sleep(RETRY_DELAY).await;
            }
        });
    }

    async fn spawn(self: Arc<Self>, open: OpenStore) -> io::Result<()> {
        let (running, (failed, failure)) =
            (self.running.clone().lock_owned().await, tokio::sync::oneshot::channel());
        thread::Builder::new().name("archive".into()).spawn(move || {
            let _guard = self.admin.fatal.guard("archive");
            let mut builder = Builder::new_current_thread();
            builder.enable_all().thread_name("archive").max_blocking_threads(THREADS_MAX);
            match builder.build() {
                Ok(runtime) => {
                    runtime.block_on(async {
                        tokio::select! {
                            biased;
                            () = self.take_turns(open) => {}
                            never = self.witness(open) => match never {},
                            never = self.mark(open) => match never {},
                        }
                    });
                    runtime.shutdown_background();
                }
                Err(error) => drop(failed.send(error)),
            }
            drop(running);
        })?;
        failure.await.map_or(Ok(()), Err)
    }

    /// Archives the rest of the log, if it is this node's turn.
    pub(crate) async fn finish(&self) {
        self.closing.cancel();
        if timeout(FINISH_TIMEOUT, self.running.lock()).await.is_err() {
            tracing::warn!("archive: it may lack the last entries, since it takes too long");
        }
    }

    async fn take_turns(self: &Arc<Self>, open: OpenStore) {
        let (Admin { cluster, report, .. }, mut has_turn) = (&*self.admin, false);
        loop {
            let archive = self.files.get().archive.clone();
            let unseen = self.unseen.lock().clone();
            report.learn_of_archive(archive.as_ref(), self.home().id, unseen);
            has_turn = cluster.is_leader() || has_turn && !self.is_replaced();
            match archive.filter(|_| has_turn) {
                Some(archive) => self.take_turn(&archive, open).await,
                None if self.closing.is_cancelled() => return,
                None => {
                    // Also before it ends: it may just have become the leader.
                    let _ = timeout(INTERVAL, self.closing.cancelled()).await;
                    continue;
                }
            }
            if self.closing.is_cancelled() {
                return;
            }
        }
    }

    async fn witness(&self, open: OpenStore) -> Infallible {
        loop {
            let archive = self.files.get().archive.clone();
            if let Some(archive) = archive {
                self.witness_turn(&archive, open).await;
                *self.unseen.lock() = None;
            }
            sleep(INTERVAL).await;
        }
    }

    /// Lasts while another node says that it archives, perhaps to another place than this one.
    async fn witness_turn(&self, archive: &Archive, open: OpenStore) -> Option<()> {
        let told = || {
            let is_same = self.files.get().archive.as_ref() == Some(archive);
            self.admin.report.archived_by_another(archive).filter(|_| is_same)
        };
        told()?;
        let cluster_id = self.admin.cluster.peers().cluster()?.to_string();
        let store = open(&archive.place, &mut self.options(archive)).ok()?;
        let mut witness = Witness::new(store, cluster_id);
        loop {
            let why = witness.look(told()?, Instant::now()).await;
            let before = std::mem::replace(&mut *self.unseen.lock(), why.clone());
            match (before, why) {
                (None, Some(why)) => tracing::warn!("archive: {}", unshared("this node", &why)),
                (Some(_), None) => tracing::info!("archive: this node sees it now"),
                _ => {}
            }
            sleep(WITNESS_INTERVAL).await;
        }
    }

    async fn mark(&self, open: OpenStore) -> Infallible {
        loop {
            self.mark_turn(open).await;
            sleep(INTERVAL).await;
        }
    }

    /// Lasts while the file has the same archive, and something is known of how it is shared.
    async fn mark_turn(&self, open: OpenStore) -> Option<()> {
        let archive = self.files.get().archive.clone()?;
        let sharing = || {
            let is_same = self.files.get().archive.as_ref() == Some(&archive);
            Some(self.admin.report.sharing()).filter(|it| is_same && *it != Sharing::Unknown)
        };
        sharing()?;

        let cluster_id = self.admin.cluster.peers().cluster()?.to_string();
        let store = open(&archive.place, &mut self.options(&archive)).ok()?;
        let mut marker = Marker::new(store, &cluster_id);
        loop {
            // The status already tells of a store that fails.
            let is_done = marker.update(sharing()?, Instant::now()).await.is_ok();
            sleep(if is_done { INTERVAL } else { RETRY_DELAY }).await;
        }
    }

    fn is_replaced(&self) -> bool {
        matches!(self.admin.cluster.leader(), Leader::Other(..))
    }

    fn home(&self) -> Home {
        self.home.get().copied().unwrap_or_default()
    }

    async fn end_of_turn(&self, archive: &Archive) {
        while !self.is_replaced()
            && self.files.get().archive.as_ref() == Some(archive)
            && timeout(INTERVAL, self.closing.cancelled()).await.is_err()
        {}
    }

    async fn take_turn(self: &Arc<Self>, archive: &Archive, open: OpenStore) {
        tracing::info!(url = %archive.place, "archive: it is this node's turn");
        // Otherwise a file that causes a panic would end one leader after the other.
        let error = match AssertUnwindSafe(self.run(archive, open)).catch_unwind().await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error,
            Err(_) => "archiving has panicked, which is a bug in Balsa".into(),
        };
        tracing::warn!("archive: {error}");
        self.admin.report.note_archived(&State { error: Some(error), ..State::default() }, false);
        let _ = timeout(RETRY_DELAY, self.end_of_turn(archive)).await;
    }

    fn options(&self, archive: &Archive) -> Options {
        let config = self.admin.volume.config();
        Options {
            every: archive.every,
            keep: archive.keep,
            // With less, the node would keep less of its log, and then refuse commands.
            reserve_bytes: config.storage.reserve_bytes.saturating_mul(2),
            ..Options::new(Seal::to(archive.encrypt_to.clone()), config.data_dir.clone())
        }
    }

    async fn run(self: &Arc<Self>, archive: &Archive, open: OpenStore) -> Result<(), String> {
        let mut options = self.options(archive);
        let store = open(&archive.place, &mut options).map_err(|error| error.to_string())?;
        let archiver = Archiver::new(store, self.clone(), options);
        let (mut states, mut is_known) = (archiver.state(), false);
        let mut run = pin!(archiver.run(self.end_of_turn(archive)));
        loop {
            let state = states.borrow_and_update().clone();
            is_known |= state.restorable.is_some() || state.has_lost_backups;
            self.admin.report.note_archived(&state, is_known);
            tokio::select! {
                ended = &mut run => return ended.map_err(|error| error.to_string()),
                Ok(()) = states.changed() => {}
            }
        }
    }
}

#[tonic::async_trait]
impl Source for Archiving {
    async fn log(
        &self,
        after: Option<LogPosition>,
    ) -> Result<Stream<FollowLogResponse>, SourceError> {
        let admin = self.admin.clone();
        let log = admin.follow_log_for(Reader::OwnArchive, after).await.map_err(unavailable)?;
        let checked = log.map(move |response| {
            let response = response.map_err(unavailable)?;
            // Any other node may just be behind, and leaves the verdict to the next leader.
            let is_sure = admin.cluster.is_leader() && !admin.lifecycle.is_draining();
            match response.gap.is_empty() || is_sure {
                true => Ok(response),
                false => Err(unavailable(response.gap)),
            }
        });
        Ok(checked.boxed())
    }

    async fn backup(&self) -> Result<(String, Stream<Bytes>), SourceError> {
        let chunks = self.admin.backup_with(&self.backups, Consistency::Linearizable).await;
        Ok((self.admin.cluster_id(), chunks.map_err(unavailable)?.map_err(unavailable).boxed()))
    }

    fn homes(&self) -> Homes {
        Homes { own: self.home(), others: self.admin.report.other_homes() }
    }
}

/// The warning about a node that does not see what another one archives.
pub(super) fn unshared(node: &str, why: &str) -> String {
    format!(
        "{node} does not see what the leader archives: {why}; all nodes must share that directory"
    )
}

fn unavailable(why: impl std::fmt::Display) -> SourceError {
    SourceError::Unavailable(why.to_string())
}
