//! A compression format for blocks of 128-byte rows. Bytes that are equal in all rows of a block are stored only once.
//!
//! The transfers of one batch differ in their ids, accounts and amounts, and most other bytes are
//! zero. A block holds up to [`BLOCK_ROWS`] rows, and treats each row as 16 words of 8 bytes:
//!
//! ```text
//! offset  bytes
//!      0     16  for each word: first varying byte (low four bits), their count (high four bits)
//!     16    128  the first row, with zeros in place of its varying bytes
//!    144         for each row, word by word: the varying bytes
//! ```
//!
//! For example, rows that differ only in bytes 0 and 1 have `0x20` for word 0 and 0 for all other
//! words, and take two bytes each.
//!
//! - A row can be read by its index, without decoding the rows before it.
//! - Reading needs [`SLACK`] readable bytes after every block, including the last one.
//! - The same rows always produce the same packed bytes.
//! - Untrusted bytes from the disk or the network are parsed into a validated [`Block`] or
//!   rejected.

mod ids;
pub mod prefetch;
pub mod vector;

pub use ids::Ids;

#[cfg(target_arch = "x86_64")]
use self::vector::avx512::Avx512;

/// The size of a row in bytes.
pub const ROW_BYTES: usize = 128;

/// The number of rows in a full block. Packing reads the rows twice, and this many fit into the L2
/// cache.
pub const BLOCK_ROWS: usize = 512;

/// The size of a block's header in bytes.
pub const HEADER_BYTES: usize = WORDS + ROW_BYTES;

/// The number of bytes that must be readable after a block, because decoding always loads complete
/// words.
pub const SLACK: usize = WORD_BYTES;

/// The number of 8-byte words in a row.
pub(crate) const WORDS: usize = ROW_BYTES / WORD_BYTES;

const WORD_BYTES: usize = size_of::<u64>();

const SCATTERED_ROWS: usize = 64;

/// An unpacked row of 128 bytes.
pub type Row = [u8; ROW_BYTES];

/// The range of bytes within one word that differs between the rows of a block.
#[derive(Clone, Copy, Debug, Default)]
struct Span {
    word: usize,
    /// The bit offset of the first varying byte within the word.
    shift: u32,
    /// The number of varying bytes, from 1 to 8.
    bytes: usize,
    /// A mask of the lowest `bytes` bytes of a word.
    mask: u64,
}

impl Span {
    fn new(word: usize, first: usize, bytes: usize) -> Self {
        Self {
            word,
            shift: 8 * first as u32,
            bytes,
            mask: u64::MAX >> (64 - 8 * bytes),
        }
    }

    /// Decodes the header byte of a word that varies. Returns `None` if the byte is invalid.
    #[inline]
    fn of_kind(word: usize, kind: u8) -> Option<Self> {
        let (first, bytes) = (usize::from(kind & 0xF), usize::from(kind >> 4));
        (bytes > 0 && first + bytes <= WORD_BYTES).then(|| Self::new(word, first, bytes))
    }

    /// Returns the smallest byte range that covers the bits set in `differing`, or `None` if no bit
    /// is set.
    fn of(word: usize, differing: u64) -> Option<Self> {
        if differing == 0 {
            return None;
        }
        let first = differing.trailing_zeros() as usize / 8;
        let end = WORD_BYTES - differing.leading_zeros() as usize / 8;
        Some(Self::new(word, first, end - first))
    }
}

/// The varying byte ranges of a block's rows, in word order.
#[derive(Clone, Copy, Debug, Default)]
struct Spans {
    spans: [Span; WORDS],
    count: usize,
    /// The size of one packed row in bytes.
    stride: usize,
    /// For each half of a row, a bitmap of the bytes that vary.
    varying: [u64; 2],
}

impl Spans {
    fn push(&mut self, span: Span) {
        self.spans[self.count] = span;
        self.count += 1;
        self.stride += span.bytes;
        let first = span.word * WORD_BYTES + span.shift as usize / 8;
        self.varying[first / 64 % 2] |= ((1 << span.bytes) - 1) << (first % 64);
    }

    fn iter(&self) -> impl Iterator<Item = &Span> {
        self.spans[..self.count].iter()
    }
}

