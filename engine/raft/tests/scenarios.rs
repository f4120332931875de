//! The interpreter for scenario scripts, which are text files named after the behaviour that they
//! test.
//!
//! A script lists commands, each followed by `----` and its expected output. All invariants are
//! checked after every step. `QUORATE_REWRITE=1` writes the actual output back into the files, so
//! review the difference before you keep it.
//!
//! ```text
//! cluster nodes=3 [learners=(..)] [election=n commit=n]
//!         [nocheckquorum] [noprevote] [inflight=n] [entries=n] [bytes=n] [append=n]
//!         [uncommitted=n] [uncommittedbytes=n]
//! elect | campaign N | pass TENTHS | settle [most=n] [skip=N] | deliver N.. [most=n]
//! drop [N..] | reverse | complete N.. [most=n] | sent
//! propose N [count] | read N | reads N | ask N.. | transfer FROM TO
//! change N vI lI rI [transition=..] | leave N | add N | sizes N election=n commit=n
//! crash N | start N [damage=entries|votes] [known=end] | forget N index | unreadable N index
//! suspect N | losevotes N | isolate N | sever N M | heal | compact N
//! state [N..] | peers N | members N | quiet
//! ```

use std::path::Path;

use machine::ids::{Index, NodeId};
use raft::change::{Change, Transition};
use raft::config::{Config, Damage};
use raft::membership::{Kind, Membership, Place};
use raft::progress::Flow;
use raft::quorum::Quorum;
use raft::quorum_read::QuorumRead;
use raft::requests::MembershipChange;

use crate::cluster::{Cluster, TIMEOUT, config, role_name};
use crate::datadriven::{Directive, parse, texts};
use crate::peers_quorum::print;

struct Scenario {
    cluster: Cluster,
    founders: Option<Membership>,
    setup: Directive,
}

/// Formats a result as `ok`, or as `refused:` with the error's text.
fn show<T, E: core::fmt::Display>(result: Result<T, E>) -> String {
    match result {
        Ok(_) => "ok".into(),
        Err(error) => format!("refused: {error}"),
    }
}

fn adjust(config: &mut Config, setup: &Directive) {
    let has = |flag: &str| setup.plain.iter().any(|word| word == flag);
    config.check_quorum = !has("nocheckquorum");
    config.pre_vote = !has("noprevote");
    if let Some(inflight) = setup.number("inflight") {
        config.max_inflight_messages = inflight;
    }
    if let Some(uncommitted) = setup.number("uncommitted") {
        config.max_uncommitted_entries = uncommitted as u64;
    }
    if let Some(bytes) = setup.number("uncommittedbytes") {
        config.max_uncommitted_bytes = bytes as u64;
    }
    if let Some(entries) = setup.number("entries") {
        config.max_inflight_entries = entries as u32;
    }
    if let Some(bytes) = setup.number("bytes") {
        config.max_inflight_bytes = bytes as u64;
        config.max_append_bytes = 8;
    }
    if let Some(entries) = setup.number("append") {
        config.max_append_entries = entries as u32;
    }
}

