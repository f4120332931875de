//! Gathers the inputs of a plan: a table of sites, a map of regions, files of rules, and a running bank's own
//! measurements. Each of these sources overrides those listed before it.

use std::collections::BTreeMap;

use bench::world::atlas::Atlas;
use engine::region::bank::{Bank, NodeReport, RegionView};
use plan::request::{Cluster, DECIDERS_MAX, Request, WEIGHT_MAX};
use plan::world::World;
use transaction::regions::Regions;

use super::Arguments;
use crate::catalogue::usage;
use crate::failure::Failure;
use crate::refusal;
use crate::verbs::status::bank::{fetch, in_no_region};
use crate::verbs::{bench as benchmark, rules};

/// The lowest default for the number of nodes. It is the smallest cluster that survives a failure.
const NODES_MIN: usize = 3;

fn wrong(cause: String, location: &str, fix: &str) -> Failure {
    Failure::new(&usage::CONFIGURATION, cause, location).with_fix(vec![fix.to_owned()])
}

pub(super) fn gather(arguments: &Arguments) -> Result<(World, Request), Failure> {
    let (mut world, mut request) = (World::default(), Request::default());
    if let Some(prefix) = &arguments.world {
        add_table(&mut world, &benchmark::read_atlas(prefix)?);
    }
    match arguments.regions.is_empty() {
        true => add_running_bank(arguments, &mut world, &mut request).map_err(name_both_ways)?,
        false => request.regions = new_regions(&arguments.regions, &world)?,
    }
    for region in &mut request.regions {
        let usual = region.nodes.len().max(NODES_MIN);
        region.replicas = arguments.replicas.map_or(usual, usize::from);
    }
    for path in &arguments.rules {
        obey_rules(path, &world, &mut request)?;
    }
    let running = &request.running_deciders;
    let usual = running
        .iter()
        .map(|one| one.nodes.len())
        .fold(NODES_MIN, usize::max);
    request.deciders = arguments
        .deciders
        .map_or(running.len().min(DECIDERS_MAX), usize::from);
    request.decider_replicas = arguments.decision_nodes.map_or(usual, usize::from);
    if request.decider_sites.is_empty() {
        request.decider_sites = (0..world.sites().len()).collect();
    }
    (request.survive, request.deciders_survive) =
        (arguments.survive.into(), arguments.deciders_survive.into());
    Ok((world, request))
}

/// Adds a hint to the error for a missing cluster: planning a new bank needs no running cluster.
fn name_both_ways(failure: Failure) -> Failure {
    match failure.is(&usage::NO_CLUSTER_NAMED) {
        true => failure.with_fix(vec![
            "to plan a new bank, name its countries:  --world bank20x5 --regions de,us,jp,  or  --regions all".to_owned(),
            "to plan the bank that runs, name one of its nodes:  --addresses HOST:PORT".to_owned(),
        ]),
        false => failure,
    }
}

fn add_table(world: &mut World, atlas: &Atlas) {
    let add = |site| {
        world.add(
            atlas.name(site),
            atlas.country_and_continent(site),
            atlas.position(site).map(Into::into),
        )
    };
    let sites = Vec::from_iter((0..atlas.site_count()).map(add));
    for (from, to, millis) in atlas.measurements() {
        world.measure(sites[from], sites[to], (millis * 1e3).round() as u64);
    }
}

fn sites_in(world: &World, country: &str) -> impl Iterator<Item = usize> {
    (0..world.sites().len())
        .filter(move |site| !country.is_empty() && world.sites()[*site].country == country)
}

fn new_regions(names: &[String], world: &World) -> Result<Vec<Cluster>, Failure> {
    let mut countries: Vec<String> = Vec::new();
    for name in names.iter().map(|name| name.trim().to_lowercase()) {
        let meant = world
            .sites()
            .iter()
            .filter(|site| name == "all" || site.country == name);
        let meant = Vec::from_iter(meant.map(|site| site.country.clone()));
        if meant.is_empty() {
            let cause = format!("the table has no site in the country {name:?}");
            return Err(wrong(
                cause,
                "--regions",
                "give codes from the column iso2 of the file of sites, or `all`",
            ));
        }
        for country in meant {
            countries.extend(Some(country).filter(|country| !countries.contains(country)));
        }
    }
    let region = |name: String| {
        let mut region = Cluster::default();
        (region.permitted, region.name) = (sites_in(world, &name).collect(), name);
        region
    };
    Ok(countries.into_iter().map(region).collect())
}

