//! How the process gets memory from the system, and how a node gives it back.

use std::ffi::c_long;
use std::path::PathBuf;
use std::time::Duration;

use balsa_engine::platform;
use mimalloc::MiMalloc;
use mimalloc::sys::{mi_option_allow_thp, mi_option_arena_purge_mult};

/// A command allocates about a hundred times on three threads. With glibc's allocator, a cluster's
/// throughput is a tenth lower.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// A node is large if both its cache and its state file have these sizes.
const LARGE_CACHE_BYTES: usize = 1 << 30;
const LARGE_STATE_BYTES: u64 = 128 << 20;
/// A large node keeps free memory for so many seconds. Each checkpoint frees memory that the next
/// changes need again, and the kernel would have to clear it first.
const LARGE_KEEP_SECONDS: c_long = 60;

/// With this value of `mi_option_allow_thp`, the allocator gives back single small pages.
const RETURNS_SMALL_PAGES: c_long = 1;

/// Keeps the process to small pages. Call this first, because the allocator asks for huge pages.
pub(crate) fn use_small_pages() {
    platform::current().forbid_huge_pages();
    if mimalloc::option_is_enabled(mi_option_allow_thp) {
        mimalloc::option_set(mi_option_allow_thp, RETURNS_SMALL_PAGES);
    }
}

/// Starts a task that returns free memory to the system, once a second. The allocator does so only
/// while threads allocate and free, so an idle node would keep the memory that it needed to start.
pub(crate) fn manage(cache_bytes: usize, state_file: PathBuf) {
    // By default, it keeps free memory for four seconds, which would raise the peak.
    mimalloc::option_set(mi_option_arena_purge_mult, 1);

    let mut may_become_large = cache_bytes >= LARGE_CACHE_BYTES;
    tokio::spawn(async move {
        loop {
            if may_become_large
                && state_file.metadata().is_ok_and(|file| file.len() >= LARGE_STATE_BYTES)
            {
                may_become_large = false;
                mimalloc::option_set(mi_option_arena_purge_mult, LARGE_KEEP_SECONDS);
            }

            tokio::time::sleep(Duration::from_secs(1)).await;
            mimalloc::collect(false);
        }
    });
}
