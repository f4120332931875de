//! Writes a journal's part of a snapshot, and restores it.
//!
//! ```text
//! head       see `Head`
//! losses     the accepted `LostRows`
//! entries    for each record that is in no attached chapter, the length of its entry (u32) and the entry
//! ```
//!
//! A restore appends those records again, so the same chapters close at the same records.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use machine::old_history::OldHistory;
use machine::state_machine::RestoreError;
use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::chapter::ChapterFile;
use crate::journal::Journal;
use crate::limits::HISTORY_ROWS_MAX;
use crate::lost_rows::{LOSSES_MAX, LostRows};
use crate::records::draft::Draft;
use crate::records::entry::{ENTRY_BYTES_MAX, Record};
use crate::records::mapped::Mapped;
use crate::tiering::{Horizon, Origin};

const MAGIC: [u8; 8] = *b"QJOURNAL";
const VERSION: u32 = 1;

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct Head {
    magic: [u8; 8],
    version: U32,
    row_bits: U32,
    chapter_bytes: U32,
    losses: U32,
    /// The number of attached chapters, and the checksum of the last one.
    chapters: U64,
    chain: U128,
    /// The number of records and the digest, at the end of those chapters and at the end of the journal.
    records: [U64; 2],
    digests: [U128; 2],
    horizon: Horizon,
    /// The cluster and the time at which this history began, or zeros if they are not recorded.
    origin: Origin,
}

/// A journal's state at one instant. It is independent of the journal, and can be written on any thread.
pub struct JournalSnapshot {
    /// The bytes before the entries, until they are written.
    head: Vec<u8>,
    drafts: VecDeque<Arc<Draft>>,
    /// The index of the next record to write, within the first remaining draft.
    slot: usize,
    bytes: u64,
}

impl JournalSnapshot {
    /// Returns the size of all pieces together.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Appends about `budget` further bytes, and returns true if they were the last.
    pub fn next_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
        let end = piece.len().saturating_add(budget.max(1));
        piece.append(&mut self.head);
        while let Some(draft) = self.drafts.front() {
            while let Some(entry) = draft.entries().entry(self.slot) {
                if piece.len() >= end {
                    return false;
                }
                piece.extend_from_slice(&(entry.len() as u32).to_le_bytes());
                piece.extend_from_slice(entry);
                self.slot += 1;
            }
            self.drafts.pop_front();
            self.slot = 0;
        }
        true
    }
}

/// The progress of restoring a journal from the pieces of a snapshot.
#[derive(Default)]
pub(super) struct Restore {
    head: Option<Box<Head>>,
    /// The bytes of a head or a record that has not arrived completely, and their offset in the snapshot.
    unread: Vec<u8>,
    offset: u64,
    pub(super) chapters: BTreeMap<u64, ChapterFile>,
}

impl Journal {
    /// Returns the present state, apart from the attached chapters. It copies at most one chapter's records.
    #[must_use]
    pub fn snapshot(&self) -> JournalSnapshot {
        let oldest = self.closed.front().map_or(&self.open, |draft| &**draft);
        let losses = Vec::from_iter(self.tiering.losses.all().copied());
        let head = Head {
            magic: MAGIC,
            version: VERSION.into(),
            row_bits: self.size.row_bits.into(),
            chapter_bytes: (self.size.bytes as u32).into(),
            losses: (losses.len() as u32).into(),
            chapters: self.chapters().into(),
            chain: self.mapped.chain().into(),
            records: [oldest.first.into(), self.len().into()],
            digests: [oldest.digest_before.into(), self.digest.into()],
            horizon: self.tiering.horizon,
            origin: self.tiering.origin.unwrap_or_else(Origin::new_zeroed),
        };
        let head = [head.as_bytes(), losses.as_bytes()].concat();
        let mut drafts = self.closed.clone();
        drafts.push_back(Arc::new(self.open.copy_entries()));
        let sizes = (drafts.iter()).map(|draft| draft.bytes.len() + draft.starts.as_bytes().len());
        JournalSnapshot {
            bytes: (head.len() + sizes.sum::<usize>()) as u64,
            head,
            drafts,
            slot: 0,
        }
    }

    fn clear(&mut self) {
        *self = Self::new(self.size, self.cache.clone());
    }

    /// Acts as `StateMachine::begin_restore`.
    pub fn begin_restore(&mut self) {
        self.clear();
        self.restore = Some(Restore::default());
    }

