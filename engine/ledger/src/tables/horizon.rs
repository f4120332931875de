//! The horizon is the row at which old history ends.
//!
//! When a log entry is applied, the only old rows that it can read are the *prefetched* rows, which the leader has put
//! into the log ahead of that entry.
//!
//! - The horizon and the prefetched rows change no reply, timestamp or digest, unless rows are lost. The leader then
//!   also prefetches the ids that lead to lost rows.
//! - Prefetched rows never become stale, so they may stay until the next prefetch replaces them.
//! - Read requests are not limited to the prefetched rows. They see all old history through [`Reader`].

use core::cell::Cell;
use core::ops::{Deref, DerefMut, RangeInclusive};
use std::collections::{BTreeMap, BTreeSet};

use journal::PageCache;
use journal::tiering::Tiering;
use journal::volumes::reader::Reader;
use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::chapter::event_row::{EventRow, RowKind};
use crate::tables::outcomes::Ended;
use crate::volumes::old_chapter::OldEvents;
use crate::volumes::row_format::EventFormat;

/// The operation of a log entry that carries old rows which the next command may need. The payload is one byte and an
/// array of rows. The byte is 1 if the rows are added to those of the previous entry.
pub(crate) const RECALL: u8 = 227;

/// A row from below the horizon, in the form in which log entries and snapshots store prefetched rows.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct PrefetchedRow {
    pub(crate) row: U64,
    /// How a pending transfer has ended, as an [`Ended`] cast to a number. Any other row has 0.
    pub(crate) outcome: U64,
    pub(crate) event: EventRow,
}

impl PrefetchedRow {
    /// The row number of a record that carries only a lost id.
    const LOST: u64 = u64::MAX;

    /// Returns the record which says that the row with this id, or the row that ended this pending transfer, may be lost.
    pub(crate) fn of_lost_id(id: u128) -> Self {
        Self {
            row: Self::LOST.into(),
            outcome: 0.into(),
            event: EventRow::spent(id, 0),
        }
    }
}

/// A group's view of the history below its horizon.
pub(crate) struct OldRows {
    tiering: Tiering,
    /// The group's row count at the time when a reservation of a cross-group transaction was last made
    /// or ended. It is meaningful only once the group has a horizon.
    pub(crate) promised_at: u64,
    /// True if this replica has applied the group's whole log, and no cross-group transaction in it has used
    /// reservations.
    pub(crate) has_never_promised: bool,
    prefetched: BTreeMap<usize, PrefetchedRow>,
    ids: BTreeMap<u128, usize>,
    /// The timestamps of the prefetched transfers.
    timestamps: BTreeMap<u64, usize>,
    lost_ids: BTreeSet<u128>,
    /// True while a read runs, and false while an entry is applied.
    pub(crate) is_reading: Cell<bool>,
}

impl Deref for OldRows {
    type Target = Tiering;

    #[inline]
    fn deref(&self) -> &Tiering {
        &self.tiering
    }
}

impl DerefMut for OldRows {
    fn deref_mut(&mut self) -> &mut Tiering {
        &mut self.tiering
    }
}

impl OldRows {
    pub(crate) fn new(row_bits: Option<u32>) -> Self {
        Self {
            tiering: Tiering::new(&EventFormat, PageCache::new(0), row_bits.unwrap_or(0)),
            promised_at: 0,
            has_never_promised: true,
            prefetched: BTreeMap::new(),
            ids: BTreeMap::new(),
            timestamps: BTreeMap::new(),
            lost_ids: BTreeSet::new(),
            is_reading: Cell::new(false),
        }
    }

    /// If this row is lost and an operator has accepted the loss, returns the end of the range of lost rows that
    /// contains it.
    pub(crate) fn end_of_loss(&self, row: usize) -> Option<usize> {
        let end = self.losses.end_around(self.reader.chapter_of(row))?;
        Some(self.reader.first_row_of(end))
    }

    /// Returns whether the group has lost rows, and all of them come before this row.
    pub(crate) fn is_after_all_losses(&self, row: usize) -> bool {
        let end = self.losses.all().map(|lost| lost.end.get()).max();
        end.is_some_and(|end| end <= self.reader.chapter_of(row))
    }

    /// Returns the reader, unless an entry is being applied.
    #[inline]
    pub(crate) fn reading(&self) -> Option<&Reader> {
        self.is_reading.get().then_some(&self.reader)
    }

    pub(crate) fn forget_prefetched(&mut self) {
        self.prefetched.clear();
        self.ids.clear();
        self.timestamps.clear();
        self.lost_ids.clear();
    }

    /// Adds a prefetched row. A row at or above the horizon is ignored, because the transfer table
    /// still has it.
    pub(crate) fn add_prefetched(&mut self, prefetched: &PrefetchedRow) {
        let (row, fields) = (prefetched.row.get() as usize, prefetched.event.fields());
        if prefetched.row.get() == PrefetchedRow::LOST {
            self.lost_ids.insert(fields.id.get());
        } else if row < self.rows() {
            self.prefetched.insert(row, *prefetched);
            if prefetched.event.has_id() {
                self.ids.insert(fields.id.get(), row);
            }
            if prefetched.event.kind() == RowKind::Transfer {
                self.timestamps.insert(fields.timestamp.get(), row);
            }
        }
    }

    pub(crate) fn all_prefetched(&self) -> impl Iterator<Item = PrefetchedRow> {
        let lost = self.lost_ids.iter().copied().map(PrefetchedRow::of_lost_id);
        self.prefetched.values().copied().chain(lost)
    }

    #[inline]
    pub(crate) fn has_lost_ids(&self) -> bool {
        !self.lost_ids.is_empty()
    }

    /// Returns whether the leader has found that this id leads to lost rows. A row that has the id takes precedence.
    #[inline]
    pub(crate) fn is_lost_id(&self, id: u128) -> bool {
        self.has_lost_ids() && self.lost_ids.contains(&id)
    }

    #[inline]
    pub(crate) fn prefetched_id(&self, id: u128) -> Option<usize> {
        self.ids.get(&id).copied()
    }

    pub(crate) fn has_prefetched_ids(&self, ids: RangeInclusive<u128>) -> bool {
        self.ids.range(ids).next().is_some()
    }

    pub(crate) fn has_prefetched_timestamp(&self, timestamp: u64) -> bool {
        self.timestamps.contains_key(&timestamp)
    }

    pub(crate) fn prefetched_outcome(&self, row: usize) -> Option<Ended> {
        Ended::from_number(self.prefetched.get(&row)?.outcome.get())
    }

    /// Returns a row that is in no mapped chapter. If the row is not cached or not prefetched, it
    /// returns the spent id 0 as a placeholder.
    #[cold]
    pub(crate) fn row(&self, row: usize) -> EventRow {
        let found = match self.reading() {
            Some(reader) => reader
                .chapter_of_row(row)
                .and_then(|chapter| chapter.row(row)),
            None => self.prefetched.get(&row).map(|prefetched| prefetched.event),
        };
        found.unwrap_or_else(|| EventRow::spent(0, 0))
    }
}
