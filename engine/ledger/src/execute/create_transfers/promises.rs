//! The transfers of cross-group transactions (two-phase commit).
//!
//! A group prepares its part either as reservations or as an *intent*, whose transfers are validated
//! but not yet executed. Reservations are created and resolved like other pending transfers, but their
//! ids are derived from the transaction's number. On commit, the transfers of an intent are stored
//! without a second validation.

use rules::facts::Facts;

use crate::execute::batch::Creation;
use crate::execute::create_transfers::TransferCreation;
use crate::execute::create_transfers::window::WINDOW;
use crate::execute::new_transfer::Movement;
use crate::execute::resolution::Resolution;
use crate::records::status::CreateTransferStatus;
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::lane::Timestamps;
use crate::tables::totals::Counted;
use crate::tables::transfer_table::Known;

impl TransferCreation<'_> {
    /// Marks the events as the reservations of a cross-group transaction.
    pub(crate) fn promising(mut self) -> Self {
        self.promises = true;
        self
    }

    /// Returns the event with this index, which has just succeeded, in the form in which it is stored.
    pub(crate) fn as_stored(&self, index: usize) -> Transfer {
        match self.pieces {
            0 => self
                .books
                .transfers
                .row(self.books.transfers.newest_transfer()),
            _ => self.events[index],
        }
    }

    /// Executes events that were validated earlier and have their final amounts, using consecutive
    /// timestamps from `times`. This cannot fail. `counted` lists the events that were already
    /// added to the rules' totals.
    pub(crate) fn store_all(&mut self, times: Timestamps, counted: &[(Facts, Counted)]) {
        let (events, mut counted) = (self.events, counted.iter().peekable());
        for (index, event) in events.iter().enumerate() {
            self.look_ahead(index);
            if self.books.is_piece(event) {
                self.pieces += 1;
                continue;
            }
            let (ahead, amount) = (self.window.ahead[index % WINDOW], event.amount.get());
            let timestamp = match event.flags().has(TransferFlags::IMPORTED) {
                true => event.timestamp.get(),
                false => times.at(index),
            };
            if event.flags().has(TransferFlags::RESOLVING) {
                let pendings = &self.books.pendings;
                let slot = pendings.find(event.pending_id.get(), ahead.pending_hash);
                let slot = slot.expect("a transaction holds what it resolves");
                let resolution = Resolution {
                    slot,
                    reservation: pendings.reservation(slot),
                    amount,
                    timestamp,
                };
                self.resolve(event, &resolution, &ahead);
                self.store_details(index);
                continue;
            }
            let row = |id: u128, hash, guess| {
                let row = self.books.accounts.confirm(id, hash, guess);
                row.expect("accounts are never removed")
            };
            let (debit, credit) = (event.debit_account_id, event.credit_account_id);
            let movement = Movement {
                debit: row(debit.get(), ahead.debit_hash, ahead.debit),
                credit: row(credit.get(), ahead.credit_hash, ahead.credit),
                amount,
                timestamp,
            };
            self.carry_out(event, &movement, ahead.id_hash);
            self.store_details(index);
            let is_it = |(facts, _): &&(Facts, _)| {
                facts.id == event.id.get() && facts.foreign_debit.is_none()
            };
            if let Some((_, totals)) = counted.next_if(is_it) {
                self.note_totals(event, &ahead, *totals);
            }
        }
        self.widen_spreads();
    }

    /// Returns the id that the client gave the transfer. A reservation of a transaction carries
    /// that id in `pending_id`.
    pub(super) fn own_id(&self, event: &Transfer) -> u128 {
        if self.promises {
            event.pending_id
        } else {
            event.id
        }
        .get()
    }

    /// Validates an event that has the internal flag of a reservation, which only a cross-group transaction may set.
    ///
    /// It also checks the id that the client chose, which the transfer gets when the reservation is posted.
    #[cold]
    pub(super) fn may_promise(&self, event: &Transfer) -> Result<(), CreateTransferStatus> {
        use CreateTransferStatus as S;
        if !self.promises {
            return Err(S::ReservedFlag);
        }
        let transfers = &self.books.transfers;
        match event.pending_id.get() {
            0 => Err(S::IdMustNotBeZero),
            u128::MAX => Err(S::IdMustNotBeIntMax),
            id => match transfers.find(id) {
                None => Ok(()),
                Some(Known::Spent) => Err(S::IdAlreadyFailed),
                Some(Known::Transfer(row)) => Err(self.books.compare_with_chain_event(event, row)),
            },
        }
    }
}
