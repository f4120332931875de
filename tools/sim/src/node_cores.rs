//! A simulated client's knowledge of how many cores each node has.
//!
//! Every handshake states the node's number of cores. If a core cannot be reached, the client assumes
//! that the node has only one core, so that the next request goes to core 0. The production clients
//! wait a moment before they assume that.

use std::collections::BTreeMap;

use net::handshake::Welcome;

use crate::network::Machine;
use crate::plan::Plan;
use crate::traits::Trait;

/// The numbers of cores that one client has learnt.
#[derive(Clone, Debug)]
pub(crate) struct NodeCores {
    pub(crate) initial: u16,
    /// The number of cores of each node. It is `None` in worlds where the numbers never change. The
    /// client then always uses `initial`.
    known: Option<BTreeMap<Machine, u16>>,
}

impl NodeCores {
    pub(crate) fn of(plan: &Plan) -> Self {
        Self {
            initial: plan.cores,
            known: plan.has(Trait::Cores).then(BTreeMap::new),
        }
    }

    pub(crate) const fn fixed(cores: u16) -> Self {
        Self {
            initial: cores,
            known: None,
        }
    }

    pub(crate) fn cores(&self, node: Machine) -> u16 {
        let known = self.known.as_ref().and_then(|known| known.get(&node));
        known.copied().unwrap_or(self.initial)
    }

    pub(crate) fn core_of(&self, node: Machine, group: u64) -> u16 {
        net::placement::core_of(group, self.cores(node))
    }

    /// Updates a node's number of cores after a connection to one of its cores has delivered a reply or
    /// has closed. `welcome` is the connection's handshake, if the handshake was completed.
    pub(crate) fn learn(&mut self, node: Machine, core: u16, welcome: Option<&Welcome>) {
        let cores = welcome
            .map(|welcome| welcome.cores)
            .or((core > 0).then_some(1));
        if let Some((known, cores)) = self.known.as_mut().zip(cores) {
            known.insert(node, cores);
        }
    }
}
