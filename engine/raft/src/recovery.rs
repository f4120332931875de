//! Automatic recovery of a replica that has lost durable state.
//!
//! Raft assumes that a replica never forgets a vote or an acknowledged entry. A replica whose disk
//! breaks that assumption is called *damaged*. It counts in no commit and confirms no read until it
//! is repaired.
//!
//! | loss | voting meanwhile | the replica counts again when |
//! |---|---|---|
//! | entries | as its old log would, if it knows where that ended | a leader has resent all entries |
//! | term or vote | none | it has all entries, and a later entry is committed without it |
//! | not known yet | none | it has confirmed that nothing is lost |
//!
//! After a lost vote, the replica waits for the commit of an entry that the leader proposed after learning of the loss.
//! The forgotten vote can only help a candidate that campaigned before that proposal, and such a candidate's log lacks
//! the entry. The voters that store the entry form a commit quorum without the damaged replica. They refuse that
//! candidate, and the remaining voters are too few to elect it.
//!
//! A majority is enough to block the candidate. So if the commit quorum is larger than a majority, a damaged replica
//! with a repaired log may count towards the part of the quorum beyond that majority.
//!
//! If every replica has lost different entries, none can lead. A replica that knows where its log
//! ended then fetches the missing entries from the others, one at a time ([`Raft::refill`]). It is
//! repaired once its log is durable up to that end.

use crate::alarm::Alarms;
use crate::config::{Damage, Restored};
use crate::effects::{Made, Role};
use crate::membership::Membership;
use crate::raft::Raft;
use machine::ids::{EntryId, Index, NodeId, Term, Time};

/// The progress of a damaged replica's recovery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Recovery {
    /// The index up to which the log must be durable for the repair to be complete. It is set once
    /// all lost entries have been received again.
    whole_at: Option<Index>,
    /// The index that must be applied before lost votes count as repaired.
    applied_min: Index,
    /// The end of the log prefix that matched the leader's log at the moment when the leader first declared this
    /// replica repaired. Any later entry was proposed after the leader knew of the loss.
    declared_repaired_at: Option<Index>,
    /// The last entry of the log before the loss, if that is known. An undamaged replica uses the field
    /// as a floor: a candidate's log must reach this entry to get the replica's vote.
    lost_end: Option<EntryId>,
    /// The last entry of the present log that is known to have also been in the log before the loss.
    last_on_lost_timeline: Option<EntryId>,
    /// True while it is unknown whether this replica has lost votes or acknowledged entries.
    is_unconfirmed: bool,
    /// True if no `Append` has passed the log consistency check since a loss was suspected. The log may lack entries
    /// that the replica had acknowledged.
    ///
    /// Rejections therefore report damage, which makes the leader probe below its match index.
    pub(crate) is_unmatched: bool,
}

impl Recovery {
    /// Forgets the repair progress that the previous leader reported, because the leader or the
    /// term has changed.
    pub(crate) fn restart(&mut self) {
        (self.whole_at, self.declared_repaired_at) = (None, None);
    }
}

impl Raft {
    /// Marks the replica as one that may have lost durable state. Until [`Raft::confirm_memory`] or
    /// [`Raft::lose_votes`] is called, it stores entries but neither votes nor counts in quorums.
    pub fn suspect_memory(&mut self) {
        self.recovery.is_unconfirmed = true;
        self.recovery.is_unmatched = true;
        self.alarms = Alarms::REST;
    }

    /// Gives up the leadership, and neither campaigns nor votes afterwards.
    pub fn withdraw(&mut self, now: Time) {
        self.now = self.now.max(now);
        self.follow(self.term, None);
        self.suspect_memory();
    }

    /// Reverses `suspect_memory`, because the replica has lost nothing beyond the damage that is
    /// already known.
    pub fn confirm_memory(&mut self, now: Time) {
        self.now = self.now.max(now);
        if !core::mem::take(&mut self.recovery.is_unconfirmed) {
            return;
        }
        self.follower_state.owes |= self.leader.is_some();
        if self.leader.is_none() {
            self.wait_for_leader();
        }
    }

