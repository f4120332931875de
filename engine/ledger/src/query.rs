//! The lookups and queries for accounts and transfers.
//!
//! - A read changes nothing, and never sees a partly executed command.
//! - A query returns at most [`RESULTS_MAX`] results, in ascending or descending order of time.

pub mod audit;
pub(crate) mod changes;
pub(crate) mod periods;

use core::ops::{ControlFlow, RangeInclusive};

use zerocopy::IntoBytes;
use zerocopy::little_endian::U128;

use crate::chapter::balances::Side;
use crate::chapter::event_row::RowKind;
use crate::chapter::find_blocks::{Field, Key};
use crate::memory::account_state::AccountState;
use crate::records::account::AccountFlags;
use crate::records::filter::{AccountFilter, Period, QueryFilter, TransferFilter};
use crate::records::limits::RESULTS_MAX;
use crate::records::row::TransferRow;
use crate::records::transfer::Transfer;
use crate::tables::books::Books;
use crate::tables::common_values::Wanted;

/// Appends the accounts with these ids to `reply`. Unknown ids are skipped.
pub(crate) fn lookup_accounts(books: &Books, ids: &[U128], reply: &mut Vec<u8>) {
    if books.accounts.is_elsewhere() {
        for id in ids {
            books.accounts.fetch_to_read(id.get());
        }
    }
    for id in ids {
        if let Some(row) = books.accounts.find(id.get()) {
            reply.extend_from_slice(books.accounts.row(row).to_wire().as_bytes());
        }
    }
}

/// Appends the transfers with these ids to `reply`. Unknown ids are skipped.
pub(crate) fn lookup_transfers(books: &Books, ids: &[U128], reply: &mut Vec<u8>) {
    let transfers = &books.transfers;
    // Clients often look transfers up in order of creation, so try the row after the previous match
    // before searching the index.
    let mut last: Option<(u128, TransferRow)> = None;
    for id in ids.iter().map(|id| id.get()) {
        let behind = last.filter(|(before, _)| *before < id);
        let behind = behind.map(|(_, row)| row.0 as usize + 1);
        let behind = behind
            .filter(|row| *row < transfers.len())
            .map(TransferRow::new);
        let found = behind.and_then(|row| {
            let event = transfers.event(row);
            let is_it = event.kind() == RowKind::Transfer && event.fields().id.get() == id;
            is_it.then(|| (row, event.transfer()))
        });
        let found = found.or_else(|| {
            let row = transfers.find_transfer(id)?;
            Some((row, transfers.row(row)))
        });
        if let Some((row, transfer)) = found {
            reply.extend_from_slice(transfer.as_bytes());
            last = Some((id, row));
        }
    }
}

pub(crate) fn account_transfers(books: &Books, filter: &AccountFilter, reply: &mut Vec<u8>) {
    of_account(books, filter, |row| {
        reply.extend_from_slice(books.transfers.row(row).as_bytes());
        true
    });
}

/// Appends an account's balances after each selected transfer to `reply`, provided that the account
/// has the `history` flag.
pub(crate) fn account_balances(books: &Books, filter: &AccountFilter, reply: &mut Vec<u8>) {
    let account = books
        .accounts
        .find(filter.account_id.get())
        .map(|row| books.accounts.row(row));
    if !account.is_some_and(|account| account.flags.has(AccountFlags::HISTORY)) {
        return;
    }
    of_account(books, filter, |row| {
        let transfer = books.transfers.row(row);
        let debits = transfer.debit_account_id == filter.account_id;
        let side = if debits { Side::Debit } else { Side::Credit };
        let balances = books.transfers.balances(row);
        reply.extend_from_slice(balances.to_wire(side, transfer.timestamp.get()).as_bytes());
        true
    });
}

/// Answers `query_accounts`. Ledger and code are indexed, but a search by user data scans the
/// accounts.
pub(crate) fn accounts(books: &Books, filter: &QueryFilter, reply: &mut Vec<u8>) {
    let Some(period) = filter.period() else {
        return;
    };
    let limit = RESULTS_MAX.min(filter.limit.get() as usize);
    let rows = (books.accounts).rows_within(period, filter.ledger.get(), filter.code.get());
    let hand_on = |account: &AccountState| reply.extend_from_slice(account.to_wire().as_bytes());
    if filter.reversed() {
        rows.rev()
            .filter(|row| filter.selects_account(row))
            .take(limit)
            .for_each(hand_on);
    } else {
        rows.filter(|row| filter.selects_account(row))
            .take(limit)
            .for_each(hand_on);
    }
}

