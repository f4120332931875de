//! The expiry of pending transfers, which runs at the start of a command.
//!
//! - Expiry depends only on the command's time, so every replica expires the same transfers at the
//!   same log index.
//! - Transfers expire in order of their deadlines, and the older transfer goes first in a tie. One
//!   command expires at most [`EXPIRIES_MAX`].
//! - Each expiry gets its own timestamp and its own row, with the balances after it. It appears in
//!   the change stream, but not among an account's transfers.

use crate::records::limits::EXPIRIES_MAX;
use crate::records::mutants::{Mutant, is_planted};
use crate::tables::books::Books;
use crate::tables::digest::Digest;
use crate::tables::lane::Timestamps;
use crate::tables::outcomes::Ended;

/// Expires the pending transfers that are due at the first of `times`. Returns how many expired,
/// each of which used one timestamp.
pub(crate) fn expire(books: &mut Books, digest: &mut Digest, times: Timestamps) -> usize {
    let mut expired = 0;
    if books.next_expiry().is_none() || is_planted(Mutant::ExpiryForgotten) {
        return expired;
    }
    while expired < EXPIRIES_MAX {
        let Some(slot) = books.pendings.due(times.first) else {
            break;
        };
        let reservation = books.pendings.reservation(slot);
        let pending = &reservation.transfer;
        let hash = books.hasher.hash(pending.id.get());
        let rows = books.transfers.len() + 1;
        books.pendings.resolve(slot, hash, Ended::Expired, rows);
        books.release(&reservation);
        books.give_back(slot, &reservation, None);
        let (debit, credit) = (
            books.accounts.row(reservation.debit),
            books.accounts.row(reservation.credit),
        );
        books
            .transfers
            .expire(pending, reservation.row, times.at(expired));
        books.transfers.settle(debit, credit);
        digest.expired(pending, debit, credit);
        expired += 1;
    }
    expired
}
