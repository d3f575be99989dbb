//! The calls that only Linux has, and what other systems do instead.
//!
//! The provided methods of [`Platform`] are the portable fallback, and `linux.rs` replaces each of
//! them. The choice changes speed, metrics and which copies of a data directory are noticed, but
//! never the outcome or the fuel of a call.
//!
//! With `BALSA_TEST_PORTABLE` in its environment, a debug build uses the fallback on Linux too.

pub mod allowance;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(all(test, target_os = "linux"))]
mod tests;

use std::fs::File;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{io, thread};

use rustix::process::{Signal, getpid, getppid, kill_process};

/// How long the fallback lets a process outlive its parent.
const PARENT_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The platform of this process.
pub fn current() -> &'static dyn Platform {
    #[cfg(target_os = "linux")]
    if linux::is_enabled() {
        return &linux::Linux;
    }
    &Portable
}

/// When a file was created, and who says so.
#[derive(Debug, Clone, Copy)]
pub struct Birth {
    /// The type of its file system, as in Linux's `statfs`.
    pub file_system: u32,
    /// Since 1970.
    pub time: Duration,
}

struct Portable;

impl Platform for Portable {}

/// What differs between operating systems.
pub trait Platform {
    /// Lets the connections of a TCP listener take only about so many bytes that they cannot send.
    fn limit_unsent(&self, _listener: BorrowedFd<'_>, _bytes: u16) {}

    /// How long a round trip takes on a TCP connection, if the kernel says.
    fn round_trip(&self, _socket: BorrowedFd<'_>) -> Option<Duration> {
        None
    }

    /// Fails unless `memfd_create` works.
    fn check_memfd(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Gives a file that was created without a name (`O_TMPFILE`) a name that is not taken.
    fn link_unnamed(&self, _file: &File, _path: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// The pages of `memory` that were ever written, if the kernel lists them. `memory` is a
    /// private mapping of whole pages.
    fn written_pages(&self, _memory: &[u8]) -> Option<Vec<Range<usize>>> {
        None
    }

    /// Keeps the kernel from giving this process huge pages. Only the first call has an effect.
    fn forbid_huge_pages(&self) {}

    /// The number of this thread's page faults; 0 if they are not counted.
    fn page_faults(&self) -> u64 {
        0
    }

    /// How often this thread has given up its core to wait for something, if the kernel says.
    fn sleeps(&self) -> Option<u64> {
        None
    }

    /// Advises the system to read only what is asked for. Without it, the file is only slower.
    fn disable_read_ahead(&self, _file: &File) {}

    /// Advises the system to read a part of `file` into its cache. Without it, scans are slower.
    fn prefetch(&self, _file: &File, _offset: u64, _bytes: u64) {}

    /// Fills `buffer` from the disk, and leaves the system's cache as it is. `false` if that is not
    /// possible, or if the file is too short.
    fn read_direct(&self, _file: &File, _buffer: &mut [u8], _offset: u64) -> io::Result<bool> {
        Ok(false)
    }

    /// Advises the system to drop a part of `file` from its cache. Without both, damage on the disk
    /// is found only after the system has evicted the page.
    fn uncache(&self, _file: &File, _offset: u64, _bytes: u64) {}

    /// Writes a part of `file` to the disk. Without it, the next sync has more to do.
    fn write_back(&self, _file: &File, _offset: u64, _bytes: u64) -> io::Result<()> {
        Ok(())
    }

    /// Begins to write all of `file` to the disk, after earlier writes. The fallback waits for all.
    fn begin_write_back(&self, file: &File) -> io::Result<()> {
        file.sync_data()
    }

    /// Whether disks or file systems use this error for data that is lost.
    fn is_data_loss(&self, error: &io::Error) -> bool {
        matches!(error.raw_os_error(), Some(libc::EIO | libc::EBADMSG | libc::EILSEQ))
    }

    /// When a file was created, if its file system says. Without it, a copy of a data directory
    /// looks like the original.
    fn birth(&self, _path: &Path) -> Option<Birth> {
        None
    }

    /// Has this process killed when its current parent ends.
    fn die_with_parent(&self) -> io::Result<()> {
        let parent = getppid();
        let watch = move || {
            while getppid() == parent {
                thread::sleep(PARENT_POLL_INTERVAL);
            }
            kill_process(getpid(), Signal::KILL)
        };
        thread::Builder::new().name("parent".into()).spawn(watch).map(drop)
    }

    /// The path of `name` in Linux's `/proc`.
    fn proc_path(&self, _name: &str) -> Option<PathBuf> {
        None
    }

    /// The host's name, which may be empty.
    fn host_name(&self) -> Option<String> {
        rustix::system::uname().nodename().to_str().ok().map(str::to_owned)
    }

    /// The threads that its container, service or user may have, if it can see a limit.
    fn threads_max(&self) -> Option<u64> {
        None
    }

    /// Memory that this process may use: that of its container or service, else of the machine.
    fn memory_bytes(&self) -> Option<u64> {
        // SAFETY: the call gets a number only.
        #[allow(unsafe_code, reason = "`nix` has this name only on Linux")]
        let pages = unsafe { libc::sysconf(libc::_SC_PHYS_PAGES) };
        Some(u64::try_from(pages).ok()? * rustix::param::page_size() as u64)
    }
}
