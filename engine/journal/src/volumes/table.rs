//! A table of an index volume. It maps a 64-bit key to a bitmap of the volume's children (lower
//! volumes, or files of rows) that contain the key.
//!
//! The leading bits of a key select a *piece*, which is one file. A piece is a hash table with ordered linear probing:
//! its entries are sorted, and each lies at or soon after its home slot, which the key's remaining bits select. A
//! lookup therefore reads one page, and needs no directory.
//!
//! ```text
//! page    453 slots | zeros | the number of the piece's pages (u32) | checksum (u64)
//! slot    key (u64) | children (u8)
//! ```
//!
//! A free slot repeats the next entry, so all slots are sorted. The slots after the last entry have
//! the highest key and no children.

use rows::widest;
use xxhash_rust::xxh3::xxh3_64_with_seed;
use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::chapter::hash_index::HASH_BITS;
use crate::chapter::key::Key;
use crate::volumes::names::Volume;
use crate::volumes::pages::{CONTENT_BYTES, PAGE_BYTES, Page, table_checksum};

pub(super) const SLOT_BYTES: usize = 9;

const COUNT_AT: usize = CONTENT_BYTES - size_of::<u32>();

/// The number of slots in a page.
pub(super) const SLOTS: usize = COUNT_AT / SLOT_BYTES;

/// A key and the bitmap of the children that have it.
pub(super) type Entry = (u64, u8);

const END: Entry = (u64::MAX, 0);

#[inline]
pub(super) fn id_key(id: u128, seed: u64) -> u64 {
    xxh3_64_with_seed(&id.to_le_bytes(), seed)
}

/// Returns the key under which a table lists these bytes.
#[inline]
pub(super) fn bytes_key(bytes: &[u8], seed: u64) -> u64 {
    xxh3_64_with_seed(bytes, seed)
}

/// Converts a hash from a chapter's index to a key of the volume's table of fields.
pub(super) const fn hash_key(hash: u32) -> u64 {
    (hash as u64) << (u64::BITS - HASH_BITS)
}

pub(super) const fn field_key(key: Key) -> u64 {
    hash_key(key.hash())
}

/// The size of a table. The position of every key can be computed from it.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    FromBytes,
    IntoBytes,
    Immutable,
    KnownLayout,
    Unaligned,
)]
#[repr(C)]
pub(super) struct Layout {
    pub(super) entries: U64,
    /// The number of a key's leading bits that select its piece.
    pub(super) piece_bits: U64,
    /// The number of slots over which a piece's keys are spread. A piece may need a few more.
    pub(super) slots: U64,
    /// The total size of the pieces.
    pub(super) bytes: U64,
}

impl Layout {
    /// Returns the layout of a table whose first piece has this many entries.
    pub(super) fn new(piece_bits: u32, entries: usize) -> Self {
        Self {
            piece_bits: u64::from(piece_bits).into(),
            slots: (entries as u64 + entries as u64 / 15 + 1).into(),
            ..Self::default()
        }
    }

    pub(super) fn is_sound(&self, volume: Volume) -> bool {
        self.piece_bits.get() <= volume.piece_bits_max().into() && self.slots.get() < 1 << 32
    }

    pub(super) const fn pieces(&self) -> u64 {
        1 << self.piece_bits.get()
    }

    /// Returns the piece of a key, and the first slot in it that may hold the key.
    #[inline]
    pub(super) const fn locate(&self, key: u64) -> (u64, usize) {
        let spread = (key as u128) << self.piece_bits.get();
        let slot = (spread as u64 as u128 * self.slots.get() as u128) >> u64::BITS;
        ((spread >> u64::BITS) as u64, slot as usize)
    }
}

/// Returns the first and the last key of a piece.
pub(super) const fn keys_of(piece_bits: u32, piece: u64) -> (u64, u64) {
    let first = ((piece as u128) << u64::BITS >> piece_bits) as u64;
    (first, first | u64::MAX >> piece_bits)
}

#[inline]
fn slot(page: &[u8], slot: usize) -> Entry {
    let bytes = &page[slot * SLOT_BYTES..][..SLOT_BYTES];
    let key = bytes.first_chunk().expect("a slot begins with its key");
    (u64::from_le_bytes(*key), bytes[SLOT_BYTES - 1])
}

