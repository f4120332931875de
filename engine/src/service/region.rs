//! The region of a node: its entry in the map of regions, and its certificate for other regions.
//!
//! ```text
//! remote         a gateway's view of the remote regions: their ledgers and addresses
//! bank           the view of all regions that a node offers to its operators
//! map_file       takes a changed file as the new map, unless that would do harm
//! local_ledgers  searches the cluster for accounts in the ledgers that a new map gives away
//! scales         the scales of ledgers, which regions report to each other
//! survey         queries all regions for their reports, and finds troubles and the fastest routes
//! peering_port   accepts requests of other regions, by the rules in `transaction::border`
//! foreign        blocking connections to peering ports, for the survey and for votes
//! reconcile      settles the payments of all regions after a restore
//! watch          checks that other regions still have their payments, and reports troubles
//! ```

pub(crate) mod foreign;
pub(crate) mod local_ledgers;
pub(crate) mod map_file;
pub mod peering_port;
pub mod reconcile;
pub(crate) mod remote;
mod report;
pub(crate) mod scales;
mod settlement;
pub(crate) mod survey;
pub(crate) mod watch;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use machine::ids::NodeId;
use net::tls::name::{Holder, Label};
use net::tls::stream::Reception;
use serde_json::{Value, json};
use shard::metrics::kinds;
use shard::metrics::trouble::Trouble;
use transaction::regions::peering::Peering;
use transaction::regions::{MAP_BYTES_MAX, Regions};
use transaction::routes::Routes;

pub use crate::service::region::scales::RemoteScale;
use crate::service::region::scales::Scales;
use node::config::Layout;
use node::config::error::EngineError;
pub use node::config::error::region::RegionError;
use node::network::addresses::place::Place;
use node::network::tls::Tls;
use node::security::{NodeRegion, Security};
pub use node::telemetry::bank;
use node::telemetry::bank::{Bank, NodeReport};

/// The map of all regions, and the certificates of the local region.
///
/// A running server follows changes of the map's file. Each of its threads has a clone of this value, and switches to a
/// new map only between two tasks.
#[derive(Clone, Debug)]
pub struct Region {
    path: PathBuf,
    /// The map that was read from the file at the start.
    given: Arc<Regions>,
    map: Arc<Regions>,
    tls: Tls,
    listen: Option<SocketAddr>,
    /// The value of [`RegionState::changes`] at which `map` was copied.
    seen: u64,
    shared: Arc<RegionState>,
}

#[derive(Debug)]
struct RegionState {
    /// The number of changes so far to the map of regions, the order of the decision clusters and the
    /// routes.
    changes: AtomicU64,
    findings: Mutex<Findings>,
}

/// The knowledge about all regions that the threads of one node share.
#[derive(Debug)]
pub(crate) struct Findings {
    map: Arc<Regions>,
    /// The node's data folder, once the node has started.
    folder: Option<PathBuf>,
    /// True until a search has confirmed that this cluster has no accounts in the ledgers that the node's first map
    /// assigns to other regions.
    is_map_unchecked: bool,
    /// True while the gateway must not route by the node's first map, because that map is unchecked and may be new to
    /// this cluster.
    is_map_withheld: bool,
    own_scales: Scales,
    /// The ledgers' scales (decimal places) that each other region has last reported, keyed by cluster number.
    remote_scales: BTreeMap<u64, Scales>,
    /// The clusters that decide this region's payments, best first, once the survey has ordered them.
    deciders: Option<Vec<u64>>,
    /// The fastest route to each region, as far as the survey has measured it.
    routes: Routes,
    /// The problems that `watch`, `map_file` and `survey` have found, by their [`Source`].
    troubles: [Vec<Trouble>; 3],
    /// The node's report about itself. Each thread fills in its own fields.
    pub(crate) own: NodeReport,
    /// The decision clusters for which open payments are waiting.
    awaited: BTreeSet<u32>,
    /// The number of payments that the peering port has received from each cluster.
    pub(crate) received: BTreeMap<u64, u64>,
    /// The region's report, as the peering port sends it.
    report: Bytes,
    pub(crate) bank: Option<Arc<Bank>>,
}

/// A thread that detects problems for the node's status.
#[derive(Clone, Copy)]
enum Source {
    Watch,
    MapFile,
    Survey,
}

