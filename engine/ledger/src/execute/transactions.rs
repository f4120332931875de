//! The participant's side of two-phase commit, in which a group reserves its events and later posts
//! or voids them.
//!
//! From format level 5 on, a group keeps the validated events unexecuted, as an *intent*
//! ([`crate::execute::intents`]). Below that level, and for requests without a context, it stores
//! them as pending transfers, called *reservations* (`replay::reservations`).
//!
//! Either way the group keeps a record under the transaction's number. A repeated or late request
//! finds that record, and gets the current state.

use std::collections::BTreeSet;

use crate::chapter::sieve::Sifted;
use crate::execute::intents::OBJECTION_ROWS;
use crate::execute::undo_log::UndoLog;
use crate::records::mutants::{Mutant, is_planted};
use crate::records::pieces;
use crate::records::row::{Ending, Record};
use crate::records::status::CreateTransferStatus;
use crate::records::transaction::{Answer, HAS_SIBLINGS, Part, Reserve, Resolve, State, id};
use crate::records::transaction::{Context, DELEGATE, MOVED, NUMBER_TAKEN, QUEUED, TELL, WITHDRAW};
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::books::Books;
use crate::tables::digest::Digest;
use crate::tables::lane::Timestamps;

/// Executes the reserve and resolve requests of one command.
pub(crate) struct Transacting<'a> {
    pub(crate) books: &'a mut Books,
    pub(crate) digest: &'a mut Digest,
    pub(crate) undo_log: &'a mut UndoLog,
    /// The timestamps for the next events.
    pub(crate) at: Timestamps,
    /// True if this command has left an earlier request of the same coordinator unfinished, so that the coordinator's
    /// later requests must wait.
    pub(crate) is_queued: bool,
    /// The id filter's result for the part that is being reserved. `No` means that no chapter
    /// contains its transaction number or any of its event ids, so lookups can skip the chapters.
    pub(crate) sifted: Sifted,
}

