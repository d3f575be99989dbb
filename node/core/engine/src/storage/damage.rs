//! The marker `state/damaged`: a state that was found damaged is not opened again.
//!
//! Damage can lie in a page that is seldom read. Without the marker, a restarted node would serve
//! until it met that page again. Only a snapshot that replaces the whole state removes the marker.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};

use super::{Disk, Error, io_error};

/// Gets a message for the operator.
pub type Report = Arc<dyn Fn(&str) + Send + Sync>;

/// Which file of the state in `data_dir` was found damaged, and how; `None` if none was.
pub fn damage(disk: &dyn Disk, data_dir: &Path) -> Result<Option<String>, Error> {
    let path = marker(data_dir);
    let text = disk.read(&path).map_err(io_error("read", &path))?;
    Ok(text.map(|text| match String::from_utf8_lossy(&text).trim_matches(['\n', '\0']) {
        // A crash or a full disk can leave the marker without its text.
        "" => format!("{} is damaged", data_dir.join("state").display()),
        text => text.to_owned(),
    }))
}

pub(super) fn marker(data_dir: &Path) -> PathBuf {
    data_dir.join("state/damaged")
}

/// The error for a damaged file.
pub(super) fn damaged(path: &Path, what: impl fmt::Display) -> Error {
    Error::Damaged(format!("{} is damaged: {what}", path.display()))
}

/// Writes the marker and reports the damage, once.
pub(super) struct Reporter {
    disk: Arc<dyn Disk>,
    data_dir: PathBuf,
    on_damage: Report,
    reported: Once,
}

impl Reporter {
    pub(super) fn new(disk: Arc<dyn Disk>, data_dir: &Path, on_damage: Report) -> Self {
        Self { disk, data_dir: data_dir.to_owned(), on_damage, reported: Once::new() }
    }

    pub(super) fn report(&self, text: &str) {
        self.reported.call_once(|| {
            if let Err(error) = self.mark(text) {
                tracing::error!(%error, "the state could not be marked as damaged");
            }
            (self.on_damage)(text);
        });
    }

    fn mark(&self, text: &str) -> Result<(), Error> {
        let (path, dir) = (marker(&self.data_dir), self.data_dir.join("state"));
        if damage(&*self.disk, &self.data_dir)?.is_none() {
            let line = format!("{text}\n");
            self.disk.write(&path, line.as_bytes()).map_err(io_error("write", &path))?;
        }
        self.disk.sync_dir(&dir).map_err(io_error("sync", &dir))
    }
}
