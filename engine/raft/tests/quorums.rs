//! Checks by brute force that quorums intersect, for every group of up to seven voters and every
//! legal change of it.
//!
//! - The changes cover quorum sizes, members, and both at once, in a single step and through joint
//!   consensus.
//! - The checks use the same `Membership` methods that elections, commits and reads use.
//! - Sets that differ only in the ids of equivalent nodes are tested once. For up to seven nodes in
//!   total, all sets are tested as well.
//! - Every change that is refused as incompatible must really have two disjoint quorums.

use machine::ids::{Index, NodeId};
use raft::change::{Change, ChangeError};
use raft::membership::Membership;
use raft::quorum::{Quorum, VoteResult, committed};

const VOTERS: usize = 7;

/// Returns all valid quorum sizes for `voters` voters, each with the smallest read quorum.
fn sizes(voters: usize) -> Vec<Quorum> {
    let mut found = Vec::new();
    for election in 1..=voters {
        for commit in 1..=voters {
            found.extend(Quorum::new(voters, election, commit, election));
        }
    }
    found
}

/// The voters of two configurations, described by three counts: the voters only in the first configuration, those in
/// both, and those only in the second.
#[derive(Clone, Copy, Debug)]
struct Sets {
    first: usize,
    common: usize,
    second: usize,
}

impl Sets {
    /// Returns every pair of voter sets with up to `VOTERS` voters each, ignoring the ids of the
    /// nodes.
    fn all() -> impl Iterator<Item = Self> {
        (0..=VOTERS)
            .flat_map(|first| {
                (0..=VOTERS).flat_map(move |common| {
                    (0..=VOTERS).map(move |second| Self {
                        first,
                        common,
                        second,
                    })
                })
            })
            .filter(|sets| {
                (1..=VOTERS).contains(&(sets.first + sets.common))
                    && (1..=VOTERS).contains(&(sets.second + sets.common))
            })
    }

    fn union(self) -> usize {
        self.first + self.common + self.second
    }

    /// Returns the first configuration. Node ids count from 1: those only in the first set, then
    /// the common ones, then those only in the second.
    fn old(self, quorum: Quorum) -> Membership {
        let nodes: Vec<NodeId> = (1..=self.first + self.common).map(id).collect();
        let membership = Membership::of_voters(&nodes).expect("voters");
        let voters = membership.members().iter();
        let voters =
            voters.map(|member| (member.node, raft::membership::Kind::Voter, member.place));
        Membership::new(voters, Some(quorum)).expect("sizes for them")
    }

    fn changes(self) -> Vec<Change> {
        let removed = (1..=self.first).map(|at| Change::Remove { node: id(at) });
        let added = (self.first + self.common + 1..=self.union()).map(|at| Change::voter(id(at)));
        removed.chain(added).collect()
    }

    /// Returns one subset of the nodes for each combination of three counts: nodes only in the old
    /// configuration, in both, and only in the new one. Each subset is a bit mask, paired with its
    /// complement.
    fn picks(self) -> impl Iterator<Item = (u32, u32)> {
        let low = |count: usize| (1_u32 << count) - 1;
        let all = low(self.union());
        (0..=self.first).flat_map(move |x| {
            (0..=self.common).flat_map(move |y| {
                (0..=self.second).map(move |z| {
                    let picked =
                        low(x) | low(y) << self.first | low(z) << (self.first + self.common);
                    (picked, all & !picked)
                })
            })
        })
    }
}

fn id(at: usize) -> NodeId {
    NodeId(at as u32)
}

fn holds(mask: u32) -> impl Fn(NodeId) -> bool {
    move |node| mask >> (node.0 - 1) & 1 == 1
}

fn elects(membership: &Membership, mask: u32) -> bool {
    membership.is_election_quorum(holds(mask))
}

fn commits(membership: &Membership, mask: u32) -> bool {
    membership.is_commit_quorum(holds(mask))
}

fn reads(membership: &Membership, mask: u32) -> bool {
    membership.is_read_quorum(holds(mask))
}

/// Returns whether the quorums of the two configurations intersect.
///
/// They do not if a subset in `picks` is a quorum of one configuration, and its complement is a conflicting quorum of
/// the other. Elections conflict with elections and commits, and commits conflict with reads.
fn meet(one: &Membership, other: &Membership, picks: impl Iterator<Item = (u32, u32)>) -> bool {
    let mut picks = picks;
    picks.all(|(picked, left)| {
        let apart = elects(one, picked) && (elects(other, left) || commits(other, left))
            || commits(one, picked) && (elects(other, left) || reads(other, left))
            || reads(one, picked) && commits(other, left);
        !apart
    })
}

