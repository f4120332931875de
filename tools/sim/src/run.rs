//! One run from its seed to its result: faults, recovery, and final checks.
//!
//! - Faults strike for the given time; then all of them end, and the cluster must continue within a
//!   time limit.
//! - In the end clients stop, replicas become equal, and the clients' results are compared with the
//!   ledgers.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use machine::ids::NodeId;
use raft::effects::Role;
use serde::Serialize;
use wal::archive::FileKind;
use wal::archive::memory::MemoryStore;

use crate::chronicle::Watched;
use crate::coverage::Coverage;
use crate::finals;
use crate::jsonl;
use crate::network::Traffic;
use crate::plan::{Asked, Plan, Planted};
use crate::planted;
use crate::survey;
use crate::trace::{Event, What, Who};
use crate::traits::Trait;
use crate::verdict::{Broken, Scope};
use crate::wall_judge;
use crate::world::World;

const MILLISECOND: u64 = 1_000_000;
/// The number of round trips that a cluster may need to recover.
const ROUND_TRIPS: u64 = 40;
const SECOND: u64 = 1_000 * MILLISECOND;
/// How long clients continue after all faults have ended.
const CALM_NS: u64 = 3 * SECOND;
/// After the faults have ended, every node learns the time of the majority's clocks within this period.
const WELL_CLOCKS_NS: u64 = 2 * SECOND;
/// The extra time that is allowed for a connection attempt to time out, in case it began while the
/// other node's machine was off.
const DIAL_TIMEOUT_NS: u64 = 2 * SECOND;
/// The interval at which a run checks whether a phase is complete.
const LOOK_NS: u64 = 50 * MILLISECOND;
/// The time after the last fault within which a cluster must recover. Round trips and the time to
/// fetch chapters are added to it.
const WELL_NS: u64 = 20 * SECOND;

/// The statistics and the result of one simulated run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The seed.
    pub seed: u64,
    /// The first violation, if a check failed.
    pub broken: Option<Broken>,
    /// The last events of the cluster in which a check failed, and the faults before them.
    pub last: Vec<Event>,
    /// A description of each replica of the group in which a check failed.
    pub replicas: Vec<String>,
    /// The statistics of the run.
    pub numbers: Numbers,
    /// The coverage points that the run reached.
    pub coverage: Coverage,
    /// The clients' history as JSON lines, if requested.
    pub history: Option<String>,
}

/// The statistics of a run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Numbers {
    /// The hash of all events.
    pub trace_hash: u64,
    /// Simulated nanoseconds.
    pub simulated_ns: u64,
    /// The number of events in the trace.
    pub events: u64,
    /// The number of turns of all cores.
    pub turns: u64,
    /// The number of faults that were drawn, whether or not they could be injected.
    pub drawn: u64,
    /// The number of injected faults, by kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// The number of requests that were answered.
    pub answered: u64,
    /// The number of requests that were definitely refused.
    pub refused: u64,
    /// The number of requests with an unknown outcome.
    pub unknown: u64,
    /// The number of attempts of all requests.
    pub attempts: u64,
    /// The number of attempts that timed out.
    pub timeouts: u64,
    /// The number of entries that were applied, summed over all replicas and including recoveries.
    pub applied: u64,
    /// The number of sealed entries that were compared with the applied log.
    pub sealed: u64,
    /// The number of files that were read back from the object store.
    pub read_back: u64,
    /// The number of elections that were won.
    pub elections: u64,
    /// The number of completed membership changes.
    pub redrawn: u64,
    /// The highest memory use of any process, in permille of its budget.
    pub memory_permille: u64,
    /// The memory use of that process in bytes.
    pub memory_bytes: u64,
    /// The budget of that process in bytes.
    pub budget_bytes: u64,
    /// The longest latency of a request, in nanoseconds.
    pub longest_ns: u64,
    /// The time from the end of the faults until every group had accepted a write, in nanoseconds.
    pub recovered_ns: u64,
    /// The network's traffic counters.
    pub traffic: Traffic,
}

/// Runs a seed. If panics unwind, a failed assertion in the production code is also reported as a
/// violation.
#[must_use]
pub fn run(seed: u64, options: &Asked) -> Outcome {
    planted::plant(&options.planted);
    // The world is kept outside the closure, so that it can be inspected after a failure or a panic.
    let (mut world, mut recovered_ns) = (None::<World>, 0);
    let ended = catch_unwind(AssertUnwindSafe(|| {
        let world = world.insert(World::new(Plan::draw(seed, options.clone()))?);
        survey::survey(world)?;
        live(world, &mut recovered_ns)
    }));
    planted::plant(&Planted::default());
    let broken = match ended {
        Ok(ended) => ended.err(),
        Err(panic) => {
            let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
            let text = text.or_else(|| panic.downcast_ref::<String>().cloned());
            Some(Broken::Panicked(text.unwrap_or_default()))
        }
    };
    let world = world.as_ref();
    let scope = broken.as_ref().and_then(Broken::scope);
    Outcome {
        seed,
        last: world.map_or_else(Vec::new, |world| world.story(scope)),
        replicas: world
            .zip(scope)
            .map_or_else(Vec::new, |(world, scope)| world.describe(scope)),
        broken,
        coverage: world.map_or_else(Coverage::default, |world| world.coverage.clone()),
        history: world
            .filter(|_| options.keeps_history)
            .map(|world| jsonl::lines(&world.history)),
        numbers: Numbers {
            recovered_ns,
            ..world.map_or_else(Numbers::default, numbers)
        },
    }
}

