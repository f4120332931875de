//! The tables of a group: its accounts, transfers, pending transfers and credit limits.
//!
//! The tables only store data. The rules that change them are in the modules that create accounts,
//! create and resolve transfers, and expire them.

use core::ops::{ControlFlow, Range};
use std::cell::RefCell;
use std::collections::BTreeMap;

use journal::chapter::block_index::BLOCK;
use journal::chapter::chapter_order::Shape;
use journal::tiering::Horizon;
use machine::levels::Features;
use machine::state_machine::RestoreError;

use crate::chapter::Chapter;
use crate::chapter::balances::Both;
use crate::chapter::chapter_set::ChapterSet;
use crate::chapter::event_row::{EventRow, RowKind};
use crate::chapter::find_blocks::{FindBlocks, Key};
use crate::memory::account_state::AccountState;
use crate::memory::id_index::IdHasher;
use crate::records::account::AccountFlags;
use crate::records::id_check::UniqueIds;
use crate::records::limits::{EXPIRIES_MAX, Limits};
use crate::records::pieces;
use crate::records::row::TransferRow;
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::account_details::AccountDetails;
use crate::tables::account_table::AccountTable;
use crate::tables::active_rules::ActiveRules;
use crate::tables::cursors::{Parked, Table};
use crate::tables::definitions::Definitions;
use crate::tables::former_accounts::FormerAccounts;
use crate::tables::ledger_states::LedgerStates;
use crate::tables::limit_table::CreditLimits;
use crate::tables::open_transactions::OpenTransactions;
use crate::tables::outcomes::Ended;
use crate::tables::ownership::OwnershipTable;
use crate::tables::partners::Partners;
use crate::tables::pending::{Pendings, Reservation, Slot};
use crate::tables::transfer_table::{Counts, TransferTable};
use crate::volumes::searches::OldSearches;

/// All replicated state of a ledger except its clock and its digest.
pub(crate) struct Books {
    pub(crate) accounts: AccountTable,
    pub(crate) former_accounts: FormerAccounts,
    pub(crate) transfers: TransferTable,
    pub(crate) pendings: Pendings,
    pub(crate) credit_limits: CreditLimits,
    pub(crate) account_details: AccountDetails,
    /// A cache that lets readers of the change stream skip long runs of placeholders (internal rows). It maps the row
    /// at which a scan entered a run to the furthest row that any scan of that run has reached.
    pub(crate) placeholders: RefCell<BTreeMap<usize, usize>>,
    pub(crate) definitions: Definitions,
    pub(crate) ledger_states: LedgerStates,
    /// Hashes ids for the indexes of all tables.
    pub(crate) hasher: IdHasher,
    /// The open cross-group transactions.
    pub(crate) transactions: OpenTransactions,
    pub(crate) partners: Partners,
    pub(crate) rules: ActiveRules,
    pub(crate) ownership: OwnershipTable,
    /// The setting that says which transfer ids are checked for uniqueness across all groups. Only group 0's value is
    /// used.
    pub(crate) unique_ids: UniqueIds,
    /// An index of the in-memory transfers by account and user data. It is not replicated state.
    pub(crate) blocks: FindBlocks,
    /// The features of the group's format level.
    pub(crate) features: Features,
}

impl Books {
    pub(crate) fn new(limits: &Limits, hasher: IdHasher) -> Self {
        Self {
            accounts: AccountTable::new(limits.accounts_max, hasher),
            former_accounts: FormerAccounts::new(Vec::new(), hasher),
            transfers: TransferTable::new(limits.transfers_max, limits.chapter_row_bits(), hasher),
            pendings: Pendings::new(limits.pendings_max),
            credit_limits: CreditLimits::new(),
            account_details: AccountDetails::new(hasher),
            placeholders: RefCell::default(),
            definitions: Definitions::default(),
            ledger_states: LedgerStates::default(),
            hasher,
            transactions: OpenTransactions::new(hasher),
            partners: Partners::default(),
            rules: ActiveRules::new(hasher),
            ownership: OwnershipTable::default(),
            unique_ids: UniqueIds::All,
            blocks: FindBlocks::default(),
            features: Features::default(),
        }
    }

