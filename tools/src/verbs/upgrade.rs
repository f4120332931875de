//! `quorate cluster upgrade` raises the format level of all groups to the highest one that every node's
//! version supports.

use std::time::Duration;

use clap::Args;
use engine::members::Target;
use serde::Serialize;

use crate::answer::{Answer, SCHEMA_VERSION, to_json};
use crate::catalogue::cluster;
use crate::choices::Output;
use crate::failure::Failure;
use crate::membership_change::Survey;
use crate::nodes::Nodes;
use crate::quantity::parse_positive_duration;

const EXAMPLES: &str = "\
Examples:
  quorate cluster upgrade --cluster 7 --addresses 10.0.0.1:4000 --dry-run
  quorate cluster upgrade --cluster 7 --addresses 10.0.0.1:4000

First install the newer version on one node at a time. You can go back to the older version until \
you run this command. Afterwards the cluster refuses nodes with the older version.

From level 7 on, erasing an attachment that was written before makes the backup give up the times that need its text, \
after a warning of 30 days. To keep those times, give the nodes a long --cold-retention expire:TIME.";

/// Flags of `quorate cluster upgrade`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    nodes: Nodes,

    /// Continue although these nodes do not answer; they need the newer version when they return
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    without: Vec<u32>,

    /// Only report whether the upgrade is possible
    #[arg(long)]
    dry_run: bool,

    /// How long to wait [default: until the upgrade is complete]
    #[arg(long, value_name = "TIME", value_parser = parse_positive_duration)]
    timeout: Option<Duration>,
}

#[derive(Serialize)]
struct UpgradeReport {
    schema_version: u32,
    level_before: u8,
    level: u8,
    dry_run: bool,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let mut survey = Survey::take(&arguments.nodes)?;
    let (level_before, mut level, mut obstacles) =
        (survey.level(), survey.newest.program_level, Vec::new());
    for node in &survey.newest.nodes.nodes {
        let (id, address) = (node.id, &node.place);
        match survey.answers.get(&id).map(|cores| cores.first()) {
            Some(Some(core)) => level = level.min(core.program_level),
            Some(None) => obstacles.push(format!("node {id} at {address} reports no groups")),
            None if arguments.without.contains(&id) => {}
            None => obstacles.push(format!("node {id} at {address} does not answer")),
        }
    }
    if !obstacles.is_empty() {
        return Err(survey.failure(&cluster::NOT_UPGRADED, obstacles.join("\n")));
    }
    let dry_run = arguments.dry_run;
    if !dry_run {
        let target = Target {
            level,
            ..survey.target()
        };
        let plan = survey.plan(target, survey.copies(), false);
        let plan = plan.map_err(|cause| survey.failure(&cluster::ORDER_REFUSED, cause))?;
        survey.carry_out(&plan, arguments.timeout)?;
    }
    Ok(Answer::done(match output {
        Output::Json => to_json(&UpgradeReport {
            schema_version: SCHEMA_VERSION,
            level_before,
            level,
            dry_run,
        }),
        Output::Text if level == level_before => {
            format!("the level is {level}, the highest that all nodes support\n")
        }
        Output::Text if dry_run => format!(
            "the level would rise from {level_before} to {level}; older versions would be refused\n"
        ),
        Output::Text => format!(
            "the level has risen from {level_before} to {level}; older versions are refused\n"
        ),
    }))
}
