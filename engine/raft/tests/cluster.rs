//! A simulated Raft group, in which the test decides when writes complete, packets arrive and the
//! clock advances.
//!
//! - Every message is encoded and decoded on its way.
//! - After every step, all invariants are checked, and the commands that the replicas have applied
//!   must agree.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use machine::ids::{EntryId, Index, NodeId, ReadId, Term, Time};
use raft::config::{Config, Damage, Restored};
use raft::effects::{Effects, HardState, Made, Persist, Role};
use raft::invariants::RaftInvariants;
use raft::liveness::Liveness;
use raft::membership::Membership;
use raft::message::{Body, Message};
use raft::raft::{ProposeError, Raft};
use raft::{config::ConfigError, effects::ReadAborted, wire};

pub(crate) const TIMEOUT: u64 = 1_000_000;

/// The payload of a log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Data {
    Empty,
    Command(u64),
    Configuration(Membership),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) term: Term,
    pub(crate) data: Data,
}

/// A log with its payloads and its snapshot. `entries[0]` is the first entry after the snapshot.
#[derive(Clone, Debug)]
pub(crate) struct Contents {
    pub(crate) snapshot: EntryId,
    pub(crate) membership: Membership,
    /// The commands that were applied up to the snapshot.
    pub(crate) state: Vec<u64>,
    pub(crate) entries: Vec<Entry>,
}

impl Contents {
    pub(crate) fn last(&self) -> Index {
        Index(self.snapshot.index.0 + self.entries.len() as u64)
    }

    pub(crate) fn last_id(&self) -> EntryId {
        let term = self.entries.last().map(|entry| entry.term);
        EntryId {
            term: term.unwrap_or(self.snapshot.term),
            index: self.last(),
        }
    }

    pub(crate) fn get(&self, index: Index) -> Option<&Entry> {
        let at = index.0.checked_sub(self.snapshot.index.0 + 1)?;
        self.entries.get(at as usize)
    }

    fn write(&mut self, first: Index, entries: &[Entry]) {
        let keep = first.0.saturating_sub(self.snapshot.index.0 + 1) as usize;
        let skip = (self.snapshot.index.0 + 1).saturating_sub(first.0) as usize;
        self.entries.truncate(keep);
        self.entries.extend(entries.iter().skip(skip).cloned());
    }

    fn compact(&mut self, upto: EntryId, membership: Membership, state: Vec<u64>) {
        if upto == self.snapshot {
            return;
        }
        let drop = (upto.index.0 - self.snapshot.index.0) as usize;
        let matches = self
            .get(upto.index)
            .is_some_and(|entry| entry.term == upto.term);
        if matches {
            self.entries.drain(..drop);
        } else {
            self.entries.clear();
        }
        self.snapshot = upto;
        self.membership = membership;
        self.state = state;
    }
}

/// A pending operation of a simulated disk.
#[derive(Clone, Debug)]
pub(crate) enum Task {
    Write {
        persist: Persist,
        entries: Vec<Entry>,
    },
    Install {
        last: EntryId,
        membership: Membership,
        state: Vec<u64>,
    },
}

#[derive(Clone, Debug)]
pub(crate) struct Disk {
    /// A stored lower bound on the commit index, or 0 if there is none.
    pub(crate) commit: Index,
    /// The kind of state that the disk has lost. The disk keeps this mark until the replica reports that it has
    /// recovered.
    pub(crate) damage: Damage,
    /// The last entry of the log before entries were lost, if that is known.
    pub(crate) lost_end: Option<EntryId>,
    pub(crate) hard_state: HardState,
    pub(crate) contents: Contents,
}

