//! `quorate payments` has the subcommands for payments between groups and regions.

use clap::{Args, Subcommand};

use super::{reconcile, trace, transactions};
use crate::answer::Answer;
use crate::choices::Output;
use crate::failure::Failure;

const EXAMPLES: &str = "\
Examples:
  quorate payments transactions --addresses 127.0.0.1:4001
  quorate payments trace 4711 --region de=127.0.0.1:4001 --region us=127.0.0.1:4101
  quorate payments reconcile --map bank.toml --region de=127.0.0.1:4001 --region us=127.0.0.1:4101 --dry-run";

/// Flags of `quorate payments`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Clone, Debug, Subcommand)]
enum Action {
    /// List open cross-group transactions and what they wait for
    Transactions(transactions::Arguments),
    /// Follow one payment through its groups, regions and decider
    Trace(trace::Arguments),
    /// Settle the payments between regions after a restore
    Reconcile(reconcile::Arguments),
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    match &arguments.action {
        Action::Transactions(arguments) => {
            crate::client::despite_splits(|| transactions::run(arguments, output))
        }
        Action::Trace(arguments) => trace::run(arguments, output),
        Action::Reconcile(arguments) => reconcile::run(arguments, output),
    }
}
