//! The lookups and queries for transfers, and for the balances after them.
//!
//! A query returns at most [`RESULTS_MAX`](crate::records::limits::RESULTS_MAX) results, in ascending
//! or descending order of time.

use core::ops::RangeInclusive;

use journal::volumes::old_chapter::OldChapter;
use rules::rights::Right;
use zerocopy::little_endian::U128;
use zerocopy::{FromBytes, IntoBytes};

use crate::chapter::balances::Side;
use crate::chapter::event_row::{EventRow, RowKind};
use crate::chapter::find_blocks::{Field, Key};
use crate::query::walk::{BlockWalk, Left, Walk};
use crate::query::{ROW, cursor, known};
use crate::records::account::AccountFlags;
use crate::records::filter::{AccountFilter, QueryFilter, TransferFilter};
use crate::records::row::TransferRow;
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::active_rules::Permit;
use crate::tables::books::Books;
use crate::tables::common_values::Wanted;
use crate::tables::cursors::Cursor;
use crate::volumes::old_chapter::OldEvents;

pub(crate) fn used_ids(books: &Books, permit: Permit) -> Box<dyn Cursor> {
    let end = books.transfers.len();
    crate::query::each_id(move |books, id| {
        let is_shown = |ledger| shows_ids(&permit, ledger);
        if let Some((_, hold)) = old_open_pending(books, id) {
            return is_shown(hold.ledger.get()).then_some(U128::new(id));
        }
        let is_used = books.transfers.has_before(id, end)
            && (permit.shows_all() && books.ownership.own.is_none()
                || books
                    .transfers
                    .event_of(id)
                    .is_some_and(|row| is_shown(row.fields().ledger.get())));
        is_used.then_some(U128::new(id))
    })
}

/// Returns whether a caller may learn which ids a ledger has used. Any client can detect a spent id (ledger 0)
/// by sending it, and a client that may pay in a ledger can detect a transfer's id in the same way.
fn shows_ids(permit: &Permit, ledger: u32) -> bool {
    ledger == 0
        || permit.shows(ledger)
        || permit.allows(Right::Pay, ledger) && permit.is_own(ledger)
}

/// Begins `lookup_local_transfers`, which finds the open pending transfers and the transfers that are not yet old
/// history.
///
/// A caller who may pay in a ledger but not read it gets only the id, the ledger and the flag `pending`.
pub(crate) fn lookup_local(books: &Books, permit: Permit) -> Box<dyn Cursor> {
    let end = books.transfers.len();
    crate::query::each_id(move |books, id| {
        let (_, transfer) = old_open_pending(books, id).or_else(|| {
            let local = books.transfers.rows().old().rows()..end;
            let row = books.transfers.find_mapped(id)?;
            local.contains(&(row.0 as usize)).then_some(())?;
            Some((row, transfer_in(&books.transfers.event(row))?))
        })?;
        let ledger = transfer.ledger.get();
        if permit.shows(ledger) {
            return Some(transfer);
        }
        let flags = TransferFlags(transfer.flags().0 & TransferFlags::PENDING.0);
        shows_ids(&permit, ledger).then(|| Transfer::new(id, ledger, 0).with_flags(flags))
    })
}

/// Returns an open pending transfer whose row is in the old history, from its copy in memory. A post that names no
/// ledger is routed with this lookup, and routing must not depend on the object store.
fn old_open_pending(books: &Books, id: u128) -> Option<(TransferRow, Transfer)> {
    let old_rows = Some(books.transfers.rows().old().rows()).filter(|rows| *rows > 0)?;
    let held = books
        .pendings
        .reservation(books.pendings.find(id, books.hasher.hash(id))?);
    ((held.row.0 as usize) < old_rows).then_some((held.row, held.transfer))
}

