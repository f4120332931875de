//! Continues a halted group from the most up-to-date log, after an operator has accepted its loss
//! of data.
//!
//! - The operator has to accept the loss on only one node. The other nodes take part for as long as
//!   that node keeps sending them requests.
//! - Nothing happens while the group can still work or repair itself, or while a connected peer has
//!   not replied.
//! - Each replica takes the most up-to-date log end that it or any peer knows as its *floor*, and votes only for a log
//!   that reaches the floor. So a replica cannot be elected while a reachable replica has more entries.

use std::collections::BTreeMap;

use machine::ids::{EntryId, Index, NodeId, Term, Time};
use raft::config::Damage;
use raft::effects::Role;

use super::{Comparison, Comparisons};
use crate::group::era;
use crate::io::DynWal;
use crate::metrics::incident::Incident;
use crate::mutants::{Mutant, is_planted};
use crate::peers::standing::{self, Standing};
use crate::shard::background::Background;
use crate::shard::shared_state::SharedState;

/// One replica's progress in accepting a loss of data.
#[derive(Debug)]
pub(super) struct Acceptance {
    /// The peers, each with its incarnation, on which an operator accepted the loss. The list is
    /// empty if the loss was accepted on this node.
    initiators: Vec<(NodeId, u64)>,
    /// The time of the last request from one of the peers in `initiators`.
    requested_at: Time,
    /// The most up-to-date log end that any replica is known to have. It never decreases, so if that replica crashes,
    /// the group waits for it.
    floor: EntryId,
    /// The last entry of this replica's log at the last check.
    last: EntryId,
    /// The time since which the group has been halted and no log has grown.
    steady_since: Time,
    /// Once the replica has accepted the loss: the value of `floor` at that time, and the term that the replica
    /// entered.
    pub(super) accepted: Option<(EntryId, Term)>,
    /// True if the replica reaches a quorum but the group cannot work. See [`standing::IS_HALTED`].
    pub(super) is_halted: bool,
}

impl Acceptance {
    /// Begins the acceptance of a loss at the command of this node's operator.
    pub(super) fn local(now: Time) -> Self {
        Self {
            initiators: Vec::new(),
            requested_at: now,
            floor: EntryId::default(),
            last: EntryId::default(),
            steady_since: now,
            accepted: None,
            is_halted: false,
        }
    }

    /// Takes part in accepting a loss, after an operator has started a peer's process with `--accept-loss`.
    ///
    /// An acceptance from a new process resets `floor`, the log end that a leader must reach. That lets the operator
    /// give up on the most up-to-date replica if it does not come back.
    pub(super) fn join(own: &mut Option<Self>, process: (NodeId, u64), best: EntryId, now: Time) {
        let is_new = |own: &Self| !own.is_local() && !own.initiators.contains(&process);
        if own.as_ref().is_none_or(is_new) {
            let mut initiators = own.take().map(|own| own.initiators).unwrap_or_default();
            initiators.retain(|(node, _)| *node != process.0);
            initiators.push(process);
            *own = Some(Self {
                initiators,
                ..Self::local(now)
            });
        }
        if let Some(own) = own {
            (own.requested_at, own.floor) = (now, own.floor.max(best));
        }
    }

    pub(super) const fn is_local(&self) -> bool {
        self.initiators.is_empty()
    }

    /// Returns whether the replica has accepted the loss and need not do so again for the current `floor` (the most
    /// up-to-date log end that is known).
    ///
    /// A leader that was elected after the acceptance raises the floor with every entry. If an undamaged replica
    /// accepted again, it would depose that leader and restart the wait of the replicas that have yet to accept, so
    /// those replicas might never accept.
    fn covers_floor(&self, is_undamaged: bool) -> bool {
        self.accepted.is_some_and(|(floor, term)| {
            floor >= self.floor || is_undamaged && self.floor.term >= term
        })
    }
}

/// The decision that a replica accepts the loss.
#[derive(Clone, Copy)]
pub(super) struct Decision {
    slot: u32,
    /// The node from whose log the group continues. That log ends at `floor`.
    survivor: NodeId,
    pub(super) floor: EntryId,
    /// The highest term that any replica is known to have.
    highest: Term,
}

