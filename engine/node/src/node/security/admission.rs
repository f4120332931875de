//! Decides whom a node's ports admit and whom they keep out, apart from the holders of valid certificates.

use std::fs::File;
use std::net::SocketAddr;
use std::path::Path;

use super::Security;
use crate::config::error::EngineError;
use crate::config::gateway::GatewayOptions;
use crate::network::local_users::{LocalUsers, UserChecker};
use crate::network::tls::Tls;

/// The paths to which the certificate authority's private keys may have been copied by mistake. They are relative to a
/// node's folder of certificates.
const AUTHORITY_FOLDERS: [&str; 3] = ["", "authority", "../authority"];
const AUTHORITY_KEYS: [&str; 2] = ["nodes.key", "clients.key"];

impl Security {
    /// Returns whether the operator has declared the network trusted.
    #[must_use]
    pub const fn trusts_network(&self) -> bool {
        self.trusts_network
    }

    /// Returns the users who may use a port on the loopback without credentials. Returns `None` if no
    /// users are listed, and the operator has opened the ledger to everybody who can reach the node.
    #[must_use]
    pub fn local_users(&self) -> Option<LocalUsers> {
        let is_open = self.trusts_network && self.admits_plain();
        let usual = || (!is_open).then(|| LocalUsers::new(&[]));
        self.gateway_users.clone().or_else(usual)
    }

    /// Returns whether the cores accept connections without TLS.
    pub(super) const fn admits_plain(&self) -> bool {
        self.tls.is_none() || self.takes_plain
    }

    /// Returns the users who may use the gateway without a certificate, or `None` if everybody may.
    pub(super) fn users_of_gateway(&self, options: &GatewayOptions) -> Option<LocalUsers> {
        let (listed, usual) = (self.gateway_users.clone(), LocalUsers::new(&[]));
        match () {
            () if self.is_gateway_private => Some(usual),
            () if options.anywhere => listed,
            // With TLS the gateway may listen beyond the loopback, and only the check of local users
            // keeps out connections without a certificate.
            () if self.tls.is_some() => listed.or(Some(usual)),
            () => self.local_users(),
        }
    }

    /// Starts the check of local users for cores that listen at this address, if they need the check.
    ///
    /// Cores that listen beyond the loopback do not, because they either demand certificates or trust the network.
    pub(crate) fn checker_of_cores(
        &self,
        address: SocketAddr,
    ) -> Result<Option<UserChecker>, EngineError> {
        let is_needed = self.admits_plain() && address.ip().is_loopback();
        let users = self.local_users().filter(|_| is_needed);
        let checker = users.map(UserChecker::start).transpose();
        checker.map_err(|source| EngineError::Start { core: 0, source })
    }

    /// Fails if a node that other machines can reach could read the key of its certificates' authority.
    pub(crate) fn check_authorities(&self, address: SocketAddr) -> Result<(), EngineError> {
        let all = self.tls.iter().chain(self.tls_of_region());
        let folders = all.flat_map(|tls| AUTHORITY_FOLDERS.map(|folder| tls.dir().join(folder)));
        let mut keys = folders.flat_map(|folder| AUTHORITY_KEYS.map(|key| folder.join(key)));
        match keys.find(|key| !address.ip().is_loopback() && File::open(key).is_ok()) {
            Some(path) => Err(EngineError::AuthorityOnNode { path }),
            None => Ok(()),
        }
    }

    /// Stores the node's revocations in its folder, so that a revoked certificate stays revoked.
    pub(crate) fn remember_revocations(&self, dir: &Path) -> Result<(), EngineError> {
        let remember = |tls: Option<&Tls>, name| match tls {
            Some(tls) => tls.remember_revocations(dir, name),
            None => Ok(()),
        };
        remember(self.tls(), "revoked-certificates")?;
        remember(self.tls_of_region(), "revoked-regions")
    }
}
