//! A simulation of transaction coordinators that crash or run twice, and whose requests are lost,
//! duplicated or delayed.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use ledger::status::CreateResult;
use ledger::transaction::number;
use ledger::transfer::Transfer;
use transaction::sequence::{Across, Chain, IntentCoordinator};
use transaction::{Ask, address, numbers};

use crate::judges::{check_results, judge};
use crate::world::World;

const SECOND: u64 = 1_000_000_000;

/// A chain's events, each with its group.
type Events = Vec<(u64, Transfer)>;

fn coordinator(chain: Chain, world: &World) -> IntentCoordinator {
    let own = chain.across.and_then(|across| across.decider);
    let others = world.deciders().into_iter().filter(|_| own.is_some());
    let deciders = Vec::from_iter(own.into_iter().chain(others));
    IntentCoordinator::new(vec![chain.into()], 0, &deciders)
}

/// A simulated process that coordinates one chain.
struct Carrying {
    /// The coordinator's region, or 0 in a world without regions.
    local_cluster: u32,
    chain: usize,
    number: u128,
    carrier: IntentCoordinator,
    requests: Vec<Ask>,
    answers: Vec<Option<Vec<u8>>>,
}

/// All coordinators of a simulation, and the chains that they run.
struct Carriers {
    chains: Vec<Events>,
    next: usize,
    all: Vec<Carrying>,
    /// Requests that will be delivered again at some later time, each with its sender's region.
    late: Vec<(u32, Ask)>,
    /// The chain and the results for each transaction number. All coordinators of a transaction
    /// must get the same results.
    reported: BTreeMap<u128, (usize, Vec<CreateResult>)>,
}

/// Simulates the world with this seed. Returns the number of chains that were posted, or a
/// description of the failed check.
pub(crate) fn run(found: fn(u64) -> World, seed: u64) -> Result<u64, String> {
    let ended = catch_unwind(AssertUnwindSafe(|| go(found(seed))));
    ended.unwrap_or_else(|_| Err("an assertion failed".into()))
}

fn go(mut world: World) -> Result<u64, String> {
    let mut ids = 10_000;
    let mut carriers = Carriers {
        chains: (0..12).map(|_| world.chain(&mut ids)).collect(),
        next: 0,
        all: Vec::new(),
        late: Vec::new(),
        reported: BTreeMap::new(),
    };
    while carriers.next < carriers.chains.len() || !carriers.all.is_empty() {
        let is_idle = carriers.all.is_empty();
        if carriers.next < carriers.chains.len() && (is_idle || world.below(6) == 0) {
            carriers.begin(&mut world);
            continue;
        }
        carriers.disturb(&mut world);
        let at = world.below(carriers.all.len() as u64) as usize;
        if world.below(25) == 0 {
            carriers.all.swap_remove(at);
        } else {
            carriers.step(at, &mut world)?;
        }
    }
    for (local_cluster, request) in std::mem::take(&mut carriers.late) {
        world.execute_from(local_cluster, &request);
    }
    world.settle()?;
    world.check_books()?;
    judge(&world, &carriers.chains, &carriers.reported)
}

/// Returns the routing for a chain that spans regions, or `None` for a local chain. The decider
/// sometimes varies, as if coordinators had different maps.
fn across(events: &Events, local_cluster: u32, world: &mut World) -> Option<Across> {
    if events
        .iter()
        .all(|(group, _)| address::cluster(*group) == local_cluster)
    {
        return None;
    }
    let deciders = world.deciders();
    let choice = match world.below(4) {
        0 => world.below(1 + deciders.len() as u64) as usize,
        _ => 0,
    };
    let decider = deciders.get(choice).copied();
    Some(Across {
        home: local_cluster,
        decider,
    })
}

impl Carriers {
    /// Starts the next chain. Sometimes two gateways coordinate the same request, or the client
    /// resends the chain in a new session.
    fn begin(&mut self, world: &mut World) {
        let (copies, sessions) = (1 + world.below(2), 1 + world.below(2) as u32);
        for session in 1..=sessions {
            let events = &self.chains[self.next];
            let local_cluster = address::cluster(events[0].0);
            let (cluster, request) = (
                local_cluster.max(7 * u32::from(local_cluster == 0)).into(),
                self.next as u32,
            );
            let transfers = events.iter().map(|one| &one.1);
            let number = numbers::first(cluster, session.into(), request.into(), 0, transfers);
            for _ in 0..copies {
                let events = events.clone();
                let across = across(&events, local_cluster, world);
                let chain = Chain {
                    number,
                    events,
                    across,
                };
                let mut carrier = coordinator(chain, world);
                let requests = carrier.asks();
                self.all.push(Carrying {
                    local_cluster,
                    chain: self.next,
                    number,
                    carrier,
                    answers: vec![None; requests.len()],
                    requests,
                });
            }
        }
        self.next += 1;
    }

