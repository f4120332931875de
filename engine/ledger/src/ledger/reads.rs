//! Creates the cursor of each read operation, and keeps it from one time slice to the next.
//!
//! If a slice needs a page of old history that is not cached, the slice is rolled back to its first cache miss, and the
//! read waits until the page is loaded.

use core::any::Any;

use journal::volumes::loader::Missed;
use machine::caller::{self, Caller};
use machine::ids::Index;
use machine::old_history::Wait;
use machine::state_machine::{QueryCost, QuerySlice, StateMachine};
use rules::limits::RULES_MAX;
use rules::residency::CopyDemands;
use rules::rights::Right;
use zerocopy::IntoBytes;
use zerocopy::little_endian::U128;

use crate::instruction::{Read, Request, operation};
use crate::ledger::Ledger;
use crate::ledger::callers::may_read;
use crate::operations::{Body, Operation};
use crate::query::{
    accounts, audit, changes, credit_limits, customers, cut, details, holds, id_check, known,
    payments, periods, trail, transactions, transfers, trial,
};
use crate::records::customers::{MARKED_PAGE_ROWS, Marked, TotalUsage};
use crate::records::cut::CutStep;
use crate::records::mutants::{Mutant, is_planted};
use crate::records::regime::RulesState;
use crate::tables::active_rules::Permit;
use crate::tables::cursors::{Cursor, Slice, Table, Ticket, View};

/// The state of a read between two time slices. `Index` is the applied log index at its first
/// slice.
enum Paused {
    /// The `u32` counts how often splits have renumbered the account rows. If it has changed, the read starts again.
    Cursor(Index, u32, Box<dyn Cursor>),
    Parked(Index, Table, Ticket),
    /// The read needs several slices, but this table already has the maximum number of paused cursors. The read starts
    /// again when one of those cursors is removed.
    Waits(Table),
    /// Creating the read's cursor needs a page of old history that was not in the cache.
    Unbegun,
}

/// A paused read, and the cache misses of its last slice.
struct Progress(Paused, Missed);

/// Returns the cache misses of a paused read, or `None` if `progress` does not belong to a read.
pub(super) fn missed(progress: &(dyn Any + Send)) -> Option<&Missed> {
    progress
        .downcast_ref::<Progress>()
        .map(|progress| &progress.1)
}

/// Returns the size of the largest reply that a read can have, and whether the read's work grows with the size of the
/// tables. An invalid read gets the default cost.
#[must_use]
pub fn query_cost(operation: u8, body: &[u8]) -> QueryCost {
    let (unknown, (_, operation, body)) = (QueryCost::default(), caller::split(operation, body));
    let (Ok(Request::Read(read)), Some(row)) =
        (Request::parse(operation, body), Operation::find(operation))
    else {
        return unknown;
    };
    let results = match (&read, row.body) {
        (Read::GetOpenTransactions(filter), _) => filter.limit.get() as usize,
        (Read::GetRules(number), _) if number.get() == 0 => size_of::<RulesState>(),
        (Read::GetRefusals(_), _) => 4 << 10,
        (Read::GetMarked(_), _) => (MARKED_PAGE_ROWS + 1) * size_of::<Marked>(),
        (Read::GetTotals(_), _) => RULES_MAX * size_of::<TotalUsage>(),
        (Read::TracePayment(_), _) => 1,
        (Read::GetCut(step), _) => step.reply_bytes_max(),
        (Read::GetTrialBalance(page), _) => page.reply_bytes_max(),
        (Read::LookupDetails(keys), _) => keys.len(),
        (Read::GetTransactionStates(requests), _) => requests.len(),
        (Read::LookupPayments(ids) | Read::LookupPaymentTransfers(ids), _) => ids.len(),
        (Read::LookupLocalTransfers(ids), _) => ids.len(),
        (Read::FindUsedIds(ids) | Read::CheckAccountIds(ids), _) => ids.len(),
        (
            Read::GetPartnerPayments(())
            | Read::GetErasures(_)
            | Read::GetLostRows(())
            | Read::GetResidency(())
            | Read::GetDirectory(()),
            _,
        )
        | (_, Body::Framed) => usize::MAX,
        (_, Body::Elements { bytes, .. }) => (body.len() / bytes).max(1),
        (_, Body::Filter { selection, .. }) => selection(body).map_or(0, |one| one.limit as usize),
    };
    let bytes = results.saturating_mul(row.reply_bytes);
    let is_scan = matches!(row.body, Body::Filter { .. })
        || matches!(
            read,
            Read::Audit(())
                | Read::GetBalancesAt(_)
                | Read::GetPostedPayments(_)
                | Read::GetTrail(_)
                | Read::GetTrialBalance(_)
        );
    QueryCost::new(bytes.min(unknown.reply_bytes_max), is_scan)
}

