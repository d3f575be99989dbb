//! The global allocator of a module: a bump allocator with free lists.
//!
//! Each call runs in a new instance and returns no memory, so a simple allocator is enough.
//! Compared with that of the C library, it saves a third of a small command's fuel, and 8 KB of
//! each module.
//!
//! Sizes are rounded up to a *class*: multiples of 16 bytes with three significant bits (16, 32, ..
//! 128, 160, 192, 224, 256, 320, ..), so at most a quarter is wasted. If a freed block was the last
//! one, its memory is available again; otherwise it goes to the free list of its class. Adjacent
//! free blocks are not merged. The last block can grow in place, like a `Vec` that is being filled.
//!
//! The first blocks come from zeroed static data ([`FIRST_BYTES`]), so small commands do not grow
//! memory. Further ones come from `memory.grow`, which the C library may call too.
//!
//! Most modules are built with overflow checks. The usual paths here cannot overflow, and use
//! wrapping arithmetic, so that they spend no fuel on those checks.
//!
//! To use another allocator, disable the SDK's feature `allocator`.
#![allow(unsafe_code)]

use std::alloc::Layout;
use std::ptr;

/// Alignment of every block. Sizes are multiples of it.
const UNIT: usize = 16;
/// More than the number of classes for blocks of up to 4 GiB. The remainder by this power of two is
/// an index that needs no check.
const CLASSES: usize = 128;
/// Static data for the first blocks. With a stack of 64 KiB and small tables, it fits two pages.
#[cfg(target_arch = "wasm32")]
const FIRST_BYTES: usize = 40 * 1024;

/// A size class.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Class {
    index: usize,
    bytes: usize,
}

impl Class {
    /// The smallest class that holds `bytes`, which is from 1 to `isize::MAX`, as in a [`Layout`].
    #[inline(always)]
    fn of(bytes: usize) -> Self {
        let last = bytes.wrapping_sub(1);
        // Most blocks have up to eight units, and a class for each number of them.
        if last < 8 * UNIT {
            return Self { index: last / UNIT, bytes: (last | (UNIT - 1)).wrapping_add(1) };
        }

        // The number of bits below the three significant ones.
        let shift = (usize::BITS - 3).wrapping_sub(last.leading_zeros());
        let significant = last.wrapping_shr(shift);
        let doublings = shift.wrapping_sub(UNIT.ilog2()) as usize;
        Self {
            index: doublings.wrapping_mul(4).wrapping_add(significant) % CLASSES,
            bytes: significant.wrapping_add(1).wrapping_shl(shift),
        }
    }
}

/// Returns at least so many bytes of new memory: start, aligned to [`UNIT`], and end.
type Grow = fn(usize) -> Option<(usize, usize)>;

/// Free memory: from `top` to `limit`, and the blocks in the free lists. An address of 0 is none.
#[derive(Debug)]
pub(crate) struct Arena {
    /// A multiple of [`UNIT`], and at most `limit`.
    top: usize,
    limit: usize,
    /// First free block of each class; each block begins with the address of the next.
    free: [usize; CLASSES],
    grow: Grow,
}

impl Arena {
    pub(crate) const fn new(grow: Grow) -> Self {
        Self { top: 0, limit: 0, free: [0; CLASSES], grow }
    }

    /// Allocates a block, or returns null.
    ///
    /// # Safety
    /// The memory returned by `grow` must not be used otherwise.
    #[inline(always)]
    pub(crate) unsafe fn alloc(&mut self, layout: Layout) -> *mut u8 {
        let class = Class::of(layout.size());
        if layout.align() > UNIT {
            return self.alloc_elsewhere(layout.align(), class.bytes);
        }
        let first = self.free[class.index];
        if first != 0 {
            let block = ptr::with_exposed_provenance_mut::<usize>(first);
            // SAFETY: a block on a list is ours, at least a unit long and aligned to it, and
            // `dealloc` wrote the next address.
            self.free[class.index] = unsafe { block.read() };
            return block.cast();
        }
        let start = self.top;
        if class.bytes <= self.limit.wrapping_sub(start) {
            self.top = start.wrapping_add(class.bytes);
            return ptr::with_exposed_provenance_mut(start);
        }
        self.alloc_elsewhere(UNIT, class.bytes)
    }

    /// Whether `bytes` fit between `start` and `limit`.
    fn reach(&self, start: usize, bytes: usize) -> bool {
        start != 0 && start <= self.limit && bytes <= self.limit - start
    }

