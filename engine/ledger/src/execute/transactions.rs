//! The participant's side of two-phase commit, in which a group reserves its events and later posts
//! or voids them.
//!
//! From level 5 on, a group makes an intent ([`crate::execute::intents`]). Below that level, and for
//! coordinators of older versions, it stores reservations as described here.
//!
//! - A transaction's state is stored in ordinary rows: a record under its number, its reservations,
//!   and their posts or voids. A repeated or late request finds these rows and gets the current
//!   state.
//! - The list of open transactions is derived from the reservations.
//! - Each reservation sets aside table capacity for the row that resolves it, so resolving cannot
//!   fail.

use std::collections::BTreeMap;

use zerocopy::FromBytes;

use crate::chapter::sieve::Sifted;
use crate::execute::batch;
use crate::execute::create_transfers::TransferCreation;
use crate::execute::escrow::Escrow;
use crate::execute::imported;
use crate::execute::intents::OBJECTION_ROWS;
use crate::execute::new_transfer;
use crate::execute::undo_log::UndoLog;
use crate::records::mutants::{Mutant, is_planted};
use crate::records::row::{Ending, Record, TransferRow};
use crate::records::status::{CreateResult, CreateTransferStatus};
use crate::records::transaction::{Answer, Part, Reserve, Resolve, State, hash_of, id, number_of};
use crate::records::transaction::{Context, DELEGATE, HELD, NUMBER_TAKEN, QUEUED, TELL, WITHDRAW};
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::books::Books;
use crate::tables::digest::Digest;
use crate::tables::lane::Timestamps;
use crate::tables::outcomes::Ended;

/// Executes the reserve and resolve requests of one command.
pub(crate) struct Transacting<'a> {
    pub(crate) books: &'a mut Books,
    pub(crate) digest: &'a mut Digest,
    pub(crate) undo_log: &'a mut UndoLog,
    /// The timestamps for the next events.
    pub(crate) at: Timestamps,
    /// True if an earlier part of the same coordinator was left unfinished in this command.
    pub(crate) is_queued: bool,
    /// The id filter's result for the part that is being reserved. `No` means that no chapter
    /// contains its transaction number or any of its event ids, so lookups can skip the chapters.
    pub(crate) sifted: Sifted,
}

