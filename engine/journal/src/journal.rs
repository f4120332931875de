//! An append-only sequence of records that can grow for years. Records are read by position or by key.
//!
//! ```text
//! old history                 mapped chapters     closed drafts     the open draft
//! store, disk and cache       disk                memory            memory          ◄── append
//! ```
//!
//! - Where a chapter closes depends only on the records, so all replicas write the same chapters.
//! - The memory is bounded by the limits on drafts and on mapped chapters, and by the page cache.
//! - The digest covers all records with their keys, and does not depend on where they are stored.

mod old_history;
pub(crate) mod reading;
pub(crate) mod snapshot;

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use machine::state_machine::{ChapterBytes, ChapterWork, Handover, RestoreError};
use thiserror::Error;
use xxhash_rust::xxh3::xxh3_128;

use self::snapshot::Restore;
use crate::chapter::{ChapterFile, Footer, Previous};
use crate::limits::{
    CHAPTER_BYTES_MAX, CHAPTER_ROW_BITS, DRAFTS_MAX, KEYS_MAX, KEYS_PER_ROW, RECORD_BYTES_MAX,
};
use crate::records::chapter_format::{Entries, RecordFormat};
use crate::records::draft::Draft;
use crate::records::mapped::Mapped;
use crate::records::writer::Writer;
use crate::tiering::Tiering;
use crate::volumes::cache::PageCache;

/// An odd number by which the digest is multiplied for each record, so that the digest depends on the order of the
/// records.
const DIGEST_FACTOR: u128 = 0x9E37_79B9_7F4A_7C15;

/// The size at which a journal closes a chapter. It must be equal on all replicas, and can never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChapterSize {
    row_bits: u32,
    bytes: usize,
}

impl ChapterSize {
    /// Returns the size of chapters that close at this many records or bytes, whichever comes first.
    /// Returns `None` unless `records` is a power of two from 16 to 65,536, and `bytes` is from 1 to 8 MiB.
    #[must_use]
    pub const fn new(records: usize, bytes: usize) -> Option<Self> {
        let row_bits = records.trailing_zeros();
        let is_valid = records.is_power_of_two()
            && *CHAPTER_ROW_BITS.start() <= row_bits
            && row_bits <= *CHAPTER_ROW_BITS.end()
            && 0 < bytes
            && bytes <= CHAPTER_BYTES_MAX;
        match is_valid {
            true => Some(Self { row_bits, bytes }),
            false => None,
        }
    }

    #[inline]
    const fn is_reached_by(self, draft: &Draft) -> bool {
        draft.starts.len() >= 1 << self.row_bits
            || draft.bytes.len() >= self.bytes
            || draft.keys.len() >= KEYS_PER_ROW << self.row_bits
    }
}

impl Default for ChapterSize {
    /// Closes a chapter at 65,536 records or 8 MiB.
    fn default() -> Self {
        Self {
            row_bits: *CHAPTER_ROW_BITS.end(),
            bytes: CHAPTER_BYTES_MAX,
        }
    }
}

/// A record was not appended, because it is too large or has too many keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "a record may have {KEYS_MAX} keys, and {RECORD_BYTES_MAX} bytes together with them: \
     divide it into several records"
)]
pub struct TooLarge;

/// The journal of one replica of a group.
///
/// A state machine appends to it while it applies an entry, and reads it in queries. It forwards the
/// methods of `StateMachine` that have the same names as those here, and offers the journal as its
/// `OldHistory`.
pub struct Journal {
    size: ChapterSize,
    cache: PageCache,
    open: Draft,
    /// The chapters that are complete in memory (closed drafts) and wait to be written to files, oldest
    /// first.
    closed: VecDeque<Arc<Draft>>,
    /// The buffers of an earlier draft, kept because allocating them takes longer than filling them.
    spare: Draft,
    digest: u128,
    mapped: Mapped,
    tiering: Tiering,
    /// For each closed draft whose file is being written, the cell that receives the finished footer.
    making: VecDeque<Arc<OnceLock<Footer>>>,
    /// The writer of the next chapter, if that work is not handed to another thread.
    writer: Option<Box<Writer>>,
    restore: Option<Restore>,
}

impl Journal {
    /// Creates an empty journal that reads its old history through this cache.
    #[must_use]
    pub fn new(size: ChapterSize, cache: PageCache) -> Self {
        Self {
            size,
            tiering: Tiering::new(&RecordFormat, cache.clone(), size.row_bits),
            cache,
            open: Draft::default(),
            closed: VecDeque::new(),
            spare: Draft::default(),
            digest: 0,
            mapped: Mapped::starting_at(0),
            making: VecDeque::new(),
            writer: None,
            restore: None,
        }
    }

    /// Appends a record, indexes it under each of these keys, and returns its position.
    ///
    /// # Errors
    /// Fails and changes nothing if the record exceeds [`RECORD_BYTES_MAX`] or [`KEYS_MAX`].
    #[inline]
    pub fn append(
        &mut self,
        keys: impl IntoIterator<Item: AsRef<[u8]>>,
        record: &[u8],
    ) -> Result<u64, TooLarge> {
        let position = self.open.end();
        let hash = xxh3_128(self.open.push(keys, record).ok_or(TooLarge)?);
        let earlier = self.digest.rotate_left(64).wrapping_mul(DIGEST_FACTOR);
        self.digest = earlier.wrapping_add(hash);
        if self.size.is_reached_by(&self.open) {
            self.close();
        }
        Ok(position)
    }

