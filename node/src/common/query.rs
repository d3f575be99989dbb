//! What the commands that send queries share.

use std::time::Duration;

use balsa_client::Read;

/// Before a stream is opened again.
pub(crate) const WATCH_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, clap::Args)]
pub(crate) struct Freshness {
    /// Read one node's present state, which may be behind; works without a leader
    #[arg(long)]
    stale: bool,
}

impl Freshness {
    pub(crate) fn read(&self) -> Read {
        if self.stale { Read::Stale { min_index: 0 } } else { Read::Linearizable }
    }
}
