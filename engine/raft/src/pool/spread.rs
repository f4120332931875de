//! Chooses the voters of all groups from the nodes of a pool. It is a pure function.
//!
//! The aims are, in this order:
//!
//! 1. A group's voters are at as many sites as possible, and evenly spread over those.
//! 2. All nodes hold equally many replicas (copies) of groups.
//! 3. Few copies move. If a result is used as the next input, nothing moves.
//! 4. All nodes are the preferred leaders of equally many groups.

use std::collections::BTreeSet;

use machine::ids::NodeId;

/// A node of the pool.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// The node's id.
    pub node: NodeId,
    /// The name of the node's site. The nodes without one count as sharing a site.
    pub site: &'a str,
    /// False if the node does not answer. It then gets a further replica only if no other node can take that replica.
    pub is_up: bool,
}

/// Returns `copies` voters for each group, with its preferred leader first. `present` has the current
/// voters, which may include nodes that are not in `candidates`. Unless `rebalances` is true, only the
/// groups with too many or too few voters change.
///
/// # Panics
/// Panics if `copies` is 0 or exceeds the number of candidates.
#[must_use]
pub fn spread(
    candidates: &[Candidate<'_>],
    copies: usize,
    present: &[Vec<NodeId>],
    rebalances: bool,
) -> Vec<Vec<NodeId>> {
    assert!((1..=candidates.len()).contains(&copies));
    let mut plan = Plan::new(candidates, present);
    (0..present.len()).for_each(|group| plan.resize(group, copies));
    if rebalances {
        loop {
            (0..present.len()).for_each(|group| while plan.separate(group) {});
            if !plan.level_copies() {
                break;
            }
            while plan.level_copies() {}
        }
        plan.level_leaders();
    }
    let ids = |voters: &Vec<usize>| voters.iter().map(|node| candidates[*node].node).collect();
    plan.voters.iter().map(ids).collect()
}

/// The voters that have been chosen so far. A node is identified by its index in `candidates`.
struct Plan<'a> {
    candidates: &'a [Candidate<'a>],
    present: Vec<Vec<usize>>,
    voters: Vec<Vec<usize>>,
    /// The groups that are assigned to each node. The flag is true if the node already stores the group. So the groups
    /// that the node would have to fetch sort first, and are the first to be reassigned.
    groups: Vec<BTreeSet<(bool, usize)>>,
    /// The group at which the next search for a move begins, so that the searches do not all pass
    /// over the same groups.
    cursor: usize,
}

