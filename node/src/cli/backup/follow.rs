//! `balsa backup --follow`: runs an [`Archiver`] until it is stopped.

use std::fs::{self, File, TryLockError};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use balsa_archive::follow::{Archiver, Options, Stopped};
use balsa_archive::seal::Seal;
use balsa_archive::store::{Place, Store};
use balsa_archive::{Folder, Lock};
use balsa_engine::clock::wall_clock_ms;
use tokio::sync::mpsc;

use super::Args;
use crate::common::output::time;
use crate::common::source::Nodes;
use crate::common::{Error, Exit, Session, TIMEOUT, file_error, interrupted};

const LOCK: &str = ".balsa-lock";
/// Operators alert if the newest file in a directory, or in its copy, is older than a minute.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);

pub(super) async fn run(
    place: &Place,
    args: &Args,
    session: &mut Session<'_>,
) -> Result<Exit, Error> {
    let (client, limit) =
        (session.operator(TIMEOUT).await?, session.global.timeout.unwrap_or(TIMEOUT));
    let (notes, mut lines) = mpsc::unbounded_channel();
    let options = Options { grace: limit / 2, notes: Some(notes), ..options(place, args) };
    options.seal.begin().map_err(file_error("encrypt", place.to_string()))?;
    let (store, _lock) = open(place).await?;
    let nodes = Arc::new(Nodes::new(client, limit));
    let archiver = Archiver::new(store, nodes.clone(), options);
    let stop = interrupted();
    // It ends when the archiver is dropped.
    let print = async {
        while let Some(line) = lines.recv().await {
            session.terminal.note(&format!("{} {line}", time(wall_clock_ms())));
        }
    };
    match tokio::join!(async move { archiver.run(stop).await }, print).0 {
        Ok(()) => Ok(Exit::Ok),
        Err(Stopped::Archive(error)) => Err(error.into()),
        Err(Stopped::Source(why)) => {
            let refusal = Arc::into_inner(nodes).and_then(|nodes| nodes.refusal.into_inner());
            Err(refusal.unwrap_or(balsa_client::Error::Interrupted(why.to_string())).into())
        }
    }
}

fn options(place: &Place, args: &Args) -> Options {
    let seal = Seal::to(args.encrypt_to.clone());
    let usual =
        Options { every: args.every, keep: args.keep, ..Options::new(seal, std::env::temp_dir()) };
    let Some(dir) = place.path() else { return usual };
    let seal = if args.encrypt_to.is_empty() { Seal::Plain } else { usual.seal };
    Options { seal, scratch: dir.into(), idle_interval: IDLE_INTERVAL, gives_up: true, ..usual }
}

/// Refuses a wrong place at once. Later, the archiver waits for a bucket.
async fn open(place: &Place) -> Result<(Store, Option<Lock>), Error> {
    let real = place.path().and_then(|dir| fs::canonicalize(dir).ok()).map(Place::Directory);
    if real.as_ref().unwrap_or(place).split().is_some_and(|it| Folder::parse(&it.1).is_some()) {
        let why = "it is one history of an archive; name the directory above it".into();
        return Err(Error::Unusable { path: place.to_string().into(), why });
    }
    let store = Store::open(place)?;
    // On a full disk, the archiver must first get to delete old files.
    if real.is_none() {
        store.prepare().await?;
    }
    Ok((store, place.path().map(lock).transpose()?))
}

/// Earlier releases must be the only writer, and scripts rely on a second start being refused.
fn lock(dir: &Path) -> Result<Lock, Error> {
    let file = File::create(dir.join(LOCK)).map_err(file_error("create a file in", dir))?;
    Lock::exclusive(file).map_err(|error| match error {
        TryLockError::WouldBlock => {
            let why = "another `balsa backup --follow` writes there".into();
            Error::Unusable { path: dir.into(), why }
        }
        TryLockError::Error(error) => file_error("lock", dir)(error),
    })
}
