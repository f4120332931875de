//! The report of `quorate cluster members`, with the current and the intended role of each node and the
//! failures that the cluster tolerates.

use std::fmt;

use engine::NodeId;
use engine::members::{Sizes, Target};
use serde::Serialize;

use crate::answer::SCHEMA_VERSION;
use crate::membership_change::{Plan, Survey};
use crate::verbs::members::copies::GroupLines;
use crate::verbs::members::words::{further, listed};

#[derive(Serialize)]
pub(super) struct MembersReport {
    schema_version: u32,
    level: u8,
    quorums: &'static str,
    election: usize,
    commit: usize,
    groups: u64,
    /// The number of copies of each group, or `None` if every node has every group.
    #[serde(skip_serializing_if = "Option::is_none")]
    copies: Option<u8>,
    nodes: Vec<MemberLine>,
    #[serde(skip_serializing_if = "Option::is_none")]
    assignment: Option<GroupLines>,
    removed: Vec<u32>,
    /// The steps of the latest membership change that are not complete yet.
    open: Vec<String>,
    /// The failures that the cluster would tolerate with the change, for `--dry-run`.
    #[serde(skip_serializing_if = "Option::is_none")]
    cost: Option<String>,
}

#[derive(Serialize)]
struct MemberLine {
    node: u32,
    address: String,
    is: &'static str,
    to_be: &'static str,
    /// The number of groups in which the node votes.
    votes: u64,
    leads: u64,
}

impl MembersReport {
    pub(super) fn of(survey: &Survey<'_>, proposal: Option<(Plan, String)>) -> Self {
        let proposed = match &proposal {
            Some((Plan::Assigned(assignment), _)) => Some(assignment),
            _ => None,
        };
        let target = survey.target();
        let (groups, copies) = (survey.groups(), survey.copies());
        let wanted = |node| match copies {
            None => groups,
            Some(_) => (survey.group_voters.values())
                .filter(|one| one.wanted.contains(node))
                .count() as u64,
        };
        let nodes = survey.newest.nodes.nodes.iter().map(|node| {
            let votes = survey.sum(node.id, |core| core.votes);
            MemberLine {
                node: node.id,
                address: node.place.clone(),
                is: match survey.answers.get(&node.id) {
                    None => "away",
                    Some(cores) if cores.is_empty() => "older",
                    Some(_) if votes >= wanted(&node.id) => "voter",
                    Some(_) => "learner",
                },
                to_be: match NodeId(node.id) {
                    node if target.lets_lead(node) => "voter",
                    node if target.voters.contains(&node) => "resting",
                    _ => "removed",
                },
                votes,
                leads: survey.sum(node.id, |core| core.leads),
            }
        });
        Self {
            schema_version: SCHEMA_VERSION,
            level: survey.level(),
            quorums: match target.sizes {
                Sizes::Majority => "majority",
                Sizes::Auto => "auto",
                Sizes::Fixed { .. } => "fixed",
            },
            election: survey.newest.quorum.0,
            commit: survey.newest.quorum.1,
            groups,
            copies,
            nodes: nodes.collect(),
            assignment: (copies.is_some() || proposed.is_some())
                .then(|| GroupLines::of(survey, proposed)),
            removed: survey.newest.removed.clone(),
            open: if target.number > 0 {
                survey.open(&target)
            } else {
                Vec::new()
            },
            cost: proposal.map(|(_, cost)| cost),
        }
    }
}

impl fmt::Display for MembersReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            level,
            quorums,
            election,
            commit,
            ..
        } = self;
        writeln!(
            f,
            "level {level}; {election} nodes elect, {commit} commit ({quorums})\n"
        )?;
        writeln!(f, "node  is       to be    votes in  leads  address")?;
        for MemberLine {
            node,
            address,
            is,
            to_be,
            votes,
            leads,
        } in &self.nodes
        {
            writeln!(
                f,
                "{node:>4}  {is:<7}  {to_be:<7}  {votes:>8}  {leads:>5}  {address}"
            )?;
        }
        if let Some(assignment) = &self.assignment {
            write!(f, "\n{assignment}")?;
        }
        if !self.open.is_empty() {
            writeln!(f, "\nunder way: {}", self.open.join("; "))?;
        } else if !self.removed.is_empty() {
            writeln!(
                f,
                "\nremoved, and no longer needed: {}",
                listed(&self.removed)
            )?;
        }
        self.cost.as_ref().map_or(Ok(()), |cost| {
            writeln!(f, "\nnothing was changed; with the change, {cost}")
        })
    }
}

/// Describes how many nodes may fail during and after the change. Fails if the nodes that answer are not a quorum of
/// both the old and the new configuration.
pub(super) fn cost(survey: &Survey<'_>, target: &Target) -> Result<String, String> {
    let present = &survey.newest;
    let answers = |node: &&u32| survey.answers.contains_key(node);
    let needs = present.quorum.0.max(present.quorum.1);
    let answering = present.voters.iter().filter(answers).count();
    if answering < needs {
        return Err(format!(
            "{answering} of the voters answer, and a quorum needs {needs}"
        ));
    }
    let whole = present
        .voters
        .iter()
        .filter(|node| survey.sum(**node, |core| core.votes) > 0);
    let now = whole.count().saturating_sub(needs);
    let (staying, new): (Vec<u32>, Vec<u32>) = target
        .voters
        .iter()
        .map(|node| node.0)
        .partition(|node| present.voters.contains(node));
    let there = staying.iter().filter(answers).count() + new.len();
    let quorum = target
        .quorum(there == target.voters.len())
        .map_err(|error| error.to_string())?;
    let needs = quorum.election().max(quorum.commit());
    let Some(then) = there.checked_sub(needs) else {
        return Err(format!(
            "the cluster would stop: it would need {needs} nodes, and only {there} of them answer"
        ));
    };
    let until = match new.len() {
        0 => "the change is complete".to_owned(),
        1 => format!("node {} has caught up", new[0]),
        _ => format!("nodes {} have caught up", listed(&new)),
    };
    let (now, then) = (further(now.min(then)), further(then));
    Ok(format!(
        "{now} may fail until {until}; after that {then} may, and a transfer is safe on {} of {} disks",
        quorum.commit(),
        quorum.voters()
    ))
}
