//! The reads about pending transfers (holds). One lists an account's open holds, and the other finds the row that ended
//! a hold.

use core::ops::ControlFlow;
use std::collections::BTreeMap;

use zerocopy::IntoBytes;
use zerocopy::little_endian::U128;

use super::walk::Walk;
use super::{ROW, known};
use crate::chapter::event_row::{EventRow, RowKind};
use crate::chapter::find_blocks::{Field, Key};
use crate::memory::segment_index::SEGMENT_ROWS;
use crate::records::detail_lookup::DetailPart;
use crate::records::details::HoldState;
use crate::records::filter::{AccountFilter, Period};
use crate::records::limits::{RESULTS_MAX, TIMESTAMP_MAX};
use crate::records::row::TransferRow;
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::account_table::AccountRow;
use crate::tables::books::Books;
use crate::tables::cursors::{Cursor, Slice};
use crate::volumes::searches::OldSearches;

/// Begins `get_open_holds`. All open pending transfers are in memory.
pub(crate) fn open(books: &Books, filter: AccountFilter) -> Box<dyn Cursor> {
    let account = books.accounts.find(filter.account_id.get());
    let Some((mut period, account)) = filter.period().zip(account) else {
        return known(Vec::new());
    };
    // A hold that is created during the scan may take a slot that the scan has already passed. Exclude all such holds
    // from this page, so that the next page finds every one of them.
    period.last = period.last.min(books.transfers.last_timestamp());
    let slots = Walk {
        rows: 0..books.pendings.slots(),
        reversed: false,
    };
    Box::new(OpenHolds {
        filter,
        account,
        period,
        slots,
        found: BTreeMap::new(),
    })
}

struct OpenHolds {
    filter: AccountFilter,
    account: AccountRow,
    period: Period,
    slots: Walk,
    /// The matching holds found so far that come first in the reply's order. No more than the filter's limit are kept.
    found: BTreeMap<u64, Transfer>,
}

impl Cursor for OpenHolds {
    fn advance(&mut self, slice: &mut Slice<'_>) -> bool {
        let (pendings, filter) = (&slice.books.pendings, self.filter);
        let limit = RESULTS_MAX.min(filter.limit.get() as usize);
        while !self.slots.rows.is_empty() {
            let slots = self.slots.step_of(SEGMENT_ROWS);
            let cost = pendings.of_account(self.account, slots, |row, slot| {
                let rank = if filter.reversed() { !row.0 } else { row.0 };
                let last = self.found.last_key_value().map(|(last, _)| *last);
                if self.found.len() == limit && Some(rank) > last {
                    return;
                }
                let hold = pendings.transfer(slot);
                let times = self.period.first..=self.period.last;
                if filter.selects(hold) && times.contains(&hold.timestamp.get()) {
                    let flags = hold.flags & !TransferFlags::OF_ROW.0;
                    self.found.insert(rank, Transfer { flags, ..*hold });
                }
                if self.found.len() > limit {
                    self.found.pop_last();
                }
            });
            if !(slice.spend)(ROW + cost) {
                return false;
            }
        }
        self.found
            .values()
            .for_each(|hold| slice.reply.extend_from_slice(hold.as_bytes()));
        true
    }
}

/// The search for the row that has posted, voided or expired a pending transfer.
#[derive(Clone)]
pub(super) struct EndSearch {
    id: U128,
    account: Key,
    walk: Walk,
    found: Option<EventRow>,
}

impl EndSearch {
    pub(super) fn new(
        books: &Books,
        row: TransferRow,
        pending: &Transfer,
        state: HoldState,
    ) -> Self {
        let (table, mut first) = (books.transfers.rows(), row.0 as usize);
        // Only old history has an index of such rows. Newer rows are searched by account.
        let unmapped = first..table.chapter_set().first_row();
        let found = (!unmapped.is_empty())
            .then(|| table.old().reader.ending(pending, unmapped.clone()))
            .flatten();
        if let Some(due) = pending
            .expires_at()
            .filter(|_| state == HoldState::Expired && found.is_none())
        {
            first = books
                .transfers
                .range_within(Period {
                    first: due,
                    last: TIMESTAMP_MAX,
                })
                .start;
        }
        // The account with the lower turnover is likely to have fewer rows.
        let turnover = |id: &U128| {
            let account = books.accounts.row(books.accounts.find(id.get())?);
            Some(account.debits_posted.saturating_add(account.credits_posted))
        };
        let account = core::cmp::min_by_key(
            pending.debit_account_id,
            pending.credit_account_id,
            turnover,
        );
        let walk = Walk {
            rows: first.max(unmapped.end)..books.transfers.len(),
            reversed: false,
        };
        Self {
            id: pending.id,
            account: Key::new(Field::Account, account.get()),
            walk,
            found,
        }
    }

    /// Continues the search. Returns true once it has written how the hold ended into `part`.
    pub(super) fn advance(&mut self, slice: &mut Slice<'_>, part: &mut DetailPart) -> bool {
        let transfers = &slice.books.transfers;
        let is_done = self.found.is_some()
            || self.walk.by_key(slice, self.account, |row, _| {
                let event = transfers.event(row);
                if event.kind() == RowKind::Spent
                    || event.has(TransferFlags::PENDING)
                    || event.fields().pending_id != self.id
                {
                    return ControlFlow::Continue(());
                }
                self.found = Some(*event);
                ControlFlow::Break(())
            });
        if let Some(end) = &self.found {
            (part.ended_by, part.ended_at) = (end.fields().id, end.fields().timestamp);
        }
        is_done
    }
}
