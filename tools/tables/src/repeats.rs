//! Finds duplicate ids in a file, with four bytes of memory for each row. The ledger would mistake the second row with
//! an id for a retry of the first.
//!
//! A first pass collects 44 bits of each id's hash. If some hashes are equal, a second pass compares the ids that have
//! those hashes.

use std::collections::{BTreeMap, BTreeSet};

use foundation::split_mix::mix;

use crate::fault::Fault;

/// The number of hash bits that select a bucket. These bits need not be stored.
const BUCKET_BITS: u32 = 12;
/// The most hashes that the second pass looks for. Even in the longest file, fewer than a thousand hashes collide by
/// chance.
const SUSPECTS_MAX: usize = 100_000;

fn hash(id: u128) -> (usize, u32) {
    let hash = mix(id as u64 ^ mix((id >> 64) as u64));
    ((hash >> (64 - BUCKET_BITS)) as usize, hash as u32)
}

/// The hashes of the ids so far.
#[derive(Debug)]
pub struct IdHashes {
    buckets: Vec<Vec<u32>>,
    /// The last id, as long as the ids have been strictly increasing.
    rising: Option<u128>,
}

impl Default for IdHashes {
    fn default() -> Self {
        Self {
            buckets: vec![Vec::new(); 1 << BUCKET_BITS],
            rising: Some(0),
        }
    }
}

impl IdHashes {
    /// Adds the id of the next row.
    pub fn add(&mut self, id: u128) {
        self.rising = self.rising.filter(|last| *last < id).map(|_| id);
        let (bucket, rest) = hash(id);
        let bucket = &mut self.buckets[bucket];
        if bucket.len() == bucket.capacity() {
            // Grow by an eighth, because doubling would waste up to as much memory as the hashes take.
            bucket.reserve_exact(bucket.len() / 8 + 16);
        }
        bucket.push(rest);
    }

    /// Ends the first pass.
    #[must_use]
    pub fn suspects(self) -> Suspects {
        let mut hashes = BTreeSet::new();
        let buckets = self.buckets.into_iter().enumerate();
        for (number, mut bucket) in buckets.filter(|_| self.rising.is_none()) {
            bucket.sort_unstable();
            let repeated = bucket.chunk_by(u32::eq).filter(|same| same.len() > 1);
            let room = SUSPECTS_MAX - hashes.len();
            hashes.extend(repeated.take(room).map(|same| (number, same[0])));
        }
        Suspects {
            hashes,
            lines: BTreeMap::new(),
        }
    }
}

/// The ids that may be repeated.
#[derive(Debug)]
pub struct Suspects {
    hashes: BTreeSet<(usize, u32)>,
    /// The line of each suspect id that the second pass has reached.
    lines: BTreeMap<u128, usize>,
}

impl Suspects {
    /// Returns true if no second pass is needed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.hashes.is_empty()
    }

    /// Takes the next row of the second pass.
    ///
    /// # Errors
    /// Fails if an earlier row has its id.
    pub fn check(&mut self, id: u128, line: usize) -> Result<(), Fault> {
        let is_suspect = self.hashes.contains(&hash(id));
        let Some(first) = is_suspect.then(|| self.lines.insert(id, line)).flatten() else {
            return Ok(());
        };
        let cause = format!("line {first} has the id {id} too");
        let fault = Fault::new(cause, "give every row its own id, or remove the copy");
        Err(fault.at(line).in_column("id"))
    }
}

#[test]
fn only_an_id_that_occurs_twice_is_a_fault_even_if_others_have_its_hash() {
    let twin = (1 << 64) + u128::from(7 ^ mix(0) ^ mix(1));
    assert_eq!(hash(twin), hash(7));
    let first_fault = |ids: &[u128]| {
        let mut hashes = IdHashes::default();
        ids.iter().for_each(|id| hashes.add(*id));
        let mut suspects = hashes.suspects();
        let checked = (1..)
            .zip(ids)
            .try_for_each(|(line, id)| suspects.check(*id, line));
        checked.err().and_then(|fault| fault.line)
    };
    assert_eq!(first_fault(&[twin, 7, 8]), None);
    assert_eq!(first_fault(&[twin, 7, 8, 8, 7]), Some(4));
    assert_eq!(first_fault(&[1, 1]), Some(2));
}
