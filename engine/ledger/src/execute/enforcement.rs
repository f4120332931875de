//! Asks the version in force about events, and keeps the totals and the explanations of refusals.
//!
//! - Rules come after all of the ledger's own checks, so they see the amount that would move.
//! - For a client without the right, an account or a pending transfer does not exist.
//! - A refusal is recorded directly after the row with its key, which is how it is found again.

use rules::facts::{Facts, Party};
use rules::judge::{Allowed, Cause, Objection};
use rules::rights::Right;
use rules::trail::{Entry, Event, Refusal, Subject};

use crate::chapter::event_row::EventRow;
use crate::memory::account_state::AccountState;
use crate::records::mutants::{Mutant, is_planted};
use crate::records::regime::refusal_key;
use crate::records::status::CreateTransferStatus;
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::account_table::AccountRow;
use crate::tables::books::Books;
use crate::tables::digest::Digest;
use crate::tables::pending::{Reservation, Slot};
use crate::tables::regime::Regime;
use crate::tables::totals::Counted;

/// Returns what the rules know of a transfer without its accounts. The reservation of a cross-group
/// transaction counts as the single-phase transfer that it becomes.
#[inline(always)]
pub(crate) fn own_facts(event: &Transfer) -> Facts {
    let (mut facts, is_promise) = (Facts::default(), event.flags().has(TransferFlags::PROMISE));
    facts.id = if is_promise {
        event.pending_id
    } else {
        event.id
    }
    .get();
    facts.amount = event.amount.get();
    facts.user_data_128 = event.user_data_128.get();
    facts.user_data_64 = event.user_data_64.get();
    facts.user_data_32 = event.user_data_32.get();
    facts.ledger = event.ledger.get();
    facts.code = event.code.get();
    facts.is_pending = event.flags().has(TransferFlags::PENDING) && !is_promise;
    facts.debit.id = event.debit_account_id.get();
    facts.credit.id = event.credit_account_id.get();
    facts
}

/// Returns the facts for the refusal of an event that concerns one account.
pub(crate) fn account_facts(id: u128, account: u128, ledger: u32, amount: u128) -> Facts {
    let mut facts = Facts::default();
    (facts.id, facts.debit.id, facts.ledger, facts.amount) = (id, account, ledger, amount);
    facts
}

impl Books {
    #[inline(always)]
    pub(crate) fn party(&self, account: &AccountState) -> Party {
        let marks = self.credit_limits.of(account).map_or(0, |row| row.marks);
        Party::new(
            account.id,
            account.user_data_128,
            account.ledger,
            account.code,
            marks,
        )
    }

    /// Returns what the rules know of a transfer between these accounts.
    #[inline(always)]
    pub(crate) fn facts(&self, event: &Transfer, debit: AccountRow, credit: AccountRow) -> Facts {
        let mut facts = own_facts(event);
        facts.debit = self.party(self.accounts.row(debit));
        facts.credit = self.party(self.accounts.row(credit));
        facts
    }

    /// Takes a pending transfer that ends out of its totals, except for the amount that is `posted`.
    #[inline]
    pub(crate) fn give_back(
        &mut self,
        slot: Slot,
        reservation: &Reservation,
        posted: Option<u128>,
    ) {
        if let Some(counted) = self.rules.totals.of_pending(slot) {
            let facts = self.facts(&reservation.transfer, reservation.debit, reservation.credit);
            self.rules.totals.give_back(&counted, &facts, posted);
            self.rules.totals.set_pending(slot, Counted::default());
        }
    }

    /// Returns whether no row has the key of a refusal, and no open transaction holds it.
    pub(crate) fn is_new_key(&self, refusal: &Refusal) -> bool {
        let key = refusal_key(refusal.subject, refusal.facts.id);
        self.transfers.find(key).is_none() && !self.transactions.has_promised(key)
    }

    /// Records the refusal of the event that has just failed, if a rule or a right was its cause.
    #[inline]
    pub(crate) fn record_refusal(&mut self, digest: &mut Digest, at: u64) {
        let Some(acting) = &mut self.rules.acting else {
            return;
        };
        if let Some(refusal) = acting.refusal.take() {
            let (caller, has_new_key) = (acting.caller, self.is_new_key(&refusal));
            let judged = (caller.as_str(), self.rules.version());
            self.append_refusal(digest, at, judged, refusal, has_new_key);
        }
    }

