//! Records the actions of a group as a trace for etcd-raft's TLA+ trace specification, with one
//! event per line.
//!
//! - The events, their fields and their order are those of `state_trace.go` and
//!   `tla/Traceetcdraft.tla` in etcd-io/raft, which `etcd_spec.rs` checks. `docs/internals/simulation.md`
//!   explains how to check a trace with TLC.
//! - The specification has no pre-vote and no slow disks, and its configurations take effect when
//!   they are applied. The group therefore runs without pre-vote and configuration changes, and
//!   each disk completes its writes before the next event.
//! - Connections deliver in order. A connection breaks only after the acknowledgements on it have
//!   arrived.
//! - In etcd, an append without entries refers to the last entry sent on the connection, so the
//!   trace translates such appends.

use std::collections::BTreeMap;

use machine::ids::{Index, NodeId};
use raft::config::Damage;
use raft::effects::Role;
use raft::message::{AppendOutcome, Body, Message};
use raft::mutants::Mutant;
use raft::raft::Raft;
use serde_json::{Value, json};

use crate::cluster::{Cluster, Packet, Task};

/// The state of a replica, as a trace event records it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct View {
    term: u64,
    vote: u32,
    commit: u64,
    role: Role,
    log: u64,
}

/// A group whose every step is recorded.
pub(crate) struct Traced {
    pub(crate) cluster: Cluster,
    pub(crate) lines: Vec<Value>,
    /// The last index sent on a connection, by sender and receiver.
    sent: BTreeMap<(NodeId, NodeId), u64>,
    /// The event name and the etcd message for each packet in flight, keyed by the packet's serial number. The value is
    /// `None` if etcd has no such message.
    translated: BTreeMap<u64, Option<(&'static str, Value)>>,
    conf: Vec<String>,
}

impl Traced {
    pub(crate) fn new(count: u32, mutant: Option<Mutant>) -> Self {
        let mut cluster = Cluster::with(count, |config| {
            config.pre_vote = false;
            config.check_quorum = false;
            config.mutant = mutant;
        });
        // With an injected bug, disable the cluster's own checks so that the specification must
        // find it.
        cluster.watch = mutant.is_none();
        let mut traced = Self {
            cluster,
            lines: Vec::new(),
            sent: BTreeMap::new(),
            translated: BTreeMap::new(),
            conf: (1..=count).map(|id| id.to_string()).collect(),
        };
        for id in traced.cluster.alive() {
            traced.event("InitState", id, traced.view(id), None);
        }
        traced
    }

    /// Returns the trace as JSON log lines, one per event, with increasing timestamps.
    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        for (at, event) in self.lines.iter().enumerate() {
            text += &format!(
                "{{\"level\":\"debug\",\"ts\":{}.{:06},\"msg\":\"trace\",\"tag\":\"trace\",\"event\":{event}}}\n",
                1_000_000_000 + at / 1_000_000,
                at % 1_000_000
            );
        }
        text
    }

    fn view(&self, id: NodeId) -> View {
        let raft = self.cluster.raft(id.0);
        View {
            term: raft.term().0,
            vote: raft.vote().map_or(0, |vote| vote.0),
            commit: raft.commit().0,
            role: raft.role(),
            log: raft.last_index().0,
        }
    }

    fn event(&mut self, name: &str, id: NodeId, view: View, message: Option<Value>) {
        let role = match view.role {
            Role::Follower | Role::PreCandidate => "StateFollower",
            Role::Candidate => "StateCandidate",
            Role::Leader => "StateLeader",
        };
        let mut event = json!({
            "name": name,
            "nid": id.to_string(),
            "state": {
                "term": view.term,
                "vote": view.vote.to_string(),
                "commit": view.commit,
            },
            "role": role,
            "log": view.log,
            "conf": [self.conf, []],
        });
        if let Some(message) = message {
            event["msg"] = message;
        }
        self.lines.push(event);
    }

