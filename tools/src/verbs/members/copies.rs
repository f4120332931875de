//! Tells which nodes have each group, and what it costs to move them, for a cluster with `--copies`.

use std::fmt;

use raft::pool::Assignment;
use serde::Serialize;

use crate::membership_change::Survey;
use crate::verbs::members::words::{further, listed};

/// The most groups that the text report lists.
const LISTED_MAX: usize = 32;

/// The present and the intended voters of each group that some node has reported.
#[derive(Serialize)]
pub(super) struct GroupLines(Vec<GroupLine>);

#[derive(Serialize)]
struct GroupLine {
    group: u64,
    is_on: Vec<u32>,
    /// The preferred leader comes first.
    to_be_on: Vec<u32>,
}

impl GroupLines {
    /// Lists the groups with their intended voters, which come from `proposed` if it is given.
    pub(super) fn of(survey: &Survey<'_>, proposed: Option<&Assignment>) -> Self {
        let lines = survey
            .group_voters
            .iter()
            .map(|(&group, voters)| GroupLine {
                group,
                is_on: voters.present.clone(),
                to_be_on: match proposed.and_then(|all| all.voters.get(group as usize)) {
                    Some(voters) => voters.iter().map(|node| node.0).collect(),
                    None => voters.wanted.clone(),
                },
            });
        Self(lines.collect())
    }
}

impl fmt::Display for GroupLines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = || self.0.iter().take(LISTED_MAX);
        let width = shown()
            .map(|line| listed(&line.is_on).len())
            .fold(5, usize::max);
        writeln!(f, "group  {:<width$}  to be on", "is on")?;
        for line in shown() {
            let (is_on, to_be_on) = (listed(&line.is_on), listed(&line.to_be_on));
            writeln!(f, "{:>5}  {is_on:<width$}  {to_be_on}", line.group)?;
        }
        match self.0.len().saturating_sub(LISTED_MAX) {
            0 => Ok(()),
            more => writeln!(f, "and {more} more, which --output json lists"),
        }
    }
}

/// Describes how many copies the change will create, and how many nodes may fail during and after it. Fails if some
/// group could not complete the change with the nodes that answer.
pub(super) fn cost(survey: &Survey<'_>, assignment: &Assignment) -> Result<String, String> {
    let first = assignment.pool.target_with(&assignment.voters[0]);
    let quorum = first.quorum(false).map_err(|error| error.to_string())?;
    let needs = quorum.election().max(quorum.commit());
    let members = survey.target().voters;
    // Nodes that are not members yet count as answering, because they answered while the change was
    // planned.
    let answers = |node: &&u32| survey.answers.contains_key(node);
    let will_answer = |node: &&u32| answers(node) || members.iter().all(|one| one.0 != **node);
    let (mut made, mut during, mut after) = (0, usize::MAX, usize::MAX);
    for GroupLine {
        group,
        is_on,
        to_be_on,
    } in GroupLines::of(survey, Some(assignment)).0
    {
        let spare = |nodes: &[u32], answering: usize, needs| {
            answering.checked_sub(needs).ok_or_else(|| {
                let nodes = listed(nodes);
                format!("group {group} needs {needs} of the nodes {nodes}, and only {answering} of them answer")
            })
        };
        let needs_now = survey.group_voters[&group].needs;
        during = during.min(spare(
            &is_on,
            is_on.iter().filter(answers).count(),
            needs_now,
        )?);
        after = after.min(spare(
            &to_be_on,
            to_be_on.iter().filter(will_answer).count(),
            needs,
        )?);
        made += to_be_on.iter().filter(|node| !is_on.contains(node)).count();
    }
    let made = match made {
        0 => "no group is copied".to_owned(),
        1 => "one new copy of a group is made".to_owned(),
        _ => format!("{made} new copies of groups are made"),
    };
    Ok(format!(
        "{made}; {} may fail until the change is complete; after that {} may, and a transfer is safe on {} of {} disks",
        further(during.min(after)),
        further(after),
        quorum.commit(),
        quorum.voters()
    ))
}
