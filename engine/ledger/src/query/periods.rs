//! The queries for an account's balances at a given time and for its sums per period.

use core::ops::ControlFlow;

use zerocopy::{FromBytes, IntoBytes};

use crate::chapter::balances::Side;
use crate::chapter::event_row::{EventRow, RowKind};
use crate::chapter::find_blocks::{Field, Key};
use crate::memory::account_state::AccountState;
use crate::query::walk::{Left, Walk};
use crate::query::{SEARCH, cursor, known};
use crate::records::filter::Period;
use crate::records::limits::{RESULTS_MAX, SUMS_VISITS_MAX, TIMESTAMP_MAX};
use crate::records::period::{AccountSums, BalanceAt, Moment, SumsFilter};
use crate::records::transfer::TransferFlags;
use crate::tables::active_rules::Permit;
use crate::tables::books::Books;
use crate::tables::cursors::{Cursor, Slice};

/// Begins `get_balances_at`. An account that did not exist at the requested time is omitted from
/// the reply.
pub(crate) fn balances_at(books: &Books, permit: Permit) -> Box<dyn Cursor> {
    let (accounts, rows) = (books.accounts.len(), books.transfers.len());
    let (mut done, mut search) = (0, None::<LastChange>);
    cursor(move |slice| {
        let instants = <[Moment]>::ref_from_bytes(slice.body).unwrap_or_default();
        for instant in instants.iter().skip(done) {
            search = search
                .take()
                .or_else(|| LastChange::of(slice.books, instant, accounts, rows, &permit));
            if let Some(search) = &mut search {
                let Some((sums, changed)) = search.advance(slice) else {
                    return false;
                };
                let balance = BalanceAt {
                    account_id: instant.account_id,
                    debits_pending: sums[0].into(),
                    debits_posted: sums[1].into(),
                    credits_pending: sums[2].into(),
                    credits_posted: sums[3].into(),
                    timestamp: instant.timestamp,
                    changed: changed.into(),
                };
                slice.reply.extend_from_slice(balance.as_bytes());
            }
            (done, search) = (done + 1, None);
            if !(slice.spend)(SEARCH) {
                break;
            }
        }
        done >= instants.len()
    })
}

/// The search for the last row that debits or credits an account before a given time.
#[derive(Clone)]
pub(super) struct LastChange {
    account: u128,
    walk: Walk,
    /// The timestamp of the account's creation.
    created: u64,
    /// A search for any change of the account after that time, together with the account's current balances. This
    /// search runs first. If it finds no change, the current balances are the answer.
    later: Option<(Walk, [u128; 4])>,
}

impl LastChange {
    /// Begins the search, which considers only the given number of accounts and of rows. Returns `None` if the request
    /// is invalid, or the account is hidden or did not exist at the requested time.
    fn of(
        books: &Books,
        instant: &Moment,
        accounts: usize,
        rows: usize,
        permit: &Permit,
    ) -> Option<Self> {
        let row = books.accounts.find(instant.account_id.get())?;
        permit.shows(books.accounts.row(row).ledger).then_some(())?;
        let created = books.accounts.row(row).timestamp;
        let last = match instant.timestamp.get() {
            0 => TIMESTAMP_MAX,
            timestamp => timestamp.min(TIMESTAMP_MAX),
        };
        if instant.reserved > Moment::WITHOUT_CHANGED
            || row.0 as usize >= accounts
            || created > last
        {
            return None;
        }
        let end = (books.transfers.range_within(Period { first: 1, last }).end).min(rows);
        let needs_no_time = instant.reserved == Moment::WITHOUT_CHANGED;
        Some(Self::before(
            books,
            books.accounts.row(row),
            end,
            needs_no_time,
        ))
    }

    /// Begins the search among the rows before `end`. With `needs_no_time`, the time of the change may be left out.
    pub(super) fn before(
        books: &Books,
        account: &AccountState,
        end: usize,
        needs_no_time: bool,
    ) -> Self {
        let walk = Walk {
            rows: 0..end,
            reversed: true,
        };
        let later = (needs_no_time && is_near(books, end)).then(|| {
            // The current balances include the rows added since the read began, so the search must
            // cover those rows too.
            let (rows, reversed) = (end..books.transfers.len(), true);
            (
                Walk { rows, reversed },
                [
                    account.debits_pending,
                    account.debits_posted,
                    account.credits_pending,
                    account.credits_posted,
                ],
            )
        });
        Self {
            account: account.id,
            walk,
            created: account.timestamp,
            later,
        }
    }