#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) raft: Option<Raft>,
    pub(crate) config: Config,
    pub(crate) memory: Contents,
    pub(crate) disk: Disk,
    pub(crate) tasks: VecDeque<Task>,
    /// The entries, with payloads, that the current call into Raft may append, and the index of the
    /// first one.
    pub(crate) stash: Option<(Index, Vec<Entry>)>,
    pub(crate) applied: Vec<u64>,
    pub(crate) applied_upto: Index,
    pub(crate) wake: Option<Time>,
    pub(crate) liveness: Liveness,
    pub(crate) incarnation: u64,
    pub(crate) reads: BTreeMap<ReadId, Result<Index, ReadAborted>>,
    /// The drift of this node's clock against the simulation's clock, in thousandths.
    pub(crate) rate: i64,
    /// The index of an entry whose payload this node cannot read, and therefore cannot send.
    pub(crate) unreadable: Option<Index>,
}

#[derive(Clone, Debug)]
pub(crate) struct Packet {
    /// The packet's sequence number among all packets sent.
    pub(crate) serial: u64,
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) message: Message,
    pub(crate) entries: Vec<Entry>,
}

/// The simulated group: its nodes, the network and the clock.
#[derive(Clone, Debug)]
pub(crate) struct Cluster {
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    pub(crate) network: VecDeque<Packet>,
    pub(crate) cut: BTreeSet<(NodeId, NodeId)>,
    pub(crate) now: Time,
    pub(crate) invariants: RaftInvariants,
    pub(crate) next_command: u64,
    pub(crate) sent: u64,
    pub(crate) watch: bool,
}

pub(crate) fn node(id: u32) -> NodeId {
    NodeId(id)
}

pub(crate) fn config(id: u32) -> Config {
    Config {
        election_timeout: TIMEOUT,
        rank: id - 1,
        ..Config::of(NodeId(id))
    }
}

pub(crate) fn role_name(role: Role) -> &'static str {
    match role {
        Role::Follower => "follower",
        Role::PreCandidate => "pre-candidate",
        Role::Candidate => "candidate",
        Role::Leader => "leader",
    }
}

impl Cluster {
    pub(crate) fn empty() -> Self {
        Self {
            nodes: BTreeMap::new(),
            network: VecDeque::new(),
            cut: BTreeSet::new(),
            now: Time(10 * TIMEOUT),
            invariants: RaftInvariants::new(),
            next_command: 1,
            sent: 0,
            watch: true,
        }
    }

    /// Returns the current time on the node's own, drifting clock.
    pub(crate) fn local(&self, id: NodeId) -> Time {
        let rate = self.nodes.get(&id).map_or(0, |node| node.rate);
        let fast = i128::from(self.now.0) * i128::from(1000 + rate) / 1000;
        Time(u64::try_from(fast).expect("clocks run forward"))
    }

    /// Creates a group of the voters 1 to `count`, with empty logs.
    pub(crate) fn of(count: u32) -> Self {
        Self::with(count, |_| {})
    }

    pub(crate) fn with(count: u32, adjust: impl Fn(&mut Config)) -> Self {
        let voters: Vec<NodeId> = (1..=count).map(NodeId).collect();
        let membership = Membership::of_voters(&voters).expect("voters");
        let mut cluster = Self::empty();
        for id in 1..=count {
            let mut config = config(id);
            adjust(&mut config);
            cluster.add(config, &membership);
        }
        cluster
    }

    /// Adds a node with an empty log and the group's first configuration.
    pub(crate) fn add(&mut self, config: Config, membership: &Membership) {
        self.add_restored(
            config,
            membership,
            EntryId::default(),
            HardState::default(),
            vec![],
        );
    }

    pub(crate) fn add_restored(
        &mut self,
        config: Config,
        membership: &Membership,
        snapshot: EntryId,
        hard_state: HardState,
        state: Vec<u64>,
    ) {
        let contents = Contents {
            snapshot,
            membership: membership.clone(),
            state,
            entries: Vec::new(),
        };
        let disk = Disk {
            commit: Index(0),
            damage: Damage::None,
            lost_end: None,
            hard_state,
            contents: contents.clone(),
        };
        let node = Node {
            raft: None,
            config,
            memory: contents,
            disk,
            tasks: VecDeque::new(),
            stash: None,
            applied: Vec::new(),
            applied_upto: Index(0),
            wake: None,
            liveness: Liveness::new(),
            incarnation: 0,
            reads: BTreeMap::new(),
            rate: 0,
            unreadable: None,
        };
        self.nodes.insert(config.id, node);
        self.start(config.id, Damage::None).expect("a sound disk");
    }

