//! The participant's side of two-phase commit from format level 5 on. A group keeps its prepared events
//! as an *intent* until the transaction is posted (committed) or voided (aborted).
//!
//! - A group validates the events by executing them and rolling them back, so all flags have the same
//!   meaning as in a chain within one group. If the result could depend on another intent, the group
//!   answers "busy".
//! - If an event violates a rule, the group still creates an intent, which records the *failure*. Only the chain's
//!   first failure may use up its event's id, and only the coordinator knows which group's failure is the first.
//! - A post stores the events as ordinary rows, followed by the transaction's record. Posting cannot
//!   fail, because the intent has reserved table capacity, and conflicting writes have waited.

use rules::facts::Facts;
use zerocopy::little_endian::U32;
use zerocopy::transmute;

use crate::chapter::sieve::Sifted;
use crate::execute::batch::{self, Outcome};
use crate::execute::create_accounts::AccountCreation;
use crate::execute::create_transfers::TransferCreation;
use crate::execute::escrow::Escrow;
use crate::execute::transactions::{Transacting, differ};
use crate::memory::account_state::AccountState;
use crate::records::account::Account;
use crate::records::mutants::{Mutant, is_planted};
use crate::records::pieces;
use crate::records::row::{Ending, Record};
use crate::records::status::{CreateAccountStatus, CreateTransferStatus};
use crate::records::transaction::{Answer, Context, MOVED, Reserve, Resolve, State};
use crate::records::transaction::{CONCEALED, DELEGATE, RESTARTED, TELL, WITHDRAW, hash_of};
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::active_rules::RuleDecision;
use crate::tables::books::Books;
use crate::tables::digest::Digest;
use crate::tables::intents::{AccountEscrow, Decision, Intent, IntentHead};
use crate::tables::open_transactions::count_down;
use crate::tables::totals::Counted;
use crate::tables::waiters::{WHOLE_GROUP, chain_id};

/// The number of rows that an intent with a failed event may add: a spent id and the transaction's
/// record.
pub(super) const OBJECTION_ROWS: usize = 2;

/// The index and the result of the first event that violates a rule, within this group's part of a
/// transaction.
pub(super) type FailedEvent = (usize, Outcome<u32>);

/// Returns how many rows an intent reserves in the tables of accounts, transfers and pending transfers.
fn rows_for(books: &Books, context: &Context, events: &[Transfer]) -> [usize; 3] {
    let count = events
        .split_inclusive(|event| !books.is_piece(event))
        .count();
    if context.has(Context::ACCOUNTS) {
        return [count, 1, 0];
    }
    let is_pending = |event: &&Transfer| event.flags().has(TransferFlags::PENDING);
    [0, count + 1, events.iter().filter(is_pending).count()]
}

fn as_accounts(events: &[Transfer]) -> impl Iterator<Item = Account> {
    events.iter().map(|event| transmute!(*event))
}

