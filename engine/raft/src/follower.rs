//! The follower's side of replication: it appends entries, truncates conflicting ones, and installs
//! snapshots.
//!
//! - Committed entries are never truncated.
//! - Entries are appended only after an entry that both logs contain (Raft paper, section 5.3).
//! - Entries that the log already contains are not written again.
//! - A snapshot is installed only if it reaches beyond the commit index. If the log contains the
//!   snapshot's last entry, the later entries are kept.

use crate::alarm::Alarms;
use crate::config::Damage;
use crate::effects::Role;
use crate::membership::Membership;
use crate::message::{Append, AppendOutcome, Body};
use crate::raft::Raft;
use machine::ids::{EntryId, Index, NodeId, Term, Time};

impl Raft {
    pub(crate) fn on_append(&mut self, from: NodeId, append: &Append) {
        if !append.makes_sense(self.term) || !self.heed_leader(from) {
            return;
        }
        self.follower_state.round = self.follower_state.round.max(append.round);
        self.follower_state.leader_commit = self.follower_state.leader_commit.max(append.commit);
        let prev = append.prev;
        // Committed entries are the same in every leader's log, so their terms need no comparison.
        let held = prev.index < self.commit || self.log.term_at(prev.index) == Some(prev.term);
        #[cfg(feature = "testing")]
        let held = held
            || prev.index <= self.log.last_index()
                && self.is_mutant(crate::mutants::Mutant::LogUnchecked);
        if !held {
            let hint = self.log.last_not_after(prev.index, prev.term);
            let outcome = AppendOutcome::Rejected {
                prev: prev.index,
                hint,
            };
            let reply = self.append_reply(outcome);
            return self.say(from, reply);
        }
        if !self.take_entries(append) {
            return;
        }
        self.recovery.is_unmatched = false;
        let verified = append.last.max(self.commit);
        self.follower_state.verified = self.follower_state.verified.max(verified);
        #[cfg(feature = "testing")]
        if self.is_mutant(crate::mutants::Mutant::CommitUnverified) {
            self.follower_state.verified = self.log.last_index();
        }
        self.raise_commit(
            self.follower_state
                .leader_commit
                .min(self.follower_state.verified),
        );
        if self.damage != Damage::None {
            self.hear_of_repair(append.repaired, append.last);
        }
        self.follower_state.owes |= append.reply || append.last <= self.durable();
        if append.last == prev.index && !append.reply {
            self.follower_state.owes = false;
        }
    }

    /// Reports that the connection to `node` has closed, as it does when a process dies.
    ///
    /// If `node` is the leader, this replica campaigns without waiting for the full election
    /// timeout. If only this connection broke, the other voters refuse the pre-vote. The call does
    /// nothing without pre-vote.
    pub fn peer_closed(&mut self, node: NodeId, now: Time) {
        self.now = self.now.max(now);
        if !self.config.pre_vote || !self.follows(node, self.term) {
            return;
        }
        let timeout = self.config.election_timeout;
        self.follower_state.unconfirmed = true;
        self.follower_state.last_message_at = Time(self.now.0.saturating_sub(timeout));
        if self.may_lead() {
            self.alarms = self.election.wait_for_reconnect(self.now, timeout);
        }
    }

    /// Returns whether this replica follows `leader` in `term`, and has heard from it over the
    /// current connection.
    #[must_use]
    pub fn follows(&self, leader: NodeId, term: Term) -> bool {
        let is_confirmed = self.role == Role::Follower && !self.follower_state.unconfirmed;
        is_confirmed && self.leader == Some(leader) && self.term == term
    }

    /// Accepts the sender as the leader of the current term. Returns false if the message must be
    /// ignored, because this replica leads or the sender has resigned.
    fn heed_leader(&mut self, from: NodeId) -> bool {
        if self.role == Role::Leader {
            // A term cannot have two leaders; ignore the second.
            return false;
        }
        if self.role != Role::Follower || self.leader != Some(from) {
            if self.election.resigned == self.term {
                // The message was sent before the leader resigned. If this replica followed the former
                // leader again, that node's heartbeats would suppress elections indefinitely.
                return false;
            }
            self.follow(self.term, Some(from));
        }
        self.follower_state.hear(self.now);
        self.alarms = Alarms::REST;
        true
    }

