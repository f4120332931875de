//! The region map, which lists each cluster's ledgers and addresses, and the rights that other regions have in that
//! cluster.
//!
//! ```toml
//! patience = "10s"                       # an unfinished payment is cancelled after this time
//! rate = 10000                           # transfers per second accepted from one region
//! lost = [7]                             # clusters that are permanently lost
//!
//! [[region]]
//! name = "de"                            # as in the region's certificate
//! cluster = 49
//! ledgers = ["4900000..4999999"]         # first..last
//! peering = ["203.0.113.7:4900"]         # one address for each node, in node order
//! accounts_of = { us = ["1001"] }        # accounts here that payments from `us` may debit
//! succeeds = 48                          # the cluster's numbers before it was restored
//! settlement = { us = ["1002"] }         # further accounts here that record debts with `us`
//! suspense = ["9"]                       # for each ledger, the account for unmatched transfers
//! sites = ["Frankfurt"]                  # the sites at which its nodes are, or may be
//! deciders = ["decisions-north"]         # the decision clusters that it uses, in this order
//!
//! [[region]]
//! name = "decisions-north"               # keeps no ledgers, and only records decisions
//! cluster = 9001
//! decides = true
//! peering = ["198.51.100.1:4900"]
//!
//! [[site]]
//! name = "Frankfurt"                     # as in the `location` of its nodes
//! country = "DE"
//! continent = "Europe"
//! coordinates = [50.1, 8.7]              # latitude and longitude
//! ```
//!
//! - All nodes should have the same file. If their maps differ, payments may fail, but none is ever
//!   posted only in part.
//! - A ledger that the map assigns to no region can be used locally by every cluster.

mod between;
pub mod fault;
pub mod harm;
pub mod peering;
mod read;
pub mod sites;

use std::collections::BTreeMap;

use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use crate::address;
use crate::regions::fault::MapError;
use crate::regions::peering::Peering;
use crate::regions::sites::{Placement, Site};

/// Maximum number of regions in a map.
pub const REGIONS_MAX: usize = 256;
/// Maximum size of a map in bytes.
pub const MAP_BYTES_MAX: usize = 1 << 20;
/// Default time after which an unfinished payment between regions is cancelled.
pub const PATIENCE_NS_DEFAULT: u64 = 10_000_000_000;

/// One region of the map, which is a separate cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Region {
    /// The region's name, which must match its certificate.
    pub name: String,
    /// The number of the region's cluster.
    pub cluster: u64,
    /// The number of groups in the cluster, as given to `quorate format`.
    pub groups: u64,
    /// The ranges of ledgers that the region keeps, each as its first and last ledger.
    pub ledgers: Vec<(u32, u32)>,
    /// The address of each node's peering port, in node order.
    pub peering: Vec<Peering>,
    /// The accounts in this region that another region's payments may debit, keyed by that region's
    /// name.
    pub accounts_of: BTreeMap<String, Vec<u128>>,
    /// True for a decision cluster, which keeps no ledgers and records the decisions of other
    /// regions.
    pub decides: bool,
}

/// The settings of a region that matter after a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovery {
    /// The numbers of the clusters from which the region's cluster was restored.
    pub succeeds: Vec<u64>,
    /// Further accounts that record debts with another region, besides the accounts in `accounts_of`. The key is that
    /// region's name. Nodes ignore this setting.
    pub settlement: BTreeMap<String, Vec<u128>>,
    /// The suspense accounts, one for each ledger with settlement accounts. Nodes ignore them.
    pub suspense: Vec<u128>,
}

/// The map of all regions.
#[derive(Clone, Debug, Eq)]
pub struct Regions {
    /// The timeout in nanoseconds after which an unfinished payment is cancelled.
    pub patience_ns: u64,
    /// The number of transfers per second that a peering port accepts from one region, or `None`
    /// for no limit. Posts and voids have a separate allowance of the same size.
    pub rate: Option<u64>,
    /// The clusters that are permanently lost. Transactions that wait for their decision are
    /// voided.
    pub lost: Vec<u64>,
    /// All regions, in the order of the file.
    pub all: Vec<Region>,
    /// All ledger ranges in ascending order, each with the index of its region.
    kept: Vec<(u32, u32, usize)>,
    /// The line at which each region begins.
    lines: Vec<usize>,
    /// The recovery settings of each region that has any, by the number of its cluster.
    recovery: BTreeMap<u64, Recovery>,
    /// The sites and deciders of each region that names any, by the number of its cluster.
    placements: BTreeMap<u64, Placement>,
    sites: Vec<Site>,
}

/// Two maps are equal if their settings and regions are. Line numbers are ignored, so comments and
/// blank lines make no difference.
impl PartialEq for Regions {
    fn eq(&self, other: &Self) -> bool {
        (self.patience_ns, self.rate, &self.lost, &self.all)
            == (other.patience_ns, other.rate, &other.lost, &other.all)
            && (&self.recovery, &self.placements, &self.sites)
                == (&other.recovery, &other.placements, &other.sites)
    }
}

