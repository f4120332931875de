//! `quorate cluster rebalance` measures the load, splits busy groups, and moves leaders and copies from busy
//! cores to idle ones.
//!
//! Each move is a membership change of its own. So an interrupted command leaves
//! at most one move unfinished.

mod measurement;
mod planner;
mod splits;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use admin::load::core_share;
use clap::Args;
use machine::ids::NodeId;
use raft::pool::Assignment;
use serde::Serialize;

use self::measurement::Measurement;
use self::planner::{CoreChange, MOVES_MAX, Move, MoveKind};
use self::splits::{MeasuredLedgers, Split};
use super::reassign;
use crate::answer::{Answer, SCHEMA_VERSION, formatted};
use crate::catalogue::cluster;
use crate::choices::Output;
use crate::client::rules_if_readable;
use crate::failure::Failure;
use crate::membership_change::{Plan, Survey};
use crate::nodes::Nodes;
use crate::quantity::parse_positive_duration;

const EXAMPLES: &str = "\
Examples:
  quorate cluster rebalance --addresses 10.0.0.1:4000
  quorate cluster rebalance --addresses 10.0.0.1:4000 --duration 10m --apply

Run it under the usual load. Groups move only in a cluster that uses `quorate cluster members --copies`. The \
command makes one change at a time, and can safely be interrupted and run again.";

/// Flags of `quorate cluster rebalance`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    nodes: Nodes,

    /// How long to measure the load; it is rounded up to a multiple of 6s
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_positive_duration)]
    duration: Duration,

    /// Make the splits and the moves, instead of only proposing them
    #[arg(long)]
    apply: bool,

    /// How long to wait for each change [default: until it is complete]
    #[arg(long, value_name = "TIME", value_parser = parse_positive_duration)]
    timeout: Option<Duration>,
}

#[derive(Serialize)]
struct RebalanceReport {
    schema_version: u32,
    applied: bool,
    splits: Vec<Split>,
    moves: Vec<Move>,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let mut survey = Survey::take(&arguments.nodes)?;
    let (mut assignment, mut splits, mut moves) = measure(&mut survey, arguments)?;
    if arguments.apply && !splits.is_empty() {
        splits = make_splits(arguments, splits)?;
        if assignment.is_some() {
            measurement::poll(&arguments.nodes, &survey)?;
            (assignment, _, moves) = measure(&mut Survey::take(&arguments.nodes)?, arguments)?;
        }
    }
    if let Some(assignment) = assignment.filter(|_| arguments.apply) {
        make_moves(arguments, assignment, &moves)?;
    }
    let report = RebalanceReport {
        schema_version: SCHEMA_VERSION,
        applied: arguments.apply,
        splits,
        moves,
    };
    Ok(Answer::done(formatted(
        output,
        &report,
        ToString::to_string,
    )))
}

/// The present voters of all groups (`None` if every node has every group), and the proposed splits and
/// moves.
type Proposal = (Option<Assignment>, Vec<Split>, Vec<Move>);

fn measure(survey: &mut Survey<'_>, arguments: &Arguments) -> Result<Proposal, Failure> {
    check_all_answer(survey).map_err(|cause| survey.failure(&cluster::ORDER_REFUSED, cause))?;
    let assignment = settled_assignment(survey, arguments)?;
    let voters = assignment
        .as_ref()
        .map_or_else(|| survey.wanted_voters(), |it| Ok(it.voters.clone()));
    let voters = voters.map_err(|cause| survey.failure(&cluster::ORDER_REFUSED, cause))?;
    let measured = Measurement::take(&arguments.nodes, survey, &voters, arguments.duration)?;
    let groups = Vec::from_iter(measured.groups.into_values());
    let cluster = splits::Cluster {
        nodes: &measured.nodes,
        group_count: voters.len() as u64,
        may_move: assignment.is_some(),
    };
    let splits = staying_ledgers(&arguments.nodes, survey, &measured.ledgers)
        .inspect_err(|failure| log::info!("no group can be split: {}", failure.cause()))
        .map(|staying| splits::plan(cluster, &groups, &measured.ledgers, &staying));
    let moves = assignment
        .as_ref()
        .map(|_| planner::plan(&measured.nodes, groups));
    Ok((
        assignment,
        splits.unwrap_or_default(),
        moves.unwrap_or_default(),
    ))
}

