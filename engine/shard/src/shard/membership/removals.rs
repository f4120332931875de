//! Lets the cores of a node agree on which other nodes have left the cluster.
//!
//! A core must not refuse a node just because the core's own groups have removed it. That node may still lead a group
//! of another core. To find that other core, the node needs this node's number of cores, which it learns in a handshake
//! with the first core.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use machine::ids::NodeId;

/// The nodes that all groups of a core have removed, or `None` for a core without groups.
type Removed = Option<Vec<NodeId>>;

/// For each core of this node, the nodes that the core's groups have removed. Clones share their content.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeRemovals(Arc<Mutex<Vec<Removed>>>);

impl NodeRemovals {
    /// Registers a core. It starts with an empty list of removed nodes.
    pub(crate) fn join(&self) -> Removals {
        let mut cores = self.lock();
        cores.push(Some(Vec::new()));
        Removals {
            node: self.clone(),
            own: cores.len() - 1,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Removed>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One core's access to the [`NodeRemovals`].
#[derive(Debug)]
pub(crate) struct Removals {
    node: NodeRemovals,
    own: usize,
}

impl Removals {
    /// Tells the other cores which nodes this core's groups have removed.
    pub(super) fn publish(&self, removed: Removed) {
        self.node.lock()[self.own] = removed;
    }

    /// Returns whether all cores that have groups have removed the node.
    pub(super) fn is_unanimous(&self, node: NodeId) -> bool {
        let cores = self.node.lock();
        (cores.iter().flatten()).all(|removed| removed.contains(&node))
    }
}