/// Returns the number of pages of the piece to which this page belongs.
pub(super) fn page_count(page: &[u8]) -> u64 {
    let count = page.get(COUNT_AT..).and_then(<[u8]>::first_chunk);
    count.map_or(0, |count| u32::from_le_bytes(*count).into())
}

pub(super) fn last_key(page: &[u8]) -> u64 {
    slot(page, SLOTS - 1).0
}

/// Returns the children that have the key, or `None` if its slot is on a later page. The search
/// begins at the slot `first`.
#[inline]
pub(super) fn search(page: &Page, first: usize, key: u64) -> Option<u8> {
    let (found, children) = (first..SLOTS)
        .map(|at| slot(page, at))
        .find(|one| one.0 >= key)?;
    Some(if found == key { children } else { 0 })
}

/// Returns the keys of a page in order, some of them more than once.
#[inline(always)]
pub(super) fn keys_in(page: &Page) -> impl Iterator<Item = u64> {
    let slots = (0..SLOTS).map(|at| slot(page, at));
    slots.filter(|entry| entry.1 != 0).map(|entry| entry.0)
}

/// Calls `take` for each key in these pages that lies within `keys`. Some keys are passed more than once.
pub(super) fn read_keys(pages: &[u8], keys: (u64, u64), mut take: impl FnMut(u64)) {
    let overlaps = |page: &&Page| slot(*page, 0).0 <= keys.1 && keys.0 <= last_key(*page);
    for page in pages.as_chunks().0.iter().filter(overlaps) {
        let wanted = keys_in(page).filter(|key| (keys.0..=keys.1).contains(key));
        wanted.for_each(&mut take);
    }
}

/// A run of sorted entries. Their keys are distinct, and all have the same leading byte.
pub(super) struct Run {
    /// The keys' common leading byte, shifted to its position in a key.
    pub(super) leading: u64,
    /// The entries, as [`shortened`] returns them.
    pub(super) entries: Vec<u64>,
}

/// Returns an entry without the leading byte of its key, as a number that sorts by the key.
#[inline(always)]
pub(super) const fn shortened(key: u64, children: u8) -> u64 {
    key << u8::BITS | children as u64
}

impl Run {
    /// Returns the entries from this position on.
    #[inline(always)]
    pub(super) fn iter_from(&self, first: usize) -> impl Iterator<Item = Entry> {
        let leading = self.leading;
        (self.entries[first..].iter()).map(move |entry| (leading | entry >> u8::BITS, *entry as u8))
    }
}

/// Produces the pages of one file (piece) of a table from its sorted entries, whose keys are
/// distinct.
pub(super) struct PieceWriter {
    /// The runs of entries that are not written completely, last first.
    runs: Vec<Run>,
    entries: usize,
    layout: Layout,
    seal: u128,
    file: u64,
    pages: u64,
    page: u64,
    /// The position, in its run, of the first entry that has no slot yet.
    next: usize,
}

impl PieceWriter {
    pub(super) fn new(mut runs: Vec<Run>, layout: Layout, seal: u128, file: u64) -> Self {
        let taken = |end: usize, entry: Entry| end.max(layout.locate(entry.0).1) + 1;
        let entries = runs.iter().flat_map(|run| run.iter_from(0));
        let slots = (entries.fold(0, taken) + 1).max(layout.slots.get() as usize);
        runs.reverse();
        Self {
            pages: slots.div_ceil(SLOTS) as u64,
            entries: runs.iter().map(|run| run.entries.len()).sum(),
            runs,
            layout,
            seal,
            file,
            page: 0,
            next: 0,
        }
    }

    /// Returns the layout with this piece's entries and bytes added.
    pub(super) fn counted(&self) -> Layout {
        Layout {
            entries: self.layout.entries + self.entries as u64,
            bytes: self.layout.bytes + self.bytes() as u64,
            ..self.layout
        }
    }

    pub(super) const fn bytes(&self) -> usize {
        self.pages as usize * PAGE_BYTES
    }

    pub(super) const fn is_done(&self) -> bool {
        self.page == self.pages
    }

