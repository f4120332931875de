//! `quorate cluster split` and `quorate cluster assign` give ledgers to another group.
//!
//! A command only proposes the next version of the *directory*, which maps ledgers to groups, and waits
//! while the nodes carry the change out.

mod dry_run;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use clap::Args;
use engine::clock::SystemClock;
use engine::region::bank::Bank;
use engine::{Client, ClientError, GroupId};
use ledger::directory::{Directory, LEDGERS_MAX, Listing, Reassignment, Step, StepStatus};
use ledger::instruction::operation::{GET_PARTNER_PAYMENTS, PROPOSE_REASSIGNMENT};
use serde::Serialize;

use crate::answer::{Answer, SCHEMA_VERSION, formatted};
use crate::catalogue::cluster;
use crate::choices::Output;
use crate::client::unanswered;
use crate::failure::Failure;
use crate::membership_change::Survey;
use crate::nodes::Nodes;
use crate::polling;
use crate::quantity::parse_positive_duration;

const SPLIT_EXAMPLES: &str = "\
Examples:
  quorate cluster split --addresses 10.0.0.1:4000 --ledgers 840,978 --dry-run
  quorate cluster split --addresses 10.0.0.1:4000 --ledgers 1000..1999

A split cannot be undone. The new group begins on the nodes of the old one, and \
`quorate cluster rebalance` moves it. The command can safely be interrupted and run again.";

const ASSIGN_EXAMPLES: &str = "\
Examples:
  quorate cluster assign --addresses 10.0.0.1:4000
  quorate cluster assign --addresses 10.0.0.1:4000 --ledgers 756 --group 2";

const REPORT_TIMEOUT: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(20);

/// The default time for which a command waits.
pub(super) const TIMEOUT: Duration = Duration::from_secs(300);

/// Flags of `quorate cluster split`.
#[derive(Clone, Debug, Args)]
#[command(after_help = SPLIT_EXAMPLES)]
pub(crate) struct SplitArguments {
    #[command(flatten)]
    nodes: Nodes,

    /// Ledgers of one group, as numbers or as ranges that include both ends
    #[arg(long, required = true, value_name = "LEDGERS", value_delimiter = ',', value_parser = parse_ledgers)]
    ledgers: Vec<RangeInclusive<u32>>,

    /// Only check whether the split is possible, and say what it would do
    #[arg(long)]
    dry_run: bool,

    /// How long to wait for the new group [default: 5m]
    #[arg(long, value_name = "TIME", value_parser = parse_positive_duration)]
    timeout: Option<Duration>,
}

/// Flags of `quorate cluster assign`.
#[derive(Clone, Debug, Args)]
#[command(after_help = ASSIGN_EXAMPLES)]
pub(crate) struct AssignArguments {
    #[command(flatten)]
    nodes: Nodes,

    /// Ledgers of one group that have no accounts yet, as numbers or as ranges that include both ends
    #[arg(long, requires = "group", value_name = "LEDGERS", value_delimiter = ',', value_parser = parse_ledgers)]
    ledgers: Vec<RangeInclusive<u32>>,

    /// Group that shall have these ledgers
    #[arg(long, requires = "ledgers", value_name = "N")]
    group: Option<u64>,

    /// How long to wait for the groups
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_positive_duration)]
    timeout: Duration,
}

fn parse_ledgers(text: &str) -> Result<RangeInclusive<u32>, &'static str> {
    let (first, last) = text.split_once("..").unwrap_or((text, text));
    match [first, last].map(|one| one.trim().parse()) {
        [Ok(first @ 1..), Ok(last)] if first <= last => Ok(first..=last),
        _ => {
            Err("expected a ledger from 1 to 4294967295, or an ascending range such as 1000..1999")
        }
    }
}

/// Lists the ledgers in these ranges. The list is cut off one ledger above the directory's limit, so that an overlong
/// list is still refused.
fn listed(ranges: &[RangeInclusive<u32>]) -> Vec<u32> {
    let (mut ledgers, mut ranges) = (Vec::<u32>::new(), ranges.to_vec());
    ranges.sort_by_key(|range| *range.start());
    for range in ranges {
        let (last, room) = (ledgers.last().copied(), LEDGERS_MAX + 1 - ledgers.len());
        ledgers.extend(range.filter(|one| Some(*one) > last).take(room));
    }
    ledgers
}

