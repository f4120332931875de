//! How a replica that lost part of what it had promised becomes a full member again, without an operator.
//!
//! | lost | votes meanwhile | counts again |
//! |---|---|---|
//! | entries | like the log that it had, if it knows where that ended; otherwise not | when a leader has sent everything |
//! | term or vote | no | the same, and an entry proposed after the loss was known is committed without it |
//! | unknown yet | no | when it is known that nothing is lost |
//!
//! - A damaged replica counts in no commit and confirms no read.
//! - If no replica can lead because each lost other entries, one that knows its end fetches what it lacks from the others
//!   one by one ([`Raft::refill`]), and is complete when it has reached that end and its disk has them.
//! - Why the entry is enough: a forgotten vote can only help a candidate from before the entry was proposed, whose log
//!   lacks it. The voters that hold the entry are a commit quorum without this replica. They refuse that candidate, and
//!   all others together are fewer than an election needs.

use crate::alarm::Alarms;
use crate::config::Damage;
use crate::effects::{Made, Role};
use crate::ids::{EntryId, Index, NodeId, Term, Time};
use crate::membership::Membership;
use crate::raft::Raft;

/// What is between a damaged replica and its leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Recovery {
    /// The leader has given everything again: whole when the log is durable up to here.
    whole_at: Option<Index>,
    /// The end of the log when the leader first reported this. A later entry was proposed when the loss was known.
    told_at: Option<Index>,
    /// The last entry of the log before the loss, if that is known. In an undamaged replica it is
    /// the floor that a log must reach to get this replica's vote.
    lost_end: Option<EntryId>,
    /// The last entry that is known to precede that end.
    on_the_way: Option<EntryId>,
    /// It is not known yet whether this replica remembers all that it promised.
    is_unconfirmed: bool,
    /// No leader's append has matched since the memory was in doubt. Refusals then report damage: the log may lack an end
    /// that only the leader remembers, who would otherwise never probe below it.
    pub(crate) is_unmatched: bool,
}

impl Recovery {
    /// Another leader or another term: the last leader's statements about this replica no longer hold.
    pub(crate) fn restart(&mut self) {
        (self.whole_at, self.told_at) = (None, None);
    }
}

impl Raft {
    /// It is not known whether this replica remembers all that it promised: until [`Raft::confirm_memory`] or
    /// [`Raft::lose_votes`] it stores, and neither votes nor counts.
    pub fn suspect_memory(&mut self) {
        self.recovery.is_unconfirmed = true;
        self.recovery.is_unmatched = true;
        self.alarms = Alarms::REST;
    }

    /// Nothing is lost beyond what is known already.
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

    /// Confirms a copied replica after all members have reported their highest `term` and their
    /// most up-to-date log, which ends with `floor`. The copy may lack its last vote or its last
    /// entries. It therefore votes in later terms only, and only for a log that reaches `floor`.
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

    /// Returns whether an undamaged replica waits for entries that another member is known to have.
    #[must_use]
    pub fn is_below_floor(&self) -> bool {
        self.damage == Damage::None
            && (self.recovery.lost_end).is_some_and(|floor| self.log.last_id() < floor)
    }

