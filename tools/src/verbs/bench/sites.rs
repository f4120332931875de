//! `quorate bench --sites` measures payments under a rule that demands copies at three sites.

use bench::Options;
use clap::Args;

use super::{failure, stopped_by_signals};
use crate::answer::{Answer, Exit, formatted};
use crate::choices::Output;
use crate::failure::Failure;

/// The flags that have no effect on this benchmark, and therefore conflict with `--sites`.
const UNHEEDED: [&str; 24] = [
    "world",
    "roll",
    "reads",
    "drill",
    "exchanges",
    "rules",
    "tls",
    "cold",
    "scrape",
    "replicas",
    "groups",
    "clients",
    "connections",
    "window",
    "batch",
    "accounts",
    "zipf",
    "random_ids",
    "across",
    "threads",
    "rate",
    "unprepared_too",
    "repeats",
    "hlog",
];

/// Flags of the benchmark of copies at several sites.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Copies at several sites")]
pub(crate) struct Sites {
    /// Start five nodes at three sites, of which one is 50 ms away, and compare the latency of small
    /// payments with that of large ones, for which a rule demands all three sites
    #[arg(long, conflicts_with_all = UNHEEDED)]
    pub(super) sites: bool,
}

pub(super) fn measure(options: &Options, output: Output) -> Result<Answer, Failure> {
    let stopped = stopped_by_signals()?;
    let report = bench::sites::run(options, &stopped).map_err(|error| failure(&error, &stopped))?;
    Ok(Answer {
        text: formatted(output, &report, ToString::to_string),
        exit: Exit::Done,
    })
}
