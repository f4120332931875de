//! The reads about payments between regions. They list this group's parts of payments that were posted
//! since a given time, or look up its parts of given payments.

use zerocopy::little_endian::U128;
use zerocopy::{FromBytes, IntoBytes};

use crate::chapter::event_row::{EventRow, RowKind};
use crate::query::walk::{STEP_ROWS, Walk, read};
use crate::query::{SEARCH, cursor, each_id};
use crate::records::filter::Period;
use crate::records::limits::{EVENTS_MAX, TIMESTAMP_MAX};
use crate::records::payment::{PaymentPart, PaymentTrace, PostedFilter};
use crate::records::pieces;
use crate::records::row::{Record, TransferRow};
use crate::records::transaction::{State, event_index_of, is_first, number_of, reservation_id};
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::books::Books;
use crate::tables::cursors::Cursor;

/// The maximum number of parts in a page.
const PAGE_PARTS_MAX: usize = 4_096;
/// The maximum number of rows that are scanned for a page, so that a history with few payments
/// cannot make a request time out.
const PAGE_ROWS_MAX: usize = 1 << 18;

/// Begins `get_posted_payments`. It scans backwards, so new payments do not prolong the list.
pub(crate) fn posted(books: &Books, filter: &PostedFilter) -> Box<dyn Cursor> {
    let mut rows = books.transfers.range_within(Period {
        first: filter.since.get().min(TIMESTAMP_MAX),
        last: TIMESTAMP_MAX,
    });
    rows.start = rows.start.max(books.ownership.inherited.rows as usize);
    if let page @ 1.. = filter.page.get() {
        rows.end = rows.end.min(page as usize);
    }
    let lowest = rows.end.saturating_sub(PAGE_ROWS_MAX);
    let (mut walk, mut events) = (
        Walk {
            rows,
            reversed: true,
        },
        Vec::new(),
    );
    cursor(move |slice| {
        while !walk.rows.is_empty() {
            let parts = slice.reply.len() / size_of::<PaymentPart>();
            if walk.rows.end <= lowest || parts + STEP_ROWS > PAGE_PARTS_MAX {
                let end = PaymentPart::end_of_page(walk.rows.end);
                slice.reply.extend_from_slice(end.as_bytes());
                break;
            }
            events.clear();
            read(slice.books, walk.step(), &mut events);
            let mut cost = events.len();
            for row in events.iter().rev() {
                let Some((number, record, timestamp)) = ended_by(slice.books, row) else {
                    continue;
                };
                // The deciding group's address has a cluster number in its upper 32 bits only if the
                // chain spans regions.
                if record.refusal.is_none() && record.first_group >> 32 != 0 {
                    let part = part(number, &record, State::Posted as u32, timestamp);
                    slice.reply.extend_from_slice(part.as_bytes());
                }
                cost += SEARCH;
            }
            if !(slice.spend)(cost) {
                return false;
            }
        }
        true
    })
}

/// If this row ends a transaction, returns the transaction's number, its record and the time at which it ended.
///
/// Such a row either ends an intent (a prepared part of a transaction) or posts the transaction's first reservation.
fn ended_by(books: &Books, row: &EventRow) -> Option<(u128, Record, u64)> {
    let fields = row.fields();
    if row.ends_intent() {
        let record = row.as_record()?;
        return Some((fields.id.get(), record, record.ending?.timestamp));
    }
    let is_first_post = row.kind() == RowKind::Transfer
        && row.has(TransferFlags::POST_PENDING_TRANSFER)
        && is_first(fields.pending_id.get());
    let number = is_first_post.then(|| number_of(fields.pending_id.get()))?;
    let record = books.record_of(number)?;
    (!record.is_of_intent()).then_some((number, record, fields.timestamp.get()))
}

/// Begins `lookup_payments`, which skips unknown numbers.
pub(crate) fn lookup(books: &Books) -> Box<dyn Cursor> {
    let (end, mut done) = (books.transfers.len(), 0);
    cursor(move |slice| {
        let books = slice.books;
        let numbers = <[U128]>::ref_from_bytes(slice.body).unwrap_or_default();
        for number in numbers.iter().skip(done).map(|number| number.get()) {
            if let Some(trace) = trace_of(books, number, end) {
                slice.reply.extend_from_slice(trace.part.as_bytes());
            }
            done += 1;
            if !(slice.spend)(SEARCH) {
                break;
            }
        }
        done >= numbers.len()
    })
}

fn is_inherited(books: &Books, number: u128) -> bool {
    let rows = books.ownership.inherited.rows;
    rows > 0
        && books
            .transfers
            .row_of(number)
            .is_some_and(|row| row.0 < rows)
}