    /// Returns an account that the group has, or else the constant fields of one that a split has moved
    /// to another group.
    #[inline]
    pub(crate) fn present_or_former(&self, id: u128) -> Option<AccountState> {
        let present = self.accounts.find(id).map(|row| *self.accounts.row(row));
        present.or_else(|| self.former_accounts.find(id))
    }

    /// Returns whether the group treats an event as a piece of details.
    #[inline]
    pub(crate) fn is_piece(&self, event: &Transfer) -> bool {
        pieces::is_piece(event) && self.features.details
    }

    /// Asks the operating system to page in the accounts of all events at once, so that the reads
    /// from spill files overlap.
    #[cold]
    pub(crate) fn fetch_accounts(&mut self, events: &[Transfer]) {
        for event in events {
            if event.flags().has(TransferFlags::RESOLVING) {
                self.fetch_pending(event.pending_id.get());
            } else {
                self.accounts.fetch_id(event.debit_account_id.get());
                self.accounts.fetch_id(event.credit_account_id.get());
            }
        }
    }

    /// Asks the operating system to page in both accounts of an open pending transfer.
    fn fetch_pending(&mut self, pending_id: u128) {
        let hash = self.hasher.hash(pending_id);
        if let Some(slot) = self.pendings.find(pending_id, hash) {
            self.fetch_slot(slot);
        }
    }

    /// Asks the operating system to page in the accounts of the pending transfers that a command at
    /// time `now` will expire.
    pub(crate) fn fetch_due(&mut self, now: u64) {
        for slot in self.pendings.all_due(now, EXPIRIES_MAX) {
            self.fetch_slot(slot);
        }
    }

    fn fetch_slot(&mut self, slot: Slot) {
        let reservation = self.pendings.reservation(slot);
        self.accounts.fetch(reservation.debit);
        self.accounts.fetch(reservation.credit);
    }

    /// Returns the time at which the next pending transfer expires. Nothing expires while a prepared transaction has
    /// imported events.
    ///
    /// Their timestamps lie in the past, so no expiry row may be added before their rows.
    pub(crate) fn next_expiry(&self) -> Option<u64> {
        let next = self.pendings.next_expiry();
        next.filter(|_| !self.transactions.intents.has_imports)
    }

    /// Returns the time of the next change that happens without a request.
    pub(crate) fn next_due(&self) -> Option<u64> {
        self.next_expiry()
            .into_iter()
            .chain(self.rules.next_switch())
            .min()
    }

    /// Indexes the transfers that a command has added.
    pub(crate) fn index(&mut self) {
        let transfers = &self.transfers;
        let stay = transfers.rows().chapter_set().row_bits().is_none();
        self.blocks.extend(transfers.len(), stay, |row| {
            transfers.event(TransferRow::new(row))
        });
        self.transfers.forget();
    }

    /// Advances the horizon (the end of old history), and frees the state that only the rows below
    /// it needed.
    pub(crate) fn move_horizon(&mut self, horizon: Horizon) {
        let rows = self.transfers.len();
        let (chapters, old) = self.transfers.rows_mut().chapters_and_old();
        if old.rows() == 0 {
            // When the horizon is first set, the group stops writing upper-tier index chapters. The
            // last such chapter is determined by the row count, because replicas differ in how many
            // chapters they have attached.
            chapters.end_indexes_after((rows >> chapters.row_bits().unwrap_or(0)) as u64);
            old.promised_at = rows as u64;
            self.pendings.outcomes_mut().date_all(rows);
        }
        old.horizon = horizon;
        old.forget_prefetched();
        self.pendings.outcomes_mut().drop_before(old.rows());
        self.transfers.forget();
    }

