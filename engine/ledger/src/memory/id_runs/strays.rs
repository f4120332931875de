//! The hash index of the recent ids that arrived out of order (*strays*), such as random ids.
//!
//! Nearly every search is for a new id, which is then inserted, and entries expire in the order of
//! their rows. Each bucket is therefore a queue: an insertion pushes the oldest entry out, which has
//! usually expired. Both operations touch one cache line, and expiry costs nothing.
//!
//! The index grows by linear hashing, one bucket at a time, while too many live entries are pushed out.
//!
//! - A bucket holds the newest eight of its entries, newest first. Its older live entries are in the *overflow*, which
//!   all buckets share. A lookup searches the overflow only if the bucket's last entry is live.
//! - An entry has only the lower half of its row number, because fewer than 2^32 rows are live. An entry that is 2^32
//!   rows old may seem live again, so the caller compares the row.
//! - The layout depends on the hash function, but no result does.

use core::ops::RangeInclusive;
use std::collections::BTreeSet;

use crate::memory::buckets::{Bucket, WIDTH};
use crate::memory::pages::{ChunkSource, Pages};
use crate::memory::prefetch::prefetch;

/// The index grows while it has fewer than this many buckets per entry in the overflow. At that ratio, a bucket has
/// about three live entries, and one search in a hundred reaches the overflow.
const BUCKETS_PER_OVERFLOW: usize = 128;

/// The most buckets that one insertion adds.
const SPLITS_MAX: usize = 2;

/// A tag and the lower 32 bits of a row number. The tag's bits are reversed, so that the entries of one bucket are
/// adjacent in the sorted overflow.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    reversed_tag: u32,
    row: u32,
}

impl Entry {
    const fn new(tag: u32, row: u32) -> Self {
        let reversed_tag = tag.reverse_bits();
        Self { reversed_tag, row }
    }

    const fn tag(self) -> u32 {
        self.reversed_tag.reverse_bits()
    }
}

/// Returns the tag of a hash, whose lower bits select the bucket. It is never 0, which marks a free entry.
#[inline(always)]
const fn tag_of(hash: u64) -> u32 {
    hash as u32 | 1 << 31
}

pub(crate) struct Strays {
    buckets: Pages<Bucket>,
    /// The smallest power of two that is at least the number of buckets, minus one.
    mask: usize,
    overflow: BTreeSet<Entry>,
    /// The first row whose entry is live.
    first: u64,
    /// A row number that is greater than that of every entry.
    end: u64,
    /// The entries of the bucket that is being rearranged.
    taken: Vec<Entry>,
}

impl Strays {
    /// Returns an empty index for the rows from `first` on.
    pub(crate) const fn new(first: u64) -> Self {
        Self {
            buckets: Pages::new(),
            mask: 0,
            overflow: BTreeSet::new(),
            first,
            end: first,
            taken: Vec::new(),
        }
    }

    /// Takes the memory for further buckets from `prefaulted`, whenever that source has memory available.
    pub(crate) fn draw_on(&mut self, prefaulted: ChunkSource) {
        self.buckets.draw_on(prefaulted);
    }

    /// Empties the index and frees its memory. It then covers the rows from `first` on.
    pub(crate) fn start_at(&mut self, first: u64) {
        self.buckets.start_at(0);
        self.overflow.clear();
        (self.mask, self.first, self.end) = (0, first, first);
    }

    #[inline(always)]
    pub(crate) fn is_empty(&self) -> bool {
        self.buckets.len() == 0
    }

    #[inline(always)]
    pub(crate) fn prefetch(&self, hash: u64) {
        if !self.is_empty() {
            prefetch(self.buckets.get(self.address(tag_of(hash))));
        }
    }

    /// Returns false if no entry has this hash. It reads one cache line.
    #[inline(always)]
    pub(crate) fn may_have(&self, hash: u64) -> bool {
        !self.is_empty() && {
            let bucket = self.buckets.get(self.address(tag_of(hash)));
            (bucket.matches(tag_of(hash)) != 0) | self.is_crowded(bucket)
        }
    }

    /// Returns a live row that has this hash, and for which `is_it` returns true. `is_it` may also be called with rows
    /// that do not exist.
    #[inline]
    pub(crate) fn find(&self, hash: u64, is_it: impl Fn(u64) -> bool) -> Option<u64> {
        if self.is_empty() {
            return None;
        }
        let tag = tag_of(hash);
        let bucket = self.buckets.get(self.address(tag));
        let check = |row| {
            Some(self.first + offset(self.first, row)).filter(|row| *row < self.end && is_it(*row))
        };
        let mut matches = bucket.matches(tag);
        while matches != 0 {
            if let Some(row) = check(bucket.rows[matches.trailing_zeros() as usize]) {
                return Some(row);
            }
            matches &= matches - 1;
        }
        self.is_crowded(bucket).then_some(())?;
        let mut others = (self.overflow).range(Entry::new(tag, 0)..=Entry::new(tag, u32::MAX));
        others.find_map(|entry| check(entry.row))
    }

