//! The sites and the object stores that may hold a region's data.

use std::fmt;
use std::net::IpAddr;

use rkyv::{Archive, Deserialize, Serialize};

use crate::numbers::Numbers;

/// The sites and object stores that may hold a region's data. A list that is `None` permits all of
/// them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Residency {
    /// The sites at which nodes may be.
    pub sites: Option<Vec<Site>>,
    /// The addresses of the object stores that may receive objects. An address also permits the folders below it.
    pub stores: Option<Vec<String>>,
    /// True if every node must encrypt its disk.
    pub is_encrypted: bool,
    /// The ledgers in other regions to which transfers may be sent with an attachment. `None` permits no ledger.
    #[rkyv(with = rkyv::with::Skip)]
    pub attachments_to: Option<Numbers>,
}

/// A permitted site.
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Site {
    /// The value of the setting `location` on the site's nodes.
    pub name: String,
    /// The networks in which the addresses of the site's nodes must lie. An empty list permits any
    /// address.
    pub networks: Vec<Network>,
}

impl Site {
    /// Creates a permitted site. An empty list of networks permits any address.
    #[must_use]
    pub fn new(name: &str, networks: Vec<Network>) -> Self {
        let name = name.to_owned();
        Self { name, networks }
    }
}

/// The residency requirements for a copy of the data outside the cluster. Unlike the rest of the
/// rules, they are shown to every client that may read the data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CopyDemands {
    /// The names of the permitted sites. `None` permits every site.
    pub sites: Option<Vec<String>>,
    /// True if the data must be encrypted.
    pub is_encrypted: bool,
}

impl CopyDemands {
    /// Returns the demands that satisfy all of these residencies.
    #[must_use]
    pub fn of<'a>(all: impl Iterator<Item = &'a Residency>) -> Self {
        all.fold(Self::default(), |known, one| {
            let is_permitted =
                |name: &String| known.sites.as_ref().is_none_or(|it| it.contains(name));
            let names = one.sites.as_ref().map(|sites| {
                let names = sites.iter().map(|site| site.name.clone());
                names.filter(is_permitted).collect()
            });
            Self {
                is_encrypted: known.is_encrypted || one.is_encrypted,
                sites: names.or(known.sites),
            }
        })
    }

    /// Encodes the reply to `get_residency`. The first byte says whether the data must be encrypted, and the second
    /// whether the sites are restricted. The site names follow, each preceded by a length byte.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![self.is_encrypted.into(), self.sites.is_some().into()];
        for name in self.sites.iter().flatten() {
            bytes.push(name.len() as u8);
            bytes.extend(name.as_bytes());
        }
        bytes
    }

    /// Reads what [`Self::encode`] has written.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (([is_encrypted, has_sites], mut rest), mut names) =
            (bytes.split_first_chunk()?, Vec::new());
        while let Some((length, more)) = rest.split_first() {
            let (name, after) = more.split_at_checked((*length).into())?;
            names.push(str::from_utf8(name).ok()?.to_owned());
            rest = after;
        }
        Some(Self {
            sites: (*has_sites == 1).then_some(names),
            is_encrypted: *is_encrypted == 1,
        })
    }
}

#[test]
fn a_copy_must_satisfy_the_version_in_force_and_the_one_that_waits() {
    let at = |names: &[&str]| Residency {
        sites: Some(
            names
                .iter()
                .map(|name| Site::new(name, Vec::new()))
                .collect(),
        ),
        ..Residency::default()
    };
    let encrypted = Residency {
        is_encrypted: true,
        ..Residency::default()
    };
    let demands = CopyDemands::of([at(&["Pune", "Köln"]), encrypted, at(&["Köln", "Lyon"])].iter());
    assert!(demands.is_encrypted && demands.sites == Some(vec!["Köln".to_owned()]));
    let bytes = demands.encode();
    assert_eq!(CopyDemands::decode(&bytes), Some(demands));
    assert_eq!(CopyDemands::decode(&bytes[..bytes.len() - 1]), None);
}

/// A range of IP addresses with a common prefix. IPv4 addresses are kept in their IPv6 form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct Network {
    first: u128,
    host_bits: u8,
}

fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

impl Network {
    /// Returns the network of the addresses that share this many leading bits with `address`, or
    /// `None` if the address has fewer bits.
    #[must_use]
    pub fn new(address: IpAddr, prefix_bits: u8) -> Option<Self> {
        let host_bits = if address.is_ipv4() { 32_u8 } else { 128 }.checked_sub(prefix_bits)?;
        let shift = u32::from(host_bits);
        let first = bits(address).unbounded_shr(shift).unbounded_shl(shift);
        Some(Self { first, host_bits })
    }

    /// Returns whether the network has this address.
    #[must_use]
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        (bits(address) ^ self.first).unbounded_shr(self.host_bits.into()) == 0
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = IpAddr::V6(self.first.into()).to_canonical();
        let all: u8 = if address.is_ipv4() { 32 } else { 128 };
        write!(f, "{address}/{}", all.saturating_sub(self.host_bits))
    }
}

impl Residency {
    /// Returns whether a node may be at this site and address. An unknown address lies in no network.
    #[must_use]
    pub fn permits_node(&self, site: &str, address: Option<IpAddr>) -> bool {
        let has_address = |one: &Network| address.is_some_and(|address| one.contains(address));
        let is_it = |one: &Site| {
            one.name == site && (one.networks.is_empty() || one.networks.iter().any(has_address))
        };
        self.sites.as_ref().is_none_or(|all| all.iter().any(is_it))
    }

    /// Returns whether the object store with this address may receive objects.
    ///
    /// The address must match an entry of `stores`: its path must equal or lie below the entry's path, and it must have
    /// all of the entry's query parameters.
    #[must_use]
    pub fn permits_store(&self, address: &str) -> bool {
        let (path, parameters) = split(address);
        let is_it = |listed: &String| {
            let (prefix, wanted) = split(listed);
            let rest = path.strip_prefix(prefix);
            let is_below = |rest: &str| rest.starts_with('/') && !may_climb(rest);
            // Extra parameters are refused if they could redirect the data: an `endpoint`, a second
            // value that would override a listed one, or a name with escapes, which could decode to
            // any other name.
            let is_stray = |one: &&str| {
                let name = name_of(one);
                let is_fixed = name == "endpoint" || wanted.iter().any(|one| name_of(one) == name);
                let is_plain = name
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
                (is_fixed || !is_plain || one.contains('#')) && !wanted.contains(one)
            };
            rest.is_some_and(|rest| rest.is_empty() || is_below(rest))
                && wanted.iter().all(|one| parameters.contains(one))
                && !parameters.iter().any(is_stray)
        };
        self.stores.as_ref().is_none_or(|all| all.iter().any(is_it))
    }
}

fn name_of(parameter: &str) -> &str {
    parameter
        .split_once('=')
        .map_or(parameter, |(name, _)| name)
}

/// Returns whether a URL parser might interpret a segment of this path as `..`, or might end the path early.
fn may_climb(path: &str) -> bool {
    let path = path.to_ascii_lowercase().replace("%2e", ".");
    let is_unclear = |letter: char| letter.is_control() || ['\\', '#'].contains(&letter);
    path.contains(is_unclear)
        || path
            .replace("%2f", "/")
            .split('/')
            .any(|part| part.trim() == "..")
}

/// Splits the address of a store into its path and its parameters.
fn split(address: &str) -> (&str, Vec<&str>) {
    let (path, query) = address.split_once('?').unwrap_or((address, ""));
    let parameters = query.split('&').filter(|one| !one.is_empty());
    (path.trim_end_matches('/'), parameters.collect())
}