/// Runs a world through its faults, its recovery and the final checks.
pub(crate) fn live(world: &mut World, recovered_ns: &mut u64) -> Result<(), Broken> {
    if world.plan.has(Trait::StoreLosses) {
        return crate::stack::stores::live(world);
    }
    world.run_until(world.plan.asked.faulty_ns)?;
    let dials_ns = u64::from(!world.nodes.iter().all(|node| node.is_up())) * DIAL_TIMEOUT_NS;
    world.calm()?;
    let healed_at = world.now();
    world.finish_splits(2 * bound_ns(world))?;
    *recovered_ns = recover(world, world.now())?;
    world.run_until(world.now().max(healed_at + CALM_NS))?;
    world.judge_stack()?;
    world.stop_services();
    rest(
        world,
        if world.plan.has_stack() {
            world.now()
        } else {
            healed_at
        },
    )?;
    world.judge_old_history()?;
    world.judge_chapters()?;
    world.logs()?;
    world.judge_pasts()?;
    world.judge_levels()?;
    wall_judge::judge(
        world,
        healed_at + dials_ns + WELL_CLOCKS_NS + travel_ns(world),
    )?;
    if !world.plan.has_stack() {
        finals::judge(&world.plan, &world.chronicle, &world.history)?;
    }
    for node in &world.nodes {
        for group in 0..node.groups {
            let scope = Scope::new(node.cluster, group);
            let members = world.members_of(scope);
            if members.is_some_and(|members| !members.contains(&node.id)) {
                continue;
            }
            let replica = node.replica(scope).expect("all processes run");
            if let Some(ledger) = Watched::of(replica).machine().ledger() {
                let judge = |whole: &_| finals::books(scope, node.number, whole, &world.history);
                world.chronicle.whole(scope, ledger, judge)?;
            }
        }
    }
    Ok(())
}

fn bound_ns(world: &World) -> u64 {
    // A restore needs extra time to copy the old history. Its simulated files are tiny, and each
    // takes several requests to the store.
    let copying_ns = u64::from(world.plan.has(Trait::Horizon) && world.plan.has_backup()) * WELL_NS;
    WELL_NS + travel_ns(world) + fetching_ns(world) + copying_ns
}

/// Returns the time that a node needs to fetch all its chapters, for the node with the most chapters.
/// The chapters are read, sent and written one at a time.
fn fetching_ns(world: &World) -> u64 {
    let chapters = world.nodes.iter().map(|node| {
        let names = node.stores.iter().flat_map(MemoryStore::names);
        names.filter(|name| name.kind == FileKind::Chapter).count()
    });
    // A disk operation on a chapter file takes up to four times as long as an operation on the log.
    let each_ns = 2 * 4 * world.plan.disk_ns.1 + travel_ns(world) / ROUND_TRIPS;
    chapters.max().unwrap_or(0) as u64 * each_ns
}

/// Returns the duration of [`ROUND_TRIPS`] round trips on the slowest link within a cluster.
fn travel_ns(world: &World) -> u64 {
    let topology = &world.plan.asked.topology;
    let widest = topology
        .clusters
        .iter()
        .map(|cluster| topology.widest_ns(cluster))
        .max()
        .unwrap_or(0);
    ROUND_TRIPS * widest
}

