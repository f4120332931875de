//! The named worlds. A *world* is one simulated system, with its topology, workload, faults and traits.
//!
//! - A world has several *layouts*, each a topology with a workload and the allowed kinds of fault.
//!   Consecutive seeds cycle through the layouts.
//! - A campaign runs every seed in every world, each time with a random choice of the traits that
//!   the world can have.

use std::path::Path;

use clap::ValueEnum;

use crate::atlas::{self, AtlasError};
use crate::chance::Chance;
use crate::faults::Kind;
use crate::machine::Workload::{self, Append, Bank, Register, Set};
use crate::plan::{Asked, Planted};
use crate::stack;
use crate::topology::Topology;
use crate::traits::{Trait, Traits};

const SECOND: u64 = 1_000_000_000;
/// The size, in nodes, of the largest world that may keep each group on only some of its nodes. Larger
/// worlds run too briefly for a group to move.
const POOL_NODES_MAX: usize = 50;
/// The probability that a campaign adds a trait to a world, in permille.
const TRAIT_ODDS: u64 = 300;

/// The name of a world.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum WorldName {
    /// Clients talk to the shards of clusters whose nodes stay the same.
    Shards,
    /// As `shards`, while nodes join and leave.
    Members,
    /// Clients pay through the production stack, on the topologies of `shards`.
    Chains,
    /// A cluster with a log of an old format level is upgraded, while its nodes crash.
    Rise,
    /// The power fails again and again, while disks stall.
    PowerStorm,
    /// The power fails while all replicas repair each other.
    RepairStorm,
    /// Logs are damaged again and again, and read at the next start.
    LogStorm,
    /// Regions pay each other, and the operator restores clusters from copies and changes the map.
    Payments,
    /// Clusters make backups, and are erased, restored and reconciled.
    Backups,
    /// As `backups`, while old history leaves the memory and the disks.
    History,
    /// As `history`, while officers change the rules and freeze accounts.
    Rules,
    /// The object store loses last copies, and the operator changes stores, keys and flags.
    Stores,
}

impl WorldName {
    /// Returns the traits that `--with` may add to this world.
    #[must_use]
    pub fn optional_traits(self) -> Vec<Trait> {
        use Trait::{Cores, LongLookups, Moves};
        let of_stack = [
            Cores,
            Moves,
            Trait::Splits,
            Trait::RegionSplits,
            Trait::Details,
            Trait::Routes,
            Trait::LedgerClient,
            Trait::WholeRequests,
            Trait::ExemptIds,
        ];
        match self {
            Self::Shards => vec![LongLookups, Cores],
            Self::Members => vec![LongLookups, Cores, Moves],
            Self::Chains => vec![Trait::WholeRequests],
            Self::Rise | Self::PowerStorm | Self::RepairStorm | Self::LogStorm => {
                vec![Trait::SmallChapters]
            }
            Self::Payments | Self::History => of_stack.to_vec(),
            Self::Backups => [&of_stack[..], &[Trait::Erasures]].concat(),
            Self::Rules => [&of_stack[..], &[Trait::Owners]].concat(),
            Self::Stores => Vec::new(),
        }
    }

    /// Returns the traits that a campaign adds to this world for a seed.
    #[must_use]
    pub fn draw_traits(self, seed: u64) -> Vec<Trait> {
        let mut chance = Chance::named(seed, &format!("traits of {self:?}"));
        let mut drawn = self.optional_traits();
        drawn.retain(|_| chance.permille(TRAIT_ODDS));
        if drawn.contains(&Trait::Moves) || drawn.contains(&Trait::Splits) {
            drawn.retain(|one| *one != Trait::RegionSplits);
        }
        drawn
    }

    fn own_traits(self) -> Traits {
        use Trait::{Actions, Backups, Horizon, Regions};
        let full = Traits::default().with(&[Trait::Demands, Trait::SmallChapters]);
        match self {
            Self::Shards | Self::Members | Self::Chains => full.with(&[Actions]),
            Self::Rise => Traits::default().with(&[Trait::OldLevel]),
            Self::PowerStorm | Self::LogStorm => Traits::default(),
            Self::RepairStorm => Traits::default().with(&[Trait::Demands]),
            Self::Payments => full.with(&[Actions, Regions]),
            Self::Backups => full.with(&[Actions, Regions, Backups]),
            Self::History => full.with(&[Actions, Regions, Backups, Horizon]),
            Self::Rules => full.with(&[Actions, Regions, Backups, Horizon, Trait::Rules]),
            Self::Stores => full.with(&[Regions, Backups, Horizon, Trait::StoreLosses]),
        }
    }

