//! Leader election: how a replica detects a failed leader, campaigns, and votes.
//!
//! - A voter grants one vote per term, and makes it durable before it replies. It votes only for a
//!   candidate whose log is at least as up to date as its own (Raft paper, sections 5.2 and 5.4.1).
//! - A voter whose leader is alive ignores candidates, unless the leader is transferring leadership
//!   to the candidate.
//! - A pre-vote request never changes the term of its sender or its receiver.
//! - Learners and replicas that have lost durable state never campaign.

use crate::alarm::{Alarm, Alarms};
use crate::effects::{ReadAborted, Role};
use crate::liveness::Liveness;
use crate::membership::Membership;
use crate::message::{AppendOutcome, Body};
use crate::quorum::VoteResult;
use crate::raft::Raft;
use machine::ids::{EntryId, Index, NodeId, Term, Time};

impl Raft {
    /// Starts an election at once, with a pre-vote if that is enabled. Intended for tests and
    /// operators. Does nothing if the replica already leads or is not allowed to lead.
    pub fn campaign(&mut self, now: Time) {
        self.now = self.now.max(now);
        self.election.transfer = false;
        self.begin_campaign();
    }

    /// Sets this replica's position in the order of campaigns, as `Config::rank` does. It affects
    /// timers only.
    pub fn set_rank(&mut self, rank: u32) {
        self.election.rank = rank;
    }

    /// Returns whether this replica may campaign.
    ///
    /// Normally the newest configuration decides. While that configuration is not known to be committed, being a voter
    /// in the previous configuration is enough. The reason is that the new configuration may exist only in this log,
    /// and then no other replica may be able to win (Raft dissertation, section 4.2.2).
    pub(crate) fn may_lead(&self) -> bool {
        let id = self.config.id;
        let leads = |membership: &Membership| membership.is_voter(id);
        let at = self.configurations.latest_index();
        let open = at > self.commit;
        let allowed = leads(self.membership()) || open && leads(self.configurations.at(at.prev()));
        allowed && self.counts() && !self.is_below_floor()
    }

    /// Becomes or stays a follower in `term`. `leader` is that term's leader, if it is known. Drops all state of the
    /// previous role or term.
    pub(crate) fn follow(&mut self, term: Term, leader: Option<NodeId>) {
        if term > self.term {
            self.term = term;
            self.vote = None;
            self.storage.hard_state_changed();
        }
        self.notable = true;
        self.abort_reads();
        self.leader_state = None;
        self.role = Role::Follower;
        self.leader = leader;
        self.election.open();
        self.follower_state.begin(self.commit, self.now);
        self.recovery.restart();
        if leader.is_some() {
            self.alarms = Alarms::REST;
        } else {
            self.wait_for_leader();
        }
    }

    /// Sets the election timer of a replica that knows no leader.
    pub(crate) fn wait_for_leader(&mut self) {
        if self.may_lead() {
            self.alarms = self
                .election
                .wait_for_anyone(self.now, self.config.election_timeout);
        } else {
            self.alarms = Alarms::REST;
        }
    }

    fn abort_reads(&mut self) {
        let id = self.config.id;
        if let Some(leader_state) = self.leader_state.as_deref_mut() {
            for waiting in leader_state.reads.abort() {
                match waiting.from {
                    None => self
                        .mail
                        .open()
                        .answers
                        .push((waiting.id, Err(ReadAborted))),
                    Some(to) if to != id => {
                        let body = Body::ReadReply {
                            id: waiting.id,
                            index: None,
                        };
                        let message = crate::message::Message {
                            term: self.term,
                            body,
                        };
                        self.mail.post(to, message);
                    }
                    Some(_) => {}
                }
            }
        }
        self.mail.expire(Time(u64::MAX));
    }

    /// Handles a tick on a follower or candidate: checks whether the leader is alive, and campaigns
    /// if the election timer has expired.
    pub(crate) fn tick_follower(&mut self, liveness: &Liveness) {
        if !self.may_lead() {
            self.alarms = Alarms::REST;
            return;
        }
        if self.leader.is_some() {
            let timeout = self.config.election_timeout;
            let (last_contact, grace) = self.last_leader_contact(liveness);
            let age = self.now.since(last_contact);
            if age < timeout + grace && !self.follower_state.unconfirmed {
                self.alarms = Alarms::REST;
                if age >= timeout / 2 {
                    self.alarms.check_at = Alarm::at(last_contact.plus(timeout + grace));
                }
                return;
            }
            if !self.alarms.campaign_at.is_set() {
                let delay = grace.saturating_sub(timeout / 5);
                self.alarms = self
                    .election
                    .wait_for_silence(last_contact.plus(delay), timeout);
            }
        }
        if !self.alarms.campaign_at.is_set() {
            self.wait_for_leader();
        } else if self.alarms.campaign_at.is_due(self.now) {
            self.election.transfer = false;
            self.begin_campaign();
        }
    }

