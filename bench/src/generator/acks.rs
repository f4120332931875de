//! The acknowledgement log, which records the outcome of every batch that the load has sent.
//!
//! It takes one byte per batch. A batch that was partly refused takes one additional bit per transfer.
//!
//! - A batch is in doubt from the time at which it may have been sent until its reply arrives.
//! - A stream is the sequence of batches from one load thread to one group. Each stream has its own
//!   log, which the final verification compares with the replicas.

use crate::basics::error::ProtocolFault;
use crate::generator::workload::BatchKey;
use ledger::status::{CreateResult, CreateTransferStatus};
use std::collections::BTreeMap;
use zerocopy::FromBytes;

/// The outcome of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Fate {
    /// The batch may have been sent, and no reply has arrived.
    InDoubt = 0,
    /// All transfers of the batch were acknowledged.
    Acknowledged = 1,
    /// Some transfers of the batch were acknowledged, and the others were refused.
    Split = 2,
    /// All transfers of the batch were refused.
    Refused = 3,
}

/// Whether the replicas must have a transfer, given the transfer's outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    /// The transfer was acknowledged, so every replica must have it.
    Present,
    /// The transfer was refused, so no replica may have it.
    Absent,
    /// The outcome is unknown, so either all replicas have the transfer or none does.
    Either,
}

/// The outcomes of the batches that one load thread has sent to one group, in the order in which
/// they were started.
#[derive(Clone, Debug)]
pub(crate) struct StreamLog {
    stream: u16,
    group: u32,
    fates: Vec<Fate>,
    refused: BTreeMap<u32, Positions>,
}

/// A set of indexes of transfers within a batch, stored as a bitmap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Positions {
    bits: Vec<u64>,
}

impl StreamLog {
    /// Returns an empty log for a stream that goes to `group`.
    pub(crate) fn new(stream: u16, group: u32) -> Self {
        Self {
            stream,
            group,
            fates: Vec::new(),
            refused: BTreeMap::new(),
        }
    }

    pub(crate) fn stream(&self) -> u16 {
        self.stream
    }

    pub(crate) fn group(&self) -> u32 {
        self.group
    }

    /// Records a new batch as in doubt, and returns its key.
    pub(crate) fn begin(&mut self) -> BatchKey {
        let sequence =
            u32::try_from(self.fates.len()).expect("four billion batches take longer than a day");
        self.fates.push(Fate::InDoubt);
        BatchKey {
            stream: self.stream,
            sequence,
        }
    }

    /// Returns the key of the batch with this sequence number.
    pub(crate) fn key(&self, sequence: u32) -> BatchKey {
        BatchKey {
            stream: self.stream,
            sequence,
        }
    }

    pub(crate) fn acknowledged(&mut self, sequence: u32) {
        self.fates[sequence as usize] = Fate::Acknowledged;
    }

    pub(crate) fn refused(&mut self, sequence: u32) {
        self.fates[sequence as usize] = Fate::Refused;
    }

    /// Records that the given transfers of a batch were refused, and the others acknowledged.
    pub(crate) fn split(&mut self, sequence: u32, refused: Positions) {
        self.fates[sequence as usize] = Fate::Split;
        self.refused.insert(sequence, refused);
    }

    /// Records the ledger's results for a batch of `batch` transfers, and returns how many were
    /// acknowledged. Calls `refused` with the status of each refused transfer.
    pub(crate) fn answered(
        &mut self,
        sequence: u32,
        results: &[u8],
        batch: u32,
        mut refused: impl FnMut(u32),
    ) -> Result<u64, ProtocolFault> {
        let results = match <[CreateResult]>::ref_from_bytes(results) {
            Ok(whole) if whole.len() == batch as usize => whole,
            _ => {
                return Err(ProtocolFault::Length {
                    found: results.len(),
                    wanted: batch as usize * size_of::<CreateResult>(),
                });
            }
        };
        let created =
            |result: &CreateResult| result.status.get() == CreateTransferStatus::Created.number();
        if results.iter().all(created) {
            self.acknowledged(sequence);
            return Ok(batch.into());
        }
        let mut positions = Positions::none(batch);
        for (position, result) in (0u32..).zip(results) {
            let status = result.status.get();
            if !created(result) && status != CreateTransferStatus::Exists.number() {
                positions.insert(position);
                refused(status);
            }
        }
        let acknowledged = u64::from(batch) - positions.len();
        match acknowledged {
            0 => self.refused(sequence),
            all if all == u64::from(batch) => self.acknowledged(sequence),
            _ => self.split(sequence, positions),
        }
        Ok(acknowledged)
    }

