//! Modules whose file is at a URL.
//!
//! Nodes agree on the file's SHA-256, and keep the URL to themselves. The state knows code by
//! another hash, of the uncompressed bytes. So each decision about such a module also records
//! which file has which code, and no later leader needs to fetch it again.

use std::fmt;
use std::path::PathBuf;

use balsa_protocol::admin::ModuleSpec;
use balsa_protocol::command::Decided;
use balsa_protocol::ids::{ModuleHash, short};
use bytes::Bytes;

const HASH_BYTES: usize = 32;

/// A module's file at a URL.
#[derive(Clone)]
pub struct Download {
    /// It may have credentials.
    pub url: String,
    /// Of the file, compressed if it is.
    pub sha256: Bytes,
    /// Has the token for the server. Each fetch reads it anew.
    pub bearer_file: Option<PathBuf>,
    /// Fetches, verifies and decompresses the file. It blocks, for a bounded time.
    pub fetch: fn(&Self) -> Result<Bytes, String>,
}

impl Download {
    /// The uncompressed module.
    pub(crate) async fn run(self) -> Result<Bytes, String> {
        let fetched = tokio::task::spawn_blocking(move || (self.fetch)(&self));
        fetched.await.map_err(|error| error.to_string())?
    }
}

impl PartialEq for Download {
    fn eq(&self, other: &Self) -> bool {
        self.url == other.url
            && self.sha256 == other.sha256
            && self.bearer_file == other.bearer_file
    }
}

impl fmt::Debug for Download {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Download").field(&short(&self.sha256)).finish()
    }
}

/// The files that a decision has recorded: the SHA-256 of each, and the hash of its code.
pub(crate) fn fetched(decided: &Decided) -> impl Iterator<Item = (&[u8], ModuleHash)> {
    let pairs = decided.spec_hash.get(HASH_BYTES..).unwrap_or_default();
    let pairs = pairs.chunks_exact(2 * HASH_BYTES).map(|pair| pair.split_at(HASH_BYTES));
    pairs.filter_map(|(file, code)| Some((file, code.try_into().ok()?)))
}

/// The code in the file of `spec`, if a decision has recorded it.
pub(crate) fn code_of(spec: &ModuleSpec, decided: &Decided) -> Option<ModuleHash> {
    fetched(decided).find(|(file, _)| spec.sha256 == *file).map(|(_, code)| code)
}

/// The `decides` of an entry that records these files.
pub(crate) fn decides<'a>(
    spec: &ModuleSpec,
    files: impl Iterator<Item = (&'a [u8], ModuleHash)>,
) -> Bytes {
    let pairs = files.flat_map(|(file, code)| [file, &code.0].concat());
    spec.spec_hash.iter().copied().chain(pairs).collect()
}
