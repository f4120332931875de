//! The procedures and the mistakes of the operator in a world whose store loses objects.
//!
//! The operator destroys a key or a store only when Quorate says that this is safe, so a row that is
//! lost in this way is a bug in Quorate. After a mistake the faults end, and health is checked before
//! the operator corrects the settings.

use std::cell::RefCell;
use std::rc::Rc;

use cold::rewrap;

use super::copies::KEPT;
use super::{DAY, SETTLED_NS, StoreRun, broken, disk_limit};
use crate::clock::WALL_START_NS;
use crate::node::{Ending, Node};
use crate::object_store::SimObjectStore;
use crate::stack::SECOND;
use crate::verdict::Broken;
use crate::world::World;

/// The longest time for which the operator waits while faults go on.
const WAIT_NS: u64 = 5 * SECOND;
const YEAR_NS: i64 = (365 * DAY * SECOND).cast_signed();

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Procedure {
    /// The operator does nothing, and only the faults strike.
    Wait,
    /// Adds a key, rotates the store, and destroys the older keys once the check passes.
    RotateKeys,
    /// Moves to an empty store, and deletes the previous one once the cluster is healthy.
    MoveStore,
    /// Gives one node an empty store.
    GiveEmptyStore,
    /// Gives nodes the store of a different cluster that has the same cluster number.
    GiveUsedStore,
    /// Starts nodes without a store.
    DropStore,
    /// Starts nodes without a limit on their disks.
    DropDiskLimit,
    /// Leaves the store unmounted until the nodes have noticed.
    Unmount,
    /// Sets clocks a year ahead for some seconds.
    JumpClocks,
}

impl Procedure {
    pub(super) const ALL: &[Self] = &[
        Self::Wait,
        Self::RotateKeys,
        Self::MoveStore,
        Self::GiveEmptyStore,
        Self::GiveUsedStore,
        Self::DropStore,
        Self::DropDiskLimit,
        Self::Unmount,
        Self::JumpClocks,
    ];

    /// Returns the procedure of a run's first round. The choice is round-robin by seed, so that a few
    /// consecutive seeds cover all procedures.
    pub(super) const fn first_of(seed: u64) -> Self {
        Self::ALL[(seed % Self::ALL.len() as u64) as usize]
    }
}

