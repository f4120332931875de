//! `quorate bench roll` replaces or upgrades every node, one at a time, under load.

use std::path::PathBuf;

use clap::Args;

use super::flags::{Benchmark, Taken};
use super::{failure, reported, stopped_by_signals};
use crate::answer::Answer;
use crate::choices::Output;
use crate::failure::Failure;

const EXAMPLES: &str = "\
Examples:
  quorate bench roll
  quorate bench roll --older /usr/bin/quorate

Leaders are killed meanwhile, and so is the command that requests each change. The nodes run with \
--election-timeout=400ms --snapshot-after=1GiB --log-keep=2GiB.";

/// Flags of `quorate bench roll`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("batch", |flag| flag.help("Number of transfers per batch [default: 8189]")))]
#[command(mut_arg("rate", |flag| flag.help("Offered load in transfers per second [default: half of the capacity]")))]
#[command(mut_arg("groups", |flag| flag.help("Number of Raft groups, spread over the cores")))]
pub(super) struct Roll {
    /// Start the nodes with this older binary and upgrade them, instead of replacing them
    #[arg(long, value_name = "PROGRAM")]
    older: Option<PathBuf>,

    #[command(flatten)]
    shared: Taken<Roll>,
}

impl Benchmark for Roll {
    const TAKES: &'static str = "io data-dir start-flag reserve-transfers preallocate \
        replicas cores groups keys batch accounts rate duration warmup seed";
}

pub(super) fn run(roll: &Roll, output: Output) -> Result<Answer, Failure> {
    let (options, stopped) = (roll.shared.options()?, stopped_by_signals()?);
    let report = bench::roll::run(&options, roll.older.as_deref(), &stopped);
    let report = report.map_err(|error| failure(&error, &stopped))?;
    Ok(reported(output, &report, report.is_sound()))
}