    /// Appends the entries of `append` that the log lacks. The caller has checked that the log
    /// contains `append.prev`. Returns false if the entries contradict committed ones, which a
    /// correct leader's entries never do.
    fn take_entries(&mut self, append: &Append) -> bool {
        let runs = append.runs.as_slice();
        if append.prev.index == self.log.last_index()
            && runs.len() == 1
            && append.configurations.is_empty()
        {
            // Fast path: entries of one term extend the end of the log.
            let entries = u32::try_from(append.count()).expect("bounded by the message");
            let taken = self.log.append(runs[0].term, entries);
            self.storage.appended(*taken.start());
            return true;
        }
        let first = append
            .first()
            .max(self.commit.next())
            .max(self.log.first_index());
        if first > append.last {
            return true;
        }
        let Some(missing) = self.log.first_missing(first, append.last, &append.runs) else {
            return true;
        };
        let term = append
            .runs
            .spans(missing, missing)
            .next()
            .map(|(_, term)| term);
        if term < self.log.term_at(missing.prev()) {
            return false;
        }
        if missing <= self.log.last_index() {
            self.cut(missing);
        }
        for (range, term) in append.runs.spans(missing, append.last) {
            let entries = range.end().0 - range.start().0 + 1;
            self.log.append(
                term,
                u32::try_from(entries).expect("bounded by the message"),
            );
        }
        self.storage.appended(missing);
        for (index, membership) in &append.configurations {
            if *index >= missing {
                self.notable = true;
                self.configurations.push(*index, membership.clone());
            }
        }
        true
    }

    /// Truncates the log from `from` on, to remove uncommitted entries that conflict with the
    /// leader's.
    fn cut(&mut self, from: Index) {
        assert!(from > self.commit, "committed entries are never cut");
        self.log.truncate(from);
        self.notable |= self.configurations.truncate(from);
        self.follower_state.verified = self.follower_state.verified.min(from.prev());
        #[cfg(feature = "testing")]
        if self.config.mutant == Some(crate::mutants::Mutant::StaleAcknowledgement) {
            return;
        }
        self.storage.truncated(from);
    }

    pub(crate) fn on_snapshot(&mut self, from: NodeId, last: EntryId, membership: &Membership) {
        if !self.heed_leader(from) {
            return;
        }
        if last.index <= self.commit || self.log.term_at(last.index) == Some(last.term) {
            // The log already contains everything that the snapshot covers, so nothing is
            // installed.
            self.follower_state.verified = self
                .follower_state
                .verified
                .max(last.index)
                .max(self.commit);
            self.raise_commit(last.index.min(self.log.last_index()));
            self.follower_state.owes = true;
            return;
        }
        if self
            .installing
            .as_ref()
            .is_some_and(|offer| offer.1 == last && offer.0 == from)
        {
            return;
        }
        self.install_wanted = true;
        self.installing = Some(Box::new((from, last, membership.clone())));
    }

    /// Reports that the snapshot up to `last`, which `Effects::install` requested, is durable and
    /// applied. Returns false, and leaves the log unchanged, if the request was superseded or the
    /// commit index has reached `last` meanwhile.
    pub fn snapshot_installed(&mut self, last: EntryId, now: Time) -> bool {
        self.now = self.now.max(now);
        let Some(offer) = self.installing.take_if(|offer| offer.1 == last) else {
            return false;
        };
        self.install(last, offer.2)
    }

    /// Reports that a different snapshot than the offered one is durable and applied. It may be newer, or come from
    /// another member.
    ///
    /// The snapshot must contain committed state up to `last`, and `membership` is the
    /// configuration at that entry. Returns false, and leaves the log unchanged, if the commit
    /// index has reached `last` meanwhile.
    pub fn state_installed(&mut self, last: EntryId, membership: Membership, now: Time) -> bool {
        self.now = self.now.max(now);
        self.installing = None;
        self.install_wanted = false;
        self.install(last, membership)
    }

    fn install(&mut self, last: EntryId, membership: Membership) -> bool {
        if last.index <= self.commit {
            self.follower_state.owes |= self.leader.is_some();
            return false;
        }
        if self.log.term_at(last.index) == Some(last.term) {
            self.log.compact(last);
            self.configurations.compact(last.index);
        } else {
            self.storage
                .truncated(self.log.first_index().min(last.index));
            self.log.reset(last);
            self.configurations.reset(membership, last.index);
            self.notable = true;
        }
        self.storage.installed(last.index);
        self.commit = last.index;
        // The snapshot already contains the effect of these entries, so they must not be applied.
        self.reported_commit = self.reported_commit.max(last.index);
        self.applied = self.applied.max(last.index);
        self.follower_state.verified = self.follower_state.verified.max(last.index);
        self.follower_state.owes = self.leader.is_some();
        true
    }

    /// Reports that the snapshot could not be fetched or installed. The leader will offer one
    /// again.
    pub fn snapshot_failed(&mut self, last: EntryId) {
        if let Some(offer) = self.installing.take_if(|offer| offer.1 == last)
            && self.leader == Some(offer.0)
        {
            self.say(offer.0, Body::SnapshotRefused { last });
        }
    }

    /// Reports that the log up to `upto` was discarded, because a durable snapshot covers it.
    /// Returns false, and changes nothing, if `upto` is not applied or not in the log.
    pub fn compacted(&mut self, upto: EntryId) -> bool {
        let held = self.log.term_at(upto.index) == Some(upto.term);
        if !held || upto.index > self.applied || upto.index > self.commit {
            return false;
        }
        self.log.compact(upto);
        self.configurations.compact(upto.index);
        true
    }
}
