//! Recognizes the retry of a request that was first sent to another cluster, whose data has since been
//! imported into this one.
//!
//! An import cannot store every event as the application sent it. From
//! [`crate::limits::SAFE_RETRIES_LEVEL`] on, an event without the flag `imported` is therefore
//! compared with the stored one as the import would have stored it:
//!
//! - If the stored event has the flag `imported`, the request may lack that flag, may have
//!   `linked`, and may have a different timeout for a pending transfer.
//! - If the stored event is a pending transfer that was still open, the request may differ in `linked`, in the
//!   balancing flags and in the timeout, provided that the import has recorded the request's values in a spent id
//!   ([`witness_id`]).

use crate::records::account::AccountFlags;
use crate::records::mutants::{Mutant, is_planted};
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::books::Books;
use crate::tables::transfer_table::Known;

/// The bits that distinguish the results of `witness_id` from the ids that applications choose.
const WITNESS_BITS: u128 = 0x7175_6f72_6174_6520_7769_746e_6573_7301;

/// Returns the id that an import marks as spent in order to record how a pending transfer was first
/// sent. The id encodes the original timeout, the flag `linked` and the balancing flags.
///
/// An import recreates an open pending transfer with its remaining timeout, and without the flag
/// `imported`. Only this id tells it apart from a transfer that was created after the import.
#[must_use]
pub fn witness_id(original: &Transfer) -> u128 {
    let is_linked = original.flags().has(TransferFlags::LINKED);
    let balancing = u128::from(original.flags().0 & TransferFlags::BALANCING.0);
    let sent = balancing << 33 | u128::from(original.timeout.get()) << 1 | u128::from(is_linked);
    original.id.get() ^ WITNESS_BITS ^ sent << 64
}

/// Returns the event as an import would have stored it, if `existing` came from an import.
pub(crate) fn transfer_as_stored(books: &Books, event: &Transfer, existing: &Transfer) -> Transfer {
    let (sent, stored) = (event.flags(), existing.flags());
    let has_witness = || {
        let differs = sent != stored || event.timeout != existing.timeout;
        differs && matches!(books.transfers.find(witness_id(event)), Some(Known::Spent))
    };
    let is_from_import =
        || stored.has(TransferFlags::IMPORTED) || existing.timeout.get() > 0 && has_witness();
    if !books.features.safe_retries || sent.has(TransferFlags::IMPORTED) || !is_from_import() {
        return *event;
    }
    if is_planted(Mutant::ImportedFlagCompared) {
        return *event;
    }
    let added = stored.0 & TransferFlags::IMPORTED.0;
    let removable = match stored.has(TransferFlags::IMPORTED) {
        true => TransferFlags::LINKED,
        false => TransferFlags::LINKED | TransferFlags::BALANCING,
    };
    let removed = !stored.0 & removable.0;
    // The amount of a balancing request is only an upper bound.
    let was_balanced = sent.has(TransferFlags(removed & TransferFlags::BALANCING.0))
        && event.amount.get() > existing.amount.get();
    let is_pending = stored.has(TransferFlags::PENDING);
    Transfer {
        flags: (sent.0 & !removed | added).into(),
        amount: if was_balanced { existing } else { event }.amount,
        timeout: if is_pending { existing } else { event }.timeout,
        ..*event
    }
}

/// Returns the flags of an account as an import would have stored them, if `stored` came from one.
pub(crate) fn account_flags_as_stored(
    books: &Books,
    sent: AccountFlags,
    stored: AccountFlags,
) -> AccountFlags {
    let is_from_import = stored.has(AccountFlags::IMPORTED) && !sent.has(AccountFlags::IMPORTED);
    if !books.features.safe_retries || !is_from_import {
        return sent;
    }
    let removed = AccountFlags::LINKED.without(stored);
    sent.with(AccountFlags::IMPORTED).without(removed)
}

/// Returns true if this transfer came from an import, and has only flags that a cross-group
/// transaction allows.
pub(crate) fn is_plain_import(books: &Books, existing: &Transfer) -> bool {
    let flags = TransferFlags(existing.flags().0 & !TransferFlags::LINKED.0);
    books.features.safe_retries && flags == TransferFlags::IMPORTED
}