    /// Makes one call on a node, completes its disk writes, and records all resulting events.
    pub(crate) fn call(&mut self, id: NodeId, call: impl FnOnce(&mut Cluster)) {
        let (before, waiting) = (self.view(id), self.cluster.network.len());
        let lines = self.lines.len();
        call(&mut self.cluster);
        self.follow(id, before, waiting);
        self.finish(id);
        if self.lines.len() > lines || self.view(id) != before {
            self.event("Ready", id, self.view(id), None);
        }
    }

    /// Completes the node's disk writes. As in etcd, a leader or candidate counts its own durable
    /// state by sending itself a message.
    fn finish(&mut self, id: NodeId) {
        while let Some(task) = self.cluster.nodes[&id].tasks.front() {
            let (voted, upto) = match task {
                Task::Write { persist, .. } => (
                    persist.hard_state.is_some(),
                    persist.append.as_ref().map(|append| append.last),
                ),
                Task::Install { .. } => (false, None),
            };
            let (before, waiting) = (self.view(id), self.cluster.network.len());
            let own = match (before.role, upto) {
                (Role::Leader, Some(upto)) => Some(("AppendEntriesResponse", "MsgAppResp", upto.0)),
                (Role::Candidate, _) if voted => Some(("RequestVoteResponse", "MsgVoteResp", 0)),
                _ => None,
            };
            if let Some((name, kind, index)) = own {
                let message = plain(kind, before.term, id, id, index);
                self.event(&format!("Send{name}"), id, before, Some(message.clone()));
                self.event("Ready", id, before, None);
                self.event(&format!("Receive{name}"), id, before, Some(message));
            }
            self.cluster.complete(id);
            self.follow(id, before, waiting);
        }
    }

    /// Records the events of one step of a node, by comparing its state with `before`.
    fn follow(&mut self, id: NodeId, before: View, waiting: usize) {
        let after = self.view(id);
        let became = |role, log| View {
            role,
            log,
            commit: before.commit,
            ..after
        };
        match (before.role, after.role) {
            (_, Role::Candidate) if after.term > before.term => {
                self.event(
                    "BecomeCandidate",
                    id,
                    became(Role::Candidate, before.log),
                    None,
                );
            }
            (_, Role::Follower) if after.term > before.term => {
                let unvoted = View {
                    vote: 0,
                    ..became(Role::Follower, before.log)
                };
                self.event("BecomeFollower", id, unvoted, None);
            }
            (Role::Leader | Role::Candidate, Role::Follower) => {
                self.event(
                    "BecomeFollower",
                    id,
                    became(Role::Follower, before.log),
                    None,
                );
            }
            (Role::Candidate, Role::Leader) => {
                self.event("BecomeLeader", id, became(Role::Leader, before.log), None);
            }
            _ => {}
        }
        if after.role == Role::Leader {
            for log in before.log..after.log {
                self.event("Replicate", id, became(Role::Leader, log), None);
            }
            if after.commit > before.commit {
                self.event("Commit", id, after, None);
            }
        }
        self.sends(id, after, waiting);
    }

    fn sends(&mut self, id: NodeId, view: View, waiting: usize) {
        for at in waiting..self.cluster.network.len() {
            let packet = self.cluster.network[at].clone();
            if packet.from != id || self.translated.contains_key(&packet.serial) {
                continue;
            }
            // Translate the message once, so that its send and receive events are identical.
            let translated = self.translate(&packet);
            if let Some((name, message)) = &translated {
                self.event(&format!("Send{name}"), id, view, Some(message.clone()));
            }
            self.translated.insert(packet.serial, translated);
        }
    }

