//! A model checker that drives the real Raft code of small groups through every order of events.
//!
//! - In each *round*, two nodes exchange messages, and their messages to other nodes are lost. Any round may be left
//!   out, which covers message loss and partitions. Disk writes may lag behind and be lost in a crash.
//! - A state consists of the replicas, their disks, and the history of committed entries. States
//!   that differ only in clocks and counters are merged.
//! - All invariants are checked in every state. The search must find no violation in the real code,
//!   and must find each injected bug.

use core::hash::{Hash, Hasher};
use std::collections::{BTreeSet, VecDeque};
use std::hash::DefaultHasher;

use machine::ids::{EntryId, Index, NodeId, PersistSeq, ReadId, Term, Time};
use raft::config::{Config, Damage, Restored};
use raft::effects::{Effects, HardState, Made, Role};
use raft::invariants::{RaftInvariants, Violation};
use raft::liveness::Liveness;
use raft::membership::Membership;
use raft::message::{Append, Body, Message};
use raft::mutants::Mutant;
use raft::quorum::Quorum;
use raft::quorum_read::QuorumRead;
use raft::raft::Raft;

const NOW: Time = Time(1);

/// The durable state of one node.
#[derive(Clone, Debug, Default, Hash)]
struct Disk {
    hard_state: HardState,
    terms: Vec<Term>,
    configurations: Vec<(Index, Membership)>,
}

/// A write in progress.
#[derive(Clone, Debug)]
struct Write {
    seq: PersistSeq,
    hard_state: Option<HardState>,
    first: Index,
    terms: Vec<Term>,
    configurations: Vec<(Index, Membership)>,
}

#[derive(Clone, Debug)]
struct Node {
    raft: Raft,
    disk: Disk,
    writes: VecDeque<Write>,
    /// The reads in progress, each with the highest index that was committed on any node when it
    /// began.
    reads: Vec<(ReadId, Index)>,
    /// The kind of durable state that the node has lost. The node remembers the loss across restarts.
    damage: Damage,
    /// The last entry of the log before entries were lost, if that is known.
    lost_end: Option<EntryId>,
}

/// One state of the group. It includes counters for the kinds of events whose number the model limits.
#[derive(Clone, Debug)]
struct World {
    nodes: Vec<Node>,
    invariants: RaftInvariants,
    entries: u32,
    crashes: u32,
    changes: u32,
    reads: u32,
    losses: u32,
    forgets: u32,
    /// The quorum read in progress, with the highest index that was committed when it began.
    quorum_read: Option<(QuorumRead, Index)>,
    quorum_reads_begun: u32,
    stale: bool,
}

/// The bounds of one exhaustive search.
#[derive(Clone, Debug)]
struct Model {
    nodes: u32,
    /// The number of nodes that may campaign.
    candidates: usize,
    terms: u64,
    entries: u32,
    crashes: u32,
    reads: u32,
    /// The number of times that a disk may lose its entries while keeping its term and vote.
    losses: u32,
    /// True if a replica that lost entries knows where its log ended.
    knows_ends: bool,
    /// The number of times that a disk may be replaced by an empty one.
    forgets: u32,
    /// The number of quorum reads.
    quorum_reads: u32,
    /// True if disk writes may complete later than the event that caused them.
    lag: bool,
    /// True if every round stops after one request and its reply, and each append carries only one
    /// entry.
    broken: bool,
    /// The pairs of election and commit sizes that a leader may request.
    sizes: Vec<(usize, usize)>,
    changes: u32,
    start: (usize, usize),
    mutant: Option<Mutant>,
    /// The number of states after which the search gives up without a result.
    limit: usize,
}

