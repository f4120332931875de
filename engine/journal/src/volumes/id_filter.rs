//! A Bloom filter in memory over the keys in the id tables of all index volumes. For most new random ids, one memory
//! access shows that the id is absent.
//!
//! Without the filter, each top-level volume costs an access.
//!
//! The filter is split into blocks of 256 bits, and a key sets one bit in each word of one block. The filter is never
//! stored, and its size affects only performance.

use memmap2::{Advice, MmapMut};
use rows::prefetch::prefetch;
use zerocopy::FromBytes;

use crate::volumes::cache::PageCache;

type Block = [u32; 8];

/// The number of ids per block at which the filter counts as full. Its false-positive rate is then 1 in 800.
const IDS_PER_BLOCK: u64 = 16;

pub(super) struct IdFilter {
    blocks: MmapMut,
    /// The page cache. The filter's memory counts against the cache's size limit.
    cache: PageCache,
    /// The filter holds all keys of this many chapters, counted from the oldest.
    pub(super) chapters: u64,
}

/// Returns the bits that a key sets in its block. They are derived from the key's low bits, because the
/// leading ones select the block. Each word has its own odd multiplier, and one vector instruction does
/// all multiplications.
#[inline(always)]
fn bits_of(key: u64) -> Block {
    const FACTORS: Block = [
        0x243f_6a89,
        0x85a3_08d3,
        0x1319_8a2f,
        0xa409_3823,
        0x299f_31d1,
        0xec4e_6c89,
        0x4528_21e7,
        0xbe54_66cf,
    ];
    let mut bits = FACTORS;
    for bit in &mut bits {
        *bit = 1 << ((key as u32).wrapping_mul(*bit) >> 27);
    }
    bits
}

impl IdFilter {
    /// Returns an empty filter for this many ids, or `None` if the cache or the system has no room.
    pub(super) fn new(ids: u64, cache: &PageCache) -> Option<Self> {
        let bytes = ids.div_ceil(IDS_PER_BLOCK) as usize * size_of::<Block>();
        cache.lock().has_room_for_filter(bytes).then_some(())?;
        let blocks = MmapMut::map_anon(bytes).ok()?;
        _ = blocks.advise(Advice::HugePage);
        cache.lock().filter_bytes += bytes;
        Some(Self {
            blocks,
            cache: cache.clone(),
            chapters: 0,
        })
    }

    /// Returns the number of ids at which the filter is full, and worth replacing by a larger one.
    pub(super) fn capacity(&self) -> u64 {
        (self.blocks.len() / size_of::<Block>()) as u64 * IDS_PER_BLOCK
    }

    /// Returns the offset of a key's block. It increases with the key, so adding a sorted id table
    /// writes the filter sequentially.
    #[inline(always)]
    fn offset(&self, key: u64) -> usize {
        let blocks = (self.blocks.len() / size_of::<Block>()) as u128;
        ((u128::from(key) * blocks) >> u64::BITS) as usize * size_of::<Block>()
    }

    #[inline(always)]
    pub(super) fn prefetch(&self, key: u64) {
        prefetch(&self.blocks[self.offset(key)]);
    }

    #[inline(always)]
    pub(super) fn add(&mut self, key: u64) {
        let offset = self.offset(key);
        let (block, _) = Block::mut_from_prefix(&mut self.blocks[offset..]).expect("it is aligned");
        for (word, bit) in block.iter_mut().zip(bits_of(key)) {
            *word |= bit;
        }
    }

    #[inline(always)]
    pub(super) fn may_have(&self, key: u64) -> bool {
        let bytes = &self.blocks[self.offset(key)..];
        let (block, _) = Block::ref_from_prefix(bytes).expect("it is aligned");
        let words = block.iter().zip(bits_of(key));
        words.fold(0, |missing, (word, bit)| missing | !word & bit) == 0
    }
}

impl Drop for IdFilter {
    fn drop(&mut self) {
        self.cache.lock().filter_bytes -= self.blocks.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::table::id_key;

    #[test]
    fn a_full_filter_has_all_its_keys_and_few_others() {
        let (cache, key) = (PageCache::of_exactly(500_000), |id| id_key(id, 7));
        let mut filter = IdFilter::new(100_000, &cache).unwrap();
        (0..100_000).for_each(|id| filter.add(key(id)));
        assert!((0..100_000).all(|id| filter.may_have(key(id))));
        let others = (100_000..900_000).filter(|id| filter.may_have(key(*id)));
        assert!((700..1_400).contains(&others.count()));
        assert!(IdFilter::new(100_000, &cache).is_none());
        drop(filter);
        assert!(IdFilter::new(100_000, &cache).is_some());
    }
}
