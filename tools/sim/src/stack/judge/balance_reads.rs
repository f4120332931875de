//! Checks that the payers' reads of the balances in all groups show instants of one history.
//!
//! Posted sums never fall. Of any two reads, one must therefore have no sum below the other's, and that must be the
//! later one if they do not overlap. Nothing is judged after a cluster was restored.

use std::collections::BTreeMap;

use ledger::account::Account;

use super::Payments;
use crate::verdict::Broken;

/// An answered read.
struct Read {
    cluster: usize,
    answered_at: u64,
    /// The posted debits and credits of each account.
    sums: Vec<u128>,
}

/// The reads of balances in a run.
#[derive(Default)]
pub(super) struct BalanceReads {
    /// The time of each payer's latest read, and the number of accounts that it has asked for.
    open: BTreeMap<usize, (u64, usize)>,
    answered: Vec<Read>,
}

impl Read {
    /// Returns whether this read can have happened before a read with these sums, or after it if they overlap.
    fn agrees_with(&self, sent_at: u64, sums: &[u128]) -> bool {
        let pairs = || self.sums.iter().zip(sums);
        pairs().all(|(own, other)| own <= other)
            || self.answered_at >= sent_at && pairs().all(|(own, other)| own >= other)
    }
}

impl Payments {
    /// Records that a payer asks for this many accounts.
    pub(in crate::stack) fn read_balances(&mut self, payer: usize, accounts: usize, now: u64) {
        self.balance_reads.open.insert(payer, (now, accounts));
    }

    /// Compares the answer to a payer's read with all earlier ones in its cluster.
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
            // The sums differ, so there has been a payment.
            let number = self.all.len() - 1;
            let how = "up to it, no order of the payments explains two reads of balances";
            return Err(self.all[number].broken(number, how));
        }
        reads.answered.push(Read {
            cluster,
            answered_at: now,
            sums,
        });
        Ok(())
    }
}

#[test]
fn only_an_overlapping_read_may_show_less_and_no_read_both_more_and_less() {
    let read = Read {
        cluster: 0,
        answered_at: 5,
        sums: vec![2, 2],
    };
    assert!(read.agrees_with(9, &[2, 3]) && read.agrees_with(4, &[1, 2]));
    assert!(!read.agrees_with(9, &[1, 2]) && !read.agrees_with(4, &[1, 3]));
}