/// Begins `lookup_transfers`, which skips unknown ids.
///
/// Clients often look transfers up in the order of their creation, so it tries the row after the
/// previous match before it searches the indexes.
pub(crate) fn lookup(books: &Books, permit: Permit) -> Box<dyn Cursor> {
    let (end, mut done, mut searches) = (books.transfers.len(), 0, 0);
    let mut last: Option<Match> = None;
    cursor(move |slice| {
        let books = slice.books;
        let (transfers, mut ahead) = (&books.transfers, RowsAhead::default());
        let reader = &transfers.rows().old().reader;
        let ids = <[U128]>::ref_from_bytes(slice.body).unwrap_or_default();
        slice
            .reply
            .reserve((ids.len() - done) * size_of::<Transfer>());
        for id in ids.iter().skip(done).map(|id| id.get()) {
            // After a cache miss the next row is unknown, so each further id would load pages of the indexes. Those
            // loads are useful only if the ids are not in the order of their rows.
            let may_be_in_order = ids.len() > LONG_LOOKUP && searches < SEARCHES_IN_ORDER;
            reader.limit_misses(may_be_in_order.then_some(1));
            let (held, misses) = (old_open_pending(books, id), reader.misses());
            let was_in_order = last.is_some_and(|last| last.is_in_order);
            let next = last.filter(|last| was_in_order || last.id < id);
            let next = next.map(|last| last.row + 1).filter(|row| *row < end);
            let found = held.or_else(|| {
                let transfer = ahead.transfer_at(books, next?, was_in_order)?;
                (transfer.id == id).then_some((TransferRow::new(next?), transfer))
            });
            searches = if found.is_some() { 0 } else { searches + 1 };
            // While the likely row is being loaded, a search would load pages of the indexes in vain.
            let waits = was_in_order && reader.misses() != misses;
            let found = found.or_else(|| {
                let row = (!waits).then(|| transfers.find_transfer(id))??;
                ((row.0 as usize) < end).then(|| (row, transfers.row(row)))
            });
            if let Some((row, transfer)) = found.filter(|(_, one)| permit.shows(one.ledger.get())) {
                slice.reply.extend_from_slice(transfer.as_bytes());
                let row = row.0 as usize;
                let is_in_order = last.is_some_and(|last| last.row + 1 == row);
                last = held.is_none().then_some(Match {
                    id,
                    row,
                    is_in_order,
                });
            }
            done += 1;
            if !(slice.spend)(if was_in_order && searches == 0 {
                ROW / 4
            } else {
                ROW
            }) {
                break;
            }
        }
        reader.limit_misses(None);
        if done >= ids.len() {
            // Free the space that was reserved for ids that were not found, because the reply may wait long for its
            // client.
            slice.reply.shrink_to(2 * slice.reply.len());
        }
        done >= ids.len()
    })
}

/// A lookup with more ids than this counts as long. A long lookup needs many rounds of page loads in any case.
const LONG_LOOKUP: usize = 1_024;

/// After this many consecutive index searches, a lookup assumes that its ids are not in the order of their rows.
const SEARCHES_IN_ORDER: usize = 4;

/// The transfer that a lookup has found last.
#[derive(Clone, Copy)]
struct Match {
    id: u128,
    row: usize,
    /// True if this transfer's row directly follows the row of the previous match.
    is_in_order: bool,
}

/// Consecutive rows of a chapter, which are unpacked together so that their block is found and parsed only once.
#[derive(Default)]
struct RowsAhead<'a> {
    first: usize,
    rows: Vec<EventRow>,
    /// The old chapter that was read last.
    chapter: Option<OldChapter<'a>>,
}

impl<'a> RowsAhead<'a> {
    /// The maximum number of rows that are unpacked together. The number of rows in a packed block is a multiple of it,
    /// unless the whole chapter is smaller.
    const ROWS: usize = 64;

    /// Returns the transfer in a row, unless the row is of another kind, is lost or is not cached. With
    /// `is_in_order`, the following rows will probably be needed too.
    fn transfer_at(&mut self, books: &'a Books, row: usize, is_in_order: bool) -> Option<Transfer> {
        let table = books.transfers.rows();
        if row >= table.attached() {
            return transfer_in(&books.transfers.event(TransferRow::new(row)));
        }
        if let Some(event) = self.rows.get(row.wrapping_sub(self.first)) {
            return transfer_in(event);
        }
        let end = (row + 1).next_multiple_of(if is_in_order { Self::ROWS } else { 1 });
        self.first = row;
        self.rows.clear();
        let take = |event: &EventRow| self.rows.push(*event);
        if row >= table.chapter_set().first_row() {
            (table.chapter_set()).read(row..end.min(table.attached()), take);
        } else {
            if !(self.chapter.as_ref()).is_some_and(|it| it.rows().contains(&row)) {
                let reader = &table.old().reader;
                self.chapter = reader.skipping_losses(|| reader.chapter_of_row(row));
            }
            self.chapter.as_ref()?.read(row..end, take);
        }
        transfer_in(self.rows.first()?)
    }
}

/// Begins `get_account_transfers`.
pub(crate) fn of_account(books: &Books, filter: &AccountFilter) -> Box<dyn Cursor> {
    search_account(books, *filter, |_, _, transfer, reply| {
        reply.extend_from_slice(transfer.as_bytes());
    })
}