impl Transacting<'_> {
    /// Prepares the events of a transaction that is new to this group. `all` has the group's own events, followed by
    /// the transfers for other regions.
    pub(super) fn intend(&mut self, request: &Reserve, all: &[Transfer]) -> Answer {
        let (own, outgoing) = all.split_at(request.own_events());
        let (context, number, now) = (request.context(), request.number.get(), self.at.first);
        if self.books.never_creates(&context, own) {
            return self.refuse_for_good(number, &context, own);
        }
        if let Some(held) = self.hold_before_validation(number, &context, own) {
            return held;
        }
        // Other open transactions may free capacity when they end. If there are none, a full table
        // fails the chain.
        let has_room = self.has_room(&context, own);
        let is_alone = self.books.transactions.is_empty();
        if !(has_room || is_alone && self.books.has_rows_for(&context, OBJECTION_ROWS)) {
            return self.without_room(number, &context, own);
        }
        let is_strict = self.books.features.strict_rules;
        (self.books.rules).begin_rule_decision(&context, !outgoing.is_empty(), is_strict);
        let (mut events, failure) = self.rehearse(number, &context, own);
        let failure = failure.or((!has_room).then(|| (0, self.full(&context, own))));
        let failure = failure.or_else(|| self.rehearse_outgoing(&events, outgoing));
        let rule_decision = self
            .books
            .end_rule_decision(failure.map(|(index, _)| &all[index]));
        if rule_decision
            .as_ref()
            .is_some_and(|one| self.books.is_provisional(one))
        {
            return self.books.hold_chain(&context, own, None, false, now);
        }
        if !context.has(Context::ACCOUNTS) {
            let failed = failure.and_then(|(index, _)| own.get(index));
            let mut escrow = Escrow::of_chain(self.books);
            if events.iter().chain(failed).any(|event| escrow.holds(event)) {
                let line = escrow.line;
                return self.books.hold_chain(&context, own, line, false, now);
            }
        }
        let mut head = IntentHead::new(self.books, request, own, now);
        if let Some((index, outcome)) = failure {
            head.objection = [index as u32, outcome.status].map(U32::new);
            let (exists, spends) = kind_of(&context, outcome.status);
            head.existing.set(u64::from(exists) * outcome.timestamp);
            let is_by_rules = rule_decision
                .as_ref()
                .is_some_and(|one| one.refusal.is_some());
            let is_spent = |event: &Transfer| spends && !self.books.keeps_id(event, is_by_rules);
            events = Vec::from_iter(own.get(index).copied().filter(is_spent));
        }
        head.held.set(events.len() as u32);
        if context.has(Context::GATE) {
            self.books.transactions.undelegated.insert(number);
        }
        if let Some(rule_decision) = &rule_decision {
            self.count_in_totals(rule_decision);
        }
        let waiters = &mut self.books.transactions.waiters;
        waiters.keep_chain(chain_id(context.fingerprint.get()), now);
        self.books.make_room_for_record(&context);
        self.books.open_intent(head, events, rule_decision);
        self.at = self.at.after(1);
        head.answer(now)
    }

    /// Creates a failed intent for a chain that names a ledger which has moved to another group.
    ///
    /// The deciding group records that cause, so that all coordinators route the chain's next attempt in the same way.
    pub(super) fn intend_moved(&mut self, request: &Reserve, own: &[Transfer]) -> Answer {
        let (context, number, now) = (request.context(), request.number.get(), self.at.first);
        if !self.books.has_rows_for(&context, OBJECTION_ROWS) {
            return self.without_room(number, &context, own);
        } else if self.books.transactions.has_promised(number) {
            return Answer::new(State::Busy, now);
        }
        let head = IntentHead {
            objection: [0, MOVED].map(U32::new),
            ..IntentHead::new(self.books, request, own, now)
        };
        if context.has(Context::GATE) {
            self.books.transactions.undelegated.insert(number);
        }
        self.books.make_room_for_record(&context);
        self.books.open_intent(head, Vec::new(), None);
        self.at = self.at.after(1);
        head.answer(now)
    }

    /// Adds the transfers of a new intent to the running totals on which the rules set limits.
    fn count_in_totals(&mut self, rule_decision: &RuleDecision) {
        for (facts, counted) in &rule_decision.counted {
            let serials = counted.serials.into_iter().filter(|serial| *serial != 0);
            self.digest
                .counted(self.books.rules.totals.count(serials, counted.at, facts));
        }
    }

    /// Returns the answer "busy" if the chain conflicts with another transaction's ids, or must
    /// queue behind earlier waiters.
    fn hold_before_validation(
        &mut self,
        number: u128,
        context: &Context,
        own: &[Transfer],
    ) -> Option<Answer> {
        let needs_group =
            context.has(Context::IMPORTS) || self.books.transactions.intents.has_imports;
        let must_wait = self.must_wait(number, context, own);
        let line = match must_wait {
            true => needs_group.then_some(WHOLE_GROUP),
            false => Some(self.books.barring_line(context, own, self.at.first)?),
        };
        Some(
            self.books
                .hold_chain(context, own, line, !must_wait, self.at.first),
        )
    }

    /// Returns whether another transaction holds something that the validation itself would touch.
    fn must_wait(&self, number: u128, context: &Context, own: &[Transfer]) -> bool {
        let (books, open) = (&*self.books, &self.books.transactions);
        if open.is_empty() {
            return false;
        }
        let is_held = match context.has(Context::ACCOUNTS) {
            true => as_accounts(own).any(|event| books.holds_account(&event)),
            false => {
                let is_held = |event| books.holds_ids(event) || open.is_closing_reserved(event);
                own.iter().any(is_held)
            }
        };
        is_held || context.has(Context::IMPORTS) || open.has_promised(number)
    }

    pub(super) fn has_room(&self, context: &Context, own: &[Transfer]) -> bool {
        let (books, open) = (&*self.books, &self.books.transactions);
        let [accounts, transfers, pendings] = rows_for(self.books, context, own);
        (open.is_empty() || open.reservations() + own.len() <= books.reservations_max())
            && books.accounts.has_room(accounts)
            && books.has_rows_for(context, transfers)
            && books.pendings.has_room(pendings)
    }

    /// Returns the result for events that are valid, but for whose intent the tables have too little capacity.
    fn full(&self, context: &Context, own: &[Transfer]) -> Outcome<u32> {
        let [_, _, pendings] = rows_for(self.books, context, own);
        let status = match self.books.pendings.has_room(pendings) {
            true => CreateTransferStatus::TransfersFull,
            false => CreateTransferStatus::PendingsFull,
        };
        Outcome {
            status: status.number(),
            timestamp: self.at.first,
        }
    }

    /// Returns the answer if a table is full. A retry of a chain that was posted needs no capacity.
    fn without_room(&mut self, number: u128, context: &Context, own: &[Transfer]) -> Answer {
        let id = own[0].id.get();
        let exists = match context.has(Context::ACCOUNTS) {
            true => self.books.accounts.find(id).is_some(),
            false => self.books.transfers.find_transfer(id).is_some(),
        };
        match exists {
            true => self.refuse_for_good(number, context, own),
            false => Answer::new(State::Busy, self.at.first),
        }
    }

    /// Refuses a chain whose first event can never succeed. A retry fails too, so no transaction
    /// record is stored.
    fn refuse_for_good(&mut self, number: u128, context: &Context, own: &[Transfer]) -> Answer {
        match self
            .rehearse(number, context, &own[..=self.books.first_event(own)])
            .1
        {
            Some((index, failed)) => {
                Answer::new(State::Refused, failed.timestamp).because(index as u32, failed.status)
            }
            None => Answer::new(State::Busy, self.at.first),
        }
    }

    /// Executes the events and rolls them back. Returns the successful events in the form in which they would be
    /// stored, and the first event that failed.
    fn rehearse(
        &mut self,
        number: u128,
        context: &Context,
        own: &[Transfer],
    ) -> (Vec<Transfer>, Option<FailedEvent>) {
        let (imports, digest) = (context.has(Context::IMPORTS), &mut Digest::default());
        if context.has(Context::ACCOUNTS) {
            let events: Vec<Account> = as_accounts(own).collect();
            let mut creation = AccountCreation::new(self.books, digest, &events);
            let failure = batch::rehearse(&mut creation, &events, self.at, imports, |_, _| {});
            return (own.to_vec(), failure);
        }
        let misfit = own.iter().enumerate().find_map(|(index, event)| {
            let (status, timestamp) = (misfit(number, context, event)?.number(), self.at.first);
            Some((index, Outcome { status, timestamp }))
        });
        let own = &own[..misfit.map_or(own.len(), |(index, _)| index)];
        let mut stored = Vec::with_capacity(own.len());
        let mut creation = TransferCreation::unprimed(self.books, digest, self.undo_log, own);
        creation.prime(self.sifted);
        let failure = batch::rehearse(&mut creation, own, self.at, imports, |creation, index| {
            stored.push(creation.as_stored(index));
        });
        (stored, failure.or(misfit))
    }

    /// Applies the rules to a chain's transfers for other regions, after its events in this group
    /// have proved valid.
    fn rehearse_outgoing(
        &mut self,
        own: &[Transfer],
        outgoing: &[Transfer],
    ) -> Option<FailedEvent> {
        let (payer, timestamp) = (
            own.get(self.books.first_event(own))?.debit_account_id.get(),
            self.at.first,
        );
        let refusal = |(index, event)| Some((index, self.books.refusal_of_piece(event)?.number()));
        if let Some((index, status)) = outgoing.iter().enumerate().find_map(refusal) {
            return Some((own.len() + index, Outcome { status, timestamp }));
        }
        self.books.rules.totals.begin_chain();
        let refused = self.books.judge_outgoing(payer, outgoing, timestamp);
        self.books.note_changed_sums();
        self.books.rules.totals.end_chain(true);
        refused.map(|(index, status)| (own.len() + index, Outcome { status, timestamp }))
    }

    /// Executes a resolve request for a transaction that has an open intent.
    pub(super) fn resolve_intent(&mut self, request: &Resolve, mut head: IntentHead) -> Answer {
        let (number, action, now) = (head.number.get(), request.posts.get(), self.at.first);
        if action == TELL && request.has(Resolve::RENEWS) {
            self.books.transactions.renew(number, now);
        }
        if action == TELL || !self.may_end(number, action) {
            return head.answer(now);
        }
        let is_checked = self.books.features.unique_transfer_ids;
        let intent = self.books.transactions.intents.get_mut(number);
        let intent = intent.expect("the caller has found it");
        let decision =
            (head.decision()).unwrap_or_else(|| head.decide(request, &intent.events, is_checked));
        // Deferring the rows to a later request keeps them in the order of the client's batch. A void
        // that uses up no id adds no visible row, so it is never deferred.
        if (request.has(Resolve::DEFERS) || self.is_queued) && decision != Decision::Void {
            intent.head = head;
            self.at = self.at.after(1);
            return head.answer(now);
        }
        self.books.transactions.note_progress(number, now);
        if head.reason[1] != RESTARTED {
            let waiters = &mut self.books.transactions.waiters;
            waiters.remove(chain_id(head.context.fingerprint.get()));
        }
        let Intent {
            events,
            mut rule_decision,
            ..
        } = self.books.close_intent(number);
        let (mut record, mut ending) = (head.record(), self.ending(&head));
        if decision == Decision::Post {
            self.post(
                &head,
                &events,
                rule_decision.as_ref().map_or(&[], |one| &one.counted),
            );
        } else {
            record.refusal = Some((head.reason[0].get(), head.reason[1].get()));
            record.events_hash = head.culprit.get().max(1);
            ending.timestamp = head.timestamp(now);
        }
        if decision == Decision::VoidAndSpend {
            let id = events[0].id.get();
            (self.books.transfers).spend(id, self.books.hasher.hash(id), None);
        }
        self.at = self.at.after(events.len().max(1));
        record.ending = Some(ending);
        // An audit record of a refusal must directly follow the spent id, so it is written here.
        // For a post, the transaction's record must directly follow the events.
        if let Some(rule_decision) = rule_decision
            .as_mut()
            .filter(|_| decision != Decision::Post)
        {
            self.books
                .void_rule_decision(self.digest, &head, rule_decision, now);
        }
        self.note(number, record);
        if let Some(rule_decision) = rule_decision {
            self.record_rule_decision(*rule_decision, decision == Decision::Post, now);
        }
        record.answer(ending)
    }

    /// Returns the times to store in the record of a transaction that ends now.
    pub(super) fn ending(&self, head: &IntentHead) -> Ending {
        Ending {
            timestamp: self.at.first,
            skipped: (self.at.at(1) - self.at.first - 1) as u32,
            since: head.since.get(),
        }
    }

    /// Writes to the audit trail the transfers that an ended intent had for other regions. If the intent was posted, it
    /// also writes the intent's releases (posts of transfers that a rule held).
    fn record_rule_decision(&mut self, decision: RuleDecision, is_posted: bool, now: u64) {
        (self.books).record_outgoing(self.digest, &decision, is_posted, now);
        if is_posted {
            (self.books).append_releases(self.digest, decision.releases, &decision.caller, now);
        }
    }

    /// Returns whether this action ends the transaction, and records a delegation or a withdrawal.
    ///
    /// A delegation hands the outcome of a cross-region payment to a decision cluster, and never ends the transaction.
    /// A withdrawal aborts the payment, but only before any delegation. Both are sent to the payment's first group in
    /// the client's region.
    fn may_end(&mut self, number: u128, action: u32) -> bool {
        let was_undelegated = self.books.transactions.undelegated.remove(&number);
        let may_withdraw = was_undelegated || is_planted(Mutant::WithdrawsAfterDelegation);
        action != DELEGATE && (action != WITHDRAW || may_withdraw)
    }

    fn post(&mut self, head: &IntentHead, events: &[Transfer], counted: &[(Facts, Counted)]) {
        if head.context.has(Context::ACCOUNTS) {
            let mut first = 0;
            for (index, event) in as_accounts(events)
                .enumerate()
                .filter(|(index, _)| !pieces::is_piece(&events[*index]))
            {
                let timestamp = match head.context.has(Context::IMPORTS) {
                    true => event.timestamp.get(),
                    false => self.at.at(index),
                };
                let account = AccountState::open(&event, timestamp);
                self.digest.touched(&account);
                self.books.accounts.push(account);
                if let own @ [_, ..] = &events[std::mem::replace(&mut first, index + 1)..index] {
                    self.books
                        .attach_to_account(self.digest, account.id, own, self.at.at(index));
                }
            }
            return;
        }
        // Storing the events notes a second time which of them release a transfer that a rule held. The
        // intent's `RuleDecision` already has these releases for the audit trail, so the duplicates are
        // dropped below.
        let noted = self.books.rules.releases.len();
        let mut creation =
            TransferCreation::unprimed(self.books, self.digest, self.undo_log, events);
        creation.prime(Sifted::No);
        creation.store_all(self.at, counted);
        self.books.rules.releases.truncate(noted);
        let (number, context) = (head.number.get(), &head.context);
        for partner in [head.first_group, context.gate, context.partner] {
            (self.books.partners).posted(partner.get(), number, self.at.first);
        }
    }
}

