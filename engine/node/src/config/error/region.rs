//! The errors in a node's map of regions, and in its certificate for other regions.

use std::io;

/// The reasons why a node cannot start as part of a region.
#[derive(Debug, thiserror::Error)]
pub enum RegionError {
    /// The map cannot be read.
    #[error("cannot be read: {0}")]
    File(#[source] io::Error),
    /// The map has an error.
    #[error("{cause}")]
    Map {
        /// The error, with its line number.
        cause: String,
        /// Advice on how to fix it.
        remedy: String,
    },
    /// The map has no region with the node's cluster.
    #[error("no region has cluster = {cluster}, which is this node's cluster")]
    NotThere {
        /// The node's cluster.
        cluster: u64,
    },
    /// The cluster was formatted with another number of groups.
    #[error("region {region} has groups = {told}, and its cluster has {found}")]
    Groups {
        /// The region's name.
        region: String,
        /// The number of groups according to the map.
        told: u64,
        /// The number with which the cluster was formatted.
        found: u64,
    },
    /// The certificate is that of another region.
    #[error(
        "the certificate for peering is that of {found}, and cluster {cluster} is region {region}"
    )]
    Certificate {
        /// The name in the certificate.
        found: String,
        /// The region that the certificate should name.
        region: String,
        /// The region's cluster.
        cluster: u64,
    },
    /// The host name of the node's own peering address cannot be resolved.
    #[error("{0}")]
    Name(#[source] io::Error),
    /// The map has no peering address for the node.
    #[error(
        "region {region} has {count} peering addresses, but this node needs address number {place}"
    )]
    NoAddress {
        /// The region's name.
        region: String,
        /// Number of the region's addresses.
        count: usize,
        /// The node's position in its cluster, from 1.
        place: usize,
    },
}

impl RegionError {
    /// Returns advice on how to fix the error.
    #[must_use]
    pub fn remedy(&self) -> String {
        match self {
            Self::File(_) => "check the path given with --map".to_owned(),
            Self::Map { remedy, .. } => remedy.clone(),
            Self::NotThere { cluster } => {
                format!("add a [[region]] with  cluster = {cluster} , or start without --map")
            }
            Self::Name(_) => "correct peering in the map, or give the address to listen on with --peering".to_owned(),
            Self::Groups { found, .. } => format!("write  groups = {found}"),
            Self::Certificate { region, .. } => {
                format!("give --region-tls the folder region-{region} that `quorate cert` made")
            }
            Self::NoAddress { .. } => {
                "write one address for each node into peering, in the order of `quorate format --nodes`"
                    .to_owned()
            }
        }
    }
}
