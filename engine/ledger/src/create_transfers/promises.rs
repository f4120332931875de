//! Reservations of chains over several groups: created and resolved like others, except that their ids are derived from
//! the chain.

use crate::batch::Creation;
use crate::create_transfers::{PLACES, TransferCreation};
use crate::lane::Timestamps;
use crate::resolution::Resolution;
use crate::status::CreateTransferStatus;
use crate::transfer::Transfer;
use crate::transfer_table::Known;

impl TransferCreation<'_> {
    /// The events are reservations of a transaction.
    pub(crate) fn promising(mut self) -> Self {
        self.promises = true;
        self
    }

    /// Posts or voids reservations of a transaction, each at the next of `times`. None can fail.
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

    /// The id that the client gave the transfer.
    pub(super) fn own_id(&self, event: &Transfer) -> u128 {
        if self.promises {
            event.pending_id
        } else {
            event.id
        }
        .get()
    }

    /// Only a reservation of a transaction has a reserved flag. May the transfer exist that it is to become?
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