    /// Starts the node's process from its disk.
    pub(crate) fn start(&mut self, id: NodeId, damage: Damage) -> Result<(), ConfigError> {
        let now = self.local(id);
        let node = self.nodes.get_mut(&id).expect("known");
        if damage != Damage::None {
            node.disk.damage = damage;
        }
        let damage = node.disk.damage;
        let contents = node.disk.contents.clone();
        let mut runs: Vec<EntryId> = Vec::new();
        let mut configurations = Vec::new();
        for (at, entry) in contents.entries.iter().enumerate() {
            let index = Index(contents.snapshot.index.0 + 1 + at as u64);
            if runs.last().is_none_or(|run| run.term != entry.term) {
                runs.push(EntryId {
                    term: entry.term,
                    index,
                });
            }
            if let Data::Configuration(membership) = &entry.data {
                configurations.push((index, membership.clone()));
            }
        }
        let restored = Restored {
            hard_state: node.disk.hard_state,
            membership: contents.membership.clone(),
            snapshot: contents.snapshot,
            runs,
            last: contents.last(),
            configurations,
            commit: contents.snapshot.index.max(node.disk.commit),
            applied: contents.snapshot.index,
            damage,
        };
        node.incarnation += 1;
        let seed = u64::from(id.0) << 32 | node.incarnation;
        let mut raft = Raft::new(node.config, restored, seed, now)?;
        if let Some(lost_end) = node.disk.lost_end.filter(|_| damage == Damage::Entries) {
            raft.set_lost_end(lost_end);
        }
        node.raft = Some(raft);
        node.applied = contents.state.clone();
        node.applied_upto = contents.snapshot.index;
        node.memory = contents;
        self.invariants.restarted(id);
        self.exchange_heartbeats();
        for peer in self.alive() {
            if peer != id {
                self.mutate(peer, |raft, now, _| raft.peer_reset(id, now));
            }
        }
        self.mutate(id, |_, _, _| ());
        Ok(())
    }

    /// Crashes the node, which loses its memory and its unfinished disk operations.
    pub(crate) fn crash(&mut self, id: NodeId) {
        let node = self.nodes.get_mut(&id).expect("known");
        node.raft = None;
        node.tasks.clear();
        node.wake = None;
        node.reads.clear();
        self.network
            .retain(|packet| packet.from != id && packet.to != id);
    }

    pub(crate) fn restart(&mut self, id: NodeId) {
        self.crash(id);
        self.start(id, Damage::None).expect("a sound disk");
    }

    pub(crate) fn alive(&self) -> Vec<NodeId> {
        let alive = self.nodes.iter().filter(|(_, node)| node.raft.is_some());
        alive.map(|(id, _)| *id).collect()
    }

    pub(crate) fn raft(&self, id: u32) -> &Raft {
        self.nodes[&NodeId(id)].raft.as_ref().expect("alive")
    }