    /// Restores further bytes of a [`JournalSnapshot`], which may be split at any byte.
    ///
    /// # Errors
    /// Fails if they are not part of a valid snapshot with this journal's [`crate::ChapterSize`]. The journal
    /// is then empty.
    pub fn restore_piece(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        let mut restore = self.restore.take().ok_or(RestoreError::Incomplete)?;
        restore.unread.extend_from_slice(piece);
        let mut read = 0;
        loop {
            let (rest, offset) = (&restore.unread[read..], restore.offset + read as u64);
            let taken = match &restore.head {
                Some(head) => self.restore_entry(head, rest, offset),
                None => self.restore_head(rest, &mut restore.head),
            };
            match taken.inspect_err(|_| self.clear())? {
                0 => break,
                bytes => read += bytes,
            }
        }
        restore.unread.drain(..read);
        restore.offset += read as u64;
        self.restore = Some(restore);
        Ok(())
    }

    /// Restores the head and the losses. Returns their size, or 0 if they have not arrived completely.
    fn restore_head(
        &mut self,
        bytes: &[u8],
        restored: &mut Option<Box<Head>>,
    ) -> Result<usize, RestoreError> {
        let Ok((head, rest)) = Head::read_from_prefix(bytes) else {
            return Ok(0);
        };
        if head.magic == MAGIC && head.version.get() != VERSION {
            return Err(RestoreError::Version(head.version.get()));
        }
        let (count, horizon) = (head.losses.get() as usize, head.horizon.rows.get());
        let is_sound = head.magic == MAGIC
            && head.row_bits.get() == self.size.row_bits
            && head.chapter_bytes.get() as usize == self.size.bytes
            && count <= LOSSES_MAX
            && head.chapters.get() < HISTORY_ROWS_MAX >> self.size.row_bits
            && head.records[1].get().max(horizon) < HISTORY_ROWS_MAX
            && head.records[0].get() <= head.records[1].get()
            && horizon.is_multiple_of(self.tiering.volume_rows() as u64);
        is_sound.then_some(()).ok_or(RestoreError::Malformed(0))?;
        let Ok((losses, rest)) = <[LostRows]>::ref_from_prefix_with_elems(rest, count) else {
            return Ok(0);
        };
        self.tiering.horizon = head.horizon;
        self.tiering.origin = Some(head.origin).filter(|origin| origin.time.get() != 0);
        if !self.tiering.accept_loss(losses) {
            return Err(RestoreError::Malformed(size_of::<Head>() as u64));
        }
        (self.open.first, self.digest) = (head.records[0].get(), head.digests[0].get());
        self.open.digest_before = self.digest;
        *restored = Some(Box::new(head));
        Ok(bytes.len() - rest.len())
    }

    /// Appends the record at the start of `bytes`. Returns its size, or 0 if it has not arrived completely.
    fn restore_entry(&mut self, head: &Head, bytes: &[u8], at: u64) -> Result<usize, RestoreError> {
        let Ok((length, rest)) = U32::read_from_prefix(bytes) else {
            return Ok(0);
        };
        let (length, malformed) = (length.get() as usize, RestoreError::Malformed(at));
        if length > ENTRY_BYTES_MAX || self.len() >= head.records[1].get() {
            return Err(malformed);
        }
        let Some(entry) = rest.get(..length) else {
            return Ok(0);
        };
        let record = Record::parse(self.len(), entry).ok_or(malformed)?;
        self.append(record.keys(), record.bytes)
            .map_err(|_| malformed)?;
        Ok(size_of::<U32>() + length)
    }

    /// Acts as `StateMachine::end_restore`.
    ///
    /// # Errors
    /// Fails if a piece or a chapter is missing, or if they are inconsistent. The journal is then empty.
    pub fn end_restore(&mut self) -> Result<(), RestoreError> {
        let restore = self.restore.take().ok_or(RestoreError::Incomplete)?;
        self.attach_restored(restore).inspect_err(|_| self.clear())
    }

    fn attach_restored(&mut self, mut restore: Restore) -> Result<(), RestoreError> {
        let head = restore.head.ok_or(RestoreError::Incomplete)?;
        if self.len() < head.records[1].get() {
            return Err(RestoreError::Incomplete);
        }
        // The horizon and the number of chapters determine which chapters a snapshot needs.
        self.mapped = Mapped::starting_at(head.chapters.get());
        let needed = self.first_chapter()..head.chapters.get();
        self.mapped = Mapped::starting_at(needed.start);
        for number in needed {
            let file = restore.chapters.remove(&number);
            let file = file.ok_or(RestoreError::MissingChapter(number))?;
            self.mapped.add(file, self.size.row_bits)?;
        }
        let is_sound = restore.unread.is_empty()
            && self.digest == head.digests[1].get()
            && self.mapped.chain() == head.chain.get()
            && self.mapped.end_position() == head.records[0].get()
            && self.tiering.rows() <= self.rows();
        is_sound.then_some(()).ok_or(RestoreError::Malformed(0))
    }
}
