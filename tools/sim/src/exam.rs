//! The exam, which tests the simulator's checkers by mutation testing.
//!
//! Some seed must catch each planted bug, and no seed may report a harmless variation.
//!
//! - Bugs in simulated disks, state machine wrappers and clients are always available. Bugs in the
//!   production code need the feature `testing`.
//! - Every candidate lists the seeds that are known to catch it. Further seeds are tried after
//!   those.
//! - The seed selects a fault profile that makes certain bugs likely to show. Low seeds choose
//!   among three profiles by their remainder. Seeds from [`MOVING`] on change configurations
//!   constantly, seeds from [`LOSING`] on make disks lose data, and seeds from [`CLOCKS`] on set
//!   clocks wrong. Seeds from [`actions::FIRST_SEED`] on each have one operator action, which their
//!   remainder chooses.

use crate::actions::{self, Action};
use crate::chronicle::Flaw;
use crate::faults::Kind;
use crate::plan::{Asked, Planted};
use crate::run;
use crate::stack;
use crate::topology::Topology;
use crate::verdict::Broken;

const SECOND: u64 = 1_000_000_000;

/// The first seed of the profile in which members and quorum sizes change constantly.
pub const MOVING: u64 = 1_000_000;

/// The first seed of the profile in which disks are replaced or rolled back, and logs lose their
/// ends.
pub const LOSING: u64 = 2_000_000;

/// The first seed of the profile in which only clocks fail.
pub const CLOCKS: u64 = 3_000_000;

/// A bug, or a harmless variation, that the exam plants.
#[derive(Clone, Debug)]
pub struct Candidate {
    /// The name, which describes the behaviour.
    pub name: &'static str,
    /// The settings that plant it.
    pub planted: Planted,
    /// The seeds that are known to catch the bug. They are tried first.
    pub seeds: &'static [u64],
    /// True if the variation is harmless, so that no seed may report a violation.
    pub is_harmless: bool,
}

/// The result of the exam for one candidate.
#[derive(Clone, Debug)]
pub struct Mark {
    /// The planted bug.
    pub candidate: Candidate,
    /// The number of seeds that were run.
    pub seeds: u64,
    /// The seed that caught the candidate, and the violation that it reported.
    pub verdict: Option<(u64, Broken)>,
}

impl Mark {
    /// Returns whether a bug was caught, or a harmless variation was not reported.
    #[must_use]
    pub fn is_passed(&self) -> bool {
        self.verdict.is_none() == self.candidate.is_harmless
    }
}

/// Returns all candidates of the exam.
#[must_use]
pub fn candidates() -> Vec<Candidate> {
    let flawed = |name, flaw, seeds| Candidate {
        name,
        planted: Planted {
            flaw,
            ..Planted::default()
        },
        seeds,
        is_harmless: false,
    };
    let mut all = vec![
        flawed("machine-applies-twice", Flaw::Twice(7), &[0]),
        flawed("machine-skips-an-entry", Flaw::Skips(7), &[0]),
        flawed("machine-asks-its-own-clock", Flaw::OwnClock(7), &[0]),
        flawed("machine-reads-elsewhere", Flaw::EmptyReads(5), &[0]),
        flawed("machine-keeps-all-it-sees", Flaw::Keeps(2 << 10), &[0]),
        Candidate {
            name: "disk-loses-writes",
            planted: Planted {
                lost_write_one_in: Some(20),
                ..Planted::default()
            },
            seeds: &[1],
            is_harmless: false,
        },
        Candidate {
            name: "keeper-gives-one-key-for-all-objects",
            planted: Planted {
                keys_repeat: true,
                ..Planted::default()
            },
            seeds: &[1],
            is_harmless: false,
        },
        Candidate {
            name: "clients-say-everything-twice",
            planted: Planted {
                stutter: true,
                ..Planted::default()
            },
            // These seeds catch other candidates, and must not fail without a bug.
            seeds: &[
                2, 5, 85, 1_000_005, 1_000_093, 2_000_000, 2_000_001, 2_000_002, 9_000_015,
            ],
            is_harmless: true,
        },
    ];
    all.extend(crate::mutants::candidates());
    all
}

/// Returns the configuration that the exam runs for a seed. Low seeds rotate through three
/// profiles: a random subset of all faults, a storm of crashes and partitions, and a single kind of
/// fault with clients that often pick a random node.
#[must_use]
pub fn question(seed: u64, planted: Planted) -> Asked {
    if seed >= stack::FIRST_SEED {
        return stack::worlds::of_exam(seed, planted);
    }
    let settled = settled(seed, planted);
    if seed < MOVING {
        return settled;
    }
    if seed >= crate::rosters::pools::FIRST_SEED {
        return Asked {
            topology: Topology::one_site("exam", 5, 2),
            faults: vec![Kind::MoveGroup, Kind::Power, Kind::Isolate],
            all_on: true,
            ..settled
        };
    }
    if seed >= actions::cores::FIRST_SEED {
        return losing(seed, settled);
    }
    if seed >= actions::FIRST_SEED {
        return acting(seed, settled);
    }
    if seed >= CLOCKS {
        return Asked {
            faults: vec![Kind::ClockStep],
            all_on: true,
            ..settled
        };
    }
    if seed >= LOSING {
        return losing(seed, settled);
    }
    let mut faults = vec![
        Kind::Isolate,
        Kind::Partition,
        Kind::Mute,
        Kind::Power,
        Kind::Transfer,
    ];
    if seed.is_multiple_of(2) {
        faults.extend([Kind::Quorums, Kind::Quorums, Kind::Members]);
    } else {
        faults.extend([Kind::ReplaceNode, Kind::AddNode, Kind::MoveGroup]);
        faults.extend([Kind::Members, Kind::Members, Kind::Quorums]);
    }
    Asked {
        topology: Topology::one_site("exam", if seed % 4 < 2 { 3 } else { 5 }, 2),
        faults,
        rate: Some(100),
        all_on: true,
        is_storm: true,
        is_restless: true,
        ..settled
    }
}