/// Checks the restrictions that apply only within a cross-group transaction, and returns the status
/// of a violation.
fn misfit(number: u128, context: &Context, event: &Transfer) -> Option<CreateTransferStatus> {
    let has_flags = event.flags().has(TransferFlags(!TransferFlags::LINKED.0));
    if has_flags && !context.has(Context::AT_HOME) {
        return Some(CreateTransferStatus::FlagsAreMutuallyExclusive);
    }
    // The transaction's record needs this id.
    (event.id.get() == number).then_some(CreateTransferStatus::IdAlreadyFailed)
}

/// Returns whether a status is `exists`, and whether it uses up its event's id.
fn kind_of(context: &Context, status: u32) -> (bool, bool) {
    if context.has(Context::ACCOUNTS) {
        return (status == CreateAccountStatus::Exists.number(), false);
    }
    let spends = CreateTransferStatus::from_number(status).is_some_and(|one| one.spends_id());
    (status == CreateTransferStatus::Exists.number(), spends)
}

impl IntentHead {
    /// Creates an intent's header from a request to reserve the group's `own` events at the time `now`.
    pub(super) fn new(books: &Books, request: &Reserve, own: &[Transfer], now: u64) -> Self {
        Self {
            number: request.number,
            since: now.into(),
            first_group: request.first_group,
            context: request.context(),
            events: (own.len() as u32).into(),
            events_hash: books.hash_as_sent(&request.context(), own).into(),
            ..Self::default()
        }
    }