    pub(super) fn next_page(&mut self) -> Page {
        let mut page = [0; PAGE_BYTES];
        let (slots, _) = page[..SLOTS * SLOT_BYTES].as_chunks_mut::<SLOT_BYTES>();
        let filled = widest!(self.fill(slots));
        slots[filled..].fill(slot_bytes(END));
        page[COUNT_AT..CONTENT_BYTES].copy_from_slice(&(self.pages as u32).to_le_bytes());
        let checksum = table_checksum(self.seal, self.file, self.page, &page[..CONTENT_BYTES]);
        page[CONTENT_BYTES..].copy_from_slice(&checksum);
        self.page += 1;
        page
    }

    /// Fills the slots of the next page until the entries end, and returns how many it has filled.
    #[inline(always)]
    fn fill(&mut self, slots: &mut [[u8; SLOT_BYTES]]) -> usize {
        let (layout, first, mut filled) = (self.layout, self.page as usize * SLOTS, 0);
        while let Some(run) = self.runs.last() {
            for (passed, entry) in run.iter_from(self.next).enumerate() {
                let own_slot = layout.locate(entry.0).1;
                // Few slots are free, so the processor predicts that this loop runs once.
                loop {
                    let Some(slot) = slots.get_mut(filled) else {
                        self.next += passed;
                        return filled;
                    };
                    *slot = slot_bytes(entry);
                    filled += 1;
                    if first + filled > own_slot {
                        break;
                    }
                }
            }
            self.runs.pop();
            self.next = 0;
        }
        filled
    }
}

#[inline(always)]
fn slot_bytes(entry: Entry) -> [u8; SLOT_BYTES] {
    let mut bytes = [entry.1; SLOT_BYTES];
    bytes[..SLOT_BYTES - 1].copy_from_slice(&entry.0.to_le_bytes());
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_found_from_its_slot_on_even_if_the_keys_crowd_together() {
        for (count, shift) in [(0, 0), (1, 0), (5_000, 0), (5_000, 40)] {
            let key = |number: u128| u64::MAX - (id_key(number, 1) >> shift);
            let mut entries = Vec::from_iter((0..count).map(|id| (key(id), 1 << (id % 8))));
            entries.sort_unstable();
            entries.dedup_by_key(|entry| entry.0);
            let layout = Layout::new(0, entries.len());
            let mut writer = PieceWriter::new(runs_of(&entries), layout, 7, 9);
            let pages = Vec::from_iter((0..writer.pages).map(|_| writer.next_page()));
            check_slots(&pages, &entries, layout);
            for key in (0..count + 500).map(key) {
                let slot = layout.locate(key).1;
                let mut later = pages[slot / SLOTS + 1..].iter();
                let found = search(&pages[slot / SLOTS], slot % SLOTS, key)
                    .or_else(|| later.find_map(|page| search(page, 0, key)));
                let at = entries.binary_search_by_key(&key, |entry| entry.0);
                assert_eq!(found, Some(at.map_or(0, |at| entries[at].1)));
            }
            let mut read = Vec::new();
            read_keys(pages.as_flattened(), (0, u64::MAX), |key| read.push(key));
            read.dedup();
            assert!(read.into_iter().eq(entries.iter().map(|one| one.0)));
        }
    }

    fn runs_of(entries: &[Entry]) -> Vec<Run> {
        let run = |same: &[Entry]| Run {
            leading: same[0].0 >> 56 << 56,
            entries: same.iter().map(|one| shortened(one.0, one.1)).collect(),
        };
        let runs = entries.chunk_by(|one, next| one.0 >> 56 == next.0 >> 56);
        runs.map(run).collect()
    }

    /// Checks that each slot has the first entry that no earlier slot has taken, as the format demands.
    fn check_slots(pages: &[Page], entries: &[Entry], layout: Layout) {
        let mut next = 0;
        for number in 0..pages.len() * SLOTS {
            let expected = entries.get(next).copied().unwrap_or(END);
            assert_eq!(slot(&pages[number / SLOTS], number % SLOTS), expected);
            next += usize::from(layout.locate(expected.0).1 <= number);
        }
        assert!(next >= entries.len());
    }
}
