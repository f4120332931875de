//! The actions of an operator on single nodes, which the simulator draws at random along with the
//! faults.
//!
//! Actions occur only in worlds with the trait `actions`. Each action is tied to the most similar kind
//! of fault, and can occur only in runs that allow that kind.

pub(crate) mod cores;
mod repairs;
mod stand_in;
mod twin;

use std::collections::BTreeMap;

use shard::setup::Accepted;
use wal::Shortage;

use self::repairs::Repair;
use self::twin::Twin;
use crate::chance::Chance;
use crate::faults::{Kind, Undo};
use crate::health_judge::HealthJudge;
use crate::node::Ending;
use crate::traits::Trait;
use crate::verdict::Broken;
use crate::world::World;

const MILLISECOND: u64 = 1_000_000;
const SECOND: u64 = 1_000 * MILLISECOND;
/// The time between two steps of the actions in progress.
pub(crate) const STEP_NS: u64 = 50 * MILLISECOND;
/// The probability that an action replaces a fault that was drawn, in permille.
const ODDS: u64 = 300;
/// The time for which disks hang. It is longer than the deadline for reporting a stall.
const HANG_NS: u64 = 12 * SECOND;
/// The time for which clients are idle after a founding node has started late.
const IDLE_NS: u64 = 6 * SECOND;

/// Something that an operator does, or a failure that needs more than one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// Some nodes of a cluster are stopped, and their folders are moved to other disks.
    MoveFolders,
    /// All nodes of a cluster but one get empty disks. The operator then accepts the data loss on a random node.
    AcceptLoss,
    /// A copy of a node's folder is started on another machine, and runs for a while.
    StartTwice,
    /// A node is started once with too few file descriptors, memory mappings or permissions.
    StartShort,
    /// All nodes of a cluster die. On each node, a different chapter (an immutable state file) of the
    /// same group is damaged.
    BadChapters,
    /// The disks of all nodes of a cluster are replaced in turn.
    ReplaceDisks,
    /// The disks of all nodes of a cluster hang for so long that the nodes must report the stall.
    HangDisks,
    /// A node is stopped and runs for a while on a copy of its folder. It then returns to the original folder.
    StandIn,
    /// A node is stopped, and its address is taken by a node of a different cluster that has the same cluster number.
    TakeAddress,
}

impl Action {
    /// All actions.
    pub const ALL: &[Self] = &[
        Self::MoveFolders,
        Self::AcceptLoss,
        Self::StartTwice,
        Self::StartShort,
        Self::BadChapters,
        Self::ReplaceDisks,
        Self::HangDisks,
        Self::StandIn,
        Self::TakeAddress,
    ];

    /// Returns the name of the action in reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.row().0
    }

    /// Returns the kind of fault that this action is tied to. The action occurs only in runs that allow that kind.
    #[must_use]
    pub const fn comes_with(self) -> Kind {
        self.row().1
    }

    const fn row(self) -> (&'static str, Kind) {
        match self {
            Self::MoveFolders => ("move-folders", Kind::OldImage),
            Self::AcceptLoss => ("accept-loss", Kind::EmptyDisk),
            Self::StartTwice => ("start-twice", Kind::Crash),
            Self::StartShort => ("start-short", Kind::Eio),
            Self::BadChapters => ("bad-chapters", Kind::Scattered),
            Self::ReplaceDisks => ("replace-disks", Kind::Upgrade),
            Self::HangDisks => ("hang-disks", Kind::StallDisk),
            Self::StandIn => ("stand-in", Kind::OldImage),
            Self::TakeAddress => ("take-address", Kind::Power),
        }
    }
}

/// The command-line flags and resource limits of a node's next start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Flags {
    pub(crate) is_disk_lost: bool,
    accepts_loss: bool,
    /// The resource that runs out, and how many files the node can open before that happens.
    shortage: Option<(Shortage, u64)>,
    /// The number of cores, if the operator has set one.
    cores: Option<u16>,
}

impl Flags {
    pub(crate) const fn accepted(self) -> Accepted {
        match self.accepts_loss {
            true => Accepted::Everything,
            false => Accepted::Nothing,
        }
    }
}

/// The actions in progress. There is one per world.
#[derive(Default)]
pub(crate) struct Actions {
    /// The repairs in progress, by cluster. No other damage is injected into a cluster until its repair has ended.
    repairs: BTreeMap<usize, Repair>,
    /// The time until which a repair may have delayed log entries. The check of the entries' timestamps
    /// tolerates that delay.
    pub(crate) repaired_at: u64,
    twin: Option<Twin>,
    /// The deadline for leaders to notice that a node has switched from a copy of its folder back to
    /// the original.
    noticed_by: u64,
    /// The nodes that have gone back from a copy to their original folder, and may not know yet
    /// that they lack entries. Each counts as damaged until the given time.
    pub(crate) returned: BTreeMap<usize, u64>,
    pub(crate) health: HealthJudge,
}

