//! Entries from peers that fill holes of the log in memory only, kept until they are sealed.
//!
//! - Where all replicas are damaged, the first one that is complete sends its state to the others, which replaces their logs:
//!   these copies are then the last ones of the history.

use std::collections::BTreeMap;

use bytes::Bytes;
use raft::ids::{Index, Term};
use wal::OwnedRecord;

/// Bytes that one group keeps; later entries are left to backfill.
const BYTES_MAX: usize = 16 << 20;

/// One per replica.
#[derive(Debug, Default)]
pub(crate) struct Refetched {
    records: BTreeMap<u64, OwnedRecord>,
    bytes: usize,
}

impl Refetched {
    pub(crate) fn keep(&mut self, record: OwnedRecord) {
        self.bytes += size_of::<OwnedRecord>() + record.head.len() + record.payload.len();
        if self.bytes <= BYTES_MAX {
            // A slice would hold its whole receive buffer.
            let payload = Bytes::copy_from_slice(&record.payload);
            self.records
                .insert(record.index, OwnedRecord { payload, ..record });
        }
    }

    /// The entry, unless one of another term has superseded it.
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
