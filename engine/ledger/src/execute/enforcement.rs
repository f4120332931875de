//! Evaluates events against the active version of the rules. It also keeps the explanations of refusals, and the
//! *totals*, which are the running sums on which rules set limits.
//!
//! - Rules are evaluated after all of the ledger's own checks, so the rules see the amount that would move.
//! - A client that is not authorized for a ledger is told that an account or a pending transfer there
//!   does not exist.
//! - A refusal's audit record directly follows a row whose id is the key for looking it up. A
//!   refused transfer whose id stays usable has no such row.

use rules::facts::{Facts, Party};
use rules::judge::{Allowed, Cause, Objection};
use rules::rights::Right;
use rules::trail::{Change, Entry, Event, Refusal, Subject};

use crate::chapter::event_row::EventRow;
use crate::memory::account_state::AccountState;
use crate::records::mutants::{Mutant, is_planted};
use crate::records::regime::refusal_key;
use crate::records::status::CreateTransferStatus;
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::account_table::AccountRow;
use crate::tables::active_rules::ActiveRules;
use crate::tables::books::Books;
use crate::tables::digest::Digest;
use crate::tables::pending::{Reservation, Slot};
use crate::tables::totals::Counted;

/// Returns a transfer's input to the rules, without reading its accounts. The reservation of a cross-group transaction
/// counts as the single-phase transfer that it will become when it is posted.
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

