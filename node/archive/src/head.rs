//! Where a history ends. This is the only file that is replaced, and it is never encrypted: it has
//! no data, and lets a writer go on without a private key, and without listing the history.
//!
//! ```text
//! file = "balsa head 1\n" (13 bytes), protobuf Head, BLAKE3 of all before (32 bytes)
//! ```
//!
//! It is written after the files that it tells of. So it stays true if a slow writer replaces it
//! with an older one.

use balsa_protocol::admin::LogPosition;
use bytes::Bytes;
use prost::Message;

use crate::Folder;
use crate::store::{self, Kind, Store};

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
}

/// A stretch of log time that cannot be restored.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Gap {
    /// The last time before it.
    #[prost(uint64, tag = "1")]
    pub from_ms: u64,
    /// When it was noticed. The backup that ends it begins then.
    #[prost(uint64, tag = "2")]
    pub to_ms: u64,
    /// The cause, in words.
    #[prost(string, tag = "3")]
    pub why: String,
}

impl Head {
    pub(crate) fn key(folder: &Folder) -> String {
        format!("{folder}/.head")
    }

    /// `None` if it is missing or damaged.
    pub(crate) async fn read(store: &Store, folder: &Folder) -> Result<Option<Self>, store::Error> {
        match store.get(&Self::key(folder)).await {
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
