//! The participant's side of two-phase commit below format level 5, in which a group reserves its
//! events as pending transfers.
//!
//! - A transaction's state is stored in ordinary rows: a record under its number, its reservations,
//!   and their posts or voids.
//! - The list of open transactions is derived from the reservations.
//! - Each reservation sets aside table capacity for the row that resolves it, so resolving cannot
//!   fail.

use std::collections::BTreeMap;

use zerocopy::FromBytes;

use crate::execute::create_transfers::TransferCreation;
use crate::execute::escrow::Escrow;
use crate::execute::transactions::Transacting;
use crate::execute::{batch, imported, new_transfer};
use crate::records::mutants::{Mutant, is_planted};
use crate::records::row::{Record, TransferRow};
use crate::records::status::{CreateResult, CreateTransferStatus};
use crate::records::transaction::{Answer, HELD, Part, Reserve, State, id, number_of};
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::books::Books;
use crate::tables::outcomes::Ended;

impl Transacting<'_> {
    /// Reserves the events of a transaction that this group does not know yet.
    pub(crate) fn store_reservations(&mut self, head: &Reserve, own: &[Transfer]) -> Answer {
        let number = head.number.get();
        if let Some(answer) = self.has_to_wait(number, own) {
            return answer;
        }
        let most = self.books.reservations_max();
        // A client that is subject to rules must use the newer protocol of `execute::intents`. With
        // reservations, the rules would never see the chain's transfers for other regions.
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

    /// Returns the answer if the events cannot be reserved now, because another transaction holds their ids or a table
    /// is full.
    fn has_to_wait(&self, number: u128, own: &[Transfer]) -> Option<Answer> {
        let (books, open) = (&*self.books, &self.books.transactions);
        let busy = Answer::new(State::Busy, self.at.first);
        let mut escrow = Escrow::of_batch(books);
        let is_held = |(index, event): (usize, &Transfer)| {
            let rows = [Part::Reservation, Part::Void].map(|part| id(number, part, index));
            open.has_promised(event.id.get())
                || escrow.holds(event)
                || rows.into_iter().any(|id| open.intents.holds(id))
        };
        if open.intents.holds(number) || own.iter().enumerate().any(is_held) {
            return Some(busy.because(0, if books.features.safe_retries { HELD } else { 0 }));
        }
        let most = books.reservations_max();
        let fits = open.reservations() + own.len() <= most && books.pendings.has_room(own.len());
        if (fits || own.len() > most) && books.transfers.has_room(Books::rows_for_reservations(own))
        {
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
        let is_taken = |index: &usize| {
            let void = id(number, Part::Void, *index);
            self.books.transfers.find(void).is_some()
        };
        let index = (0..events).find(is_taken)?;
        Some((index, CreateTransferStatus::IdAlreadyFailed))
    }

    /// Creates the reservations as one linked chain. If an event violates a rule, it returns that
    /// event's index and status.
    fn reserve_all(
        &mut self,
        number: u128,
        own: &[Transfer],
    ) -> Option<(usize, CreateTransferStatus)> {
        let reserve = |(index, event): (usize, &Transfer)| {
            let flags = TransferFlags::PENDING | TransferFlags::PROMISE;
            let is_linked = index + 1 < own.len();
            let linked = if is_linked {
                TransferFlags::LINKED
            } else {
                TransferFlags::NONE
            };
            Transfer {
                id: id(number, Part::Reservation, index).into(),
                pending_id: event.id,
                flags: flags.with(linked).0.into(),
                timeout: 0.into(),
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
            for (index, mut event) in events.into_iter().enumerate() {
                event.timestamp = results[index].timestamp;
                self.books.transactions.add(&event);
            }
            self.books.transfers.keep(own.len());
            self.books.note_promise();
        }
        broken
    }

    /// Posts the reservations of an open transaction. If `broken` gives a failed event and its
    /// status, it voids them instead.
    pub(crate) fn end_reservations(
        &mut self,
        number: u128,
        record: &Record,
        broken: Option<(u32, u32)>,
    ) -> Answer {
        let mut events = Vec::with_capacity(record.events as usize);
        for index in 0..record.events as usize {
            let reservation_id = id(number, Part::Reservation, index);
            let hash = self.books.hasher.hash(reservation_id);
            let slot = self.books.pendings.find(reservation_id, hash);
            let slot = slot.expect("only resolving ends a reservation, and all of them");
            let reservation = self.books.pendings.reservation(slot).transfer;
            self.books.transactions.remove(&reservation);
            events.push(resolving(&reservation, broken, index));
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
}

impl Books {
    /// Returns the number of rows that a group needs for a transaction: one record, and a reservation
    /// and a post or void for each event.
    pub(crate) const fn rows_for_reservations(own: &[Transfer]) -> usize {
        2 * own.len() + 1
    }

    /// Records the row count at which a reservation was last made or ended. The prefetch of old
    /// rows uses it to tell whether recent rows can refer to old reservations.
    fn note_promise(&mut self) {
        let rows = self.transfers.len() as u64;
        let old = self.transfers.rows_mut().old_mut();
        (old.promised_at, old.has_never_promised) = (rows, false);
    }

    /// Returns a row that must exist because its transaction has a record. If its page is not in
    /// the cache, the result is an empty transfer, and the read is repeated later.
    fn stored(&self, id: u128) -> (TransferRow, Transfer) {
        let row = self.transfers.find_transfer(id);
        row.map_or((TransferRow(u64::MAX), Transfer::default()), |row| {
            (row, self.transfers.row(row))
        })
    }

    /// Returns whether the reservations of a transaction were made for these events.
    pub(crate) fn are_reserved(&self, number: u128, own: &[Transfer]) -> bool {
        own.iter().enumerate().all(|(index, event)| {
            let (_, reservation) = self.stored(id(number, Part::Reservation, index));
            reservation.pending_id == event.id
                && new_transfer::compare(event, &reservation) == CreateTransferStatus::Exists
        })
    }

    /// Returns the answer that reports, at the time `now`, the state of a transaction that has made its reservations.
    pub(crate) fn state_of_reservations(&self, number: u128, record: &Record, now: u64) -> Answer {
        let (row, reservation) = self.stored(id(number, Part::Reservation, 0));
        match (reservation.id != 0).then(|| self.outcome(row)).flatten() {
            None => record.reserved(now),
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

    /// Takes the two ids under which a transaction's first reservation would be voided or posted. Returns whether
    /// `is_later` holds for both.
    pub(crate) fn ended_later(&self, number: u128, is_later: impl Fn(u128) -> bool) -> bool {
        let post = || self.stored(id(number, Part::Reservation, 0)).1.pending_id;
        is_later(id(number, Part::Void, 0)) && is_later(post().get())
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

impl Record {
    /// Returns the answer at the time `now` for a transaction whose reservations are open.
    pub(crate) fn reserved(&self, now: u64) -> Answer {
        Answer {
            first_group: self.first_group.into(),
            ..Answer::new(State::Reserved, now)
        }
    }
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
fn resolving(reservation: &Transfer, broken: Option<(u32, u32)>, index: usize) -> Transfer {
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
        id: id(number, Part::Void, index).into(),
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
    own.iter().enumerate().find_map(|(index, event)| {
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
        } else {
            let former = former?;
            if former.flags == event.flags {
                new_transfer::compare(event, former)
            } else {
                S::ExistsWithDifferentFlags
            }
        };
        Some((index, status))
    })
}