impl StoreRun<'_> {
    pub(super) fn carry_out(&mut self, procedure: Procedure) -> Result<(), Broken> {
        self.pass_up_to(2 * SECOND)?;
        match procedure {
            Procedure::Wait => self.pass_up_to(WAIT_NS),
            Procedure::RotateKeys => self.rotate_keys(),
            Procedure::MoveStore => self.move_store(),
            Procedure::GiveEmptyStore => {
                let node = self.chance.place(self.world.nodes.len());
                let empty = self.store.sibling(self.chance.roll());
                // A cluster of one node is skipped. It has no peer that still uses the right store,
                // so the mistake would look like a deliberate move.
                match self.world.nodes.len() {
                    1 => Ok(()),
                    _ => self.slip("empty-store-given", &[node], Some(empty)),
                }
            }
            Procedure::GiveUsedStore => {
                let (nodes, used) = (self.some_nodes(), self.used_store()?);
                self.slip("used-store-given", &nodes, Some(used))
            }
            Procedure::DropStore => {
                let nodes = self.some_nodes();
                self.slip("store-dropped", &nodes, None)
            }
            Procedure::DropDiskLimit => self.drop_disk_limit(),
            Procedure::Unmount => self.leave_unmounted(),
            Procedure::JumpClocks => self.jump_clocks(),
        }
    }

    /// Chooses at random between a single node and all nodes.
    fn some_nodes(&mut self) -> Vec<usize> {
        match self.chance.permille(500) {
            true => vec![self.chance.place(self.world.nodes.len())],
            false => self.all_nodes(),
        }
    }

    fn all_nodes(&self) -> Vec<usize> {
        self.world.nodes[0].members.clone()
    }

    /// Restarts these nodes in turn with other settings.
    fn restart(&mut self, nodes: &[usize], change: impl Fn(&mut Node)) -> Result<(), Broken> {
        for &node in nodes {
            self.world.end(node, Ending::Killed, "gets other settings");
            // The node's latest file removals are checked first, while the settings from that time still apply.
            self.judge_removals()?;
            change(&mut self.world.nodes[node]);
            self.world.start(node)?;
            self.pass_up_to(SECOND / 2)?;
        }
        Ok(())
    }

    /// Follows the advice of `status` and the manual for a store that nodes wrote to while it was
    /// hidden or unmounted.
    ///
    /// The store may have been initialised a second time, or have manifests that contradict each other.
    pub(super) fn follow_advice(&mut self) -> Result<(), Broken> {
        let status = self.world.status_text(0);
        if status.contains("put that one back, or restart the node") {
            self.restart(&self.all_nodes(), |_| {})
        } else if status.contains("overlaps another")
            && self.faults.has_hidden_all
            && !self.needs_previous_store()
        {
            self.move_store()
        } else {
            Ok(())
        }
    }

    /// Returns whether the migration to a new store still has chapters to copy. A node reads only one
    /// previous store, so no further migration may begin until all chapters are copied.
    fn needs_previous_store(&self) -> bool {
        self.world.nodes[0].previous_store.is_some()
            && !self.only_beyond(&self.store.readable()).is_empty()
    }

    /// Gives nodes a wrong store or none, and later the right one again.
    fn slip(
        &mut self,
        name: &'static str,
        nodes: &[usize],
        wrong: Option<SimObjectStore>,
    ) -> Result<(), Broken> {
        self.world.note_action(nodes[0], name);
        self.restart(nodes, |node| node.object_store.clone_from(&wrong))?;
        self.load.add(super::VOLUME_ROWS);
        self.pass_up_to(WAIT_NS)?;
        self.end_faults()?;
        self.await_true_health()?;
        let right = self.store.clone();
        self.restart(nodes, |node| node.object_store = Some(right.clone()))
    }

    /// Returns the store of an earlier cluster, which had the same cluster number.
    fn used_store(&mut self) -> Result<SimObjectStore, Broken> {
        if self.foreign.is_none() {
            let mut plan = self.world.plan.clone();
            plan.seed += 1 << 40;
            let mut forerunner = World::new(plan)?;
            let store = forerunner.backup_of(0).clone();
            let filled = StoreRun::new(&mut forerunner).fill();
            drop(forerunner);
            crate::trace::watch(&self.world.trace);
            filled?;
            store.drop_late_tasks();
            store.take_changed();
            self.foreign = Some(store);
        }
        Ok(self.foreign.clone().expect("it was just made"))
    }

    fn drop_disk_limit(&mut self) -> Result<(), Broken> {
        let (nodes, plan) = (self.some_nodes(), self.world.plan.clone());
        self.world.note_action(nodes[0], "disk-limit-dropped");
        self.restart(&nodes, |node| node.disk_limit = None)?;
        self.pass_up_to(WAIT_NS)?;
        self.settle()?;
        // The store loses objects while the disks have all files, and then the disk limit is set
        // again.
        self.begin_faults();
        self.pass_up_to(WAIT_NS)?;
        self.restart(&nodes, |node| {
            node.disk_limit = Some(disk_limit(&plan, node.number))
        })
    }

    fn leave_unmounted(&mut self) -> Result<(), Broken> {
        self.end_faults()?;
        self.world.note_action(0, "store-left-unmounted");
        self.copies.note_stored(&self.store);
        self.store.unmount();
        self.load.add(super::VOLUME_ROWS);
        if self.chance.permille(300) {
            let nodes = self.some_nodes();
            self.restart(&nodes, |_| {})?;
        }
        self.pass_up_to(WAIT_NS)?;
        self.await_true_health()?;
        self.store.reveal();
        Ok(())
    }

    fn jump_clocks(&mut self) -> Result<(), Broken> {
        let nodes = self.some_nodes();
        self.world.note_action(nodes[0], "clocks-jumped");
        for by in [YEAR_NS, -YEAR_NS] {
            for node in &nodes {
                self.world.nodes[*node].clock.wall_ahead_ns += by;
            }
            self.load.add(super::VOLUME_ROWS / 2);
            self.pass(if by > 0 { WAIT_NS } else { SECOND })?;
        }
        Ok(())
    }

    fn rotate_keys(&mut self) -> Result<(), Broken> {
        let (store, keys) = (self.store.clone(), self.store.keys());
        keys.borrow_mut().add_key();
        let rotate = |now: u64| {
            // Hidden objects are revealed first, because key rotation cannot reach them.
            store.reveal();
            let perform = &mut |task| store.perform_with(&keys, task);
            rewrap::rewrap(perform, (WALL_START_NS + now) / SECOND).is_ok()
        };
        rotate(self.world.now);
        // The restarts end the uploads that began with an older key.
        self.restart(&self.all_nodes(), |_| {})?;
        store.drop_late_tasks();
        for _ in 0..2 {
            store.reveal();
            let newest = Rc::new(RefCell::new(keys.borrow().newest_only()));
            let check = rewrap::check(&mut |task| store.perform_with(&newest, task));
            if check.is_ok_and(|objects| objects.unreadable.is_empty() && objects.opened > 0) {
                self.world.note_action(0, "old-key-destroyed");
                keys.swap(&newest);
                return match store.closed_to_keys() {
                    Some(name) => Err(broken(
                        KEPT,
                        format!("the check of the keys has passed, and {name} needs the old key"),
                    )),
                    None => Ok(()),
                };
            }
            rotate(self.world.now);
            self.pass_up_to(SECOND)?;
        }
        Ok(())
    }

    fn move_store(&mut self) -> Result<(), Broken> {
        self.world.note_action(0, "store-moved");
        let next = self.store.sibling(self.chance.roll());
        let previous = std::mem::replace(&mut self.store, next.clone());
        (self.copies.stored, self.kept_time) = Default::default();
        self.restart(&self.all_nodes(), |node| {
            node.previous_store = Some(previous.clone());
            node.object_store = Some(next.clone());
        })?;
        if !self.wait_until(WAIT_NS, |run| run.world.is_healthy(0))? {
            self.end_faults()?;
            let is_over = |run: &mut Self| run.world.is_healthy(0) || !run.gone().is_empty();
            self.wait_until(SETTLED_NS, is_over)?;
            if !self.world.is_healthy(0) {
                self.settle()?;
            }
        }
        previous.reveal();
        self.copies.note_stored(&next);
        let needed = previous.readable();
        let is_lost = |file: &_| {
            self.copies.is_among(*file, &needed)
                && !self.copies.is_among(*file, &self.copies.stored)
                && !self.copies.is_on_a_disk(*file)
        };
        if let Some((group, chapter)) = self.old_chapters().into_iter().find(is_lost) {
            let how = format!(
                "status is healthy, and only the previous store has chapter {chapter} of group {group}"
            );
            return Err(broken(KEPT, how));
        }
        self.world.note_action(0, "previous-store-deleted");
        previous.erase();
        self.pass_up_to(SECOND)?;
        self.restart(&self.all_nodes(), |node| node.previous_store = None)
    }
}
