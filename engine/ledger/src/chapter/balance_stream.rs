//! The varint encoding in which a chapter stores the account balances after each of its rows.
//!
//! Balances are mostly zeros and small numbers, so they are stored as LEB128 varints. A table of
//! offsets allows random access.
//!
//! ```text
//! numbers    eight varints per row: seven bits per byte, lowest first, high bit set if more follow
//! starts     the offset in `numbers` of every 64th row (u32)
//! ```
//!
//! - The encoding is deterministic. A row takes 8 bytes if all balances are zero, about 26 in
//!   practice, and 152 at most.
//! - Reading one row requires skipping at most 63 others.

use rows::vector::alone;
use rows::widest;
use zerocopy::FromBytes;
use zerocopy::little_endian::U32;

use crate::chapter::balances::Both;

/// The number of rows between two entries of the offset table.
pub(crate) const STRIDE: usize = 64;

/// The number of balances per row: four for each of the two accounts.
const NUMBERS: usize = 8;

/// The maximum encoded size of a row. A 128-bit varint takes up to 19 bytes.
const ROW_BYTES_MAX: usize = NUMBERS * 19;

/// The fast path handles numbers of up to this many bits. Their varint takes at most seven bytes,
/// so it fits into one word together with a preceding zero byte.
const SHORT_BITS: u32 = 49;

/// Encodes the balances of consecutive rows, starting at row `position` of the chapter. This is the
/// fast path for balances that fit into 64 bits.
pub(crate) fn append_lines(
    lines: &[[u64; NUMBERS]],
    position: usize,
    numbers: &mut Vec<u8>,
    starts: &mut Vec<u8>,
) {
    let (mut position, mut rest) = (position, lines);
    let mut scratch = Scratch {
        words: [0; _],
        bytes: [0; _],
    };
    while !rest.is_empty() {
        let (together, after) = rest.split_at(rest.len().min(STRIDE - position % STRIDE));
        note_start(position, numbers, starts);
        append_together(together, &mut scratch, numbers);
        (position, rest) = (position + together.len(), after);
    }
}

/// The buffers of [`append_together`]. They are reused, because zeroing new ones would take a third
/// as long as the encoding.
struct Scratch {
    words: [u64; STRIDE * NUMBERS],
    bytes: [u8; (STRIDE * NUMBERS + 1) * 8],
}

fn note_start(position: usize, numbers: &[u8], starts: &mut Vec<u8>) {
    if position.is_multiple_of(STRIDE) {
        let start = u32::try_from(numbers.len()).expect("a chapter's balances are below 4 GiB");
        starts.extend_from_slice(&start.to_le_bytes());
    }
}

/// Encodes the balances of up to 64 rows.
fn append_together(lines: &[[u64; NUMBERS]], scratch: &mut Scratch, numbers: &mut Vec<u8>) {
    #[cfg(target_arch = "x86_64")]
    if let Some(processor) = rows::vector::avx512::Avx512::detect()
        && let Some(end) = processor.write_varints(lines, &mut scratch.bytes)
    {
        return numbers.extend_from_slice(&scratch.bytes[..end]);
    }
    widest!(append_words(lines, scratch, numbers));
}

