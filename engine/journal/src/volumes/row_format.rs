//! The interface through which index volumes read the ids and keys of rows without knowing the row format.

use crate::chapter::ChapterFile;
use crate::volumes::bins::Bins;
use crate::volumes::table;

/// The format of the rows in a history's chapters. The results must depend only on the chapter's bytes,
/// and damaged content must not cause a panic.
pub trait RowFormat: Sync {
    /// Returns whether a tier-0 chapter has this format. The other methods get only such chapters.
    fn accepts(&self, chapter: &ChapterFile) -> bool;

    /// Adds every key that a search must be able to find in the chapter. A key may be added more than once.
    fn list_keys(&self, chapter: &ChapterFile, keys: &mut VolumeKeys<'_>);

    /// Fills `ids` with the ids of the rows from this position on. A row without an id has 0.
    fn read_ids(&self, _chapter: &ChapterFile, _position: usize, ids: &mut [u128]) {
        ids.fill(0);
    }

    /// Returns the id of a row at or soon after this position, or 0.
    fn id_near(&self, _chapter: &ChapterFile, _position: usize) -> u128 {
        0
    }
}

/// Collects the keys of one chapter for its volume's table of fields.
pub struct VolumeKeys<'a> {
    pub(super) entries: &'a mut Bins,
    /// The bit that stands for this chapter in a table entry's bitmap of children.
    pub(super) child: u8,
    pub(super) seed: u64,
}

impl VolumeKeys<'_> {
    /// Adds all keys of the chapter's field index. `Reader::first_with` finds them.
    pub fn add_index(&mut self, chapter: &ChapterFile) {
        (chapter.fields()).each_hash(|hash| self.add(table::hash_key(hash)));
    }

    /// Returns the 64-bit hash under which `Reader::search_key` looks for these bytes.
    #[inline]
    pub fn hash(&self, key: &[u8]) -> u64 {
        table::bytes_key(key, self.seed)
    }

    /// Adds a result of [`Self::hash`].
    #[inline]
    pub fn add(&mut self, hash: u64) {
        self.entries.push(hash, self.child);
    }
}
