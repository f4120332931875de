//! A small model of the ledger, which shares no code with it. It knows only what the features use.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use engine::{CreateTransferStatus as Status, Transfer, TransferFlags as Flags};

use super::interfaces::Interface;

/// The ledgers in group 0 and group 1 of the local region, and the ledger of the other region.
pub(super) const EUROS: u32 = 2;
pub(super) const POINTS: u32 = 3;
pub(super) const DOLLARS: u32 = 1_000;

/// The number of the newest requests that are repeated after each procedure.
const NEWEST_REQUESTS: usize = 16;

/// The pending debits, posted debits, pending credits and posted credits of an account.
pub(super) type Balances = [u128; 4];

/// The id, the debit account, the credit account and the amount of a transfer.
pub(super) type Row = [u128; 4];

/// Returns the ledger of an account, which is its id divided by 100.
pub(super) fn ledger_of(account: u128) -> u32 {
    (account / 100) as u32
}

pub(super) fn row_of(transfer: &Transfer) -> Row {
    let (debit, credit) = (transfer.debit_account_id, transfer.credit_account_id);
    [transfer.id, debit, credit, transfer.amount].map(u128::from)
}

#[derive(Clone, Default)]
pub(super) struct Model {
    /// The accounts of both regions.
    pub(super) accounts: BTreeMap<u128, Balances>,
    /// The booked transfers in their order. The *long history*, a bulk of transfers that makes the
    /// nodes evict old ones, is represented only by samples.
    pub(super) transfers: Vec<Transfer>,
    /// The number of the long history's transfers that are not in `transfers`.
    pub(super) unsampled: usize,
    /// The credit limit of each account whose debits must not exceed its credits.
    pub(super) credit_limits: BTreeMap<u128, u128>,
    /// The most that a rule lets each account pay in total.
    pub(super) totals: BTreeMap<u128, u128>,
    /// The accounts whose payments a rule refuses.
    pub(super) frozen: BTreeSet<u128>,
    spent: BTreeSet<u128>,
    /// All chains that were sent. The next field is the number of chains that were sent before the long history.
    requests: Vec<Vec<Transfer>>,
    old_requests: usize,
    /// The indexes of the long history's samples in `transfers`.
    samples: Range<usize>,
    /// The timestamp that each transfer had when it was first read.
    timestamps: BTreeMap<u128, u64>,
    last_id: u128,
}

impl Model {
    /// Returns the first of `count` new, rising ids.
    pub(super) fn ids(&mut self, count: u128) -> u128 {
        self.last_id += count;
        self.last_id + 1 - count
    }

    /// Returns a transfer with a new id, and does not book it.
    pub(super) fn transfer(&mut self, debit: u128, credit: u128, amount: u128) -> Transfer {
        let transfer = Transfer::new(self.ids(1), ledger_of(debit), 1);
        transfer.between(debit, credit).with_amount(amount)
    }

    /// Books a chain atomically. Returns the status of the first transfer that fails, or `Created`.
    pub(super) fn book(&mut self, chain: &[Transfer]) -> Status {
        if !self.requests.iter().any(|known| known == chain) {
            self.requests.push(chain.to_vec());
        }
        let (accounts, booked) = (self.accounts.clone(), self.transfers.len());
        for transfer in chain {
            let status = self.judge(transfer);
            if status != Status::Created {
                self.accounts = accounts;
                self.transfers.truncate(booked);
                self.spent
                    .extend((status != Status::Exists).then_some(transfer.id.get()));
                return status;
            }
            self.record(*transfer);
        }
        Status::Created
    }

    pub(super) fn has_spent(&self, transfer: &Transfer) -> bool {
        self.spent.contains(&transfer.id.get())
    }

    fn find(&self, id: u128) -> Option<&Transfer> {
        self.transfers.iter().find(|one| one.id == id)
    }

