//! Determines which files of old history (past transfers that have left memory) an object store really
//! has. It decodes the objects with the encryption keys that still exist.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use cold::key::{KeyKeeper, WrappedKey};
use cold::object::{Decoder, read_head};
use cold::rewrap;
use xxhash_rust::xxh3::xxh3_64;

use super::losses::{Losses, open_key};
use super::{Inner, KeyRing, SimObjectStore};

/// A file of old history, as its group and its number.
pub(crate) type File = (u64, u64);

/// A file, and the hash of the content of one of its copies. That content may be corrupt.
pub(crate) type Version = (File, u64);

/// Returns the file of old history that an object holds. No simulated file has a second block.
pub(crate) fn file_of(name: &str) -> Option<File> {
    let (group, rest) = name.strip_prefix("v2/")?.split_once('/')?;
    let rest = (rest.strip_prefix("chapters/")).or_else(|| rest.strip_prefix("volumes/"))?;
    let (number, _) = rest.split_once('/')?.1.split_once('-')?;
    Some((u64::from_str_radix(group, 16).ok()?, number.parse().ok()?))
}

/// The hash of an intact object's content, and its key if it is encrypted.
type Content = (u64, Option<WrappedKey>);

/// A cache of decoded objects, keyed by the memory address of their bytes. Each entry holds on to
/// its bytes, so that the address cannot be reused.
#[derive(Default)]
pub(super) struct Decoded(BTreeMap<(usize, usize), (Bytes, Option<Content>)>);

impl Decoded {
    fn of(&mut self, object: &Bytes) -> Option<&Content> {
        let entry = self.0.entry((object.as_ptr().addr(), object.len()));
        let (_, content) = entry.or_insert_with(|| (object.clone(), decode(object)));
        content.as_ref()
    }
}

fn decode(object: &[u8]) -> Option<Content> {
    let wrapped = read_head(object).ok()?.key;
    let key = wrapped.as_ref().map(|it| KeyRing::of_judge().open(it));
    let mut decoder = Decoder::new(object, key.transpose().ok()?.as_ref(), true).ok()?;
    decoder.take(object).ok()?;
    Some((xxh3_64(&decoder.finish().ok()??), wrapped))
}

impl Inner {
    /// Returns the file and the content hash of each object that is intact and can be decrypted.
    ///
    /// If a file has several copies, `objects` must list them by ascending copy number, and the last
    /// readable copy counts.
    fn versions(&mut self, objects: &[(File, Bytes)]) -> BTreeSet<Version> {
        self.versions_with(objects, &BTreeMap::new())
    }

    /// Works like [`Self::versions`], but also tries the rewrapped keys that are stored in the objects `more`.
    fn versions_with(
        &mut self,
        objects: &[(File, Bytes)],
        more: &BTreeMap<String, Bytes>,
    ) -> BTreeSet<Version> {
        let losses = self.losses.as_mut().expect("the store may lose objects");
        let Losses { decoded, keys, .. } = losses;
        let real = losses.unmounted.as_ref().unwrap_or(&self.store);
        let version = |(file, object): &(File, Bytes)| {
            let (hash, key) = decoded.of(object)?;
            let opens = |key| {
                let keys = &mut *keys.borrow_mut();
                open_key(real, keys, key).is_ok()
                    || more
                        .values()
                        .any(|form| rewrap::open(form, key, keys).is_ok())
            };
            key.as_ref().is_none_or(opens).then_some((*file, *hash))
        };
        let highest = BTreeMap::from_iter(objects.iter().filter_map(version));
        highest.into_iter().collect()
    }
}

fn files<'a>(objects: impl Iterator<Item = (&'a str, &'a Bytes)>) -> Vec<(File, Bytes)> {
    let mut objects = Vec::from_iter(objects);
    // Copy numbers have no leading zeros, so a stable sort by length puts them in numeric order.
    objects.sort_by_key(|(name, _)| name.len());
    let file = |(name, bytes): (&str, &Bytes)| Some((file_of(name)?, bytes.clone()));
    objects.into_iter().filter_map(file).collect()
}