    /// Records the decision that follows from a request to post, void or withdraw. `held` are the events of the intent.
    ///
    /// `is_checked` is true if coordinators also check each event against the state of the other groups.
    fn decide(&mut self, request: &Resolve, held: &[Transfer], is_checked: bool) -> Decision {
        let is_blamed =
            || request.fingerprint() == hash_of(held) || is_planted(Mutant::EveryObjectionSpends);
        let is_own_cause = request.status == CONCEALED && self.objects() && is_blamed();
        let status = if is_own_cause {
            self.objection[1]
        } else {
            request.status
        };
        // This group has refused the event for its missing debit account, but that account may exist in another group.
        // The coordinator then reports that the credit account is the missing one.
        let is_sharpened = is_checked
            && self.objection[1] == CreateTransferStatus::DebitAccountNotFound.number()
            && status == CreateTransferStatus::CreditAccountNotFound.number();
        let spends =
            self.objects() && !held.is_empty() && (status == self.objection[1] || is_sharpened);
        // If the fingerprints differ, the deciding group has posted a different chain under this
        // transaction number.
        let is_other = differ(request.fingerprint(), self.context.fingerprint.get());
        let expired = CreateTransferStatus::PendingTransferExpired.number();
        let given = [request.event.get(), status.get().max(1)];
        let (decision, reason) = match request.posts.get() {
            1 if is_other => (Decision::Void, [0, expired]),
            1 if self.objects() => (Decision::Void, [0, self.objection[1].get()]),
            1 => (Decision::Post, [0, 0]),
            _ if spends && is_blamed() => (Decision::VoidAndSpend, given),
            _ => (Decision::Void, given),
        };
        (self.decision, self.reason) = ((decision as u32).into(), reason.map(U32::new));
        if request.posts != 1 {
            self.culprit.set(request.fingerprint());
        }
        decision
    }

