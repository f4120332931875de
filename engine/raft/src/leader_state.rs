//! The state that only a leader has: the members' progress, the sizes of uncommitted entries,
//! pending reads, and a leadership transfer.
//!
//! - The state exists exactly while the replica leads.
//! - There is a `Progress` for every member of the newest configuration, including this node. After these come the
//!   records of removed members that have not learned of their removal yet.
//! - Only entries of the leader's own term are committed by counting replicas (Raft paper, section
//!   5.4.2).

use crate::alarm::Alarm;
use crate::membership::Membership;
use crate::progress::Progress;
use crate::quorum::{VOTERS_MAX, committed};
use crate::reads::Reads;
use crate::tail::Tail;
use machine::ids::{Index, NodeId, Time};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Transfer {
    pub(crate) to: NodeId,
    /// The time at which the transfer is abandoned and proposals resume.
    pub(crate) deadline: Time,
    /// True once `TimeoutNow` has been sent to the target.
    pub(crate) is_timeout_now_sent: bool,
}

/// A leader's state for one term. The most frequently used fields come first, so that handling an
/// entry touches only three cache lines.
#[derive(Clone, Debug)]
#[repr(C, align(64))]
pub(crate) struct LeaderState {
    /// True if the next call of `Raft::drain` may have messages to send.
    pub(crate) dirty: bool,
    /// True if the committed configuration does not let this node lead. The leader steps down once
    /// its entire log is committed.
    pub(crate) leaving: bool,
    /// True if `Raft::drain` set the retry timer. That call may know only an outdated time, so the
    /// first expiry restarts the timer and resends nothing.
    pub(crate) retry_fresh: bool,
    /// This node's index in `peers`, or an index past the end if the node is not a member.
    pub(crate) me: u8,
    pub(crate) commit_incoming: u8,
    /// The commit quorum size of the outgoing half, or 0 if the configuration is not joint.
    commit_outgoing: u8,
    /// The index of the no-op entry with which this leader began its term.
    pub(crate) first_own: Index,
    pub(crate) retry_at: Alarm,
    pub(crate) check_at: Alarm,
    pub(crate) transfer: Option<Box<Transfer>>,
    pub(crate) peers: Vec<Progress>,
    pub(crate) tail: Tail,
    pub(crate) reads: Reads,
    pub(crate) since: Time,
    /// The earliest time at which the leader may append another no-op entry to complete the recovery of
    /// a voter that has lost durable state.
    pub(crate) proof_at: Time,
}

impl LeaderState {
    /// Creates the state of a new leader whose log ends at `last`.
    pub(crate) fn new(me: NodeId, membership: &Membership, last: Index, now: Time) -> Self {
        let mut leader_state = Self {
            peers: Vec::new(),
            me: u8::MAX,
            commit_incoming: 0,
            commit_outgoing: 0,
            first_own: last.next(),
            since: now,
            dirty: true,
            leaving: false,
            retry_at: Alarm::NEVER,
            retry_fresh: false,
            check_at: Alarm::NEVER,
            proof_at: now,
            transfer: None,
            tail: Tail::after(last),
            reads: Reads::default(),
        };
        leader_state.reconfigure(me, membership, last);
        leader_state
    }

    /// Adapts the state to a new configuration. New members are probed, and existing members keep
    /// their progress.
    pub(crate) fn reconfigure(&mut self, me: NodeId, membership: &Membership, last: Index) {
        let mut old = core::mem::take(&mut self.peers);
        self.peers = membership
            .members()
            .iter()
            .map(
                |member| match old.iter().position(|progress| progress.node == member.node) {
                    Some(at) => {
                        let mut progress = old.swap_remove(at);
                        progress.incoming = member.votes_incoming();
                        progress.outgoing = member.outgoing.is_some();
                        progress
                    }
                    None => Progress::new(member, last),
                },
            )
            .collect();
        for mut progress in old {
            if progress.node != me && !progress.departing {
                progress.incoming = false;
                progress.outgoing = false;
                progress.departing = true;
                self.peers.push(progress);
            }
        }
        let me = self.peers.iter().position(|progress| progress.node == me);
        let small = |size: usize| u8::try_from(size).expect("bounded by MEMBERS_MAX");
        self.me = me.map_or(u8::MAX, small);
        self.commit_incoming = small(membership.quorum().commit());
        let outgoing = membership.outgoing_quorum();
        self.commit_outgoing = outgoing.map_or(0, |quorum| small(quorum.commit()));
        self.dirty = true;
    }

