//! `quorate payments trace` follows one payment through its groups and regions, and the group that
//! decides whether it commits.
//!
//! Every group records when it reserved its part of the payment, and when that part was posted, voided
//! or refused. The command finds the transaction's number in one group, and then queries all groups of
//! all given clusters.

use std::time::Duration;

use admin::words::count;
use clap::Args;
use engine::GroupId;
use engine::client::Client;
use ledger::instruction::operation::TRACE_PAYMENT;
use ledger::payment::PaymentTrace;
use ledger::status::CreateTransferStatus;
use ledger::transaction::State;
use serde::Serialize;
use transaction::address;
use zerocopy::FromBytes;

use crate::answer::{Answer, SCHEMA_VERSION, formatted};
use crate::catalogue::usage;
use crate::choices::Output;
use crate::failure::Failure;
use crate::instants::display_instant;
use crate::nodes::regions::{self, parse_named};
use crate::quantity::parse_positive_duration;
use crate::table::columns;

const EXAMPLES: &str = "\
Examples:
  quorate payments trace 4711 --region de=127.0.0.1:4001 --region us=127.0.0.1:4101
  quorate payments trace 4711 --region de=/etc/quorate/node.toml --region north=north.bank.example:4000 --tls north=north/operator-ops

Each time comes from the clock of its own cluster. A payment that has failed keeps no ids of \
transfers, so only its transaction number finds it. The exit code is 3 if no group knows the id.";

/// Flags of `quorate payments trace`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The id of a posted or open transfer of the payment, or the number of its transaction
    #[arg(value_name = "ID", value_parser = crate::verbs::books::parse_number)]
    id: u128,

    /// Name of a region or decision cluster with the address of one of its nodes (the port of core 0),
    /// or with the settings file of a node on this machine
    #[arg(long, value_name = "NAME=HOST:PORT|FILE", value_parser = parse_named, required = true)]
    region: Vec<(String, String)>,

    /// Name of a region with the folder of any certificate for its cluster
    #[arg(long, value_name = "NAME=DIR", value_parser = parse_named)]
    tls: Vec<(String, String)>,

    /// How long to wait for a group's answer
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parse_positive_duration)]
    timeout: Duration,
}

#[derive(Default, Serialize)]
struct TraceReport {
    schema_version: u32,
    /// The transaction's number, or `None` if no group that was queried knows the id.
    transaction: Option<String>,
    /// The steps in the order of their times.
    steps: Vec<TraceStep>,
    /// The clusters that the payment names, but for which no address was given.
    clusters_not_asked: Vec<u32>,
    /// The regions that have not answered, each with the error.
    unanswered: Vec<String>,
}

#[derive(Serialize)]
struct TraceStep {
    #[serde(skip)]
    timestamp: u64,
    time: String,
    /// The time since the first step.
    after_ms: f64,
    region: String,
    group: u64,
    /// One of `reserved`, `posted`, `voided` and `refused`.
    step: &'static str,
    transfers: u32,
    decides: bool,
    status: Option<&'static str>,
    is_open: bool,
}

/// A cluster that has answered so far.
struct Region {
    name: String,
    client: Client,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let mut report = TraceReport {
        schema_version: SCHEMA_VERSION,
        ..TraceReport::default()
    };
    let mut regions = connect(arguments, &mut report.unanswered)?;
    let named = query_groups(&mut regions, arguments.id, &mut report.unanswered);
    if let Some(number) = named.first().map(|(_, _, trace)| trace.part.number.get()) {
        report.transaction = Some(number.to_string());
        for (name, own, trace) in query_groups(&mut regions, number, &mut report.unanswered) {
            report.steps.extend(steps(&name, own, &trace));
            let part = trace.part;
            let others =
                [part.decider, part.gate, part.partner].map(|group| address::cluster(group.get()));
            report.clusters_not_asked.extend(others);
        }
    }
    let is_queried = |cluster: u32| {
        regions
            .iter()
            .any(|one| one.client.layout().cluster as u32 == cluster)
    };
    report
        .clusters_not_asked
        .retain(|cluster| *cluster != 0 && !is_queried(*cluster));
    report.clusters_not_asked.sort_unstable();
    report.clusters_not_asked.dedup();
    report.steps.sort_by_key(|step| step.timestamp);
    let first = report.steps.first().map_or(0, |step| step.timestamp);
    for step in &mut report.steps {
        step.after_ms = ((step.timestamp - first) / 1_000) as f64 / 1_000.0;
    }
    Ok(Answer::looked(
        formatted(output, &report, render),
        report.transaction.is_some(),
    ))
}

