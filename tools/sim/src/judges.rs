//! Checks Raft's invariants while a run is in progress.
//!
//! - After every turn of its event loop, a shard reports which replicas it has touched. The indexes,
//!   terms, votes and roles of those replicas are then checked.
//! - A few times per simulated second, all other replicas are checked to be unchanged, and complete
//!   logs are compared.
//! - After a restart, a replica must still have everything that it knew to be durable: its term,
//!   vote and entries.

use std::collections::{BTreeMap, BTreeSet};

use machine::ids::{GroupId, Index, NodeId};
use raft::config::Damage;
use raft::effects::Role;
use raft::invariants::{RaftInvariants, Violation};
use raft::raft::Raft;
use shard::group::replica::Replica;

use crate::coverage::{Coverage, sometimes};
use crate::kept::Kept;
use crate::seen::Seen;
use crate::trace::{Trace, What, Who};
use crate::verdict::{Broken, Scope};

/// The state of the Raft checks. There is one per run.
#[derive(Debug, Default)]
pub struct Judges {
    groups: BTreeMap<Scope, Group>,
    /// The last observed state of each replica, by node and group.
    seen: Vec<Vec<Seen>>,
    kept: BTreeMap<(usize, u64), Kept>,
    /// The number of elections that were won.
    pub elections: u64,
    /// Groups with a new leader. Their logs are compared at once, because the invariants must be
    /// checked for every leader, even a short-lived one.
    pub elected: Vec<Scope>,
}

#[derive(Debug, Default)]
struct Group {
    leaders: BTreeMap<u64, NodeId>,
    /// The term of every entry that was ever seen committed, by index.
    committed: Vec<u64>,
    invariants: RaftInvariants,
    /// The nodes that have been seen with a log that lists them as members.
    have_learned: BTreeSet<NodeId>,
    /// The nodes whose disks were rolled back undetectably, each with the term of the rollback. Until
    /// such a node rejects an append, the leader of that term has too high a match index for it.
    reverted: BTreeMap<NodeId, u64>,
}

/// Identifies the node and core whose replicas are being checked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Judged {
    /// The node's number among all nodes of the run.
    pub node: usize,
    /// The index of the node's cluster.
    pub cluster: usize,
    /// The node's id within its cluster.
    pub id: NodeId,
    /// The number of the core.
    pub core: u16,
}