impl Scenario {
    fn run(&mut self, directive: &Directive) -> String {
        let ids: Vec<NodeId> = directive.numbers().into_iter().map(NodeId).collect();
        let cluster = &mut self.cluster;
        match directive.command.as_str() {
            "cluster" => self.found(directive),
            "elect" => {
                let leader = cluster.elect();
                return format!("node {leader} leads term {}", cluster.raft(leader.0).term());
            }
            "campaign" => cluster.mutate(ids[0], |raft, now, _| raft.campaign(now)),
            "pass" => cluster.pass(u64::from(directive.numbers()[0]) * TIMEOUT / 10),
            "settle" => return self.settle(directive),
            "deliver" => self.deliver(&ids, directive.number("most")),
            "reverse" => cluster.network.make_contiguous().reverse(),
            "sent" => return format!("{} in all", cluster.sent),
            "ask" => return self.quorum_read(&ids),
            "drop" => {
                let all = ids.is_empty();
                cluster
                    .network
                    .retain(|packet| !all && !ids.contains(&packet.to));
            }
            "complete" => {
                let most = directive.number("most").unwrap_or(usize::MAX);
                for id in ids {
                    (0..most)
                        .take_while(|_| cluster.complete(id))
                        .for_each(drop);
                }
            }
            "propose" => return self.propose(ids[0], directive),
            "read" => return show(cluster.mutate(ids[0], |raft, now, _| raft.read(now))),
            "reads" => return self.reads(ids[0]),
            "transfer" => {
                return show(cluster.mutate(ids[0], |raft, now, _| raft.transfer(ids[1], now)));
            }
            "change" => return self.change(ids[0], directive),
            "leave" => return show(cluster.mutate(ids[0], |raft, _, _| raft.leave_joint())),
            "sizes" => return self.sizes(ids[0], directive),
            "add" => self.add(ids[0]),
            "crash" => cluster.crash(ids[0]),
            "start" => self.start(ids[0], directive),
            "suspect" => cluster.mutate(ids[0], |raft, _, _| raft.suspect_memory()),
            "losevotes" => cluster.mutate(ids[0], |raft, now, _| raft.lose_votes(now)),
            "forget" => self.forget(ids[0], Index(u64::from(directive.numbers()[1]))),
            "unreadable" => self.lose(ids[0], Index(u64::from(directive.numbers()[1]))),
            "isolate" => cluster.isolate(ids[0]),
            "sever" => cluster.sever(ids[0], ids[1]),
            "heal" => cluster.heal(),
            "compact" => cluster.compact(ids[0]),
            "state" => return self.state(&ids),
            "peers" => return self.peers(ids[0]),
            "members" => return self.members(ids[0]),
            "quiet" => return self.quiet(),
            other => panic!("unknown command {other}"),
        }
        "ok".into()
    }

    fn found(&mut self, directive: &Directive) {
        self.setup = directive.clone();
        let count = directive.number("nodes").expect("nodes=n") as u32;
        let learners = directive.ids("learners");
        let kind = |id: u32| match learners.contains(&u64::from(id)) {
            true => Kind::Learner,
            false => Kind::Voter,
        };
        let members: Vec<_> = (1..=count)
            .map(|id| (NodeId(id), kind(id), Place::default()))
            .collect();
        let voters = members.iter().filter(|(_, kind, _)| kind.votes()).count();
        let quorum = directive.number("election").map(|election| {
            let commit = directive.number("commit").expect("commit=n");
            Quorum::new(voters, election, commit, election).expect("sound sizes")
        });
        let membership = Membership::new(members, quorum).expect("members");
        for id in 1..=count {
            let mut config = config(id);
            adjust(&mut config, directive);
            self.cluster.add(config, &membership);
        }
        self.founders = Some(membership);
    }

    /// Makes the payload of one entry unreadable, so that the node cannot send it to others.
    fn lose(&mut self, id: NodeId, index: Index) {
        let node = self.cluster.nodes.get_mut(&id).expect("known");
        node.unreadable = Some(index);
    }

    fn add(&mut self, id: NodeId) {
        let mut config = config(id.0);
        adjust(&mut config, &self.setup);
        let founders = self.founders.as_ref().expect("a cluster");
        self.cluster.add(config, founders);
    }

    /// Delivers messages and completes disk writes until the group is idle. The argument `most`
    /// limits the messages, and `skip` names a node whose writes stay pending.
    fn settle(&mut self, directive: &Directive) -> String {
        let most = directive.number("most").unwrap_or(usize::MAX);
        let skipped = directive.number("skip").map(|id| NodeId(id as u32));
        format!("{} messages", self.cluster.settle_within(most, skipped))
    }

