//! `quorate backup accept-loss` shows which old rows are missing from every node and object store,
//! and accepts their loss.

use std::fmt::Write;
use std::time::Duration;

use clap::Args;
use engine::GroupId;
use engine::client::{Client, ClientError};
use engine::clock::SystemClock;
use ledger::instruction::operation::{ACCEPT_LOSS, GET_LOST_ROWS};
use ledger::lost_rows::{LossReport, LostRows};
use machine::old_history::INDEX_FILES;
use net::request::Status;
use serde::Serialize;
use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, IntoBytes};

use crate::answer::{Answer, SCHEMA_VERSION, to_json};
use crate::catalogue::cold;
use crate::choices::Output;
use crate::failure::Failure;
use crate::instants::display_instant;
use crate::nodes::Nodes;
use crate::polling;
use crate::quantity::parse_positive_duration;

const EXAMPLES: &str = "\
Examples:
  quorate backup accept-loss --cluster 1 --addresses 127.0.0.1:4000
  quorate backup accept-loss --cluster 1 --addresses 127.0.0.1:4000 --rows 65536

Without --rows the command changes nothing, and its exit code is 3 if rows are lost. An accepted loss \
cannot be taken back, so look for copies of the store and for its keys first.";

/// The consequences of accepting a loss. The command shows them both before and after the acceptance.
const RISKS: &str = "\
Balances stay as they are. Without these rows:
  - A lookup of one of their ids finds nothing. From level 7 on, a transfer that is sent again gets outcome_lost
    if the ledger recognises its id, and so does a post or a void of a pending transfer whose end is lost.
  - The names, descriptions and metadata in them are gone, also those of accounts.
  - Statements, past balances, queries and changes that could need a lost row get no answer.
    Limit them to the times before or after.
";

/// The further consequence for rows whose index is lost too.
const WITHOUT_INDEX: &str = "  Their index is lost too, so a transfer with a random id or a name is PAID TWICE if it is sent again.\n";

/// The consequences for an application's journal.
const JOURNAL_RISKS: &str = "\
The application's state stays as it is. Every query that could need one of these records fails.
Limit such queries to the positions before or after them.
";

/// The time between two queries to a group that is still searching.
const QUERY_EVERY: Duration = Duration::from_millis(200);

/// The time in nanoseconds after which a query makes the leader examine the lost files again, with a margin.
const EXAMINED_NS: u64 = 2_500_000_000;

/// Flags of `quorate backup accept-loss`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    nodes: Nodes,

    /// Use only this group [default: all groups]
    #[arg(long, value_name = "N")]
    group: Option<u64>,

    /// Give the lost rows up, if this is exactly their number as the command has shown it
    #[arg(long, value_name = "N")]
    rows: Option<u64>,

    /// How long to wait for a group's answer, and for its search of all nodes and stores
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_positive_duration)]
    timeout: Duration,
}

#[derive(Serialize)]
struct AcceptLossReport {
    schema_version: u32,
    /// The number of lost rows for which no operator has accepted the loss yet.
    rows_lost: u64,
    losses: Vec<Loss>,
}

/// Consecutive lost rows of one group. They are numbered from 0, and all ranges include both ends.
#[derive(Serialize)]
struct Loss {
    group: u64,
    accepted: bool,
    rows: u64,
    first_row: u64,
    last_row: u64,
    /// The bounds of the lost transfers. It is `None` for an application's journal, whose records are identified by
    /// their row numbers.
    #[serde(flatten)]
    transfers: Option<Transfers>,
    #[serde(skip)]
    record: LostRows,
}

