//! `quorate bench sites` measures payments under a rule that demands copies at three sites.

use clap::Args;

use super::flags::{Benchmark, Taken};
use super::{failure, reported, stopped_by_signals};
use crate::answer::Answer;
use crate::choices::Output;
use crate::failure::Failure;

const EXAMPLES: &str = "\
Examples:
  quorate bench sites --duration 5s

It starts five nodes at three sites, of which one is 50 ms away.";

/// Flags of `quorate bench sites`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Sites {
    #[command(flatten)]
    shared: Taken<Sites>,
}

impl Benchmark for Sites {
    const TAKES: &'static str = "io data-dir start-flag reserve-transfers preallocate \
        cores keys duration warmup seed";
}

pub(super) fn run(sites: &Sites, output: Output) -> Result<Answer, Failure> {
    let (options, stopped) = (sites.shared.options()?, stopped_by_signals()?);
    let report =
        bench::sites::run(&options, &stopped).map_err(|error| failure(&error, &stopped))?;
    Ok(reported(output, &report, true))
}
