//! The queries that read the change stream, either by time range or from a sequence number on.
//!
//! - Every row of the transfer table is one change. Its sequence number is the row number, so it is the
//!   same on every replica. Rows of the audit trail and of details appear as placeholders, and so does the record that
//!   ends an intent (a prepared part of a transaction).
//! - If a split created the group, its stream begins after the rows that it inherited. A reader who asks for the
//!   inherited rows does not see the padding that follows them.
//! - TigerBeetle's `get_change_events` omits spent ids, and Quorate's `get_changes` includes them.

use std::collections::BTreeMap;
use std::ops::Range;

use zerocopy::{FromZeros, IntoBytes};

use crate::chapter::balances::{Both, Side};
use crate::chapter::event_row::{EventRow, RowKind};
use crate::memory::account_state::AccountState;
use crate::query::account_changes::OfAccount;
use crate::query::{ROW, cursor, known};
use crate::records::account::AccountFlags;
use crate::records::change::{
    Change, ChangeEvent, ChangeEventsFilter, ChangeKind, ChangedAccount, ChangesFilter,
};
use crate::records::filter::Period;
use crate::records::limits::{CHANGE_EVENTS_MAX, CHANGES_MAX, TIMESTAMP_MAX};
use crate::records::pieces::PIECES_MAX;
use crate::records::row::TransferRow;
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::active_rules::Permit;
use crate::tables::books::Books;
use crate::tables::cursors::{Cursor, Slice};
use crate::tables::event_rows::BalancesAhead;

/// Begins `get_change_events`, which returns the changes within the filter's time range, oldest
/// first.
pub(crate) fn of_period(
    books: &Books,
    filter: &ChangeEventsFilter,
    permit: Permit,
) -> Box<dyn Cursor> {
    let Some(period) = filter.period() else {
        return known(Vec::new());
    };
    let mut left = CHANGE_EVENTS_MAX.min(filter.limit.get() as usize);
    let (rows, first) = (
        books.transfers.range_within(period),
        books.ownership.inherited.rows as usize,
    );
    let mut rows = (rows.start.max(first)..rows.end).map(TransferRow::new);
    cursor(move |slice| {
        let mut ahead = BalancesAhead::default();
        while left > 0
            && let Some(row) = rows.next()
        {
            let event = slice.books.transfers.event(row);
            if event.kind() != RowKind::Spent && permit.shows(event.fields().ledger.get()) {
                let change = change(slice.books, row, &event, &mut ahead);
                slice.reply.extend_from_slice(change.as_bytes());
                left -= 1;
            }
            if !(slice.spend)(ROW) {
                return false;
            }
        }
        true
    })
}

/// A run of rows that a reader may not see counts as long if it has at least `LONG_RUN` rows. After a long run, the
/// reader gets a bookmark (an empty change that only advances the cursor).
///
/// A long run of internal rows is also cached. The cache is cleared when it holds more than `RUNS_MAX` runs.
const LONG_RUN: usize = 256;
const RUNS_MAX: usize = 1_024;
/// After skipping this many rows, a scan ends its reply with a bookmark, so that the request does not time out.
const RUN_ROWS_MAX: usize = 1 << 16;

fn numbered(
    books: &Books,
    row: TransferRow,
    event: &EventRow,
    ahead: &mut BalancesAhead,
) -> Change {
    match is_placeholder(event) {
        true => Change::placeholder(row.0),
        false => Change {
            number: row.0.into(),
            reserved: u64::from(event.is_detailed()).into(),
            event: change(books, row, event, ahead),
        },
    }
}

fn is_placeholder(event: &EventRow) -> bool {
    event.ends_intent() || event.is_hidden() && !event.is_attachment_change()
}

/// Returns a bookmark (an empty change that only advances the reader's cursor) at this row. A bookmark needs a row with
/// a timestamp of its own.
///
/// It also needs format level 6, because an older leader would not understand bookmarks.
fn bookmark(books: &Books, row: usize) -> Option<Change> {
    books.features.details.then_some(())?;
    let event = books.transfers.event(TransferRow::new(row));
    let time = match event.kind() {
        RowKind::Transfer | RowKind::Expiry => event.fields().timestamp.get(),
        RowKind::Spent if event.is_attachment_change() => event.fields().user_data_64.get(),
        RowKind::Spent if event.begins_trail_record() => {
            books.transfers.trail_head(row as u64 + 1)?.time.get()
        }
        RowKind::Spent => event.as_trail_key()?.1,
    };
    Some(Change::bookmark(row as u64, time))
}

