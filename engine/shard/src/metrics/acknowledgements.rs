//! Measures, on a leader, the time from a proposal until each follower has acknowledged it.
//!
//! An acknowledgement that comes after the commit counts too, so a slow follower shows even while the others
//! form the quorum.
//!
//! - The entries that one turn proposes for a group count as one proposal.
//! - A group remembers a bounded number of proposals. If a follower lags further, some of the older proposals are
//!   dropped. That follower then yields fewer samples, but they are still accurate.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use machine::ids::{Index, NodeId, Term, Time};
use raft::raft::Raft;

/// The maximum number of proposals that a group remembers. When older proposals are dropped, the newest quarter is
/// always kept.
const PROPOSALS_MAX: usize = 128;

/// A message in which a follower has acknowledged entries that it had not acknowledged before.
#[derive(Debug)]
pub(crate) struct Acknowledgement<'a> {
    pub(crate) node: NodeId,
    pub(crate) entries: RangeInclusive<Index>,
    /// For each proposal that the message acknowledges, the nanoseconds since it was made, the
    /// oldest first.
    pub(crate) waits: &'a [u64],
}

/// The proposals of one group that some follower has not acknowledged.
#[derive(Debug, Default)]
struct Proposals {
    term: Term,
    /// The last index and the time of each proposal.
    open: VecDeque<(Index, Time)>,
    /// The last index that each follower is known to have acknowledged.
    matched: Vec<(NodeId, Index)>,
}

/// The proposals of one core's groups that are not yet acknowledged by all followers, by slot.
#[derive(Debug, Default)]
pub(crate) struct Acknowledgements {
    groups: Vec<Proposals>,
    waits: Vec<u64>,
}

impl Acknowledgements {
    /// Notes that the group in this slot has just proposed entries.
    #[inline(never)]
    pub(crate) fn proposed(&mut self, slot: u32, raft: &Raft, now: Time) {
        if raft.peers().next().is_none() {
            return;
        }
        if self.groups.len() <= slot as usize {
            (self.groups).resize_with(slot as usize + 1, Proposals::default);
        }
        let group = &mut self.groups[slot as usize];
        if group.open.is_empty() || group.term != raft.term() {
            group.term = raft.term();
            group.open.clear();
            group.matched.clear();
            (group.matched).extend(raft.peers().map(|peer| (peer.node, peer.matched)));
        }
        if group.open.len() == PROPOSALS_MAX {
            let mut nth = 0;
            group.open.retain(|_| {
                nth += 1;
                nth % 2 == 1 || nth > PROPOSALS_MAX / 4 * 3
            });
        }
        let last = raft.last_index();
        if group.open.back().is_none_or(|(index, _)| *index < last) {
            group.open.push_back((last, now));
        }
    }

    /// Returns the entries that a follower has newly acknowledged, and how long each proposal among them waited.
    ///
    /// Call it right after `raft` has handled the follower's message, with the time at which that message arrived.
    #[inline(never)]
    pub(crate) fn heard(
        &mut self,
        slot: u32,
        raft: &Raft,
        node: NodeId,
        arrived: Time,
    ) -> Option<Acknowledgement<'_>> {
        let group = self.groups.get_mut(slot as usize)?;
        (!group.open.is_empty() && group.term == raft.term()).then_some(())?;
        let matched = raft.peers().find(|peer| peer.node == node)?.matched;
        let Some((_, known)) = group.matched.iter_mut().find(|(of, _)| *of == node) else {
            // A new member is measured from its first answer on.
            group.matched.push((node, matched));
            return None;
        };
        (*known < matched).then_some(())?;
        let first = std::mem::replace(known, matched).next();
        let from = group.open.partition_point(|(index, _)| *index < first);
        let covered = (group.open.range(from..)).take_while(|(index, _)| *index <= matched);
        self.waits.clear();
        self.waits.extend(covered.map(|(_, at)| arrived.since(*at)));
        let everywhere = raft.peers().map(|peer| peer.matched).min()?;
        let is_done = |proposal: &mut (Index, Time)| proposal.0 <= everywhere;
        while group.open.pop_front_if(is_done).is_some() {}
        Some(Acknowledgement {
            node,
            entries: first..=matched,
            waits: &self.waits,
        })
    }
}
