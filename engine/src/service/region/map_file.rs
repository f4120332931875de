//! Watches the file with the map of regions, and applies a changed map if it passes the check for
//! harmful changes.
//!
//! - The file is used only when two consecutive reads find the same bytes, because a half-written map
//!   is often valid too.
//! - A refused map is checked again at every read. One reason for a refusal is that the map would leave open payments
//!   undecided, and those payments may have ended since.
//! - The data folder keeps the last map that has passed the checks, so a restart does not get around them.
//! - If the folder has no map, the gateway waits until the map in the file has been checked. A cluster that has already
//!   had payments with other regions does not wait, because it has used a map before, and its payments must go on.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use machine::ids::NodeId;
use shard::metrics::kinds;
use shard::metrics::trouble::Trouble;
use transaction::regions::peering::Peering;
use transaction::regions::{MAP_BYTES_MAX, Regions};

use crate::service::client::Client;
use crate::service::region::local_ledgers::{LocalLedgers, gives_away};
use crate::service::region::{Region, Source, read_map};
use node::config::Layout;
use node::config::files::replace_file;
use node::protections::MAP_FILE;
use node::telemetry::notices::TARGET;

impl Region {
    /// Starts with the map that is saved in the data folder `dir`, if the map in the file has changes that only a
    /// running cluster can check.
    ///
    /// [`MapFile`] then treats the map in the file as a change of the saved map.
    pub(crate) fn resume(&self, dir: &Path, cluster: u64) {
        // A server that restarts its node keeps the map that is in force.
        if self.findings().folder.replace(dir.to_owned()).is_some() {
            return;
        }
        let role = |map: &Regions| {
            let own = map.all.iter().find(|region| region.cluster == cluster)?;
            Some((own.name.clone(), own.groups, own.decides))
        };
        let (given, remembered) = (&self.given, read_map(&dir.join(MAP_FILE)).ok());
        let Some(old) = remembered.filter(|old| role(old) == role(given)) else {
            let mut findings = self.findings();
            findings.is_map_unchecked = true;
            findings.is_map_withheld = gives_away(None, given, cluster);
            return;
        };
        if old.check_change(given, cluster, |_| true).is_err()
            || gives_away(Some(&old), given, cluster)
        {
            self.change(|shared| shared.map = Arc::new(old));
        }
    }
}

/// The reason why a file is refused, and the remedy.
type Refusal = (String, String);

/// The watcher of the map's file. Each node of a region has one.
pub(crate) struct MapFile {
    region: Region,
    /// The node's data folder.
    dir: PathBuf,
    cluster: u64,
    local_ledgers: LocalLedgers,
    /// This node's peering address in the map of regions, with its index among the region's addresses.
    /// The field is `None` if a listening address was configured.
    own_port: Option<(usize, Peering)>,
    /// The result of the previous read, and whether its map is in force.
    last: Option<(Result<Vec<u8>, String>, bool)>,
}

impl MapFile {
    /// Creates the watcher, which reads the accounts of its own cluster with `client`.
    pub(crate) fn new(region: &Region, layout: &Layout, node: NodeId, client: Client) -> Self {
        // The peering port listens at the address from the file's map, even while the data folder's map is in force.
        let own = region.given.of_cluster(layout.cluster as u32);
        let position = layout.nodes.iter().position(|known| known.id == node.0);
        let own_port = own
            .zip(position)
            .and_then(|(own, position)| Some((position, own.peering.get(position)?.clone())));
        let dir = region.findings().folder.clone();
        Self {
            own_port: own_port.filter(|_| region.listen.is_none()),
            cluster: layout.cluster,
            local_ledgers: LocalLedgers::new(client),
            last: None,
            dir: dir.expect("the node has started"),
            region: region.refreshed(),
        }
    }

    /// Reads the file once, and applies its map or reports why it is refused.
    pub(crate) fn look(&mut self) {
        let read = wal::whole_file::read(&self.region.path, MAP_BYTES_MAX as u64);
        let read = read.map_err(|error| error.to_string());
        let is_in_force = match self.last.take() {
            Some((before, is_in_force)) if before == read => is_in_force || self.take(&read),
            _ => false,
        };
        self.region.findings().own.has_other_file = !is_in_force;
        let is_unchecked = self.region.findings().is_map_unchecked;
        if is_in_force && is_unchecked {
            self.check_first_map();
        }
        self.last = Some((read, is_in_force));
    }

    /// Tries to let the gateway use the node's first map. Returns whether the gateway no longer has to wait.
    pub(crate) fn release_first_map(&mut self) -> bool {
        if self.region.is_map_withheld() {
            match self.local_ledgers.has_partners() {
                Some(true) => self.region.findings().is_map_withheld = false,
                Some(false) => self.check_first_map(),
                None => {}
            }
        }
        !self.region.is_map_withheld()
    }