impl Comparison {
    /// Decides to accept the loss once no log has grown for a while, and ends the acceptance when
    /// the group works again.
    pub(super) fn continue_acceptance(
        &mut self,
        shared: &SharedState,
        slot: u32,
        now: Time,
    ) -> Option<Decision> {
        // This delay gives peers time to reconnect and gap repairs time to begin.
        let settle_ns = 2 * shared.setup.patience();
        let own = super::standing(&shared.groups, slot, Some(self));
        let raft = &shared.groups[slot].raft;
        let has_leader = shared.groups[slot].known_leader().is_some();
        let works = has_leader && own.has(standing::IS_COMPLETE) && own.commit.term == own.term;
        let is_alone = matches!(raft.membership().members(), [only] if only.node == raft.id());
        self.acceptance.take_if(|one| match one.is_local() {
            true => works,
            false => now.since(one.requested_at) >= settle_ns,
        });
        let acceptance = self.acceptance.as_mut()?;
        let mut all = self.answers.clone();
        all.insert(shared.setup.node, own);
        let has = |flag| {
            let all = &all;
            move |node| all.get(&node).is_some_and(|one: &Standing| one.has(flag))
        };
        let (membership, is_complete) = (raft.membership(), has(standing::IS_COMPLETE));
        let can_work = match raft.role() {
            Role::Leader => membership.is_commit_quorum(has(standing::HAS_VOTES)),
            _ => has_leader || membership.is_election_quorum(is_complete),
        };
        acceptance.is_halted =
            !can_work && membership.is_election_quorum(|node| all.contains_key(&node));

        let floor = (all.values()).fold(acceptance.floor, |floor, one| floor.max(one.best));
        let survivor = survivor(&all, floor);
        let before = (acceptance.floor, acceptance.last);
        (acceptance.floor, acceptance.last) = (floor, own.last);
        // A leader that cannot commit still appends entries, so growing logs restart the wait only
        // without a leader.
        if survivor.is_none() || !has_leader && before != (floor, own.last) {
            acceptance.steady_since = now;
        }
        let have_all_answered = (shared.cluster.peers.running(shared.groups[slot].group))
            .all(|peer| !peer.is_up() || all.contains_key(&peer.node));
        // Continuing from an empty log while a member is unreachable needs the command of this node's
        // own operator. A peer's request is not enough.
        let may_accept = acceptance.is_local()
            || floor.index > Index(0)
            || (membership.members().iter()).all(|member| all.contains_key(&member.node));
        let is_due = (is_alone || now.since(acceptance.steady_since) >= settle_ns)
            && have_all_answered
            && !shared.turn.awaits_other_cores
            && !acceptance.covers_floor(own.has(standing::IS_COMPLETE));
        Some(Decision {
            slot,
            survivor: survivor.filter(|_| may_accept && is_due)?,
            floor,
            highest: (all.values()).fold(floor.term, |term, one| term.max(one.term)),
        })
    }
}

impl Comparisons {
    /// Accepts the loss, and returns the term that the replica enters. Returns `None` if it must be
    /// tried again, as when the data to be discarded could not be copied first.
    pub(super) fn carry_out(
        &mut self,
        shared: &mut SharedState,
        background: &mut Background,
        wal: &dyn DynWal,
        decision: Decision,
        now: Time,
        wall: u64,
    ) -> Option<Term> {
        let (slot, floor, highest) = (decision.slot, decision.floor, decision.highest);
        // The code below forgets a base snapshot beyond the log's end. A follower that is
        // installing that snapshot would then wait for ever for the hard state that records it, so
        // the installation must finish first. A leader need not wait, because its log already
        // reaches the snapshot.
        let leads = shared.groups[slot].raft.role() == Role::Leader;
        if !leads && background.snapshots.fetches.is_finishing(slot) {
            return None;
        }
        if super::stores_more_than_log(shared, wal, slot)
            && !self.set_aside(&shared.groups, slot, now)
        {
            return None;
        }
        let replica = &mut shared.groups[slot];
        let last = replica.raft.last_id();
        let is_installing = replica.files.is_fetching && replica.raft.leader().is_some();
        // The first replica that accepts the loss jumps to a new range of terms (an era), and the
        // others join that era.
        let term = match era::is_later(highest, floor.term) {
            true => highest,
            false => era::begin_after(highest, wall),
        };
        let floor = match is_planted(Mutant::LossAcceptedBlindly) {
            true => last,
            false => floor,
        };
        replica.raft.accept_loss(term, floor, now);
        // Forget a base snapshot that lies beyond the log's end, or the next start would report it as lost. But keep a
        // snapshot that came from a leader that the others have already elected.
        replica
            .base
            .take_if(|base| base.last.index > last.index && !is_installing);
        if replica.raft.damage() == Damage::Entries {
            // The most up-to-date log may belong to a member that cannot lead, so fetch its
            // entries.
            background.log_space.gap_repairs.redirect(slot, floor);
        }
        shared.metrics.report(Incident::LossAccepted {
            group: replica.group,
            survivor: decision.survivor,
            last: floor.index,
        });
        Some(replica.raft.term())
    }
}

/// Returns the node that has the most up-to-date log, which ends at `floor`, provided that the same
/// node reports the group as halted.
fn survivor(all: &BTreeMap<NodeId, Standing>, floor: EntryId) -> Option<NodeId> {
    let has_best_log = |one: &Standing| {
        one.last == floor || one.has(standing::IS_LEADER) && one.last.term >= floor.term
    };
    let mut all = all.iter();
    let found = all.find(|(_, one)| one.has(standing::IS_HALTED) && has_best_log(one));
    found.map(|(node, _)| *node)
}
