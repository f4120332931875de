//! A simulated operator that acts on entire clusters at random moments, in addition to all other
//! faults.
//!
//! | action | effect |
//! |---|---|
//! | `cluster-copied` | All nodes of a cluster are stopped, and their disks are copied. |
//! | `cluster-restored` | All nodes of a cluster are stopped, and get the disks of the last copy. |
//! | `cluster-founded-again` | All nodes of a cluster are stopped, and get empty disks. |
//! | `map-changed` | One node gets a map that adds a region and the decision clusters. |
//! | `wrong-map-given` | One running node is given a map that moves ledgers. |
//! | `region-cut` | A cluster and its clients are cut off for some seconds. |
//! | `region-lost` | A cluster loses its power and all links until the faults end. |
//! | `site-dark` | In a world without faults, a cluster's first node stops answering, and closes no connection. |
//! | `decider-dead` | In a world without faults, the first decision cluster is never reachable. |
//!
//! In worlds with backups, the actions of the module `disasters` replace the first four. In worlds
//! without the trait `Regions`, the only actions are `region-cut` and `region-lost`.

use std::collections::{BTreeMap, BTreeSet};

use shard::founding::FoundingRecord;
use wal::archive::memory::MemoryStore;

use crate::chance::Chance;
use crate::damage::Disk;
use crate::faults::{Kind, Undo};
use crate::node::Ending;
use crate::stack::bank::Bank;
use crate::stack::{Actor, MILLISECOND, SECOND, Stack, worlds};
use crate::trace::{What, Who};
use crate::traits::Trait;
use crate::verdict::Broken;
use crate::world::World;

/// The interval at which the operator may act, and at which closed accounts are checked.
const LOOK_NS: u64 = 100 * MILLISECOND;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    /// Copies a cluster's disks, or rolls a cluster back to its copy.
    Restore,
    FoundAgain,
    ChangeMap,
    CutRegion,
    LoseRegion,
    /// Erases a cluster, and restores it from its backup.
    Erase,
    TrialRestore,
}

/// The disks of a cluster's nodes at one time.
struct Backup {
    at: u64,
    disks: Vec<Vec<Disk>>,
    /// Each node's record of the founding id, which is a file in its data folder.
    foundings: Vec<FoundingRecord>,
    /// The payments that were complete at that time.
    complete: BTreeSet<usize>,
}

/// The state of the operator. There is one per world.
pub(super) struct Operator {
    actions: Vec<Action>,
    /// The probability that the operator acts in one interval, in permille.
    odds: u64,
    /// The nodes that still have the old region map.
    outdated: BTreeSet<usize>,
    backups: BTreeMap<usize, Backup>,
    /// The clusters whose nodes have not all recovered from a restore. No damage is injected into their
    /// disks meanwhile.
    pub(super) restoring: BTreeSet<usize>,
    dead_decider: Option<usize>,
    /// The cluster whose first node will be cut off, to simulate the outage of a site.
    dark_cluster: Option<usize>,
    /// True if payers start no new payments.
    pub(super) is_closing: bool,
}

impl Operator {
    pub(super) fn new(world: &World, bank: &Bank, chance: &mut Chance) -> Self {
        let options = &world.plan.asked;
        let (ledger_clusters, clusters) = (bank.ledger_clusters(), options.topology.clusters.len());
        let all = [
            Action::Restore,
            Action::Restore,
            Action::FoundAgain,
            Action::ChangeMap,
            Action::CutRegion,
        ];
        let is_on = |action: &Action| {
            let fits = clusters > 1 || matches!(action, Action::Restore | Action::FoundAgain);
            chance.permille(400) && fits && !options.faults.is_empty()
        };
        let mut drawn: Vec<Action> = all.into_iter().filter(is_on).collect();
        if world.plan.has_backup() {
            drawn.retain(|action| *action == Action::CutRegion);
            drawn.extend([Action::Erase, Action::TrialRestore]);
        } else if !world.plan.has(Trait::Regions) {
            let outages = [
                (Kind::Partition, Action::CutRegion),
                (Kind::Partition, Action::CutRegion),
                (Kind::Blackout, Action::LoseRegion),
            ];
            let allowed = outages
                .iter()
                .filter(|(kind, _)| clusters > 1 && options.faults.contains(kind));
            drawn = allowed.map(|(_, action)| *action).collect();
        }
        let actions =
            worlds::focus(&options.planted).map_or(drawn, |(_, actions)| actions.to_vec());
        let is_faultless = options.faults.is_empty() && world.plan.has(Trait::Regions);
        let may_darken = world.plan.has(Trait::LedgerClient) && is_faultless && ledger_clusters > 1;
        let dark_cluster = (may_darken && chance.permille(500))
            .then(|| chance.pick(&[0, ledger_clusters - 1, clusters - 1]));
        let outdated = world
            .nodes
            .iter()
            .filter(|node| node.cluster + 1 < ledger_clusters);
        let outdated = outdated.filter(|_| actions.contains(&Action::ChangeMap));
        Self {
            outdated: outdated.map(|node| node.number).collect(),
            actions,
            // A large bank needs more outages, or too few of them would affect a payment.
            odds: chance.pick(&[30_u64, 80]).max(5 * clusters as u64),
            backups: BTreeMap::new(),
            restoring: BTreeSet::new(),
            dead_decider: (is_faultless && clusters >= ledger_clusters + 2)
                .then_some(ledger_clusters),
            dark_cluster,
            is_closing: false,
        }
    }