/// Returns a bookmark at the last of these rows that is suitable for a bookmark. Only the last few rows are considered.
fn last_bookmark(books: &Books, rows: Range<usize>) -> Option<Change> {
    let near = rows.rev().take(2 * PIECES_MAX);
    near.take_while(|row| !books.transfers.is_lost(*row))
        .find_map(|row| bookmark(books, row))
}

/// Begins `get_changes`, which returns the changes from the filter's sequence number and timestamp
/// on, including spent ids.
pub(crate) fn from_number(
    books: &Books,
    filter: &ChangesFilter,
    permit: Permit,
) -> Box<dyn Cursor> {
    if !filter.is_sound() {
        return known(Vec::new());
    }
    let first = if filter.has_inherited_rows() {
        0
    } else {
        books.ownership.inherited.rows
    };
    if filter.reserved[0] == ChangesFilter::LAST_BOOKMARK {
        let found = last_bookmark(books, first as usize..books.transfers.len());
        return known(found.as_slice().as_bytes().to_vec());
    }
    let since = Period {
        first: filter.timestamp_min.get(),
        last: TIMESTAMP_MAX,
    };
    let by_time = books.transfers.range_within(since).start;
    let by_number = usize::try_from(filter.number_min.get().max(first)).unwrap_or(usize::MAX);
    let start = by_time.max(by_number);
    let account = (filter.account()).map(|id| OfAccount::new(books, id, start, &permit));
    let wants_bookmarks =
        filter.reserved[0] == ChangesFilter::WITHOUT_PLACEHOLDERS || account.is_some();
    let mut scan = Scan {
        rows: start..books.transfers.len(),
        start,
        left: CHANGES_MAX.min(filter.limit.get() as usize),
        skips_lost_rows: filter.skips_lost_rows(),
        skips_placeholders: wants_bookmarks || !permit.shows_all(),
        wants_bookmarks,
        placeholders_from: None,
        long_runs: BTreeMap::new(),
        unshown_from: start,
        account,
        permit,
    };
    cursor(move |slice| scan.advance(slice))
}

/// The progress of one `get_changes`.
#[derive(Clone)]
struct Scan {
    /// The rows that are still to be read, and the first row of the whole scan.
    rows: Range<usize>,
    start: usize,
    /// The number of changes that still fit into the reply.
    left: usize,
    skips_lost_rows: bool,
    skips_placeholders: bool,
    wants_bookmarks: bool,
    /// The first row of the present run of skipped placeholders.
    placeholders_from: Option<usize>,
    /// The long runs of placeholders that this time slice has found, as a map from each run's first row to its end.
    long_runs: BTreeMap<usize, usize>,
    /// The row after the last one that is in the reply.
    unshown_from: usize,
    account: Option<OfAccount>,
    permit: Permit,
}

impl Scan {
    fn advance(&mut self, slice: &mut Slice<'_>) -> bool {
        let reader = &slice.books.transfers.rows().old().reader;
        let misses = reader.misses();
        let (is_done, found) = (self.scan(slice), std::mem::take(&mut self.long_runs));
        // After a cache miss, the earlier steps are repeated. They must not skip further than they did the first time.
        if reader.misses() == misses && !found.is_empty() {
            let mut cached = slice.books.placeholders.borrow_mut();
            if cached.len() > RUNS_MAX {
                cached.clear();
            }
            cached.extend(found);
        }
        is_done
    }

    /// Returns the row at which the scan continues after the placeholder at `row`, whose run begins at `first`. For a
    /// long run, it skips to the cached end.
    ///
    /// A client that reads only one group keeps no bookmark, so without the cache it would scan the whole run again at
    /// every poll.
    fn skip_placeholder(&mut self, books: &Books, first: usize, row: usize) -> usize {
        if row - first < LONG_RUN {
            return row + 1;
        }
        let cached = books.placeholders.borrow().get(&first).copied();
        let end = cached.unwrap_or(0).max(row + 1);
        self.long_runs.insert(first, end);
        end
    }