    pub(crate) fn peer(&mut self, node: NodeId) -> Option<&mut Progress> {
        self.peers.iter_mut().find(|progress| progress.node == node)
    }

    /// Returns this node's own progress, if it is a member.
    #[inline]
    pub(crate) fn own(&mut self) -> Option<&mut Progress> {
        self.peers.get_mut(usize::from(self.me))
    }

    /// Returns the highest index that a commit quorum stores. If that index is not above `commit`, the result may be
    /// any value up to `commit`.
    ///
    /// The fast path assumes that only one member's match index has changed since the last call,
    /// and that it rose to `matched`.
    #[inline]
    pub(crate) fn committed(&self, matched: Index, commit: Index) -> Index {
        if self.commit_outgoing == 0 {
            let (mut above, mut there, mut has_damaged) = (0, 0, false);
            for progress in self.peers.iter().filter(|progress| progress.incoming) {
                above += u8::from(progress.matched > commit);
                there += u8::from(progress.matched >= matched);
                has_damaged |= progress.damaged;
            }
            if above < self.commit_incoming {
                return commit;
            }
            if there == self.commit_incoming && matched >= self.first_own && !has_damaged {
                return matched;
            }
        }
        let undamaged = self.quorum_of(|_, progress| progress.held());
        match self.peers.iter().any(|progress| progress.damaged) {
            true => undamaged.max(self.committed_with_damaged()),
            false => undamaged,
        }
    }

    /// Returns the commit index of a group with damaged voters, which are voters that have lost durable state.
    ///
    /// An entry must be stored by a commit quorum, which may include damaged voters, and also by a majority that
    /// consists of undamaged voters. That majority intersects every election quorum, so forgotten votes cannot undo the
    /// entry. Without this rule, a group whose commit quorum exceeds a majority could never commit the entry that ends
    /// a repair.
    #[cold]
    fn committed_with_damaged(&self) -> Index {
        let majority = self.reached(|_, progress| progress.held(), |voters, _| voters / 2 + 1);
        majority.min(self.quorum_of(|_, progress| progress.stored()))
    }

    /// Returns the highest `value` that a commit quorum has reached, in both halves of a joint
    /// configuration.
    fn quorum_of(&self, value: impl Fn(usize, &Progress) -> Index) -> Index {
        self.reached(value, |_, commit_size| commit_size)
    }

    /// Returns the highest `value` that enough voters of each half have reached. `need` computes how many voters are
    /// enough, from the size of the half and the size of its commit quorum.
    fn reached(
        &self,
        value: impl Fn(usize, &Progress) -> Index,
        need: impl Fn(usize, usize) -> usize,
    ) -> Index {
        let half = |votes: fn(&Progress) -> bool, commit_size: u8| {
            let (mut values, mut count) = ([Index(0); VOTERS_MAX], 0);
            for (at, progress) in self.peers.iter().enumerate() {
                if votes(progress) {
                    values[count] = value(at, progress);
                    count += 1;
                }
            }
            committed(&mut values[..count], need(count, commit_size.into()))
        };
        let incoming = half(|progress| progress.incoming, self.commit_incoming);
        match self.commit_outgoing {
            0 => incoming,
            size => incoming.min(half(|progress| progress.outgoing, size)),
        }
    }

    /// Returns the highest read-index round that a commit quorum has answered.
    pub(crate) fn confirmed_round(&self) -> u64 {
        let round = self.reads.round();
        self.quorum_of(|at, progress| {
            Index(if at == usize::from(self.me) {
                round
            } else {
                progress.confirmed()
            })
        })
        .0
    }
}