    pub(super) fn has_old_map(&self, node: usize) -> bool {
        self.outdated.contains(&node)
    }
}

impl Stack {
    pub(super) fn operate(&mut self, world: &mut World) -> Result<(), Broken> {
        self.mail.wake(Actor::Operator, world.now + LOOK_NS);
        world.judge_closed_accounts(self.bank.ledger_clusters())?;
        let recovered = self
            .operator
            .restoring
            .extract_if(.., |cluster| world.is_sound(*cluster));
        for cluster in Vec::from_iter(recovered) {
            world.scattered.remove(&cluster);
        }
        if world.plan.has_backup() {
            self.judge_backups(world)?;
            self.recover(world)?;
        }
        if world.plan.has_splits() {
            self.split_sometimes(world);
        }
        if world.plan.has(Trait::Rules) {
            self.payments.watch_rules(world, &self.bank)?;
            self.officiate(world);
        }
        if world.is_calm {
            for node in std::mem::take(&mut self.operator.outdated) {
                match world.plan.has(Trait::Routes) {
                    true => self.give_map(world, node)?,
                    false => self.start_process(world, node),
                }
            }
            return Ok(());
        }
        world.probe_health(&mut self.chance);
        if world.plan.has(Trait::Erasures) {
            self.change_attachment(world);
        }
        if world.plan.has(Trait::ExemptIds) {
            self.choose_unique_ids(world);
        }
        if world.plan.has(Trait::Routes) && self.chance.permille(30) {
            self.give_wrong_map(world)?;
        }
        if let Some(decider) = self.operator.dead_decider.take() {
            self.payments.has_dead_decider = true;
            world.cut_off(decider, "decider-dead", world.plan.asked.faulty_ns);
        }
        if let Some(cluster) = self
            .operator
            .dark_cluster
            .take_if(|_| world.now >= 2 * SECOND)
        {
            self.payments.dark_at = Some(world.now);
            world.darken(cluster);
        }
        if world.now < SECOND
            || self.operator.actions.is_empty()
            || !self.chance.permille(self.operator.odds)
        {
            return Ok(());
        }
        self.take_action(world)
    }

    /// Takes one of the allowed actions on a random cluster.
    fn take_action(&mut self, world: &mut World) -> Result<(), Broken> {
        let cluster = self.chance.place(world.plan.asked.topology.clusters.len());
        let actions = &mut self.operator.actions;
        // A short run has few outages, so the kinds of outage alternate.
        let action = if actions.contains(&Action::LoseRegion) {
            actions.rotate_right(1);
            actions[0]
        } else {
            self.chance.pick(actions)
        };
        match action {
            Action::Restore => self.restore(world, cluster),
            Action::FoundAgain if self.chance.permille(400) => self.found_again(world, cluster),
            Action::FoundAgain => {}
            Action::Erase => self.erase(world, cluster)?,
            Action::TrialRestore => self.begin_trial(world, cluster)?,
            Action::ChangeMap => self.change_map(world)?,
            Action::CutRegion => world.cut_off(
                cluster,
                "region-cut",
                self.chance.between(SECOND / 2, 8 * SECOND),
            ),
            Action::LoseRegion => world.lose_region(cluster),
        }
        Ok(())
    }

