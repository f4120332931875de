//! Determines the final state of a group after all its records were replayed.

use super::{Overtaken, Recovering, worse};
use crate::group::hard_state::Base;
use crate::group::shown_terms::ShownTerms;
use crate::group::splitting::FIRST_ENTRY;
use crate::mutants::{Mutant, is_planted};
use machine::ids::{EntryId, Index, NodeId, Term};
use raft::config::{Damage, Restored};
use raft::effects::HardState;
use raft::membership::Membership;
use wal::marks::{GroupLoss, GroupMark};

impl Recovering {
    /// Returns the index of the first lost entry. The group's entries from that index on are unusable.
    #[must_use]
    pub(crate) fn first_lost(&self) -> Option<Index> {
        self.losses.first()
    }

    /// Compares the replayed log with the group's watermark, which is kept beside the log, to determine what was lost.
    ///
    /// The watermark covers every vote and acknowledgement that this replica sent, so it shows what is missing from a
    /// damaged log. `lacks_end` says that the end of the log is lost.
    pub(crate) fn compare(&mut self, watermark: Option<&GroupMark>, lacks_end: bool) {
        if is_planted(Mutant::EndNotMissed) {
            return;
        }
        let Some(watermark) = watermark else {
            if lacks_end {
                self.damage = Damage::Votes;
            } else if let Some(end) = self.recorded_end.filter(|_| self.damage != Damage::Votes) {
                // After a loss, a replica acknowledges nothing until a hard state records the
                // repair. So no entry beyond the recorded end was acknowledged.
                self.end_at(end);
            } else if self.hard_state.damage == Damage::None
                && !self.is_ambiguous
                && !self.is_adrift
            {
                // Without a usable watermark, the entries found beyond the damage still show where the
                // log ended. That holds only if nothing has been written since the loss was first
                // detected.
                self.lost_end = self.shown_end;
            }
            return;
        };
        let vote = (watermark.vote > 0).then_some(NodeId(watermark.vote));
        let state = HardState {
            term: Term(watermark.term),
            vote,
        };
        if state.term >= self.hard_state.state.term && state != self.hard_state.state {
            self.hard_state.state = state;
            self.is_restated = true;
        }
        // The log's base snapshot may be newer than the one in the watermark, if the replica has
        // since taken a snapshot itself.
        let base = self.hard_state.base.map_or(0, |base| base.last.index.0);
        if watermark.base > base {
            // The hard state that recorded a snapshot from a peer is missing from the log.
            self.damage = Damage::Votes;
            return;
        }
        let stood = EntryId {
            term: Term(watermark.last_term),
            index: Index(watermark.last_index),
        };
        if self.is_ambiguous && stood.term > self.log.last_id().term {
            // Entries of a later leader are lost, and they may have superseded any entry that is
            // not applied.
            let next = self.applied.index.next();
            self.losses.lose(next);
            self.cut(next);
        }
        let marked = match watermark.loss {
            GroupLoss::Nothing => Damage::None,
            GroupLoss::EntriesUptoLast | GroupLoss::Entries => Damage::Entries,
            GroupLoss::Votes => Damage::Votes,
        };
        if watermark.loss == GroupLoss::Entries
            || worse(self.hard_state.damage, marked) == Damage::Votes
        {
            // An earlier loss of unknown extent has not been repaired by a leader yet.
            self.damage = worse(self.damage, marked);
            return;
        }
        // A watermark is stored only after the write, so the log may have a newer hard state. After an accepted loss,
        // that hard state names the end of the surviving log, which lies beyond everything that this replica had.
        self.end_at(stood.max(self.recorded_end.unwrap_or_default()));
    }

    /// Returns whether a watermark, even an outdated one, proves that the log has lost every hard state. `is_later`
    /// says that the group was split off another, so that its first term needs no hard state.
    ///
    /// A log that has lost all its segments looks like a new log, without any hole. Until a new hard state is durable,
    /// the watermark is therefore the only evidence of the loss. A term that is merely higher than the log's proves
    /// nothing, because a watermark may name a term whose hard state is still being written.
    pub(crate) fn lacks_hard_state_of(&self, watermark: &GroupMark, is_later: bool) -> bool {
        let term = self.hard_state.state.term;
        let first = if is_later { FIRST_ENTRY.term } else { Term(0) };
        let is_blank = term == Term(0) && self.hard_state.damage == Damage::None;
        is_blank && (Term(watermark.term) > first || watermark.loss != GroupLoss::Nothing)
    }

    /// Records that the replica acknowledged no entry after `end`. It counts as damaged only if its
    /// log does not reach that far.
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

    /// Copies the knowledge about the log's end from the first replay. The second replay stops at
    /// the first loss and does not see the end.
    pub(crate) fn take_end_of(&mut self, first: &Self) {
        self.shown_end = first.shown_end.filter(|_| !first.is_adrift);
        self.recorded_end = first.recorded_end;
        self.shown_terms = first.shown_terms.clone();
        self.behind_loss = first.behind_loss.clone();
    }

