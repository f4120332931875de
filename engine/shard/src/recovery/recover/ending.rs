//! Decides the state of a group after all its records were read.

use super::{Overtaken, Recovering, worse};
use crate::group::shown_terms::ShownTerms;
use crate::mutants::{Mutant, is_planted};
use raft::config::{Damage, Restored};
use raft::effects::HardState;
use raft::ids::{EntryId, Index, NodeId, Term};
use raft::membership::Membership;
use raft::state_machine::StateMachine;
use wal::marks::{GroupLoss, GroupMark};

impl<M: StateMachine> Recovering<M> {
    /// The first entry that does not count any more, since something before it is lost.
    #[must_use]
    pub fn first_lost(&self) -> Option<Index> {
        self.losses.first()
    }

    /// Compares the log with the marks beside it, after all was read. The marks include everything that this replica
    /// promised, so they decide what damage left open. `lacks_end`: only they have the position of the log's end.
    pub fn compare(&mut self, mark: Option<&GroupMark>, lacks_end: bool) {
        if is_planted(Mutant::EndNotMissed) {
            return;
        }
        let Some(mark) = mark else {
            if lacks_end {
                self.damage = Damage::Votes;
            } else if let Some(end) = self.recorded_end.filter(|_| self.damage != Damage::Votes) {
                // Messages wait for the hard state that ends a loss, so nothing beyond this end was promised.
                self.end_at(end);
            } else if self.hard_state.damage == Damage::None
                && !self.is_ambiguous
                && !self.is_adrift
            {
                // Without complete marks, the entries behind a loss still show where the log ended, unless something was
                // written since the loss was found.
                self.lost_end = self.shown_end;
            }
            return;
        };
        let vote = (mark.vote > 0).then_some(NodeId(mark.vote));
        let state = HardState {
            term: Term(mark.term),
            vote,
        };
        if state.term >= self.hard_state.state.term && state != self.hard_state.state {
            self.hard_state.state = state;
            self.is_restated = true;
        }
        // A snapshot of its own may have followed since.
        let base = self.hard_state.base.map_or(0, |base| base.last.index.0);
        if mark.base > base {
            // The log has no record that a peer's state replaced it.
            self.damage = Damage::Votes;
            return;
        }
        let stood = EntryId {
            term: Term(mark.last_term),
            index: Index(mark.last_index),
        };
        if self.is_ambiguous && stood.term > self.log.last_id().term {
            // What another leader had this replica write instead is lost, and with it what it took the place of.
            let next = self.applied.index.next();
            self.losses.lose(next);
            self.cut(next);
        }
        let marked = match mark.loss {
            GroupLoss::Nothing => Damage::None,
            GroupLoss::EntriesUptoLast | GroupLoss::Entries => Damage::Entries,
            GroupLoss::Votes => Damage::Votes,
        };
        if mark.loss == GroupLoss::Entries || worse(self.hard_state.damage, marked) == Damage::Votes
        {
            // An older loss of unknown extent, which no leader has made good yet.
            self.damage = worse(self.damage, marked);
            return;
        }
        self.end_at(stood);
    }

    /// The replica promised no entry beyond this one.
    fn end_at(&mut self, end: EntryId) {
        let last = self.log.last_id().max(self.applied);
        let is_whole = self.losses.first().is_none() && !self.is_adrift && last >= end;
        self.lost_end = Some(end);
        self.damage = if is_whole {
            Damage::None
        } else {
            Damage::Entries
        };
    }

    /// A second reading stops at the first loss: only the first one saw where the log ended.
    pub(crate) fn take_end_of(&mut self, first: &Self) {
        self.shown_end = first.shown_end.filter(|_| !first.is_adrift);
        self.recorded_end = first.recorded_end;
        self.shown_terms = first.shown_terms.clone();
    }

    /// Whether the newest hard state has a lost end, or lacks one, that does not fit this damage.
    pub(crate) fn outdates_loss(&self, damage: Damage) -> bool {
        let end = self.lost_end.filter(|_| damage == Damage::Entries);
        self.hard_state.damage == Damage::Entries && end != self.recorded_end
    }

    /// The entries that are not known to be committed and those behind a loss, unless others may have superseded them.
    pub(crate) fn take_shown_terms(&mut self) -> ShownTerms {
        if self.is_ambiguous || self.is_adrift {
            return ShownTerms::default();
        }
        let mut shown = std::mem::take(&mut self.shown_terms);
        shown.prepend(self.tail.iter().map(|entry| EntryId {
            term: entry.term,
            index: entry.index,
        }));
        shown
    }

