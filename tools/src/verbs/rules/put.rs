//! `quorate rules put` gives a signed file to group 0, and waits until the nodes have carried it to all groups.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use engine::clock::SystemClock;
use engine::{Client, CreateResult, GroupId};
use ledger::capacity::TableRows;
use ledger::instruction::operation::{PUT_RULES, RAISE_LIMITS};
use ledger::status::PutRulesStatus;
use rulebook::{stored, words};
use rules::limits::{MARKS_MAX, SIGNATURES_NEEDED};
use rules::policy::Policy;
use rules::version::Version;
use serde::Serialize;
use zerocopy::{FromBytes, IntoBytes};

use super::Connection;
use super::check::{self, Review, refused};
use crate::answer::{Answer, formatted};
use crate::catalogue::cluster;
use crate::choices::Output;
use crate::failure::Failure;
use crate::membership_change::Survey;
use crate::polling;

const POLL: Duration = Duration::from_millis(50);

/// Flags of `quorate rules put`.
#[derive(Clone, Debug, Args)]
pub(super) struct Arguments {
    /// File of rules; its signatures are in the file with the same name and .sig at the end
    #[arg(value_name = "FILE")]
    file: PathBuf,

    #[command(flatten)]
    connection: Connection,
}

#[derive(Serialize)]
struct PutReport {
    #[serde(flatten)]
    review: Review,
    /// True if the version is in force in every group, and false if it is not active yet.
    is_in_force: bool,
}

pub(super) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let (path, connection) = (&arguments.file, &arguments.connection);
    let file = check::read_signed(path)?;
    let survey = Survey::take(&connection.nodes)?;
    let (mut client, groups) = connection.open()?;
    let mut review = check::review_in(connection, &mut client, &file, path)?;
    if !review.is_known {
        if review.signed_by.len() < SIGNATURES_NEEDED {
            let names = review
                .signed_by
                .first()
                .map_or("none".to_owned(), |name| format!("only {name}"));
            let cause = format!(
                "{SIGNATURES_NEEDED} approvers of the version before must sign the file, and {names} has signed it as it is now"
            );
            return Err(refused(cause, path).with_fix(vec![
                "have it signed with  quorate rules sign FILE --key KEY".to_owned(),
            ]));
        }
        if !review.unproven.is_empty() {
            let names = words::joined(&review.unproven, "and");
            let cause = format!(
                "a new approver must sign the file to prove that they have their key, and that is missing for {names}"
            );
            let fix = "replace any placeholder with a key that `quorate rules key` prints, and have them sign with  quorate rules sign FILE --key KEY";
            return Err(refused(cause, path).with_fix(vec![fix.to_owned()]));
        }
        review
            .warnings
            .extend(check_residency(&survey, file.policy(), path)?);
        send(connection, &mut client, &file.version, path)?;
    }
    let is_in_force = wait(connection, &mut client, groups, &file.version)?;
    Ok(Answer::done(formatted(
        output,
        &PutReport {
            review,
            is_in_force,
        },
        render,
    )))
}

/// Returns the lowest number of sites that any group's voters span. A node that does not answer counts as
/// a further site.
fn fewest_sites(survey: &Survey<'_>) -> usize {
    let sites = |voters: &[u32]| {
        let stated = || voters.iter().filter_map(|node| survey.placements.get(node));
        let sites = engine::members::count_sites(stated().map(|placement| placement.site.as_str()));
        sites + voters.len() - stated().count()
    };
    let all = Vec::from_iter(survey.target().voters.iter().map(|node| node.0));
    let groups = survey
        .group_voters
        .values()
        .filter(|_| survey.copies().is_some());
    groups
        .map(|voters| sites(&voters.wanted))
        .fold(sites(&all), usize::min)
}

/// Refuses a policy whose data residency the present members or their stores violate, and returns
/// warnings.
fn check_residency(
    survey: &Survey<'_>,
    policy: &Policy,
    path: &Path,
) -> Result<Vec<String>, Failure> {
    let (residency, mut breaches) = (&policy.residency, Vec::new());
    for (node, placement) in &survey.placements {
        if !residency.permits_node(&placement.site, placement.address) {
            let address = placement
                .address
                .map_or_else(String::new, |address| format!(" and the address {address}"));
            breaches.push(format!(
                "node {node} has the location {:?}{address}, which `sites` does not permit",
                placement.site
            ));
        }
        if residency.is_encrypted && !placement.has_keys {
            breaches.push(format!(
                "node {node} has no --keys, which `encrypted` demands"
            ));
        }
        if let Some(store) = placement
            .store
            .as_ref()
            .filter(|store| !residency.permits_store(store))
        {
            breaches.push(format!(
                "node {node} uploads to {store}, which `stores` does not list"
            ));
        }
    }
    let voters = survey.target().voters;
    let silent = Vec::from_iter(
        voters
            .iter()
            .filter(|node| !survey.placements.contains_key(&node.0)),
    );
    let (most, demanded) = (fewest_sites(survey), usize::from(policy.sites_max()));
    if most < demanded {
        breaches.push(format!(
            "a rule demands copies at {demanded} sites, and the voters' locations name only {most}"
        ));
    }
    if !breaches.is_empty() {
        let fix = "restart the nodes with the right `location`, --keys and --cold, move them with `quorate cluster members`, or change the file";
        return Err(refused(breaches.join("\n"), path).with_fix(vec![fix.to_owned()]));
    }
    let is_unchecked = *residency != Default::default() || demanded > 0;
    let unchecked = silent.iter().filter(|_| is_unchecked).map(|node| {
        format!(
            "Node {} does not answer, so its site was not checked.",
            node.0
        )
    });
    let is_tight = demanded > 1 && most == demanded;
    let tight = is_tight.then(|| format!("The voters are at exactly {demanded} sites, so the payments that need all of them wait while one is down."));
    Ok(unchecked.chain(tight).collect())
}

