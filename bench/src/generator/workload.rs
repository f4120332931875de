//! Generates the transfers of the load, as a pure function of the seed and each transfer's key.
//!
//! The key consists of a stream, the sequence number of a batch in that stream, and an index in
//! that batch. Transfers are therefore never stored. The load generates them straight into the send
//! buffer, and the verification generates them again to compare them with the replicas' rows. Only
//! the id, the accounts and the amount differ from one transfer to the next.
//!
//! - Every transfer succeeds, because its two accounts differ, its amount is not zero, and no
//!   account has a limit.
//! - Ids are unique within a run and increase within a stream. The ids of different runs differ in
//!   their upper half. Random ids are a reversible permutation of these ids.
//!
//! This file is on the hot path. `fill` runs once per batch and takes a few nanoseconds per
//! transfer.

use crate::basics::options::Options;
use crate::generator::choice::{Choice, scale};
use ledger::transfer::{Transfer, TransferFlags};

pub(crate) const RECORD_SIZE: usize = 128;
pub(crate) const ID_SIZE: usize = 16;
pub(crate) const LEDGER: u32 = 700;
pub(crate) const CODE: u16 = 1;
/// The largest amount of a transfer. The smallest is 1.
const AMOUNT_MAX: u64 = 1 << 14;

/// The number of transfers in a cross-group chain.
pub(crate) const CHAIN_EVENTS: usize = 2;
/// The id of a chain's first transfer is derived as if the transfer had this index in a batch. No real
/// batch is this long, so the ids of chains and batches cannot collide.
const CHAIN_POSITION: u32 = 0xFFFE;

/// The identity of a batch. A stream is the sequence of batches from one load thread to one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BatchKey {
    /// The number of the stream, which counts from 0.
    pub stream: u16,
    /// The number of the batch within its stream, which counts from 0.
    pub sequence: u32,
}

/// The accounts and the amount of a transfer. Accounts are numbered from 0 within their group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Move {
    pub debit: u32,
    pub credit: u32,
    pub amount: u64,
}

/// The generator of all transfers of one run.
#[derive(Clone, Debug)]
pub(crate) struct Workload {
    seed: u64,
    run: u64,
    accounts: u32,
    batch: u32,
    groups: u32,
    choice: Choice,
    has_random_ids: bool,
}

impl Workload {
    /// Creates the workload for these options. The start time goes into the transfers' ids, so that a
    /// later run has higher ids.
    pub(crate) fn new(options: &Options, started_unix_ms: u64) -> Self {
        let choice = match options.zipf {
            None => Choice::uniform(options.accounts),
            Some(theta) => Choice::zipf(options.accounts, theta),
        };
        Self {
            seed: mix(options.seed),
            run: (started_unix_ms.max(1) << 16) | (mix(options.seed) & 0xFFFF),
            accounts: options.accounts,
            batch: options.batch,
            groups: options.groups,
            choice,
            has_random_ids: false,
        }
    }

    /// Chooses between increasing ids and random ones, which have no order and no common prefix.
    #[must_use]
    pub(crate) fn with_random_ids(self, has_random_ids: bool) -> Self {
        Self {
            has_random_ids,
            ..self
        }
    }

    /// Returns the id of the run, which is the upper half of the ids of its transfers.
    pub(crate) fn run(&self) -> u64 {
        self.run
    }

    pub(crate) fn batch(&self) -> u32 {
        self.batch
    }

    pub(crate) fn accounts(&self) -> u32 {
        self.accounts
    }

    /// Returns the id of the transfer with the index `position` in a batch.
    #[inline]
    pub(crate) fn transfer_id(&self, key: BatchKey, position: u32) -> u128 {
        let low =
            (u64::from(key.sequence) << 32) | (u64::from(key.stream) << 16) | u64::from(position);
        let (high, low) = if self.has_random_ids {
            let high = self.run ^ mix(low);
            (high, low ^ mix(high))
        } else {
            (self.run, low)
        };
        (u128::from(high) << 64) | u128::from(low)
    }

    /// Returns the batch and the index that an id belongs to, or `None` if the id is not from a batch of this run.
    #[cfg(test)]
    pub(crate) fn key_of(&self, id: u128) -> Option<(BatchKey, u32)> {
        let (mut high, mut low) = ((id >> 64) as u64, id as u64);
        if self.has_random_ids {
            low ^= mix(high);
            high ^= mix(low);
        }
        let key = BatchKey {
            stream: (low >> 16) as u16,
            sequence: (low >> 32) as u32,
        };
        let position = (low & 0xFFFF) as u32;
        (high == self.run && position < self.batch).then_some((key, position))
    }

    /// Returns the accounts and the amount of the transfer with the index `position` in a batch.
    #[inline]
    pub(crate) fn transfer(&self, key: BatchKey, position: u32) -> Move {
        self.draw(self.batch_seed(key), position)
    }

    #[inline]
    fn batch_seed(&self, key: BatchKey) -> u64 {
        mix(self.seed ^ (u64::from(key.stream) << 32) ^ u64::from(key.sequence))
    }