    /// Lets a replica that runs on copied data vote again. The copy may lack the original's last vote or last entries,
    /// so all members must first have reported their terms and log ends.
    ///
    /// `term` is the highest of those terms, and `floor` the most up-to-date log end. The replica then votes only in
    /// later terms, and only for a candidate whose log reaches `floor`.
    pub fn confirm_copy(&mut self, term: Term, floor: EntryId, now: Time) {
        self.now = self.now.max(now);
        if term > self.term {
            self.follow(term, None);
        }
        if self.vote.is_none() {
            self.vote = Some(self.config.id);
            self.persist_hard_state_again();
        }
        if self.damage == Damage::None && floor > self.log.last_id() {
            self.recovery.lost_end = Some(floor);
        }
        self.confirm_memory(now);
    }

    /// Returns whether this replica is undamaged, but may not campaign until its log reaches the
    /// `floor` given to `confirm_copy` or `accept_loss`.
    #[must_use]
    pub fn is_below_floor(&self) -> bool {
        self.damage == Damage::None
            && (self.recovery.lost_end).is_some_and(|floor| self.log.last_id() < floor)
    }

    /// Accepts the permanent loss of all entries beyond `floor`, and continues in `term`. `floor` is the end of the
    /// most up-to-date surviving log.
    ///
    /// A replica whose log reaches `floor` counts as undamaged afterwards. A damaged replica with a shorter log counts
    /// as one that lost the entries up to `floor`, so it votes only for a candidate that has those entries.
    pub fn accept_loss(&mut self, term: Term, floor: EntryId, now: Time) {
        self.now = self.now.max(now);
        let is_behind = self.log.last_id() < floor;
        self.damage = match is_behind && !self.counts() {
            true => Damage::Entries,
            false => Damage::None,
        };
        self.recovery = Recovery {
            lost_end: is_behind.then_some(floor),
            is_unmatched: self.recovery.is_unmatched,
            ..Recovery::default()
        };
        self.persist_hard_state_again();
        // Until the loss was accepted, this replica was defeated in every election. Reset the backoff, which would
        // delay the first election that the replica can win.
        self.election.closed(false);
        self.follow(term.max(self.term), None);
    }

    /// Marks the replica as `Damage::Votes`, because its disk has reverted to an earlier state. Its
    /// term, vote and entries may all be outdated.
    pub fn lose_votes(&mut self, now: Time) {
        self.now = self.now.max(now);
        self.recovery.is_unconfirmed = false;
        self.damage = Damage::Votes;
        self.persist_hard_state_again();
        self.follow(self.term, self.leader);
    }

    /// Discards the log of a replica that its group has removed. The replica starts again from the
    /// group's first configuration, `founding`. Like a replica on a new disk, it counts in no
    /// quorum until a leader has repaired it. No persist request may be in flight.
    pub fn discard_log(&mut self, founding: Membership, seed: u64) {
        let mut restored = Restored {
            damage: Damage::Votes,
            ..Restored::initial(founding)
        };
        (restored.hard_state.term, restored.hard_state.vote) = (self.term, self.vote);
        *self = Self::new(self.config, restored, seed, self.now).expect("an empty log is valid");
    }

    /// Returns whether it is still unknown if this replica has lost durable state; see
    /// `suspect_memory`.
    #[must_use]
    pub fn is_unconfirmed(&self) -> bool {
        self.recovery.is_unconfirmed
    }

    /// Records the last entry that the log had before entries were lost. The replica then votes as if it still had that
    /// log.
    pub fn set_lost_end(&mut self, last: EntryId) {
        self.recovery.lost_end = Some(last);
    }

    /// Records that no leader has written to the log since the loss, so the lost entries can safely be
    /// appended to the remaining ones.
    pub fn set_log_untouched(&mut self) {
        self.recovery.last_on_lost_timeline = Some(self.log.last_id());
    }

    /// Requests that the term and vote be persisted with the next effects, and withholds the messages
    /// that depend on them until then. Call it if the term and vote were restored from a source other
    /// than the log.
    pub fn persist_hard_state_again(&mut self) {
        self.storage.hard_state_changed();
    }

    /// Returns the last entry that the log is known to have had: its current end, or its end before
    /// a loss if that is more up to date.
    #[must_use]
    pub fn last_known_id(&self) -> EntryId {
        #[cfg(feature = "testing")]
        if self.is_mutant(crate::mutants::Mutant::EndForgotten) {
            return self.log.last_id();
        }
        self.log
            .last_id()
            .max(self.recovery.lost_end.unwrap_or_default())
    }

    /// Returns the last entry that the log had before entries were lost, if that is known. The replica has acknowledged
    /// nothing beyond it.
    #[must_use]
    pub fn lost_end(&self) -> Option<EntryId> {
        (self.recovery.lost_end).filter(|_| self.damage == Damage::Entries)
    }

