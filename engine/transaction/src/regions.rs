//! The map of regions: the ledgers of each cluster, its addresses, and what other regions may do there.
//!
//! ```toml
//! patience = "10s"                       # an unfinished payment is cancelled after this time
//! rate = 10000                           # transfers a second that a port takes from one region
//! lost = [7]                             # clusters that are gone for good
//!
//! [[region]]
//! name = "de"                            # as in the region's certificate
//! cluster = 49
//! ledgers = ["4900000..4999999"]         # first..last
//! peering = ["203.0.113.7:4900"]         # one address for each node, in their order
//! accounts_of = { us = ["1001"] }        # accounts here that payments from `us` may debit
//!
//! [[region]]
//! name = "decisions-north"               # keeps no ledgers: it writes what was decided
//! cluster = 9001
//! decides = true
//! peering = ["198.51.100.1:4900"]
//! ```
//!
//! - All nodes have the same file. Different maps stop payments but never split one.
//! - Every cluster can use ledgers that no region keeps.

mod between;
pub mod fault;
pub mod peering;
mod read;
mod text;

use std::collections::BTreeMap;

use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use crate::regions::fault::MapError;
use crate::regions::peering::Peering;

/// Maximum number of regions in a map.
pub const REGIONS_MAX: usize = 256;
/// Maximum size of a map in bytes.
pub const MAP_BYTES_MAX: usize = 1 << 20;
/// Default time after which an unfinished payment between regions is cancelled.
pub const PATIENCE_NS_DEFAULT: u64 = 10_000_000_000;

/// One region: a cluster of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Region {
    /// Its name, as in its certificate.
    pub name: String,
    /// Its cluster's number.
    pub cluster: u64,
    /// Groups of that cluster, as given to `quorate format`.
    pub groups: u64,
    /// Ranges of its ledgers, first and last.
    pub ledgers: Vec<(u32, u32)>,
    /// Addresses of its nodes for other regions, in the order of the nodes.
    pub peering: Vec<Peering>,
    /// By region: accounts here that payments from that region may debit.
    pub accounts_of: BTreeMap<String, Vec<u128>>,
    /// It keeps no ledgers, but records decisions for other regions.
    pub decides: bool,
}

/// The map of all regions.
#[derive(Clone, Debug, Eq)]
pub struct Regions {
    /// Time after which an unfinished payment is cancelled.
    pub patience_ns: u64,
    /// Transfers a second that a peering port takes from one region, and as many posts and voids; `None` is any number.
    pub rate: Option<u64>,
    /// Clusters that are gone for good: whatever waits for their decision is voided.
    pub lost: Vec<u64>,
    /// All regions, in the order of the file.
    pub all: Vec<Region>,
    /// Ranges of ledgers with the position of their region, sorted.
    kept: Vec<(u32, u32, usize)>,
    /// The line at which each region begins.
    lines: Vec<usize>,
}

/// Comments and empty lines make no difference.
impl PartialEq for Regions {
    fn eq(&self, other: &Self) -> bool {
        (self.patience_ns, self.rate, &self.lost, &self.all)
            == (other.patience_ns, other.rate, &other.lost, &other.all)
    }
}

impl Regions {
    /// Parses a map, in UTF-8 or UTF-16 and with any line ends.
    ///
    /// # Errors
    /// The first error, with its line.
    pub fn parse(bytes: &[u8]) -> Result<Self, MapError> {
        read::regions(bytes)
    }

    fn new(patience_ns: u64, all: Vec<Region>, lines: Vec<usize>) -> Self {
        let kept = all.iter().enumerate().flat_map(|(place, region)| {
            let ledgers = region.ledgers.iter();
            ledgers.map(move |&(from, to)| (from, to, place))
        });
        let mut kept: Vec<_> = kept.collect();
        kept.sort_unstable();
        Self {
            patience_ns,
            rate: None,
            lost: Vec::new(),
            all,
            kept,
            lines,
        }
    }

    /// The line of the file at which the region at this position begins.
    #[must_use]
    pub fn line_of(&self, place: usize) -> usize {
        self.lines[place]
    }