    #[inline]
    fn draw(&self, batch_seed: u64, position: u32) -> Move {
        let bits = mix(batch_seed.wrapping_add(u64::from(position)));
        let more = bits.wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let debit = self.choice.draw(bits);
        let credit = match &self.choice {
            // A step of 1 to `count - 1` from the debit account reaches every other account with
            // equal probability.
            Choice::Uniform { count } => {
                let step = 1 + scale((bits >> 32) as u32, count - 1);
                let sum = debit + step;
                if sum < *count { sum } else { sum - count }
            }
            Choice::Zipf { .. } => {
                let drawn = self.choice.draw(mix(bits));
                if drawn != debit {
                    drawn
                } else {
                    (debit + 1) % self.accounts
                }
            }
        };
        Move {
            debit,
            credit,
            amount: 1 + (more >> 32) % AMOUNT_MAX,
        }
    }

    /// Writes the transfers of a batch for `group` into `records`. The buffer must be exactly as long
    /// as the batch.
    pub(crate) fn fill(&self, group: u32, key: BatchKey, records: &mut [u8]) {
        let (records, rest) = records.as_chunks_mut::<RECORD_SIZE>();
        assert!(
            rest.is_empty() && records.len() == self.batch as usize,
            "room for one batch"
        );
        let seed = self.batch_seed(key);
        let constant = transfer_tail();
        for (position, record) in (0u32..).zip(records) {
            let transfer = self.draw(seed, position);
            record[0..16].copy_from_slice(&self.transfer_id(key, position).to_le_bytes());
            record[16..32].copy_from_slice(&account_id(group, transfer.debit).to_le_bytes());
            record[32..48].copy_from_slice(&account_id(group, transfer.credit).to_le_bytes());
            record[48..64].copy_from_slice(&u128::from(transfer.amount).to_le_bytes());
            record[64..128].copy_from_slice(&constant);
        }
    }

    /// Returns the id of one transfer of a chain. The key identifies the load thread that sends the
    /// chain, and the chain's number in that thread.
    pub(crate) fn chain_id(&self, key: BatchKey, event: usize) -> u128 {
        self.transfer_id(key, CHAIN_POSITION + event as u32)
    }

    /// Returns the group, the accounts and the amount of both transfers of a chain. The groups
    /// differ.
    pub(crate) fn chain(&self, key: BatchKey) -> [(u32, Move); CHAIN_EVENTS] {
        let seed = self.batch_seed(key);
        let bits = mix(seed ^ u64::from(CHAIN_POSITION));
        let first = scale(bits as u32, self.groups);
        let step = 1 + scale((bits >> 32) as u32, self.groups - 1);
        let other = (first + step) % self.groups;
        [first, other].map(|group| (group, self.draw(seed, CHAIN_POSITION + group)))
    }

    /// Builds the linked transfers of a chain, each with its group.
    pub(crate) fn chain_transfers(&self, key: BatchKey) -> [(u64, Transfer); CHAIN_EVENTS] {
        let chain = self.chain(key);
        std::array::from_fn(|event| {
            let (group, moved) = chain[event];
            let flags = match event + 1 < CHAIN_EVENTS {
                true => TransferFlags::LINKED,
                false => TransferFlags::NONE,
            };
            let transfer = Transfer::new(self.chain_id(key, event), LEDGER, CODE)
                .between(
                    account_id(group, moved.debit),
                    account_id(group, moved.credit),
                )
                .with_amount(u128::from(moved.amount))
                .with_flags(flags);
            (group.into(), transfer)
        })
    }

    /// Returns whether a stored record equals this transfer of `group`, ignoring its id and
    /// timestamp.
    pub(crate) fn is_stored_as(
        &self,
        group: u32,
        transfer: Move,
        record: &[u8; RECORD_SIZE],
    ) -> bool {
        record[16..32] == account_id(group, transfer.debit).to_le_bytes()
            && record[32..48] == account_id(group, transfer.credit).to_le_bytes()
            && record[48..64] == u128::from(transfer.amount).to_le_bytes()
            && record[64..120] == transfer_tail()[..56]
    }

    /// Fills `records` with consecutive accounts of `group`, beginning with the number `from`.
    pub(crate) fn fill_accounts(&self, group: u32, from: u32, records: &mut [u8]) {
        let (records, rest) = records.as_chunks_mut::<RECORD_SIZE>();
        assert!(rest.is_empty(), "whole accounts");
        for (number, record) in (from..).zip(records) {
            record.fill(0);
            record[0..16].copy_from_slice(&account_id(group, number).to_le_bytes());
            record[112..116].copy_from_slice(&LEDGER.to_le_bytes());
            record[116..118].copy_from_slice(&CODE.to_le_bytes());
        }
    }
}

/// Returns the id of the account with this number in `group`.
#[inline]
pub(crate) fn account_id(group: u32, number: u32) -> u128 {
    (u128::from(group) << 64) | (u128::from(number) + 1)
}

/// Returns the last 64 bytes of a transfer, which are the same in all transfers. Only the ledger and
/// the code are not zero.
fn transfer_tail() -> [u8; 64] {
    let mut tail = [0; 64];
    tail[48..52].copy_from_slice(&LEDGER.to_le_bytes());
    tail[52..54].copy_from_slice(&CODE.to_le_bytes());
    tail
}

/// Mixes 64 bits with the finaliser of SplitMix64, which is a bijection.
#[inline]
pub fn mix(bits: u64) -> u64 {
    foundation::split_mix::mix(bits)
}

#[cfg(test)]
mod tests;
