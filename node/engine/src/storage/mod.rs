//! The state, as a map from bytes to bytes. [`keys`] is its schema.
//!
//! [`Database`] is a redb file with the last checkpoint. Later changes are in memory, in an
//! [`Overlay`]. A [`ReadView`] combines both, and the state machine and modules change it through a
//! [`Txn`].
//!
//! **The Raft log is the only write-ahead log.** After a crash it is applied again from the last
//! checkpoint. So nothing else needs to be written in between, and a row that changes often is
//! written once for each checkpoint.
//!
//! redb types are named here and nowhere else.

mod database;
mod disk;
mod fence;
mod gaps;
pub mod keys;
mod overlay;
mod pace;
mod txn;
mod view;

pub use database::{Database, Incoming};
pub(crate) use database::{Frozen, Written};
pub use disk::{Disk, File, Files};
pub use fence::Fence;
pub use overlay::{Overlay, Row};
pub use txn::{ModuleState, Txn};
pub use view::{ReadView, Visit};

use std::io;
use std::path::PathBuf;

/// Why the state cannot be read or written. Every one of these stops the node.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file system failed.
    #[error("cannot {what} {}: {source}", .path.display())]
    Io {
        /// What was tried.
        what: &'static str,
        /// On what.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// redb failed.
    #[error("the state database failed: {0}")]
    Redb(#[source] Box<redb::Error>),
    /// The file was written by a version with another layout.
    #[error("the state was written in a layout that this version of balsa does not know")]
    UnknownLayout,
}

impl<E: Into<redb::Error>> From<E> for Error {
    fn from(error: E) -> Self {
        Self::Redb(Box::new(error.into()))
    }
}

impl From<Error> for crate::wasm::HostFault {
    fn from(error: Error) -> Self {
        Self(error.to_string())
    }
}
