//! Paths of Unix sockets.
//!
//! A socket's address has room for a path of about 100 bytes. On Linux, a longer one starts from an
//! open descriptor of its directory instead.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

/// `sun_path` without the byte that ends it: unix(7).
const PATH_BYTES_MAX: usize = if cfg!(target_os = "linux") { 107 } else { 103 };

/// A path that a socket can be bound to, or connected with, for as long as this lives.
#[derive(Debug)]
pub struct Address {
    path: PathBuf,
    _directory: Option<File>,
}

impl Address {
    /// The address of `path`, whose directory must exist.
    pub fn of(path: &Path) -> io::Result<Self> {
        Self::through(Path::new("/proc/self/fd"), path)
    }

    /// The same on a system that may list this process's open files in `descriptors`.
    fn through(descriptors: &Path, path: &Path) -> io::Result<Self> {
        if path.as_os_str().len() <= PATH_BYTES_MAX {
            return Ok(Self { path: path.to_owned(), _directory: None });
        }
        if !descriptors.is_dir() {
            let message = format!(
                "the path has {} bytes, and this system allows {PATH_BYTES_MAX} for a socket",
                path.as_os_str().len()
            );
            return Err(io::Error::new(io::ErrorKind::InvalidFilename, message));
        }
        let parent =
            path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let directory = File::open(parent)?;
        let name = path.file_name().unwrap_or_default();
        let short = descriptors.join(directory.as_raw_fd().to_string()).join(name);
        if short.as_os_str().len() > PATH_BYTES_MAX {
            let message = format!(
                "the name has {} bytes, and a socket's address has room for {PATH_BYTES_MAX} with \
                 a prefix",
                name.len()
            );
            return Err(io::Error::new(io::ErrorKind::InvalidFilename, message));
        }
        Ok(Self { path: short, _directory: Some(directory) })
    }

    /// The same file, by a path that is short enough.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_proc_only_a_long_path_is_refused() {
        let of = |path: &str| Address::through(Path::new("missing"), Path::new(path));
        assert_eq!(of("balsa.sock").unwrap().path(), Path::new("balsa.sock"));
        let error = of(&format!("{}balsa.sock", "./".repeat(55))).unwrap_err().to_string();
        assert!(error.starts_with("the path has 120 bytes, and this system allows"), "{error}");
    }
}