    /// Returns when the leader was last heard from, and its grace period (how long it may stay silent beyond the
    /// election timeout).
    ///
    /// Node-level heartbeats and the grace period count only if the connection has not broken since the leader's last
    /// message in this group.
    fn last_leader_contact(&self, liveness: &Liveness) -> (Time, u64) {
        let spoke = self.follower_state.last_message_at;
        let leader = self.leader.filter(|_| !self.follower_state.unconfirmed);
        let of_node = |node| {
            Some((
                liveness.last_heard(node)?.max(spoke),
                liveness.grace(node).as_leader,
            ))
        };
        leader.and_then(of_node).unwrap_or((spoke, 0))
    }

    /// Returns whether this replica must ignore candidates (leader stickiness): it leads, or its
    /// leader is alive.
    fn ignores_candidates(&self, liveness: &Liveness) -> bool {
        if !self.config.check_quorum {
            return false;
        }
        match self.role {
            Role::Leader => true,
            Role::Follower if self.leader.is_some() => {
                let (last_contact, grace) = self.last_leader_contact(liveness);
                self.now.since(last_contact) < self.config.election_timeout + grace
            }
            _ => false,
        }
    }

    fn begin_campaign(&mut self) {
        if !self.may_lead() || self.role == Role::Leader {
            return;
        }
        if !self.config.pre_vote || self.election.transfer {
            return self.become_candidate();
        }
        self.follow(self.term, None);
        self.role = Role::PreCandidate;
        self.alarms = self
            .election
            .wait_for_votes(self.now, self.config.election_timeout);
        self.election.record(self.config.id, true);
        if self.election.result(self.membership()) == VoteResult::Won {
            return self.become_candidate();
        }
        let body = Body::PreVote {
            last: self.log.last_id(),
        };
        self.request_votes(&body);
    }

    fn become_candidate(&mut self) {
        let transfer = self.election.transfer;
        self.follow(Term(self.term.0 + 1), None);
        self.role = Role::Candidate;
        self.vote = Some(self.config.id);
        self.storage.hard_state_changed();
        self.alarms = self
            .election
            .wait_for_votes(self.now, self.config.election_timeout);
        let body = Body::Vote {
            last: self.log.last_id(),
            transfer,
        };
        self.request_votes(&body);
    }

    fn request_votes(&mut self, body: &Body) {
        for at in 0..self.membership().members().len() {
            let member = &self.membership().members()[at];
            let (node, votes) = (member.node, member.votes());
            if votes && node != self.config.id {
                self.request_vote(node, body.clone());
            }
        }
    }

    fn request_vote(&mut self, node: NodeId, body: Body) {
        if matches!(body, Body::PreVote { .. }) {
            let message = crate::message::Message {
                term: self.term,
                body,
            };
            self.mail.post(node, message);
        } else {
            self.say(node, body);
        }
    }

    /// Sends the vote or pre-vote request to `node` again, if a campaign is running and `node` has
    /// not answered.
    pub(crate) fn repeat_vote_request(&mut self, node: NodeId) {
        if !self.membership().is_voter(node) || self.election.answer(node).is_some() {
            return;
        }
        let last = self.log.last_id();
        match self.role {
            Role::PreCandidate => self.request_vote(node, Body::PreVote { last }),
            Role::Candidate => {
                let transfer = self.election.transfer;
                self.request_vote(node, Body::Vote { last, transfer });
            }
            Role::Follower | Role::Leader => {}
        }
    }

    /// Counts the candidate's own vote, once that vote is durable.
    pub(crate) fn vote_for_self(&mut self) {
        if self.storage.holds_hard_state() {
            self.on_vote_reply(self.config.id, true);
        }
    }

    pub(crate) fn on_pre_vote(
        &mut self,
        from: NodeId,
        term: Term,
        last: EntryId,
        liveness: &Liveness,
    ) {
        self.notice_campaign(from, term);
        let granted = term >= self.term
            && self.log_is_not_ahead_of(last)
            && self.may_vote()
            && !self.ignores_candidates(liveness);
        if !granted
            && let Some(leader_state) = self.leader_state.as_deref_mut()
            && let Some(progress) = leader_state.peer(from)
        {
            // The sender does not know that this replica leads, so send it an `Append` at once.
            progress.live = true;
            progress.urge();
            leader_state.dirty = true;
        }
        let body = Body::PreVoteReply {
            asked: term,
            granted,
            leader: self.leader,
        };
        let message = crate::message::Message {
            term: self.term,
            body,
        };
        self.mail.post(from, message);
    }

