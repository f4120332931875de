//! The command-line arguments of the simulator.

use std::ops::Range;

use clap::{Parser, ValueEnum};

use crate::faults::{self, Kind};
use crate::machine::Workload;

/// Tests Quorate by deterministic simulation. The production code runs on simulated disks, networks
/// and clocks, and one seed determines every random choice and fault.
#[derive(Clone, Debug, Parser)]
#[command(name = "sim", version, about, max_term_width = 100)]
pub struct Arguments {
    /// With `shrink`, reduce the failing run of SEED and print the command that repeats the smaller
    /// run.
    #[arg(value_enum, requires = "target", conflicts_with_all = ["seed", "seeds", "exam"])]
    pub verb: Option<Verb>,
    /// Seed of the failing run to shrink.
    #[arg(value_name = "SEED")]
    pub target: Option<u64>,
    /// Run this one seed [default: 42]
    #[arg(long, conflicts_with = "seeds")]
    pub seed: Option<u64>,
    /// Run the seeds from A up to, but not including, B.
    #[arg(long, value_name = "A..B", value_parser = range)]
    pub seeds: Option<Range<u64>>,
    /// Simulated minutes during which faults are injected, per seed. Fractions are allowed.
    #[arg(long, default_value_t = 1.0)]
    pub minutes: f64,
    /// Nodes and their sites: three, five, sites, bank20x5, bank100, or a CSV file of round-trip
    /// times.
    #[arg(long, default_value = "five")]
    pub topology: String,
    /// Kind of requests that the clients send [default: bank; a campaign rotates through several]
    #[arg(long, value_enum)]
    pub workload: Option<Workload>,
    /// Kinds of fault that may be enabled: all, settled (no nodes are added, removed or upgraded),
    /// none, or a comma-separated list of names. The seed chooses among them.
    #[arg(long, default_value = "all", value_parser = faults::parse)]
    pub faults: Kinds,
    /// Enable all kinds that --faults permits in every run, instead of a random subset.
    #[arg(long)]
    pub all_on: bool,
    /// Make faults short and frequent, and disks slow.
    #[arg(long)]
    pub storm: bool,
    /// Number of Raft groups in each cluster [default: 4 for the topologies three and five,
    /// otherwise 1]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1024))]
    pub groups: Option<u64>,
    /// Number of cores of every node [default: chosen by the seed]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=8))]
    pub cores: Option<u16>,
    /// Requests per second to each cluster [default: chosen by the seed for the topologies three
    /// and five, otherwise 10]
    #[arg(long)]
    pub rate: Option<u64>,
    /// Folder with CSV files of measured round-trip times, for the topologies bank20x5 and bank100.
    #[arg(long, env = "QUORATE_RTT", value_name = "FOLDER")]
    pub rtt: Option<std::path::PathBuf>,
    /// Test the checkers instead: plant known bugs one at a time, and try up to this many seeds of
    /// each fault profile until each bug is caught.
    #[arg(long, value_name = "SEEDS", conflicts_with_all = ["seed", "seeds"])]
    pub exam: Option<u64>,
    /// Spread the seeds over all topologies and workloads in a fixed order, instead of running one
    /// configuration.
    #[arg(long, conflicts_with_all = ["exam", "topology", "minutes", "groups"])]
    pub campaign: bool,
    /// Allow nodes to be added and removed in every round of the campaign, instead of in every
    /// fifth.
    #[arg(long, requires = "campaign")]
    pub moving: bool,
    /// Plant the exam's bug with this name in every run. A campaign ignores it.
    #[arg(long, value_name = "NAME", conflicts_with = "exam")]
    pub plant: Option<String>,
    /// Let clients often send requests to a random node, even if they know the leader.
    #[arg(long)]
    pub restless: bool,
    /// Limit the exam to the bugs whose name contains this text.
    #[arg(long, requires = "exam", value_name = "NAME")]
    pub only: Option<String>,
    /// Write the clients' histories to this folder as JSON lines, one file for each seed.
    #[arg(long, value_name = "FOLDER")]
    pub history: Option<std::path::PathBuf>,
    /// List every combination of a coverage point and a kind of fault that never occurred together.
    #[arg(long)]
    pub pairs: bool,
    /// Of the faults that the seed draws, inject only those with these comma-separated numbers, or
    /// `none`. `shrink` prints such a list.
    #[arg(long, value_name = "NUMBERS", value_parser = numbers)]
    pub only_faults: Option<FaultNumbers>,
    /// Number of clients of each cluster [default: chosen by the seed]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1024))]
    pub clients: Option<u64>,
    /// Maximum number of requests of all clients together, not counting the final writes that check
    /// liveness.
    #[arg(long)]
    pub requests: Option<u64>,
    /// Output format.
    #[arg(long, value_enum, default_value_t = Output::Text)]
    pub output: Output,
}

/// A list of fault kinds. The alias makes clap parse the list as a single argument.
pub type Kinds = Vec<Kind>;

/// A list of fault numbers. The alias makes clap parse the list as a single argument.
pub type FaultNumbers = Vec<u64>;

/// An action other than running seeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Verb {
    /// Reduce a failing run to a smaller one that still fails.
    Shrink,
}

/// The format of the results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Text for people to read.
    Text,
    /// One JSON document.
    Json,
}

fn numbers(text: &str) -> Result<FaultNumbers, String> {
    if text == "none" {
        return Ok(Vec::new());
    }
    let number = |word: &str| word.trim().parse::<u64>();
    let numbers: Result<Vec<u64>, _> = text.split(',').map(number).collect();
    numbers.map_err(|_| "numbers with commas, or none".to_owned())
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