    /// Returns the timestamp for the result of the failed event.
    fn timestamp(&self, now: u64) -> u64 {
        let is_reported = self.existing != 0 && self.reason[1] == self.objection[1];
        if is_reported {
            self.existing.get()
        } else {
            now
        }
    }

    /// Returns the answer that reports the open intent's state at the time `now`.
    pub(crate) fn answer(&self, now: u64) -> Answer {
        let (state, [event, status], first_group) = match self.decision() {
            None => (State::Reserved, self.objection, self.first_group),
            Some(Decision::Post) => (State::Posted, self.reason, self.context.fingerprint),
            Some(_) => (State::Void, self.reason, self.culprit),
        };
        let answer = Answer {
            first_group,
            ..Answer::new(state, now).because(event.get(), status.get())
        };
        match state {
            State::Reserved => answer,
            _ => answer.deferred(),
        }
    }
}

impl Record {
    /// Returns the state of a transaction whose intent has ended.
    pub(crate) fn answer(&self, ending: Ending) -> Answer {
        match self.refusal {
            Some((event, status)) => Answer {
                first_group: self.events_hash.into(),
                ..Answer::new(State::Void, ending.timestamp).because(event, status)
            },
            None if is_planted(Mutant::PostForgotten) => {
                Answer::new(State::Void, ending.timestamp).because(0, 1)
            }
            None => Answer {
                first_group: self.fingerprint.into(),
                skipped: ending.skipped.into(),
                ..Answer::new(State::Posted, ending.timestamp)
            },
        }
    }
}

