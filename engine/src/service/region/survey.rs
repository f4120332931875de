//! Combines the reports of all regions into a node's view of the whole bank, and acts on that view.
//!
//! - It reports the regions and decision clusters that are down, and nodes whose maps of regions
//!   differ.
//! - It orders the decision clusters for the gateway: the nearest first, unless the map gives an order,
//!   and those that are down last. It also finds the fastest route to each region.
//! - A node queries one port of each other region, and every port of its own. A region's report can
//!   therefore describe all its nodes.

mod probe;
mod routing;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use machine::ids::{NodeId, Time};
use shard::metrics::kinds;
use shard::metrics::trouble::Trouble;
use transaction::regions::peering::Peering;
use transaction::regions::{self, Regions};

use self::probe::{Probe, ProbeResult};
use crate::service::region::report::RegionReport;
use crate::service::region::scales::Scales;
use crate::service::region::{Findings, Region, Source};
use node::config::Layout;
use node::config::clock::SystemClock;
use node::telemetry::bank::{Bank, Health, Link, NodeReport, RegionView};

/// The number of rounds over which payments are counted.
const TRAFFIC_ROUNDS: usize = 10;
/// A decision cluster moves ahead of another only if it is nearer by this margin plus a tenth of
/// the round trip. The order should be stable, because a retried payment may have to start again if
/// gateways prefer different clusters.
const NEARER_NS: u64 = 5_000_000;
/// The time for which maps of regions may differ before that is reported, because nodes load a new
/// map one after the other.
const MAPS_DIFFER_NS: u64 = 8_000_000_000;

/// The collector of all regions' reports. Each node of a region has one.
pub(crate) struct Survey {
    region: Region,
    cluster: u64,
    node: NodeId,
    probes: Vec<Probe>,
    /// The peering port's counts of received payments in the last rounds, oldest first.
    counts: VecDeque<(Time, BTreeMap<u64, u64>)>,
    /// All decision clusters, including those that are down, ordered by distance.
    by_distance: Vec<u64>,
    /// The last time at which all reporting nodes had the same map of regions as this one.
    same_maps_at: Time,
}

impl Survey {
    pub(crate) fn new(region: &Region, layout: &Layout, node: NodeId) -> Self {
        Self {
            region: region.clone(),
            cluster: layout.cluster,
            node,
            probes: Vec::new(),
            counts: VecDeque::new(),
            by_distance: Vec::new(),
            same_maps_at: SystemClock.now(),
        }
    }

    /// Publishes the region's report, the view of the bank, the problems found, the order of the
    /// decision clusters and the routes.
    pub(crate) fn round(&mut self) {
        self.region.refresh();
        let (map, now) = (Arc::clone(self.region.map()), SystemClock.now());
        let Some(own) = map.of_cluster(self.cluster as u32) else {
            return;
        };
        self.follow_map(&map);
        let probed = Vec::from_iter(
            self.probes
                .iter()
                .map(|probe| (probe.cluster(), probe.result(now))),
        );
        self.take_scales(&probed);
        let mut report = self.own_report(&map, &probed, now);
        let of = |region: &regions::Region| {
            let found = probed
                .iter()
                .find(|(cluster, _)| *cluster == region.cluster);
            found.map(|(_, probed)| probed.clone()).unwrap_or_default()
        };
        let deciders = self.order_deciders(&map, own, &of);
        report.decider = deciders
            .first()
            .filter(|_| !own.decides)
            .map(|one| one.name.clone());
        // If the map of regions lists this region's decision clusters, their order is binding, so
        // routes may use only the first one.
        let usable = match map.placement(own).deciders {
            Some(_) => &deciders[..deciders.len().min(1)],
            None => &deciders[..],
        };
        let routes = routing::routes(&map, own, usable, &of);
        let view = |region: &regions::Region| match region.cluster == self.cluster {
            true => view(&map, region, ProbeResult::of_own(report.clone())),
            false => view(&map, region, of(region)),
        };
        let bank = Bank {
            seen_from: own.name.clone(),
            map: report.nodes[0].map.clone(),
            regions: map.all.iter().map(view).collect(),
            routes: routing::views(&map, &routes),
        };
        let troubles = self.troubles(&bank, now);
        self.region.report(Source::Survey, &troubles);
        let deciders = Some(Vec::from_iter(deciders.iter().map(|one| one.cluster)));
        let is_known = |shared: &Findings| shared.deciders == deciders && shared.routes == routes;
        if !is_known(&self.region.findings()) {
            (self.region).change(|shared| (shared.deciders, shared.routes) = (deciders, routes));
        }
        let json = serde_json::to_vec(&report).unwrap_or_default();
        let mut shared = self.region.findings();
        (shared.report, shared.bank) = (json.into(), Some(Arc::new(bank)));
    }

