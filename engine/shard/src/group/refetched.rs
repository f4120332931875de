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
