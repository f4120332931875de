//! `quorate bench drill` restores a cluster from its backup, and verifies which transfers have survived.

use std::time::Duration;

use bench::drill::page::Targets;
use clap::Args;

use super::flags::{Benchmark, Taken};
use super::{failure, reported, stopped_by_signals, store};
use crate::answer::Answer;
use crate::choices::Output;
use crate::failure::Failure;
use crate::quantity::parse_duration;

const EXAMPLES: &str = "\
Examples:
  quorate bench drill
  quorate bench drill --cold s3://ledger/drills --restores 20";

/// Flags of `quorate bench drill`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("groups", |flag| flag.default_value("4")))]
#[command(mut_arg("clients", |flag| flag.default_value("32")))]
#[command(mut_arg("across", |flag| flag.default_value("250")))]
#[command(mut_arg("batch", |flag| flag.default_value("200").help("Number of transfers per batch")))]
#[command(mut_arg("rate", |flag| flag.help("Offered load in transfers per second [default: 50000]")))]
pub(super) struct Drill {
    /// Back up to a new folder or prefix in this object store, and leave the objects in a bucket
    /// [default: a temporary folder]
    #[arg(long, value_name = "ADDRESS")]
    cold: Option<Option<String>>,

    /// The drill fails if it loses the transfers of more than this time
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parse_duration)]
    loss_max: Duration,

    /// The drill fails if the restored cluster does not serve within this time
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_duration)]
    recovery_max: Duration,

    /// Instead of erasing the cluster, kill leaders and take the store away during the load, and
    /// then restore this many random times
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000), conflicts_with_all = ["loss_max", "recovery_max"])]
    restores: Option<u32>,

    #[command(flatten)]
    shared: Taken<Drill>,
}

impl Benchmark for Drill {
    const TAKES: &'static str = "io data-dir start-flag reserve-transfers preallocate \
        replicas cores groups clients batch accounts across rate duration seed";
}

pub(super) fn run(drill: &Drill, output: Output) -> Result<Answer, Failure> {
    let (options, stopped) = (drill.shared.options()?, stopped_by_signals()?);
    let store = store(drill.cold.clone().flatten())?;
    let targets = Targets::new(drill.loss_max, drill.recovery_max);
    let report = match drill.restores {
        None => bench::drill::erase(&options, store.as_ref(), targets, &stopped),
        Some(restore_points) => {
            bench::drill::travel(&options, store.as_ref(), restore_points, &stopped)
        }
    };
    let report = report.map_err(|error| failure(&error, &stopped))?;
    Ok(reported(output, &report, report.passed()))
}
