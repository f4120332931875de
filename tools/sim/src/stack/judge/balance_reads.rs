//! Checks that each read of the balances in all groups is a consistent snapshot, and that all such
//! reads fit one history.
//!
//! - Posted sums never decrease. Of any two reads, one must therefore show sums that are all at least as high as the
//!   other's. If the reads do not overlap in time, the later read must be the higher one.
//! - A read's sums must come from whole payments. They include all payments that were confirmed before
//!   the read was sent, and any of the concurrent ones. This is checked only in worlds without regions,
//!   because another region may book its part of a payment after the confirmation.
//!
//! Nothing is checked after a cluster was restored.

use std::collections::BTreeMap;

use ledger::account::Account;
use ledger::transfer::TransferFlags;

use super::{Payment, Payments};
use crate::verdict::Broken;
use crate::world::World;

struct Read {
    cluster: usize,
    sent_at: u64,
    answered_at: u64,
    /// The posted debits and credits of each account.
    sums: Vec<u128>,
}

#[derive(Default)]
pub(super) struct BalanceReads {
    /// The time of each payer's latest read, and the number of accounts that it has asked for.
    open: BTreeMap<usize, (u64, usize)>,
    answered: Vec<Read>,
    /// The ids of the accounts in the latest read.
    accounts: Vec<u128>,
}

impl Read {
    /// Returns whether this read is consistent with another read, which was sent at `sent_at` and returned `sums`.
    ///
    /// This read's sums must all be lower or equal. If the two reads overlap, they may instead all be
    /// higher or equal.
    fn agrees_with(&self, sent_at: u64, sums: &[u128]) -> bool {
        let pairs = || self.sums.iter().zip(sums);
        pairs().all(|(own, other)| own <= other)
            || self.answered_at >= sent_at && pairs().all(|(own, other)| own >= other)
    }
}

/// Subtracts a payment from the sums. Returns `None` if the payment exceeds one of the sums.
fn without(sums: &[u128], payment: &[u128]) -> Option<Vec<u128>> {
    let pairs = sums.iter().zip(payment);
    pairs.map(|(sum, own)| sum.checked_sub(*own)).collect()
}

/// Returns whether some subset of the payments adds up to the sums. The search branches only on the
/// payments that contribute to the first nonzero sum.
fn is_sum_of_some(sums: &[u128], payments: &[&[u128]]) -> bool {
    let Some(first) = sums.iter().position(|sum| *sum > 0) else {
        return true;
    };
    let mut rest = payments.to_vec();
    while let Some(at) = rest.iter().position(|payment| payment[first] > 0) {
        let payment = rest.swap_remove(at);
        if without(sums, payment).is_some_and(|left| is_sum_of_some(&left, &rest)) {
            return true;
        }
    }
    false
}

impl Payment {
    /// Returns what the payment has added to the posted debits and credits of each account.
    fn posted(&self, world: &World, accounts: &[u128]) -> Vec<u128> {
        let moves_nothing = TransferFlags::PENDING | TransferFlags::VOID_PENDING_TRANSFER;
        let stored = (self.events.iter()).filter_map(|(scope, event)| world.stored(*scope, event));
        let mut sums = vec![0; 2 * accounts.len()];
        for transfer in stored.filter(|one| !one.flags().has(moves_nothing)) {
            for (side, id) in (0..).zip([transfer.debit_account_id, transfer.credit_account_id]) {
                if let Some(at) = accounts.iter().position(|account| *account == id.get()) {
                    sums[2 * at + side] += transfer.amount.get();
                }
            }
        }
        sums
    }
}

impl Payments {
    /// Records that a payer asks for this many accounts.
    pub(in crate::stack) fn read_balances(&mut self, payer: usize, accounts: usize, now: u64) {
        self.balance_reads.open.insert(payer, (now, accounts));
    }

    /// Compares the answer to a payer's read with all earlier answers in its cluster.
    pub(in crate::stack) fn balances_read(
        &mut self,
        payer: usize,
        cluster: usize,
        found: &[Account],
        now: u64,
    ) -> Result<(), Broken> {
        let reads = &mut self.balance_reads;
        let (sent_at, asked) = reads.open.remove(&payer).expect("it has asked");
        if !self.restored.is_empty() || found.len() < asked {
            return Ok(());
        }
        let sums = (found.iter()).flat_map(|one| [one.debits_posted, one.credits_posted]);
        let sums = Vec::from_iter(sums.map(|sum| sum.get()));
        let mut earlier = reads.answered.iter().filter(|one| one.cluster == cluster);
        if !earlier.all(|one| one.agrees_with(sent_at, &sums)) {
            // The sums differ, so at least one payment exists.
            let number = self.all.len() - 1;
            let how = "up to it, no order of the payments explains two reads of balances";
            return Err(self.all[number].broken(number, how));
        }
        reads.accounts = found.iter().map(|account| account.id.get()).collect();
        reads.answered.push(Read {
            cluster,
            sent_at,
            answered_at: now,
            sums,
        });
        Ok(())
    }

    /// Checks that every read has shown whole payments, and only those that real-time order allows.
    pub(super) fn judge_balance_reads(&self, world: &World) -> Result<(), Broken> {
        let reads = &self.balance_reads;
        let has_regions = world.plan.asked.topology.clusters.len() > 1;
        if has_regions || !self.restored.is_empty() || reads.answered.is_empty() {
            return Ok(());
        }
        let posted = (self.all.iter()).map(|payment| payment.posted(world, &reads.accounts));
        let posted = Vec::from_iter(posted);
        for read in &reads.answered {
            let (mut left, mut overlapping, mut last) = (Some(read.sums.clone()), Vec::new(), 0);
            for (number, (payment, sums)) in self.all.iter().zip(&posted).enumerate() {
                let confirmed_at = self.lookups.confirmed_at.get(&number);
                if confirmed_at.is_some_and(|at| *at < read.sent_at) {
                    left = left.and_then(|left| without(&left, sums));
                } else if (payment.attempts.iter()).any(|one| one.sent_at <= read.answered_at) {
                    overlapping.push(&sums[..]);
                } else {
                    continue;
                }
                last = number;
            }
            if !left.is_some_and(|left| is_sum_of_some(&left, &overlapping)) {
                let how = "up to it, no set of whole payments explains a read of balances";
                return Err(self.all[last].broken(last, how));
            }
        }
        Ok(())
    }
}

#[test]
fn sums_are_explained_by_whole_payments_that_count_once() {
    let payments: [&[u128]; 3] = [&[1, 0, 4], &[1, 2, 0], &[0, 2, 0]];
    for sums in [[0, 0, 0], [1, 2, 0], [1, 2, 4], [2, 4, 4]] {
        assert!(is_sum_of_some(&sums, &payments), "{sums:?}");
    }
    for sums in [[1, 0, 0], [0, 0, 4], [2, 0, 8], [2, 4, 0]] {
        assert!(!is_sum_of_some(&sums, &payments), "{sums:?}");
    }
}

#[test]
fn only_an_overlapping_read_may_show_less_and_no_read_both_more_and_less() {
    let read = Read {
        cluster: 0,
        sent_at: 0,
        answered_at: 5,
        sums: vec![2, 2],
    };
    assert!(read.agrees_with(9, &[2, 3]) && read.agrees_with(4, &[1, 2]));
    assert!(!read.agrees_with(9, &[1, 2]) && !read.agrees_with(4, &[1, 3]));
}