/// Returns the group's part of a transaction as it was when the transfer table had `end` rows.
fn trace_of(books: &Books, number: u128, end: usize) -> Option<PaymentTrace> {
    let answer = books.state_before(number, end, 0);
    let state = Some(answer.state.get()).filter(|state| *state != State::Unknown as u32)?;
    // A transaction from before this group was split off is reported by the parent group. Here its
    // inherited record is only a tombstone.
    let (state, record) = match is_inherited(books, number) {
        true => (State::Void as u32, Record::default()),
        false => (state, books.record_of(number).unwrap_or_default()),
    };
    let since = match (books.transactions.intents.get(number), record.ending) {
        (Some(intent), _) => Some(intent.head.since.get()),
        (None, Some(ending)) => Some(ending.since),
        (None, None) => (books.transfers.event_of(reservation_id(number, 0)))
            .map(|first| first.fields().timestamp.get()),
    };
    let is_open =
        state == State::Reserved as u32 || books.transactions.intents.get(number).is_some();
    let timestamp = since.filter(|_| is_open).unwrap_or(answer.timestamp.get());
    let mut trace = PaymentTrace::default();
    (trace.part, trace.status) = (part(number, &record, state, timestamp), answer.status);
    trace.reserved_at.set(since.unwrap_or(0));
    Some(trace)
}

/// Begins `trace_payment`. A posted transfer's transaction is found by scanning forward to the next
/// transaction record, which directly follows the transaction's rows.
pub(crate) fn trace(books: &Books, id: u128) -> Box<dyn Cursor> {
    let (end, mut passed, mut rows) = (books.transfers.len(), 0, Vec::new());
    cursor(move |slice| {
        let books = slice.books;
        let mut number =
            Some(id).filter(|id| number_of(*id) == *id && books.record_of(*id).is_some());
        number = number.or_else(|| books.transactions.intents.holder_of(id));
        let posted = books.transfers.find_transfer(id).map(|row| row.0 as usize);
        if let Some(first) = posted.filter(|row| number.is_none() && *row < end) {
            let transfer = books.transfers.row(TransferRow::new(first));
            number = books
                .is_of_transaction(&transfer)
                .then(|| number_of(transfer.pending_id.get()));
            while number.is_none() && passed <= EVENTS_MAX && first + passed < end {
                rows.clear();
                read(
                    books,
                    first + passed..end.min(first + passed + STEP_ROWS),
                    &mut rows,
                );
                if let Some(at) = rows.iter().position(EventRow::ends_intent) {
                    let is_its =
                        |it: &Record| it.refusal.is_none() && passed + at <= it.events as usize;
                    number = rows[at]
                        .as_record()
                        .filter(is_its)
                        .map(|_| rows[at].fields().id.get());
                    break;
                }
                passed += STEP_ROWS;
                if !(slice.spend)(STEP_ROWS) {
                    return false;
                }
            }
        }
        if let Some(trace) = number
            .filter(|number| !is_inherited(books, *number))
            .and_then(|number| trace_of(books, number, end))
        {
            slice.reply.extend_from_slice(trace.as_bytes());
        }
        true
    })
}

/// Begins `lookup_payment_transfers`, which skips the ids of unknown events.
pub(crate) fn transfers(books: &Books) -> Box<dyn Cursor> {
    let end = books.transfers.len();
    each_id(move |books, id| reservation(books, id, end))
}

/// Returns the reservation with this id, if it is among the first `rows` rows. A transaction that was
/// prepared as an intent (unexecuted events) stores no reservations. The result is then built from the
/// matching transfer, with the amount that this transfer posts. A piece of details gives a reservation
/// that has nothing but its id.
fn reservation(books: &Books, id: u128, rows: usize) -> Option<Transfer> {
    let (number, index) = (number_of(id), event_index_of(id));
    let record = books.record_of(number);
    let record = record.filter(|_| id == reservation_id(number, index))?;
    if !record.is_of_intent() {
        let row = books.transfers.find_transfer(id)?;
        return ((row.0 as usize) < rows).then(|| books.transfers.row(row));
    }
    let transfer = match books.transactions.intents.get(number) {
        Some(intent) => {
            // `index` counts in the order of stored rows, where a transfer precedes its pieces of details. In an
            // intent, the transfer follows its pieces. So reverse each transfer together with its pieces.
            let event = pieces::runs(intent.transfers())
                .flat_map(|run| run.iter().rev())
                .nth(index)?;
            if pieces::is_piece(event) {
                Transfer::default()
            } else {
                *event
            }
        }
        // Skip a transaction within one cluster. It may have created accounts, and then the rows before
        // its record are not its transfers.
        None if record.first_group >> 32 == 0 => return None,
        None if record.refusal.is_some() || index >= record.events as usize => return None,
        None => {
            let end = books.transfers.row_of(number)?.0 as usize;
            let first = end.checked_sub(record.events as usize)?;
            let row = TransferRow::new(first + index);
            match books.transfers.event(row) {
                event if event.kind() == RowKind::Transfer => event.transfer(),
                event => event.as_piece().map(|_| Transfer::default())?,
            }
        }
    };
    let posts_nothing = TransferFlags::PENDING | TransferFlags::VOID_PENDING_TRANSFER;
    Some(Transfer {
        id: id.into(),
        pending_id: transfer.id,
        amount: match transfer.flags().has(posts_nothing) {
            true => 0.into(),
            false => transfer.amount,
        },
        ..transfer
    })
}

fn part(number: u128, record: &Record, state: u32, timestamp: u64) -> PaymentPart {
    let mut part = PaymentPart::default();
    part.number.set(number);
    part.decider.set(record.first_group);
    part.gate.set(record.gate);
    part.partner.set(record.partner);
    part.fingerprint.set(record.fingerprint);
    part.timestamp.set(timestamp);
    part.state.set(state);
    part.events.set(record.events);
    part.groups.set(record.groups.into());
    part
}