/// The bounds of the times and the ids of lost transfers.
#[derive(Serialize)]
struct Transfers {
    from: String,
    until: String,
    /// True if the index of these rows is lost too. The bounds then cover only the ids that rise with time.
    index_lost: bool,
    id_min: Option<String>,
    id_max: Option<String>,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let mut client = arguments.nodes.client_of_any(arguments.timeout)?;
    let groups = match arguments.group {
        Some(one) => one..one.saturating_add(1),
        None => 0..arguments.nodes.directory(&mut client)?.groups(),
    };
    let mut losses = Vec::new();
    for group in groups.clone() {
        losses.extend(arguments.search(&mut client, group)?);
    }
    let mut rows_lost = losses
        .iter()
        .filter(|one| !one.accepted)
        .map(|one| one.rows)
        .sum();
    if let Some(rows) = arguments.rows.filter(|_| rows_lost > 0) {
        if rows != rows_lost {
            let cause = format!(
                "{rows_lost} rows are lost, and not {rows}; run the command without --rows to see them"
            );
            return Err(Failure::new(&cold::LOSS_UNCERTAIN, cause, "--rows"));
        }
        for group in groups {
            let new = losses
                .iter()
                .filter(|one| one.group == group && !one.accepted);
            let records = Vec::from_iter(new.map(|one| one.record));
            if !records.is_empty() {
                arguments.query_losses(&mut client, group, ACCEPT_LOSS, records.as_bytes())?;
            }
        }
        losses.iter_mut().for_each(|one| one.accepted = true);
        rows_lost = 0;
    }
    let report = AcceptLossReport {
        schema_version: SCHEMA_VERSION,
        rows_lost,
        losses,
    };
    let text = match output {
        Output::Text => render(&report),
        Output::Json => to_json(&report),
    };
    Ok(Answer::looked(text, rows_lost == 0))
}

impl Arguments {
    fn location(&self, group: u64) -> String {
        format!("group {group} at {}", self.nodes.addresses_text())
    }

    fn query_losses(
        &self,
        client: &mut Client,
        group: u64,
        operation: u8,
        body: &[u8],
    ) -> Result<Vec<u8>, Failure> {
        let reply = client.request(GroupId(group), operation, body.to_vec());
        reply.map(Vec::from).map_err(|error| {
            let (entry, cause) = match error {
                ClientError::Refused(Status::Malformed) => (
                    &cold::LOSS_UNCERTAIN,
                    "the leader has changed, or has found some of the rows meanwhile",
                ),
                error => return crate::client::unanswered(&error, self.location(group)),
            };
            Failure::new(entry, cause, self.location(group))
        })
    }

    /// Returns true unless the leader has failed to rebuild the first lost chapter (a file of old rows)
    /// from the log.
    fn is_rebuilding(&self, client: &mut Client, group: u64) -> Result<bool, Failure> {
        let Some((backup, Some(file))) = client.losses_at_leader(group) else {
            return Ok(true);
        };
        let mut failures = backup["unrebuilt"].as_array().into_iter().flatten();
        match failures.find(|one| one["group"] == group && one["chapter"] == file) {
            Some(failure) if failure["has_looked"] == false => {
                let cause = failure["cause"].as_str().unwrap_or_default();
                Err(Failure::new(
                    &cold::LOSS_UNCERTAIN,
                    cause,
                    self.location(group),
                ))
            }
            failure => Ok(failure.is_none() && file < INDEX_FILES),
        }
    }

    /// Returns a group's losses, as soon as its leader has searched all nodes and stores.
    fn search(&self, client: &mut Client, group: u64) -> Result<Vec<Loss>, Failure> {
        let (began, uncertain) = (SystemClock.now(), |cause| {
            Failure::new(&cold::LOSS_UNCERTAIN, cause, self.location(group))
        });
        let mut rebuilding_at = None;
        loop {
            // The first read only waits for a leader and reports the usual errors. The second asks
            // the leader itself, because only its search for the rows counts.
            self.query_losses(client, group, GET_LOST_ROWS, &[])?;
            let reply = client.read_at_leader(group, GET_LOST_ROWS);
            let reply = reply.ok_or_else(|| uncertain("the group's leader does not answer"))?;
            let parsed = LossReport::read_from_prefix(&reply).ok();
            let parsed = parsed
                .and_then(|(head, rest)| Some((head, <[LostRows]>::ref_from_bytes(rest).ok()?)));
            let (head, records) =
                parsed.ok_or_else(|| uncertain("the group keeps no old history"))?;
            let has_found = records.len() as u64 > head.accepted.get();
            if has_found && head.absent_peers > 0 {
                return Err(uncertain(
                    "a node is not running, and its disk may have the rows that the others lack",
                ));
            } else if head.lacks_store > 0 && (has_found || head.is_searching > 0) {
                return Err(uncertain(
                    "the group's leader runs without --cold, so it has not looked in any store",
                ));
            }
            // A rebuilt chapter counts as lost until the nodes next examine their files, so keep
            // waiting for that long after a rebuild.
            if has_found && self.is_rebuilding(client, group)? {
                rebuilding_at = Some(SystemClock.now());
            }
            let is_rebuilding = has_found
                && rebuilding_at.is_some_and(|at| SystemClock.now().since(at) < EXAMINED_NS);
            if head.is_searching == 0 && !is_rebuilding {
                let records = (0..).zip(records);
                return Ok(records
                    .map(|(nth, one)| Loss::new(group, &head, one, head.accepted > nth))
                    .collect());
            } else if Duration::from_nanos(SystemClock.now().since(began)) >= self.timeout {
                return Err(uncertain(match is_rebuilding {
                    true => {
                        "the group's leader is still trying to rebuild the rows from the stored log"
                    }
                    false => "the search has not ended, or a store does not answer",
                }));
            }
            polling::pause(QUERY_EVERY);
        }
    }
}

