//! Validates and stores the details of transfers. Details arrive in *pieces*, which are extra events directly before
//! their transfer.
//!
//! The details are validated at the last piece, and are stored once the transfer has succeeded.

use rules::rights::Right;

use super::{TRY_AGAIN, TransferCreation};
use crate::records::mutants::{Mutant, is_planted};
use crate::records::pieces::{
    self, CHANGED, Content, OTHER_ATTACHMENT, OTHER_VALUE_DATE, PERIOD_CLOSED, Terms,
};
use crate::records::row::TransferRow;
use crate::records::status::CreateTransferStatus as S;
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::transfer_table::Known;

impl TransferCreation<'_> {
    /// Validates a piece. The details are checked as a whole at the last piece, and that piece fails if they are
    /// invalid.
    ///
    /// Errors in the transfer itself are reported later, when the transfer's own event is executed.
    #[inline(never)]
    pub(super) fn judge_piece(&mut self, index: usize) -> Result<(), S> {
        self.prefetch_after(index);
        if self.held.binary_search(&index).is_ok() {
            return Err(TRY_AGAIN);
        }
        self.pieces += 1;
        let owner = self.events.get(index + 1).ok_or(S::ReservedFlag)?;
        let own = &self.events[index + 1 - self.pieces..=index];
        let has_note = |key, fingerprint| {
            self.books.features.note_conditions && self.books.has_note(key, fingerprint)
        };
        if pieces::is_piece(owner) {
            return Ok(());
        } else if !pieces::are_valid_with(own, owner, has_note) {
            return Err(S::ReservedFlag);
        }
        let (id, sifted) = (owner.id.get(), self.sieve.of(index + 1));
        let known = (self.books.transfers).find_hashed(id, self.books.hasher.hash(id), sifted);
        self.is_id_new = known.is_none();
        match (known, pieces::terms_of(&own[0])) {
            (Some(Known::Transfer(row)), _) if !self.books.transfers.is_lost(row.0 as usize) => {
                self.compare_details(own, owner, row)
            }
            (None, Some(terms)) if !self.books.transfers.is_lost_id(id) => {
                self.check_terms(owner, terms)
            }
            _ => Ok(()),
        }
    }

    #[cold]
    fn compare_details(
        &mut self,
        own: &[Transfer],
        owner: &Transfer,
        row: TransferRow,
    ) -> Result<(), S> {
        // A client that lacks the right for this ledger must not be able to test guesses of the details.
        if self.hidden(owner.id.get()).is_some() {
            return Ok(());
        }
        let (given, stored) = (pieces::decode(own), self.books.transfers.details_of(row));
        match self.books.compare(owner, row) {
            S::Exists if given.1 != stored.1 => Err(OTHER_ATTACHMENT),
            S::Exists if given.0.value_date != stored.0.value_date => Err(OTHER_VALUE_DATE),
            _ => Ok(()),
        }
    }

    /// Checks the value date and the conditions of a new transfer.
    fn check_terms(&self, owner: &Transfer, terms: &Terms) -> Result<(), S> {
        let (books, id) = (&*self.books, owner.id.get());
        let has_changed = |side: &usize| {
            let account = books
                .accounts
                .find(terms.accounts[*side].get())
                .map(|row| books.accounts.row(row));
            let is_guarded = terms.versions[*side] != 0;
            account.filter(|_| is_guarded).is_some_and(|account| {
                [0, account.ledger].contains(&owner.ledger.get())
                    && books.rules.allows(Right::Pay, account.ledger)
                    && terms.versions[*side] != account.to_wire().version()
            })
        };
        // Both failures make the transfer's id unusable for good. If the id cannot be recorded as used, the piece
        // passes, and the transfer's own event fails instead.
        let may_spend = ![0, u128::MAX].contains(&id)
            && !books.transfers.full()
            && !books.transactions.has_promised(id);
        let failure = match self.is_in_closed_period(owner, terms.value_date.get()) {
            true => Some(PERIOD_CLOSED),
            false => (0..2).find(has_changed).map(|side| CHANGED[side]),
        };
        failure.filter(|_| may_spend).map_or(Ok(()), Err)
    }

    /// Returns whether a value date lies in the closed period of the transfer's ledger.
    ///
    /// If the transfer's ledger differs from that of its debit account or its pending transfer, the transfer fails
    /// because of that mismatch instead.
    fn is_in_closed_period(&self, owner: &Transfer, value_date: u64) -> bool {
        let books = &*self.books;
        if value_date == 0 || books.ledger_states.is_empty() {
            return false;
        }
        let ledger = match owner.flags().has(TransferFlags::RESOLVING) {
            true => (books.open_pending(owner.pending_id.get()))
                .map(|hold| hold.ledger.get())
                .filter(|ledger| [0, *ledger].contains(&owner.ledger.get())),
            false => (books.accounts.find(owner.debit_account_id.get()))
                .map(|row| books.accounts.row(row).ledger)
                .filter(|ledger| owner.ledger == *ledger),
        };
        ledger.is_some_and(|ledger| {
            books.ledger_states.is_closed(ledger, value_date)
                && books.rules.allows(Right::Pay, ledger)
        })
    }

    /// Stores the pieces of details that precede the event at this index. That event's transfer must be the newest row.
    #[inline(always)]
    pub(super) fn store_details(&mut self, index: usize) {
        if self.pieces > 0 {
            self.store_pieces(index);
        }
    }

    #[inline(never)]
    fn store_pieces(&mut self, index: usize) {
        self.is_id_new = false;
        let own = &self.events[index - std::mem::take(&mut self.pieces)..index];
        if let Some(terms) = pieces::terms_of(&own[0]).filter(|terms| terms.value_date != 0) {
            self.dated.push((
                self.books.transfers.newest_transfer(),
                terms.value_date.get(),
            ));
        }
        if !is_planted(Mutant::DetailsDropped) {
            self.books
                .transfers
                .rows_mut()
                .flag_newest(TransferFlags::DETAILED);
        }
        self.books
            .transfers
            .push_pieces(self.digest, own.iter().map(Content::of));
    }

    #[inline(always)]
    pub(super) fn widen_spreads(&mut self) {
        if !self.dated.is_empty() {
            self.record_value_dates();
        }
    }

    /// Records, for each account of a chain, how far the chain's value dates lie from the booking times. That distance
    /// bounds how much history an account statement must read.
    #[inline(never)]
    fn record_value_dates(&mut self) {
        let (table, details) = (&self.books.transfers, &mut self.books.account_details);
        if self.books.features.date_zones {
            let dated = (self.dated.iter()).map(|(row, date)| (table.row(*row), *date));
            (details.zones).add(dated, table.counts().transfers, table.last_timestamp());
        }
        while let Some((row, value_date)) = self.dated.pop() {
            let transfer = table.row(row);
            for account in [transfer.debit_account_id, transfer.credit_account_id] {
                details.cover(account.get(), transfer.timestamp.get(), value_date);
            }
        }
    }
}
