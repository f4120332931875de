//! The leader's search for the old rows that applying a write may read. Old rows are those below
//! the *horizon*, and are not kept in memory.
//!
//! Log entries that are not applied yet come before the write, so the current state does not tell what
//! the write will do. The search therefore finds every row that the write can read, whatever those
//! entries do:
//!
//! - the rows with the ids of its events, of the pending transfers that they name, and of the rows in which an import
//!   has recorded their original form ([`crate::imported`]),
//! - the record of each transaction, and the reservations and the void that belong to it,
//! - the row that any of those rows names in its `pending_id`, and the details of those transfers,
//! - the keys under which the audit trail would record a refusal, and
//! - the transfers with the timestamps of imported accounts.
//!
//! If an id leads to rows whose loss was accepted, the search puts that fact into the log in place of a row.

use std::collections::{BTreeMap, BTreeSet};

use journal::tiering::Horizon;
use journal::volumes::loader::Missed;
use journal::volumes::sift::{TOGETHER, Verdict};
use machine::old_history::Recall;
use rules::trail::Subject;
use zerocopy::IntoBytes;
use zerocopy::little_endian::U128;

use crate::chapter::event_row::{EventRow, RowKind};
use crate::execute::attachments::note_id;
use crate::execute::imported::witness_id;
use crate::instruction::Write;
use crate::records::account::{Account, AccountFlags};
use crate::records::mutants::{Mutant, is_planted};
use crate::records::pieces;
use crate::records::regime::refusal_key;
use crate::records::row::TransferRow;
use crate::records::transaction::{Context, Part, id};
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::books::Books;
use crate::tables::horizon::{PrefetchedRow, RECALL};
use crate::tables::outcomes::Ended;
use crate::volumes::old_chapter::OldEvents;
use crate::volumes::searches::OldSearches;

/// The maximum number of old rows in one log entry, which keeps the entry below 1 MiB.
const ENTRY_ROWS: usize = 7_000;

/// The number of ids and timestamps that one step looks up in chapters.
const LOOKUPS_AT_ONCE: usize = 256;

/// An id or a timestamp that a write may look up.
#[derive(Clone, Copy)]
enum Need {
    Id(u128),
    /// The id of a pending transfer, whose outcome is needed too.
    Pending(u128),
    Timestamp(u64),
}

#[inline(always)]
fn of_transfer(event: &Transfer, need: &mut impl FnMut(Need)) {
    if pieces::is_piece(event) {
        if let Some([key, _]) = pieces::terms_of(event).and_then(pieces::Terms::note) {
            need(Need::Id(note_id(key)));
        }
        return;
    }
    need(Need::Id(event.id.get()));
    if event.flags().has(TransferFlags::RESOLVING) {
        need(Need::Pending(event.pending_id.get()));
    } else if event.flags().has(TransferFlags::PENDING) {
        need(Need::Id(witness_id(event)));
    }
}

fn of_account(event: &Account, need: &mut impl FnMut(Need)) {
    if event.flags().has(AccountFlags::IMPORTED) {
        need(Need::Timestamp(event.timestamp.get()));
    }
}