impl Loss {
    fn new(group: u64, head: &LossReport, record: &LostRows, accepted: bool) -> Self {
        let is_journal = head.chapter_rows == 0;
        let row_of = |chapter: U64| (chapter * head.chapter_rows).get();
        let rows = match is_journal {
            true => record.positions(),
            false => row_of(record.first)..row_of(record.end),
        };
        let ids = Some(record.ids()).filter(|ids| !ids.is_empty());
        Self {
            group,
            accepted,
            rows: rows.end - rows.start,
            first_row: rows.start,
            last_row: rows.end - 1,
            transfers: (!is_journal).then(|| Transfers {
                from: display_instant(record.timestamp_first.get()),
                until: display_instant(record.timestamp_last.get()),
                index_lost: record.is_gap(),
                id_min: ids.as_ref().map(|ids| ids.start().to_string()),
                id_max: ids.as_ref().map(|ids| ids.end().to_string()),
            }),
            record: *record,
        }
    }
}

fn render(report: &AcceptLossReport) -> String {
    if report.losses.is_empty() {
        return "no rows are known to be lost\n".to_owned();
    }
    let mut text = String::new();
    for one in &report.losses {
        let state = if one.accepted { "given up" } else { "lost" };
        let Loss {
            group,
            rows,
            first_row,
            last_row,
            ..
        } = one;
        _ = writeln!(
            text,
            "group {group}: {rows} rows are {state}, from row {first_row} to row {last_row}"
        );
        let Some(Transfers {
            from,
            until,
            index_lost,
            id_min,
            id_max,
        }) = &one.transfers
        else {
            continue;
        };
        _ = match first_row {
            0 => writeln!(text, "  booked until {until}"),
            _ => writeln!(text, "  booked between {from} and {until}"),
        };
        if let (Some(id_min), Some(id_max)) = (id_min, id_max) {
            let kind = if *index_lost { "rising ids" } else { "ids" };
            _ = writeln!(text, "  with {kind} between {id_min} and {id_max}");
        }
        if *index_lost {
            text += WITHOUT_INDEX;
        }
    }
    text += match report.losses[0].transfers {
        Some(_) => RISKS,
        None => JOURNAL_RISKS,
    };
    if let rows @ 1.. = report.rows_lost {
        _ = writeln!(
            text,
            "Nothing was changed. If no copy of the store and no key can bring the rows back, run this command again with --rows {rows}."
        );
    }
    text
}

#[test]
fn a_journals_loss_is_shown_by_positions_and_without_the_risks_of_transfers() {
    let mut record = LostRows::default();
    (record.timestamp_first, record.timestamp_last) = (49.into(), 64.into());
    let report = AcceptLossReport {
        schema_version: SCHEMA_VERSION,
        rows_lost: 16,
        losses: vec![Loss::new(2, &LossReport::default(), &record, false)],
    };
    let start = format!("group 2: 16 rows are lost, from row 48 to row 63\n{JOURNAL_RISKS}");
    assert!(render(&report).starts_with(&start));
    assert!(!to_json(&report).contains("id_min"));
}
