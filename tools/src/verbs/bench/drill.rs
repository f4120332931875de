//! `quorate bench --drill` restores a cluster from its backup, and proves what has survived.

use std::time::Duration;

use bench::Options;
use bench::drill::page::Targets;
use clap::Args;
use cold::location::Location;

use super::{failure, stopped_by_signals};
use crate::answer::{Answer, Exit, formatted};
use crate::choices::Output;
use crate::failure::Failure;
use crate::quantity::parse_duration;

/// The flags that have no effect on a drill, and therefore conflict with `--drill`.
const UNHEEDED: [&str; 15] = [
    "world",
    "roll",
    "reads",
    "tls",
    "keys",
    "scrape",
    "connections",
    "window",
    "zipf",
    "random_ids",
    "warmup",
    "threads",
    "unprepared_too",
    "repeats",
    "hlog",
];

/// Flags of a drill.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Disaster drill")]
pub(crate) struct Drill {
    /// Kill all nodes under load, erase their disks, restore the cluster from --cold, and prove
    /// what has survived. The defaults become --rate 50000 --groups 4 --across 250 --batch 200
    /// --clients 32
    #[arg(long, conflicts_with_all = UNHEEDED)]
    pub(super) drill: bool,

    /// The drill fails if it loses the transfers of more than this time
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parse_duration, requires = "drill")]
    loss_max: Duration,

    /// The drill fails if the restored cluster does not serve within this time
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_duration, requires = "drill")]
    recovery_max: Duration,

    /// Instead of erasing the cluster, kill leaders and take the store away during the load, and
    /// then restore this many random times
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000), requires = "drill", conflicts_with_all = ["loss_max", "recovery_max"])]
    moments: Option<u32>,
}

pub(super) fn measure(
    drill: &Drill,
    options: &Options,
    place: Option<&Location>,
    output: Output,
) -> Result<Answer, Failure> {
    let stopped = stopped_by_signals()?;
    let targets = Targets::new(drill.loss_max, drill.recovery_max);
    let report = match drill.moments {
        None => bench::drill::erase(options, place, targets, &stopped),
        Some(moments) => bench::drill::travel(options, place, moments, &stopped),
    };
    let report = report.map_err(|error| failure(&error, &stopped))?;
    let text = formatted(output, &report, ToString::to_string);
    let exit = if report.passed() {
        Exit::Done
    } else {
        Exit::Failed
    };
    Ok(Answer { text, exit })
}
