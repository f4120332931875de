//! A table of an index volume. It maps a 64-bit key to a bitmap of the volume's children (lower
//! volumes, or files of rows) that contain the key.
//!
//! The leading bits of a key select a *piece*, which is one file. A piece is a hash table with
//! ordered linear probing: its entries are sorted, and each lies at or soon after the slot that its
//! key's remaining bits give. A lookup therefore reads one page, and needs no directory.
//!
//! ```text
//! page    453 slots | zeros | the number of the piece's pages (u32) | checksum (u64)
//! slot    key (u64) | children (u8)
//! ```
//!
//! A free slot repeats the next entry, so all slots are sorted. The slots after the last entry have
//! the highest key and no children.

use xxhash_rust::xxh3::xxh3_64_with_seed;
use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::chapter::find_blocks::Key;
use crate::chapter::hash_index::HASH_BITS;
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

/// Converts a hash from a chapter's index to a key of the volume's table of fields.
pub(super) const fn hash_key(hash: u32) -> u64 {
    (hash as u64) << (u64::BITS - HASH_BITS)
}

pub(super) const fn field_key(key: Key) -> u64 {
    hash_key(key.hash())
}

/// Returns the key under which the table of fields lists the row that ended this pending transfer.
pub(super) fn ending_key(pending_id: u128, seed: u64) -> u64 {
    id_key(pending_id, seed)
}

/// The size of a table, from which the position of every key follows.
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

/// Passes those keys of these pages that lie within `keys` to `take`, some of them more than once.
pub(super) fn read_keys(pages: &[u8], keys: (u64, u64), mut take: impl FnMut(u64)) {
    let overlaps = |page: &&Page| slot(*page, 0).0 <= keys.1 && keys.0 <= last_key(*page);
    for page in pages.as_chunks().0.iter().filter(overlaps) {
        let wanted = keys_in(page).filter(|key| (keys.0..=keys.1).contains(key));
        wanted.for_each(&mut take);
    }
}

/// Joins the entries with equal keys. The entries must be sorted.
pub(super) fn join(entries: &mut Vec<Entry>) {
    entries.dedup_by(|later, earlier| {
        let is_same = later.0 == earlier.0;
        if is_same {
            earlier.1 |= later.1;
        }
        is_same
    });
}

/// Produces the pages of one piece from its sorted and joined entries.
pub(super) struct PieceWriter {
    /// The runs of entries that are not written completely, last first.
    runs: Vec<Vec<Entry>>,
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
    pub(super) fn new(mut runs: Vec<Vec<Entry>>, layout: Layout, seal: u128, file: u64) -> Self {
        let taken = |end: usize, entry: &Entry| end.max(layout.locate(entry.0).1) + 1;
        let slots = (runs.iter().flatten().fold(0, taken) + 1).max(layout.slots.get() as usize);
        runs.retain(|run| !run.is_empty());
        runs.reverse();
        Self {
            pages: slots.div_ceil(SLOTS) as u64,
            entries: runs.iter().map(Vec::len).sum(),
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
        for (number, slot) in (self.page as usize * SLOTS..).zip(slots) {
            if self.runs.pop_if(|run| run.len() == self.next).is_some() {
                self.next = 0;
            }
            let (key, children) = self.runs.last().map_or(END, |run| run[self.next]);
            slot[..SLOT_BYTES - 1].copy_from_slice(&key.to_le_bytes());
            slot[SLOT_BYTES - 1] = children;
            self.next += usize::from(self.layout.locate(key).1 <= number);
        }
        page[COUNT_AT..CONTENT_BYTES].copy_from_slice(&(self.pages as u32).to_le_bytes());
        let checksum = table_checksum(self.seal, self.file, self.page, &page[..CONTENT_BYTES]);
        page[CONTENT_BYTES..].copy_from_slice(&checksum);
        self.page += 1;
        page
    }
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
            join(&mut entries);
            let layout = Layout::new(0, entries.len());
            let mut writer =
                PieceWriter::new(entries.chunks(99).map(Vec::from).collect(), layout, 7, 9);
            let pages = Vec::from_iter((0..writer.pages).map(|_| writer.next_page()));
            for key in (0..count + 500).map(key) {
                let slot = layout.locate(key).1;
                let mut later = pages[slot / SLOTS + 1..].iter();
                let found = search(&pages[slot / SLOTS], slot % SLOTS, key)
                    .or_else(|| later.find_map(|page| search(page, 0, key)));
                let at = entries.binary_search_by_key(&key, |entry| entry.0);
                assert_eq!(found, Some(at.map_or(0, |at| entries[at].1)));
            }
            let mut read = Vec::new();
            read_keys(pages.as_flattened(), (0, u64::MAX), |key| {
                read.push((key, 1))
            });
            join(&mut read);
            assert!(
                read.iter()
                    .map(|one| one.0)
                    .eq(entries.iter().map(|one| one.0))
            );
        }
    }
}
