//! The index of a group's open cross-group transactions. Each is prepared either as an *intent*
//! (validated but unexecuted events) or as *reservations* (pending transfers).

use std::collections::{BTreeMap, BTreeSet};

use crate::memory::id_index::IdHasher;
use crate::records::mutants::{Mutant, is_planted};
use crate::records::transaction::{cluster_of, is_first, number_of};
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::cursors::Parked;
use crate::tables::intents::{Intent, Intents};
use crate::tables::waiters::{TURN_NS, WHOLE_GROUP, Waiters};

pub(crate) struct OpenTransactions {
    pub(crate) intents: Intents,
    pub(crate) waiters: Waiters,
    /// The timestamp since which each transaction has been open, keyed by transaction number.
    pub(crate) since: BTreeMap<u128, u64>,
    /// The client-chosen ids that the open reservations will have when they are posted.
    promised: BTreeSet<u128>,
    /// The number of reservations and of intents' events, keyed by the cluster that began their
    /// transactions.
    counts: BTreeMap<u32, u64>,
    /// The number of open reservations that debit or credit an account, keyed by account id.
    accounts: BTreeMap<u128, u64>,
    /// The transactions that this group may still abort on its own, because it has not yet handed their outcome over to
    /// the deciding cluster.
    ///
    /// For each of them, this group is the chain's first group in the client's region.
    pub(crate) undelegated: BTreeSet<u128>,
    /// The reads in progress that must learn of each change to `since`.
    pub(crate) parked: Parked,
}

impl OpenTransactions {
    pub(crate) fn new(hasher: IdHasher) -> Self {
        Self {
            intents: Intents::new(hasher),
            waiters: Waiters::default(),
            since: BTreeMap::new(),
            promised: BTreeSet::new(),
            counts: BTreeMap::new(),
            accounts: BTreeMap::new(),
            undelegated: BTreeSet::new(),
            parked: Parked::default(),
        }
    }

    /// Returns whether an open transaction may still add a row with this id, or resolve the pending
    /// transfer with this id.
    #[inline]
    pub(crate) fn has_promised(&self, id: u128) -> bool {
        let is_reserved = || {
            !self.promised.is_empty()
                && (self.promised.contains(&id) || self.since.contains_key(&number_of(id)))
        };
        !self.is_empty()
            && (self.intents.holds(id) || is_reserved())
            && !is_planted(Mutant::PromiseForgotten)
    }

    /// Returns true if the event closes an account that an open transaction may still debit or
    /// credit.
    pub(crate) fn is_closing_reserved(&self, event: &Transfer) -> bool {
        let closes =
            |flag, account: u128| event.flags().has(flag) && self.accounts.contains_key(&account);
        (closes(TransferFlags::CLOSING_DEBIT, event.debit_account_id.get())
            || closes(TransferFlags::CLOSING_CREDIT, event.credit_account_id.get()))
            && !is_planted(Mutant::ClosesDespiteReservation)
    }

    /// Returns true if the outcome of one of these events depends on a reservation.
    pub(crate) fn hold(&self, events: &[Transfer]) -> bool {
        let is_held =
            |event: &Transfer| self.has_promised(event.id.get()) || self.is_closing_reserved(event);
        !self.promised.is_empty() && events.iter().any(is_held)
    }

    /// Returns whether any reservation is open. Intents do not count.
    pub(crate) fn has_reservations(&self) -> bool {
        !self.promised.is_empty()
    }

    /// Returns whether an open reservation will get this id when it is posted.
    pub(crate) fn is_promised(&self, id: u128) -> bool {
        self.promised.contains(&id)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.since.is_empty()
    }

    /// Returns the number of open reservations, and of events in intents.
    pub(crate) fn reservations(&self) -> usize {
        self.promised.len() + self.intents.events
    }

    /// Returns the number of open reservations whose transactions this cluster began.
    pub(crate) fn reservations_of(&self, cluster: u32) -> u64 {
        self.counts.get(&cluster).copied().unwrap_or(0)
    }

