//! Connects a core to all its peers on a node that has a different number of cores.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use crate::connection::{End, EndpointContext};
use crate::dialer::TargetId;
use crate::endpoint::Endpoint;
use crate::refusal::Refusal;
use crate::transport::{ConnectionId, Remote};

/// After this many failed attempts to reach a remote core, core 0 of that node is dialled too, which reports how many
/// cores the node has.
const FAILURES_BEFORE_CORE_0: u32 = 3;

impl EndpointContext {
    pub(super) fn target_id(&self, node: u32, core: u16) -> TargetId {
        (node, Some(core).filter(|core| *core != self.identity.core))
    }
}

impl Endpoint {
    /// Returns the open connections to the cores of a node.
    pub(super) fn peers_on(&self, node: u32) -> impl Iterator<Item = ConnectionId> + '_ {
        (self.peers.range((node, 0)..=(node, u16::MAX))).map(|(_, id)| *id)
    }

    /// Returns whether this core may still need a connection to the given core of `node`. The node's number of cores is
    /// certain only while the node is connected, because a restart may change that number.
    pub(super) fn lacks_peer(&self, node: u32, core: u16) -> bool {
        let cores = self.peer(node).and(self.node_cores.get(&node));
        !self.peers.contains_key(&(node, core)) && cores.is_none_or(|cores| core < *cores)
    }

    /// Records a connection that has just opened. It replaces any older connection to the same core, and all
    /// connections to an earlier process of that node.
    pub(super) fn add_peer(&mut self, id: ConnectionId, node: u32, incarnation: u64) {
        let peer = self.peer_core(id).expect("the handshake has named it");
        (self.dialer).target_opened(self.context.target_id(node, peer.core));
        let is_replaced = |older: &ConnectionId| {
            let older = self.slots.get(*older).map(|entry| &entry.connection);
            older.is_some_and(|older| {
                older.remote() != Some(Remote::Peer { node, incarnation })
                    || older.peer_core == Some(peer)
            })
        };
        for older in Vec::from_iter(self.peers_on(node).filter(is_replaced)) {
            self.end(older, End::Refused(Refusal::Superseded));
        }
        self.peers.insert((node, peer.core), id);
        self.node_cores.insert(node, peer.cores);
        self.dial_further_peers(node);
    }

    /// Learns a node's number of cores from a `WrongCore` refusal that the node has sent.
    pub(super) fn note_refusal(&mut self, node: u32, end: End) {
        if let End::Told(Refusal::WrongCore { cores, .. }) = end
            && self.peer(node).is_none()
        {
            self.node_cores.insert(node, cores);
        }
    }

    /// Decides which cores of a node this core dials, in addition to the core that has this core's number.
    pub(super) fn dial_further_peers(&mut self, node: u32) {
        let own = self.context.identity.node_core();
        let known = self.peer_addresses.iter().find(|known| known.0 == node);
        let Some(&(_, address)) = known.filter(|_| !self.is_closing) else {
            return;
        };
        let cores = self.node_cores.get(&node).copied().unwrap_or(own.cores);
        let (is_first, is_met) = (cores > own.cores, self.dialer.is_met((node, None)));
        let peers = own.peers_among(cores).filter(|_| is_first || is_met);
        let mut further = BTreeSet::from_iter(peers.map(|peer| peer.core));
        // A remote node that was added at run time may not know the local node, and so may never dial
        // it. The remote node may also lack the core that is being dialled. So dial its core 0 too,
        // which reports the number of cores even if it refuses the connection.
        if is_met
            && self.peer(node).is_none()
            && self.dialer.failures((node, None)) >= FAILURES_BEFORE_CORE_0
        {
            further.insert(0);
        }
        let locate = |core: u16| {
            let port = address.port().checked_sub(own.core)?.checked_add(core)?;
            (core != own.core).then_some((core, SocketAddr::new(address.ip(), port)))
        };
        let further = Vec::from_iter(further.into_iter().filter_map(locate));
        self.dialer.set_further(node, &further, !is_first, self.now);
    }
}