/// Connects to the regions. An unreachable region is noted but is not an error, because traces are needed most during
/// outages.
fn connect(arguments: &Arguments, unanswered: &mut Vec<String>) -> Result<Vec<Region>, Failure> {
    let mut names: Vec<&String> = Vec::new();
    for (name, _) in &arguments.region {
        names.extend(Some(name).filter(|name| !names.contains(name)));
    }
    if let Some((name, _)) = arguments
        .tls
        .iter()
        .find(|(name, _)| !names.contains(&name))
    {
        let failure = Failure::new(
            &usage::CONFIGURATION,
            format!("region {name} has no address"),
            "--tls",
        );
        return Err(failure.with_fix(vec![format!("add  --region {name}=HOST:PORT")]));
    }
    let (mut all, mut failure) = (Vec::new(), None);
    for name in names.into_iter().cloned() {
        let (nodes, _) = regions::nodes_of(&arguments.region, &arguments.tls, &name, None)?;
        match nodes.client(arguments.timeout) {
            Ok(client) => all.push(Region { name, client }),
            Err(error) => {
                unanswered.push(format!("{name}: {}", error.evidence()));
                failure = Some(error);
            }
        }
    }
    failure.filter(|_| all.is_empty()).map_or(Ok(all), Err)
}

/// Queries every group for an id, and returns each part of the payment with its region and its group's address.
fn query_groups(
    regions: &mut Vec<Region>,
    id: u128,
    unanswered: &mut Vec<String>,
) -> Vec<(String, u64, PaymentTrace)> {
    let mut found = Vec::new();
    regions.retain_mut(|Region { name, client }| {
        let (cluster, groups) = match client.directory() {
            Ok(directory) => (client.layout().cluster as u32, directory.groups()),
            Err(error) => {
                unanswered.push(format!("{name}, group 0: {error}"));
                return false;
            }
        };
        let queried = (0..groups).try_for_each(|group| {
            let reply = client.request(GroupId(group), TRACE_PAYMENT, id.to_le_bytes().to_vec());
            let reply = reply.map_err(|error| format!("{name}, group {group}: {error}"))?;
            let trace = PaymentTrace::read_from_bytes(&reply).ok();
            found.extend(
                trace.map(|trace| (name.clone(), address::of(cluster.into(), group), trace)),
            );
            Ok(())
        });
        queried.map_err(|error| unanswered.push(error)).is_ok()
    });
    found
}

/// Returns the steps that one group has taken so far: the reservation of its part, and then the post,
/// void or refusal.
fn steps(region: &str, own: u64, trace: &PaymentTrace) -> impl Iterator<Item = TraceStep> {
    let (part, group) = (trace.part, address::group(own));
    let end = [
        (State::Posted, "posted"),
        (State::Void, "voided"),
        (State::Refused, "refused"),
    ];
    let end = end
        .into_iter()
        .find_map(|(state, word)| part.is(state).then_some(word));
    let step = |step, timestamp: u64, status: u32| TraceStep {
        timestamp,
        time: display_instant(timestamp),
        after_ms: 0.0,
        region: region.to_owned(),
        group,
        step,
        transfers: part.events.get(),
        decides: part.events > 0 && [own, group].contains(&part.decider.get()),
        status: CreateTransferStatus::from_number(status)
            .filter(|_| status != 0)
            .map(|it| it.name()),
        is_open: end.is_none(),
    };
    let reserved = step("reserved", trace.reserved_at.get(), 0);
    let ended = end.map(|word| step(word, part.timestamp.get(), trace.status.get()));
    [reserved]
        .into_iter()
        .chain(ended)
        .filter(|step| step.timestamp > 0)
}

fn render(report: &TraceReport) -> String {
    let mut rows = vec![["time", "after", "region", "group", "step"].map(str::to_owned)];
    for one in &report.steps {
        let mut text = match (one.step, one.decides) {
            ("reserved", _) => format!("reserved {}", count(one.transfers.into(), "transfer")),
            (word, true) => format!("decided: {word}"),
            (word, false) => word.to_owned(),
        };
        text.extend(one.status.map(|status| format!(", because of {status}")));
        text.extend(one.is_open.then_some(", and is still open"));
        let after = format!("{:.1} ms", one.after_ms);
        rows.push([
            one.time.clone(),
            after,
            one.region.clone(),
            one.group.to_string(),
            text,
        ]);
    }
    let mut text = match &report.transaction {
        Some(number) => format!("transaction {number}\n\n{}", columns(&rows)),
        None => "no transaction over several groups has this number, or a posted or open transfer with this id\n".to_owned(),
    };
    for cluster in &report.clusters_not_asked {
        text += &format!("cluster {cluster} has a part too; name it with --region\n");
    }
    for error in &report.unanswered {
        text += &(admin::words::printable(&format!("no answer from {error}")) + "\n");
    }
    text
}