/// Passes each id and timestamp that a write may look up to `need`.
#[inline(always)]
fn needs(request: &Write<'_>, books: &Books, mut need: impl FnMut(Need)) {
    match request {
        Write::AmendAccounts(events) => events
            .iter()
            .for_each(|event| need(Need::Id(event.id.get()))),
        Write::PutAttachments(events) => {
            let notes = events
                .iter()
                .filter(|one| one.0.code == pieces::Subject::Note as u16);
            notes.for_each(|one| need(Need::Id(note_id(one.0.id.get()))));
        }
        Write::CreateTransfers(events) => events
            .iter()
            .for_each(|event| of_transfer(event, &mut need)),
        Write::CreateAccounts(events) => {
            events.iter().for_each(|event| of_account(event, &mut need))
        }
        Write::SetCreditLimits(events) => events
            .iter()
            .for_each(|event| need(Need::Id(event.id.get()))),
        Write::Reserve(parts) => {
            for (head, own) in parts {
                let (number, context) = (head.number.get(), head.context());
                need(Need::Id(number));
                for (index, event) in own[..head.own_events()].iter().enumerate() {
                    if context.has(Context::ACCOUNTS) {
                        of_account(zerocopy::transmute_ref!(event), &mut need);
                    }
                    if !context.has(Context::ACCOUNTS) || context.fingerprint == 0 {
                        of_transfer(event, &mut need);
                    }
                    if context.fingerprint == 0 {
                        need(Need::Id(id(number, Part::Reservation, index)));
                        need(Need::Id(id(number, Part::Void, index)));
                    }
                }
            }
        }
        Write::Resolve(parts) => {
            // A transaction that is only prepared has no stored record to search for.
            let numbers = parts.iter().map(|one| one.number.get());
            let ended = numbers.filter(|number| books.transactions.intents.get(*number).is_none());
            ended.for_each(|number| need(Need::Id(number)));
        }
        Write::AnnounceIds(body) => {
            if let Some(number) = body.first() {
                need(Need::Id(number.get()));
            }
        }
        Write::Pulse(())
        | Write::CloseTime(_)
        | Write::MarkMoment(_)
        | Write::RaiseLimits(_)
        | Write::AcceptLoss(_)
        | Write::SetUniqueIds(_)
        | Write::ProposeReassignment(_)
        | Write::Reassign(_)
        | Write::PutRules(_)
        | Write::AdoptRules(_)
        | Write::MarkPartnerPayments(_) => {}
    }
    // Refusal keys come last, so that other `Need`s keep their positions if rules arrive during a search.
    if books.rules.exists() {
        refusal_keys(request, |subject, id| {
            need(Need::Id(refusal_key(subject, id.get())))
        });
    }
}

/// Returns whether a write has transfers with details, and the sorted ids of the pending transfers among them.
fn details_in(request: &Write<'_>) -> (bool, Vec<u128>) {
    let (mut has_any, mut holds) = (false, Vec::new());
    let mut look = |events: &[Transfer]| {
        for pair in events.windows(2).filter(|pair| pieces::is_piece(&pair[0])) {
            has_any = true;
            holds.extend(
                pair[1]
                    .flags()
                    .has(TransferFlags::PENDING)
                    .then(|| pair[1].id.get()),
            );
        }
    };
    match request {
        Write::CreateTransfers(events) => look(events),
        Write::Reserve(parts) => parts.iter().for_each(|part| look(part.1)),
        _ => {}
    }
    holds.sort_unstable();
    (has_any, holds)
}

/// Calls `key` for each event whose refusal the audit trail would index under a derived key, and
/// not under the event's id.
fn refusal_keys(request: &Write<'_>, mut key: impl FnMut(Subject, U128)) {
    match request {
        Write::CreateAccounts(events) => {
            events.iter().for_each(|one| key(Subject::Account, one.id))
        }
        Write::SetCreditLimits(events) => events
            .iter()
            .for_each(|one| key(Subject::CreditLimit, one.id)),
        Write::PutAttachments(events) => events
            .iter()
            .for_each(|one| key(Subject::Account, one.0.id)),
        Write::AmendAccounts(events) => events.iter().for_each(|one| key(Subject::Mark, one.id)),
        Write::Reserve(parts) => {
            for (head, events) in parts {
                let (subject, first) = match head.context().has(Context::ACCOUNTS) {
                    true => (Subject::Account, 0),
                    false => (Subject::Outgoing, head.own_events()),
                };
                events[first..].iter().for_each(|one| key(subject, one.id));
            }
        }
        _ => {}
    }
}

impl Books {
    /// Returns whether a row in memory may refer to a transaction's reservation in old history. That is possible only
    /// while coordinators below format level 5 are at work, or shortly after.
    fn has_recent_promises(&self) -> bool {
        let old = self.transfers.rows().old();
        !old.has_never_promised && old.promised_at + 1 >= old.rows() as u64
            || self.transactions.has_reservations()
    }
}

/// One needed id or timestamp, and the progress of the search for it.
struct Item {
    need: Need,
    /// The number of rows that have been searched completely.
    searched: usize,
    /// True once the top-level index volumes have shown that old history may contain the id.
    is_sifted: bool,
    row: Option<usize>,
}

