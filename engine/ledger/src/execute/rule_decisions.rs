//! Applies the rules to a group's part of a cross-group transaction.
//!
//! - A part is judged only when it is reserved, because posting or voiding it must not fail.
//! - While a part is prepared (an open *intent*), its transfers count in the running totals on which the rules set
//!   limits. A void subtracts them again.
//! - The *home group*, which is the chain's first group in the client's region, also judges the *outgoing* transfers
//!   (those for other regions) before any of them is sent. The audit trail records each of them.

use rules::facts::Facts;
use rules::judge::Cause;
use rules::rights::Right;
use rules::trail::{Entry, Event, Subject};

use crate::execute::enforcement::own_facts;
use crate::execute::transactions::Transacting;
use crate::records::mutants::{Mutant, is_planted};
use crate::records::pieces;
use crate::records::regime::refusal_key;
use crate::records::status::CreateTransferStatus;
use crate::records::transaction::{Answer, Context, MOVED, State, hash_of, reservation_id};
use crate::records::transfer::Transfer;
use crate::tables::active_rules::{ActiveRules, RuleDecision};
use crate::tables::books::Books;
use crate::tables::digest::Digest;
use crate::tables::intents::IntentHead;

impl ActiveRules {
    /// Begins to collect the rules' verdicts on this group's part of a transaction, if the group has
    /// rules. `is_strict` is true at format level 6.
    pub(super) fn begin_rule_decision(
        &mut self,
        context: &Context,
        has_outgoing: bool,
        is_strict: bool,
    ) {
        let version = self.version();
        let Some(acting) = &mut self.acting else {
            return;
        };
        // Only the home group sees the outgoing transfers. So the chain's other groups in this region assume the
        // strictest rule on outgoing transfers, and wait for replication to as many sites as it demands.
        let is_blind = context.has(Context::AT_HOME) && context.gate != 0 && !has_outgoing;
        let rules = self
            .in_force
            .iter()
            .flat_map(|edition| &edition.policy().rules);
        let outgoing = rules
            .take_while(|_| is_blind)
            .filter(|rule| rule.is_outgoing);
        self.sites = outgoing.map(|rule| rule.sites).max().unwrap_or(0);
        acting.pays_remote = is_strict && (has_outgoing || is_blind);
        acting.rule_decision = Some(Box::new(RuleDecision {
            caller: acting.caller.as_str().to_owned(),
            version,
            ..RuleDecision::default()
        }));
    }

    /// Rolls the list of releases (posts of transfers that a rule held) back to its first `kept`
    /// entries. An intent's dry run saves the removed ones in its `RuleDecision`, because the rules and
    /// the customers' marks (such as `frozen`) may change before the intent is posted.
    #[inline]
    pub(super) fn undo_releases(&mut self, kept: usize) {
        if self.releases.len() > kept {
            let undone = self.releases.split_off(kept);
            if let Some(rule_decision) = self
                .acting
                .as_mut()
                .and_then(|one| one.rule_decision.as_mut())
            {
                rule_decision.releases = undone;
            }
        }
    }
}

impl Books {
    /// Judges the outgoing transfers of a chain. `payer` is the debit account of the chain's first local transfer.
    /// Returns the index and the status of the first transfer that is refused.
    pub(super) fn judge_outgoing(
        &mut self,
        payer: u128,
        outgoing: &[Transfer],
        at: u64,
    ) -> Option<(usize, u32)> {
        self.rules
            .acting
            .as_ref()
            .filter(|_| !is_planted(Mutant::OutgoingNotJudged))?;
        let payer = self.party(self.accounts.row(self.accounts.find(payer)?));
        outgoing.iter().enumerate().find_map(|(index, event)| {
            let mut facts = own_facts(Some(event).filter(|event| !self.is_piece(event))?);
            (facts.foreign_debit, facts.debit) = (Some(facts.debit.id), payer);
            Some((index, self.judge_one_outgoing(&facts, at).err()?.number()))
        })
    }