    /// Translates a packet to etcd's event name and message. Returns `None` if etcd has no
    /// equivalent.
    fn translate(&mut self, packet: &Packet) -> Option<(&'static str, Value)> {
        let Packet {
            from, to, message, ..
        } = packet;
        let raft = self.cluster.raft(from.0);
        let translated = |kind, index| plain(kind, message.term.0, *from, *to, index);
        Some(match &message.body {
            Body::Vote { last, .. } => {
                let mut translated = translated("MsgVote", last.index.0);
                translated["logTerm"] = last.term.0.into();
                ("RequestVoteRequest", translated)
            }
            Body::VoteReply { granted } => {
                let mut translated = translated("MsgVoteResp", 0);
                translated["reject"] = (!granted).into();
                ("RequestVoteResponse", translated)
            }
            Body::Append(append) => {
                let last = self.sent.entry((*from, *to)).or_default();
                let mut prev = append.prev.index;
                if append.entries().is_some() {
                    *last = append.last.0;
                } else {
                    *last = (*last).max(prev.0);
                    prev = Index(*last);
                }
                let mut translated = translated("MsgApp", prev.0);
                translated["entries"] = append.count().into();
                translated["logTerm"] = raft.term_at(prev).map_or(0, |term| term.0).into();
                translated["commit"] = append.commit.0.min(*last).into();
                ("AppendEntriesRequest", translated)
            }
            Body::Snapshot { last, .. } => {
                self.sent.insert((*from, *to), last.index.0);
                let mut translated = translated("MsgSnap", 0);
                translated["entries"] = last.index.0.into();
                ("AppendEntriesRequest", translated)
            }
            Body::AppendReply(reply) => {
                let translated = match reply.outcome {
                    AppendOutcome::Accepted { matched } => translated("MsgAppResp", matched.0),
                    AppendOutcome::Rejected { prev, hint } => {
                        let mut translated = translated("MsgAppResp", prev.0);
                        translated["reject"] = true.into();
                        translated["rejectHint"] = hint.index.0.into();
                        translated["logTerm"] = hint.term.0.into();
                        translated
                    }
                };
                ("AppendEntriesResponse", translated)
            }
            _ => return None,
        })
    }

    pub(crate) fn campaign(&mut self, id: NodeId) {
        self.call(id, |cluster| {
            cluster.mutate(id, |raft, now, _| raft.campaign(now));
        });
    }

    pub(crate) fn propose(&mut self, id: NodeId) {
        self.call(id, |cluster| {
            let _ = cluster.try_propose(id);
        });
    }

    /// Delivers the oldest packet on the same connection as the packet at `at`. The packet is
    /// dropped if the specification cannot express its arrival.
    pub(crate) fn deliver(&mut self, at: usize) {
        let Some(packet) = self.cluster.network.get(at) else {
            return;
        };
        let connection = (packet.from, packet.to);
        let first = |packet: &Packet| (packet.from, packet.to) == connection;
        let at = self
            .cluster
            .network
            .iter()
            .position(first)
            .expect("it is there");
        let packet = self.cluster.network.remove(at).expect("it is there");
        let (from, to) = connection;
        if self.cluster.nodes[&to].raft.is_none() || self.cluster.cut.contains(&connection) {
            return;
        }
        if !self.is_expressible(to, &packet.message, from) || self.is_superseded(&packet) {
            return;
        }
        if let Some(Some((name, message))) = self.translated.remove(&packet.serial) {
            self.event(&format!("Receive{name}"), to, self.view(to), Some(message));
        }
        if self.goes_back(to, &packet) {
            self.sent.remove(&(to, from));
        }
        self.call(to, |cluster| cluster.arrive(packet));
    }

    /// Returns whether the specification can express this arrival.
    ///
    /// There are two exceptions. The first is a message that has no equivalent in etcd and brings a new term. The
    /// second is a vote request that a voter refuses only because it already follows a leader of that term. Voters in
    /// etcd and Quorate remember their leader, but voters in the specification do not.
    fn is_expressible(&self, to: NodeId, message: &Message, from: NodeId) -> bool {
        let raft = self.cluster.raft(to.0);
        match message.body {
            Body::Vote { .. } => {
                let follows = raft.leader().is_some_and(|leader| leader != from);
                !(follows && message.term == raft.term() && raft.vote().is_none())
            }
            Body::VoteReply { .. }
            | Body::Append(_)
            | Body::AppendReply(_)
            | Body::Snapshot { .. } => true,
            _ => message.term <= raft.term(),
        }
    }

