//! Predicts which rows of a file would be refused for exceeding an account's balance limit, assuming that no other
//! payment is booked meanwhile.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use engine::{Account, CreateTransferStatus as Status, Transfer};
use ledger::account::AccountFlags;
use ledger::transfer::TransferFlags as Flags;
use tables::events::chains;

use super::stored::{Pendings, used_ids};
use crate::client::Ledger;
use crate::failure::Failure;
use crate::verbs::books::booking::ById;

/// A row that would be refused, and with it the rest of its chain.
pub(super) struct Refusal {
    pub(super) line: usize,
    pub(super) id: u128,
    pub(super) status: Status,
    /// The ledger of each row of the chain.
    pub(super) ledgers: Vec<u32>,
    /// The account that the row would overdraw.
    overdrawn: Key,
    /// The overdrawn account, if the file as a whole would not overdraw it. The rows are then probably in the wrong
    /// order.
    pub(super) covered_later: Option<u128>,
}

/// A part of a file. It never ends in the middle of a chain.
pub(super) struct Part<'a> {
    pub(super) rows: &'a [Transfer],
    pub(super) lines: &'a [usize],
    pub(super) is_booked: &'a [bool],
}

/// The accounts and transfers that the cluster already has for the rows read so far.
#[derive(Clone, Copy)]
pub(super) struct Stored<'a> {
    pub(super) accounts: &'a ById<Account>,
    pub(super) pendings: &'a Pendings,
    pub(super) ledger: &'a Ledger<'a>,
}

/// An account's id and its ledger.
type Key = (u128, u32);

/// Simulates the rows of a file on the present balances, part by part.
pub(super) struct Forecast {
    limited: Run,
    /// A second simulation of the same rows, without any balance limit.
    ///
    /// It runs only if the refusals will be shown, or will decide whether the file is sent. The search for spent ids
    /// (ids used up by failed transfers) runs under the same condition, because it takes further requests.
    unlimited: Option<Run>,
    refusals: Vec<Refusal>,
}

/// The balances that the rows so far would leave.
#[derive(Default)]
struct Run {
    changed: BTreeMap<Key, Account>,
    /// The pending transfers that the file both creates and posts or voids. Each has the amount that it would reserve,
    /// or is `None` if it would be refused.
    holds: BTreeMap<u128, Option<Transfer>>,
    /// A cache of the accounts' credit limits. If it is `None`, no limit is enforced.
    limits: Option<BTreeMap<Key, u128>>,
}

impl Forecast {
    /// Without `finds_spent_ids`, the forecast only says whether any row may be refused.
    pub(super) fn new(finds_spent_ids: bool) -> Self {
        Self {
            limited: Run {
                limits: Some(BTreeMap::new()),
                ..Run::default()
            },
            unlimited: finds_spent_ids.then(Run::default),
            refusals: Vec::new(),
        }
    }

    pub(super) fn take(&mut self, part: &Part<'_>, stored: Stored<'_>) -> Result<(), Failure> {
        let mut spent = BTreeSet::new();
        if let Some(unlimited) = &mut self.unlimited {
            // An id also counts as used if its transfer is booked in a ledger that the client may not read.
            let is_open = |(row, is_booked): &(&Transfer, &bool)| {
                let id = row.debit_account_id.get();
                !**is_booked && (id == 0 || stored.accounts.contains_key(&id))
            };
            let open = part.rows.iter().zip(part.is_booked).filter(is_open);
            spent = used_ids::<Transfer>(stored.ledger, open.map(|(row, _)| row.id.get()))?;
            unlimited.take(part, &spent, stored)?;
        } else if !self.refusals.is_empty() {
            return Ok(());
        }
        self.refusals
            .extend(self.limited.take(part, &spent, stored)?);
        Ok(())
    }

    /// Returns the refusals in the order of the file.
    pub(super) fn finish(mut self, stored: Stored<'_>) -> Result<Vec<Refusal>, Failure> {
        for one in &mut self.refusals {
            let at_the_end =
                (self.unlimited.as_ref()).and_then(|run| run.account(one.overdrawn, stored));
            if let Some(account) = at_the_end
                && !self.limited.is_overdrawn(&account, stored.ledger)?
            {
                one.covered_later = Some(one.overdrawn.0);
            }
        }
        Ok(self.refusals)
    }
}

/// Returns an account's posted plus pending debits, and its posted plus pending credits.
fn committed(account: &Account) -> [u128; 2] {
    [
        (account.debits_posted.get()).saturating_add(account.debits_pending.get()),
        (account.credits_posted.get()).saturating_add(account.credits_pending.get()),
    ]
}

/// Returns the amount that a row would move or reserve.
fn amount_of(row: &Transfer, hold: Option<&Transfer>, sides: &[Option<Account>; 2]) -> u128 {
    let (flags, mut amount) = (row.flags(), row.amount.get());
    if let Some(hold) = hold {
        let is_void = flags.has(Flags::VOID_PENDING_TRANSFER);
        return if is_void {
            0
        } else {
            amount.min(hold.amount.get())
        };
    }
    if let Some(debit) = sides[0].filter(|_| flags.has(Flags::BALANCING_DEBIT)) {
        amount = amount.min((debit.credits_posted.get()).saturating_sub(committed(&debit)[0]));
    }
    if let Some(credit) = sides[1].filter(|_| flags.has(Flags::BALANCING_CREDIT)) {
        amount = amount.min((credit.debits_posted.get()).saturating_sub(committed(&credit)[1]));
    }
    amount
}

