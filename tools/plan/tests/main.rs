//! Tests the planner's searches against brute force, and tests when the planner keeps a placement, moves nodes or
//! refuses a request.

use plan::request::{Cluster, PlanError, Request};
use plan::world::{Loss, World};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

/// A small world in plain tables. Sites in one city fail together, and cities lie far apart.
struct Tables {
    trips: Vec<Vec<u64>>,
    cities: Vec<u64>,
}

impl Tables {
    fn random(below: &mut impl FnMut(u64) -> u64) -> Self {
        let sites = 5 + below(3);
        let mut row = |_| Vec::from_iter((0..sites).map(|_| 1_000 * below(300)));
        let trips = (0..sites).map(&mut row).collect();
        let cities = (0..sites).map(|_| below(12)).collect();
        Self { trips, cities }
    }

    fn world(&self) -> World {
        let mut world = World::default();
        for (site, city) in self.cities.iter().enumerate() {
            let names = [city / 2, city / 4].map(|number| number.to_string());
            let coordinates = (site as f64 / 100.0, *city as f64 * 10.0);
            world.add(
                &format!("site {site}"),
                [&names[0], &names[1]],
                Some(coordinates),
            );
            for (to, trip) in self.trips[site].iter().enumerate() {
                world.measure(site, to, if to == site { 0 } else { *trip });
            }
        }
        world
    }

    fn trip(&self, from: usize, to: usize) -> u64 {
        if from == to { 0 } else { self.trips[from][to] }
    }

    /// Returns the leader and the commit time of every placement that survives the loss.
    fn placements(&self, permitted: &[usize], replicas: usize, loss: Loss) -> Vec<(usize, u64)> {
        let size = [(Loss::Site, 1), (Loss::Country, 2), (Loss::Continent, 4)]
            .into_iter()
            .find(|one| one.0 == loss);
        let mut all = Vec::new();
        for mask in
            (0..1_u32 << permitted.len()).filter(|mask| mask.count_ones() as usize == replicas)
        {
            let sites = Vec::from_iter(
                (0..permitted.len())
                    .filter(|at| mask >> at & 1 == 1)
                    .map(|at| permitted[at]),
            );
            let left = |lost: usize, size: u64| {
                sites
                    .iter()
                    .filter(|one| self.cities[**one] / size != self.cities[lost] / size)
                    .count()
            };
            if size
                .is_none_or(|(_, size)| sites.iter().all(|lost| 2 * left(*lost, size) > replicas))
            {
                all.extend(sites.iter().map(|leader| {
                    let mut trips = Vec::from_iter(sites.iter().map(|to| self.trip(*leader, *to)));
                    trips.sort_unstable();
                    (*leader, trips[replicas / 2] + 2_000)
                }));
            }
        }
        all
    }

    /// Returns the lowest mean latency of payments between regions, over all choices of one or two decision clusters.
    fn best_mean(&self, request: &Request, leaders: &[(usize, u64)]) -> Option<u64> {
        let deciders = self.placements(
            &request.decider_sites,
            request.decider_replicas,
            request.deciders_survive,
        );
        let payees = |payer: usize| (0..leaders.len()).filter(move |payee| *payee != payer);
        let cost = |payer: usize, decider: &(usize, u64)| -> Vec<u64> {
            let visit = |other: &(usize, u64)| self.trip(leaders[payer].0, other.0) + other.1;
            let latency = |payee: usize| {
                let (from, to) = (leaders[payer], leaders[payee]);
                let trips = [(from.0, to.0), (to.0, decider.0), (from.0, decider.0)];
                let short = trips
                    .iter()
                    .map(|(one, other)| self.trip(*one, *other) / 2)
                    .sum::<u64>()
                    + to.1
                    + decider.1;
                let long = visit(&to).max(visit(decider)) + visit(decider);
                3 * from.1 + long.min(short.max(visit(&to)))
            };
            payees(payer)
                .map(|payee| request.traffic[payer][payee] * latency(payee))
                .collect()
        };
        let costs = Vec::from_iter(
            deciders
                .iter()
                .map(|one| Vec::from_iter((0..leaders.len()).flat_map(|payer| cost(payer, one)))),
        );
        let pairs = costs.iter().flat_map(|one| {
            costs
                .iter()
                .map(move |other| (one, if request.deciders == 2 { other } else { one }))
        });
        let best = pairs
            .map(|(one, other)| one.iter().zip(other).map(|(a, b)| a.min(b)).sum::<u64>())
            .min()?;
        let weights = (0..leaders.len())
            .flat_map(|payer| payees(payer).map(move |payee| request.traffic[payer][payee]));
        Some(best / weights.sum::<u64>())
    }
}