    fn change_map(&mut self, world: &mut World) -> Result<(), Broken> {
        let outdated = Vec::from_iter(self.operator.outdated.iter().copied());
        if !outdated.is_empty() {
            let node = self.chance.pick(&outdated);
            self.operator.outdated.remove(&node);
            world.note_action(node, "map-changed");
            if world.plan.has(Trait::Routes) {
                return self.give_map(world, node);
            }
            world.end(node, Ending::Killed, "gets a new map");
        }
        Ok(())
    }

    /// Restores a cluster from its copy if any cluster has one. Otherwise makes a copy of
    /// `cluster`.
    fn restore(&mut self, world: &mut World, cluster: usize) {
        if let Some((cluster, backup)) = self.operator.backups.pop_first() {
            return self.put_back(world, cluster, backup, "cluster-restored");
        }
        if !world.is_sound(cluster) || !world.can_go_back(cluster) {
            return;
        }
        let complete = self.payments.complete(world);
        let nodes = world.stop_cluster(cluster, "cluster-copied");
        let disks = nodes.iter().map(|node| {
            let cores = world.nodes[*node]
                .disks
                .iter()
                .zip(&world.nodes[*node].stores);
            cores
                .map(|(disk, store)| (disk.image(), disk.marks(), store.copy()))
                .collect()
        });
        let foundings = nodes
            .iter()
            .map(|node| world.nodes[*node].founding.record());
        let backup = Backup {
            at: world.now,
            disks: disks.collect(),
            foundings: foundings.collect(),
            complete,
        };
        self.operator.backups.insert(cluster, backup);
    }

    fn found_again(&mut self, world: &mut World, cluster: usize) {
        self.operator.backups.remove(&cluster);
        if !world.can_go_back(cluster) {
            return;
        }
        // The refounded cluster keeps the old founding id, so the clients and the other regions need no restart.
        let members = world.nodes_of(cluster)[0].members.clone();
        let records = members
            .iter()
            .map(|node| world.nodes[*node].founding.record());
        let mut record = records.max_by_key(|it| it.id).unwrap_or_default();
        record.is_founder = record.id != 0;
        let empty = |_| (BTreeMap::new(), Vec::new(), MemoryStore::new(0));
        let nodes = world.nodes_of(cluster).into_iter();
        let backup = Backup {
            at: 0,
            disks: nodes
                .map(|node| node.disks.iter().map(empty).collect())
                .collect(),
            foundings: vec![record; members.len()],
            complete: BTreeSet::new(),
        };
        self.put_back(world, cluster, backup, "cluster-founded-again");
    }

    fn put_back(&mut self, world: &mut World, cluster: usize, backup: Backup, name: &'static str) {
        if !world.can_go_back(cluster) {
            return;
        }
        self.payments.read_changes(world, cluster);
        let nodes = world.stop_cluster(cluster, name);
        for (node, disks) in nodes.iter().zip(backup.disks) {
            world.fit_disks(*node, disks.len());
            let node = &world.nodes[*node];
            for (core, (slots, watermarks, files)) in disks.into_iter().enumerate() {
                node.disks[core].heal_reads();
                node.disks[core].exchange_all(slots, watermarks);
                node.stores[core].exchange(&files);
            }
        }
        // A founding id that was assigned after the copy is kept, so that the clients need no restart.
        let foundings = nodes.iter().zip(backup.foundings);
        for (node, record) in foundings.filter(|(_, record)| record.id != 0) {
            world.nodes[*node].set_founding(record);
        }
        world.forget_since(cluster, &nodes, backup.at);
        world.scattered.insert(cluster);
        self.operator.restoring.insert(cluster);
        self.payments
            .went_back(cluster, self.bank.keeps_ledgers(cluster), &backup.complete);
    }
}

impl World {
    pub(crate) fn note_action(&mut self, node: usize, name: &'static str) {
        self.trace
            .note(self.now, Who::Node(node), What::Fault(name, 0));
        *self.faults.entry(name).or_default() += 1;
    }