    /// Runs a quorum read that queries these nodes in order, until it has enough answers.
    fn quorum_read(&self, ids: &[NodeId]) -> String {
        let mut read = QuorumRead::new();
        for (position, id) in ids.iter().enumerate() {
            let answer = self.cluster.raft(id.0).read_answer();
            if let Some(index) = answer.and_then(|answer| read.answer(&answer)) {
                return format!("at {index}, after {} answers", position + 1);
            }
        }
        "not enough answers".into()
    }

    fn deliver(&mut self, ids: &[NodeId], most: Option<usize>) {
        let mut left = most.unwrap_or(usize::MAX);
        self.cluster.deliver_where(|packet| {
            let is_wanted = ids.contains(&packet.to) && left > 0;
            left -= usize::from(is_wanted);
            is_wanted
        });
    }

    fn propose(&mut self, id: NodeId, directive: &Directive) -> String {
        let count = directive.numbers().get(1).copied().unwrap_or(1);
        for _ in 0..count {
            if let Err(error) = self.cluster.try_propose(id) {
                return format!("refused: {error}");
            }
        }
        "ok".into()
    }

    fn reads(&mut self, id: NodeId) -> String {
        let node = self.cluster.nodes.get_mut(&id).expect("known");
        let reads = std::mem::take(&mut node.reads);
        if reads.is_empty() {
            return "none answered".into();
        }
        let texts = reads.values().map(|answer| match answer {
            Ok(index) => format!("at {index}"),
            Err(_) => "aborted".into(),
        });
        texts.collect::<Vec<_>>().join(", ")
    }

    fn change(&mut self, id: NodeId, directive: &Directive) -> String {
        let changes = directive.plain[1..].iter().map(|word| {
            let node = NodeId(word[1..].parse().expect("a number"));
            match &word[..1] {
                "v" => Change::voter(node),
                "l" => Change::learner(node),
                "r" => Change::Remove { node },
                other => panic!("unknown change {other}"),
            }
        });
        let transition = match directive.get("transition") {
            Some("simple") => Transition::Simple,
            Some("explicit") => Transition::JointExplicit,
            Some("implicit") => Transition::JointImplicit,
            _ => Transition::Auto,
        };
        let change = MembershipChange {
            changes: changes.collect(),
            quorum: None,
            transition,
        };
        show(
            self.cluster
                .mutate(id, |raft, _, _| raft.change_membership(&change)),
        )
    }

    fn sizes(&mut self, id: NodeId, directive: &Directive) -> String {
        let voters = self.cluster.raft(id.0).membership().quorum().voters();
        let size = |key| directive.number(key).expect("a size");
        match Quorum::new(voters, size("election"), size("commit"), size("election")) {
            Ok(quorum) => show(
                self.cluster
                    .mutate(id, |raft, _, _| raft.change_quorum(quorum)),
            ),
            Err(error) => format!("impossible: {error}"),
        }
    }

    fn start(&mut self, id: NodeId, directive: &Directive) {
        let damage = match directive.get("damage") {
            Some("entries") => Damage::Entries,
            Some("votes") => Damage::Votes,
            _ => Damage::None,
        };
        if directive.get("known") != Some("end") {
            self.cluster
                .nodes
                .get_mut(&id)
                .expect("known")
                .disk
                .lost_end = None;
        }
        self.cluster.start(id, damage).expect("a sound disk");
    }

    /// Removes the entries from `index` on from a node's disk, to simulate data loss.
    fn forget(&mut self, id: NodeId, index: Index) {
        let disk = &mut self.cluster.nodes.get_mut(&id).expect("known").disk;
        disk.lost_end = Some(disk.contents.last_id());
        let contents = &mut disk.contents;
        let keep = index.0.saturating_sub(contents.snapshot.index.0 + 1);
        contents.entries.truncate(keep as usize);
    }

