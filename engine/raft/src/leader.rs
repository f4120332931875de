//! The leader's side of replication: it counts acknowledgements, advances the commit index,
//! retries, and steps down.
//!
//! - Only entries of the leader's own term are committed by counting replicas (Raft paper, section
//!   5.4.2).
//! - Acknowledgements from another term, or beyond the end of the log, are ignored.
//! - A leader that does not hear from an election quorum steps down (check-quorum).
//! - A leader that the committed configuration does not allow to lead transfers leadership and
//!   steps down.

use crate::alarm::{Alarm, Alarms};
use crate::effects::{Made, Role};
use crate::leader_state::LeaderState;
use crate::liveness::Liveness;
use crate::membership::Membership;
use crate::message::{AppendOutcome, AppendReply, Body, Message};
use crate::progress::Flow;
use crate::raft::Raft;
use machine::ids::{EntryId, Index, NodeId, Time};

impl Raft {
    pub(crate) fn become_leader(&mut self) {
        self.election.closed(false);
        self.alarms = Alarms::REST;
        self.notable = true;
        self.role = Role::Leader;
        self.leader = Some(self.config.id);
        let last = self.log.last_index();
        let leader_state = LeaderState::new(self.config.id, self.membership(), last, self.now);
        self.leader_state = Some(Box::new(leader_state));
        self.append_made(Made::Empty);
        self.on_own_log_durable();
    }

    /// Appends an entry that the leader creates itself: a no-op or a configuration.
    pub(crate) fn append_made(&mut self, made: Made) -> Index {
        let index = *self.log.append(self.term, 1).start();
        self.storage.appended(index);
        let leader_state = self
            .leader_state
            .as_deref_mut()
            .expect("only leaders append");
        leader_state.tail.push(index, 0);
        leader_state.dirty = true;
        if let Made::Configuration(membership) = &made {
            self.notable = true;
            self.configurations.push(index, membership.clone());
            leader_state.reconfigure(self.config.id, membership, index.prev());
        }
        self.storage.made(index, made);
        index
    }

    /// Counts the leader's own durable entries towards the commit quorum.
    pub(crate) fn on_own_log_durable(&mut self) {
        let durable = self.durable();
        let Some(leader_state) = self.leader_state.as_deref_mut() else {
            return;
        };
        let Some(own) = leader_state.own() else {
            return;
        };
        if durable > own.matched {
            own.matched = durable;
            self.count_commit(durable);
        }
    }

    /// Advances the commit index if possible, after one member's match index has risen to
    /// `matched`.
    fn count_commit(&mut self, matched: Index) {
        if matched <= self.commit {
            return;
        }
        let own_term_only = self.counts_own_term_only();
        let Some(leader_state) = self.leader_state.as_deref_mut() else {
            return;
        };
        #[cfg(feature = "testing")]
        if self.config.mutant == Some(crate::mutants::Mutant::CommitQuorumLowered) {
            leader_state.commit_incoming = 1;
        }
        let upto = leader_state.committed(matched, self.commit);
        if upto <= self.commit || (upto < leader_state.first_own && own_term_only) {
            return;
        }
        let reached = self.configurations.latest_index() > self.commit;
        let first_own = self.commit < leader_state.first_own && upto >= leader_state.first_own;
        leader_state.tail.committed(upto);
        leader_state.dirty = true;
        if first_own {
            leader_state.reads.commit_known(upto);
        }
        self.raise_commit(upto);
        if (reached || first_own) && self.configurations.latest_index() <= upto {
            self.on_configuration_committed();
        }
    }

    fn leading_first_own(&self) -> Index {
        self.leader_state
            .as_deref()
            .map_or(Index(u64::MAX), |leader_state| leader_state.first_own)
    }

    fn counts_own_term_only(&self) -> bool {
        #[cfg(feature = "testing")]
        return !self.is_mutant(crate::mutants::Mutant::CommitOldTerms);
        #[cfg(not(feature = "testing"))]
        true
    }