    /// Returns the status of an outgoing event if it is a piece of details that must not leave the region.
    pub(super) fn refusal_of_piece(&self, event: &Transfer) -> Option<CreateTransferStatus> {
        let permitted = self
            .rules
            .in_force
            .as_ref()
            .and_then(|edition| edition.policy().residency.attachments_to.as_ref());
        match pieces::terms_of(event) {
            _ if !self.is_piece(event) => None,
            Some(terms) => terms
                .accounts
                .iter()
                .any(|id| *id != 0)
                .then_some(CreateTransferStatus::ReservedFlag),
            None if permitted.is_some_and(|ledgers| ledgers.contains(event.ledger.get())) => None,
            None => Some(pieces::MUST_NOT_LEAVE),
        }
    }

    fn judge_one_outgoing(&mut self, facts: &Facts, at: u64) -> Result<(), CreateTransferStatus> {
        if self
            .transfers
            .find(refusal_key(Subject::Outgoing, facts.id))
            .is_some()
        {
            return Err(CreateTransferStatus::IdAlreadyFailed);
        }
        if !self.rules.allows(Right::Pay, facts.ledger) {
            let status = CreateTransferStatus::DebitAccountNotFound;
            (self.rules).deny(
                Subject::Outgoing,
                facts,
                Right::Pay,
                facts.ledger,
                status.number(),
            );
            return Err(status);
        }
        let verdict = (self.rules).judge_transfer(&mut Digest::default(), facts, at);
        self.rules.note_verdict(verdict, facts, at)?;
        let rule_decision = self
            .rules
            .acting
            .as_mut()
            .and_then(|acting| acting.rule_decision.as_mut());
        rule_decision
            .expect("a rehearsal has begun")
            .outgoing
            .push(*facts);
        Ok(())
    }

    /// Notes which customers' running totals an intent's dry run has changed. It is called before the dry run is rolled
    /// back.
    pub(super) fn note_changed_sums(&mut self) {
        if let Some(rule_decision) = self
            .rules
            .acting
            .as_mut()
            .and_then(|acting| acting.rule_decision.as_mut())
        {
            rule_decision
                .sums
                .extend(self.rules.totals.changed_by_chain());
            rule_decision.sums.sort_unstable();
            rule_decision.sums.dedup();
        }
    }

    /// Returns the rules' verdicts that an intent's dry run has collected. `failed` is the event
    /// that failed, if any.
    pub(super) fn end_rule_decision(
        &mut self,
        failed: Option<&Transfer>,
    ) -> Option<Box<RuleDecision>> {
        let acting = self.rules.acting.as_mut()?;
        let (mut rule_decision, refusal) = (acting.rule_decision.take()?, acting.refusal.take());
        (acting.pays_remote, rule_decision.sites) = (false, self.rules.sites);
        if let Some(failed) = failed {
            rule_decision.has_new_key = refusal
                .as_ref()
                .is_some_and(|refusal| self.is_new_key(refusal));
            rule_decision.refusal =
                refusal.map(|refusal| (*refusal, hash_of(std::slice::from_ref(failed))));
            (
                rule_decision.counted,
                rule_decision.sums,
                rule_decision.outgoing,
            ) = Default::default();
            rule_decision.releases.clear();
        }
        Some(rule_decision)
    }

    /// Returns whether a refusal depends on another open intent. It does if the transfer exceeded the limit on a
    /// running total that the other intent also changes.
    pub(super) fn is_provisional(&self, rule_decision: &RuleDecision) -> bool {
        let is_open = || {
            let ((refusal, _), edition) = (
                rule_decision.refusal.as_ref()?,
                self.rules.in_force.as_ref()?,
            );
            let rule = usize::from(
                refusal
                    .rule
                    .filter(|_| matches!(refusal.cause, Cause::Total { .. }))?,
            );
            let total = edition.policy().rules[rule].total?;
            let sum = (edition.serials[rule], total.sum.customer(&refusal.facts));
            Some(
                total.sum.of.of(&refusal.facts) <= total.most
                    && self.rules.totals.of_intents.contains_key(&sum),
            )
        };
        is_open() == Some(true)
    }

