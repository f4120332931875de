//! Packs rows and encodes varints with the AVX-512 byte compress and expand instructions.
//!
//! One such instruction does the work of up to eight loads, shifts and stores. Each function gives
//! the same bytes as the portable code that its caller runs on other processors.
#![expect(
    unsafe_code,
    reason = "instructions that a processor may lack have no safe call"
)]

use core::arch::x86_64::{self as x, __m512i};

use crate::Row;

const VECTOR_BYTES: usize = size_of::<__m512i>();

/// A token that exists only if the processor has all instructions that this file uses.
#[derive(Clone, Copy, Debug)]
pub struct Avx512(());

impl Avx512 {
    /// Returns `None` if the processor lacks one of the instructions.
    #[must_use]
    #[inline]
    pub fn detect() -> Option<Self> {
        use std::arch::is_x86_feature_detected as has;
        let has_vectors = has!("avx512vbmi2") && has!("avx512vbmi") && has!("avx512cd");
        (has_vectors && has!("popcnt")).then_some(Self(()))
    }

    /// Writes the varying bytes of all rows one after the other. `varying` has a bit for each byte
    /// of each half of a row.
    #[inline]
    pub(crate) fn gather(self, varying: [u64; 2], rows: &[Row], to: &mut [u8]) {
        // SAFETY: `detect` has confirmed every feature that the function was compiled for.
        unsafe { gather(varying, rows, to) }
    }

    /// Reverses [`Self::gather`], and takes the other bytes of each row from `template`.
    #[inline]
    pub(crate) fn scatter(self, varying: [u64; 2], template: &Row, from: &[u8], rows: &mut [Row]) {
        // SAFETY: `detect` has confirmed every feature that the function was compiled for.
        unsafe { scatter(varying, template, from, rows) }
    }

    /// Writes the numbers as LEB128 varints, and returns their total size. Returns `None` if a
    /// number needs more than 56 bits.
    ///
    /// # Panics
    /// May panic if `to` is shorter than `lines` in bytes.
    #[inline]
    pub fn write_varints(self, lines: &[[u64; 8]], to: &mut [u8]) -> Option<usize> {
        // SAFETY: `detect` has confirmed every feature that the function was compiled for.
        unsafe { write_varints(lines, to) }
    }
}

#[target_feature(enable = "avx512vbmi2,popcnt")]
fn gather(varying: [u64; 2], rows: &[Row], to: &mut [u8]) {
    let mut at = 0;
    for row in rows {
        for (half, mask) in row.as_chunks().0.iter().zip(varying) {
            // Compressing straight into memory is very slow on some processors.
            let bytes = x::_mm512_maskz_compress_epi8(mask, load(half));
            let part = &mut to[at..][..mask.count_ones() as usize];
            let first_bytes = !u64::MAX.unbounded_shl(mask.count_ones());
            // SAFETY: The instruction writes only the first `part.len()` bytes.
            unsafe { x::_mm512_mask_storeu_epi8(part.as_mut_ptr().cast(), first_bytes, bytes) };
            at += part.len();
        }
    }
}

#[target_feature(enable = "avx512vbmi2,popcnt")]
fn scatter(varying: [u64; 2], template: &Row, from: &[u8], rows: &mut [Row]) {
    let (halves, mut at) = (template.as_chunks().0, 0);
    let constant = [load(&halves[0]), load(&halves[1])];
    for row in rows {
        for (nth, half) in row.as_chunks_mut().0.iter_mut().enumerate() {
            let mask = varying[nth];
            let part = &from[at..][..mask.count_ones() as usize];
            // SAFETY: The instruction reads one byte for each bit of the mask, as many as `part` has.
            let bytes = unsafe { x::_mm512_maskz_expandloadu_epi8(mask, part.as_ptr().cast()) };
            store(half, x::_mm512_or_si512(constant[nth], bytes));
            at += part.len();
        }
    }
}

#[target_feature(enable = "avx512vbmi2,avx512vbmi,avx512cd,popcnt")]
fn write_varints(lines: &[[u64; 8]], to: &mut [u8]) -> Option<usize> {
    const FIRST_BYTES: u64 = u64::from_le_bytes([1; 8]);
    let each_word = |bytes: [u8; 8]| x::_mm512_set1_epi64(i64::from_le_bytes(bytes));
    let group_starts = each_word([0, 7, 14, 21, 28, 35, 42, 49]);
    // Each byte of a varint gets its continuation bit if the number has fewer leading zeros than
    // the limit for that byte.
    let zeros_if_last = each_word([57, 50, 43, 36, 29, 22, 15, 8]);
    let (low_bits, high_bit) = (each_word([0x7F; 8]), each_word([0x80; 8]));
    let (mut any, mut end) = (x::_mm512_setzero_si512(), 0);
    for line in lines {
        // SAFETY: A line has the size of a vector, and the instruction needs no alignment.
        let numbers = unsafe { x::_mm512_loadu_si512(line.as_ptr().cast()) };
        any = x::_mm512_or_si512(any, numbers);
        let groups = x::_mm512_multishift_epi64_epi8(group_starts, numbers);
        let groups = x::_mm512_and_si512(groups, low_bits);
        // Shifting by zero copies a number's count of leading zeros into all its bytes.
        let zeros = x::_mm512_lzcnt_epi64(numbers);
        let zeros = x::_mm512_multishift_epi64_epi8(x::_mm512_setzero_si512(), zeros);
        let is_followed = x::_mm512_cmplt_epu8_mask(zeros, zeros_if_last);
        let bytes = x::_mm512_mask_add_epi8(groups, is_followed, groups, high_bit);
        let is_used = is_followed << 1 | FIRST_BYTES;
        let room = to[end..].first_chunk_mut().expect("every line has room");
        store(room, x::_mm512_maskz_compress_epi8(is_used, bytes));
        end += is_used.count_ones() as usize;
    }
    (x::_mm512_test_epi64_mask(any, x::_mm512_set1_epi64(-1 << 56)) == 0).then_some(end)
}

#[inline]
#[target_feature(enable = "avx512f")]
fn load(bytes: &[u8; VECTOR_BYTES]) -> __m512i {
    // SAFETY: The array has the size of a vector, and the instruction needs no alignment.
    unsafe { x::_mm512_loadu_si512(bytes.as_ptr().cast()) }
}

#[inline]
#[target_feature(enable = "avx512f")]
fn store(bytes: &mut [u8; VECTOR_BYTES], vector: __m512i) {
    // SAFETY: The array has the size of a vector, and the instruction needs no alignment.
    unsafe { x::_mm512_storeu_si512(bytes.as_mut_ptr().cast(), vector) }
}
