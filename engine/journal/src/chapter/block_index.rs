//! The in-memory index over a block of 4,096 rows that have not been written to a chapter file yet.
//!
//! The first 10 bits of a key divide the entries into 1,024 groups. Within a group, the entries are sorted by row
//! position. An entry has 32 bits: the key's other 20 bits and the 12-bit position.

use rows::prefetch::prefetch;

use crate::chapter::hash_index::{HASH_BITS, joined};
use crate::chapter::key::Key;

/// The number of rows that one block covers.
pub const BLOCK: usize = 1 << POSITION_BITS;

/// The number of bits in an entry that hold the row's position in the block. The other bits come
/// from the hash.
const POSITION_BITS: u32 = 12;

/// The number of leading hash bits that select an entry's group within a block.
const GROUP_BITS: u32 = 10;
pub(crate) const GROUPS: usize = 1 << GROUP_BITS;

/// The number of hash bits in an entry.
const REST_BITS: u32 = HASH_BITS - GROUP_BITS;

const _: () = assert!(REST_BITS + POSITION_BITS == u32::BITS);

/// Returns the hash bucket (group) of a key.
#[inline]
const fn group_of(key: Key) -> usize {
    (key.0 >> REST_BITS) as usize % GROUPS
}

/// Splits a number that [`joined`] has made into its key and its row position.
#[inline]
const fn parts(joined: u64) -> (Key, u32) {
    (Key((joined >> u32::BITS) as u32), joined as u32)
}

/// The index of one block: its entries sorted by group, and the offsets at which the groups start and
/// the last one ends.
pub struct Block {
    entries: Box<[u32]>,
    starts: [u16; GROUPS + 1],
}

impl Block {
    /// Sorts keys with their positions into groups, by a stable counting sort.
    pub fn deal(keys: &[u64]) -> Self {
        let mut starts = [0_u16; GROUPS + 1];
        keys.iter()
            .for_each(|key| starts[group_of(parts(*key).0) + 1] += 1);
        let mut sum = 0;
        for start in &mut starts {
            sum += *start;
            *start = sum;
        }
        let (mut entries, mut next) = (vec![0; keys.len()].into_boxed_slice(), starts);
        for (key, position) in keys.iter().copied().map(parts) {
            let slot = &mut next[group_of(key)];
            entries[usize::from(*slot)] = key.0 << POSITION_BITS | position;
            *slot += 1;
        }
        Self { entries, starts }
    }

    /// Returns the positions that may have this key, in order.
    #[inline]
    pub fn find(&self, key: Key) -> impl DoubleEndedIterator<Item = usize> {
        positions(self.group(group_of(key), 0), key)
    }

    /// Prefetches the offset of a key's group, as the first step of a search.
    #[inline]
    pub fn prefetch_group(&self, key: Key) {
        prefetch(&self.starts[group_of(key)]);
    }

    /// Prefetches the entries of a key's group.
    #[inline]
    pub fn prefetch_entries(&self, key: Key) {
        if let Some(entry) = self.entries.get(usize::from(self.starts[group_of(key)])) {
            prefetch(entry);
        }
    }

    /// Returns the bytes of memory that the index uses.
    pub fn bytes(&self) -> usize {
        size_of_val(&*self.entries) + size_of::<Self>()
    }

    /// Returns the hashes of a group in row order, each [`joined`] with its position. The block's first
    /// row has the position `first`.
    #[inline(always)]
    pub(crate) fn group(&self, group: usize, first: u32) -> impl DoubleEndedIterator<Item = u64> {
        let entries = usize::from(self.starts[group])..usize::from(self.starts[group + 1]);
        self.entries[entries].iter().map(move |entry| {
            let hash = (group as u32) << REST_BITS | entry >> POSITION_BITS;
            joined(hash, first + entry % BLOCK as u32)
        })
    }
}

/// Returns the row positions of those entries that have this key's hash.
#[inline]
pub fn positions(
    keys: impl DoubleEndedIterator<Item = u64>,
    key: Key,
) -> impl DoubleEndedIterator<Item = usize> {
    let own = keys.map(parts).filter(move |(other, _)| *other == key);
    own.map(|(_, position)| position as usize)
}