    fn scan(&mut self, slice: &mut Slice<'_>) -> bool {
        let old = slice.books.transfers.rows().old();
        let mut ahead = BalancesAhead::default();
        while self.left > 0 && !self.rows.is_empty() {
            let before = self.rows.start;
            if let Some(account) = self.account.as_ref().filter(|_| before > self.start) {
                let may_go_on = account.skip(slice, &mut self.rows);
                if self.rows.start > before {
                    self.placeholders_from = None;
                }
                if !may_go_on {
                    return false;
                }
            }
            let row = self.rows.start;
            self.rows.start += 1;
            if let Some(end) = old.end_of_loss(row).filter(|_| self.skips_lost_rows) {
                (self.rows.start, self.placeholders_from) = (end, None);
                continue;
            }
            if let Some(change) = self.read(slice.books, row, &mut ahead) {
                slice.reply.extend_from_slice(change.as_bytes());
                (self.left, self.unshown_from) = (self.left - 1, row + 1);
            } else if let Some(bookmark) = self.final_bookmark(slice.books, row) {
                slice.reply.extend_from_slice(bookmark.as_bytes());
                self.left = 0;
            }
            if !(slice.spend)(ROW) {
                return false;
            }
        }
        true
    }

    /// Returns the change that the reader sees for a row, if any.
    fn read(&mut self, books: &Books, row: usize, ahead: &mut BalancesAhead) -> Option<Change> {
        let event = books.transfers.event(TransferRow::new(row));
        if let Some(end) = event.end_of_padding() {
            self.rows.start = end.max(row + 1).min(self.rows.end);
            return None;
        }
        let is_internal = is_placeholder(&event);
        self.placeholders_from = (self.placeholders_from.or(Some(row)))
            .filter(|_| is_internal && self.skips_placeholders && row > self.start);
        if let Some(first) = self.placeholders_from {
            self.rows.start = self.skip_placeholder(books, first, row).min(self.rows.end);
            return None;
        }
        // Spent ids and internal rows belong to no ledger, so only a caller who may read all
        // ledgers sees them.
        let is_shown = match event.fields().ledger.get() {
            ledger @ 1.. if !is_internal => self.permit.shows(ledger),
            _ => self.permit.shows_all(),
        };
        // The reader's cursor may point at the first row, so that row is shown even if it names another account.
        let is_foreign = |account: &OfAccount| row > self.start && !account.is_named_by(&event);
        let is_shown = is_shown && !self.account.as_ref().is_some_and(is_foreign);
        let is_at_cursor = self.wants_bookmarks && row == self.start && (is_internal || !is_shown);
        let at_cursor = is_at_cursor.then(|| bookmark(books, row)).flatten();
        at_cursor
            .or_else(|| is_shown.then(|| numbered(books, TransferRow::new(row), &event, ahead)))
    }

    /// Returns a bookmark if the reply must end after this skipped row.
    fn final_bookmark(&self, books: &Books, row: usize) -> Option<Change> {
        let run = self.unshown_from..self.rows.start;
        match self.rows.is_empty() {
            _ if !self.wants_bookmarks || run.len() < LONG_RUN => None,
            true => last_bookmark(books, run),
            false if run.len() < RUN_ROWS_MAX => None,
            false => bookmark(books, row),
        }
    }
}

fn change(
    books: &Books,
    row: TransferRow,
    event: &EventRow,
    ahead: &mut BalancesAhead,
) -> ChangeEvent {
    let (kind, transfer) = match event.kind() {
        RowKind::Transfer => (kind_of(&event.transfer()), event.transfer()),
        RowKind::Expiry => (ChangeKind::Expired, ended(books, event)),
        RowKind::Spent => return spent(event),
    };
    let both = books.transfers.rows().balances_in_order(row, ahead);
    let (debit, debit_timestamp) = account(books, event, &both, Side::Debit);
    let (credit, credit_timestamp) = account(books, event, &both, Side::Credit);
    ChangeEvent {
        transfer_id: transfer.id,
        transfer_amount: transfer.amount,
        transfer_pending_id: transfer.pending_id,
        transfer_user_data_128: transfer.user_data_128,
        transfer_user_data_64: transfer.user_data_64,
        transfer_user_data_32: transfer.user_data_32,
        transfer_timeout: transfer.timeout,
        transfer_code: transfer.code,
        transfer_flags: transfer.flags,
        ledger: transfer.ledger,
        kind: kind as u8,
        reserved: [0; 39],
        debit_account: debit,
        credit_account: credit,
        timestamp: event.fields().timestamp,
        transfer_timestamp: transfer.timestamp,
        debit_account_timestamp: debit_timestamp.into(),
        credit_account_timestamp: credit_timestamp.into(),
    }
}

