//! The traits of a world, each of which switches on a part of the simulator.
//!
//! A [named world](crate::worlds) has some traits of its own, and `--with` adds others.

use clap::ValueEnum;

/// A part of the simulator that a world may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Trait {
    /// The clients of the ledger use consistency options.
    Demands,
    /// A chapter has 16 rows, and entries are applied between any two steps of a read.
    SmallChapters,
    /// Lookups of accounts are so long that a replica executes them in several slices.
    LongLookups,
    /// An operator acts on single nodes, and the health reports are checked.
    Actions,
    /// The operator restarts nodes with other numbers of cores.
    Cores,
    /// Each group lives on some of the nodes, and the operator moves groups.
    Moves,
    /// The only cluster begins with one group, which is split three times.
    Splits,
    /// The first of several regions begins with one group, which is split three times.
    RegionSplits,
    /// Payments have attachments, value dates and conditions.
    Details,
    /// Accounts get attachments, which are replaced and erased.
    Erasures,
    /// Payments take the shortcut to their decision cluster, and running nodes take new maps.
    Routes,
    /// The payers of a region share a ledger client, and whole sites stop answering.
    LedgerClient,
    /// The rules limit a rolling total, and the officers freeze the owners of accounts.
    Owners,
    /// Coordinators split a request at a failed event only from 256 events on, as in production,
    /// and not from 12 on.
    WholeRequests,
    /// Most of the time, the operator exempts numeric ids from the check against all groups.
    ExemptIds,
    /// The world has one of the layouts that are made for the production stack, whose distances and
    /// loads are known. Its operator restores clusters and changes their maps.
    #[value(skip)]
    Regions,
    /// The clusters make backups, from which the operator restores them.
    #[value(skip)]
    Backups,
    /// The ledgers move old history out of memory.
    #[value(skip)]
    Horizon,
    /// Compliance officers install rules in the regions.
    #[value(skip)]
    Rules,
    /// The store loses objects, and the operator changes stores and keys.
    #[value(skip)]
    StoreLosses,
    /// The logs begin with entries of an old format level.
    #[value(skip)]
    OldLevel,
}

/// A set of traits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traits(u32);

impl Traits {
    /// Returns this set with further traits.
    #[must_use]
    pub fn with(self, more: &[Trait]) -> Self {
        Self((more.iter()).fold(self.0, |bits, one| bits | 1 << *one as u32))
    }

    /// Returns whether the set contains a trait.
    #[must_use]
    pub(crate) const fn has(self, one: Trait) -> bool {
        self.0 >> one as u32 & 1 == 1
    }
}