impl SimObjectStore {
    /// Returns the names of the objects of old history that a fault can reach at present.
    pub(crate) fn old_objects(&self) -> Vec<String> {
        let inner = &mut *self.0.borrow_mut();
        let is_mounted = inner.losses().unmounted.is_none();
        let names = inner.store.objects().map(|(name, _)| name);
        let names = names.filter(|name| is_mounted && file_of(name).is_some());
        names.map(str::to_owned).collect()
    }

    /// Returns the highest index up to which the store's segments cover a group's log without a gap.
    pub(crate) fn unbroken_log_end(&self, group: u64) -> u64 {
        let (inner, prefix) = (self.0.borrow(), format!("v1/{group:016x}/segments/"));
        let ranges = inner.store.objects().filter_map(|(name, _)| {
            let mut indexes = name
                .strip_prefix(&prefix)?
                .split('-')
                .map(str::parse::<u64>);
            indexes.next()?.ok().zip(indexes.next()?.ok())
        });
        ranges.fold(
            0,
            |end, (first, last)| if first <= end + 1 { end.max(last) } else { end },
        )
    }

    /// Describes the objects of a file for a failure report. Each intact object is shown with its hash.
    pub(crate) fn describe_copies(&self, file: File) -> String {
        let inner = &mut *self.0.borrow_mut();
        let objects = inner
            .store
            .objects()
            .filter(|(name, _)| file_of(name) == Some(file));
        let objects = Vec::from_iter(objects.map(|(name, bytes)| (name.to_owned(), bytes.clone())));
        let decoded = &mut inner.losses().decoded;
        let hashes = objects
            .iter()
            .map(|(name, bytes)| (name, decoded.of(bytes).map(|it| it.0)));
        format!("its objects are {:x?}", Vec::from_iter(hashes))
    }

    /// Returns the files that can be read from the store at present.
    pub(crate) fn readable(&self) -> BTreeSet<Version> {
        let inner = &mut *self.0.borrow_mut();
        if inner.losses().unmounted.is_some() {
            return BTreeSet::new();
        }
        inner.versions(&files(inner.store.objects()))
    }

    /// Returns the files that this node has read from the store since the time `since`. Each file has
    /// the content that it had when the node last read it.
    pub(crate) fn read_by(&self, node: usize, since: u64) -> BTreeSet<Version> {
        let inner = &mut *self.0.borrow_mut();
        let reads = inner.losses().reads.iter();
        let own = reads.filter(|((reader, _), (at, _))| *reader == node && *at >= since);
        let own = files(own.map(|((_, name), (_, bytes))| (name.as_str(), bytes)));
        // Rewrapped keys that a fault currently hides count too, because they were there when the
        // node read the file.
        let hidden = inner.losses().hidden.clone();
        inner.versions_with(&own, &hidden)
    }

    /// Returns the files that nodes have deleted from the store since the last call. Only intact objects count.
    pub(crate) fn take_deleted(&self) -> BTreeSet<Version> {
        let inner = &mut *self.0.borrow_mut();
        let deleted = std::mem::take(&mut inner.losses().deleted);
        let deleted = deleted.iter().map(|(name, bytes)| (name.as_str(), bytes));
        inner.versions(&files(deleted))
    }

    /// Returns the name of an object that a node has created or deleted since the last call.
    pub(crate) fn take_changed(&self) -> Option<String> {
        self.0.borrow_mut().losses().changed.take()
    }

    /// Returns the name of any intact object that the existing keys cannot decrypt. An object is
    /// ignored if another copy of the same file is readable.
    pub(crate) fn closed_to_keys(&self) -> Option<String> {
        let readable = BTreeSet::from_iter(self.readable().into_iter().map(|(file, _)| file));
        let Inner { store, losses, .. } = &mut *self.0.borrow_mut();
        let Losses { decoded, keys, .. } = losses.as_mut()?;
        let keys = &mut *keys.borrow_mut();
        let is_closed = |(name, object): &(&str, &Bytes)| {
            if file_of(name).is_some_and(|file| readable.contains(&file)) {
                return false;
            }
            let key = decoded.of(object).and_then(|(_, key)| key.as_ref());
            key.is_some_and(|key| open_key(store, keys, key).is_err())
        };
        let closed = store.objects().find(is_closed);
        closed.map(|(name, _)| name.to_owned())
    }
}
