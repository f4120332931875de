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
    #[cfg(target_arch = "x86_64")]
    {
        use core::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        let address = core::ptr::from_ref(value).cast::<i8>();
        let mut offset = 0;
        while offset < size_of::<T>() {
            // SAFETY: The address lies inside `value`, which is borrowed. The instruction is only a
            // hint, so it never faults and modifies nothing.
            unsafe { _mm_prefetch::<_MM_HINT_T0>(address.wrapping_add(offset)) };
            offset += LINE;
        }
    }
    #[cfg(not(target_arch = "x86_64"))]
    {
        let _ = (value, LINE);
    }
}
