//! Chooses the range of entries that a leader sends in its next `Append`.
//!
//! Followers usually need the same entries, so the range is computed once per call of `Raft::drain` and reused. The
//! range begins at the requested index, is not empty, and stays within the limits of one `Append`.

use crate::config::Config;
use crate::configurations::Configurations;
use crate::message::Runs;
use crate::tail::Tail;
use crate::term_log::TermLog;
use machine::ids::{Index, Term};

/// The parts of the leader's state that building an `Append` needs, borrowed for one drain.
pub(crate) struct View<'a> {
    pub(crate) term: Term,
    pub(crate) commit: Index,
    pub(crate) round: u64,
    pub(crate) log: &'a TermLog,
    pub(crate) configurations: &'a Configurations,
    pub(crate) tail: &'a Tail,
    pub(crate) config: &'a Config,
}

/// The range of entries in the latest `Append` of this drain, kept for other followers that need
/// the same range.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AppendRange {
    /// The first index of the range, or 0 if no range has been chosen yet.
    pub(crate) first: Index,
    pub(crate) last: Index,
    pub(crate) bytes: u64,
    pub(crate) prev_term: Term,
    pub(crate) runs: Runs,
}

impl AppendRange {
    /// Chooses as many entries from `first` on as one `Append` may carry.
    pub(crate) fn fill(&mut self, view: &View<'_>, first: Index) {
        let prev = first.prev();
        let most = Index(prev.0 + u64::from(view.config.max_append_entries));
        let last = view
            .configurations
            .fit(first, view.log.last_index().min(most));
        let (last, mut bytes) = view.tail.fit(first, last, view.config.max_append_bytes);
        let described = view.log.describe(first, last, &mut self.runs);
        if described < last {
            bytes = view.tail.bytes_of(first, described);
        }
        self.first = first;
        self.last = described;
        self.bytes = bytes;
        self.prev_term = view.log.term_at(prev).unwrap_or_default();
    }
}