/// Returns a configuration with one operator action and the kind of fault that enables it.
fn acting(seed: u64, settled: Asked) -> Asked {
    let action = Action::ALL[((seed - actions::FIRST_SEED) % Action::ALL.len() as u64) as usize];
    // Most faults are mild, so that the cluster is healthy enough for the action. Runs that replace
    // disks have no leadership transfers, because a new leader would announce the feature level again,
    // and so hide a bug that loses the level.
    let mut faults = match action {
        Action::ReplaceDisks => vec![Kind::SlowDisk; 5],
        _ => vec![Kind::Transfer; 5],
    };
    faults.push(action.comes_with());
    // `StandIn` runs are short. A leader that keeps a stale match index for the returned node
    // probes it without a pause, which is slow to simulate.
    let seconds = if action == Action::StandIn { 4 } else { 25 };
    Asked {
        topology: Topology::one_site("exam", 3, 2),
        faulty_ns: seconds * SECOND,
        faults,
        rate: Some(60),
        all_on: true,
        is_storm: false,
        ..settled
    }
}

/// Returns a configuration with every fault that makes a node lose durable state, plus crashes and
/// partitions.
fn losing(seed: u64, settled: Asked) -> Asked {
    let mut faults = vec![
        Kind::EmptyDisk,
        Kind::OldImage,
        Kind::OldLog,
        Kind::ErasedEnd,
        Kind::Isolate,
        Kind::Crash,
        Kind::Mute,
    ];
    if seed.is_multiple_of(2) {
        faults.extend([Kind::Power, Kind::Scattered]);
    }
    Asked {
        topology: Topology::one_site("exam", if seed % 4 < 3 { 3 } else { 5 }, 2),
        faults,
        rate: Some(200),
        all_on: true,
        is_storm: true,
        is_restless: true,
        ..settled
    }
}

fn settled(seed: u64, planted: Planted) -> Asked {
    let storm = [
        Kind::Crash,
        Kind::Power,
        Kind::Isolate,
        Kind::Partition,
        Kind::OneWay,
        Kind::Mute,
        Kind::Pause,
    ];
    // Every other seed uses the fault in which a deposed leader keeps running.
    let all = Kind::of_settled_clusters();
    let alone = if (seed / 3).is_multiple_of(2) {
        Kind::Mute
    } else {
        all[usize::try_from(seed / 6 % all.len() as u64).expect("small")]
    };
    let (faults, rate) = match seed % 3 {
        0 => (all, 60),
        1 => (storm.to_vec(), 400),
        _ => (vec![alone], 200),
    };
    Asked {
        topology: Topology::one_site("exam", if seed % 4 < 2 { 3 } else { 5 }, 2),
        faulty_ns: 12 * SECOND,
        faults,
        cores: Some(1),
        rate: Some(rate),
        all_on: !seed.is_multiple_of(3),
        is_storm: seed % 3 == 1,
        is_restless: !seed.is_multiple_of(3),
        workload: planted.workload(),
        keeps_history: false,
        only_faults: None,
        clients: None,
        requests_max: None,
        planted,
    }
}

/// Runs seeds until the candidate is caught. The known seeds come first, then up to `others_max`
/// seeds of each profile, starting with the profile of the known seeds. A harmless candidate gets a
/// tenth as many further seeds.
#[must_use]
pub fn sit(candidate: Candidate, others_max: u64) -> Mark {
    let others_max = if candidate.is_harmless {
        others_max.div_ceil(10)
    } else {
        others_max
    };
    let known = candidate.seeds.iter().copied();
    let mut seeds = 0;
    let mut kinds = [0, MOVING, LOSING, CLOCKS];
    let first = candidate.seeds.first().copied().unwrap_or(0);
    kinds.sort_by_key(|&kind| !(kind..kind + MOVING).contains(&first));
    // Some bugs can show only in one range of seeds, such as that with backups. The range of the
    // first known seed is therefore tried first.
    let own = [
        stack::FIRST_STORE_SEED,
        stack::FIRST_RULES_SEED,
        stack::FIRST_HORIZON_SEED,
        stack::FIRST_BACKUP_SEED,
        stack::FIRST_ROUTING_SEED,
        stack::FIRST_CLIENT_SEED,
        stack::FIRST_SEED,
        crate::rosters::pools::FIRST_SEED,
        actions::cores::FIRST_SEED,
        actions::FIRST_SEED,
    ]
    .into_iter();
    let kinds = own
        .filter(|kind| (*kind..kind + MOVING).contains(&first))
        .chain(kinds);
    let others = kinds.flat_map(|kind| kind..kind + others_max);
    for seed in known.chain(others) {
        seeds += 1;
        if let Some(broken) = run::run(seed, &question(seed, candidate.planted)).broken {
            return Mark {
                candidate,
                seeds,
                verdict: Some((seed, broken)),
            };
        }
    }
    Mark {
        candidate,
        seeds,
        verdict: None,
    }
}
