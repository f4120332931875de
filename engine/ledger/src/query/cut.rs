//! Answers `get_cut`, with which a reader gets a consistent snapshot of several groups; see [`crate::records::cut`].

mod creators;

use core::ops::{ControlFlow, Range};

use zerocopy::IntoBytes;
use zerocopy::little_endian::U128;

use crate::chapter::balances::Side;
use crate::chapter::event_row::{EventRow, RowKind};
use crate::chapter::find_blocks::{Field, Key};
use crate::query::periods::side;
use crate::query::walk::{STEP_ROWS, Walk, read};
use crate::query::{ROW, SEARCH, cursor, known};
use crate::records::account::{Account, AccountFlags};
use crate::records::cut::{CANDIDATES_MAX, CutStep, Span};
use crate::records::filter::Period;
use crate::records::limits::{EVENTS_MAX, TIMESTAMP_MAX};
use crate::records::row::{Record, TransferRow};
use crate::records::transaction::Framed;
use crate::records::transfer::TransferFlags;
use crate::tables::active_rules::Permit;
use crate::tables::books::Books;
use crate::tables::cursors::{Cursor, Slice};

/// Begins `get_cut` in a ledger whose last timestamp is `now`.
pub(crate) fn begin(
    books: &Books,
    step: &CutStep<'_>,
    permit: Permit,
    now: u64,
) -> Box<dyn Cursor> {
    match *step {
        CutStep::Candidates(0) => {
            let times = [now, books.transfers.last_timestamp()].map(|time| U128::new(time.into()));
            known(times.as_bytes().to_vec())
        }
        CutStep::Candidates(time) => candidates(books, time.min(now), permit),
        CutStep::Parts(_) | CutStep::EndedParts(_) => parts(),
        CutStep::Posted(span) => posted(books, span, permit),
        CutStep::Creators(_) => creators::begin(books, permit),
        CutStep::Accounts(time, ..) => accounts(books, time, permit),
    }
}

/// Returns the numbers of the rows after a time.
pub(super) fn rows_after(books: &Books, time: u64) -> Range<usize> {
    books.transfers.range_within(Period {
        first: time.min(TIMESTAMP_MAX - 1) + 1,
        last: TIMESTAMP_MAX,
    })
}

/// Returns whether a transaction has other parts in this cluster. A payment between regions often has none.
const fn has_local_parts(record: &Record) -> bool {
    record.is_within_cluster() || record.groups > 2
}

/// Lists the transactions that are open, or were posted after `time`.
fn candidates(books: &Books, time: u64, permit: Permit) -> Box<dyn Cursor> {
    let open = books.transactions.intents.all().filter(|intent| {
        let is_shown = (intent.transfers().iter()).any(|one| permit.shows(one.ledger.get()));
        intent.may_post() && has_local_parts(&intent.head.record()) && is_shown
    });
    // Sort the numbers, because the table's order depends on this replica's hash seed.
    let mut numbers = Vec::from_iter(open.map(|intent| intent.head.number));
    numbers.sort_unstable();
    let rows = rows_after(books, time);
    let mut scan = Scan {
        is_in_chain: !rows.is_empty() && ends_within_chain(books, rows.start),
        rows,
        end: time,
        shown_at: 0,
        numbers,
        permit,
    };
    cursor(move |slice| scan.advance(slice))
}

/// Returns whether this row lies inside a chain, that is, whether the last visible row before it is a linked transfer.
fn ends_within_chain(books: &Books, row: usize) -> bool {
    let mapped = books.transfers.rows().chapter_set().first_row();
    let mut earlier = (mapped..row)
        .rev()
        .map(|row| books.transfers.event(TransferRow::new(row)));
    let last = earlier.find(|event| !event.is_hidden());
    last.is_some_and(|event| is_linked(&event))
}

fn is_linked(event: &EventRow) -> bool {
    event.kind() == RowKind::Transfer && event.has(TransferFlags::LINKED)
}