/// Answers `query_transfers`: appends the transfers that match the filter to `reply`.
pub(crate) fn transfers(books: &Books, filter: &QueryFilter, reply: &mut Vec<u8>) {
    find(books, filter, &(0..=u128::MAX), reply);
}

/// Answers `find_transfers`: appends the transfers that match the filter and its range of amounts
/// to `reply`.
pub(crate) fn find_transfers(books: &Books, filter: &TransferFilter, reply: &mut Vec<u8>) {
    if let Some(amounts) = filter.amounts() {
        find(books, &filter.query, &amounts, reply);
    }
}

/// Appends the matching transfers to `reply`. It uses the selective user-data index if the filter
/// has user data, and otherwise the block-level index of ledger, code and amount.
fn find(books: &Books, filter: &QueryFilter, amounts: &RangeInclusive<u128>, reply: &mut Vec<u8>) {
    let Some(period) = filter.period() else {
        return;
    };
    let reversed = filter.reversed();
    let limit = filter.limit.get() as usize;
    let mut take = |transfer: &Transfer| {
        let selected =
            filter.selects_transfer(transfer) && amounts.contains(&transfer.amount.get());
        if selected {
            reply.extend_from_slice(transfer.as_bytes());
        }
        selected
    };
    if let Some(key) = filter.key() {
        let search = Search {
            period,
            key,
            reversed,
            limit,
        };
        return search.run(books, |row| take(&books.transfers.row(row)));
    }
    let wanted = Wanted::new(filter.ledger.get(), filter.code.get(), amounts);
    let mut left = limit.min(RESULTS_MAX);
    let range = books.transfers.range_within(period);
    _ = books.read_wanted(range, &wanted, reversed, |event| {
        if event.kind() == RowKind::Transfer && take(&event.transfer()) {
            left -= 1;
        }
        if left == 0 {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    });
}

/// Passes the row of each transfer that an account filter selects to `hand_on`.
fn of_account(books: &Books, filter: &AccountFilter, mut hand_on: impl FnMut(TransferRow) -> bool) {
    let Some(period) = filter.period() else {
        return;
    };
    let key = Key::new(Field::Account, filter.account_id.get());
    let limit = filter.limit.get() as usize;
    let search = Search {
        period,
        key,
        reversed: filter.reversed(),
        limit,
    };
    search.run(books, |row| {
        filter.selects(&books.transfers.row(row)) && hand_on(row)
    });
}

/// The parameters of an index search over the transfers.
struct Search {
    period: Period,
    key: Key,
    reversed: bool,
    limit: usize,
}

impl Search {
    /// Passes each candidate transfer to `take` once, until `take` has accepted as many as the
    /// limit allows.
    fn run(&self, books: &Books, mut take: impl FnMut(TransferRow) -> bool) {
        let mut left = self.limit.min(RESULTS_MAX);
        let mut seen = None;
        let visit = |row| {
            let first = seen.replace(row) != Some(row);
            let row = TransferRow::new(row);
            let transfer = books.transfers.event(row).kind() == RowKind::Transfer;
            if first && transfer && take(row) {
                left -= 1;
            }
            if left == 0 {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        };
        let range = books.transfers.range_within(self.period);
        _ = books.visit(range, self.key, self.reversed, visit);
    }
}

impl QueryFilter {
    /// Returns the index key for the first user-data field that the filter sets, or `None` if it
    /// sets none.
    fn key(&self) -> Option<Key> {
        let user_data = [
            (Field::UserData128, self.user_data_128.get()),
            (Field::UserData64, self.user_data_64.get().into()),
            (Field::UserData32, self.user_data_32.get().into()),
        ];
        let (field, value) = user_data.into_iter().find(|(_, value)| *value != 0)?;
        Some(Key::new(field, value))
    }

    /// Returns whether the account matches every condition other than the time range.
    fn selects_account(&self, account: &AccountState) -> bool {
        (self.user_data_128.get() == 0 || self.user_data_128.get() == account.user_data_128)
            && (self.user_data_64.get() == 0 || self.user_data_64.get() == account.user_data_64)
            && (self.user_data_32.get() == 0 || self.user_data_32.get() == account.user_data_32)
            && (self.ledger.get() == 0 || self.ledger.get() == account.ledger)
            && (self.code.get() == 0 || self.code.get() == account.code)
    }
}