/// Returns what the audit trail records about a refused event that concerns one account.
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
            marks | self.rules.owner_marks.of(account.user_data_128),
        )
    }

    /// Returns the input on which the rules judge a transfer between these accounts.
    #[inline(always)]
    pub(crate) fn facts(&self, event: &Transfer, debit: AccountRow, credit: AccountRow) -> Facts {
        let mut facts = own_facts(event);
        facts.debit = self.party(self.accounts.row(debit));
        facts.credit = self.party(self.accounts.row(credit));
        facts
    }

    /// When a pending transfer ends, subtracts it from the rules' totals, except for the amount that is
    /// `posted`.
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

    /// Returns whether a refused transfer's id stays usable, although its status normally uses the
    /// id up. `is_by_rules` is true if a rule or a missing right caused the refusal.
    ///
    /// There are two cases. A client must not use up ids in a ledger in which it may not pay. An
    /// import that the rules refused must be able to resume after the rules have been changed.
    pub(crate) fn keeps_id(&self, event: &Transfer, is_by_rules: bool) -> bool {
        let acting = self.rules.acting.as_ref();
        // Pieces of details need no exception here. A piece can fail its condition on an account's version only if the
        // client may pay in that account's ledger, and such a client may use up the id.
        let Some(acting) = acting.filter(|_| self.features.strict_rules && !self.is_piece(event))
        else {
            return false;
        };
        let ledger = match event.ledger.get() {
            0 => (self.open_pending(event.pending_id.get())).map_or(0, |one| one.ledger.get()),
            ledger => ledger,
        };
        let may_pay = match ledger {
            0 => acting.permit.allows_everywhere(Right::Pay),
            ledger => acting.permit.allows(Right::Pay, ledger),
        };
        !may_pay || is_by_rules && event.flags().has(TransferFlags::IMPORTED)
    }

    /// Returns whether the audit record of this refusal needs a key row, which is a row whose id serves to look the
    /// record up.
    ///
    /// The record gets a key row only if no row or open transaction uses that id yet.
    pub(crate) fn is_new_key(&self, refusal: &Refusal) -> bool {
        // These refusals get no key row, because that row would use up the transfer's id. Only
        // `keeps_id` decides whether an id is used up.
        let is_without_row = match refusal.subject {
            Subject::Transfer | Subject::Resolution => true,
            Subject::Outgoing => refusal.rule.is_none(),
            _ => false,
        };
        let key = refusal_key(refusal.subject, refusal.facts.id);
        !(is_without_row && self.features.strict_rules)
            && self.transfers.find(key).is_none()
            && !self.transactions.has_promised(key)
    }

    /// Notes the post with this id for the audit trail, if the post is a *release*. A release posts a pending transfer
    /// that a rule (`released_by`) allows only certain clients to post.
    #[inline(never)]
    pub(crate) fn note_release(&mut self, id: u128, held: &Reservation) {
        let edition = self.rules.in_force.as_ref();
        let Some(edition) = edition.filter(|_| self.features.strict_rules) else {
            return;
        };
        let facts = self.facts(&held.transfer, held.debit, held.credit);
        if let Some(rule) = edition.judge.holding_rule(&facts) {
            let (account, name) = (
                (facts.debit.id, facts.ledger),
                &edition.policy().rules[rule].name,
            );
            let release = Change::new(Subject::Release, id, account, name, facts.id);
            self.rules.releases.push(release);
        }
    }

    /// Writes the noted releases (posts of transfers that a rule held) to the audit trail, in the caller's name.
    ///
    /// No chain may be open, because a chain's rows cannot be rolled back once an audit record follows them.
    #[inline]
    pub(crate) fn record_releases(&mut self, digest: &mut Digest, at: u64) {
        if let Some(caller) = self.rules.acting.as_ref().map(|one| one.caller) {
            let releases = std::mem::take(&mut self.rules.releases);
            self.append_releases(digest, releases, caller.as_str(), at);
        }
    }

    pub(crate) fn append_releases(
        &mut self,
        digest: &mut Digest,
        releases: Vec<Change>,
        caller: &str,
        at: u64,
    ) {
        for release in releases {
            let entry = Entry::new(caller, Event::Change(Box::new(release)));
            self.append_record(digest, self.rules.version(), at, &entry);
        }
    }

    /// Records the refusal of the event that has just failed, if a rule or a right was its cause.
    #[inline]
    pub(crate) fn record_refusal(&mut self, digest: &mut Digest, at: u64) {
        let Some(acting) = &mut self.rules.acting else {
            return;
        };
        if let Some(refusal) = acting.refusal.take() {
            let (caller, has_new_key) = (acting.caller, self.is_new_key(&refusal));
            let (caller, version) = (caller.as_str(), self.rules.version());
            self.append_refusal(digest, at, caller, version, refusal, has_new_key);
        }
    }

    /// Appends an audit record which says that this version of the rules refused an event of `caller`. A lookup finds
    /// the record by the id of the preceding row.
    ///
    /// For a transfer, that row holds the transfer's spent id. For any other event, a key row is added if the key is
    /// unused.
    pub(crate) fn append_refusal(
        &mut self,
        digest: &mut Digest,
        at: u64,
        caller: &str,
        version: u64,
        mut refusal: Box<Refusal>,
        has_new_key: bool,
    ) {
        if let Some(edition) = self
            .rules
            .in_force
            .as_ref()
            .filter(|_| self.features.strict_rules)
        {
            edition.judge.erase_forbidden(&mut refusal);
        }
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

impl ActiveRules {
    /// Judges a single-phase, pending or outgoing transfer at the time `at`, and adds it to the rules'
    /// totals if it is allowed. The caller must pass the verdict on to [`Self::note_verdict`], unless
    /// the transfer is allowed, single-phase and not part of a dry run.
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
            |rule| totals.used(edition.serials[rule], facts, at),
        )?;
        self.sites = self.sites.max(allowed.sites);
        if allowed.totals().next().is_some() {
            let serials = allowed.totals().map(|rule| edition.serials[rule]);
            digest.counted(totals.count(serials, at, facts));
        }
        Ok(allowed)
    }

    /// Returns whether the events of an intent (a group's part of a two-phase commit) are being
    /// validated in a dry run, whose verdicts are collected in a `RuleDecision`.
    #[inline(always)]
    pub(crate) fn is_rehearsing(&self) -> bool {
        (self.acting.as_ref()).is_some_and(|acting| acting.rule_decision.is_some())
    }

    /// If the transfer was refused, keeps the explanation. If it was allowed, returns the running totals that include
    /// it.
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
        if acting.pays_remote
            && let Err(objection) = edition.judge.beside_outgoing(facts)
        {
            return Err(self.object(subject, facts, objection));
        }
        let counted = Counted::new(at, allowed.totals().map(|rule| edition.serials[rule]));
        if let Some(rule_decision) = acting
            .rule_decision
            .as_mut()
            .filter(|_| !counted.is_empty())
        {
            rule_decision.counted.push((*facts, counted));
        }
        Ok(counted)
    }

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

    /// Applies the rules to a post or a void whose user data differs from that of its pending
    /// transfer.
    #[inline(never)]
    pub(crate) fn judge_replacement(
        &mut self,
        pending: &Facts,
        stored: &Transfer,
    ) -> Result<(), CreateTransferStatus> {
        let (Some(edition), Some(acting)) = (&self.in_force, &self.acting) else {
            return Ok(());
        };
        let mut facts = *pending;
        facts.user_data_128 = stored.user_data_128.get();
        facts.user_data_64 = stored.user_data_64.get();
        facts.user_data_32 = stored.user_data_32.get();
        if facts == *pending || is_planted(Mutant::PostsNotJudged) {
            return Ok(());
        }
        let posts = stored.flags().has(TransferFlags::POST_PENDING_TRANSFER);
        let verdict = (edition.judge).replacement(&acting.caller, (pending, &facts), posts);
        verdict.map_err(|objection| self.object(Subject::Resolution, &facts, objection))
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
        right: Right,
        ledger: u32,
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
