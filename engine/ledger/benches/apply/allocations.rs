//! A global allocator that counts allocations, so that the benchmark can report them.
#![expect(
    unsafe_code,
    reason = "a global allocator is an unsafe trait; this one only counts and passes on"
)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering};

static COUNT: AtomicUsize = AtomicUsize::new(0);

/// Returns the number of allocations and reallocations so far.
pub(crate) fn count() -> usize {
    COUNT.load(Ordering::Relaxed)
}

pub(crate) struct Counting;

// SAFETY: Every call is forwarded unchanged to the system allocator, which upholds the contract.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        COUNT.fetch_add(1, Ordering::Relaxed);
        // SAFETY: The caller guarantees that `layout` is valid.
        unsafe { System.alloc(layout) }
    }

    // SAFETY: The caller must meet the requirements of `GlobalAlloc::dealloc`.
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: The caller guarantees that `System` allocated the pointer with this layout.
        unsafe { System.dealloc(pointer, layout) }
    }

    // SAFETY: The caller must meet the requirements of `GlobalAlloc::realloc`.
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        COUNT.fetch_add(1, Ordering::Relaxed);
        // SAFETY: The caller guarantees that `System` allocated the pointer with this layout.
        unsafe { System.realloc(pointer, layout, size) }
    }
}
