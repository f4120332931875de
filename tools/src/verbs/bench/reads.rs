//! `quorate bench reads` measures payments with and without the most expensive reads running at the
//! same time.

use clap::Args;

use super::flags::{Benchmark, Taken};
use super::{failure, reported, stopped_by_signals};
use crate::answer::Answer;
use crate::choices::Output;
use crate::failure::Failure;

const EXAMPLES: &str = "\
Examples:
  quorate bench reads --transfers 10000000 --accounts 1000000 --batch 1";

/// Flags of `quorate bench reads`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("batch", |flag| flag.help("Number of transfers per batch [default: 8189]")))]
#[command(mut_arg("rate", |flag| flag.help("Offered load in transfers per second [default: 1,000 batches, but at most 100,000]")))]
pub(super) struct Reads {
    /// Number of transfers with which the one group is filled first
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=2_000_000_000))]
    transfers: u64,

    #[command(flatten)]
    shared: Taken<Reads>,
}

impl Benchmark for Reads {
    const TAKES: &'static str = "io data-dir start-flag reserve-transfers preallocate \
        replicas keys batch accounts rate duration warmup seed";
}

pub(super) fn run(reads: &Reads, output: Output) -> Result<Answer, Failure> {
    let (options, stopped) = (reads.shared.options()?, stopped_by_signals()?);
    let report = bench::reads::run(&options, reads.transfers, &stopped);
    let report = report.map_err(|error| failure(&error, &stopped))?;
    Ok(reported(output, &report, report.is_sound()))
}