impl<'a> Plan<'a> {
    fn new(candidates: &'a [Candidate<'a>], present: &[Vec<NodeId>]) -> Self {
        let position = |node: &NodeId| candidates.iter().position(|one| one.node == *node);
        let positions = |voters: &Vec<NodeId>| voters.iter().filter_map(position).collect();
        let present: Vec<Vec<usize>> = present.iter().map(positions).collect();
        let mut groups = vec![BTreeSet::new(); candidates.len()];
        for (group, voters) in present.iter().enumerate() {
            for node in voters {
                groups[*node].insert((true, group));
            }
        }
        Self {
            candidates,
            voters: present.clone(),
            present,
            groups,
            cursor: 0,
        }
    }

    fn add(&mut self, group: usize, node: usize) {
        self.voters[group].push(node);
        self.groups[node].insert((self.present[group].contains(&node), group));
    }

    fn remove(&mut self, group: usize, node: usize) {
        self.voters[group].retain(|voter| *voter != node);
        self.groups[node].remove(&(self.present[group].contains(&node), group));
    }

    /// Returns the number of the group's voters at the site of `node`, not counting `without`.
    fn at_site_of(&self, group: usize, node: usize, without: usize) -> usize {
        let site = self.candidates[node].site;
        let others = self.voters[group].iter().filter(|voter| **voter != without);
        others
            .filter(|voter| self.candidates[**voter].site == site)
            .count()
    }

    /// Returns the cost of making a node a voter of a group. A lower cost is better.
    fn cost(&self, group: usize, node: usize) -> (bool, usize, usize) {
        let is_down = !self.candidates[node].is_up;
        (
            is_down,
            self.at_site_of(group, node, node),
            self.groups[node].len(),
        )
    }

    fn best_newcomer(&self, group: usize) -> Option<usize> {
        let others = (0..self.candidates.len()).filter(|node| !self.voters[group].contains(node));
        others.min_by_key(|node| self.cost(group, *node))
    }

    fn resize(&mut self, group: usize, copies: usize) {
        while self.voters[group].len() > copies {
            let voters = self.voters[group].iter().copied();
            let worst = voters.max_by_key(|node| self.cost(group, *node));
            self.remove(group, worst.expect("the group has voters"));
        }
        while self.voters[group].len() < copies {
            let best = self.best_newcomer(group);
            self.add(group, best.expect("there are enough candidates"));
        }
    }

    /// Moves one voter of the group to a site that has fewer of the group's voters. Returns false if it
    /// finds no such move.
    fn separate(&mut self, group: usize) -> bool {
        let is_up = |node: &usize| self.candidates[*node].is_up;
        let voters = self.voters[group].iter().copied().filter(is_up);
        let worst = voters.max_by_key(|node| self.cost(group, *node));
        let Some((from, to)) = worst.zip(self.best_newcomer(group).filter(is_up)) else {
            return false;
        };
        let is_better = self.at_site_of(group, to, from) < self.at_site_of(group, from, from);
        if is_better {
            self.remove(group, from);
            self.add(group, to);
        }
        is_better
    }

    /// Moves one replica from the most loaded node that can give one up to the least loaded node that
    /// can take it. Returns false if no move improves the balance.
    fn level_copies(&mut self) -> bool {
        let load = |node: &usize| self.groups[*node].len();
        let nodes = (0..self.candidates.len()).filter(|node| self.candidates[*node].is_up);
        let mut nodes = Vec::from_iter(nodes);
        nodes.sort_by_key(load);
        let found = nodes.iter().find_map(|to| {
            let mut fuller = nodes
                .iter()
                .rev()
                .take_while(|from| load(from) > load(to) + 1);
            fuller.find_map(|from| Some((self.movable(*from, *to)?, *from, *to)))
        });
        if let Some((group, from, to)) = found {
            self.remove(group, from);
            self.add(group, to);
            self.cursor = group + 1;
        }
        found.is_some()
    }

    /// Returns a group whose copy can move from `from` to `to` without concentrating more of its voters
    /// at one site.
    fn movable(&self, from: usize, to: usize) -> Option<usize> {
        let (all, cursor) = (&self.groups[from], self.cursor);
        let from_cursor = |is_present| {
            let later = all.range((is_present, cursor)..(is_present, usize::MAX));
            later.chain(all.range((is_present, 0)..(is_present, cursor)))
        };
        let mut groups = [false, true]
            .into_iter()
            .flat_map(from_cursor)
            .map(|one| one.1);
        groups.find(|&group| {
            !self.voters[group].contains(&to)
                && self.at_site_of(group, to, from) <= self.at_site_of(group, from, from)
        })
    }

    fn level_leaders(&mut self) {
        let mut leads = vec![0; self.candidates.len()];
        self.voters.iter().for_each(|voters| leads[voters[0]] += 1);
        let mut has_changed = true;
        while std::mem::take(&mut has_changed) {
            for voters in &mut self.voters {
                let idlest = (0..voters.len()).min_by_key(|at| leads[voters[*at]]);
                let idlest = idlest.expect("the group has voters");
                if leads[voters[0]] > leads[voters[idlest]] + 1 {
                    leads[voters[0]] -= 1;
                    leads[voters[idlest]] += 1;
                    voters.swap(0, idlest);
                    has_changed = true;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns one running node for each letter. The letter is the name of the node's site.
    fn at_sites(letters: &str) -> Vec<Candidate<'_>> {
        let candidate = |at: usize| Candidate {
            node: NodeId(at as u32 + 1),
            site: &letters[at..=at],
            is_up: true,
        };
        (0..letters.len()).map(candidate).collect()
    }

    fn everywhere(nodes: u32, groups: usize) -> Vec<Vec<NodeId>> {
        vec![(1..=nodes).map(NodeId).collect(); groups]
    }

    fn copies_on(plan: &[Vec<NodeId>], node: u32) -> usize {
        plan.iter()
            .filter(|voters| voters.contains(&NodeId(node)))
            .count()
    }

    fn moves(before: &[Vec<NodeId>], after: &[Vec<NodeId>]) -> usize {
        let new =
            |(old, new): (&Vec<_>, &Vec<_>)| new.iter().filter(|node| !old.contains(*node)).count();
        before.iter().zip(after).map(new).sum()
    }

    #[test]
    fn each_of_nine_nodes_holds_a_third_and_leads_its_share() {
        for (sites, founders) in [("abcabcabc", 3), ("aaabbbccc", 9), ("aaaaaaaaa", 1)] {
            let plan = spread(&at_sites(sites), 3, &everywhere(founders, 90), true);
            for node in 1..=9 {
                let leads = plan.iter().filter(|voters| voters[0] == NodeId(node));
                assert_eq!(copies_on(&plan, node), 30, "{sites}");
                assert!((9..=11).contains(&leads.count()), "{sites}");
            }
        }
    }

    #[test]
    fn only_the_copies_of_a_new_or_removed_node_move() {
        let sites = "abcdefghijklmnopqrst".repeat(5);
        let nodes = at_sites(&sites);
        let before = spread(&nodes[..99], 3, &everywhere(3, 1000), true);
        let grown = spread(&nodes, 3, &before, true);
        assert_eq!((moves(&before, &grown), copies_on(&grown, 100)), (30, 30));
        assert_eq!(moves(&grown, &spread(&nodes[1..], 3, &grown, true)), 30);
    }

    #[test]
    fn a_node_that_is_down_neither_gains_nor_loses_copies() {
        let mut nodes = at_sites("aaaaaa");
        let before = spread(&nodes[..5], 3, &everywhere(3, 10), true);
        nodes[1].is_up = false;
        for pool in [&nodes[..], &nodes[1..5]] {
            assert_eq!(copies_on(&spread(pool, 3, &before, true), 2), 6);
        }
    }

    #[test]
    fn every_small_cluster_gets_the_most_sites_and_a_plan_that_stays() {
        for code in 0..3_u32.pow(6) {
            let letter = |at| char::from(b'a' + (code / 3_u32.pow(at) % 3) as u8);
            let letters = String::from_iter((0..6).map(letter));
            let (nodes, sites) = (at_sites(&letters), BTreeSet::from_iter(letters.chars()));
            for copies in 1..=6 {
                let plan = spread(&nodes, copies, &everywhere(1 + code % 7, 8), true);
                for voters in &plan {
                    let used = voters.iter().map(|node| nodes[node.0 as usize - 1].site);
                    assert_eq!(BTreeSet::from_iter(voters).len(), copies);
                    assert_eq!(BTreeSet::from_iter(used).len(), copies.min(sites.len()));
                }
                assert_eq!(spread(&nodes, copies, &plan, true), plan, "{letters}");
            }
        }
    }
}
