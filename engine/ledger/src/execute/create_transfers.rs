//! The execution of `create_transfers`, which is the hot loop of the product.
//!
//! A transfer accesses one index bucket for its id, one for each account, and both account rows.
//! These are scattered in memory, so the events are taken a [`Window`] at a time, in two passes:
//!
//! 1. Hash the ids, guess the rows, and prefetch everything, so that the cache misses overlap.
//! 2. Execute the events. Those that surely succeed take the [`short_path`], and all others the general
//!    code in this file, which alone decides a status.
//!
//! An id that is not greater than all earlier ids must also be looked up in the chapters (files of past transfers),
//! unless the [`Sieve`] has shown that no chapter has the id. The first pass prefetches for that lookup too. The loop
//! does not log or lock, and allocates only when an index needs room.
//!
//! - Guesses stay valid because this command does not change the account index. The first pass's
//!   reads from the other indexes are only hints.
//! - A transfer that passes validation cannot fail during execution.

mod by_rules;
mod details;
mod eligibility;
mod promises;
mod short_path;
mod window;

use rows::widest;

use self::window::{Ahead, WINDOW, Window};
use crate::chapter::sieve::{Sieve, Sifted};
use crate::execute::batch::{Creation, Head, Outcome};
use crate::execute::imported;
use crate::execute::new_transfer::{self, Movement, Sides};
use crate::execute::resolution::{self, Resolution};
use crate::execute::undo_log::{UndoLog, UndoStep};
use crate::memory::account_state::AccountState;
use crate::memory::prefetch::prefetch;
use crate::records::account::AccountFlags;
use crate::records::mutants::{Mutant, is_planted};
use crate::records::row::TransferRow;
use crate::records::status::CreateTransferStatus;
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::account_table::AccountRow;
use crate::tables::books::Books;
use crate::tables::digest::Digest;
use crate::tables::lane::Timestamps;
use crate::tables::outcomes::Ended;
use crate::tables::pending::Reservation;
use crate::tables::transfer_table::Known;

/// How many rows ahead the loop prefetches the memory into which new transfers will be written.
const ROWS_AHEAD: usize = 16;

/// How many events ahead the second pass prefetches accounts again. Some processors drop many of the first pass's
/// prefetches, because they come in quick succession.
const ACCOUNTS_AHEAD: usize = 6;

/// The status of an event whose outcome depends on an open cross-group transaction. The event's id
/// stays usable. Requests of a session never get this status, because they wait for the transaction
/// (`StateMachine::is_held`).
const TRY_AGAIN: CreateTransferStatus = CreateTransferStatus::PendingsFull;

pub(crate) struct TransferCreation<'a> {
    books: &'a mut Books,
    digest: &'a mut Digest,
    undo_log: &'a mut UndoLog,
    events: &'a [Transfer],
    window: Window,
    sieve: Sieve,
    /// True if the events are the reservations of a cross-group transaction.
    promises: bool,
    /// The indexes of the events that must wait for an intent (a prepared part of a two-phase commit),
    /// in ascending order.
    held: &'a [usize],
    /// True if the group has rules, in which case the command names the client that sent it.
    has_rules: bool,
    /// True once the rules have refused an imported transfer of the command.
    is_import_stopped: bool,
    /// The length that `rules.releases` had when the open chain began. That list holds the posts that the audit trail
    /// must record, and a rollback truncates it to this length.
    releases_before_chain: usize,
    /// The number of pieces of details directly before the current event.
    pieces: usize,
    /// True if the transfer's id was looked up when its last piece was validated, and was not found. The transfer then
    /// needs no second lookup.
    is_id_new: bool,
    /// The row and the value date of each transfer in the current chain that has a value date.
    dated: Vec<(TransferRow, u64)>,
}

