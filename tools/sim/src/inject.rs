//! Injects faults and ends them.

use wal::device::memory::Fault;

use crate::faults::Kind::{self, BadSector, Corruption, LostWrite, Misdirected, StaleRead};
use crate::faults::Undo;
use crate::network::Machine;
use crate::node::Ending;
use crate::trace::{What, Who};
use crate::traits::Trait;
use crate::verdict::Broken;
use crate::world::World;

const MILLISECOND: u64 = 1_000_000;

impl World {
    /// Injects a fault of this kind at a random node. Returns false if nothing was injected.
    pub(crate) fn inject(&mut self, kind: Kind) -> bool {
        let node = self.random.place(self.nodes.len());
        let (least, most) = self.plan.swarm.lasts_ns;
        let lasts = self.random.between(least, most);
        self.trace.note(
            self.now,
            Who::Node(node),
            What::Fault(kind.name(), lasts / MILLISECOND),
        );
        match kind {
            Kind::Crash => self.end(node, Ending::Killed, "killed"),
            Kind::Power => self.end(node, Ending::PowerLoss, "lost its power"),
            Kind::Blackout => {
                for node in self.nodes[node].members.clone() {
                    self.end(node, Ending::PowerLoss, "lost its power");
                }
            }
            Kind::Pause => self.pause(node, lasts),
            Kind::SlowCore => {
                self.nodes[node].slow_ns =
                    self.random.magnitude(MILLISECOND / 10, 20 * MILLISECOND);
                self.later(lasts, Undo::Hurry(node));
            }
            Kind::ClockStep => self.step_clock(node),
            Kind::Partition | Kind::Isolate | Kind::OneWay | Kind::Bridge | Kind::Mute => {
                let pairs = self.sever(kind, node);
                self.cut(&pairs);
                // The fault must outlast an election timeout, or a muted leader would not be
                // replaced.
                let least = u64::from(kind == Kind::Mute) * 2 * self.nodes[node].election_ns;
                let lasts = lasts.max(least);
                self.later(lasts, Undo::Heal(pairs));
            }
            Kind::Flap => {
                let other = self.peer_of(node);
                let times = self.random.between(2, 9);
                self.later(1, Undo::Flap(node, other, times));
            }
            Kind::Clog | Kind::Swizzle | Kind::Narrow | Kind::HalfOpen => {
                self.slow_links(kind, node, lasts);
            }
            Kind::Strobe => {
                let by = i64::try_from(self.random.magnitude(MILLISECOND, 1 << 42));
                let times = 2 * self.random.between(2, 40);
                self.later(1, Undo::Strobe(node, by.expect("below 2^63"), times));
            }
            Kind::Freeze => {
                self.nodes[node].frozen_at = Some(self.now);
                // The pause outlasts the freeze, so the node cannot read its clocks before they are
                // set back.
                self.pause(node, lasts + 1);
                self.later(lasts, Undo::Thaw(node, self.now));
            }
            Kind::Rush | Kind::Lull | Kind::Crowd => self.stir(kind, node, lasts),
            Kind::Reset | Kind::Flip => self.disturb(kind, node, lasts),
            Kind::SlowDisk | Kind::StallDisk | Kind::Eio | Kind::Full => {
                self.spoil(kind, node, lasts)
            }
            Kind::QuietCorruption => return self.corrupt_quietly(node),
            Corruption | LostWrite | Misdirected | BadSector | StaleRead => {
                return self.damage(kind, node, lasts);
            }
            Kind::EmptyDisk => return self.lose_disks(node),
            Kind::ErasedEnd => return self.erase_end(node),
            Kind::Scattered => return self.scatter(node),
            // These two faults only take a copy here. They count as injected at the later rollback to that copy.
            Kind::OldLog => {
                self.put_log_aside(node, lasts);
                return false;
            }
            Kind::OldImage => {
                self.put_aside(node, lasts);
                return false;
            }
            Kind::Upgrade => return self.upgrade(node),
            Kind::Transfer | Kind::Quorums | Kind::Members => return self.command(kind, node),
            Kind::AddNode | Kind::RemoveNode | Kind::ReplaceNode | Kind::MoveGroup => {
                return self.redraw(kind, node);
            }
            Kind::StoreBusy
            | Kind::StoreSlow
            | Kind::StoreShort
            | Kind::StoreStale
            | Kind::StoreMute => return self.fail_store(kind, node, lasts),
        }
        true
    }