    /// Allocates at a later multiple of `align`, or from new memory. The rest of the old memory is
    /// then lost, unless both are adjacent.
    #[cold]
    #[inline(never)]
    fn alloc_elsewhere(&mut self, align: usize, bytes: usize) -> *mut u8 {
        if !self.reach(self.top.next_multiple_of(align), bytes) {
            let Some((start, end)) = (self.grow)(bytes + align) else { return ptr::null_mut() };
            if start != self.limit {
                self.top = start;
            }
            self.limit = end;
        }
        let start = self.top.next_multiple_of(align);
        self.top = start + bytes;
        ptr::with_exposed_provenance_mut(start)
    }

    /// Frees a block.
    ///
    /// # Safety
    /// `block` was allocated by this arena with this `layout`, and is no longer used.
    #[inline(always)]
    pub(crate) unsafe fn dealloc(&mut self, block: *mut u8, layout: Layout) {
        let class = Class::of(layout.size());
        let address = block.expose_provenance();
        if address.wrapping_add(class.bytes) == self.top {
            self.top = address;
            return;
        }
        // SAFETY: the block is ours again, at least a unit long and aligned to it.
        unsafe { block.cast::<usize>().write(self.free[class.index]) };
        self.free[class.index] = address;
    }

    /// Resizes a block in place. Returns false if that is impossible.
    ///
    /// # Safety
    /// `block` was allocated by this arena with this `layout`.
    pub(crate) unsafe fn resize(&mut self, block: *mut u8, layout: Layout, bytes: usize) -> bool {
        let (old, new) = (Class::of(layout.size()), Class::of(bytes));
        let address = block.addr();
        if old == new {
            return true;
        }
        let is_last = address + old.bytes == self.top;
        if is_last && self.reach(address, new.bytes) {
            self.top = address + new.bytes;
            return true;
        }
        false
    }
}

#[cfg(all(target_arch = "wasm32", feature = "allocator"))]
mod global {
    use std::alloc::GlobalAlloc;
    use std::cell::{Cell, UnsafeCell};

    use super::*;

    /// Size of a wasm page.
    const PAGE_BYTES: usize = 64 * 1024;
    /// Minimum growth, because `memory.grow` costs more than a small command.
    const GROW_PAGES: usize = 4;

    struct Global(UnsafeCell<Arena>);

    // SAFETY: wasm32-wasip1 has one thread.
    unsafe impl Sync for Global {}

    #[global_allocator]
    static GLOBAL: Global = Global(UnsafeCell::new(Arena::new(grow)));

    #[repr(align(16))]
    struct First(UnsafeCell<[u8; FIRST_BYTES]>, Cell<bool>);

    // SAFETY: wasm32-wasip1 has one thread.
    unsafe impl Sync for First {}

    static FIRST: First = First(UnsafeCell::new([0; FIRST_BYTES]), Cell::new(false));

    /// Returns the static data at the first call, if that is enough, and otherwise new pages.
    fn grow(bytes: usize) -> Option<(usize, usize)> {
        if !FIRST.1.replace(true) && bytes <= FIRST_BYTES {
            let start = FIRST.0.get().expose_provenance();
            return Some((start, start + FIRST_BYTES));
        }
        let pages = bytes.div_ceil(PAGE_BYTES);
        grow_pages(pages.max(GROW_PAGES)).or_else(|| grow_pages(pages))
    }

    fn grow_pages(pages: usize) -> Option<(usize, usize)> {
        let before = core::arch::wasm32::memory_grow::<0>(pages);
        (before != usize::MAX).then(|| (before * PAGE_BYTES, (before + pages) * PAGE_BYTES))
    }

    // SAFETY: blocks are aligned, disjoint, and valid until they are freed: `Arena` uses each
    // address of `FIRST` and of its own pages for one block at a time. No method calls another one
    // while it borrows the arena.
    unsafe impl GlobalAlloc for Global {
        // Inlined wherever a value is created or dropped, these two would be an eighth of a module.
        #[inline(never)]
        unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
            // SAFETY: one thread, and nothing below calls back.
            unsafe { (*self.0.get()).alloc(layout) }
        }

