//! `quorate cluster` has the subcommands that change a running cluster.

use clap::{Args, Subcommand};

use super::{limits, members, reassign, rebalance, unique_ids, upgrade};
use crate::answer::Answer;
use crate::choices::Output;
use crate::failure::Failure;

const EXAMPLES: &str = "\
Examples:
  quorate cluster members --addresses 10.0.0.1:4000 --add 4=10.0.0.4:4000
  quorate cluster upgrade --addresses 10.0.0.1:4000 --dry-run
  quorate cluster limits --addresses 10.0.0.1:4000";

/// Flags of `quorate cluster`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Clone, Debug, Subcommand)]
enum Action {
    /// Show, add, remove and replace the nodes of a running cluster
    Members(members::Arguments),
    /// Give some ledgers of a group to a new group, with their accounts and history
    Split(reassign::SplitArguments),
    /// Show which group has each ledger, or choose the group of a new ledger
    Assign(reassign::AssignArguments),
    /// Split busy groups, and move leaders and copies from busy cores to idle ones
    Rebalance(rebalance::Arguments),
    /// Enable new features after all nodes run the newer version
    Upgrade(upgrade::Arguments),
    /// Show how full each group's tables are, and raise their limits
    Limits(limits::Arguments),
    /// Show or choose which transfers' ids are checked against all groups
    UniqueIds(unique_ids::Arguments),
}

impl Arguments {
    pub(crate) const fn logs_progress(&self) -> bool {
        matches!(
            self.action,
            Action::Members(_)
                | Action::Split(_)
                | Action::Assign(_)
                | Action::Rebalance(_)
                | Action::Upgrade(_)
        )
    }
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    match &arguments.action {
        Action::Members(arguments) => members::run(arguments, output),
        Action::Rebalance(arguments) => rebalance::run(arguments, output),
        Action::Upgrade(arguments) => upgrade::run(arguments, output),
        Action::Split(arguments) => reassign::split(arguments, output),
        Action::Assign(arguments) => reassign::assign(arguments, output),
        Action::UniqueIds(arguments) => unique_ids::run(arguments, output),
        Action::Limits(arguments) => {
            crate::client::despite_splits(|| limits::run(arguments, output))
        }
    }
}
