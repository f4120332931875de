//! The world, a discrete-event simulation of nodes, network, disks, clocks and clients.
//!
//! - The seed determines the order of events that are due at the same instant.
//! - A *turn* is one pass of a core's event loop. Anything that arrives during a turn is handled in the
//!   next.
//! - The checkers run after every turn, and the first violation ends the run.

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};

use raft::membership::Membership;
use shard::group::replica::Replica;
use shard::limits;
use shard::shard::NextTurn;
use wal::archive::memory::MemoryStore;
use wal::device::memory::{Fault, MemoryDisk};

use crate::actions::{self, Actions};
use crate::bit_rot::RottenChapter;
use crate::chance::Chance;
use crate::chronicle::{Chronicle, Flaw};
use crate::client::{Client, ClientSetup};
use crate::clock::NodeClock;
use crate::counted::Counted;
use crate::coverage::{Coverage, sometimes};
use crate::damage::{FolderCopy, SilentCorruption};
use crate::faults::{Kind, Undo};
use crate::history::History;
use crate::horizon_judge::disk_limit;
use crate::judges::Judges;
use crate::network::{Machine, Network};
use crate::node::{self, Ending, Node};
use crate::node_cores::NodeCores;
use crate::object_store::SimObjectStore;
use crate::plan::Plan;
use crate::rosters::Rosters;
use crate::sealed_judges::{self, SealedJudges};
use crate::stack::{Actor, Stack};
use crate::trace::{Event, Trace, What, Who};
use crate::traits::Trait;
use crate::verdict::{Broken, Scope};
use crate::workloads::RequestSource;

const MILLISECOND: u64 = 1_000_000;
/// The minimum interval between two comparisons of all logs.
const LOGS_NS: u64 = 400 * MILLISECOND;

/// The interval at which the operator follows up on membership changes.
const OPERATOR_NS: u64 = 250 * MILLISECOND;

/// An event in the queue. The type is kept small, because the heap moves events often.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Due {
    /// Something arrived at a core.
    Turn(u32, u16),
    /// A core's alarm: its timer may be due.
    Timer(u32, u16),
    /// Something arrived at a client, or its timer is due.
    Client(u32),
    /// The next fault.
    Fault,
    /// The scheduled action with this number ends or continues a fault.
    Undo(u32),
    /// All logs are compared.
    Logs,
    /// The operator follows up on membership changes.
    Operator,
    /// An actor of the production stack takes a turn.
    Stack(Actor),
    /// The operator's actions on nodes take a step.
    Actions,
}

/// A run in progress.
pub struct World {
    /// The parameters of the run.
    pub plan: Plan,
    /// The trace of all events.
    pub trace: Trace,
    /// The log of all applied entries.
    pub chronicle: Chronicle,
    /// The clients' requests and their outcomes.
    pub history: History,
    /// The network.
    pub network: Network,
    /// The nodes of all clusters.
    pub nodes: Vec<Node>,
    /// The clients of all clusters.
    pub clients: Vec<Client>,
    /// The checks of Raft's invariants.
    pub judges: Judges,
    /// The checks of truncated entries.
    pub sealed_judges: SealedJudges,
    /// The number of injected faults, by kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// The number of turns of all cores.
    pub turns: u64,
    /// The memory of the process that came closest to its budget: its use in permille of the budget,
    /// its use in bytes, and the budget.
    pub memory_max: (u64, u64, u64),
    /// The coverage points that were reached, and under which faults.
    pub coverage: Coverage,
    pub(crate) chance: Chance,
    /// The random stream of the fault that is being injected.
    pub(crate) random: Chance,
    /// The number of faults that were drawn, whether or not they were injected.
    pub struck: u64,
    clients_counted: [u64; 3],
    /// The number of merged segments at the last coverage check.
    joined: u64,
    /// The time at which the nodes were upgraded from an old format level, or 0.
    pub(crate) upgraded_at: u64,
    pub(crate) now: u64,
    pub(crate) cuts: BTreeMap<(Machine, Machine), u32>,
    pub(crate) undos: BTreeMap<u32, Undo>,
    pub(crate) is_calm: bool,
    /// The nodes that count as damaged, because they may have lost data from their disks.
    pub(crate) suspects: BTreeSet<usize>,
    /// The damaged nodes whose logs keep the damage permanently.
    pub(crate) scarred: BTreeSet<usize>,
    /// The clusters that are exempt from further damage, because any good copy in them may be the
    /// last.
    pub(crate) scattered: BTreeSet<usize>,
    /// The nodes for which the watermarks file may be the only evidence of a data loss. That file
    /// records how far the log was durable.
    pub(crate) remembering: BTreeSet<usize>,
    /// The bits that were flipped on the disks of running nodes.
    pub(crate) rotting: Vec<SilentCorruption>,
    /// The chapters in which bits were flipped.
    pub(crate) rotten_chapters: Vec<RottenChapter>,
    /// The copies of disks that wait for a rollback, by the number of the fault.
    pub(crate) aside: BTreeMap<u64, FolderCopy>,
    /// Recently requested configurations.
    pub(crate) granted: BTreeMap<Scope, VecDeque<Membership>>,
    /// The target configurations of the groups with membership changes.
    pub(crate) rosters: Rosters,
    /// Gateways, payers and operators, in worlds that run the production stack.
    pub(crate) stack: Option<Box<Stack>>,
    pub(crate) actions: Actions,
    undone: u32,
    /// The pending events, ordered by time, then by a random tie-breaker, then by insertion.
    queue: BinaryHeap<Reverse<(u64, u64, Due)>>,
    tie_breaker: Chance,
    sequence: u32,
    incarnation: u64,
    wakes: Vec<(u64, usize)>,
    timers: Vec<u64>,
    /// Replicas that a turn touched.
    touched: Vec<u32>,
}