    fn state(&self, ids: &[NodeId]) -> String {
        let mut text = String::new();
        for (id, node) in &self.cluster.nodes {
            if !ids.is_empty() && !ids.contains(id) {
                continue;
            }
            let Some(raft) = &node.raft else {
                text += &format!("{id}: down\n");
                continue;
            };
            let role = role_name(raft.role());
            let leader = raft
                .leader()
                .map_or("nobody".into(), |leader| leader.to_string());
            let damage = match raft.damage() {
                Damage::None => "",
                Damage::Entries => " lost entries",
                Damage::Votes => " lost votes",
            };
            text += &format!(
                "{id}: {role} of {leader} term {} log {}..{} durable {} commit {} applied {}{damage}\n",
                raft.term(),
                raft.first_index(),
                raft.last_index(),
                raft.durable(),
                raft.commit(),
                node.applied.len(),
            );
        }
        text.trim_end().to_string()
    }

    fn peers(&self, id: NodeId) -> String {
        let peers = self.cluster.raft(id.0).peers().map(|peer| {
            let flow = match peer.flow {
                Flow::Probe => "probe".into(),
                Flow::Replicate => "replicate".into(),
                Flow::Snapshot(index) => format!("snapshot {index}"),
            };
            let damaged = if peer.damaged { " damaged" } else { "" };
            let (node, matched, inflight) = (peer.node, peer.matched, peer.inflight);
            format!("{node}: {flow} matched {matched} inflight {inflight}{damaged}")
        });
        peers.collect::<Vec<_>>().join("\n")
    }

    fn members(&self, id: NodeId) -> String {
        let membership = self.cluster.raft(id.0).membership();
        let sizes = |quorum: Quorum| format!("{}/{}", quorum.election(), quorum.commit());
        let outgoing = membership
            .outgoing_quorum()
            .map_or(String::new(), |q| format!("&&{}", sizes(q)));
        format!(
            "{} sizes={}{outgoing}",
            print(membership),
            sizes(membership.quorum())
        )
    }

    /// Returns `yes` if no timer is set and no message is in flight, and otherwise lists what is
    /// pending.
    fn quiet(&self) -> String {
        let awake: Vec<String> = self
            .cluster
            .nodes
            .iter()
            .filter(|(_, node)| node.raft.is_some() && node.wake.is_some())
            .map(|(id, _)| id.to_string())
            .collect();
        let waiting = self.cluster.network.len();
        if awake.is_empty() && waiting == 0 {
            return "yes".into();
        }
        format!("no: {waiting} messages, awake: {}", awake.join(" "))
    }
}

/// Runs a script, and returns its text with the actual output in place of the expected output.
fn run(text: &str) -> String {
    let mut scenario = Scenario {
        cluster: Cluster::empty(),
        founders: None,
        setup: Directive::default(),
    };
    let lines: Vec<&str> = text.lines().collect();
    let mut result = String::new();
    let mut from = 0;
    for directive in parse(text) {
        // Copy the comments and the command unchanged.
        for line in &lines[from..directive.line] {
            result += line;
            result.push('\n');
        }
        let shown = scenario.run(&directive);
        result += "----\n";
        result += &shown;
        result.push('\n');
        from = directive.line + 1 + directive.expected.len();
    }
    result
}

/// Runs the scenario with this file name and compares its output. With `QUORATE_REWRITE`, it first
/// writes the output into the file.
pub(crate) fn check(name: &str) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios");
    let path = folder.join(format!("{name}.txt"));
    let text = std::fs::read_to_string(&path).expect("a readable file");
    let shown = format!("{}\n", run(&text).trim_end());
    if std::env::var_os("QUORATE_REWRITE").is_some() {
        std::fs::write(&path, &shown).expect("writable");
    }
    println!("{shown}");
    let text = std::fs::read_to_string(&path).expect("a readable file");
    assert!(shown == text, "{name} shows something else, see above");
}

/// Each scenario must begin with a comment that states its rule, because `docs/internals/architecture.md` refers to
/// these comments as the list of rules.
#[test]
fn every_scenario_begins_with_its_rule() {
    let scenarios = texts(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios"));
    assert!(scenarios.len() > 50, "{}", scenarios.len());
    for (name, text) in scenarios {
        assert!(text.starts_with("# "), "{name}");
    }
}