/// Formats a sorted list of ledgers in the syntax of `--ledgers`.
pub(super) fn ledgers_text(ledgers: &[u32]) -> String {
    let runs = ledgers.chunk_by(|one, next| one + 1 == *next);
    let text = |run: &[u32]| match run {
        [first, .., last] => format!("{first}..{last}"),
        _ => run[0].to_string(),
    };
    Vec::from_iter(runs.map(text)).join(",")
}

pub(crate) fn split(arguments: &SplitArguments, output: Output) -> Result<Answer, Failure> {
    let timeout = arguments.timeout.unwrap_or(TIMEOUT);
    if arguments.dry_run {
        return dry_run::split(arguments, timeout, output);
    }
    Ok(answer(
        &reassign(&arguments.nodes, &listed(&arguments.ledgers), None, timeout)?,
        output,
    ))
}

pub(crate) fn assign(arguments: &AssignArguments, output: Output) -> Result<Answer, Failure> {
    let (nodes, timeout) = (&arguments.nodes, arguments.timeout);
    let listing = match arguments.group {
        None => listing(nodes, &mut nodes.client(timeout)?)?,
        to => reassign(nodes, &listed(&arguments.ledgers), to, timeout)?,
    };
    Ok(answer(&listing, output))
}

fn listing(nodes: &Nodes, client: &mut Client) -> Result<Listing, Failure> {
    client
        .listing()
        .map_err(|error| unanswered(&error, nodes.addresses_text()))
}

/// Waits until a node has made a fresh lookup of the settlement accounts that the map of regions names, and returns
/// that node's view of the bank.
fn fresh_view(nodes: &Nodes) -> Result<Option<Bank>, Failure> {
    let (began, mut first) = (SystemClock.now(), BTreeMap::new());
    while Duration::from_nanos(SystemClock.now().since(began)) < REPORT_TIMEOUT {
        let bank = super::status::bank::fetch(nodes, REPORT_TIMEOUT)?;
        let mut own = bank
            .iter()
            .filter_map(|bank| bank.region(&bank.seen_from))
            .flat_map(|region| &region.nodes);
        // The count of lookups must rise by three: the first report may be one lookup behind, and a second lookup may
        // already have been under way.
        if own.any(|one| {
            one.settlement_lookups > *first.entry(one.node).or_insert(one.settlement_lookups) + 2
        }) {
            return Ok(bank);
        }
        polling::pause(10 * PAUSE);
    }
    Ok(None)
}

/// Returns whether one of the cluster's original groups has posted a payment with another region. Groups that were
/// split off cannot receive such a payment.
fn has_paid_with_regions(nodes: &Nodes, timeout: Duration) -> Result<bool, Failure> {
    let mut client = nodes.client(timeout)?;
    for group in 0..client.layout().groups {
        match client.request(GroupId(group), GET_PARTNER_PAYMENTS, Vec::new()) {
            Ok(payments) if !payments.is_empty() => return Ok(true),
            // The cluster's format level may be too low for this read.
            Ok(_) | Err(ClientError::Refused(_)) => {}
            Err(error) => {
                return Err(unanswered(
                    &error,
                    format!("group {group} at {}", nodes.addresses_text()),
                ));
            }
        }
    }
    Ok(false)
}

/// Returns the ledgers that must stay in their groups, because other regions settle in them.
pub(super) fn settlement_ledgers(
    nodes: &Nodes,
    survey: &Survey<'_>,
    timeout: Duration,
) -> Result<BTreeSet<u32>, Failure> {
    let mut ledgers = BTreeSet::new();
    let refused = |cause: &str| survey.failure(&cluster::REASSIGNMENT_REFUSED, cause);
    if !survey.is_region {
        return match has_paid_with_regions(nodes, timeout)? {
            true => Err(refused(
                "the cluster has payments with other regions, and only the map says which ledgers must stay for them; start the nodes with --map",
            )),
            false => Ok(ledgers),
        };
    }
    let bank = fresh_view(nodes)?.ok_or_else(|| {
        refused("the nodes have no recent reports of the regions; see `quorate status --bank`")
    })?;
    for region in &bank.regions {
        // A payment to a region that is down would make the split wait.
        let reports = Option::<Vec<_>>::from_iter(
            region
                .nodes
                .iter()
                .map(|node| node.settlement_ledgers.as_deref()),
        );
        let Some(reports) = reports.filter(|all| !all.is_empty() && !region.health.is_down())
        else {
            return Err(refused(&format!(
                "region {} is down or is starting; `quorate status --bank` shows which",
                region.name
            )));
        };
        if region.name == bank.seen_from {
            if region.decides {
                return Err(refused("a decision cluster has no ledgers to move"));
            }
            ledgers.extend(reports.concat());
        }
    }
    Ok(ledgers)
}