impl World {
    /// Builds the world of a plan and starts its nodes.
    ///
    /// # Errors
    /// Fails if a process cannot be started.
    pub fn new(plan: Plan) -> Result<Self, Broken> {
        transaction::sequence::split_small_requests(!plan.has(Trait::WholeRequests));
        let topology = &plan.asked.topology;
        let clients = topology.clusters.len() * plan.clients;
        let network = Network::new(topology.nodes() + clients, plan.seed);
        let mut world = Self {
            trace: Trace::default(),
            chronicle: Chronicle::default(),
            history: History::default(),
            network,
            nodes: Vec::new(),
            clients: Vec::new(),
            judges: Judges::default(),
            sealed_judges: SealedJudges::default(),
            faults: BTreeMap::new(),
            turns: 0,
            memory_max: (0, 0, 0),
            coverage: Coverage::default(),
            chance: Chance::named(plan.seed, "world"),
            random: Chance::named(plan.seed, "faults"),
            struck: 0,
            clients_counted: [0; 3],
            joined: 0,
            upgraded_at: 0,
            now: 0,
            cuts: BTreeMap::new(),
            undos: BTreeMap::new(),
            is_calm: false,
            suspects: BTreeSet::new(),
            scarred: BTreeSet::new(),
            scattered: BTreeSet::new(),
            remembering: BTreeSet::new(),
            rotting: Vec::new(),
            rotten_chapters: Vec::new(),
            aside: BTreeMap::new(),
            granted: BTreeMap::new(),
            rosters: Rosters::default(),
            stack: None,
            actions: Actions::default(),
            undone: 0,
            queue: BinaryHeap::new(),
            tie_breaker: Chance::named(plan.seed, "order"),
            sequence: 0,
            incarnation: 0,
            wakes: Vec::new(),
            timers: vec![u64::MAX; clients],
            touched: Vec::new(),
            plan,
        };
        crate::trace::watch(&world.trace);
        world.build();
        world.let_clients_demand();
        world.build_stack();
        world.start_founders()?;
        for client in 0..world.clients.len() {
            world.due(0, Due::Client(client as u32));
        }
        // In a world whose store loses objects, the module `stores` injects the faults instead.
        if !world.plan.has(Trait::StoreLosses) {
            world.due(1_500 * MILLISECOND, Due::Fault);
        }
        world.due(LOGS_NS, Due::Logs);
        world.due(OPERATOR_NS, Due::Operator);
        if world.has_actions() {
            world.due(actions::STEP_NS, Due::Actions);
        }
        Ok(world)
    }

    /// Returns the simulated time in nanoseconds since the start of the run.
    #[must_use]
    pub(crate) fn now(&self) -> u64 {
        self.now
    }

