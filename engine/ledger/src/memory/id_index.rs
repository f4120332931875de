//! The in-memory hash index from a 128-bit id to its row, which grows without long pauses.
//!
//! A lookup usually reads one cache line, even among hundreds of millions of rows. An entry takes 8
//! bytes: a 31-bit tag from the id's hash, and the row number. The id itself is only in the row, so
//! the caller supplies the comparison. Eight entries form a bucket of one cache line, and a full
//! bucket overflows into the next one (linear probing).
//!
//! A single table of that size would have to rehash everything at once. The index is therefore
//! partitioned by the upper bits of the hash. Each part is small and doubles independently, in tens
//! of microseconds. The parts' thresholds range from 50 to 80 % load, so that they double at
//! different times.
//!
//! - The entries of a bucket are kept at its front, so a bucket is full exactly when its last tag
//!   is not 0.
//! - An entry that hashes to bucket h is in a later bucket b only if buckets h to b - 1 are full.
//! - The layout depends on the order of insertion, but no result does.
//! - Memory use is proportional to the number of entries, at 10 to 20 bytes each.

use crate::memory::buckets::{Buckets, WIDTH};
use crate::memory::prefetch::prefetch;

/// The intended number of entries per partition when the table is at its limit.
const PART_ROWS: usize = 16_384;

/// The maximum number of partitions. A larger table gets larger partitions instead.
const PARTS_MAX: usize = 1 << 14;

/// Hashes an id to 64 bits. The function is the same on every machine and will never change.
#[inline]
#[must_use]
pub fn id_hash(id: u128) -> u64 {
    const K0: u64 = 0x9E37_79B9_7F4A_7C15;
    const K1: u64 = 0xC2B2_AE3D_27D4_EB4F;
    const K2: u64 = 0xD6E8_FEB8_6659_FD93;
    #[expect(clippy::cast_possible_truncation, reason = "the two halves")]
    let (low, high) = (id as u64, (id >> 64) as u64);
    let folded = fold(low ^ K0, high ^ K1);
    fold(folded ^ low.rotate_left(32), K2)
}

/// Multiplies two words and returns the XOR of the two halves of the 128-bit product.
#[inline]
pub(crate) fn fold(a: u64, b: u64) -> u64 {
    let product = u128::from(a) * u128::from(b);
    #[expect(clippy::cast_possible_truncation, reason = "the two halves")]
    let folded = (product as u64) ^ ((product >> 64) as u64);
    folded
}

/// Hashes ids for one ledger's indexes.
///
/// A client that knows the hash function could choose ids that collide. A secret seed prevents
/// that; since no result depends on the layout of an index, every replica may have its own.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IdHasher {
    seed: u128,
}

impl IdHasher {
    pub(crate) const fn new(seed: u128) -> Self {
        Self { seed }
    }

    #[inline]
    pub(crate) fn hash(self, id: u128) -> u64 {
        id_hash(id ^ self.seed)
    }
}

/// One partition of the index: a small hash table in a contiguous run of buckets, which doubles
/// independently. Its fields are narrow, so that the list of all partitions stays in the L1 cache.
struct Part {
    first: u32,
    /// The number of buckets minus one. The number of buckets is a power of two.
    mask: u32,
    entries: u32,
    /// The load factor at which the partition is full, in units of 1/1024.
    load: u32,
}

impl Part {
    fn new(load: usize, buckets: &mut Buckets) -> Self {
        Self {
            first: buckets.take(1) as u32,
            mask: 0,
            entries: 0,
            load: load as u32,
        }
    }

    #[inline]
    const fn entries_max(&self) -> usize {
        (self.mask as usize + 1) * WIDTH * self.load as usize / 1024
    }

    /// Returns the bucket at which probing for a tag starts. The tag's lowest bit is always set, so
    /// it is ignored.
    #[inline]
    fn first_bucket(&self, tag: u32) -> usize {
        (self.first + (tag >> 1 & self.mask)) as usize
    }

    /// Returns the next bucket in the probe sequence, wrapping around within the partition.
    #[inline]
    fn next(&self, bucket: usize) -> usize {
        (self.first + ((bucket as u32 - self.first + 1) & self.mask)) as usize
    }

    /// Returns the number of probe steps from one bucket to another.
    fn distance(&self, from: usize, to: usize) -> usize {
        to.wrapping_sub(from) & self.mask as usize
    }

