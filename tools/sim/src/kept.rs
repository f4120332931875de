//! The state that a replica had made durable, which must survive a restart.

use machine::ids::{Index, NodeId};
use raft::config::Damage;
use raft::raft::Raft;

use crate::seen::Seen;

/// The state that one replica knew to be durable.
#[derive(Debug, Default)]
pub(crate) struct Kept {
    pub(crate) term: u64,
    pub(crate) vote: Option<NodeId>,
    /// The last durable entry: index and term.
    last: (u64, u64),
    /// The durable entries beyond the replica's commit index: the index of the first, and the term of each.
    open: (u64, Vec<u64>),
    /// True if the replica lost its votes with its disk, and its group has not yet confirmed that
    /// it may vote again.
    pub(crate) has_lost_votes: bool,
}

impl Kept {
    /// Records the replica's current durable state.
    pub(crate) fn note(&mut self, raft: &Raft, is: Seen) {
        // A replica that lost its votes does not know whom it voted for. An election may have counted
        // that vote, so the checker keeps the vote that it recorded earlier.
        if raft.damage() == Damage::Votes || raft.is_unconfirmed() {
            self.has_lost_votes = true;
        } else if is.keeps_vote {
            (self.term, self.vote, self.has_lost_votes) = (is.term, is.vote, false);
        } else if raft.damage() == Damage::Entries {
            // A replica writes its vote again when it has repaired its log. The checker may therefore
            // never see the vote as durable, and treats it as lost.
            self.has_lost_votes = true;
        }
        let term_at = |index| raft.term_at(Index(index)).map(|term| term.0);
        let last = if is.is_vacant { 0 } else { is.durable };
        self.last = (last, term_at(last).unwrap_or(0));
        let (first, terms) = &mut self.open;
        *first = is.commit + 1;
        terms.clear();
        terms.extend((*first..=is.durable).map_while(term_at));
    }

    /// Returns whether a snapshot of committed entries has replaced a conflicting log (Raft paper,
    /// section 7). The snapshot may be durable before the replica learns that, and power may fail
    /// in between.
    pub(crate) fn is_replaced(&self, committed: &[u64], raft: &Raft) -> bool {
        let snapshot = raft.first_index().prev();
        let (first, terms) = &self.open;
        let nth = |list: &[u64], first: u64| {
            let at = snapshot.0.checked_sub(first)?;
            list.get(at as usize).copied()
        };
        let (held, agreed) = (nth(terms, *first), nth(committed, 1));
        let is = raft.term_at(snapshot).map(|term| term.0);
        held.is_some() && held != agreed && agreed == is
    }

    /// Checks that the restarted replica has the recorded term, vote and entries. If `is_excused` is true, the
    /// entries are not checked. The error names what is missing, with the old and the new value.
    pub(crate) fn is_in(
        &self,
        raft: &Raft,
        is_excused: bool,
    ) -> Result<(), (&'static str, u64, u64)> {
        if raft.term().0 < self.term {
            return Err(("term", self.term, raft.term().0));
        }
        if raft.term().0 == self.term && self.vote.is_some() && raft.vote() != self.vote {
            let number = |vote: Option<NodeId>| vote.map_or(0, |node| u64::from(node.0));
            return Err(("vote", number(self.vote), number(raft.vote())));
        }
        if is_excused {
            return Ok(());
        }
        let (index, term) = self.last;
        if raft.last_index().0 < index {
            return Err(("last entry", index, raft.last_index().0));
        }
        match raft.term_at(Index(index)) {
            Some(is) if is.0 != term => Err(("last entry's term", term, is.0)),
            _ => Ok(()),
        }
    }
}
