//! Maps ledgers to the groups that store them, in this cluster or in remote regions.

use ledger::directory::Directory;

use crate::service::gateway::route::Spread;
use crate::service::region::remote::RemoteRegions;

/// The information needed to find a ledger's group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ledgers<'a> {
    pub(crate) directory: &'a Directory,
    /// The version of the directory by which a write is split.
    pub(crate) version: u32,
    /// The groups that have refused their parts of the write. The events of those parts run as transactions instead.
    pub(crate) moved: &'a [u64],
    pub(crate) remote: Option<&'a RemoteRegions>,
    /// True if the events are accounts whose ids must not exist in any group. Each chain is then a transaction.
    pub(crate) checks_ids: bool,
    pub(crate) chains: Chains,
    /// True if all retries of the request come to this coordinator. Otherwise a coordinator of another release might
    /// get a retry, and split it differently.
    pub(crate) is_only_coordinator: bool,
}

/// The way in which a request's chains over several groups are executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Chains {
    /// The chains run as transactions after the groups have executed their parts.
    AfterParts,
    /// The chains are returned to the client unexecuted. The client resends each batch's chains as
    /// [`Self::AllTransactions`].
    HandedBack,
    /// The request has no parts, and even a chain within one group is a transaction.
    AllTransactions,
}

impl<'a> Ledgers<'a> {
    /// Returns the mapping for a cluster without remote regions.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) const fn local(directory: &'a Directory) -> Self {
        Self {
            directory,
            version: directory.version(),
            moved: &[],
            remote: None,
            checks_ids: false,
            chains: Chains::AfterParts,
            is_only_coordinator: false,
        }
    }

    /// Returns the group of each ledger. The last result is cached, because neighbouring events
    /// mostly have the same ledger.
    pub(super) fn groups_of(&self, ledgers: impl Iterator<Item = u32>) -> Vec<u64> {
        let mut last = (0, self.group_of(0));
        let group_of = |ledger| {
            if ledger != last.0 {
                last = (ledger, self.group_of(ledger));
            }
            last.1
        };
        ledgers.map(group_of).collect()
    }

    pub(crate) fn group_of(&self, ledger: u32) -> u64 {
        let remote_group = self.remote.and_then(|remote| remote.group_of(ledger));
        remote_group.unwrap_or_else(|| self.directory.group_at(ledger, self.version))
    }

    /// Splits a write with the function `split`. Also records each event's group under every later version of the
    /// directory.
    pub(crate) fn in_all_versions(self, split: impl Fn(Self) -> Spread) -> Spread {
        let mut spread = split(self);
        if spread.crossings.is_empty() {
            return spread;
        }
        for (version, reassignment) in (1..)
            .zip(self.directory.reassignments())
            .skip(self.version as usize)
        {
            let last = spread.later_groups.last().unwrap_or(&spread.groups);
            let groups = last
                .contains(&reassignment.from)
                .then(|| split(Self { version, ..self }).groups);
            spread
                .later_groups
                .extend(groups.filter(|groups| groups != last));
        }
        spread
    }
}