impl Regions {
    /// Parses a map from UTF-8 or UTF-16 text with any line endings.
    ///
    /// # Errors
    /// Returns the first error in the file, with its line number.
    pub fn parse(bytes: &[u8]) -> Result<Self, MapError> {
        read::regions(bytes)
    }

    fn new(timeout_ns: u64, all: Vec<Region>, lines: Vec<usize>) -> Self {
        let kept = all.iter().enumerate().flat_map(|(index, region)| {
            let ledgers = region.ledgers.iter();
            ledgers.map(move |&(from, to)| (from, to, index))
        });
        let mut kept: Vec<_> = kept.collect();
        kept.sort_unstable();
        Self {
            patience_ns: timeout_ns,
            rate: None,
            lost: Vec::new(),
            all,
            kept,
            lines,
            recovery: BTreeMap::new(),
            placements: BTreeMap::new(),
            sites: Vec::new(),
        }
    }

    /// Returns a copy of this map in which only the region of the cluster `own` has ledgers. That cluster then treats
    /// all other ledgers as local.
    #[must_use]
    pub fn without_remote_ledgers(&self, own: u64) -> Self {
        let mut map = self.clone();
        map.kept
            .retain(|(.., index)| self.all[*index].cluster == own);
        let others = map.all.iter_mut().filter(|region| region.cluster != own);
        others.for_each(|region| region.ledgers.clear());
        map
    }

    /// Returns the line of the file at which the region with this index begins.
    #[must_use]
    pub fn line_of(&self, index: usize) -> usize {
        self.lines[index]
    }

    /// Returns the index of the region that keeps a ledger, if there is one.
    #[must_use]
    pub fn keeper_of(&self, ledger: u32) -> Option<usize> {
        let after = self.kept.partition_point(|(from, ..)| *from <= ledger);
        let (_, to, index) = *self.kept.get(after.checked_sub(1)?)?;
        (ledger <= to).then_some(index)
    }

    /// Returns the region with this name.
    #[must_use]
    pub fn named(&self, name: &str) -> Option<&Region> {
        self.all.iter().find(|region| region.name == name)
    }

    /// Returns the region whose cluster number has these lower 32 bits.
    #[must_use]
    pub fn of_cluster(&self, cluster: u32) -> Option<&Region> {
        let mut all = self.all.iter();
        all.find(|region| region.cluster as u32 == cluster)
    }

    /// Returns the settings of a region that matter after a restore.
    #[must_use]
    pub fn recovery(&self, region: &Region) -> &Recovery {
        static NONE: Recovery = Recovery {
            succeeds: Vec::new(),
            settlement: BTreeMap::new(),
            suspense: Vec::new(),
        };
        self.recovery.get(&region.cluster).unwrap_or(&NONE)
    }

    /// Returns each cluster that was replaced after a restore, together with its successor.
    pub fn successions(&self) -> impl Iterator<Item = (u64, u64)> {
        let all = self.recovery.iter();
        all.flat_map(|(new, keys)| keys.succeeds.iter().map(|old| (*old, *new)))
    }

    /// Returns the region that was restored from the cluster whose number has these lower 32 bits.
    #[must_use]
    pub fn successor_of(&self, cluster: u32) -> Option<&Region> {
        let (_, new) = self.successions().find(|(old, _)| *old as u32 == cluster)?;
        self.of_cluster(new as u32)
    }

    /// Returns the region that has, or was restored from, the cluster with these lower 32 bits.
    #[must_use]
    pub fn answering_for(&self, cluster: u32) -> Option<&Region> {
        self.of_cluster(cluster)
            .or_else(|| self.successor_of(cluster))
    }

    /// Returns the address under which a group answers today, or `None` if the map lacks its
    /// cluster.
    #[must_use]
    pub fn current_address(&self, group: u64) -> Option<u64> {
        let region = self.answering_for(address::cluster(group))?;
        Some(address::of(region.cluster, address::group(group)))
    }

    /// Returns the TOML line for a region's `succeeds`, or an empty text if the region was not restored
    /// from another cluster.
    fn succeeds_line(&self, region: &Region) -> String {
        match &self.recovery(region).succeeds[..] {
            [] => String::new(),
            clusters => format!("succeeds = {clusters:?}\n"),
        }
    }

    /// Returns whether `lost` lists the cluster whose number has these lower 32 bits.
    #[must_use]
    pub fn has_lost(&self, cluster: u32) -> bool {
        self.lost.iter().any(|lost| *lost as u32 == cluster)
    }

    /// Returns the global settings in TOML, as they appear before the first region.
    fn settings(&self) -> String {
        format!(
            "patience = \"{}ms\"\n{}",
            self.patience_ns / 1_000_000,
            self.optional_settings()
        )
    }

