//! A group's record of the ledgers that it has received and given away.
//!
//! After a split, both groups have all transfers from before the split. A group never changes the
//! transfers of ledgers that the other group owns, and uses them only for the change stream and for
//! checking ids.

use std::sync::Arc;

use rkyv::rancor::Failure;
use rkyv::{Archive, Deserialize, Serialize};

use crate::records::directory::family::Member;
use crate::records::directory::{Directory, Listing, REASSIGNMENTS_MAX};

/// The ledgers that one group owns in one version of the directory, which maps ledgers to groups.
pub(crate) struct OwnLedgers {
    pub(crate) group: u64,
    pub(crate) directory: Directory,
    pub(crate) member: Member,
    /// For a founding group (one that the cluster was formatted with), the ledgers that it has given
    /// away. For any other group, the ledgers that it has. They are in ascending order.
    exceptions: Vec<u32>,
    is_founding: bool,
}

impl OwnLedgers {
    pub(crate) fn new(group: u64, directory: Directory) -> Arc<Self> {
        // A founding group accepts any ledger that it has not given away, because a program that chooses groups
        // directly need not follow the rule `ledger mod groups`.
        let is_founding = group < directory.founding_groups();
        let own = directory
            .reassignments()
            .iter()
            .filter(|one| [one.from, one.to].contains(&group));
        let named = own.flat_map(|one| &one.ledgers).copied();
        let mut exceptions =
            Vec::from_iter(named.filter(|one| (directory.group_of(*one) == group) != is_founding));
        exceptions.sort_unstable();
        Arc::new(Self {
            group,
            member: directory.member(group),
            directory,
            exceptions,
            is_founding,
        })
    }

    /// Returns whether the group has this ledger. The invalid ledger 0 counts as part of every group.
    #[inline]
    pub(crate) fn contains(&self, ledger: u32) -> bool {
        self.exceptions.binary_search(&ledger).is_ok() != self.is_founding || ledger == 0
    }
}

/// The sizes that the tables had when the group was split off its parent.
#[derive(Clone, Copy, Default, Archive, Serialize, Deserialize)]
pub(crate) struct Inherited {
    /// The timestamp of the newest account.
    pub(crate) last_account: u64,
    pub(crate) rows: u64,
    pub(crate) transfers: u64,
    pub(crate) spent: u64,
    pub(crate) id_sum: u128,
}

#[derive(Default)]
pub(crate) struct OwnershipTable {
    /// The group's ledgers, or `None` if no ledger was ever reassigned to or from it.
    pub(crate) own: Option<Arc<OwnLedgers>>,
    /// While a split waits for open transactions in the departing ledgers, this holds the ledgers that the group will
    /// keep. Only those may begin new transactions meanwhile.
    pub(crate) draining: Option<Arc<OwnLedgers>>,
    /// Like `draining`, but for format level 6, where the departing ledgers refuse all writes until the split.
    pub(crate) staying: Option<Arc<OwnLedgers>>,
    /// While a split waits for open payments with other regions, this holds the ledgers that the group will keep. Only
    /// those may begin such payments meanwhile.
    pub(crate) paying_remote: Option<Arc<OwnLedgers>>,
    /// The cluster's directory. Only group 0 has it, and only once a reassignment has been proposed.
    pub(crate) listing: Option<Listing>,
    pub(crate) inherited: Inherited,
    /// True from a split until the next write, which removes the other group's accounts.
    pub(crate) has_foreign_accounts: bool,
    /// The timestamp of the newest account at the last split. Imported accounts must have later
    /// timestamps, even if that account has moved to another group.
    pub(crate) last_account: u64,
    /// The number of times that this instance has renumbered its accounts. Snapshots do not store it.
    pub(crate) renumberings: u32,
    /// The number of open pending transfers in ledgers that other groups own. It can be recomputed from the tables.
    /// From format level 7 on, the next write removes these transfers.
    pub(crate) foreign_pendings: u64,
    /// The number of times that the group has given half of its timestamps to a new group. The directory in `own` may
    /// not list all of those groups.
    ///
    /// A snapshot stores the number in that directory's tag byte.
    pub(crate) lane_halvings: u8,
}

/// If the directory in [`Saved::staying`] has this tag, it is restored as [`OwnershipTable::draining`].
const DRAINING: u8 = 1;

#[derive(Archive, Serialize, Deserialize)]
struct Saved {
    own: Option<(u64, Vec<u8>)>,
    staying: Option<(u64, Vec<u8>)>,
    paying_remote: Option<(u64, Vec<u8>)>,
    listing: Option<Vec<u8>>,
    has_foreign_accounts: bool,
    last_account: u64,
    inherited: Inherited,
}

impl OwnershipTable {
    /// Returns the ledgers in which the group accepts new writes, or `None` if it accepts writes in all ledgers.
    #[inline]
    pub(crate) fn writable(&self) -> Option<&OwnLedgers> {
        self.staying.as_deref().or(self.own.as_deref())
    }

    /// Encodes the table as a section of a snapshot. An empty table gives no bytes.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let is_waiting = self.draining.is_some() || self.paying_remote.is_some();
        if self.writable().is_none() && self.listing.is_none() && !is_waiting {
            return Vec::new();
        }
        let encode = |own: &OwnLedgers| (own.group, own.directory.encode(0));
        let draining =
            (self.draining.as_ref()).map(|own| (own.group, own.directory.encode(DRAINING)));
        let saved = Saved {
            own: (self.own.as_ref())
                .map(|own| (own.group, own.directory.encode(self.lane_halvings))),
            staying: self.staying.as_deref().map(encode).or(draining),
            paying_remote: self.paying_remote.as_deref().map(encode),
            listing: self.listing.as_ref().map(Listing::encode),
            inherited: self.inherited,
            has_foreign_accounts: self.has_foreign_accounts,
            last_account: self.last_account,
        };
        rkyv::to_bytes::<Failure>(&saved)
            .expect("it is far below 2 GiB")
            .to_vec()
    }

    pub(crate) fn decode(section: &[u8]) -> Option<Self> {
        if section.is_empty() {
            return Some(Self::default());
        }
        let mut saved = rkyv::from_bytes::<Saved, Failure>(section).ok()?;
        let draining = (saved.staying).take_if(|(_, bytes)| bytes.first() == Some(&DRAINING));
        let decode = |(group, bytes): (u64, Vec<u8>)| {
            let (_, directory) = Directory::decode(&bytes)?;
            (directory.version_of(group) > 0).then(|| Some(OwnLedgers::new(group, directory)))
        };
        let tag = saved.own.as_ref().and_then(|(_, bytes)| bytes.first());
        let lane_halvings = tag.copied().unwrap_or(0);
        (u32::from(lane_halvings) <= REASSIGNMENTS_MAX.ilog2() + 1).then_some(())?;
        Some(Self {
            lane_halvings,
            own: saved.own.map_or(Some(None), decode)?,
            draining: draining.map_or(Some(None), decode)?,
            staying: saved.staying.map_or(Some(None), decode)?,
            paying_remote: saved.paying_remote.map_or(Some(None), decode)?,
            listing: saved
                .listing
                .map_or(Some(None), |one| Listing::decode(&one).map(Some))?,
            inherited: saved.inherited,
            has_foreign_accounts: saved.has_foreign_accounts,
            last_account: saved.last_account,
            ..Self::default()
        })
    }
}
