//! Derives a node's configuration from its settings and its data folder, and validates the settings
//! without starting the node.
//!
//! A start and a check both make a [`Plan`], so a rule that is added there holds for both. Where a
//! start binds a port or writes to a folder, the check only tests whether that would succeed.

use std::io;
use std::net::SocketAddr;
use std::path::Path;

use machine::ids::NodeId;
use rustix::fs::Access;

use crate::config::error::EngineError;
use crate::config::{Layout, Options};
use crate::network::addresses::Addresses;
use crate::node::NodeBuilder;
use crate::node::protections;
use crate::node::security::{GatewaySecurity, Security};
use crate::runtime::{cpus, driver};
use crate::storage::folder::{self, Folder};
use crate::storage::keys::{self, FolderKeys, KeysError, Provider};
use crate::storage::{core_change, offload_thread};
use crate::telemetry::notices::TARGET;

/// The validated settings of one start.
pub(super) struct Plan {
    /// The given addresses, together with those in the data folder.
    pub(super) addresses: Addresses,
    /// The layout with these addresses.
    pub(super) layout: Layout,
    pub(super) listen: SocketAddr,
    pub(super) of_gateway: GatewaySecurity,
}

impl Plan {
    /// Validates the settings against the folder's layout, and changes nothing.
    pub(super) fn new(
        dir: &Path,
        layout: &Layout,
        founding_cores: u16,
        node: NodeId,
        options: &Options,
        addresses: Addresses,
        security: &Security,
    ) -> Result<Self, EngineError> {
        let of_gateway = security.of_gateway(options.tigerbeetle.as_ref())?;
        let addresses = addresses.or(Addresses::read(dir)?);
        // A node uses one port for each core, and the other nodes' cores are unknown here. The check of their ports
        // assumes this node's number of cores or the number at formatting, whichever is smaller.
        let (cores, mut layout) = (layout.cores, layout.clone());
        layout.cores = cores.min(founding_cores);
        let mut layout = addresses.apply(&layout)?;
        layout.cores = cores;
        layout.check_ports_of(node)?;
        options.check(&layout)?;
        let listen = addresses.listen(&layout, node)?;
        security.check_port(listen, &layout)?;
        security.check_authorities(listen)?;
        if let Some(region) = security.region() {
            region.check(&layout)?;
        }
        Ok(Self {
            listen,
            of_gateway,
            addresses,
            layout,
        })
    }
}

impl NodeBuilder {
    /// Changes the folder to the requested number of cores, unless a start with that number would be refused.
    pub(crate) fn with_changed_cores(self) -> Result<Self, EngineError> {
        let open = || Folder::open(&self.dir, self.options.cluster);
        let present = open()?.without_abandoned_cores()?.layout().cores;
        let Some(cores) = self.cores.filter(|cores| *cores != present) else {
            return Ok(self);
        };
        self.check(None, &[]).map_err(|error| match error {
            KeysError::Engine(error) => error,
            other => EngineError::file("decrypt", &self.dir)(io::Error::other(other)),
        })?;
        core_change::change(open()?, cores, self.security.keys())?;
        Ok(self)
    }

    /// Fails if the options ask for a gateway that the application does not have.
    pub(super) fn check_gateway(&self) -> Result<(), EngineError> {
        match (self.options.tigerbeetle, self.application.ledger) {
            (Some(gateway), None) => {
                let cause = "only the built-in ledger serves TigerBeetle's clients; leave the option `tigerbeetle` unset";
                Err(EngineError::Door {
                    address: gateway.address,
                    source: io::Error::new(io::ErrorKind::Unsupported, cause),
                })
            }
            _ => Ok(()),
        }
    }

