//! The undo log, which rolls back the transfers of a linked chain if one of its events fails.
//!
//! - Steps are undone in reverse order, and each restores the exact previous balances and flags.
//! - A step stores no balances. They can be computed from the amount in the transfer's row. So the undo log is small
//!   enough for the processor's cache, even for a chain with thousands of events.
//! - The log is empty outside a chain, and never has more steps than a request has events.

use crate::records::account::AccountFlags;

use crate::records::transfer::TransferFlags;
use crate::tables::account_table::AccountRow;
use crate::tables::books::Books;
use crate::tables::digest::Digest;
use crate::tables::pending::Reservation;

/// The accounts of one transfer, each with the flags that it had before.
pub(crate) struct UndoStep {
    pub(crate) debit: (AccountRow, AccountFlags),
    pub(crate) credit: (AccountRow, AccountFlags),
}

#[derive(Default)]
pub(crate) struct UndoLog {
    open: bool,
    /// One step for each transfer that the current chain has added. These are the newest transfers in the table.
    steps: Vec<UndoStep>,
    /// The pending transfer of each post and void in the current chain.
    resolved: Vec<Reservation>,
}

impl UndoLog {
    pub(crate) fn open(&mut self) {
        assert!(!self.open && self.steps.is_empty(), "chains do not nest");
        self.open = true;
    }

    /// Returns whether a chain is being executed, so that undo steps must be recorded.
    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        self.open
    }

    #[inline]
    pub(crate) fn note(&mut self, step: UndoStep, resolved: Option<&Reservation>) {
        self.steps.push(step);
        self.resolved.extend(resolved);
    }

    /// Discards the undo steps after the chain has succeeded.
    pub(crate) fn commit(&mut self) {
        self.steps.clear();
        self.resolved.clear();
        self.open = false;
    }

    /// Undoes all transfers of a failed chain, newest first, and adds the restored accounts to the
    /// digest if one is given.
    pub(crate) fn roll_back(&mut self, books: &mut Books, mut digest: Option<&mut Digest>) {
        while let Some(UndoStep { debit, credit }) = self.steps.pop() {
            let (pending, posted) = self.take_back_newest(books);
            books.accounts.change(credit.0, |account| {
                account.credits_pending = account.credits_pending.wrapping_sub(pending);
                account.credits_posted = account.credits_posted.wrapping_sub(posted);
                account.flags = credit.1;
            });
            books.accounts.change(debit.0, |account| {
                account.debits_pending = account.debits_pending.wrapping_sub(pending);
                account.debits_posted = account.debits_posted.wrapping_sub(posted);
                account.flags = debit.1;
            });
            if let Some(digest) = &mut digest {
                digest.touched(books.accounts.row(credit.0));
                digest.touched(books.accounts.row(debit.0));
            }
        }
        self.open = false;
    }

    /// Removes the newest transfer from the tables of transfers and of pending transfers. Returns the amounts that the
    /// transfer had added to the pending and to the posted balances, modulo 2^128.
    fn take_back_newest(&mut self, books: &mut Books) -> (u128, u128) {
        let transfer = (books.transfers).row(books.transfers.newest_transfer());
        let (id, amount, flags) = (transfer.id.get(), transfer.amount.get(), transfer.flags());
        books.transfers.pop();
        if flags.has(TransferFlags::PENDING) {
            books.pendings.forget(id, books.hasher.hash(id));
            return (amount, 0);
        }
        if !flags.has(TransferFlags::RESOLVING) {
            return (0, amount);
        }
        let resolved = self.resolved.pop().expect("each post and void is noted");
        let hash = books.hasher.hash(resolved.transfer.id.get());
        books.pendings.reopen(&resolved, hash);
        let posts = flags.has(TransferFlags::POST_PENDING_TRANSFER);
        let released = resolved.transfer.amount.get();
        (released.wrapping_neg(), if posts { amount } else { 0 })
    }
}
