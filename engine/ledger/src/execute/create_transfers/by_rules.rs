//! The execution of a transfer in a group that has rules. It is separate from the general code, so that a group without
//! rules pays only for one branch.

use rows::widest;
use rules::facts::Facts;
use rules::judge::{Allowed, Objection};
use rules::rights::Right;
use rules::trail::Subject;

use crate::execute::create_transfers::TransferCreation;
use crate::execute::create_transfers::window::{Ahead, each};
use crate::execute::enforcement::own_facts;
use crate::execute::new_transfer::{self, Movement};
use crate::execute::resolution;
use crate::records::status::CreateTransferStatus as S;
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::account_table::AccountRow;
use crate::tables::totals::Counted;

impl TransferCreation<'_> {
    /// Validates and executes an event whose id is new.
    #[inline(never)]
    pub(super) fn settle_by_rules(
        &mut self,
        event: &Transfer,
        ahead: &Ahead,
        at: u64,
    ) -> Result<u64, S> {
        if self.is_import_stopped {
            return Err(S::LinkedEventFailed);
        }
        if event.flags().has(TransferFlags::RESOLVING) {
            return self.resolve_by_rules(event, ahead, at);
        }
        widest!(self.move_by_rules(event, ahead, at))
    }

    #[inline(always)]
    fn move_by_rules(&mut self, event: &Transfer, ahead: &Ahead, at: u64) -> Result<u64, S> {
        let (books, sides) = (&*self.books, self.sides(event, ahead));
        let may_pay = |row: &AccountRow| {
            books
                .rules
                .allows(Right::Pay, books.accounts.row(*row).ledger)
        };
        let visible = (sides.0.filter(may_pay), sides.1.filter(may_pay));
        let movement = match new_transfer::judge(books, event, visible, at) {
            Ok(movement) => movement,
            Err(status @ S::DebitAccountNotFound) => {
                return Err(self.not_found(event, sides.0, status));
            }
            Err(status @ S::CreditAccountNotFound) => {
                return Err(self.not_found(event, sides.1, status));
            }
            Err(status) => return Err(status),
        };
        self.may_close(event)?;
        let facts = self.facts(event, &movement);
        let rules = &mut self.books.rules;
        rules.totals.sides = [movement.debit, movement.credit];
        let verdict = rules.judge_transfer(self.digest, &facts, at);
        if verdict.is_err() || event.flags().has(TransferFlags::PENDING) || rules.is_rehearsing() {
            return self.note_and_carry_out(event, ahead, movement, verdict, at);
        }
        self.carry_out(event, &movement, ahead.id_hash);
        Ok(movement.timestamp)
    }

    #[inline(always)]
    fn facts(&self, event: &Transfer, movement: &Movement) -> Facts {
        let mut facts = self.books.facts(event, movement.debit, movement.credit);
        facts.amount = movement.amount;
        facts
    }

    /// Records the rules' verdict on a transfer, and executes the transfer if it is allowed. This
    /// rare path computes the `Facts` again, so that the common path need not write them to memory.
    #[inline(never)]
    fn note_and_carry_out(
        &mut self,
        event: &Transfer,
        ahead: &Ahead,
        movement: Movement,
        verdict: Result<Allowed, Objection>,
        at: u64,
    ) -> Result<u64, S> {
        let facts = self.facts(event, &movement);
        let counted = self.books.rules.note_verdict(verdict, &facts, at)?;
        self.carry_out(event, &movement, ahead.id_hash);
        self.note_totals(event, ahead, counted);
        Ok(movement.timestamp)
    }

    /// If the transfer that was just stored is pending, records which running totals of the rules include it.
    #[inline(always)]
    pub(super) fn note_totals(&mut self, event: &Transfer, ahead: &Ahead, counted: Counted) {
        if !counted.is_empty() && event.flags().has(TransferFlags::PENDING) {
            let slot = self.books.pendings.find(event.id.get(), ahead.id_hash);
            (self.books.rules.totals).set_pending(slot.expect("it was opened"), counted);
        }
    }

    /// Returns `status`, which says "account not found". If the account exists but the client may
    /// not pay in its ledger, that cause is noted for the audit trail.
    #[cold]
    fn not_found(&mut self, event: &Transfer, account: Option<AccountRow>, status: S) -> S {
        if let Some(row) = account {
            let (facts, ledger) = (own_facts(event), self.books.accounts.row(row).ledger);
            (self.books.rules).deny(
                Subject::Transfer,
                &facts,
                Right::Pay,
                ledger,
                status.number(),
            );
        }
        status
    }

    fn resolve_by_rules(&mut self, event: &Transfer, ahead: &Ahead, at: u64) -> Result<u64, S> {
        resolution::malformed(event, event.flags())?;
        if let Some(pending) = self.hidden(event.pending_id.get()) {
            let (mut facts, status) = (own_facts(&pending), S::PendingTransferNotFound);
            facts.id = event.id.get();
            let (ledger, number) = (facts.ledger, status.number());
            (self.books.rules).deny(Subject::Resolution, &facts, Right::Pay, ledger, number);
            return Err(status);
        }
        let resolution = resolution::judge(self.books, event, ahead.pending_hash, at)?;
        let pending = &resolution.reservation;
        let mut facts = (self.books).facts(&pending.transfer, pending.debit, pending.credit);
        facts.id = event.id.get();
        if event.flags().has(TransferFlags::POST_PENDING_TRANSFER) {
            self.books.rules.judge_post(&facts)?;
        }
        if self.books.features.strict_rules {
            let stored = resolution::complete(event, &pending.transfer, &resolution);
            self.books.rules.judge_replacement(&facts, &stored)?;
        }
        self.resolve(event, &resolution, ahead);
        Ok(resolution.timestamp)
    }

    /// Returns whether a refused event's id stays usable for a retry. If so, and if the event is imported, the
    /// command's later events fail too.
    ///
    /// If they were stored, this event's timestamp would be too old for the retry.
    #[inline(never)]
    pub(super) fn keeps_id(&mut self, event: &Transfer) -> bool {
        let acting = self.books.rules.acting.as_ref();
        let is_by_rules = acting.is_some_and(|acting| acting.refusal.is_some());
        let keeps_id = self.books.keeps_id(event, is_by_rules);
        self.is_import_stopped |= keeps_id && event.flags().has(TransferFlags::IMPORTED);
        keeps_id
    }

    /// Returns the transfer with this id, if the client may not pay in its ledger.
    pub(super) fn hidden(&self, id: u128) -> Option<Transfer> {
        let books = &*self.books;
        books
            .rules
            .acting
            .as_ref()
            .filter(|acting| acting.permit.is_restricted())?;
        let stored = || Some(books.transfers.row(books.transfers.find_transfer(id)?));
        let transfer = books.open_pending(id).or_else(stored)?;
        (!books.rules.allows(Right::Pay, transfer.ledger.get())).then_some(transfer)
    }

    /// Returns the status that the client gets for a refused event. If the id belongs to a transfer
    /// that is hidden from the client, the status does not say which field differs. The client
    /// could otherwise guess that transfer's fields one by one.
    #[inline(never)]
    pub(super) fn disclosed(&mut self, event: &Transfer, status: S) -> S {
        if !self.has_rules {
            return status;
        }
        if status == S::Exists {
            self.books.rules.demand_all_sites();
        }
        match status.name().starts_with("exists_") && self.hidden(self.own_id(event)).is_some() {
            true => S::ExistsWithDifferentLedger,
            false => status,
        }
    }

    /// Prefetches the customers' sums (the running totals on which rules set limits) for the window that
    /// begins at this index. It first prefetches the hints, which cache the row numbers of the sums.
    #[inline(never)]
    pub(super) fn prefetch_sums(&self, index: usize) {
        let books = &*self.books;
        let Some(edition) = &books.rules.in_force else {
            return;
        };
        let ledger = self.events[index].ledger.get();
        for rule in &edition.with_totals {
            let (when, serial) = (&edition.policy().rules[*rule].when, edition.serials[*rule]);
            let table = books
                .rules
                .totals
                .table(serial)
                .expect("the version has it");
            if when
                .ledgers
                .as_ref()
                .is_some_and(|all| !all.contains(ledger))
            {
                continue;
            }
            let per = table.sum.per;
            let accounts = || {
                each(self.window.moving).filter_map(|nth| match per.is_of_credit() {
                    true => self.window.ahead[nth].credit,
                    false => self.window.ahead[nth].debit,
                })
            };
            accounts().for_each(|account| table.prefetch_hint(account));
            for account in accounts() {
                table.prefetch_row(account, || match per.is_of_owner() {
                    true => books.accounts.row(account).user_data_128,
                    false => books.accounts.row(account).id,
                });
            }
        }
    }
}
