//! The layouts (topologies and faults) of the worlds that are designed for the production stack.

use crate::chance::Chance;
use crate::faults::Kind;
use crate::machine::Workload;
use crate::plan::{Asked, Mutant, Plan, Planted};
use crate::stack::operator::Action;
use crate::stack::{MILLISECOND, SECOND};
use crate::topology::{Cluster, SITE_ROUND_TRIP_NS, Topology};
use crate::traits::Trait;

/// The prefix of the site names of decision clusters.
pub(super) const DECIDER_SITE: &str = "decider";

#[derive(Clone, Copy)]
pub(super) enum Faults {
    /// No faults, so that every expired payment is a bug.
    None,
    /// Only leadership transfers, so that no damage keeps the operator from acting.
    Mild,
    /// A random subset of all faults except those that add, remove or upgrade nodes.
    Drawn,
    /// A random subset of all faults.
    Moving,
    /// Frequent short crashes, partitions, pauses and disk replacements.
    Storm,
    /// Wrong clocks, and leadership transfers that can make a node with a wrong clock the leader.
    Clocks,
    /// All faults of the object store, with crashes and with stale leaders that still write to it.
    Store,
}

/// A layout: the number of regions with ledgers, the number of groups per region, the number of
/// decision clusters, and the faults.
type World = (usize, u64, usize, Faults);

const WORLDS: [World; 11] = [
    (2, 1, 0, Faults::Drawn),
    (1, 4, 0, Faults::Drawn),
    (2, 2, 1, Faults::Drawn),
    (1, 3, 0, Faults::Storm),
    (2, 1, 2, Faults::Drawn),
    (2, 2, 0, Faults::Storm),
    (1, 2, 0, Faults::None),
    (3, 1, 0, Faults::Mild),
    (2, 1, 1, Faults::Storm),
    (1, 2, 0, Faults::Moving),
    (2, 1, 2, Faults::None),
];

const BACKUP_WORLDS: [World; 11] = [
    (1, 3, 0, Faults::Drawn),
    (2, 1, 0, Faults::Drawn),
    (1, 4, 0, Faults::Storm),
    (2, 1, 1, Faults::Mild),
    (1, 3, 0, Faults::Clocks),
    (2, 2, 0, Faults::Storm),
    (1, 2, 0, Faults::Store),
    (3, 1, 0, Faults::Mild),
    (2, 2, 1, Faults::Drawn),
    (1, 2, 0, Faults::Moving),
    (2, 2, 0, Faults::Mild),
];

const HORIZON_WORLDS: [World; 7] = [
    (1, 1, 0, Faults::Drawn),
    (1, 2, 0, Faults::Storm),
    (1, 1, 0, Faults::Store),
    (2, 1, 0, Faults::Mild),
    (1, 1, 0, Faults::Moving),
    (1, 2, 0, Faults::None),
    (1, 2, 0, Faults::Drawn),
];

const RULES_WORLDS: [World; 7] = [
    (1, 2, 0, Faults::Drawn),
    (2, 1, 0, Faults::Drawn),
    (1, 2, 0, Faults::Storm),
    (1, 2, 0, Faults::Moving),
    (1, 2, 0, Faults::None),
    (2, 2, 1, Faults::Mild),
    (3, 1, 0, Faults::Mild),
];

/// The layouts of the worlds whose stores lose objects: the number of nodes, the number of groups, and
/// whether nodes fail too.
const STORE_WORLDS: [(usize, u64, bool); 5] = [
    (3, 1, false),
    (1, 1, true),
    (3, 1, true),
    (1, 2, false),
    (3, 2, true),
];

/// The faults of the worlds that move old history out of memory and use the workload `bank` without gateways.
///
/// Clients read often in these worlds, and replicas fetch old history only from each other.
const HORIZON_BANKS: [Faults; 4] = [Faults::Drawn, Faults::Storm, Faults::Moving, Faults::Mild];

/// The requests per second in worlds that move old history out of memory. A run then fills about
/// twenty index volumes.
const HORIZON_RATE: u64 = 40;

