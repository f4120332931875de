//! Checks that health reports are truthful: while `status` says healthy or `/ready` answers 200,
//! writes succeed.
//!
//! - The production code in `admin` computes the reports from the cores' own status pages.
//! - The check watches the clients' writes. A write counts as waiting only while its client has unimpaired links to
//!   all nodes. The write's waiting time is reset whenever its group applies a command.
//! - The waiting time is also reset once a new leader has kept its quorum for a while. The cluster was
//!   then really healthy, even if the client was still waiting for a timeout at another node. Without
//!   this rule, two outages that are each too short to be reported would count as one.
//! - A report cannot react instantly. It may be wrong for two stall timeouts plus two seconds, where
//!   the stall timeout is the time after which a replica reports a stall. That is 8 s, unless the
//!   election timeout exceeds a second.

use std::collections::BTreeMap;

use admin::cluster::{self, Cluster, Page, Silence};
use admin::readiness::Readiness;
use machine::ids::Term;
use raft::effects::Role;
use shard::clock::Clock;
use shard::metrics::report::CoreReport;

use crate::machine::is_write;
use crate::node::Node;
use crate::verdict::{Broken, Scope};
use crate::world::World;

const SECOND: u64 = 1_000_000_000;

/// The health reports so far and the writes that are waiting. There is one per world.
#[derive(Default)]
pub(crate) struct HealthJudge {
    next_at: u64,
    /// The admin port of each running process, by node.
    ports: BTreeMap<usize, Port>,
    /// The time since which each cluster has been healthy without a break.
    healthy_since: BTreeMap<usize, u64>,
    /// The waiting writes, by client and group.
    waiting: BTreeMap<(usize, Scope), Wait>,
}

/// The period for which a write has been waiting while its group has applied no command.
#[derive(Clone, Copy)]
struct Wait {
    since: u64,
    /// The bytes of commands that the group had applied when the wait began.
    agreed_bytes: u64,
    /// The highest term that had a leader when the wait began.
    term: Option<Term>,
    /// The present leader's term, and the time since which it is known to have committed an entry.
    leader: Option<(Term, u64)>,
}

impl Wait {
    fn begin(now: u64, agreed_bytes: u64, term: Option<Term>) -> Self {
        Self {
            since: now,
            agreed_bytes,
            term,
            leader: term.map(|term| (term, now)),
        }
    }

    /// Returns the wait so far, or `fresh` (a wait that begins now) if the group has made progress.
    ///
    /// Progress is a newly applied command, or a new leader that has lasted 1.5 election timeouts. Such a leader must
    /// have had a quorum, because a leader without one steps down after about one timeout.
    fn continued(mut self, fresh: Self, election_timeout: u64) -> Self {
        if self.leader.map(|(term, _)| term) != fresh.term {
            self.leader = fresh.leader;
        }
        let has_recovered = self.leader.is_some_and(|(term, since)| {
            Some(term) > self.term && fresh.since - since >= election_timeout * 3 / 2
        });
        match has_recovered || self.agreed_bytes != fresh.agreed_bytes {
            true => fresh,
            false => self,
        }
    }
}

#[derive(Default)]
struct Port {
    reports: Vec<CoreReport>,
    readiness: Readiness,
    ready_since: Option<u64>,
}

impl HealthJudge {
    /// Forgets the admin port of a process that has ended. The end of the process also interrupts its
    /// cluster's healthy period.
    pub(crate) fn forget(&mut self, node: usize, cluster: usize) {
        self.ports.remove(&node);
        self.healthy_since.remove(&cluster);
    }
}

impl World {
    /// Tracks the waiting writes, and compares them with the health reports once a second.
    pub(crate) fn judge_health(&mut self) -> Result<(), Broken> {
        self.follow_writes();
        if self.now < self.actions.health.next_at {
            return Ok(());
        }
        self.actions.health.next_at = self.now + SECOND;
        self.take_verdicts();
        let judge = &self.actions.health;
        for (&(_, scope), &Wait { since, .. }) in &judge.waiting {
            let nodes = self.nodes_of(scope.cluster);
            let bound = 6 * self.election_timeout(scope.cluster) + 2 * SECOND;
            let is_wrong =
                |from: Option<u64>| from.is_some_and(|from| self.now - from.max(since) > bound);
            let is_ready = |node: &&&Node| {
                is_wrong(
                    judge
                        .ports
                        .get(&node.number)
                        .and_then(|port| port.ready_since),
                )
            };
            let verdict = match nodes.iter().find(is_ready) {
                _ if is_wrong(judge.healthy_since.get(&scope.cluster).copied()) => {
                    "status says healthy".to_owned()
                }
                Some(node) => format!("node {} is ready", node.number),
                None => continue,
            };
            let waited_ms = (self.now - since) / 1_000_000;
            return Err(Broken::Panicked(format!(
                "health is truthful: {scope}: {verdict}, and a write has waited for {waited_ms} ms"
            )));
        }
        Ok(())
    }