    /// Processes all events up to the simulated time `end`.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn run_until(&mut self, end: u64) -> Result<(), Broken> {
        while let Some((at, due)) = self.next_until(end) {
            self.now = at;
            self.network.advance(at);
            self.happen(due)?;
            self.wake();
        }
        self.now = end;
        self.network.advance(end);
        Ok(())
    }

    /// Takes the next event, if it is due at `end` or before.
    fn next_until(&mut self, end: u64) -> Option<(u64, Due)> {
        let next = self.queue.peek_mut()?;
        let at = next.0.0;
        if at > end {
            return None;
        }
        let Reverse((_, _, due)) = PeekMut::pop(next);
        Some((at, due))
    }

    // ---- Building.

    fn build(&mut self) {
        let plan = self.plan.clone();
        let topology = &plan.asked.topology;
        let mut chance = Chance::named(plan.seed, "nodes");
        let mut sites: Vec<usize> = Vec::new();
        for (number, cluster) in topology.clusters.iter().enumerate() {
            let first = self.nodes.len();
            let members: Vec<Machine> = (first..first + cluster.sites.len()).collect();
            let object_store =
                (plan.has_store).then(|| SimObjectStore::of_cluster(&plan, number as u64));
            let election_ns = plan.election_ns.max(6 * topology.widest_ns(cluster));
            for (at, site) in cluster.sites.iter().enumerate() {
                sites.push(*site);
                let node = self.nodes.len();
                let clock = NodeClock {
                    start_ns: chance.magnitude(1, 1 << 50),
                    fast_ppm: chance.pick(&[0, 20, 200, 2_000]),
                    wall_ahead_ns: i64::try_from(chance.below(100 * MILLISECOND)).expect("small"),
                };
                let mut disk = |core: u16| self::disk(&plan, &mut chance, node, core);
                self.nodes.push(Node {
                    number: node,
                    cluster: number,
                    id: machine::ids::NodeId(at as u32 + 1),
                    members: members.clone(),
                    founders: cluster.founders(),
                    groups: plan.founding_groups(number),
                    founding_groups: plan.founding_groups(number),
                    clock,
                    clock_wrong_at: u64::MAX,
                    disks: (0..plan.cores).map(&mut disk).collect(),
                    stores: (0..plan.cores)
                        .map(|core| store(&plan, node, core))
                        .collect(),
                    object_store: object_store.clone(),
                    previous_store: None,
                    known_store: None,
                    founding: Default::default(),
                    disk_limit: disk_limit(&plan, node),
                    cores: Vec::new(),
                    paused_until: 0,
                    frozen_at: None,
                    slow_ns: 0,
                    may_stop: false,
                    may_misread: false,
                    is_full: false,
                    old_level: plan.old_level(),
                    flaw: if at == 1 {
                        plan.asked.planted.flaw
                    } else {
                        Flaw::None
                    },
                    election_ns,
                    flags: actions::Flags::default(),
                    cluster_number: node::cluster_id(number),
                    is_erased: false,
                    uploader: None,
                });
            }
        }
        self.build_clients(&mut sites);
        self.build_links(&sites);
    }

    fn build_clients(&mut self, sites: &mut Vec<usize>) {
        let plan = &self.plan;
        let topology = &plan.asked.topology;
        for (number, cluster) in topology.clusters.iter().enumerate() {
            let members = self.nodes_of(number)[0].members.clone();
            for nth in 0..plan.clients {
                let client = self.clients.len();
                sites.push(cluster.sites[nth % cluster.sites.len()]);
                let setup = ClientSetup {
                    number: client,
                    cluster_id: node::cluster_id(number),
                    place: self.nodes.len() * usize::from(plan.cores_max()) + client,
                    machine: self.nodes.len() + client,
                    nodes: members.clone(),
                    cores: plan.cores,
                    think_ns: plan.think_ns,
                    slack_ns: 4 * topology.widest_ns(cluster),
                    roaming_permille: plan.roaming_permille,
                    requests_max: plan.asked.requests_max.unwrap_or(u64::MAX),
                    stutters: plan.asked.planted.stutter,
                };
                let workload =
                    RequestSource::new(plan.model(), client, number, cluster.groups, plan.seed);
                let mut client = Client::new(setup, workload, &self.network, plan.seed, 0);
                client.cores = NodeCores::of(plan);
                self.clients.push(client);
            }
        }
    }

    fn build_links(&self, sites: &[usize]) {
        let topology = &self.plan.asked.topology;
        for (from, one) in sites.iter().enumerate() {
            for (to, other) in sites.iter().enumerate() {
                let way = if from == to {
                    0
                } else {
                    topology.way_ns(*one, *other)
                };
                self.network.change(from, to, |link| {
                    let longer = way * self.plan.asked.planted.longer_ways_permille / 1000;
                    link.delay_ns = way + longer;
                    link.jitter_ns = way * self.plan.jitter_permille / 1000;
                });
            }
        }
    }

    // ---- Events.

    fn due(&mut self, at: u64, due: Due) {
        self.sequence = self
            .sequence
            .checked_add(1)
            .expect("a run has fewer events");
        let lot = self.tie_breaker.roll() << 32 | u64::from(self.sequence);
        self.queue.push(Reverse((at, lot, due)));
    }

    fn happen(&mut self, due: Due) -> Result<(), Broken> {
        match due {
            Due::Turn(node, core) => self.turn(node as usize, core),
            Due::Timer(node, core) => {
                let (node, now) = (node as usize, self.now);
                let Some(running) = self.nodes[node].cores.get_mut(usize::from(core)) else {
                    return Ok(());
                };
                if running.alarm == now {
                    running.alarm = u64::MAX;
                }
                if running.timer == now {
                    return self.turn(node, core);
                }
                self.set_alarm(node, core);
                Ok(())
            }
            Due::Client(client) => {
                let (client, now) = (client as usize, self.now);
                let next = self.clients[client].turn(now, &mut self.history, &self.trace);
                self.alarm(client, next.max(now + 1));
                self.judge_demand(client)
            }
            Due::Fault => self.fault(),
            Due::Undo(number) => match self.undos.remove(&number) {
                Some(undo) => self.undo(undo),
                None => Ok(()),
            },
            Due::Stack(actor) => self.act(actor),
            Due::Logs => self.logs(),
            Due::Actions => {
                self.due(self.now + actions::STEP_NS, Due::Actions);
                self.step_actions()
            }
            Due::Operator => {
                self.tend_rosters();
                self.due(self.now + OPERATOR_NS, Due::Operator);
                Ok(())
            }
        }
    }

    /// Schedules a turn of a client. Turns that were scheduled before stay in the queue.
    pub(crate) fn alarm(&mut self, client: usize, at: u64) {
        if at == u64::MAX || self.timers[client] == at {
            return;
        }
        self.timers[client] = at;
        self.due(at, Due::Client(client as u32));
    }

    /// Schedules a turn of an actor of the production stack.
    pub(crate) fn act_at(&mut self, at: u64, actor: Actor) {
        self.due(at, Due::Stack(actor));
    }

    /// Returns the network endpoint of a node's gateway and services. These endpoints follow those
    /// of the clients.
    pub(crate) fn services_endpoint(&self, node: usize) -> usize {
        self.nodes.len() * usize::from(self.plan.cores_max()) + self.clients.len() + node
    }

    /// Schedules turns for the network's wake-ups.
    pub(crate) fn wake(&mut self) {
        let mut wakes = std::mem::take(&mut self.wakes);
        self.network.take_wakes(&mut wakes);
        let cores = usize::from(self.plan.cores_max());
        for (at, endpoint) in wakes.drain(..) {
            let node = endpoint / cores;
            if node < self.nodes.len() {
                self.due(at, Due::Turn(node as u32, (endpoint % cores) as u16));
            } else if let Some(node) = endpoint.checked_sub(self.services_endpoint(0)) {
                self.wake_services(node, at);
            } else {
                let client = endpoint - self.nodes.len() * cores;
                self.due(at, Due::Client(client as u32));
            }
        }
        self.wakes = wakes;
    }

    fn turn(&mut self, number: usize, core: u16) -> Result<(), Broken> {
        let now = self.now;
        let node = &mut self.nodes[number];
        let Some(running) = node.cores.get_mut(usize::from(core)) else {
            return Ok(());
        };
        let free_at = running.free_at.max(node.paused_until);
        if free_at > now {
            if !running.is_deferred {
                running.is_deferred = true;
                self.due(free_at, Due::Turn(number as u32, core));
            }
            return Ok(());
        }
        let (least, most) = self.plan.turn_ns;
        let takes = self.chance.between(least, most) + node.slow_ns;
        running.is_deferred = false;
        running.free_at = now + takes;
        let failed = running.writes_failed;
        self.chronicle.is_now(now);
        let (next, wants) = node.turn(core, now);
        let fails = node.cores[usize::from(core)].writes_failed > failed;
        self.turns += 1;
        self.trace.mix(now ^ (number as u64) << 48);
        let judged = node.judged(core);
        let running = &mut node.cores[usize::from(core)];
        self.touched.clear();
        running.shard.take_touched(&mut self.touched);
        if !self.touched.is_empty() {
            self.touched.sort_unstable();
            let (replicas, touched) = (running.shard.replicas(), self.touched.iter());
            self.judges.turned(
                judged,
                touched.map(|slot| &replicas[*slot as usize]),
                now,
                &self.trace,
                &mut self.coverage,
            )?;
        }
        if let Some(broken) = self.chronicle.take_broken() {
            return Err(broken);
        }
        if fails && next != NextTurn::Stop {
            return Err(Broken::WentOn { node: number, core });
        }
        if next == NextTurn::Stop {
            if !node.may_stop {
                return Err(Broken::Stopped { node: number, core });
            }
            sometimes!(self.coverage, DiskFailed, now);
            self.end(number, Ending::Stopped, "its disk failed");
            return Ok(());
        }
        running.timer = if wants == u64::MAX {
            u64::MAX
        } else {
            wants.max(now + takes)
        };
        self.set_alarm(number, core);
        self.wake_uploader(number);
        while let Some(scope) = self.judges.elected.pop() {
            self.logs_of(scope)?;
        }
        Ok(())
    }

    /// Schedules an event for the core's timer, unless an earlier one is already in the queue.
    fn set_alarm(&mut self, number: usize, core: u16) {
        let running = &mut self.nodes[number].cores[usize::from(core)];
        let at = running.timer;
        if at < running.alarm && at > self.now {
            running.alarm = at;
            self.due(at, Due::Timer(number as u32, core));
        }
    }

    // ---- Processes.

    pub(crate) fn start(&mut self, number: usize) -> Result<(), Broken> {
        if self.nodes[number].is_up() || self.nodes[number].is_erased {
            return Ok(());
        }
        self.incarnation += 1;
        let is_up = self.launch(number, self.incarnation)?;
        if let Some(broken) = self.chronicle.take_broken() {
            return Err(broken);
        }
        if !is_up {
            sometimes!(self.coverage, TooFull, self.now);
            self.later(500 * MILLISECOND, Undo::Restart(number));
            return Ok(());
        }
        self.join_pool(number);
        let judged = self.nodes[number].judged(0);
        for core in &self.nodes[number].cores {
            sometimes!(self.coverage, core.has_cut => TornTail, self.now);
            let is_open = |replica: &&Replica| replica.raft.last_index() > replica.applied;
            let open = core.shard.replicas().iter().find(is_open);
            sometimes!(self.coverage, open.is_some() => OpenTail, self.now);
        }
        let replicas = self.nodes[number].replicas();
        let is_scarred = self.scarred.contains(&number) || self.suspects.contains(&number);
        self.judges.restarted(judged, replicas, is_scarred)?;
        if !is_scarred {
            self.no_alarm(number)?;
        }
        self.sealed_judges
            .look(&self.nodes[number], &self.chronicle)?;
        self.trace
            .note(self.now, Who::Node(number), What::Started(self.incarnation));
        if let Some(odds) = self.plan.asked.planted.lost_write_one_in {
            self.nodes[number].plant_lost_writes(odds, &mut self.chance);
        }
        self.nudge(number);
        self.start_services(number);
        Ok(())
    }

    /// Checks that the logs of a node with undamaged disks report no damage.
    fn no_alarm(&self, number: usize) -> Result<(), Broken> {
        for (core, running) in (0_u16..).zip(&self.nodes[number].cores) {
            if running.shard.damage_found() > 0 {
                return Err(Broken::FalseAlarm { node: number, core });
            }
        }
        Ok(())
    }

    /// Ends a node's process, and schedules its restart after a random time.
    pub(crate) fn end(&mut self, number: usize, ending: Ending, why: &'static str) {
        if !self.nodes[number].is_up() {
            return;
        }
        let ending = match ending {
            Ending::PowerLoss if self.depends_on_watermarks(number) => Ending::Killed,
            ending => ending,
        };
        self.nodes[number].end(ending, &self.network, &mut self.chance);
        self.trace
            .note(self.now, Who::Node(number), What::Ended(why));
        let (least, most) = self.plan.swarm.lasts_ns;
        let down = self.chance.between(least, most);
        self.later(down, Undo::Restart(number));
    }

    /// Schedules an action that ends or continues a fault.
    pub(crate) fn later(&mut self, after_ns: u64, undo: Undo) {
        self.undone += 1;
        self.undos.insert(self.undone, undo);
        self.due(self.now + after_ns, Due::Undo(self.undone));
    }

    /// Schedules an immediate turn for each core of a node.
    pub(crate) fn nudge(&mut self, number: usize) {
        for core in 0..self.nodes[number].disks.len() as u16 {
            self.due(self.now, Due::Turn(number as u32, core));
        }
    }

    fn fault(&mut self) -> Result<(), Broken> {
        if self.is_calm || self.plan.swarm.kinds.is_empty() {
            return Ok(());
        }
        // Each fault has its own random stream, so that omitting one fault does not change the others.
        let number = self.struck;
        self.struck += 1;
        self.count_groups();
        self.random = Chance::named(self.plan.seed.wrapping_add(number << 32), "faults");
        let kinds: &[Kind] = &self.plan.swarm.kinds;
        let kind = self.random.pick(kinds);
        let gap = self.random.around(self.plan.swarm.gap_ns);
        self.due(self.now + gap.max(MILLISECOND), Due::Fault);
        let only = self.plan.asked.only_faults.as_ref();
        if only.is_none_or(|only| only.contains(&number)) && !self.begin_action() {
            let lasts = self.plan.swarm.lasts_ns.1;
            self.coverage.struck(kind, self.now, lasts);
            if self.inject(kind) {
                *self.faults.entry(kind.name()).or_default() += 1;
            }
        }
        Ok(())
    }

    // ---- Checks.

    /// Compares all logs of all groups, runs the other periodic checks, and schedules the next
    /// round.
    pub(crate) fn logs(&mut self) -> Result<(), Broken> {
        let mut entries = 0;
        for cluster in 0..self.plan.asked.topology.clusters.len() {
            for group in 0..self.plan.asked.topology.clusters[cluster].groups {
                entries += self.logs_of(Scope { cluster, group })?;
            }
        }
        self.rest()?;
        self.queues()?;
        self.budgets()?;
        if !self.plan.has(Trait::StoreLosses) {
            self.within_reach()?;
            self.watch_old_history()?;
            self.flip_bits();
        }
        self.cover();
        // Long logs are compared less often, so that the checks take a bounded share of the time.
        let pause = LOGS_NS.max(entries * 200_000);
        self.due(self.now + pause, Due::Logs);
        Ok(())
    }

    /// Checks that replicas which were not reported as touched have not changed.
    fn rest(&mut self) -> Result<(), Broken> {
        for node in &mut self.nodes {
            for core in 0..node.cores.len() {
                let judged = node.judged(core as u16);
                let shard = &mut node.cores[core].shard;
                // An operator's command may have touched replicas since the core's last turn, so
                // those are checked first.
                self.touched.clear();
                shard.take_touched(&mut self.touched);
                self.touched.sort_unstable();
                let (replicas, touched) = (shard.replicas(), self.touched.iter());
                let touched = touched.map(|slot| &replicas[*slot as usize]);
                self.judges
                    .turned(judged, touched, self.now, &self.trace, &mut self.coverage)?;
                self.judges.at_rest(judged, replicas)?;
            }
        }
        Ok(())
    }

    /// Checks that truncated entries are still available. A cluster is checked only while all its nodes are running.
    fn within_reach(&self) -> Result<(), Broken> {
        if self.plan.history.is_none() {
            return Ok(());
        }
        for cluster in 0..self.plan.asked.topology.clusters.len() {
            let nodes = self.nodes_of(cluster);
            if nodes.iter().all(|node| node.is_up()) {
                sealed_judges::within_reach(&nodes, false)?;
            }
        }
        Ok(())
    }

    pub(crate) fn nodes_of(&self, cluster: usize) -> Vec<&Node> {
        let nodes = self.nodes.iter();
        nodes.filter(|node| node.cluster == cluster).collect()
    }

    /// Returns the replicas of a group on the nodes that are running.
    pub(crate) fn replicas_of(&self, scope: Scope) -> impl Iterator<Item = &Replica> {
        let nodes = self.nodes.iter();
        let own = nodes.filter(move |node| node.cluster == scope.cluster);
        own.filter_map(move |node| node.replica(scope))
    }

    /// Checks at the end of a run that the archived log is unchanged, complete, and readable from
    /// the object store.
    ///
    /// # Errors
    /// Returns the first violation.
    pub(crate) fn judge_pasts(&mut self) -> Result<(), Broken> {
        self.within_reach()?;
        let mut sealed_judges = std::mem::take(&mut self.sealed_judges);
        for node in &self.nodes {
            sealed_judges.look(node, &self.chronicle)?;
        }
        for cluster in 0..self.plan.asked.topology.clusters.len() {
            let nodes = self.nodes_of(cluster);
            sealed_judges.stored(&nodes, &self.chronicle)?;
            let object_store = nodes.first().and_then(|node| node.object_store.as_ref());
            if let Some(why) = object_store.and_then(SimObjectStore::repeats_a_nonce) {
                return Err(Broken::NonceTwice { cluster, why });
            }
        }
        self.sealed_judges = sealed_judges;
        Ok(())
    }

    /// Records the coverage points that changes in counters reveal.
    fn cover(&mut self) {
        let (coverage, now) = (&mut self.coverage, self.now);
        for core in self.nodes.iter_mut().flat_map(|node| &mut node.cores) {
            let was = std::mem::replace(&mut core.counted, Counted::of(&core.shard));
            let is = &core.counted;
            sometimes!(coverage, is.reads > was.reads => ReadBack, now);
            sometimes!(coverage, is.repaired > was.repaired => CorruptionRepaired, now);
            sometimes!(coverage, is.covered > was.covered => CorruptionCovered, now);
            sometimes!(coverage, is.segments > was.segments => Rotated, now);
            sometimes!(coverage, is.log_busy > was.log_busy => LogBusy, now);
            sometimes!(coverage, is.storage_full > was.storage_full => StorageFull, now);
            sometimes!(coverage, is.busy > was.busy => Busy, now);
            sometimes!(coverage, is.deaf > was.deaf => DeafPeer, now);
            sometimes!(coverage, is.transfers > was.transfers => Transferred, now);
            sometimes!(coverage, is.sealed > was.sealed => Sealed, now);
            sometimes!(coverage, is.sealed_anew > was.sealed_anew => SealedAnew, now);
            sometimes!(coverage, is.receipts > was.receipts => Stored, now);
            sometimes!(coverage, is.store_failures > was.store_failures => StoreFailed, now);
            sometimes!(coverage, is.from_files > was.from_files => ToldFromFiles, now);
            sometimes!(coverage, is.from_store > was.from_store => ToldFromStore, now);
        }
        let nodes = self.nodes.iter();
        let object_stores = nodes.filter_map(|node| node.object_store.as_ref());
        let joined = object_stores.map(SimObjectStore::joined).sum();
        sometimes!(coverage, joined > self.joined => StoreJoined, now);
        self.joined = joined;
        let history = &self.history;
        let is = [
            history.asked_again,
            history.unknown.len() as u64,
            history.repeated,
        ];
        let was = std::mem::replace(&mut self.clients_counted, is);
        sometimes!(coverage, is[0] > was[0] => AskedAgain, now);
        sometimes!(coverage, is[1] > was[1] => Unknown, now);
        sometimes!(coverage, is[2] > was[2] => Repeated, now);
    }

    /// Compares all logs of a group. Returns the sum of their last indexes.
    fn logs_of(&mut self, scope: Scope) -> Result<u64, Broken> {
        let members = self
            .nodes
            .iter()
            .filter(|node| node.cluster == scope.cluster && node.is_up());
        let rafts: Vec<_> = members
            .filter_map(|node| node.replica(scope).map(|replica| &replica.raft))
            .collect();
        self.judges.logs(scope, &rafts)?;
        Ok(rafts.iter().map(|raft| raft.last_index().0).sum())
    }

    /// Returns the last events of the given group's cluster, or of all clusters.
    pub(crate) fn story(&self, scope: Option<Scope>) -> Vec<Event> {
        self.trace.story(|event| {
            let cluster = match event.who {
                Who::World => None,
                Who::Node(node) | Who::Core(node, _) => Some(self.nodes[node].cluster),
                // A client that waits for a remote region is listed with that region's events.
                Who::Client(client) => match self.clients[client].waits_for() {
                    Some(request) => Some(request.scope.cluster),
                    None => Some(client / self.plan.clients),
                },
            };
            scope.is_none_or(|scope| cluster.is_none_or(|cluster| cluster == scope.cluster))
        })
    }

    /// Returns a description of each replica of a group.
    #[must_use]
    pub(crate) fn describe(&self, scope: Scope) -> Vec<String> {
        let members = self.nodes_of(scope.cluster).into_iter();
        let line = |node: &Node| {
            let Some(replica) = node.replica(scope) else {
                return format!("node {:<3} down", node.number);
            };
            let raft = &replica.raft;
            let voters = raft.membership().members().iter();
            let voters: Vec<u32> = voters
                .filter(|member| member.votes())
                .map(|member| member.node.0)
                .collect();
            let quorum = raft.membership().quorum();
            format!(
                "node {:<3} {:<13} term {:<4} from {:<6} last {:<6} durable {:<6} commit {:<6} applied {:<6} damage {:?}{}, voters {voters:?}{} elect {} commit {}{}",
                node.number,
                format!("{:?}", raft.role()),
                raft.term(),
                raft.first_index(),
                raft.last_index(),
                raft.durable(),
                replica.commit,
                replica.applied,
                raft.damage(),
                match replica.missing_entries() {
                    Some((_, last)) => format!(" up to {last}"),
                    None if raft.is_unconfirmed() => " unsure".to_owned(),
                    None => String::new(),
                },
                if raft.membership().is_joint() {
                    " joint"
                } else {
                    ""
                },
                quorum.election(),
                quorum.commit(),
                raft.peers()
                    .map(|peer| format!("\n    {peer:?}"))
                    .collect::<String>(),
            )
        };
        let old = members.clone().filter_map(|node| {
            let report = node.old_history(scope).filter(|it| it.horizon > 0)?;
            Some(format!("node {:<3} {report:?}", node.number))
        });
        members.map(line).chain(old).collect()
    }

    /// Checks that queues and windows (the caches of recent entries) are within their limits, and that
    /// no peer has sent a malformed frame.
    fn queues(&self) -> Result<(), Broken> {
        for node in &self.nodes {
            for (core, running) in (0_u16..).zip(&node.cores) {
                let replicas = running.shard.replicas();
                let waiting: usize = replicas.iter().map(|replica| replica.waiting.len()).sum();
                let (size, most) = (waiting as u64, limits::WAITING_REQUESTS_MAX as u64);
                if size > most {
                    return Err(Broken::Unbounded {
                        node: node.number,
                        core,
                        what: "waiting requests",
                        size,
                        most,
                    });
                }
                for replica in replicas {
                    let most = self.plan.window_bytes as u64;
                    // The cache's total size is cheap to get. If it is small, the entries need not be scanned.
                    let is_small = replica.window.bytes() as u64 <= most;
                    let bytes = if is_small { 0 } else { hoard(replica) };
                    if bytes > most {
                        let scope = Scope::new(node.cluster, replica.group.0);
                        return Err(Broken::Hoards {
                            scope,
                            node: node.number,
                            bytes,
                            most,
                        });
                    }
                }
                let count = running.shard.counts().malformed;
                if count > 0 {
                    return Err(Broken::Malformed {
                        node: node.number,
                        core,
                        count,
                    });
                }
            }
        }
        Ok(())
    }
}