/// Describes a group that has no leader, or whose members are being changed.
fn open_change(survey: &Survey<'_>) -> Option<String> {
    let target = survey.target();
    let first = survey.open(&target).into_iter().next();
    first
        .filter(|_| target.number > 0)
        .map(|one| one.to_string())
}

/// Surveys the cluster, after a short wait for the elections that follow a restart.
fn settled_survey(nodes: &Nodes, timeout: Duration) -> Result<Survey<'_>, Failure> {
    const ELECTION: Duration = Duration::from_secs(5);
    let began = SystemClock.now();
    loop {
        let survey = Survey::take(nodes)?;
        let waited = Duration::from_nanos(SystemClock.now().since(began));
        if open_change(&survey).is_none() || waited >= timeout.min(ELECTION) {
            return Ok(survey);
        }
        polling::pause(PAUSE);
    }
}

/// Returns the next version of the directory, or the reason why it cannot be proposed.
fn next_version(
    nodes: &Nodes,
    survey: &Survey<'_>,
    directory: &Directory,
    ledgers: &[u32],
    to: Option<u64>,
    timeout: Duration,
) -> Result<Directory, Failure> {
    let refused = |cause: String| survey.failure(&cluster::REASSIGNMENT_REFUSED, cause);
    if let Some(open) = open_change(survey) {
        return Err(refused(format!(
            "a change of the members is under way, or a group has no leader ({open}); wait for it, or run its command again if that was interrupted"
        )));
    }
    let elsewhere = Vec::from_iter(
        ledgers
            .iter()
            .copied()
            .filter(|one| Some(directory.group_of(*one)) != to),
    );
    let staying = settlement_ledgers(nodes, survey, timeout)?;
    if let Some(ledger) = elsewhere.iter().find(|one| staying.contains(one)) {
        return Err(refused(format!(
            "the map names an account of ledger {ledger}, which other regions could not find in another group; split the group's other ledgers off instead"
        )));
    }
    directory
        .with(&elsewhere, to)
        .map_err(|flaw| refused(flaw.to_string()))
}

/// Gives a sorted list of ledgers to the group `to`, or to a new group, unless the ledgers are there already.
pub(super) fn reassign(
    nodes: &Nodes,
    ledgers: &[u32],
    to: Option<u64>,
    timeout: Duration,
) -> Result<Listing, Failure> {
    let survey = settled_survey(nodes, timeout)?;
    let refused = |cause: &str| survey.failure(&cluster::REASSIGNMENT_REFUSED, cause);
    let (mut client, began, mut accepted) = (nodes.client(timeout)?, SystemClock.now(), None);
    loop {
        let unfinished =
            |one: Pending| survey.failure(&cluster::REASSIGNMENT_UNFINISHED, one.to_string());
        let listing = listing(nodes, &mut client).map_err(|failure| {
            accepted
                .as_ref()
                .and_then(Pending::of)
                .map_or(failure, unfinished)
        })?;
        let directory = &listing.published;
        if is_done(directory, ledgers, to)
            || accepted.as_ref().is_some_and(|next| directory.has(next))
        {
            return Ok(listing);
        }
        if listing.proposed.is_none() {
            if accepted.is_some() {
                return Err(refused(
                    "one of the ledgers has accounts, and only `quorate cluster split` moves those",
                ));
            }
            let next = next_version(nodes, &survey, directory, ledgers, to, timeout)?;
            let reply = client.request(
                GroupId(0),
                PROPOSE_REASSIGNMENT,
                next.encode(Step::Propose as u8),
            );
            match StepStatus::decode(
                &reply.map_err(|error| unanswered(&error, nodes.addresses_text()))?,
            ) {
                Some((StepStatus::Done, _)) => accepted = Some(next),
                Some((StepStatus::PartsTotal, _)) => {
                    return Err(refused(
                        "a rule keeps a total for each owner over these ledgers and others, and one group must have them all; `quorate rules show` lists them",
                    ));
                }
                _ => {}
            }
        }
        if Duration::from_nanos(SystemClock.now().since(began)) >= timeout {
            let pending = accepted.or(listing.proposed).as_ref().and_then(Pending::of);
            let cause =
                pending.map_or("another command was faster".to_owned(), |it| it.to_string());
            return Err(survey.failure(&cluster::REASSIGNMENT_UNFINISHED, cause));
        }
        polling::pause(PAUSE);
    }
}

