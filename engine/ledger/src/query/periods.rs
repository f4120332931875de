//! The queries for an account's balances at a given time and for its sums per period.

use core::ops::ControlFlow;

use zerocopy::IntoBytes;

use crate::chapter::balances::Side;
use crate::chapter::event_row::{EventRow, RowKind};
use crate::chapter::find_blocks::{Field, Key};
use crate::memory::account_state::AccountState;
use crate::records::filter::Period;
use crate::records::limits::{RESULTS_MAX, SUMS_VISITS_MAX, TIMESTAMP_MAX};
use crate::records::period::{AccountSums, BalanceAt, Moment, SumsFilter};
use crate::records::row::TransferRow;
use crate::records::transfer::TransferFlags;
use crate::tables::books::Books;

/// Answers `get_balances_at`. An account that did not exist at the requested time is omitted from
/// the reply.
pub(crate) fn balances_at(books: &Books, moments: &[Moment], reply: &mut Vec<u8>) {
    for moment in moments.iter().filter(|moment| moment.reserved.get() == 0) {
        if let Some(balance) = balance_at(books, moment) {
            reply.extend_from_slice(balance.as_bytes());
        }
    }
}

fn balance_at(books: &Books, moment: &Moment) -> Option<BalanceAt> {
    let account = books
        .accounts
        .row(books.accounts.find(moment.account_id.get())?);
    let last = match moment.timestamp.get() {
        0 => TIMESTAMP_MAX,
        timestamp => timestamp.min(TIMESTAMP_MAX),
    };
    if account.timestamp > last {
        return None;
    }
    let until = Period { first: 1, last };
    let (sums, changed) = match last_change(books, account, until) {
        Some((row, side)) => (
            books.transfers.balances(row).side(side),
            books.transfers.event(row).fields().timestamp.get(),
        ),
        None => ([0; 4], account.timestamp),
    };
    Some(BalanceAt {
        account_id: moment.account_id,
        debits_pending: sums[0].into(),
        debits_posted: sums[1].into(),
        credits_pending: sums[2].into(),
        credits_posted: sums[3].into(),
        timestamp: moment.timestamp,
        changed: changed.into(),
    })
}

/// Returns whether the row debits or credits the account, or `None` if it does neither.
fn side(row: &EventRow, account: u128) -> Option<Side> {
    let fields = row.fields();
    if row.kind() == RowKind::Spent {
        None
    } else if fields.debit_account_id.get() == account {
        Some(Side::Debit)
    } else if fields.credit_account_id.get() == account {
        Some(Side::Credit)
    } else {
        None
    }
}

/// Returns the last row within `period` that debits or credits the account, and which of the two it
/// does.
fn last_change(
    books: &Books,
    account: &AccountState,
    period: Period,
) -> Option<(TransferRow, Side)> {
    let mut found = None;
    let range = books.transfers.range_within(period);
    let key = Key::new(Field::Account, account.id);
    _ = books.visit(range, key, true, |row| {
        let row = TransferRow::new(row);
        match side(&books.transfers.event(row), account.id) {
            Some(side) => {
                found = Some((row, side));
                ControlFlow::Break(())
            }
            None => ControlFlow::Continue(()),
        }
    });
    found
}

/// Answers `get_account_sums`: appends the sums and counts of an account's transfers for each
/// period.
pub(crate) fn account_sums(books: &Books, filter: &SumsFilter, reply: &mut Vec<u8>) {
    let Some(period) = filter.period() else {
        return;
    };
    let account = filter.account_id.get();
    let mut records = Records {
        interval: filter.interval.get(),
        left: RESULTS_MAX.min(filter.limit.get() as usize),
        open: None,
        reply,
    };
    let (mut visits, mut seen) = (0, None);
    let range = books.transfers.range_within(period);
    let key = Key::new(Field::Account, account);
    _ = books.visit(range, key, false, |row| {
        if seen.replace(row) == Some(row) {
            return ControlFlow::Continue(());
        }
        let event = &*books.transfers.event(TransferRow::new(row));
        let timestamp = event.fields().timestamp.get();
        visits += 1;
        if visits > SUMS_VISITS_MAX {
            records.stop_at(timestamp);
            return ControlFlow::Break(());
        }
        match side(event, account) {
            Some(side) if counts(event, filter.code.get()) => records.count(event, side, timestamp),
            _ => ControlFlow::Continue(()),
        }
    });
    records.close();
}

/// Returns whether a row counts towards the sums. Voids, expiries and spent ids do not, and neither
/// do transfers that fail the code filter.
fn counts(event: &EventRow, code: u16) -> bool {
    event.kind() == RowKind::Transfer
        && !event.has(TransferFlags::VOID_PENDING_TRANSFER)
        && (code == 0 || event.fields().code.get() == code)
}

/// Accumulates the sums of one period at a time, and appends them to the reply.
struct Records<'a> {
    interval: u64,
    left: usize,
    /// The number of the period that is being accumulated, and its sums so far.
    open: Option<(u64, AccountSums)>,
    reply: &'a mut Vec<u8>,
}

impl Records<'_> {
    /// Adds a transfer to the sums of its period. Breaks if it would start a period beyond the
    /// limit on records.
    fn count(&mut self, event: &EventRow, side: Side, timestamp: u64) -> ControlFlow<()> {
        let period = timestamp.checked_div(self.interval).unwrap_or(0);
        if self
            .open
            .as_ref()
            .is_some_and(|(other, _)| *other != period)
        {
            if self.left == 1 {
                self.stop_at(timestamp);
                return ControlFlow::Break(());
            }
            self.close();
            self.left -= 1;
        }
        let (_, sums) = self.open.get_or_insert_with(|| {
            let sums = AccountSums {
                timestamp_first: timestamp.into(),
                ..AccountSums::default()
            };
            (period, sums)
        });
        sums.timestamp_last = timestamp.into();
        add(sums, event, side);
        ControlFlow::Continue(())
    }

    /// Notes in the last record that the client must continue at this timestamp.
    fn stop_at(&mut self, timestamp: u64) {
        let (_, sums) = self.open.get_or_insert_default();
        sums.next = timestamp.into();
    }

    /// Appends the record of the current period to the reply.
    fn close(&mut self) {
        if let Some((_, sums)) = self.open.take() {
            self.reply.extend_from_slice(sums.as_bytes());
        }
    }
}

fn add(sums: &mut AccountSums, event: &EventRow, side: Side) {
    let transfer = event.transfer();
    let (flags, amount) = (transfer.flags(), transfer.amount.get());
    let reserves = flags.has(TransferFlags::PENDING);
    let (count, sum) = match (reserves, side) {
        (false, Side::Debit) => (&mut sums.debits_count, &mut sums.debits_posted),
        (false, Side::Credit) => (&mut sums.credits_count, &mut sums.credits_posted),
        (true, Side::Debit) => (&mut sums.debits_reserved_count, &mut sums.debits_reserved),
        (true, Side::Credit) => (&mut sums.credits_reserved_count, &mut sums.credits_reserved),
    };
    *count = (count.get() + 1).into();
    *sum = sum.get().saturating_add(amount).into();
}
