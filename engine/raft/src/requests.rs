//! The requests to a replica other than proposals: reads, leadership transfers and configuration
//! changes.
//!
//! - Only a leader accepts configuration changes and transfers. A follower forwards reads to the
//!   leader.
//! - A transfer ends when the target leads. If it reaches its deadline first, the leader accepts
//!   proposals again.
//!
//! Configuration changes follow these rules, which the tests cite by number:
//!
//! - Q1: A configuration takes effect when it is appended to the log, before it is committed.
//! - Q2: A leader makes one change at a time, and only after an entry of its own term is committed.
//! - Q3: A single step may change the quorum sizes only if old and new quorums intersect.
//! - Q4: One size must therefore be raised before the other is lowered: the election size before
//!   the commit size is lowered, and vice versa.
//! - Q5: Lowering the commit size requires that an election quorum of voters is up to date.
//! - Q6: A leader never commits with fewer copies than the newest configuration in its log
//!   requires.

use crate::change::{Change, ChangeError, Transition};
use crate::effects::Made;
use crate::leader_state::Transfer;
use crate::membership::Membership;
use crate::message::{Body, Message};
use crate::quorum::Quorum;
use crate::raft::{ProposeError, Raft};
use machine::ids::{Index, NodeId, ReadId, Time};

/// A request to change a group's members, and optionally its quorum sizes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MembershipChange {
    /// The members that join, leave or change their role.
    pub changes: Vec<Change>,
    /// The quorum sizes after the change. With `None`, the sizes stay the same if the number of
    /// voters does, and otherwise become majorities.
    pub quorum: Option<Quorum>,
    /// The choice between a single step and joint consensus.
    pub transition: Transition,
}

/// The reason why a configuration change was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReconfigureError {
    /// The change was refused for a reason that applies to any proposal.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// Another change is uncommitted, or this leader has not committed an entry of its own term
    /// yet. Retry later.
    #[error("another configuration change is in progress")]
    Pending,
    /// The change is not valid for the current configuration.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// Fewer than an election quorum of voters are up to date, so the commit size cannot be
    /// lowered.
    #[error("too few voters are up to date")]
    Lagging,
}

/// The reason why a leadership transfer was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// This replica does not lead.
    #[error("this replica does not lead")]
    NotLeader {
        /// The leader, if this replica knows it.
        leader: Option<NodeId>,
    },
    /// Another transfer is in progress.
    #[error("another transfer is in progress")]
    Transferring,
    /// The target is this node, is not allowed to lead, is damaged or silent, or needs a snapshot.
    #[error("the target cannot lead")]
    Unfit,
}

impl Raft {
    /// Starts a linearizable read. Its read index arrives in `Effects::reads`, and the caller
    /// serves the read once the state machine has applied that index.
    pub fn read(&mut self, now: Time) -> Result<ReadId, ProposeError> {
        self.now = self.now.max(now);
        let id = ReadId(self.next_read);
        match self.leader_state.as_deref_mut() {
            Some(leader_state) => {
                if leader_state.reads.len() >= self.config.max_reads {
                    return Err(ProposeError::Busy);
                }
                let known = self.commit >= leader_state.first_own;
                #[cfg(feature = "testing")]
                let known =
                    known || self.config.mutant == Some(crate::mutants::Mutant::ReadBeforeOwnEntry);
                #[cfg(feature = "testing")]
                if known && self.config.mutant == Some(crate::mutants::Mutant::ReadWithoutRound) {
                    self.mail.open().answers.push((id, Ok(self.commit)));
                    self.next_read += 1;
                    return Ok(id);
                }
                leader_state
                    .reads
                    .begin(None, id, known.then_some(self.commit));
            }
            None => {
                let leader = self
                    .leader
                    .ok_or(ProposeError::NotLeader { leader: None })?;
                if self.mail.forwarded() >= self.config.max_reads {
                    return Err(ProposeError::Busy);
                }
                let deadline = self.now.plus(self.config.election_timeout);
                self.mail.forward(id, deadline);
                self.mail.post(
                    leader,
                    Message {
                        term: self.term,
                        body: Body::Read { id },
                    },
                );
            }
        }
        self.next_read += 1;
        Ok(id)
    }

    pub(crate) fn on_read(&mut self, from: NodeId, id: ReadId) {
        let max = self.config.max_reads;
        let mut refused = true;
        if let Some(leader_state) = self.leader_state.as_deref_mut()
            && leader_state.reads.len() < max
            && leader_state.peer(from).is_some()
        {
            let known = self.commit >= leader_state.first_own;
            leader_state
                .reads
                .begin(Some(from), id, known.then_some(self.commit));
            refused = false;
        }
        if refused {
            let body = Body::ReadReply { id, index: None };
            self.mail.post(
                from,
                Message {
                    term: self.term,
                    body,
                },
            );
        }
    }

    pub(crate) fn on_read_reply(&mut self, id: ReadId, index: Option<Index>) {
        let answer = index.ok_or(crate::effects::ReadAborted);
        self.mail.answered(id, answer);
    }