    /// Adds a row that is newer than all others in the index.
    #[inline(always)]
    pub(crate) fn push(&mut self, hash: u64, row: u64) {
        if self.is_empty() {
            self.buckets.push(Bucket::EMPTY);
        }
        self.end = self.end.max(row + 1);
        let bucket = self.buckets.get_mut(self.address(tag_of(hash)));
        let old = *bucket;
        bucket.tags[1..].copy_from_slice(&old.tags[..WIDTH - 1]);
        bucket.rows[1..].copy_from_slice(&old.rows[..WIDTH - 1]);
        (bucket.tags[0], bucket.rows[0]) = (tag_of(hash), row as u32);
        if self.is_crowded(&old) {
            self.overflow_with(Entry::new(old.tags[WIDTH - 1], old.rows[WIDTH - 1]));
        }
        if self.overflow.len() * BUCKETS_PER_OVERFLOW > self.buckets.len() {
            self.grow();
        }
    }

    /// Adds a row of any age, unless it has expired.
    pub(crate) fn insert(&mut self, hash: u64, row: u64) {
        if row >= self.end {
            self.push(hash, row);
        } else if row >= self.first {
            self.take(self.address(tag_of(hash)));
            self.taken.push(Entry::new(tag_of(hash), row as u32));
            self.put_back();
        }
    }

    /// Removes a row that is in the index, for a rollback.
    pub(crate) fn remove(&mut self, hash: u64, row: u64) {
        let removed = Entry::new(tag_of(hash), row as u32);
        self.take(self.address(removed.tag()));
        let position = self.taken.iter().position(|entry| *entry == removed);
        (self.taken).remove(position.expect("a row to remove is in the index"));
        self.put_back();
    }

    /// Expires the entries of the rows before `first`. If no live entries are left, it frees all memory.
    pub(crate) fn expire_before(&mut self, first: u64) {
        if self.end <= first {
            return self.start_at(first);
        }
        self.first = first;
        let is_live = self.liveness();
        self.overflow.retain(|entry| is_live(entry.row));
    }

    pub(crate) fn bytes(&self) -> usize {
        self.buckets.bytes() + self.overflow.len() * 2 * size_of::<Entry>()
    }

    /// Returns the bucket of a tag. If the index has not grown to that bucket yet, it returns the corresponding bucket
    /// in the lower half.
    #[inline(always)]
    fn address(&self, tag: u32) -> usize {
        let wide = tag as usize & self.mask;
        core::hint::select_unpredictable(wide < self.buckets.len(), wide, wide & self.mask >> 1)
    }

    /// Returns a function that tells from the lower half of a row number whether its entry is live.
    #[inline(always)]
    fn liveness(&self) -> impl Fn(u32) -> bool + use<> {
        let (first, count) = (self.first, self.end - self.first);
        move |row| offset(first, row) < count
    }

    /// Returns whether all entries of a bucket are live, so that it may have more in the overflow.
    #[inline(always)]
    fn is_crowded(&self, bucket: &Bucket) -> bool {
        bucket.full() & self.liveness()(bucket.rows[WIDTH - 1])
    }

    #[cold]
    fn overflow_with(&mut self, entry: Entry) {
        self.overflow.insert(entry);
    }

    #[inline(never)]
    fn grow(&mut self) {
        for _ in 0..SPLITS_MAX {
            let added = self.buckets.len();
            let mask = (added + 1).next_power_of_two() - 1;
            let divided = added & mask >> 1;
            if self.is_crowded(self.buckets.get(divided)) {
                self.take(divided);
            }
            let moves = |tag: u32| tag as usize & mask == added;
            let [staying, moving] = self.halves(self.buckets.get(divided), moves);
            *self.buckets.get_mut(divided) = staying;
            self.buckets.push(moving);
            self.mask = mask;
            if !self.taken.is_empty() {
                self.put_back();
            }
        }
    }

    /// Divides the live entries of a splitting bucket into those that stay and those that move, and keeps their order.
    /// The code is branch-free, because a branch would be mispredicted half of the time.
    #[inline(always)]
    fn halves(&self, bucket: &Bucket, moves: impl Fn(u32) -> bool) -> [Bucket; 2] {
        let (mut halves, mut counts, is_live) = ([Bucket::EMPTY; 2], [0; 2], self.liveness());
        for (tag, row) in bucket.tags.into_iter().zip(bucket.rows) {
            let (half, tag) = (usize::from(moves(tag)), tag * u32::from(is_live(row)));
            let slot = counts[half] % WIDTH;
            (halves[half].tags[slot], halves[half].rows[slot]) = (tag, row);
            counts[half] += usize::from(tag != 0);
        }
        halves
    }

