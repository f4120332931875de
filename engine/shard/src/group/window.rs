//! The window, which keeps the newest entries of one group in memory.
//!
//! It holds all entries that are not yet applied or not yet durable, and some older ones for
//! followers that lag slightly.
//!
//! - The indexes are contiguous.
//! - An entry is evicted only when it is both applied and durable on this node. After that it is
//!   read from the log.
//! - A conflicting suffix is removed before its replacement is appended.

use std::collections::VecDeque;

use machine::ids::Index;

use crate::group::entry::Entry;

/// The newest log entries of one group, in memory.
#[derive(Debug)]
pub struct Window {
    /// The index of the oldest entry, or of the next entry to be appended if the window is empty.
    first: Index,
    entries: VecDeque<Entry>,
    bytes: usize,
}

impl Window {
    /// Creates an empty window whose first entry will have the index `first`.
    #[must_use]
    pub(crate) fn starting_at(first: Index) -> Self {
        Self {
            first,
            entries: VecDeque::new(),
            bytes: 0,
        }
    }

    /// Returns the index of the oldest entry in the window.
    #[must_use]
    pub fn first(&self) -> Index {
        self.first
    }

    /// Returns the index of the newest entry, or the index before `first` if the window is empty.
    #[must_use]
    pub fn last(&self) -> Index {
        Index(self.first.0 + self.entries.len() as u64 - 1)
    }

    /// Returns the bytes that the entries occupy, including a fixed overhead per entry.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the entry at `index` if it is in the window.
    #[must_use]
    pub fn get(&self, index: Index) -> Option<&Entry> {
        let offset = index.0.checked_sub(self.first.0)?;
        self.entries.get(usize::try_from(offset).ok()?)
    }

    /// Appends the entry that follows the newest one.
    ///
    /// # Panics
    /// If the entry's index does not directly follow the newest one.
    pub(crate) fn push(&mut self, entry: Entry) {
        if self.entries.is_empty() && entry.index > self.first {
            self.first = entry.index;
        }
        assert_eq!(
            entry.index,
            self.last().next(),
            "entries of a window are contiguous"
        );
        self.bytes += cost(&entry);
        self.entries.push_back(entry);
    }

    /// Removes the entry at `index` and all later ones.
    pub(crate) fn cut(&mut self, index: Index) {
        while self.last() >= index {
            let Some(entry) = self.entries.pop_back() else {
                self.first = index;
                break;
            };
            self.bytes -= cost(&entry);
        }
    }

    /// Evicts the oldest entries, but none after `upto`, until at most `keep_bytes` remain. Returns
    /// the number of bytes freed.
    pub(crate) fn trim(&mut self, upto: Index, keep_bytes: usize) -> usize {
        let before = self.bytes;
        while self.bytes > keep_bytes && self.first <= upto {
            let Some(entry) = self.entries.pop_front() else {
                break;
            };
            self.bytes -= cost(&entry);
            self.first = entry.index.next();
        }
        before - self.bytes
    }
}

/// Returns the bytes of memory that an entry occupies.
fn cost(entry: &Entry) -> usize {
    size_of::<Entry>() + entry.payload.len()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use machine::ids::Term;

    use super::*;
    use crate::group::entry::EntryHead;

    fn entry(index: u64, term: u64) -> Entry {
        Entry {
            index: Index(index),
            term: Term(term),
            head: EntryHead::command(Index(0), 0, 0, 0, 1),
            payload: Bytes::from_static(&[7; 100]),
            payload_crc: 0,
        }
    }

    #[test]
    fn keeps_a_contiguous_run() {
        let mut window = Window::starting_at(Index(1));
        assert_eq!(window.last(), Index(0));
        for index in 1..=5 {
            window.push(entry(index, 1));
        }
        let one = cost(&entry(1, 1));
        assert_eq!(
            (window.first(), window.last(), window.bytes()),
            (Index(1), Index(5), 5 * one)
        );
        window.cut(Index(4));
        assert_eq!(window.last(), Index(3));
        window.push(entry(4, 2));
        assert_eq!(window.get(Index(4)).map(|e| e.term), Some(Term(2)));
        assert_eq!(window.trim(Index(2), 0), 2 * one);
        assert_eq!(
            (window.first(), window.get(Index(2)).is_none()),
            (Index(3), true)
        );
        assert_eq!(window.trim(Index(9), one + 50), one);
        assert_eq!(window.first(), Index(4));
    }

    #[test]
    fn cutting_everything_leaves_an_empty_window() {
        let mut window = Window::starting_at(Index(3));
        window.push(entry(3, 1));
        window.cut(Index(2));
        assert_eq!((window.first(), window.bytes()), (Index(2), 0));
        window.push(entry(2, 2));
        assert_eq!(window.last(), Index(2));
    }

    #[test]
    #[should_panic(expected = "contiguous")]
    fn a_gap_is_our_bug() {
        let mut window = Window::starting_at(Index(1));
        window.push(entry(1, 1));
        window.push(entry(3, 1));
    }
}