    fn retracts_acknowledgements(&self) -> bool {
        #[cfg(feature = "testing")]
        return !self.is_mutant(crate::mutants::Mutant::MatchedNeverFalls);
        #[cfg(not(feature = "testing"))]
        true
    }

    /// Leaves an automatic joint configuration, or prepares to step down if this node may no longer
    /// lead. Called when both the newest configuration and an entry of this term are committed.
    fn on_configuration_committed(&mut self) {
        let membership = self.membership();
        if membership.is_joint() && membership.auto_leave() {
            let next = membership
                .leave_joint()
                .expect("every joint configuration can be left");
            self.append_made(Made::Configuration(next));
        } else if !self.may_lead()
            && let Some(leader_state) = self.leader_state.as_deref_mut()
        {
            leader_state.leaving = true;
            leader_state.dirty = true;
        }
    }

    /// Steps down because the configuration no longer lets this node lead. Sends `TimeoutNow` to
    /// the eligible voter with the longest log.
    pub(crate) fn hand_over(&mut self) {
        let Some(leader_state) = self.leader_state.as_deref() else {
            return;
        };
        let candidates = leader_state.peers.iter().filter(|progress| {
            progress.live
                && !progress.damaged
                && progress.node != self.config.id
                && self.membership().is_voter(progress.node)
        });
        let best = candidates
            .max_by_key(|progress| progress.matched)
            .map(|found| found.node);
        self.resign();
        if let Some(best) = best {
            self.mail.post(
                best,
                Message {
                    term: self.term,
                    body: Body::TimeoutNow,
                },
            );
        }
    }

    /// Steps down within the term, and informs the members.
    pub(crate) fn resign(&mut self) {
        let Some(leader_state) = self.leader_state.as_deref() else {
            return;
        };
        for progress in &leader_state.peers {
            if progress.node != self.config.id {
                let message = Message {
                    term: self.term,
                    body: Body::Resign,
                };
                self.mail.post(progress.node, message);
            }
        }
        self.follow(self.term, None);
    }

    pub(crate) fn on_append_reply(&mut self, from: NodeId, reply: &AppendReply) {
        let last = self.log.last_index();
        let first_index = self.log.first_index();
        let retracts = self.retracts_acknowledgements();
        let Some(leader_state) = self.leader_state.as_deref_mut() else {
            return;
        };
        let Some(progress) = leader_state
            .peers
            .iter_mut()
            .find(|progress| progress.node == from)
        else {
            return;
        };
        progress.live = true;
        progress.active |= !progress.is_stalled_at(reply.outcome);
        let healed = progress.damaged && !reply.damaged;
        if let AppendOutcome::Rejected { prev, .. } = reply.outcome
            && reply.damaged
            && prev <= progress.matched
        {
            // The member has lost entries again. Clear the flag, so that `reported` restarts the
            // repair.
            progress.damaged = false;
        }
        if reply.damaged && !progress.damaged {
            // To finish its recovery, a member needs an entry that was committed after it lost its data. A no-op that
            // was proposed earlier, for another member's recovery, does not count.
            leader_state.proof_at = self.now;
        }
        if reply.damaged || progress.damaged {
            progress.reported(reply.damaged, last);
        }
        progress.commit_acknowledged = progress.commit_acknowledged.max(reply.commit);
        let knows_of_removal =
            progress.departing && reply.commit >= self.configurations.latest_index();
        let round = reply.round.min(leader_state.reads.round());
        let confirmed = round > progress.round_acknowledged;
        progress.round_acknowledged = progress.round_acknowledged.max(round);
        match reply.outcome {
            AppendOutcome::Accepted { matched } if matched <= last => {
                leader_state.dirty = true;
                if progress.accepted(matched, first_index) || healed {
                    self.count_commit(matched);
                    self.continue_transfer(from);
                }
            }
            AppendOutcome::Accepted { .. } => {}
            AppendOutcome::Rejected { prev, hint } => {
                let common = self.log.last_not_after(hint.index, hint.term);
                // Terms before the snapshot are unknown. Keep the follower's hint, so that it gets
                // a snapshot.
                let below = hint.index < self.log.snapshot().index;
                let common = if below { hint.index } else { common.index };
                if retracts {
                    progress.retract(prev);
                }
                leader_state.dirty |= progress.rejected(prev, common);
            }
        }
        if confirmed {
            self.settle_reads();
        }
        if knows_of_removal && let Some(leader_state) = self.leader_state.as_deref_mut() {
            leader_state.peers.retain(|progress| progress.node != from);
        }
        if reply.damaged {
            self.prove_to_damaged(from);
        }
    }

