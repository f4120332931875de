//! A gateway's view of the remote regions: their ledgers, their peering ports, and the decision
//! clusters.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use machine::ids::Time;
use net::tls::name::Label;
use net::tls::stream::Reception;
use transaction::address;
use transaction::mutants::{Mutant, is_planted};
use transaction::regions::Regions;
use transaction::routes::Routes;
use transaction::sequence::Across;

use crate::service::region::{Region, host_and_port, name_of};
use node::client::upstreams::RemotePort;
use node::config::Layout;
use node::config::error::EngineError;

/// The interval at which an unresponsive decision cluster is probed.
const PROBE_EVERY_NS: u64 = 5_000_000_000;

/// The routing state for remote regions. Each gateway has its own.
#[derive(Clone, Debug)]
pub(crate) struct RemoteRegions {
    map: Arc<Regions>,
    /// The source of certificates and of new maps; `None` if the caller makes the connections.
    region: Option<Region>,
    /// The position of the local region in the map of regions.
    own: usize,
    local_cluster: u32,
    /// The number of nodes in the local cluster. The node indexes of remote peering ports begin at this
    /// number.
    nodes: usize,
    /// The peering ports of the current map of regions and of all earlier ones, because a port's index
    /// must keep its meaning.
    ways: Vec<RemotePort>,
    /// The time at which each of `ways` last failed to answer, if it has.
    failures: BTreeMap<usize, Time>,
    /// The indexes in `ways` of each remote cluster's present ports, in the order of the map.
    ports: BTreeMap<u32, Vec<usize>>,
    /// The decision clusters. An unresponsive cluster has the time of its last failure or probe.
    deciders: Vec<(u64, Option<Time>)>,
    routes: Routes,
    /// The deciding groups of new routes that have not been probed yet. The probe opens the connection before a payment
    /// needs it.
    unprobed: BTreeSet<u64>,
}

impl RemoteRegions {
    pub(crate) fn new(region: &Region, layout: &Layout) -> Result<Self, EngineError> {
        region.position_of(layout)?;
        // The map in force may be the one that is saved in the data folder, and not the one in the file.
        let current = region.refreshed();
        let own = current.position_of(layout)?;
        Ok(Self {
            region: Some(region.clone()),
            ..Self::of_map(Arc::clone(current.map()), own, layout)
        })
    }

    /// Creates the routing state for the region at position `own` in the map.
    pub(crate) fn of_map(map: Arc<Regions>, own: usize, layout: &Layout) -> Self {
        let mut remote = Self {
            own,
            local_cluster: layout.cluster as u32,
            nodes: layout.nodes.len(),
            ways: Vec::new(),
            failures: BTreeMap::new(),
            ports: BTreeMap::new(),
            deciders: Vec::new(),
            routes: Routes::new(),
            unprobed: BTreeSet::new(),
            map,
            region: None,
        };
        remote.follow_map(None);
        remote
    }

    /// Loads the current map of regions, order of decision clusters and routes. Returns whether any
    /// of them has changed.
    pub(crate) fn refresh(&mut self) -> bool {
        let Some(region) = self
            .region
            .as_mut()
            .and_then(|it| it.refresh().then_some(it))
        else {
            return false;
        };
        let map = Arc::clone(region.map());
        let (order, routes) = {
            let findings = region.findings();
            (findings.deciders.clone(), findings.routes.clone())
        };
        self.change(map, order, routes);
        true
    }

    /// Sets the map of regions, the order of the decision clusters and the routes. The map must include the local
    /// cluster.
    pub(crate) fn change(&mut self, map: Arc<Regions>, order: Option<Vec<u64>>, routes: Routes) {
        let is_new = |decider: &u64| self.routes.values().all(|known| known.decider != *decider);
        let deciders = routes.values().map(|route| route.decider);
        self.unprobed =
            BTreeSet::from_iter(deciders.filter(|one| is_new(one) || self.unprobed.contains(one)));
        (self.map, self.routes) = (map, routes);
        let own = self
            .map
            .all
            .iter()
            .position(|one| one.cluster as u32 == self.local_cluster);
        self.own = own.expect("a map without the own cluster is refused");
        self.follow_map(order);
    }

    /// Adds the map's new ports, and ranks its decision clusters in `order`, or else in the map's
    /// order.
    fn follow_map(&mut self, order: Option<Vec<u64>>) {
        self.ports.clear();
        for other in self
            .map
            .all
            .iter()
            .filter(|other| other.cluster as u32 != self.local_cluster)
        {
            for peering in &other.peering {
                let way = RemotePort {
                    cluster: other.cluster,
                    region: Label::new(&other.name).expect("the map was checked"),
                    endpoint: host_and_port(peering),
                };
                let index = self
                    .ways
                    .iter()
                    .position(|known| *known == way)
                    .unwrap_or_else(|| {
                        self.ways.push(way);
                        self.ways.len() - 1
                    });
                self.ports
                    .entry(other.cluster as u32)
                    .or_default()
                    .push(index);
            }
        }
        let deciders = self.map.deciders_of(&self.map.all[self.own]);
        let mut deciders = Vec::from_iter(deciders.iter().map(|one| one.cluster));
        let order = order.unwrap_or_default();
        deciders.sort_by_key(|one| order.iter().position(|it| it == one).unwrap_or(usize::MAX));
        let silent = |cluster| self.deciders.iter().find(|known| known.0 == cluster)?.1;
        self.deciders = deciders.into_iter().map(|one| (one, silent(one))).collect();
    }

