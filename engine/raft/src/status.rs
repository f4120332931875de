//! Read-only access to a replica's state: its indexes, its configuration, and the progress of the
//! members.

use core::hash::{Hash, Hasher};

use crate::config::{Config, Damage};
use crate::effects::Role;
use crate::membership::Membership;
use crate::progress::{PeerStatus, Progress};
use crate::raft::Raft;
use crate::term_log::TermLog;
use machine::ids::{EntryId, Index, NodeId, Term};

/// Hashes the state that determines a replica's future behaviour, so that a model checker can merge
/// equal states. Clocks, random numbers and the state that `peer_reset` renews are left out.
impl Hash for Raft {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (
            self.term,
            self.vote,
            self.leader,
            self.role,
            self.damage,
            self.commit,
        )
            .hash(state);
        (
            &self.log,
            &self.storage,
            &self.election,
            &self.configurations,
        )
            .hash(state);
        (
            self.follower_state.verified,
            self.follower_state.round,
            self.recovery,
        )
            .hash(state);
        if let Some(leader_state) = self.leader_state.as_deref() {
            (
                leader_state.first_own,
                leader_state.leaving,
                &leader_state.transfer,
                &leader_state.reads,
            )
                .hash(state);
            for progress in &leader_state.peers {
                (progress.node, progress.held(), progress.confirmed()).hash(state);
                progress.next_after_probe().hash(state);
            }
        }
    }
}

/// Read-only access to the replica's state.
impl Raft {
    /// Returns the id of this node.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.config.id
    }

    /// Returns the latest term that this replica has seen.
    #[must_use]
    pub fn term(&self) -> Term {
        self.term
    }

    /// Returns the candidate for which this replica voted in the current term.
    #[must_use]
    pub fn vote(&self) -> Option<NodeId> {
        self.vote
    }

    /// Returns the replica's current role.
    #[must_use]
    pub fn role(&self) -> Role {
        self.role
    }

    /// Returns the leader of the current term, if it is known.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// Returns the commit index, which never exceeds the end of this replica's log.
    #[must_use]
    pub fn commit(&self) -> Index {
        self.commit
    }

    /// Returns the highest index that is known to be committed, even if this log does not reach it
    /// yet.
    #[must_use]
    pub fn known_commit(&self) -> Index {
        self.commit().max(self.follower_state.leader_commit)
    }

    /// Returns the highest index that is known to be durable on this replica.
    #[must_use]
    pub fn durable(&self) -> Index {
        #[cfg(feature = "testing")]
        if self.config.mutant == Some(crate::mutants::Mutant::AcknowledgeBeforeDurable) {
            return self.log.last_index();
        }
        self.storage.durable()
    }

    /// Returns whether the current term and vote have been reported as durable.
    #[must_use]
    pub fn keeps_term_and_vote(&self) -> bool {
        self.storage.holds_hard_state()
    }

    /// Returns the highest index that the caller has reported as applied.
    #[must_use]
    pub fn applied_index(&self) -> Index {
        self.applied
    }

    /// Returns the index of the last entry in the log.
    #[must_use]
    pub fn last_index(&self) -> Index {
        self.log.last_index()
    }

    /// Returns the term and index of the last entry.
    #[must_use]
    pub fn last_id(&self) -> EntryId {
        self.log.last_id()
    }

    /// Returns the first index after the snapshot, where the log begins.
    #[must_use]
    pub fn first_index(&self) -> Index {
        self.log.first_index()
    }

    /// Returns the term of an entry in the log, or of the snapshot's last entry. Returns `None` for
    /// any other index.
    #[must_use]
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.log.term_at(index)
    }

    /// Returns the record of the terms of all entries in the log.
    #[must_use]
    pub fn term_log(&self) -> &TermLog {
        &self.log
    }

    /// Returns the configuration in effect, which is the newest in the log, committed or not.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        self.configurations.latest()
    }

    /// Returns the log index of the configuration in effect, or the snapshot's index if it came
    /// from there.
    #[must_use]
    pub fn membership_index(&self) -> Index {
        self.configurations.latest_index()
    }

    /// Returns the configuration that was in effect at `index`, which must not precede the
    /// snapshot.
    #[must_use]
    pub fn membership_at(&self, index: Index) -> &Membership {
        self.configurations.at(index)
    }

    /// Returns the kind of durable state that this replica has lost and not yet recovered.
    #[must_use]
    pub fn damage(&self) -> Damage {
        self.damage
    }

    /// Returns the replication progress of every member. The iterator is empty unless this replica
    /// leads.
    pub fn peers(&self) -> impl Iterator<Item = PeerStatus> + '_ {
        let peers = self
            .leader_state
            .as_deref()
            .map_or(&[][..], |leader_state| &leader_state.peers);
        peers.iter().map(Progress::status)
    }

    /// Returns the target of the leadership transfer in progress, if there is one.
    #[must_use]
    pub(crate) fn transferring_to(&self) -> Option<NodeId> {
        self.leader_state
            .as_deref()?
            .transfer
            .as_ref()
            .map(|transfer| transfer.to)
    }

    /// Returns the replica's timing and limits.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }
}