    /// Returns whether the replica has lost entries and knows where its log ended before the loss.
    #[must_use]
    pub fn knows_lost_end(&self) -> bool {
        self.lost_end().is_some()
    }

    /// Restores one lost entry, `id`, at the end of the log without the help of a leader.
    ///
    /// `membership` is the entry's configuration, if it has one. `commit` is the index that was
    /// known to be committed when the entry was created. `is_in_log` is true if the entry is
    /// already on disk; otherwise it is persisted like any new entry.
    ///
    /// Returns false, and changes nothing, if the entry does not follow the end of the log or the
    /// log may have diverged since the loss.
    pub fn refill(
        &mut self,
        id: EntryId,
        membership: Option<Membership>,
        commit: Index,
        is_in_log: bool,
    ) -> bool {
        let last = self.log.last_id();
        let follows = id.index == last.index.next() && (last.term..=self.term).contains(&id.term);
        let lost_end = self.recovery.lost_end.unwrap_or_default();
        if !self.knows_lost_end() || self.role != Role::Follower || !follows || id > lost_end {
            return false;
        }
        // A later leader may have sent entries that diverge from the lost log, and the lost entries
        // must not be appended to those. If that leader's entries are committed, refilling is harmless,
        // because this log can win no election.
        let is_same_timeline = self.recovery.last_on_lost_timeline == Some(last)
            || [last.term, self.term].contains(&lost_end.term)
            || last.index <= self.commit;
        if !is_same_timeline {
            return false;
        }
        self.recovery.last_on_lost_timeline = Some(id);
        self.log.append(id.term, 1);
        if is_in_log {
            self.storage.installed(id.index);
        } else {
            self.storage.appended(id.index);
        }
        if let Some(membership) = membership {
            self.notable = true;
            self.configurations.push(id.index, membership);
        }
        self.raise_commit(commit.min(id.index));
        true
    }

    /// Returns whether `refill` has restored the log to its end before the loss. The entries need
    /// not be durable yet.
    #[must_use]
    pub fn is_refilled(&self) -> bool {
        self.knows_lost_end() && self.log.last_id() == self.last_known_id()
    }

    /// Completes a refill, so that the replica counts as repaired once its last entry is durable.
    /// Call it when a restart would no longer detect the loss.
    pub fn end_refill(&mut self) {
        if self.is_refilled() {
            self.recovery.whole_at = Some(self.log.last_index());
            self.settle_repair();
        }
    }

    /// Returns whether the replica counts in quorums, which requires that it is known to have lost
    /// nothing.
    pub(crate) fn counts(&self) -> bool {
        self.damage == Damage::None && !self.recovery.is_unconfirmed
    }

    /// Returns whether the replica may vote. A replica that lost entries may vote if it knows where its log ended. It
    /// then votes only for candidates whose logs are at least as up to date as that end.
    pub(crate) fn may_vote(&self) -> bool {
        #[cfg(feature = "testing")]
        if self.is_mutant(crate::mutants::Mutant::DamagedVotes) {
            return true;
        }
        !self.recovery.is_unconfirmed && (self.damage == Damage::None || self.knows_lost_end())
    }

    /// Advances the recovery of a damaged replica after it has accepted an `Append`. `is_repaired`
    /// is the leader's statement that the replica again stores every entry that it may have
    /// acknowledged.
    #[cold]
    pub(crate) fn hear_of_repair(&mut self, is_repaired: bool, last: Index) {
        if is_repaired {
            self.recovery
                .declared_repaired_at
                .get_or_insert(self.follower_state.verified);
            if self.is_forgiven(last) {
                self.recovery.whole_at = Some(self.follower_state.verified);
            }
        }
        self.settle_repair();
    }

    /// Returns whether the replica may end its recovery, given that its log is repaired.
    ///
    /// Forgotten votes stop mattering in two cases: an entry is committed that the leader proposed
    /// after it knew of the loss, or a committed configuration in the repaired log gives this
    /// replica no vote.
    fn is_forgiven(&self, last: Index) -> bool {
        match self.damage {
            Damage::None => false,
            Damage::Entries => true,
            Damage::Votes => {
                #[cfg(feature = "testing")]
                if self.is_mutant(crate::mutants::Mutant::ForgivenUnproven) {
                    return true;
                }
                let newest = self.configurations.latest_index();
                let has_no_vote = !self.membership().is_voter(self.config.id);
                let is_later = self
                    .recovery
                    .declared_repaired_at
                    .is_some_and(|at| self.commit > at);
                is_later && self.log.term_at(self.commit) == Some(self.term)
                    || has_no_vote && newest <= self.commit.min(last)
            }
        }
    }

