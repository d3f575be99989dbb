//! The memory of QuickJS.
//!
//! It comes from the C library, which merges free blocks. The SDK's allocator does not, and would
//! run out of memory on texts and arrays that grow.
//!
//! Until the snapshot, all allocators fill freed blocks with zeros, because garbage would make each
//! compressed module larger. Besides these functions, those are the SDK's allocator, and the one
//! with which QuickJS divides a block into small ones.

use std::ffi::c_void;
use std::hint::black_box;

use balsa_sdk::dynamic::CLEARS_FREED;
use rquickjs_sys::{JSMallocFunctions, JSRuntime, size_t};

unsafe extern "C" {
    safe fn malloc(size: size_t) -> *mut c_void;
    safe fn calloc(count: size_t, size: size_t) -> *mut c_void;
    fn realloc(block: *mut c_void, size: size_t) -> *mut c_void;
    fn free(block: *mut c_void);
    fn malloc_usable_size(block: *const c_void) -> size_t;

    /// From quickjs.patch.
    static mut js_clears_blocks: bool;
    /// From quickjs-fuel.patch.
    fn JS_KeepSpares(runtime: *mut JSRuntime);
}

pub(super) const FUNCTIONS: JSMallocFunctions = JSMallocFunctions {
    js_malloc: Some(allocate),
    js_calloc: Some(allocate_zeros),
    js_realloc: Some(resize),
    js_free: Some(release),
    js_malloc_usable_size: Some(malloc_usable_size),
};

/// Prepares the snapshot, with so many free bytes.
pub(super) fn seal(runtime: *mut JSRuntime, free_bytes: usize) {
    CLEARS_FREED.set(false);
    // SAFETY: there is one thread.
    unsafe {
        js_clears_blocks = false;
        JS_KeepSpares(runtime);
    }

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

unsafe extern "C" fn resize(opaque: *mut c_void, block: *mut c_void, size: size_t) -> *mut c_void {
    if !CLEARS_FREED.get() || block.is_null() {
        // SAFETY: QuickJS passes null, or a block of these functions.
        return granted(unsafe { realloc(block, size.max(1)) });
    }

    // `realloc` would leave a copy behind.
    let moved = granted(malloc(size.max(1)));
    // SAFETY: as above, and both blocks have at least the bytes that are copied.
    unsafe {
        let bytes = malloc_usable_size(block).min(size) as usize;
        moved.cast::<u8>().copy_from_nonoverlapping(block.cast(), bytes);
        release(opaque, block);
    }
    moved
}

unsafe extern "C" fn release(_: *mut c_void, block: *mut c_void) {
    // SAFETY: QuickJS passes null, or a block of these functions that it no longer uses.
    unsafe {
        if CLEARS_FREED.get() && !block.is_null() {
            block.cast::<u8>().write_bytes(0, malloc_usable_size(block) as usize);
        }
        free(black_box(block));
    }
}