/// Returns the id of the account that a read is about, if it is about exactly one.
fn account_of(read: &Read<'_>) -> Option<U128> {
    match read {
        Read::GetAccountTransfers(filter)
        | Read::GetOpenHolds(filter)
        | Read::GetAccountBalances(filter) => Some(filter.account_id),
        Read::GetAccountSums(filter) => Some(filter.account_id),
        Read::GetCreditLimits(filter) => Some(filter.account_id),
        _ => None,
    }
}

impl Ledger {
    /// Returns whether a read checks the ids of a write, for a caller that has the right to such a write.
    pub(super) fn is_for_write(&self, number: u8, payload: &[u8]) -> bool {
        let (caller, number, _) = caller::split(number, payload);
        let may = |right| self.books.rules.permit(caller).allows_somewhere(right);
        match number {
            operation::CHECK_TRANSFER_IDS => may(Right::Pay) || may(Right::Credit),
            operation::EXAMINE_TRANSFERS => may(Right::Pay),
            operation::CHECK_ACCOUNT_IDS | operation::EXAMINE_ACCOUNTS => may(Right::Open),
            operation::EXAMINE_CREDIT_LIMITS => may(Right::Credit),
            _ => false,
        }
    }

    /// Returns which ledgers a read may show, or `None` if it shows nothing.
    fn permit_for(&self, read: &Read<'_>, caller: Option<Caller>) -> Option<Permit> {
        let books = &self.books;
        // An item of the change stream stays in the group that created it, even if the item's ledger moves. This keeps
        // the readers' positions valid.
        let is_of_stream = matches!(
            read,
            Read::GetChangeEvents(_)
                | Read::GetChanges(_)
                | Read::GetCut(CutStep::Posted(_) | CutStep::Creators(_))
        );
        let own = books.ownership.own.clone().filter(|_| !is_of_stream);
        let (has_all, permit) = (own.is_none(), books.rules.permit(caller).within(own));
        let is_shown = |account: U128| {
            let row = books.accounts.find(account.get());
            row.is_some_and(|row| permit.shows(books.accounts.row(row).ledger))
        };
        let is_allowed = has_all && !permit.is_restricted()
            || may_read(&permit, read) && account_of(read).is_none_or(is_shown);
        is_allowed.then_some(permit)
    }