impl Run {
    /// Goes through the chains of a part, and returns the rows that fail.
    fn take(
        &mut self,
        part: &Part<'_>,
        spent: &BTreeSet<u128>,
        stored: Stored<'_>,
    ) -> Result<Vec<Refusal>, Failure> {
        let (mut refusals, mut undo) = (Vec::new(), Vec::new());
        for chain in chains(part.rows).filter(|chain| !part.is_booked[chain.start]) {
            undo.clear();
            let rows = &part.rows[chain.clone()];
            for (row, line) in rows.iter().zip(&part.lines[chain]) {
                let status = match spent.contains(&row.id.get()) {
                    true => Status::IdAlreadyFailed,
                    false => self.book(row, &mut undo, stored)?,
                };
                let account = match status {
                    Status::Created => continue,
                    Status::ExceedsCredits => row.debit_account_id.get(),
                    Status::ExceedsDebits => row.credit_account_id.get(),
                    _ => 0,
                };
                refusals.push(Refusal {
                    line: *line,
                    id: row.id.get(),
                    status,
                    ledgers: rows.iter().map(|one| one.ledger.get()).collect(),
                    overdrawn: (account, row.ledger.get()),
                    covered_later: None,
                });
                self.changed.extend(undo.drain(..).rev());
                let is_hold = |one: &&Transfer| {
                    one.flags().has(Flags::PENDING) && stored.pendings.is_named(one)
                };
                (self.holds).extend(rows.iter().filter(is_hold).map(|one| (one.id.get(), None)));
                break;
            }
        }
        Ok(refusals)
    }

    /// Returns an account in its simulated state, or `None` if the client may not read it.
    fn account(&self, key: Key, stored: Stored<'_>) -> Option<Account> {
        let unchanged = || (stored.accounts.get(&key.0)?.iter()).find(|one| one.ledger == key.1);
        self.changed.get(&key).or_else(unchanged).copied()
    }

    /// Applies a row to its accounts, and returns its status. The accounts' previous states are saved in `undo`.
    fn book(
        &mut self,
        row: &Transfer,
        undo: &mut Vec<(Key, Account)>,
        stored: Stored<'_>,
    ) -> Result<Status, Failure> {
        let flags = row.flags();
        let hold = match self.holds.get(&row.pending_id.get()) {
            _ if !flags.has(Flags::RESOLVING) => None,
            Some(None) => return Ok(Status::PendingTransferNotFound),
            Some(made) => *made,
            None => stored.pendings.find(row).copied(),
        };
        let named = hold.as_ref().unwrap_or(row);
        let keys = [named.debit_account_id, named.credit_account_id]
            .map(|id| (id.get(), named.ledger.get()));
        let mut sides = keys.map(|key| self.account(key, stored));
        let amount = amount_of(row, hold.as_ref(), &sides);
        let (released, is_hold) = (
            hold.map_or(0, |one| one.amount.get()),
            flags.has(Flags::PENDING),
        );
        for (at, account) in sides.iter_mut().enumerate() {
            let Some(account) = account else { continue };
            undo.push((keys[at], *account));
            let (pending, posted) = match at {
                0 => (&mut account.debits_pending, &mut account.debits_posted),
                _ => (&mut account.credits_pending, &mut account.credits_posted),
            };
            pending.set(pending.get().saturating_sub(released));
            let sum = if is_hold { pending } else { posted };
            sum.set(sum.get().saturating_add(amount));
            self.changed.insert(keys[at], *account);
            let (limit, status) = [
                (
                    AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS,
                    Status::ExceedsCredits,
                ),
                (
                    AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS,
                    Status::ExceedsDebits,
                ),
            ][at];
            if hold.is_none()
                && account.flags().has(limit)
                && self.is_overdrawn(account, stored.ledger)?
            {
                return Ok(status);
            }
        }
        if is_hold && stored.pendings.is_named(row) {
            (self.holds).insert(row.id.get(), Some(row.with_amount(amount)));
        }
        Ok(Status::Created)
    }

    /// Returns whether an account exceeds its balance limit. The account's credit limit is read only if the result
    /// depends on it.
    fn is_overdrawn(&mut self, account: &Account, ledger: &Ledger) -> Result<bool, Failure> {
        let [debits, credits] = committed(account);
        let overdraft = match (account.flags()).has(AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS) {
            true => debits.saturating_sub(account.credits_posted.get()),
            false => credits.saturating_sub(account.debits_posted.get()),
        };
        let Some(limits) = self.limits.as_mut().filter(|_| overdraft > 0) else {
            return Ok(false);
        };
        let limit = match limits.entry((account.id.get(), account.ledger.get())) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(new) => *new.insert(
                ledger.read(async |client| api::books::credit_limit(client, account).await)?,
            ),
        };
        Ok(overdraft > limit)
    }
}
