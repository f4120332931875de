//! The terms of the entries that a damaged log showed around its holes when it was read.
//!
//! They were one log, so each precedes the later ones in any log that has those (log matching, Raft paper, 5.3). That stays
//! true whatever is written here afterwards.

use raft::ids::{EntryId, Index, Term};

/// Entries of one term without a hole.
#[derive(Clone, Copy, Debug)]
struct Run {
    first: Index,
    last: EntryId,
}

/// One per replica; empty without a loss.
#[derive(Clone, Debug, Default)]
pub(crate) struct ShownTerms {
    runs: Vec<Run>,
}

impl ShownTerms {
    /// Adds an entry, which supersedes those from its index on.
    pub(crate) fn push(&mut self, id: EntryId) {
        self.cut(id.index);
        match self.runs.last_mut() {
            Some(run) if run.last.term == id.term && run.last.index.next() == id.index => {
                run.last = id;
            }
            _ => self.runs.push(Run {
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

    /// Puts the entries before the first hole in front.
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

    /// The term of the entry at `index` in any log that has `end`, if both were shown.
    pub(crate) fn leading_to(&self, index: Index, end: EntryId) -> Option<Term> {
        let has_end = self.term_at(end.index) == Some(end.term);
        self.term_at(index).filter(|_| has_end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn id((index, term): (u64, u64)) -> EntryId {
        EntryId {
            index: Index(index),
            term: Term(term),
        }
    }

    #[test]
    fn only_what_stood_in_one_log_with_an_end_leads_to_it() {
        let mut shown = ShownTerms::default();
        for entry in [(5, 2), (6, 2), (7, 2), (8, 2), (7, 3), (9, 4)] {
            shown.push(id(entry));
        }
        shown.prepend([(2, 1), (3, 1)].map(id).into_iter());
        let terms = |end| (1..=9).map(move |index| (Index(index), id(end)));
        let found = terms((9, 4)).map(|(index, end)| shown.leading_to(index, end));
        let found: Vec<u64> = found.map(|term| term.map_or(0, |term| term.0)).collect();
        assert_eq!(found, [0, 1, 1, 0, 2, 2, 3, 0, 4]);
        for superseded_or_unknown in [(8, 2), (7, 2), (9, 5), (4, 1)] {
            let mut asked = terms(superseded_or_unknown);
            assert!(asked.all(|(index, end)| shown.leading_to(index, end).is_none()));
        }
    }
}
