//! Why a project cannot be created, built or upgraded.

use std::io;
use std::path::PathBuf;

use balsa_engine::wasm::{Rejection, binary};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {action} {}: {error}", .path.display())]
    File { action: &'static str, path: PathBuf, error: io::Error },
    #[error("{} is not empty; choose another name or --dir", .0.display())]
    NotEmpty(PathBuf),
    #[error(
        "{} has no Cargo.toml or package.json; `balsa module new NAME` creates a project",
        .0.display()
    )]
    NoProject(PathBuf),
    #[error("{}: {why}", .path.display())]
    Project { path: PathBuf, why: String },
    #[error(transparent)]
    Generate(#[from] balsa_build::Error),
    #[error("`node` is not on the PATH; a module in TypeScript needs Node.js 20 or newer")]
    NoNodeJs,
    #[error("the build made no .wasm file; add to Cargo.toml: [lib] crate-type = [\"cdylib\"]")]
    NoModule,
    /// The file with the runtime of TypeScript.
    #[error("{} {why}", .path.display())]
    Runtime { path: PathBuf, why: binary::Error },
    /// The module that was built.
    #[error("{} is refused: {why}", .path.display())]
    Refused { path: PathBuf, why: Box<Rejection> },
    /// The copy of the SDK is kept.
    #[error("{why}; {remedy}")]
    Upgrade { why: String, remedy: &'static str },
}

/// For `map_err`.
pub(crate) fn file_error(
    action: &'static str,
    path: impl Into<PathBuf>,
) -> impl FnOnce(io::Error) -> Error {
    let path = path.into();
    move |error| Error::File { action, path, error }
}
