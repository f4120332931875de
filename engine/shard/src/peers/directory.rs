//! Where the nodes of the cluster are found.
//!
//! ```text
//! what this node's operator said  >  the groups' target  >  the layout
//! ```
//!
//! - Names are looked up outside of the shard, which is told the result.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use raft::ids::NodeId;

/// One per shard.
#[derive(Debug, Default)]
pub(crate) struct Directory {
    places: BTreeMap<NodeId, Place>,
    /// Something has changed that the driver has not asked for yet.
    pub(crate) has_news: bool,
}

#[derive(Debug, Default)]
struct Place {
    /// Host and port of core 0, as people wrote them.
    text: String,
    address: Option<SocketAddr>,
    /// This node's operator said it.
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

    /// Takes the result of a lookup; false if the node has no name any more.
    pub(crate) fn found(&mut self, node: NodeId, address: SocketAddr) -> bool {
        let place = self.places.get_mut(&node);
        let named = place.filter(|place| place.text.parse::<SocketAddr>().is_err());
        named.map(|place| place.address = Some(address)).is_some()
    }

    /// Empty if it is unknown.
    pub(crate) fn text(&self, node: NodeId) -> &str {
        self.places.get(&node).map_or("", |place| &place.text)
    }

    pub(crate) fn address(&self, node: NodeId, core: u16) -> Option<SocketAddr> {
        let mut address = self.places.get(&node)?.address?;
        address.set_port(address.port().checked_add(core)?);
        Some(address)
    }
}
