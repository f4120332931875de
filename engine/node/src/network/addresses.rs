//! Node addresses that override the layout: host names, changed addresses, and the listening
//! address.
//!
//! The sources have this precedence:
//!
//! ```text
//!   start's arguments >  addresses.toml in the data folder  >  quorate.toml
//! ```
//!
//! - The layout is written once, with the addresses at that time. Host names and newer addresses
//!   are kept in a separate file.
//! - Names are resolved when a node starts, and repeatedly while their node is unreachable.

pub mod host_name;
pub mod lookup;
pub(crate) mod name_resolver;
pub mod place;

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use machine::ids::NodeId;
use serde::Deserialize;

use crate::config::error::EngineError;
use crate::config::keys::{self, Key};
use crate::config::{Layout, NodeAddress};
use crate::network::addresses::place::Place;

/// The name of the address file in the data folder. Operators may edit this file.
pub(crate) const FILE: &str = "addresses.toml";
/// The size limit of the address file, which is more than any list of nodes needs.
const FILE_BYTES_MAX: u64 = 64 << 10;

const KEYS: &[Key] = &[Key {
    name: "node",
    within: &[Key::plain("id"), Key::plain("address")],
}];

/// The addresses of nodes, and this node's listening address, where they differ from the layout.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Addresses {
    nodes: BTreeMap<u32, Place>,
    listen: Option<Place>,
}

#[derive(Deserialize)]
struct Text {
    #[serde(default)]
    node: Vec<TextNode>,
}

#[derive(Deserialize)]
struct TextNode {
    id: u32,
    address: Place,
}

impl Addresses {
    /// Sets the address of a node's core 0; core `k` listens `k` ports higher.
    #[must_use]
    pub fn with_node(mut self, node: u32, endpoint: Place) -> Self {
        self.nodes.insert(node, endpoint);
        self
    }

    /// Sets the address on which this node's core 0 listens, whatever address others use.
    #[must_use]
    pub fn with_listen(mut self, endpoint: Place) -> Self {
        self.listen = Some(endpoint);
        self
    }

    /// Returns true if no address is overridden.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty() && self.listen.is_none()
    }

    /// Returns the socket address to write into a layout for the node at index `rank`. A host name
    /// that cannot be resolved yet gets a placeholder address, and is resolved again when a node
    /// starts.
    #[must_use]
    pub fn layout_address(endpoint: &Place, rank: usize) -> SocketAddr {
        let found = endpoint.resolve().ok().and_then(|all| all.first().copied());
        found.unwrap_or_else(|| nowhere(rank, endpoint.port()))
    }

    /// Reads the address file of a data folder. Returns no overrides if the file does not exist.
    ///
    /// # Errors
    /// Returns `File` if the file cannot be read, and `Addresses` if it cannot be parsed.
    pub fn read(dir: &Path) -> Result<Self, EngineError> {
        let path = dir.join(FILE);
        let text = match crate::config::text::read(&path, FILE_BYTES_MAX) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            read => read.map_err(EngineError::file("read", &path))?,
        };
        let text: Text =
            keys::read(&text, KEYS).map_err(|source| EngineError::Addresses { path, source })?;
        let nodes = text.node.into_iter().map(|node| (node.id, node.address));
        Ok(Self {
            nodes: nodes.collect(),
            listen: None,
        })
    }

    /// Writes the nodes' addresses to the address file of a data folder.
    ///
    /// # Errors
    /// Returns `File` if the file cannot be written.
    pub fn write(&self, dir: &Path) -> Result<(), EngineError> {
        let mut text = "# Where the nodes of this cluster are found. May be changed while the node is stopped.\n"
            .to_owned();
        for (id, endpoint) in &self.nodes {
            text.push_str(&format!(
                "\n[[node]]\nid = {id}\naddress = \"{endpoint}\"\n"
            ));
        }
        crate::config::files::replace_file(dir, FILE, &text)
    }

    /// Merges two sets of addresses. Where both have an address, that of `self` wins.
    #[must_use]
    pub fn or(mut self, others: Self) -> Self {
        for (node, endpoint) in others.nodes {
            self.nodes.entry(node).or_insert(endpoint);
        }
        self.listen = self.listen.or(others.listen);
        self
    }

    /// Returns a copy of the layout with all overrides applied that need no name lookup.
    ///
    /// # Errors
    /// Returns `Config` if the ports of two nodes overlap.
    pub(crate) fn apply(&self, layout: &Layout) -> Result<Layout, EngineError> {
        let layout = self.applied_to(layout);
        layout.check()?;
        Ok(layout)
    }

    /// Acts as [`Self::apply`], without checking the result.
    pub(crate) fn applied_to(&self, layout: &Layout) -> Layout {
        let mut layout = layout.clone();
        for (&id, endpoint) in &self.nodes {
            let Some(node) = layout.nodes.iter_mut().find(|node| node.id == id) else {
                // Skip a node that joined after formatting. It is only in the groups' configurations, not in the
                // layout.
                continue;
            };
            *node = NodeAddress {
                id,
                address: endpoint.fixed().unwrap_or(node.address),
            };
        }
        layout
    }

    /// Returns each overridden node with its address.
    pub(crate) fn endpoints(&self) -> impl Iterator<Item = (NodeId, &Place)> {
        self.nodes
            .iter()
            .map(|(id, endpoint)| (NodeId(*id), endpoint))
    }

    /// Returns the address on which core 0 of `node` listens.
    ///
    /// # Errors
    /// Returns `Listen` if the node's host name cannot be resolved, or if it resolves only to a
    /// loopback address although other nodes are on other machines.
    pub(crate) fn listen(&self, layout: &Layout, node: NodeId) -> Result<SocketAddr, EngineError> {
        let known = layout.address_of(node, 0);
        let known = known.expect("a folder's node is in its layout");
        let (endpoint, is_explicit) = match (&self.listen, self.nodes.get(&node.0)) {
            (Some(endpoint), _) => (endpoint, true),
            (None, Some(endpoint)) => (endpoint, false),
            (None, None) => return Ok(known),
        };
        let failed = |source| EngineError::Listen {
            core: 0,
            address: known,
            source,
        };
        let found = endpoint.resolve().map_err(failed)?;
        let outward = found.iter().find(|found| !found.ip().is_loopback());
        let chosen = outward.or(found.first()).copied();
        let chosen = chosen.expect("a name that was found has an address");
        let others = || layout.nodes.iter().filter(|other| other.id != node.0);
        let is_cut_off = endpoint.fixed().is_none()
            && chosen.ip().is_loopback()
            && others().any(|other| !other.address.ip().is_loopback());
        if is_cut_off && !is_explicit {
            let cause = format!(
                "{endpoint} is {} on this machine, where other nodes cannot reach it; give the address to listen on, as in --listen \
                 0.0.0.0:{}",
                chosen.ip(),
                endpoint.port()
            );
            return Err(failed(io::Error::other(cause)));
        }
        Ok(chosen)
    }
}

/// Returns a placeholder loopback address for the node at index `rank` of a layout. No node listens
/// on it.
pub(crate) fn nowhere(rank: usize, port: u16) -> SocketAddr {
    let host = Ipv4Addr::new(127, 255, 255, u8::try_from(rank + 1).unwrap_or(u8::MAX));
    SocketAddr::new(host.into(), port)
}

#[cfg(test)]
mod tests;