/// The progress of the search for one write.
#[derive(Default)]
pub(super) struct Search {
    items: Vec<Item>,
    /// One bit for each of the write's `Need`s, in the order of [`needs`]. A bit is set if that `Need` has an `Item`.
    listed: Vec<u64>,
    /// The ids that were added to the search because a found row refers to them.
    followed: BTreeSet<(u128, bool)>,
    found: BTreeMap<usize, PrefetchedRow>,
    /// The ids whose rows may be lost, and those of the pending transfers whose ends are lost.
    lost: BTreeSet<u128>,
    /// The number of rows below the horizon in the previous step.
    end: usize,
    /// True if the write has details.
    has_pieces: bool,
    /// The sorted ids of the write's pending transfers that have details.
    detailed_holds: Vec<u128>,
    pub(super) missed: Missed,
}

impl Search {
    /// Adds an `Item` for each needed id or timestamp that may lie below this horizon. Increasing ids
    /// and nearly all new random ids are ruled out, and get none.
    fn list(&mut self, request: &Write<'_>, books: &Books, horizon: &Horizon) {
        let (old, has_promises) = (books.transfers.rows().old(), books.has_recent_promises());
        let id_max = if has_promises {
            u128::MAX
        } else {
            horizon.id_max.get()
        };
        // The id filter covers neither lost rows nor the rows that a recent reservation refers to, so
        // it is usable only without losses and without recent reservations.
        let may_filter = !has_promises && old.losses.is_empty();
        let mut list = |ids: &[u128], all: &[(usize, Need)]| {
            let absent = if may_filter {
                old.reader.rule_out(ids, self.end)
            } else {
                0
            };
            for (at, &(position, need)) in all.iter().enumerate() {
                let is_absent = absent >> at & 1 == 1 && !matches!(need, Need::Timestamp(_));
                if !is_absent && self.mark_listed(position) {
                    self.add(need);
                }
            }
        };
        let (mut ids, mut all, mut position) = (Vec::new(), Vec::new(), 0);
        needs(
            request,
            books,
            #[inline(always)]
            |need| {
                let (id, may_be_old) = match need {
                    Need::Id(id) | Need::Pending(id) => (id, id <= id_max),
                    Need::Timestamp(timestamp) => (0, timestamp <= horizon.timestamp_last.get()),
                };
                if may_be_old {
                    ids.push(id);
                    all.push((position, need));
                    if ids.len() == TOGETHER {
                        list(&ids, &all);
                        ids.clear();
                        all.clear();
                    }
                }
                position += 1;
            },
        );
        if !ids.is_empty() {
            list(&ids, &all);
        }
    }

    /// Notes that the `Need` at this position has an `Item`. Returns false if it had one before.
    fn mark_listed(&mut self, position: usize) -> bool {
        let (word, bit) = (position / 64, 1 << (position % 64));
        self.listed.resize(self.listed.len().max(word + 1), 0);
        let is_new = self.listed[word] & bit == 0;
        self.listed[word] |= bit;
        is_new
    }

    fn add(&mut self, need: Need) {
        self.items.push(Item {
            need,
            searched: 0,
            is_sifted: false,
            row: None,
        });
    }

    fn follow(&mut self, id: u128, is_pending: bool) {
        if id != 0 && self.followed.insert((id, is_pending)) {
            self.add(if is_pending {
                Need::Pending(id)
            } else {
                Need::Id(id)
            });
        }
    }

    /// Extends the search to the ids that this row refers to.
    fn follow_row(&mut self, event: &EventRow) {
        let number = event.fields().id.get();
        if event.kind() == RowKind::Transfer {
            self.follow(event.fields().pending_id.get(), false);
        } else if let Some(record) = event.as_record()
            && !record.is_of_intent()
            && record.refusal.is_none()
        {
            self.follow(id(number, Part::Void, 0), false);
            for index in 0..record.events as usize {
                self.follow(id(number, Part::Reservation, index), index == 0);
            }
        }
    }

