//! `quorate bench exchanges` compares currency exchanges over two groups with plain transfers.

use std::sync::Arc;

use bench::progress::{Bar, Progress};
use clap::Args;

use super::flags::{Benchmark, Taken};
use super::{failure, reported, stopped_by_signals};
use crate::answer::Answer;
use crate::choices::Output;
use crate::failure::Failure;

const EXAMPLES: &str = "\
Examples:
  quorate bench exchanges --duration 10s

It measures plain transfers first, and then batches of exchanges in both directions.";

/// Flags of `quorate bench exchanges`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("replicas", |flag| flag.default_value("1")))]
#[command(mut_arg("groups", |flag| flag.default_value("2")))]
#[command(mut_arg("batch", |flag| flag.help("Number of transfers per batch [default: 8189]")))]
pub(super) struct Exchanges {
    #[command(flatten)]
    shared: Taken<Exchanges>,
}

impl Benchmark for Exchanges {
    const TAKES: &'static str = "io data-dir start-flag reserve-transfers preallocate \
        replicas cores groups keys clients batch accounts duration warmup seed threads";
}

pub(super) fn run(exchanges: &Exchanges, output: Output) -> Result<Answer, Failure> {
    let (options, stopped) = (exchanges.shared.options()?, stopped_by_signals()?);
    let mut bar = Bar::default();
    bar.stopped_by(Arc::clone(&stopped));
    let report = bench::exchanges::run(&options, &mut bar, &stopped);
    bar.finish();
    let report = report.map_err(|error| failure(&error, &stopped))?;
    Ok(reported(output, &report, report.faults.is_empty()))
}
