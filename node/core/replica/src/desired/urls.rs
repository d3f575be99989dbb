//! Modules whose file is at a URL.
//!
//! Nodes agree on the file's SHA-256, and keep the URL to themselves. The state knows code by
//! another hash, of the uncompressed bytes. So the module's row also records which
//! file has which code, and no later leader needs to fetch it again.

use std::fmt;
use std::path::PathBuf;

use balsa_protocol::ids::short;
use bytes::Bytes;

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