/// Writes each varint as a full 8-byte word, and lets the next varint overwrite the unused bytes.
#[inline(always)]
fn append_words(
    lines: &[[u64; NUMBERS]],
    Scratch { words, bytes }: &mut Scratch,
    numbers: &mut Vec<u8>,
) {
    let mut any = [0; NUMBERS];
    for line in lines.iter().map(alone) {
        any.iter_mut()
            .zip(line)
            .for_each(|(any, number)| *any |= number);
    }
    if any.iter().any(|any| any >> SHORT_BITS != 0) {
        let wide = lines.iter().map(|line| Both(line.map(u128::from)));
        return wide.for_each(|both| append_numbers(&both, numbers));
    }
    // All varints are computed before any is stored, so that the compiler can vectorize this step.
    let all = lines.as_flattened();
    // Usually all pending balances are zero. Each of these zeros is then stored in one word with the posted balance
    // that follows it.
    let is_settled = any.iter().step_by(2).all(|pending| *pending == 0);
    let (count, least) = if is_settled {
        for (word, pair) in words.iter_mut().zip(all.as_chunks::<2>().0) {
            *word = spread(pair[1]) << 8;
        }
        (all.len() / 2, 1 << 8)
    } else {
        for (word, number) in words.iter_mut().zip(all) {
            *word = spread(*number);
        }
        (all.len(), 1)
    };
    let mut end = 0;
    for word in &words[..count] {
        // The modulo never changes the value, but it lets the compiler drop a bounds check.
        let at = end % (STRIDE * NUMBERS * 8);
        bytes[at..at + 8].copy_from_slice(&word.to_le_bytes());
        end += (word | least).ilog2() as usize / 8 + 1;
    }
    numbers.extend_from_slice(&bytes[..end]);
}

/// Returns the varint of a number below 2^56 as a little-endian word.
#[inline(always)]
const fn spread(number: u64) -> u64 {
    const HIGH_BITS: u64 = 0x8080_8080_8080_8080;
    let halves = (number & 0x00FF_FFFF_F000_0000) << 4 | number & 0x0FFF_FFFF;
    let quarters = (halves & 0x0FFF_C000_0FFF_C000) << 2 | halves & 0x0000_3FFF_0000_3FFF;
    let groups = (quarters & 0x3F80_3F80_3F80_3F80) << 1 | quarters & 0x007F_007F_007F_007F;
    // A byte gets its continuation bit if any higher byte is non-zero.
    let mut above = ((groups + !HIGH_BITS) & HIGH_BITS) >> 8;
    above |= above >> 8;
    above |= above >> 16;
    groups | above | above >> 32
}

/// Encodes the balances after row `position` of the chapter. Rows must be appended in order.
pub(crate) fn append(both: &Both, position: usize, numbers: &mut Vec<u8>, starts: &mut Vec<u8>) {
    note_start(position, numbers, starts);
    append_numbers(both, numbers);
}

fn append_numbers(both: &Both, numbers: &mut Vec<u8>) {
    let (mut line, mut end) = ([0; ROW_BYTES_MAX], 0);
    let mut put = |byte: u8| {
        line[end] = byte;
        end += 1;
    };
    for number in both.0 {
        let mut wide = number;
        while wide >> 64 != 0 {
            put(wide as u8 | 0x80);
            wide >>= 7;
        }
        // Nearly all balances fit into 64 bits, and 64-bit arithmetic is much faster.
        let mut rest = wide as u64;
        while rest >= 0x80 {
            put(rest as u8 | 0x80);
            rest >>= 7;
        }
        put(rest as u8);
    }
    numbers.extend_from_slice(&line[..end]);
}

/// Decodes the balances after row `position`. Returns `None` if the bytes are malformed.
pub(crate) fn read(position: usize, numbers: &[u8], starts: &[u8]) -> Option<Both> {
    read_from(position, numbers, starts)?.next()
}

/// Returns an iterator that decodes the balances after row `position` and after each later row.
pub(crate) fn read_from<'a>(
    position: usize,
    numbers: &'a [u8],
    starts: &[u8],
) -> Option<impl Iterator<Item = Both> + use<'a>> {
    let starts = <[U32]>::ref_from_bytes(starts).ok()?;
    let start = starts.get(position / STRIDE)?.get() as usize;
    let mut bytes = numbers.get(start..)?.iter();
    for _ in 0..position % STRIDE * NUMBERS {
        bytes.find(|byte| **byte < 0x80)?;
    }
    Some(core::iter::from_fn(move || one(&mut bytes)))
}