    /// Continues the search. Once it has ended, it returns the four balances and the time of the change.
    pub(super) fn advance(&mut self, slice: &mut Slice<'_>) -> Option<([u128; 4], u64)> {
        let (transfers, account) = (&slice.books.transfers, self.account);
        let (mut sums, mut changed) = ([0; 4], self.created);
        let key = Key::new(Field::Account, account);
        if let Some((walk, current)) = &mut self.later {
            let mut has_changed = false;
            let is_done = walk.first_by_key(slice, key, &mut Left::of(1), |row, _| {
                has_changed = side(&transfers.event(row), account).is_some();
                has_changed
            });
            match (is_done, has_changed) {
                (false, _) => return None,
                (true, true) => self.later = None,
                (true, false) => (sums, changed, self.walk.rows) = (*current, 0, 0..0),
            }
        }
        let is_done = self
            .walk
            .first_by_key(slice, key, &mut Left::of(1), |row, _| {
                let event = transfers.event(row);
                let Some(side) = side(&event, account) else {
                    return false;
                };
                sums = transfers.balances(row).side(side);
                changed = event.fields().timestamp.get();
                true
            });
        is_done.then_some((sums, changed))
    }
}

/// Returns whether the search should use the rows from this row on, instead of the earlier rows. It should if the later
/// rows are stored on this node, or if earlier rows are lost.
pub(super) fn is_near(books: &Books, row: usize) -> bool {
    let table = books.transfers.rows();
    row >= table.chapter_set().first_row() || table.old().is_after_all_losses(row)
}

/// Returns the side, debit or credit, on which the row has the account, or `None` if it is on neither.
pub(super) fn side(row: &EventRow, account: u128) -> Option<Side> {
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

/// Begins `get_account_sums`, which returns the sums and counts of an account's transfers for each
/// period.
pub(crate) fn account_sums(books: &Books, filter: &SumsFilter) -> Box<dyn Cursor> {
    let Some(period) = filter.period() else {
        return known(Vec::new());
    };
    let (account, code) = (filter.account_id.get(), filter.code.get());
    let mut records = Records {
        interval: filter.interval.get(),
        left: RESULTS_MAX.min(filter.limit.get() as usize),
        open: None,
    };
    let mut walk = Walk {
        rows: books.transfers.range_within(period),
        reversed: false,
    };
    let (key, mut visits) = (Key::new(Field::Account, account), 0);
    cursor(move |slice| {
        let transfers = &slice.books.transfers;
        let is_done = walk.by_key(slice, key, |row, reply| {
            let event = &*transfers.event(row);
            // The index's false positives must not count towards the limit, because they depend on
            // where the rows are stored.
            let Some(side) = side(event, account) else {
                return ControlFlow::Continue(());
            };
            visits += 1;
            if visits > SUMS_VISITS_MAX {
                records.stop_at(event.fields().timestamp.get());
                return ControlFlow::Break(());
            }
            match counts(event, code) {
                true => records.count(event, side, reply),
                false => ControlFlow::Continue(()),
            }
        });
        if is_done {
            records.close(slice.reply);
        }
        is_done
    })
}

/// Returns whether a row counts towards the sums. Voids, expiries and spent ids do not, and neither
/// do transfers that fail the code filter.
fn counts(event: &EventRow, code: u16) -> bool {
    event.kind() == RowKind::Transfer
        && !event.has(TransferFlags::VOID_PENDING_TRANSFER)
        && (code == 0 || event.fields().code.get() == code)
}

/// Accumulates the sums of one period at a time, and appends them to the reply.
#[derive(Clone)]
struct Records {
    interval: u64,
    left: usize,
    /// The number of the period that is being accumulated, and its sums so far.
    open: Option<(u64, AccountSums)>,
}

impl Records {
    /// Adds a transfer to the sums of its period. Breaks if it would start a period beyond the
    /// limit on records.
    fn count(&mut self, event: &EventRow, side: Side, reply: &mut Vec<u8>) -> ControlFlow<()> {
        let timestamp = event.fields().timestamp.get();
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
            self.close(reply);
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
    fn close(&mut self, reply: &mut Vec<u8>) {
        if let Some((_, sums)) = self.open.take() {
            reply.extend_from_slice(sums.as_bytes());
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
