//! The workload of plain payments, in which a request is either a batch for one group or a chain of
//! linked transfers in two groups.

use ledger::account::Account;
use ledger::transfer::{Transfer, TransferFlags};

use super::audit::{Audit, Sent};
use super::history::Record;
use crate::basics::options::Options;

/// The accounts and the requests of a load. The ledgers 1 to `groups` lie in different groups.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Script {
    pub(crate) groups: u64,
    accounts: u64,
    batch: u64,
    /// The number of chains among a thousand requests.
    across: u64,
    seed: u64,
}

impl Script {
    pub(crate) fn new(options: &Options, across: u32) -> Self {
        Self {
            groups: options.groups.into(),
            accounts: options.accounts.into(),
            batch: options.batch.into(),
            across: across.into(),
            seed: options.seed,
        }
    }

    pub(crate) fn accounts(&self) -> impl Iterator<Item = Account> {
        let account = |at: u64| Account::new((at + 1).into(), (at / self.accounts) as u32 + 1, 1);
        (0..self.accounts * self.groups).map(account)
    }

    pub(crate) fn is_chain(&self, number: u64) -> bool {
        number * self.across % 1000 < self.across
    }

    /// Returns the number of transfers in a request.
    pub(crate) fn len(&self, number: u64) -> u64 {
        if self.is_chain(number) { 2 } else { self.batch }
    }

    pub(crate) fn requests_per_s(&self, transfers_per_s: f64) -> f64 {
        transfers_per_s * 1e3 / (2 * self.across + self.batch * (1000 - self.across)) as f64
    }

    /// Generates the transfers of a request.
    pub(crate) fn transfers(&self, number: u64) -> Vec<Transfer> {
        let mix = |value: u64| (value ^ self.seed).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16;
        // A load with chains picks the group by a hash. Chains recur at fixed intervals, so with
        // round-robin every request for one group could be a chain, and that group would get no
        // batches.
        let first = match self.across {
            0 => number,
            _ => mix(number) >> 16,
        };
        let is_chain = self.is_chain(number);
        let step = match is_chain {
            true => 1 + (first >> 8) % (self.groups - 1),
            false => 0,
        };
        let transfer = |index: u64| {
            let id = number * self.batch.max(2) + index + 1;
            let (ledger, mixed) = ((first + index * step) % self.groups, mix(id));
            let account = |at: u64| u128::from(ledger * self.accounts + at % self.accounts + 1);
            let credit = account(mixed + 1 + (mixed >> 24) % (self.accounts - 1));
            let transfer = Transfer::new(id.into(), ledger as u32 + 1, 1)
                .between(account(mixed), credit)
                .with_amount(u128::from(1 + id % 100));
            match is_chain && index == 0 {
                true => transfer.with_flags(TransferFlags::LINKED),
                false => transfer,
            }
        };
        (0..self.len(number)).map(transfer).collect()
    }

    pub(crate) fn audit(&self) -> Audit {
        Audit::new(self.accounts().map(|account| account.id.get()))
    }

    /// Generates the recorded requests again.
    pub(crate) fn replay(&self, records: &[Record]) -> impl Iterator<Item = Sent> {
        (records.iter()).map(|record| Sent::of(record, self.transfers(record.number)))
    }
}

/// Hashes `number` to a value below `bound`.
pub const fn scatter(number: u64, bound: u64) -> u64 {
    (number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16) % bound
}