    pub(crate) fn on_snapshot_refused(&mut self, from: NodeId, last: EntryId) {
        let Some(progress) = self
            .leader_state
            .as_deref_mut()
            .and_then(|leader_state| leader_state.peer(from))
        else {
            return;
        };
        if progress.flow() == Flow::Snapshot(last.index) {
            let next = progress.matched.next();
            progress.not_sent(next);
        }
    }

    /// Reports that the connection to `node` was reopened or its process restarted, so messages in
    /// flight are lost.
    ///
    /// A leader probes the node's log at once. A follower of `node` stops counting the node's
    /// heartbeats as proof that it leads. A candidate repeats its vote request.
    pub fn peer_reset(&mut self, node: NodeId, now: Time) {
        self.now = self.now.max(now);
        if let Some(leader_state) = self.leader_state.as_deref_mut() {
            leader_state.dirty = true;
            if let Some(progress) = leader_state.peer(node) {
                progress.live = true;
                if progress.installs() {
                    progress.not_sent(progress.matched.next());
                }
                progress.probe();
            }
        } else if self.leader == Some(node) {
            self.follower_state.owes = true;
            // Only the first reset restarts the election timer. A flapping connection must not
            // postpone an election.
            if core::mem::replace(&mut self.follower_state.unconfirmed, true) {
                return;
            }
            self.follower_state.last_message_at = self.now;
            if self.may_lead() {
                let timeout = self.config.election_timeout;
                self.alarms = self.election.wait_for_silence(self.now, timeout);
            }
        } else {
            self.repeat_vote_request(node);
        }
    }

    /// Reports that the caller could not send the entries from `first` on to `to`, because their
    /// payloads are not in memory.
    ///
    /// The entries count as not sent. Call `payload_ready` once they are loaded, or after `compacted`. The leader then
    /// probes at the end of its log, in case `to` already has the entries.
    pub fn payload_missing(&mut self, to: NodeId, first: Index) {
        let end = self.log.last_index().next().max(first);
        if let Some(progress) = self
            .leader_state
            .as_deref_mut()
            .and_then(|leader_state| leader_state.peer(to))
        {
            progress.not_sent(end);
        }
    }

    /// Records that an `Append` for `to` still waits for its payloads. The member cannot have answered that `Append`,
    /// so the leader does not treat it as lost.
    pub fn payload_loading(&mut self, to: NodeId) {
        let leader_state = self.leader_state.as_deref_mut();
        if let Some(progress) = leader_state.and_then(|leader_state| leader_state.peer(to)) {
            progress.active = true;
        }
    }

    /// Resumes replication to `to` after `payload_missing`, because the payloads were loaded or
    /// compacted away.
    pub fn payload_ready(&mut self, to: NodeId) {
        if let Some(leader_state) = self.leader_state.as_deref_mut() {
            leader_state.dirty = true;
            if let Some(progress) = leader_state.peer(to) {
                progress.resume();
            }
        }
    }