impl Transacting<'_> {
    /// Reserves this group's events of a transaction atomically, and records the result. `all` has the
    /// group's own events, followed by the transfers for other regions.
    pub(crate) fn reserve(&mut self, head: &Reserve, all: &[Transfer]) -> Answer {
        let announcement = self.take_announcement(head);
        let answer = self.reserve_unannounced(head, all);
        // Announce the ids again, because the coordinator will repeat the request without checking them again.
        if let Some(announcement) = announcement.filter(|_| answer.state == State::Busy as u32) {
            self.books.enter_intent(announcement);
        }
        answer
    }

    fn reserve_unannounced(&mut self, head: &Reserve, all: &[Transfer]) -> Answer {
        let own = &all[..head.own_events()];
        let has_intent = makes_intent(self.books, head);
        self.is_queued &= has_intent && head.context().has(Context::FOLLOWS);
        let record = self.books.find_record(head.number.get(), self.sifted);
        let are_accounts = head.context().has(Context::ACCOUNTS);
        let has_moved = self
            .books
            .any_of_own(own, are_accounts, |events| match are_accounts {
                true => self
                    .books
                    .lacks_any(events.iter().map(|one| one.ledger.get())),
                false => self.books.has_moved(events),
            });
        let paying_remote = self
            .books
            .ownership
            .paying_remote
            .as_ref()
            .filter(|_| head.first_group.get() >> 32 != 0);
        self.is_queued |= record.is_none()
            && paying_remote
                .is_some_and(|kept| own.iter().any(|one| !kept.contains(one.ledger.get())));
        if record.is_none()
            && has_intent
            && !self.is_queued
            && !has_moved
            && self.is_last_agent(head, all)
        {
            return self.decide_at_once(head, own);
        }
        let is_draining = |events: &[Transfer]| self.books.is_draining(events, are_accounts);
        let has_moved = has_moved || self.books.any_of_own(own, are_accounts, is_draining);
        let mut answer = self.with_sites(head.number.get(), |this| match record {
            Some(record) => this.reserve_again(head, own, &record),
            None if has_intent && has_moved => this.intend_moved(head, own),
            None if this.is_queued => Answer::new(State::Busy, this.at.first).because(0, QUEUED),

            None if has_intent => this.intend(head, all),
            None if has_moved => Answer::new(State::Refused, this.at.first)
                .because(0, CreateTransferStatus::DebitAccountNotFound.number()),
            None => this.store_reservations(head, own),
        });
        // A chain may be attempted again if it was voided or its ledger has moved, so the request's later chains wait
        // for it. Otherwise their intents would record results that ignore the new attempt, and another coordinator of
        // the same request could use those results.
        let may_restart = answer.state == State::Void as u32 || answer.status == MOVED;
        self.is_queued |= answer.state == State::Busy as u32
            || may_restart && self.books.features.ordered_restarts;
        if answer.state == State::Reserved as u32 && has_intent {
            answer.skipped.set(self.books.siblings());
        }
        answer
    }

    /// Answers a reserve request whose transaction number already has a record.
    fn reserve_again(&self, head: &Reserve, own: &[Transfer], record: &Record) -> Answer {
        let (number, fingerprint) = (head.number.get(), head.context().fingerprint.get());
        let is_checked =
            self.books.features.safe_retries && !is_planted(Mutant::RecordAnswersForAll);
        if !is_checked || self.books.is_record_for(head, record, own) {
            return self.books.state_of(number, record, self.at.first);
        }
        // A coordinator that sends no fingerprint passes the status on to its client, so it needs a
        // status that clients know.
        let status = match fingerprint {
            0 => CreateTransferStatus::IdAlreadyFailed.number(),
            _ => NUMBER_TAKEN,
        };
        Answer::new(State::Refused, self.at.first).because(0, status)
    }

    /// Executes one resolve request. It posts or voids a transaction, delegates the decision to a
    /// decision cluster, withdraws the transaction before such a delegation, or only reports the state.
    pub(crate) fn resolve(&mut self, request: &Resolve) -> Answer {
        self.is_queued &= request.has(Resolve::FOLLOWS);
        let answer = match self.is_callers(request.number.get()) {
            true => self.with_sites(request.number.get(), |this| this.answer_resolve(request)),
            false => Answer::new(State::Busy, self.at.first),
        };
        let is_overruled = answer.state == State::Void as u32 && answer.status != request.status;
        self.is_queued |= is_overruled || answer.is_deferred();
        answer
    }

    fn answer_resolve(&mut self, request: &Resolve) -> Answer {
        let number = request.number.get();
        if let Some(intent) = self.books.transactions.intents.get(number) {
            return self.resolve_intent(request, intent.head);
        }
        let action = match request.posts.get() {
            DELEGATE | WITHDRAW if !self.books.features.intents => TELL,
            action => action,
        };
        let Some(record) = self.books.record_of(number) else {
            return match action {
                0 | WITHDRAW => self.forbid(request),
                TELL => Answer {
                    first_group: (self.books.transfers.last_loss().unwrap_or(0)).into(),
                    ..Answer::new(State::Unknown, self.at.first)
                },
                _ => Answer::new(State::Unknown, self.at.first),
            };
        };
        let answer = self.books.state_of(number, &record, self.at.first);
        let is_open = State::from_number(answer.state.get()) == Some(State::Reserved);
        if is_planted(Mutant::DecidedAgain) && !is_open && action == 1 {
            return Answer::new(State::Posted, self.at.first);
        }
        // Delegations and withdrawals apply to a payment's first group in the client's region, which
        // always uses an intent. For reservations, those actions just report the state.
        if !is_open || action >= TELL {
            return answer;
        }
        let broken = (action == 0).then(|| (request.event.get(), request.status.get()));
        self.end_reservations(number, &record, broken)
    }

    /// Voids a transaction that this group has never seen. The record acts as a tombstone, which
    /// refuses any reserve request that arrives later.
    fn forbid(&mut self, request: &Resolve) -> Answer {
        let is_held = self.books.transactions.intents.holds(request.number.get());
        if self.books.transfers.full() || is_held {
            return Answer::new(State::Busy, self.at.first);
        }
        let (event, status) = (request.event.get(), request.status.get().max(1));
        let record = Record {
            refusal: Some((event, status)),
            ending: self.books.features.intents.then_some(Ending {
                timestamp: self.at.first,
                ..Ending::default()
            }),
            ..Record::default()
        };
        if !is_planted(Mutant::NoFence) {
            self.note(request.number.get(), record);
        }
        Answer::new(State::Void, self.at.first).because(event, status)
    }

    /// Stores the group's record of a transaction as a row under the transaction's number.
    pub(crate) fn note(&mut self, number: u128, record: Record) {
        let record_id = id(number, Part::Record, 0);
        let hash = self.books.hasher.hash(record_id);
        self.books.transfers.spend(record_id, hash, Some(record));
    }
}

impl Books {
    /// Returns the value of [`Answer::skipped`] for a transaction that is prepared but not yet decided.
    pub(super) fn siblings(&self) -> u32 {
        match self.ownership.own.is_some() && self.features.unique_transfer_ids {
            true => HAS_SIBLINGS,
            false => 0,
        }
    }

    /// Returns whether `is_foreign` holds for any of this group's events in a chain. Events that would fail in every
    /// group are ignored.
    ///
    /// An event may repeat, post or void the id of an earlier event in another ledger. The coordinator sends such an
    /// event to the earlier event's group, because only that group can determine its status.
    #[inline]
    fn any_of_own(
        &self,
        own: &[Transfer],
        are_accounts: bool,
        is_foreign: impl Fn(&[Transfer]) -> bool,
    ) -> bool {
        let mut earlier = BTreeSet::new();
        let is_viable_and_foreign = |run: &[Transfer]| {
            let event = &run[run.len() - 1];
            let resolves_earlier = !are_accounts
                && event.flags().has(TransferFlags::RESOLVING)
                && earlier.contains(&event.pending_id.get());
            earlier.insert(event.id.get()) && !resolves_earlier && is_foreign(run)
        };
        is_foreign(own)
            && (!self.features.unique_transfer_ids || pieces::runs(own).any(is_viable_and_foreign))
    }