impl Region {
    /// Reads the map; `tls` are the region's certificates, not the node's.
    ///
    /// # Errors
    /// Returns `Region` with the map's error and its line number.
    pub fn open(path: &Path, tls: Tls) -> Result<Self, EngineError> {
        let map = Arc::new(read_map(path)?);
        let findings = Findings {
            map: Arc::clone(&map),
            folder: None,
            is_map_unchecked: false,
            is_map_withheld: false,
            own_scales: Scales::default(),
            remote_scales: BTreeMap::new(),
            deciders: None,
            routes: Routes::new(),
            troubles: Default::default(),
            own: NodeReport::default(),
            awaited: BTreeSet::new(),
            received: BTreeMap::new(),
            report: Bytes::new(),
            bank: None,
        };
        Ok(Self {
            path: path.to_owned(),
            given: Arc::clone(&map),
            map,
            tls,
            listen: None,
            seen: 0,
            shared: Arc::new(RegionState {
                changes: AtomicU64::new(0),
                findings: Mutex::new(findings),
            }),
        })
    }

    /// Returns the region that is configured in these security settings, if any.
    #[must_use]
    pub fn of(security: &Security) -> Option<&Self> {
        let region: &dyn Any = &**security.region()?;
        region.downcast_ref()
    }

    /// Switches to the current map. Returns whether the map, the order of the decision clusters or
    /// a route has changed since the last call.
    pub(crate) fn refresh(&mut self) -> bool {
        let changes = self.shared.changes.load(Ordering::Acquire);
        let has_changed = std::mem::replace(&mut self.seen, changes) != changes;
        if has_changed {
            let map = Arc::clone(&self.findings().map);
            self.map = map;
        }
        has_changed
    }

    /// Returns a clone with the map that is in force now.
    #[must_use]
    pub fn refreshed(&self) -> Self {
        let mut region = self.clone();
        region.refresh();
        region
    }

    /// Changes the map of regions, the order of the decision clusters or the routes for all threads.
    fn change(&self, change: impl FnOnce(&mut Findings)) {
        change(&mut self.findings());
        self.shared.changes.fetch_add(1, Ordering::Release);
    }

    /// Replaces the troubles that one thread has found, and logs the new ones.
    fn report(&self, source: Source, troubles: &[Trouble]) {
        let new = troubles.to_vec();
        let before = std::mem::replace(&mut self.findings().troubles[source as usize], new);
        for trouble in troubles.iter().filter(|trouble| !before.contains(trouble)) {
            log::warn!("{}; {}", trouble.text, trouble.what_to_do);
        }
    }

    /// Returns whether the gateway must wait for the check of the node's first map.
    pub(crate) fn is_map_withheld(&self) -> bool {
        self.findings().is_map_withheld
    }

    /// Returns the parts of the map for `quorate status`, each with its line in the file and a
    /// hash.
    fn parts(&self) -> impl Iterator<Item = Value> {
        self.map.parts().map(|(what, line, hash)| {
            let origin = format!("{}, line {line}", self.path.display());
            json!({ "what": what, "origin": origin, "hash": hash })
        })
    }

    /// Sets the listening address of the peering port, if it differs from the one in the map.
    #[must_use]
    pub fn listening_on(mut self, address: Option<SocketAddr>) -> Self {
        self.listen = address;
        self
    }

    /// Returns the map of regions as it was when this value was opened or [refreshed](Self::refreshed).
    #[must_use]
    pub fn map(&self) -> &Arc<Regions> {
        &self.map
    }

    /// Returns the file name and the line of the map's region at this position, for use in messages.
    pub(crate) fn origin(&self, position: usize) -> String {
        format!(
            "{}, line {}",
            self.path.display(),
            self.map.line_of(position)
        )
    }

    pub(crate) fn findings(&self) -> MutexGuard<'_, Findings> {
        (self.shared.findings.lock()).unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn tls(&self) -> &Tls {
        &self.tls
    }

    /// Returns the position of this cluster's region in the map, and checks that the cluster's groups and the
    /// certificate match the map.
    ///
    /// # Errors
    /// Returns `Region` if the map lacks the cluster or does not match it.
    pub(crate) fn position_of(&self, layout: &Layout) -> Result<usize, EngineError> {
        let error_of = |source| EngineError::Region {
            path: self.path.clone(),
            source,
        };
        let cluster = layout.cluster;
        let position = self
            .map
            .all
            .iter()
            .position(|region| region.cluster == cluster);
        let position = position.ok_or_else(|| error_of(RegionError::NotThere { cluster }))?;
        let region = &self.map.all[position];
        let name = region.name.clone();
        if region.groups != layout.groups {
            return Err(error_of(RegionError::Groups {
                region: name,
                told: region.groups,
                found: layout.groups,
            }));
        }
        let holder = self.tls.certificate().name.holder;
        if Label::new(&name).map(Holder::Region) != Some(holder) {
            return Err(error_of(RegionError::Certificate {
                found: holder.to_string(),
                region: name,
                cluster,
            }));
        }
        Ok(position)
    }

