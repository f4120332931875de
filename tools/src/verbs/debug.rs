//! `quorate debug` has the subcommands that examine data folders, log entries and running nodes.

mod bundle;
mod busiest;
mod cores;
mod histograms;
mod names;

use clap::{Args, Subcommand};

use super::{inspect, log_entries, profile};
use crate::answer::Answer;
use crate::choices::Output;
use crate::failure::Failure;

const EXAMPLES: &str = "\
Examples:
  quorate debug bundle --config node.toml
  quorate debug busiest --config node.toml
  quorate debug histograms --config node.toml
  quorate debug inspect --data-dir /var/lib/quorate
  quorate debug log --addresses 127.0.0.1:4000 --group 3 --index 120000
  quorate debug profile --config node.toml";

/// Flags of `quorate debug`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Clone, Debug, Subcommand)]
enum Action {
    /// Write the state of a cluster into a file for support, without accounts, amounts or secrets
    Bundle(bundle::Arguments),
    /// Show the busiest accounts, clients, ledgers and operations
    Busiest(busiest::Arguments),
    /// Follow a running cluster, and write its latencies as an HdrHistogram log
    Histograms(histograms::Arguments),
    /// Examine the data folder of a stopped node
    Inspect(inspect::Arguments),
    /// Read the log entries of a group, including archived ones
    Log(log_entries::Arguments),
    /// Take a flame graph or the slowest requests from a running node
    Profile(profile::Arguments),
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    match &arguments.action {
        Action::Bundle(arguments) => bundle::run(arguments, output),
        Action::Busiest(arguments) => busiest::run(arguments, output),
        Action::Histograms(arguments) => histograms::run(arguments, output),
        Action::Inspect(arguments) => inspect::run(arguments, output),
        Action::Log(arguments) => log_entries::run(arguments, output),
        Action::Profile(arguments) => profile::run(arguments, output),
    }
}