    /// Gives up everything that this replica may have promised beyond `floor`, the end of the most
    /// up-to-date log that is left, and continues in `term`.
    ///
    /// A replica that has this log is complete from now on. A damaged replica that has less counts
    /// as one that lost the entries up to `floor`, so it votes only for a log that has them.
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
        // The survivor has lost every poll so far, which must not delay the one that it can win.
        self.election.closed(false);
        self.follow(term.max(self.term), None);
    }

    /// Term, vote or entries may be older than what was promised: the disk shows an earlier state.
    pub fn lose_votes(&mut self, now: Time) {
        self.now = self.now.max(now);
        self.recovery.is_unconfirmed = false;
        self.damage = Damage::Votes;
        self.persist_hard_state_again();
        self.follow(self.term, self.leader);
    }

    /// It is still being found out whether this replica remembers all that it promised.
    #[must_use]
    pub fn is_unconfirmed(&self) -> bool {
        self.recovery.is_unconfirmed
    }

    /// The log ended with this entry before some of it was lost: the replica votes as that log would.
    pub fn set_lost_end(&mut self, last: EntryId) {
        self.recovery.lost_end = Some(last);
    }

    /// No leader has written to the log since the loss, so its present entries precede the lost end.
    pub fn set_log_untouched(&mut self) {
        self.recovery.on_the_way = Some(self.log.last_id());
    }

    /// Term and vote were read from another source than the log: they are made durable there before any message leaves.
    pub fn persist_hard_state_again(&mut self) {
        self.storage.hard_state_changed();
    }

    /// The last entry that the log is known to have had: its end, or what was there before a loss.
    #[must_use]
    pub fn last_known_id(&self) -> EntryId {
        #[cfg(feature = "mutants")]
        if self.is_mutant(crate::mutants::Mutant::EndForgotten) {
            return self.log.last_id();
        }
        self.log
            .last_id()
            .max(self.recovery.lost_end.unwrap_or_default())
    }

    /// Where the log ended before entries were lost, if that is known. The replica has counted for nothing beyond it.
    #[must_use]
    pub fn lost_end(&self) -> Option<EntryId> {
        (self.recovery.lost_end).filter(|_| self.damage == Damage::Entries)
    }

    /// Entries are lost, and it is known where the log ended with them.
    #[must_use]
    pub fn knows_lost_end(&self) -> bool {
        self.lost_end().is_some()
    }

    /// The entry behind the log's end is known again, and not from a leader: it is the one that was there before the loss.
    /// `commit` was known to be committed when the entry was made. `is_in_log`: it is on the disk, or between others that do;
    /// otherwise it is to be appended there as any entry. False when
    /// the entry does not follow, or the log has gone on otherwise since: then nothing has changed.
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
        // A later leader may have sent entries of another history, which the lost ones do not continue. Once those are
        // committed, this log wins no election anyway.
        let is_same_history = self.recovery.on_the_way == Some(last)
            || [last.term, self.term].contains(&lost_end.term)
            || last.index <= self.commit;
        if !is_same_history {
            return false;
        }
        self.recovery.on_the_way = Some(id);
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

    /// The log is again as long as it was before the loss, at least in memory.
    #[must_use]
    pub fn is_refilled(&self) -> bool {
        self.knows_lost_end() && self.log.last_id() == self.last_known_id()
    }

    /// A restart would not find the loss again: the replica is complete as soon as its last entry is durable.
    pub fn end_refill(&mut self) {
        if self.is_refilled() {
            self.recovery.whole_at = Some(self.log.last_index());
            self.settle_repair();
        }
    }

    /// Whether it counts in quorums: it is known that nothing is lost.
    pub(crate) fn counts(&self) -> bool {
        self.damage == Damage::None && !self.recovery.is_unconfirmed
    }

    /// Whether it may vote. A replica that lost entries and knows where its log ended votes for candidates that have them
    /// all.
    pub(crate) fn may_vote(&self) -> bool {
        #[cfg(feature = "mutants")]
        if self.is_mutant(crate::mutants::Mutant::DamagedVotes) {
            return true;
        }
        !self.recovery.is_unconfirmed && (self.damage == Damage::None || self.knows_lost_end())
    }

    /// The leader sent a message to a replica that lost something; `is_repaired`: it has everything again that it may have
    /// acknowledged.
    #[cold]
    pub(crate) fn hear_of_repair(&mut self, is_repaired: bool, last: Index) {
        if is_repaired {
            self.recovery
                .told_at
                .get_or_insert(self.follower_state.verified);
            if self.is_forgiven(last) {
                self.recovery.whole_at = Some(self.follower_state.verified);
            }
        }
        self.settle_repair();
    }

    /// Whether the repair is complete. Votes that may be forgotten matter until an entry is committed that the leader
    /// proposed after it knew of the loss, or until a committed configuration, which the leader had at that time, leaves
    /// this replica no vote.
    fn is_forgiven(&self, last: Index) -> bool {
        match self.damage {
            Damage::None => false,
            Damage::Entries => true,
            Damage::Votes => {
                #[cfg(feature = "mutants")]
                if self.is_mutant(crate::mutants::Mutant::ForgivenUnproven) {
                    return true;
                }
                let newest = self.configurations.latest_index();
                let has_no_vote = !self.membership().is_voter(self.config.id);
                let is_later = self.recovery.told_at.is_some_and(|at| self.commit > at);
                is_later && self.log.term_at(self.commit) == Some(self.term)
                    || has_no_vote && newest <= self.commit.min(last)
            }
        }
    }

    /// Once all that the leader gave again is durable, nothing is lost any more.
    pub(crate) fn settle_repair(&mut self) {
        if self.damage == Damage::None {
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
                // The disk has that end, too, and must not keep it once the replica counts for more.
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

    /// Leader: a member has everything and has still not reported that it is complete. If nothing else is proposed, an
    /// entry of the leader's own ends its wait.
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
    use crate::config::{Config, Restored};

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
    use crate::config::{Config, Restored};

    let membership = Membership::of_voters(&[1, 2, 3].map(NodeId)).expect("three voters");
    let restored = Restored::initial(membership);
    let mut raft = Raft::new(Config::of(NodeId(1)), restored, 0, Time(0)).expect("valid");
    (0..10).for_each(|_| raft.election.closed(true));
    raft.accept_loss(Term(5), EntryId::default(), Time(0));
    let soon = Time(2 * raft.config.election_timeout);
    assert!(raft.alarms.campaign_at.is_due(soon));
}