/// Calls a function with the spans as a slice. For up to ten spans the slice's length is a
/// compile-time constant, so the compiler unrolls the loop, which halves the time.
macro_rules! unrolled {
    ($spans:expr, $function:ident($($argument:expr),*)) => {
        unrolled!($spans, $function($($argument),*), 0 1 2 3 4 5 6 7 8 9 10)
    };
    ($spans:expr, $function:ident $arguments:tt, $($count:literal)*) => {
        match $spans.count {
            $($count => unrolled!(@ $spans, $count, $function $arguments),)*
            count => unrolled!(@ $spans, count, $function $arguments),
        }
    };
    (@ $spans:expr, $count:expr, $function:ident($($argument:expr),*)) => {
        $function(&$spans.spans[..$count], $($argument),*)
    };
}

/// Returns the number of bytes that `pack` would append for these rows.
///
/// # Panics
/// Panics if `rows` is empty or has more than `BLOCK_ROWS` rows.
#[must_use]
pub fn packed_bytes(rows: &[Row]) -> usize {
    HEADER_BYTES + rows.len() * spans_of(rows).stride
}

/// Packs the rows into one block and appends it to `packed`.
///
/// # Panics
/// Panics if `rows` is empty or has more than `BLOCK_ROWS` rows.
pub fn pack(rows: &[Row], packed: &mut Vec<u8>) {
    let spans = spans_of(rows);
    let header = packed.len();
    packed.resize(header + HEADER_BYTES, 0);
    let (kinds, template) = packed[header..].split_at_mut(WORDS);
    template.copy_from_slice(&rows[0]);
    for span in spans.iter() {
        kinds[span.word] = (span.shift as u8 / 8) | ((span.bytes as u8) << 4);
        let constant = word(&rows[0], span.word) & !(span.mask << span.shift);
        store(template, span.word * WORD_BYTES, constant);
    }
    let start = packed.len();
    let bytes = rows.len() * spans.stride;
    // Each span is written as a full word whose excess bytes the next span overwrites, so the last
    // span needs some slack.
    packed.resize(start + bytes + SLACK, 0);
    gather(&spans, rows, &mut packed[start..]);
    packed.truncate(start + bytes);
}

/// Writes the varying bytes of all rows one after the other.
fn gather(spans: &Spans, rows: &[Row], to: &mut [u8]) {
    #[cfg(target_arch = "x86_64")]
    if let Some(processor) = Avx512::detect() {
        return processor.gather(spans.varying, rows, to);
    }
    widest!(unrolled!(spans, gather_words(rows, to)));
}

#[inline(always)]
fn gather_words(spans: &[Span], rows: &[Row], to: &mut [u8]) {
    let mut at = 0;
    for row in rows {
        for span in spans {
            store(to, at, word(row, span.word) >> span.shift);
            at += span.bytes;
        }
    }
}

/// Determines which bytes of each word differ between the rows.
fn spans_of(rows: &[Row]) -> Spans {
    assert!(
        (1..=BLOCK_ROWS).contains(&rows.len()),
        "a block has 1 to 512 rows"
    );
    let first = words(&rows[0]);
    let differing = widest!({
        let mut differing = [0; WORDS];
        for row in rows.iter().map(vector::alone) {
            for (number, differing) in differing.iter_mut().enumerate() {
                *differing |= word(row, number) ^ first[number];
            }
        }
        differing
    });
    let mut spans = Spans::default();
    for (word, differing) in differing.into_iter().enumerate() {
        if let Some(span) = Span::of(word, differing) {
            spans.push(span);
        }
    }
    spans
}

#[inline]
fn words(row: &Row) -> [u64; WORDS] {
    core::array::from_fn(|number| word(row, number))
}

#[inline]
fn word(row: &Row, number: usize) -> u64 {
    load(row, number * WORD_BYTES)
}

#[inline]
fn load(from: &[u8], at: usize) -> u64 {
    let bytes = from[at..at + WORD_BYTES].try_into();
    u64::from_le_bytes(bytes.expect("a word has 8 bytes"))
}

#[inline]
fn store(to: &mut [u8], at: usize, word: u64) {
    to[at..at + WORD_BYTES].copy_from_slice(&word.to_le_bytes());
}

/// A validated view of a packed block.
#[derive(Clone, Copy, Debug)]
pub struct Block<'a> {
    spans: Spans,
    template: &'a Row,
    /// The packed rows, followed by at least `SLACK` more bytes.
    packed: &'a [u8],
    rows: usize,
}

