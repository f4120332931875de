//! The operator splits groups while all other faults and actions go on.
//!
//! A cluster that will be split is formatted with one group. After the last split, each ledger is in
//! the same group as in a world without splits, so the same checkers apply.

use ledger::change::{Change, ChangesFilter};
use ledger::directory::{Directory, Listing, Step};
use ledger::instruction::operation::{GET_DIRECTORY, PROPOSE_REASSIGNMENT};
use machine::state_machine::StateMachine;
use transaction::Ask;

use super::bank::ledger;
use super::{MILLISECOND, Stack};
use crate::chance::Chance;
use crate::ledger_reads::{changes, changes_with, read};
use crate::node::Node;
use crate::plan::Plan;
use crate::verdict::{Broken, Scope};
use crate::world::World;

/// The number of groups after the last split.
pub(crate) const GROUPS: u64 = 4;

impl Plan {
    pub(crate) fn has_splits(&self) -> bool {
        self.asked.has_splits()
    }

    pub(crate) fn founding_groups(&self, cluster: usize) -> u64 {
        if self.has_splits() && cluster == 0 {
            1
        } else {
            self.asked.topology.clusters[cluster].groups
        }
    }

    /// Returns the group from which `group` is split off, if any.
    pub(crate) fn parent_of(&self, group: u64) -> Option<u64> {
        (self.has_splits() && group > 0)
            .then(|| Chance::named(self.seed ^ group << 32, "parent").below(group))
    }

    /// Iterates over a group and its ancestors, beginning with the group itself.
    pub(crate) fn lineage(&self, scope: Scope) -> impl Iterator<Item = Scope> {
        std::iter::successors(Some(scope.group), move |group| {
            self.parent_of(*group).filter(|_| scope.cluster == 0)
        })
        .map(move |group| Scope { group, ..scope })
    }
}

impl Stack {
    /// Sometimes proposes the next split through a random node.
    pub(super) fn split_sometimes(&mut self, world: &mut World) {
        world.count_groups();
        let is_due = |directory: &Directory| {
            directory.groups() < GROUPS
                && self.chance.permille(if world.is_calm { 500 } else { 50 })
        };
        let Some(directory) = world.directory().filter(is_due) else {
            return;
        };
        let descends = |scope: &Scope| {
            world
                .plan
                .lineage(*scope)
                .any(|one| one.group == directory.groups())
        };
        let ledgers = Vec::from_iter(
            world
                .scopes()
                .filter(|scope| scope.cluster == 0)
                .filter(descends)
                .map(|scope| ledger(scope, GROUPS)),
        );
        let body = directory
            .with(&ledgers, None)
            .expect("their common ancestor has them")
            .encode(Step::Propose as u8);
        let node = self
            .chance
            .place(world.nodes.partition_point(|node| node.cluster == 0));
        if let Some(process) = &mut self.processes[node] {
            process.services.officers.submit(Ask {
                group: 0,
                operation: PROPOSE_REASSIGNMENT,
                body,
            });
        }
    }
}

impl World {
    fn directory(&self) -> Option<Directory> {
        let reply: Vec<u8> =
            self.newest(Scope::new(0, 0), |ledger| read(ledger, GET_DIRECTORY, &[]))?;
        Some(Listing::decode(&reply)?.published)
    }

    /// Returns the number of groups that the first cluster has, according to the splits that any replica has applied.
    pub(super) fn groups_after_splits(&self) -> u64 {
        let replicas = self
            .nodes
            .iter()
            .filter(|node| node.cluster == 0)
            .flat_map(Node::replicas);
        let last =
            replicas.filter_map(|one| one.machine.hooks().placement.ownership()?.splits().pop());
        last.map(|split| split.child + 1)
            .fold(self.plan.founding_groups(0), u64::max)
    }

