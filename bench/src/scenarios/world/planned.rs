//! Runs the world benchmark with the nodes where a placement plan puts them, and compares the measured
//! latencies with the plan's predictions.

use std::fmt;
use std::path::Path;

use plan::report::Plan;
use serde::Serialize;

use crate::basics::error::BenchError;
use crate::scenarios::world::atlas::Atlas;
use crate::scenarios::world::bank::ClusterSites;
use crate::scenarios::world::page::WorldReport;

const FILE_BYTES_MAX: u64 = 64 << 20;
/// A prediction holds if the measured median differs from it by at most this fraction, or by at most `NEAR_MS`.
const NEAR_SHARE: f64 = 0.1;
const NEAR_MS: f64 = 20.0;

/// The report of a run with a plan.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct PlannedReport {
    /// The report of the run itself.
    #[serde(flatten)]
    pub world: WorldReport,
    /// The prediction and the measured median of each pair of regions that had payments.
    pub predictions: Vec<Prediction>,
}

/// The predicted and the measured median of the payments from one region to another, or within one.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Prediction {
    /// The payer's region.
    pub from: String,
    /// The payee's region.
    pub to: String,
    /// The plan's prediction.
    pub predicted_ms: f64,
    /// The measured median.
    pub p50_ms: f64,
    /// True if the median is within 10 % or 20 ms of the prediction.
    pub holds: bool,
}

fn unfit(path: &Path, cause: impl fmt::Display) -> BenchError {
    BenchError::Option {
        option: "--plan",
        given: format!("{} ({cause})", path.display()),
        wanted: "the output of `quorate plan --output json`, with the sites of the same --world",
    }
}

/// Reads a plan, and returns it together with its clusters. The regions come before any decision cluster.
pub(super) fn read(path: &Path, atlas: &Atlas) -> Result<(Plan, Vec<ClusterSites>), BenchError> {
    let text =
        engine::config::text::read(path, FILE_BYTES_MAX).map_err(|error| unfit(path, error))?;
    let plan: Plan = serde_json::from_str(&text).map_err(|error| unfit(path, error))?;
    let mut all = Vec::new();
    for cluster in &plan.clusters {
        let site = |name: &String| {
            let found = (0..atlas.site_count()).find(|site| atlas.name(*site) == name);
            found.ok_or_else(|| unfit(path, format_args!("the table has no site {name:?}")))
        };
        let sites: Vec<usize> = cluster
            .planned
            .sites
            .iter()
            .map(site)
            .collect::<Result<_, _>>()?;
        if sites.is_empty() || net::tls::name::Label::new(&cluster.name).is_none() {
            return Err(unfit(
                path,
                format_args!("cluster {:?} has a wrong name or no site", cluster.name),
            ));
        }
        all.push(ClusterSites {
            name: cluster.name.clone(),
            sites,
            pins_leader: true,
            decides: cluster.decides,
        });
    }
    all.sort_by_key(|cluster| cluster.decides);
    match all.first() {
        Some(first) if !first.decides => Ok((plan, all)),
        _ => Err(unfit(path, "it has no region")),
    }
}

impl PlannedReport {
    pub(super) fn new(world: WorldReport, plan: &Plan) -> Self {
        let predictions = world
            .pairs
            .iter()
            .filter(|pair| pair.created > 0)
            .filter_map(|pair| {
                let predicted = plan
                    .pairs
                    .iter()
                    .find(|one| (&one.from, &one.to) == (&pair.from, &pair.to))?;
                let predicted_ms = predicted.predicted_ms;
                Some(Prediction {
                    from: pair.from.clone(),
                    to: pair.to.clone(),
                    predicted_ms,
                    p50_ms: pair.p50_ms,
                    holds: (pair.p50_ms - predicted_ms).abs()
                        <= NEAR_MS.max(NEAR_SHARE * predicted_ms),
                })
            });
        Self {
            predictions: predictions.collect(),
            world,
        }
    }
}

impl fmt::Display for PlannedReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (all, error) = (&self.predictions, |one: &&Prediction| {
            (one.p50_ms - one.predicted_ms).abs()
        });
        write!(f, "{}", self.world)?;
        let Some(worst) = all
            .iter()
            .max_by(|one, other| error(one).total_cmp(&error(other)))
        else {
            return Ok(());
        };
        let (
            held,
            Prediction {
                from,
                to,
                predicted_ms,
                p50_ms,
                ..
            },
        ) = (all.iter().filter(|one| one.holds).count(), worst);
        writeln!(
            f,
            "{held} of {} medians are within 10 % or 20 ms of the plan",
            all.len()
        )?;
        writeln!(
            f,
            "the farthest is that from {from} to {to}: {p50_ms:.1} ms, and {predicted_ms:.1} ms were predicted"
        )
    }
}
