//! Makes a plan: places the regions, then the decision clusters, and predicts the latencies.

use std::collections::BTreeSet;

use crate::commands::{commands, slug};
use crate::latency::{Distances, Leader};
use crate::report::{self, Abroad, Pair, Placement, Plan};
use crate::request::{Cluster, DECIDERS_MAX, PlanError, Request, WEIGHT_MAX};
use crate::search::{around, best_subset};
use crate::world::{Loss, TOGETHER_KM, World};

/// A cluster with its planned sites. The leader's site comes first.
type PlannedCluster = (Cluster, Vec<usize>);

/// Returns the best placement of a bank.
///
/// # Errors
/// Fails if the request cannot be met at all. A region that merely cannot survive the requested
/// failure is planned anyway, with the reason in `obstacle`.
pub fn plan(world: &World, request: &Request) -> Result<Plan, PlanError> {
    let planner = Planner {
        world,
        request,
        distances: Distances::new(world),
        domains: [request.survive, request.deciders_survive]
            .map(|loss| world.failure_domains(loss)),
    };
    let regions = request
        .regions
        .iter()
        .map(|region| Ok((region.clone(), planner.choose_region_sites(region)?)));
    let regions = regions.collect::<Result<Vec<PlannedCluster>, _>>()?;
    let leaders = planner.leaders(&regions);
    let deciders = planner.choose_decider_sites(&leaders)?;
    let preferred = vec![planner.leaders(&deciders); regions.len()];
    let mut plan = Plan {
        not_measured: planner.not_measured(&regions, &deciders)?,
        abroad_now: planner.remote_latency_now(),
        ..Plan::default()
    };
    (plan.pairs, plan.abroad) = planner.predict(&leaders, &preferred);
    plan.clusters = Vec::from_iter(regions.iter().map(|region| planner.describe(region, false)));
    plan.clusters.extend(
        deciders
            .iter()
            .map(|decider| planner.describe(decider, true)),
    );
    let running = request.running_deciders.iter().map(|one| one.name.clone());
    plan.unused_deciders = running
        .filter(|name| deciders.iter().all(|(one, _)| one.name != *name))
        .collect();
    Ok(plan)
}

struct Planner<'a> {
    world: &'a World,
    request: &'a Request,
    distances: Distances,
    /// The failure domain of each site, for regions and for decision clusters.
    domains: [Vec<usize>; 2],
}

fn present(cluster: &Cluster) -> Vec<usize> {
    cluster.nodes.iter().map(|(_, site)| *site).collect()
}

/// Returns whether the best placement saves less than a tenth of the present cost, which is not worth a
/// move.
const fn is_close(present: u64, best: u64) -> bool {
    best > present - present / 10
}

/// Returns all pairs of a paying and a receiving region, including each region with itself.
fn pairs(regions: usize) -> impl Iterator<Item = (usize, usize)> {
    (0..regions).flat_map(move |payer| (0..regions).map(move |payee| (payer, payee)))
}

fn millis(micros: u64) -> f64 {
    micros as f64 / 1_000.0
}

