//! A reference model of one group's customer accounts, rebuilt from its stream of changes.
//!
//! Only the clients' own transfers move the model's balances. Amounts that an open transaction has
//! reserved therefore never justify a refusal.

use std::collections::BTreeMap;

use ledger::change::{Change, ChangeKind};
use ledger::transfer::{Transfer, TransferFlags};

use super::Payments;
use crate::stack::bank::{ACCOUNTS, account_number};

/// The effect of one transfer or one expiry.
#[derive(Clone, Copy)]
pub(super) struct Movement {
    pub(super) kind: ChangeKind,
    /// The transfer as it was sent. For a post, a void or an expiry it is the pending transfer.
    transfer: Transfer,
    amount: u128,
}

/// The state of the customer accounts at one point of a group's history.
#[derive(Clone, Copy, Default)]
pub(super) struct Balances {
    /// For each account, its posted credits minus its posted and pending debits.
    available: [i128; ACCOUNTS as usize],
    /// The number of closing transfers that are pending. One count is enough, because only one account
    /// is ever closed.
    closings: i32,
}

impl Balances {
    pub(super) fn available(&self, account: u128) -> i128 {
        let known = self.available.get(account_number(account));
        known.copied().unwrap_or(0)
    }

    pub(super) const fn has_closed_account(&self) -> bool {
        self.closings > 0
    }

    /// Returns whether an account other than the unlimited lending account has spent more than it had.
    pub(super) fn has_overdraft(&self) -> bool {
        self.available[1..].iter().any(|amount| *amount < 0)
    }

    pub(super) fn apply(&mut self, movement: &Movement) {
        let (transfer, amount) = (&movement.transfer, movement.amount as i128);
        let pending = transfer.amount.get() as i128;
        let closes = i32::from(transfer.flags().has(TransferFlags::CLOSING));
        let (to_debit, to_credit, closings) = match movement.kind {
            ChangeKind::SinglePhase => (-amount, amount, 0),
            ChangeKind::Pending => (-amount, 0, closes),
            ChangeKind::Posted => (pending - amount, amount, 0),
            ChangeKind::Voided | ChangeKind::Expired => (pending, 0, -closes),
            ChangeKind::Spent => (0, 0, 0),
        };
        self.closings += closings;
        for (account, difference) in [
            (transfer.debit_account_id, to_debit),
            (transfer.credit_account_id, to_credit),
        ] {
            if let Some(available) = self.available.get_mut(account_number(account.get())) {
                *available += difference;
            }
        }
    }

    /// Applies an event that is known to succeed.
    pub(super) fn execute(&mut self, event: &Transfer, payments: &Payments) {
        let has = |flag| event.flags().has(flag);
        let kinds = [
            (TransferFlags::PENDING, ChangeKind::Pending),
            (TransferFlags::POST_PENDING_TRANSFER, ChangeKind::Posted),
            (TransferFlags::VOID_PENDING_TRANSFER, ChangeKind::Voided),
        ];
        let kind = kinds.into_iter().find(|(flag, _)| has(*flag));
        let transfer = *payments.transfer(event.pending_id.get()).unwrap_or(event);
        let most = match has(TransferFlags::BALANCING_DEBIT) {
            true => self.available(event.debit_account_id.get()).max(0) as u128,
            false => transfer.amount.get(),
        };
        self.apply(&Movement {
            kind: kind.map_or(ChangeKind::SinglePhase, |(_, kind)| kind),
            transfer,
            amount: event.amount.get().min(most),
        });
    }
}

/// A change that a client's transfer has caused.
pub(super) struct Row {
    pub(super) number: u64,
    pub(super) id: u128,
    pub(super) movement: Movement,
}

/// The history of one group.
pub(super) struct Journal {
    pub(super) rows: Vec<Row>,
    /// The balances before each row, and after the last.
    pub(super) states: Vec<Balances>,
    /// For each transfer id, the index of the row that stores the transfer or records its failure.
    pub(super) row_indexes: BTreeMap<u128, usize>,
    /// The ids of the changes that no client has caused.
    pub(super) foreign: Vec<u128>,
}

impl Journal {
    pub(super) fn new(changes: &[Change], payments: &Payments) -> Self {
        let mut balances = Balances::default();
        let mut journal = Self {
            rows: Vec::new(),
            states: vec![balances],
            row_indexes: BTreeMap::new(),
            foreign: Vec::new(),
        };
        for Change { number, event, .. } in changes {
            let id = event.transfer_id.get();
            let (Some(sent), Some(kind)) = (payments.transfer(id), event.kind()) else {
                journal.foreign.push(id);
                continue;
            };
            let movement = Movement {
                kind,
                transfer: *payments.transfer(sent.pending_id.get()).unwrap_or(sent),
                amount: event.transfer_amount.get(),
            };
            balances.apply(&movement);
            journal.states.push(balances);
            journal.row_indexes.entry(id).or_insert(journal.rows.len());
            journal.rows.push(Row {
                number: number.get(),
                id,
                movement,
            });
        }
        journal
    }
}