    /// Returns the configuration that a seed runs in this world, with further traits. Round-trip times
    /// come from the folder `measured`. If that is `None`, they come from the geographic model.
    pub(crate) fn asked(
        self,
        seed: u64,
        with: &[Trait],
        planted: Planted,
        measured: Option<&Path>,
    ) -> Result<Asked, AtlasError> {
        let traits = self.own_traits().with(with);
        let mut layouts = match stack::worlds::exposing(&planted) {
            Some(layout) if traits.has(Trait::Regions) && self != Self::Stores => vec![layout],
            _ => self.layouts(seed, measured)?,
        };
        for layout in &mut layouts {
            (layout.traits, layout.planted) = (traits, planted);
        }
        let has_pool = |one: &Asked| one.has_pools() && one.topology.nodes() < POOL_NODES_MAX;
        if layouts.iter().any(has_pool) {
            layouts.retain(has_pool);
        } else if layouts.iter().any(Asked::has_splits) {
            layouts.retain(Asked::has_splits);
        }
        Ok(layouts.swap_remove((seed % layouts.len() as u64) as usize))
    }

    fn layouts(self, seed: u64, measured: Option<&Path>) -> Result<Vec<Asked>, AtlasError> {
        use Kind::{Blackout, Corruption, Flip, LostWrite, Misdirected, Power, Transfer};
        Ok(match self {
            Self::Shards => of_rows(false, None, measured)?,
            Self::Members => of_rows(true, None, measured)?,
            Self::Chains => of_rows(seed % 5 == 4, Some(Workload::Chains), measured)?,
            Self::Rise => {
                let faults = [Kind::Crash, Power, Blackout, Kind::Isolate, Kind::Upgrade];
                storm(&faults, None)
            }
            Self::PowerStorm => storm(&[Power, Blackout, Kind::StallDisk, Kind::SlowDisk], Some(1)),
            Self::RepairStorm => storm(&[Kind::Scattered, Power, Blackout], None),
            Self::LogStorm => {
                let damage = [Misdirected, Corruption, LostWrite, Flip, Transfer];
                storm(&[&[Power, Blackout], &damage[..]].concat(), Some(1))
            }
            Self::Payments => stack::worlds::all(),
            Self::Backups => stack::worlds::with_backups(),
            Self::History => stack::worlds::with_horizon(),
            Self::Rules => stack::worlds::with_rules(),
            Self::Stores => stack::worlds::with_store_losses(),
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Temper {
    Usual,
    Restless,
    Storm,
}

/// One layout of a world: its topology, workload, groups, seconds of faults, requests per second, and the style of
/// its faults and clients.
type Row = (&'static str, Workload, u64, u64, Option<u64>, Temper);

/// The layouts of the worlds that run on every topology.
const ROWS: [Row; 11] = [
    ("five", Bank, 4, 30, None, Temper::Usual),
    ("three", Bank, 2, 12, Some(150), Temper::Storm),
    ("five", Register, 3, 30, None, Temper::Usual),
    ("three", Append, 3, 30, None, Temper::Restless),
    ("five", Bank, 16, 20, Some(100), Temper::Usual),
    ("three", Set, 3, 30, None, Temper::Usual),
    ("five", Append, 2, 10, Some(200), Temper::Storm),
    ("five", Bank, 1, 40, None, Temper::Restless),
    ("bank20x5", Bank, 1, 4, Some(5), Temper::Usual),
    ("three", Register, 2, 12, Some(100), Temper::Storm),
    ("bank100", Bank, 1, 4, Some(5), Temper::Usual),
];

/// Returns the layouts of [`ROWS`]. The arguments decide whether nodes join and leave, and can override
/// the workload of all layouts.
fn of_rows(
    are_nodes_added: bool,
    workload: Option<Workload>,
    measured: Option<&Path>,
) -> Result<Vec<Asked>, AtlasError> {
    let layout = |(topology, own, groups, seconds, rate, temper): Row| {
        let topology = atlas::topology(topology, measured, groups)?;
        Ok(Asked {
            faults: match are_nodes_added {
                true => Kind::ALL.to_vec(),
                false => Kind::of_settled_clusters(),
            },
            rate,
            all_on: temper == Temper::Storm,
            is_storm: temper == Temper::Storm,
            is_restless: temper == Temper::Restless,
            workload: workload.unwrap_or(own),
            ..Asked::new(topology, seconds * SECOND)
        })
    };
    ROWS.into_iter().map(layout).collect()
}

/// Returns the only layout of a world in which these faults constantly strike three busy nodes.
fn storm(faults: &[Kind], cores: Option<u16>) -> Vec<Asked> {
    vec![Asked {
        faults: faults.to_vec(),
        cores,
        rate: Some(400),
        all_on: true,
        is_storm: true,
        ..Asked::new(Topology::one_site("three", 3, 2), 12 * SECOND)
    }]
}
