//! Flexible quorums: the number of voters that an election, a commit and a quorum read each need.
//!
//! Every `Quorum` satisfies these rules for its number of voters:
//!
//! - Any two election quorums share a voter: `2 * election > voters`.
//! - Every election quorum shares a voter with every commit quorum: `election + commit > voters`.
//! - A quorum read needs at least as many voters as an election: `read >= election`. With fewer, it
//!   could miss writes while `commit` is being lowered.
//!
//! Flexible Paxos requires only that election and commit quorums intersect. In Raft, election
//! quorums must also intersect each other, because several candidates can compete for the same
//! term.

use machine::ids::Index;

/// The maximum number of voters in a configuration, or in each half of a joint configuration.
pub const VOTERS_MAX: usize = 15;

/// Quorum sizes for a known number of voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Quorum {
    voters: u8,
    election: u8,
    commit: u8,
    read: u8,
}

/// The reason why a set of quorum sizes is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QuorumError {
    /// The group has no voter.
    #[error("the group has no voters")]
    NoVoters,
    /// The group has more than `VOTERS_MAX` voters.
    #[error("too many voters")]
    TooManyVoters,
    /// A size is zero or larger than the number of voters.
    #[error("a quorum size is outside 1..=voters")]
    OutOfRange,
    /// Two candidates could win one term: `2 * election <= voters`.
    #[error("two election quorums need not share a voter")]
    ElectionsDisjoint,
    /// A leader could be elected without a committed entry: `election + commit <= voters`.
    #[error("an election quorum may miss a commit quorum")]
    CommitMissed,
    /// The read quorum is smaller than the election quorum, so a read could miss a commit made
    /// under the previous or next configuration.
    #[error("a read quorum is smaller than an election quorum")]
    ReadTooSmall,
}

impl Quorum {
    /// Returns quorum sizes for `voters` voters, or an error if the quorums would not intersect as
    /// required.
    pub fn new(
        voters: usize,
        election: usize,
        commit: usize,
        read: usize,
    ) -> Result<Self, QuorumError> {
        if voters == 0 {
            return Err(QuorumError::NoVoters);
        }
        if voters > VOTERS_MAX {
            return Err(QuorumError::TooManyVoters);
        }
        let sizes = [election, commit, read];
        if sizes.iter().any(|size| !(1..=voters).contains(size)) {
            return Err(QuorumError::OutOfRange);
        }
        if 2 * election <= voters {
            return Err(QuorumError::ElectionsDisjoint);
        }
        if election + commit <= voters {
            return Err(QuorumError::CommitMissed);
        }
        if read < election {
            return Err(QuorumError::ReadTooSmall);
        }
        let [election, commit, read] = sizes.map(|size| size as u8);
        Ok(Self {
            voters: voters as u8,
            election,
            commit,
            read,
        })
    }

    /// Returns quorum sizes without validating them, for mutation tests.
    #[cfg(feature = "testing")]
    #[must_use]
    pub const fn unchecked(voters: u8, election: u8, commit: u8) -> Self {
        Self {
            voters,
            election,
            commit,
            read: election,
        }
    }

    /// Returns the sizes of standard Raft, in which every quorum is a majority.
    pub fn majority(voters: usize) -> Result<Self, QuorumError> {
        let half = voters / 2 + 1;
        Self::new(voters, half, half, half)
    }

    /// Returns the number of voters for which the sizes were chosen.
    #[must_use]
    pub fn voters(self) -> usize {
        usize::from(self.voters)
    }

    /// Returns the number of votes that win an election.
    #[must_use]
    pub fn election(self) -> usize {
        usize::from(self.election)
    }

    /// Returns the number of durable copies that commit an entry.
    #[must_use]
    pub fn commit(self) -> usize {
        usize::from(self.commit)
    }

    /// Returns the number of answers that a quorum read needs.
    #[must_use]
    pub(crate) fn read(self) -> usize {
        usize::from(self.read)
    }

    /// Returns whether a group may switch from these quorum sizes to `next` without joint
    /// consensus. `overlap` describes the two sets of voters. Every election quorum of either
    /// configuration must intersect every commit quorum and election quorum of the other.
    #[must_use]
    pub(crate) fn compatible(self, next: Self, overlap: Overlap) -> bool {
        overlap.meet(self.election(), next.commit())
            && overlap.meet(self.commit(), next.election())
            && overlap.meet(self.election(), next.election())
    }
}

/// The sizes of the intersection and the differences of two sets of voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Overlap {
    /// The number of voters that are only in the first set.
    pub first_only: usize,
    /// The number of voters that are only in the second set.
    pub second_only: usize,
    /// The number of voters that are in both sets.
    pub common: usize,
}

impl Overlap {
    /// Returns whether every choice of `first` voters from the first set shares a voter with every
    /// choice of `second` voters from the second. The result is exact, because it tests the worst
    /// case, in which both sides use as few common voters as possible.
    #[must_use]
    pub(crate) fn meet(self, first: usize, second: usize) -> bool {
        let first = first.saturating_sub(self.first_only);
        let second = second.saturating_sub(self.second_only);
        first + second > self.common
    }
}

