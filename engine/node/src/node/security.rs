//! A node's security settings, and the reports about them in its log and its status.
//!
//! - A node that once had TLS does not start without it, unless the operator declares the network
//!   trusted.
//! - Without TLS, a node listens beyond the loopback only if the operator declares the network
//!   trusted.

mod admission;
mod region;

use std::fs::File;
use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use machine::ids::NodeId;
use net::tls::fault::Date;
use net::tls::name::Holder;
use net::tls::stream::Reception;
use serde_json::{Value, json};
use shard::metrics::kinds;
use shard::metrics::trouble::Trouble;

use crate::config::Layout;
use crate::config::clock::SystemClock;
use crate::config::error::EngineError;
use crate::config::gateway::GatewayOptions;
use crate::config::origin::Origin;
use crate::network::local_users::LocalUsers;
use crate::network::revocations::Revocations;
use crate::network::tls::Tls;
use crate::node::application::Application;
pub use crate::node::security::region::NodeRegion;
use crate::storage::keys::FolderKeys;
use crate::telemetry::application::{ApplicationNames, ApplicationStatus, COUNTERS_MAX};
use crate::telemetry::backup::BackupAge;
use crate::telemetry::gateway::Counters;
use crate::telemetry::notices::{Notices, Severity};

/// The name of the marker file in the data folder that records that the node has used TLS.
const MARKER_FILE: &str = "tls";
const MARKER_TEXT: &str =
    "This node was started with --tls. Without it, it starts only with --trust-network.\n";

/// A node's settings for TLS, encryption at rest and its region. All are off by default.
#[derive(Clone, Debug, Default)]
pub struct Security {
    tls: Option<Tls>,
    takes_plain: bool,
    trusts_network: bool,
    region: Option<Arc<dyn NodeRegion>>,
    keys: Option<FolderKeys>,
    pub(super) stores_clear: bool,
    pub(super) gateway_users: Option<LocalUsers>,
    /// True if only this process uses the gateway. The gateway's list of users is then not an operator's setting, so
    /// the node does not remember it as a protection.
    pub(super) is_gateway_private: bool,
    revocations: Revocations,
}

impl Security {
    /// Every connection is secured by these certificates.
    #[must_use]
    pub fn with_tls(mut self, mut tls: Tls) -> Self {
        tls.takes_plain = self.takes_plain;
        self.tls = Some(tls);
        self
    }

    /// Also accepts connections without TLS, and connects without TLS to nodes that do not support
    /// it. This is meant for a cluster's migration to TLS.
    #[must_use]
    pub fn taking_plain(mut self, takes_plain: bool) -> Self {
        self.takes_plain = takes_plain;
        if let Some(tls) = &mut self.tls {
            tls.takes_plain = takes_plain;
        }
        self
    }

    /// States that everybody who can reach the node is trusted. The node may then accept connections without TLS beyond
    /// the loopback. It also accepts them from all local users, unless some users are listed.
    #[must_use]
    pub fn trusting_network(mut self, trusts_network: bool) -> Self {
        self.trusts_network = trusts_network;
        self
    }

    /// Lets processes of these users connect to the loopback ports without credentials, in addition to root and this
    /// process's user. This overrides [`GatewayOptions::anywhere`].
    #[must_use]
    pub fn with_gateway_users(mut self, users: LocalUsers) -> Self {
        self.gateway_users = Some(users);
        self
    }

    /// Marks the gateway as one that only the node's HTTP API uses. It then serves only root and
    /// this process's own user.
    #[must_use]
    pub fn with_private_gateway(mut self) -> Self {
        self.is_gateway_private = true;
        self
    }

    /// Makes the node part of a region, so that payments of its clients may reach other regions.
    #[must_use]
    pub fn in_region(mut self, region: impl NodeRegion) -> Self {
        self.region = Some(Arc::new(region));
        self
    }

    /// Log, files and stored objects are encrypted with these keys.
    #[must_use]
    pub fn with_keys(mut self, keys: FolderKeys) -> Self {
        self.keys = Some(keys);
        self
    }

