//! The assignment of groups to cores and nodes, which every node and every client computes in the
//! same way.
//!
//! - A group runs on the same core of every node.
//! - The preferred order of the nodes rotates from group to group, so that leaders are spread over
//!   the nodes.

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
