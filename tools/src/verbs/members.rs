//! `quorate cluster members` shows and changes the membership of a running cluster.

mod change;
mod report;

use std::time::Duration;

use clap::Args;
use engine::members::Target;

use self::change::Change;
use self::report::{MembersReport, cost};
use crate::answer::{Answer, formatted};
use crate::catalogue::cluster;
use crate::choices::Output;
use crate::failure::Failure;
use crate::membership_change::Survey;
use crate::nodes::Nodes;
use crate::quantity::parse_positive_duration;

const EXAMPLES: &str = "\
Examples:
  quorate cluster members --cluster 7 --addresses 10.0.0.1:4000
  quorate cluster members --cluster 7 --addresses 10.0.0.1:4000 --add 4=10.0.0.4:4000,5=db5:4000
  quorate cluster members --cluster 7 --addresses 10.0.0.1:4000 --replace 3=10.0.0.6:4000
  quorate cluster members --cluster 7 --addresses 10.0.0.1:4000 --remove 4,5 --dry-run
  quorate cluster members --cluster 7 --addresses 10.0.0.1:4000 --rest 2

Prepare a new node with `quorate format --join` and start it. NEW is its HOST:PORT, or \
ID=HOST:PORT if it is not running yet. The command returns when the change is complete, and can \
safely be interrupted and run again.";

/// Flags of `quorate cluster members`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    nodes: Nodes,

    /// Only report how many node failures the cluster would tolerate during and after the change
    #[arg(long)]
    dry_run: bool,

    /// How long to wait; the cluster continues the change after a timeout [default: until it is
    /// complete]
    #[arg(long, value_name = "TIME", value_parser = parse_positive_duration)]
    timeout: Option<Duration>,

    #[command(flatten)]
    change: Change,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let mut survey = Survey::take(&arguments.nodes)?;
    let mut costs = None;
    if arguments.change != Change::default() {
        survey.check_level()?;
        let planned = plan(&arguments.change, &survey);
        let (target, cost) =
            planned.map_err(|cause| survey.failure(&cluster::ORDER_REFUSED, cause))?;
        if arguments.dry_run {
            costs = Some(cost);
        } else {
            log::info!("{cost}");
            survey.carry_out(target, arguments.timeout)?;
        }
    }
    let report = MembersReport::of(&survey, costs);
    Ok(Answer::done(formatted(
        output,
        &report,
        ToString::to_string,
    )))
}

/// Returns the new target configuration, and a description of the failures that the cluster
/// tolerates during and after the change.
fn plan(change: &Change, survey: &Survey<'_>) -> Result<(Target, String), String> {
    let node_at = |host: &_| survey.node_at(host).map_err(|silence| silence.to_string());
    let target = change.applied(&survey.target(), &survey.newest, &node_at)?;
    let cost = cost(survey, &target)?;
    Ok((target, cost))
}