    /// Iterates over all batches and their outcomes, in order.
    pub(crate) fn batches(&self) -> impl Iterator<Item = (BatchKey, Fate)> {
        (0..).zip(&self.fates).map(|(sequence, &fate)| {
            (
                BatchKey {
                    stream: self.stream,
                    sequence,
                },
                fate,
            )
        })
    }

    /// Returns whether the replicas must have, must lack, or may have one transfer of a batch.
    pub(crate) fn due(&self, key: BatchKey, fate: Fate, position: u32) -> Due {
        match fate {
            Fate::InDoubt => Due::Either,
            Fate::Acknowledged => Due::Present,
            Fate::Refused => Due::Absent,
            Fate::Split if self.refused[&key.sequence].contains(position) => Due::Absent,
            Fate::Split => Due::Present,
        }
    }

    /// Counts the transfers by outcome, given that every batch has `batch` transfers.
    pub(crate) fn totals(&self, batch: u32) -> Totals {
        let batch = u64::from(batch);
        let mut totals = Totals::default();
        for (key, fate) in self.batches() {
            match fate {
                Fate::InDoubt => totals.in_doubt += batch,
                Fate::Acknowledged => totals.acknowledged += batch,
                Fate::Refused => totals.refused += batch,
                Fate::Split => {
                    let refused = self.refused[&key.sequence].len();
                    totals.refused += refused;
                    totals.acknowledged += batch - refused;
                }
            }
        }
        totals
    }
}

/// The numbers of transfers by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub acknowledged: u64,
    pub refused: u64,
    /// The number of transfers that got no reply.
    pub in_doubt: u64,
}

impl Positions {
    /// Returns an empty set for a batch of `batch` transfers.
    pub(crate) fn none(batch: u32) -> Self {
        Self {
            bits: vec![0; batch.div_ceil(64) as usize],
        }
    }

    pub(crate) fn insert(&mut self, position: u32) {
        self.bits[(position / 64) as usize] |= 1 << (position % 64);
    }

    pub(crate) fn contains(&self, position: u32) -> bool {
        self.bits[(position / 64) as usize] & (1 << (position % 64)) != 0
    }

    pub(crate) fn len(&self) -> u64 {
        self.bits
            .iter()
            .map(|word| u64::from(word.count_ones()))
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_transfer_has_its_fate() {
        let mut log = StreamLog::new(3, 0);
        let keys: Vec<BatchKey> = (0..4).map(|_| log.begin()).collect();
        log.acknowledged(0);
        log.refused(1);
        let mut refused = Positions::none(100);
        refused.insert(0);
        refused.insert(99);
        log.split(2, refused);
        let dues: Vec<Vec<Due>> = log
            .batches()
            .zip(&keys)
            .map(|((key, fate), expected)| {
                assert_eq!(key, *expected);
                [0, 50, 99]
                    .map(|position| log.due(key, fate, position))
                    .to_vec()
            })
            .collect();
        assert_eq!(dues[0], [Due::Present; 3]);
        assert_eq!(dues[1], [Due::Absent; 3]);
        assert_eq!(dues[2], [Due::Absent, Due::Present, Due::Absent]);
        assert_eq!(dues[3], [Due::Either; 3]);
        assert_eq!(
            log.totals(100),
            Totals {
                acknowledged: 198,
                refused: 102,
                in_doubt: 100
            }
        );
    }
}
