//! `quorate debug inspect` examines the data folder of a stopped node, or sealed segments, and changes
//! nothing.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::answer::Answer;
use crate::choices::Output;
use crate::failure::Failure;

mod encrypted;
mod integrity;
mod log;
mod manifest;
mod sealed_file;

const EXAMPLES: &str = "\
Examples:
  quorate debug inspect --data-dir /var/lib/quorate
  quorate debug inspect --data-dir /var/lib/quorate --core 1 --output json
  quorate debug inspect wal --data-dir /var/lib/quorate
  quorate debug inspect manifest --data-dir /var/lib/quorate
  quorate debug inspect segment /var/lib/quorate/core-000/archive/sealed-00000000-00000000000000000001
  quorate debug inspect integrity /var/lib/quorate

Without a subcommand it prints the folder's identity, its log segments, the last record of each \
group, and any damage to the log. The exit code is 0 if the log is intact or only has a torn tail \
from a crash, and 3 if it is damaged. A check that finds nothing to verify also ends with 3.";

/// Flags of `quorate debug inspect`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES, subcommand_negates_reqs = true)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    what: Option<What>,

    /// The data folder of a stopped node
    #[arg(long, value_name = "DIR", env = "QUORATE_DATA_DIR", required = true)]
    data_dir: Option<PathBuf>,

    /// Examine only the log of this core, counted from 0
    #[arg(long, value_name = "N")]
    pub(crate) core: Option<u16>,
}

/// The subcommands of `quorate debug inspect`.
#[derive(Clone, Debug, Subcommand)]
enum What {
    /// Examine the log of a stopped node: its segments, groups, torn tail and damage
    Wal(log::Arguments),
    /// List the files that hold each group's state, and verify them against the manifests
    Manifest(log::Arguments),
    /// Describe a sealed segment, and verify every byte of it
    Segment(sealed_file::Arguments),
    /// Verify every byte of a stopped node's folder, or of all sealed segments below any folder
    Integrity(integrity::Arguments),
}

/// Returns the word for the result of a check. A check that has examined nothing does not pass.
const fn verdict(is_empty: bool, is_intact: bool) -> &'static str {
    match (is_empty, is_intact) {
        (true, _) => "NOTHING to verify",
        (false, true) => "intact",
        (false, false) => "DAMAGED",
    }
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    match &arguments.what {
        Some(What::Wal(arguments)) => log::run(arguments, output),
        Some(What::Manifest(arguments)) => manifest::run(arguments, output),
        Some(What::Segment(arguments)) => sealed_file::run(arguments, output),
        Some(What::Integrity(arguments)) => integrity::run(arguments, output),
        None => {
            let data_dir = arguments.data_dir.clone().unwrap_or_default();
            log::look(&data_dir, arguments.core, output)
        }
    }
}