    /// Returns the leader with the highest term, if any node leads.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        let leaders = self.nodes.values().filter_map(|node| node.raft.as_ref());
        let leaders = leaders.filter(|raft| raft.role() == Role::Leader);
        leaders.max_by_key(|raft| raft.term()).map(Raft::id)
    }

    /// Makes one call on a node's replica, carries out the effects, and checks the invariants.
    pub(crate) fn mutate<T>(
        &mut self,
        id: NodeId,
        call: impl FnOnce(&mut Raft, Time, &Liveness) -> T,
    ) -> T {
        let now = self.local(id);
        let node = self.nodes.get_mut(&id).expect("known");
        let raft = node.raft.as_mut().expect("alive");
        let result = call(raft, now, &node.liveness);
        let mut effects = Effects::default();
        raft.drain(&mut effects);
        node.disk.damage = raft.damage();
        if raft.damage() != Damage::Entries {
            node.disk.lost_end = None;
        }
        self.carry_out(id, effects);
        self.check();
        result
    }

    fn carry_out(&mut self, id: NodeId, effects: Effects) {
        let node = self.nodes.get_mut(&id).expect("known");
        node.wake = effects.wake;
        if let Some(persist) = effects.persist {
            node.remember(&persist);
            let entries = persist.append.as_ref().map_or(vec![], |append| {
                (append.first.0..=append.last.0)
                    .map(|index| node.memory.get(Index(index)).expect("held").clone())
                    .collect()
            });
            node.tasks.push_back(Task::Write { persist, entries });
        }
        for (to, message) in effects.send {
            if let Some(first) = node.cannot_send(&message) {
                let raft = node.raft.as_mut().expect("it sends");
                raft.payload_missing(to, first);
                continue;
            }
            self.sent += 1;
            let packet = node.packet(self.sent, id, to, message);
            self.network.push_back(packet);
        }
        if let Some(commit) = effects.commit {
            node.apply(commit);
        }
        for (read, answer) in effects.reads {
            assert!(
                node.reads.insert(read, answer).is_none(),
                "a read is answered once"
            );
        }
        if let Some(install) = effects.install {
            // Fetch the snapshot directly from the node that offered it, if that node still has it.
            let offer = self.pending_state(install.from, install.last);
            if let Some((membership, state)) = offer {
                let node = self.nodes.get_mut(&id).expect("known");
                node.tasks.push_back(Task::Install {
                    last: install.last,
                    membership,
                    state,
                });
            }
        }
    }

    /// Returns the configuration and state in the snapshot of `from`, if that snapshot still ends
    /// at `last`.
    fn pending_state(&self, from: NodeId, last: EntryId) -> Option<(Membership, Vec<u64>)> {
        let contents = &self.nodes[&from].memory;
        (contents.snapshot == last).then(|| (contents.membership.clone(), contents.state.clone()))
    }

    pub(crate) fn check(&mut self) {
        if !self.watch {
            return;
        }
        let replicas = self.nodes.values().filter_map(|node| node.raft.as_ref());
        if let Err(violation) = self.invariants.check(replicas) {
            panic!("{violation}");
        }
        self.check_applied();
    }

    pub(crate) fn check_applied(&self) {
        let longest = self.nodes.values().max_by_key(|node| node.applied.len());
        let longest = &longest.expect("a node").applied;
        for (id, node) in &self.nodes {
            assert!(
                longest.starts_with(&node.applied),
                "node {id} applied something else"
            );
        }
    }

    pub(crate) fn deliver(&mut self, at: usize) {
        let Some(packet) = self.network.remove(at) else {
            return;
        };
        self.arrive(packet);
    }

    pub(crate) fn deliver_where(&mut self, mut is_wanted: impl FnMut(&Packet) -> bool) {
        for packet in std::mem::take(&mut self.network) {
            if is_wanted(&packet) {
                self.arrive(packet);
            } else {
                self.network.push_back(packet);
            }
        }
    }

    pub(crate) fn arrive(&mut self, packet: Packet) {
        let Packet {
            from,
            to,
            message,
            entries,
            ..
        } = packet;
        let gone = self.nodes.get(&to).is_none_or(|node| node.raft.is_none());
        if gone || self.cut.contains(&(from, to)) {
            return;
        }
        let incarnation = self.nodes[&from].incarnation;
        let now = self.local(to);
        let node = self.nodes.get_mut(&to).expect("known");
        node.liveness.heard(from, incarnation, now);
        if let Body::Append(append) = &message.body {
            node.stash = Some((append.first(), entries));
        }
        self.mutate(to, |raft, now, liveness| {
            raft.step(from, &message, now, liveness)
        });
        self.nodes.get_mut(&to).expect("known").stash = None;
    }

    /// Completes a node's oldest pending disk operation. Returns false if there is none.
    pub(crate) fn complete(&mut self, id: NodeId) -> bool {
        let node = self.nodes.get_mut(&id).expect("known");
        let Some(task) = node.tasks.pop_front() else {
            return false;
        };
        match task {
            Task::Write { persist, entries } => {
                node.disk.write(&persist, &entries);
                self.mutate(id, |raft, now, _| raft.persisted(persist.seq, now));
            }
            Task::Install {
                last,
                membership,
                state,
            } => {
                let installed = self.mutate(id, |raft, now, _| raft.snapshot_installed(last, now));
                let node = self.nodes.get_mut(&id).expect("known");
                if installed {
                    node.disk
                        .contents
                        .compact(last, membership.clone(), state.clone());
                    node.memory.compact(last, membership, state.clone());
                    node.applied = state;
                    node.applied_upto = last.index;
                    let commit = node.raft.as_ref().expect("alive").commit();
                    node.apply(commit);
                }
                self.check();
            }
        }
        true
    }

    /// Delivers all packets and completes all disk operations until the group is idle. Returns the
    /// number of deliveries.
    pub(crate) fn settle(&mut self) -> usize {
        self.settle_within(usize::MAX, None)
    }

    /// Acts as `settle`, but stops after `most` deliveries, and leaves the disk operations of
    /// `skipped` pending.
    pub(crate) fn settle_within(&mut self, most: usize, skipped: Option<NodeId>) -> usize {
        let mut deliveries = 0;
        loop {
            let mut idle = true;
            while !self.network.is_empty() {
                if deliveries == most {
                    return deliveries;
                }
                self.deliver(0);
                deliveries += 1;
                assert!(
                    deliveries < 5_000,
                    "the group does not come to rest: {:?}\n{}",
                    self.network,
                    self.describe()
                );
            }
            for id in self.alive().into_iter().filter(|id| Some(*id) != skipped) {
                while self.complete(id) {
                    idle = false;
                }
            }
            if idle {
                return deliveries;
            }
        }
    }

    fn connected(&self, from: NodeId, to: NodeId) -> bool {
        !self.cut.contains(&(from, to)) && self.nodes[&from].raft.is_some()
    }

    /// Exchanges heartbeats between all connected, running nodes.
    pub(crate) fn exchange_heartbeats(&mut self) {
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        for &from in &ids {
            for &to in ids.iter().filter(|&&to| to != from) {
                if self.connected(from, to) {
                    let (incarnation, now) = (self.nodes[&from].incarnation, self.local(to));
                    let node = self.nodes.get_mut(&to).expect("known");
                    node.liveness.heard(from, incarnation, now);
                }
            }
        }
    }

    /// Advances the clock by `span` in small steps, with the heartbeats and ticks that a shard
    /// would provide.
    pub(crate) fn pass(&mut self, span: u64) {
        let until = self.now.plus(span);
        while self.now < until {
            let step = (until.0 - self.now.0).min(TIMEOUT / 10);
            self.step_clock(step);
            self.settle();
        }
    }

    pub(crate) fn step_clock(&mut self, step: u64) {
        let before: Vec<(NodeId, Vec<bool>)> = self.silences();
        self.now = self.now.plus(step);
        self.exchange_heartbeats();
        let after = self.silences();
        for ((id, before), (_, after)) in before.into_iter().zip(after) {
            let node = &self.nodes[&id];
            let due = node.wake.is_some_and(|wake| wake <= self.local(id)) || before != after;
            if node.raft.is_some() && due {
                self.mutate(id, |raft, now, liveness| raft.tick(now, liveness));
            }
        }
    }

    /// Returns, for each node, which nodes it considers silent.
    fn silences(&self) -> Vec<(NodeId, Vec<bool>)> {
        let silent = |id: &NodeId, node: &Node| {
            let (others, now) = (self.nodes.keys(), self.local(*id));
            others
                .map(|&other| node.liveness.is_silent(other, now, TIMEOUT))
                .collect()
        };
        self.nodes
            .iter()
            .map(|(id, node)| (*id, silent(id, node)))
            .collect()
    }

    /// Advances the time until a connected leader has committed an entry of its own term, and
    /// returns that leader.
    pub(crate) fn elect(&mut self) -> NodeId {
        self.settle();
        for _ in 0..400 {
            let severed = |id: &NodeId| self.cut.iter().filter(|(from, _)| from == id).count();
            let connected = |id: &NodeId| 2 * severed(id) < self.nodes.len();
            if let Some(leader) = self.leader().filter(connected) {
                let raft = self.nodes[&leader].raft.as_ref().expect("alive");
                if raft.term_at(raft.commit()) == Some(raft.term()) {
                    return leader;
                }
            }
            self.pass(TIMEOUT / 10);
        }
        panic!("nobody was elected\n{}", self.describe());
    }

    /// Describes the state of every node, for failure messages.
    pub(crate) fn describe(&self) -> String {
        let mut text = String::new();
        for (id, node) in &self.nodes {
            let Some(raft) = &node.raft else {
                text += &format!("{id}: down\n");
                continue;
            };
            let members = raft.membership().members().iter();
            let members: Vec<_> = members
                .map(|m| (m.node.0, m.incoming, m.outgoing))
                .collect();
            text += &format!(
                "{id}: {:?} term {} leader {:?} vote {:?} log {:?}+{:?}..{} commit {} wake {:?} {members:?}\n",
                raft.role(),
                raft.term(),
                raft.leader(),
                raft.vote(),
                raft.term_log().snapshot(),
                raft.term_log().runs(),
                raft.last_index(),
                raft.commit(),
                node.wake.map(|wake| wake.0 as i64 - self.now.0 as i64),
            );
            for peer in raft.peers() {
                text += &format!("    {peer:?}\n");
            }
        }
        text
    }

    pub(crate) fn try_propose(&mut self, id: NodeId) -> Result<u64, ProposeError> {
        let command = self.next_command;
        let node = self.nodes.get_mut(&id).expect("known");
        let raft = node.raft.as_mut().expect("alive");
        let range = raft.propose(1, 8)?;
        let entry = Entry {
            term: raft.term(),
            data: Data::Command(command),
        };
        node.stash = Some((*range.start(), vec![entry]));
        self.next_command += 1;
        self.mutate(id, |_, _, _| ());
        Ok(command)
    }

    pub(crate) fn propose(&mut self, id: NodeId) -> u64 {
        self.try_propose(id).expect("a leader")
    }

    /// Cuts all links of a node in both directions. Packets in flight are lost.
    pub(crate) fn isolate(&mut self, id: NodeId) {
        let others = self.nodes.keys().copied().filter(|&other| other != id);
        for other in Vec::from_iter(others) {
            self.sever(id, other);
        }
    }

    pub(crate) fn sever(&mut self, one: NodeId, other: NodeId) {
        self.cut.insert((one, other));
        self.cut.insert((other, one));
        let between = |packet: &Packet| {
            (packet.from == one && packet.to == other) || (packet.from == other && packet.to == one)
        };
        self.network.retain(|packet| !between(packet));
    }

    /// Restores all links, and reports a reconnection to both ends of each link that was cut.
    pub(crate) fn heal(&mut self) {
        let cut = std::mem::take(&mut self.cut);
        self.exchange_heartbeats();
        for (from, to) in cut {
            if self.nodes.get(&to).is_some_and(|node| node.raft.is_some()) {
                self.mutate(to, |raft, now, _| raft.peer_reset(from, now));
            }
        }
    }

    /// Takes a snapshot at the node's applied index and truncates the log before it.
    pub(crate) fn compact(&mut self, id: NodeId) {
        let node = &self.nodes[&id];
        let upto = node
            .applied_upto
            .min(node.raft.as_ref().expect("alive").durable());
        self.compact_to(id, upto);
    }

    /// Takes a snapshot as of `index`, which is applied and durable, and truncates the log before
    /// it.
    pub(crate) fn compact_to(&mut self, id: NodeId, index: Index) {
        let node = self.nodes.get_mut(&id).expect("known");
        let raft = node.raft.as_mut().expect("alive");
        let from = raft.term_log().snapshot().index;
        if index <= from {
            return;
        }
        let term = raft.term_at(index).expect("applied entries are held");
        let upto = EntryId { term, index };
        let membership = raft.membership_at(index).clone();
        let later = (index.0 + 1..=node.applied_upto.0)
            .filter(|&at| {
                let entry = node.memory.get(Index(at)).expect("held");
                matches!(entry.data, Data::Command(_))
            })
            .count();
        let state = node.applied[..node.applied.len() - later].to_vec();
        assert!(raft.compacted(upto));
        node.memory.compact(upto, membership.clone(), state.clone());
        node.disk.contents.compact(upto, membership, state);
        self.mutate(id, |_, _, _| ());
    }

    /// Asserts that every running node has applied `command`.
    pub(crate) fn assert_all_applied(&self, command: u64) {
        for id in self.alive() {
            let applied = &self.nodes[&id].applied;
            assert!(
                applied.contains(&command),
                "node {id} has applied {applied:?}, not {command}"
            );
        }
    }
}

