//! Lets a reader of the change stream skip the rows that do not name its account.
//!
//! The index by account finds transfers, expiries and changes of an attachment. Changes of a credit limit are found by
//! following the link from each change to the previous one.

use core::ops::{ControlFlow, Range};

use crate::chapter::event_row::EventRow;
use crate::chapter::find_blocks::{Field, Key};
use crate::query::periods::side;
use crate::query::walk::Walk;
use crate::records::account::AccountFlags;
use crate::records::row::TransferRow;
use crate::tables::active_rules::Permit;
use crate::tables::books::Books;
use crate::tables::cursors::Slice;
use crate::tables::limit_table::NO_CHANGE;

/// The maximum number of credit-limit changes that are found by following their links. Older rows are scanned instead.
const LINKS_MAX: usize = 64;

#[derive(Clone)]
pub(super) struct OfAccount {
    id: u128,
    /// False if the reader may see no change of the account.
    is_known: bool,
    /// The rows before this one must be scanned, because no index or link finds the account's changes there.
    scanned_end: usize,
    /// The rows that change the account's credit limit, from `scanned_end` on, newest first.
    limits: Vec<usize>,
}

impl OfAccount {
    /// Prepares a read that begins at the row `start`.
    pub(super) fn new(books: &Books, id: u128, start: usize, permit: &Permit) -> Self {
        let (rows, account) = (books.transfers.len(), books.present_or_former(id));
        let account = account.filter(|one| start < rows && permit.shows(one.ledger));
        let mut own = Self {
            id,
            is_known: account.is_some(),
            scanned_end: 0,
            limits: Vec::new(),
        };
        let Some(account) = account else {
            return own;
        };
        let newest = match books.accounts.find(id) {
            Some(_) => books.credit_limits.of(&account).map(|limit| limit.change),
            None => books.credit_limits.change_of_moved(id),
        };
        let limited = AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS
            | AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS;
        // A split below format level 7 has dropped the link to the last change of the account's limit.
        if newest.is_none() && account.flags.has(limited) && books.accounts.find(id).is_none() {
            own.scanned_end = rows;
        }
        let event = |row| books.transfers.event(TransferRow::new(row));
        let mut next = newest.filter(|row| *row != NO_CHANGE);
        while let Some(row) = next.map(|row| row as usize)
            && row >= start.max(own.scanned_end)
        {
            if own.limits.len() == LINKS_MAX {
                own.scanned_end = row + 1;
            } else {
                own.limits.push(row);
                next = event(row).limit_before().map(|before| before.0);
            }
        }
        own
    }

    pub(super) fn is_named_by(&self, event: &EventRow) -> bool {
        let has_one_account = event.as_limit().is_some() || event.is_attachment_change();
        side(event, self.id).is_some()
            || has_one_account && event.fields().debit_account_id == self.id
    }

    /// Advances the start of `rows` to the next row that may name the account. If there is none, it advances to the
    /// last row, so that the reader gets a cursor there. Returns false if the time slice is used up.
    pub(super) fn skip(&self, slice: &mut Slice<'_>, rows: &mut Range<usize>) -> bool {
        let limit = self.limits.iter().rfind(|row| **row >= rows.start);
        let end = limit.map_or(rows.end - 1, |row| *row);
        if rows.start < self.scanned_end || rows.start == end {
            return true;
        }
        if !self.is_known {
            rows.start = end;
            return true;
        }
        let mut walk = Walk {
            rows: rows.start..end,
            reversed: false,
        };
        let mut found = None;
        let is_done = walk.by_key(slice, Key::new(Field::Account, self.id), |row, _| {
            found = Some(row.0 as usize);
            ControlFlow::Break(())
        });
        rows.start = found.unwrap_or(walk.rows.start);
        // A search may finish just as its time slice runs out.
        found.is_some() || is_done && (slice.spend)(1)
    }
}
