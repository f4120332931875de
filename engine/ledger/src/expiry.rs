//! Expires reservations at the start of a command.
//!
//! - Depends on the command's time alone, so that every replica expires the same transfers at the same index.
//! - In order of expiry, then of age; at most [`EXPIRIES_MAX`] per command.
//! - Each expiry takes a timestamp of its own and a row of its own, with the balances after it. It is no transfer: it is
//!   in the stream of changes, but in no account's history.

use crate::books::Books;
use crate::digest::Digest;
use crate::lane::Timestamps;
use crate::limits::EXPIRIES_MAX;
use crate::mutants::{Mutant, is_planted};
use crate::outcomes::Ended;

/// Expires what is due by the first of these timestamps; how many of them were used up.
pub(crate) fn expire(books: &mut Books, digest: &mut Digest, times: Timestamps) -> usize {
    let mut expired = 0;
    if is_planted(Mutant::ExpiryForgotten) {
        return expired;
    }
    while expired < EXPIRIES_MAX {
        let Some(slot) = books.pendings.due(times.first) else {
            break;
        };
        let reservation = books.pendings.reservation(slot);
        let pending = &reservation.transfer;
        let hash = books.hasher.hash(pending.id.get());
        books.pendings.resolve(slot, hash, Ended::Expired);
        books.release(&reservation);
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