    /// Subtracts a voided intent from the rules' totals. If a refusal by this group's rules caused
    /// the void, it writes that to the audit trail.
    pub(super) fn void_rule_decision(
        &mut self,
        digest: &mut Digest,
        head: &IntentHead,
        rule_decision: &mut RuleDecision,
        at: u64,
    ) {
        for (facts, counted) in &rule_decision.counted {
            self.rules.totals.give_back(counted, facts, None);
        }
        if let Some((refusal, fingerprint)) = rule_decision.refusal.take()
            && (head.reason[1], head.culprit.get()) == (head.objection[1], fingerprint)
        {
            let (caller, version) = (rule_decision.caller.as_str(), rule_decision.version);
            let refusal = Box::new(refusal);
            self.append_refusal(
                digest,
                at,
                caller,
                version,
                refusal,
                rule_decision.has_new_key,
            );
        }
    }

    /// Writes to the audit trail the transfers that an ended intent had for other regions.
    pub(super) fn record_outgoing(
        &mut self,
        digest: &mut Digest,
        rule_decision: &RuleDecision,
        is_posted: bool,
        at: u64,
    ) {
        for transfer in rule_decision.outgoing.iter().map(|facts| Box::new(*facts)) {
            let entry = Entry::new(
                &rule_decision.caller,
                Event::Outgoing {
                    transfer,
                    is_posted,
                },
            );
            self.append_record(digest, rule_decision.version, at, &entry);
        }
    }
}

impl Transacting<'_> {
    /// Returns whether the caller may query a transaction, or end it. A restricted client may do so
    /// only for its own intents, and for reservations in ledgers in which it may pay.
    pub(super) fn is_callers(&self, number: u128) -> bool {
        let (books, acting) = (&*self.books, self.books.rules.acting.as_ref());
        let Some(acting) = acting.filter(|acting| acting.permit.is_restricted()) else {
            return true;
        };
        match books.transactions.intents.get(number) {
            Some(intent) => (intent.rule_decision.as_ref())
                .is_none_or(|one| one.caller == acting.caller.as_str()),
            None => (books.open_pending(reservation_id(number, 0)))
                .is_none_or(|first| acting.permit.allows(Right::Pay, first.ledger.get())),
        }
    }

    /// Runs one request about a transaction, and sets the number of sites (such as data centres) that must have the log
    /// entry before a positive answer is sent.
    ///
    /// The rules determine that number for each transaction. If the group no longer knows it, the group uses the
    /// highest number that any rule demands.
    #[inline]
    pub(super) fn with_sites(
        &mut self,
        number: u128,
        run: impl FnOnce(&mut Self) -> Answer,
    ) -> Answer {
        if self.books.rules.acting.is_none() {
            return run(self);
        }
        let of_intent = |books: &Books| {
            Some(
                books
                    .transactions
                    .intents
                    .get(number)?
                    .rule_decision
                    .as_ref()?
                    .sites,
            )
        };
        let (earlier, before) = (self.books.rules.sites, of_intent(self.books));
        let is_new = self.books.rules.sites_max() > 0
            && before.is_none()
            && self.books.record_of(number).is_none();
        let answer = run(self);
        let judged = std::mem::replace(&mut self.books.rules.sites, earlier);
        let state = State::from_number(answer.state.get());
        let has_happened = answer.status == CreateTransferStatus::Exists.number();
        match before.or(of_intent(self.books)) {
            _ if !(has_happened || matches!(state, Some(State::Reserved | State::Posted))) => {}
            Some(sites) => self.books.rules.sites = earlier.max(sites),
            // The deciding group has checked and committed its events in one step, so it has no intent.
            None if is_new && state == Some(State::Posted) => {
                self.books.rules.sites = earlier.max(judged)
            }
            None if answer.status == MOVED => {}
            None => self.books.rules.demand_all_sites(),
        }
        answer
    }
}