    #[inline]
    fn insert_entry(&self, tag: u32, row: u32, buckets: &mut Buckets) {
        let mut at = self.first_bucket(tag);
        while buckets.get(at).full() {
            at = self.next(at);
        }
        buckets.get_mut(at).push(tag, row);
    }

    /// Doubles the partition.
    #[inline(never)]
    fn double(&mut self, buckets: &mut Buckets) {
        let (old, count) = (self.first as usize, self.mask as usize + 1);
        self.first = u32::try_from(buckets.take(count * 2)).expect("rows outnumber buckets");
        self.mask = self.mask * 2 + 1;
        // The buckets' lengths are counted separately. Reading a length from a bucket's tags would stall the CPU on the
        // preceding store.
        let mut lengths = vec![0_u8; 2 * count];
        for bucket in old..old + count {
            let moved = *buckets.get(bucket);
            for (tag, row) in moved.tags.into_iter().zip(moved.rows).take(moved.len()) {
                let mut at = self.first_bucket(tag);
                while usize::from(lengths[at - self.first as usize]) == WIDTH {
                    at = self.next(at);
                }
                let (bucket, length) =
                    (buckets.get_mut(at), &mut lengths[at - self.first as usize]);
                bucket.tags[usize::from(*length)] = tag;
                bucket.rows[usize::from(*length)] = row;
                *length += 1;
            }
        }
        buckets.give(old, count);
    }

    /// Removes entry `slot` from bucket `hole`. It then moves overflowed entries back
    /// (backward-shift deletion), so that probing still finds them.
    fn take(&self, mut hole: usize, slot: usize, buckets: &mut Buckets) {
        let mut was_full = buckets.get(hole).full();
        buckets.get_mut(hole).remove(slot);
        let mut at = hole;
        while was_full {
            at = self.next(at);
            let bucket = *buckets.get(at);
            was_full = bucket.full();
            let strayed = (0..bucket.len()).find(|slot| {
                // An entry may move into the hole only if its probe sequence starts at or before
                // the hole.
                let first_bucket = self.first_bucket(bucket.tags[*slot]);
                self.distance(first_bucket, at) >= self.distance(hole, at)
            });
            if let Some(slot) = strayed {
                buckets
                    .get_mut(hole)
                    .push(bucket.tags[slot], bucket.rows[slot]);
                buckets.get_mut(at).remove(slot);
                hole = at;
            }
        }
    }
}

/// A hash index from the hash of an id to the number of its row.
pub(crate) struct IdIndex {
    /// The partitions. They are created at the first insertion, so that an unused index costs
    /// nothing.
    parts: Vec<Part>,
    buckets: Buckets,
    rows_max: usize,
    /// The number of entries in all partitions.
    len: usize,
}

impl IdIndex {
    /// Creates an empty index that is sized for up to `rows_max` rows.
    pub(crate) fn new(rows_max: usize) -> Self {
        Self {
            parts: Vec::new(),
            buckets: Buckets::new(),
            rows_max,
            len: 0,
        }
    }

    /// Changes the expected number of rows. If the index is already in use, the number of its partitions stays the
    /// same, and each partition grows larger.
    pub(crate) const fn expect(&mut self, rows_max: usize) {
        self.rows_max = rows_max;
    }

    #[cold]
    fn divide(&mut self) {
        let count = (self.rows_max / PART_ROWS)
            .clamp(1, PARTS_MAX)
            .next_power_of_two();
        // The load thresholds are spread evenly from 512/1024 to 819/1024, so even a partition of
        // one bucket always has a free entry.
        self.parts
            .extend((0..count).map(|part| Part::new(512 + part * 307 / count, &mut self.buckets)));
    }

    /// Returns the partition of a hash, by scaling the hash's upper half to the number of
    /// partitions.
    #[inline]
    fn part(&self, hash: u64) -> usize {
        (((hash >> 32) * self.parts.len() as u64) >> 32) as usize
    }

    #[inline]
    fn tag(hash: u64) -> u32 {
        #[expect(clippy::cast_possible_truncation, reason = "the lower half")]
        let tag = hash as u32 | 1;
        tag
    }

    /// Prefetches the bucket that a search for this hash reads first.
    #[inline(always)]
    pub(crate) fn prefetch(&self, hash: u64) {
        if let Some(part) = self.parts.get(self.part(hash)) {
            prefetch(self.buckets.get(part.first_bucket(Self::tag(hash))));
        }
    }