impl<'a> TransferCreation<'a> {
    pub(crate) fn new(
        books: &'a mut Books,
        digest: &'a mut Digest,
        undo_log: &'a mut UndoLog,
        events: &'a [Transfer],
    ) -> Self {
        let mut creation = Self::unprimed(books, digest, undo_log, events);
        creation.prime(Sifted::Maybe);
        creation
    }

    /// Creates the executor with an empty sieve, which [`Self::prime`] then fills in place.
    ///
    /// Filling the sieve here would require moving its buffers, which costs as much as executing a transaction's few
    /// events.
    #[inline(always)]
    pub(crate) fn unprimed(
        books: &'a mut Books,
        digest: &'a mut Digest,
        undo_log: &'a mut UndoLog,
        events: &'a [Transfer],
    ) -> Self {
        Self {
            has_rules: books.rules.acting.is_some(),
            is_import_stopped: false,
            releases_before_chain: 0,
            pieces: 0,
            is_id_new: false,
            dated: Vec::new(),
            books,
            digest,
            undo_log,
            events,
            window: Window::EMPTY,
            sieve: Sieve::UNSIFTED,
            promises: false,
            held: &[],
        }
    }

    /// Prepares the execution. `sifted` says whether any of the events' ids may be in a chapter.
    pub(crate) fn prime(&mut self, sifted: Sifted) {
        if self.books.accounts.is_elsewhere() {
            self.books.fetch_accounts(self.events);
        }
        match sifted {
            Sifted::Maybe => self.books.transfers.sift(self.events, &mut self.sieve),
            Sifted::No => self.sieve.pass(self.events.len()),
        }
    }

    /// Refuses the events at these indexes without using up their ids.
    pub(crate) const fn hold(&mut self, indexes: &'a [usize]) {
        self.held = indexes;
    }

    /// Runs the first pass over the window that begins at the index `first`.
    #[inline(never)]
    fn fill_window(&mut self, first: usize) {
        let events = window_at(self.events, first);
        widest!(self.window.fill(self.books, events, &self.sieve, first));
        if self.has_rules {
            self.prefetch_sums(first);
        }
    }

    /// Prefetches three things for later iterations: the event that is one window ahead, the accounts of an event a few
    /// places ahead, and the memory for a future row.
    #[inline(always)]
    fn prefetch_after(&self, index: usize) {
        if let Some(later) = self.events.get(index + WINDOW) {
            prefetch(later);
        }
        let nearer = self.window.ahead.get(index % WINDOW + ACCOUNTS_AHEAD);
        if let Some((debit, credit)) = nearer.and_then(Ahead::rows) {
            self.books.accounts.prefetch(debit);
            self.books.accounts.prefetch(credit);
        }
        self.books.transfers.rows().prefetch_upcoming(ROWS_AHEAD);
    }
}

/// Returns the events of the window that contains this index.
#[inline(always)]
fn window_at(events: &[Transfer], index: usize) -> &[Transfer] {
    let first = index - index % WINDOW;
    &events[first..events.len().min(first + WINDOW)]
}

