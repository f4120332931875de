//! Predicts which rows of a file the limits of their accounts would refuse, if no other payment came in between.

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
    pub(super) row: usize,
    pub(super) status: Status,
    /// The account that the row would overdraw, if the file as a whole would not. The rows are then probably in the
    /// wrong order.
    pub(super) covered_later: Option<u128>,
}

/// The rows of a file, and what the cluster has of them.
pub(super) struct Forecast<'a> {
    pub(super) rows: &'a [Transfer],
    pub(super) is_booked: &'a [bool],
    pub(super) accounts: &'a ById<Account>,
    pub(super) pendings: &'a Pendings,
    pub(super) ledger: &'a Ledger<'a>,
}

/// An account's id and its ledger.
type Key = (u128, u32);

/// The balances that the rows so far would leave.
struct Run<'a> {
    forecast: &'a Forecast<'a>,
    changed: BTreeMap<Key, Account>,
    /// The pending transfers of the file with the amounts that they would reserve, or `None` if they would be refused.
    holds: BTreeMap<u128, Option<Transfer>>,
    /// The credit limits that were needed so far. Without this map, no limit is enforced.
    limits: Option<BTreeMap<Key, u128>>,
}

impl Forecast<'_> {
    /// Returns the refusals in the order of the file. Looking for spent ids takes further requests, so unless the result
    /// `is_shown`, that is done only if it can decide whether the file is sent.
    pub(super) fn refusals(&self, is_shown: bool) -> Result<Vec<Refusal>, Failure> {
        if !is_shown && self.run(&BTreeSet::new(), true)?.0.is_empty() {
            return Ok(Vec::new());
        }
        // An id also counts as used if its transfer is booked in a ledger that the client may not read.
        let is_open = |(row, is_booked): &(&Transfer, &bool)| {
            let id = row.debit_account_id.get();
            !**is_booked && (id == 0 || self.accounts.contains_key(&id))
        };
        let open = self.rows.iter().zip(self.is_booked).filter(is_open);
        let spent = used_ids::<Transfer>(self.ledger, open.map(|(row, _)| row.id.get()))?;
        let (refused, mut limited) = self.run(&spent, true)?;
        if refused.is_empty() {
            return Ok(Vec::new());
        }
        let (_, unlimited) = self.run(&spent, false)?;
        let mut all = Vec::new();
        for (row, status) in refused {
            let transfer = &self.rows[row];
            let id = match status {
                Status::ExceedsCredits => transfer.debit_account_id.get(),
                Status::ExceedsDebits => transfer.credit_account_id.get(),
                _ => 0,
            };
            let is_covered = match unlimited.account((id, transfer.ledger.get())) {
                Some(at_the_end) => !limited.is_overdrawn(&at_the_end)?,
                None => false,
            };
            all.push(Refusal {
                row,
                status,
                covered_later: is_covered.then_some(id),
            });
        }
        Ok(all)
    }

    /// Goes through the chains, and returns the rows that fail.
    fn run(
        &self,
        spent: &BTreeSet<u128>,
        has_limits: bool,
    ) -> Result<(Vec<(usize, Status)>, Run<'_>), Failure> {
        let mut run = Run {
            forecast: self,
            changed: BTreeMap::new(),
            holds: BTreeMap::new(),
            limits: has_limits.then(BTreeMap::new),
        };
        let (mut refused, mut undo) = (Vec::new(), Vec::new());
        for chain in chains(self.rows).filter(|chain| !self.is_booked[chain.start]) {
            undo.clear();
            for row in chain.clone() {
                let status = match spent.contains(&self.rows[row].id.get()) {
                    true => Status::IdAlreadyFailed,
                    false => run.book(&self.rows[row], &mut undo)?,
                };
                if status != Status::Created {
                    refused.push((row, status));
                    run.changed.extend(undo.drain(..).rev());
                    let holds = self.rows[chain].iter();
                    let holds = holds.filter(|one| one.flags().has(Flags::PENDING));
                    run.holds.extend(holds.map(|one| (one.id.get(), None)));
                    break;
                }
            }
        }
        Ok((refused, run))
    }
}

/// Returns an account's debits with the pending ones, and its credits likewise.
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

impl Run<'_> {
    /// Returns an account as it would be now, unless the client may not read it.
    fn account(&self, key: Key) -> Option<Account> {
        let stored =
            || (self.forecast.accounts.get(&key.0)?.iter()).find(|one| one.ledger == key.1);
        self.changed.get(&key).or_else(stored).copied()
    }

    /// Applies a row to its accounts, and returns its status. `undo` gets the accounts as they were.
    fn book(&mut self, row: &Transfer, undo: &mut Vec<(Key, Account)>) -> Result<Status, Failure> {
        let flags = row.flags();
        let hold = match self.holds.get(&row.pending_id.get()) {
            _ if !flags.has(Flags::RESOLVING) => None,
            Some(None) => return Ok(Status::PendingTransferNotFound),
            Some(made) => *made,
            None => self.forecast.pendings.find(row).copied(),
        };
        let named = hold.as_ref().unwrap_or(row);
        let keys = [named.debit_account_id, named.credit_account_id]
            .map(|id| (id.get(), named.ledger.get()));
        let mut sides = keys.map(|key| self.account(key));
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
            if hold.is_none() && account.flags().has(limit) && self.is_overdrawn(account)? {
                return Ok(status);
            }
        }
        if is_hold {
            (self.holds).insert(row.id.get(), Some(row.with_amount(amount)));
        }
        Ok(Status::Created)
    }

    /// Returns whether an account with a limit is beyond it. Its credit limit is read only if that decides.
    fn is_overdrawn(&mut self, account: &Account) -> Result<bool, Failure> {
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
            Entry::Vacant(new) => {
                let ledger = self.forecast.ledger;
                *new.insert(
                    ledger.read(async |client| api::books::credit_limit(client, account).await)?,
                )
            }
        };
        Ok(overdraft > limit)
    }
}
