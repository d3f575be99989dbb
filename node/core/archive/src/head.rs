//! Where a history ends. A head is never encrypted: it has no data, and lets a writer go on without
//! a private key, and without listing the history.
//!
//! ```text
//! file = "balsa head 1\n" (13 bytes), protobuf Head, BLAKE3 of all before (32 bytes)
//! ```
//!
//! It is written after the files that it tells of, so an old one stays true. Each head is added to
//! the folder `.heads`, since some stores replace no file, and others only so many times. The names
//! there count down, so a listing begins with the newest.
//!
//! The first head is also the file `.head`. Writers of 0.3.0 replace that one instead.

use balsa_protocol::admin::LogPosition;
use bytes::Bytes;
use prost::Message;

use crate::fork::Fork;
use crate::store::{self, Kind, Store};
use crate::{Folder, Name};

/// The number is that of the format.
const MAGIC: &[u8; 13] = b"balsa head 1\n";

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Head {
    /// The files of the log reach at least this far.
    #[prost(message, required, tag = "1")]
    pub(crate) end: LogPosition,
    /// Up to this entry, only ticks have followed.
    #[prost(uint64, tag = "2")]
    pub(crate) idle_index: u64,
    /// Its log time.
    #[prost(uint64, tag = "3")]
    pub(crate) idle_ms: u64,
    /// Tells apart the ways to compress and encrypt.
    #[prost(bytes = "vec", tag = "4")]
    pub(crate) seal: Vec<u8>,
    /// The last one in this history, or before it.
    #[prost(message, optional, tag = "5")]
    pub(crate) gap: Option<Gap>,
    /// The name of the newest backup, if any, so that the next writer notices its loss.
    #[prost(string, tag = "6")]
    pub(crate) backup: String,
    /// Its stored size; 0 if that is not known.
    #[prost(uint64, tag = "7")]
    pub(crate) backup_bytes: u64,
    /// Orders heads with the same indexes.
    #[prost(uint64, tag = "8")]
    pub(crate) serial: u64,
    /// Whether the cluster required TLS between its nodes. Releases before 0.5.0 do not say.
    #[prost(bool, optional, tag = "9")]
    pub(crate) requires_peer_tls: Option<bool>,
    /// The place after the entry `idle_index`. Releases before 0.6.0 write none of the rest.
    #[prost(message, optional, tag = "10")]
    pub(crate) last: Option<LogPosition>,
    /// The [homes](crate::follow::Home) of the cluster's nodes, the latest first.
    #[prost(fixed64, repeated, tag = "11")]
    pub(crate) homes: Vec<u64>,
    /// Which of the clusters with this id has written it.
    #[prost(message, required, tag = "12")]
    pub(crate) fork: Fork,
}

/// A stretch of log time that cannot be restored.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Gap {
    /// The last time before it.
    #[prost(uint64, tag = "1")]
    pub from_ms: u64,
    /// The time of the backup that has ended it. While it is open, when it was noticed.
    #[prost(uint64, tag = "2")]
    pub to_ms: u64,
    /// The cause, in words.
    #[prost(string, tag = "3")]
    pub why: String,
    /// No backup has ended it yet, so it still grows.
    #[prost(bool, tag = "4")]
    pub is_open: bool,
}

impl Gap {
    /// A gap that was just noticed. If the `last` one is still open, this continues it.
    pub(crate) fn open(from_ms: u64, now_ms: u64, why: String, last: Option<&Self>) -> Self {
        let from_ms = last.filter(|it| it.is_open).map_or(from_ms, |it| it.from_ms.min(from_ms));
        Self { from_ms, to_ms: now_ms, why, is_open: true }
    }

    /// Ends an open gap with the first of these backups that was made since it was noticed.
    pub(crate) fn close(&mut self, backups: &[Name]) {
        if std::mem::take(&mut self.is_open) {
            let first = backups.iter().find(|backup| backup.time_ms >= self.to_ms);
            self.to_ms = first.map_or(self.to_ms, |backup| backup.time_ms);
        }
    }
}

impl Head {
    pub(crate) fn key(folder: &Folder) -> String {
        format!("{folder}/.head")
    }

    /// The folder of the heads that are added.
    pub(crate) fn added_in(folder: &Folder) -> String {
        format!("{folder}/.heads")
    }

    pub(crate) fn key_to_add(&self, folder: &Folder) -> String {
        let [idle, end, serial] = [self.idle_index, self.end.index, self.serial].map(|it| !it);
        format!("{}/{idle:020}-{end:020}-{serial:020}", Self::added_in(folder))
    }

    /// The keys of the added heads, oldest first.
    pub(crate) async fn list(store: &Store, folder: &Folder) -> Result<Vec<String>, store::Error> {
        let heads = Self::added_in(folder);
        let names = store.list(&heads).await?.files.into_iter().rev().map(|file| file.name);
        let is_head = |name: &String| name.split('-').all(|it| it.parse::<u64>().is_ok());
        Ok(names.filter(is_head).map(|name| format!("{heads}/{name}")).collect())
    }

    pub(crate) fn sized_backup(&self) -> Option<(Name, u64)> {
        Some((Name::parse(&self.backup)?, self.backup_bytes))
    }

    /// The newest head. `None` if it is missing or damaged.
    pub(crate) async fn read(store: &Store, folder: &Folder) -> Result<Option<Self>, store::Error> {
        let first = Self::read_at(store, folder, &Self::key(folder)).await?;
        let heads = Self::added_in(folder);
        let Some(name) = store.first(&heads).await? else { return Ok(first) };
        let added = Self::read_at(store, folder, &format!("{heads}/{name}")).await?;
        Ok(first.into_iter().chain(added).max_by_key(|it| (it.idle_index, it.end.index)))
    }

    pub(crate) async fn read_at(
        store: &Store,
        folder: &Folder,
        key: &str,
    ) -> Result<Option<Self>, store::Error> {
        match store.get(key).await {
            Ok(file) => Ok(Self::of(&file).filter(|it| it.end.cluster_id == folder.cluster_id)),
            Err(error) if matches!(error.kind, Kind::Missing) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn of(file: &[u8]) -> Option<Self> {
        let whole = file.split_last_chunk::<32>().filter(|(rest, sum)| blake3::hash(rest) == **sum);
        Self::decode(whole?.0.strip_prefix(MAGIC)?).ok()
    }

    pub(crate) fn to_file(&self) -> Bytes {
        let mut file = [&MAGIC[..], &self.encode_to_vec()].concat();
        let sum = blake3::hash(&file);
        file.extend(sum.as_bytes());
        file.into()
    }
}