    /// Injects random events: delayed requests, transfers that take a transaction's ids, resolver
    /// rounds, and restarts from snapshots.
    fn disturb(&mut self, world: &mut World) {
        if !self.late.is_empty() && world.below(8) == 0 {
            let at = world.below(self.late.len() as u64) as usize;
            let (local_cluster, next_request) = self.late.swap_remove(at);
            world.execute_from(local_cluster, &next_request);
        }
        if world.below(40) == 0 {
            let (session, request) = (1 + world.below(2), world.below(1 + self.next as u64));
            let cluster = world.sites[0].address >> 32;
            let cluster = if cluster == 0 { 7 } else { cluster };
            world.intrude(number(cluster, session as u32, request as u32, 0));
        }
        let groups = world.groups.len() as u64;
        if world.below(20) == 0 {
            let (group, is_cut_off) = (world.below(groups), world.below(3) == 0);
            world.resolve(group as usize, is_cut_off);
        }
        if world.below(40) == 0 {
            let group = world.below(groups) as usize;
            world.restart(group);
        }
    }

    /// Delivers one of a coordinator's outstanding requests. If all are answered, it advances the
    /// coordinator to its next round.
    fn step(&mut self, at: usize, world: &mut World) -> Result<(), String> {
        let carrying = &mut self.all[at];
        let open = carrying.answers.iter().enumerate();
        let open: Vec<usize> = open
            .filter(|(_, answer)| answer.is_none())
            .map(|(index, _)| index)
            .collect();
        if let Some(&index) = open.get(world.below(open.len().max(1) as u64) as usize) {
            let request = carrying.requests[index].clone();
            let is_remote = address::cluster(request.group) != carrying.local_cluster;
            if is_remote && world.below(8) == 0 {
                // The remote region is unreachable, although the request may still arrive there
                // later.
                carrying.answers[index] = Some(Vec::new());
                if world.below(2) == 0 {
                    self.late.push((carrying.local_cluster, request));
                }
                return Ok(());
            }
            let answer = world.execute_from(carrying.local_cluster, &request);
            // The answer may be lost, which causes a retry, and a duplicate of the request may
            // arrive much later.
            if world.below(5) > 0 {
                carrying.answers[index] = Some(answer);
            }
            if world.below(5) == 0 {
                self.late.push((carrying.local_cluster, request));
            }
            return Ok(());
        }
        let answers: Vec<Vec<u8>> = carrying.answers.drain(..).flatten().collect();
        let answered = carrying.carrier.answered(&answers);
        answered.map_err(|_| "a garbled answer")?;
        if carrying.carrier.pause_ns() > 0 {
            world.now += SECOND / 10;
        }
        let (local_cluster, (requests, news)) = (
            carrying.local_cluster,
            (carrying.carrier.asks(), carrying.carrier.take_news()),
        );
        (carrying.answers, carrying.requests) = (vec![None; requests.len()], requests);
        let done = carrying
            .requests
            .is_empty()
            .then(|| self.all.swap_remove(at));
        for news in news {
            match world.below(3) {
                0 => {}
                1 => self.late.push((local_cluster, news)),
                _ => drop(world.execute_from(local_cluster, &news)),
            }
        }
        done.map_or(Ok(()), |done| self.record_results(&done, world))
    }

    fn record_results(&mut self, done: &Carrying, world: &World) -> Result<(), String> {
        let results = done.carrier.event_results();
        check_results(world, &self.chains[done.chain], &results)?;
        let reported = self.reported.entry(done.number);
        let (chain, reported) = reported.or_insert((done.chain, results.clone()));
        // Coordinators may blame different events, depending on which regions responded and which
        // groups held the ids. Only success and failure are compared.
        let statuses =
            |all: &[CreateResult]| Vec::from_iter(all.iter().map(CreateResult::is_created));
        if statuses(reported) == statuses(&results) {
            return Ok(());
        }
        Err(format!(
            "chain {chain} was answered in two ways: {reported:?}, {results:?}"
        ))
    }
}