/// Returns the payload bytes of the applied and durable entries that a replica keeps in memory. It
/// keeps them for followers that lag a little. Other memory is counted elsewhere.
fn hoard(replica: &Replica) -> u64 {
    let (window, settled) = (&replica.window, replica.applied.min(replica.durable));
    let indexes = window.first().0..=settled.0.min(window.last().0);
    let entries = indexes.filter_map(|index| window.get(machine::ids::Index(index)));
    entries.map(|entry| entry.payload.len() as u64).sum()
}

/// Creates the store for a core's snapshots, chapters and sealed segments.
pub(crate) fn store(plan: &Plan, node: usize, core: u16) -> MemoryStore {
    let store = MemoryStore::new(plan.seed ^ (node as u64) << 20 ^ u64::from(core));
    store.set_latency_ns(plan.disk_ns.0, 4 * plan.disk_ns.1);
    store
}

/// Creates the disk for a core's log, with its own random latencies.
pub(crate) fn disk(plan: &Plan, chance: &mut Chance, node: usize, core: u16) -> MemoryDisk {
    let disk = MemoryDisk::new(
        plan.segment_bytes,
        plan.seed ^ (node as u64) << 16 ^ u64::from(core) ^ chance.roll(),
    );
    disk.set_latency_ns(plan.disk_ns.0, plan.disk_ns.1);
    disk
}

impl Node {
    /// Returns the node's replica of a group, if its process is running.
    #[must_use]
    pub fn replica(&self, scope: Scope) -> Option<&Replica> {
        let replicas = self.shard_of(scope.group)?.replicas();
        let slot = replicas.binary_search_by_key(&scope.group, |replica| replica.group.0);
        Some(&replicas[slot.ok()?])
    }

    /// Returns the replicas of all cores. There are none while the node is down.
    pub(crate) fn replicas(&self) -> impl Iterator<Item = &Replica> {
        self.cores.iter().flat_map(|core| core.shard.replicas())
    }

    /// Reports some of the next writes as durable although they are lost.
    fn plant_lost_writes(&self, one_in: u64, chance: &mut Chance) {
        for disk in &self.disks {
            let mut after = 0;
            for _ in 0..8 {
                after += 1 + chance.below(2 * one_in);
                disk.fault_write(after, Fault::Lost);
            }
        }
    }
}