    /// Forgets the current leader if that same node now campaigns, because a candidate no longer leads.
    fn notice_campaign(&mut self, from: NodeId, term: Term) {
        if self.leader == Some(from) && term >= self.term && self.role != Role::Leader {
            self.follow(self.term, None);
        }
    }

    pub(crate) fn on_pre_vote_reply(
        &mut self,
        from: NodeId,
        term: Term,
        requested_term: Term,
        granted: bool,
    ) {
        if term > self.term && !granted {
            return self.follow(term, None);
        }
        if self.role != Role::PreCandidate || requested_term != self.term {
            return;
        }
        self.election.record(from, granted);
        match self.election.result(self.membership()) {
            VoteResult::Won => self.become_candidate(),
            VoteResult::Lost => self.give_way(),
            VoteResult::Pending => {}
        }
    }

    /// Returns to the follower role after a lost vote or pre-vote. Repeated losses lengthen the
    /// wait for the next campaign.
    fn give_way(&mut self) {
        self.notable = true;
        self.role = Role::Follower;
        self.election.closed(true);
        self.alarms = self
            .election
            .wait_for_votes(self.now, self.config.election_timeout);
    }

    fn log_is_not_ahead_of(&self, last: EntryId) -> bool {
        #[cfg(feature = "testing")]
        if self.config.mutant == Some(crate::mutants::Mutant::VoteForAnyLog) {
            return true;
        }
        last >= self.last_known_id()
    }

    pub(crate) fn on_vote(
        &mut self,
        from: NodeId,
        term: Term,
        last: EntryId,
        transfer: bool,
        liveness: &Liveness,
    ) {
        if term > self.term {
            self.notice_campaign(from, term);
            if !transfer && self.ignores_candidates(liveness) {
                return;
            }
            self.follow(term, None);
        }
        let free = self.vote.is_none() || self.vote == Some(from);
        #[cfg(feature = "testing")]
        let free = free || self.is_mutant(crate::mutants::Mutant::SecondVote);
        let granted = term == self.term
            && free
            && self.role == Role::Follower
            && self.leader.is_none_or(|leader| leader == from)
            && self.log_is_not_ahead_of(last)
            && self.may_vote();
        if granted {
            if self.vote != Some(from) {
                self.vote = Some(from);
                self.storage.hard_state_changed();
            }
            // Wait a full election timeout, so that the candidate has time to win.
            if self.may_lead() {
                self.alarms = self
                    .election
                    .wait_for_silence(self.now, self.config.election_timeout);
            }
        }
        self.say(from, Body::VoteReply { granted });
    }

    pub(crate) fn on_vote_reply(&mut self, from: NodeId, granted: bool) {
        if self.role != Role::Candidate {
            return;
        }
        self.election.record(from, granted);
        #[cfg(feature = "testing")]
        if granted && self.is_mutant(crate::mutants::Mutant::ElectedByTooFew) {
            let voters = self.membership().members().iter();
            let votes = voters.filter(|member| self.election.answer(member.node) == Some(true));
            if votes.count() + 1 >= self.membership().quorum().election() {
                return self.become_leader();
            }
        }
        match self.election.result(self.membership()) {
            VoteResult::Won => self.become_leader(),
            VoteResult::Lost => self.give_way(),
            VoteResult::Pending => {}
        }
    }

    /// Handles a message from an earlier term. If a deposed leader sent it, a rejection informs
    /// that leader of the current term.
    pub(crate) fn on_stale(&mut self, from: NodeId, body: &Body) {
        if let Body::Append(_) | Body::Snapshot { .. } = body {
            let outcome = AppendOutcome::Rejected {
                prev: Index(0),
                hint: EntryId::default(),
            };
            let reply = self.append_reply(outcome);
            self.say(from, reply);
        }
    }

    /// Starts an election without a pre-vote, because the leader is transferring leadership to this
    /// replica.
    pub(crate) fn on_timeout_now(&mut self) {
        if self.role != Role::Leader && self.may_lead() {
            self.election.transfer = true;
            self.begin_campaign();
        }
    }

    /// Handles a leader's resignation. The term then has no leader, so the replica need not wait
    /// for the election timeout.
    pub(crate) fn on_resign(&mut self, from: NodeId) {
        if self.role == Role::Leader || self.leader.is_some_and(|leader| leader != from) {
            return;
        }
        self.election.resigned = self.term;
        if self.leader.is_some() {
            self.follow(self.term, None);
        }
    }
}
