//! The errors in a map of regions, each with its value and what to write.

/// The first error in a map.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {fault}")]
pub struct MapError {
    /// The line, from 1.
    pub line: usize,
    /// The error in that line.
    pub fault: Fault,
}

/// An error in a map of regions.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// Neither UTF-8 nor UTF-16.
    #[error("a character is not UTF-8")]
    NotText,
    /// Longer than [`MAP_BYTES_MAX`](super::MAP_BYTES_MAX).
    #[error("the file is longer than {0} bytes")]
    TooLong(usize),
    /// The quotation marks are those of a text program.
    #[error("quotation marks are curly")]
    CurlyQuotes,
    /// It is not TOML.
    #[error("{0}")]
    Syntax(String),
    /// An unknown key.
    #[error("unknown key `{key}`")]
    UnknownKey {
        /// The key.
        key: String,
        /// The known keys.
        known: &'static str,
    },
    /// An invalid value.
    #[error("{key} is {value}")]
    WrongValue {
        /// The key.
        key: &'static str,
        /// The value in the file.
        value: String,
        /// What is valid.
        expected: &'static str,
    },
    /// A region lacks a key.
    #[error("region {region} has no {key}")]
    Missing {
        /// The region, by name or place.
        region: String,
        /// The missing key.
        key: &'static str,
    },
    /// The map has no region.
    #[error("there is no region")]
    Empty,
    /// Too many of something.
    #[error("there are {count} {what}, and at most {most} are allowed")]
    TooMany {
        /// What there are too many of.
        what: &'static str,
        /// Their number.
        count: usize,
        /// The maximum.
        most: usize,
    },
    /// Two regions have the same value.
    #[error("{key} {value} is also that of region {other}")]
    Twice {
        /// The key.
        key: &'static str,
        /// Its value.
        value: String,
        /// The region that had the value before.
        other: String,
    },
    /// Two regions keep the same ledger.
    #[error("ledgers {ledgers} are also kept by region {other}")]
    Overlap {
        /// The ledgers.
        ledgers: String,
        /// The region that had them before.
        other: String,
    },
    /// `accounts_of` names an unknown region.
    #[error("accounts_of names region {name}, which the map does not have")]
    UnknownRegion {
        /// The name.
        name: String,
    },
    /// `lost` names the cluster of a region.
    #[error("lost names the cluster of region {region}, which the map still has")]
    NotLost {
        /// The region.
        region: String,
    },
    /// A region that decides must not have ledgers of its own.
    #[error("region {region} decides, and has {key} too")]
    DecidesAndKeeps {
        /// The region.
        region: String,
        /// The key that it must not have.
        key: &'static str,
    },
}

impl Fault {
    /// What to do about it.
    #[must_use]
    pub fn remedy(&self) -> String {
        match self {
            Self::NotText => "save the file as UTF-8".to_owned(),
            Self::TooLong(_) => "check that it is the right file".to_owned(),
            Self::CurlyQuotes => "write straight ones: \"de\"".to_owned(),
            Self::Syntax(_) => "write it as TOML, as in  name = \"de\"".to_owned(),
            Self::UnknownKey { known, .. } => format!("write one of {known}"),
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
            Self::Empty => "add one with  [[region]]".to_owned(),
            Self::TooMany { most, .. } => format!("leave {most}"),
            Self::Twice { key: "cluster", .. } => {
                "format one of them with another number: their lower 32 bits must differ".to_owned()
            }
            Self::Twice { key, .. } => format!("give each its own {key}"),
            Self::Overlap { .. } => "let each ledger be kept by one region".to_owned(),
            Self::UnknownRegion { .. } => "write a name that a [[region]] has".to_owned(),
            Self::NotLost { .. } => "remove that region if it is gone for good".to_owned(),
            Self::DecidesAndKeeps { key, .. } => {
                format!(
                    "remove {key}, or  decides = true : a cluster that decides does nothing else"
                )
            }
        }
    }
}