/// Returns the ledgers that a split must not move: those into which other regions pay, and those for
/// which a rule sums an owner's payments over several ledgers.
fn staying_ledgers(
    nodes: &Nodes,
    survey: &Survey<'_>,
    measured: &MeasuredLedgers,
) -> Result<BTreeSet<u32>, Failure> {
    let timeout = Duration::from_secs(30);
    let policies = rules_if_readable(
        rulebook::stored::active(&mut nodes.client(timeout)?).map(|active| active.policies),
        nodes,
    )?;
    let shares_total = |ledger: &u32| {
        policies.iter().any(|policy| {
            policy
                .total_over(|all| all.contains(*ledger) && all.ranges().flatten().nth(1).is_some())
                .is_some()
        })
    };
    let mut staying = reassign::settlement_ledgers(nodes, survey, timeout)?;
    staying.extend(measured.numbers().filter(shares_total));
    Ok(staying)
}

/// Makes the planned splits, and returns those that were made.
///
/// If the rules forbid a split, the later splits are skipped, because their new groups would get different numbers, and
/// so different cores, than the plan assumed. The planned moves still go ahead.
fn make_splits(arguments: &Arguments, splits: Vec<Split>) -> Result<Vec<Split>, Failure> {
    let (mut made, count) = (Vec::new(), splits.len());
    for (number, split) in (1..).zip(splits) {
        log::info!("split {number} of {count}: {split}");
        match reassign::reassign(
            &arguments.nodes,
            &split.ledgers,
            None,
            arguments.timeout.unwrap_or(reassign::TIMEOUT),
        ) {
            Ok(_) => made.push(split),
            Err(failure) if failure.is(&cluster::REASSIGNMENT_REFUSED) => {
                log::warn!("it is left out, with all later splits: {}", failure.cause());
                break;
            }
            Err(failure) => return Err(failure),
        }
    }
    Ok(made)
}

fn make_moves(
    arguments: &Arguments,
    mut assignment: Assignment,
    moves: &[Move],
) -> Result<(), Failure> {
    for (number, next) in (1..).zip(moves) {
        let mut survey = Survey::take(&arguments.nodes)?;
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
    Ok(())
}

/// Returns the present voters of all groups. With `--apply`, it first completes an interrupted change.
fn settled_assignment(
    survey: &mut Survey<'_>,
    arguments: &Arguments,
) -> Result<Option<Assignment>, Failure> {
    let refused = |cause: String| survey.failure(&cluster::ORDER_REFUSED, cause);
    let present = survey.target();
    let plan = survey
        .plan(present.clone(), survey.copies(), false)
        .map_err(refused)?;
    let Plan::Assigned(assignment) = &plan else {
        log::info!(
            "every node has every group, so none can move; `quorate cluster members --copies N` changes that"
        );
        return Ok(None);
    };
    let open = survey.open(&present).join("; ");
    // This command completes an interrupted change by leaving the groups that the change has not reached on their
    // present nodes. That is impossible if the change removes a node or alters the number of copies, in which case the
    // plan's target differs from the present one.
    if *plan.target() != present || !open.is_empty() && !arguments.apply {
        return Err(refused(format!(
            "a change is under way, or a group has no leader ({open}); wait for it, or repeat its command if that was interrupted"
        )));
    }
    if !open.is_empty() {
        log::info!("completing the previous change: {open}");
        survey.carry_out(&plan, arguments.timeout)?;
    }
    Ok(Some(assignment.clone()))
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

impl fmt::Display for Split {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the ledgers {} off group {}",
            reassign::ledgers_text(&self.ledgers),
            self.group
        )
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
        if self.moves.is_empty() && self.splits.is_empty() {
            return writeln!(
                f,
                "No move or split would relieve a busy core throughout the measurement; `quorate status --watch` shows the load."
            );
        }
        for (number, one) in (1..).zip(&self.splits) {
            let [load, share] = [one.load_ratio, one.transfers_ratio].map(core_share);
            let [before, after] = [one.ratio_before, one.ratio_after].map(core_share);
            writeln!(
                f,
                "{number:>2}. split {one}\n      the group needs {load} of a core, and these ledgers have {share} of its transfers\n      the load of its busiest core goes from {before} to {after}"
            )?;
        }
        for (number, one) in (self.splits.len() + 1..).zip(&self.moves) {
            writeln!(
                f,
                "{number:>2}. move {one}\n      {}\n      {}",
                one.from, one.to
            )?;
        }
        let outcome = match self.applied {
            false => {
                "Nothing was changed. With --apply, the command measures again and makes the changes."
            }
            true if self.moves.len() == MOVES_MAX => {
                "These moves were made. Run the command again for further ones."
            }
            true => "All changes were made.",
        };
        writeln!(f, "\n{outcome}")
    }
}