    /// Returns whether the hard state must be rewritten. The hard state records where the log ended before a loss, and
    /// is outdated if the replay has found a different end.
    pub(crate) fn outdates_loss(&self, damage: Damage) -> bool {
        let end = self.lost_end.filter(|_| damage == Damage::Entries);
        self.hard_state.damage == Damage::Entries && end != self.recorded_end
    }

    /// Returns the terms of the uncommitted entries and of the entries after a loss. The result is
    /// empty if lost records may have superseded them.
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

    /// Returns the last entry of the log before it was damaged, if that is known.
    #[must_use]
    pub(crate) fn lost_end(&self) -> Option<EntryId> {
        self.lost_end
    }

    /// Applies the operator's options. `is_rejoining` says that the disk may have forgotten votes,
    /// and `is_accepted` that lost entries count as never acknowledged.
    ///
    /// `is_accepted` takes effect without checking whether other replicas still have the lost entries. A shard
    /// therefore passes false, and accepts a loss only after it has compared its log with those of the other replicas.
    pub(crate) fn is_told(&mut self, is_rejoining: bool, is_accepted: bool) {
        if is_rejoining {
            self.damage = Damage::Votes;
        }
        if is_accepted {
            self.accept();
        }
    }

    /// Treats the lost entries as never acknowledged, so that the log ends before them.
    fn accept(&mut self) {
        self.is_accepted = true;
    }

    /// Returns whether the hard state is newer than the one in the log, and must be written there.
    #[must_use]
    pub(crate) fn is_restated(&self) -> bool {
        self.is_restated || self.is_base_unwritten
    }

    /// Returns whether the log must be replayed a second time from the snapshot, because entries
    /// that were already applied appeared in it again.
    #[must_use]
    pub(crate) fn is_doubtful(&self) -> bool {
        self.is_doubtful
    }

    /// Returns the index up to which the log's entries must be discarded, because a snapshot has
    /// superseded them.
    #[must_use]
    pub(crate) fn overtaken_upto(&self) -> Option<Index> {
        self.overtaken
    }

    /// If the replayed log does not contain the last applied entry, makes the log begin after that entry.
    fn reach(&mut self) {
        let reaches = self.log.term_at(self.applied.index) == Some(self.applied.term);
        if !reaches {
            // The log ends before the snapshot or conflicts with it. The older entries stay valid only if a hard state
            // names this snapshot as its base. Without such a hard state, the snapshot may have been fetched from a
            // peer and written to the disk, but not yet recorded in the log.
            let base = self.hard_state.base.map(|base| base.last);
            let is_own = base == Some(self.applied) && !self.is_ambiguous;
            if !is_own {
                self.overtaken = Some(self.applied.index);
                self.record_fetched_snapshot();
            }
            self.restart(self.applied);
        }
    }

    /// Records the loaded snapshot as the log's base, in case a crash interrupted the snapshot's installation before
    /// that step.
    ///
    /// The entries that the snapshot supersedes stay on the disk. If the snapshot is lost later, only this record keeps
    /// a replay from applying them under a newer commit index.
    fn record_fetched_snapshot(&mut self) {
        let base = self.hard_state.base.map(|base| base.last.index);
        if base.unwrap_or_default() < self.snapshot.index {
            self.hard_state.base = Some(Base {
                last: self.snapshot,
                digest: self.snapshot_digest,
                is_fetched: true,
            });
            self.is_base_unwritten = true;
        }
    }

    /// Returns the group's entries that must be discarded from the log because a snapshot has
    /// superseded them. Call it after the entire log was read.
    #[must_use]
    pub(crate) fn overtaken(&mut self) -> Option<Overtaken> {
        self.reach();
        let upto = self.overtaken?;
        Some(if self.log.last_index() > upto {
            Overtaken::Upto(upto)
        } else {
            Overtaken::All
        })
    }

    /// Returns the state from which the group's Raft instance starts. Call it after the entire log
    /// was read. `initial` is the configuration of a new group, and `held` is the first entry that
    /// can be read from the log, if any.
    pub(crate) fn restored(&mut self, initial: &Membership, held: Option<Index>) -> Restored {
        self.reach();
        // Only the configuration as of the snapshot is known, so Raft's log must begin after the
        // last change that precedes the snapshot.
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
        // Raft must not offer peers the entries that were superseded or released, because they
        // cannot be read.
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

    #[must_use]
    pub(crate) fn is_covered(&self, index: u64) -> bool {
        index <= self.snapshot.index.0
    }

    /// Returns the last entry that was applied.
    #[must_use]
    pub(crate) fn applied(&self) -> EntryId {
        self.applied
    }
}