    /// Updates the number of groups after splits, so that faults and membership changes also affect the new groups.
    pub(crate) fn count_groups(&mut self) {
        let replicas = self
            .nodes
            .iter()
            .filter(|node| self.plan.has_splits() && node.cluster == 0)
            .flat_map(|node| node.replicas());
        for group in self.nodes[0].groups..replicas.map(|one| one.group.0 + 1).max().unwrap_or(0) {
            self.nodes
                .iter_mut()
                .filter(|node| node.cluster == 0)
                .for_each(|node| node.groups = group + 1);
            self.inherit_roster(Scope::new(0, group));
            self.note_action(0, "group-split");
        }
    }

    /// Returns whether a node has a replica of every group. That includes a group created by a split,
    /// once this node has applied the split or another node runs the new group.
    pub(crate) fn has_all_groups(&self, node: &Node) -> bool {
        let splits = node
            .replicas()
            .filter_map(|one| one.machine.hooks().placement.ownership()?.splits().pop());
        node.replicas().count() as u64
            >= splits
                .map(|split| split.child + 1)
                .fold(node.groups, u64::max)
    }

    /// Returns the group that currently holds the ledger of `scope`. Until a split has created the
    /// group `scope`, one of its ancestors holds the ledger.
    pub(super) fn holder(&self, scope: Scope) -> Scope {
        let has_begun = |one: &Scope| {
            self.plan.parent_of(one.group).is_none()
                || self
                    .replicas_of(*one)
                    .any(|it| it.machine.hooks().placement.ownership().is_some())
        };
        self.plan.lineage(scope).find(has_begun).unwrap_or(scope)
    }

    /// Returns a group's changes from this number on, including those inherited from its parent in a
    /// split.
    pub(super) fn whole_changes(&self, scope: Scope, first: u64) -> Vec<Change> {
        let all = |ledger: &_| changes_with(ledger, first, ChangesFilter::WITH_INHERITED_ROWS);
        self.newest(scope, all).unwrap_or_default()
    }

    /// Returns whether the ledger with this number stays in the group of `scope` after all splits.
    pub(super) fn is_ledger_of(&self, scope: Scope, number: u32) -> bool {
        !self.plan.has_splits() || scope.cluster > 0 || number == ledger(scope, GROUPS)
    }

    /// Waits until all splits are published, and every member of each group runs its replica.
    pub(crate) fn finish_splits(&mut self, within_ns: u64) -> Result<(), Broken> {
        let began = self.now;
        while self.plan.has_splits() {
            let groups = self.directory().map_or(0, |directory| directory.groups());
            let runs = |scope: &Scope| {
                let has_it = |id: &machine::ids::NodeId| {
                    self.nodes[id.0 as usize - 1].replica(*scope).is_some()
                };
                scope.group < groups.min(self.nodes[0].groups)
                    && self
                        .members_of(*scope)
                        .is_some_and(|members| members.iter().all(has_it))
            };
            let Some(scope) = self
                .scopes()
                .find(|scope| scope.cluster == 0 && !runs(scope))
            else {
                break;
            };
            if self.now - began > within_ns {
                return Err(Broken::NotLive {
                    scope,
                    waited_ms: within_ns / MILLISECOND,
                });
            }
            self.run_until(self.now + 50 * MILLISECOND)?;
        }
        Ok(())
    }

    /// Checks that each change was made by the group that had its ledger at that time.
    pub(super) fn judge_splits(&self) -> Result<(), Broken> {
        let Some(directory) = self.directory().filter(|_| self.plan.has_splits()) else {
            return Ok(());
        };
        for scope in self.scopes().filter(|scope| scope.cluster == 0) {
            let is_foreign = |Change { event, .. }: &Change| {
                let mut given = directory
                    .reassignments()
                    .iter()
                    .filter(|one| one.from == scope.group);
                given.any(|one| {
                    event.timestamp > one.time && one.ledgers.contains(&event.ledger.get())
                })
            };
            if let Some(change) = self
                .newest(scope, |it| changes(it, 0))
                .into_iter()
                .flatten()
                .find(is_foreign)
            {
                let number = change.number;
                return Err(Broken::Panicked(format!(
                    "one group has each ledger: {scope} has made change {number} in a ledger that it had given away"
                )));
            }
        }
        Ok(())
    }
}