impl Creation for TransferCreation<'_> {
    type Event = Transfer;
    type Status = CreateTransferStatus;

    #[inline]
    fn head(event: &Transfer) -> Head {
        let flags = event.flags();
        Head {
            linked: flags.has(TransferFlags::LINKED),
            imported: flags.has(TransferFlags::IMPORTED),
            timestamp: event.timestamp.get(),
        }
    }

    #[inline(always)]
    fn look_ahead(&mut self, index: usize) {
        if index.is_multiple_of(WINDOW) {
            self.fill_window(index);
        }
    }

    #[inline(always)]
    fn create_several(&mut self, first: usize, times: Timestamps, reply: &mut Vec<u8>) -> usize {
        let may_be_eligible = |eligible| eligible >> (first % WINDOW) & 1 == 1_u64;
        match !self.has_rules && self.window.eligible.is_none_or(may_be_eligible) {
            true => self.take_short_path(first, times, reply),
            false => 0,
        }
    }

    #[inline(always)]
    fn create(&mut self, index: usize, event: &Transfer, at: u64) -> Outcome<CreateTransferStatus> {
        self.prefetch_after(index);
        if !self.held.is_empty() && self.held.binary_search(&index).is_ok() {
            return Outcome {
                status: TRY_AGAIN,
                timestamp: at,
            };
        }
        let ahead = self.window.ahead[index % WINDOW];
        match self.settle(event, &ahead, at) {
            Ok(timestamp) => {
                self.store_details(index);
                Outcome {
                    status: CreateTransferStatus::Created,
                    timestamp,
                }
            }
            Err(status) => Outcome {
                status: self.disclosed(event, status),
                timestamp: self.reported(event, status, at),
            },
        }
    }

    #[inline]
    fn take_piece(&mut self, index: usize) -> Option<CreateTransferStatus> {
        let is_piece = self.books.is_piece(&self.events[index]) && !self.promises;
        is_piece.then(|| {
            self.judge_piece(index)
                .err()
                .unwrap_or(CreateTransferStatus::Created)
        })
    }

    fn chain_begins(&mut self) {
        self.undo_log.open();
        self.books.rules.totals.begin_chain();
        self.releases_before_chain = self.books.rules.releases.len();
    }

    fn chain_ends(&mut self, broken: bool) {
        self.end_chain(broken, true);
    }

    fn trial_ends(&mut self) {
        self.end_chain(true, false);
    }

    fn refused(&mut self, event: &Transfer, status: CreateTransferStatus, at: u64) {
        if status.spends_id() {
            if !(self.has_rules && self.keeps_id(event)) {
                let id = self.own_id(event);
                let hash = self.books.hasher.hash(id);
                self.books.transfers.spend(id, hash, None);
            }
            self.books.record_refusal(self.digest, at);
        }
    }
}

