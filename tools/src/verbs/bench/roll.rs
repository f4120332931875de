//! `quorate bench --roll` replaces or upgrades every node, one at a time, under load.

use std::path::PathBuf;

use bench::Options;
use clap::Args;

use super::{failure, stopped_by_signals};
use crate::answer::{Answer, Exit, formatted};
use crate::choices::Output;
use crate::failure::Failure;

/// The flags that have no effect on a rolling change, and therefore conflict with `--roll`.
const UNHEEDED: [&str; 12] = [
    "world",
    "tls",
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

/// Flags of a rolling change.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Rolling change")]
pub(crate) struct Roll {
    /// Replace the nodes one at a time under load (half of the capacity, or --rate), while leaders
    /// and the `members` command are killed. The nodes run with --election-timeout=400ms
    /// --snapshot-after=1GiB --log-keep=2GiB
    #[arg(long, conflicts_with_all = UNHEEDED)]
    pub(super) roll: bool,

    /// Start the nodes with this older binary and upgrade them, instead of replacing them
    #[arg(long, value_name = "PROGRAM", requires = "roll")]
    from: Option<PathBuf>,
}

pub(super) fn measure(roll: &Roll, options: &Options, output: Output) -> Result<Answer, Failure> {
    let stopped = stopped_by_signals()?;
    let report = bench::roll::run(options, roll.from.as_deref(), &stopped)
        .map_err(|error| failure(&error, &stopped))?;
    let text = formatted(output, &report, ToString::to_string);
    let exit = if report.is_sound() {
        Exit::Done
    } else {
        Exit::Failed
    };
    Ok(Answer { text, exit })
}