    /// Returns whether this packet, a possibly outdated rejection, makes the leader resend entries.
    fn goes_back(&self, leader: NodeId, packet: &Packet) -> bool {
        let node = &self.cluster.nodes[&leader];
        let next = |raft: &Raft| {
            let peer = raft.peers().find(|peer| peer.node == packet.from);
            peer.map(|peer| peer.next)
        };
        let mut stepped = self.cluster.raft(leader.0).clone();
        let before = next(&stepped);
        stepped.step(
            packet.from,
            &packet.message,
            self.cluster.now,
            &node.liveness,
        );
        next(&stepped).is_some_and(|after| Some(after) < before)
    }

    /// Returns whether this packet is an acknowledgement and another one follows on the same
    /// connection. The earlier one may have been sent before the disk write completed, which etcd's
    /// followers never do.
    fn is_superseded(&self, packet: &Packet) -> bool {
        let accepts = |packet: &Packet| match &packet.message.body {
            Body::AppendReply(reply) => matches!(reply.outcome, AppendOutcome::Accepted { .. }),
            _ => false,
        };
        let connection = (packet.from, packet.to);
        let mut later = self.cluster.network.iter();
        accepts(packet) && later.any(|later| (later.from, later.to) == connection && accepts(later))
    }

    /// Delivers all acknowledgements that are in flight to or from `id`.
    fn flush(&mut self, id: NodeId) {
        let acknowledges = |packet: &Packet| {
            (packet.from == id || packet.to == id)
                && matches!(packet.message.body, Body::AppendReply(_))
        };
        while let Some(at) = self.cluster.network.iter().position(acknowledges) {
            self.deliver(at);
        }
    }

    pub(crate) fn crash(&mut self, id: NodeId) {
        self.flush(id);
        let commit = self.cluster.raft(id.0).commit();
        self.cluster.nodes.get_mut(&id).expect("known").disk.commit = commit;
        self.cluster.crash(id);
        self.sent.retain(|(from, to), _| *from != id && *to != id);
    }

    pub(crate) fn start(&mut self, id: NodeId) {
        // Messages to a stopped node are lost.
        self.cluster.network.retain(|packet| packet.to != id);
        let waiting = self.cluster.network.len();
        self.sent.retain(|(from, to), _| *from != id && *to != id);
        self.cluster.start(id, Damage::None).expect("a sound disk");
        self.event("InitState", id, self.view(id), None);
        self.resume(waiting);
    }

    pub(crate) fn sever(&mut self, one: NodeId, other: NodeId) {
        for id in [one, other] {
            if self.cluster.nodes[&id].raft.is_some() {
                self.flush(id);
            }
        }
        self.cluster.sever(one, other);
    }

    pub(crate) fn heal(&mut self) {
        let cut = self.cluster.cut.clone();
        let open = |packet: &Packet| !cut.contains(&(packet.from, packet.to));
        self.cluster.network.retain(open);
        let waiting = self.cluster.network.len();
        self.sent.retain(|connection, _| !cut.contains(connection));
        self.cluster.heal();
        self.resume(waiting);
    }

    /// Records the messages that nodes have sent because connections were reopened.
    fn resume(&mut self, waiting: usize) {
        // Unrequested acknowledgements are dropped: etcd's followers send none.
        let fresh = self.cluster.network.split_off(waiting);
        let is_kept = |packet: &Packet| !matches!(packet.message.body, Body::AppendReply(_));
        self.cluster
            .network
            .extend(fresh.into_iter().filter(is_kept));
        for id in self.cluster.alive() {
            let lines = self.lines.len();
            let view = self.view(id);
            self.sends(id, view, waiting);
            if self.lines.len() > lines {
                self.event("Ready", id, view, None);
            }
        }
    }

    /// Delivers all packets in flight.
    pub(crate) fn settle(&mut self) {
        while !self.cluster.network.is_empty() {
            self.deliver(0);
        }
    }
}

/// Returns an etcd message with the given kind, term, nodes and index. All other fields are zero.
fn plain(kind: &str, term: u64, from: NodeId, to: NodeId, index: u64) -> Value {
    json!({
        "type": kind,
        "term": term,
        "from": from.to_string(),
        "to": to.to_string(),
        "entries": 0,
        "logTerm": 0,
        "index": index,
        "commit": 0,
        "vote": "0",
        "reject": false,
        "rejectHint": 0,
    })
}
