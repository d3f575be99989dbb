//! How the process gets memory from the system, and how a node gives it back.

use std::ffi::c_long;
use std::path::PathBuf;
use std::time::Duration;

use balsa_engine::platform;
use mimalloc::sys::{mi_option_allow_thp, mi_option_arena_purge_mult};

/// Huge pages waste some dozens of MiB, which only a node with such a cache can spare.
const LARGE_CACHE_BYTES: usize = 1 << 30;
/// With a smaller state file, huge pages would gain little.
const LARGE_STATE_BYTES: u64 = 128 << 20;
/// Such a node keeps free memory for so many seconds. Each checkpoint frees memory that the next
/// changes need again, and the kernel would have to clear it first.
const LARGE_KEEP_SECONDS: c_long = 60;

/// Values of `mi_option_allow_thp`: whether the allocator gives back small pages or only huge ones.
const RETURNS_SMALL_PAGES: c_long = 1;
const RETURNS_HUGE_PAGES: c_long = 2;

/// Keeps the process to small pages. Call this first, because the allocator asks for huge pages.
pub(crate) fn use_small_pages() {
    platform::current().forbid_huge_pages();
    if mimalloc::option_is_enabled(mi_option_allow_thp) {
        mimalloc::option_set(mi_option_allow_thp, RETURNS_SMALL_PAGES);
    }
}

/// Starts a task that returns free memory to the system, once a second. The allocator does so only
/// while threads allocate and free, so an idle node would keep the memory that it needed to start.
///
/// The task also switches to huge pages once the state is large. Commands then read rows all over
/// the cache, and with small pages most reads would first wait for the translation of an address.
pub(crate) fn manage(cache_bytes: usize, state_file: PathBuf) {
    // By default, it keeps free memory for four seconds, which would raise the peak.
    mimalloc::option_set(mi_option_arena_purge_mult, 1);
    let mut may_switch =
        cache_bytes >= LARGE_CACHE_BYTES && mimalloc::option_is_enabled(mi_option_allow_thp);
    let mut switch_if_large = move || {
        if may_switch && state_file.metadata().is_ok_and(|file| file.len() >= LARGE_STATE_BYTES) {
            may_switch = false;
            mimalloc::option_set(mi_option_arena_purge_mult, LARGE_KEEP_SECONDS);
            if platform::current().allow_advised_huge_pages() {
                mimalloc::option_set(mi_option_allow_thp, RETURNS_HUGE_PAGES);
                tracing::info!("the state is large, so this node asks for huge pages from now on");
            }
        }
    };
    // Before the node fills its cache.
    switch_if_large();
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            mimalloc::collect(false);
            switch_if_large();
        }
    });
}
