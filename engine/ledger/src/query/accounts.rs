//! The lookup and the query for accounts. A read runs in time slices, between which the balances may
//! change.

use std::collections::BTreeMap;

use zerocopy::little_endian::U128;
use zerocopy::{FromBytes, IntoBytes};

use crate::memory::account_state::AccountState;
use crate::memory::segment_index::SEGMENT_ROWS;
use crate::query::walk::{STEP_ROWS, Walk};
use crate::query::{ROW, known};
use crate::records::filter::QueryFilter;
use crate::records::limits::RESULTS_MAX;
use crate::records::transaction::{ID_EXISTS, ID_INTENDED};
use crate::tables::account_table::{AccountRow, AccountTable};
use crate::tables::active_rules::Permit;
use crate::tables::books::Books;
use crate::tables::cursors::{Cursor, Slice, Table, View};

/// The number of ids that one step of a lookup searches for. Their rows are prefetched together.
const STEP_IDS: usize = 32;

/// Begins `lookup_accounts`, which skips unknown ids.
pub(crate) fn lookup(books: &Books, permit: Permit) -> Box<dyn Cursor> {
    Box::new(Lookup {
        permit,
        rows: Vec::new(),
        accounts: books.accounts.len(),
    })
}

/// Begins `check_account_ids`. The reply reveals no more than any client could learn by trying to create the accounts.
pub(crate) fn check_ids() -> Box<dyn Cursor> {
    crate::query::each_id(|books, id| {
        Some(match books.present_or_former(id) {
            Some(_) => ID_EXISTS,
            None if books.transactions.intents.escrow(id).is_some() => ID_INTENDED,
            None => 0,
        })
    })
}

/// A lookup of accounts. If commands were applied between its slices, its last slice copies the accounts again. That is
/// quick, because their rows and the reply are in the CPU cache by then.
///
/// So this read, which is the most common one, need not be notified of each change to an account.
struct Lookup {
    permit: Permit,
    /// The row of each id that was searched for.
    rows: Vec<Option<AccountRow>>,
    /// The number of accounts at the first slice.
    accounts: usize,
}

impl Cursor for Lookup {
    fn advance(&mut self, slice: &mut Slice<'_>) -> bool {
        let accounts = &slice.books.accounts;
        let ids = <[U128]>::ref_from_bytes(slice.body).unwrap_or_default();
        let append = |row: Option<AccountRow>, reply: &mut Vec<u8>| {
            if let Some(row) = row.filter(|row| self.permit.shows(accounts.row(*row).ledger)) {
                reply.extend_from_slice(accounts.row(row).to_wire().as_bytes());
            }
        };
        for step in ids[self.rows.len()..].chunks(STEP_IDS) {
            accounts.prefetch_to_read(step);
            for row in step.iter().map(|id| accounts.find(id.get())) {
                append(row, slice.reply);
                self.rows.push(row);
            }
            if !(slice.spend)(4 * step.len()) && self.rows.len() < ids.len() {
                return false;
            }
        }
        if slice.has_changed {
            slice.reply.clear();
            let has_grown = accounts.len() > self.accounts;
            for (row, id) in self.rows.iter().zip(ids) {
                let row = row.or_else(|| has_grown.then(|| accounts.find(id.get()))?);
                append(row, slice.reply);
            }
        }
        true
    }

    fn view(&self) -> View {
        View::Latest
    }
}

/// Begins `query_accounts`.
pub(crate) fn query(books: &Books, filter: &QueryFilter, permit: Permit) -> Box<dyn Cursor> {
    let mut filter = *filter;
    if filter.flags & QueryFilter::CREATED_HERE != 0 && books.ownership.own.is_some() {
        filter.flags &= !QueryFilter::CREATED_HERE;
        return created_here(books, filter, permit.within(None));
    }
    let Some(period) = filter.period() else {
        return known(Vec::new());
    };
    let rows = books.accounts.range_within(period);
    Box::new(Query {
        filter,
        permit,
        walk: Walk {
            rows,
            reversed: filter.reversed(),
        },
        left: RESULTS_MAX.min(filter.limit.get() as usize),
        copies: BTreeMap::new(),
        searched_segment: None,
    })
}

