//! `quorate payments reconcile` settles the payments between regions after a cluster has lost data.

mod report;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use engine::clock::SystemClock;
use engine::region::reconcile::{Cluster, Options, ReconcileError, reconcile};
use jiff::tz::TimeZone;
use transaction::regions::{Region, Regions};

use crate::answer::{Answer, formatted};
use crate::catalogue::{cluster, usage};
use crate::choices::Output;
use crate::failure::Failure;
use crate::instants::{TypedTime, parse_instant};
use crate::nodes::regions::{self, parse_named};
use crate::quantity::parse_positive_duration;
use crate::{client, refusal};

const EXAMPLES: &str = "\
Examples:
  quorate payments reconcile --map bank.toml --region de=127.0.0.1:4001 --region us=127.0.0.1:4101 --dry-run
  quorate payments reconcile --map bank.toml --region de=/etc/quorate/quorate.toml --region us=us.bank.example:4000 --tls us=us/client-ops --tls us=us/operator-ops

Each payment that a restore has touched becomes whole, becomes absent, or is booked to suspense \
accounts. The command can be repeated. Its exit code is 0 if all is settled, and 3 if not.";

/// The margin by which the examined period starts earlier than `--since`, because the regions' clocks
/// differ.
const CLOCK_MARGIN_NS: u64 = 60_000_000_000;

/// Flags of `quorate payments reconcile`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The map of regions, with their settlement and suspense accounts
    #[arg(long, value_name = "FILE", env = "QUORATE_MAP")]
    map: PathBuf,

    /// Name of a region with the address of one of its nodes (the port of core 0), or with the
    /// settings file of a node on this machine. Give it for every region and decision cluster
    #[arg(long, value_name = "NAME=HOST:PORT|FILE", value_parser = parse_named)]
    region: Vec<(String, String)>,

    /// Name of a region with the folder of a certificate for its cluster. Give a node's
    /// certificate, or both a client's and an operator's
    #[arg(long, value_name = "NAME=DIR", value_parser = parse_named)]
    tls: Vec<(String, String)>,

    /// The time to which the cluster was restored, in UTC unless it names a zone. Older payments
    /// are not compared [default: the whole history]
    #[arg(long, value_name = "TIME", value_parser = parse_instant)]
    since: Option<TypedTime>,

    /// Show what would be done, and change nothing
    #[arg(long)]
    dry_run: bool,

    /// How long to wait for a group's answer
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_positive_duration)]
    timeout: Duration,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let location = format!("--map {}", arguments.map.display());
    let map = engine::region::read_map(&arguments.map);
    let map = map.map_err(|error| refusal::of_engine(&error, &location))?;
    check_names(arguments, &map)?;
    let mut options = Options::new(SystemClock.wall());
    options.is_dry_run = arguments.dry_run;
    if let Some(since) = &arguments.since {
        let span = since.resolve(&TimeZone::UTC, options.now).and_then(|span| {
            let is_past = span.first <= options.now;
            is_past
                .then_some(span)
                .ok_or("the time lies in the future".to_owned())
        });
        let fix = "give the time to which the cluster was restored";
        let span = span.map_err(|cause| wrong(cause, "--since", fix))?;
        options.since = span.first.saturating_sub(CLOCK_MARGIN_NS).max(1);
    }
    let clusters = map.all.iter().map(|region| {
        let cluster = connect(arguments, region);
        cluster.map_err(|failure| failure.also_at(&format!("region {}", region.name)))
    });
    let clusters = clusters.collect::<Result<Vec<Cluster>, Failure>>()?;
    let found = reconcile(&map, &clusters, options, arguments.timeout);
    let found = found.map_err(|error| failure(&error, location))?;
    let report = report::ReconcileReport::new(&map, &found, options);
    let text = formatted(output, &report, report::render);
    Ok(Answer::looked(text, report.settled))
}

fn wrong(cause: String, flag: &str, fix: &str) -> Failure {
    Failure::new(&usage::CONFIGURATION, cause, flag).with_fix(vec![fix.to_owned()])
}

/// Checks that the flags name all regions in the file of `--map`, and no others.
fn check_names(arguments: &Arguments, map: &Regions) -> Result<(), Failure> {
    for (flag, values) in [("--region", &arguments.region), ("--tls", &arguments.tls)] {
        if let Some((name, _)) = values.iter().find(|(name, _)| map.named(name).is_none()) {
            let names: Vec<&str> = map.all.iter().map(|region| region.name.as_str()).collect();
            let fix = format!("use one of these names: {}", names.join(", "));
            return Err(wrong(format!("the map has no region {name}"), flag, &fix));
        }
    }
    match map.all.iter().find(|region| {
        regions::given(&arguments.region, &region.name)
            .next()
            .is_none()
    }) {
        Some(Region { name, .. }) => {
            let cause =
                format!("region {name} has no address, but every cluster of the map must answer");
            Err(wrong(
                cause,
                "--region",
                &format!("add  --region {name}=HOST:PORT"),
            ))
        }
        None => Ok(()),
    }
}

fn connect(arguments: &Arguments, region: &Region) -> Result<Cluster, Failure> {
    let (nodes, operator) = regions::nodes_of(
        &arguments.region,
        &arguments.tls,
        &region.name,
        Some(region.cluster),
    )?;
    let cluster = Cluster::new(nodes.discover(arguments.timeout)?);
    Ok(match operator {
        Some(tls) => cluster.with_operator(tls),
        None => cluster,
    })
}

fn failure(error: &ReconcileError, map: String) -> Failure {
    let cause = error.to_string();
    let refused = |cause| {
        let fix =
            "give --tls with a node's certificate, or twice, with a client's and an operator's";
        Failure::new(&cluster::CERTIFICATE_REFUSED, cause, "--tls").with_fix(vec![fix.to_owned()])
    };
    match error {
        ReconcileError::PeriodNeeded => wrong(
            cause,
            &map,
            "give --since with a time after that cluster was lost",
        ),
        ReconcileError::NotGiven(_) => wrong(cause, &map, "give the map that the nodes have"),
        ReconcileError::NodeSilent { source, .. } if client::is_forbidden(source) => refused(cause),
        ReconcileError::GroupSilent { source, .. } => match source {
            Some(engine::ClientError::TimedOut(Some(source))) if client::is_forbidden(source) => {
                refused(format!("{cause}: {source}"))
            }
            Some(source) => Failure::new(
                &cluster::RECONCILIATION_STOPPED,
                format!("{cause}: {source}"),
                map,
            ),
            None => Failure::new(&cluster::RECONCILIATION_STOPPED, cause, map),
        },
        _ => Failure::new(&cluster::MAP_NOT_EVERYWHERE, cause, map),
    }
}
