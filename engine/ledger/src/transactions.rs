//! The group's part in chains over several groups: reserves its events, and resolves them by the decision.
//!
//! - Rows store everything: a record under the transaction's number, its reservations, and their posts or voids. A
//!   repeated or late request finds them and gets the present state.
//! - The list of open transactions is derived from the reservations, not replicated.
//! - Each reservation includes space for the rows that resolve it.

use std::collections::{BTreeMap, BTreeSet};

use zerocopy::FromBytes;

use crate::batch;
use crate::books::Books;
use crate::create_transfers::TransferCreation;
use crate::digest::Digest;
use crate::lane::Timestamps;
use crate::mutants::{Mutant, is_planted};
use crate::new_transfer;
use crate::outcomes::Ended;
use crate::status::{CreateResult, CreateTransferStatus};
use crate::transaction::{Answer, OpenFilter, OpenTransaction, Part, Reserve, Resolve, State, id};
use crate::transaction::{TELL, cluster_of, is_first, number_of};
use crate::transfer::{Transfer, TransferFlags};
use crate::transfer_table::Record;
use crate::undo_log::UndoLog;

/// The group's unresolved transactions.
#[derive(Default)]
pub(crate) struct OpenTransactions {
    /// By number: when the first event was reserved.
    since: BTreeMap<u128, u64>,
    /// Ids of the transfers that reservations will become.
    promised: BTreeSet<u128>,
    /// By the cluster that began them: how many reservations there are.
    counts: BTreeMap<u32, u64>,
}

impl OpenTransactions {
    /// Whether an open transaction will create a transfer with this id, by posting or voiding a reservation.
    #[inline]
    pub(crate) fn has_promised(&self, id: u128) -> bool {
        !self.promised.is_empty()
            && (self.promised.contains(&id) || self.since.contains_key(&number_of(id)))
            && !is_planted(Mutant::PromiseForgotten)
    }

    /// No transaction is open.
    pub(crate) fn is_empty(&self) -> bool {
        self.since.is_empty()
    }

    /// Reservations that are open.
    pub(crate) fn reservations(&self) -> usize {
        self.promised.len()
    }

    /// Those of them whose transactions this cluster began.
    pub(crate) fn reservations_of(&self, cluster: u32) -> u64 {
        self.counts.get(&cluster).copied().unwrap_or(0)
    }

    /// A reservation is there.
    pub(crate) fn add(&mut self, reservation: &Transfer) {
        let id = reservation.id.get();
        self.promised.insert(reservation.pending_id.get());
        *self.counts.entry(cluster_of(id)).or_default() += 1;
        if is_first(id) {
            self.since
                .insert(number_of(id), reservation.timestamp.get());
        }
    }

    fn remove(&mut self, reservation: &Transfer) {
        self.promised.remove(&reservation.pending_id.get());
        self.since.remove(&number_of(reservation.id.get()));
        let cluster = cluster_of(reservation.id.get());
        match self.counts.get_mut(&cluster) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.counts.remove(&cluster)),
        }
    }
}

/// Carries out a command's requests about transactions.
pub(crate) struct Transacting<'a> {
    pub(crate) books: &'a mut Books,
    pub(crate) digest: &'a mut Digest,
    pub(crate) undo_log: &'a mut UndoLog,
    /// The moments of the next events.
    pub(crate) at: Timestamps,
}