fn send(
    connection: &Connection,
    client: &mut Client,
    version: &Version,
    path: &Path,
) -> Result<(), Failure> {
    let reply = client.request(GroupId(0), PUT_RULES, version.encode());
    let reply = reply.map_err(|error| {
        connection
            .failure(error)
            .leaving_open("run the same command again")
    })?;
    let status = CreateResult::read_from_bytes(&reply)
        .ok()
        .and_then(|one| PutRulesStatus::from_number(one.status.get()));
    let cause = match status {
        Some(PutRulesStatus::Created | PutRulesStatus::Exists) => return Ok(()),
        Some(PutRulesStatus::NotTheNextVersion) => {
            "somebody else has put a version meanwhile".to_owned()
        }
        Some(PutRulesStatus::TooManyMarks) => format!(
            "this version and the earlier ones would name more than {MARKS_MAX} marks; use the name of an earlier one"
        ),
        status => format!(
            "the answer is {}",
            status.map_or("unknown", PutRulesStatus::name)
        ),
    };
    Err(refused(cause, path))
}

/// Waits until every group has a version, and returns whether it is in force in all of them.
fn wait(
    connection: &Connection,
    client: &mut Client,
    groups: u64,
    put: &Version,
) -> Result<bool, Failure> {
    let (version, hash) = (put.policy().version, put.hash());
    let timeout = u64::try_from(connection.timeout.as_nanos()).unwrap_or(u64::MAX);
    let (mut group, mut since, mut is_in_force) = (0, SystemClock.now(), true);
    while group < groups {
        let (state, _) =
            stored::version(client, group, 0).map_err(|error| connection.failure(error))?;
        if state.newest == version && state.newest_hash != hash {
            let cause = format!(
                "group {group} has other rules as version {version}, which group 0 has lost"
            );
            let fix = format!("put the file again as version {}", version + 1);
            let failure = Failure::new(
                &cluster::RULES_REFUSED,
                cause,
                connection.nodes.addresses_text(),
            );
            return Err(failure.with_fix(vec![fix]));
        } else if state.newest >= version {
            is_in_force &= state.in_force >= version;
            confirm(connection, client, group)?;
            (group, since) = (group + 1, SystemClock.now());
        } else if SystemClock.now().since(since) > timeout {
            let cause = format!(
                "group 0 has accepted version {version}, and group {group} does not have it yet"
            );
            let fix = "check that group with `quorate status`; the nodes carry the version there by themselves, and the same command waits again";
            return Err(Failure::new(
                &cluster::NOBODY_ANSWERS,
                cause,
                connection.nodes.addresses_text(),
            )
            .with_fix(vec![fix.to_owned()]));
        } else {
            polling::pause(POLL);
        }
    }
    Ok(is_in_force)
}

/// Commits a no-op entry in a group.
///
/// A restarted node applies an entry only if a later entry shows that it is committed. Without the no-op, a restarted
/// leader would begin to replicate its log before it has applied the new residency rule (the sites that may hold the
/// data).
fn confirm(connection: &Connection, client: &mut Client, group: u64) -> Result<(), Failure> {
    let no_limits = TableRows::default().as_bytes().to_vec();
    let reply = client.request(GroupId(group), RAISE_LIMITS, no_limits);
    let failure = |error| {
        connection
            .failure(error)
            .leaving_open("run the same command again")
    };
    reply.map(drop).map_err(failure)
}

fn render(report: &PutReport) -> String {
    let state = if report.is_in_force {
        "it is in force"
    } else {
        "it waits for its start time"
    };
    let approvers = match report.review.is_known {
        true => String::new(),
        false => format!(
            ", approved by {}",
            words::joined(&report.review.signed_by, "and")
        ),
    };
    format!(
        "{}\nEvery group has version {}{approvers}, and {state}.\n",
        report.review.changes(),
        report.review.version
    )
}