    /// Injects a fault into the object store of a node's cluster. Returns false if the cluster has
    /// none.
    fn fail_store(&mut self, kind: Kind, node: usize, lasts: u64) -> bool {
        let cluster = self.nodes[node].cluster;
        let Some(object_store) = &self.nodes[node].object_store else {
            return false;
        };
        object_store.strike(kind, self.random.roll());
        self.later(lasts, Undo::Store(cluster, kind));
        true
    }

    fn step_clock(&mut self, node: usize) {
        let by = i64::try_from(self.random.magnitude(MILLISECOND, 1 << 42)).expect("below 2^63");
        let by = if self.random.permille(500) { by } else { -by };
        let ahead = &mut self.nodes[node].clock.wall_ahead_ns;
        *ahead = ahead.saturating_add(by).clamp(-(1 << 50), 1 << 50);
        self.nodes[node].clock_wrong_at = self.nodes[node].clock_wrong_at.min(self.now);
    }

    /// Resets a node's connections to one peer, or makes its links reset connections or flip bits
    /// at random for a while.
    fn disturb(&mut self, kind: Kind, node: usize, lasts: u64) {
        let other = self.peer_of(node);
        if kind == Kind::Reset && self.random.permille(500) {
            self.network.tear(node, other);
            return;
        }
        let pairs = self.all_of(node);
        let odds = self.random.magnitude(20, 2_000);
        self.change_links(&pairs, |link| match kind {
            Kind::Flip => link.flip_one_in = odds,
            _ => link.tear_one_in = odds,
        });
        for member in self.nodes[node].members.clone() {
            self.nodes[member].may_misread |= kind == Kind::Flip;
        }
        self.later(lasts, Undo::Calm(pairs));
    }

    fn spoil(&mut self, kind: Kind, node: usize, lasts: u64) {
        let core = self.random.place(self.nodes[node].disks.len());
        let (least, most) = self.plan.disk_ns;
        let slow = self.random.magnitude(most, 100 * MILLISECOND.max(most));
        let after = self.random.below(4);
        let disk = &self.nodes[node].disks[core];
        match kind {
            Kind::SlowDisk => {
                disk.set_latency_ns(least, slow);
                self.later(lasts, Undo::Spin(node));
            }
            Kind::StallDisk => {
                disk.hold(true);
                self.later(lasts, Undo::Release(node));
            }
            Kind::Eio => {
                disk.fault_write(after, Fault::Eio);
                self.nodes[node].may_stop = true;
            }
            _ => {
                self.nodes[node].is_full = true;
                for disk in &self.nodes[node].disks {
                    disk.set_full(true);
                    disk.fault_write(after, Fault::Enospc);
                }
                self.later(lasts, Undo::Free(node));
            }
        }
    }