fn add_running_bank(
    arguments: &Arguments,
    world: &mut World,
    request: &mut Request,
) -> Result<(), Failure> {
    let read = |path: &std::path::PathBuf| {
        engine::region::read_map(path)
            .map_err(|error| refusal::of_engine(&error, &format!("--map {}", path.display())))
    };
    let map = arguments.map.as_ref().map(read).transpose()?;
    for site in map.iter().flat_map(Regions::sites) {
        world.add(
            &site.name,
            [&site.country, &site.continent],
            site.coordinates,
        );
    }
    let bank =
        fetch(&arguments.nodes, arguments.timeout)?.ok_or_else(|| in_no_region("quorate plan"))?;
    if let Some(region) = bank.regions.iter().find(|region| region.nodes.is_empty()) {
        let cause = format!("region {} has not reported its nodes", region.name);
        return Err(wrong(
            cause,
            "quorate plan",
            "wait until `quorate status --bank` shows all regions",
        ));
    }
    let clusters = Vec::from_iter(bank.regions.iter().map(|region| running(world, region)));
    add_links(world, &bank);
    for (region, mut cluster) in bank.regions.iter().zip(clusters) {
        let listed = map.iter().flat_map(|map| {
            map.named(&region.name)
                .into_iter()
                .flat_map(|one| map.sites_of(one))
        });
        cluster.permitted = listed.filter_map(|site| world.find(&site.name)).collect();
        if region.decides {
            request.decider_sites.append(&mut cluster.permitted);
            request.running_deciders.push(cluster);
            continue;
        }
        if cluster.permitted.is_empty() {
            // Without a list of permitted sites, a region may use any site in the countries in which it
            // already has nodes.
            let own = || cluster.nodes.iter().map(|(_, site)| *site);
            cluster.permitted = own()
                .flat_map(|site| sites_in(world, &world.sites()[site].country))
                .chain(own())
                .collect();
            cluster.permitted.sort_unstable();
            cluster.permitted.dedup();
        }
        request.regions.push(cluster);
    }
    request.traffic = weights(&bank);
    Ok(())
}

/// Returns the index of a node's site. A node without a `location` counts as a site of its own.
fn site_of(world: &mut World, region: &RegionView, node: &NodeReport) -> usize {
    let unnamed = format!("{} node {}", region.name, node.node);
    world.add(
        if node.site.is_empty() {
            &unnamed
        } else {
            &node.site
        },
        ["", ""],
        node.coordinates,
    )
}

/// Describes a running cluster, and adds its sites and the round trips between them to the world.
fn running(world: &mut World, region: &RegionView) -> Cluster {
    let mut nodes = Vec::from_iter(&region.nodes);
    nodes.sort_by_key(|node| (std::cmp::Reverse(node.leads), node.node));
    let mut cluster = Cluster::default();
    cluster.nodes = nodes
        .iter()
        .map(|node| (node.node, site_of(world, region, node)))
        .collect();
    let sites = BTreeMap::from_iter(cluster.nodes.iter().copied());
    for node in nodes {
        for (peer, trip_ns) in node
            .round_trips_ns
            .iter()
            .filter(|(peer, _)| sites.contains_key(peer))
        {
            world.measure(sites[&node.node], sites[peer], trip_ns / 1_000);
        }
    }
    (cluster.name, cluster.number) = (region.name.clone(), Some(region.cluster));
    cluster.decider.clone_from(&region.decider);
    cluster
}

/// Adds the round trips between regions, as measured between the nodes that report for those regions.
fn add_links(world: &mut World, bank: &Bank) {
    // Skip links to the queried region, because they may lead to a different node than the one that was queried.
    for to in bank.regions.iter().filter(|to| to.name != bank.seen_from) {
        for from in &bank.regions {
            if let Some(trip_ns) = from.links.get(&to.name).and_then(|link| link.round_trip_ns) {
                let [from, to] = [from, to].map(|region| site_of(world, region, &region.nodes[0]));
                world.measure(from, to, trip_ns / 1_000);
            }
        }
    }
}

/// Returns the measured payments between the regions, scaled to the planner's weights.
fn weights(bank: &Bank) -> Vec<Vec<u64>> {
    let regions = || bank.regions.iter().filter(|region| !region.decides);
    let rates = Vec::from_iter(
        regions()
            .map(|from| Vec::from_iter(regions().map(|to| bank.payments_per_second(from, to)))),
    );
    let most = rates
        .iter()
        .flatten()
        .copied()
        .fold(f64::MIN_POSITIVE, f64::max);
    let weight = |rate: &f64| (rate / most * WEIGHT_MAX as f64) as u64;
    rates
        .iter()
        .map(|row| row.iter().map(weight).collect())
        .collect()
}

/// Limits a region to the sites that its rules permit, and gives it the replicas that they demand.
fn obey_rules(path: &std::path::Path, world: &World, request: &mut Request) -> Result<(), Failure> {
    let file = rules::read_file(path)?;
    let policy = file.version.policy();
    let Some(region) = request
        .regions
        .iter_mut()
        .find(|region| region.number == Some(policy.cluster))
    else {
        let cause = format!(
            "the rules are for cluster {}, which is no region of this bank",
            policy.cluster
        );
        return Err(wrong(
            cause,
            &path.display().to_string(),
            "give the rules of the bank's regions",
        ));
    };
    region.replicas = region.replicas.max(policy.sites_max().into());
    if let Some(permitted) = &policy.residency.sites {
        let permitted = Vec::from_iter(permitted.iter().filter_map(|site| world.find(&site.name)));
        region.permitted.retain(|site| permitted.contains(site));
    }
    Ok(())
}