    /// Handles a tick on the leader: updates the members' liveness, aborts an overdue leadership
    /// transfer, resends messages that seem lost, and performs check-quorum.
    pub(crate) fn tick_leader(&mut self, liveness: &Liveness) {
        let (now, timeout, commit) = (self.now, self.config.election_timeout, self.commit);
        let id = self.config.id;
        let Some(leader_state) = self.leader_state.as_deref_mut() else {
            return;
        };
        let since = leader_state.since;
        let last_contact =
            |node: NodeId| liveness.last_heard(node).map_or(since, |at| at.max(since));
        let deadline =
            |node: NodeId| last_contact(node).plus(timeout + liveness.grace(node).as_follower);
        for progress in leader_state
            .peers
            .iter_mut()
            .filter(|progress| progress.node != id)
        {
            let live = now.since(last_contact(progress.node)) < timeout;
            if live && !progress.live {
                progress.probe();
                leader_state.dirty = true;
            }
            progress.live = live;
        }
        leader_state.expire_transfer(now);
        leader_state.retry(now, timeout, commit);
        if !self.config.check_quorum {
            return;
        }
        let membership = self.configurations.latest();
        if !membership.is_election_quorum(|node| node == id || now < deadline(node)) {
            return self.resign();
        }
        leader_state.check_at = Alarm::NEVER;
        if !membership
            .is_election_quorum(|node| node == id || now.since(last_contact(node)) < timeout / 2)
        {
            // A voter that the quorum needs has been silent for half a timeout. Check again when
            // its timeout expires.
            let needed = membership.members().iter().map(|member| member.node);
            let deadlines = needed.filter(|&node| node != id).map(deadline);
            let lost = deadlines.filter(|at| now < *at).min().map(Alarm::at);
            leader_state.check_at = lost.unwrap_or(Alarm::NEVER);
        }
    }

    /// Returns whether the leader may propose a configuration. The previous configuration and an
    /// entry of the leader's own term must both be committed.
    pub(crate) fn may_change_configuration(&self) -> bool {
        #[cfg(feature = "testing")]
        if self.config.mutant == Some(crate::mutants::Mutant::OverlappingChanges) {
            return true;
        }
        self.configurations.latest_index() <= self.commit && self.commit >= self.leading_first_own()
    }

    pub(crate) fn newest(&self) -> &Membership {
        self.configurations.latest()
    }
}

impl LeaderState {
    fn expire_transfer(&mut self, now: Time) {
        if self
            .transfer
            .as_ref()
            .is_some_and(|transfer| transfer.deadline <= now)
        {
            self.transfer = None;
        }
    }

    /// Probes again, or repeats the snapshot offer, for each live member that has not answered for an election timeout.
    ///
    /// A member that has lost data is probed again too. The leader may have declared that member's log repaired before
    /// the member noticed the loss, and in an idle group nothing else repeats the declaration.
    fn retry(&mut self, now: Time, timeout: u64, commit: Index) {
        if !self.retry_at.is_due(now) {
            return;
        }
        let me = usize::from(self.me);
        let others = self
            .peers
            .iter_mut()
            .enumerate()
            .filter(|(at, _)| *at != me);
        let mut open = false;
        for (_, progress) in others.filter(|(_, progress)| progress.live) {
            let behind = progress.commit_acknowledged < commit || progress.damaged;
            let installs = progress.installs();
            open |= progress.awaits() || behind || installs;
            if !self.retry_fresh && installs {
                // The offer may be lost; repeating it does not disturb an installation in progress.
                progress.offer_again();
                self.dirty = true;
            } else if !self.retry_fresh && !progress.active {
                if progress.awaits() {
                    progress.probe();
                    self.dirty = true;
                } else if behind {
                    progress.urge();
                    self.dirty = true;
                }
            }
        }
        if !self.retry_fresh {
            // Stop waiting for removed members that do not answer.
            self.peers
                .retain(|progress| !progress.departing || progress.active);
        }
        for progress in &mut self.peers {
            progress.active = false;
        }
        self.retry_fresh = false;
        self.retry_at = if open {
            Alarm::at(now.plus(timeout))
        } else {
            Alarm::NEVER
        };
    }
}