    /// Caches the ledgers' scales from the other regions' reports, so that they stay known while the reporting node
    /// restarts.
    fn take_scales(&self, probed: &[(u64, ProbeResult)]) {
        let others = probed
            .iter()
            .filter(|(cluster, _)| *cluster != self.cluster);
        for (cluster, probed) in others {
            let Some(report) = &probed.report else {
                continue;
            };
            let known = &mut self.region.findings().remote_scales;
            match &report.scales {
                None => _ = known.entry(*cluster).or_insert(Scales::UNREPORTED),
                Some(scales) if scales.is_unread() => {}
                Some(scales) => _ = known.insert(*cluster, scales.clone()),
            }
        }
    }

    /// Starts and stops probes, so that there is one for each other region, and one for each peering port of the local
    /// region.
    fn follow_map(&mut self, map: &Regions) {
        let mut before = std::mem::take(&mut self.probes);
        for region in &map.all {
            let together = if region.cluster == self.cluster {
                1
            } else {
                region.peering.len()
            };
            for ports in region.peering.chunks(together) {
                let kept = before
                    .iter()
                    .position(|probe| probe.is_probing(region, ports));
                let probe = kept.map(|at| before.swap_remove(at));
                // A thread that cannot be started is tried again in the next round.
                self.probes
                    .extend(probe.or_else(|| self.start(region, ports)));
            }
        }
    }

    fn start(&self, region: &regions::Region, ports: &[Peering]) -> Option<Probe> {
        Probe::start(self.region.clone(), region.clone(), ports.to_vec()).ok()
    }

    fn own_report(
        &mut self,
        map: &Regions,
        probed: &[(u64, ProbeResult)],
        now: Time,
    ) -> RegionReport {
        let (mut own, received) = {
            let shared = self.region.findings();
            (shared.own.clone(), shared.received.clone())
        };
        (own.node, own.map) = (
            self.node.0,
            format!("{:016x}", map.digest_without_addresses()),
        );
        if self.counts.len() > TRAFFIC_ROUNDS {
            self.counts.pop_front();
        }
        self.counts.push_back((now, received.clone()));
        let (since, earlier) = &self.counts[0];
        let mut report = RegionReport {
            nodes: vec![own],
            scales: Some(self.region.findings().own_scales.clone()),
            ..RegionReport::default()
        };
        for (cluster, probed) in probed
            .iter()
            .filter(|(cluster, _)| *cluster != self.cluster)
        {
            let name = &map.of_cluster(*cluster as u32).expect("it is probed").name;
            let count = |counts: &BTreeMap<u64, u64>| counts.get(cluster).copied().unwrap_or(0);
            let rate =
                (count(&received) - count(earlier)) as f64 * 1e9 / now.since(*since).max(1) as f64;
            let link = Link {
                round_trip_ns: probed.round_trip_ns,
                incoming_per_second: (rate * 100.0).round() / 100.0,
            };
            report.links.insert(name.clone(), link);
            if rate > 0.0 {
                report
                    .incoming_here
                    .insert(name.clone(), link.incoming_per_second);
            }
        }
        let ports = probed
            .iter()
            .filter(|(cluster, probed)| *cluster == self.cluster && probed.silence.is_none());
        ports
            .filter_map(|(_, probed)| probed.report.as_deref())
            .for_each(|other| report.add_node(other));
        report
    }