impl Plan {
    /// Returns the size of each ledger's cache of old history, if the run has old history.
    ///
    /// The cache must be large enough for one step of any read. The reads of a reconciliation between
    /// regions need the most.
    pub(crate) fn cache_bytes(&self) -> Option<usize> {
        // Worlds with rules have longer histories, and a larger cache lets a reader request more pages
        // at once.
        let needs_more = self.has(Trait::Rules)
            || self.has(Trait::StoreLosses)
            || self.asked.topology.clusters.len() > 1;
        self.has(Trait::Horizon).then(|| match needs_more {
            true => 8 << 20,
            false => Chance::named(self.seed, "cache").magnitude(128 << 10, 2 << 20) as usize,
        })
    }
}

/// Returns the worlds that move old history out of memory.
pub(crate) fn with_horizon() -> Vec<Asked> {
    let banks = HORIZON_BANKS.map(|faults| Asked {
        workload: Workload::Bank,
        ..world((1, 1, 0, faults))
    });
    let all = HORIZON_WORLDS.into_iter().map(world).chain(banks);
    let rate = Some(HORIZON_RATE);
    all.map(|options| Asked { rate, ..options }).collect()
}

/// Returns the worlds with rules.
pub(crate) fn with_rules() -> Vec<Asked> {
    RULES_WORLDS.into_iter().map(world).collect()
}

/// Returns the worlds whose stores lose objects.
pub(crate) fn with_store_losses() -> Vec<Asked> {
    let small = |(nodes, groups, nodes_fail)| {
        let mut faults = vec![Kind::Transfer];
        if nodes_fail {
            faults.extend([
                Kind::Crash,
                Kind::Power,
                Kind::Pause,
                Kind::Isolate,
                Kind::EmptyDisk,
            ]);
            faults.extend(Kind::ALL.iter().filter(|kind| kind.is_of_store()));
        }
        Asked {
            topology: Topology::one_site("stores", nodes, groups),
            faulty_ns: 10 * SECOND,
            faults,
            ..world((1, groups, 0, Faults::Drawn))
        }
    };
    STORE_WORLDS.into_iter().map(small).collect()
}

/// Returns the worlds with backups.
pub(crate) fn with_backups() -> Vec<Asked> {
    BACKUP_WORLDS.into_iter().map(world).collect()
}

/// Returns all worlds without backups.
pub(crate) fn all() -> Vec<Asked> {
    WORLDS.into_iter().map(world).collect()
}

/// Returns the layout that is likely to expose a planted bug, if the bug needs a particular layout.
pub(crate) fn exposing(planted: &Planted) -> Option<Asked> {
    // This bug shows only if more history leaves memory while a write waits for the object store.
    if planted.mutant == Some(Mutant::Books(ledger::mutants::Mutant::OldHorizonAccepted)) {
        return Some(Asked {
            workload: Workload::Bank,
            faults: vec![Kind::StoreSlow, Kind::Transfer],
            rate: Some(100),
            ..world((1, 1, 0, Faults::Storm))
        });
    }
    focus(planted).map(|(layout, _)| world(layout))
}

