//! Runs a schedule of faults on a simulated group, for the property test and the fuzz target.
//!
//! - All invariants are checked after every step. Once the faults stop, the group must agree and
//!   commit again.
//! - Any sequence of bytes can be decoded as a schedule.

use std::collections::BTreeMap;

use machine::ids::NodeId;
use raft::change::{Change, Transition};
use raft::config::Damage;
use raft::quorum::Quorum;
use raft::quorum_read::QuorumRead;
use raft::requests::MembershipChange;

use crate::cluster::{Cluster, Disk, TIMEOUT, config, node};

// The explicit path lets the fuzz target, which includes this file, find the module too.
#[path = "event.rs"]
mod event;

pub(crate) use self::event::Event;

/// The maximum number of events in a schedule that is decoded from bytes. Longer schedules take
/// more time and find nothing more.
const EVENTS_MAX: usize = 1_000;

/// The drift of each node's clock, in thousandths.
const RATES: [i64; 6] = [0, 45, -45, 20, -30, 10];

struct Chaos {
    cluster: Cluster,
    /// The initial content of each node's disk. `aside` holds the copies taken later, which a
    /// schedule may restore.
    first: BTreeMap<NodeId, Disk>,
    aside: BTreeMap<NodeId, Disk>,
    /// The reads in progress, each with its node, that node's incarnation, its id, and the highest
    /// index committed when it began.
    reads: Vec<(NodeId, u64, machine::ids::ReadId, u64)>,
}

impl Chaos {
    fn new(count: u32, drifts: bool) -> Self {
        let mut cluster = Cluster::of(count);
        // Start one extra node, which a membership change may add to the group.
        let membership = cluster.raft(1).membership().clone();
        cluster.add(config(count + 1), &membership);
        for (node, rate) in cluster.nodes.values_mut().zip(RATES) {
            node.rate = if drifts { rate } else { 0 };
        }
        let disks = cluster.nodes.iter();
        let first = disks.map(|(id, node)| (*id, node.disk.clone())).collect();
        Self {
            cluster,
            first,
            aside: BTreeMap::new(),
            reads: Vec::new(),
        }
    }

    fn pick(&self, number: u8) -> Option<NodeId> {
        let alive = self.cluster.alive();
        (!alive.is_empty()).then(|| alive[usize::from(number) % alive.len()])
    }

    fn any(&self, number: u8) -> NodeId {
        node(u32::from(number) % self.cluster.nodes.len() as u32 + 1)
    }