/// Returns whether the quorums of two configurations intersect. For small groups, it also checks
/// that testing all subsets gives the same result.
fn check_pair(sets: Sets, one: &Membership, other: &Membership) -> bool {
    let meets = meet(one, other, sets.picks());
    if sets.union() <= VOTERS {
        let all = (1_u32 << sets.union()) - 1;
        let every = meet(one, other, (0..=all).map(|mask| (mask, all & !mask)));
        assert_eq!(meets, every, "{sets:?}: names do not matter");
    }
    meets
}

#[test]
fn every_legal_change_of_up_to_seven_voters_keeps_quorums_that_meet() {
    let (mut steps, mut refused, mut joint) = (0, 0, 0);
    for sets in Sets::all() {
        for from in sizes(sets.first + sets.common) {
            let old = sets.old(from);
            assert!(check_pair(sets, &old, &old), "{sets:?} {from:?}");
            for to in sizes(sets.second + sets.common) {
                let case_name = || format!("{sets:?} {from:?} {to:?}");
                match old.simple(&sets.changes(), Some(to)) {
                    Ok(new) => {
                        steps += 1;
                        assert!(sets.first + sets.second <= 1, "{}", case_name());
                        assert!(check_pair(sets, &old, &new), "{}", case_name());
                        assert!(check_pair(sets, &new, &new), "{}", case_name());
                    }
                    Err(ChangeError::TooManyVoters) => {
                        assert!(sets.first + sets.second > 1, "{}", case_name());
                    }
                    Err(ChangeError::Incompatible) => {
                        refused += 1;
                        let mut new = old.enter_joint(&sets.changes(), Some(to), false);
                        new = new.and_then(|joint| joint.leave_joint());
                        let new = new.expect("the joint way is open");
                        assert!(!check_pair(sets, &old, &new), "{}", case_name());
                    }
                    Err(other) => panic!("{}: {other}", case_name()),
                }
                let both = old.enter_joint(&sets.changes(), Some(to), true);
                let both = both.expect("any voters may follow jointly");
                let new = both.leave_joint().expect("joint");
                joint += 1;
                for (one, other) in [(&old, &both), (&both, &both), (&both, &new), (&new, &new)] {
                    assert!(check_pair(sets, one, other), "{}", case_name());
                }
            }
        }
    }
    println!("{steps} steps, {refused} refused, {joint} joint changes");
    assert!(steps > 500 && refused > 500 && joint > 10_000);
}

/// Compares commit indexes and election results with a brute-force computation. It tries every assignment of three
/// possible indexes or answers to up to seven voters.
#[test]
fn commits_and_polls_are_those_of_brute_force() {
    for voters in 1..=VOTERS {
        let nodes: Vec<NodeId> = (1..=voters).map(id).collect();
        let membership = Membership::of_voters(&nodes).expect("voters");
        for quorum in sizes(voters) {
            let membership = membership.with_quorum(quorum).unwrap_or_else(|_| {
                let voters = nodes.iter();
                let voters =
                    voters.map(|&node| (node, raft::membership::Kind::Voter, Default::default()));
                Membership::new(voters, Some(quorum)).expect("sizes for them")
            });
            for state in 0..3_u32.pow(voters as u32) {
                let value = |at: usize| state / 3_u32.pow(at as u32) % 3;
                let held: Vec<Index> = (0..voters)
                    .map(|at| Index(u64::from(value(at)) * 5))
                    .collect();
                let truth = [10, 5, 0].map(Index).into_iter().find(|index| {
                    held.iter().filter(|held| *held >= index).count() >= quorum.commit()
                });
                let truth = truth.expect("all hold index 0");
                let of = |node: NodeId| held[node.0 as usize - 1];
                assert_eq!(membership.committed(of), truth);
                assert_eq!(committed(&mut held.clone(), quorum.commit()), truth);
                let vote = |at: usize| [None, Some(true), Some(false)][value(at) as usize];
                let count = |wanted| (0..voters).filter(|at| vote(*at) == wanted).count();
                let (yes, open) = (count(Some(true)), count(None));
                let truth = match () {
                    () if yes >= quorum.election() => VoteResult::Won,
                    () if yes + open >= quorum.election() => VoteResult::Pending,
                    () => VoteResult::Lost,
                };
                assert_eq!(membership.election(|node| vote(node.0 as usize - 1)), truth);
            }
        }
    }
}
