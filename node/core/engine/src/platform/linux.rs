//! The calls of Linux.
//!
//! The simulator can answer those through `std`, `libc` and `nix`, but not those through `rustix`.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::num::NonZero;
use std::ops::Range;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

use libc::{SYNC_FILE_RANGE_WAIT_AFTER, SYNC_FILE_RANGE_WAIT_BEFORE, SYNC_FILE_RANGE_WRITE};
use nix::sys::resource::{UsageWho, getrusage};
use rustix::fs::{
    Advice, AtFlags, CWD, MemfdFlags, StatxFlags, fadvise, linkat, memfd_create, statfs, statx,
};
use rustix::param::page_size;
use rustix::process::{Resource, Signal, getrlimit, set_parent_process_death_signal};
use rustix::thread::disable_transparent_huge_pages;

use super::{Birth, Platform, Portable};

/// Bits of an entry of `/proc/self/pagemap`: in memory, swapped out, mapped from a file.
const PRESENT: u64 = 1 << 63;
const SWAPPED: u64 = 1 << 62;
const OF_FILE: u64 = 1 << 61;

/// Linux lists the pages of this process there, 8 bytes each.
static PAGEMAP: LazyLock<Option<File>> = LazyLock::new(|| {
    // The kernel may create a huge page in the background, without a page fault.
    HAS_SMALL_PAGES.then(|| File::open("/proc/self/pagemap").ok())?
});

/// Whether the kernel has agreed to make no huge pages.
static HAS_SMALL_PAGES: LazyLock<bool> =
    LazyLock::new(|| disable_transparent_huge_pages(true).is_ok());

/// True unless a test has asked for the fallback.
pub(super) fn is_enabled() -> bool {
    static IS_PORTABLE: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os("BALSA_TEST_PORTABLE").is_some());
    !(cfg!(debug_assertions) && *IS_PORTABLE)
}

pub(super) struct Linux;

impl Platform for Linux {
    #[allow(unsafe_code)]
    fn limit_unsent(&self, listener: BorrowedFd<'_>, bytes: u16) {
        let bytes = libc::c_int::from(bytes);
        let value = (&raw const bytes).cast();
        let len = size_of_val(&bytes) as libc::socklen_t;
        let socket = listener.as_raw_fd();
        // SAFETY: the kernel only reads `len` bytes at `value`. If it fails, sockets buffer more.
        unsafe { libc::setsockopt(socket, libc::IPPROTO_TCP, libc::TCP_NOTSENT_LOWAT, value, len) };
    }

    #[allow(unsafe_code)]
    fn round_trip(&self, socket: BorrowedFd<'_>) -> Option<Duration> {
        // SAFETY: it has only numbers.
        let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
        let (value, mut len) = ((&raw mut info).cast(), size_of_val(&info) as libc::socklen_t);
        let socket = socket.as_raw_fd();
        // SAFETY: the kernel writes at most `len` bytes at `value`.
        let failed =
            unsafe { libc::getsockopt(socket, libc::IPPROTO_TCP, libc::TCP_INFO, value, &mut len) };
        (failed == 0).then(|| Duration::from_micros(info.tcpi_rtt.into()))
    }

    fn birth(&self, path: &Path) -> Option<Birth> {
        let file_system = u32::try_from(statfs(path).ok()?.f_type).ok()?;
        let file = statx(CWD, path, AtFlags::empty(), StatxFlags::BTIME).ok()?;
        if file.stx_mask & StatxFlags::BTIME.bits() == 0 {
            return None;
        }
        let seconds = u64::try_from(file.stx_btime.tv_sec).ok().filter(|it| *it > 0)?;
        Some(Birth { file_system, time: Duration::new(seconds, file.stx_btime.tv_nsec) })
    }

    fn link_unnamed(&self, file: &File, path: &Path) -> io::Result<()> {
        // Linking the descriptor itself needs a privilege before Linux 6.10.
        let open = format!("/proc/self/fd/{}", file.as_raw_fd());
        Ok(linkat(CWD, open, CWD, path, AtFlags::SYMLINK_FOLLOW)?)
    }