impl World {
    pub(crate) fn has_actions(&self) -> bool {
        self.plan.has(Trait::Actions)
    }

    fn allows(&self, action: Action) -> bool {
        self.has_actions() && self.plan.asked.faults.contains(&action.comes_with())
    }

    /// Starts the nodes of a new world. In some runs the last founding node starts late,
    /// while the clients are idle.
    pub(crate) fn start_founders(&mut self) -> Result<(), Broken> {
        let mut chance = Chance::named(self.plan.seed, "late founder");
        let topology = &self.plan.asked.topology;
        let is_plain = topology.sites.len() == 1 && topology.clusters[0].spares == 0;
        let has_late = self.allows(Action::ReplaceDisks) && is_plain && chance.permille(400);
        let late = has_late.then(|| self.nodes[0].founders - 1);
        for node in 0..self.nodes.len() {
            if late == Some(node) {
                self.later(SECOND + chance.below(SECOND), Undo::Restart(node));
                self.stir(Kind::Lull, node, IDLE_NS);
                self.begin_repair(node, Repair::Founding);
                *self.faults.entry("late-founder").or_default() += 1;
            } else {
                self.start(node)?;
            }
        }
        Ok(())
    }

    /// Sometimes begins an action instead of the fault that was drawn. Returns whether it did.
    pub(crate) fn begin_action(&mut self) -> bool {
        if self.set_cores_sometimes() {
            return true;
        }
        let all = Action::ALL.iter().copied();
        let allowed: Vec<Action> = all.filter(|action| self.allows(*action)).collect();
        if allowed.is_empty() || !self.random.permille(ODDS) {
            return false;
        }
        let (action, node) = (
            self.random.pick(&allowed),
            self.random.place(self.nodes.len()),
        );
        let has_begun = match action {
            Action::MoveFolders => self.move_folders(node),
            Action::AcceptLoss => self.lose_all_but_one(node),
            Action::StartTwice => self.start_twin(node),
            Action::TakeAddress => self.start_stranger(node),
            Action::StartShort => self.start_short(node),
            Action::BadChapters => self.damage_chapters(node),
            Action::ReplaceDisks => self.begin_to_replace_disks(node),
            Action::HangDisks => self.hang_disks(node),
            Action::StandIn => self.begin_stand_in(node),
        };
        if has_begun {
            self.note_action(node, action.name());
        }
        has_begun
    }

    /// Takes the next step of the actions in progress, and runs the health check.
    pub(crate) fn step_actions(&mut self) -> Result<(), Broken> {
        self.step_repairs();
        self.step_stand_ins();
        self.step_twin()?;
        self.judge_health()
    }

    /// Starts a node's process. Returns false if a full disk or a lack of resources keeps it from starting.
    pub(crate) fn launch(&mut self, number: usize, incarnation: u64) -> Result<bool, Broken> {
        self.actions
            .health
            .forget(number, self.nodes[number].cluster);
        self.actions
            .twin
            .take_if(|twin| twin.has_address_of(number));
        self.change_cores(number, incarnation)?;
        let node = &mut self.nodes[number];
        let shortage = node.flags.shortage.take();
        if let Some((shortage, opens)) = shortage {
            (node.stores.iter()).for_each(|store| store.begin_shortage(shortage, opens));
        }
        let (plan, network, chronicle) = (&self.plan, &self.network, &self.chronicle);
        let started = node.start(plan, network, chronicle, incarnation, self.now);
        node.stores.iter().for_each(|store| store.end_shortage());
        match started {
            Err(Broken::CannotOpen { .. }) if shortage.is_some() => Ok(false),
            started => started,
        }
    }

    fn start_short(&mut self, node: usize) -> bool {
        let all = [Shortage::Descriptors, Shortage::Memory, Shortage::Rights];
        self.nodes[node].flags.shortage =
            Some((self.random.pick(&all), self.random.magnitude(1, 40) - 1));
        self.end(node, Ending::Killed, "is started with too few resources");
        true
    }

    /// Stalls all disks of a cluster. This action is rare, because the cluster does nothing else
    /// meanwhile.
    fn hang_disks(&mut self, node: usize) -> bool {
        if self.faults.contains_key(Action::HangDisks.name()) || !self.random.permille(300) {
            return false;
        }
        for member in self.nodes[node].members.clone() {
            self.nodes[member]
                .disks
                .iter()
                .for_each(|disk| disk.hold(true));
            self.later(HANG_NS, Undo::Release(member));
        }
        true
    }
}