/// Returns the world and the operator actions that expose a planted bug.
pub(super) fn focus(planted: &Planted) -> Option<(World, &'static [Action])> {
    use backup::mutants::Mutant as K;
    use ledger::mutants::Mutant as B;
    use transaction::mutants::Mutant as X;

    use crate::plan::Mutant::{Backup, Books, Chains, Turn};
    Some(match planted.mutant? {
        Chains(X::NumberFromCounter) => ((2, 1, 0, Faults::Mild), &[Action::FoundAgain]),
        Chains(X::CauseTravels) => ((3, 1, 0, Faults::None), &[]),
        Books(
            B::ImportedFlagCompared
            | B::DetailsDropped
            | B::ConditionNotHeld
            | B::MovedLedgerServed
            | B::ExpiresInBothGroups,
        ) => ((1, 2, 0, Faults::None), &[]),
        Books(B::MissingPaymentIgnored) | Chains(X::CursorUnchecked) => {
            ((2, 1, 0, Faults::Mild), &[Action::FoundAgain])
        }
        Chains(X::UnroutedGoesHome | X::UnknownLedgerRefused) => {
            ((2, 1, 1, Faults::Mild), &[Action::ChangeMap])
        }
        Books(B::WithdrawsAfterDelegation) => ((2, 1, 1, Faults::Mild), &[Action::CutRegion]),
        Chains(X::MissingVoteIsYes | X::ShortcutUndelegated) => {
            ((2, 1, 1, Faults::Mild), &[Action::CutRegion])
        }
        Chains(X::ObjectionVotesYes | X::LedgerMayMove) => ((2, 1, 1, Faults::None), &[]),
        Chains(X::FirstPortPreferred | X::WithdrawnUnfenced) => ((2, 1, 0, Faults::None), &[]),
        Chains(X::RacingAccountUnseen | X::RacingTransferUnseen | X::ForeignIdIgnored) => {
            ((1, 2, 0, Faults::None), &[])
        }
        Chains(X::UnknownOutcomeDenied) => ((2, 1, 0, Faults::Mild), &[Action::FoundAgain]),
        Chains(X::SilentDeciderKept | X::ChainsKeepSession) => ((2, 1, 2, Faults::None), &[]),
        // This bug needs two regions. Within one cluster, a chain that fails this way is retried,
        // which hides the bug.
        Chains(X::HolderNotAwaited) => ((2, 1, 0, Faults::None), &[]),
        Books(B::IntentTakesNothing | B::RefusedForAnIntent | B::EveryObjectionSpends)
        | Chains(X::ChainsOvertake | X::PostsOutOfOrder | X::LastAgentOverrules) => {
            ((1, 2, 0, Faults::None), &[])
        }
        Turn(shard::mutants::Mutant::AnyReplicaRefuses) => ((1, 3, 0, Faults::Storm), &[]),
        Backup(K::IdleGroupUnconfirmed) => ((1, 4, 0, Faults::Storm), &[]),
        Backup(K::CutByEntryClock) => ((1, 3, 0, Faults::Clocks), &[Action::TrialRestore]),
        Backup(_) => ((1, 2, 0, Faults::Mild), &[]),
        Chains(X::SuccessorDecides) => ((2, 1, 0, Faults::Mild), &[Action::Erase]),
        Chains(X::VoidsBeforeAllAnswered) => {
            ((2, 1, 0, Faults::Mild), &[Action::Erase, Action::CutRegion])
        }
        _ => return None,
    })
}

/// Returns whether the planted bug shows only if transfers are imported.
pub(super) fn has_imports(planted: &Planted) -> bool {
    planted.mutant == Some(Mutant::Books(ledger::mutants::Mutant::ImportedFlagCompared))
}

fn world(world: World) -> Asked {
    let (regions, groups, deciders, faults) = world;
    let is_storm = matches!(faults, Faults::Storm);
    let seconds = if is_storm { 6 } else { 12 };
    Asked {
        faults: match faults {
            Faults::None => Vec::new(),
            Faults::Mild => vec![Kind::Transfer],
            Faults::Drawn => Kind::of_settled_clusters(),
            Faults::Moving => Kind::ALL.to_vec(),
            Faults::Storm => vec![
                Kind::Crash,
                Kind::Isolate,
                Kind::Pause,
                Kind::Transfer,
                Kind::EmptyDisk,
            ],
            Faults::Clocks => vec![Kind::ClockStep, Kind::Strobe, Kind::Transfer],
            Faults::Store => {
                let of_store = Kind::ALL.iter().copied().filter(|kind| kind.is_of_store());
                of_store.chain([Kind::Crash, Kind::Mute]).collect()
            }
        },
        rate: Some(20),
        all_on: is_storm || matches!(faults, Faults::Clocks | Faults::Store),
        is_storm,
        workload: Workload::Chains,
        ..Asked::new(topology(regions, groups, deciders), seconds * SECOND)
    }
}

/// Returns a topology of clusters with three nodes each. Every cluster has its own site, and the sites
/// are at least 40 ms apart.
fn topology(regions: usize, groups: u64, deciders: usize) -> Topology {
    let count = regions + deciders;
    let name = |site| {
        format!(
            "{} {site}",
            if site < regions {
                "region"
            } else {
                DECIDER_SITE
            }
        )
    };
    let round_trip = |pair: usize| match (pair / count).abs_diff(pair % count) as u64 {
        0 => SITE_ROUND_TRIP_NS,
        apart => 40 * MILLISECOND * apart,
    };
    let cluster = |site| Cluster {
        sites: vec![site; 3],
        spares: 0,
        groups: if site < regions { groups } else { 1 },
    };
    Topology {
        name: "regions".to_owned(),
        sites: (0..count).map(name).collect(),
        round_trips_ns: (0..count * count).map(round_trip).collect(),
        clusters: (0..count).map(cluster).collect(),
    }
}