    /// Returns the record of a transaction, which for an open intent has no outcome yet.
    pub(crate) fn record_of(&self, number: u128) -> Option<Record> {
        self.find_record(number, Sifted::Maybe)
    }

    fn find_record(&self, number: u128, sifted: Sifted) -> Option<Record> {
        match self.transactions.intents.get(number) {
            Some(intent) => Some(intent.head.record()),
            None => self.transfers.record(id(number, Part::Record, 0), sifted),
        }
    }

    /// Returns, for each reserve request, whether a chapter file may contain its transaction number or one of its event
    /// ids. Looking up many small requests together is much cheaper than one by one.
    pub(crate) fn sift_parts(&self, parts: &[(&Reserve, &[Transfer])]) -> Vec<Sifted> {
        if parts.len() == 1 {
            return vec![Sifted::Maybe];
        }
        let mut ids = Vec::new();
        for (head, own) in parts {
            ids.push(head.number.get());
            ids.extend(own.iter().map(|event| event.id.get()));
        }
        let (sieve, mut end) = (self.transfers.sift_ids(&ids), 0);
        let of_part = |(_, own): &(&Reserve, &[Transfer])| {
            let start = end;
            end += 1 + own.len();
            match (start..end).all(|index| sieve.of(index) == Sifted::No) {
                true => Sifted::No,
                false => Sifted::Maybe,
            }
        };
        parts.iter().map(of_part).collect()
    }

    /// Returns true if the stored record belongs to the request's chain and to these same events.
    fn is_record_for(&self, head: &Reserve, record: &Record, own: &[Transfer]) -> bool {
        let (number, context) = (head.number.get(), head.context());
        // The record of a refusal stores no events to compare. That is safe, because it reserves
        // nothing that different events could misuse.
        let has_same_events = match record.events_hash {
            _ if record.refusal.is_some() => true,
            0 => record.events as usize == own.len() && self.are_reserved(number, own),
            hash => hash == self.hash_as_sent(&context, own),
        };
        has_same_events && !differ(context.fingerprint.get(), record.fingerprint)
    }

    /// Returns the answer that reports, at the time `now`, the state of a transaction that has a record.
    fn state_of(&self, number: u128, record: &Record, now: u64) -> Answer {
        if let Some(intent) = self.transactions.intents.get(number) {
            return intent.head.answer(now);
        }
        if let Some(ending) = record.ending {
            return record.answer(ending);
        }
        if let Some((event, status)) = record.refusal {
            let by_itself = record.events > 0;
            let state = if by_itself {
                State::Refused
            } else {
                State::Void
            };
            return Answer::new(state, now).because(event, status);
        }
        self.state_of_reservations(number, record, now)
    }

    /// Returns the state that a transaction had when the transfer table had `end` rows. The answer is dated `now`. For
    /// an intent it returns the current state, because earlier states are not stored.
    pub(crate) fn state_before(&self, number: u128, end: usize, now: u64) -> Answer {
        let is_later = |id| end < self.transfers.len() && !self.transfers.has_before(id, end);
        let record = self.record_of(number);
        if let Some(record) = record.filter(Record::is_of_intent) {
            return self.state_of(number, &record, now);
        }
        let Some(record) = record.filter(|_| !is_later(id(number, Part::Record, 0))) else {
            return Answer::new(State::Unknown, now);
        };
        if record.refusal.is_none() && self.ended_later(number, is_later) {
            return record.reserved(now);
        }
        self.state_of(number, &record, now)
    }
}

/// Returns whether a reserve request is prepared as an intent. It is not if the request has no `Context`, which
/// coordinators below format level 5 do not send.
fn makes_intent(books: &Books, head: &Reserve) -> bool {
    books.features.intents && head.context().fingerprint != 0
}

/// Returns true if both fingerprints are known and they differ, which means that they belong to different chains.
pub(super) const fn differ(one: u64, other: u64) -> bool {
    one != 0 && other != 0 && one != other
}

/// Returns whether the transaction is new and the transfer table has too little capacity for it. An
/// intent needs only enough rows to record a failure, because the group can fail the chain if the
/// events do not fit.
pub(crate) fn lacks_room(books: &Books, head: &Reserve, own: &[Transfer]) -> bool {
    let rows = match makes_intent(books, head) {
        true => OBJECTION_ROWS,
        false => Books::rows_for_reservations(own),
    };
    !books.has_rows_for(&head.context(), rows) && books.record_of(head.number.get()).is_none()
}
