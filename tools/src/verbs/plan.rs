//! `quorate plan` finds the best sites for a bank's replicas, its leaders, and the clusters that decide
//! payments between regions.

mod inputs;

use std::fmt::Write;
use std::path::PathBuf;
use std::time::Duration;

use admin::words::{count, printable_lines};
use bench::world::atlas::BUILT_IN;
use clap::{Args, ValueEnum};
use plan::report::{Abroad, Cluster, Placement, Plan};
use plan::request::{DECIDERS_MAX, PlanError};
use plan::world::Loss;
use serde::Serialize;

use crate::answer::{Answer, SCHEMA_VERSION, formatted};
use crate::catalogue::usage;
use crate::choices::Output;
use crate::failure::Failure;
use crate::nodes::Nodes;
use crate::quantity::parse_positive_duration;
use crate::table::columns;

const EXAMPLES: &str = "\
Examples:
  quorate plan --world bank20x5 --regions de,us,jp --deciders 1
  quorate plan --world bank20x5 --regions all --deciders 3 --output json
  quorate plan --addresses 10.0.0.1:4000 --map bank.toml --rules de.toml --world our

With --regions it plans a new bank, and otherwise the one that runs at the addresses. It is an exact \
search, and changes nothing. The exit code is 3 if a region cannot survive its loss.";

/// The number of estimated round trips that the text names.
const NAMED_MAX: usize = 5;

/// Flags of `quorate plan`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    nodes: Nodes,

    /// Further sites and their round trips, from PREFIX_sites.csv and PREFIX_rtt.csv in the folder
    /// QUORATE_RTT or the current one [without a value: bank20x5, which has built-in cities]
    #[arg(long, value_name = "PREFIX", num_args = 0..=1, default_missing_value = BUILT_IN)]
    world: Option<PathBuf>,

    /// Plan a new bank with a region in each of these countries of --world, or in `all`
    #[arg(long, value_name = "NAMES", value_delimiter = ',', requires = "world")]
    regions: Vec<String>,

    /// The running bank's map. A region that names `sites` there may use only those
    #[arg(long, value_name = "FILE", conflicts_with = "regions")]
    map: Option<PathBuf>,

    /// A running region's file of rules, whose residency and number of sites the plan obeys. Give it
    /// once for each region
    #[arg(long, value_name = "FILE", conflicts_with = "regions")]
    rules: Vec<PathBuf>,

    /// The loss that each region must survive
    #[arg(long, value_name = "LOSS", default_value = "site")]
    survive: Survived,

    /// Number of nodes in each region [default: as many as now, and at least 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=15))]
    replicas: Option<u8>,

    /// Number of decision clusters; with 0 the payer's region decides [default: as many as now]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(0..=DECIDERS_MAX as i64))]
    deciders: Option<u8>,

    /// Number of nodes in each decision cluster [default: as many as now, and at least 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=15))]
    decision_nodes: Option<u8>,

    /// The loss that each decision cluster must survive
    #[arg(long, value_name = "LOSS", default_value = "continent")]
    deciders_survive: Survived,

    /// How long to wait for a node's answer
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = parse_positive_duration)]
    timeout: Duration,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Survived {
    Nothing,
    Site,
    Country,
    Continent,
}

impl From<Survived> for Loss {
    fn from(survived: Survived) -> Self {
        [Self::Nothing, Self::Site, Self::Country, Self::Continent][survived as usize]
    }
}

#[derive(Serialize)]
struct PlanReport {
    schema_version: u32,
    #[serde(flatten)]
    plan: Plan,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let (world, request) = inputs::gather(arguments)?;
    let plan = plan::plan(&world, &request).map_err(|error| {
        let (location, fix) = match error {
            PlanError::NoDecider(..) => (
                "--deciders-survive",
                "add sites in other countries and continents with --world or --map, or demand less",
            ),
            PlanError::UnknownRoundTrip(..) => (
                "--world",
                "add the round trip to the table, or give the sites coordinates",
            ),
            _ => (
                "--replicas",
                "ask for fewer replicas, or add sites with --world or --map",
            ),
        };
        Failure::new(&usage::VALUES_CONTRADICT, error.to_string(), location)
            .with_fix(vec![fix.to_owned()])
    })?;
    let is_met = plan
        .clusters
        .iter()
        .all(|cluster| cluster.obstacle.is_none());
    let report = PlanReport {
        schema_version: SCHEMA_VERSION,
        plan,
    };
    Ok(Answer::looked(
        formatted(output, &report, |report| {
            printable_lines(&render(&report.plan))
        }),
        is_met,
    ))
}

fn rows(cluster: &Cluster) -> Vec<[String; 5]> {
    let row = |name: &str, what: &str, placement: &Placement| {
        let after = placement
            .commit_after_loss_ms
            .map_or("stops".to_owned(), |ms| format!("{ms:.1} ms"));
        let commit = format!("{:.1} ms", placement.commit_ms);
        [
            name.to_owned(),
            what.to_owned(),
            commit,
            after,
            placement.sites.join(", "),
        ]
    };
    match &cluster.now {
        Some(now) if *now == cluster.planned => vec![row(&cluster.name, "keep", now)],
        Some(now) => vec![
            row(&cluster.name, "now", now),
            row("", "planned", &cluster.planned),
        ],
        None => vec![row(&cluster.name, "planned", &cluster.planned)],
    }
}

fn render(plan: &Plan) -> String {
    let head = [
        "cluster",
        "",
        "commit",
        "after a loss",
        "sites, the leader first",
    ]
    .map(str::to_owned);
    let mut text = columns(&Vec::from_iter(
        [head]
            .into_iter()
            .chain(plan.clusters.iter().flat_map(rows)),
    ));
    let remote_text = |Abroad { mean_ms, worst, .. }: &Abroad| {
        format!(
            "{mean_ms:.0} ms in the mean, and {:.0} ms from {} to {}",
            worst.predicted_ms, worst.from, worst.to
        )
    };
    if let Some(planned) = &plan.abroad {
        _ = writeln!(
            text,
            "\npayments to other regions will take {}",
            remote_text(planned)
        );
        text.extend(
            plan.abroad_now
                .as_ref()
                .map(|now| format!("they now take {}\n", remote_text(now))),
        );
    }
    for cluster in &plan.clusters {
        let (name, loss) = (&cluster.name, cluster.survive.name());
        text.extend(
            cluster
                .obstacle
                .as_ref()
                .map(|why| format!("{name} cannot survive the loss of a {loss}: {why}\n")),
        );
    }
    if !plan.not_measured.is_empty() {
        let named = Vec::from_iter(
            plan.not_measured
                .iter()
                .take(NAMED_MAX)
                .map(|pair| pair.join(" to ")),
        );
        let all = count(plan.not_measured.len() as u64, "round trip");
        _ = writeln!(
            text,
            "estimated from distances, and not measured: {all}, such as {}",
            named.join(", ")
        );
    }
    text + &commands(plan)
}

/// Returns the commands that carry a plan out.
fn commands(plan: &Plan) -> String {
    let mut text = String::new();
    let changed = || {
        plan.clusters
            .iter()
            .filter(|cluster| !cluster.commands.is_empty())
    };
    if changed().next().is_some() {
        text += "\n# A name in capitals stands for a host at that site. A node that is added needs `quorate format --join`.\n";
    }
    for cluster in changed() {
        _ = writeln!(text, "# {}\n{}", cluster.name, cluster.commands.join("\n"));
    }
    for name in &plan.unused_deciders {
        _ = writeln!(
            text,
            "# The plan does not need the decision cluster {name}. Take it out of the map last."
        );
    }
    text
}