impl Node {
    /// Stores the payloads of newly appended entries in the node's in-memory log.
    fn remember(&mut self, persist: &Persist) {
        let Some(append) = &persist.append else {
            return;
        };
        let raft = self.raft.as_ref().expect("alive");
        let stash = self.stash.take();
        for index in (append.first.0..=append.last.0).map(Index) {
            let term = raft.term_at(index).expect("held");
            let made = append.made.iter().find(|(at, _)| *at == index);
            let data = match made {
                Some((_, Made::Empty)) => Data::Empty,
                Some((_, Made::Configuration(membership))) => {
                    let mut bytes = Vec::new();
                    membership.encode(&mut bytes);
                    Data::Configuration(Membership::decode(&bytes).expect("just encoded"))
                }
                None => {
                    let (first, entries) = stash.as_ref().expect("bytes came with the call");
                    let entry = &entries[(index.0 - first.0) as usize];
                    assert_eq!(entry.term, term);
                    entry.data.clone()
                }
            };
            self.memory.write(index, &[Entry { term, data }]);
        }
    }

    /// Returns the index of the message's first entry, if the message covers the entry that this
    /// node cannot read.
    fn cannot_send(&self, message: &Message) -> Option<Index> {
        let Body::Append(append) = &message.body else {
            return None;
        };
        let covers = |index| (append.first()..=append.last).contains(&index);
        self.unreadable
            .filter(|index| covers(*index))
            .map(|_| append.first())
    }

