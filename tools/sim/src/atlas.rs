//! Builds topologies from measured round-trip times, or from a geographic model where no
//! measurements are available.
//!
//! - A file of measurements is CSV with the header `from,to,p50_ms,...` and one line per ordered
//!   pair of sites.
//! - The model is that of [`net::sites`].
//! - A line that cannot be parsed is an error that names the line. Nothing is guessed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use net::sites::{self, Site};
use thiserror::Error;

use crate::topology::{Cluster, SITE_ROUND_TRIP_NS, Topology};

const MILLISECOND: f64 = 1e6;
/// The number of nodes in each cluster on a map of sites.
pub(crate) const CLUSTER_NODES: usize = 5;
/// The number of global clusters. They are spread over all sites, and are numbered after the regional
/// clusters. A map has global clusters only if it has at least `CLUSTER_NODES` regions.
pub(crate) const GLOBAL_CLUSTERS: usize = 3;

/// The reason why a topology cannot be built.
#[derive(Debug, Error)]
pub enum AtlasError {
    /// A file cannot be read.
    #[error("cannot read {path}")]
    Read {
        /// The path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// A line does not have the expected format.
    #[error("{path}, line {line}: {what}")]
    Line {
        /// The path of the file.
        path: PathBuf,
        /// The line number, counted from 1.
        line: usize,
        /// A description of the problem.
        what: &'static str,
    },
    /// The round-trip time between two sites is missing.
    #[error("no round trip is known from {from} to {to}")]
    Missing {
        /// The name of the first site.
        from: String,
        /// The name of the second site.
        to: String,
    },
    /// No topology has this name.
    #[error(
        "no topology is called `{0}`; there are three, five, sites, bank20x5, bank100, or a CSV file"
    )]
    Unknown(String),
    /// The map has too few sites.
    #[error("a map needs at least {CLUSTER_NODES} sites, this one has {0}")]
    TooFew(usize),
}

/// Returns the topology with this name. The name is that of a built-in topology or the path of a
/// CSV file. The built-in maps take their round-trip times from `folder` if it is given, and
/// otherwise from the model.
///
/// # Errors
/// Fails if the name is unknown, or if a file cannot be read or is invalid.
pub fn topology(name: &str, folder: Option<&Path>, groups: u64) -> Result<Topology, AtlasError> {
    match name {
        "three" => Ok(Topology::one_site(name, 3, groups)),
        "five" => Ok(Topology::one_site(name, 5, groups)),
        "sites" => Ok(Topology::three_sites(groups)),
        "bank20x5" | "bank100" => {
            let file = if name == "bank20x5" {
                "bank20x5_rtt.csv"
            } else {
                "rtt.csv"
            };
            let map = match folder {
                Some(folder) => Map::read(&folder.join(file))?,
                None if name == "bank20x5" => Map::model(&sites::BANK20X5),
                None => Map::model(&sites::BANK100),
            };
            map.topology(name, groups)
        }
        path if path.ends_with(".csv") => Map::read(Path::new(path))?.topology(path, groups),
        unknown => Err(AtlasError::Unknown(unknown.to_owned())),
    }
}

/// Sites and the round trips between them.
#[derive(Debug)]
struct Map {
    sites: Vec<String>,
    /// The matrix of round-trip times, row by row. A zero means that the time is unknown.
    round_trips_ns: Vec<u64>,
}

impl Map {
    /// Reads a file with the columns `from,to,p50_ms`. Further columns are ignored.
    fn read(path: &Path) -> Result<Self, AtlasError> {
        const BYTES_MAX: u64 = 64 << 20;
        let text =
            engine::config::text::read(path, BYTES_MAX).map_err(|source| AtlasError::Read {
                path: path.to_owned(),
                source,
            })?;
        let mut numbers: BTreeMap<String, usize> = BTreeMap::new();
        let mut sites = Vec::new();
        let mut pairs = Vec::new();
        for (nth, line) in text.lines().enumerate() {
            let wrong = |what| AtlasError::Line {
                path: path.to_owned(),
                line: nth + 1,
                what,
            };
            let fields: Vec<&str> = line.split(',').collect();
            let [from, to, p50, ..] = fields[..] else {
                return Err(wrong("fewer than three columns"));
            };
            if nth == 0 {
                if [from, to, p50] != ["from", "to", "p50_ms"] {
                    return Err(wrong("the header is not `from,to,p50_ms`"));
                }
                continue;
            }
            let millis: f64 = p50
                .trim()
                .parse()
                .map_err(|_| wrong("p50_ms is no number"))?;
            if !(0.0..60_000.0).contains(&millis) {
                return Err(wrong("p50_ms is out of range"));
            }
            let mut number = |site: &str| {
                *numbers.entry(site.to_owned()).or_insert_with(|| {
                    sites.push(site.to_owned());
                    sites.len() - 1
                })
            };
            pairs.push((number(from), number(to), (millis * MILLISECOND) as u64));
        }
        let mut round_trips_ns = vec![0; sites.len() * sites.len()];
        for (from, to, nanos) in pairs {
            round_trips_ns[from * sites.len() + to] = nanos;
        }
        Ok(Self {
            sites,
            round_trips_ns,
        })
    }

    /// Builds a map whose round-trip times are modelled from the distances between the sites.
    fn model(cities: &[Site]) -> Self {
        let sites = cities.iter().map(|site| site.0.to_owned()).collect();
        let round_trips_ns = cities
            .iter()
            .flat_map(|one| {
                cities
                    .iter()
                    .map(move |other| modelled_ns((one.1, one.2), (other.1, other.2)))
            })
            .collect();
        Self {
            sites,
            round_trips_ns,
        }
    }

    /// Forms a regional cluster from every five consecutive sites. On a large map it adds three
    /// global clusters that are spread over all sites.
    fn topology(self, name: &str, groups: u64) -> Result<Topology, AtlasError> {
        let Self {
            sites,
            mut round_trips_ns,
        } = self;
        let count = sites.len();
        if count < CLUSTER_NODES {
            return Err(AtlasError::TooFew(count));
        }
        for from in 0..count {
            for to in 0..count {
                let way_back = round_trips_ns[to * count + from];
                let there = &mut round_trips_ns[from * count + to];
                if from == to {
                    *there = SITE_ROUND_TRIP_NS;
                } else if *there == 0 {
                    *there = way_back;
                }
                if *there == 0 {
                    return Err(AtlasError::Missing {
                        from: sites[from].clone(),
                        to: sites[to].clone(),
                    });
                }
            }
        }
        let mut clusters: Vec<Cluster> = (0..count / CLUSTER_NODES)
            .map(|region| Cluster {
                sites: (region * CLUSTER_NODES..(region + 1) * CLUSTER_NODES).collect(),
                spares: 0,
                groups,
            })
            .collect();
        if clusters.len() >= CLUSTER_NODES {
            let stride = count / CLUSTER_NODES;
            for global in 0..GLOBAL_CLUSTERS {
                let spread = (0..CLUSTER_NODES)
                    .map(|nth| nth * stride + global)
                    .collect();
                clusters.push(Cluster {
                    sites: spread,
                    spares: 0,
                    groups,
                });
            }
        }
        Ok(Topology {
            name: name.to_owned(),
            sites,
            round_trips_ns,
            clusters,
        })
    }
}

/// Returns the modelled round-trip time between two locations, given as latitude and longitude.
#[must_use]
pub(crate) fn modelled_ns(one: (f64, f64), other: (f64, f64)) -> u64 {
    sites::modelled_ns(one, other).unwrap_or(SITE_ROUND_TRIP_NS)
}