impl Default for Model {
    fn default() -> Self {
        Self {
            nodes: 3,
            candidates: 2,
            terms: 2,
            entries: 1,
            crashes: 0,
            reads: 0,
            losses: 0,
            knows_ends: false,
            forgets: 0,
            quorum_reads: 0,
            lag: false,
            broken: false,
            sizes: vec![],
            changes: 0,
            start: (2, 2),
            mutant: None,
            limit: 400_000,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    Campaign(usize),
    /// A candidate or leader exchanges messages with another node. The flag is true if that node's
    /// disk writes complete at once.
    Round(usize, usize, bool),
    /// A round that stops after one request and its reply.
    Broken(usize, usize),
    Complete(usize),
    Crash(usize),
    Propose(usize),
    Sizes(usize, usize),
    Read(usize),
    /// The node's disk loses its entries, and the node restarts knowing that.
    Lose(usize),
    /// The node's disk is replaced by an empty one, and the node restarts knowing that.
    Forget(usize),
    /// A quorum read queries this node. The event starts a read if none is in progress.
    QueryVoter(usize),
}

/// The result of a search: the number of states explored, or a violation with the events that lead
/// to it.
#[derive(Debug)]
enum Found {
    Clean(usize),
    Wrong(String, Vec<Event>, usize),
    TooMany,
}

impl Model {
    fn config(&self, id: u32) -> Config {
        Config {
            pre_vote: false,
            check_quorum: false,
            mutant: self.mutant,
            max_append_entries: if self.broken { 1 } else { 4096 },
            ..Config::of(NodeId(id))
        }
    }

    fn world(&self) -> World {
        let ids: Vec<NodeId> = (1..=self.nodes).map(NodeId).collect();
        let quorum = self.quorum(self.start.0, self.start.1);
        let voters = ids
            .iter()
            .map(|&id| (id, raft::membership::Kind::Voter, Default::default()));
        let membership = Membership::new(voters, Some(quorum)).expect("voters");
        let node = |id: NodeId| Node {
            raft: Raft::new(
                self.config(id.0),
                Restored::initial(membership.clone()),
                1,
                NOW,
            )
            .expect("a sound start"),
            disk: Disk::default(),
            writes: VecDeque::new(),
            reads: Vec::new(),
            damage: Damage::None,
            lost_end: None,
        };
        World {
            nodes: ids.into_iter().map(node).collect(),
            invariants: RaftInvariants::new(),
            entries: 0,
            crashes: 0,
            changes: 0,
            reads: 0,
            losses: 0,
            forgets: 0,
            quorum_read: None,
            quorum_reads_begun: 0,
            stale: false,
        }
    }

    fn quorum(&self, election: usize, commit: usize) -> Quorum {
        // Also request invalid sizes. The real code refuses them, but an injected bug may accept
        // them.
        let sound = Quorum::new(self.nodes as usize, election, commit, election);
        sound.unwrap_or(Quorum::unchecked(
            self.nodes as u8,
            election as u8,
            commit as u8,
        ))
    }

    /// Returns all events that are possible in this state.
    fn events(&self, world: &World) -> Vec<Event> {
        let mut events = Vec::new();
        for (at, node) in world.nodes.iter().enumerate() {
            let raft = &node.raft;
            if at < self.candidates && raft.term().0 < self.terms && raft.role() != Role::Leader {
                events.push(Event::Campaign(at));
            }
            if matches!(raft.role(), Role::Candidate | Role::Leader) {
                for other in (0..world.nodes.len()).filter(|&other| other != at) {
                    if self.broken {
                        events.push(Event::Broken(at, other));
                        continue;
                    }
                    events.push(Event::Round(at, other, true));
                    if self.lag {
                        events.push(Event::Round(at, other, false));
                    }
                }
            }
            if !node.writes.is_empty() {
                events.push(Event::Complete(at));
            }
            if world.crashes < self.crashes {
                events.push(Event::Crash(at));
            }
            if world.losses < self.losses && !node.disk.terms.is_empty() {
                events.push(Event::Lose(at));
            }
            if world.forgets < self.forgets && raft.term() > Term(0) {
                events.push(Event::Forget(at));
            }
            if world.quorum_read.is_some() || world.quorum_reads_begun < self.quorum_reads {
                events.push(Event::QueryVoter(at));
            }
            if raft.role() == Role::Leader {
                if world.entries < self.entries {
                    events.push(Event::Propose(at));
                }
                if world.changes < self.changes {
                    events.extend((0..self.sizes.len()).map(|sizes| Event::Sizes(at, sizes)));
                }
                if world.reads < self.reads {
                    events.push(Event::Read(at));
                }
            }
        }
        events
    }

    fn explore(&self) -> Found {
        let start = self.world();
        let mut seen = BTreeSet::from([start.fingerprint()]);
        // Search breadth-first. `predecessors` links each state to its predecessor, to reconstruct a
        // counterexample.
        let mut worlds = VecDeque::from([(start, 0)]);
        let mut predecessors: Vec<(usize, Option<Event>)> = vec![(0, None)];
        while let Some((world, origin)) = worlds.pop_front() {
            for event in self.events(&world) {
                let mut next = world.clone();
                next.happen(self, event);
                if !self.lag {
                    next.complete_all();
                }
                let fingerprint = next.fingerprint();
                if !seen.insert(fingerprint) {
                    continue;
                }
                predecessors.push((origin, Some(event)));
                if let Err(wrong) = next.check() {
                    let events = trace(&predecessors, predecessors.len() - 1);
                    return Found::Wrong(wrong, events, seen.len());
                }
                if seen.len() > self.limit {
                    return Found::TooMany;
                }
                worlds.push_back((next, predecessors.len() - 1));
            }
        }
        Found::Clean(seen.len())
    }
}

fn trace(predecessors: &[(usize, Option<Event>)], mut at: usize) -> Vec<Event> {
    let mut events = Vec::new();
    while let (origin, Some(event)) = predecessors[at] {
        events.push(event);
        at = origin;
    }
    events.reverse();
    events
}

impl World {
    fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        for node in &self.nodes {
            (
                &node.raft,
                &node.disk,
                &node.reads,
                node.damage,
                node.lost_end,
            )
                .hash(&mut hasher);
            for write in &node.writes {
                (write.hard_state, write.first, &write.terms).hash(&mut hasher);
            }
        }
        (
            &self.invariants,
            self.entries,
            self.crashes,
            self.changes,
            self.reads,
            self.losses,
            self.forgets,
            &self.quorum_read,
            self.quorum_reads_begun,
            self.stale,
        )
            .hash(&mut hasher);
        hasher.finish()
    }

    fn check(&mut self) -> Result<(), String> {
        let wrong: Result<(), Violation> = self
            .invariants
            .check(self.nodes.iter().map(|node| &node.raft));
        wrong.map_err(|violation| violation.to_string())?;
        if self.stale {
            return Err("a quorum read missed a commit".into());
        }
        for node in &self.nodes {
            if node.reads.iter().any(|(id, _)| *id == ReadId(u64::MAX)) {
                return Err(format!("node {} answered a stale read", node.raft.id()));
            }
        }
        Ok(())
    }

    fn happen(&mut self, model: &Model, event: Event) {
        match event {
            Event::Campaign(at) => {
                self.nodes[at].raft.campaign(NOW);
                self.drain(at);
            }
            Event::Round(from, to, durable) => self.round(from, to, durable, 100),
            Event::Broken(from, to) => self.round(from, to, true, 2),
            Event::Complete(at) => {
                self.complete(at);
            }
            Event::Crash(at) => {
                self.crashes += 1;
                self.crash(model, at);
            }
            Event::Lose(at) => {
                self.losses += 1;
                let terms = &self.nodes[at].disk.terms;
                let last = EntryId {
                    term: terms.last().copied().unwrap_or_default(),
                    index: Index(terms.len() as u64),
                };
                let lost_end = self.nodes[at].lost_end.unwrap_or_default().max(last);
                self.nodes[at].lost_end = model.knows_ends.then_some(lost_end);
                self.nodes[at].disk.terms.clear();
                self.nodes[at].disk.configurations.clear();
                self.nodes[at].damage = Damage::Entries;
                self.crash(model, at);
            }
            Event::Forget(at) => {
                self.forgets += 1;
                self.nodes[at].disk = Disk::default();
                self.nodes[at].damage = Damage::Votes;
                self.crash(model, at);
            }
            Event::QueryVoter(at) => self.query_voter(model, at),
            Event::Propose(at) => {
                if self.nodes[at].raft.propose(1, 1).is_ok() {
                    self.entries += 1;
                }
                self.drain(at);
            }
            Event::Sizes(at, sizes) => {
                let (election, commit) = model.sizes[sizes];
                let quorum = model.quorum(election, commit);
                if self.nodes[at].raft.change_quorum(quorum).is_ok() {
                    self.changes += 1;
                }
                self.drain(at);
            }
            Event::Read(at) => {
                let committed = self.invariants.committed();
                if let Ok(id) = self.nodes[at].raft.read(NOW) {
                    self.nodes[at].reads.push((id, committed));
                    self.reads += 1;
                }
                self.drain(at);
            }
        }
    }

    /// Drains a node's effects: queues its disk writes, checks its read results, and returns its
    /// messages.
    fn drain(&mut self, at: usize) -> Vec<(NodeId, Message)> {
        let node = &mut self.nodes[at];
        let mut effects = Effects::default();
        node.raft.drain(&mut effects);
        node.damage = node.raft.damage();
        node.lost_end = node.lost_end.filter(|_| node.damage == Damage::Entries);
        if let Some(persist) = effects.persist {
            let mut write = Write {
                seq: persist.seq,
                hard_state: persist.hard_state,
                first: Index(0),
                terms: Vec::new(),
                configurations: Vec::new(),
            };
            if let Some(append) = persist.append {
                write.first = append.first;
                for index in (append.first.0..=append.last.0).map(Index) {
                    write.terms.push(node.raft.term_at(index).expect("held"));
                    let before = node.raft.membership_at(index.prev());
                    let membership = node.raft.membership_at(index);
                    if membership.generation() != before.generation() {
                        write.configurations.push((index, membership.clone()));
                    }
                }
                debug_assert!(append.made.iter().all(|(_, made)| *made != Made::Empty
                    || write.configurations.len() <= append.made.len()));
            }
            node.writes.push_back(write);
        }
        for (id, answer) in effects.reads {
            let Some(position) = node.reads.iter().position(|(read, _)| *read == id) else {
                continue;
            };
            let (_, committed) = node.reads.remove(position);
            if answer.is_ok_and(|index| index < committed) {
                node.reads.push((ReadId(u64::MAX), committed));
            }
        }
        effects.send
    }

    /// Completes a node's oldest disk write, and returns the messages that this releases.
    fn complete(&mut self, at: usize) -> Vec<(NodeId, Message)> {
        let node = &mut self.nodes[at];
        let Some(write) = node.writes.pop_front() else {
            return Vec::new();
        };
        if let Some(hard_state) = write.hard_state {
            node.disk.hard_state = hard_state;
        }
        if write.first > Index(0) {
            let keep = write.first.0 as usize - 1;
            node.disk.terms.truncate(keep);
            node.disk.terms.extend(&write.terms);
            node.disk
                .configurations
                .retain(|(index, _)| *index < write.first);
            node.disk.configurations.extend(write.configurations);
        }
        node.raft.persisted(write.seq, NOW);
        self.drain(at)
    }

    /// Completes all writes on all disks. The messages that this releases are lost.
    fn complete_all(&mut self) {
        for at in 0..self.nodes.len() {
            while !self.nodes[at].writes.is_empty() {
                self.complete(at);
            }
        }
    }

    /// Crashes a node and restarts it from its disk.
    fn crash(&mut self, model: &Model, at: usize) {
        let node = &mut self.nodes[at];
        let id = node.raft.id();
        let mut runs: Vec<EntryId> = Vec::new();
        for (position, term) in node.disk.terms.iter().enumerate() {
            if runs.last().is_none_or(|run| run.term != *term) {
                runs.push(EntryId {
                    term: *term,
                    index: Index(position as u64 + 1),
                });
            }
        }
        let first = node.raft.membership_at(Index(0)).clone();
        let restored = Restored {
            hard_state: node.disk.hard_state,
            runs,
            last: Index(node.disk.terms.len() as u64),
            configurations: node.disk.configurations.clone(),
            damage: node.damage,
            ..Restored::initial(first)
        };
        node.raft = Raft::new(model.config(id.0), restored, 1, NOW).expect("a sound disk");
        if let Some(lost_end) = node.lost_end.filter(|_| node.damage == Damage::Entries) {
            node.raft.set_lost_end(lost_end);
        }
        node.writes.clear();
        node.reads.clear();
        self.invariants.restarted(id);
        self.drain(at);
    }

    /// Adds a node's answer to the quorum read. The read's result must cover every entry that was
    /// committed before it began.
    fn query_voter(&mut self, model: &Model, at: usize) {
        if self.quorum_read.is_none() {
            self.quorum_reads_begun += 1;
            let mut read = QuorumRead::new();
            if let Some(mutant) = model.mutant {
                read.plant(mutant);
            }
            self.quorum_read = Some((read, self.invariants.committed()));
        }
        let Some(answer) = self.nodes[at].raft.read_answer() else {
            return;
        };
        let Some((read, committed)) = &mut self.quorum_read else {
            return;
        };
        if let Some(index) = read.answer(&answer) {
            self.stale |= index < *committed;
            self.quorum_read = None;
        }
    }

    /// Lets `from` and `to` exchange messages until none is left, or until `most` have been
    /// delivered.
    fn round(&mut self, from: usize, to: usize, durable: bool, most: usize) {
        let ids = [self.nodes[from].raft.id(), self.nodes[to].raft.id()];
        self.nodes[from].raft.peer_reset(ids[1], NOW);
        let liveness = Liveness::new();
        let mut messages: VecDeque<(usize, Message)> = VecDeque::new();
        let sent = self.drain(from);
        let queue = |messages: &mut VecDeque<(usize, Message)>, sent: Vec<(NodeId, Message)>| {
            for (node, message) in sent {
                if let Some(side) = ids.iter().position(|id| *id == node) {
                    messages.push_back((side, message));
                }
            }
        };
        queue(&mut messages, sent);
        let mut steps = 0;
        while let Some((side, message)) = messages.pop_front() {
            if steps == most {
                assert!(most < 100, "two nodes talk without end");
                return;
            }
            steps += 1;
            let (at, other) = if side == 0 {
                (from, ids[1])
            } else {
                (to, ids[0])
            };
            self.nodes[at].raft.step(other, &message, NOW, &liveness);
            let sent = self.drain(at);
            queue(&mut messages, sent);
            while side == 1 && durable && !self.nodes[at].writes.is_empty() {
                let sent = self.complete(at);
                queue(&mut messages, sent);
            }
        }
    }
}

fn clean(name: &str, model: &Model) {
    match model.explore() {
        Found::Clean(states) => println!("{name}: clean, {states} states"),
        Found::Wrong(wrong, events, _) => panic!("{name}: {wrong} after {events:?}"),
        Found::TooMany => panic!("{name}: more than {} states", model.limit),
    }
}

fn caught(mutant: Mutant, model: &Model) {
    let model = Model {
        mutant: Some(mutant),
        ..model.clone()
    };
    match model.explore() {
        Found::Wrong(wrong, events, states) => {
            let steps = events.len();
            println!("{mutant:?}: caught in {states} states, {steps} events: {wrong}");
        }
        other => panic!("{mutant:?} was not caught: {other:?}"),
    }
}

/// Returns a model that exercises votes and their durability.
fn elections() -> Model {
    Model {
        crashes: 1,
        lag: true,
        terms: 1,
        entries: 0,
        ..Model::default()
    }
}

/// Returns a model with lagging disks, which exercises when entries are acknowledged.
fn disks() -> Model {
    Model {
        crashes: 1,
        lag: true,
        terms: 2,
        entries: 0,
        candidates: 1,
        ..Model::default()
    }
}

/// Returns a model that replicates entries over three terms, with disks that never lag.
fn replication() -> Model {
    Model {
        terms: 3,
        entries: 1,
        ..Model::default()
    }
}

/// Returns a model in which only some entries of earlier terms are replicated (Raft paper, figure
/// 8).
fn old_terms() -> Model {
    Model {
        terms: 4,
        entries: 0,
        broken: true,
        ..Model::default()
    }
}

fn sizes() -> Model {
    Model {
        sizes: vec![(2, 2), (3, 2), (3, 1)],
        changes: 2,
        entries: 1,
        ..Model::default()
    }
}

/// Returns a model in which one disk loses its entries.
fn losses(candidates: usize) -> Model {
    Model {
        candidates,
        losses: 1,
        ..Model::default()
    }
}

/// Returns a model in which one disk is replaced by an empty one.
fn new_disk(candidates: usize) -> Model {
    Model {
        candidates,
        forgets: 1,
        ..Model::default()
    }
}

fn reads() -> Model {
    Model {
        terms: 2,
        entries: 1,
        reads: 2,
        ..Model::default()
    }
}

#[test]
fn elections_and_crashes() {
    clean("elections", &elections());
    caught(Mutant::VoteBeforeDurable, &elections());
    caught(Mutant::SecondVote, &elections());
    caught(Mutant::ElectedByTooFew, &elections());
}

#[test]
fn disks_that_lag() {
    clean("disks", &disks());
    caught(Mutant::AcknowledgeBeforeDurable, &disks());
}

#[test]
fn replication_over_three_terms() {
    clean("replication", &replication());
    caught(Mutant::VoteForAnyLog, &replication());
    caught(Mutant::CommitQuorumLowered, &replication());
}

#[test]
#[ignore = "slow"]
fn entries_of_old_terms() {
    clean("old terms", &old_terms());
    caught(Mutant::CommitOldTerms, &old_terms());
    caught(Mutant::LogUnchecked, &old_terms());
}

/// A scripted schedule must violate an invariant with the injected bug `StaleAcknowledgement`, and
/// none without it.
#[test]
fn a_late_completion_acknowledges_nothing() {
    let events = [
        // Node 0 leads term 1; its first entry is durable only at node 2, and no node knows that.
        Event::Campaign(0),
        Event::Complete(0),
        Event::Round(0, 2, false),
        Event::Complete(2),
        Event::Round(0, 2, false),
        Event::Complete(2),
        Event::Crash(0),
        // Node 1 wins term 2 with the vote of node 0, which then crashes with only that vote durable.
        Event::Campaign(1),
        Event::Campaign(1),
        Event::Complete(1),
        Event::Complete(1),
        Event::Round(1, 2, true),
        Event::Round(1, 0, false),
        Event::Complete(0),
        Event::Round(1, 0, false),
        Event::Crash(0),
        Event::Complete(1),
        // Node 2 overwrites the entry, and crashes before that is durable.
        Event::Round(1, 2, false),
        Event::Crash(2),
        Event::Campaign(2),
        Event::Complete(2),
        Event::Round(2, 0, true),
    ];
    let run = |mutant: Option<Mutant>| {
        let model = Model {
            mutant,
            ..Model::default()
        };
        let mut world = model.world();
        events.iter().try_for_each(|event| {
            world.happen(&model, *event);
            world.check()
        })
    };
    assert_eq!(run(None), Ok(()));
    let wrong = run(Some(Mutant::StaleAcknowledgement)).expect_err("the mutant is wrong");
    println!("{:?}: caught: {wrong}", Mutant::StaleAcknowledgement);
}

/// A leader sends its commit index in an empty append whose `prev` entry is in both logs. The follower's later entries
/// come from an earlier leader, so it must not commit them.
///
/// The schedule that leads here is too long for the search.
#[test]
fn a_commit_index_vouches_for_no_more_than_was_compared() {
    let run = |mutant: Option<Mutant>| {
        let model = Model {
            mutant,
            ..Model::default()
        };
        let world = model.world();
        let entry = |term, index| EntryId {
            term: Term(term),
            index: Index(index),
        };
        let restored = Restored {
            runs: vec![entry(1, 1)],
            last: Index(3),
            ..Restored::initial(world.nodes[0].raft.membership().clone())
        };
        let mut follower = Raft::new(model.config(1), restored, 1, NOW).expect("a sound disk");
        let append = Append {
            prev: entry(1, 1),
            last: Index(1),
            runs: Default::default(),
            commit: Index(3),
            round: 0,
            reply: true,
            repaired: false,
            configurations: Default::default(),
        };
        let message = Message {
            term: Term(2),
            body: Body::Append(append),
        };
        follower.step(NodeId(2), &message, NOW, &Liveness::new());
        follower.commit()
    };
    assert_eq!(run(None), Index(1));
    let mutant = Mutant::CommitUnverified;
    assert_eq!(run(Some(mutant)), Index(3), "entries that nobody compared");
    println!("{mutant:?}: caught: it commits what an earlier leader left");
}

#[test]
#[ignore = "slow"]
fn quorum_sizes_change() {
    clean("sizes", &sizes());
    caught(Mutant::IncompatibleQuorumStep, &sizes());
    caught(Mutant::OverlappingChanges, &sizes());
}

/// Changing the election and commit sizes from (2, 2) to (3, 1) in one entry is unsafe, because an
/// old election quorum can miss a new commit quorum.
#[test]
fn quorum_sizes_do_not_jump() {
    let jump = Model {
        sizes: vec![(3, 1)],
        changes: 1,
        ..sizes()
    };
    clean("one entry from (2, 2) to (3, 1)", &jump);
    caught(Mutant::IncompatibleQuorumStep, &jump);
}

/// Lowering the commit size before raising the election size must be refused (rule Q4 in
/// `src/requests.rs`).
#[test]
fn quorum_sizes_change_in_the_right_order() {
    let model = Model {
        sizes: vec![(2, 1), (3, 1)],
        ..sizes()
    };
    clean("from (2, 2) over (2, 1) to (3, 1)", &model);
    caught(Mutant::IncompatibleQuorumStep, &model);
}

/// A quorum read needs as many answers as an election, or it can miss a commit while the commit
/// size is being lowered.
#[test]
fn quorum_reads_are_never_stale() {
    let quorum_reads = Model {
        sizes: vec![(3, 2), (3, 1)],
        changes: 2,
        entries: 0,
        quorum_reads: 1,
        candidates: 1,
        terms: 1,
        ..Model::default()
    };
    clean("quorum reads", &quorum_reads);
    caught(Mutant::ReadQuorumTooSmall, &quorum_reads);
}

/// A replica that lost entries does not vote until it has them again.
#[test]
fn damaged_replicas_do_not_vote() {
    clean("losses", &losses(2));
    caught(Mutant::DamagedVotes, &losses(3));
}

/// Two replicas have lost entries and know where their logs ended. Their votes must elect only a candidate that has the
/// lost entries.
#[test]
#[ignore = "slow"]
fn whoever_knows_where_its_log_ended_votes_as_that_log_would() {
    let losses = Model {
        candidates: 3,
        losses: 2,
        knows_ends: true,
        entries: 1,
        ..Model::default()
    };
    clean("losses with known ends", &losses);
    caught(Mutant::EndForgotten, &losses);
}

/// A node that restarts with an empty disk under its old id must not vote until a later entry is
/// committed without it.
#[test]
fn forgotten_votes_matter_until_a_later_entry_is_committed() {
    clean("a new disk", &new_disk(2));
    caught(Mutant::ForgivenUnproven, &new_disk(3));
}

#[test]
#[ignore = "slow"]
fn lost_entries_and_lost_votes_are_safe_whichever_node_campaigns() {
    clean("losses", &losses(3));
    clean("a new disk", &new_disk(3));
}

#[test]
fn reads_are_never_stale() {
    clean("reads", &reads());
    caught(Mutant::ReadWithoutRound, &reads());
}

/// A new leader has its predecessor's entries but does not know yet that they are committed, so it
/// must not serve reads.
#[test]
fn a_new_leader_answers_no_read_before_an_entry_of_its_own() {
    let reads = Model {
        entries: 0,
        broken: true,
        reads: 1,
        ..Model::default()
    };
    clean("reads of a new leader", &reads);
    caught(Mutant::ReadBeforeOwnEntry, &reads);
}