    /// Lists every peering port of the current map or an earlier one. Each item has the port's node index, its
    /// description, and whether it is in the current map.
    pub(crate) fn ways(&self) -> impl Iterator<Item = (usize, &RemotePort, bool)> {
        self.ways.iter().enumerate().map(|(index, way)| {
            let ports = self.ports.get(&(way.cluster as u32));
            (
                self.nodes + index,
                way,
                ports.is_some_and(|all| all.contains(&index)),
            )
        })
    }

    pub(crate) const fn map(&self) -> &Arc<Regions> {
        &self.map
    }

    /// Returns whether requests must wait for the check of the node's first map.
    pub(crate) fn is_withheld(&self) -> bool {
        self.region.as_ref().is_some_and(Region::is_map_withheld)
    }

    pub(crate) fn reception(&self) -> Option<Reception> {
        self.region.as_ref().map(Region::reception)
    }

    /// Returns `Some(true)` if the local region keeps this ledger, and `None` if no region of the
    /// map does.
    pub(crate) fn keeps(&self, ledger: u32) -> Option<bool> {
        Some(self.map.keeper_of(ledger)? == self.own)
    }

    /// Returns the global address of the group that stores a ledger, if another region has it.
    pub(crate) fn group_of(&self, ledger: u32) -> Option<u64> {
        let index = self
            .map
            .keeper_of(ledger)
            .filter(|index| *index != self.own)?;
        let region = &self.map.all[index];
        Some(address::of(
            region.cluster,
            u64::from(ledger) % region.groups,
        ))
    }

    /// Converts a global group address to a plain group number if the group is local, and leaves
    /// other addresses unchanged.
    pub(crate) fn seen_from_here(&self, group: u64) -> u64 {
        match address::cluster(group) == self.local_cluster {
            true => address::group(group),
            false => group,
        }
    }

    /// Converts a local group number to the global address that other regions use, and leaves other
    /// addresses unchanged.
    pub(crate) fn seen_from_elsewhere(&self, group: u64) -> u64 {
        match address::cluster(group) {
            0 => address::of(self.local_cluster.into(), group),
            _ => group,
        }
    }

    /// Returns the addresses of the groups that may record commit decisions, best first and
    /// unresponsive ones last.
    pub(crate) fn deciders(&self) -> Vec<u64> {
        let mut deciders = self.deciders.clone();
        deciders.sort_by_key(|(_, silent)| silent.is_some());
        deciders
            .iter()
            .map(|(cluster, _)| address::of(*cluster, 0))
            .collect()
    }

    /// Returns the routes whose deciders are not known to be unresponsive.
    pub(crate) fn routes(&self) -> Cow<'_, Routes> {
        let mut routes = Cow::Borrowed(&self.routes);
        for (cluster, _) in self.deciders.iter().filter(|(_, silent)| silent.is_some()) {
            (routes.to_mut()).retain(|_, route| route.decider != address::of(*cluster, 0));
        }
        routes
    }

    /// Returns the local region and the preferred decision group for a new cross-region chain.
    pub(crate) fn across(&self) -> Across {
        Across {
            home: self.local_cluster,
            decider: self.deciders().first().copied(),
        }
    }

    /// Returns a deciding group that should be probed now, because it is new in the routes or has been unresponsive.
    pub(crate) fn take_probe(&mut self, now: Time) -> Option<u64> {
        if let Some(new) = self.unprobed.pop_first() {
            return Some(new);
        }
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
    pub(crate) fn record_answer(&mut self, cluster: u32) {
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

    /// Chooses a peering port of the group's region, and returns its node index. The port that has failed least
    /// recently is chosen, so an unreachable site delays only the first requests.
    pub(crate) fn port_of(&self, group: u64, tries: u32) -> Option<usize> {
        let ports = self.ports.get(&address::cluster(group))?;
        let port = match is_planted(Mutant::FirstPortPreferred) {
            true => ports.get(tries as usize % ports.len()),
            false => ports.iter().min_by_key(|port| self.failures.get(port)),
        };
        Some(self.nodes + port?)
    }

    /// Records that the peering port with this node index has not answered.
    pub(crate) fn has_failed(&mut self, index: usize, now: Time) {
        self.failures.insert(index - self.nodes, now);
    }

    /// Returns the number of peering ports of the group's region, which is 0 for a local group.
    pub(crate) fn port_count(&self, group: u64) -> usize {
        let ports = self.ports.get(&address::cluster(group));
        ports
            .filter(|_| !is_planted(Mutant::FirstPortPreferred))
            .map_or(0, Vec::len)
    }

    /// Returns how long a chain waits for an unresponsive region. This is half the map's timeout,
    /// so that the chain ends before resolvers treat it as abandoned.
    pub(crate) fn timeout_ns(&self) -> u64 {
        self.map.patience_ns / 2
    }
}
