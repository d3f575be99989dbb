//! Makes a data directory that of a new node. Repeating it after a crash completes it.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::meta::{self, Error, io_error, sync_dir};

/// All that belongs to a node's id. The TLS modes stay, so that no port opens. Files that Balsa
/// has not made stay too. The identity is last, because no node starts with a log and without one.
const OF_A_MEMBER: [&str; 10] = [
    "log",
    "state",
    "fenced",
    "healed",
    "members",
    "wants-snapshot",
    "was-redundant",
    "addresses",
    "moved",
    meta::FILE,
];

/// Begins the name of a subdirectory with data that the node has kept aside.
pub(super) const KEPT: &str = "replaced-";

/// A subdirectory of `dir` with data that the node has kept aside, if there is one.
pub fn kept_data(dir: &Path) -> Option<PathBuf> {
    let mut entries = fs::read_dir(dir).ok()?.flatten();
    entries.find(|entry| entry.file_name().to_string_lossy().starts_with(KEPT)).map(|it| it.path())
}

/// Moves the node's data from `dir` into the directory `keep`, or deletes it.
pub(super) fn discard(dir: &Path, keep: Option<&Path>) -> Result<(), Error> {
    if let Some(keep) = keep {
        fs::create_dir_all(keep).map_err(io_error("create", keep))?;
        sync_dir(dir)?;
    }
    for name in OF_A_MEMBER {
        take_files(&dir.join(name), keep.map(|keep| keep.join(name)).as_deref())?;
        keep.map(sync_dir).transpose()?;
        sync_dir(dir)?;
    }
    Ok(())
}

/// Moves the file `path`, or all files below it, to `to`, or deletes them. Directories stay,
/// because they may be mount points or links.
pub(super) fn take_files(path: &Path, to: Option<&Path>) -> Result<(), Error> {
    if !path.is_dir() {
        return match to.map_or_else(|| fs::remove_file(path), |to| move_file(path, to)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            taken => taken.map_err(io_error("remove", path)),
        };
    }

    if let Some(to) = to {
        fs::create_dir_all(to).map_err(io_error("create", to))?;
    }
    let listed = fs::read_dir(path).and_then(|all| all.map(|it| Ok(it?.file_name())).collect());
    let mut names: Vec<_> = listed.map_err(io_error("list", path))?;
    names.retain(|name| name != "lost+found");
    names.sort();
    for name in names {
        take_files(&path.join(&name), to.map(|to| to.join(&name)).as_deref())?;
    }
    to.map(sync_dir).transpose()?;
    sync_dir(path)
}

/// Renames a file. One that is on another file system is copied durably, and then deleted.
fn move_file(path: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(path, to) {
        Err(error) if error.kind() == ErrorKind::CrossesDevices => {}
        renamed => return renamed,
    }

    fs::copy(path, to)?;
    // The file, its directory, and the one above, in which that directory may be new.
    for written in to.ancestors().take(3) {
        File::open(written)?.sync_all()?;
    }
    fs::remove_file(path)
}