impl Transacting<'_> {
    /// Reserves the group's own events, all or none.
    pub(crate) fn reserve(&mut self, head: &Reserve, own: &[Transfer]) -> Answer {
        let number = head.number.get();
        if let Some(answer) = self.known(number) {
            return answer;
        }
        let open = &self.books.transactions;
        let is_promised = own.iter().any(|event| open.has_promised(event.id.get()));
        let most = self.books.reservations_max();
        let fits =
            open.reservations() + own.len() <= most && self.books.pendings.has_room(own.len());
        if is_promised
            || !fits && own.len() <= most
            || !self.books.transfers.has_room(rows_for(own))
        {
            return Answer::new(State::Busy, self.at.first);
        }
        let broken = if own.len() > most {
            Some((0, CreateTransferStatus::PendingsFull))
        } else {
            misfit(number, own)
                .or_else(|| self.taken(number, own.len()))
                .or_else(|| self.reserve_all(number, own))
        };
        let record = Record {
            refusal: broken.map(|(event, status)| (event as u32, status.number())),
            first_group: head.first_group.get(),
            events: own.len() as u32,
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

    /// The first event that could not be voided: a client has used the id for that.
    fn taken(&self, number: u128, events: usize) -> Option<(usize, CreateTransferStatus)> {
        let is_taken = |place: &usize| {
            let void = id(number, Part::Void, *place);
            self.books.transfers.find(void).is_some()
        };
        let place = (0..events).find(is_taken)?;
        Some((place, CreateTransferStatus::IdAlreadyFailed))
    }

    /// Makes the reservations; the event that breaks a rule, and which.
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
        }
        broken
    }

    /// Posts or voids the group's own events; cannot fail.
    pub(crate) fn resolve(&mut self, asked: &Resolve) -> Answer {
        let number = asked.number.get();
        let tells = asked.posts.get() == TELL;
        let Some(answer) = self.known(number) else {
            return match tells {
                true => Answer::new(State::Unknown, self.at.first),
                false => self.forbid(asked),
            };
        };
        let is_open = State::from_number(answer.state.get()) == Some(State::Reserved);
        if is_planted(Mutant::DecidedAgain) && !is_open && asked.posts.get() == 1 {
            return Answer::new(State::Posted, self.at.first);
        }
        let record = self.books.transfers.record(id(number, Part::Record, 0));
        let Some(record) = record.filter(|_| is_open && !tells) else {
            return answer;
        };
        let posts = asked.posts.get() == 1;
        let mut events = Vec::with_capacity(record.events as usize);
        for place in 0..record.events as usize {
            let reservation_id = id(number, Part::Reservation, place);
            let hash = self.books.hasher.hash(reservation_id);
            let slot = self.books.pendings.find(reservation_id, hash);
            let slot = slot.expect("only resolving ends a reservation, and all of them");
            let reservation = self.books.pendings.reservation(slot).transfer;
            self.books.transactions.remove(&reservation);
            events.push(resolving(&reservation, asked, place));
        }
        self.books.transfers.let_go(events.len());
        let (first, next) = (self.at.first, self.at.at(1));
        TransferCreation::new(self.books, self.digest, self.undo_log, &events).resolve_all(self.at);
        self.at = self.at.after(events.len());
        if posts {
            posted(first, (events.len() > 1).then_some(next))
        } else {
            Answer::new(State::Void, first).because(asked.event.get(), asked.status.get())
        }
    }

    /// The group gets the resolution of an unknown transaction. Later requests to reserve it are refused.
    fn forbid(&mut self, asked: &Resolve) -> Answer {
        if asked.posts.get() == 1 {
            return Answer::new(State::Unknown, self.at.first);
        }
        if self.books.transfers.full() {
            return Answer::new(State::Busy, self.at.first);
        }
        let (event, status) = (asked.event.get(), asked.status.get().max(1));
        let record = Record {
            refusal: Some((event, status)),
            first_group: 0,
            events: 0,
        };
        if !is_planted(Mutant::NoFence) {
            self.note(asked.number.get(), record);
        }
        Answer::new(State::Void, self.at.first).because(event, status)
    }

    /// Records what is known of a transaction.
    fn note(&mut self, number: u128, record: Record) {
        let record_id = id(number, Part::Record, 0);
        let hash = self.books.hasher.hash(record_id);
        self.books.transfers.spend(record_id, hash, Some(record));
    }

    /// The state of a transaction that the group was asked to reserve.
    fn known(&self, number: u128) -> Option<Answer> {
        let transfers = &self.books.transfers;
        let record = transfers.record(id(number, Part::Record, 0))?;
        if let Some((event, status)) = record.refusal {
            let by_itself = record.events > 0;
            let state = if by_itself {
                State::Refused
            } else {
                State::Void
            };
            return Some(Answer::new(state, self.at.first).because(event, status));
        }
        let stored = |id: u128| {
            let row = transfers.find_transfer(id);
            let row = row.expect("rows of a transaction that is known");
            (row, transfers.row(row))
        };
        let (row, reservation) = stored(id(number, Part::Reservation, 0));
        Some(match self.books.pendings.outcome(row) {
            None => Answer {
                first_group: record.first_group.into(),
                ..Answer::new(State::Reserved, self.at.first)
            },
            Some(Ended::Posted) if is_planted(Mutant::PostForgotten) => {
                Answer::new(State::Void, self.at.first).because(0, 1)
            }
            Some(Ended::Posted) => {
                let time = |of: Transfer| stored(of.pending_id.get()).1.timestamp.get();
                let second = (record.events > 1).then(|| stored(id(number, Part::Reservation, 1)));
                posted(time(reservation), second.map(|(_, second)| time(second)))
            }
            Some(Ended::Voided | Ended::Expired) => {
                let (_, void) = stored(id(number, Part::Void, 0));
                let event = (void.user_data_64.get() - 1) as u32;
                Answer::new(State::Void, void.timestamp.get())
                    .because(event, void.user_data_32.get())
            }
        })
    }
}