impl Transacting<'_> {
    /// Reserves this group's events of a transaction atomically, and records the result. `all` has the
    /// group's own events and the outgoing ones.
    pub(crate) fn reserve(&mut self, head: &Reserve, all: &[Transfer]) -> Answer {
        let own = &all[..head.own_events()];
        let has_intent = makes_intent(self.books, head);
        self.is_queued &= has_intent && head.context().has(Context::FOLLOWS);
        let record = self.books.find_record(head.number.get(), self.sifted);
        let answer = self.with_sites(head.number.get(), |this| match record {
            Some(record) => this.reserve_again(head, own, &record),
            None if this.is_queued => Answer::new(State::Busy, this.at.first).because(0, QUEUED),
            None if has_intent => this.intend(head, all),
            None => this.store_reservations(head, own),
        });
        self.is_queued |= answer.state == State::Busy as u32;
        answer
    }

    fn store_reservations(&mut self, head: &Reserve, own: &[Transfer]) -> Answer {
        let number = head.number.get();
        if let Some(answer) = self.has_to_wait(number, own) {
            return answer;
        }
        let most = self.books.reservations_max();
        // Without an intent, the rules would never see the transfers that the chain sends abroad.
        let is_clients = self
            .books
            .rules
            .acting
            .as_ref()
            .is_some_and(|one| one.caller.is_client());
        let broken = if own.len() > most {
            Some((0, CreateTransferStatus::PendingsFull))
        } else if is_clients && head.first_group.get() >> 32 != 0 {
            Some((0, CreateTransferStatus::PendingTransferExpired))
        } else {
            misfit(number, own)
                .or_else(|| self.taken(number, own.len()))
                .or_else(|| self.reserve_all(number, own))
        };
        let record = Record {
            refusal: broken.map(|(event, status)| (event as u32, status.number())),
            first_group: head.first_group.get(),
            events: own.len() as u32,
            ..Record::default()
        };
        if record.refusal.is_none() || !is_planted(Mutant::RefusalForgotten) {
            self.note(number, record);
        }
        match record.refusal {
            Some((event, status)) => {
                Answer::new(State::Refused, self.at.first).because(event, status)
            }
            None => Answer {
                first_group: head.first_group,
                ..Answer::new(State::Reserved, self.at.first)
            },
        }
    }

    /// Answers a request to reserve under a number that has a record already.
    fn reserve_again(&self, head: &Reserve, own: &[Transfer], record: &Record) -> Answer {
        let (number, fingerprint) = (head.number.get(), head.context().fingerprint.get());
        let is_checked =
            self.books.features.safe_retries && !is_planted(Mutant::RecordAnswersForAll);
        if !is_checked || self.books.is_record_for(number, record, own, fingerprint) {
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

    /// Returns the answer for events that cannot be reserved now, because their ids are held or a
    /// table is full.
    fn has_to_wait(&self, number: u128, own: &[Transfer]) -> Option<Answer> {
        let (books, open) = (&*self.books, &self.books.transactions);
        let busy = Answer::new(State::Busy, self.at.first);
        let mut escrow = Escrow::of_batch(books);
        let is_held = |(place, event): (usize, &Transfer)| {
            let rows = [Part::Reservation, Part::Void].map(|part| id(number, part, place));
            open.has_promised(event.id.get())
                || escrow.holds(event)
                || rows.into_iter().any(|id| open.intents.holds(id))
        };
        if open.intents.holds(number) || own.iter().enumerate().any(is_held) {
            return Some(busy.because(0, if books.features.safe_retries { HELD } else { 0 }));
        }
        let most = books.reservations_max();
        let fits = open.reservations() + own.len() <= most && books.pendings.has_room(own.len());
        if (fits || own.len() > most) && books.transfers.has_room(rows_for(own)) {
            return None;
        }
        // A retry of a chain that was already posted needs no capacity, so it must not fail because
        // a table is full.
        let existing = books.transfers.find_transfer(own[0].id.get());
        Some(match existing.filter(|_| books.features.safe_retries) {
            Some(row) => {
                let status = books.compare_with_chain_event(&own[0], row);
                Answer::new(State::Refused, self.at.first).because(0, status.number())
            }
            None => busy,
        })
    }

    /// Returns the first event that could not be voided later, because a client has already used
    /// the id that its void needs.
    fn taken(&self, number: u128, events: usize) -> Option<(usize, CreateTransferStatus)> {
        let is_taken = |place: &usize| {
            let void = id(number, Part::Void, *place);
            self.books.transfers.find(void).is_some()
        };
        let place = (0..events).find(is_taken)?;
        Some((place, CreateTransferStatus::IdAlreadyFailed))
    }

    /// Creates the reservations as one linked chain. If an event violates a rule, it returns that
    /// event's index and status.
    fn reserve_all(
        &mut self,
        number: u128,
        own: &[Transfer],
    ) -> Option<(usize, CreateTransferStatus)> {
        let reserve = |(place, event): (usize, &Transfer)| {
            let flags = TransferFlags::PENDING | TransferFlags::PROMISE;
            let is_linked = place + 1 < own.len();
            let linked = if is_linked {
                TransferFlags::LINKED
            } else {
                TransferFlags::NONE
            };
            Transfer {
                id: id(number, Part::Reservation, place).into(),
                pending_id: event.id,
                flags: flags.with(linked).0.into(),
                timeout: u32::from(is_planted(Mutant::PromiseExpires)).into(),
                ..*event
            }
        };
        let events: Vec<Transfer> = own.iter().enumerate().map(reserve).collect();
        let mut results = Vec::new();
        let mut creation =
            TransferCreation::new(self.books, self.digest, self.undo_log, &events).promising();
        batch::run(&mut creation, &events, self.at, &mut results);
        self.at = self.at.after(events.len());
        let results = <[CreateResult]>::ref_from_bytes(&results).expect("a result for each event");
        let statuses = results.iter().map(|result| {
            CreateTransferStatus::from_number(result.status.get()).expect("a status of ours")
        });
        use CreateTransferStatus as S;
        let broken = statuses
            .enumerate()
            .find(|(_, status)| !matches!(status, S::Created | S::LinkedEventFailed));
        if broken.is_none() {
            for (place, mut event) in events.into_iter().enumerate() {
                event.timestamp = results[place].timestamp;
                self.books.transactions.add(&event);
            }
            self.books.transfers.keep(own.len());
            self.books.note_promise();
        }
        broken
    }

    /// Executes one resolve request, which posts, voids, delegates or withdraws a transaction, or
    /// only reports its state.
    pub(crate) fn resolve(&mut self, asked: &Resolve) -> Answer {
        self.is_queued &= asked.has(Resolve::FOLLOWS);
        let answer = match self.is_callers(asked.number.get()) {
            true => self.with_sites(asked.number.get(), |this| this.answer_resolve(asked)),
            false => Answer::new(State::Busy, self.at.first),
        };
        let is_overruled = answer.state == State::Void as u32 && answer.status != asked.status;
        self.is_queued |= is_overruled || answer.is_deferred();
        answer
    }

    fn answer_resolve(&mut self, asked: &Resolve) -> Answer {
        let number = asked.number.get();
        if let Some(intent) = self.books.transactions.intents.get(number) {
            return self.resolve_intent(asked, intent.head);
        }
        let action = match asked.posts.get() {
            DELEGATE | WITHDRAW if !self.books.features.intents => TELL,
            action => action,
        };
        let Some(record) = self.books.record_of(number) else {
            return match action {
                0 | WITHDRAW => self.forbid(asked),
                _ => Answer::new(State::Unknown, self.at.first),
            };
        };
        let answer = self.books.state_of(number, &record, self.at.first);
        let is_open = State::from_number(answer.state.get()) == Some(State::Reserved);
        if is_planted(Mutant::DecidedAgain) && !is_open && action == 1 {
            return Answer::new(State::Posted, self.at.first);
        }
        // Only an intent can be a gate, so a delegation or a withdrawal ends no reservation.
        if !is_open || action >= TELL {
            return answer;
        }
        let broken = (action == 0).then(|| (asked.event.get(), asked.status.get()));
        self.end(number, &record, broken)
    }

    /// Posts the reservations of an open transaction. If `broken` gives a failed event and its
    /// status, it voids them instead.
    fn end(&mut self, number: u128, record: &Record, broken: Option<(u32, u32)>) -> Answer {
        let mut events = Vec::with_capacity(record.events as usize);
        for place in 0..record.events as usize {
            let reservation_id = id(number, Part::Reservation, place);
            let hash = self.books.hasher.hash(reservation_id);
            let slot = self.books.pendings.find(reservation_id, hash);
            let slot = slot.expect("only resolving ends a reservation, and all of them");
            let reservation = self.books.pendings.reservation(slot).transfer;
            self.books.transactions.remove(&reservation);
            events.push(resolving(&reservation, broken, place));
        }
        self.books.transfers.let_go(events.len());
        let (first, next) = (self.at.first, self.at.at(1));
        TransferCreation::new(self.books, self.digest, self.undo_log, &events)
            .store_all(self.at, &[]);
        self.at = self.at.after(events.len());
        self.books.note_promise();
        if let Some((event, status)) = broken {
            return Answer::new(State::Void, first).because(event, status);
        }
        if self.books.features.safe_retries {
            (self.books.partners).posted(record.first_group, number, first);
        }
        posted(first, (events.len() > 1).then_some(next))
    }

    /// Voids a transaction that this group has never seen. The record acts as a tombstone, which
    /// refuses any reserve request that arrives later.
    fn forbid(&mut self, asked: &Resolve) -> Answer {
        let is_held = self.books.transactions.intents.holds(asked.number.get());
        if self.books.transfers.full() || is_held {
            return Answer::new(State::Busy, self.at.first);
        }
        let (event, status) = (asked.event.get(), asked.status.get().max(1));
        let record = Record {
            refusal: Some((event, status)),
            ending: self.books.features.intents.then_some(Ending {
                timestamp: self.at.first,
                ..Ending::default()
            }),
            ..Record::default()
        };
        if !is_planted(Mutant::NoFence) {
            self.note(asked.number.get(), record);
        }
        Answer::new(State::Void, self.at.first).because(event, status)
    }

    /// Stores the group's record of a transaction as a row under the transaction's number.
    pub(super) fn note(&mut self, number: u128, record: Record) {
        let record_id = id(number, Part::Record, 0);
        let hash = self.books.hasher.hash(record_id);
        self.books.transfers.spend(record_id, hash, Some(record));
    }
}

impl Books {
    /// Records that the newest rows make or end reservations, which recalls must then follow.
    fn note_promise(&mut self) {
        let rows = self.transfers.len() as u64;
        self.transfers.rows_mut().old_mut().promised_at = rows;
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

    /// Returns for each part whether a chapter may have its number or one of its events' ids. Many
    /// small parts are much cheaper to look up together.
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
            match (start..end).all(|place| sieve.of(place) == Sifted::No) {
                true => Sifted::No,
                false => Sifted::Maybe,
            }
        };
        parts.iter().map(of_part).collect()
    }

    /// Returns a row that a transaction with a record must have. A read that misses its page gets
    /// an empty transfer instead, and is repeated.
    fn stored(&self, id: u128) -> (TransferRow, Transfer) {
        let row = self.transfers.find_transfer(id);
        row.map_or((TransferRow(u64::MAX), Transfer::default()), |row| {
            (row, self.transfers.row(row))
        })
    }

    /// Returns true if the record was made for these events of the chain with this fingerprint.
    fn is_record_for(&self, number: u128, record: &Record, own: &[Transfer], chain: u64) -> bool {
        let is_reserved = |(place, event): (usize, &Transfer)| {
            let (_, reservation) = self.stored(id(number, Part::Reservation, place));
            reservation.pending_id == event.id
                && new_transfer::compare(event, &reservation) == CreateTransferStatus::Exists
        };
        // The record of a refusal stores no events to compare. That is safe, because it reserves
        // nothing that different events could misuse.
        let has_same_events = match record.events_hash {
            _ if record.refusal.is_some() => true,
            0 => record.events as usize == own.len() && own.iter().enumerate().all(is_reserved),
            hash => hash == hash_of(own),
        };
        has_same_events && !differ(chain, record.fingerprint)
    }

    /// Returns the state of a transaction that has a record, as an answer at the time `now`.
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
        let (row, reservation) = self.stored(id(number, Part::Reservation, 0));
        match (reservation.id != 0).then(|| self.outcome(row)).flatten() {
            None => reserved(record, now),
            Some(Ended::Posted) if is_planted(Mutant::PostForgotten) => {
                Answer::new(State::Void, now).because(0, 1)
            }
            Some(Ended::Posted) => {
                let time = |of: Transfer| self.stored(of.pending_id.get()).1.timestamp.get();
                let second = || time(self.stored(id(number, Part::Reservation, 1)).1);
                posted(time(reservation), (record.events > 1).then(second))
            }
            Some(Ended::Voided | Ended::Expired) => {
                let (_, void) = self.stored(id(number, Part::Void, 0));
                let event = void.user_data_64.get().wrapping_sub(1) as u32;
                Answer::new(State::Void, void.timestamp.get())
                    .because(event, void.user_data_32.get())
            }
        }
    }

    /// Returns the state that a transaction had when the transfer table had `end` rows, as an
    /// answer at the time `now`. An intent leaves no trace of its past, and has its present state.
    pub(crate) fn state_before(&self, number: u128, end: usize, now: u64) -> Answer {
        let is_later = |id| end < self.transfers.len() && !self.transfers.has_before(id, end);
        let record = self.record_of(number);
        if let Some(record) = record.filter(Record::is_of_intent) {
            return self.state_of(number, &record, now);
        }
        let Some(record) = record.filter(|_| !is_later(id(number, Part::Record, 0))) else {
            return Answer::new(State::Unknown, now);
        };
        let post = || self.stored(id(number, Part::Reservation, 0)).1.pending_id;
        if record.refusal.is_none() && is_later(id(number, Part::Void, 0)) && is_later(post().get())
        {
            return reserved(&record, now);
        }
        self.state_of(number, &record, now)
    }

    /// Returns true if this transfer is the post of a transaction's reservation.
    pub(crate) fn is_of_transaction(&self, existing: &Transfer) -> bool {
        let reservation = self.transfers.find_transfer(existing.pending_id.get());
        reservation.is_some_and(|row| self.transfers.event(row).has(TransferFlags::PROMISE))
    }

    /// Compares an event of a cross-group transaction with the existing transfer of the same id,
    /// and returns `Exists` or the first difference.
    pub(crate) fn compare_with_chain_event(
        &self,
        event: &Transfer,
        row: TransferRow,
    ) -> CreateTransferStatus {
        let existing = self.transfers.row(row);
        match self.is_of_transaction(&existing) || imported::is_plain_import(self, &existing) {
            true => new_transfer::compare(event, &existing),
            false => CreateTransferStatus::ExistsWithDifferentFlags,
        }
    }
}

