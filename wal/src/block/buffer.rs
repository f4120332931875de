//! Aligned buffers for direct I/O, which bypasses the page cache.
#![expect(
    unsafe_code,
    reason = "aligned memory is asked of the allocator by hand, or cut out of a mapping"
)]
//!
//! - The memory stays at its address while the buffer lives, even if the `Buffer` value is moved.
//! - All bytes are initialised, because the memory starts as zeros.
//! - The buffers of one device share a mapping of huge pages if the system has them. The disk then
//!   sees a write as one range of physical memory, and not as one range per 4 KiB.

use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::ptr::NonNull;
use std::slice;
use std::sync::Arc;

use memmap2::MmapMut;

use crate::device::ALIGNMENT;

const LARGE_PAGE_BYTES: usize = 2 << 20;

/// The allocation that the memory came from, which decides how it is freed.
enum Owner {
    Allocator(Layout),
    /// The buffer is a part of a mapping that it shares with other buffers. The mapping is unmapped when the last of
    /// these buffers is dropped.
    Mapping(#[expect(dead_code, reason = "held, not read")] Arc<MmapMut>),
}

/// A buffer whose address is a multiple of 4,096. A device takes ownership of it for the duration
/// of an operation.
pub struct Buffer {
    address: NonNull<u8>,
    bytes: usize,
    owner: Owner,
    /// The buffer's index among the buffers registered with io_uring, or `None` if it is not registered.
    pub(crate) registered: Option<u16>,
}

// SAFETY: the buffer alone uses its memory and has no interior mutability.
unsafe impl Send for Buffer {}
// SAFETY: shared access is read-only.
unsafe impl Sync for Buffer {}

impl Buffer {
    /// Allocates a zeroed buffer. The size is rounded up to a multiple of 4,096, and is at least
    /// 4,096.
    ///
    /// # Panics
    /// Panics if the size overflows the address space.
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        let bytes = bytes.max(1).next_multiple_of(ALIGNMENT);
        let layout =
            Layout::from_size_align(bytes, ALIGNMENT).expect("sizes are bounded by the options");
        // SAFETY: the layout has a size above zero.
        let address = unsafe { alloc_zeroed(layout) };
        let Some(address) = NonNull::new(address) else {
            handle_alloc_error(layout)
        };
        Self {
            address,
            bytes,
            owner: Owner::Allocator(layout),
            registered: None,
        }
    }

    /// Allocates `count` buffers like [`Buffer::new`], in huge pages if the system provides them.
    ///
    /// # Panics
    /// Panics if the total size overflows the address space.
    #[must_use]
    pub(crate) fn row(count: usize, bytes: usize) -> Vec<Self> {
        let bytes = bytes.max(1).next_multiple_of(ALIGNMENT);
        let needed = count * bytes;
        let large = needed.next_multiple_of(LARGE_PAGE_BYTES);
        // Buffers that need less than one huge page in total come from the allocator.
        let mapping = (needed >= LARGE_PAGE_BYTES)
            .then(|| MmapMut::map_anon(large + LARGE_PAGE_BYTES).ok())
            .flatten();
        let Some(mut mapping) = mapping else {
            return (0..count).map(|_| Self::new(bytes)).collect();
        };
        let skipped = mapping.as_ptr().align_offset(LARGE_PAGE_BYTES);
        // If the kernel refuses huge pages, the mapping uses normal pages.
        #[cfg(target_os = "linux")]
        let _ = mapping.advise_range(memmap2::Advice::HugePage, skipped, large);
        let start = mapping[skipped..skipped + large].as_mut_ptr();
        let mapping = Arc::new(mapping);
        let cut = |nth: usize| {
            // SAFETY: the mapping has at least `count * bytes` bytes from `start` on.
            let address = unsafe { start.add(nth * bytes) };
            Self {
                address: NonNull::new(address).expect("a mapping is not at zero"),
                bytes,
                owner: Owner::Mapping(Arc::clone(&mapping)),
                registered: None,
            }
        };
        (0..count).map(cut).collect()
    }
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: this buffer owns the memory exclusively; it is initialised and `bytes` long.
        unsafe { slice::from_raw_parts(self.address.as_ptr(), self.bytes) }
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as for `deref`; the exclusive borrow rules out other views.
        unsafe { slice::from_raw_parts_mut(self.address.as_ptr(), self.bytes) }
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if let Owner::Allocator(layout) = self.owner {
            // SAFETY: `new` allocated the memory with this layout, and it is freed only here.
            unsafe { dealloc(self.address.as_ptr(), layout) }
        }
    }
}

impl fmt::Debug for Buffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Buffer({} bytes, registered {:?})",
            self.bytes, self.registered
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_of_a_row_are_zero_aligned_and_apart() {
        // The first case uses huge pages. The others are too small for one.
        for (count, bytes) in [(3, (1 << 20) + 1), (5, 4096), (0, 4096)] {
            let mut row = Buffer::row(count, bytes);
            assert_eq!(row.len(), count, "{bytes}");
            for (nth, buffer) in row.iter_mut().enumerate() {
                assert_eq!(buffer.len(), bytes.next_multiple_of(ALIGNMENT));
                assert_eq!(buffer.as_ptr().align_offset(ALIGNMENT), 0);
                assert!(buffer.iter().all(|&byte| byte == 0), "{nth} of {bytes}");
                buffer.fill(nth as u8 + 1);
            }
            // Each buffer keeps its content after the other buffers are dropped.
            while let Some(buffer) = row.pop() {
                let own = row.len() as u8 + 1;
                assert!(buffer.iter().all(|&byte| byte == own), "{own} of {bytes}");
            }
        }
    }
}
