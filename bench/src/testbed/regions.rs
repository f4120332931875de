//! The certificates and the maps that connect several clusters as regions. A *map* is a file that lists
//! all regions with their ledgers and addresses.
//!
//! The caller owns the clusters, because scenarios replace them or share them among threads.

use super::cluster::{Cluster, make_folder};
use super::process::prepare;
use crate::basics::error::BenchError;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// A temporary folder with the certificates and the maps of some regions. Any cluster that keeps its
/// data in this folder must be dropped before this value.
#[derive(Debug)]
pub struct Regions {
    folder: TempDir,
}

/// What a map says about one region or decision cluster. Empty lists are left out of the map.
#[derive(Clone, Debug, Default)]
pub struct MapEntry {
    /// The name in its certificate.
    pub name: String,
    /// The id of its cluster.
    pub cluster: u64,
    /// The number of groups with which that cluster was formatted.
    pub groups: u32,
    /// The addresses of the ports that accept payments from other regions, or of the relays in front of
    /// them.
    pub peering: Vec<SocketAddr>,
    /// True for a decision cluster.
    pub decides: bool,
    /// The ledgers that the region keeps.
    pub ledgers: Vec<RangeInclusive<u32>>,
    /// The accounts that each other region may debit, by the name of that region.
    pub accounts_of: Vec<(String, Vec<u128>)>,
    /// The accounts that record the debt to each other region, by the name of that region.
    pub settlement: Vec<(String, Vec<u128>)>,
    /// The suspense accounts, to which a payment's debt is booked if another region has lost its part of the payment.
    pub suspense: Vec<u128>,
    /// The ids of the lost clusters from which this one was restored.
    pub succeeds: Vec<u64>,
}

impl MapEntry {
    /// Describes a cluster that has no ledgers yet.
    pub fn of(name: &str, cluster: &Cluster) -> Self {
        Self {
            name: name.to_owned(),
            cluster: cluster.target.cluster,
            groups: cluster.target.groups,
            peering: cluster.ports.iter().map(|ports| ports.peering).collect(),
            ..Self::default()
        }
    }
}

/// Returns the text of a map. `settings` are its first lines, such as `patience = "2s"`. Accounts
/// for a region that is not among `entries` are left out.
pub fn map_text(settings: &str, entries: &[MapEntry]) -> String {
    let table = |rows: &[(String, Vec<u128>)]| {
        let is_listed = |name: &String| entries.iter().any(|entry| entry.name == *name);
        let rows = rows.iter().filter(|row| is_listed(&row.0));
        let rows = Vec::from_iter(rows.map(|(name, ids)| format!("{name:?} = {ids:?}")));
        format!("{{{}}}", rows.join(", "))
    };
    let mut text = format!("{settings}\n");
    for entry in entries {
        let peering = Vec::from_iter(entry.peering.iter().map(SocketAddr::to_string));
        let range = |range: &RangeInclusive<u32>| format!("{}..{}", range.start(), range.end());
        let ledgers = Vec::from_iter(entry.ledgers.iter().map(range));
        let groups = (entry.groups > 1).then(|| entry.groups.to_string());
        let lines = [
            ("name", format!("{:?}", entry.name)),
            ("cluster", entry.cluster.to_string()),
            ("peering", format!("{peering:?}")),
            ("groups", groups.unwrap_or_default()),
            ("decides", entry.decides.to_string()),
            ("ledgers", format!("{ledgers:?}")),
            ("accounts_of", table(&entry.accounts_of)),
            ("settlement", table(&entry.settlement)),
            ("suspense", format!("{:?}", entry.suspense)),
            ("succeeds", format!("{:?}", entry.succeeds)),
        ];
        text += "\n[[region]]\n";
        for (key, value) in lines {
            // Defaults are left out, as in a map that a person writes.
            if !["", "[]", "{}", "false"].contains(&value.as_str()) {
                text += &format!("{key} = {value}\n");
            }
        }
    }
    text
}

impl Regions {
    /// Makes a folder in `parent`, with certificates for regions of these names. `quorate` is a
    /// command that runs the binary, without arguments yet.
    pub fn new(
        quorate: Command,
        names: &[&str],
        parent: Option<&Path>,
    ) -> Result<Self, BenchError> {
        let folder = make_folder(parent)?;
        certify(quorate, names, folder.path())?;
        Ok(Self { folder })
    }

    /// Returns the folder of the maps. The certificates are in its subfolder `tls`.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Returns the folder with the certificate of a region.
    pub fn certificate(&self, name: &str) -> PathBuf {
        self.folder().join(format!("tls/region-{name}"))
    }

    /// Writes a map under this file name. The write is atomic, so running nodes never read a partial map.
    pub fn write_map(&self, file: &str, text: &str) -> Result<(), BenchError> {
        let path = self.folder().join(file);
        let new = path.with_extension("new");
        let written = std::fs::write(&new, text).and_then(|()| std::fs::rename(&new, &path));
        written.map_err(BenchError::file("writing", &path))
    }

    /// Lists the flags that make a node a member of the region `name` in the map with this file
    /// name. The node listens on its peering address in the map, unless `--peering` names another.
    pub fn flags(&self, name: &str, map: &str) -> Vec<String> {
        vec![
            format!("--map={}", self.folder().join(map).display()),
            format!("--region-tls={}", self.certificate(name).display()),
        ]
    }
}

pub(super) fn certify(
    mut quorate: Command,
    names: &[&str],
    folder: &Path,
) -> Result<(), BenchError> {
    quorate.args(["cert", "new", "--domain=bank.example"]);
    quorate.args(["--regions", &names.join(","), "--out"]);
    prepare(quorate.arg(folder.join("tls")), 0)
}
