//! Searches old history for a transfer's id, for a time, or for the end of a pending transfer.

use core::ops::Range;

use journal::volumes::reader::Reader;

use crate::chapter::event_row::EventRow;
use crate::chapter::find_blocks::{Field, Key};
use crate::records::transfer::Transfer;
use crate::volumes::old_chapter::OldEvents;
use crate::volumes::row_format::ends_pending;

/// The searches of old history that depend on the ledger's row format.
pub(crate) trait OldSearches {
    /// Returns the number and the content of the row among `rows` that has this id.
    fn find_id(&self, id: u128, rows: Range<usize>) -> Option<(usize, EventRow)>;

    /// Returns the number of the first row before `end` whose timestamp is at least `timestamp`.
    fn first_since(&self, timestamp: u64, end: usize) -> Option<usize>;

    /// Returns the row among `rows` that has posted, voided or expired this pending transfer.
    fn ending(&self, pending: &Transfer, rows: Range<usize>) -> Option<EventRow>;
}

impl OldSearches for Reader {
    fn find_id(&self, id: u128, rows: Range<usize>) -> Option<(usize, EventRow)> {
        let found = self.search_id(id, &rows, |chapter| chapter.find_id(id));
        found.filter(|(row, _)| rows.contains(row))
    }

    fn first_since(&self, timestamp: u64, end: usize) -> Option<usize> {
        self.search_time(timestamp, end, |chapter| chapter.first_since(timestamp))
    }

    fn ending(&self, pending: &Transfer, rows: Range<usize>) -> Option<EventRow> {
        let account = Key::new(Field::Account, pending.debit_account_id.get());
        self.search_key(&pending.id.to_bytes(), &rows, false, |chapter| {
            let mut candidates = chapter.rows_with(account, rows.clone()).into_iter();
            candidates.find_map(|row| {
                let event = chapter.row(row).filter(ends_pending)?;
                (event.fields().pending_id == pending.id).then_some(event)
            })
        })
    }
}
