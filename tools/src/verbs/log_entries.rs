//! `quorate debug log` prints the log entries of a group from any index on, whether they are in the
//! nodes' logs, in sealed segments or in the object store.

use std::time::Duration;

use clap::Args;
use engine::GroupId;
use engine::log_reader::{LogEntry, LogReadError};
use serde::Serialize;

use crate::answer::{Answer, SCHEMA_VERSION, formatted};
use crate::catalogue::cluster;
use crate::choices::Output;
use crate::failure::Failure;
use crate::nodes::Nodes;
use crate::quantity::parse_positive_duration;

const EXAMPLES: &str = "\
Examples:
  quorate debug log --cluster 7 --addresses 10.0.0.1:4000,10.0.0.2:4000,10.0.0.3:4000 --group 0
  quorate debug log --cluster 1 --addresses 127.0.0.1:4000 --group 3 --index 120000 --count 50 --output json

Entries that no longer exist are shown as gaps. A node archives old entries only if it was \
started with --log-archive-max or --cold.";

/// Flags of `quorate debug log`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) nodes: Nodes,

    /// The group whose log to read
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) group: u64,

    /// Index of the first entry
    #[arg(long, value_name = "INDEX", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) index: u64,

    /// Maximum number of entries
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub(crate) count: u64,

    /// How long to wait for an answer
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_positive_duration)]
    pub(crate) timeout: Duration,
}

#[derive(Serialize)]
struct EntriesReport {
    schema_version: u32,
    group: u64,
    entries: Vec<EntryLine>,
    gaps: Vec<Gap>,
    /// The index at which to continue reading.
    next: u64,
    /// The index of the group's last applied entry.
    applied: u64,
}

#[derive(Serialize)]
struct EntryLine {
    index: u64,
    term: u64,
    time_ns: u64,
    kind: &'static str,
    operation: u8,
    /// The name of the request's caller. A group records callers only once it has compliance rules.
    #[serde(skip_serializing_if = "Option::is_none")]
    caller: Option<String>,
    client: String,
    number: u64,
    bytes: usize,
    blake3: String,
}

#[derive(Serialize)]
struct Gap {
    first: u64,
    last: u64,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let mut client = arguments.nodes.client_of_any(arguments.timeout)?;
    let mut report = EntriesReport {
        schema_version: SCHEMA_VERSION,
        group: arguments.group,
        entries: Vec::new(),
        gaps: Vec::new(),
        next: arguments.index,
        applied: 0,
    };
    while (report.entries.len() as u64) < arguments.count {
        let reply = client.history(GroupId(arguments.group), report.next);
        let reply = reply.map_err(|error| failure(arguments, &error))?;
        report.applied = reply.applied;
        if reply.entries.is_empty() && reply.next > report.next {
            let (first, last) = (report.next, reply.next - 1);
            report.gaps.push(Gap { first, last });
        }
        if reply.next == report.next || report.next > reply.applied {
            break;
        }
        report.next = reply.next;
        report.entries.extend(reply.entries.iter().map(line));
    }
    let most = usize::try_from(arguments.count).unwrap_or(usize::MAX);
    if let Some(beyond) = report.entries.get(most) {
        report.next = beyond.index;
        report.entries.truncate(most);
    }
    Ok(Answer::done(formatted(output, &report, render)))
}

fn failure(arguments: &Arguments, error: &LogReadError) -> Failure {
    let location = format!("group {}", arguments.group);
    let cause = match error {
        LogReadError::Client(source) => {
            format!("{source}; a peer may still have what is lost here")
        }
        other => other.to_string(),
    };
    Failure::new(&cluster::NO_HISTORY, cause, location)
}

fn line(entry: &LogEntry) -> EntryLine {
    let (caller, operation, _) = machine::caller::split(entry.operation, &entry.payload);
    EntryLine {
        index: entry.index,
        term: entry.term,
        time_ns: entry.time,
        kind: match entry.kind {
            engine::log_reader::EntryKind::Command => "command",
            engine::log_reader::EntryKind::Empty => "empty",
            engine::log_reader::EntryKind::Configuration => "configuration",
            engine::log_reader::EntryKind::Receipt => "receipt",
        },
        operation,
        caller: caller.map(|caller| caller.to_string()),
        client: format!("{:032x}", entry.client),
        number: entry.number,
        bytes: entry.payload.len(),
        blake3: cold::name::ContentHash::of(&entry.payload).to_string(),
    }
}

fn render(report: &EntriesReport) -> String {
    let mut lines: Vec<String> = report
        .gaps
        .iter()
        .map(|gap| format!("entries {} to {} no longer exist", gap.first, gap.last))
        .collect();
    lines.extend(report.entries.iter().map(|line| {
        format!(
            "{:>12}  term {:<6} {:<13} operation {:<3} {:>8} bytes  {}{}",
            line.index,
            line.term,
            line.kind,
            line.operation,
            line.bytes,
            &line.blake3[..16],
            line.caller
                .as_ref()
                .map_or_else(String::new, |caller| format!("  {caller}"))
        )
    }));
    lines.push(format!(
        "group {}: {} entries, the last is {}; next {}",
        report.group,
        report.entries.len(),
        report.applied,
        report.next
    ));
    lines.join("\n") + "\n"
}
