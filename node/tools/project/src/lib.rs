//! The project of a module, in Rust or TypeScript. This crate knows no terminal and no node.
//!
//! | module | |
//! |---|---|
//! | [`new`], `workspace` | a new project, from the files in `templates/` |
//! | `language`, `manifest` | what `Cargo.toml` or `package.json` says |
//! | [`generate`] | the code for a project's `.proto` files |
//! | [`build`], [`typescript`], [`sources`], [`inputs`], `paths` | from sources to a module |
//! | `sdk`, `sdk_files`, [`upgrade`] | the project's copy of the SDK |

pub mod build;
mod error;
pub mod generate;
pub mod inputs;
mod language;
mod manifest;
pub mod new;
mod paths;
mod sdk;
mod sdk_files;
pub mod sources;
pub mod typescript;
pub mod upgrade;
mod workspace;

use std::fs;
use std::path::Path;

pub use self::error::Error;
use self::error::file_error;
pub use self::language::Language;
pub use self::manifest::overflow_warning_around;

/// Writes a file as a whole, since tests may build a project in several processes at once.
pub fn replace(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    let draft = path.with_file_name(format!(".draft-{:x}", rand::random::<u64>()));
    let written = fs::create_dir_all(path.parent().expect("a file is in a folder"))
        .and_then(|()| fs::write(&draft, bytes))
        .and_then(|()| fs::rename(&draft, path));
    written.inspect_err(|_| _ = fs::remove_file(&draft)).map_err(file_error("write", path))
}

/// A path as a user in `directory` would type it.
pub fn shown(path: &Path, directory: &Path) -> String {
    path.strip_prefix(directory).unwrap_or(path).display().to_string()
}
