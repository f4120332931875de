//! The network configuration of a core, and its validation.

use std::net::SocketAddr;

use thiserror::Error;

use crate::frame::Codec;
use crate::limits::Limits;

/// The maximum number of simultaneous connections of one core.
pub(crate) const CONNECTIONS_MAX: usize = 1 << 16;

/// The network configuration of a core.
#[derive(Clone, Debug)]
pub struct TransportConfig {
    /// The id of the cluster. Frames from any other cluster are refused.
    pub cluster: u64,
    /// The id of this node, which is never 0.
    pub node: u32,
    /// The core's number on its node.
    pub core: u16,
    /// The number of cores of this node.
    pub cores: u16,
    /// A random number that is chosen at every start of the process. It also seeds the jitter of
    /// reconnection attempts.
    pub incarnation: u64,
    /// A digest of the cluster's members, groups and limits, on which peers must agree.
    pub layout_digest: u64,
    /// The preferred compression between nodes. It is used if both nodes prefer the same codec.
    pub codec: Codec,
    /// The address on which this core listens.
    pub listen: SocketAddr,
    /// The other nodes' ids and addresses. Each address is that of the remote core with this core's number, even if the
    /// node has no such core.
    pub peers: Vec<(u32, SocketAddr)>,
    /// The limits on connections, buffers and timeouts.
    pub limits: Limits,
}

/// The reason why a network configuration is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ConfigError {
    /// A node has the id 0, which is reserved to mean "no node".
    #[error("node id 0 is reserved")]
    NodeZero,
    /// A node id occurs twice among the peers, or this node's own id is among them.
    #[error("node {0} is listed twice")]
    NodeTwice(u32),
    /// The core's number is not below the number of cores.
    #[error("core {core} of {cores} does not exist")]
    NoSuchCore {
        /// The number of the core.
        core: u16,
        /// The number of cores of the node.
        cores: u16,
    },
    /// The limits and the peers together need more than `CONNECTIONS_MAX` connections.
    #[error("the limits allow {0} connections, more than the 65536 that a core supports")]
    TooManyConnections(usize),
}

impl TransportConfig {
    /// Checks that the node ids, the core number and the connection limits are valid.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        let mut nodes: Vec<u32> = self
            .peers
            .iter()
            .map(|peer| peer.0)
            .chain([self.node])
            .collect();
        nodes.sort_unstable();
        if nodes[0] == 0 {
            return Err(ConfigError::NodeZero);
        }
        if let Some(pair) = nodes.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(ConfigError::NodeTwice(pair[0]));
        }
        if self.core >= self.cores {
            return Err(ConfigError::NoSuchCore {
                core: self.core,
                cores: self.cores,
            });
        }
        // A peer can have three connections at once: an open one, its replacement, and one that is
        // closing.
        let most = self.limits.clients_max + self.limits.handshakes_max + 3 * self.peers.len();
        if most > CONNECTIONS_MAX {
            return Err(ConfigError::TooManyConnections(most));
        }
        Ok(())
    }
}