/// The scan of the rows after the time of a cut.
#[derive(Clone)]
struct Scan {
    rows: Range<usize>,
    /// The time of the cut. If that falls inside a chain of this group, it is moved to the end of the chain.
    end: u64,
    is_in_chain: bool,
    /// The timestamp of the latest transfer that the reader may see.
    shown_at: u64,
    numbers: Vec<U128>,
    permit: Permit,
}

impl Scan {
    fn advance(&mut self, slice: &mut Slice<'_>) -> bool {
        while self.numbers.len() < CANDIDATES_MAX
            && let Some(row) = self.rows.next()
        {
            self.read(&slice.books.transfers.event(TransferRow::new(row)));
            if !(slice.spend)(1) {
                return false;
            }
        }
        self.numbers.truncate(CANDIDATES_MAX);
        (slice.reply).extend_from_slice(U128::new(self.end.into()).as_bytes());
        slice.reply.extend_from_slice(self.numbers.as_bytes());
        true
    }

    fn read(&mut self, event: &EventRow) {
        let fields = event.fields();
        if event.is_hidden() {
            return;
        }
        if event.kind() == RowKind::Transfer {
            if self.is_in_chain {
                self.end = fields.timestamp.get();
            }
            if self.permit.shows(fields.ledger.get()) {
                self.shown_at = fields.timestamp.get();
            }
        }
        self.is_in_chain &= is_linked(event);
        let record = event.as_record().filter(has_local_parts);
        if (record.as_ref().and_then(span_of)).is_some_and(|span| span.first <= self.shown_at) {
            self.numbers.push(fields.id);
        }
    }
}

/// Returns the timestamps of a transaction's rows, if the group has posted it.
fn span_of(record: &Record) -> Option<Span> {
    let ending = record.ending.filter(|_| record.refusal.is_none())?;
    let later = u64::from(record.events.checked_sub(1)?);
    let length = later * (u64::from(ending.skipped) + 1);
    Some(Span::new(ending.timestamp, ending.timestamp + length))
}

/// Lists the transactions that have a transfer within `span` that the reader may see.
///
/// A transaction's record follows its rows, so the scan continues to the first record after the span, if that record is
/// near enough.
fn posted(books: &Books, span: Span, permit: Permit) -> Box<dyn Cursor> {
    let last = span.last.get().min(TIMESTAMP_MAX);
    let first = span.first.get().min(last);
    let within = books.transfers.range_within(Period { first, last });
    let mut rows = within.start..books.transfers.len().min(within.end + EVENTS_MAX + 1);
    let (mut shown_at, mut left, mut events) = (0, EVENTS_MAX, Vec::new());
    cursor(move |slice| {
        let books = slice.books;
        let reader = &books.transfers.rows().old().reader;
        while !rows.is_empty() {
            let step = rows.start..rows.end.min(rows.start + STEP_ROWS);
            rows.start = step.end;
            events.clear();
            reader.skipping_losses(|| read(books, step.clone(), &mut events));
            for (row, event) in step.zip(&events) {
                let fields = event.fields();
                let is_transfer = !event.is_hidden() && event.kind() == RowKind::Transfer;
                if is_transfer && row < within.end && permit.shows(fields.ledger.get()) {
                    shown_at = fields.timestamp.get();
                }
                let part = event.as_record().as_ref().and_then(span_of);
                if part.is_some_and(|part| part.first <= shown_at) {
                    slice.reply.extend_from_slice(fields.id.as_bytes());
                    left -= 1;
                }
                if left == 0 || row >= within.end && part.is_some() {
                    return true;
                }
            }
            if !(slice.spend)(STEP_ROWS) {
                break;
            }
        }
        rows.is_empty()
    })
}