/// Returns whether a request to reserve gets an intent. Coordinators below level 5 send no context.
fn makes_intent(books: &Books, head: &Reserve) -> bool {
    books.features.intents && head.context().fingerprint != 0
}

/// Returns the answer at the time `now` for a transaction whose reservations are open.
fn reserved(record: &Record, now: u64) -> Answer {
    Answer {
        first_group: record.first_group.into(),
        ..Answer::new(State::Reserved, now)
    }
}

/// Returns true if both fingerprints are known, and they are those of different chains.
pub(super) const fn differ(one: u64, other: u64) -> bool {
    one != 0 && other != 0 && one != other
}

/// Returns the number of rows that a group needs for a transaction: one record, and a reservation
/// and a post or void for each event.
const fn rows_for(own: &[Transfer]) -> usize {
    2 * own.len() + 1
}

/// Returns whether the transaction is new and the transfer table has too little capacity for it. An
/// intent needs less, because it can object that its events do not fit.
pub(crate) fn lacks_room(books: &Books, head: &Reserve, own: &[Transfer]) -> bool {
    let rows = match makes_intent(books, head) {
        true => OBJECTION_ROWS,
        false => rows_for(own),
    };
    !books.has_rows_for(&head.context(), rows) && books.record_of(head.number.get()).is_none()
}

