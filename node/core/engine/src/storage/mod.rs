//! The state, as a map from bytes to bytes. [`keys`] is its schema.
//!
//! [`Database`] is a redb file with the last checkpoint. Later changes are in [`memory`].
//! A [`ReadView`] combines both, and the state machine and modules change it through a
//! [`Txn`].
//!
//! **The Raft log is the only write-ahead log.** After a crash it is applied again from the last
//! checkpoint. So nothing else needs to be written in between, and a row that changes often is
//! written once for each checkpoint.
//!
//! **No damaged byte leaves this module.** Each page is verified when it is read (`pages`), and the
//! `scrub` reads those that nothing else does. Damage is an [`Error::Damaged`], and so is every
//! later use of that state, also after a restart (`damage`).
//!
//! redb types are named here and nowhere else.

mod bypass;
mod convert;
mod damage;
mod database;
mod directory;
mod disk;
mod fence;
mod gathered;
mod hints;
mod image;
pub mod keys;
mod memory;
mod module_state;
mod pace;
mod pages;
mod reads;
mod saved;
mod scrub;
mod stamp;
mod sums;
mod trail;
mod txn;
mod unnamed;
mod unsynced;
mod usage;
mod view;

#[cfg(test)]
mod tests;

pub use damage::{Report, damage};
pub use database::{Database, Incoming};
pub(crate) use database::{Frozen, Offer, Watch, Written};
pub use directory::needs_conversion;
pub use disk::{Capacity, Disk, File, Files};
pub use fence::Fence;
pub use memory::Overlay;
pub use module_state::ModuleState;
pub(crate) use reads::Reads;
pub(crate) use saved::SavedRows;
pub use scrub::{SCRUB_BYTES_PER_SECOND, Scrubbed};
pub(crate) use trail::{Stretch, Trail};
pub use txn::{OwnedRow, Txn};
pub use unnamed::UnnamedFiles;
pub use view::{ReadView, Visit};

use std::io;
use std::path::{Path, PathBuf};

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
    /// A file does not hold what was written to it. The text names the file and the damage.
    #[error("{0}")]
    Damaged(String),
    /// redb failed.
    #[error("the state database failed: {0}")]
    Redb(#[source] Box<redb::Error>),
    /// The file was written by a version with another layout.
    #[error("the state was written in a layout that this version of balsa does not know")]
    UnknownLayout,
}

impl<E: Into<redb::Error>> From<E> for Error {
    fn from(error: E) -> Self {
        match error.into() {
            // Our own errors pass through redb as I/O errors.
            redb::Error::Io(error) => {
                error.downcast().unwrap_or_else(|error| Self::Redb(Box::new(error.into())))
            }
            error => Self::Redb(Box::new(error)),
        }
    }
}

fn io_error(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error + use<> {
    let path = path.to_owned();
    move |source| Error::Io { what, path, source }
}

impl From<Error> for crate::wasm::HostFault {
    fn from(error: Error) -> Self {
        Self(error.to_string())
    }
}