fn parts() -> Box<dyn Cursor> {
    let mut done = 0;
    cursor(move |slice| {
        let books = slice.books;
        let Some(CutStep::Parts(numbers) | CutStep::EndedParts(numbers)) =
            CutStep::parse(slice.body)
        else {
            return true;
        };
        let reader = &books.transfers.rows().old().reader;
        for number in numbers[done..].iter().map(|number| number.get()) {
            let span = match books.transactions.intents.get(number) {
                Some(intent) => intent.may_post().then_some(Span::OPEN),
                None => reader.skipping_losses(|| span_of(&books.record_of(number)?)),
            };
            (slice.reply).extend_from_slice(span.unwrap_or(Span::NONE).as_bytes());
            done += 1;
            if !(slice.spend)(SEARCH) {
                break;
            }
        }
        done >= numbers.len()
    })
}

/// Returns accounts as they were at `time`, plus the effects of transactions that this group posted later but that
/// another group had already committed by `time`.
fn accounts(books: &Books, time: u64, permit: Permit) -> Box<dyn Cursor> {
    let (first, mut done) = (rows_after(books, time).start, 0);
    let mut current: Option<(Account, Walk)> = None;
    cursor(move |slice| {
        let (books, Some(CutStep::Accounts(_, late, ids))) =
            (slice.books, CutStep::parse(slice.body))
        else {
            return true;
        };
        for id in ids[done..].iter().map(|id| id.get()) {
            current = current.take().or_else(|| {
                let account = books.accounts.row(books.accounts.find(id)?);
                let (rows, reversed) = (first..books.transfers.len(), true);
                let is_shown = permit.shows(account.ledger);
                is_shown.then(|| (account.to_wire(), Walk { rows, reversed }))
            });
            if let Some((account, walk)) = &mut current {
                let is_done = walk.by_key(slice, Key::new(Field::Account, id), |row, _| {
                    let event = books.transfers.event(row);
                    if !Span::any_has(late, event.fields().timestamp.get()) {
                        undo(books, &event, account);
                    }
                    ControlFlow::Continue(())
                });
                if !is_done {
                    return false;
                }
                slice.reply.extend_from_slice(account.as_bytes());
            }
            (done, current) = (done + 1, None);
            if !(slice.spend)(ROW) {
                break;
            }
        }
        done >= ids.len()
    })
}

/// Undoes the effect of a row on a copy of an account.
fn undo(books: &Books, event: &EventRow, account: &mut Account) {
    let Some(side) = side(event, account.id.get()) else {
        return;
    };
    let (row, flags) = (event.transfer(), account.flags());
    let (pending, posted, closing) = match side {
        Side::Debit => (
            &mut account.debits_pending,
            &mut account.debits_posted,
            TransferFlags::CLOSING_DEBIT,
        ),
        Side::Credit => (
            &mut account.credits_pending,
            &mut account.credits_posted,
            TransferFlags::CLOSING_CREDIT,
        ),
    };
    let is_expiry = event.kind() == RowKind::Expiry;
    if row.flags().has(TransferFlags::PENDING) {
        pending.set(pending.get().wrapping_sub(row.amount.get()));
        if row.flags().has(closing) {
            account.flags.set(flags.without(AccountFlags::CLOSED).0);
        }
        return;
    }
    if !is_expiry && !row.flags().has(TransferFlags::VOID_PENDING_TRANSFER) {
        posted.set(posted.get().wrapping_sub(row.amount.get()));
    }
    if is_expiry || row.flags().has(TransferFlags::RESOLVING) {
        let (transfers, id) = (&books.transfers, row.pending_id.get());
        let find = || Some(transfers.row(transfers.find_transfer(id)?));
        let hold = (transfers.rows().old().reader.skipping_losses(find)).unwrap_or(row);
        pending.set(pending.get().wrapping_add(hold.amount.get()));
        if hold.flags().has(closing) {
            account.flags.set(flags.with(AccountFlags::CLOSED).0);
        }
    }
}