    /// Returns how the pending transfer at this row ended, or `None` if it is open.
    pub(crate) fn outcome(&self, row: TransferRow) -> Option<Ended> {
        let old = self.transfers.rows().old();
        match old.reading() {
            Some(_) => self.outcome_before(row, &self.transfers.row(row), old.rows()),
            None => (self.pendings.outcome(row)).or_else(|| old.prefetched_outcome(row.0 as usize)),
        }
    }

    /// Returns how a pending transfer ended, like [`Self::outcome`]. This variant is for reads, and
    /// also searches old history up to the row `end`.
    pub(crate) fn outcome_before(
        &self,
        row: TransferRow,
        pending: &Transfer,
        end: usize,
    ) -> Option<Ended> {
        let id = pending.id.get();
        self.pendings.outcome(row).or_else(|| {
            self.pendings
                .find(id, self.hasher.hash(id))
                .is_none()
                .then_some(())?;
            let reader = &self.transfers.rows().old().reader;
            Some(match reader.ending(pending, row.0 as usize..end)? {
                row if row.kind() == RowKind::Expiry => Ended::Expired,
                row if row.has(TransferFlags::POST_PENDING_TRANSFER) => Ended::Posted,
                _ => Ended::Voided,
            })
        })
    }

    /// Checks that the rows and balances of a tier-0 chapter equal those in memory. Chapters of
    /// higher tiers always pass.
    pub(crate) fn check_rows(&self, chapter: &Chapter) -> Result<(), RestoreError> {
        let rows = chapter.rows();
        if chapter.name().tier > 0 || rows.end > self.transfers.len() {
            return Ok(());
        }
        let (mut index, mut wrong) = (0, None);
        chapter.read_whole(0..rows.len(), |stored, balances| {
            let row = TransferRow::new(rows.start + index);
            if *stored != *self.transfers.event(row) || balances != self.transfers.balances(row) {
                wrong.get_or_insert(RestoreError::Malformed(index as u64 * 128));
            }
            index += 1;
        });
        wrong.map_or(Ok(()), Err)
    }

    /// Attaches the next chapter, and frees the memory of its rows.
    pub(crate) fn attach_chapter(&mut self, chapter: Chapter) -> Result<(), RestoreError> {
        self.transfers.attach_chapter(chapter)?;
        self.blocks.release_before(self.transfers.rows().attached());
        Ok(())
    }

    /// Calls `visit` for each row in `range` that may match the key, forwards or backwards, until
    /// `visit` breaks. The same row may be visited twice in succession.
    pub(crate) fn visit(
        &self,
        range: Range<usize>,
        key: Key,
        reversed: bool,
        mut visit: impl FnMut(usize) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let rows = self.transfers.rows();
        let border = rows.attached().clamp(range.start, range.end);
        let (old, new) = (range.start..border, border..range.end);
        let row = |row| rows.get(TransferRow::new(row));
        if reversed {
            self.blocks.visit(new, key, reversed, row, &mut visit)?;
            rows.chapter_set().visit(old, key, reversed, visit)
        } else {
            rows.chapter_set().visit(old, key, reversed, &mut visit)?;
            self.blocks.visit(new, key, reversed, row, visit)
        }
    }

    /// Returns the range of rows that is covered by the same index as `row`, in a search for this key.
    pub(crate) fn indexed_with(&self, row: usize, key: Option<Key>) -> Range<usize> {
        let rows = self.transfers.rows();
        if row < rows.attached() {
            return rows.chapter_set().indexed_with(row, key);
        }
        let first = row / BLOCK * BLOCK;
        first.max(rows.attached())..first + BLOCK
    }

    /// Returns the paused reads that must be notified before a row of this table changes.
    pub(crate) const fn parked(&mut self, table: Table) -> &mut Parked {
        match table {
            Table::Accounts => &mut self.accounts.parked,
            Table::Transactions => &mut self.transactions.parked,
        }
    }

