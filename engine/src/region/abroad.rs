//! Other regions, as a gateway uses them: their ledgers, the deciders, and their peering ports.

use net::tls::name::Label;
use net::tls::stream::Reception;
use raft::ids::Time;
use transaction::address;
use transaction::carrier::Across;

use crate::addresses::place::Place;
use crate::config::Layout;
use crate::error::EngineError;
use crate::region::{Region, host_name};

/// How long a cluster that did not answer gets no new decisions, if there is another one.
const SHUNNED_NS: u64 = 10_000_000_000;

/// A peering port of another region.
#[derive(Clone, Debug)]
pub(crate) struct Way {
    /// The region's cluster.
    pub(crate) cluster: u64,
    /// Its name, which its certificate must prove.
    pub(crate) region: Label,
    /// The port.
    pub(crate) place: Place,
}

/// One per gateway.
#[derive(Clone, Debug)]
pub(crate) struct Abroad {
    region: Region,
    /// The position of the own region in the map.
    own: usize,
    home: u32,
    /// The number of nodes in the own cluster; connections to other regions are numbered after them.
    nodes: usize,
    ways: Vec<Way>,
    /// Clusters that decide, and when each last failed to answer.
    deciders: Vec<(u64, Option<Time>)>,
}

impl Abroad {
    pub(crate) fn new(region: &Region, layout: &Layout) -> Result<Self, EngineError> {
        let own = region.place_of(layout)?;
        let others = region
            .map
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
        let deciders = region.map.all.iter().filter(|other| other.decides);
        Ok(Self {
            own,
            home: layout.cluster as u32,
            nodes: layout.nodes.len(),
            ways: ways.collect(),
            deciders: deciders.map(|other| (other.cluster, None)).collect(),
            region: region.clone(),
        })
    }

    pub(crate) fn ways(&self) -> &[Way] {
        &self.ways
    }

    pub(crate) fn reception(&self) -> Reception {
        self.region.reception()
    }

    /// The group of a ledger; named with its cluster if that is another region's.
    pub(crate) fn group_of(&self, ledger: u32, groups: u64) -> u64 {
        match self.region.map.keeper_of(ledger) {
            Some(place) if place != self.own => {
                let region = &self.region.map.all[place];
                address::of(region.cluster, u64::from(ledger) % region.groups)
            }
            _ => u64::from(ledger) % groups,
        }
    }

    /// The number of a group in this cluster, or the address of one in another.
    pub(crate) fn seen_from_here(&self, group: u64) -> u64 {
        match address::cluster(group) == self.home {
            true => address::group(group),
            false => group,
        }
    }

    /// The address of a group, as other regions use it.
    pub(crate) fn seen_from_elsewhere(&self, group: u64) -> u64 {
        match address::cluster(group) {
            0 => address::of(self.home.into(), group),
            _ => group,
        }
    }

    /// The regions and the decider of a chain that begins now.
    pub(crate) fn across(&self, now: Time) -> Across {
        let is_heard = |silent: &Option<Time>| silent.is_none_or(|at| now.since(at) > SHUNNED_NS);
        let heard = self.deciders.iter().find(|(_, silent)| is_heard(silent));
        let decider = heard.or(self.deciders.first());
        Across {
            home: self.home,
            decider: decider.map(|(cluster, _)| address::of(*cluster, 0)),
        }
    }

    /// Records that a region did not answer, and says which one.
    pub(crate) fn is_silent(&mut self, group: u64, now: Time) -> &str {
        let cluster = address::cluster(group);
        let mut deciders = self.deciders.iter_mut();
        if let Some(decider) = deciders.find(|(known, _)| *known as u32 == cluster) {
            decider.1 = Some(now);
        }
        let region = self.region.map.of_cluster(cluster);
        region.map_or("", |region| &region.name)
    }

    /// The number of a connection to a group's region, after those of the own nodes; each attempt uses another one.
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

    /// How long a chain waits for a region that does not answer. It must end before others count it as abandoned.
    pub(crate) fn patience_ns(&self) -> u64 {
        self.region.map.patience_ns / 2
    }
}
