//! Finds the transactions that have created given accounts.
//!
//! An account has no link to its transaction. But the transaction's record holds the timestamps of the accounts that it
//! created. So the wanted record is the first whose last timestamp is not before the account's. The transfer table is
//! indexed only by the times of transfers, and a bulk load of accounts puts millions of rows between two transfers. An
//! exponential search finds the record among those rows.

use core::ops::Range;

use zerocopy::IntoBytes;
use zerocopy::little_endian::U128;

use crate::chapter::event_row::{EventRow, RowKind};
use crate::query::cut::span_of;
use crate::query::{ROW, cursor};
use crate::records::cut::{CutStep, Span};
use crate::records::filter::Period;
use crate::records::row::TransferRow;
use crate::records::transaction::Framed;
use crate::tables::active_rules::Permit;
use crate::tables::books::Books;
use crate::tables::cursors::{Cursor, Slice};

pub(super) fn begin(books: &Books, permit: Permit) -> Box<dyn Cursor> {
    let mut creators = Creators {
        permit,
        done: 0,
        row: books.ownership.inherited.rows as usize,
        search: None,
        latest: Span::NONE,
        unlisted: None,
    };
    cursor(move |slice| creators.advance(slice))
}

/// One pass through the table of transfers, which skips to the time of each account in turn.
#[derive(Clone)]
struct Creators {
    permit: Permit,
    /// The number of accounts for which the search is finished.
    done: usize,
    /// The next row that may be the record for an account.
    row: usize,
    search: Option<Search>,
    /// The range of timestamps in the transaction record that was read last. The transaction's number is kept too, if
    /// the transaction spans groups and is not yet in the reply.
    latest: Span,
    unlisted: Option<U128>,
}

impl Creators {
    fn advance(&mut self, slice: &mut Slice<'_>) -> bool {
        let (books, Some(CutStep::Creators(ids))) = (slice.books, CutStep::parse(slice.body))
        else {
            return true;
        };
        let reader = &books.transfers.rows().old().reader;
        while let Some(id) = ids.get(self.done) {
            let account = books.present_or_former(id.get());
            let account = account.filter(|account| self.permit.shows(account.ledger));
            let time = account.map_or(0, |account| account.timestamp);
            if self.latest.last >= time || !reader.skipping_losses(|| self.step(books, time)) {
                let is_creator = Span::any_has(&[self.latest], time);
                let number = self.unlisted.take_if(|_| is_creator);
                slice.reply.extend_from_slice(number.as_slice().as_bytes());
                (self.done, self.search) = (self.done + 1, None);
            }
            if !(slice.spend)(ROW) {
                return false;
            }
        }
        true
    }

    /// Reads one row in the search for the transaction that created the account with this timestamp. Returns false if
    /// no transaction did.
    fn step(&mut self, books: &Books, time: u64) -> bool {
        let first = self.row;
        let search = (self.search).get_or_insert_with(|| Search::new(books, first, time));
        if !search.rows.is_empty() {
            search.step(books, time);
            self.row = search.rows.start;
            return true;
        } else if self.row >= search.end {
            return false;
        }
        let event = books.transfers.event(TransferRow::new(self.row));
        if let Some(record) = event.as_record()
            && let Some(span) = span_of(&record)
        {
            let has_chain = record.is_within_cluster() && record.groups > 0;
            (self.latest, self.unlisted) = (span, has_chain.then_some(event.fields().id));
        }
        self.row += 1;
        true
    }
}

/// A search for the first row of the transfer table that is not older than an account.
#[derive(Clone)]
struct Search {
    /// The rows whose age is still unknown.
    rows: Range<usize>,
    /// The row of the first transfer that is newer than the account.
    end: usize,
    /// The greatest distance of the next probe from the end of `rows`.
    stride: usize,
    /// The number of rows without a timestamp that the current probe has skipped.
    passed: usize,
}

impl Search {
    fn new(books: &Books, first: usize, time: u64) -> Self {
        let instant = Period {
            first: time,
            last: time,
        };
        let end = books.transfers.range_within(instant).start;
        Self {
            rows: first..end,
            end,
            stride: 1,
            passed: 0,
        }
    }

    fn step(&mut self, books: &Books, time: u64) {
        let probe = self.rows.end - self.stride.min(self.rows.len().div_ceil(2));
        let row = probe + std::mem::take(&mut self.passed);
        match time_of(&books.transfers.event(TransferRow::new(row))) {
            Some(own) if own < time => self.rows.start = row + 1,
            None if row + 1 < self.rows.end => self.passed = row + 1 - probe,
            _ => (self.rows.end, self.stride) = (probe, self.stride.saturating_mul(2)),
        }
    }
}

/// Returns the time of a transfer or an expiry, or that of the last event of a posted transaction.
fn time_of(event: &EventRow) -> Option<u64> {
    match event.kind() {
        RowKind::Spent => Some(span_of(&event.as_record()?)?.last.get()),
        RowKind::Transfer | RowKind::Expiry => Some(event.fields().timestamp.get()),
    }
}