impl Judges {
    /// Checks the replicas with which a node's process has restarted.
    ///
    /// # Errors
    /// Fails if a replica lacks something that it knew to be durable.
    pub(crate) fn restarted<'a>(
        &mut self,
        judged: Judged,
        replicas: impl Iterator<Item = &'a Replica>,
        is_scarred: bool,
    ) -> Result<(), Broken> {
        self.forget(judged);
        for replica in replicas {
            let group = replica.group.0;
            if let Some(kept) = self.kept.get(&(judged.node, group)) {
                let scope = Scope::new(judged.cluster, group);
                let raft = &replica.raft;
                // Permanent damage is found again at every start. The leader resends the lost
                // entries.
                let is_damaged = is_scarred && raft.damage() != Damage::None;
                let group = self.groups.get(&scope);
                let committed = group.map_or(&[][..], |group| group.committed.as_slice());
                let is_excused = is_damaged || kept.is_replaced(committed, raft);
                if is_damaged && raft.damage() == Damage::Votes {
                    // The replica reports that it may have lost its votes, and does not vote until its
                    // group confirms that it may.
                    continue;
                }
                let node = judged.node;
                kept.is_in(raft, is_excused)
                    .map_err(|(what, before, after)| Broken::Forgot {
                        scope,
                        node,
                        what,
                        before,
                        after,
                    })?;
            }
        }
        Ok(())
    }

    /// Exempts a node from the durability check at its next start, because a fault has destroyed
    /// data on its disk.
    pub(crate) fn excuse(&mut self, node: usize) {
        self.kept.retain(|(kept, _), _| *kept != node);
    }

    /// Records that a node's disks were rolled back to an earlier state without its knowledge.
    pub(crate) fn excuse_reversion(&mut self, cluster: usize, node: NodeId) {
        let groups = self.groups.iter_mut();
        for (_, group) in groups.filter(|(scope, _)| scope.cluster == cluster) {
            let term = group.leaders.last_key_value().map_or(0, |(term, _)| *term);
            group.reverted.insert(node, term);
        }
    }

    /// Ends the exemptions of [`Judges::excuse_reversion`].
    pub(crate) fn end_reversions(&mut self) {
        (self.groups.values_mut()).for_each(|group| group.reverted.clear());
    }

    /// Forgets a cluster after all its nodes were stopped and rolled back to an earlier state.
    pub(crate) fn forget_cluster(&mut self, cluster: usize, nodes: &[usize]) {
        self.groups.retain(|scope, _| scope.cluster != cluster);
        nodes.iter().for_each(|node| self.excuse(*node));
    }

    fn forget(&mut self, judged: Judged) {
        if let Some(seen) = self.seen.get_mut(judged.node) {
            seen.clear();
        }
        for (scope, group) in &mut self.groups {
            if scope.cluster == judged.cluster {
                group.invariants.restarted(judged.id);
            }
        }
    }

    fn seen_of(&mut self, node: usize, group: u64) -> &mut Seen {
        if self.seen.len() <= node {
            self.seen.resize_with(node + 1, Vec::new);
        }
        let (seen, at) = (&mut self.seen[node], group as usize);
        if seen.len() <= at {
            seen.resize_with(at + 1, Seen::default);
        }
        &mut seen[at]
    }

    /// Checks that no replica of a core has changed since the shard last reported it as touched.
    ///
    /// # Errors
    /// Fails if a replica has changed.
    pub(crate) fn at_rest(&mut self, judged: Judged, replicas: &[Replica]) -> Result<(), Broken> {
        for replica in replicas {
            let group = replica.group.0;
            let seen = *self.seen_of(judged.node, group);
            if let Some(what) = seen.first_other(&Seen::of(replica)) {
                let scope = Scope::new(judged.cluster, group);
                let node = judged.node;
                return Err(Broken::Unnoticed { scope, node, what });
            }
        }
        Ok(())
    }

    /// Checks the replicas that a core touched in its last turn.
    ///
    /// # Errors
    /// Returns the first violation.
    pub(crate) fn turned<'a>(
        &mut self,
        judged: Judged,
        replicas: impl Iterator<Item = &'a Replica>,
        now: u64,
        trace: &Trace,
        coverage: &mut Coverage,
    ) -> Result<(), Broken> {
        for replica in replicas {
            let GroupId(group) = replica.group;
            let raft = &replica.raft;
            let is = Seen::of(replica);
            let was = self.seen_of(judged.node, group);
            if *was == is {
                continue;
            }
            let mut was = std::mem::replace(was, is);
            let scope = Scope::new(judged.cluster, group);
            if is.is_vacant {
                // The replica has discarded its log, because its group has moved to other nodes. Its
                // term and its vote must still not regress.
                (was.commit, was.applied) = (is.commit, is.applied);
                self.groups
                    .entry(scope)
                    .or_default()
                    .invariants
                    .restarted(judged.id);
            }
            regress(scope, judged.node, was, is)?;
            cover(raft, was, is, now, coverage);
            let kept = self.kept.entry((judged.node, group)).or_default();
            kept.note(raft, is);
            if is.role == Role::Leader && (was.role, was.term) != (is.role, is.term) {
                self.votes_are_kept(scope, judged, raft)?;
            }
            self.compare(scope, judged, raft, was, is)?;
            self.voters_have_learned(scope, judged, raft)?;
            if (was.role, was.term, was.commit, was.applied)
                != (is.role, is.term, is.commit, is.applied)
            {
                if is.role == Role::Leader && (was.role, was.term) != (is.role, is.term) {
                    self.elections += 1;
                    self.elected.push(scope);
                }
                let what = What::Moved(group, role_name(is.role), is.term, is.commit, is.applied);
                trace.note(now, Who::Core(judged.node, judged.core), what);
            }
        }
        Ok(())
    }

    fn compare(
        &mut self,
        scope: Scope,
        judged: Judged,
        raft: &Raft,
        was: Seen,
        is: Seen,
    ) -> Result<(), Broken> {
        let broken = |violation| Err(Broken::Raft { scope, violation });
        let group = self.groups.entry(scope).or_default();
        if is.role == Role::Leader {
            let leader = *group.leaders.entry(is.term).or_insert(judged.id);
            if leader != judged.id {
                return broken(Violation::TwoLeaders(raft.term(), leader, judged.id));
            }
        }
        let from = was.commit.max(raft.first_index().0.saturating_sub(1));
        if is.role == Role::Leader && was.term == is.term && was.commit < is.commit {
            // A leader commits only entries of its own term by counting replicas (Raft paper,
            // section 5.4.2).
            let term = raft.term_at(Index(is.commit)).map_or(0, |term| term.0);
            if term != is.term {
                let (node, index) = (judged.node, is.commit);
                return Err(Broken::CountedOldTerm { scope, node, index });
            }
        }
        for index in from + 1..=is.commit {
            let Some(term) = raft.term_at(Index(index)) else {
                return broken(Violation::Indexes(judged.id));
            };
            match group.committed.get(index as usize - 1) {
                Some(known) if *known == term.0 => {}
                Some(0) => group.committed[index as usize - 1] = term.0,
                Some(_) => return broken(Violation::Diverged(judged.id, Index(index))),
                None => {
                    group.committed.resize(index as usize - 1, 0);
                    group.committed.push(term.0);
                }
            }
        }
        Ok(())
    }

    /// Checks that a membership change makes no node a voter before that node has received the log
    /// as a learner.
    fn voters_have_learned(
        &mut self,
        scope: Scope,
        judged: Judged,
        raft: &Raft,
    ) -> Result<(), Broken> {
        let membership = raft.membership();
        if membership.target().is_none() {
            return Ok(());
        }
        let have_learned = &mut self.groups.entry(scope).or_default().have_learned;
        have_learned.extend(membership.member(judged.id).map(|member| member.node));
        let before = raft.membership_at(Index(raft.membership_index().0.saturating_sub(1)));
        let mut members = membership.members().iter().map(|member| member.node);
        let early = members.find(|node| {
            membership.is_voter(*node) && !before.is_voter(*node) && !have_learned.contains(node)
        });
        early.map_or(Ok(()), |node| Err(Broken::VotesEarly { scope, id: node.0 }))
    }

    /// Checks that a new leader has a quorum of durable votes, which no crash can erase.
    fn votes_are_kept(&self, scope: Scope, judged: Judged, raft: &Raft) -> Result<(), Broken> {
        let term = raft.term().0;
        let first = judged.node + 1 - judged.id.0 as usize;
        let keeps = |voter: NodeId| {
            let node = first + voter.0 as usize - 1;
            let kept = self.kept.get(&(node, scope.group));
            // A replica with a damaged disk has no recorded state until its next check, so its vote is
            // assumed to be durable.
            kept.is_none_or(|kept| {
                kept.has_lost_votes
                    || kept.term > term
                    || kept.term == term && kept.vote == Some(judged.id)
            })
        };
        if raft.membership().is_election_quorum(keeps) {
            return Ok(());
        }
        let node = judged.node;
        Err(Broken::VotesNotKept { scope, node, term })
    }

    /// Compares all logs of a group.
    ///
    /// # Errors
    /// Returns the first invariant that does not hold.
    pub(crate) fn logs(&mut self, scope: Scope, rafts: &[&Raft]) -> Result<(), Broken> {
        let group = self.groups.entry(scope).or_default();
        let is_excused = |node: NodeId| {
            let raft = rafts.iter().find(|raft| raft.id() == node);
            raft.is_some_and(|raft| group.reverted.get(&node) == Some(&raft.term().0))
        };
        match group.invariants.check(rafts.iter().copied()) {
            Err(Violation::Overestimated(_, node, _)) if is_excused(node) => Ok(()),
            checked => checked.map_err(|violation| Broken::Raft { scope, violation }),
        }
    }
}

