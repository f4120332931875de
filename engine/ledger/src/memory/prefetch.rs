//! A safe wrapper around the CPU's instruction for prefetching cache lines.
#![expect(
    unsafe_code,
    reason = "prefetching has no safe interface; it reads nothing and cannot fault"
)]

/// The size of a cache line in bytes.
const LINE: usize = 64;

/// Prefetches `value` into the CPU cache. It costs one instruction per cache line, and does nothing
/// on architectures other than x86-64.
#[inline(always)]
pub(crate) fn prefetch<T>(value: &T) {
    for offset in (0..size_of::<T>()).step_by(LINE) {
        prefetch_line(core::ptr::from_ref(value).cast::<i8>().wrapping_add(offset));
    }
}

#[inline(always)]
fn prefetch_line(address: *const i8) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: The instruction is only a hint, so it modifies nothing and faults at no address.
    unsafe {
        core::arch::x86_64::_mm_prefetch::<{ core::arch::x86_64::_MM_HINT_T0 }>(address);
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = address;
}

/// Up to `N` cache lines that are prefetched directly after each other.
///
/// A prefetch that misses the TLB stalls the processor until the page tables have been walked, which
/// takes especially long in a virtual machine. These walks overlap only if few instructions lie between
/// the prefetches.
pub(crate) struct Burst<const N: usize> {
    lines: [*const i8; N],
    count: usize,
}

impl<const N: usize> Burst<N> {
    #[inline(always)]
    pub(crate) const fn new() -> Self {
        Self {
            lines: [core::ptr::null(); N],
            count: 0,
        }
    }

    /// Adds this many consecutive cache lines, beginning with that of `value`.
    #[inline(always)]
    pub(crate) fn add<T>(&mut self, value: Option<&T>, lines: usize) {
        if let Some(first) = value.map(|value| core::ptr::from_ref(value).cast::<i8>()) {
            for line in 0..lines {
                self.lines[self.count] = first.wrapping_add(line * LINE);
                self.count += 1;
            }
        }
    }

    #[inline(always)]
    pub(crate) fn prefetch(&self) {
        self.lines[..self.count]
            .iter()
            .for_each(|line| prefetch_line(*line));
    }
}
