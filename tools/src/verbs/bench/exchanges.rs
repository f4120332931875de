//! `quorate bench --exchanges` compares currency exchanges over two groups with plain transfers.

use std::sync::Arc;

use bench::Options;
use bench::progress::{Bar, Progress};
use clap::Args;

use super::{failure, stopped_by_signals};
use crate::answer::{Answer, Exit, formatted};
use crate::choices::Output;
use crate::failure::Failure;

/// The flags that the exchanges would not heed, and that therefore conflict with `--exchanges`.
const UNHEEDED: [&str; 16] = [
    "world",
    "roll",
    "reads",
    "drill",
    "tls",
    "cold",
    "scrape",
    "connections",
    "window",
    "zipf",
    "random_ids",
    "across",
    "rate",
    "unprepared_too",
    "repeats",
    "hlog",
];

/// Flags of the benchmark of exchanges.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Exchanges")]
pub(crate) struct Exchanges {
    /// Measure plain transfers, then batches of currency exchanges in both directions, and compare
    /// their rates. The default is one replica with two groups
    #[arg(long, conflicts_with_all = UNHEEDED)]
    pub(super) exchanges: bool,
}

pub(super) fn measure(options: &Options, output: Output) -> Result<Answer, Failure> {
    let (mut bar, stopped) = (Bar::default(), stopped_by_signals()?);
    bar.stopped_by(Arc::clone(&stopped));
    let report = bench::exchanges::run(options, &mut bar, &stopped);
    bar.finish();
    let report = report.map_err(|error| failure(&error, &stopped))?;
    let text = formatted(output, &report, ToString::to_string);
    let exit = match report.faults.is_empty() {
        true => Exit::Done,
        false => Exit::Failed,
    };
    Ok(Answer { text, exit })
}
