//! The report of the world benchmark, which is printed as text or as JSON.

use crate::basics::clock::nanos;
use crate::measurement::report::SCHEMA_VERSION;
use crate::scenarios::world::WorldOptions;
use crate::scenarios::world::atlas::Atlas;
use crate::scenarios::world::bank::{Bank, DECISIONS, Region};
use crate::scenarios::world::load::Payment;
use crate::scenarios::world::outage::{Failure, Fates, Outage, Paid, Planned};
use serde::Serialize;
use std::fmt;

/// The number of equal periods into which a timeline divides the run.
const STEPS: u64 = 60;

/// The results of the payments from one region to another, or within one region.
#[derive(Clone, Debug, Serialize)]
pub struct Pair {
    /// The payer's region.
    pub from: String,
    /// The payee's region.
    pub to: String,
    /// The round-trip time between the first nodes of both regions, according to the table of
    /// sites.
    pub round_trip_ms: f64,
    /// The number of payments that were created.
    pub created: usize,
    /// The number of payments that were refused or aborted.
    pub refused: usize,
    /// The median latency of the created payments, counted from their scheduled time.
    pub p50_ms: f64,
    /// The 99th percentile latency of the created payments.
    pub p99_ms: f64,
    /// The highest latency of a created payment.
    pub max_ms: f64,
}

impl Pair {
    fn new<'a>(
        from: &str,
        to: &str,
        round_trip_ms: f64,
        payments: impl Iterator<Item = &'a Payment>,
    ) -> Self {
        let (created, refused): (Vec<&Payment>, Vec<&Payment>) =
            payments.partition(|payment| payment.is_created);
        let mut latencies: Vec<u64> = created.iter().map(|payment| payment.latency_ns).collect();
        latencies.sort_unstable();
        let at = |share: f64| {
            let index = (share * latencies.len() as f64) as usize;
            let latency = latencies.get(index.min(latencies.len().saturating_sub(1)));
            latency.map_or(0.0, |latency| *latency as f64 / 1e6)
        };
        Self {
            from: from.to_owned(),
            to: to.to_owned(),
            round_trip_ms,
            created: created.len(),
            refused: refused.len(),
            p50_ms: at(0.5),
            p99_ms: at(0.99),
            max_ms: at(1.0),
        }
    }
}

/// The location and the payments of a region or of the decision cluster.
#[derive(Clone, Debug, Serialize)]
pub struct Cluster {
    /// The name of the cluster.
    pub name: String,
    /// The latitude and longitude of each node whose site has known coordinates.
    pub positions: Vec<[f64; 2]>,
    /// The outcomes of the customers' payments in each period of the run. It is empty for the
    /// decision cluster.
    pub timeline: Vec<Paid>,
}

/// The traffic between two clusters, or among the nodes of one.
#[derive(Clone, Debug, Serialize)]
pub struct Link {
    /// The indexes of both ends in `WorldReport::clusters`.
    pub between: [usize; 2],
    /// The bytes that were sent in both directions since the nodes started.
    pub bytes: u64,
}

fn count(paid: &mut Paid, payment: &Payment) {
    let fates = if payment.from == payment.to {
        &mut paid.at_home
    } else {
        &mut paid.abroad
    };
    fates.add(payment.is_created, payment.latency_ns);
}

fn clusters(atlas: &Atlas, bank: &Bank, payments: &[Payment], duration_ns: u64) -> Vec<Cluster> {
    let cluster = |region: &Region| Cluster {
        name: region.name.clone(),
        positions: region
            .sites
            .iter()
            .filter_map(|site| atlas.position(*site))
            .collect(),
        timeline: vec![Paid::default(); if region.decides { 0 } else { STEPS as usize }],
    };
    let mut all: Vec<Cluster> = bank.regions.iter().map(cluster).collect();
    for payment in payments {
        let step = payment.due_ns * STEPS / duration_ns;
        count(&mut all[payment.from].timeline[step as usize], payment);
    }
    all
}

fn outage(planned: &Planned, atlas: &Atlas, regions: &[String], payments: &[Payment]) -> Outage {
    let (failure, time) = planned;
    let mut paid = vec![Paid::default(); regions.len()];
    for payment in payments
        .iter()
        .filter(|payment| time.contains(&payment.due_ns))
    {
        count(&mut paid[payment.from], payment);
    }
    Outage {
        what: match failure {
            Failure::Cut(region) => format!("{} cut off", regions[*region]),
            Failure::Dark(_, site) => format!("{} dark", atlas.name(*site)),
            Failure::Deciders => "most deciders dead".to_owned(),
            Failure::Lost(at) => {
                format!("{} lost", regions.get(*at).map_or(DECISIONS, |name| name))
            }
        },
        from_s: time.start as f64 / 1e9,
        to_s: time.end as f64 / 1e9,
        paid,
    }
}

/// The report of a run.
#[derive(Clone, Debug, Serialize)]
pub struct WorldReport {
    /// The version of the JSON format. It increases when a field is removed or changes its meaning.
    pub schema_version: u32,
    /// One line per cluster, with the names of its nodes' sites.
    pub sites: Vec<String>,
    /// The results for each pair of regions that had payments.
    pub pairs: Vec<Pair>,
    /// The region that was cut off.
    pub cut: Option<String>,
    /// The duration of the load, in seconds.
    pub duration_s: f64,
    /// The number of countries in the table of sites.
    pub countries: usize,
    /// The regions, followed by the decision cluster if there is one.
    pub clusters: Vec<Cluster>,
    /// The traffic between every two clusters, and within each.
    pub links: Vec<Link>,
    /// The outages during the run.
    pub outages: Vec<Outage>,
    /// The errors that the final verification found in the ledgers.
    pub faults: Vec<String>,
}

