//! `quorate cluster rebalance` measures the load, and moves leaders and copies from busy cores to idle ones.
//!
//! Each move is a membership change of its own. So an interrupted command leaves
//! at most one move unfinished.

mod measurement;
mod planner;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use admin::load::core_share;
use clap::Args;
use raft::ids::NodeId;
use raft::pool::Assignment;
use serde::Serialize;

use self::measurement::Measurement;
use self::planner::{CoreChange, MOVES_MAX, Move, MoveKind};
use crate::answer::{Answer, SCHEMA_VERSION, formatted};
use crate::catalogue::cluster;
use crate::choices::Output;
use crate::failure::Failure;
use crate::membership_change::{Plan, Survey};
use crate::nodes::Nodes;
use crate::quantity::parse_positive_duration;

const EXAMPLES: &str = "\
Examples:
  quorate cluster rebalance --addresses 10.0.0.1:4000
  quorate cluster rebalance --addresses 10.0.0.1:4000 --duration 10m --apply

Run it under the usual load, in a cluster that uses `quorate cluster members --copies`. The \
command makes one move at a time, and can safely be interrupted and run again.";

/// Flags of `quorate cluster rebalance`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    nodes: Nodes,

    /// How long to measure the load; it is rounded up to a multiple of 6s
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_positive_duration)]
    duration: Duration,

    /// Make the moves, instead of only proposing them
    #[arg(long)]
    apply: bool,

    /// How long to wait for each move [default: until it is complete]
    #[arg(long, value_name = "TIME", value_parser = parse_positive_duration)]
    timeout: Option<Duration>,
}

#[derive(Serialize)]
struct RebalanceReport {
    schema_version: u32,
    applied: bool,
    moves: Vec<Move>,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let mut survey = Survey::take(&arguments.nodes)?;
    let mut assignment = settled_assignment(&mut survey, arguments)?;
    let measured = Measurement::take(&arguments.nodes, &survey, &assignment, arguments.duration)?;
    let moves = planner::plan(&measured.nodes, measured.groups.into_values().collect());
    for (number, next) in (1..).zip(&moves).filter(|_| arguments.apply) {
        survey = Survey::take(&arguments.nodes)?;
        if survey.target() != assignment.pool.cluster {
            let cause = "another command has changed the cluster meanwhile, so the remaining moves are not made";
            return Err(survey.failure(&cluster::ORDER_REFUSED, cause));
        }
        log::info!("move {number} of {}: {next}", moves.len());
        Arc::make_mut(&mut assignment.pool).cluster.number += 1;
        assignment.voters[next.group as usize] = next.voters.iter().copied().map(NodeId).collect();
        survey.carry_out(&Plan::Assigned(assignment.clone()), arguments.timeout)?;
        if number < moves.len() {
            measurement::poll(&arguments.nodes, &survey)?;
        }
    }
    let report = RebalanceReport {
        schema_version: SCHEMA_VERSION,
        applied: arguments.apply,
        moves,
    };
    Ok(Answer::done(formatted(
        output,
        &report,
        ToString::to_string,
    )))
}

/// Returns the present voters of all groups. With `--apply`, it first completes an interrupted change.
fn settled_assignment(
    survey: &mut Survey<'_>,
    arguments: &Arguments,
) -> Result<Assignment, Failure> {
    let refused = |cause: String| survey.failure(&cluster::ORDER_REFUSED, cause);
    let present = survey.target();
    let plan = survey
        .plan(present.clone(), survey.copies(), false)
        .map_err(refused)?;
    let Plan::Assigned(assignment) = &plan else {
        let cause = "every node has every group, so none can move; run `quorate cluster members --copies N` first";
        return Err(refused(cause.to_owned()));
    };
    check_all_answer(survey).map_err(refused)?;
    let open = survey.open(&present).join("; ");
    // Completing a change here keeps the groups that have not received it where they are. That is
    // impossible after a removal or a new number of copies, for which the plan has a new target.
    if *plan.target() != present || !open.is_empty() && !arguments.apply {
        return Err(refused(format!(
            "a change is under way, or a group has no leader ({open}); wait for it, or repeat its command if that was interrupted"
        )));
    }
    if !open.is_empty() {
        log::info!("completing the previous change: {open}");
        survey.carry_out(&plan, arguments.timeout)?;
    }
    Ok(assignment.clone())
}

fn check_all_answer(survey: &Survey<'_>) -> Result<(), String> {
    let mut members = survey.target().voters.into_iter();
    match members.find(|node| !survey.answers.contains_key(&node.0)) {
        Some(node) => Err(format!(
            "node {node} does not answer, and must be started or removed first"
        )),
        None => Ok(()),
    }
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = match self.kind {
            MoveKind::Leader => "the leadership",
            MoveKind::Copy => "a copy",
        };
        let (group, from, to) = (self.group, self.from.node, self.to.node);
        write!(
            f,
            "{subject} of group {group} from node {from} to node {to}"
        )
    }
}

impl fmt::Display for CoreChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [before, after] = [self.ratio_before, self.ratio_after].map(core_share);
        write!(
            f,
            "the load of node {}, core {} goes from {before} to {after}",
            self.node, self.core
        )
    }
}

impl fmt::Display for RebalanceReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.moves.is_empty() {
            return writeln!(
                f,
                "No move would relieve a busy core throughout the measurement; `quorate status --watch` shows the load."
            );
        }
        for (number, one) in (1..).zip(&self.moves) {
            writeln!(
                f,
                "{number:>2}. move {one}\n      {}\n      {}",
                one.from, one.to
            )?;
        }
        let outcome = match self.applied {
            false => {
                "Nothing was changed. With --apply, the command measures again and makes the moves."
            }
            true if self.moves.len() == MOVES_MAX => {
                "These moves were made. Run the command again for further ones."
            }
            true => "All moves were made.",
        };
        writeln!(f, "\n{outcome}")
    }
}