    /// Performs a scheduled action that ends or continues a fault.
    pub(crate) fn undo(&mut self, undo: Undo) -> Result<(), Broken> {
        match undo {
            Undo::Restart(node) => self.start(node)?,
            Undo::Hurry(node) => self.nodes[node].slow_ns = 0,
            Undo::Heal(pairs) => self.heal(&pairs),
            Undo::Flap(one, other, left) => self.flap(one, other, left),
            Undo::Clog(..) | Undo::Unclog(_) | Undo::Calm(_) | Undo::Widen(_) => self.hurry(undo),
            Undo::Spin(node) => {
                let (least, most) = self.plan.disk_ns;
                self.nodes[node]
                    .disks
                    .iter()
                    .for_each(|disk| disk.set_latency_ns(least, most));
            }
            Undo::Release(node) => {
                self.nodes[node]
                    .disks
                    .iter()
                    .for_each(|disk| disk.hold(false));
                self.nudge(node);
            }
            Undo::Read(node) => {
                self.nodes[node]
                    .disks
                    .iter()
                    .for_each(|disk| disk.heal_reads());
            }
            Undo::Strobe(node, by, left) => {
                let ahead = &mut self.nodes[node].clock.wall_ahead_ns;
                *ahead = ahead.saturating_add(by).clamp(-(1 << 50), 1 << 50);
                if left > 1 && !self.is_calm {
                    let pause = self.random.magnitude(MILLISECOND / 10, 100 * MILLISECOND);
                    self.later(pause, Undo::Strobe(node, -by, left - 1));
                }
            }
            Undo::Thaw(node, since) => self.thaw(node, since),
            Undo::Exchange(node, number) => self.exchange(node, number),
            Undo::PutBack(node, logs) => self.put_log_back(node, logs),
            Undo::Ease(cluster) => self.ease(cluster),
            Undo::Store(cluster, kind) => {
                let node = self.nodes.iter().find(|node| node.cluster == cluster);
                if let Some(object_store) = node.and_then(|node| node.object_store.as_ref()) {
                    object_store.heal(kind);
                }
            }
            Undo::Free(node) => {
                self.nodes[node].is_full = false;
                self.nodes[node]
                    .disks
                    .iter()
                    .for_each(|disk| disk.set_full(false));
            }
        }
        Ok(())
    }

    /// Ends all faults, restarts all nodes, and stops injecting new faults.
    ///
    /// # Errors
    /// Fails if a process cannot be started.
    pub(crate) fn calm(&mut self) -> Result<(), Broken> {
        self.is_calm = true;
        for node in 0..self.nodes.len() {
            self.upgrade(node);
        }
        let undos = std::mem::take(&mut self.undos);
        for (_, undo) in undos {
            match undo {
                Undo::Restart(_) | Undo::Clog(..) | Undo::Exchange(..) | Undo::PutBack(..) => {}
                Undo::Flap(one, other, left) if left % 2 == 1 => {
                    self.heal(&[(one, other), (other, one)])
                }
                Undo::Flap(..) => {}
                undo => self.undo(undo)?,
            }
        }
        self.set_clocks();
        for node in 0..self.nodes.len() {
            self.nodes[node].paused_until = 0;
            for disk in &self.nodes[node].disks {
                disk.heal_writes();
            }
            self.start(node)?;
            self.nudge(node);
        }
        self.trace.note(self.now, Who::World, What::Phase("calm"));
        Ok(())
    }

    /// Corrects the clocks of a cluster if one of its groups may lack a majority of agreeing clocks. A
    /// node that starts without such a majority would never assign a timestamp.
    fn set_clocks(&mut self) {
        for node in 0..self.nodes.len() {
            let members = self.nodes[node].members.clone();
            let wall =
                |one: &usize| shard::clock::Clock::wall(&self.nodes[*one].clock.at(self.now));
            let mut walls = Vec::from_iter(members.iter().map(wall));
            walls.sort_unstable();
            let median = walls[walls.len() / 2];
            walls.retain(|wall| wall.abs_diff(median) > 400 * MILLISECOND);
            let keeps_voters = members.len() == self.nodes[node].founders
                && !self.plan.has(Trait::Moves)
                && !self.plan.swarm.kinds.contains(&Kind::Members);
            if walls.len() > usize::from(keeps_voters) * ((members.len() - 1) / 2) {
                let right = crate::clock::WALL_START_NS + self.now;
                let errors = Vec::from_iter(members.iter().map(|it| wall(it).wrapping_sub(right)));
                for (member, error) in members.into_iter().zip(errors) {
                    self.nodes[member].clock.wall_ahead_ns -= error.cast_signed();
                }
            }
        }
    }

    pub(crate) fn pause(&mut self, node: usize, lasts: u64) {
        let until = &mut self.nodes[node].paused_until;
        *until = (*until).max(self.now + lasts);
    }