    /// Begins a copy-on-write snapshot of all tables whose rows can change.
    pub(crate) fn freeze(&mut self) {
        self.transfers.pinned = self.transfers.rows().attached();
        self.accounts.freeze();
        self.pendings.freeze();
        self.credit_limits.freeze();
        self.account_details.freeze();
        self.rules.totals.freeze();
        self.rules.owner_marks.rows.freeze();
    }

    /// Ends the snapshot and frees its copies.
    pub(crate) fn thaw(&mut self) {
        self.transfers.pinned = usize::MAX;
        self.accounts.thaw();
        self.pendings.thaw();
        self.credit_limits.thaw();
        self.account_details.thaw();
        self.rules.totals.thaw();
        self.rules.owner_marks.rows.thaw();
    }

    /// Prepares the empty tables for restoring a snapshot.
    ///
    /// # Errors
    /// Returns `Full` if the snapshot has more transfers than the limit allows.
    pub(crate) fn begin_restore(
        &mut self,
        shape: &Shape,
        counts: Counts,
        id_max: u128,
    ) -> Result<(), RestoreError> {
        let attached = shape.rows(self.transfers.rows().chapter_set().row_bits());
        self.transfers.begin_restore(attached, counts, id_max);
        self.blocks.start_at(attached);
        if self.transfers.overfull() {
            return Err(RestoreError::Full);
        }
        Ok(())
    }

    /// Validates the next transfer-table row of a snapshot and appends it. After a split, its accounts may be in another group.
    pub(crate) fn restore_row(
        &mut self,
        row: &EventRow,
        both: &Both,
        has_all_accounts: bool,
        malformed: RestoreError,
    ) -> Result<(), RestoreError> {
        let fields = row.fields();
        let known = |id: u128| !has_all_accounts || self.accounts.find(id).is_some();
        let sound = row.kind() == RowKind::Spent
            || (known(fields.debit_account_id.get()) && known(fields.credit_account_id.get()));
        if !sound || !self.transfers.restore(row, both) {
            return Err(malformed);
        }
        Ok(())
    }

    /// Completes a restore: attaches the chapters and rebuilds the indexes and other derived state.
    pub(crate) fn end_restore(
        &mut self,
        chapter_set: ChapterSet,
        free: u32,
        open: u64,
        malformed: RestoreError,
    ) -> Result<(), RestoreError> {
        self.transfers.end_restore(chapter_set);
        let (rows, accounts) = (self.transfers.len(), self.accounts.len());
        if !self
            .pendings
            .end_restore(free, open, rows, accounts, self.hasher)
        {
            return Err(malformed);
        }
        for promise in self.pendings.promises() {
            self.transactions.add(promise);
            self.transfers.keep(1);
        }
        self.index();
        Ok(())
    }

    /// Subtracts a pending transfer's amount from the pending balances, and reopens any account
    /// that the transfer closed.
    ///
    /// Reopening is also correct for a post. A closed account refuses posts, so a transfer that is
    /// posted cannot have closed an account.
    pub(crate) fn release(&mut self, reservation: &Reservation) {
        let amount = reservation.transfer.amount.get();
        let flags = reservation.transfer.flags();
        self.accounts.change(reservation.debit, |account| {
            account.debits_pending -= amount;
            if flags.has(TransferFlags::CLOSING_DEBIT) {
                account.flags = account.flags.without(AccountFlags::CLOSED);
            }
        });
        self.accounts.change(reservation.credit, |account| {
            account.credits_pending -= amount;
            if flags.has(TransferFlags::CLOSING_CREDIT) {
                account.flags = account.flags.without(AccountFlags::CLOSED);
            }
        });
    }

    pub(crate) fn bytes(&self) -> usize {
        let state = self.accounts.bytes() + self.transfers.bytes() + self.pendings.bytes();
        let rules = self.rules.totals.bytes() + self.rules.owner_marks.bytes();
        state
            + self.credit_limits.bytes()
            + self.blocks.bytes()
            + rules
            + self.former_accounts.bytes()
            + self.account_details.bytes()
    }
}
