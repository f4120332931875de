//! Campaigns, which spread seeds over all topologies, workloads and fault intensities for CI and
//! long runs.
//!
//! - Seed `n` uses configuration `n` modulo the number of configurations, so the seed alone is
//!   enough to repeat a failing run.
//! - In every fifth round through the configurations, nodes are also added and removed under new
//!   ids.
//! - Seeds from [`stack::FIRST_SEED`] on run the production stack, which has its own
//!   configurations. Seeds from [`stack::FIRST_BACKUP_SEED`] on add backups, those from
//!   [`stack::FIRST_HORIZON_SEED`] on move old history out of memory, and those from
//!   [`stack::FIRST_RULES_SEED`] on add compliance rules. From [`stack::FIRST_STORE_SEED`] on, the
//!   store loses objects. Each range has its own list of configurations.
//! - A campaign reports its seeds, the simulated hours, the faults by kind, and the operations
//!   checked.

use std::path::Path;

use crate::atlas::{self, AtlasError};
use crate::faults::Kind;
use crate::machine::Workload;
use crate::plan::{Asked, Planted};
use crate::rosters::pools;
use crate::stack;
use crate::topology::Topology;

const SECOND: u64 = 1_000_000_000;
/// Nodes are added and removed in one of this many rounds through the worlds.
const ROUNDS: u64 = 5;
/// The most nodes in a world whose groups each live on only some nodes of a pool. The runs of larger
/// worlds are too short for a group to move.
const POOL_NODES_MAX: usize = 50;

/// The parameters that differ between the worlds of a campaign.
struct Row {
    topology: &'static str,
    workload: Workload,
    groups: u64,
    seconds: u64,
    rate: Option<u64>,
    is_storm: bool,
    is_restless: bool,
}

const fn row(topology: &'static str, workload: Workload, groups: u64, seconds: u64) -> Row {
    Row {
        topology,
        workload,
        groups,
        seconds,
        rate: None,
        is_storm: false,
        is_restless: false,
    }
}

const ROWS: &[Row] = &[
    row("five", Workload::Bank, 4, 30),
    Row {
        is_storm: true,
        rate: Some(150),
        ..row("three", Workload::Bank, 2, 12)
    },
    row("five", Workload::Register, 3, 30),
    Row {
        is_restless: true,
        ..row("three", Workload::Append, 3, 30)
    },
    Row {
        rate: Some(100),
        ..row("five", Workload::Bank, 16, 20)
    },
    row("three", Workload::Set, 3, 30),
    Row {
        is_storm: true,
        rate: Some(200),
        ..row("five", Workload::Append, 2, 10)
    },
    Row {
        is_restless: true,
        ..row("five", Workload::Bank, 1, 40)
    },
    Row {
        rate: Some(5),
        ..row("bank20x5", Workload::Bank, 1, 4)
    },
    Row {
        is_storm: true,
        rate: Some(100),
        ..row("three", Workload::Register, 2, 12)
    },
    Row {
        rate: Some(5),
        ..row("bank100", Workload::Bank, 1, 4)
    },
];

/// The worlds of a campaign.
#[derive(Clone, Debug)]
pub struct Campaign {
    settled: Vec<Asked>,
    /// The same worlds as `settled`, with faults that add, remove and upgrade nodes.
    moving: Vec<Asked>,
    /// The worlds of the production stack.
    stack: Vec<Asked>,
    /// The worlds of the production stack with backups.
    backups: Vec<Asked>,
    /// The worlds whose ledgers move old history out of memory.
    horizons: Vec<Asked>,
    /// The worlds whose regions have compliance rules.
    ruled: Vec<Asked>,
    /// The worlds whose stores lose objects.
    losing: Vec<Asked>,
}

impl Campaign {
    /// Creates a campaign. Round-trip times come from the folder `measured`, or from the model
    /// without one.
    ///
    /// # Errors
    /// Fails if the files of round-trip times cannot be read.
    pub fn new(measured: Option<&Path>) -> Result<Self, AtlasError> {
        let worlds = ROWS.iter().map(|row| {
            let topology = atlas::topology(row.topology, measured, row.groups)?;
            Ok(options_of(row, topology))
        });
        let settled = worlds.collect::<Result<Vec<Asked>, AtlasError>>()?;
        let mut moving = settled.clone();
        for options in &mut moving {
            options.faults = Kind::ALL.to_vec();
        }
        Ok(Self {
            settled,
            moving,
            stack: stack::worlds::all(),
            backups: stack::worlds::with_backups(),
            horizons: stack::worlds::with_horizon(),
            ruled: stack::worlds::with_rules(),
            losing: stack::worlds::with_store_losses(),
        })
    }

    /// Uses this workload in all worlds except those of the production stack.
    #[must_use]
    pub fn doing(mut self, workload: Workload) -> Self {
        for options in self.settled.iter_mut().chain(&mut self.moving) {
            options.workload = workload;
        }
        self
    }

    /// Allows nodes to be added and removed in every round.
    #[must_use]
    pub fn always_moving(mut self) -> Self {
        self.settled.clone_from(&self.moving);
        self
    }

    /// Returns the configuration that this seed runs.
    #[must_use]
    pub fn of(&self, seed: u64) -> &Asked {
        let round = seed / self.settled.len() as u64;
        let worlds = match seed {
            _ if seed >= stack::FIRST_STORE_SEED => &self.losing,
            _ if seed >= stack::FIRST_RULES_SEED => &self.ruled,
            _ if seed >= stack::FIRST_HORIZON_SEED => &self.horizons,
            _ if seed >= stack::FIRST_BACKUP_SEED => &self.backups,
            _ if seed >= stack::FIRST_SEED => &self.stack,
            _ if round % ROUNDS == ROUNDS - 1 || pools::are_used_with(seed) => &self.moving,
            _ => &self.settled,
        };
        let has_pool = |world: &&Asked| {
            pools::are_used_with(seed)
                && world.faults.contains(&Kind::MoveGroup)
                && world.topology.nodes() < POOL_NODES_MAX
        };
        let mut suited = Vec::from_iter(worlds.iter().filter(has_pool));
        if suited.is_empty() {
            suited.extend(
                worlds
                    .iter()
                    .filter(|world| stack::splits::are_made_with(seed, world)),
            );
        }
        if suited.is_empty() {
            suited.extend(worlds);
        }
        suited[(seed % suited.len() as u64) as usize]
    }
}

fn options_of(row: &Row, topology: Topology) -> Asked {
    Asked {
        topology,
        faulty_ns: row.seconds * SECOND,
        faults: Kind::of_settled_clusters(),
        cores: None,
        rate: row.rate,
        all_on: row.is_storm,
        is_storm: row.is_storm,
        is_restless: row.is_restless,
        workload: row.workload,
        keeps_history: false,
        only_faults: None,
        clients: None,
        requests_max: None,
        planted: Planted::default(),
    }
}
