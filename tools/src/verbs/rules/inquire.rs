//! `quorate rules show`, `report`, `log` and `why`, which only read.

use clap::Args;
use engine::clock::SystemClock;
use jiff::tz::TimeZone;
use rulebook::audit::{self, Checkpoint, Line};
use rulebook::explanation::{self, Explanation};
use rulebook::report::{self, Day};
use rulebook::stored;
use rulebook::words::grouped;
use serde::Serialize;

use super::Connection;
use crate::answer::{Answer, SCHEMA_VERSION, formatted, to_json};
use crate::catalogue::{cluster, usage};
use crate::choices::{Format, Output};
use crate::failure::Failure;
use crate::instants::{
    SECOND, TypedTime, display_instant, display_local, parse_instant, parse_zone, start_of,
    timestamp,
};
use crate::names::display_id;
use crate::table::{Cell, Table};
use crate::verbs::balance::times::span_of;
use crate::verbs::books::parse_number;

const HOUR: u64 = 3_600 * SECOND;

/// Flags of `quorate rules show`.
#[derive(Clone, Debug, Args)]
pub(super) struct ShowArguments {
    /// Number of the version [default: the newest]
    #[arg(value_name = "VERSION", value_parser = clap::value_parser!(u64).range(1..))]
    number: Option<u64>,

    #[command(flatten)]
    connection: Connection,
}

/// Flags of `quorate rules report`.
#[derive(Clone, Debug, Args)]
pub(super) struct ReportArguments {
    /// The day, such as 2027-04-02, today or yesterday
    #[arg(long, value_name = "DAY", value_parser = parse_instant)]
    day: TypedTime,

    /// Time zone in which the day of single transfers begins; a sum has the period of its rule
    #[arg(long, value_name = "ZONE", default_value = "UTC", value_parser = parse_zone, env = "QUORATE_TIME_ZONE", allow_hyphen_values = true)]
    time_zone: TimeZone,

    #[command(flatten)]
    connection: Connection,
}

/// Flags of `quorate rules log`.
#[derive(Clone, Debug, Args)]
pub(super) struct LogArguments {
    /// Prove that nothing has changed before this checkpoint of an earlier run, and print only later records
    #[arg(long, value_name = "CHECKPOINT")]
    checkpoint: Option<Checkpoint>,

    /// Maximum number of records to print; all are verified
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(..=1_000_000))]
    count: u32,

    #[command(flatten)]
    connection: Connection,
}

/// Flags of `quorate rules why`.
#[derive(Clone, Debug, Args)]
pub(super) struct WhyArguments {
    /// Id of the transfer, the account or the change that was refused
    #[arg(value_name = "ID", value_parser = parse_number)]
    id: u128,

    #[command(flatten)]
    connection: Connection,
}

#[derive(Serialize)]
struct Shown<'a> {
    schema_version: u32,
    version: u64,
    /// The number of the version that is in force in group 0, or 0.
    in_force: u64,
    approved_by: &'a [String],
    text: &'a str,
}

pub(super) fn show(arguments: &ShowArguments, output: Output) -> Result<Answer, Failure> {
    let (connection, wanted) = (&arguments.connection, arguments.number);
    let (mut client, _) = connection.open()?;
    let found = match wanted {
        Some(number) => stored::version(&mut client, 0, number),
        None => stored::newest(&mut client),
    };
    let (state, accepted) = found.map_err(|error| connection.failure(error))?;
    let Some(accepted) =
        accepted.filter(|one| wanted.is_none_or(|number| number == one.version.policy().version))
    else {
        let cause = match state.newest.get() {
            0 => "the cluster has no rules".to_owned(),
            newest => format!("the cluster has no such version; its newest is {newest}"),
        };
        return Err(Failure::new(
            &cluster::NOT_RECORDED,
            cause,
            connection.nodes.addresses_text(),
        ));
    };
    let shown = Shown {
        schema_version: SCHEMA_VERSION,
        version: accepted.version.policy().version,
        in_force: state.in_force.get(),
        approved_by: &accepted.approved_by,
        text: accepted.version.text(),
    };
    Ok(Answer::done(formatted(output, &shown, |shown| {
        shown.text.to_owned()
    })))
}

