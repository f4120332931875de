//! A hash table with a deterministic iteration order, so that it may be part of a replicated state.

use std::hash::{BuildHasher, Hash, Hasher};
use std::ops::{Deref, DerefMut};

use ahash::RandomState;
use indexmap::IndexMap;
use rkyv::collections::util::{Entry, EntryAdapter};
use rkyv::rancor::Fallible;
use rkyv::ser::{Allocator, Writer};
use rkyv::vec::{ArchivedVec, VecResolver};
use rkyv::{Archive, Deserialize, Place, Serialize};

/// A hash table for an application's state, with the methods of [`IndexMap`]. Remove an entry with `swap_remove`.
///
/// It keeps its entries in the order of their insertion, also in snapshots. Its hashes have a random seed, so clients
/// cannot choose keys that collide, and nothing that an application sees depends on that seed.
#[derive(Clone, Debug)]
pub struct Map<K, V>(IndexMap<K, V, RandomState>);

/// Returns a hasher with secret keys, which is several times as fast as the standard library's for short keys.
fn hasher() -> RandomState {
    let source = std::hash::RandomState::new();
    let [a, b, c, d] = [0_u8, 1, 2, 3].map(|nth| source.hash_one(nth));
    RandomState::with_seeds(a, b, c, d)
}

impl<K, V> Default for Map<K, V> {
    fn default() -> Self {
        Self(IndexMap::with_hasher(hasher()))
    }
}

impl<K, V> Deref for Map<K, V> {
    type Target = IndexMap<K, V, RandomState>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<K, V> DerefMut for Map<K, V> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

impl<K: Hash + Eq, V> FromIterator<(K, V)> for Map<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::default();
        map.0.extend(entries);
        map
    }
}

impl<K: Hash, V: Hash> Hash for Map<K, V> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.as_slice().hash(hasher);
    }
}

impl<K: Archive, V: Archive> Archive for Map<K, V> {
    type Archived = ArchivedVec<Entry<K::Archived, V::Archived>>;
    type Resolver = VecResolver;

    fn resolve(&self, resolver: VecResolver, out: Place<Self::Archived>) {
        ArchivedVec::resolve_from_len(self.0.len(), resolver, out);
    }
}

impl<K, V, S> Serialize<S> for Map<K, V>
where
    K: Serialize<S>,
    V: Serialize<S>,
    S: Fallible + Allocator + Writer + ?Sized,
{
    fn serialize(&self, serializer: &mut S) -> Result<VecResolver, S::Error> {
        let entries =
            (self.0.iter()).map(|(key, value)| EntryAdapter::<_, _, K, V>::new(key, value));
        ArchivedVec::serialize_from_iter::<EntryAdapter<&K, &V, K, V>, _, S>(entries, serializer)
    }
}

impl<K, V, D> Deserialize<Map<K, V>, D> for ArchivedVec<Entry<K::Archived, V::Archived>>
where
    K: Archive + Hash + Eq,
    V: Archive,
    K::Archived: Deserialize<K, D>,
    V::Archived: Deserialize<V, D>,
    D: Fallible + ?Sized,
{
    fn deserialize(&self, deserializer: &mut D) -> Result<Map<K, V>, D::Error> {
        let mut map = IndexMap::<K, V, _>::with_capacity_and_hasher(self.len(), hasher());
        for entry in self.iter() {
            let key = entry.key.deserialize(deserializer)?;
            map.insert(key, entry.value.deserialize(deserializer)?);
        }
        Ok(Map(map))
    }
}

#[test]
fn a_map_has_the_same_order_after_a_snapshot_and_after_further_changes() {
    use crate::codec::{decode, encode};

    let mut map = Map::from_iter((0..1_000_u32).map(|key| (key.to_string(), key)));
    let mut copy = decode::<Map<String, u32>>(&encode(&map)).expect("it is its archive");
    for key in (0..1_000).step_by(7) {
        assert_eq!(map.swap_remove(&key.to_string()), Some(key));
        assert_eq!(copy.swap_remove(&key.to_string()), Some(key));
    }
    assert!(map.iter().eq(copy.iter()));
    assert_eq!(encode(&map), encode(&copy));
}
