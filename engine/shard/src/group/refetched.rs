//! Keeps entries that were fetched from peers to fill holes in a damaged log, until they are
//! sealed.
//!
//! These entries exist only in memory on this node. If all replicas are damaged, the first one that
//! is repaired sends its snapshot to the others, and that replaces their logs. The entries kept
//! here are then the last copies of that part of the log.

use std::collections::BTreeMap;

use bytes::Bytes;
use machine::ids::{Index, Term};
use wal::OwnedRecord;

/// The maximum bytes of fetched entries that one group keeps. Further entries are fetched again
/// later, by the backfill of the archived log.
const BYTES_MAX: usize = 16 << 20;

/// The entries that one replica fetched to fill holes in its log, by index.
#[derive(Debug, Default)]
pub(crate) struct Refetched {
    records: BTreeMap<u64, OwnedRecord>,
    bytes: usize,
}

impl Refetched {
    pub(crate) fn keep(&mut self, record: OwnedRecord) {
        self.bytes += size_of::<OwnedRecord>() + record.head.len() + record.payload.len();
        if self.bytes <= BYTES_MAX {
            // Copy the payload, because a slice would pin its entire receive buffer.
            let payload = Bytes::copy_from_slice(&record.payload);
            self.records
                .insert(record.index, OwnedRecord { payload, ..record });
        }
    }

    /// Returns the kept entry at `index` if it has the term `term`. An entry of another term was
    /// superseded.
    pub(crate) fn get(&self, index: Index, term: Term) -> Option<OwnedRecord> {
        let record = self.records.get(&index.0);
        record.filter(|record| record.term == term.0).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_keeps_entries_of_their_own_term_up_to_its_bound() {
        let mut refetched = Refetched::default();
        for index in 1..=20 {
            refetched.keep(OwnedRecord {
                group: 0,
                index,
                term: 2,
                kind: wal::Kind::Entry,
                head: Bytes::new(),
                payload: vec![7; 1 << 20].into(),
                payload_crc: 0,
            });
        }
        let has = |index, term| refetched.get(Index(index), Term(term)).is_some();
        assert!((1..=15).all(|index| has(index, 2) && !has(index, 3)));
        assert!((16..=20).all(|index| !has(index, 2)));
    }
}