/// The rows of a group's part: a record, and for each event its reservation and its end.
const fn rows_for(own: &[Transfer]) -> usize {
    2 * own.len() + 1
}

/// Is this a new transaction for which the table of transfers has no room?
pub(crate) fn lacks_room(books: &Books, head: &Reserve, own: &[Transfer]) -> bool {
    let record = id(head.number.get(), Part::Record, 0);
    !books.transfers.has_room(rows_for(own)) && books.transfers.record(record).is_none()
}

/// The answer for own events that were posted at these moments, and so on.
fn posted(first: u64, second: Option<u64>) -> Answer {
    Answer {
        skipped: second
            .map_or(0, |second| (second - first - 1) as u32)
            .into(),
        ..Answer::new(State::Posted, first)
    }
}

/// The post or the void of a reservation.
fn resolving(reservation: &Transfer, asked: &Resolve, place: usize) -> Transfer {
    if asked.posts.get() == 1 {
        return Transfer {
            id: reservation.pending_id,
            pending_id: reservation.id,
            flags: TransferFlags::POST_PENDING_TRANSFER.0.into(),
            ..Transfer::default()
        };
    }
    let number = number_of(reservation.id.get());
    Transfer {
        id: id(number, Part::Void, place).into(),
        pending_id: reservation.id,
        flags: TransferFlags::VOID_PENDING_TRANSFER.0.into(),
        // Zero would mean the reservation's value.
        user_data_64: (u64::from(asked.event.get()) + 1).into(),
        user_data_32: asked.status.get().max(1).into(),
        ..Transfer::default()
    }
}

/// The first event that no chain over several groups may have, and why.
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
            // It would end the reservation.
            S::TimeoutReservedForPendingTransfer
        } else if number_of(event.id.get()) == number {
            // Taken by the transaction's own rows.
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

/// The open transactions that a filter selects, by number.
pub(crate) fn open(books: &Books, filter: &OpenFilter) -> Vec<OpenTransaction> {
    let open = books.transactions.since.range(filter.from.get()..);
    let old = open.filter(|(_, since)| **since < filter.before.get());
    let told = old.take(filter.limit.get() as usize);
    told.map(|(&number, &since)| {
        let record = books.transfers.record(id(number, Part::Record, 0));
        OpenTransaction {
            number: number.into(),
            first_group: record.map_or(0, |record| record.first_group).into(),
            since: since.into(),
        }
    })
    .collect()
}
