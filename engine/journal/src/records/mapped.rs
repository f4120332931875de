//! The chapter files that a journal reads its records from. Only the newest of them are kept in
//! memory (mapped).

use std::collections::VecDeque;

use machine::state_machine::RestoreError;

use crate::chapter::chapter_order::Shape;
use crate::chapter::{Attached, ChapterFile};
use crate::records::chapter_format::positions_in;

pub(crate) struct Mapped {
    shape: Shape,
    /// The mapped chapters, oldest first. The newest attached chapter is always among them.
    pub(crate) files: VecDeque<ChapterFile>,
}

impl Mapped {
    /// Creates a set whose next chapter has this number.
    pub(crate) fn starting_at(number: u64) -> Self {
        Self {
            shape: Shape::WITHOUT_INDEXES.after(number),
            files: VecDeque::new(),
        }
    }

    /// Returns the number of attached chapters.
    pub(crate) fn end(&self) -> u64 {
        self.shape.count()
    }

    /// Returns the number of the oldest mapped chapter.
    pub(crate) fn first(&self) -> u64 {
        self.end() - self.files.len() as u64
    }

    /// Returns the position of the oldest mapped record.
    pub(crate) fn first_position(&self) -> u64 {
        (self.files.front()).map_or(0, |file| positions_in(file.footer()).start)
    }

    /// Returns the position after the last attached record.
    pub(crate) fn end_position(&self) -> u64 {
        (self.files.back()).map_or(0, |file| positions_in(file.footer()).end)
    }

    /// Returns the checksum of the newest footer, which covers all chapters.
    pub(crate) fn chain(&self) -> u128 {
        (self.files.back()).map_or(0, |file| file.footer().checksum.get())
    }

    /// Attaches a chapter, provided that its number, its first position and its previous checksum all continue from the
    /// last chapter.
    pub(crate) fn add(&mut self, file: ChapterFile, row_bits: u32) -> Result<(), RestoreError> {
        let footer = file.footer();
        let follows_old_history = self.files.is_empty() && self.end() > 0;
        let continues = footer.previous.get() == self.chain()
            && positions_in(footer).start == self.end_position();
        let fits = file.name() == self.shape.next() && footer.row_bits.get() == row_bits;
        if !(fits && (continues || follows_old_history)) {
            return Err(RestoreError::Malformed(0));
        }
        self.shape.add(file.name());
        self.files.push_back(file);
        Ok(())
    }

    /// Replaces an attached chapter with another copy of it.
    pub(crate) fn replace(&mut self, file: ChapterFile) -> Result<(), RestoreError> {
        let Some(at) = file.name().ordinal.checked_sub(self.first()) else {
            return Ok(());
        };
        let own = self.files.get_mut(at as usize);
        let own = own.filter(|own| own.footer() == file.footer());
        *own.ok_or(RestoreError::Malformed(0))? = file;
        Ok(())
    }

    pub(crate) fn unmap_before(&mut self, number: u64) {
        let count = number.saturating_sub(self.first());
        self.files.drain(..count as usize);
    }
}

impl Attached for Mapped {
    fn shape(&self) -> &Shape {
        &self.shape
    }

    fn mapped(&self, ordinal: u64) -> Option<&ChapterFile> {
        self.files.get(ordinal.checked_sub(self.first())? as usize)
    }
}