    /// Answers the reads that a quorum has confirmed.
    pub(crate) fn settle_reads(&mut self) {
        let Some(leader_state) = self.leader_state.as_deref_mut() else {
            return;
        };
        let round = leader_state.confirmed_round();
        let (items, term) = (self.mail.open(), self.term);
        leader_state
            .reads
            .confirmed(round, |from, id, index| match from {
                None => items.answers.push((id, Ok(index))),
                Some(to) => {
                    let body = Body::ReadReply {
                        id,
                        index: Some(index),
                    };
                    items.outbox.push((to, Message { term, body }));
                }
            });
    }

    /// Transfers leadership to `to` as soon as that node has the complete log (Raft dissertation,
    /// section 3.10). Proposals are refused meanwhile, for at most one election timeout.
    pub fn transfer(&mut self, to: NodeId, now: Time) -> Result<(), TransferError> {
        self.now = self.now.max(now);
        let leader = self.leader;
        let fit = self.membership().is_voter(to);
        let deadline = self.now.plus(self.config.election_timeout);
        let Some(leader_state) = self.leader_state.as_deref_mut() else {
            return Err(TransferError::NotLeader { leader });
        };
        if leader_state.transfer.is_some() {
            return Err(TransferError::Transferring);
        }
        let id = self.config.id;
        let able = leader_state
            .peer(to)
            .is_some_and(|progress| progress.live && !progress.damaged && !progress.installs());
        if !fit || !able || to == id {
            return Err(TransferError::Unfit);
        }
        leader_state.transfer = Some(Box::new(Transfer {
            to,
            deadline,
            is_timeout_now_sent: false,
        }));
        self.continue_transfer(to);
        Ok(())
    }

    /// Sends `TimeoutNow` to `node` if it is the target of a leadership transfer and has caught up.
    pub(crate) fn continue_transfer(&mut self, node: NodeId) {
        let last = self.log.last_index();
        let Some(leader_state) = self.leader_state.as_deref_mut() else {
            return;
        };
        if leader_state.transfer.is_none() {
            return;
        }
        let matched = leader_state.peer(node).map(|progress| progress.matched);
        let Some(transfer) = leader_state.transfer.as_mut() else {
            return;
        };
        if transfer.to == node && !transfer.is_timeout_now_sent && matched == Some(last) {
            transfer.is_timeout_now_sent = true;
            self.mail.post(
                node,
                Message {
                    term: self.term,
                    body: Body::TimeoutNow,
                },
            );
        }
    }

    /// Proposes a membership change, and returns the index of its entry. Only the leader accepts
    /// changes, and only one at a time.
    pub fn change_membership(
        &mut self,
        change: &MembershipChange,
    ) -> Result<Index, ReconfigureError> {
        self.reconfigure(|newest| newest.next(&change.changes, change.quorum, change.transition))
    }

    /// Leaves a joint configuration that was entered with `Transition::JointExplicit`.
    pub fn leave_joint(&mut self) -> Result<Index, ReconfigureError> {
        self.reconfigure(Membership::leave_joint)
    }

    /// Proposes new quorum sizes in a single step, so the new quorums must intersect the old ones.
    /// Lowering the commit size also requires that an election quorum of voters is up to date.
    pub fn change_quorum(&mut self, quorum: Quorum) -> Result<Index, ReconfigureError> {
        if quorum.commit() < self.newest().quorum().commit() {
            let commit = self.commit;
            let up_to_date = |node: NodeId| {
                self.leader_state.as_deref().is_some_and(|leader_state| {
                    leader_state
                        .peers
                        .iter()
                        .any(|peer| peer.node == node && peer.live && peer.held() >= commit)
                })
            };
            if self.leader_state.is_some() && !self.newest().is_election_quorum(up_to_date) {
                return Err(ReconfigureError::Lagging);
            }
        }
        #[cfg(feature = "testing")]
        if self.config.mutant == Some(crate::mutants::Mutant::IncompatibleQuorumStep) {
            return self.reconfigure(|newest| {
                let mut next = newest.clone();
                next.generation += 1;
                next.quorum = quorum;
                Ok(next)
            });
        }
        self.reconfigure(|newest| newest.with_quorum(quorum))
    }

    pub(crate) fn reconfigure(
        &mut self,
        next: impl FnOnce(&Membership) -> Result<Membership, ChangeError>,
    ) -> Result<Index, ReconfigureError> {
        let Some(leader_state) = self.leader_state.as_deref() else {
            return Err(ProposeError::NotLeader {
                leader: self.leader,
            }
            .into());
        };
        if leader_state.transfer.is_some() {
            return Err(ProposeError::Transferring.into());
        }
        if !self.may_change_configuration() {
            return Err(ReconfigureError::Pending);
        }
        let next = next(self.newest())?;
        let index = self.append_made(Made::Configuration(next));
        self.on_own_log_durable();
        Ok(index)
    }
}
