//! Files with users' rows, which must not be left behind unfinished.
//!
//! A destructor does not run after Ctrl-C, SIGTERM or `kill -9`. So a [`DraftFile`] has no name
//! until it is whole. On its way to its place it passes through a [`TemporaryDir`], which the next
//! command [sweeps](TemporaryDir::sweep) away if this one dies just then.

use std::fs::{self, File, Permissions};
use std::io::{self, Seek};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use balsa_engine::platform;
use tempfile::TempDir;

use crate::Lock;

/// The file that marks a directory as temporary. It is created once the directory is locked.
const MARK: &str = "temporary-copy";
const OWNER_ONLY: u32 = 0o600;

/// A private directory, which is deleted when this is dropped.
#[derive(Debug)]
pub struct TemporaryDir {
    directory: TempDir,
    _lock: Option<Lock>,
}

impl TemporaryDir {
    /// Also sweeps `parent`.
    pub fn create(parent: &Path, prefix: &str) -> io::Result<Self> {
        Self::sweep(parent, prefix);

        let private = Permissions::from_mode(0o700);
        let directory =
            tempfile::Builder::new().prefix(prefix).permissions(private).tempdir_in(parent)?;
        let lock = Lock::shared(directory.path());
        if lock.is_some() {
            fs::write(directory.path().join(MARK), "")?;
        }
        Ok(Self { directory, _lock: lock })
    }

    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Deletes the directories with this prefix whose process has ended.
    pub fn sweep(parent: &Path, prefix: &str) {
        let entries = fs::read_dir(parent).into_iter().flatten().flatten();
        for entry in entries.filter(|it| it.file_name().to_string_lossy().starts_with(prefix)) {
            let path = entry.path();
            let is_abandoned = path.join(MARK).exists()
                && File::open(&path).is_ok_and(|it| Lock::exclusive(it).is_ok());
            if is_abandoned {
                let _ = fs::remove_dir_all(path);
            }
        }
    }
}

/// A file without a name. The system deletes it, unless it is [saved](Self::save_as).
#[derive(Debug)]
pub struct DraftFile(File);

impl DraftFile {
    /// Creates it on the file system of `folder`.
    pub fn create(folder: &Path) -> io::Result<Self> {
        let file = tempfile::tempfile_in(folder)?;
        // The umask has no effect in a folder with a default ACL.
        file.set_permissions(Permissions::from_mode(OWNER_ONLY))?;
        Ok(Self(file))
    }

    pub fn file(&self) -> &File {
        &self.0
    }

    /// Saves the file in a temporary directory, and syncs it. The caller renames it from there.
    pub fn save_as(&self, directory: &TemporaryDir, name: &str) -> io::Result<PathBuf> {
        let path = directory.path().join(name);
        let mut draft = &self.0;

        // Syncing takes long, so it precedes the name.
        draft.sync_all()?;
        if platform::current().link_unnamed(draft, &path).is_err() {
            // NFS, macOS and some others cannot give an open file a name.
            let mut copy =
                File::options().write(true).create_new(true).mode(OWNER_ONLY).open(&path)?;
            draft.rewind()?;
            io::copy(&mut draft, &mut copy)?;
            copy.sync_all()?;
        }
        Ok(path)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn only_abandoned_directories_are_swept() {
        let parent = tempfile::tempdir().unwrap();
        let create = || TemporaryDir::create(parent.path(), "a-").unwrap();
        let [used, abandoned] = [(); 2].map(|()| create());
        let foreign = TempDir::with_prefix_in("a-", parent.path()).unwrap();
        drop(abandoned._lock);

        create();
        assert!(!abandoned.directory.path().exists());
        assert!(used.path().exists() && foreign.path().exists());
    }

    fn assert_private_rows(saved: &Path) {
        assert_eq!(fs::read(saved).unwrap(), b"rows");
        assert_eq!(fs::metadata(saved).unwrap().permissions().mode() & 0o777, OWNER_ONLY);
    }

    #[test]
    fn a_draft_has_no_name_until_it_is_saved() {
        let folder = tempfile::tempdir().unwrap();
        let draft = DraftFile::create(folder.path()).unwrap();
        draft.file().write_all(b"rows").unwrap();
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);

        let directory = TemporaryDir::create(folder.path(), "a-").unwrap();
        assert_private_rows(&draft.save_as(&directory, "b").unwrap());
    }

    #[test]
    fn a_draft_that_cannot_get_a_name_is_copied() {
        let folder = tempfile::tempdir().unwrap();
        // As on a file system without `O_TMPFILE`, this file has lost its name.
        let draft = DraftFile(tempfile::NamedTempFile::new_in(folder.path()).unwrap().into_file());
        draft.file().write_all(b"rows").unwrap();

        let directory = TemporaryDir::create(folder.path(), "a-").unwrap();
        assert_private_rows(&draft.save_as(&directory, "b").unwrap());
    }
}
