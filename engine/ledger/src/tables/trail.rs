//! Stores the records of the audit trail in rows of the transfer table, so that they reach chapters,
//! backups and the object store as transfers do.
//!
//! A record takes consecutive rows, and its position is the number of its first row plus 1. These
//! rows have no id and do not count against the limit on transfers, so appending cannot fail.

use rkyv::{Archive, Deserialize, Serialize};
use rules::trail::{self, Entry, Event, Hash, Head};
use zerocopy::FromBytes;

use crate::chapter::event_row::{EventRow, TRAIL_BYTES};
use crate::records::row::TransferRow;
use crate::tables::transfer_table::TransferTable;

const _: () = assert!(size_of::<Head>() <= TRAIL_BYTES);

#[derive(Clone, Copy, Debug, Default, Archive, Serialize, Deserialize)]
pub(crate) struct TrailEnd {
    /// The hash of the newest record.
    pub(crate) hash: Hash,
    /// The position of the newest record, or 0.
    pub(crate) position: u64,
    /// The position of the newest record that contains a version of the rules, or 0.
    pub(crate) version_position: u64,
    /// The time of the newest record.
    time: u64,
}

impl TrailEnd {
    /// Appends an audit record. `version` is the version of the rules that the record is about, or
    /// that judged its event.
    pub(crate) fn append(
        &mut self,
        table: &mut TransferTable,
        version: u64,
        at: u64,
        entry: &Entry,
    ) {
        let mut head = Head::default();
        // Answering a transaction request need not advance the clock, so `at` can decrease. Readers rely on record
        // times never decreasing.
        self.time = self.time.max(at);
        head.position.set(table.len() as u64 + 1);
        head.previous.set(self.position);
        head.previous_version.set(self.version_position);
        head.time.set(self.time);
        head.version.set(version);
        head.previous_hash = self.hash;
        let record = entry.encode(head);
        for (nth, bytes) in record.chunks(TRAIL_BYTES).enumerate() {
            table.push_trail(EventRow::trail(bytes, nth == 0, table.last_timestamp()));
        }
        (self.hash, self.position) = (trail::hash(&record), head.position.get());
        if matches!(entry.event, Event::Version { .. }) {
            self.version_position = self.position;
        }
    }
}

impl TransferTable {
    /// Returns the head of the record at this position, or `None` if no record begins there.
    pub(crate) fn trail_head(&self, position: u64) -> Option<Head> {
        let row = position
            .checked_sub(1)
            .filter(|row| *row < self.len() as u64)?;
        let row = self.event(TransferRow(row));
        let (head, _) = Head::read_from_prefix(row.trail_bytes()).ok()?;
        let rows = (head.bytes.get() as usize).div_ceil(TRAIL_BYTES) as u64;
        // Links must point backwards, so that a chapter that was corrupted after its verification
        // cannot cause a cycle.
        let is_sound = head.position == position
            && head.previous < position
            && head.previous_version < position
            && position - 1 + rows <= self.len() as u64;
        (row.begins_trail_record() && is_sound).then_some(head)
    }

    /// Returns whether the audit record at this position has a lost row. Only losses that an operator has accepted
    /// count.
    pub(crate) fn is_trail_record_lost(&self, position: u64) -> bool {
        let Some(first) = (position as usize).checked_sub(1) else {
            return false;
        };
        let has_lost_row = |head: Head| {
            let rows = (head.bytes.get() as usize).div_ceil(TRAIL_BYTES);
            (first..first + rows).any(|row| self.is_lost(row))
        };
        self.is_lost(first)
            || self.last_loss().is_some() && self.trail_head(position).is_some_and(has_lost_row)
    }

    /// Appends the part of a record that lies in its `nth` row to `out`. Returns false if the record
    /// has no such row.
    pub(crate) fn read_trail(&self, head: &Head, nth: usize, out: &mut Vec<u8>) -> bool {
        let left = (head.bytes.get() as usize).saturating_sub(nth * TRAIL_BYTES);
        if left > 0 {
            let row = self.event(TransferRow(head.position.get() - 1 + nth as u64));
            out.extend_from_slice(&row.trail_bytes()[..left.min(TRAIL_BYTES)]);
        }
        left > 0
    }
}