    fn order_deciders<'a>(
        &mut self,
        map: &'a Regions,
        own: &regions::Region,
        of: &impl Fn(&regions::Region) -> ProbeResult,
    ) -> Vec<&'a regions::Region> {
        let mut deciders = map.deciders_of(own);
        if map.placement(own).deciders.is_none() {
            let rank =
                |one: &&regions::Region| self.by_distance.iter().position(|it| *it == one.cluster);
            deciders.sort_by_key(|one| rank(one).unwrap_or(usize::MAX));
            move_nearer_ones_up(&mut deciders, |one| of(one).settled_round_trip_ns());
            self.by_distance = deciders.iter().map(|one| one.cluster).collect();
        }
        deciders.sort_by_key(|one| of(one).health().is_down());
        deciders
    }

    fn troubles(&mut self, bank: &Bank, now: Time) -> Vec<Trouble> {
        let others = || {
            bank.regions
                .iter()
                .filter(|region| region.cluster != self.cluster)
        };
        let down = |decides: bool| {
            let down = others().filter(|one| one.decides == decides && one.health.is_down());
            let kind = if decides {
                "decision cluster"
            } else {
                "region"
            };
            let sentences = down.map(|one| match one.health {
                Health::Silent => format!("{kind} {} does not answer", one.name),
                _ => format!("{kind} {} cannot write", one.name),
            });
            Some(Vec::from_iter(sentences).join(", and ")).filter(|text| !text.is_empty())
        };
        let trouble = |what, is_failure, text, what_to_do: &str| Trouble {
            is_failure,
            ..Trouble::warning(what, text, what_to_do)
        };
        let mut found = Vec::new();
        found.extend(
            down(false).map(|text| trouble(kinds::REGION_SILENT, true, text, REACH_REGION)),
        );
        found
            .extend(down(true).map(|text| trouble(kinds::DECIDER_DOWN, true, text, REACH_DECIDER)));
        let differing = bank
            .regions
            .iter()
            .filter(|region| bank.has_other_map(region));
        let names = Vec::from_iter(differing.map(|region| region.name.as_str()));
        if names.is_empty() {
            self.same_maps_at = now;
        } else if now.since(self.same_maps_at) > MAPS_DIFFER_NS {
            let text = format!("nodes of {} have another map of regions", names.join(", "));
            found.push(trouble(kinds::MAP_DIFFERS, false, text, COPY_MAP));
        }
        found
    }
}

const REACH_REGION: &str = "payments to it fail, and local ones go on. `quorate status --bank` shows the cause; \
    start its nodes, or check the network, the certificates and that its map has this region";
const REACH_DECIDER: &str = "payments that were handed to it wait, and new ones take the next decision cluster. \
    `quorate status --bank` shows the cause; start its nodes, or check the network";
const COPY_MAP: &str = "copy the same file to all nodes of all regions; `quorate status --bank --until same-map` \
    returns when they have taken it";

impl RegionReport {
    /// Merges the report of another node of the same region into this one.
    fn add_node(&mut self, other: &Self) {
        let is_new = |node: &&NodeReport| self.nodes.iter().all(|known| known.node != node.node);
        if let Some(node) = other.nodes.first().filter(is_new) {
            self.nodes.push(node.clone());
            for (name, link) in &mut self.links {
                link.incoming_per_second += other.incoming_here.get(name).copied().unwrap_or(0.0);
            }
        }
    }
}

fn view(map: &Regions, region: &regions::Region, probed: ProbeResult) -> RegionView {
    let (health, report) = (
        probed.health(),
        probed.report.map(Arc::unwrap_or_clone).unwrap_or_default(),
    );
    let of_nodes = report.nodes.iter().find_map(|node| node.coordinates);
    let is_used =
        |site: &&regions::sites::Site| report.nodes.iter().any(|node| node.site == site.name);
    let mut sites = map
        .sites()
        .iter()
        .filter(is_used)
        .chain(map.sites_of(region));
    RegionView {
        name: region.name.clone(),
        cluster: region.cluster,
        decides: region.decides,
        health,
        cause: probed.silence,
        coordinates: of_nodes.or_else(|| sites.find_map(|site| site.coordinates)),
        ports: region.peering.len(),
        nodes: report.nodes,
        links: report.links,
        decider: report.decider,
    }
}

/// Moves each item ahead of the first earlier item that is clearly farther away. An item without a measured round trip
/// keeps its position.
fn move_nearer_ones_up<T>(items: &mut [T], round_trip: impl Fn(&T) -> Option<u64>) {
    for next in 1..items.len() {
        let Some(own) = round_trip(&items[next]) else {
            continue;
        };
        let is_farther =
            |item: &T| round_trip(item).is_some_and(|far| far > own + own / 10 + NEARER_NS);
        if let Some(position) = items[..next].iter().position(is_farther) {
            items[position..=next].rotate_right(1);
        }
    }
}

#[test]
fn only_a_decider_that_is_clearly_nearer_moves_up() {
    let ordered = |mut millis: [u64; 4]| {
        move_nearer_ones_up(&mut millis, |one| (*one > 0).then(|| one * 1_000_000));
        millis
    };
    assert_eq!(ordered([300, 80, 150, 20]), [20, 80, 150, 300]);
    assert_eq!(ordered([100, 90, 95, 88]), [100, 90, 95, 88]);
    assert_eq!(ordered([0, 100, 0, 20]), [0, 20, 100, 0]);
}
