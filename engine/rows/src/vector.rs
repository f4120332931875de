//! Helpers for SIMD code that select AVX2 at run time if the processor has it.
//!
//! No result depends on which instructions are used.
#![expect(
    unsafe_code,
    reason = "instructions that a processor may lack have no safe call"
)]

#[cfg(target_arch = "x86_64")]
pub mod avx512;

/// Evaluates an expression with AVX2, BMI, LZCNT and POPCNT enabled, if the processor supports
/// them.
///
/// Only code that is inlined into the expression benefits, so its callees should be
/// `#[inline(always)]`. It is a macro so that profiles show the caller's name.
#[macro_export]
macro_rules! widest {
    ($work:expr) => {{
        #[cfg_attr(
            target_arch = "x86_64",
            target_feature(enable = "avx2,bmi1,bmi2,lzcnt,popcnt")
        )]
        #[allow(unsafe_code)]
        // SAFETY: This function is called only below, after the processor's features have been
        // checked.
        unsafe fn wide<R>(work: impl FnOnce() -> R) -> R {
            work()
        }
        let work = $crate::vector::once(
            #[inline(always)]
            || $work,
        );
        if $crate::vector::is_wide() {
            #[allow(unsafe_code)]
            // SAFETY: `is_wide` has confirmed every feature that `wide` was compiled for.
            unsafe {
                wide(work)
            }
        } else {
            work()
        }
    }};
}

/// Returns the closure unchanged. It exists because stable Rust allows attributes on a closure only
/// if the closure is a function argument.
#[inline(always)]
pub const fn once<R, F: FnOnce() -> R>(work: F) -> F {
    work
}

/// Returns whether the processor supports all instructions that [`widest`] enables.
#[must_use]
#[inline(always)]
pub fn is_wide() -> bool {
    #[cfg(target_arch = "x86_64")]
    {
        use std::arch::is_x86_feature_detected as has;
        has!("avx2") && has!("bmi1") && has!("bmi2") && has!("lzcnt") && has!("popcnt")
    }
    #[cfg(not(target_arch = "x86_64"))]
    false
}

/// Hides a loop's item from the optimizer, so that the compiler vectorizes the work within each item.
///
/// Otherwise the compiler would vectorize across items with gather instructions, which takes four times as long.
#[inline(always)]
pub const fn alone<T>(item: &T) -> &T {
    core::hint::black_box(item)
}

/// Returns a bit mask in which bit `i` is set if `numbers[i]` equals `number`.
#[must_use]
#[inline(always)]
pub fn equal(numbers: &[u32; 8], number: u32) -> u32 {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: Every x86-64 processor has SSE2, and both 16-byte loads lie inside `numbers`.
    unsafe {
        use core::arch::x86_64 as x;
        let (halves, number) = (
            numbers.as_ptr().cast::<x::__m128i>(),
            x::_mm_set1_epi32(number as i32),
        );
        let low = x::_mm_cmpeq_epi32(x::_mm_loadu_si128(halves), number);
        let high = x::_mm_cmpeq_epi32(x::_mm_loadu_si128(halves.add(1)), number);
        let bytes = x::_mm_packs_epi16(x::_mm_packs_epi32(low, high), x::_mm_setzero_si128());
        x::_mm_movemask_epi8(bytes) as u32
    }
    #[cfg(not(target_arch = "x86_64"))]
    (0..8).fold(0, |bits, position| {
        bits | u32::from(numbers[position] == number) << position
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_equal_number_has_its_bit() {
        for bits in 0..256 {
            let number = |position: usize| u32::MAX - u32::from(bits >> position & 1 == 0);
            let numbers = core::array::from_fn(number);
            assert_eq!(super::equal(&numbers, u32::MAX), bits);
        }
    }
}