    /// Continues the search below this horizon. The caller must have switched the tables to read the old history.
    pub(super) fn advance(
        &mut self,
        request: &Write<'_>,
        books: &Books,
        horizon: &Horizon,
    ) -> Recall {
        let (end, reader) = (
            horizon.rows.get() as usize,
            &books.transfers.rows().old().reader,
        );
        let previous = core::mem::replace(&mut self.end, end);
        if previous == 0 || previous != end && !is_planted(Mutant::OldHorizonAccepted) {
            self.list(request, books, horizon);
            if !self.items.is_empty() {
                (self.has_pieces, self.detailed_holds) = details_in(request);
            }
            self.items
                .iter_mut()
                .for_each(|item| item.is_sifted = false);
        }
        let mut lookups = 0;
        loop {
            let known = self.items.len();
            let open = self.settle_in_memory(books, horizon);
            if open.is_empty() && self.items.len() == known {
                return Recall::Ready(self.entries());
            }
            if open.is_empty() {
                continue;
            }
            if reader.covers(end) {
                let maybe = self.sift(books, open);
                for at in maybe.into_iter().take(LOOKUPS_AT_ONCE - lookups) {
                    lookups += 1;
                    self.look_up(books, at);
                }
            }
            self.missed = reader.take_missed_by_write();
            if !self.missed.is_empty() || lookups == LOOKUPS_AT_ONCE {
                return Recall::Unfinished;
            }
        }
    }

    /// Completes the items that can be answered from memory, and returns the positions of the
    /// remaining items.
    fn settle_in_memory(&mut self, books: &Books, horizon: &Horizon) -> Vec<usize> {
        let (end, has_promises) = (self.end, books.has_recent_promises());
        let has_losses = !books.transfers.rows().old().losses.is_empty();
        let mut open = Vec::with_capacity(self.items.len());
        for at in 0..self.items.len() {
            let Item { need, searched, .. } = self.items[at];
            if searched >= end || searched > 0 && is_planted(Mutant::OldHorizonAccepted) {
                continue;
            }
            let is_settled = match need {
                Need::Timestamp(timestamp) => timestamp > horizon.timestamp_last.get(),
                Need::Id(id) | Need::Pending(id) => {
                    if has_promises {
                        self.follow_recent(books, id);
                    }
                    // An open pending transfer's id stays in use even if its row is lost, so after
                    // a loss every id is checked against the open ones.
                    let may_be_open = has_losses || matches!(need, Need::Pending(_));
                    id > horizon.id_max.get() || may_be_open && self.copy_open(books, at, id)
                }
            };
            match is_settled {
                true => self.items[at].searched = end,
                false => open.push(at),
            }
        }
        open
    }

    /// Finds the recent row with this id, or the reservation that will be posted under this id. Then
    /// extends the search to the ids that this row or reservation contains.
    fn follow_recent(&mut self, books: &Books, id: u128) {
        if let Some(row) = books.transfers.find_mapped(id) {
            self.follow_row(&books.transfers.event(row));
        } else if books.transactions.is_promised(id) {
            let mut promises = books.pendings.promises();
            if let Some(promise) = promises.find(|promise| promise.pending_id == id) {
                self.follow(promise.id.get(), true);
            }
        }
    }

    /// Adds the open pending transfer with this id to the found rows if it is below the horizon. Returns false if the
    /// old history must be searched.
    ///
    /// The row is needed because an earlier, unapplied log entry may end the transfer before the write runs.
    fn copy_open(&mut self, books: &Books, at: usize, id: u128) -> bool {
        let Some(slot) = books.pendings.find(id, books.hasher.hash(id)) else {
            return false;
        };
        let reservation = books.pendings.reservation(slot);
        let row = reservation.row.0 as usize;
        if row < self.end {
            // If the write repeats this pending transfer, its details are compared with the stored ones. The copy in
            // memory has no details, so the old history must be searched.
            if self.detailed_holds.binary_search(&id).is_ok() && !books.transfers.is_lost(row) {
                return false;
            }
            // Remember the row number. The transfer may end, and the row that ends it may become old history too. The
            // search then needs the row number to look up the outcome.
            self.items[at].row = Some(row);
            self.note(row, EventRow::of(&reservation.transfer), 0);
        }
        true
    }

    fn note(&mut self, row: usize, event: EventRow, outcome: u64) {
        let prefetched = self.found.entry(row).or_insert(PrefetchedRow {
            row: (row as u64).into(),
            outcome: 0.into(),
            event,
        });
        prefetched.outcome = prefetched.outcome.get().max(outcome).into();
        self.follow_row(&event);
    }

