//! The reservations of cross-group transactions (two-phase commit).
//!
//! They are created and resolved like other pending transfers, but their ids are derived from the
//! transaction's number.

use crate::execute::batch::Creation;
use crate::execute::create_transfers::{PLACES, TransferCreation};
use crate::execute::resolution::Resolution;
use crate::records::status::CreateTransferStatus;
use crate::records::transfer::Transfer;
use crate::tables::lane::Timestamps;
use crate::tables::transfer_table::Known;

impl TransferCreation<'_> {
    /// Marks the events as the reservations of a cross-group transaction.
    pub(crate) fn promising(mut self) -> Self {
        self.promises = true;
        self
    }

    /// Posts or voids the reservations of a transaction, using consecutive timestamps from `times`.
    /// This cannot fail.
    pub(crate) fn resolve_all(&mut self, times: Timestamps) {
        let events = self.events;
        for (place, event) in events.iter().enumerate() {
            self.look_ahead(place);
            let ahead = self.ahead[place % PLACES];
            let slot = self
                .books
                .pendings
                .find(event.pending_id.get(), ahead.pending_hash);
            let slot = slot.expect("the reservations of an open transaction are open");
            let reservation = self.books.pendings.reservation(slot);
            let resolution = Resolution {
                slot,
                reservation,
                amount: reservation.transfer.amount.get(),
                timestamp: times.at(place),
            };
            self.resolve(event, &resolution, &ahead);
        }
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

    /// Validates an event that has a reserved flag bit, which only a transaction's reservation may
    /// have. It also checks the client's id, which the transfer will get when the reservation is
    /// posted.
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