impl Books {
    /// Returns the hash of a group's events of a chain as the coordinator sent them, before any encryption.
    pub(super) fn hash_as_sent(&self, context: &Context, own: &[Transfer]) -> u64 {
        let seal = (context.has(Context::ACCOUNTS))
            .then(|| own.iter().find_map(|event| self.seal_of(event)))
            .flatten();
        seal.map_or_else(|| hash_of(own), |seal| seal.events_hash.get())
    }

    /// Returns the index of the first event that is not a piece of details, or 0 if there is none.
    fn first_event(&self, events: &[Transfer]) -> usize {
        events
            .iter()
            .position(|event| !self.is_piece(event))
            .unwrap_or(0)
    }

    /// Returns whether `own` is an entire chain of accounts whose first account exists or is malformed. Applications
    /// often repeat the creation of an account to ensure that it exists.
    ///
    /// Such repeats must not each add a transaction record.
    pub(crate) fn never_creates(&self, context: &Context, own: &[Transfer]) -> bool {
        let is_candidate = context.has(Context::ACCOUNTS) && self.features.unique_account_ids;
        let is_hopeless = |first: Account| {
            let exists = self.accounts.find(first.id.get()).is_some();
            (exists || first.flaw().is_some()) && !self.holds_account(&first)
        };
        is_candidate
            && as_accounts(own)
                .nth(self.first_event(own))
                .is_some_and(is_hopeless)
            && context.fingerprint == self.hash_as_sent(context, own)
    }