    /// States that the node stores its data without encryption on purpose. Otherwise a node without
    /// keys neither joins encrypted peers nor uploads to their object store.
    #[must_use]
    pub fn storing_clear(mut self, stores_clear: bool) -> Self {
        self.stores_clear = stores_clear;
        self
    }

    /// Returns the keys of the data folder, if it is encrypted.
    #[must_use]
    pub fn keys(&self) -> Option<&FolderKeys> {
        self.keys.as_ref()
    }

    pub(crate) fn revocations(&self) -> Revocations {
        (self.revocations).with_certificates(self.tls(), self.tls_of_region())
    }

    /// Returns the region to which the node belongs, if any.
    #[must_use]
    pub fn region(&self) -> Option<&Arc<dyn NodeRegion>> {
        self.region.as_ref()
    }

    fn tls_of_region(&self) -> Option<&Tls> {
        Some(self.region.as_ref()?.certificates())
    }

    /// The certificates, if there are any.
    #[must_use]
    pub fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    /// Returns the TLS configuration of the cores, or `None` for plain TCP.
    pub(crate) fn reception(&self) -> Option<Reception> {
        self.tls.as_ref().map(Tls::reception)
    }

    /// Returns the rules by which the gateway admits clients. The gateway also accepts plain TCP from
    /// local users, because TigerBeetle's clients do not support TLS.
    ///
    /// # Errors
    /// Returns `DoorElsewhere` if the gateway would listen on a non-loopback address without
    /// certificates and without the option that allows it.
    pub(crate) fn of_gateway(
        &self,
        options: Option<&GatewayOptions>,
    ) -> Result<GatewaySecurity, EngineError> {
        let Some(options) = options else {
            return Ok(GatewaySecurity::default());
        };
        let cores = self.reception();
        if cores.is_none() {
            options.check()?;
        }
        let users = self.users_of_gateway(options);
        let clients = cores.clone().map(|cores| Reception {
            takes_plain: true,
            ..cores
        });
        Ok(GatewaySecurity {
            clients,
            cores,
            users,
        })
    }

    /// Checks whether the node may listen at this address.
    pub(crate) fn check_port(
        &self,
        address: SocketAddr,
        layout: &Layout,
    ) -> Result<(), EngineError> {
        if !self.admits_plain() || self.trusts_network || address.ip().is_loopback() {
            return Ok(());
        }
        Err(EngineError::PortOpen {
            address,
            cluster: layout.cluster,
            nodes: layout.nodes.iter().map(|node| node.id).max().unwrap_or(1),
        })
    }

    /// Checks whether the certificates belong to this node, and whether it may start without any.
    /// Records in its folder that it had TLS.
    pub(crate) fn check(
        &self,
        dir: &Path,
        layout: &Layout,
        node: NodeId,
    ) -> Result<(), EngineError> {
        FolderKeys::check(self.keys(), dir)?;
        self.check_certificate(dir, layout, node)?;
        self.tls
            .as_ref()
            .map_or(Ok(()), |_| Self::write_marker(dir))
    }

    /// Checks the certificates like `check`, and changes nothing.
    pub(crate) fn check_certificate(
        &self,
        dir: &Path,
        layout: &Layout,
        node: NodeId,
    ) -> Result<(), EngineError> {
        let path = dir.join(MARKER_FILE);
        let Some(tls) = &self.tls else {
            return match path.exists() {
                true => Err(EngineError::TlsForgotten {
                    dir: dir.to_owned(),
                }),
                false => Ok(()),
            };
        };
        let name = tls.certificate().name;
        if name.cluster != layout.cluster || name.holder != Holder::Node(node.0) {
            return Err(EngineError::CertificateOfAnother {
                path: crate::network::tls::certificate_path(tls.dir()),
                found: name.to_string(),
                cluster: layout.cluster,
                node: node.0,
            });
        }
        Ok(())
    }

