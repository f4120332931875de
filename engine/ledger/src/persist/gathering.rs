//! Gathers the input of a chapter (an immutable file of history), so that another thread can write the
//! chapter.
//!
//! Finished rows never change, so that thread reads them in place, and the ledger's thread copies nothing.

use std::sync::{Arc, Mutex, PoisonError};

use journal::chapter::block_index::Block;
use journal::chapter::{Name, Previous};

use crate::chapter::Chapter;
use crate::persist::chapter_writer::room::Room;
use crate::replay::index_merge::IndexMerge;
use crate::tables::books::Books;
use crate::tables::event_rows::LentRows;

/// A pool of free buffers for chapter writers, to which any thread may return buffers. The buffers hold megabytes, and
/// allocating them would take longer than filling them.
#[derive(Clone, Default)]
pub(crate) struct Pool(Arc<Mutex<Vec<Room>>>);

impl Pool {
    pub(crate) fn take(&self) -> Room {
        let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.pop().unwrap_or_default()
    }

    pub(crate) fn give_back(&self, room: Room) {
        let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.push(room);
    }

    pub(crate) fn bytes(&self) -> usize {
        let waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.iter().map(Room::bytes).sum()
    }
}

/// The input from which one chapter is written.
pub(crate) struct Gathered {
    pub(crate) name: Name,
    /// The base-2 logarithm of the number of rows in a tier-0 chapter.
    pub(crate) row_bits: u32,
    pub(crate) is_packed: bool,
    pub(crate) previous: Previous,
    /// The rows of a tier-0 chapter. Chapters of higher tiers have none.
    pub(crate) rows: Option<LentRows>,
    /// The in-memory indexes of those rows by account and user data. The list is empty unless all of them were built.
    pub(crate) blocks: Vec<Arc<Block>>,
    pub(crate) merge: IndexMerge,
}

impl Gathered {
    /// Returns whether the new chapter's index records which blocks contain each ledger, code and
    /// amount magnitude. Only packed rows are divided into blocks, so all rows that the chapter covers
    /// must be packed.
    pub(crate) fn has_common_values(&self) -> bool {
        match self.name.tier {
            0 => self.is_packed,
            _ => self.merge.lower.iter().all(Chapter::has_common_values),
        }
    }

    /// Gathers the input of the named chapter.
    pub(crate) fn of(books: &mut Books, name: Name, previous: Previous) -> Self {
        let rows = books.transfers.rows_mut();
        let row_bits = rows.chapter_set().row_bits().unwrap_or(0);
        let first = (name.ordinal as usize) << row_bits;
        let has_rows = name.tier == 0;
        let own = first..first + (usize::from(has_rows) << row_bits);
        Self {
            name,
            row_bits,
            is_packed: has_rows && rows.is_packed(first),
            previous,
            blocks: books.blocks.lend(own.clone()),
            rows: has_rows.then(|| rows.lend(own)),
            merge: match has_rows {
                true => IndexMerge::default(),
                false => IndexMerge::of(rows, name),
            },
        }
    }

    /// Returns the rows that the writer reads. Only a tier-0 chapter has any.
    pub(crate) const fn lent(&self) -> &LentRows {
        self.rows.as_ref().expect("only tier 0 reads its own rows")
    }
}