    /// The listening address of the node's peering port.
    ///
    /// # Errors
    /// `Region`.
    pub(crate) fn address_of(
        &self,
        layout: &Layout,
        node: NodeId,
    ) -> Result<SocketAddr, EngineError> {
        let region = &self.map.all[self.position_of(layout)?];
        let position = layout.nodes.iter().position(|known| known.id == node.0);
        let position = position.expect("a folder's node is in its layout");
        if let Some(address) = self.listen {
            return Ok(address);
        }
        let error_of = |source| EngineError::Region {
            path: self.path.clone(),
            source,
        };
        let peering = region.peering.get(position).ok_or_else(|| {
            error_of(RegionError::NoAddress {
                region: region.name.clone(),
                count: region.peering.len(),
                place: position + 1,
            })
        })?;
        let found = host_and_port(peering).resolve();
        let found = found.map_err(|error| error_of(RegionError::Name(error)))?;
        let outward = found.iter().find(|address| !address.ip().is_loopback());
        Ok(*outward.unwrap_or(&found[0]))
    }

    /// Secures connections so that both ends must show a region's certificate.
    pub(crate) fn reception(&self) -> Reception {
        Reception {
            credentials: Arc::clone(self.tls.credentials()),
            takes_plain: false,
        }
    }
}

impl NodeRegion for Region {
    fn certificates(&self) -> &Tls {
        &self.tls
    }

    fn resume_in(&self, dir: &Path, cluster: u64) {
        self.resume(dir, cluster);
    }

    fn check(&self, layout: &Layout) -> Result<(), EngineError> {
        remote::RemoteRegions::new(self, layout).map(drop)
    }

    fn peering_address(&self, layout: &Layout, node: NodeId) -> Result<SocketAddr, EngineError> {
        self.address_of(layout, node)
    }

    fn troubles(&self) -> Vec<Trouble> {
        let mut troubles = self.findings().troubles.concat();
        troubles.extend(self.is_map_withheld().then(|| {
            Trouble::failure(
                kinds::MAP_NOT_TAKEN,
                "the gateway waits until the node has checked its first map of regions against the cluster's accounts"
                    .to_owned(),
                "let every group of this cluster serve, and wait",
            )
        }));
        troubles
    }

    fn add_to_status(&self, status: &mut Value) {
        let region = self.refreshed();
        status["map"] = json!(format!("{:016x}", region.map.digest()));
        status["map_parts"] = region.parts().collect();
        status["map_clusters"] = json!(reconcile::lineage(region.map()));
    }

    fn bank(&self) -> Option<Arc<Bank>> {
        self.findings().bank.clone()
    }

    fn describe(&self, describe: &mut dyn FnMut(&mut NodeReport)) {
        describe(&mut self.findings().own);
    }
}

/// Reads a map of regions from a file.
///
/// # Errors
/// Returns `Region` with the map's error and its line number.
pub fn read_map(path: &Path) -> Result<Regions, EngineError> {
    let error_of = |source| EngineError::Region {
        path: path.to_owned(),
        source,
    };
    let bytes = wal::whole_file::read(path, MAP_BYTES_MAX as u64);
    let bytes = bytes.map_err(|error| error_of(RegionError::File(error)))?;
    Regions::parse(&bytes).map_err(|error| {
        let (cause, remedy) = (error.to_string(), error.fault.remedy());
        error_of(RegionError::Map { cause, remedy })
    })
}

/// Returns the host and the port of an entry of the map.
fn host_and_port(peering: &Peering) -> Place {
    peering.to_string().parse().expect("the map was checked")
}

/// Returns the name of a cluster for messages.
fn name_of(map: &Regions, cluster: u32) -> String {
    match map.answering_for(cluster) {
        Some(region) => format!("region {}", region.name),
        None => format!("cluster {cluster}, which this node's map lacks,"),
    }
}