    fn check_memfd(&self) -> io::Result<()> {
        memfd_create("balsa", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?;
        Ok(())
    }

    fn written_pages(&self, memory: &[u8]) -> Option<Vec<Range<usize>>> {
        let page = page_size();
        let mut entries = vec![[0; 8]; memory.len() / page];
        let number = memory.as_ptr().addr() / page;
        PAGEMAP.as_ref()?.read_exact_at(entries.as_flattened_mut(), number as u64 * 8).ok()?;
        let is_written = |entry: &[u8; 8]| {
            let entry = u64::from_ne_bytes(*entry);
            entry & (PRESENT | SWAPPED) != 0 && entry & OF_FILE == 0
        };
        let written = entries.iter().enumerate().filter(|(_, entry)| is_written(entry));
        Some(written.map(|(at, _)| at * page..(at + 1) * page).collect())
    }

    fn forbid_huge_pages(&self) {
        LazyLock::force(&HAS_SMALL_PAGES);
    }

    fn page_faults(&self) -> u64 {
        let usage = getrusage(UsageWho::RUSAGE_THREAD);
        usage.map_or(0, |usage| (usage.minor_page_faults() + usage.major_page_faults()) as u64)
    }

    fn sleeps(&self) -> Option<u64> {
        let switches = getrusage(UsageWho::RUSAGE_THREAD).ok()?.voluntary_context_switches();
        // A sandbox that does not count them always says 0.
        (switches > 0).then_some(switches as u64)
    }

    fn disable_read_ahead(&self, file: &File) {
        let _ = fadvise(file, 0, None, Advice::Random);
    }

    fn prefetch(&self, file: &File, offset: u64, bytes: u64) {
        let _ = fadvise(file, offset, NonZero::new(bytes), Advice::WillNeed);
    }

    fn read_direct(&self, file: &File, buffer: &mut [u8], offset: u64) -> io::Result<bool> {
        // The flag would affect all users of `file`. This path also leads to a renamed file.
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        let Ok(direct) = File::options().read(true).custom_flags(libc::O_DIRECT).open(path) else {
            return Ok(false);
        };

        // The offset, the length and the memory must all be aligned.
        let page = page_size();
        let Range { start, end } = whole_pages(offset..offset + buffer.len() as u64, page as u64);
        let (skipped, length) = ((offset - start) as usize, (end - start) as usize);
        let mut memory = vec![0_u8; length + page];
        let padding = memory.as_ptr().align_offset(page);
        let pages = &mut memory[padding..][..length];

        match direct.read_at(pages, start) {
            Ok(read) if read >= skipped + buffer.len() => {
                buffer.copy_from_slice(&pages[skipped..][..buffer.len()]);
                Ok(true)
            }
            Err(error) if self.is_data_loss(&error) => Err(error),
            // Some file systems take the flag, and refuse the read.
            _ => Ok(false),
        }
    }

    fn uncache(&self, file: &File, offset: u64, bytes: u64) {
        let Range { start, end } = whole_pages(offset..offset + bytes, page_size() as u64);
        let _ = fadvise(file, start, NonZero::new(end - start), Advice::DontNeed);
    }

    fn write_back(&self, file: &File, offset: u64, bytes: u64) -> io::Result<()> {
        let flags =
            SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE | SYNC_FILE_RANGE_WAIT_AFTER;
        sync_file_range(file, offset, bytes, flags)
    }

    fn begin_write_back(&self, file: &File) -> io::Result<()> {
        // A length of 0 means up to the end.
        sync_file_range(file, 0, 0, SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE)
    }

    fn is_data_loss(&self, error: &io::Error) -> bool {
        Portable.is_data_loss(error)
            || matches!(error.raw_os_error(), Some(libc::ENODATA | libc::EUCLEAN))
    }

    fn die_with_parent(&self) -> io::Result<()> {
        Ok(set_parent_process_death_signal(Some(Signal::KILL))?)
    }

    fn proc_path(&self, name: &str) -> Option<PathBuf> {
        Some(Path::new("/proc").join(name))
    }

    fn host_name(&self) -> Option<String> {
        Some(fs::read_to_string("/proc/sys/kernel/hostname").ok()?.trim().to_owned())
    }

    fn threads_max(&self) -> Option<u64> {
        let of_groups = group_limits("pids.max", ("pids", "pids.max"));
        of_groups.into_iter().chain(getrlimit(Resource::Nproc).current).min()
    }

    fn memory_bytes(&self) -> Option<u64> {
        let machine = rustix::system::sysinfo();
        let machine = machine.totalram as u64 * u64::from(machine.mem_unit);
        let limits = group_limits("memory.max", ("memory", "memory.limit_in_bytes"));
        Some(limits.into_iter().fold(machine, u64::min))
    }
}

#[allow(unsafe_code, reason = "`rustix` and `nix` have no safe function for this call")]
fn sync_file_range(file: &File, offset: u64, bytes: u64, flags: libc::c_uint) -> io::Result<()> {
    let offset = offset.cast_signed();
    let bytes = bytes.cast_signed();
    // SAFETY: the call gets numbers only, and the file is open.
    if unsafe { libc::sync_file_range(file.as_raw_fd(), offset, bytes, flags) } == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    match error.kind() {
        // This system does not have the call, or does not allow it.
        ErrorKind::Unsupported | ErrorKind::InvalidInput | ErrorKind::PermissionDenied => Ok(()),
        // A failed write is reported only once, so the next `sync` would not know of it.
        _ => Err(error),
    }
}

/// The numbers in a file of this process's control groups. Version 1 has it below its controller.
fn group_limits(file: &str, (controller, old_file): (&str, &str)) -> Vec<u64> {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    // In a container, its own group is the root.
    let groups = groups.lines().filter_map(|line| line.splitn(3, ':').nth(2)).chain([""]);
    let paths = groups.flat_map(|group| {
        [
            format!("/sys/fs/cgroup{group}/{file}"),
            format!("/sys/fs/cgroup/{controller}{group}/{old_file}"),
        ]
    });
    paths.filter_map(|path| fs::read_to_string(path).ok()?.trim().parse().ok()).collect()
}

/// Widens `range` to pages of the kernel, which drops no page that is only partly in a range. On
/// arm64, they may be larger than those of the state.
pub(super) fn whole_pages(range: Range<u64>, page_bytes: u64) -> Range<u64> {
    range.start - range.start % page_bytes..range.end.next_multiple_of(page_bytes)
}
