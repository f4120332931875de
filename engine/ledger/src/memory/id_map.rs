//! A hash map keyed by ids, for small tables that change with every command.
//!
//! It hashes with the ledger's secret seed, so clients cannot choose ids that collide. Replicas
//! have different seeds, so no result may depend on the order of its entries.

use std::hash::{BuildHasher, Hasher};

use crate::memory::id_index::IdHasher;

#[expect(clippy::disallowed_types, reason = "no result depends on its order")]
pub(crate) type IdMap<V> = std::collections::HashMap<u128, V, IdHasher>;

pub(crate) struct Hashing(IdHasher, u64);

impl BuildHasher for IdHasher {
    type Hasher = Hashing;

    fn build_hasher(&self) -> Hashing {
        Hashing(*self, 0)
    }
}

impl Hasher for Hashing {
    fn write(&mut self, _bytes: &[u8]) {
        unreachable!("all keys are ids");
    }

    #[inline]
    fn write_u128(&mut self, id: u128) {
        self.1 = self.0.hash(id);
    }

    #[inline]
    fn finish(&self) -> u64 {
        self.1
    }
}
