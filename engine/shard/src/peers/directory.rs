//! The directory of the addresses of the cluster's nodes.
//!
//! An address that this node's operator has set takes precedence over one in the groups' target
//! configuration, and that takes precedence over the layout.
//!
//! The shard never resolves host names itself. The driver does that and passes in the result.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use raft::ids::NodeId;

/// The node addresses that one shard knows.
#[derive(Debug, Default)]
pub(crate) struct Directory {
    places: BTreeMap<NodeId, Place>,
    /// True if the nodes or their addresses have changed since the driver last took the list.
    pub(crate) has_news: bool,
}

#[derive(Debug, Default)]
struct Place {
    /// The host and port of the node's core 0, as they were configured.
    text: String,
    address: Option<SocketAddr>,
    /// True if this node's operator set the address, so that the groups' configurations cannot
    /// override it.
    is_pinned: bool,
}

impl Directory {
    pub(crate) fn set(&mut self, node: NodeId, text: &str, is_pinned: bool) {
        let place = self.places.entry(node).or_default();
        if place.text != text && (is_pinned || !place.is_pinned) {
            text.clone_into(&mut place.text);
            place.address = text.parse().ok().or(place.address);
            self.has_news = true;
        }
        place.is_pinned |= is_pinned;
    }

    /// Stores the address to which a node's host name was resolved. Returns false if the node is no
    /// longer configured by a host name.
    pub(crate) fn found(&mut self, node: NodeId, address: SocketAddr) -> bool {
        let place = self.places.get_mut(&node);
        let named = place.filter(|place| place.text.parse::<SocketAddr>().is_err());
        named.map(|place| place.address = Some(address)).is_some()
    }

    /// Returns the configured host and port of a node, or an empty string if they are unknown.
    pub(crate) fn text(&self, node: NodeId) -> &str {
        self.places.get(&node).map_or("", |place| &place.text)
    }

    pub(crate) fn address(&self, node: NodeId, core: u16) -> Option<SocketAddr> {
        let mut address = self.places.get(&node)?.address?;
        address.set_port(address.port().checked_add(core)?);
        Some(address)
    }
}
