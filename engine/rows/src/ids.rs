//! Reads only the ids of packed rows, which is much cheaper than unpacking the rows.
//!
//! A row's id is its first two words.

use crate::{ROW_BYTES, Row, SLACK, Span, WORD_BYTES, WORDS, load, word};

/// A view of the ids in a packed block.
#[derive(Clone, Copy, Debug)]
pub struct Ids<'a> {
    spans: [Span; 2],
    stride: usize,
    template: &'a Row,
    packed: &'a [u8],
}

impl<'a> Ids<'a> {
    /// Parses the block of `rows` rows at the start of `bytes`. Returns `None` if the ids' part of
    /// the header is invalid or the bytes are too short.
    #[must_use]
    #[inline]
    pub fn parse(bytes: &'a [u8], rows: usize) -> Option<Self> {
        let (kinds, rest) = bytes.split_first_chunk::<WORDS>()?;
        let (template, packed) = rest.split_first_chunk::<ROW_BYTES>()?;
        let span = |word: usize| match kinds[word] {
            0 => Some(Span::default()),
            kind => Span::of_kind(word, kind),
        };
        let stride: usize = kinds.iter().map(|kind| usize::from(kind >> 4)).sum();
        let needed = rows.checked_mul(stride)?.checked_add(SLACK)?;
        (packed.len() >= needed).then_some(Self {
            spans: [span(0)?, span(1)?],
            stride,
            template,
            packed,
        })
    }

    /// Returns the id of the row with this index in the block.
    ///
    /// # Panics
    /// May panic if the block has no such row.
    #[must_use]
    #[inline]
    pub fn get(&self, number: usize) -> u128 {
        let half = |nth: usize, at: usize| {
            let span = self.spans[nth];
            word(self.template, nth) | (load(self.packed, at) & span.mask) << span.shift
        };
        let at = number * self.stride;
        let (low, high) = (half(0, at), half(1, at + self.spans[0].bytes));
        u128::from(high) << (8 * WORD_BYTES) | u128::from(low)
    }
}