/// Begins `get_account_balances`, which finds nothing unless the account has the `history` flag.
pub(crate) fn balances(books: &Books, filter: &AccountFilter) -> Box<dyn Cursor> {
    let id = filter.account_id;
    let account = books.accounts.find(id.get());
    let account = account.map(|row| books.accounts.row(row));
    if !account.is_some_and(|account| account.flags.has(AccountFlags::HISTORY)) {
        return known(Vec::new());
    }
    search_account(books, *filter, move |books, row, transfer, reply| {
        let debits = transfer.debit_account_id == id;
        let side = if debits { Side::Debit } else { Side::Credit };
        let balances = books.transfers.balances(row);
        reply.extend_from_slice(balances.to_wire(side, transfer.timestamp.get()).as_bytes());
    })
}

/// Begins a search that passes each transfer that an account filter selects to `append`.
fn search_account(
    books: &Books,
    filter: AccountFilter,
    append: impl Fn(&Books, TransferRow, &Transfer, &mut Vec<u8>) + Clone + Send + 'static,
) -> Box<dyn Cursor> {
    let Some(period) = filter.period() else {
        return known(Vec::new());
    };
    let key = Key::new(Field::Account, filter.account_id.get());
    let mut walk = Walk {
        rows: books.transfers.range_within(period),
        reversed: filter.reversed(),
    };
    let mut left = Left::of(filter.limit.get());
    cursor(move |slice| {
        let books = slice.books;
        walk.first_by_key(slice, key, &mut left, |row, reply| {
            transfer_in(&books.transfers.event(row))
                .filter(|transfer| filter.selects(transfer))
                .inspect(|transfer| append(books, row, transfer, reply))
                .is_some()
        })
    })
}

pub(crate) fn query(books: &Books, filter: &QueryFilter, permit: Permit) -> Box<dyn Cursor> {
    search(books, *filter, 0..=u128::MAX, permit)
}

/// Begins `find_transfers`, whose filter also has a range of amounts.
pub(crate) fn find(books: &Books, filter: &TransferFilter, permit: Permit) -> Box<dyn Cursor> {
    match filter.amounts() {
        Some(amounts) => search(books, filter.query, amounts, permit),
        None => known(Vec::new()),
    }
}

/// Begins a search for matching transfers. It uses the selective user-data index if the filter has
/// user data, and otherwise the block-level index of ledger, code and amount.
fn search(
    books: &Books,
    filter: QueryFilter,
    amounts: RangeInclusive<u128>,
    permit: Permit,
) -> Box<dyn Cursor> {
    let Some(period) = filter.period() else {
        return known(Vec::new());
    };
    let mut walk = Walk {
        rows: books.transfers.range_within(period),
        reversed: filter.reversed(),
    };
    let mut wanted = Wanted::new(filter.ledger.get(), filter.code.get(), &amounts);
    // After a split, nearly all of the history may belong to the other group. Searching the index for
    // this group's ledgers skips those rows.
    if let (Some(own), Some(ledgers), 0) = (
        &books.ownership.own,
        books.accounts.ledgers(),
        filter.ledger.get(),
    ) {
        let keys = Vec::from_iter(
            ledgers
                .iter()
                .filter(|one| own.contains(**one))
                .map(|one| Key::new(Field::Ledger, (*one).into())),
        );
        if keys.is_empty() {
            return known(Vec::new());
        }
        wanted.0.push(keys);
    }
    let mut left = Left::of(filter.limit.get());
    let take = move |event: &EventRow, reply: &mut Vec<u8>| match transfer_in(event) {
        Some(one)
            if filter.selects_transfer(&one)
                && amounts.contains(&one.amount.get())
                && permit.shows(one.ledger.get()) =>
        {
            reply.extend_from_slice(one.as_bytes());
            true
        }
        _ => false,
    };
    let Some(key) = filter.key() else {
        let mut walk = BlockWalk::new(walk, wanted);
        return cursor(move |slice| {
            walk.advance(slice, |event, reply| left.count(take(event, reply)))
        });
    };
    cursor(move |slice| {
        let transfers = &slice.books.transfers;
        walk.first_by_key(slice, key, &mut left, |row, reply| {
            take(&transfers.event(row), reply)
        })
    })
}

fn transfer_in(event: &EventRow) -> Option<Transfer> {
    (event.kind() == RowKind::Transfer).then(|| event.transfer())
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
}
