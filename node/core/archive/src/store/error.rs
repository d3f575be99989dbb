//! Why a place could not be used.

use std::io;
use std::time::Duration;

use super::Place;

/// Its text names the action, the file and the cause, and contains no secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Error {
    pub kind: Kind,
    text: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Missing,
    /// Another file has this name.
    Exists,
    Denied,
    /// A retention policy forbids to replace or delete the file for now.
    Retained,
    /// The URL, the settings or the place itself must change.
    Unusable,
    /// This may pass. A write may have taken effect, or may do so later.
    Failed,
}

impl Error {
    pub(super) fn new(kind: Kind, why: impl Into<String>) -> Self {
        Self { kind, text: why.into() }
    }

    pub(super) fn unusable(why: impl Into<String>) -> Self {
        Self::new(Kind::Unusable, why)
    }

    pub(super) fn failed(why: impl Into<String>) -> Self {
        Self::new(Kind::Failed, why)
    }

    pub(super) fn missing() -> Self {
        Self::new(Kind::Missing, "it does not exist")
    }

    pub(super) fn exists() -> Self {
        Self::new(Kind::Exists, "it exists already")
    }

    pub(super) fn silent(waited: Duration) -> Self {
        Self::failed(format!("no answer within {} s", waited.as_secs()))
    }

    pub(super) fn during(self, action: &str, place: &Place) -> Self {
        Self::new(self.kind, format!("cannot {action} {place}: {self}"))
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        let kind = match error.kind() {
            io::ErrorKind::NotFound => Kind::Missing,
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => Kind::Denied,
            io::ErrorKind::NotADirectory => Kind::Unusable,
            _ => Kind::Failed,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        let kind = match error.kind {
            Kind::Missing => io::ErrorKind::NotFound,
            Kind::Exists => io::ErrorKind::AlreadyExists,
            Kind::Denied | Kind::Retained => io::ErrorKind::PermissionDenied,
            Kind::Unusable | Kind::Failed => io::ErrorKind::Other,
        };
        Self::new(kind, error)
    }
}