    fn write_marker(dir: &Path) -> Result<(), EngineError> {
        let path = dir.join(MARKER_FILE);
        if path.exists() {
            return Ok(());
        }
        let write = |mut file: File| {
            file.write_all(MARKER_TEXT.as_bytes())?;
            file.sync_all()
        };
        let written = wal::private::create(&path).and_then(write);
        written.map_err(EngineError::file("write", path))
    }
}

/// The TLS configuration of a gateway's connections, and the users that need no certificate.
#[derive(Clone, Debug, Default)]
pub struct GatewaySecurity {
    /// The configuration for connections from clients.
    pub clients: Option<Reception>,
    /// The configuration for connections to the cores of other nodes. It may allow plain TCP to
    /// nodes that do not support TLS.
    pub cores: Option<Reception>,
    /// The users that may connect without a certificate, or `None` if users are not checked.
    pub users: Option<LocalUsers>,
}

/// The network's and the application's part of the status of core 0.
#[derive(Clone, Debug)]
pub(crate) struct SecurityReport {
    security: Security,
    /// The gateway's address, if other machines can connect there without authentication.
    open: Option<SocketAddr>,
    gateway: Option<Arc<Counters>>,
    pub(super) backup: Option<BackupAge>,
    pub(super) origin: Option<Origin>,
    /// The name of the state machine.
    pub(super) machine: &'static str,
    pub(super) application: Application,
}

impl SecurityReport {
    pub(crate) fn new(
        security: &Security,
        gateway: Option<&GatewayOptions>,
        counters: &Arc<Counters>,
    ) -> Self {
        let is_checked = security.gateway_users.is_some() || security.trusts_network;
        let open = gateway.filter(|gateway| gateway.anywhere && !is_checked);
        Self {
            security: security.clone(),
            open: (open.map(|gateway| gateway.address)).filter(|open| !open.ip().is_loopback()),
            gateway: gateway.map(|_| Arc::clone(counters)),
            backup: None,
            origin: None,
            machine: "",
            application: Application::default(),
        }
    }

    /// Logs at the start which ports are open, or which certificate the node shows.
    pub(crate) fn log_at_start(&self, notices: &Notices) {
        if let Some(tls) = &self.security.tls {
            let plain = match self.security.takes_plain {
                true => "; also accepts connections without TLS",
                false => "",
            };
            let text = format!("uses TLS as {}{plain}", tls.certificate());
            notices.say(Severity::Info, "tls", 0, text);
        }
        for trouble in self.troubles() {
            let text = format!("{}; {}", trouble.text, trouble.what_to_do);
            let kind = kinds::KINDS.iter().find(|kind| kind.0 == trouble.what);
            notices.say(Severity::Warning, kind.expect("a listed kind").0, 0, text);
        }
    }

    /// Returns whether this report has any content. It is empty for a built-in ledger without a gateway, a
    /// backup, an origin or security settings.
    pub(crate) fn has_news(&self) -> bool {
        let has_security = self.security.tls.is_some() || self.security.region.is_some();
        self.application.ledger.is_none()
            || self.gateway.is_some()
            || self.backup.is_some()
            || self.origin.is_some()
            || has_security
            || self.security.keys.is_some()
    }

    pub(crate) fn region(&self) -> Option<&Arc<dyn NodeRegion>> {
        self.security.region()
    }

    pub(crate) fn revocations(&self) -> Revocations {
        self.security.revocations()
    }

