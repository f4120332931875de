//! Remembers the terms of the entries that were found around the holes of a damaged log at startup.
//!
//! These entries once belonged to one log. By the log matching property (Raft paper, 5.3), any log
//! that contains one of them also contains the earlier ones. That stays true whatever this node
//! writes afterwards, so it can use them to repair the log of a peer.

use machine::ids::{EntryId, Index, Term};

/// A run of consecutive entries with the same term.
#[derive(Clone, Copy, Debug)]
struct TermRun {
    first: Index,
    last: EntryId,
}

/// The terms of the entries that were found in one replica's damaged log. It is empty if the
/// replica lost nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct ShownTerms {
    runs: Vec<TermRun>,
}

impl ShownTerms {
    /// Adds an entry, which supersedes all recorded entries from its index on.
    pub(crate) fn push(&mut self, id: EntryId) {
        self.cut(id.index);
        match self.runs.last_mut() {
            Some(run) if run.last.term == id.term && run.last.index.next() == id.index => {
                run.last = id;
            }
            _ => self.runs.push(TermRun {
                first: id.index,
                last: id,
            }),
        }
    }

    /// Forgets `index` and everything after it.
    pub(crate) fn cut(&mut self, index: Index) {
        while self.runs.pop_if(|run| run.first >= index).is_some() {}
        if let Some(run) = self.runs.last_mut() {
            run.last.index = run.last.index.min(index.prev());
        }
    }

    /// Inserts the entries that precede the first hole before the recorded ones.
    pub(crate) fn prepend(&mut self, entries: impl Iterator<Item = EntryId>) {
        let behind = std::mem::take(&mut self.runs);
        if let Some(next) = behind.first() {
            entries.for_each(|id| self.push(id));
            self.cut(next.first);
            self.runs.extend(behind);
        }
    }

    fn term_at(&self, index: Index) -> Option<Term> {
        let run = (self.runs).get(self.runs.partition_point(|run| run.last.index < index))?;
        (run.first <= index).then_some(run.last.term)
    }

    /// Returns the term that the entry at `index` has in any log that contains `end`. Returns
    /// `None` unless both entries were found in the damaged log.
    pub(crate) fn leading_to(&self, index: Index, end: EntryId) -> Option<Term> {
        let has_end = self.term_at(end.index) == Some(end.term);
        self.term_at(index).filter(|_| has_end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn id(index: u64, term: u64) -> EntryId {
        EntryId {
            index: Index(index),
            term: Term(term),
        }
    }

    #[test]
    fn only_what_stood_in_one_log_with_an_end_leads_to_it() {
        let mut shown = ShownTerms::default();
        for (index, term) in [(5, 2), (6, 2), (7, 2), (8, 2), (7, 3), (9, 4)] {
            shown.push(id(index, term));
        }
        shown.prepend([id(2, 1), id(3, 1)].into_iter());
        let terms = |end: (u64, u64)| (1..=9).map(move |index| (Index(index), id(end.0, end.1)));
        let found = terms((9, 4)).map(|(index, end)| shown.leading_to(index, end));
        let found: Vec<u64> = found.map(|term| term.map_or(0, |term| term.0)).collect();
        assert_eq!(found, [0, 1, 1, 0, 2, 2, 3, 0, 4]);
        for superseded_or_unknown in [(8, 2), (7, 2), (9, 5), (4, 1)] {
            let mut queried = terms(superseded_or_unknown);
            assert!(queried.all(|(index, end)| shown.leading_to(index, end).is_none()));
        }
    }
}
