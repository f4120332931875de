//! Finds the fastest route to each region from the round trips that the regions report.

use std::collections::BTreeMap;

use transaction::address;
use transaction::regions::{Region, Regions};
use transaction::routes::{Route, Routes, Visit};

use super::probe::ProbeResult;
use crate::service::region::report::RegionReport;
use node::telemetry::bank::RouteView;

/// Returns the routes from the region `own` through these decision clusters.
///
/// Only clusters that have just sent a report are considered, because a payment whose payee votes directly cannot fail
/// over to another decision cluster.
pub(super) fn routes(
    map: &Regions,
    own: &Region,
    deciders: &[&Region],
    of: &impl Fn(&Region) -> ProbeResult,
) -> Routes {
    let deciders = Vec::from_iter(
        deciders
            .iter()
            .filter_map(|one| Some((one, visit(&of(one))?))),
    );
    let route = |payee: &Region| {
        let probed = of(payee);
        let links = &probed.report.as_ref()?.links;
        let ways = deciders.iter().filter_map(|(decider, visit)| {
            let between_ns = links.get(&decider.name)?.round_trip_ns?;
            Some((address::of(decider.cluster, 0), *visit, between_ns))
        });
        Some((payee.cluster as u32, Route::fastest(visit(&probed)?, ways)?))
    };
    let payees = map
        .all
        .iter()
        .filter(|other| !other.decides && other.cluster != own.cluster);
    payees.filter(|_| !own.decides).filter_map(route).collect()
}

/// Returns the routes with the names of their regions and deciders.
pub(super) fn views(map: &Regions, routes: &Routes) -> BTreeMap<String, RouteView> {
    let name = |cluster| Some(map.of_cluster(cluster)?.name.clone());
    let view = |(payee, route): (&u32, &Route)| {
        let decider = name(address::cluster(route.decider))?;
        let is_shortcut = route.is_shortcut;
        Some((
            name(*payee)?,
            RouteView {
                decider,
                is_shortcut,
            },
        ))
    };
    routes.iter().filter_map(view).collect()
}

fn visit(probed: &ProbeResult) -> Option<Visit> {
    let report =
        (probed.report.as_ref()).filter(|_| probed.is_recent && !probed.health().is_down())?;
    Some(Visit::new(probed.round_trip_ns?, commit_ns(report)))
}

/// Estimates a commit's latency: the round trip from the reporting node to its leader, plus the round trip from the
/// leader to a majority.
fn commit_ns(report: &RegionReport) -> u64 {
    let Some(first) = report.nodes.first() else {
        return 0;
    };
    let leader = report
        .nodes
        .iter()
        .find(|node| node.leads > 0)
        .unwrap_or(first);
    let others = leader
        .round_trips_ns
        .iter()
        .filter(|(node, _)| **node != leader.node);
    let mut trips = Vec::from_iter(others.map(|(_, trip)| *trip).chain([0]));
    trips.sort_unstable();
    let to_leader = first.round_trips_ns.get(&leader.node).copied().unwrap_or(0);
    to_leader.saturating_add(trips[trips.len() / 2])
}
