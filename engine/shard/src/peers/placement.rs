//! Tracks the sites and addresses of this node and its peers, and checks them against a group's
//! data residency rules.
//!
//! Each node reports its own site. The checks therefore catch mistakes, but not an administrator who configures a false
//! site.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use machine::ids::NodeId;
use machine::state_machine::StateMachine;
use serde::{Deserialize, Serialize};

use crate::mutants::{Mutant, is_planted};
use crate::peers::cluster::Cluster;
use crate::peers::encryption::DISK;

/// The maximum size in bytes of a site's name.
pub(crate) const SITE_BYTES_MAX: usize = 256;

/// The facts about a node that data residency rules depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Placement {
    /// The name of the node's site, which is empty if it has none.
    pub site: String,
    /// The address of the node's object store, if it has one.
    pub store: Option<String>,
    /// True if the node encrypts its disk. The shard fills this in.
    pub has_keys: bool,
    /// The address at which the other nodes reach this node. The shard fills this in.
    pub address: Option<IpAddr>,
    /// True if the residency rules forbid uploads, or if peers encrypt their uploads and this node does
    /// not. The shard fills this in.
    pub withholds_uploads: bool,
}

/// Returns the number of distinct sites that the nodes report. A node without a site may be at any other node's site,
/// so it counts only if no node reports a site.
pub fn count_sites<'a>(stated: impl Iterator<Item = &'a str>) -> usize {
    let sites = BTreeSet::from_iter(stated);
    sites.len() - usize::from(sites.len() > 1 && sites.contains(""))
}

/// One shard's knowledge of where the nodes are.
#[derive(Default)]
pub(crate) struct Placements {
    pub(crate) own: Placement,
    /// The site that each peer has reported on its present connection.
    pub(crate) sites: BTreeMap<NodeId, String>,
    /// The address from which each peer has connected, or at which it was dialled.
    pub(crate) addresses: BTreeMap<NodeId, IpAddr>,
}

impl Placements {
    /// Returns the site of a node if it is known, where `own` is this node's id.
    pub(crate) fn site_of(&self, own: NodeId, node: NodeId) -> Option<&str> {
        match node == own {
            true => Some(&self.own.site),
            false => self.sites.get(&node).map(String::as_str),
        }
    }

    /// Returns a node's site, unless that is unknown or the node names none.
    pub(crate) fn named_site_of(&self, own: NodeId, node: NodeId) -> Option<&str> {
        self.site_of(own, node).filter(|site| !site.is_empty())
    }

    /// Returns the number of different sites that these nodes are known to be at.
    pub(crate) fn count_sites(&self, own: NodeId, nodes: impl Iterator<Item = NodeId>) -> usize {
        count_sites(nodes.filter_map(|node| self.site_of(own, node)))
    }
}

impl Cluster {
    /// Returns whether a peer may receive the entries and files of the group with this state machine.
    #[inline]
    pub(crate) fn permits_peer(&self, machine: &dyn StateMachine, node: NodeId) -> bool {
        machine
            .hooks()
            .placement
            .residency()
            .is_none_or(|residency| {
                let site = self.placements.sites.get(&node).map_or("", String::as_str);
                let announced = self.encryption.peers.get(&node);
                let has_keys = announced.is_some_and(|one| one.flags & DISK != 0);
                // A restored cluster is exempt from its old residency rules. Even so, if they demand
                // encryption, data that is encrypted here must not go to an unencrypted disk.
                let would_decrypt =
                    !has_keys && self.encryption.own.of_disk && residency.demands_keys();
                let address = self.placements.addresses.get(&node).copied();
                residency.permits_node(site, address, has_keys) && !would_decrypt
                    || is_planted(Mutant::ResidencyIgnored)
            })
    }

    /// Returns whether this node's object store may receive the files of a group.
    pub(crate) fn permits_store(&self, machine: &dyn StateMachine) -> bool {
        let both = machine
            .hooks()
            .placement
            .residency()
            .zip(self.placements.own.store.as_ref());
        both.is_none_or(|(residency, store)| residency.permits_store(store))
    }

    /// Returns whether this node may upload the files of a group.
    pub(crate) fn may_upload(&self, machine: &dyn StateMachine) -> bool {
        !self.encryption.withholds_uploads() && self.permits_store(machine)
    }
}