impl TransferCreation<'_> {
    #[inline]
    fn end_chain(&mut self, is_broken: bool, keeps_digest: bool) {
        (self.pieces, self.is_id_new) = (0, false);
        if is_broken {
            self.dated.clear();
        }
        self.widen_spreads();
        self.books.note_changed_sums();
        self.books.rules.totals.end_chain(is_broken);
        if is_broken && !is_planted(Mutant::ChainNotRolledBack) {
            let digest = keeps_digest.then_some(&mut *self.digest);
            self.undo_log.roll_back(self.books, digest);
            self.books.rules.undo_releases(self.releases_before_chain);
        } else {
            self.undo_log.commit();
        }
    }

    /// Validates an event and executes it. Returns its timestamp, or the status of the first rule
    /// that it violates.
    #[inline(always)]
    fn settle(
        &mut self,
        event: &Transfer,
        ahead: &Ahead,
        at: u64,
    ) -> Result<u64, CreateTransferStatus> {
        use CreateTransferStatus as S;
        let flags = event.flags();
        if flags.has(TransferFlags::RESERVED) {
            self.may_promise(event)?;
        }
        let id = event.id.get();
        if id == 0 {
            return Err(S::IdMustNotBeZero);
        }
        if id == u128::MAX {
            return Err(S::IdMustNotBeIntMax);
        }
        let known = match self.is_id_new {
            true => None,
            false => self
                .books
                .transfers
                .find_hashed(id, ahead.id_hash, ahead.sifted),
        };
        match known {
            None if self.books.transactions.has_promised(id) => {
                return Err(match self.books.features.safe_retries {
                    true => TRY_AGAIN,
                    false => S::ExistsWithDifferentFlags,
                });
            }
            None if self.books.transfers.is_lost_id(id) => return Err(S::OutcomeLost),
            None => {}
            Some(Known::Spent) if is_planted(Mutant::FailedIdForgotten) => {}
            Some(Known::Spent) => return Err(S::IdAlreadyFailed),
            Some(Known::Transfer(_)) if is_planted(Mutant::DuplicateAccepted) => {}
            Some(Known::Transfer(row)) => return Err(self.books.compare(event, row)),
        }
        if self.books.transfers.full() {
            return Err(S::TransfersFull);
        }
        if self.has_rules {
            return self.settle_by_rules(event, ahead, at);
        }
        if flags.has(TransferFlags::RESOLVING) {
            let resolution = resolution::judge(self.books, event, ahead.pending_hash, at)?;
            self.resolve(event, &resolution, ahead);
            return Ok(resolution.timestamp);
        }
        let movement = new_transfer::judge(self.books, event, self.sides(event, ahead), at)?;
        self.may_close(event)?;
        self.carry_out(event, &movement, ahead.id_hash);
        Ok(movement.timestamp)
    }

    #[inline(always)]
    fn sides(&self, event: &Transfer, ahead: &Ahead) -> Sides {
        let accounts = &self.books.accounts;
        (
            accounts.confirm(event.debit_account_id.get(), ahead.debit_hash, ahead.debit),
            accounts.confirm(
                event.credit_account_id.get(),
                ahead.credit_hash,
                ahead.credit,
            ),
        )
    }

    /// Fails if the event closes an account on which an open transaction has a reservation.
    #[inline(always)]
    fn may_close(&self, event: &Transfer) -> Result<(), CreateTransferStatus> {
        let must_wait = event.flags().has(TransferFlags::CLOSING)
            && self.books.features.safe_retries
            && self.books.transactions.is_closing_reserved(event);
        if must_wait { Err(TRY_AGAIN) } else { Ok(()) }
    }

    /// Stores a transfer and moves or reserves its amount.
    #[inline(always)]
    fn carry_out(&mut self, event: &Transfer, movement: &Movement, hash: u64) {
        let Movement {
            debit,
            credit,
            amount,
            timestamp,
        } = *movement;
        let mut stored = *event;
        stored.amount = amount.into();
        stored.timestamp = timestamp.into();
        let row = self.books.transfers.push(&stored, hash);
        self.note(None, debit, credit);
        let flags = event.flags();
        if flags.has(TransferFlags::PENDING) {
            let reservation = Reservation {
                transfer: stored,
                row,
                debit,
                credit,
            };
            self.books.pendings.open(&reservation, hash);
            self.books.accounts.change(debit, |account| {
                account.debits_pending += amount;
                close_if(account, flags.has(TransferFlags::CLOSING_DEBIT));
            });
            self.books.accounts.change(credit, |account| {
                account.credits_pending += amount;
                close_if(account, flags.has(TransferFlags::CLOSING_CREDIT));
            });
        } else {
            self.books
                .accounts
                .change(debit, |account| account.debits_posted += amount);
            if !is_planted(Mutant::CreditForgotten) || amount < 990 {
                self.books
                    .accounts
                    .change(credit, |account| account.credits_posted += amount);
            }
        }
        self.record(&stored, debit, credit);
    }

    /// Stores a post or a void, releases the pending amount, and adds the posted amount to both
    /// accounts.
    fn resolve(&mut self, event: &Transfer, resolution: &Resolution, ahead: &Ahead) {
        let Resolution {
            slot,
            reservation,
            amount,
            ..
        } = resolution;
        let Reservation { debit, credit, .. } = *reservation;
        let stored = resolution::complete(event, &reservation.transfer, resolution);
        let row = self.books.transfers.push(&stored, ahead.id_hash);
        self.note(Some(reservation), debit, credit);
        let posts = event.flags().has(TransferFlags::POST_PENDING_TRANSFER);
        let outcome = if posts { Ended::Posted } else { Ended::Voided };
        let pendings = &mut self.books.pendings;
        pendings.resolve(*slot, ahead.pending_hash, outcome, row.0 as usize + 1);
        if !is_planted(Mutant::ReservationKept) {
            self.books.release(reservation);
        }
        self.books
            .give_back(*slot, reservation, posts.then_some(*amount));
        if posts {
            self.books
                .accounts
                .change(debit, |account| account.debits_posted += amount);
            self.books
                .accounts
                .change(credit, |account| account.credits_posted += amount);
        }
        if posts && self.has_rules {
            self.books.note_release(event.id.get(), reservation);
        }
        self.record(&stored, debit, credit);
    }

    /// Records the newest transfer in the undo log if a chain is open. It must be called before the transfer changes
    /// its accounts.
    #[inline(always)]
    fn note(&mut self, resolved: Option<&Reservation>, debit: AccountRow, credit: AccountRow) {
        if self.undo_log.is_open() {
            let accounts = &self.books.accounts;
            let step = UndoStep {
                debit: (debit, accounts.row(debit).flags),
                credit: (credit, accounts.row(credit).flags),
            };
            self.undo_log.note(step, resolved);
        }
    }

    /// Records both accounts' new balances with the newest transfer row, and adds the transfer to
    /// the digest.
    #[inline(always)]
    fn record(&mut self, stored: &Transfer, debit: AccountRow, credit: AccountRow) {
        let accounts = &self.books.accounts;
        let (debit, credit) = (accounts.row(debit), accounts.row(credit));
        self.books.transfers.settle(debit, credit);
        self.digest.moved(stored, debit, credit);
    }

    /// Returns the timestamp for the result of a refused event. It is the existing transfer's
    /// timestamp if the status is `Exists`, and `at` otherwise.
    #[cold]
    fn reported(&self, event: &Transfer, status: CreateTransferStatus, at: u64) -> u64 {
        if status != CreateTransferStatus::Exists {
            return at;
        }
        let row = self.books.transfers.find_transfer(self.own_id(event));
        self.books
            .transfers
            .row(row.expect("a transfer that exists is found"))
            .timestamp
            .get()
    }
}