    /// Appends a refusal of a caller's event by a version. A refused transfer has just used up its
    /// id, and another event gets a row with its key if that is new.
    pub(crate) fn append_refusal(
        &mut self,
        digest: &mut Digest,
        at: u64,
        (caller, version): (&str, u64),
        refusal: Box<Refusal>,
        has_new_key: bool,
    ) {
        if has_new_key && self.is_new_key(&refusal) && !self.transfers.full() {
            let key = refusal_key(refusal.subject, refusal.facts.id);
            let row = EventRow::trail_key(key, 0, at, self.transfers.last_timestamp());
            self.transfers.push_spent(row, key, self.hasher.hash(key));
        }
        self.append_record(
            digest,
            version,
            at,
            &Entry::new(caller, Event::Refusal(refusal)),
        );
    }
}

impl Regime {
    /// Judges a single-phase, pending or outgoing transfer at the time `at`, and adds it to its totals
    /// if it is allowed. The caller must pass the verdict on to [`Self::note_verdict`], unless the
    /// transfer is allowed, single-phase and not part of a rehearsal.
    #[inline(always)]
    pub(crate) fn judge_transfer(
        &mut self,
        digest: &mut Digest,
        facts: &Facts,
        at: u64,
    ) -> Result<Allowed, Objection> {
        let (Some(edition), Some(acting)) = (&self.in_force, &mut self.acting) else {
            return Ok(Allowed::default());
        };
        let (judge, totals) = (&edition.judge, &mut self.totals);
        let allowed = judge.transfer(
            &mut acting.memo,
            &acting.caller,
            facts,
            #[inline(always)]
            |rule| totals.used(edition.serials[rule], &facts.debit, at),
        )?;
        self.sites = self.sites.max(allowed.sites);
        if allowed.totals().next().is_some() {
            let serials = allowed.totals().map(|rule| edition.serials[rule]);
            digest.counted(totals.count(serials, at, facts));
        }
        Ok(allowed)
    }

    /// Returns whether the current command is a rehearsal, which makes a ruling.
    #[inline(always)]
    pub(crate) fn is_rehearsing(&self) -> bool {
        (self.acting.as_ref()).is_some_and(|acting| acting.ruling.is_some())
    }

    /// Keeps the explanation for a refused transfer, or returns the totals in which an allowed one counts.
    pub(crate) fn note_verdict(
        &mut self,
        verdict: Result<Allowed, Objection>,
        facts: &Facts,
        at: u64,
    ) -> Result<Counted, CreateTransferStatus> {
        let subject = (facts.foreign_debit).map_or(Subject::Transfer, |_| Subject::Outgoing);
        let allowed = verdict.map_err(|objection| self.object(subject, facts, objection))?;
        let (Some(edition), Some(acting)) = (&self.in_force, &mut self.acting) else {
            return Ok(Counted::default());
        };
        let counted = Counted::new(at, allowed.totals().map(|rule| edition.serials[rule]));
        if let Some(ruling) = acting.ruling.as_mut().filter(|_| !counted.is_empty()) {
            ruling.counted.push((*facts, counted));
        }
        Ok(counted)
    }

    /// Judges the post of a pending transfer.
    pub(crate) fn judge_post(&mut self, facts: &Facts) -> Result<(), CreateTransferStatus> {
        let (Some(edition), Some(acting)) = (&self.in_force, &mut self.acting) else {
            return Ok(());
        };
        match edition.judge.post(&mut acting.memo, &acting.caller, facts) {
            Ok(sites) => self.sites = self.sites.max(sites),
            Err(_) if is_planted(Mutant::PostsNotJudged) => {}
            Err(objection) => return Err(self.object(Subject::Resolution, facts, objection)),
        }
        Ok(())
    }

    /// Keeps the explanation for a rule's refusal, and returns the status that the client gets.
    #[cold]
    fn object(
        &mut self,
        subject: Subject,
        facts: &Facts,
        objection: Objection,
    ) -> CreateTransferStatus {
        let edition = self.in_force.as_ref().expect("it has objected");
        let status = edition.policy().rules[objection.rule].answer.number();
        self.explain(Refusal::new(
            subject,
            facts,
            Some(objection.rule),
            objection.cause,
            status,
        ));
        CreateTransferStatus::from_number(status).expect("every answer is a status")
    }

    /// Keeps the explanation for an event whose client lacks a right in a ledger.
    #[cold]
    pub(crate) fn deny(
        &mut self,
        subject: Subject,
        facts: &Facts,
        (right, ledger): (Right, u32),
        status: u32,
    ) {
        self.explain(Refusal::new(
            subject,
            facts,
            None,
            Cause::NoRight(right, ledger),
            status,
        ));
    }

    fn explain(&mut self, refusal: Refusal) {
        let acting = self.acting.as_mut().expect("only a caller is refused");
        acting.refusal = Some(Box::new(refusal));
    }
}
