//! `quorate cluster members` shows and changes the membership of a running cluster.

mod change;
mod copies;
mod report;
mod words;

use std::time::Duration;

use clap::Args;

use self::change::Change;
use self::report::{MembersReport, cost};
use crate::answer::{Answer, formatted};
use crate::catalogue::cluster;
use crate::choices::Output;
use crate::failure::Failure;
use crate::membership_change::{Plan, Survey};
use crate::nodes::Nodes;
use crate::quantity::parse_positive_duration;

const EXAMPLES: &str = "\
Examples:
  quorate cluster members --cluster 7 --addresses 10.0.0.1:4000
  quorate cluster members --cluster 7 --addresses 10.0.0.1:4000 --add 4=10.0.0.4:4000,5=db5:4000
  quorate cluster members --cluster 7 --addresses 10.0.0.1:4000 --replace 3=10.0.0.6:4000
  quorate cluster members --cluster 7 --addresses 10.0.0.1:4000 --remove 4,5 --dry-run
  quorate cluster members --cluster 7 --addresses 10.0.0.1:4000 --rest 2
  quorate cluster members --cluster 7 --addresses 10.0.0.1:4000 --copies 3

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
    let mut proposal = None;
    if arguments.change != Change::default() {
        let planned = plan(&arguments.change, &survey);
        let (plan, cost) =
            planned.map_err(|cause| survey.failure(&cluster::ORDER_REFUSED, cause))?;
        if arguments.dry_run {
            proposal = Some((plan, cost));
        } else {
            log::info!("{cost}");
            survey.carry_out(&plan, arguments.timeout)?;
        }
    }
    let report = MembersReport::of(&survey, proposal);
    Ok(Answer::done(formatted(
        output,
        &report,
        ToString::to_string,
    )))
}

/// Returns the change to send, and a description of the failures that the cluster
/// tolerates during and after the change.
fn plan(change: &Change, survey: &Survey<'_>) -> Result<(Plan, String), String> {
    let node_at = |host: &_| survey.node_at(host).map_err(|silence| silence.to_string());
    let copies = change.copies.or(survey.copies());
    let target = change.applied(&survey.target(), copies, &survey.newest, &node_at)?;
    let plan = survey.plan(target, copies, change.moves_groups())?;
    let cost = match &plan {
        Plan::Everywhere(target) => cost(survey, target)?,
        Plan::Assigned(assignment) => copies::cost(survey, assignment)?,
    };
    survey.check_residency(&plan)?;
    Ok((plan, cost))
}
