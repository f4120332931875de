//! Reconciles each group that this core leads with its target configuration, one step per
//! heartbeat.
//!
//! - Raft chooses the next step, and validates it again when it is taken.
//! - Only a fraction of the core's groups takes a step at the same heartbeat.

use machine::ids::{NodeId, Term, Time};
use raft::steering::Step;

use crate::group::chapter_list::ChapterList;
use crate::group::replica::Replica;
use crate::mutants::{Mutant, is_planted};
use crate::peers::Peer;
use crate::shard::disk_loss::peer_positions::PeerPositions;
use crate::shard::membership::{Members, quorum_sizes};
use crate::shard::shared_state::SharedState;
use crate::turn::decide;

/// The divisor for the number of a core's groups that may take a step at one heartbeat. The result is at least
/// `STEPS_MIN`.
const SHARE: usize = 100;
const STEPS_MIN: usize = 4;
/// The time for which all voters must have been healthy before a commit quorum shrinks
/// automatically, in nanoseconds.
const STEADY_NS: u64 = 60_000_000_000;
/// The longest time for which a leader waits for a joining node to record that its log is complete, in nanoseconds.
///
/// The limit is needed because the node never records this while another of its groups is halted.
const SETTLING_NS: u64 = 3_000_000_000;

impl Members {
    /// Takes the reconciliation steps that are due. Returns whether a group that this core leads
    /// has not reached its target configuration.
    pub(super) fn steer(
        &mut self,
        shared: &mut SharedState,
        positions: &PeerPositions,
        now: Time,
    ) -> bool {
        let mut left = STEPS_MIN.max(shared.groups.replicas.len() / SHARE);
        let mut is_changing = false;
        for slot in 0..shared.groups.replicas.len() as u32 {
            let step = self.next_step(shared, positions, &shared.groups[slot], now);
            is_changing |= step != Step::Nothing;
            let replica = &mut shared.groups[slot];
            let raft = &mut replica.raft;
            // A step that Raft refuses is tried again at the next heartbeat.
            let is_taken = match step {
                Step::Nothing | Step::Pending | Step::WaitFor(_) => continue,
                _ if is_planted(Mutant::TargetLeftBehind) && raft.term() > Term(1) => continue,
                Step::Change(change) => raft.change_membership(&change).is_ok(),
                Step::LeaveJoint => raft.leave_joint().is_ok(),
                Step::Resize(quorum) => {
                    let present = raft.membership().quorum();
                    if quorum.commit() > present.commit() || quorum.election() < present.election()
                    {
                        self.unsteady_at = now;
                    }
                    raft.change_quorum(quorum).is_ok()
                }
                Step::HandOver(_) if is_planted(Mutant::RestIgnored) => continue,
                Step::HandOver(successors) => {
                    let to = replica
                        .by_rank(&shared.setup)
                        .find(|node| successors.contains(node));
                    let is_begun = to.is_some_and(|to| replica.raft.transfer(to, now).is_ok());
                    shared.metrics.counts.transfers += u64::from(is_begun);
                    is_begun
                }
            };
            decide::carry(replica, slot, &mut shared.turn, now);
            left -= usize::from(is_taken);
            if left == 0 {
                break;
            }
        }
        is_changing
    }

    pub(super) fn next_step(
        &self,
        shared: &SharedState,
        positions: &PeerPositions,
        replica: &Replica,
        now: Time,
    ) -> Step {
        let (own, peers, raft) = (shared.setup.node, &shared.cluster.peers, &replica.raft);
        let peer = |node| peers.of_group(replica.group, node);
        let is_reachable = |node| node == own || peer(node).is_some_and(Peer::is_reachable);
        let is_recent = |peer: &Peer| now.since(peer.alive_since) < SETTLING_NS;
        let is_settling = |node| {
            !raft.membership().is_voter(node)
                && positions.is_unsettled(node)
                && peer(node).is_some_and(is_recent)
        };
        // A lagging node is unfit, because commits would wait for it once the faster voters are
        // removed.
        let is_late = |node| {
            !raft.membership().is_at_target()
                && lag_ns(replica, node).is_some_and(|lag| lag > shared.setup.election_timeout / 4)
        };
        // A node is unfit until it has fetched the old history (past transfers that are kept only in
        // files), because the nodes being removed may have the only copies.
        let lacks_history =
            |node| replica.files.chapters.listed().0 > 0 && positions.lacks_history(node);
        let is_fit = |node: NodeId| {
            is_reachable(node)
                && raft.keeps_up(node)
                && !is_settling(node)
                && !is_late(node)
                && !lacks_history(node)
                || is_planted(Mutant::EverybodyFit)
        };
        let is_steady = now.since(self.unsteady_at) >= STEADY_NS
            && quorum_sizes::gains_by_smaller_commit(&shared.setup, &shared.cluster, replica)
            && raft
                .peers()
                .all(|peer| peer.node == own || peers.is_steady(peer.node, now, STEADY_NS));
        raft.next_step(is_fit, is_steady)
    }
}

/// Returns how far a follower lags in nanoseconds, as the difference between the timestamps of the
/// last committed entry and of the first entry that the follower lacks. Returns `None` unless both
/// are in memory and have timestamps.
fn lag_ns(replica: &Replica, node: NodeId) -> Option<u64> {
    let peer = replica.raft.peers().find(|peer| peer.node == node)?;
    let time = |index| Some(replica.window.get(index)?.head.time.get()).filter(|time| *time > 0);
    time(replica.commit)?.checked_sub(time(peer.matched.next())?)
}
