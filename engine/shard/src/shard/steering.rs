//! The leaders of a core work off the targets of their groups, a step at each heartbeat.
//!
//! - Consensus says which step is next, and judges it again when it is taken.
//! - Only a share of the core's groups takes a step at once.

use net::transport::Transport;
use raft::ids::{NodeId, Term, Time};
use raft::state_machine::StateMachine;
use raft::steering::Step;
use wal::Device;

use crate::group::replica::Replica;
use crate::mutants::{Mutant, is_planted};
use crate::peers::Peer;
use crate::shard::Shard;
use crate::turn::decide;

/// One in this many of a core's groups takes a step at once, and a few in any case.
const SHARE: usize = 100;
const STEPS_MIN: usize = 4;
/// How long all voters must have been well before a commit quorum shrinks by itself.
const STEADY_NS: u64 = 60_000_000_000;
/// How long a newcomer may need to record that its log is complete. It never does while another group is halted.
const SETTLING_NS: u64 = 3_000_000_000;

impl<D: Device, T: Transport, M: StateMachine> Shard<D, T, M> {
    /// Takes the steps that are due; returns whether a group that is led here has not reached its target.
    pub(super) fn steer(&mut self, now: Time) -> bool {
        let mut left = STEPS_MIN.max(self.groups.replicas.len() / SHARE);
        let mut is_changing = false;
        for slot in 0..self.groups.replicas.len() as u32 {
            let step = self.next_step(&self.groups.replicas[slot as usize], now);
            is_changing |= step != Step::Nothing;
            let replica = &mut self.groups.replicas[slot as usize];
            let raft = &mut replica.raft;
            // A step that is refused comes up again at the next heartbeat.
            let is_taken = match step {
                Step::Nothing | Step::Pending | Step::WaitFor(_) => continue,
                _ if is_planted(Mutant::TargetLeftBehind) && raft.term() > Term(1) => continue,
                Step::Change(change) => raft.change_membership(&change).is_ok(),
                Step::LeaveJoint => raft.leave_joint().is_ok(),
                Step::Resize(quorum) => {
                    let present = raft.membership().quorum();
                    if quorum.commit() > present.commit() || quorum.election() < present.election()
                    {
                        self.members.unsteady_at = now;
                    }
                    raft.change_quorum(quorum).is_ok()
                }
                Step::HandOver(_) if is_planted(Mutant::RestIgnored) => continue,
                Step::HandOver(successors) => {
                    let to = self
                        .setup
                        .by_rank(replica.group)
                        .find(|node| successors.contains(node));
                    let is_begun = to.is_some_and(|to| raft.transfer(to, now).is_ok());
                    self.metrics.counts.transfers += u64::from(is_begun);
                    is_begun
                }
            };
            decide::carry(replica, slot, &mut self.turn, now);
            left -= usize::from(is_taken);
            if left == 0 {
                break;
            }
        }
        is_changing
    }

    pub(super) fn next_step(&self, replica: &Replica<M>, now: Time) -> Step {
        let (own, peers, raft) = (self.setup.node, &self.cluster.peers, &replica.raft);
        let is_reachable = |node| node == own || peers.get(node).is_some_and(Peer::is_reachable);
        let is_recent = |peer: &Peer| now.since(peer.alive_since) < SETTLING_NS;
        let is_settling = |node| {
            !raft.membership().is_voter(node)
                && self.peer_positions.is_unsettled(node)
                && peers.get(node).is_some_and(is_recent)
        };
        // Commits would wait for such a node once those that keep up are removed.
        let is_late = |node| {
            !raft.membership().is_at_target()
                && lag_ns(replica, node).is_some_and(|lag| lag > self.setup.election_timeout / 4)
        };
        let is_fit = |node: NodeId| {
            is_reachable(node) && raft.keeps_up(node) && !is_settling(node) && !is_late(node)
                || is_planted(Mutant::EverybodyFit)
        };
        let is_steady = now.since(self.members.unsteady_at) >= STEADY_NS
            && raft
                .peers()
                .all(|peer| peer.node == own || peers.is_steady(peer.node, now, STEADY_NS));
        raft.next_step(is_fit, is_steady)
    }
}

/// How much older the first command that a follower lacks is than the last committed one, if both are in memory.
fn lag_ns<M>(replica: &Replica<M>, node: NodeId) -> Option<u64> {
    let peer = replica.raft.peers().find(|peer| peer.node == node)?;
    let time = |index| Some(replica.window.get(index)?.head.time.get()).filter(|time| *time > 0);
    time(replica.commit)?.checked_sub(time(peer.matched.next())?)
}
