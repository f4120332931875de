//! The groups of ledgers, in this cluster and in other regions.

use crate::gateway::route::group_of;
use crate::region::abroad::Abroad;

/// The groups of a cluster, and the other regions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ledgers<'a> {
    pub(crate) groups: u64,
    pub(crate) abroad: Option<&'a Abroad>,
    /// A ledger that the map lacks may belong to a region that other nodes know already.
    pub(crate) doubts_the_map: bool,
}

impl Ledgers<'_> {
    /// All ledgers are in these groups.
    pub(crate) const fn at_home(groups: u64) -> Self {
        Self {
            groups,
            abroad: None,
            doubts_the_map: false,
        }
    }

    /// The group of each ledger. Neighbouring events mostly have the same.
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

    fn group_of(&self, ledger: u32) -> u64 {
        match self.abroad {
            None => group_of(ledger, self.groups),
            Some(abroad) => abroad.group_of(ledger, self.groups),
        }
    }
}
