//! The assignment of groups to cores and nodes, which every node and every client computes in the
//! same way.
//!
//! - On a node with `n` cores, group `g` runs on core `g mod n`. Nodes may differ in `n`.
//! - The preferred order of the nodes rotates from group to group, so that leaders are spread over
//!   the nodes.

/// One core of a node. The core's number and the node's count of cores determine which groups the core runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeCore {
    /// The core's number.
    pub core: u16,
    /// The number of cores of its node, which is at least 1.
    pub cores: u16,
}

impl NodeCore {
    /// Returns whether this core runs the group.
    #[must_use]
    pub fn runs(self, group: u64) -> bool {
        core_of(group, self.cores) == self.core
    }

    /// Returns whether a core of another node is a peer of this core, which means that some group number maps to both.
    ///
    /// By the Chinese remainder theorem, that holds if the two core numbers are congruent modulo the greatest common
    /// divisor of the two core counts.
    #[must_use]
    pub const fn is_peer_of(self, other: Self) -> bool {
        let (mut divisor, mut rest) = (self.cores, other.cores);
        while rest > 0 {
            (divisor, rest) = (rest, divisor % rest);
        }
        self.core < self.cores
            && other.core < other.cores
            && self.core % divisor == other.core % divisor
    }

    /// Returns this core's peers on a node that has `cores` cores, in ascending order.
    pub fn peers_among(self, cores: u16) -> impl Iterator<Item = Self> {
        let all = (0..cores).map(move |core| Self { core, cores });
        all.filter(move |other| self.is_peer_of(*other))
    }
}

/// Returns the core that runs `group`.
///
/// # Panics
/// Panics if `cores` is 0.
#[must_use]
pub fn core_of(group: u64, cores: u16) -> u16 {
    u16::try_from(group % u64::from(cores)).expect("a remainder of a u16")
}

/// Returns the groups that `core` runs, in ascending order.
///
/// # Panics
/// Panics if `cores` is 0.
pub fn groups_of(core: u16, cores: u16, groups: u64) -> impl Iterator<Item = u64> + use<> {
    (u64::from(core)..groups).step_by(usize::from(cores))
}

/// Returns the positions of the nodes in the layout, in the order in which they are preferred as
/// the leader of `group`.
pub fn ranks_of(group: u64, nodes: usize) -> impl Iterator<Item = usize> + use<> {
    let first = group.checked_rem(nodes as u64).unwrap_or(0);
    let first = usize::try_from(first).expect("fewer nodes than usize");
    (first..nodes).chain(0..first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_cores_are_peers_exactly_if_a_group_can_run_on_both() {
        let all = || (1..=9).flat_map(|cores| (0..cores).map(move |core| NodeCore { core, cores }));
        for (one, other) in all().flat_map(|one| all().map(move |other| (one, other))) {
            let is_shared = (0..81).any(|group| one.runs(group) && other.runs(group));
            assert_eq!(one.is_peer_of(other), is_shared, "{one:?}, {other:?}");
        }
        let beyond = |cores| NodeCore { core: cores, cores };
        assert!(all().all(|one| !one.is_peer_of(beyond(0)) && !one.is_peer_of(beyond(1))));
    }

    #[test]
    fn each_group_has_one_core_and_all_nodes() {
        for group in 0..7 {
            let cores = (0..3).filter(|&core| groups_of(core, 3, 7).any(|other| other == group));
            assert_eq!(cores.collect::<Vec<_>>(), [core_of(group, 3)]);
        }
        let ranks = |group| ranks_of(group, 3).collect::<Vec<_>>();
        assert_eq!(
            [ranks(0), ranks(4), ranks(8)],
            [[0, 1, 2], [1, 2, 0], [2, 0, 1]]
        );
        assert_eq!(ranks_of(4, 0).next(), None);
    }
}