/// The outcome so far of a vote or pre-vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoteResult {
    /// Enough voters have granted their vote.
    Won,
    /// The outcome depends on voters that have not answered.
    Pending,
    /// So many voters have refused that no quorum is possible.
    Lost,
}

impl VoteResult {
    /// Returns the outcome of a vote among `voters` voters, of whom `need` must agree. If `need` is 0, the vote is won.
    #[must_use]
    pub fn of(voters: usize, need: usize, yes: usize, no: usize) -> Self {
        if yes >= need {
            Self::Won
        } else if voters - no < need {
            Self::Lost
        } else {
            Self::Pending
        }
    }

    /// Combines the outcomes in the two halves of a joint configuration, both of which must be won.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Lost, _) | (_, Self::Lost) => Self::Lost,
            (Self::Won, Self::Won) => Self::Won,
            _ => Self::Pending,
        }
    }
}

/// Returns the highest index that at least `need` voters store, given their match indexes in
/// `held`. Sorts `held` in place. Returns `u64::MAX` if there are no voters.
#[must_use]
pub fn committed(held: &mut [Index], need: usize) -> Index {
    if held.is_empty() {
        return Index(u64::MAX);
    }
    // Sort in descending order. Insertion sort is fastest for a few elements that are mostly in
    // order.
    for at in 1..held.len() {
        let mut to = at;
        while to > 0 && held[to - 1] < held[to] {
            held.swap(to - 1, to);
            to -= 1;
        }
    }
    held.get(need - 1).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns all subsets of the bit mask `set` that have `size` members.
    fn subsets(set: u32, size: usize) -> impl Iterator<Item = u32> {
        (0..=set)
            .filter(move |subset| subset & !set == 0)
            .filter(move |subset| subset.count_ones() as usize == size)
    }

    fn always_meet(first: u32, x: usize, second: u32, y: usize) -> bool {
        subsets(first, x).all(|a| subsets(second, y).all(|b| a & b != 0))
    }

    #[test]
    fn accepts_exactly_what_brute_force_accepts() {
        for voters in 1..=7_usize {
            let all = (1_u32 << voters) - 1;
            for election in 0..=voters + 1 {
                for commit in 0..=voters + 1 {
                    let sound = (1..=voters).contains(&election)
                        && (1..=voters).contains(&commit)
                        && always_meet(all, election, all, election)
                        && always_meet(all, election, all, commit);
                    let made = Quorum::new(voters, election, commit, election);
                    assert_eq!(made.is_ok(), sound, "{voters} {election} {commit}");
                }
            }
        }
    }

    #[test]
    fn overlap_arithmetic_equals_enumeration() {
        for first_only in 0..=2_usize {
            for second_only in 0..=2_usize {
                for common in 1..=4_usize {
                    let overlap = Overlap {
                        first_only,
                        second_only,
                        common,
                    };
                    let shared = (1_u32 << common) - 1;
                    let first = shared | ((1 << first_only) - 1) << 8;
                    let second = shared | ((1 << second_only) - 1) << 16;
                    for x in 1..=common + first_only {
                        for y in 1..=common + second_only {
                            let first_sets = masks(first, x);
                            let second_sets = masks(second, y);
                            let truth = first_sets
                                .iter()
                                .all(|a| second_sets.iter().all(|b| a & b != 0));
                            assert_eq!(overlap.meet(x, y), truth, "{overlap:?} {x} {y}");
                        }
                    }
                }
            }
        }
    }

    /// Returns all subsets of `set` that have `size` members. Unlike `subsets`, it is fast for
    /// sparse masks.
    fn masks(set: u32, size: usize) -> Vec<u32> {
        let mut found = Vec::new();
        let mut subset = set;
        loop {
            if subset.count_ones() as usize == size {
                found.push(subset);
            }
            if subset == 0 {
                return found;
            }
            subset = (subset - 1) & set;
        }
    }

    #[test]
    fn commit_is_the_needth_largest() {
        for (held, need, expected) in [
            (vec![3, 1, 2], 1, 3),
            (vec![3, 1, 2], 2, 2),
            (vec![3, 1, 2], 3, 1),
            (vec![5, 5, 0, 0, 9], 3, 5),
            (vec![7], 1, 7),
            (vec![], 0, u64::MAX),
        ] {
            let mut held: Vec<Index> = held.into_iter().map(Index).collect();
            assert_eq!(committed(&mut held, need), Index(expected));
        }
    }

    #[test]
    fn polls() {
        assert_eq!(VoteResult::of(5, 3, 2, 2), VoteResult::Pending);
        assert_eq!(VoteResult::of(5, 3, 3, 0), VoteResult::Won);
        assert_eq!(VoteResult::of(5, 3, 2, 3), VoteResult::Lost);
        assert_eq!(VoteResult::of(5, 4, 3, 2), VoteResult::Lost);
        assert_eq!(
            VoteResult::Won.and(VoteResult::Pending),
            VoteResult::Pending
        );
        assert_eq!(VoteResult::Pending.and(VoteResult::Lost), VoteResult::Lost);
    }
}