/// Checks liveness: every group must accept a write that began after the faults ended. Returns how
/// long that took.
fn recover(world: &mut World, healed_at: u64) -> Result<u64, Broken> {
    let mut open: Vec<Scope> = Vec::new();
    let plan = world.plan.clone();
    for (cluster, layout) in plan.asked.topology.clusters.iter().enumerate() {
        for group in 0..layout.groups {
            open.push(Scope { cluster, group });
            let client = cluster * plan.clients + (group % plan.clients as u64) as usize;
            let planned = world.clients[client].workload.write_to(group);
            world.clients[client].requests.push(planned);
        }
    }
    for client in 0..world.clients.len() {
        world.clients[client].is_patient = true;
        world.alarm(client, world.now() + 1);
    }
    let mut looked = world.history.done.len();
    while !open.is_empty() {
        world.run_until(world.now() + LOOK_NS)?;
        for done in &world.history.done[looked..] {
            if done.asked_at >= healed_at && crate::machine::is_write(done.request.operation) {
                open.retain(|scope| *scope != done.request.scope);
            }
        }
        looked = world.history.done.len();
        let waited = world.now() - healed_at;
        if waited > bound_ns(world) && !open.is_empty() {
            let is_led = |scope: &&Scope| {
                let mut replicas = world.replicas_of(**scope);
                replicas.any(|replica| replica.raft.role() == Role::Leader)
            };
            // The error preferably names a group that a client is waiting for. A client sends one
            // request at a time, so the other groups may lack a write only because that client is
            // blocked.
            let is_awaited = |scope: &&Scope| {
                let mut awaited = world.clients.iter().filter_map(|client| client.waits_for());
                awaited.any(|request| request.scope == **scope)
            };
            let worst = (open.iter().find(|scope| !is_led(scope)))
                .or_else(|| open.iter().find(is_awaited))
                .unwrap_or(&open[0]);
            return Err(Broken::NotLive {
                scope: *worst,
                waited_ms: waited / MILLISECOND,
            });
        }
    }
    Ok(world.now() - healed_at)
}

/// Stops the clients, and waits until all requests are answered, all membership changes are
/// complete and all replicas are equal.
fn rest(world: &mut World, healed_at: u64) -> Result<(), Broken> {
    world
        .trace
        .note(world.now(), Who::World, What::Phase("rest"));
    for client in &mut world.clients {
        client.is_closing = true;
    }
    let bound = bound_ns(world);
    loop {
        world.run_until(world.now() + LOOK_NS)?;
        let waits = world
            .clients
            .iter()
            .find_map(|client| client.waits_for().cloned());
        let unequal = unequal(world);
        let moving = world.open_rosters().first().copied();
        if waits.is_none() && unequal.is_none() && moving.is_none() {
            return Ok(());
        }
        let waited = world.now() - healed_at;
        if waited > bound + CALM_NS {
            let waited_ms = waited / MILLISECOND;
            return Err(match (waits, moving, unequal) {
                (Some(request), ..) => Broken::Unanswered {
                    scope: request.scope,
                    request: request.number,
                    waited_ms,
                },
                (None, Some(scope), _) => Broken::NotMoved { scope, waited_ms },
                (None, None, Some(broken)) => broken,
                (None, None, None) => unreachable!("returned above"),
            });
        }
    }
}

/// Returns a violation if a replica differs from its group's first replica, or has unapplied entries.
fn unequal(world: &World) -> Option<Broken> {
    let mut first: BTreeMap<Scope, (u64, u128)> = BTreeMap::new();
    let mut members: BTreeMap<Scope, Option<Vec<NodeId>>> = BTreeMap::new();
    for node in &world.nodes {
        for group in 0..node.groups {
            let scope = Scope::new(node.cluster, group);
            let members = members
                .entry(scope)
                .or_insert_with(|| world.members_of(scope));
            if let Some(members) = members
                && !members.contains(&node.id)
            {
                match world.judge_vacancy(node, scope) {
                    None => continue,
                    broken => return broken,
                }
            }
            let replica = node.replica(scope).filter(|_| members.is_some());
            let Some(replica) = replica else {
                return Some(Broken::NotEqual {
                    scope,
                    node: node.number,
                    applied: 0,
                    expected: 0,
                });
            };
            use machine::state_machine::StateMachine as _;
            let applied = replica.applied.0;
            let is = (applied, replica.machine.digest());
            let expected = *first.entry(scope).or_insert(is);
            if is != expected || replica.raft.last_index().0 != applied {
                return Some(Broken::NotEqual {
                    scope,
                    node: node.number,
                    applied,
                    expected: expected.0,
                });
            }
        }
    }
    None
}

fn numbers(world: &World) -> Numbers {
    let history = &world.history;
    let (payments, refused_payments) = world.payments_answered();
    Numbers {
        trace_hash: world.trace.hash(),
        simulated_ns: world.now(),
        events: world.trace.count(),
        turns: world.turns,
        drawn: world.struck,
        faults: world.faults.clone(),
        answered: history.done.len() as u64 + payments,
        refused: history.refused.len() as u64 + refused_payments,
        unknown: history.unknown.len() as u64,
        attempts: history.attempts,
        timeouts: history.timeouts,
        applied: world.chronicle.applications(),
        sealed: world.sealed_judges.compared,
        read_back: world.sealed_judges.read_back,
        elections: world.judges.elections,
        redrawn: world.redrawn(),
        memory_permille: world.memory_max.0,
        memory_bytes: world.memory_max.1,
        budget_bytes: world.memory_max.2,
        longest_ns: history.longest_ns,
        recovered_ns: 0,
        traffic: world.network.traffic(),
    }
}