    #[cold]
    fn close(&mut self) {
        let mut next = core::mem::take(&mut self.spare);
        (next.first, next.digest_before) = (self.open.end(), self.digest);
        let closed = core::mem::replace(&mut self.open, next);
        self.closed.push_back(Arc::new(closed));
    }

    /// Returns the number of records, which is the position of the next one.
    #[must_use]
    #[inline]
    pub const fn len(&self) -> u64 {
        self.open.end()
    }

    /// Returns whether no record was ever appended.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns a hash of all records and keys, in order. The hash is kept up to date, so this call reads no record.
    #[must_use]
    pub const fn digest(&self) -> u128 {
        self.digest
    }

    /// Returns whether commands should be refused as "busy", because the writing of chapter files or of
    /// their indexes lags behind. The result differs between replicas, so applying an entry must not use
    /// it.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.closed.len() as u64 >= DRAFTS_MAX
            || (self.tiering).is_crowded(self.attached_rows(), self.tiering.rows())
    }

    fn attached_rows(&self) -> usize {
        (self.mapped.end() as usize) << self.size.row_bits
    }

    /// Returns the row number of the next record. Unlike a position, it also counts the unused rows of
    /// earlier chapters.
    fn rows(&self) -> usize {
        self.attached_rows() + (self.closed.len() << self.size.row_bits) + self.open.starts.len()
    }

    /// Acts as `StateMachine::chapters`.
    #[must_use]
    pub fn chapters(&self) -> u64 {
        self.mapped.end()
    }

    /// Acts as `StateMachine::backlog`. The unit is a chapter.
    #[must_use]
    pub fn backlog(&self) -> (u64, u64) {
        (self.closed.len() as u64, DRAFTS_MAX)
    }

    /// Acts as `StateMachine::due_chapter`.
    #[must_use]
    pub fn due_chapter(&self) -> Option<u64> {
        (self.restore.is_none() && !self.closed.is_empty()).then(|| self.chapters())
    }

    /// Returns the writer of the next chapter that is complete in memory and is not being written yet.
    fn begin_chapter(&mut self) -> Option<Box<Writer>> {
        let ordinal = self.due_chapter()? + self.making.len() as u64;
        let draft = Arc::clone(self.closed.get(self.making.len())?);
        let previous = match self.making.back() {
            Some(last) => Previous::Coming(Arc::clone(last)),
            None => Previous::Known(self.mapped.chain()),
        };
        let writer = Writer::new(draft, ordinal, self.size.row_bits, previous);
        self.making.push_back(writer.finished());
        Some(Box::new(writer))
    }

    /// Acts as `StateMachine::next_chapter_piece`.
    pub fn next_chapter_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
        if self.writer.is_none() {
            self.making.clear();
            self.writer = self.begin_chapter();
        }
        let is_last = (self.writer.as_mut()).is_none_or(|writer| writer.next_piece(budget, piece));
        if is_last {
            self.writer = None;
        }
        is_last
    }

    /// Acts as `StateMachine::hand_over_chapter`.
    pub fn hand_over_chapter(&mut self) -> Handover {
        match self.begin_chapter() {
            Some(writer) => Handover::Ready(writer),
            None => Handover::Never,
        }
    }

    /// Acts as `StateMachine::take_back_chapters`.
    pub fn take_back_chapters(&mut self) {
        self.making.clear();
    }

    /// Acts as `StateMachine::attach_chapter`.
    ///
    /// # Errors
    /// Fails if the bytes are not that chapter.
    pub fn attach_chapter(
        &mut self,
        chapter: u64,
        bytes: Arc<dyn ChapterBytes>,
    ) -> Result<(), RestoreError> {
        let file = ChapterFile::open(bytes)?;
        if let Some(restore) = &mut self.restore {
            restore.chapters.insert(chapter, verified(chapter, file)?);
            return Ok(());
        }
        if self.due_chapter() != Some(chapter) {
            return Err(RestoreError::MissingChapter(self.chapters()));
        }
        // If this replica wrote the chapter itself, the footers match, and the content need not be
        // verified again.
        let written = self.making.front().and_then(|footer| footer.get());
        let file = match written == Some(file.footer()) {
            true => file,
            false => {
                let (own, stored) = (self.closed[0].entries(), Entries::of(&file));
                if own.bytes != stored.bytes || own.starts != stored.starts {
                    return Err(RestoreError::Malformed(0));
                }
                verified(chapter, file)?
            }
        };
        self.mapped.add(file, self.size.row_bits)?;
        self.making.pop_front();
        self.writer = None;
        if let Some(mut draft) = self.closed.pop_front().and_then(Arc::into_inner) {
            draft.clear();
            self.spare = draft;
        }
        Ok(())
    }

    /// Acts as `StateMachine::replace_chapter`.
    ///
    /// # Errors
    /// Fails if the bytes are not that chapter.
    pub fn replace_chapter(
        &mut self,
        chapter: u64,
        bytes: Arc<dyn ChapterBytes>,
    ) -> Result<(), RestoreError> {
        self.mapped
            .replace(verified(chapter, ChapterFile::open(bytes)?)?)
    }
}

/// Returns the file if it is an intact chapter of records with this number.
fn verified(number: u64, file: ChapterFile) -> Result<ChapterFile, RestoreError> {
    let is_sound = file.name().ordinal == number && RecordFormat::is_sound(&file);
    is_sound.then_some(file).ok_or(RestoreError::Malformed(0))
}