impl<'a> Block<'a> {
    /// Parses the block of `rows` rows at the start of `bytes`. Returns `None` if the header is
    /// invalid or the bytes are too short.
    #[must_use]
    #[inline]
    pub fn parse(bytes: &'a [u8], rows: usize) -> Option<Self> {
        let (kinds, rest) = bytes.split_first_chunk::<WORDS>()?;
        let (template, packed) = rest.split_first_chunk::<ROW_BYTES>()?;
        let mut spans = Spans::default();
        for (word, kind) in kinds.iter().enumerate().filter(|(_, kind)| **kind != 0) {
            spans.push(Span::of_kind(word, *kind)?);
        }
        let needed = rows.checked_mul(spans.stride)?.checked_add(SLACK)?;
        (packed.len() >= needed).then_some(Self {
            spans,
            template,
            packed,
            rows,
        })
    }

    /// Returns the size of the block in bytes, including its header.
    #[must_use]
    pub fn bytes(&self) -> usize {
        HEADER_BYTES + self.rows * self.spans.stride
    }

    /// Returns a mask of the bits that may be set in any of the block's rows. It reads only the header.
    #[must_use]
    pub fn possible_bits(&self) -> Row {
        let mut row = *self.template;
        for span in self.spans.iter() {
            let bits = word(self.template, span.word) | span.mask << span.shift;
            store(&mut row, span.word * WORD_BYTES, bits);
        }
        row
    }

    /// Returns the 8-byte word at index `number` from every row.
    #[inline]
    pub fn column(&self, number: usize) -> impl Iterator<Item = u64> {
        let before = self.spans.iter().take_while(|span| span.word < number);
        let first: usize = before.map(|span| span.bytes).sum();
        let span = self.spans.iter().find(|span| span.word == number);
        let (span, constant) = (
            span.copied().unwrap_or_default(),
            word(self.template, number),
        );
        (0..self.rows).map(move |row| {
            constant
                | (load(self.packed, first + row * self.spans.stride) & span.mask) << span.shift
        })
    }

    /// Unpacks the row with this index in the block.
    ///
    /// # Panics
    /// Panics if the block has no such row.
    #[must_use]
    #[inline]
    pub fn row(&self, number: usize) -> Row {
        assert!(
            number < self.rows,
            "a block has the rows that it was parsed with"
        );
        let packed = &self.packed[number * self.spans.stride..];
        let mut row = [[0; ROW_BYTES]];
        #[cfg(target_arch = "x86_64")]
        if let Some(processor) = Avx512::detect() {
            processor.scatter(self.spans.varying, self.template, packed, &mut row);
            return row[0];
        }
        scatter(&self.spans, self.template, packed, &mut row);
        row[0]
    }

    /// Unpacks all rows into `rows`.
    ///
    /// # Panics
    /// Panics unless `rows` has exactly the size of the unpacked rows.
    #[inline]
    pub fn unpack(&self, rows: &mut [u8]) {
        assert_eq!(
            rows.len(),
            self.rows * ROW_BYTES,
            "the caller knows how many rows there are"
        );
        let rows = rows.as_chunks_mut::<ROW_BYTES>().0;
        #[cfg(target_arch = "x86_64")]
        if let Some(processor) = Avx512::detect() {
            return processor.scatter(self.spans.varying, self.template, self.packed, rows);
        }
        self.unpack_words(rows);
    }

    #[inline]
    fn unpack_words(&self, rows: &mut [Row]) {
        // The rows are filled column by column, in batches that fit into the L1 cache.
        widest!(
            for (nth, rows) in rows.chunks_mut(SCATTERED_ROWS).enumerate() {
                let packed = &self.packed[nth * SCATTERED_ROWS * self.spans.stride..];
                scatter(&self.spans, self.template, packed, rows);
            }
        );
    }
}

/// Unpacks rows by filling them with `template`, which has the bytes common to all rows, and then
/// inserting the varying bytes from `packed`.
#[inline(always)]
fn scatter(spans: &Spans, template: &Row, packed: &[u8], rows: &mut [Row]) {
    rows.fill(*template);
    let mut first = 0;
    for span in spans.iter() {
        let (constant, mut at) = (word(template, span.word), first);
        for row in &mut *rows {
            let varying = (load(packed, at) & span.mask) << span.shift;
            store(row, span.word % WORDS * WORD_BYTES, constant | varying);
            at += spans.stride;
        }
        first += span.bytes;
    }
}

#[cfg(test)]
mod tests;