    /// Empties a bucket, and moves all its live entries to `taken`.
    fn take(&mut self, address: usize) {
        let bucket = core::mem::replace(self.buckets.get_mut(address), Bucket::EMPTY);
        let entries = (0..bucket.len()).map(|at| Entry::new(bucket.tags[at], bucket.rows[at]));
        let is_live = self.liveness();
        (self.taken).extend(entries.filter(|entry| is_live(entry.row)));
        if self.is_crowded(&bucket) {
            let range = self.range_of(address);
            self.taken.extend(self.overflow.extract_if(range, |_| true));
        }
    }

    /// Returns the range of the overflow that belongs to a bucket.
    fn range_of(&self, address: usize) -> RangeInclusive<Entry> {
        let half = self.mask.div_ceil(2);
        let is_split = address | half < self.buckets.len();
        let mask = if is_split { self.mask } else { self.mask >> 1 };
        Entry::new(address as u32, 0)..=Entry::new((address | !mask) as u32, u32::MAX)
    }

    /// Moves the entries in `taken` to their buckets, which must be empty.
    fn put_back(&mut self) {
        let (mut taken, first) = (core::mem::take(&mut self.taken), self.first);
        taken.sort_unstable_by_key(|entry| core::cmp::Reverse(offset(first, entry.row)));
        for entry in taken.drain(..) {
            let bucket = self.buckets.get_mut(self.address(entry.tag()));
            match bucket.full() {
                true => self.overflow_with(entry),
                false => bucket.push(entry.tag(), entry.row),
            }
        }
        self.taken = taken;
    }
}

/// Returns the distance from `first` to the next row whose number has these lower 32 bits.
#[inline(always)]
const fn offset(first: u64, row: u32) -> u64 {
    row.wrapping_sub(first as u32) as u64
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::Strays;
    use crate::memory::id_index::id_hash;

    /// Adds, rolls back and expires rows at random, and compares the index with a set. Returns the index.
    fn drive(first: u64, steps: u64, live: u64, hash_of: impl Fn(u64) -> u64) -> Strays {
        let (mut strays, mut model) = (Strays::new(first), BTreeSet::new());
        let (mut first, mut end, mut late) = (first, first, Vec::new());
        for step in 0..steps {
            let bits = id_hash(step.into());
            match bits % 16 {
                0 if model.remove(&(end - 1)) => {
                    end -= 1;
                    strays.remove(hash_of(end), end);
                }
                1 => {
                    late.push(end);
                    end += 1;
                }
                2 if !late.is_empty() => {
                    let row = late.swap_remove((bits >> 8) as usize % late.len());
                    strays.insert(hash_of(row), row);
                    model.extend(Some(row).filter(|row| *row >= first));
                }
                _ => {
                    strays.push(hash_of(end), end);
                    model.insert(end);
                    end += 1;
                }
            }
            let is_due = end - first > live;
            if is_due {
                first += live / 3;
                strays.expire_before(first);
                model = model.split_off(&first);
            }
            let any = first + (bits >> 8) % (end - first + 1);
            for row in if is_due { first - 9..end } else { any..any + 1 } {
                let found = strays.find(hash_of(row), |one| one == row);
                assert_eq!(found, model.get(&row).copied(), "step {step}");
                assert!(found.is_none() || strays.may_have(hash_of(row)));
            }
        }
        strays
    }

    #[test]
    fn agrees_with_a_set_and_stops_growing_while_entries_expire() {
        // In the second run, the lower 32 bits of the row numbers wrap around.
        for first in [10, (1 << 32) - 50_000] {
            let strays = drive(first, 200_000, 6_000, |row| id_hash(row.into()));
            assert!(strays.bytes() < 6_000 * 64, "{} bytes", strays.bytes());
        }
    }

    #[test]
    fn agrees_with_a_set_when_hashes_collide() {
        drive(10, 5_000, 900, |row| id_hash((row % 37).into()));
        drive(10, 5_000, 900, |row| id_hash(row.into()) << 6);
        drive(10, 1_000, 90, |_| 0);
    }

    #[test]
    fn few_new_ids_need_more_than_their_bucket() {
        let strays = drive(10, 100_000, 30_000, |row| id_hash(row.into()));
        let suspects = (0..100_000).filter(|n| strays.may_have(id_hash(1 << 64 | n)));
        assert!(suspects.count() < 2_000);
    }

    #[test]
    fn an_index_whose_entries_have_all_expired_has_no_memory() {
        let mut strays = drive(10, 5_000, 9_000, |row| id_hash(row.into()));
        strays.expire_before(5_010);
        assert_eq!((strays.is_empty(), strays.bytes()), (true, 0));
    }
}
