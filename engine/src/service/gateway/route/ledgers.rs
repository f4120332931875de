//! Maps ledgers to the groups that store them, in this cluster or in remote regions.

use crate::service::gateway::route::group_of;
use crate::service::region::remote::RemoteRegions;

/// The information needed to find a ledger's group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ledgers<'a> {
    pub(crate) groups: u64,
    pub(crate) remote: Option<&'a RemoteRegions>,
    /// True from level 5 on. A request's events then keep their order across groups, and a ledger
    /// that the map lacks counts as possibly remote, because other nodes may have a newer map.
    pub(crate) has_intents: bool,
    /// True if the events are accounts whose ids must be new to all groups. Each chain is then a transaction.
    pub(crate) checks_ids: bool,
    pub(crate) chains: Chains,
}

/// The way in which a request's chains over several groups are executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Chains {
    /// They run as transactions when the groups have executed their parts.
    AfterParts,
    /// They are returned unexecuted. The client sends those of each batch again as [`Self::AllTransactions`].
    HandedBack,
    /// The request has no parts, and even a chain within one group is a transaction.
    AllTransactions,
}

impl Ledgers<'_> {
    /// Returns the mapping for a cluster of `groups` groups without remote regions.
    pub(crate) const fn local(groups: u64) -> Self {
        Self {
            groups,
            remote: None,
            has_intents: false,
            checks_ids: false,
            chains: Chains::AfterParts,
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
        match self.remote {
            None => group_of(ledger, self.groups),
            Some(remote) => remote.group_of(ledger, self.groups),
        }
    }
}