    fn happen(&mut self, event: Event) {
        let cluster = &mut self.cluster;
        match event {
            Event::Deliver(at) => {
                let waiting = cluster.network.len();
                if waiting > 0 {
                    // Deliver the oldest packet three times out of four, and a random one
                    // otherwise.
                    let at = usize::from(at);
                    let at = if at % 4 == 0 { at / 4 % waiting } else { 0 };
                    cluster.deliver(at);
                }
            }
            Event::Duplicate(at) if !cluster.network.is_empty() => {
                let packet = cluster.network[usize::from(at) % cluster.network.len()].clone();
                cluster.network.push_back(packet);
            }
            Event::Lose(at) if !cluster.network.is_empty() => {
                cluster
                    .network
                    .remove(usize::from(at) % cluster.network.len());
            }
            Event::Duplicate(_) | Event::Lose(_) => {}
            Event::Complete(number) => {
                if let Some(id) = self.pick(number) {
                    self.cluster.complete(id);
                }
            }
            Event::Pass(tenths) => cluster.step_clock(u64::from(tenths) * TIMEOUT / 10),
            Event::Propose(number) => {
                let id = cluster.leader().or_else(|| self.pick(number));
                if let Some(id) = id {
                    let _ = self.cluster.try_propose(id);
                }
            }
            Event::Crash(number) if number % 2 == 0 => {
                if let Some(id) = self.pick(number / 2) {
                    self.cluster.crash(id);
                }
            }
            Event::Crash(_) => {}
            Event::Restart(number) => {
                let id = self.any(number);
                if self.cluster.nodes[&id].raft.is_none() {
                    self.cluster.start(id, Damage::None).expect("a sound disk");
                }
            }
            Event::Sever(one, other) => {
                let (one, other) = (self.any(one), self.any(other));
                if one != other {
                    self.cluster.sever(one, other);
                }
            }
            Event::Heal => cluster.heal(),
            Event::Compact(number) => {
                if let Some(id) = self.pick(number) {
                    self.cluster.compact(id);
                }
            }
            Event::Transfer(from, to) => self.transfer(from, to),
            Event::Read(number) => self.read(number),
            Event::Member(who, what) => self.change(who, what),
            Event::Sizes(election, commit) => self.sizes(election, commit),
            Event::LoseEntries(who, keep) => {
                let id = self.any(who);
                let cluster = &mut self.cluster;
                cluster.crash(id);
                let node = cluster.nodes.get_mut(&id).expect("known");
                let contents = &mut node.disk.contents;
                let last = contents.last_id();
                // In half of the cases, the node knows where its log ended before the loss.
                node.disk.lost_end = match node.disk.damage {
                    Damage::None => (who % 2 == 0).then_some(last),
                    _ => node.disk.lost_end,
                };
                let entries = &mut contents.entries;
                entries.truncate(usize::from(keep) % (entries.len() + 1));
                let damage = match node.disk.damage {
                    Damage::Votes => Damage::Votes,
                    _ => Damage::Entries,
                };
                cluster.start(id, damage).expect("a sound disk");
            }
            Event::LoseDisk(who) => {
                let id = self.any(who);
                let empty = self.first[&id].clone();
                self.exchange(id, empty);
            }
            Event::PutAside(who) => {
                let id = self.any(who);
                let disk = self.cluster.nodes[&id].disk.clone();
                self.aside.insert(id, disk);
            }
            Event::PutBack(who) => {
                let id = self.any(who);
                if let Some(disk) = self.aside.remove(&id) {
                    self.exchange(id, disk);
                }
            }
            Event::QuorumRead(order) => self.quorum_read(order),
            Event::Campaign(number) => {
                if let Some(id) = self.pick(number) {
                    self.cluster.mutate(id, |raft, now, _| raft.campaign(now));
                }
            }
        }
        self.check_reads();
    }

    /// Restarts a node with an empty or outdated disk. The node knows that it may have forgotten
    /// votes.
    fn exchange(&mut self, id: NodeId, disk: Disk) {
        self.cluster.crash(id);
        self.cluster.nodes.get_mut(&id).expect("known").disk = disk;
        self.cluster.start(id, Damage::Votes).expect("a sound disk");
    }

    /// Runs a quorum read over the running nodes, in an order that `order` selects. If enough
    /// answer, the result must cover every committed entry.
    fn quorum_read(&self, order: u16) {
        let mut alive = self.cluster.alive();
        let turn = usize::from(order) % alive.len().max(1);
        alive.rotate_left(turn);
        let mut read = QuorumRead::new();
        for id in alive {
            let raft = self.cluster.raft(id.0);
            let Some(answer) = raft.read_answer() else {
                continue;
            };
            if let Some(index) = read.answer(&answer) {
                let committed = self.cluster.invariants.committed();
                assert!(
                    index >= committed,
                    "a stale quorum read: {index} < {committed}"
                );
                return;
            }
        }
    }

    fn transfer(&mut self, from: u8, to: u8) {
        let to = self.any(to);
        if let Some(from) = self.cluster.leader().or_else(|| self.pick(from)) {
            self.cluster.mutate(from, |raft, now, _| {
                let _ = raft.transfer(to, now);
            });
        }
    }

    fn read(&mut self, number: u8) {
        let Some(id) = self.pick(number) else { return };
        let acknowledged = self.cluster.invariants.committed().0;
        let incarnation = self.cluster.nodes[&id].incarnation;
        if let Ok(read) = self.cluster.mutate(id, |raft, now, _| raft.read(now)) {
            self.reads.push((id, incarnation, read, acknowledged));
        }
    }