/// Builds the answer for a posted transaction from the timestamps of the group's first two events.
fn posted(first: u64, second: Option<u64>) -> Answer {
    Answer {
        skipped: second
            .map_or(0, |second| second.wrapping_sub(first + 1) as u32)
            .into(),
        ..Answer::new(State::Posted, first)
    }
}

/// Builds the transfer that posts a reservation, or that voids it if `broken` gives a failed event
/// and its status.
fn resolving(reservation: &Transfer, broken: Option<(u32, u32)>, place: usize) -> Transfer {
    let Some((event, status)) = broken else {
        return Transfer {
            id: reservation.pending_id,
            pending_id: reservation.id,
            amount: reservation.amount,
            flags: TransferFlags::POST_PENDING_TRANSFER.0.into(),
            ..Transfer::default()
        };
    };
    let number = number_of(reservation.id.get());
    Transfer {
        id: id(number, Part::Void, place).into(),
        pending_id: reservation.id,
        amount: reservation.amount,
        flags: TransferFlags::VOID_PENDING_TRANSFER.0.into(),
        // Both values must be non-zero, because a zero field would inherit the reservation's user
        // data.
        user_data_64: (u64::from(event) + 1).into(),
        user_data_32: status.max(1).into(),
        ..Transfer::default()
    }
}

/// Returns the index and status of the first event that is not allowed in a cross-group
/// transaction.
fn misfit(number: u128, own: &[Transfer]) -> Option<(usize, CreateTransferStatus)> {
    use CreateTransferStatus as S;
    let mut ids = BTreeMap::new();
    own.iter().enumerate().find_map(|(place, event)| {
        let others = TransferFlags(!TransferFlags::LINKED.0);
        let former = ids.insert(event.id.get(), event);
        let status = if event.flags().has(others) {
            S::FlagsAreMutuallyExclusive
        } else if event.timestamp.get() != 0 {
            S::TimestampMustBeZero
        } else if event.pending_id.get() != 0 {
            S::PendingIdMustBeZero
        } else if event.timeout.get() != 0 {
            // A timeout would let the reservation expire before the decision.
            S::TimeoutReservedForPendingTransfer
        } else if number_of(event.id.get()) == number {
            // This range of ids belongs to the transaction's own rows.
            S::IdAlreadyFailed
        } else if let Some(former) = former {
            if former.flags == event.flags {
                new_transfer::compare(event, former)
            } else {
                S::ExistsWithDifferentFlags
            }
        } else {
            return None;
        };
        Some((place, status))
    })
}
