//! The undo log, which rolls back the transfers of a linked chain if one of its events fails.
//!
//! - Steps are undone in reverse order, and each restores the exact previous balances and flags.
//! - The log is empty outside a chain, and never has more steps than a request has events.

use crate::memory::account_state::Balances;
use crate::records::row::TransferRow;
use crate::records::transfer::TransferFlags;
use crate::tables::account_table::AccountRow;
use crate::tables::books::Books;
use crate::tables::digest::Digest;
use crate::tables::pending::Reservation;

/// The information needed to undo one transfer: its row, the pending transfer that it resolved, and
/// both accounts' previous balances.
pub(crate) struct UndoStep {
    pub(crate) row: TransferRow,
    pub(crate) resolved: Option<Reservation>,
    pub(crate) debit: (AccountRow, Balances),
    pub(crate) credit: (AccountRow, Balances),
}

#[derive(Default)]
pub(crate) struct UndoLog {
    open: bool,
    steps: Vec<UndoStep>,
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

    pub(crate) fn note(&mut self, step: UndoStep) {
        self.steps.push(step);
    }

    /// Discards the undo steps after the chain has succeeded.
    pub(crate) fn commit(&mut self) {
        self.steps.clear();
        self.open = false;
    }

    /// Undoes all transfers of a failed chain, newest first.
    pub(crate) fn roll_back(&mut self, books: &mut Books, digest: &mut Digest) {
        while let Some(step) = self.steps.pop() {
            let transfer = books.transfers.row(step.row);
            if transfer.flags().has(TransferFlags::PENDING) {
                let id = transfer.id.get();
                books.pendings.forget(id, books.hasher.hash(id));
            }
            if let Some(resolved) = step.resolved {
                let hash = books.hasher.hash(resolved.transfer.id.get());
                books.pendings.reopen(&resolved, hash);
            }
            books.transfers.pop();
            for (row, balances) in [step.credit, step.debit] {
                let account = books.accounts.row_mut(row);
                account.restore(balances);
                digest.touched(account);
            }
        }
        self.open = false;
    }
}