    /// Returns whether `status` said healthy at the last check.
    pub(crate) fn has_been_healthy(&self, cluster: usize) -> bool {
        self.actions.health.healthy_since.contains_key(&cluster)
    }

    /// Returns whether `status` says healthy now.
    pub(crate) fn is_healthy(&self, cluster: usize) -> bool {
        self.status(cluster).is_healthy()
    }

    /// Returns whether `status` advises an operator to accept a loss.
    pub(crate) fn is_acceptance_advised(&self, cluster: usize) -> bool {
        (self.status_text(cluster)).contains("`quorate start --accept-loss")
    }

    /// Returns what `quorate status` would print.
    pub(crate) fn status_text(&self, cluster: usize) -> String {
        cluster::render(&self.status(cluster), false)
    }

    fn follow_writes(&mut self) {
        let mut waiting = BTreeMap::new();
        for (number, client) in self.clients.iter().enumerate() {
            let cluster = number / self.plan.clients;
            let request = client.waits_for().filter(|one| is_write(one.operation));
            let Some(scope) = request
                .map(|one| one.scope)
                .filter(|one| one.cluster == cluster)
            else {
                continue;
            };
            let machine = self.nodes.len() + number;
            let is_clear = |from, to| {
                let link = self.network.link(from, to);
                let faults =
                    link.clog_ns + link.bytes_per_second + link.flip_one_in + link.tear_one_in;
                !link.is_cut && faults == 0
            };
            let mut nodes = self.nodes.iter().filter(|node| node.cluster == cluster);
            if nodes.all(|node| is_clear(machine, node.number) && is_clear(node.number, machine)) {
                let agreed_bytes = self.chronicle.agreed_bytes(scope);
                let fresh = Wait::begin(self.now, agreed_bytes, self.led_term(scope));
                let before = self.actions.health.waiting.get(&(number, scope));
                let timeout = self.election_timeout(cluster);
                let wait = before.map_or(fresh, |before| before.continued(fresh, timeout));
                waiting.insert((number, scope), wait);
            }
        }
        self.actions.health.waiting = waiting;
    }

    /// Returns the highest term whose leader has committed an entry and still leads.
    fn led_term(&self, scope: Scope) -> Option<Term> {
        let rafts = self.replicas_of(scope).map(|replica| &replica.raft);
        let leaders = rafts.filter(|raft| {
            raft.role() == Role::Leader && raft.term_at(raft.commit()) == Some(raft.term())
        });
        leaders.map(|raft| raft.term()).max()
    }

    fn take_verdicts(&mut self) {
        let now = self.now;
        for node in &self.nodes {
            let port = self.actions.health.ports.entry(node.number).or_default();
            if !answers(node, now) {
                port.ready_since = None;
                continue;
            }
            let clock = node.clock.at(now);
            port.reports
                .resize_with(node.cores.len(), CoreReport::default);
            for (core, report) in node.cores.iter().zip(&mut port.reports) {
                core.shard.report(report, clock.now(), clock.wall());
            }
            port.readiness
                .take(&port.reports, clock.now().0, clock.wall());
            port.ready_since = port
                .readiness
                .is_ready()
                .then(|| port.ready_since.unwrap_or(now));
        }
        for cluster in 0..self.plan.asked.topology.clusters.len() {
            let is_healthy = self.is_healthy(cluster);
            let healthy_since = &mut self.actions.health.healthy_since;
            if is_healthy {
                healthy_since.entry(cluster).or_insert(now);
            } else {
                healthy_since.remove(&cluster);
            }
        }
    }

    /// Returns what `quorate status` reports when it is given all nodes of a cluster.
    fn status(&self, cluster: usize) -> Cluster {
        let query = |node: &Node| {
            let clock = node.clock.at(self.now);
            let page = |core: &crate::node::Core| {
                let json = core.shard.status_page(0, clock.now(), clock.wall());
                Page::parse(&json).expect("a core's status can be read")
            };
            let pages = answers(node, self.now).then(|| node.cores.iter().map(page).collect());
            (node.number.to_string(), pages.ok_or_else(Silence::default))
        };
        cluster::judge(&Vec::from_iter(
            self.nodes_of(cluster).into_iter().map(query),
        ))
    }
}

const fn answers(node: &Node, now: u64) -> bool {
    !node.cores.is_empty() && node.paused_until <= now
}

#[test]
fn only_a_new_leader_that_keeps_its_quorum_ends_an_outage() {
    // Each digit is the leader's term in one second, or 0 without a leader.
    let began = |terms: &str| {
        let fresh = (0..).zip(terms.bytes()).map(|(second, digit)| {
            let term = (digit > b'0').then_some(Term(digit.into()));
            Wait::begin(second * SECOND, 0, term)
        });
        let wait = fresh.reduce(|wait, fresh| wait.continued(fresh, SECOND));
        wait.map(|wait| wait.since / SECOND)
    };
    assert_eq!(began("1000222000"), Some(6));
    assert_eq!(began("1022033044"), Some(0));
    assert_eq!(began("1111111111"), Some(0));
}