    /// Sends a write to one group from an idle client that talks directly to the shards. This gives the
    /// health check writes to track.
    fn probe_health(&mut self, chance: &mut Chance) {
        let number = chance.place(self.clients.len());
        let groups = self.plan.founding_groups(number / self.plan.clients);
        let client = &mut self.clients[number];
        if client.waits_for().is_none() && client.requests.is_empty() {
            client
                .requests
                .push(client.workload.write_to(chance.below(groups)));
            self.alarm(number, self.now + 1);
        }
    }

    /// Returns true if all nodes of a cluster run, and no damage is on their disks.
    fn is_sound(&self, cluster: usize) -> bool {
        let is_sound = |node: &usize| self.is_whole(*node) && !self.suspects.contains(node);
        self.nodes_of(cluster)[0].members.iter().all(is_sound)
    }

    /// Returns whether a cluster may be rolled back to a copy of its disks. It must have no object
    /// store, which cannot be rolled back, and no spare nodes, because a rollback would invalidate the
    /// requested membership changes.
    fn can_go_back(&self, cluster: usize) -> bool {
        !self.plan.has_store && self.plan.asked.topology.clusters[cluster].spares == 0
    }

    /// Stops all nodes of a cluster and returns them. They will restart one by one.
    pub(super) fn stop_cluster(&mut self, cluster: usize, name: &'static str) -> Vec<usize> {
        let nodes = self.nodes_of(cluster)[0].members.clone();
        self.note_action(nodes[0], name);
        for node in &nodes {
            self.end(*node, Ending::Killed, "is stopped with its cluster");
        }
        nodes
    }

    /// Makes the checkers forget what a cluster did after this time, and forget the damage to the
    /// cluster's former disks.
    pub(super) fn forget_since(&mut self, cluster: usize, nodes: &[usize], since: u64) {
        self.chronicle.forget_since(cluster, since);
        self.cancel_repair(cluster);
        nodes
            .iter()
            .for_each(|node| self.nodes[*node].groups = self.plan.founding_groups(cluster));
        self.judges.forget_cluster(cluster, nodes);
        self.sealed_judges.forget_cluster(cluster, nodes);
        for damaged in [&mut self.suspects, &mut self.scarred, &mut self.remembering] {
            damaged.retain(|node| !nodes.contains(node));
        }
        self.undos.retain(|_, undo| {
            !matches!(undo, Undo::Exchange(node, _) | Undo::PutBack(node, _) if nodes.contains(node))
        });
    }

    /// Cuts a cluster's first node off from everybody, until the faults end.
    fn darken(&mut self, cluster: usize) {
        let node = self.nodes_of(cluster)[0].number;
        self.note_action(node, "site-dark");
        let others = (0..self.nodes.len() + self.clients.len()).filter(|other| *other != node);
        let pairs = Vec::from_iter(others.flat_map(|other| [(node, other), (other, node)]));
        self.cut(&pairs);
        self.later(self.plan.asked.faulty_ns - self.now, Undo::Heal(pairs));
    }

    /// Cuts a cluster and its clients off from all others for a while.
    fn cut_off(&mut self, cluster: usize, name: &'static str, lasts: u64) {
        let nodes = self.nodes_of(cluster)[0].members.clone();
        self.note_action(nodes[0], name);
        self.cut_region(&nodes, false, lasts);
    }

    /// Powers a cluster off and cuts all its links until the faults end.
    fn lose_region(&mut self, cluster: usize) {
        let nodes = self.nodes_of(cluster)[0].members.clone();
        self.note_action(nodes[0], "region-lost");
        self.cut_region(&nodes, true, self.plan.asked.faulty_ns);
        for node in nodes {
            self.end(node, Ending::PowerLoss, "is lost with its region");
        }
    }

    /// Cuts these nodes and their clients off from all other machines for a while. Optionally, it also
    /// cuts the links among them.
    fn cut_region(&mut self, nodes: &[usize], also_within: bool, lasts: u64) {
        let own = Vec::from_iter(self.clients_of(nodes[0]).chain(nodes.iter().copied()));
        let others = (0..self.nodes.len() + self.clients.len())
            .filter(|other| also_within || !own.contains(other));
        let both_ways = |other| {
            own.iter()
                .flat_map(move |&one| [(one, other), (other, one)])
        };
        let pairs = Vec::from_iter(others.flat_map(both_ways));
        self.cut(&pairs);
        self.later(lasts, Undo::Heal(pairs));
    }
}
