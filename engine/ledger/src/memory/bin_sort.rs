//! Sorts by hashes in linear time. Hashes are spread evenly, so their leading bits say nearly where
//! an item belongs, and no comparison is needed to put it there.

/// The number of leading bits by which one pass orders its items. Their bins fit into the processor's
/// first cache.
const BITS_MAX: u32 = 12;

/// The number of bits of the first pass over a long list, which leaves parts that stay in the cache.
const FIRST_BITS: u32 = 9;

/// The number of items in a bin from which an insertion sort would be slow.
const CROWDED: u32 = 32;

/// Copies the items in the order of `bits` bits of their keys, which follow the first `skipped` ones.
/// Afterwards `ends` has the end of each bin. Returns the number of items in the fullest bin.
#[inline(always)]
fn distribute<T: Copy>(
    (from, to): (&[T], &mut [T]),
    ends: &mut Vec<u32>,
    (skipped, bits): (u32, u32),
    key: impl Fn(&T) -> u64,
) -> u32 {
    let bin = |item: &T| (key(item) << skipped >> (u64::BITS - bits)) as usize;
    ends.clear();
    ends.resize(1 << bits, 0);
    from.iter().for_each(|item| ends[bin(item)] += 1);
    let (mut start, mut fullest) = (0, 0);
    for place in ends.iter_mut() {
        fullest = fullest.max(*place);
        start += core::mem::replace(place, start);
    }
    for item in from {
        let place = &mut ends[bin(item)];
        to[*place as usize] = *item;
        *place += 1;
    }
    fullest
}

/// Returns the number of bits that gives about one bin to each of this many items.
fn bits_for(items: usize) -> u32 {
    items.next_power_of_two().ilog2().clamp(1, BITS_MAX)
}

/// Returns the items in the order of the leading bits of their keys. That is enough for lookups that
/// should visit a table from its beginning to its end.
pub(crate) fn roughly_sorted<T: Copy>(items: &[T], key: impl Fn(&T) -> u64) -> Vec<T> {
    let (mut sorted, bits) = (items.to_vec(), bits_for(items.len()));
    distribute((items, &mut sorted), &mut Vec::new(), (0, bits), key);
    sorted
}

/// Sorts items whose keys all have the same `shared` leading bits.
pub(crate) fn sort<T: Copy>(items: &mut [T], shared: u32, key: impl Fn(&T) -> u64 + Copy) {
    let (mut parts, mut part_ends, mut ends) = (items.to_vec(), Vec::new(), Vec::new());
    let first = (shared, FIRST_BITS);
    distribute((items, &mut parts), &mut part_ends, first, key);
    let mut start = 0;
    for end in part_ends {
        let range = core::mem::replace(&mut start, end as usize)..end as usize;
        let (from, part) = (&parts[range.clone()], &mut items[range]);
        let second = (shared + FIRST_BITS, bits_for(2 * part.len()));
        match distribute((from, part), &mut ends, second, key) {
            ..CROWDED => insertion_sort(part, key),
            _ => part.sort_unstable_by_key(key),
        }
    }
}

#[inline(always)]
fn insertion_sort<T: Copy>(items: &mut [T], key: impl Fn(&T) -> u64) {
    for next in 1..items.len() {
        let (item, mut place) = (items[next], next);
        while place > 0 && key(&items[place - 1]) > key(&item) {
            items[place] = items[place - 1];
            place -= 1;
        }
        items[place] = item;
    }
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    #[test]
    fn hashes_are_sorted_even_if_they_crowd_together() {
        for (count, shared, crowding) in [(0, 0, 0), (1, 0, 0), (70_000, 3, 0), (5_000, 0, 40)] {
            let key = |at: u64| !(xxh3_64(&(at / 2).to_le_bytes()) >> shared >> crowding);
            let mut keys = Vec::from_iter((0..count).map(key));
            let (mut rough, mut expected) = (roughly_sorted(&keys, |key| *key), keys.clone());
            assert!(rough.is_sorted_by_key(|key| key >> (u64::BITS - BITS_MAX)));
            expected.sort_unstable();
            rough.sort_unstable();
            sort(&mut keys, shared, |key| *key);
            assert!(keys == expected && rough == expected, "{count}");
        }
    }
}
