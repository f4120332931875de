//! Keeps what one query has found in old history, from one attempt at the query to the next.
//!
//! Old history never changes, so these results stay true. Because of them, each attempt gets further than
//! the one before, even if the query reads more pages than the cache holds.

use core::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;

/// The memory that keeping a record or a step takes, besides its content.
pub(crate) const OVERHEAD_BYTES: usize = 64;

/// A record's position and its entry.
type Entry = (u64, Vec<u8>);

/// The state of a search. It holds the wanted key (if any), the next row, and whether the search goes backwards.
pub(crate) type Cursor = (Option<Vec<u8>>, usize, bool);

/// The result of one step of a search.
#[derive(Clone)]
pub(crate) struct Step {
    /// The rows that may have a wanted record, in ascending order.
    pub(crate) rows: Vec<usize>,
    /// The row from which the search continues after this step.
    pub(crate) next: usize,
}

#[derive(Default)]
pub(crate) struct Loaded {
    /// The entries in the order of their arrival, in segments of doubling sizes. None ever moves, so more can
    /// be added while a query borrows the earlier ones.
    segments: [OnceCell<Vec<OnceCell<Entry>>>; 32],
    /// The segment and the offset of each row's entry.
    places: RefCell<BTreeMap<usize, (usize, usize)>>,
    steps: RefCell<BTreeMap<Cursor, Step>>,
    bytes: Cell<usize>,
}

impl Loaded {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.get()
    }

    pub(crate) fn entry(&self, row: usize) -> Option<&Entry> {
        let (segment, offset) = *self.places.borrow().get(&row)?;
        self.segments[segment].get()?[offset].get()
    }

    /// Stores the encoded record of a row, which must not be stored yet.
    pub(crate) fn keep_entry(&self, row: usize, entry: Entry) -> &Entry {
        let mut places = self.places.borrow_mut();
        let number = places.len() + 1;
        let segment = number.ilog2() as usize;
        let offset = number - (1 << segment);
        places.insert(row, (segment, offset));
        self.bytes
            .update(|bytes| bytes + entry.1.len() + OVERHEAD_BYTES);
        let cells = self.segments[segment].get_or_init(|| vec![OnceCell::new(); 1 << segment]);
        cells[offset].get_or_init(|| entry)
    }

    pub(crate) fn step(&self, cursor: &Cursor) -> Option<Step> {
        self.steps.borrow().get(cursor).cloned()
    }

    pub(crate) fn keep_step(&self, cursor: Cursor, step: Step) {
        let size = cursor.0.as_ref().map_or(0, Vec::len) + size_of_val(&step.rows[..]);
        self.bytes.update(|bytes| bytes + size + OVERHEAD_BYTES);
        self.steps.borrow_mut().insert(cursor, step);
    }
}
