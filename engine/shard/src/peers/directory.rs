//! The directory of the addresses of the cluster's nodes.
//!
//! A node's address comes from the first of these sources that has it: this node's settings, the groups' target
//! configuration, and the layout with which the cluster was formatted.
//!
//! The shard never resolves host names itself. The driver does that and passes in the result.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use machine::ids::NodeId;

/// The node addresses that one shard knows.
#[derive(Debug, Default)]
pub(crate) struct Directory {
    addresses: BTreeMap<NodeId, NodeAddress>,
    /// True if the nodes or their addresses have changed since the driver last took the list.
    pub(crate) has_news: bool,
}

#[derive(Debug, Default)]
struct NodeAddress {
    /// The host and port of the node's core 0, as they were configured.
    text: String,
    address: Option<SocketAddr>,
    /// True if this node's operator set the address, so that the groups' configurations cannot
    /// override it.
    is_pinned: bool,
}

impl Directory {
    pub(crate) fn set(&mut self, node: NodeId, text: &str, is_pinned: bool) {
        let entry = self.addresses.entry(node).or_default();
        if entry.text != text && (is_pinned || !entry.is_pinned) {
            text.clone_into(&mut entry.text);
            entry.address = text.parse().ok().or(entry.address);
            self.has_news = true;
        }
        entry.is_pinned |= is_pinned;
    }

    /// Stores the address to which a node's host name was resolved. Returns false if the node is no
    /// longer configured by a host name.
    pub(crate) fn found(&mut self, node: NodeId, address: SocketAddr) -> bool {
        let entry = self.addresses.get_mut(&node);
        let named = entry.filter(|entry| entry.text.parse::<SocketAddr>().is_err());
        named.map(|entry| entry.address = Some(address)).is_some()
    }

    /// Returns the configured host and port of a node, or an empty string if they are unknown.
    pub(crate) fn text(&self, node: NodeId) -> &str {
        self.addresses.get(&node).map_or("", |entry| &entry.text)
    }

    pub(crate) fn address(&self, node: NodeId, core: u16) -> Option<SocketAddr> {
        let mut address = self.addresses.get(&node)?.address?;
        address.set_port(address.port().checked_add(core)?);
        Some(address)
    }
}