    /// Returns whether the transfer table has capacity for this many rows of a transaction. At format
    /// level 6, a full table still accepts the record of a transaction that creates accounts, because
    /// the limit on transfers must not block accounts.
    pub(super) fn has_rows_for(&self, context: &Context, rows: usize) -> bool {
        self.transfers.has_room(rows)
            || context.has(Context::ACCOUNTS)
                && self.features.unique_account_ids
                && self.transfers.rows_max() < self.transfers.highest_limit()
    }

    /// Raises the limit of a full transfer table by one row, for the record of a transaction that
    /// creates accounts.
    fn make_room_for_record(&mut self, context: &Context) {
        if context.has(Context::ACCOUNTS) && self.transfers.full() {
            self.transfers.raise_limit(self.transfers.rows_max() + 1);
        }
    }

    /// Enters an intent into the tables, and reserves everything that posting the intent will need.
    pub(crate) fn open_intent(
        &mut self,
        head: IntentHead,
        events: Vec<Transfer>,
        rule_decision: Option<Box<RuleDecision>>,
    ) {
        for sum in rule_decision
            .iter()
            .flat_map(|rule_decision| &rule_decision.sums)
        {
            *self.rules.totals.of_intents.entry(*sum).or_default() += 1;
        }
        let mut intent = Intent {
            head,
            events,
            announced: Vec::new(),
            escrows: Vec::new(),
            rule_decision,
        };
        let alone = AccountEscrow {
            intents: 1,
            exclusive: 1,
            ..AccountEscrow::default()
        };
        intent.escrows = match head.context.has(Context::ACCOUNTS) {
            true => Vec::from_iter(intent.events.iter().map(|event| (event.id.get(), alone))),
            false => self.escrows_of(intent.transfers()),
        };
        self.enter_intent(intent);
    }

    /// Reserves the rows that an intent may add, and adds it to the open transactions.
    pub(super) fn enter_intent(&mut self, intent: Intent) {
        let [accounts, transfers, pendings] = rows_for(self, &intent.head.context, &intent.events);
        self.accounts.kept += accounts;
        self.transfers.keep(transfers);
        self.pendings.kept += pendings;
        self.suspend_expiries(&intent, true);
        self.transactions.add_intent(intent);
    }

    pub(super) fn close_intent(&mut self, number: u128) -> Intent {
        let intent = self.transactions.remove_intent(number);
        for sum in intent
            .rule_decision
            .iter()
            .flat_map(|rule_decision| &rule_decision.sums)
        {
            count_down(&mut self.rules.totals.of_intents, *sum, 1);
        }
        let [accounts, transfers, pendings] = rows_for(self, &intent.head.context, &intent.events);
        self.accounts.kept -= accounts;
        self.transfers.let_go(transfers);
        self.pendings.kept -= pendings;
        self.suspend_expiries(&intent, false);
        intent
    }

    /// Suspends or resumes the expiry of the pending transfers that an intent posts or voids.
    fn suspend_expiries(&mut self, intent: &Intent, is_suspended: bool) {
        for id in intent.resolved_ids() {
            match self.pendings.find(id, self.hasher.hash(id)) {
                Some(slot) if is_suspended => self.pendings.unschedule(slot),
                Some(slot) => self.pendings.schedule(slot),
                None => {}
            }
        }
    }

    /// Returns whether an intent from a snapshot can be posted without breaking a table.
    pub(crate) fn is_sound(&self, head: &IntentHead, events: &[Transfer]) -> bool {
        let spends = head.decision() == Some(Decision::VoidAndSpend);
        let is_new = |id: u128| self.transfers.find(id).is_none() && id != 0;
        let is_known = |id: u128| self.accounts.find(id).is_some();
        let is_valid = |event: &Transfer| match head.context.has(Context::ACCOUNTS) {
            true => !is_known(event.id.get()),
            false if head.objects() || self.is_piece(event) => is_new(event.id.get()),
            false => {
                let accounts = [event.debit_account_id, event.credit_account_id];
                is_new(event.id.get()) && accounts.iter().all(|id| is_known(id.get()))
            }
        };
        is_new(head.number.get())
            && !self.transactions.has_promised(head.number.get())
            && (!spends || events.len() == 1)
            && events.iter().all(is_valid)
    }
}
