//! A gateway's view of the remote regions: their ledgers, their peering ports, and the decision
//! clusters.

use std::sync::Arc;

use net::tls::name::Label;
use net::tls::stream::Reception;
use raft::ids::Time;
use transaction::address;
use transaction::carrier::Across;
use transaction::regions::Regions;

use crate::config::Layout;
use crate::config::error::EngineError;
use crate::network::addresses::place::Place;
use crate::service::region::{Region, host_name, name_of};

/// The interval at which an unresponsive decision cluster is probed.
const PROBE_EVERY_NS: u64 = 5_000_000_000;

/// A peering port of another region.
#[derive(Clone, Debug)]
pub(crate) struct Way {
    /// The region's cluster.
    pub(crate) cluster: u64,
    /// The region's name, which its certificate must carry.
    pub(crate) region: Label,
    /// The host and port.
    pub(crate) place: Place,
}

/// The routing state for remote regions. Each gateway has its own.
#[derive(Clone, Debug)]
pub(crate) struct Abroad {
    map: Arc<Regions>,
    /// How connections to other regions are secured; `None` if the caller makes the connections.
    reception: Option<Reception>,
    /// The position of the local region in the map.
    own: usize,
    home: u32,
    /// The number of nodes in the local cluster. The indexes of remote peering ports follow theirs.
    nodes: usize,
    ways: Vec<Way>,
    /// The decision clusters. An unresponsive one carries the time of its last failure or probe.
    deciders: Vec<(u64, Option<Time>)>,
}

impl Abroad {
    pub(crate) fn new(region: &Region, layout: &Layout) -> Result<Self, EngineError> {
        let own = region.place_of(layout)?;
        Ok(Self {
            reception: Some(region.reception()),
            ..Self::of_map(Arc::clone(region.map()), own, layout)
        })
    }

    /// Creates the routing state for the region at position `own` in the map.
    pub(crate) fn of_map(map: Arc<Regions>, own: usize, layout: &Layout) -> Self {
        let others = map
            .all
            .iter()
            .filter(|other| other.cluster != layout.cluster);
        let ways = others.flat_map(|other| {
            other.peering.iter().map(|peering| Way {
                cluster: other.cluster,
                region: Label::new(&other.name).expect("the map was checked"),
                place: host_name::place(peering),
            })
        });
        let deciders = map.all.iter().filter(|other| other.decides);
        Self {
            own,
            home: layout.cluster as u32,
            nodes: layout.nodes.len(),
            ways: ways.collect(),
            deciders: deciders.map(|other| (other.cluster, None)).collect(),
            map,
            reception: None,
        }
    }

    pub(crate) fn ways(&self) -> &[Way] {
        &self.ways
    }

    pub(crate) fn reception(&self) -> Option<Reception> {
        self.reception.clone()
    }

    /// Returns `Some(true)` if the own region keeps this ledger, and `None` if no region of the map
    /// does.
    pub(crate) fn keeps(&self, ledger: u32) -> Option<bool> {
        Some(self.map.keeper_of(ledger)? == self.own)
    }

    /// Returns the group that stores a ledger. For a remote ledger, the result is a global group
    /// address that includes the cluster.
    pub(crate) fn group_of(&self, ledger: u32, groups: u64) -> u64 {
        match self.map.keeper_of(ledger) {
            Some(place) if place != self.own => {
                let region = &self.map.all[place];
                address::of(region.cluster, u64::from(ledger) % region.groups)
            }
            _ => u64::from(ledger) % groups,
        }
    }

    /// Converts a global group address to a plain group number if the group is local, and leaves
    /// other addresses unchanged.
    pub(crate) fn seen_from_here(&self, group: u64) -> u64 {
        match address::cluster(group) == self.home {
            true => address::group(group),
            false => group,
        }
    }

    /// Converts a local group number to the global address that other regions use, and leaves other
    /// addresses unchanged.
    pub(crate) fn seen_from_elsewhere(&self, group: u64) -> u64 {
        match address::cluster(group) {
            0 => address::of(self.home.into(), group),
            _ => group,
        }
    }

    /// Returns the addresses of the groups that may record commit decisions, in the order of the
    /// map, with unresponsive ones last.
    pub(crate) fn deciders(&self) -> Vec<u64> {
        let mut deciders = self.deciders.clone();
        deciders.sort_by_key(|(_, silent)| silent.is_some());
        deciders
            .iter()
            .map(|(cluster, _)| address::of(*cluster, 0))
            .collect()
    }

    /// Returns the local region and the preferred decision group for a new cross-region chain.
    pub(crate) fn across(&self) -> Across {
        Across {
            home: self.home,
            decider: self.deciders().first().copied(),
        }
    }

    /// Returns an unresponsive decision group whose next probe is due, and restarts its interval.
    pub(crate) fn take_probe(&mut self, now: Time) -> Option<u64> {
        let is_due =
            |silent: &Option<Time>| silent.is_some_and(|at| now.since(at) > PROBE_EVERY_NS);
        let (cluster, silent) = self
            .deciders
            .iter_mut()
            .find(|(_, silent)| is_due(silent))?;
        *silent = Some(now);
        Some(address::of(*cluster, 0))
    }

    /// Records that a region has answered.
    pub(crate) fn is_heard(&mut self, cluster: u32) {
        self.set_silent(cluster, None);
    }

    fn set_silent(&mut self, cluster: u32, silent: Option<Time>) {
        let mut deciders = self.deciders.iter_mut();
        if let Some(decider) = deciders.find(|(known, _)| *known as u32 == cluster) {
            decider.1 = silent;
        }
    }

    /// Records that the region of `group` did not answer, and returns its name for the log.
    pub(crate) fn is_silent(&mut self, group: u64, now: Time) -> String {
        let cluster = address::cluster(group);
        self.set_silent(cluster, Some(now));
        name_of(&self.map, cluster)
    }

    /// Returns the node index of a peering port in the group's region. Successive attempts rotate
    /// through the region's ports.
    pub(crate) fn place_of(&self, group: u64, tries: u32) -> Option<usize> {
        let cluster = address::cluster(group);
        let of_region = |way: &Way| way.cluster as u32 == cluster;
        let first = self.ways.iter().position(of_region)?;
        let count = self.ways[first..]
            .iter()
            .take_while(|way| of_region(way))
            .count();
        Some(self.nodes + first + tries as usize % count)
    }

    /// Returns how long a chain waits for an unresponsive region. This is half the map's timeout,
    /// so that the chain ends before resolvers treat it as abandoned.
    pub(crate) fn patience_ns(&self) -> u64 {
        self.map.patience_ns / 2
    }
}