    /// Checks that no read returns an index below what was committed on any node before the read
    /// began.
    fn check_reads(&mut self) {
        let nodes = &self.cluster.nodes;
        self.reads.retain(|(id, incarnation, read, acknowledged)| {
            let node = &nodes[id];
            if node.raft.is_none() || node.incarnation != *incarnation {
                return false;
            }
            match node.reads.get(read) {
                Some(Ok(index)) => {
                    assert!(
                        index.0 >= *acknowledged,
                        "a stale read: {index} < {acknowledged}"
                    );
                    false
                }
                Some(Err(_)) => false,
                None => true,
            }
        });
    }

    fn change(&mut self, who: u8, what: u8) {
        let who = self.any(who);
        let Some(leader) = self.cluster.leader() else {
            return;
        };
        let change = match what % 4 {
            0 => Change::learner(who),
            1 | 2 => Change::voter(who),
            _ => Change::Remove { node: who },
        };
        let transition = match what / 4 % 3 {
            0 => Transition::JointImplicit,
            1 => Transition::JointExplicit,
            _ => Transition::Auto,
        };
        let change = MembershipChange {
            changes: vec![change],
            quorum: None,
            transition,
        };
        self.cluster.mutate(leader, |raft, _, _| {
            if raft.leave_joint().is_err() {
                let _ = raft.change_membership(&change);
            }
        });
    }

    fn sizes(&mut self, election: u8, commit: u8) {
        let Some(leader) = self.cluster.leader() else {
            return;
        };
        self.cluster.mutate(leader, |raft, _, _| {
            let voters = raft.membership().quorum().voters();
            let of = |size: u8| usize::from(size) % voters + 1;
            if let Ok(quorum) = Quorum::new(voters, of(election), of(commit), voters) {
                let _ = raft.change_quorum(quorum);
            }
        });
    }

    /// Stops all faults, and checks that the group elects a leader and that every member applies a
    /// new command.
    fn recover(&mut self) {
        let cluster = &mut self.cluster;
        for id in cluster.nodes.keys().copied().collect::<Vec<_>>() {
            if cluster.nodes[&id].raft.is_none() {
                cluster.start(id, Damage::None).expect("a sound disk");
            }
        }
        cluster.heal();
        let is_whole = |id: NodeId| cluster.raft(id.0).damage() == Damage::None;
        let suffice = |id: &NodeId| {
            let membership = cluster.raft(id.0).membership();
            membership.is_election_quorum(is_whole) && membership.is_commit_quorum(is_whole)
        };
        if !cluster.alive().iter().all(suffice) {
            // Too many replicas are damaged to recover without an operator, so check only safety.
            cluster.pass(10 * TIMEOUT);
            return;
        }
        let leader = cluster.elect();
        cluster.pass(30 * TIMEOUT);
        let leader = cluster.leader().unwrap_or(leader);
        let command = cluster.propose(leader);
        cluster.pass(4 * TIMEOUT);
        let members = cluster.raft(leader.0).membership().clone();
        for id in cluster.alive() {
            let applied = &cluster.nodes[&id].applied;
            let member = members.member(id).is_some();
            assert!(
                !member || applied.contains(&command),
                "member {id} does not follow {leader}"
            );
            let damage = cluster.raft(id.0).damage();
            let is_voter = members.is_voter(id);
            assert!(
                !is_voter || damage == Damage::None,
                "voter {id} lost {damage:?} and does not come back"
            );
        }
    }
}

/// Runs a schedule on a group of `count` voters, then lets it recover. Shared by the property test
/// and the fuzz target.
pub(crate) fn check(count: u32, drifts: bool, events: &[Event]) {
    let mut chaos = Chaos::new(count, drifts);
    for event in events {
        chaos.happen(*event);
    }
    chaos.recover();
}

/// Decodes arbitrary bytes as a schedule, and runs it.
pub(crate) fn check_bytes(bytes: &[u8]) {
    let Some((head, rest)) = bytes.split_first() else {
        return;
    };
    let mut bytes = rest.iter().copied();
    let mut events = Vec::new();
    while events.len() < EVENTS_MAX {
        let Some(event) = Event::read(&mut bytes) else {
            break;
        };
        events.push(event);
    }
    check(u32::from(head % 5) + 1, head & 0x80 != 0, &events);
}
