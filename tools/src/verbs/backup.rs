//! `quorate backup` has the subcommands that examine the object store and restore from it.

use clap::{Args, Subcommand};

use super::{cold, restore};
use crate::answer::Answer;
use crate::choices::Output;
use crate::failure::Failure;

const EXAMPLES: &str = "\
Examples:
  quorate backup ls --cold file:///var/lib/quorate/cold
  quorate backup verify --cold s3://ledger/eu --group 3
  quorate backup verify --cold s3://ledger/eu --replay --at \"2h ago\"
  quorate backup restore --store s3://ledger/eu --cluster 8 --node 1 --nodes 1=10.1.0.1:4000 --data-dir node
  quorate backup fetch --cold s3://ledger/eu --group 3 --index 120000 --out segment.qsg

The credentials for a bucket come from the environment, as for quorate start. The exit code \
is 3 if something is damaged or missing, or if verify finds nothing. A store that has segments \
but is no backup fails only with --replay.";

/// Flags of `quorate backup`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Clone, Debug, Subcommand)]
enum Action {
    /// Prepare a node of a new cluster from a backup, or keep a standby
    Restore(Box<restore::Arguments>),
    #[command(flatten)]
    Cold(Box<cold::Action>),
}

impl Arguments {
    pub(crate) const fn logs_progress(&self) -> bool {
        matches!(self.action, Action::Restore(_))
    }
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    match &arguments.action {
        Action::Restore(arguments) => restore::run(arguments, output),
        Action::Cold(action) => cold::run(action, output),
    }
}