    /// Resumes a frozen machine. Its clocks show the time at which it stopped, unless its process
    /// was restarted meanwhile.
    fn thaw(&mut self, node: usize, since: u64) {
        let machine = &mut self.nodes[node];
        if machine.frozen_at != Some(since) {
            return;
        }
        machine.frozen_at = None;
        machine.paused_until = self.now;
        machine.clock.stood_still(since, self.now);
        self.nudge(node);
    }

    fn flap(&mut self, one: Machine, other: Machine, left: u64) {
        let pairs = [(one, other), (other, one)];
        if left % 2 == 1 {
            self.heal(&pairs);
        }
        if left == 0 || left == 1 && self.is_calm {
            return;
        }
        let left = if left % 2 == 1 { left - 1 } else { left };
        if left == 0 {
            return;
        }
        self.cut(&pairs);
        let pause = self.random.magnitude(MILLISECOND, 500 * MILLISECOND);
        self.later(pause, Undo::Flap(one, other, left - 1));
    }

    pub(crate) fn cut(&mut self, pairs: &[(Machine, Machine)]) {
        for pair in pairs {
            *self.cuts.entry(*pair).or_default() += 1;
            self.network
                .change(pair.0, pair.1, |link| link.is_cut = true);
        }
    }

    fn heal(&mut self, pairs: &[(Machine, Machine)]) {
        for pair in pairs {
            let Some(depth) = self.cuts.get_mut(pair) else {
                continue;
            };
            *depth -= 1;
            if *depth == 0 {
                self.cuts.remove(pair);
                self.network
                    .change(pair.0, pair.1, |link| link.is_cut = false);
            }
        }
    }

    /// Returns a random other node of the same cluster.
    pub(crate) fn peer_of(&mut self, node: usize) -> Machine {
        let others = self.peers_of(node);
        if others.is_empty() {
            node
        } else {
            self.random.pick(&others)
        }
    }

    /// Returns the directed links between a node and all other nodes and clients of its cluster.
    pub(crate) fn all_of(&self, node: usize) -> Vec<(Machine, Machine)> {
        let others = self.peers_of(node).into_iter().chain(self.clients_of(node));
        both_ways(node, others)
    }

    fn peers_of(&self, node: usize) -> Vec<Machine> {
        let members = self.nodes[node].members.iter().copied();
        members.filter(|other| *other != node).collect()
    }

    pub(crate) fn clients_of(&self, node: usize) -> impl Iterator<Item = Machine> + use<> {
        let first = self.nodes.len() + self.nodes[node].cluster * self.plan.clients;
        first..first + self.plan.clients
    }

    /// Returns the directed links that a partition of this kind around `node` cuts.
    fn sever(&mut self, kind: Kind, node: usize) -> Vec<(Machine, Machine)> {
        let members = self.nodes[node].members.clone();
        match kind {
            Kind::OneWay => vec![(node, self.peer_of(node))],
            Kind::Bridge => both_ways(node, [self.peer_of(node)]),
            Kind::Mute => {
                let mut pairs: Vec<(Machine, Machine)> = Vec::new();
                for other in self.peers_of(node) {
                    pairs.push((node, other));
                    if self.random.permille(500) {
                        pairs.push((other, node));
                    }
                }
                pairs
            }
            Kind::Isolate if self.random.permille(500) => self.all_of(node),
            Kind::Isolate => both_ways(node, self.peers_of(node)),
            _ => {
                let everybody: Vec<Machine> =
                    members.into_iter().chain(self.clients_of(node)).collect();
                let (left, right): (Vec<Machine>, Vec<Machine>) = everybody
                    .into_iter()
                    .partition(|_| self.random.permille(500));
                let across = |one| both_ways(one, right.iter().copied());
                left.into_iter().flat_map(across).collect()
            }
        }
    }
}

/// Returns the directed links from a machine to each of `others`, and back.
fn both_ways(one: Machine, others: impl IntoIterator<Item = Machine>) -> Vec<(Machine, Machine)> {
    let links = |other| [(one, other), (other, one)];
    others.into_iter().flat_map(links).collect()
}
