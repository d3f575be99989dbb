//! Keeps apart copies that have the same homes, as after a snapshot that nothing has noticed.
//!
//! Before a writer continues a history, it adds the next file to `.turns`, with a place in its log
//! that no copy can have. Only one writer can create that file. Any other must find the place in
//! its own log, before it tries the next number.

use balsa_protocol::admin::LogPosition;
use tokio::time::{Instant, sleep};

use super::{Archiver, SourceError};
use crate::head::Head;
use crate::store::{self, Kind, Store};
use crate::{Error, Folder};

/// The last turn at a history.
#[derive(Default)]
pub(super) struct Turn {
    /// 0: only its first writer has written it.
    number: u64,
    /// `None` also if the file is damaged.
    pub(super) place: Option<LogPosition>,
}

impl Turn {
    pub(super) fn folder_in(folder: &Folder) -> String {
        format!("{folder}/.turns")
    }

    pub(super) async fn read(store: &Store, folder: &Folder) -> Result<Self, store::Error> {
        let first = store.first(&Self::folder_in(folder)).await?;
        let Some(number) = first.and_then(|name| name.parse::<u64>().ok()).map(|it| !it) else {
            return Ok(Self::default());
        };
        let file = Head::read_at(store, folder, &key(folder, number)).await?;
        Ok(Self { number, place: file.map(|head| head.end) })
    }

    /// Takes the turn after this one. Returns false if another writer was first.
    pub(super) async fn take_next(
        &self,
        store: &Store,
        folder: &Folder,
        place: &LogPosition,
    ) -> Result<bool, Error> {
        let file = Head { end: place.clone(), ..Head::default() }.to_file();
        match store.put(&key(folder, self.number.saturating_add(1)), file).await {
            Ok(()) => Ok(true),
            Err(error) if error.kind == Kind::Exists => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

/// The names count down, so a listing begins with the newest.
fn key(folder: &Folder, number: u64) -> String {
    format!("{}/{:020}", Turn::folder_in(folder), !number)
}

impl Archiver {
    /// A place after the next command, which has random bytes. Up to then, the logs of two copies
    /// can be equal. A cluster logs a command each second, so one interval is long enough.
    pub(super) async fn unique_place(&self) -> Result<LogPosition, SourceError> {
        let (first, deadline) = (self.now().await?, Instant::now() + self.options.interval);
        loop {
            sleep(self.options.pause()).await;
            let now = self.now().await?;
            if now.time_ms > first.time_ms || Instant::now() >= deadline {
                return Ok(now);
            }
        }
    }
}