fn region(name: &str, permitted: Vec<usize>, replicas: usize) -> Cluster {
    let mut region = Cluster::default();
    (region.name, region.permitted, region.replicas) = (name.to_owned(), permitted, replicas);
    region
}

fn random_request(sites: usize, below: &mut impl FnMut(u64) -> u64) -> Request {
    let losses = [Loss::Nothing, Loss::Site, Loss::Country, Loss::Continent];
    let mut request = Request::default();
    for name in ["a", "b", "c"] {
        let permitted = Vec::from_iter((0..sites).filter(|site| *site < 3 || below(4) > 0));
        let replicas = (1 + below(5) as usize).min(permitted.len());
        request.regions.push(region(name, permitted, replicas));
        request
            .traffic
            .push((0..3).map(|_| 1 + below(100)).collect());
    }
    (request.survive, request.deciders_survive) =
        (losses[below(4) as usize], losses[below(4) as usize]);
    (request.deciders, request.decider_replicas) = (1 + below(2) as usize, 3 + below(3) as usize);
    request.decider_sites = (0..sites).collect();
    request
}

#[test]
fn plans_equal_plain_enumeration_on_a_thousand_random_worlds() {
    let (mut planned, mut obstacles, mut seed) = (0, 0, 0);
    while planned < 1_000 {
        seed += 1;
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut below = |bound: u64| random.next_u64() % bound;
        let tables = Tables::random(&mut below);
        let (world, request) = (
            tables.world(),
            random_request(tables.cities.len(), &mut below),
        );
        let Ok(plan) = plan::plan(&world, &request) else {
            assert_eq!(
                tables.best_mean(&request, &[(0, 0); 2]),
                None,
                "seed {seed}"
            );
            continue;
        };
        let mut leaders = Vec::new();
        for (region, found) in request.regions.iter().zip(&plan.clusters) {
            let all = |loss| tables.placements(&region.permitted, region.replicas, loss);
            let surviving = Some(all(request.survive)).filter(|all| !all.is_empty());
            assert_eq!(found.obstacle.is_none(), surviving.is_some(), "seed {seed}");
            obstacles += usize::from(surviving.is_none());
            let all = surviving.unwrap_or_else(|| all(Loss::Nothing));
            let leader = world.find(&found.planned.sites[0]).expect("it is a site");
            let own = (leader, (found.planned.commit_ms * 1e3).round() as u64);
            assert!(
                all.contains(&own) && all.iter().all(|other| other.1 >= own.1),
                "seed {seed}"
            );
            leaders.push(own);
        }
        let mean = (plan.abroad.expect("there are three regions").mean_ms * 1e3).round() as u64;
        assert_eq!(
            Some(mean),
            tables.best_mean(&request, &leaders),
            "seed {seed}"
        );
        planned += 1;
    }
    assert!(
        seed > 1_050 && (300..2_700).contains(&obstacles),
        "{seed} seeds, {obstacles} obstacles"
    );
}

#[test]
fn a_running_region_moves_only_for_a_tenth_or_for_a_constraint() {
    let mut world = World::default();
    for (name, east) in [
        ("New York", 0.0),
        ("Newark; rm", 0.1),
        ("Boston", 3.0),
        ("Albany", 2.9),
        ("Dallas", 20.0),
    ] {
        world.add(
            name,
            ["us", ""],
            Some((if name == "Albany" { 1.0 } else { 0.0 }, east)),
        );
    }
    let commands = |sites: [usize; 3], permitted: &[usize]| {
        let mut request = Request::default();
        request.regions.push(region("us", permitted.to_vec(), 3));
        (request.regions[0].number, request.regions[0].nodes) =
            (Some(7), (1..).zip(sites).collect());
        plan::plan(&world, &request).map(|mut plan| plan.clusters.remove(0).commands.join("; "))
    };
    assert_eq!(commands([2, 3, 4], &[0, 1, 2, 3, 4]).as_deref(), Ok(""));
    let moved = "quorate cluster members --cluster 7 --addresses NEW-YORK:4000 --add 4=BOSTON:4000,5=ALBANY:4000 --remove 1,3";
    assert_eq!(commands([0, 1, 4], &[0, 1, 2, 3, 4]).as_deref(), Ok(moved));
    let permitted = "quorate cluster members --cluster 7 --addresses BOSTON:4000 --add 4=NEWARK-RM:4000 --remove 3";
    assert_eq!(commands([2, 3, 4], &[1, 2, 3]).as_deref(), Ok(permitted));
    assert_eq!(
        commands([2, 3, 4], &[2, 3]),
        Err(PlanError::TooFewSites("us".to_owned(), 2, 3))
    );
}
