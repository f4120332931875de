//! Reads a chapter of records in place. `docs/internals/formats-journal.md` specifies the format.
//!
//! Malformed bytes yield no record, and never cause a panic.

use core::ops::Range;

use zerocopy::FromBytes;
use zerocopy::little_endian::U32;

use crate::chapter::{CHAPTER_VERSION_RECORDS, ChapterFile, Footer};
use crate::records::entry::Record;
use crate::volumes::row_format::{RowFormat, VolumeKeys};

/// The sections with the entries, with their offsets, and with the index of their keys.
pub(crate) const ENTRIES: usize = 0;
pub(crate) const STARTS: usize = 2;
pub(crate) const KEYS: usize = 4;

/// The size of the table of recently seen keys, which keeps repeated keys out of an index volume's
/// input.
const RECENT_KEYS_MAX: usize = 1 << 15;

/// The encoded records of one chapter, with their offsets.
#[derive(Clone, Copy)]
pub(crate) struct Entries<'a> {
    /// The position of the first record.
    pub(crate) first: u64,
    pub(crate) bytes: &'a [u8],
    pub(crate) starts: &'a [U32],
}

impl<'a> Entries<'a> {
    pub(crate) fn of(chapter: &'a ChapterFile) -> Self {
        Self {
            first: positions_in(chapter.footer()).start,
            bytes: chapter.section(ENTRIES),
            starts: <[U32]>::ref_from_bytes(chapter.section(STARTS)).unwrap_or_default(),
        }
    }

    pub(crate) fn entry(&self, slot: usize) -> Option<&'a [u8]> {
        let start = self.starts.get(slot)?.get() as usize;
        let end = self.starts.get(slot + 1).map(|end| end.get() as usize);
        self.bytes.get(start..end.unwrap_or(self.bytes.len()))
    }

    pub(crate) fn record(&self, slot: usize) -> Option<Record<'a>> {
        Record::parse(self.first + slot as u64, self.entry(slot)?)
    }
}

/// Returns the positions of a chapter's records.
pub(crate) const fn positions_in(footer: &Footer) -> Range<u64> {
    footer.timestamp_first.get().saturating_sub(1)..footer.timestamp_last.get()
}

/// The row format of a journal.
pub(crate) struct RecordFormat;

impl RecordFormat {
    /// Returns whether a chapter matches its checksum, and all its records can be read.
    pub(crate) fn is_sound(chapter: &ChapterFile) -> bool {
        let entries = Entries::of(chapter);
        Self.accepts(chapter)
            && chapter.has_its_content()
            && entries.starts.first().is_some_and(|first| first.get() == 0)
            && (0..entries.starts.len()).all(|slot| entries.record(slot).is_some())
    }
}

impl RowFormat for RecordFormat {
    fn accepts(&self, chapter: &ChapterFile) -> bool {
        let (footer, positions) = (chapter.footer(), positions_in(chapter.footer()));
        let count = positions.end.saturating_sub(positions.start);
        footer.version.get() == CHAPTER_VERSION_RECORDS
            && footer.timestamp_first.get() > 0
            && (1..=chapter.rows().len() as u64).contains(&count)
            && chapter.section(STARTS).len() == count as usize * size_of::<U32>()
    }

    /// Lists 64 bits of each key's hash. A chapter's own index has only 30 bits, and with those the false positives of
    /// a search would grow with the number of keys in the history.
    fn list_keys(&self, chapter: &ChapterFile, keys: &mut VolumeKeys<'_>) {
        let (entries, size) = (
            Entries::of(chapter),
            chapter.rows().len().min(RECENT_KEYS_MAX),
        );
        // Each slot of the table starts with a value that hashes to another slot, so no key is
        // mistaken for a repetition.
        let mut recent = vec![0_u64; size];
        recent[0] = 1;
        for record in (0..entries.starts.len()).filter_map(|slot| entries.record(slot)) {
            for key in record.keys() {
                let hash = keys.hash(key);
                if core::mem::replace(&mut recent[hash as usize & (size - 1)], hash) != hash {
                    keys.add(hash);
                }
            }
        }
    }
}
