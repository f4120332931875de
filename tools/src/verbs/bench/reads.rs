//! `quorate bench --reads` measures payments with and without the worst reads beside them.

use bench::Options;
use clap::Args;

use super::{failure, stopped_by_signals};
use crate::answer::{Answer, Exit, formatted};
use crate::choices::Output;
use crate::failure::Failure;

/// The flags that have no effect on this benchmark, and therefore conflict with `--reads`.
const UNHEEDED: [&str; 16] = [
    "world",
    "roll",
    "tls",
    "scrape",
    "cores",
    "groups",
    "clients",
    "connections",
    "window",
    "zipf",
    "random_ids",
    "across",
    "threads",
    "unprepared_too",
    "repeats",
    "hlog",
];

/// Flags of the benchmark of payments beside reads.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Reads beside payments")]
pub(crate) struct Reads {
    /// Fill one group with this many transfers and --accounts, and compare the latency of payments
    /// with and without the worst reads beside them. Without --rate, 1,000 batches a second are
    /// offered, but at most 100,000 transfers
    #[arg(long, value_name = "TRANSFERS", value_parser = clap::value_parser!(u64).range(1..=2_000_000_000), conflicts_with_all = UNHEEDED)]
    pub(super) reads: Option<u64>,
}

pub(super) fn measure(
    transfers: u64,
    options: &Options,
    output: Output,
) -> Result<Answer, Failure> {
    let stopped = stopped_by_signals()?;
    let report = bench::reads::run(options, transfers, &stopped)
        .map_err(|error| failure(&error, &stopped))?;
    let text = formatted(output, &report, ToString::to_string);
    let exit = if report.is_sound() {
        Exit::Done
    } else {
        Exit::Failed
    };
    Ok(Answer { text, exit })
}
