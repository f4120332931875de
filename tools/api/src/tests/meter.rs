//! An allocator that compares the memory of the API's threads with what the budgets have granted, at every allocation.
#![expect(unsafe_code, reason = "an allocator is unsafe by contract")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

use crate::budget::TAKEN_FROM_ALL;

/// The bytes that metered threads have allocated, and that no thread has freed yet.
static LIVE: AtomicUsize = AtomicUsize::new(0);
/// The largest amount by which `LIVE` has exceeded the reserved memory. The next value is the peak of the reserved
/// memory.
static UNCHARGED_MAX: AtomicUsize = AtomicUsize::new(0);
static CHARGED_MAX: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static IS_METERED: Cell<bool> = const { Cell::new(false) };
}

pub(super) fn meter_this_thread() {
    IS_METERED.set(true);
}

/// The peaks of a request, in bytes.
#[derive(Debug)]
pub(super) struct Peaks {
    pub(super) uncharged: usize,
    pub(super) charged: usize,
}

/// Runs a request, and waits until the API has released all memory that it reserved.
pub(super) fn measure<T>(request: impl FnOnce() -> T) -> (T, Peaks) {
    let before = LIVE.load(SeqCst);
    UNCHARGED_MAX.store(0, SeqCst);
    CHARGED_MAX.store(0, SeqCst);
    let outcome = request();
    while TAKEN_FROM_ALL.load(SeqCst) > 0 {
        std::thread::yield_now();
    }
    let peaks = Peaks {
        uncharged: UNCHARGED_MAX.load(SeqCst).saturating_sub(before),
        charged: CHARGED_MAX.load(SeqCst),
    };
    (outcome, peaks)
}

/// The system's allocator. A byte after each block says whether the block is counted, because any thread may free it.
struct Meter;

#[global_allocator]
static METER: Meter = Meter;

fn with_tag(size: usize, layout: Layout) -> Layout {
    Layout::from_size_align(size + 1, layout.align()).expect("no block fills the address space")
}

/// Counts a new block if this thread is metered, and returns its tag.
fn count(size: usize) -> u8 {
    let is_metered = IS_METERED.try_with(Cell::get).unwrap_or(false);
    if is_metered {
        let (live, charged) = (
            LIVE.fetch_add(size, SeqCst) + size,
            TAKEN_FROM_ALL.load(SeqCst),
        );
        UNCHARGED_MAX.fetch_max(live.saturating_sub(charged), SeqCst);
        CHARGED_MAX.fetch_max(charged, SeqCst);
    }
    is_metered.into()
}

// SAFETY: every call goes to the system's allocator, always with one byte more than the caller's layout.
unsafe impl GlobalAlloc for Meter {
    // SAFETY: the caller must pass a layout that is not empty, as `GlobalAlloc` requires.
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the block has room for the tag.
        unsafe {
            let block = System.alloc(with_tag(layout.size(), layout));
            if !block.is_null() {
                block.add(layout.size()).write(count(layout.size()));
            }
            block
        }
    }

    // SAFETY: the caller must pass a live block of this allocator, as `GlobalAlloc` requires.
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the block was allocated with this layout and a tag.
        unsafe {
            let tag = block.add(layout.size()).read();
            LIVE.fetch_sub(usize::from(tag) * layout.size(), SeqCst);
            System.dealloc(block, with_tag(layout.size(), layout));
        }
    }

    // SAFETY: the caller must pass a live block and a valid size, as `GlobalAlloc` requires.
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the old block has a tag, and the new one has room for one.
        unsafe {
            let tag = block.add(layout.size()).read();
            let block = System.realloc(block, with_tag(layout.size(), layout), size + 1);
            if !block.is_null() {
                LIVE.fetch_sub(usize::from(tag) * layout.size(), SeqCst);
                block.add(size).write(count(size));
            }
            block
        }
    }
}
