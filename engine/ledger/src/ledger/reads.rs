//! Begins the cursor of each read operation, and keeps it from one slice to the next.

use raft::ids::Index;
use raft::state_machine::{QueryCost, QuerySlice, StateMachine};
use zerocopy::IntoBytes;

use crate::instruction::{Read, Request};
use crate::ledger::Ledger;
use crate::operations::{Body, Operation};
use crate::query::{
    accounts, audit, changes, credit_limits, known, payments, periods, transactions, transfers,
};
use crate::records::mutants::{Mutant, is_planted};
use crate::tables::cursors::{Cursor, Slice, Table, Ticket, View};

/// The state of a read between two slices. The index is that of its first slice.
enum Paused {
    Cursor(Index, Box<dyn Cursor>),
    Parked(Index, Table, Ticket),
    /// The read needs more than one slice, and begins when its table has room for its cursor.
    Waits(Table),
}

/// Returns the largest reply that a read can have, and whether its work grows with the books. A
/// request that is no valid read has the default cost.
#[must_use]
pub fn query_cost(operation: u8, body: &[u8]) -> QueryCost {
    let unknown = QueryCost::default();
    let (Ok(Request::Read(read)), Some(row)) =
        (Request::parse(operation, body), Operation::find(operation))
    else {
        return unknown;
    };
    let results = match (&read, row.body) {
        (Read::GetOpenTransactions(filter), _) => filter.limit.get() as usize,
        (Read::GetTransactionStates(asked), _) => asked.len(),
        (Read::LookupPayments(ids) | Read::LookupPaymentTransfers(ids), _) => ids.len(),
        (Read::FindUsedIds(ids), _) => ids.len(),
        (Read::GetPartnerPayments(()), _) | (_, Body::Framed) => usize::MAX,
        (_, Body::Elements { bytes, .. }) => (body.len() / bytes).max(1),
        (_, Body::Filter { selection, .. }) => selection(body).map_or(0, |one| one.limit as usize),
    };
    let bytes = results.saturating_mul(row.reply_bytes);
    let is_scan = matches!(row.body, Body::Filter { .. })
        || matches!(
            read,
            Read::Audit(()) | Read::GetBalancesAt(_) | Read::GetPostedPayments(_)
        );
    QueryCost::new(bytes.min(unknown.reply_bytes_max), is_scan)
}

impl Ledger {
    fn begin_read(&self, read: &Read<'_>) -> Box<dyn Cursor> {
        let books = &self.books;
        match read {
            Read::LookupAccounts(_) => accounts::lookup(books),
            Read::LookupTransfers(_) => transfers::lookup(books),
            Read::GetAccountTransfers(filter) => transfers::of_account(books, filter),
            Read::GetAccountBalances(filter) => transfers::balances(books, filter),
            Read::QueryAccounts(filter) => accounts::query(books, filter),
            Read::QueryTransfers(filter) => transfers::query(books, filter),
            Read::FindTransfers(filter) => transfers::find(books, filter),
            Read::GetChangeEvents(filter) => changes::of_period(books, filter),
            Read::GetChanges(filter) => changes::from_number(books, filter),
            Read::GetBalancesAt(_) => periods::balances_at(books),
            Read::GetAccountSums(filter) => periods::account_sums(books, filter),
            Read::GetOpenTransactions(filter) => transactions::open(filter),
            Read::GetTransactionStates(_) => transactions::states(books, self.timestamp),
            Read::GetPostedPayments(filter) => payments::posted(books, filter),
            Read::LookupPayments(_) => payments::lookup(books),
            Read::LookupPaymentTransfers(_) => payments::transfers(books),
            Read::FindUsedIds(_) => transfers::used_ids(books),
            Read::GetCreditLimits(filter) => credit_limits::of_account(books, filter),
            Read::Audit(()) => audit::begin(books, self.timestamp, self.digest()),
            Read::GetMarks(()) => known(self.marks().as_bytes().to_vec()),
            Read::GetLimits(()) => known(books.capacity().as_bytes().to_vec()),
            Read::GetPartnerPayments(()) => {
                let payments: Vec<_> = books.partners.reply().copied().collect();
                known(payments.as_bytes().to_vec())
            }
            Read::GetReserved(clusters) => {
                let reserved = clusters.iter().map(|one| books.reserved(one.get()));
                known(reserved.collect::<Vec<_>>().as_bytes().to_vec())
            }
        }
    }

    /// Answers a read in one slice. `body` is what `read` was parsed from.
    pub(super) fn read(&self, read: &Read<'_>, body: &[u8], reply: &mut Vec<u8>) {
        let is_done = self.begin_read(read).advance(&mut Slice {
            books: &self.books,
            body,
            reply,
            has_changed: false,
            spend: &mut |_| true,
        });
        debug_assert!(is_done, "a cursor stops only when its slice is over");
    }

    /// Performs one slice of a read; see `StateMachine::query_slice`.
    pub(super) fn read_slice(&mut self, slice: QuerySlice<'_>) -> Option<Index> {
        let paused = slice.progress.take().and_then(|any| any.downcast().ok());
        let resumed = match paused.map(|paused: Box<Paused>| *paused) {
            Some(Paused::Cursor(began, cursor)) => Some((began, cursor)),
            Some(Paused::Parked(began, table, ticket)) => {
                let cursor = self.books.parked(table).take(&ticket);
                cursor.map(|cursor| (began, cursor))
            }
            Some(Paused::Waits(table)) if !self.books.parked(table).has_room() => {
                *slice.progress = Some(Box::new(Paused::Waits(table)));
                return None;
            }
            Some(Paused::Waits(_)) | None => None,
        };
        let (began, mut cursor) = match resumed {
            Some(resumed) => resumed,
            None => {
                slice.reply.clear();
                let Ok(Request::Read(read)) = Request::parse(slice.operation, slice.payload) else {
                    return Some(slice.applied);
                };
                (slice.applied, self.begin_read(&read))
            }
        };
        let is_done = cursor.advance(&mut Slice {
            books: &self.books,
            body: slice.payload,
            reply: slice.reply,
            has_changed: began != slice.applied && !is_planted(Mutant::SlicesMixMoments),
            spend: slice.spend,
        });
        let paused = match cursor.view() {
            View::Latest if is_done => return Some(slice.applied),
            _ if is_done => return Some(began),
            View::History | View::Latest => Paused::Cursor(began, cursor),
            View::Parked(table) if self.books.parked(table).has_room() => {
                Paused::Parked(began, table, self.books.parked(table).park(cursor))
            }
            View::Parked(table) => Paused::Waits(table),
        };
        *slice.progress = Some(Box::new(paused));
        None
    }
}