        #[inline(never)]
        unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
            #[cfg(feature = "dynamic")]
            if crate::dynamic::CLEARS_FREED.get() {
                // SAFETY: the block has this size, and is no longer used.
                unsafe { block.write_bytes(0, layout.size()) };
            }
            // SAFETY: as above, and the caller guarantees what `dealloc` requires.
            unsafe { (*self.0.get()).dealloc(block, layout) }
        }

        unsafe fn realloc(&self, block: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
            // SAFETY: as above.
            if unsafe { (*self.0.get()).resize(block, layout, bytes) } {
                return block;
            }
            // SAFETY: the caller guarantees that `bytes`, rounded up, does not overflow. The blocks
            // are disjoint, and both are at least as long as the copied part.
            unsafe {
                let new = self.alloc(Layout::from_size_align_unchecked(bytes, layout.align()));
                if !new.is_null() {
                    ptr::copy_nonoverlapping(block, new, layout.size().min(bytes));
                    self.dealloc(block, layout);
                }
                new
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::random::Random;

    thread_local! {
        /// Calls of `grow`.
        static GROWN: Cell<usize> = const { Cell::new(0) };
    }

    /// Allocates memory that is never freed, as in a module.
    fn leak(bytes: usize) -> Option<(usize, usize)> {
        GROWN.set(GROWN.get() + 1);
        let memory = Box::leak(vec![0_u128; bytes.max(4096).div_ceil(16)].into_boxed_slice());
        let start = memory.as_mut_ptr().expose_provenance();
        Some((start, start + memory.len() * 16))
    }

    fn layout(bytes: usize) -> Layout {
        Layout::from_size_align(bytes, 8).unwrap()
    }

    #[test]
    fn classes_waste_at_most_a_quarter() {
        let mut last = Class::of(1);
        assert_eq!(last, Class { index: 0, bytes: 16 });
        for bytes in 1..100_000 {
            let class = Class::of(bytes);
            assert!(class.bytes >= bytes && class.bytes.is_multiple_of(UNIT));
            assert!(class.bytes <= (bytes + UNIT) * 5 / 4, "{bytes} in {}", class.bytes);
            assert!(
                class == last || (class.index == last.index + 1 && class.bytes > last.bytes),
                "{bytes}"
            );
            last = class;
        }
        assert_eq!(Class::of(1 << 31), Class { index: 103, bytes: 1 << 31 });
    }

    #[test]
    fn the_last_block_grows_in_place() {
        let mut arena = Arena::new(leak);
        // SAFETY: each block is used as it was allocated.
        unsafe {
            let block = arena.alloc(layout(10));
            assert!(arena.resize(block, layout(10), 1000));
            arena.dealloc(block, layout(1000));
            assert_eq!(arena.alloc(layout(100)), block);
        }
    }

    #[test]
    fn a_freed_block_is_reused() {
        let mut arena = Arena::new(leak);
        // SAFETY: each block is used as it was allocated.
        unsafe {
            let first = arena.alloc(layout(100));
            let second = arena.alloc(layout(100));
            assert!(!arena.resize(first, layout(100), 200), "the second is in the way");
            arena.dealloc(first, layout(100));
            assert_eq!(arena.alloc(layout(97)), first);
            assert_ne!(first, second);
        }
    }

    #[test]
    fn large_alignments_are_kept() {
        let mut arena = Arena::new(leak);
        for align in [32, 256, 4096] {
            // SAFETY: the block is not used.
            let block = unsafe { arena.alloc(Layout::from_size_align(24, align).unwrap()) };
            assert_eq!(block.addr() % align, 0);
        }
    }

    #[test]
    fn a_loop_reuses_the_memory_that_it_frees() {
        let mut arena = Arena::new(leak);
        GROWN.set(0);
        for round in 0..1000 {
            // SAFETY: each block is used as it was allocated.
            unsafe {
                let blocks = [300, 40, 1000].map(|bytes| arena.alloc(layout(bytes)));
                let order = if round % 2 == 0 { [0, 1, 2] } else { [1, 2, 0] };
                for i in order {
                    arena.dealloc(blocks[i], layout([300, 40, 1000][i]));
                }
            }
        }
        assert_eq!(GROWN.get(), 1);
    }

    #[test]
    fn blocks_never_overlap() {
        let mut arena = Arena::new(leak);
        let mut random = Random::new([5; 32]);
        let mut live: Vec<(*mut u8, usize, u8)> = Vec::new();
        for round in 0..20_000 {
            let fill = round as u8;
            if random.below(2) == 0 || live.is_empty() {
                let bytes_max = 2 << random.below(12);
                let bytes = 1 + random.below(bytes_max) as usize;
                // SAFETY: the block is filled within its size.
                unsafe {
                    let block = arena.alloc(layout(bytes));
                    block.write_bytes(fill, bytes);
                    live.push((block, bytes, fill));
                }
            } else {
                let (block, bytes, fill) =
                    live.swap_remove(random.below(live.len() as u64) as usize);
                // SAFETY: the block is live and was filled.
                unsafe {
                    assert!(
                        std::slice::from_raw_parts(block, bytes).iter().all(|byte| *byte == fill)
                    );
                    arena.dealloc(block, layout(bytes));
                }
            }
        }
    }
}
