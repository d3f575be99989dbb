//! The memory of QuickJS.
//!
//! It comes from the C library, which merges free blocks. The SDK's allocator does not, and would
//! run out of memory on texts and arrays that grow.

use std::cell::Cell;
use std::ffi::c_void;
use std::hint::black_box;

use rquickjs_sys::{JSMallocFunctions, size_t};

unsafe extern "C" {
    safe fn malloc(size: size_t) -> *mut c_void;
    safe fn calloc(count: size_t, size: size_t) -> *mut c_void;
    fn realloc(block: *mut c_void, size: size_t) -> *mut c_void;
    fn free(block: *mut c_void);
    fn malloc_usable_size(block: *const c_void) -> size_t;
}

thread_local! {
    /// Until the snapshot, freed blocks are cleared, so that they add nothing to the module's size.
    static CLEARS: Cell<bool> = const { Cell::new(true) };
}

pub(super) const FUNCTIONS: JSMallocFunctions = JSMallocFunctions {
    js_malloc: Some(allocate),
    js_calloc: Some(allocate_zeros),
    js_realloc: Some(resize),
    js_free: Some(release),
    js_malloc_usable_size: Some(malloc_usable_size),
};

/// Prepares the snapshot, with so many free bytes.
pub(super) fn seal(free_bytes: usize) {
    CLEARS.set(false);
    // SAFETY: the block is new.
    unsafe { free(black_box(malloc(free_bytes as _))) };
}

/// Traps as a Rust module does. QuickJS would throw, and a `catch` could take that for any error.
fn granted(block: *mut c_void) -> *mut c_void {
    if block.is_null() { core::arch::wasm32::unreachable() } else { block }
}

extern "C" fn allocate(_: *mut c_void, size: size_t) -> *mut c_void {
    granted(malloc(size))
}

extern "C" fn allocate_zeros(_: *mut c_void, count: size_t, size: size_t) -> *mut c_void {
    granted(calloc(count, size))
}

unsafe extern "C" fn resize(_: *mut c_void, block: *mut c_void, size: size_t) -> *mut c_void {
    // SAFETY: QuickJS passes a block of these functions.
    granted(unsafe { realloc(block, size.max(1)) })
}

unsafe extern "C" fn release(_: *mut c_void, block: *mut c_void) {
    // SAFETY: QuickJS passes null, or a block of these functions that it no longer uses.
    unsafe {
        if CLEARS.get() && !block.is_null() {
            block.cast::<u8>().write_bytes(0, malloc_usable_size(block) as usize);
        }
        free(black_box(block));
    }
}