    /// Keeps a replica that has lost its votes marked as damaged until it has applied the index `applied`. The caller
    /// thus still sees the loss while applying the earlier entries.
    pub fn delay_repair_until(&mut self, applied: Index) {
        self.recovery.applied_min = self.recovery.applied_min.max(applied);
    }

    /// Completes a repair that `delay_repair_until` has delayed, if enough entries are applied.
    /// `before` is the previous applied index.
    #[inline]
    pub(crate) fn settle_delayed_repair(&mut self, before: Index) {
        if before < self.recovery.applied_min {
            self.settle_repair();
        }
    }

    /// Clears the damage once all restored entries are durable.
    pub(crate) fn settle_repair(&mut self) {
        // A leader may have truncated the log below `applied_min`, so wait at most for the last entry.
        let is_delayed = || self.applied < self.recovery.applied_min.min(self.log.last_index());
        if self.damage == Damage::None || self.damage == Damage::Votes && is_delayed() {
            return;
        }
        let durable = self.durable();
        if self
            .recovery
            .whole_at
            .take_if(|at| *at <= durable)
            .is_some()
        {
            if self.knows_lost_end() {
                // The hard state stores where the log ended before the loss. Write it again, because
                // that position is wrong once the replica acknowledges later entries.
                self.persist_hard_state_again();
            }
            self.damage = Damage::None;
            self.recovery.lost_end = None;
            self.follower_state.owes = self.leader.is_some();
            if self.leader.is_none() {
                self.wait_for_leader();
            }
        }
    }

    /// Appends a no-op entry on an idle leader, if a damaged member has the complete log and only
    /// waits for a later entry to be committed.
    #[cold]
    pub(crate) fn prove_to_damaged(&mut self, node: NodeId) {
        let is_voter = self.membership().is_voter(node);
        let (last, commit) = (self.log.last_index(), self.commit);
        let (now, timeout) = (self.now, self.config.election_timeout);
        let Some(leader_state) = self.leader_state.as_deref_mut() else {
            return;
        };
        let is_staying = leader_state.transfer.is_none() && !leader_state.leaving;
        let is_due = last == commit && now >= leader_state.proof_at;
        let waits = leader_state
            .peer(node)
            .is_some_and(|progress| match is_voter {
                true => is_due && progress.waits_for_proof(last),
                false => progress.learner_waits_for_proof(last),
            });
        if is_staying && waits {
            leader_state.proof_at = now.plus(timeout);
            debug_assert_eq!(self.role, Role::Leader, "only leaders know progress");
            self.append_made(Made::Empty);
        }
    }
}

#[test]
fn lost_entries_do_not_continue_what_a_later_leader_may_have_sent() {
    use crate::config::Config;

    let id = |term, index| EntryId {
        term: Term(term),
        index: Index(index),
    };
    for (term, is_untouched, continues) in [(3, false, false), (3, true, true), (2, false, true)] {
        let membership = Membership::of_voters(&[1, 2, 3, 4, 5].map(NodeId)).expect("five voters");
        let mut restored = Restored {
            runs: vec![id(1, 1)],
            last: Index(2),
            damage: Damage::Entries,
            ..Restored::initial(membership)
        };
        restored.hard_state.term = Term(term);
        let mut raft = Raft::new(Config::of(NodeId(1)), restored, 0, Time(0)).expect("valid");
        raft.set_lost_end(id(2, 4));
        if is_untouched {
            raft.set_log_untouched();
        }
        assert_eq!(raft.refill(id(2, 3), None, Index(0), true), continues);
    }
}

#[test]
fn a_survivor_campaigns_soon_after_a_loss_is_accepted() {
    use crate::config::Config;

    let membership = Membership::of_voters(&[1, 2, 3].map(NodeId)).expect("three voters");
    let restored = Restored::initial(membership);
    let mut raft = Raft::new(Config::of(NodeId(1)), restored, 0, Time(0)).expect("valid");
    (0..10).for_each(|_| raft.election.closed(true));
    raft.accept_loss(Term(5), EntryId::default(), Time(0));
    let soon = Time(2 * raft.config.election_timeout);
    assert!(raft.alarms.campaign_at.is_due(soon));
}