    /// Returns the error with which a start would refuse these settings. See
    /// [`crate::SupervisorBuilder::check`].
    pub(crate) fn check(
        &self,
        provider: Option<Provider>,
        more_ports: &[SocketAddr],
    ) -> Result<Layout, KeysError> {
        self.check_gateway()?;
        let (dir, options, security) = (&*self.dir, &self.options, &self.security);
        let (mut formatted, founding_cores) =
            Folder::peek_with_founding_cores(dir, options.cluster)?;
        if let Some(cores) = self.cores.filter(|cores| *cores != formatted.cores) {
            core_change::check_links(dir, formatted.cores)?;
            formatted.cores = cores;
        }
        let node = NodeId(folder::owner(dir)?.1);
        let addresses = self.addresses.clone();
        let plan = Plan::new(
            dir,
            &formatted,
            founding_cores,
            node,
            options,
            addresses,
            security,
        )?;
        let layout = plan.layout;
        security.check_certificate(dir, &layout, node)?;
        let has_keys = provider.is_some() || security.keys().is_some();
        protections::require(dir, &protections::of_node(options, security, has_keys))?;
        match provider {
            None => FolderKeys::check(security.keys(), dir)?,
            Some(mut provider) => {
                provider.check_apart(dir)?;
                match keys::is_encrypted(dir) {
                    true => keys::check(dir, &mut provider)?,
                    false => drop(provider.new_key()?),
                }
            }
        }
        options.io.check()?;
        cpus::listed(&layout, options)?;
        if let Some(cold) = options.history.as_ref().and_then(|it| it.cold.as_ref()) {
            offload_thread::check(cold)?;
        }
        let writable = rustix::fs::access(dir, Access::READ_OK | Access::WRITE_OK);
        writable.map_err(|errno| EngineError::file("write", dir)(errno.into()))?;
        let mut ports = Ports::new(dir, more_ports);
        for core in 0..layout.cores {
            let mut address = plan.listen;
            address.set_port(address.port().saturating_add(core));
            ports.try_for_core(core, address)?;
        }
        if let Some(address) = options.tigerbeetle.map(|gateway| gateway.address) {
            let tried = ports.try_one(address);
            tried.map_err(|source| EngineError::Door { address, source })?;
        }
        if let Some(region) = security.region() {
            ports.try_for_core(0, region.peering_address(&layout, node)?)?;
        }
        for (named, _) in plan.addresses.endpoints() {
            if layout.address_of(named, 0).is_none() {
                log::warn!(target: TARGET, "{}", not_in_layout(named));
            }
        }
        Ok(layout)
    }
}

/// Returns the warning about an address for a node that is not in the layout. This is no error, because
/// operators may configure a new node's address either before or after they add the node.
pub(super) fn not_in_layout(node: NodeId) -> String {
    format!(
        "node {node} is not in the layout, so its address counts only if `quorate cluster members` adds or has added that node"
    )
}

/// Tries the addresses on which a node will listen.
struct Ports<'a> {
    dir: &'a Path,
    planned: Vec<SocketAddr>,
}

impl<'a> Ports<'a> {
    fn new(dir: &'a Path, planned: &[SocketAddr]) -> Self {
        let planned = planned.to_vec();
        Self { dir, planned }
    }

    fn try_for_core(&mut self, core: u16, address: SocketAddr) -> Result<(), EngineError> {
        self.try_one(address).map_err(|source| EngineError::Listen {
            core,
            address,
            source,
        })
    }

    fn try_one(&mut self, address: SocketAddr) -> io::Result<()> {
        let is_same = |other: &SocketAddr| {
            let (one, two) = (address.ip(), other.ip());
            other.port() == address.port()
                && (one == two || one.is_unspecified() || two.is_unspecified())
        };
        if address.port() != 0 && self.planned.iter().any(is_same) {
            let cause = "another setting of this node names the same port";
            return Err(io::Error::new(io::ErrorKind::AddrInUse, cause));
        }
        self.planned.push(address);
        try_port(self.dir, address)
    }
}

/// Checks whether the node of the folder `dir` could listen on an address. While that node runs, a port that is in use
/// passes the check, because the node itself probably uses it.
///
/// # Errors
/// Returns the error that binding the address gives.
pub fn try_port(dir: &Path, address: SocketAddr) -> io::Result<()> {
    let is_running = || {
        matches!(
            Folder::open(dir, None),
            Err(EngineError::FolderInUse { .. })
        )
    };
    match driver::bind(address) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse && is_running() => Ok(()),
        bound => bound.map(drop),
    }
}
