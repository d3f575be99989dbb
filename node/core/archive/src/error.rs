//! Why a backup or an archive cannot be used. A `place` is a whole path or URL.

use std::io;
use std::path::PathBuf;

use balsa_engine::state_machine::SnapshotError;
use balsa_engine::wasm::HostFault;

use crate::store;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] store::Error),
    #[error("cannot {action} {}: {error}", .path.display())]
    File { action: &'static str, path: PathBuf, error: io::Error },
    #[error("{place}: {why}")]
    Unusable { place: String, why: String },
    #[error("{0}: it is encrypted; pass the file with its private key to --decrypt-with")]
    NoKey(String),
    #[error("{0} is not a backup of this version, or its header is damaged")]
    NotABackup(String),
    #[error("{place}: {error}")]
    Backup { place: String, error: Box<SnapshotError> },
    #[error("this machine cannot run modules: {0}")]
    Engine(#[from] HostFault),
}

/// For `map_err`. An error of a store names its file already.
pub(crate) fn file_error(
    action: &'static str,
    path: impl Into<PathBuf>,
) -> impl FnOnce(io::Error) -> Error {
    move |error| match error.downcast() {
        Ok(error) => Error::Store(error),
        Err(error) => Error::File { action, path: path.into(), error },
    }
}

/// For `map_err`.
pub fn damaged(place: impl ToString) -> impl FnOnce(SnapshotError) -> Error {
    move |error| Error::Backup { place: place.to_string(), error: Box::new(error) }
}
