//! Vector instructions, the wider ones chosen when the program runs. No result depends on the choice.
#![expect(
    unsafe_code,
    reason = "instructions that a processor may lack have no safe call"
)]

/// Evaluates an expression with AVX2 and the bit instructions of its generation, where the processor has them. Only what is
/// inlined into it profits, so its callees are `#[inline(always)]`. A macro, so that profiles name the caller.
#[macro_export]
macro_rules! widest {
    ($work:expr) => {{
        #[cfg_attr(
            target_arch = "x86_64",
            target_feature(enable = "avx2,bmi1,bmi2,lzcnt,popcnt")
        )]
        #[allow(unsafe_code)]
        // SAFETY: it is called only below, after the check.
        unsafe fn wide<R>(work: impl FnOnce() -> R) -> R {
            work()
        }
        let work = $crate::vector::once(
            #[inline(always)]
            || $work,
        );
        if $crate::vector::is_wide() {
            #[allow(unsafe_code)]
            // SAFETY: the processor has all that `wide` was compiled for.
            unsafe {
                wide(work)
            }
        } else {
            work()
        }
    }};
}

/// Stable Rust takes attributes on a closure only where it is an argument.
#[doc(hidden)]
#[inline(always)]
pub const fn once<R, F: FnOnce() -> R>(work: F) -> F {
    work
}

/// Does the processor have what [`widest`] uses?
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

/// An item of a loop whose body is vector work by itself. Otherwise the compiler gathers the words of several items into vectors,
/// which takes four times as long.
#[inline(always)]
pub const fn alone<T>(item: &T) -> &T {
    core::hint::black_box(item)
}

/// A bit for each of the numbers that equals this one, the first lowest.
#[must_use]
#[inline(always)]
pub fn equal(numbers: &[u32; 8], number: u32) -> u32 {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: every processor of this architecture has SSE2, and both halves lie inside `numbers`.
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
    (0..8).fold(0, |bits, place| {
        bits | u32::from(numbers[place] == number) << place
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_equal_number_has_its_bit() {
        for bits in 0..256 {
            let number = |place: usize| u32::MAX - u32::from(bits >> place & 1 == 0);
            let numbers = core::array::from_fn(number);
            assert_eq!(super::equal(&numbers, u32::MAX), bits);
        }
    }
}
