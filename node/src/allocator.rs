//! The allocator: mimalloc, with a prefetch.
//!
//! A command allocates about a hundred times on three threads. With glibc's allocator, a cluster's
//! throughput is a tenth lower.

use std::alloc::{GlobalAlloc, Layout};

use mimalloc::MiMalloc;

#[global_allocator]
static ALLOCATOR: Prefetching = Prefetching;

/// Each checkpoint frees many rows, whose blocks left the processor's cache long ago. mimalloc hands
/// those blocks out in turn, so most allocations would wait for main memory. This wrapper has the
/// next block fetched while the program works with the present one.
struct Prefetching;

// SAFETY: each call is passed on to mimalloc as it is, and the prefetch changes no memory.
#[allow(unsafe_code, reason = "an allocator cannot be written without it")]
unsafe impl GlobalAlloc for Prefetching {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller gives the same guarantees.
        let block = unsafe { MiMalloc.alloc(layout) };
        #[cfg(target_arch = "x86_64")]
        if layout.size() >= size_of::<usize>() && !block.is_null() {
            // mimalloc leaves the address of the next free block in a block's first word. If a
            // later version does not, this only fetches something useless.
            // SAFETY: the word lies within the block, and a prefetch of any address is harmless.
            // Rust code may not read the word, because it counts as uninitialized.
            unsafe {
                std::arch::asm!(
                    "mov {next}, [{next}]",
                    "prefetcht0 [{next}]",
                    next = inout(reg) block => _,
                    options(nostack, readonly, preserves_flags),
                );
            }
        }
        block
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller gives the same guarantees.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller gives the same guarantees, and the block is from mimalloc.
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        // SAFETY: the caller gives the same guarantees, and the block is from mimalloc.
        unsafe { MiMalloc.realloc(block, layout, bytes) }
    }
}