    fn begin_read(&self, read: &Read<'_>, caller: Option<Caller>) -> Box<dyn Cursor> {
        let books = &self.books;
        let Some(permit) = self.permit_for(read, caller) else {
            return known(Vec::new());
        };
        match read {
            Read::GetRules(number) => trail::version(books, number.get()),
            Read::GetResidency(()) => {
                let all = books.rules.editions().map(|one| &one.policy().residency);
                known(CopyDemands::of(all).encode())
            }
            Read::GetTrail(filter) => trail::records(books, filter),
            Read::GetRefusals(id) => trail::refusals(books, id.get()),
            Read::GetMarked(filter) => known(customers::marked(books, filter, &permit)),
            Read::GetTotals(filter) => {
                known(customers::totals(books, filter, &permit, self.timestamp))
            }
            Read::LookupAccounts(_) => accounts::lookup(books, permit),
            Read::GetCut(step) => cut::begin(books, step, permit, self.timestamp),
            Read::GetTrialBalance(page) => trial::begin(books, page, permit),
            Read::LookupDetails(_) => {
                details::lookup(permit, self.group == 0, self.remote_scales.clone())
            }
            Read::GetOpenHolds(filter) => holds::open(books, **filter),
            Read::LookupTransfers(_) => transfers::lookup(books, permit),
            Read::LookupLocalTransfers(_) => transfers::lookup_local(books, permit),
            Read::GetAccountTransfers(filter) => transfers::of_account(books, filter),
            Read::GetAccountBalances(filter) => transfers::balances(books, filter),
            Read::QueryAccounts(filter) => accounts::query(books, filter, permit),
            Read::QueryTransfers(filter) => transfers::query(books, filter, permit),
            Read::FindTransfers(filter) => transfers::find(books, filter, permit),
            Read::GetChangeEvents(filter) => changes::of_period(books, filter, permit),
            Read::GetChanges(filter) => changes::from_number(books, filter, permit),
            Read::GetBalancesAt(_) => periods::balances_at(books, permit),
            Read::GetAccountSums(filter) => periods::account_sums(books, filter),
            Read::GetOpenTransactions(filter) => transactions::open(filter),
            Read::GetTransactionStates(_) => transactions::states(books, self.timestamp),
            Read::GetPostedPayments(filter) => payments::posted(books, filter),
            Read::LookupPayments(_) => payments::lookup(books),
            Read::LookupPaymentTransfers(_) => payments::transfers(books),
            Read::TracePayment(id) => payments::trace(books, id.get()),
            Read::FindUsedIds(_) => transfers::used_ids(books, permit),
            Read::CheckAccountIds(_) => accounts::check_ids(),
            Read::CheckTransferIds(_) => id_check::check(permit),
            Read::ExamineTransfers(_) => id_check::examine_transfers(permit),
            Read::ExamineAccounts(_) => id_check::examine_accounts(permit),
            Read::ExamineCreditLimits(_) => id_check::examine_credit_limits(permit),
            Read::GetUniqueIds(()) => known(vec![books.unique_ids as u8]),
            Read::GetCreditLimits(filter) => credit_limits::of_account(books, filter),
            Read::Audit(()) => audit::begin(books, self.timestamp, self.digest()),
            Read::GetMarks(()) => known(self.barrier_status().as_bytes().to_vec()),
            Read::GetErasures(request) => known(details::erasures(books, request)),
            Read::GetDirectory(()) => known(self.listing()),
            Read::GetLostRows(()) => known(self.lost_rows()),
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

    /// Answers a read in one slice. `body` is what `read` was parsed from. The reply is empty if the
    /// read needs old history that is not in the cache.
    pub(super) fn read(
        &self,
        read: &Read<'_>,
        caller: Option<Caller>,
        body: &[u8],
        reply: &mut Vec<u8>,
    ) {
        let start = reply.len();
        let is_done = self.reading(|| {
            self.begin_read(read, caller).advance(&mut Slice {
                books: &self.books,
                body,
                reply,
                has_changed: false,
                spend: &mut |_| true,
            })
        });
        let missed = self.books.transfers.rows().old().reader.take_missed();
        if missed.is_empty() {
            debug_assert!(is_done, "a cursor stops only when its slice is over");
        } else {
            reply.truncate(start);
        }
    }

    /// Performs one slice of a read; see `StateMachine::query_slice`.
    pub(super) fn read_slice(&mut self, mut slice: QuerySlice<'_>) -> Option<Index> {
        let reader = &self.books.transfers.rows().old().reader;
        let waits = |missed| reader.wait_of(missed) != Wait::None;
        if slice
            .progress
            .as_deref()
            .and_then(missed)
            .is_some_and(waits)
        {
            return None;
        }
        let paused = slice.progress.take().and_then(|any| any.downcast().ok());
        let paused = match self.resume(paused.map(|paused: Box<Progress>| paused.0), &mut slice) {
            Ok((began, cursor)) => match self.run_slice(began, cursor, &mut slice) {
                Ok(index) => return Some(index),
                Err(paused) => paused,
            },
            Err(paused) => paused,
        };
        let missed = self.books.transfers.rows().old().reader.take_missed();
        *slice.progress = Some(Box::new(Progress(paused, missed)));
        None
    }

    /// Resumes or begins a read. Returns the log index at its first slice and its cursor, or the
    /// state in which it must wait.
    fn resume(
        &mut self,
        paused: Option<Paused>,
        slice: &mut QuerySlice<'_>,
    ) -> Result<(Index, Box<dyn Cursor>), Paused> {
        match paused {
            Some(Paused::Cursor(began, renumberings, cursor))
                if renumberings == self.books.ownership.renumberings =>
            {
                return Ok((began, cursor));
            }
            Some(Paused::Parked(began, table, ticket)) => {
                if let Some(cursor) = self.books.parked(table).take(&ticket) {
                    return Ok((began, cursor));
                }
            }
            Some(Paused::Waits(table)) if !self.books.parked(table).has_room() => {
                return Err(Paused::Waits(table));
            }
            Some(Paused::Waits(_) | Paused::Cursor(..) | Paused::Unbegun) | None => {}
        }
        slice.reply.clear();
        let (caller, operation, body) = caller::split(slice.operation, slice.payload);
        let Ok(Request::Read(read)) = Request::parse(operation, body) else {
            return Ok((slice.applied, known(Vec::new())));
        };
        let reader = &self.books.transfers.rows().old().reader;
        let misses = reader.misses();
        let cursor = self.reading(|| self.begin_read(&read, caller));
        match reader.misses() == misses {
            true => Ok((slice.applied, cursor)),
            false => Err(Paused::Unbegun),
        }
    }

    /// Runs a read for one slice. If the read finishes, returns the log index of the state that the reply shows.
    /// Otherwise returns the state in which the read pauses.
    fn run_slice(
        &mut self,
        began: Index,
        mut cursor: Box<dyn Cursor>,
        slice: &mut QuerySlice<'_>,
    ) -> Result<Index, Paused> {
        let has_changed = began != slice.applied && !is_planted(Mutant::SlicesMixMoments);
        let is_done = self.reading(|| self.advance_cursor(&mut cursor, slice, has_changed));
        Err(match cursor.view() {
            View::Latest if is_done => return Ok(slice.applied),
            _ if is_done => return Ok(began),
            View::History | View::Latest => {
                Paused::Cursor(began, self.books.ownership.renumberings, cursor)
            }
            View::Parked(table) if self.books.parked(table).has_room() => {
                Paused::Parked(began, table, self.books.parked(table).park(cursor))
            }
            View::Parked(table) => Paused::Waits(table),
        })
    }

    /// Advances a cursor by one time slice, but keeps only the steps before the first cache miss.
    /// Returns true if the reply is complete.
    fn advance_cursor(
        &self,
        cursor: &mut Box<dyn Cursor>,
        slice: &mut QuerySlice<'_>,
        has_changed: bool,
    ) -> bool {
        let (old, start) = (self.books.transfers.rows().old(), slice.reply.len());
        let before = (old.rows() > 0).then(|| cursor.fork()).flatten();
        old.reader.begin_repeatable();
        let (misses, mut good_steps) = (old.reader.misses(), 0);
        let advance =
            |cursor: &mut dyn Cursor, reply: &mut Vec<u8>, spend: &mut dyn FnMut(usize) -> bool| {
                let (books, body) = (&self.books, caller::split(slice.operation, slice.payload).2);
                cursor.advance(&mut Slice {
                    books,
                    body,
                    reply,
                    has_changed,
                    spend,
                })
            };
        let is_done = advance(&mut **cursor, slice.reply, &mut |cost| {
            good_steps += usize::from(old.reader.misses() == misses);
            (slice.spend)(cost) && !old.reader.is_saturated()
        });
        let Some(before) = before.filter(|_| old.reader.misses() != misses) else {
            return is_done;
        };
        *cursor = before;
        slice.reply.truncate(start);
        // The cache has not changed since the first attempt, so repeating these steps causes no miss.
        good_steps > 0
            && old.reader.afresh(|| {
                advance(&mut **cursor, slice.reply, &mut |_| {
                    good_steps = good_steps.saturating_sub(1);
                    good_steps > 0
                })
            })
    }
}
