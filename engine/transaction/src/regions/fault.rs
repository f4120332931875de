//! The errors in a region map, each with the offending value and a suggested fix.

/// The keys of the whole map, those of one region, and those of one site.
pub(super) const KEYS: &str = "patience, rate, lost, region, site";
pub(super) const KEYS_OF_REGION: &str = "name, cluster, groups, ledgers, peering, accounts_of, decides, succeeds, settlement, suspense, sites, deciders";
pub(super) const KEYS_OF_SITE: &str = "name, country, continent, coordinates";

/// The first error in a map.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {fault}")]
pub struct MapError {
    /// The line number, counted from 1.
    pub line: usize,
    /// The error in that line.
    pub fault: Fault,
}

/// An error in a map of regions.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The file is neither valid UTF-8 nor valid UTF-16.
    #[error("the file has a character that is not UTF-8")]
    NotText,
    /// The file is larger than [`MAP_BYTES_MAX`](super::MAP_BYTES_MAX).
    #[error("the file is longer than {0} bytes")]
    TooLong(usize),
    /// The line has the curly quotation marks that word processors insert.
    #[error("the line has curly quotation marks")]
    CurlyQuotes,
    /// The file is not valid TOML.
    #[error("{0}")]
    Syntax(String),
    /// The file has a key that is not allowed at this position.
    #[error("{}", not_allowed(key, known))]
    UnknownKey {
        /// The unknown key.
        key: String,
        /// A list of the keys that are allowed here.
        known: &'static str,
    },
    /// A key has an invalid value.
    #[error("{key} is {value}")]
    WrongValue {
        /// The key whose value is invalid.
        key: &'static str,
        /// The value in the file.
        value: String,
        /// An example and a description of the valid values.
        expected: &'static str,
    },
    /// A region lacks a key.
    #[error("region {region} has no {key}")]
    Missing {
        /// The region's name or, if it has none, its position in the file.
        region: String,
        /// The missing key.
        key: &'static str,
    },
    /// The map has no region.
    #[error("the map defines no region")]
    Empty,
    /// A list has more entries than are allowed.
    #[error("`{what}` has {count} entries, but at most {most} are allowed")]
    TooMany {
        /// The key of the list.
        what: &'static str,
        /// The number of entries in the list.
        count: usize,
        /// The maximum number of entries.
        most: usize,
    },
    /// A name, cluster number or peering address that must be unique occurs twice.
    #[error("{key} {value} is also that of region {other}")]
    Twice {
        /// The key whose value is repeated.
        key: &'static str,
        /// The repeated value.
        value: String,
        /// The region in which the value first occurs.
        other: String,
    },
    /// Two regions keep the same ledger.
    #[error("ledgers {ledgers} are also kept by region {other}")]
    Overlap {
        /// The range of ledgers that overlaps an earlier range.
        ledgers: String,
        /// The region that has the earlier range.
        other: String,
    },
    /// `accounts_of` names an unknown region.
    #[error("accounts_of names region {name}, which the map does not have")]
    UnknownRegion {
        /// The name that no region has.
        name: String,
    },
    /// `lost` lists the cluster of a region that is still in the map.
    #[error("`lost` names the cluster of region {region}, which is still in the map")]
    NotLost {
        /// The name of the region that is listed as lost.
        region: String,
    },
    /// A decision cluster has `ledgers` or `accounts_of`, which is not allowed.
    #[error("region {region} decides, and has {key} too")]
    DecidesAndKeeps {
        /// The name of the decision cluster's region.
        region: String,
        /// The key that a decision cluster must not have.
        key: &'static str,
    },
}

pub(super) fn is_among(keys: &str, key: &str) -> bool {
    keys.split(", ").any(|known| known == key)
}

/// Says why a key is not allowed. A known key is in the wrong section: TOML gives every key to the last
/// section above it, however many empty lines lie between them.
fn not_allowed(key: &str, known: &str) -> String {
    if known == KEYS_OF_SITE {
        format!("a [[site]] has no key `{}`", key.escape_debug())
    } else if is_among(KEYS, key) {
        format!("`{key}` applies to the whole map, but here it belongs to the [[region]] above it")
    } else if is_among(KEYS_OF_REGION, key) {
        format!("`{key}` applies to one region, but no [[region]] comes before it")
    } else {
        format!("unknown key `{}`", key.escape_debug())
    }
}

impl Fault {
    /// Returns advice on how to fix the error.
    #[must_use]
    pub fn remedy(&self) -> String {
        match self {
            Self::NotText => "save the file as UTF-8".to_owned(),
            Self::TooLong(_) => "check that it is the right file".to_owned(),
            Self::CurlyQuotes => "use straight quotation marks, as in \"de\"".to_owned(),
            Self::Syntax(_) => "write it as TOML, as in  name = \"de\"".to_owned(),
            Self::UnknownKey { key, .. } if is_among(KEYS, key) => {
                "move the line above the first [[region]]".to_owned()
            }
            Self::UnknownKey { key, .. } if is_among(KEYS_OF_REGION, key) => {
                "move the line below its [[region]]".to_owned()
            }
            Self::UnknownRegion { name } if is_among(KEYS, name) => {
                "move the line above the first [[region]]".to_owned()
            }
            Self::UnknownKey { known, .. } => format!("use one of these keys: {known}"),
            Self::WrongValue { key, expected, .. } => format!("write {key} = {expected}"),
            Self::Missing { key, .. } => match *key {
                "ledgers" => {
                    "add  ledgers = [\"4900000..4999999\"] , or  decides = true".to_owned()
                }
                "peering" => {
                    "add  peering = [\"203.0.113.7:4900\"] , an address for each node".to_owned()
                }
                "cluster" => "add  cluster = 49 , the number given to `quorate format`".to_owned(),
                key => format!("add  {key} = \"de\""),
            },
            Self::Empty => "add a [[region]] section".to_owned(),
            Self::TooMany { most, .. } => format!("shorten the list to {most} entries"),
            Self::Twice { key: "cluster", .. } => {
                "format one cluster with another number: the lower 32 bits must differ".to_owned()
            }
            Self::Twice { key, .. } => format!("give each region its own {key}"),
            Self::Overlap { .. } => "assign each ledger to only one region".to_owned(),
            Self::UnknownRegion { .. } => "use the name of a [[region]] in this map".to_owned(),
            Self::NotLost { .. } => "remove that region if it is permanently lost".to_owned(),
            Self::DecidesAndKeeps { key, .. } => {
                format!(
                    "remove either {key} or `decides = true`: a decision cluster keeps no ledgers"
                )
            }
        }
    }
}