    /// Completes the items whose ids the index volumes rule out, and returns those that must be
    /// looked up in chapters.
    fn sift(&mut self, books: &Books, open: Vec<usize>) -> Vec<usize> {
        let (mut maybe, mut indexes, mut ids) = (Vec::new(), Vec::new(), Vec::new());
        for at in open {
            match &self.items[at] {
                Item {
                    need: Need::Id(id) | Need::Pending(id),
                    is_sifted: false,
                    row: None,
                    searched,
                } => {
                    indexes.push(at);
                    ids.push((*id, *searched));
                }
                _ => maybe.push(at),
            }
        }
        let verdicts = books.transfers.rows().old().reader.sift(&ids, self.end);
        for (at, verdict) in indexes.into_iter().zip(verdicts) {
            match verdict {
                Verdict::Absent => self.items[at].searched = self.end,
                Verdict::Unknown => {}
                Verdict::Maybe => {
                    self.items[at].is_sifted = true;
                    maybe.push(at);
                }
            }
        }
        maybe
    }

    /// Looks an item up in the chapters. The item stays unfinished if a page is not in the cache.
    fn look_up(&mut self, books: &Books, at: usize) {
        let reader = &books.transfers.rows().old().reader;
        if reader.is_saturated() {
            return;
        }
        let (item, misses) = (&self.items[at], reader.misses());
        let (need, searched) = (item.need, item.searched);
        let found = match (need, item.row) {
            (_, Some(row)) => Some((row, self.found[&row].event)),
            (Need::Id(id) | Need::Pending(id), _) => reader.find_id(id, searched..self.end),
            (Need::Timestamp(timestamp), _) => {
                reader.first_since(timestamp, self.end).and_then(|row| {
                    let event = reader.chapter_of_row(row)?.row(row)?;
                    (event.fields().timestamp == timestamp && reader.misses() == misses)
                        .then_some((row, event))
                })
            }
        };
        // A row that was found is valid even if the search had cache misses on other pages.
        let (is_pending, misses) = (
            matches!(need, Need::Pending(_)),
            if found.is_some() {
                reader.misses()
            } else {
                misses
            },
        );
        if let Some((row, event)) = found {
            let is_pending = is_pending
                && event.kind() == RowKind::Transfer
                && event.has(TransferFlags::PENDING);
            let losses = reader.losses_met();
            let outcome = is_pending
                .then(|| books.outcome_before(TransferRow::new(row), &event.transfer(), self.end));
            let is_end_lost = reader.losses_met() != losses && reader.misses() == misses;
            let outcome = match outcome.flatten() {
                None if is_end_lost => self.assume_end(books, &event),
                outcome => outcome,
            };
            self.items[at].row = Some(row);
            self.note(row, event, outcome.map_or(0, |ended| ended as u64));
            self.note_pieces(books, row, &event);
        } else if let Need::Id(id) | Need::Pending(id) = need
            && books.features.lost_ids
            && reader.may_have_lost(id, self.end)
        {
            self.lost.insert(id);
        }
        if reader.misses() == misses {
            self.items[at].searched = self.end;
        }
    }

    /// Returns the outcome of a pending transfer that is not open, and whose end is lost.
    ///
    /// Below format level 7 it counts as posted, so that it cannot end a second time. So does a transaction's
    /// reservation, which would otherwise count as open.
    fn assume_end(&mut self, books: &Books, pending: &EventRow) -> Option<Ended> {
        if !books.features.lost_ids || pending.fields().pending_id.get() != 0 {
            return Some(Ended::Posted);
        }
        self.lost.insert(pending.fields().id.get());
        None
    }

    /// If the write may compare a transfer's details, adds their pieces from old history to the found rows.
    fn note_pieces(&mut self, books: &Books, row: usize, event: &EventRow) {
        if !self.has_pieces || !event.is_detailed() {
            return;
        }
        for row in (row + 1..self.end)
            .take(pieces::PIECES_MAX)
            .take_while(|row| !books.transfers.is_lost(*row))
        {
            let piece = books.transfers.rows().old().row(row);
            let Some((_, is_last)) = piece.as_piece() else {
                return;
            };
            self.note(row, piece, 0);
            if is_last {
                return;
            }
        }
    }

    fn entries(&self) -> Vec<(u8, Vec<u8>)> {
        let lost = self.lost.iter().copied().map(PrefetchedRow::of_lost_id);
        let rows = Vec::from_iter(self.found.values().copied().chain(lost));
        let entries = rows.chunks(ENTRY_ROWS).enumerate();
        let entry = |(nth, rows): (usize, &[PrefetchedRow])| {
            (RECALL, [&[u8::from(nth > 0)], rows.as_bytes()].concat())
        };
        entries.map(entry).collect()
    }
}