    pub(crate) fn to_json(&self) -> Value {
        let mut status = json!({});
        if let Some(gateway) = &self.gateway {
            status["tigerbeetle"] = json!(gateway.report());
        }
        if let Some(tls) = &self.security.tls {
            let (certificate, tally) = (tls.certificate(), tls.credentials().tally());
            status["tls"] = json!({
                "name": certificate.name.to_string(),
                "serial": certificate.serial,
                "until": Date(certificate.until).to_string(),
                "secured": tally.secured(),
                "refused": tally.refused(),
                "plain_open": tally.plain(),
                "takes_plain": self.security.takes_plain,
            });
        }
        if let Some(keys) = &self.security.keys {
            status["keys"] = json!({ "clear_records": keys.has_clear_records() });
        }
        if let Some(backup) = &self.backup {
            status["backup"] = backup.to_json(SystemClock.now());
        }
        if let Some(origin) = self.origin {
            status["restored_from"] = json!(origin.to_string());
        }
        if let Some(region) = self.region() {
            region.add_to_status(&mut status);
        }
        if self.application.ledger.is_none() {
            status[ApplicationStatus::KEY] = json!(self.application_status());
        }
        let troubles = self.troubles();
        if !troubles.is_empty() {
            status["troubles"] = json!(troubles);
        }
        status
    }

    /// Returns the names that tools need for an application, or `None` for the built-in ledger.
    pub(crate) fn application_names(&self) -> Option<ApplicationNames> {
        let name_of = |number| Some((number, (self.application.operation_name)(number)?));
        self.application.ledger.is_none().then(|| ApplicationNames {
            name: self.machine.to_owned(),
            operations: (0..=u8::MAX).filter_map(name_of).collect(),
        })
    }

    fn application_status(&self) -> ApplicationStatus {
        let counters = self.application.counters.iter().flat_map(|all| all.read());
        let counters = counters.map(|(name, value)| (name.to_owned(), value));
        ApplicationStatus {
            name: self.machine.to_owned(),
            counters: counters.take(COUNTERS_MAX).collect(),
        }
    }

    fn troubles(&self) -> Vec<Trouble> {
        let mut found = Vec::new();
        if let Some(address) = self.open {
            let text = format!(
                "whoever reaches {address} can read the ledger and move money: the port accepts anybody, without certificates"
            );
            let fix = "start without --tigerbeetle-anywhere, and let clients on other machines use quorate proxy; \
                or say --trust-network";
            found.push(Trouble::warning(kinds::OPEN_PORT, text, fix));
        }
        found.extend(self.security.keys.iter().flat_map(FolderKeys::troubles));
        found.extend(self.backup.iter().flat_map(BackupAge::store_troubles));
        if let Some(region) = &self.security.region {
            of_certificate(
                region.certificates(),
                "its region's certificate",
                &mut found,
            );
            found.extend(region.troubles());
        }
        let Some(tls) = &self.security.tls else {
            return found;
        };
        of_certificate(tls, "its certificate", &mut found);
        let plain = tls.credentials().tally().plain();
        if self.security.takes_plain {
            let text = format!("connections without TLS are accepted, {plain} are open");
            let fix = "when every node has --tls and none is open, start each node again without --plain-too";
            found.push(Trouble::warning(kinds::PLAIN_TAKEN, text, fix));
        }
        found
    }
}

/// Reports certificate files that have changed but cannot be loaded, and a certificate that expires
/// soon.
fn of_certificate(tls: &Tls, whose: &str, found: &mut Vec<Trouble>) {
    if let Some(trouble) = tls.trouble() {
        found.push(Trouble::warning(
            kinds::CERTIFICATE_NOT_TAKEN,
            format!("new certificates are invalid, the old ones stay in force: {trouble}"),
            &format!("put matching files into {}", tls.dir().display()),
        ));
    }
    let (certificate, now) = (tls.certificate(), SystemClock.wall() / 1_000_000_000);
    found.extend(clock_behind(certificate.since, now));
    found.extend(tls.ending(whose, now));
}

/// Reports a clock that is behind if the node's own certificate is not valid yet. Such a node also
/// rejects the valid certificates of others.
fn clock_behind(since: u64, now: u64) -> Option<Trouble> {
    let text = format!(
        "its clock says {}, and its certificate begins on {}: it refuses others as too early, and they may refuse it",
        Date(now),
        Date(since)
    );
    let fix = "set the clock, for example with NTP; the node then connects by itself";
    (now < since).then(|| Trouble::failure(kinds::CLOCK_BEHIND, text, fix))
}

#[cfg(test)]
mod tests;