fn is_done(directory: &Directory, ledgers: &[u32], to: Option<u64>) -> bool {
    let group = directory.group_of(ledgers[0]);
    match to {
        Some(to) => ledgers.iter().all(|one| directory.group_of(*one) == to),
        // Further ledgers may have been assigned to the new group, or split off it, since it was made.
        None => {
            let is_it =
                |one: &Reassignment| one.is_split && one.to == group && one.ledgers == ledgers;
            let are_together = ledgers.iter().all(|one| directory.group_of(*one) == group);
            are_together && directory.reassignments().iter().any(is_it)
                || group >= directory.founding_groups() && directory.reassigned_to(group) == ledgers
        }
    }
}

#[derive(Serialize)]
struct DirectoryReport {
    schema_version: u32,
    groups: u64,
    founding_groups: u64,
    reassigned: Vec<GroupLedgers>,
    pending: Option<Pending>,
}

#[derive(Serialize)]
struct GroupLedgers {
    group: u64,
    ledgers: Vec<u32>,
}

/// The reassignment that the nodes are carrying out.
#[derive(Serialize)]
struct Pending {
    from: u64,
    to: u64,
    ledgers: Vec<u32>,
}

impl Pending {
    fn of(proposed: &Directory) -> Option<Self> {
        let last = proposed.reassignments().last()?;
        Some(Self {
            from: last.from,
            to: last.to,
            ledgers: last.ledgers.clone(),
        })
    }
}

impl fmt::Display for Pending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "group {} is giving the ledgers {} to group {}",
            self.from,
            ledgers_text(&self.ledgers),
            self.to
        )
    }
}

fn answer(listing: &Listing, output: Output) -> Answer {
    let directory = &listing.published;
    let all = (0..directory.groups()).map(|group| GroupLedgers {
        group,
        ledgers: directory.reassigned_to(group),
    });
    let report = DirectoryReport {
        schema_version: SCHEMA_VERSION,
        groups: directory.groups(),
        founding_groups: directory.founding_groups(),
        reassigned: all.filter(|one| !one.ledgers.is_empty()).collect(),
        pending: listing.proposed.as_ref().and_then(Pending::of),
    };
    Answer::done(formatted(output, &report, ToString::to_string))
}

impl fmt::Display for DirectoryReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for one in &self.reassigned {
            writeln!(f, "group {}: {}", one.group, ledgers_text(&one.ledgers))?;
        }
        let subject = if self.reassigned.is_empty() {
            "Every ledger"
        } else {
            "Every other ledger"
        };
        match self.founding_groups {
            1 => writeln!(f, "{subject} is in group 0.")?,
            groups => writeln!(
                f,
                "{subject} is in the group of its remainder when divided by {groups}."
            )?,
        }
        self.pending
            .iter()
            .try_for_each(|pending| writeln!(f, "At present, {pending}."))
    }
}

#[test]
fn ledgers_are_read_as_they_are_written_and_huge_ranges_are_cut_short() {
    let read = |text: &str| {
        text.split(',')
            .map(parse_ledgers)
            .collect::<Result<Vec<_>, _>>()
            .map(|all| listed(&all))
    };
    assert_eq!(
        ledgers_text(&read("9, 3..5,4..6,4294967295,9").expect("valid")),
        "3..6,9,4294967295"
    );
    assert_eq!(
        read("1..4294967295,7").map(|all| all.len()),
        Ok(LEDGERS_MAX + 1)
    );
    assert!(
        ["", "0", "5..3", "1..", "a", "4294967296"]
            .iter()
            .all(|text| read(text).is_err())
    );
}