    fn packet(&self, serial: u64, from: NodeId, to: NodeId, message: Message) -> Packet {
        let mut bytes = Vec::new();
        wire::encode(&message, &mut bytes);
        assert_eq!(wire::decode(&bytes).as_ref(), Ok(&message));
        let mut entries = Vec::new();
        if let Body::Append(append) = &message.body {
            for index in append.first().0..=append.last.0 {
                entries.push(self.memory.get(Index(index)).expect("held").clone());
            }
        }
        Packet {
            serial,
            from,
            to,
            message,
            entries,
        }
    }

    fn apply(&mut self, commit: Index) {
        while self.applied_upto < commit {
            let index = self.applied_upto.next();
            let entry = self.memory.get(index).expect("committed entries are held");
            if let Data::Command(command) = entry.data {
                self.applied.push(command);
            }
            self.applied_upto = index;
        }
        self.raft.as_mut().expect("alive").applied(commit);
    }
}

impl Disk {
    fn write(&mut self, persist: &Persist, entries: &[Entry]) {
        if let Some(hard_state) = persist.hard_state {
            assert!(hard_state.term >= self.hard_state.term);
            self.hard_state = hard_state;
        }
        if let Some(append) = &persist.append {
            self.contents.write(append.first, entries);
        }
    }
}