/// Decodes the eight balances of the next row.
fn one<'a>(bytes: &mut impl Iterator<Item = &'a u8>) -> Option<Both> {
    let mut both = Both::default();
    for number in &mut both.0 {
        let mut shift = 0;
        loop {
            let byte = *bytes.next()?;
            *number |= u128::from(byte & 0x7F).checked_shl(shift)?;
            if byte < 0x80 {
                break;
            }
            shift += 7;
        }
    }
    Some(both)
}

/// Returns whether the bytes encode exactly `rows` rows and the offset table matches them.
pub(crate) fn is_sound(rows: usize, numbers: &[u8], starts: &[u8]) -> bool {
    let Ok(starts) = <[U32]>::ref_from_bytes(starts) else {
        return false;
    };
    let mut bytes = numbers.iter();
    for position in 0..rows {
        let at = numbers.len() - bytes.len();
        let start = starts
            .get(position / STRIDE)
            .map(|start| start.get() as usize);
        if position.is_multiple_of(STRIDE) && start != Some(at) {
            return false;
        }
        if one(&mut bytes).is_none() {
            return false;
        }
    }
    bytes.len() == 0 && starts.len() == rows.div_ceil(STRIDE)
}

#[cfg(test)]
mod tests {
    use super::{STRIDE, Scratch, append, append_lines, append_words, is_sound, read};
    use crate::chapter::balances::Both;

    #[test]
    fn lines_are_written_like_single_rows() {
        for bits in 1..=64 {
            for pending in [0, u64::MAX] {
                let all = |bit: u32| [(1_u64 << bit) - 1, 1 << bit, 3 << bit, u64::MAX >> bit];
                let numbers = (0..64).flat_map(all).chain(0..256);
                let numbers = numbers.map(|number| number & u64::MAX >> (64 - bits));
                let pairs = numbers.flat_map(|number| [number & pending, number]);
                compare(pairs.collect::<Vec<u64>>().as_chunks().0);
            }
        }
    }

    fn compare(lines: &[[u64; 8]]) {
        let (mut one, mut other) = ((Vec::new(), Vec::new()), (vec![7], Vec::new()));
        one.0.push(7);
        for (position, line) in (100..).zip(lines) {
            append(
                &Both(line.map(u128::from)),
                position,
                &mut one.0,
                &mut one.1,
            );
        }
        append_lines(&lines[..20], 100, &mut other.0, &mut other.1);
        append_lines(&lines[20..], 120, &mut other.0, &mut other.1);
        assert_eq!(one, other);
        // A processor without AVX-512 must write the same bytes.
        let mut scratch = Scratch {
            words: [0; _],
            bytes: [0; _],
        };
        let mut portable = vec![7];
        for together in lines.chunks(STRIDE) {
            append_words(together, &mut scratch, &mut portable);
        }
        assert_eq!(one.0, portable);
    }

    #[test]
    fn balances_come_back_and_damage_does_not_panic() {
        let both = |n: u128| Both([n, 0, n * n, 127, 128, u128::MAX - n, n << 64, 1]);
        let (mut numbers, mut starts) = (Vec::new(), Vec::new());
        for n in 0..200 {
            append(&both(n as u128), n, &mut numbers, &mut starts);
        }
        for n in 0..200 {
            assert_eq!(read(n, &numbers, &starts), Some(both(n as u128)));
        }
        assert!(is_sound(200, &numbers, &starts) && !is_sound(199, &numbers, &starts));
        for at in (0..numbers.len()).step_by(7) {
            let mut damaged = numbers.clone();
            damaged[at] ^= 0x80;
            assert!(!is_sound(200, &damaged, &starts), "byte {at}");
            for n in [0, 63, 64, 199] {
                let _ = read(n, &damaged, &starts);
                let _ = read(n, &damaged[..at], &starts);
                let _ = read(n, &numbers, &starts[..at % starts.len()]);
            }
        }
    }
}
