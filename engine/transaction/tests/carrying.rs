//! A simulation of transaction coordinators that crash or run twice, and whose requests are lost,
//! duplicated or delayed.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use ledger::limits::LANES_LEVEL;
use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transaction::number;
use ledger::transfer::Transfer;
use raft::state_machine::StateMachine;
use transaction::carrier::{Across, Carrier, Chain};
use transaction::sequence::Sequence;
use transaction::{Ask, ChainCoordinator, address, numbers};

use crate::judges::{check_told, judge};
use crate::world::World;

const SECOND: u64 = 1_000_000_000;

/// A chain's events, each with its group.
type Events = Vec<(u64, Transfer)>;

/// Returns the coordinator that the world's level calls for.
fn coordinator(chain: Chain, world: &World) -> ChainCoordinator {
    if !world.has_intents() {
        return ChainCoordinator::Reservations(Carrier::new(vec![chain], 0));
    }
    let own = chain.across.and_then(|across| across.decider);
    let others = world.deciders().into_iter().filter(|_| own.is_some());
    let deciders = Vec::from_iter(own.into_iter().chain(others));
    ChainCoordinator::Intents(Box::new(Sequence::new(vec![chain.into()], 0, &deciders)))
}

/// A simulated process that coordinates one chain.
struct Carrying {
    /// The coordinator's region, or 0 in a world without regions.
    home: u32,
    chain: usize,
    number: u128,
    carrier: ChainCoordinator,
    asks: Vec<Ask>,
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
    told: BTreeMap<u128, (usize, Vec<CreateResult>)>,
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
        told: BTreeMap::new(),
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
    for (home, ask) in std::mem::take(&mut carriers.late) {
        world.ask_from(home, &ask);
    }
    world.settle()?;
    world.check_books()?;
    judge(&world, &carriers.chains, &carriers.told)
}

/// Returns the routing for a chain that spans regions, or `None` for a local chain. The decider
/// sometimes varies, as if coordinators had different maps.
fn across(events: &Events, home: u32, world: &mut World) -> Option<Across> {
    if events
        .iter()
        .all(|(group, _)| address::cluster(*group) == home)
    {
        return None;
    }
    let deciders = world.deciders();
    let choice = match world.below(4) {
        0 => world.below(1 + deciders.len() as u64) as usize,
        _ => 0,
    };
    let decider = deciders.get(choice).copied();
    Some(Across { home, decider })
}

impl Carriers {
    /// Starts the next chain. Sometimes two gateways coordinate the same request, or the client
    /// resends the chain in a new session.
    fn begin(&mut self, world: &mut World) {
        let (copies, sessions) = (1 + world.below(2), 1 + world.below(2) as u32);
        for session in 1..=sessions {
            let events = &self.chains[self.next];
            let home = address::cluster(events[0].0);
            let (cluster, request) = (home.max(7 * u32::from(home == 0)).into(), self.next as u32);
            let number = match world.has_intents() {
                true => numbers::first(
                    cluster,
                    session.into(),
                    request.into(),
                    0,
                    events.iter().map(|one| &one.1),
                ),
                false => number(cluster, session, request, 0),
            };
            for _ in 0..copies {
                let events = events.clone();
                let across = across(&events, home, world);
                let chain = Chain {
                    number,
                    events,
                    across,
                };
                let mut carrier = coordinator(chain, world);
                let (asks, _) = carrier.next_round();
                self.all.push(Carrying {
                    home,
                    chain: self.next,
                    number,
                    carrier,
                    answers: vec![None; asks.len()],
                    asks,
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
            let (home, ask) = self.late.swap_remove(at);
            world.ask_from(home, &ask);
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
            // Raise the level while chains are in progress, as an upgrade would.
            world.groups[group].raise(LANES_LEVEL);
        }
    }

    /// Delivers one of a coordinator's outstanding requests. If all are answered, it advances the
    /// coordinator to its next round.
    fn step(&mut self, at: usize, world: &mut World) -> Result<(), String> {
        let carrying = &mut self.all[at];
        let open = carrying.answers.iter().enumerate();
        let open: Vec<usize> = open
            .filter(|(_, answer)| answer.is_none())
            .map(|(ask, _)| ask)
            .collect();
        if let Some(&ask) = open.get(world.below(open.len().max(1) as u64) as usize) {
            let asked = carrying.asks[ask].clone();
            let is_abroad = address::cluster(asked.group) != carrying.home;
            if is_abroad && world.below(8) == 0 {
                // The remote region is unreachable, although the request may still arrive there
                // later.
                carrying.answers[ask] = Some(Vec::new());
                if world.below(2) == 0 {
                    self.late.push((carrying.home, asked));
                }
                return Ok(());
            }
            let answer = world.ask_from(carrying.home, &asked);
            // The answer may be lost, which causes a retry, and a duplicate of the request may
            // arrive much later.
            if world.below(5) > 0 {
                carrying.answers[ask] = Some(answer);
            }
            if world.below(5) == 0 {
                self.late.push((carrying.home, asked));
            }
            return Ok(());
        }
        let answers: Vec<Vec<u8>> = carrying.answers.drain(..).flatten().collect();
        let answered = carrying.carrier.answered(&answers);
        let (pause_ns, _) = answered.map_err(|_| "a garbled answer")?;
        if pause_ns > 0 {
            world.now += SECOND / 10;
        }
        let (home, (asks, news)) = (carrying.home, carrying.carrier.next_round());
        (carrying.answers, carrying.asks) = (vec![None; asks.len()], asks);
        let done = carrying.asks.is_empty().then(|| self.all.swap_remove(at));
        for news in news {
            match world.below(3) {
                0 => {}
                1 => self.late.push((home, news)),
                _ => drop(world.ask_from(home, &news)),
            }
        }
        done.map_or(Ok(()), |done| self.tell(&done, world))
    }

    fn tell(&mut self, done: &Carrying, world: &World) -> Result<(), String> {
        let results = done.carrier.results().remove(0);
        check_told(world, &self.chains[done.chain], &results)?;
        let told = self.told.entry(done.number);
        let (chain, told) = told.or_insert((done.chain, results.clone()));
        // Coordinators may blame different events, depending on which regions responded and which
        // groups held the ids. With regions or intents, only success and failure are compared.
        let is_across = world.map.is_some() || world.has_intents();
        let created = CreateTransferStatus::Created.number();
        let statuses = |results: &[CreateResult]| -> Vec<u32> {
            let statuses = results.iter().map(|result| result.status.get());
            statuses
                .map(|status| {
                    if is_across {
                        u32::from(status == created)
                    } else {
                        status
                    }
                })
                .collect()
        };
        if statuses(told) == statuses(&results) {
            return Ok(());
        }
        Err(format!(
            "chain {chain} was answered in two ways: {told:?}, {results:?}"
        ))
    }
}