    fn judge(&self, transfer: &Transfer) -> Status {
        let [id, debit, _, amount] = row_of(transfer);
        let [pending, posted, _, credits] = self.accounts[&debit];
        let debits = pending + posted + amount;
        let exceeds_limit = |limit: &u128| debits > credits + limit;
        if self.find(id).is_some() {
            Status::Exists
        } else if self.spent.contains(&id) {
            Status::IdAlreadyFailed
        } else if transfer.pending_id != 0 {
            Status::Created
        } else if self.credit_limits.get(&debit).is_some_and(exceeds_limit)
            || self.totals.get(&debit).is_some_and(|most| debits > *most)
        {
            Status::ExceedsCredits
        } else if self.frozen.contains(&debit) {
            Status::DebitAccountAlreadyClosed
        } else {
            Status::Created
        }
    }

    /// Adds a transfer that the ledger has booked.
    pub(super) fn record(&mut self, transfer: Transfer) {
        let ([_, debit, credit, amount], flags) = (row_of(&transfer), transfer.flags());
        let released = self.find(transfer.pending_id.get());
        let released = released.map_or(0, |pending| pending.amount.get());
        for (account, side) in [(debit, 0), (credit, 2)] {
            let balances = self.accounts.get_mut(&account).expect("it was opened");
            balances[side] -= released;
            if flags.has(Flags::PENDING) {
                balances[side] += amount;
            } else if !flags.has(Flags::VOID_PENDING_TRANSFER) {
                balances[side + 1] += amount;
            }
        }
        self.transfers.push(transfer);
    }

    /// Adds a batch of the long history, whose transfers differ only in their ids.
    pub(super) fn record_history(&mut self, batch: &[Transfer]) {
        let ([_, debit, credit, amount], others) = (row_of(&batch[0]), batch.len() - 1);
        self.record(batch[0]);
        for (account, side) in [(debit, 1), (credit, 3)] {
            self.accounts.get_mut(&account).expect("it was opened")[side] +=
                amount * others as u128;
        }
        self.unsampled += others;
        self.old_requests = self.requests.len();
        self.samples = self.transfers.len() - self.samples.len() - 1..self.transfers.len();
    }

    pub(super) fn history_samples(&self) -> &[Transfer] {
        &self.transfers[self.samples.clone()]
    }

    pub(super) fn newer_than_history(&self) -> impl Iterator<Item = &Transfer> {
        let newer = self.transfers[self.samples.end..].iter();
        newer.filter(|one| one.ledger != DOLLARS)
    }

    pub(super) fn requests_to_repeat(&self) -> Vec<Vec<Transfer>> {
        let (old, new) = self.requests.split_at(self.old_requests);
        let newest = new.len().saturating_sub(NEWEST_REQUESTS);
        [old, &new[newest..]].concat()
    }

    pub(super) fn local_transfers(&self) -> impl Iterator<Item = &Transfer> {
        self.transfers.iter().filter(|one| one.ledger != DOLLARS)
    }

    pub(super) fn local_accounts(&self) -> BTreeMap<u128, Balances> {
        let mut accounts = self.accounts.clone();
        accounts.retain(|id, _| ledger_of(*id) != DOLLARS);
        accounts
    }

    /// Compares everything that an interface answers about the local region with the model.
    pub(super) fn compare(&mut self, interface: &mut dyn Interface) {
        let (name, accounts) = (interface.name(), self.local_accounts());
        let ids = Vec::from_iter(accounts.keys().copied());
        assert_eq!(interface.accounts(&ids), accounts, "{name}");

        let rows = Vec::from_iter(self.local_transfers().map(row_of));
        let found = interface.transfers(&Vec::from_iter(rows.iter().map(|row| row[0])));
        assert_eq!(
            Vec::from_iter(found.iter().map(|one| one.0)),
            rows,
            "{name}"
        );
        for (row, timestamp) in found {
            let first = *self.timestamps.entry(row[0]).or_insert(timestamp);
            assert_eq!(timestamp, first, "{name}: {row:?}");
        }

        let sent = self.requests.iter().flatten().map(|one| one.id.get());
        let refused = Vec::from_iter(sent.filter(|id| self.find(*id).is_none()));
        let found = interface.transfers(&refused);
        assert!(found.is_empty(), "{name}: {found:?}");

        let customer = super::features::CUSTOMER;
        let lines = rows.iter().filter(|row| row[1..3].contains(&customer));
        let lines = Vec::from_iter(lines.map(|row| row[0]));
        assert_eq!(interface.statement(customer), lines, "{name}");
    }
}