    fn optional_settings(&self) -> String {
        let mut text = self
            .rate
            .map_or(String::new(), |rate| format!("rate = {rate}\n"));
        if !self.lost.is_empty() {
            text += &format!("lost = {:?}\n", self.lost);
        }
        text
    }

    /// Returns a description, the first line and a hash for each part of the map: the global settings, and each region.
    /// Comparing these parts shows where two maps differ.
    pub fn parts(&self) -> impl Iterator<Item = (String, usize, u32)> {
        let part = |what, line, text: String| (what, line, xxh3_64(text.as_bytes()) as u32);
        let regions = (self.all.iter().zip(&self.lines)).map(move |(one, line)| {
            let text = format!(
                "{one:?}{}{}",
                self.succeeds_line(one),
                self.placement_lines(one)
            );
            part(format!("region {}", one.name), *line, text)
        });
        let settings = part("patience, rate or lost".to_owned(), 1, self.settings());
        let sites =
            (!self.sites.is_empty()).then(|| part("a site".to_owned(), 1, self.site_sections()));
        std::iter::once(settings).chain(regions).chain(sites)
    }

    /// Returns a hash of the map's content. The hash ignores comments, the order of keys, and the keys that nodes do
    /// not use.
    #[must_use]
    pub fn digest(&self) -> u64 {
        let mut hash = Xxh3::new();
        // The debug text contains every field, with lengths where needed.
        hash.update(format!("{} {:?}", self.patience_ns, self.all).as_bytes());
        hash.update(self.optional_settings().as_bytes());
        for (old, new) in self.successions() {
            hash.update(format!("{new} succeeds {old}\n").as_bytes());
        }
        for (cluster, placement) in &self.placements {
            hash.update(format!("{cluster}\n{}", placement.to_toml()).as_bytes());
        }
        hash.update(self.site_sections().as_bytes());
        hash.digest()
    }

    /// Acts as [`Self::digest`], but also ignores the peering addresses, because two regions may
    /// reach a third one under different addresses.
    #[must_use]
    pub fn digest_without_addresses(&self) -> u64 {
        let mut map = self.clone();
        map.all.iter_mut().for_each(|region| region.peering.clear());
        map.digest()
    }

    /// Serializes the map as TOML, which `parse` reads back as an equal map.
    #[must_use]
    pub fn to_toml(&self) -> String {
        let mut text = self.settings();
        for region in &self.all {
            text += &format!(
                "\n[[region]]\nname = \"{}\"\ncluster = {}\ngroups = {}\n",
                region.name, region.cluster, region.groups
            );
            text += &format!("peering = {}\n", quoted(&region.peering));
            text += &self.succeeds_line(region);
            text += &self.placement_lines(region);
            if region.decides {
                text += "decides = true\n";
                continue;
            }
            let ledgers = region.ledgers.iter();
            let ledgers: Vec<_> = ledgers.map(|(from, to)| format!("{from}..{to}")).collect();
            text += &format!("ledgers = {}\n", quoted(&ledgers));
            text += &format!("accounts_of = {}\n", by_region(&region.accounts_of));
            let recovery = self.recovery(region);
            if !recovery.settlement.is_empty() {
                text += &format!("settlement = {}\n", by_region(&recovery.settlement));
            }
            if !recovery.suspense.is_empty() {
                text += &format!("suspense = {}\n", quoted(&recovery.suspense));
            }
        }
        text + &self.site_sections()
    }
}

/// Writes a list of values as a TOML array of strings.
fn quoted(values: &[impl ToString]) -> String {
    let texts: Vec<String> = values.iter().map(ToString::to_string).collect();
    format!("{texts:?}")
}

/// Writes the accounts of each region as a TOML table.
fn by_region(accounts: &BTreeMap<String, Vec<u128>>) -> String {
    let line = |(name, ids): (&String, &Vec<u128>)| format!("\"{name}\" = {}", quoted(ids));
    let lines: Vec<String> = accounts.iter().map(line).collect();
    format!("{{ {} }}", lines.join(", "))
}

/// Checks that parsing arbitrary bytes does not panic, and that an accepted map survives a round
/// trip through TOML.
///
/// # Panics
/// Panics if a check fails.
pub fn check(bytes: &[u8]) {
    let Ok(map) = Regions::parse(bytes) else {
        return;
    };
    let again = Regions::parse(map.to_toml().as_bytes());
    assert_eq!(again.as_ref(), Ok(&map));
    assert_eq!(again.map(|again| again.digest()), Ok(map.digest()));
    for region in &map.all {
        for &(from, to) in &region.ledgers {
            let owner = |ledger| map.keeper_of(ledger).map(|index| &map.all[index].name);
            assert_eq!(
                (owner(from), owner(to)),
                (Some(&region.name), Some(&region.name))
            );
        }
    }
}