    /// Where the log ended before it was damaged, if that is known.
    #[must_use]
    pub fn lost_end(&self) -> Option<EntryId> {
        self.lost_end
    }

    /// Applies the operator's statements: the disk forgot promises, or lost entries count as never promised.
    ///
    /// `is_accepted` ignores the other replicas. A shard therefore passes false, and accepts a loss
    /// only after it has compared its log with theirs.
    pub fn is_told(&mut self, is_rejoining: bool, is_accepted: bool) {
        if is_rejoining {
            self.damage = Damage::Votes;
        }
        if is_accepted {
            self.accept();
        }
    }

    /// What is lost counts as never promised: the log ends before it.
    fn accept(&mut self) {
        self.is_accepted = true;
    }

    /// Whether term and vote are newer than in the log, and must be written there.
    #[must_use]
    pub fn is_restated(&self) -> bool {
        self.is_restated
    }

    /// What the log holds must be read again, into the snapshot's state: more was applied than it holds.
    #[must_use]
    pub fn is_doubtful(&self) -> bool {
        self.is_doubtful
    }

    /// Entries up to here do not count: a state took their place.
    #[must_use]
    pub fn overtaken_upto(&self) -> Option<Index> {
        self.overtaken
    }

    /// A log that does not lead up to the state begins behind it.
    fn reach(&mut self) {
        let reaches = self.log.term_at(self.applied.index) == Some(self.applied.term);
        if !reaches {
            // The log ended before the snapshot, or does not lead to it. Only a base recorded in the log is certain to be
            // of this replica's own log: a peer's snapshot may be here before the log has its base.
            let base = self.hard_state.base.map(|base| base.last);
            let is_own = base == Some(self.applied) && !self.is_ambiguous;
            if !is_own {
                self.overtaken = Some(self.applied.index);
            }
            self.restart(self.applied);
        }
    }

    /// What the log shows of this group and does not count, once all of it was read: entries up to this one, or all of them when the group's log
    /// ends there.
    #[must_use]
    pub fn overtaken(&mut self) -> Option<Overtaken> {
        self.reach();
        let upto = self.overtaken?;
        Some(if self.log.last_index() > upto {
            Overtaken::Upto(upto)
        } else {
            Overtaken::All
        })
    }

    /// The state for the group's core, after the whole log was read. `initial` is the configuration of a new group; `held`
    /// the first entry that can be read from the log, if any.
    pub fn restored(&mut self, initial: &Membership, held: Option<Index>) -> Restored {
        self.reach();
        // The configuration is known as of the snapshot: the log begins no earlier than behind the last change before.
        let changed = self
            .configurations
            .iter()
            .rposition(|(at, _)| *at <= self.snapshot.index);
        if let Some(changed) = changed {
            let (at, _) = self.configurations[changed];
            let term = self.log.term_at(at).expect("it stands in the log");
            self.log.compact(EntryId { index: at, term });
            self.configurations.drain(..=changed);
        }
        // Superseded entries, and those before a place where the log began anew, cannot be read and are offered to no
        // peer.
        let end = self.log.last_index().min(self.applied.index);
        let index = held.map_or(end, |first| first.prev().min(end));
        if let Some(term) = self.log.term_at(index) {
            self.log.compact(EntryId { index, term });
        }
        let base = self
            .hard_state
            .base
            .map_or(Index(0), |base| base.last.index);
        let is_lost = self.is_adrift || base > self.log.last_index();
        let least = if is_lost {
            Damage::Entries
        } else {
            Damage::None
        };
        if is_planted(Mutant::VoteForgotten) {
            self.hard_state.state.vote = None;
        }
        Restored {
            hard_state: self.hard_state.state,
            membership: self.membership.clone().unwrap_or_else(|| initial.clone()),
            snapshot: self.log.snapshot(),
            runs: self.log.runs().to_vec(),
            last: self.log.last_index(),
            configurations: self.configurations.clone(),
            commit: self.applied.index,
            applied: self.applied.index,
            damage: if self.is_accepted {
                Damage::None
            } else {
                worse(self.damage, least)
            },
        }
    }

    /// The snapshot holds this entry's effect.
    #[must_use]
    pub(crate) fn is_covered(&self, index: u64) -> bool {
        index <= self.snapshot.index.0
    }

    /// The last entry applied.
    #[must_use]
    pub fn applied(&self) -> EntryId {
        self.applied
    }
}