/// Begins a query for the accounts that this group has created, including those that a split has moved
/// away. The balances in the reply are meaningless.
fn created_here(books: &Books, filter: QueryFilter, permit: Permit) -> Box<dyn Cursor> {
    let Some(mut period) = filter.period() else {
        return known(Vec::new());
    };
    period.first = period.first.max(books.ownership.inherited.last_account + 1);
    period.last = period.last.min(books.last_account_timestamp());
    let mut left = RESULTS_MAX.min(filter.limit.get() as usize);
    crate::query::cursor(move |slice| {
        loop {
            let accounts = &slice.books.accounts;
            let present = accounts
                .range_within(period)
                .map(|row| *accounts.row(AccountRow(row as u32)));
            let former = slice.books.former_accounts.within(period);
            let is_reversed = filter.flags == QueryFilter::REVERSED;
            let mut step = match is_reversed {
                true => Vec::from_iter(
                    present
                        .rev()
                        .take(STEP_ROWS)
                        .chain(former.rev().take(STEP_ROWS)),
                ),
                false => Vec::from_iter(present.take(STEP_ROWS).chain(former.take(STEP_ROWS))),
            };
            step.sort_by_key(|one| {
                if is_reversed {
                    !one.timestamp
                } else {
                    one.timestamp
                }
            });
            step.truncate(STEP_ROWS);
            for one in step
                .iter()
                .filter(|one| filter.selects_account(one) && permit.shows(one.ledger))
                .take(left)
            {
                slice.reply.extend_from_slice(one.to_wire().as_bytes());
                left -= 1;
            }
            match step.last().filter(|_| left > 0) {
                Some(last) if is_reversed => period.last = last.timestamp - 1,
                Some(last) => period.first = last.timestamp + 1,
                None => return true,
            }
            if !(slice.spend)(2 * STEP_ROWS) {
                return false;
            }
        }
    })
}

struct Query {
    filter: QueryFilter,
    permit: Permit,
    walk: Walk,
    /// The number of results that may still be returned.
    left: usize,
    /// Copies of the matching accounts that changed before the scan reached them, as they were when the read began.
    ///
    /// Only the first `left` of them in scan order are kept, because the reply has no room for more.
    copies: BTreeMap<usize, AccountState>,
    /// The segment of rows for which the index of user data was last consulted. If the search is still in this segment,
    /// it must scan the segment's remaining rows.
    searched_segment: Option<usize>,
}

impl Query {
    /// Moves past the rows of one step, adds those that may match to `rows`, and returns the cost.
    fn step(&mut self, accounts: &AccountTable, rows: &mut Vec<usize>) -> usize {
        let (filter, next) = (self.filter, self.walk.next());
        let values = [
            filter.user_data_128.get(),
            filter.user_data_64.get().into(),
            filter.user_data_32.get().into(),
        ];
        let segment = next / SEGMENT_ROWS;
        if self.searched_segment.replace(segment) != Some(segment)
            && let Some(value) = values.into_iter().find(|value| *value != 0)
            && let Some((listed, read)) = accounts.with_user_data(next, value)
        {
            let passed = self.walk.step_of(SEGMENT_ROWS);
            rows.extend(listed.into_iter().filter(|row| passed.contains(row)));
            return ROW + 2 * read + rows.len();
        }
        let step = self.walk.step();
        let candidates = accounts.candidates(step, filter.ledger.get(), filter.code.get());
        rows.extend(candidates.map(|(row, _)| row));
        1 + rows.len()
    }
}

impl Cursor for Query {
    fn advance(&mut self, slice: &mut Slice<'_>) -> bool {
        let (accounts, filter) = (&slice.books.accounts, self.filter);
        let mut rows = Vec::new();
        while !self.walk.rows.is_empty() && self.left > 0 {
            let cost = self.step(accounts, &mut rows);
            if self.walk.reversed {
                rows.reverse();
            }
            let found = (rows.drain(..))
                .map(|row| (row, accounts.row(AccountRow(row as u32))))
                .filter(|(_, one)| filter.selects_account(one) && self.permit.shows(one.ledger));
            for (row, account) in found.take(self.left) {
                let account = self.copies.remove(&row).unwrap_or(*account);
                slice.reply.extend_from_slice(account.to_wire().as_bytes());
                self.left -= 1;
            }
            if !(slice.spend)(cost) {
                break;
            }
        }
        self.walk.rows.is_empty() || self.left == 0
    }

    fn view(&self) -> View {
        View::Parked(Table::Accounts)
    }

    fn account_changes(&mut self, row: usize, account: &AccountState) {
        if !self.walk.rows.contains(&row)
            || !self.filter.selects_account(account)
            || !self.permit.shows(account.ledger)
        {
            return;
        }
        self.copies.entry(row).or_insert(*account);
        if self.copies.len() > self.left {
            match self.walk.reversed {
                true => self.copies.pop_first(),
                false => self.copies.pop_last(),
            };
        }
    }
}

impl QueryFilter {
    /// Returns whether the account matches every condition other than the time range.
    fn selects_account(&self, account: &AccountState) -> bool {
        (self.user_data_128.get() == 0 || self.user_data_128.get() == account.user_data_128)
            && (self.user_data_64.get() == 0 || self.user_data_64.get() == account.user_data_64)
            && (self.user_data_32.get() == 0 || self.user_data_32.get() == account.user_data_32)
            && (self.ledger.get() == 0 || self.ledger.get() == account.ledger)
            && (self.code.get() == 0 || self.code.get() == account.code)
    }
}
