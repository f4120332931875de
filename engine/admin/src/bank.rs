//! Describes a node's view of the whole bank (all regions) in words, for `quorate status --bank` and
//! the console.

use std::collections::BTreeSet;

use node::telemetry::bank::{Bank, Health, RegionView};

use crate::SECOND;
use crate::words::{count, lasting};

/// Returns whether every cluster in the map of regions is healthy, and no node has reported a different
/// map.
#[must_use]
pub fn is_healthy(bank: &Bank) -> bool {
    let mut regions = bank.regions.iter();
    regions.all(|region| region.health == Health::Healthy && !bank.has_other_map(region))
}

/// Returns the state of the bank in one sentence, which names every cluster that is not healthy.
#[must_use]
pub fn headline(bank: &Bank) -> String {
    let names = |is_meant: &dyn Fn(&RegionView) -> bool| {
        let meant = bank.regions.iter().filter(|region| is_meant(region));
        Some(Vec::from_iter(meant.map(|region| region.name.as_str())).join(", "))
            .filter(|all| !all.is_empty())
    };
    let states = [
        Health::Silent,
        Health::Unavailable,
        Health::Degraded,
        Health::Unknown,
    ];
    let of_state = |state: Health| {
        Some(format!(
            "{}: {}",
            state.name(),
            names(&|one| one.health == state)?
        ))
    };
    let maps = names(&|region| bank.has_other_map(region)).map(|all| format!("another map: {all}"));
    let wrong = Vec::from_iter(states.into_iter().filter_map(of_state).chain(maps));
    let all = bank.regions.len() as u64;
    let healthy = bank
        .regions
        .iter()
        .filter(|region| region.health == Health::Healthy)
        .count();
    match wrong.is_empty() {
        true => format!(
            "{healthy} of {} healthy, with the same map",
            count(all, "cluster")
        ),
        false => format!(
            "{healthy} of {} healthy; {}",
            count(all, "cluster"),
            wrong.join("; ")
        ),
    }
}

/// Describes a region's open payments.
#[must_use]
pub fn open_payments(region: &RegionView) -> Option<String> {
    Some(match region.open_payments()? {
        (open, age_ns) if age_ns >= SECOND => {
            format!("{open}, the oldest for {}", lasting(age_ns / SECOND))
        }
        (open, _) => open.to_string(),
    })
}

/// Lists the distinct values of one property, such as the site, that a region's nodes have reported.
#[must_use]
pub fn of_nodes(
    region: &RegionView,
    value: fn(&node::telemetry::bank::NodeReport) -> &str,
) -> String {
    let all = BTreeSet::from_iter(region.nodes.iter().map(value).filter(|one| !one.is_empty()));
    Vec::from_iter(all).join(", ")
}

/// Says what is wrong with a region, if anything is known.
#[must_use]
pub fn cause(bank: &Bank, region: &RegionView) -> Option<String> {
    let kinds = BTreeSet::from_iter(region.nodes.iter().flat_map(|node| &node.troubles));
    let mut causes = Vec::from_iter(
        kinds
            .into_iter()
            .map(|kind| crate::kinds::title(kind).to_owned()),
    );
    if bank.has_other_map(region) {
        let others = region.nodes.iter().filter(|node| node.map != bank.map);
        let others = Vec::from_iter(others.map(|node| node.node.to_string()));
        causes.push(format!(
            "Another map is in force on node {}",
            others.join(", ")
        ));
    }
    (region.cause.clone()).or_else(|| Some(causes.join(". ")).filter(|text| !text.is_empty()))
}

/// Formats payments per second, with a decimal if they are few.
#[must_use]
pub fn rate(per_second: f64) -> String {
    match per_second {
        0.0 => "0".to_owned(),
        ..10.0 => format!("{per_second:.1}"),
        _ => crate::words::thousands(per_second.round() as u64),
    }
}