/// Records the coverage points that a change in a replica's state reveals.
fn cover(raft: &Raft, was: Seen, is: Seen, now: u64, coverage: &mut Coverage) {
    if was.term == 0 {
        return;
    }
    let leads = |seen: Seen| seen.role == Role::Leader;
    sometimes!(coverage, leads(is) && !leads(was) => Elected, now);
    sometimes!(coverage, leads(was) && !leads(is) => Deposed, now);
    sometimes!(coverage, is.last < was.last => Cut, now);
    let committed = raft
        .term_at(Index(is.commit))
        .map_or(is.term, |term| term.0);
    sometimes!(coverage, is.commit > was.commit && committed < is.term => OldTerm, now);
    sometimes!(coverage, is.generation > was.generation => Reconfigured, now);
    sometimes!(coverage, raft.membership().is_joint() => Joint, now);
}

fn regress(scope: Scope, node: usize, was: Seen, is: Seen) -> Result<(), Broken> {
    let numbers = [
        ("term", was.term, is.term),
        ("commit index", was.commit, is.commit),
        ("applied index", was.applied, is.applied),
        (
            "applied index beyond the commit index",
            is.applied,
            is.commit,
        ),
        (
            "durable index beyond what the core knows",
            is.held,
            is.durable,
        ),
    ];
    for (what, before, after) in numbers {
        if after < before {
            return Err(Broken::Regress {
                scope,
                node,
                what,
                before,
                after,
            });
        }
    }
    if was.term == is.term && was.vote.is_some() && was.vote != is.vote {
        let [before, after] =
            [was.vote, is.vote].map(|vote| vote.map_or(0, |node| u64::from(node.0)));
        return Err(Broken::Regress {
            scope,
            node,
            what: "vote",
            before,
            after,
        });
    }
    Ok(())
}

fn role_name(role: Role) -> &'static str {
    match role {
        Role::Follower => "follower",
        Role::PreCandidate => "pre-candidate",
        Role::Candidate => "candidate",
        Role::Leader => "leader",
    }
}