/// Returns the pending transfer that an expiry row refers to. If that transfer's row is lost and an operator has
/// accepted the loss, the result has only the fields that the expiry row repeats.
///
/// Without this fallback, a reader of recent changes could never get past the expiry.
fn ended(books: &Books, event: &EventRow) -> Transfer {
    let (row, expiry) = (event.ended(), event.fields());
    if (row.0 as usize) >= books.transfers.len() {
        event.transfer()
    } else if books.transfers.is_lost(row.0 as usize) {
        Transfer::new(
            expiry.pending_id.get(),
            expiry.ledger.get(),
            expiry.code.get(),
        )
        .with_amount(expiry.amount.get())
        .with_flags(TransferFlags::PENDING)
    } else {
        books.transfers.row(row)
    }
}

fn kind_of(transfer: &Transfer) -> ChangeKind {
    let flags = transfer.flags();
    if flags.has(TransferFlags::PENDING) {
        ChangeKind::Pending
    } else if flags.has(TransferFlags::POST_PENDING_TRANSFER) {
        ChangeKind::Posted
    } else if flags.has(TransferFlags::VOID_PENDING_TRANSFER) {
        ChangeKind::Voided
    } else {
        ChangeKind::SinglePhase
    }
}

/// Returns the state of one account after a change, and the account's creation time.
fn account(books: &Books, event: &EventRow, both: &Both, side: Side) -> (ChangedAccount, u64) {
    let (id, closed) = match side {
        Side::Debit => (event.fields().debit_account_id, TransferFlags::DEBIT_CLOSED),
        Side::Credit => (
            event.fields().credit_account_id,
            TransferFlags::CREDIT_CLOSED,
        ),
    };
    // The account is missing if the row was inherited at a split and its ledger is in another group, or
    // if the row comes from a chapter file that was corrupted after its verification.
    let account = books.present_or_former(id.get()).unwrap_or(AccountState {
        id: id.get(),
        ..AccountState::new_zeroed()
    });
    (
        changed(&account, both.side(side), event.has(closed)),
        account.timestamp,
    )
}

fn changed(account: &AccountState, balances: [u128; 4], closed: bool) -> ChangedAccount {
    let flags = account.flags.without(AccountFlags::CLOSED);
    let flags = if closed {
        flags.with(AccountFlags::CLOSED)
    } else {
        flags
    };
    ChangedAccount {
        id: account.id.into(),
        debits_pending: balances[0].into(),
        debits_posted: balances[1].into(),
        credits_pending: balances[2].into(),
        credits_posted: balances[3].into(),
        user_data_128: account.user_data_128.into(),
        user_data_64: account.user_data_64.into(),
        user_data_32: account.user_data_32.into(),
        code: account.code.into(),
        flags: flags.0.into(),
    }
}

/// Builds the change event for a spent id, which moves no money. For a change of a credit limit,
/// the event also has the account, the ledger, the new limit and the time. For a change of an attachment, it has
/// the account, the ledger, the kind of that change and the time.
fn spent(event: &EventRow) -> ChangeEvent {
    let mut change = ChangeEvent {
        transfer_id: event.fields().id,
        kind: ChangeKind::Spent as u8,
        ..ChangeEvent::new_zeroed()
    };
    if let Some(limit) = event.as_limit() {
        change.transfer_amount = limit.amount;
        change.ledger = limit.ledger;
        change.timestamp = limit.timestamp;
        change.debit_account.id = limit.account_id;
    } else if event.is_attachment_change() {
        let row = event.fields();
        (change.debit_account.id, change.ledger) = (row.debit_account_id, row.ledger);
        (change.transfer_code, change.timestamp) = (row.code, row.user_data_64);
    }
    change
}