    /// The position of the region that keeps a ledger, if there is one.
    #[must_use]
    pub fn keeper_of(&self, ledger: u32) -> Option<usize> {
        let after = self.kept.partition_point(|(from, ..)| *from <= ledger);
        let (_, to, place) = *self.kept.get(after.checked_sub(1)?)?;
        (ledger <= to).then_some(place)
    }

    /// The region with this name.
    #[must_use]
    pub fn named(&self, name: &str) -> Option<&Region> {
        self.all.iter().find(|region| region.name == name)
    }

    /// The region of a cluster, by the lower half of its number.
    #[must_use]
    pub fn of_cluster(&self, cluster: u32) -> Option<&Region> {
        let mut all = self.all.iter();
        all.find(|region| region.cluster as u32 == cluster)
    }

    /// Whether the cluster with this lower half of its number is gone for good.
    #[must_use]
    pub fn has_lost(&self, cluster: u32) -> bool {
        self.lost.iter().any(|lost| *lost as u32 == cluster)
    }

    /// The keys before the first region, as in a file.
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

    /// The parts of the file, to find where two maps differ: what each is, its first line, and a hash of its content.
    pub fn parts(&self) -> impl Iterator<Item = (String, usize, u32)> {
        let part = |what, line, text: String| (what, line, xxh3_64(text.as_bytes()) as u32);
        let regions = (self.all.iter().zip(&self.lines)).map(move |(one, line)| {
            part(format!("region {}", one.name), *line, format!("{one:?}"))
        });
        let settings = part("patience, rate or lost".to_owned(), 1, self.settings());
        std::iter::once(settings).chain(regions)
    }

    /// A hash of the content: equal for two maps that differ only in comments and the order of keys.
    #[must_use]
    pub fn digest(&self) -> u64 {
        let mut hash = Xxh3::new();
        // The debug text contains every field, with lengths where needed.
        hash.update(format!("{} {:?}", self.patience_ns, self.all).as_bytes());
        hash.update(self.optional_settings().as_bytes());
        hash.digest()
    }

    /// The map as a file that `parse` reads back to an equal one.
    #[must_use]
    pub fn to_toml(&self) -> String {
        let quoted = |texts: Vec<String>| format!("[\"{}\"]", texts.join("\", \""));
        let mut text = self.settings();
        for region in &self.all {
            text += &format!(
                "\n[[region]]\nname = \"{}\"\ncluster = {}\ngroups = {}\n",
                region.name, region.cluster, region.groups
            );
            let peering = region.peering.iter().map(ToString::to_string).collect();
            text += &format!("peering = {}\n", quoted(peering));
            if region.decides {
                text += "decides = true\n";
                continue;
            }
            let ledgers = region.ledgers.iter();
            let ledgers = ledgers.map(|(from, to)| format!("{from}..{to}")).collect();
            text += &format!("ledgers = {}\n", quoted(ledgers));
            let accounts = region.accounts_of.iter().map(|(name, accounts)| {
                let accounts = accounts.iter().map(ToString::to_string).collect();
                format!("\"{name}\" = {}", quoted(accounts))
            });
            let accounts: Vec<String> = accounts.collect();
            text += &format!("accounts_of = {{ {} }}\n", accounts.join(", "));
        }
        text
    }
}

/// Checks that parsing any bytes does not panic, and that an accepted map is written back the same.
///
/// # Panics
/// If it does not hold.
pub fn check(bytes: &[u8]) {
    let Ok(map) = Regions::parse(bytes) else {
        return;
    };
    let again = Regions::parse(map.to_toml().as_bytes());
    assert_eq!(again.as_ref(), Ok(&map));
    assert_eq!(again.map(|again| again.digest()), Ok(map.digest()));
    for region in &map.all {
        for &(from, to) in &region.ledgers {
            let keeper = |ledger| map.keeper_of(ledger).map(|place| &map.all[place].name);
            assert_eq!(
                (keeper(from), keeper(to)),
                (Some(&region.name), Some(&region.name))
            );
        }
    }
}