pub(super) fn report(arguments: &ReportArguments, format: Format) -> Result<Answer, Failure> {
    let (connection, zone) = (&arguments.connection, &arguments.time_zone);
    let day = span_of("--day", &arguments.day, zone, SystemClock.wall())?;
    if !(22 * HOUR..26 * HOUR).contains(&(day.last - day.first)) {
        let failure = Failure::new(&usage::COMMAND_LINE, "it is not one whole day", "--day");
        return Err(failure.with_fix(vec![
            "give a date without a time, such as 2027-04-02".to_owned(),
        ]));
    }
    let zone = arguments.day.zone(zone).unwrap_or(zone);
    let date = zone.to_datetime(timestamp(day.first)).date();
    let day = Day::new(
        day.first..day.last + 1,
        start_of(date, &TimeZone::UTC) + 12 * HOUR,
    );
    let (mut client, groups) = connection.open()?;
    let policies = stored::active(&mut client)
        .map_err(|error| connection.failure(error))?
        .policies;
    let end = policies.iter().map(|policy| day.end(policy)).max();
    if let Some(end) = end.filter(|end| *end > SystemClock.wall()) {
        log::warn!(
            "the report is not final, because the day or the period of a sum ends only at {}",
            rulebook::words::moment(end)
        );
    }
    let items =
        report::run(&mut client, groups, &day).map_err(|error| connection.failure(error))?;
    let mut table = Table::new(&[
        "rule",
        "type",
        "id",
        "account",
        "ledger",
        "amount",
        "transfers",
        "time",
    ]);
    for item in items {
        table.push([
            Cell::Text(item.rule),
            Cell::Word(item.kind),
            Cell::of(item.id),
            Cell::of(item.account),
            Cell::of(item.ledger),
            Cell::of(item.value),
            Cell::of(item.transfers),
            Cell::Time(display_local(item.time_ns, zone)),
        ]);
    }
    Ok(Answer::done(match format {
        Format::Text if table.len() == 0 => {
            format!("The rules list nothing to report for {date}.\n")
        }
        _ => table.format(format, "items"),
    }))
}

#[derive(Serialize)]
struct Verified<'a> {
    schema_version: u32,
    verified: u64,
    new: u64,
    checkpoint: String,
    records: &'a [Line],
    #[serde(skip_serializing_if = "<[u64]>::is_empty")]
    groups_with_lost_records: &'a [u64],
}

pub(super) fn log(arguments: &LogArguments, format: Format) -> Result<Answer, Failure> {
    let connection = &arguments.connection;
    let (mut client, groups) = connection.open()?;
    let log = audit::log(
        &mut client,
        groups,
        arguments.checkpoint,
        arguments.count as usize,
    );
    let log = log.map_err(|error| connection.failure(error))?;
    let mut table = Table::new(&["time", "group", "event", "type", "client", "version"]).showing(3);
    for line in &log.lines {
        table.push([
            Cell::Time(display_instant(line.time_ns)),
            Cell::of(line.group),
            Cell::Text(line.text.clone()),
            Cell::Word(line.kind),
            Cell::Text(line.client.clone()),
            Cell::of(line.version),
        ]);
    }
    let (checkpoint, verified, new) = (log.checkpoint.to_string(), log.verified, log.new);
    for group in &log.cut_groups {
        log::warn!(
            "group {group} has lost old rows, so its audit records up to that loss are neither shown nor verified"
        );
    }
    if format != Format::Text && new > table.len() as u64 {
        let (shown, all) = (table.len(), grouped(new.into()));
        log::warn!(
            "only the newest {shown} of {all} records are printed; a higher --count prints more"
        );
    }
    Ok(Answer::done(match format {
        Format::Csv => table.to_csv(),
        Format::Json => to_json(&Verified {
            schema_version: SCHEMA_VERSION,
            verified,
            new,
            checkpoint,
            records: &log.lines,
            groups_with_lost_records: &log.cut_groups,
        }),
        Format::Text => {
            let since = if arguments.checkpoint.is_some() {
                ", and nothing before the checkpoint has changed"
            } else {
                ""
            };
            let left_out = match new - table.len() as u64 {
                0 => String::new(),
                count => format!(
                    "A higher --count shows {} earlier records.\n",
                    grouped(count.into())
                ),
            };
            format!(
                "{}{left_out}\nAll {} records form unbroken chains{since}.\nKeep this checkpoint outside of the cluster, and give it to --checkpoint next time:\n{checkpoint}\n",
                table.to_text(),
                grouped(verified.into()),
            )
        }
    }))
}

#[derive(Serialize)]
struct Explained {
    schema_version: u32,
    refusals: Vec<Explanation>,
}

pub(super) fn why(arguments: &WhyArguments, output: Output) -> Result<Answer, Failure> {
    let (connection, id) = (&arguments.connection, arguments.id);
    let (mut client, groups) = connection.open()?;
    let refusals =
        explanation::why(&mut client, groups, id).map_err(|error| connection.failure(error))?;
    if refusals.is_empty() {
        let cause = format!(
            "no rule and no missing right of this region has refused an event with the id {}",
            display_id(id)
        );
        return Err(Failure::new(
            &cluster::NOT_RECORDED,
            cause,
            connection.nodes.addresses_text(),
        ));
    }
    let explained = Explained {
        schema_version: SCHEMA_VERSION,
        refusals,
    };
    Ok(Answer::done(formatted(output, &explained, |all| {
        Vec::from_iter(all.refusals.iter().map(Explanation::text)).join("\n")
    })))
}
