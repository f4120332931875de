//! `quorate debug busiest` shows the accounts, clients, ledgers and operations with the most events.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use admin::words::printable;
use clap::Args;
use engine::monitor::BusiestReport;
use net::inspect::Topic;

use super::cores::Answers;
use super::names::OperationNames;
use crate::answer::Answer;
use crate::choices::Output;
use crate::failure::Failure;
use crate::nodes::{Nodes, QueryError};
use crate::quantity::parse_positive_duration;
use crate::table::{Cell, Table, document};
use crate::verbs::status::roll_call::MemberPoll;

const EXAMPLES: &str = "\
Examples:
  quorate debug busiest --config node.toml
  quorate debug busiest --addresses 10.0.0.1:4000 --tls tls/auditor-anna --limit 50 --output json

An event is one element of a request, such as a transfer or the id in a lookup. The figures cover \
the last 10 to 20 seconds. Under a heavy load those of accounts, clients and ledgers are estimated \
from a sample. With TLS the command needs the certificate of an auditor or of a node. The exit \
code is 3 if a node does not answer.";

/// Flags of `quorate debug busiest`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Arguments {
    #[command(flatten)]
    nodes: Nodes,

    /// The most rows of each table, up to 100
    #[arg(long, value_name = "N", default_value = "10", value_parser = clap::value_parser!(u8).range(1..=100))]
    limit: u8,

    /// How long to wait for a node's answer
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = parse_positive_duration)]
    timeout: Duration,
}

/// The sums of one account, client, ledger or operation over all cores.
#[derive(Clone, Copy, Default)]
struct Sums {
    calls: u64,
    events: u64,
    /// The sum of the cores' rates. It cannot be derived from the total count, because the cores have run for different
    /// times.
    per_second: f64,
}

/// Returns the `limit` names with the most events per second. `list` returns a core's names, each with its
/// numbers of calls and of events.
fn rank(
    cores: &[BusiestReport],
    limit: u8,
    list: impl Fn(&BusiestReport) -> Vec<(String, [u64; 2])>,
) -> impl Iterator<Item = (String, Sums)> {
    let mut all = BTreeMap::<String, Sums>::new();
    for core in cores {
        for (name, [calls, events]) in list(core) {
            let sums = all.entry(name).or_default();
            sums.calls = sums.calls.saturating_add(calls);
            sums.events = sums.events.saturating_add(events);
            sums.per_second += events as f64 * 1e9 / core.covered_ns.max(1) as f64;
        }
    }
    let mut all = Vec::from_iter(all);
    all.sort_by(|one, other| other.1.per_second.total_cmp(&one.1.per_second));
    all.into_iter().take(limit.into())
}

fn tables(
    cores: &[BusiestReport],
    limit: u8,
    names: &OperationNames,
) -> Vec<(&'static str, Table)> {
    type List = fn(&BusiestReport) -> &[(String, u64)];
    let rate = |sums: Sums| Cell::of(sums.per_second.round() as u64);
    let sampled = |columns, list: List, cell: fn(String) -> Cell| {
        let mut table = Table::new(columns);
        let list = |core: &BusiestReport| {
            Vec::from_iter((list(core).iter()).map(|(name, events)| (name.clone(), [0, *events])))
        };
        for (name, sums) in rank(cores, limit, list) {
            table.push([cell(name), Cell::of(sums.events), rate(sums)]);
        }
        table
    };
    let number = |name: String| name.parse().map_or(Cell::Text(name), Cell::Number);
    let named = |core: &BusiestReport| {
        let name = |number: u8| names.name_of(number).unwrap_or_else(|| number.to_string());
        Vec::from_iter((core.operations.iter()).map(|(number, counts)| (name(*number), *counts)))
    };
    let mut operations = Table::new(&["operation", "calls", "events", "per_second"]);
    for (name, sums) in rank(cores, limit, named) {
        let (calls, events) = (Cell::of(sums.calls), Cell::of(sums.events));
        operations.push([Cell::Text(name), calls, events, rate(sums)]);
    }
    const ACCOUNT: &[&str] = &["account", "events", "per_second"];
    const CLIENT: &[&str] = &["client", "events", "per_second"];
    const LEDGER: &[&str] = &["ledger", "events", "per_second"];
    let mut all = vec![
        ("accounts", sampled(ACCOUNT, |core| &core.accounts, number)),
        ("clients", sampled(CLIENT, |core| &core.clients, Cell::Text)),
        ("ledgers", sampled(LEDGER, |core| &core.ledgers, number)),
        ("operations", operations),
    ];
    all.retain(|(name, _)| names.are_of_ledger() || !["accounts", "ledgers"].contains(name));
    all
}

pub(super) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let (contact, poll) = (arguments.nodes.contact()?, &mut MemberPoll::default());
    let answers = Answers::take(contact, poll, arguments.timeout, |core| {
        let report = core.inspect(Topic::Busiest, 0)?;
        serde_json::from_slice::<BusiestReport>(&report).map_err(|_| QueryError::Report)
    });
    let Answers { nodes, silent } = answers.some()?;
    let cores = Vec::from_iter(nodes.into_iter().flat_map(|(_, cores)| cores));
    let names = OperationNames::fetch(&arguments.nodes, arguments.timeout);
    let tables = tables(&cores, arguments.limit, &names);
    let text = match output {
        Output::Json => {
            let mut missing = Table::new(&["address", "cause"]);
            for (host, why) in &silent {
                missing.push([host.to_string(), why.to_string()].map(Cell::Text));
            }
            let all = tables.iter().map(|(name, table)| (*name, table));
            document(&Vec::from_iter(all.chain([("silent", &missing)])))
        }
        Output::Text => {
            let covered_ns = cores.iter().map(|core| core.covered_ns).max().unwrap_or(0);
            let mut text = format!("The busiest of the last {:.0} s\n", covered_ns as f64 / 1e9);
            for (host, why) in &silent {
                _ = writeln!(
                    text,
                    "  ! {}",
                    printable(&format!("{host} is missing: {why}"))
                );
            }
            for (name, table) in &tables {
                _ = match table.len() {
                    0 => writeln!(text, "\nnone of the {name} stands out"),
                    _ => write!(text, "\n{}", table.to_text()),
                };
            }
            text
        }
    };
    Ok(Answer::looked(text, silent.is_empty()))
}
