//! The options of a restore.

use std::path::{Path, PathBuf};

use super::RestoreFailure;
use super::record::{Backup, Record};
use crate::config::error::EngineError;
use crate::config::{Layout, NodeAddress};
use crate::network::addresses::Addresses;
use crate::network::addresses::place::Place;
use crate::storage::folder::{self, FormatOptions};
use crate::storage::keys::Provider;

/// The source of a restore, and the node that it prepares. The number of groups and the limits come
/// from the backup.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RestoreOptions {
    /// The node's data folder, which is created if it is missing.
    pub dir: PathBuf,
    /// The address of the store, as in [`crate::config::archive::ColdOptions::address`].
    pub from: String,
    /// If set, the backup of any other cluster is refused.
    pub from_cluster: Option<u64>,
    /// The number of the new cluster, which must differ from that of the old one.
    pub cluster: u64,
    /// The id of the node that will use the folder.
    pub node: u32,
    /// The ids and addresses of all nodes of the new cluster.
    pub nodes: Vec<(u32, Place)>,
    /// The number of cores of each node. `None` keeps that of the old cluster.
    pub cores: Option<u16>,
    /// The size of one log segment in bytes, or `None` for the default.
    pub segment_bytes: Option<u64>,
    /// See [`FormatOptions::prewrite_bytes`].
    pub prewrite_bytes: u64,
    /// The provider that encrypts the new folder. It also decrypts the backup, unless `cold_keys`
    /// is set.
    pub keys: Option<Provider>,
    /// The key file that decrypts the backup.
    pub cold_keys: Option<PathBuf>,
    /// True if the new folder is unencrypted on purpose. If this is false and `cold_keys` is set, `keys` must be set
    /// too.
    pub stores_clear: bool,
    /// The folder for the built-in ledger's accounts that do not fit into memory.
    pub accounts_dir: Option<PathBuf>,
    /// True if the old history stays in the store, and is not copied to the folder. The new nodes
    /// then need [`crate::SupervisorBuilder::cold_previous`].
    pub is_in_place: bool,
    /// True if a restore with `is_in_place` continues although chapters (files of old rows) are
    /// permanently lost. It reports them as [`super::Progress::Lost`].
    pub accepts_loss: bool,
    /// The site of a standby. If the data residency rules list sites, they must permit this site.
    pub location: String,
}

impl RestoreOptions {
    /// Returns the options for restoring the store `from` into the folder of `node`.
    #[must_use]
    pub fn new(
        dir: impl Into<PathBuf>,
        from: impl Into<String>,
        cluster: u64,
        node: u32,
        nodes: Vec<(u32, Place)>,
    ) -> Self {
        Self {
            dir: dir.into(),
            from: from.into(),
            from_cluster: None,
            cluster,
            node,
            nodes,
            cores: None,
            segment_bytes: None,
            prewrite_bytes: 0,
            keys: None,
            cold_keys: None,
            stores_clear: false,
            accounts_dir: None,
            is_in_place: false,
            accepts_loss: false,
            location: String::new(),
        }
    }

    /// Returns the options with which a standby or an unfinished restore last ran in this folder,
    /// except for keys, `stores_clear`, `accounts_dir`, `is_in_place`, `accepts_loss` and `location`.
    ///
    /// # Errors
    /// Fails with `NoStandby` or `Finished` if the folder holds neither a standby nor an unfinished
    /// restore.
    pub fn of_standby(dir: &Path) -> Result<Self, RestoreFailure> {
        let record = Record::read(dir)?;
        let record = record.ok_or_else(|| RestoreFailure::NoStandby(dir.to_owned()))?;
        Ok(record.options(dir)?)
    }

    /// Returns the layout of the new cluster.
    pub(super) fn format(&self, backup: Backup) -> Result<FormatOptions, RestoreFailure> {
        let found = backup.cluster;
        if let Some(expected) = self.from_cluster.filter(|expected| *expected != found) {
            return Err(RestoreFailure::OtherSource { found, expected });
        }
        if self.cluster == found {
            return Err(RestoreFailure::SameCluster(found));
        }
        let nodes = self.nodes.iter().enumerate();
        let nodes = nodes.map(|(rank, (id, endpoint))| NodeAddress {
            id: *id,
            address: Addresses::layout_address(endpoint, rank),
        });
        let cores = self.cores.unwrap_or(backup.cores);
        let mut layout = Layout::new(self.cluster, nodes.collect(), cores, backup.groups);
        layout.segment_bytes = self.segment_bytes.unwrap_or(layout.segment_bytes);
        // With other limits, replaying the log would give other results.
        layout.limits = backup.limits();
        let format = FormatOptions {
            layout,
            node: self.node,
            prewrite_bytes: self.prewrite_bytes,
        };
        folder::check_founding(&format, self.nodes.len()).map_err(EngineError::from)?;
        Ok(format)
    }

    /// Returns the nodes that are given by host name.
    pub(super) fn names(&self) -> Addresses {
        let named = (self.nodes.iter()).filter(|(_, endpoint)| endpoint.fixed().is_none());
        named.fold(Addresses::default(), |names, (id, endpoint)| {
            names.with_node(*id, endpoint.clone())
        })
    }
}