impl WorldReport {
    pub(crate) fn new(
        options: &WorldOptions,
        atlas: &Atlas,
        bank: &Bank,
        payments: &[Payment],
        outages: &[Planned],
        faults: Vec<String>,
    ) -> Self {
        let ledger_regions = bank
            .regions
            .iter()
            .enumerate()
            .filter(|(_, region)| !region.decides);
        let ledger_regions: Vec<(usize, &Region)> = ledger_regions.collect();
        let ends = ledger_regions
            .iter()
            .flat_map(|from| ledger_regions.iter().map(move |to| (from, to)));
        let pair = |(from, to): (&(usize, &Region), &(usize, &Region))| {
            let own = payments
                .iter()
                .filter(|payment| (payment.from, payment.to) == (from.0, to.0));
            let away = atlas.round_trip_ms(from.1.sites[0], to.1.sites[0]);
            Pair::new(&from.1.name, &to.1.name, away, own)
        };
        let all = bank.regions.len();
        let links = (0..all).flat_map(|one| {
            (one..all).map(move |other| Link {
                between: [one, other],
                bytes: bank.carried(one, other),
            })
        });
        let sites = bank.regions.iter().map(|region| {
            let sites: Vec<&str> = region.sites.iter().map(|site| atlas.name(*site)).collect();
            format!("{}: {}", region.name, sites.join(", "))
        });
        Self {
            schema_version: SCHEMA_VERSION,
            sites: sites.collect(),
            pairs: ends
                .map(pair)
                .filter(|pair| pair.created + pair.refused > 0)
                .collect(),
            cut: options.cut.clone(),
            duration_s: options.duration.as_secs_f64(),
            countries: atlas.countries(),
            clusters: clusters(atlas, bank, payments, nanos(options.duration)),
            links: links.collect(),
            outages: outages
                .iter()
                .map(|planned| outage(planned, atlas, &options.regions, payments))
                .collect(),
            faults,
        }
    }

    /// Iterates over the regions, and omits the decision cluster.
    pub(crate) fn regions(&self) -> impl Iterator<Item = &Cluster> {
        self.clusters
            .iter()
            .filter(|cluster| !cluster.timeline.is_empty())
    }

    /// Returns the result of the final verification as a sentence.
    pub(crate) fn verdict(&self) -> String {
        match self.is_sound() {
            true if self
                .outages
                .iter()
                .any(|outage| outage.what.ends_with(" lost")) =>
            {
                "proven: every payment is whole, absent or in suspense, and debts agree".to_owned()
            }
            true => {
                "proven: every payment is whole or absent, none is open, and debts agree".to_owned()
            }
            false => format!("NOT PROVEN: {}", self.faults.join("; ")),
        }
    }

    /// Returns a sentence that extrapolates the rate of the slowest region to all countries in the
    /// table of sites.
    pub(crate) fn product(&self) -> String {
        let in_time = |region: &Cluster| {
            region
                .timeline
                .iter()
                .map(|paid| paid.at_home.in_time + paid.abroad.in_time)
                .sum::<usize>()
        };
        let least = self.regions().map(in_time).min().unwrap_or(0);
        let (rate, countries) = ((least as f64 / self.duration_s) as usize, self.countries);
        format!(
            "each region confirmed {rate} payments a second or more within 1 s; times {countries} countries: {} (a product, not a measurement)",
            rate * countries
        )
    }

    /// Returns whether the final verification found no error.
    pub fn is_sound(&self) -> bool {
        self.faults.is_empty()
    }
}

impl fmt::Display for WorldReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for sites in &self.sites {
            writeln!(f, "{sites}")?;
        }
        writeln!(
            f,
            "\nfrom      to        round trip   payments  refused       p50       p99       max  (ms)"
        )?;
        for pair in &self.pairs {
            let Pair {
                from,
                to,
                round_trip_ms,
                created,
                refused,
                p50_ms,
                p99_ms,
                max_ms,
            } = pair;
            writeln!(
                f,
                "{from:<9} {to:<9} {round_trip_ms:>10.1} {created:>10} {refused:>8} {p50_ms:>9.1} {p99_ms:>9.1} {max_ms:>9.1}"
            )?;
        }
        writeln!(f, "\nbetween   and            bytes")?;
        for Link { between, bytes } in &self.links {
            let [one, other] = between.map(|at| &self.clusters[at].name);
            writeln!(f, "{one:<9} {other:<9} {bytes:>10}")?;
        }
        for Outage {
            what,
            from_s,
            to_s,
            paid,
        } in &self.outages
        {
            writeln!(f, "\n{what} from {from_s:.0} s to {to_s:.0} s")?;
            writeln!(f, "{:>30} {:>10} {:>8}", "within 1 s", "later", "refused")?;
            for (Cluster { name, .. }, paid) in self.clusters.iter().zip(paid) {
                for (
                    kind,
                    Fates {
                        in_time,
                        late,
                        refused,
                    },
                ) in [("local", paid.at_home), ("remote", paid.abroad)]
                {
                    writeln!(
                        f,
                        "{name:<9} {kind:<9} {in_time:>10} {late:>10} {refused:>8}"
                    )?;
                }
            }
        }
        writeln!(f, "\n{}\n{}", self.product(), self.verdict())
    }
}