impl Books {
    /// Compares an event with the existing transfer of the same id, and returns `Exists` or the
    /// first difference.
    #[cold]
    pub(crate) fn compare(&self, event: &Transfer, row: TransferRow) -> CreateTransferStatus {
        use CreateTransferStatus as S;
        let existing = &self.transfers.row(row);
        // The event's chain may have been executed as a cross-group transaction, and then retried as an
        // ordinary chain by a node with a different map of regions. The flags, the pending id and the
        // timeout are then not compared.
        let is_plain = !event.flags().has(TransferFlags(!TransferFlags::LINKED.0))
            && event.pending_id.get() == 0
            && event.timeout.get() == 0;
        if is_plain && self.features.safe_retries && self.is_of_transaction(existing) {
            return new_transfer::compare(event, existing);
        }
        let event = &imported::transfer_as_stored(self, event, existing);
        // The flags, the pending id and the timeout are compared first, because they determine the
        // meaning of the other fields.
        if event.flags != existing.flags {
            return S::ExistsWithDifferentFlags;
        }
        if event.pending_id != existing.pending_id {
            return S::ExistsWithDifferentPendingId;
        }
        if event.timeout != existing.timeout {
            return S::ExistsWithDifferentTimeout;
        }
        if !event.flags().has(TransferFlags::RESOLVING) {
            return new_transfer::compare(event, existing);
        }
        let transfers = &self.transfers;
        let pending = transfers.find_transfer(existing.pending_id.get());
        // The pending transfer is missing only if it is in old history and the leader failed to put its
        // row into the log ahead of this entry. Fall back to `existing`, because a panic here would
        // stop every replica at this entry.
        let pending = pending.map_or(*existing, |row| transfers.row(row));
        resolution::compare(event, existing, &pending)
    }
}

fn close_if(account: &mut AccountState, closes: bool) {
    if closes {
        account.flags = account.flags.with(AccountFlags::CLOSED);
    }
}