impl Planner<'_> {
    const fn loss(&self, decides: bool) -> Loss {
        if decides {
            self.request.deciders_survive
        } else {
            self.request.survive
        }
    }

    fn constraint(&self, decides: bool) -> Option<&[usize]> {
        (self.loss(decides) != Loss::Nothing).then_some(&self.domains[usize::from(decides)])
    }

    fn survives(&self, placement: &[usize], decides: bool) -> bool {
        (self.constraint(decides)).is_none_or(|domains| {
            self.distances
                .commit_after_loss(placement, domains)
                .is_some()
        })
    }

    fn leaders(&self, clusters: &[PlannedCluster]) -> Vec<Leader> {
        clusters
            .iter()
            .map(|(_, sites)| self.distances.leader(sites))
            .collect()
    }

    fn choose_region_sites(&self, region: &Cluster) -> Result<Vec<usize>, PlanError> {
        let (permitted, replicas) = (
            Vec::from_iter(BTreeSet::from_iter(region.permitted.clone())),
            region.replicas.max(1),
        );
        let commit = |placement: &[usize]| self.distances.leader(placement).commit_us;
        let best = |domains| {
            let all = permitted.iter().filter_map(|leader| {
                around(&self.distances, *leader, &permitted, replicas, domains)
            });
            let trips = |sites: &[usize]| {
                Vec::from_iter(
                    sites
                        .iter()
                        .map(|to| self.distances.round_trip(sites[0], *to)),
                )
            };
            all.min_by_key(|placement| (commit(placement), trips(placement)))
        };
        let best = best(self.constraint(false)).or_else(|| best(None));
        let best = best.ok_or_else(|| {
            PlanError::TooFewSites(region.name.clone(), permitted.len(), replicas)
        })?;
        let now = present(region);
        let is_kept = BTreeSet::from_iter(&now).len() == replicas
            && now.len() == replicas
            && now.iter().all(|site| permitted.contains(site))
            && self.survives(&now, false) == self.survives(&best, false)
            && is_close(commit(&now), commit(&best));
        Ok(if is_kept { now } else { best })
    }

    fn weight(&self, payer: usize, payee: usize) -> u64 {
        let given = self
            .request
            .traffic
            .get(payer)
            .and_then(|row| row.get(payee));
        given.map_or(1, |weight| (*weight).clamp(1, WEIGHT_MAX))
    }

    /// Returns the weighted latency of each pair of regions if this decision cluster decides their payments.
    fn costs(&self, leaders: &[Leader], decider: Leader) -> Vec<u64> {
        let cost = |(payer, payee): (usize, usize)| {
            let latency = self
                .distances
                .payment(leaders[payer], leaders[payee], Some(decider));
            self.weight(payer, payee) * latency
        };
        pairs(leaders.len())
            .filter(|(payer, payee)| payer != payee)
            .map(cost)
            .collect()
    }

    fn choose_decider_sites(&self, leaders: &[Leader]) -> Result<Vec<PlannedCluster>, PlanError> {
        let Request {
            decider_replicas: replicas,
            deciders_survive,
            running_deciders: running,
            ..
        } = self.request;
        let count = self.request.deciders.min(DECIDERS_MAX);
        if count == 0 {
            return Ok(Vec::new());
        }
        let sites = Vec::from_iter(BTreeSet::from_iter(self.request.decider_sites.clone()));
        // A payment's latency depends only on the leader's site and the commit time, so only the
        // fastest placement for each leader is a candidate.
        let best_of = |leader: &usize| {
            around(
                &self.distances,
                *leader,
                &sites,
                (*replicas).max(1),
                self.constraint(true),
            )
        };
        let candidates = Vec::from_iter(sites.iter().filter_map(best_of));
        let costs_of =
            |placement: &Vec<usize>| self.costs(leaders, self.distances.leader(placement));
        let chosen = best_subset(&Vec::from_iter(candidates.iter().map(costs_of)), count);
        let best = Vec::from_iter(chosen.into_iter().map(|at| candidates[at].clone()));
        if best.is_empty() {
            return Err(PlanError::NoDecider(*replicas, *deciders_survive));
        }
        let total = |placements: &[Vec<usize>]| {
            let costs = Vec::from_iter(placements.iter().map(costs_of));
            (0..costs.first().map_or(0, Vec::len))
                .filter_map(|pair| costs.iter().map(|one| one[pair]).min())
                .sum::<u64>()
        };
        let now = Vec::from_iter(running.iter().map(present));
        let is_valid = |one: &Vec<usize>| {
            one.len() == *replicas
                && one.iter().all(|site| sites.contains(site))
                && self.survives(one, true)
        };
        let is_kept =
            now.len() == count && now.iter().all(is_valid) && is_close(total(&now), total(&best));
        Ok(if is_kept {
            running.iter().cloned().zip(now).collect()
        } else {
            self.name_deciders(best)
        })
    }

    /// Names each placement after the running decision cluster that shares the most sites with it, or gives it a new
    /// name.
    fn name_deciders(&self, placements: Vec<Vec<usize>>) -> Vec<PlannedCluster> {
        let mut free = self.request.running_deciders.clone();
        let mut names = BTreeSet::from_iter(
            free.iter()
                .chain(&self.request.regions)
                .map(|one| one.name.clone()),
        );
        let name = |placement: Vec<usize>| {
            let shared = |at: &usize| {
                free[*at]
                    .nodes
                    .iter()
                    .filter(|(_, site)| placement.contains(site))
                    .count()
            };
            let cluster = (0..free.len())
                .max_by_key(shared)
                .map(|at| free.remove(at))
                .unwrap_or_else(|| {
                    let site: String = slug(&self.world.sites[placement[0]].name)
                        .to_lowercase()
                        .chars()
                        .take(24)
                        .collect();
                    let numbered = (2..).map(|number| format!("decisions-{site}-{number}"));
                    let name = [format!("decisions-{site}")]
                        .into_iter()
                        .chain(numbered)
                        .find(|name| names.insert(name.clone()));
                    Cluster {
                        name: name.expect("the numbers do not end"),
                        ..Cluster::default()
                    }
                });
            (cluster, placement)
        };
        placements.into_iter().map(name).collect()
    }

    /// Returns the latency of every pair of payer and payee, and a summary of the pairs in different regions.
    ///
    /// Each pair uses the best of its payer's `deciders`, and a payer without any decides its payments itself.
    fn predict(&self, leaders: &[Leader], deciders: &[Vec<Leader>]) -> (Vec<Pair>, Option<Abroad>) {
        let (mut pairs, mut sum, mut weights, regions) = (Vec::new(), 0, 0, &self.request.regions);
        for (payer, payee) in self::pairs(leaders.len()) {
            let mut latency = leaders[payer].commit_us;
            if payer != payee {
                let by = |decider| {
                    self.distances
                        .payment(leaders[payer], leaders[payee], decider)
                };
                let fastest = deciders[payer].iter().map(|one| by(Some(*one))).min();
                latency = fastest.unwrap_or_else(|| by(None));
                (sum, weights) = (
                    sum + self.weight(payer, payee) * latency,
                    weights + self.weight(payer, payee),
                );
            }
            let [from, to] = [payer, payee].map(|at| regions[at].name.clone());
            pairs.push(Pair {
                from,
                to,
                predicted_ms: millis(latency),
            });
        }
        let worst = pairs.iter().filter(|pair| pair.from != pair.to);
        let worst = worst
            .max_by(|one, other| one.predicted_ms.total_cmp(&other.predicted_ms))
            .cloned();
        let remote_latency = worst.map(|worst| Abroad {
            mean_ms: millis(sum / weights),
            worst,
        });
        (pairs, remote_latency)
    }

    fn remote_latency_now(&self) -> Option<Abroad> {
        let leader = |cluster: &Cluster| {
            (!cluster.nodes.is_empty()).then(|| self.distances.leader(&present(cluster)))
        };
        let decider = |region: &Cluster| {
            let running = self.request.running_deciders.iter();
            running
                .filter(|_| region.decider.is_some())
                .map(leader)
                .collect()
        };
        let regions = || self.request.regions.iter();
        let leaders: Vec<Leader> = regions().map(leader).collect::<Option<_>>()?;
        self.predict(
            &leaders,
            &regions().map(decider).collect::<Option<Vec<_>>>()?,
        )
        .1
    }

    /// Lists the estimated round trips within the clusters and between their leaders.
    fn not_measured(
        &self,
        regions: &[PlannedCluster],
        deciders: &[PlannedCluster],
    ) -> Result<Vec<[String; 2]>, PlanError> {
        let all = || regions.iter().chain(deciders).map(|(_, sites)| sites);
        let within = all().flat_map(|sites| sites.iter().map(|site| (sites[0], *site)));
        let between = regions
            .iter()
            .flat_map(|(_, payer)| all().map(|other| (payer[0], other[0])));
        let pairs = BTreeSet::from_iter(
            within
                .chain(between)
                .map(|(one, other)| (one.min(other), one.max(other))),
        );
        let estimated = pairs
            .into_iter()
            .filter(|(one, other)| self.world.measured_us(*one, *other).is_none());
        let named = |(one, other): (usize, usize)| {
            let [from, to] = [one, other].map(|site| self.world.sites[site].name.clone());
            match self.world.round_trip_us(one, other) {
                Some(_) => Ok([from, to]),
                None => Err(PlanError::UnknownRoundTrip(from, to)),
            }
        };
        estimated.map(named).collect()
    }

    fn describe(&self, planned: &PlannedCluster, decides: bool) -> report::Cluster {
        let (cluster, sites) = planned;
        let domains = &self.domains[usize::from(decides)];
        let placement = |sites: &[usize]| Placement {
            sites: sites
                .iter()
                .map(|site| self.world.sites[*site].name.clone())
                .collect(),
            commit_ms: millis(self.distances.leader(sites).commit_us),
            commit_after_loss_ms: self.distances.commit_after_loss(sites, domains).map(millis),
        };
        let (now, survive) = (present(cluster), self.loss(decides));
        let best = self
            .distances
            .best_commit(sites, sites.len() / 2 + 1)
            .unwrap_or(0);
        let pins_leader =
            decides && *sites != now && !is_close(self.distances.leader(sites).commit_us, best);
        report::Cluster {
            name: cluster.name.clone(),
            decides,
            survive,
            now: (!now.is_empty()).then(|| placement(&now)),
            planned: placement(sites),
            obstacle: (!self.survives(sites, decides)).then(|| obstacle(cluster, domains, survive)),
            commands: commands(self.world, cluster, sites, pins_leader),
        }
    }
}

/// Says why no placement of a region survives the required kind of failure.
fn obstacle(region: &Cluster, domains: &[usize], loss: Loss) -> String {
    let parts = BTreeSet::from_iter(region.permitted.iter().map(|site| domains[*site])).len();
    let (replicas, sites) = (region.replicas, region.permitted.len());
    let what = match loss {
        _ if replicas < 3 => return format!("{replicas} replicas keep no majority after any loss"),
        Loss::Country => "countries".to_owned(),
        Loss::Continent => "continents".to_owned(),
        _ => format!("areas that are {TOGETHER_KM} km apart"),
    };
    format!(
        "its {sites} permitted sites are in only {parts} of the three or more {what} that {replicas} replicas need"
    )
}