    /// Adds a new or restored reservation to the derived indexes.
    pub(crate) fn add(&mut self, reservation: &Transfer) {
        let id = reservation.id.get();
        self.promised.insert(reservation.pending_id.get());
        *self.counts.entry(cluster_of(id)).or_default() += 1;
        for account in [reservation.debit_account_id, reservation.credit_account_id] {
            *self.accounts.entry(account.get()).or_default() += 1;
        }
        if is_first(id) {
            self.begin(number_of(id), reservation.timestamp.get());
        }
    }

    pub(crate) fn remove(&mut self, reservation: &Transfer) {
        self.promised.remove(&reservation.pending_id.get());
        self.end(number_of(reservation.id.get()));
        count_down(&mut self.counts, cluster_of(reservation.id.get()), 1);
        count_down(&mut self.accounts, reservation.debit_account_id.get(), 1);
        count_down(&mut self.accounts, reservation.credit_account_id.get(), 1);
    }

    pub(crate) fn add_intent(&mut self, intent: Intent) {
        let number = intent.head.number.get();
        *self.counts.entry(cluster_of(number)).or_default() += intent.weight() as u64;
        self.begin(number, intent.head.since.get());
        self.intents.insert(intent);
    }

    pub(crate) fn remove_intent(&mut self, number: u128) -> Intent {
        let intent = self
            .intents
            .remove(number)
            .expect("the caller has found it");
        count_down(&mut self.counts, cluster_of(number), intent.weight() as u64);
        self.end(number);
        intent
    }

    /// Notifies the events that are queued on an open intent's accounts that the intent is ending, or that its
    /// coordinator is still active.
    pub(crate) fn note_progress(&mut self, number: u128, now: u64) {
        if self.waiters.is_empty() {
            return;
        }
        let Some(intent) = self.intents.get(number) else {
            return;
        };
        let accounts = intent.escrows.iter().map(|(account, _)| *account);
        // While a payment is stuck, the events that wait for its accounts let younger chains overtake them. Once the
        // payment makes progress, the opening time 0 restores the priority of all these events.
        let opened_at = if is_stuck(intent, now) {
            0
        } else {
            intent.head.since.get()
        };
        for account in accounts.chain([WHOLE_GROUP]) {
            self.waiters.note_progress(account, opened_at, now);
        }
    }

    /// Returns whether a payment between regions has held this account for longer than a healthy region needs to finish
    /// it.
    pub(crate) fn has_stuck_payment(&self, account: u128, now: u64) -> bool {
        let old = self
            .since
            .iter()
            .filter(|(_, since)| since.saturating_add(TURN_NS) < now);
        let mut stuck = old
            .filter_map(|(number, _)| self.intents.get(*number))
            .filter(|one| is_stuck(one, now));
        stuck
            .any(|one| account == WHOLE_GROUP || one.escrows.iter().any(|(own, _)| *own == account))
    }

    /// Makes an open intent count as open since `now`.
    pub(crate) fn renew(&mut self, number: u128, now: u64) {
        self.note_progress(number, now);
        let intent = self.intents.get_mut(number);
        intent.expect("the caller has found it").head.since.set(now);
        self.end(number);
        self.begin(number, now);
    }

    fn begin(&mut self, number: u128, since: u64) {
        self.since.insert(number, since);
        self.parked
            .each(|read| read.transaction_changes(number, None));
    }

    fn end(&mut self, number: u128) {
        if let since @ Some(_) = self.since.remove(&number) {
            self.parked
                .each(|read| read.transaction_changes(number, since));
        }
    }
}

fn is_stuck(intent: &Intent, now: u64) -> bool {
    intent.head.context.gate != 0 && intent.head.since.get().saturating_add(TURN_NS) < now
}

/// Lowers a count, and removes it when it reaches zero.
pub(crate) fn count_down<K: Ord>(counts: &mut BTreeMap<K, u64>, key: K, by: u64) {
    match counts.get_mut(&key) {
        Some(count) if *count > by => *count -= by,
        _ => drop(counts.remove(&key)),
    }
}
