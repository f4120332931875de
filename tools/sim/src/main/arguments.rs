//! The command-line arguments of the simulator.

use std::ops::Range;
use std::path::PathBuf;

use clap::{Parser, ValueEnum};
use sim::setup::Setup;
use sim::studies::Study;

/// Tests Quorate by deterministic simulation. The production code runs on simulated disks, networks
/// and clocks, and one seed determines every random choice and fault.
#[derive(Clone, Debug, Parser)]
#[command(name = "sim", version, about, max_term_width = 100)]
pub(crate) struct Arguments {
    /// With `shrink`, reduce the failing run that the other flags describe, and print the command
    /// that repeats the smaller run.
    #[arg(value_enum, requires = "seed", conflicts_with_all = ["seeds", "exam", "campaign"])]
    pub(crate) verb: Option<Verb>,
    /// Run this one seed [default: 42]
    #[arg(long, conflicts_with = "seeds")]
    pub(crate) seed: Option<u64>,
    /// Run the seeds from A up to, but not including, B.
    #[arg(long, value_name = "A..B", value_parser = range)]
    pub(crate) seeds: Option<Range<u64>>,
    /// Run each seed in every world, or in the one that --world names, with random traits.
    #[arg(long, conflicts_with_all = ["with", "topology", "workload", "groups"])]
    pub(crate) campaign: bool,
    #[command(flatten)]
    pub(crate) setup: Setup,
    /// Test the checkers instead: plant known bugs one at a time, and try up to this many seeds
    /// until each bug is caught.
    #[arg(long, value_name = "SEEDS", conflicts_with_all = ["seed", "seeds", "campaign", "world", "plant"])]
    pub(crate) exam: Option<u64>,
    /// Limit the exam to the bugs whose name contains this text.
    #[arg(long, requires = "exam", value_name = "NAME")]
    pub(crate) only: Option<String>,
    /// Measure how a cluster behaves in one fixed situation, instead of injecting random faults.
    #[arg(long, value_enum, conflicts_with_all = ["seeds", "exam", "campaign", "verb", "world", "with", "topology", "minutes", "faults"])]
    pub(crate) study: Option<Study>,
    /// Run the study with nodes that do not adapt to stalling links, for comparison.
    #[arg(long, requires = "study", conflicts_with = "plant")]
    pub(crate) without_adaptation: bool,
    /// Write the clients' histories to this folder as JSON lines, one file for each seed.
    #[arg(long, value_name = "FOLDER", conflicts_with = "campaign")]
    pub(crate) history: Option<PathBuf>,
    /// List every combination of a coverage point and a kind of fault that never occurred together.
    #[arg(long)]
    pub(crate) pairs: bool,
    /// Output format.
    #[arg(long, value_enum, default_value_t = Output::Text)]
    pub(crate) output: Output,
}

impl Arguments {
    pub(crate) fn seed(&self) -> u64 {
        self.seed.unwrap_or(42)
    }
}

/// An action other than running seeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Verb {
    /// Reduce a failing run to a smaller one that still fails.
    Shrink,
}

/// The format of the results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// Text for people to read.
    Text,
    /// One JSON document.
    Json,
}

fn range(text: &str) -> Result<Range<u64>, String> {
    let wrong = || "a range of seeds is written A..B, with A below B".to_owned();
    let (from, to) = text.split_once("..").ok_or_else(wrong)?;
    let number = |text: &str| text.trim().parse::<u64>().map_err(|_| wrong());
    let range = number(from)?..number(to)?;
    if range.is_empty() {
        Err(wrong())
    } else {
        Ok(range)
    }
}