    /// Returns the first row whose tag matches the hash and for which `is_it` returns true.
    #[inline(always)]
    pub(crate) fn find(&self, hash: u64, mut is_it: impl FnMut(u32) -> bool) -> Option<u32> {
        if self.len == 0 {
            return None;
        }
        let part = self.parts.get(self.part(hash))?;
        let tag = Self::tag(hash);
        let mut at = part.first_bucket(tag);
        loop {
            let bucket = self.buckets.get(at);
            let mut matches = bucket.matches(tag);
            while matches != 0 {
                let row = bucket.rows[matches.trailing_zeros() as usize];
                if is_it(row) {
                    return Some(row);
                }
                matches &= matches - 1;
            }
            if !bucket.full() {
                return None;
            }
            at = part.next(at);
        }
    }

    /// Adds a row. Its id must be new.
    #[inline]
    pub(crate) fn insert(&mut self, hash: u64, row: u32) {
        if self.parts.is_empty() {
            self.divide();
        }
        let at = self.part(hash);
        let part = &mut self.parts[at];
        if part.entries as usize == part.entries_max() {
            part.double(&mut self.buckets);
        }
        part.insert_entry(Self::tag(hash), row, &mut self.buckets);
        part.entries += 1;
        self.len += 1;
    }

    /// Removes a row, which must exist.
    pub(crate) fn remove(&mut self, hash: u64, row: u32) {
        let at = self.part(hash);
        let part = &mut self.parts[at];
        let tag = Self::tag(hash);
        let mut bucket = part.first_bucket(tag);
        loop {
            let entries = self.buckets.get(bucket);
            let found = (0..WIDTH).find(|i| entries.tags[*i] == tag && entries.rows[*i] == row);
            if let Some(slot) = found {
                part.take(bucket, slot, &mut self.buckets);
                part.entries -= 1;
                self.len -= 1;
                return;
            }
            assert!(entries.full(), "a row to remove is in the index");
            bucket = part.next(bucket);
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.buckets.bytes() + self.parts.len() * size_of::<Part>()
    }
}

#[cfg(test)]
mod tests {
    use super::{IdIndex, id_hash};
    use std::collections::BTreeMap;

    /// Applies the same random insertions and removals to an index and to a `BTreeMap`, and checks
    /// that they agree.
    fn drive(rows_max: usize, steps: u32, hash_of: impl Fn(u32) -> u64) {
        let mut index = IdIndex::new(rows_max);
        let mut model: BTreeMap<u32, u64> = BTreeMap::new();
        let mut random = 0x1234_5678_u64;
        for step in 0..steps {
            random = random
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            let row = (random >> 40) as u32 % (steps / 3);
            let hash = hash_of(row);
            assert_eq!(
                index.find(hash, |r| r == row).is_some(),
                model.contains_key(&row),
                "step {step}"
            );
            if model.remove(&row).is_some() {
                index.remove(hash, row);
            } else {
                index.insert(hash, row);
                model.insert(row, hash);
            }
        }
        for row in 0..steps / 3 {
            let found = index.find(hash_of(row), |r| r == row);
            assert_eq!(found, model.contains_key(&row).then_some(row));
        }
    }

    #[test]
    fn agrees_with_a_map_when_hashes_spread() {
        drive(1_000_000, 60_000, |row| id_hash(u128::from(row)));
    }

    #[test]
    fn agrees_with_a_map_when_hashes_collide() {
        // Only 97 hash prefixes and 13 tags occur, so nearly every bucket overflows.
        drive(1_000, 3_000, |row| {
            u64::from(row % 97) << 57 | u64::from(row % 13) << 1
        });
        drive(1_000, 300, |_| 42);
    }

    #[test]
    fn spreads_ids_that_count_up_and_ids_of_one_millisecond() {
        for base in [1_u128, 1 << 64, 0x0193_1234_5678_u128 << 80] {
            let mut index = IdIndex::new(1_000_000);
            for n in 0..200_000_u32 {
                index.insert(id_hash(base + u128::from(n)), n);
            }
            let fullest = index.parts.iter().map(|p| p.entries).max().unwrap_or(0);
            let mean = 200_000 / index.parts.len() as u32;
            assert!(
                fullest < mean + mean / 8,
                "fullest part holds {fullest}, the mean is {mean}"
            );
        }
    }
}
