//! The index of a group's open cross-group transactions, derived from their reservations.

use std::collections::{BTreeMap, BTreeSet};

use crate::records::mutants::{Mutant, is_planted};
use crate::records::transaction::{cluster_of, is_first, number_of};
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::cursors::Parked;

/// The group's unresolved transactions.
#[derive(Default)]
pub(crate) struct OpenTransactions {
    /// The timestamp of each open transaction's first reservation, keyed by transaction number.
    pub(crate) since: BTreeMap<u128, u64>,
    /// The client-chosen ids that the open reservations will have when they are posted.
    promised: BTreeSet<u128>,
    /// The number of open reservations, keyed by the cluster that began their transactions.
    counts: BTreeMap<u32, u64>,
    /// The number of open reservations that debit or credit an account, keyed by account id.
    accounts: BTreeMap<u128, u64>,
    /// The transactions for which this group is the gate, and which it has not yet delegated to
    /// their decider.
    pub(crate) undelegated: BTreeSet<u128>,
    /// The reads in progress that must learn of each change to `since`.
    pub(crate) parked: Parked,
}

impl OpenTransactions {
    /// Returns whether an open transaction may still create a transfer with this id, by posting or
    /// voiding a reservation.
    #[inline]
    pub(crate) fn has_promised(&self, id: u128) -> bool {
        !self.promised.is_empty()
            && (self.promised.contains(&id) || self.since.contains_key(&number_of(id)))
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

    /// Returns true if the outcome of one of these events depends on an open transaction.
    pub(crate) fn hold(&self, events: &[Transfer]) -> bool {
        let is_held =
            |event: &Transfer| self.has_promised(event.id.get()) || self.is_closing_reserved(event);
        !self.is_empty() && events.iter().any(is_held)
    }

    /// Returns whether no transaction is open.
    pub(crate) fn is_empty(&self) -> bool {
        self.since.is_empty()
    }

    /// Returns the number of open reservations.
    pub(crate) fn reservations(&self) -> usize {
        self.promised.len()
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
            let number = number_of(id);
            self.since.insert(number, reservation.timestamp.get());
            self.parked
                .each(|read| read.transaction_changes(number, None));
        }
    }

    pub(crate) fn remove(&mut self, reservation: &Transfer) {
        self.promised.remove(&reservation.pending_id.get());
        let number = number_of(reservation.id.get());
        if let since @ Some(_) = self.since.remove(&number) {
            self.parked
                .each(|read| read.transaction_changes(number, since));
        }
        count_down(&mut self.counts, cluster_of(reservation.id.get()));
        count_down(&mut self.accounts, reservation.debit_account_id.get());
        count_down(&mut self.accounts, reservation.credit_account_id.get());
    }
}

fn count_down<K: Ord>(counts: &mut BTreeMap<K, u64>, key: K) {
    match counts.get_mut(&key) {
        Some(count) if *count > 1 => *count -= 1,
        _ => drop(counts.remove(&key)),
    }
}