    /// Searches for local accounts in the other regions' ledgers, if the node started without a saved map. A search
    /// that fails is repeated later.
    fn check_first_map(&mut self) {
        let map = Arc::clone(self.region.map());
        match self.local_ledgers.taken_by(None, &map) {
            Ok(None) => self.remember(&map.to_toml()),
            // Treat the file as a change of this map, so that it is refused like any change that gives the ledger away.
            Ok(Some(_)) if self.region.is_map_withheld() => {
                let local = Arc::new(map.without_remote_ledgers(self.cluster));
                self.region.change(|shared| shared.map = local);
                self.region.refresh();
            }
            Ok(Some(ledger)) => {
                let text = format!(
                    "{} gives ledger {ledger} to another region, so this cluster's accounts in it are out of reach",
                    self.region.path.display()
                );
                let fix = "give that region other ledgers, and restart this node";
                let trouble = Trouble::warning(kinds::MAP_NOT_TAKEN, text, fix);
                return self.region.report(Source::MapFile, &[trouble]);
            }
            Err(_) => return,
        }
        let mut findings = self.region.findings();
        (findings.is_map_unchecked, findings.is_map_withheld) = (false, false);
    }

    /// Keeps a map in the data folder. A failure must not stop the node, whose disk may be full.
    fn remember(&self, text: &str) {
        if let Err(error) = replace_file(&self.dir, MAP_FILE, text) {
            log::warn!(target: TARGET, "{error}");
        }
    }

    fn take(&mut self, read: &Result<Vec<u8>, String>) -> bool {
        let path = self.region.path.display().to_string();
        let new = match self.check(read).and_then(|new| self.check_ledgers(new)) {
            Ok(new) => new,
            Err((cause, what_to_do)) => {
                let trouble = Trouble::warning(
                    kinds::MAP_NOT_TAKEN,
                    format!("{path} is not in force, and the node keeps its map: {cause}"),
                    &format!(
                        "{what_to_do}; if the map in force is the wrong one, delete {} and restart the node",
                        self.dir.join(MAP_FILE).display()
                    ),
                );
                self.region.report(Source::MapFile, &[trouble]);
                return false;
            }
        };
        if new.digest() != self.region.map().digest() {
            let clusters = new.all.len();
            log::info!(target: TARGET, "the changed map in {path} is in force, with {clusters} clusters");
        }
        self.region
            .change(|shared| (shared.map, shared.deciders) = (Arc::new(new), None));
        self.region.refresh();
        self.region.report(Source::MapFile, &[]);
        let is_unchecked = self.region.findings().is_map_unchecked;
        if let (false, Ok(bytes)) = (is_unchecked, read) {
            self.remember(&foundation::text::decode(bytes).expect("it was parsed"));
        }
        true
    }

    fn check_ledgers(&mut self, new: Regions) -> Result<Regions, Refusal> {
        match self.local_ledgers.taken_by(Some(self.region.map()), &new) {
            Ok(None) => Ok(new),
            Ok(Some(ledger)) => Err((
                format!(
                    "it gives ledger {ledger} to another region, but this cluster has accounts in it"
                ),
                "give that region other ledgers".to_owned(),
            )),
            Err(cause) => Err((
                format!(
                    "it assigns further ledgers, and the search for local accounts in them has failed: {cause}"
                ),
                "let every group of this cluster serve; the node keeps trying".to_owned(),
            )),
        }
    }

    fn check(&self, read: &Result<Vec<u8>, String>) -> Result<Regions, Refusal> {
        let unreadable = |cause: &String| {
            (
                cause.clone(),
                "put the file back, and let the node's user read it".to_owned(),
            )
        };
        let new = Regions::parse(read.as_ref().map_err(unreadable)?);
        // Report only the line number, because the error's text may quote an account's id.
        let new = new.map_err(|error| {
            let cause = format!("line {} has an error", error.line);
            (
                cause,
                format!(
                    "{}; `quorate config check` quotes the error",
                    error.fault.remedy()
                ),
            )
        })?;
        let awaited = self.region.findings().awaited.clone();
        let checked =
            (self.region.map()).check_change(&new, self.cluster, |one| awaited.contains(&one));
        checked.map_err(|harm| (harm.to_string(), harm.remedy().to_owned()))?;
        let own = new.of_cluster(self.cluster as u32).expect("it was checked");
        match &self.own_port {
            Some((_, port)) if !own.peering.contains(port) => Err((
                format!("it lacks {port}, where this node's peering port listens"),
                "restart the node if its port is to move".to_owned(),
            )),
            Some((position, port)) if own.peering.get(*position) != Some(port) => Err((
                format!(
                    "it has {port} at another position, so this node would restart with a wrong peering address"
                ),
                format!(
                    "keep the order of the addresses, or restart the node with --peering {port}"
                ),
            )),
            _ => Ok(new),
        }
    }
}
