//! `quorate rules try` says which transfers a file of rules would have refused, or how much of a new
//! limit customers have already used.

use std::path::PathBuf;

use clap::Args;
use engine::clock::SystemClock;
use rulebook::file::File;
use rulebook::trial::{self, Trial};
use rulebook::words::grouped;

use super::{Connection, mistake, read_file};
use crate::answer::Answer;
use crate::catalogue::usage;
use crate::choices::Format;
use crate::failure::Failure;
use crate::instants::{SECOND, display_instant};
use crate::table::{self, Cell, Table};

const DAY: u64 = 86_400 * SECOND;

const LIMITS: &str = "\
A stored transfer does not name its client, so rights and conditions on clients were not tried. A refusal \
would also have changed later balances, and the later transfers were tried as they have happened.\n";

/// Flags of `quorate rules try`.
#[derive(Clone, Debug, Args)]
pub(super) struct Arguments {
    /// File of rules, which need not be signed
    #[arg(value_name = "FILE")]
    file: PathBuf,

    /// Try the transfers of this many days up to now
    #[arg(long, value_name = "N", default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..))]
    days: u32,

    /// Maximum number of refused transfers to list
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(..=1_000_000))]
    count: u32,

    /// Print instead, as CSV for `quorate rules count`, what each customer has used of this rule's total
    /// beyond what the nodes have counted
    #[arg(long, value_name = "RULE", conflicts_with_all = ["days", "count"])]
    counts: Option<String>,

    #[command(flatten)]
    connection: Connection,
}

pub(super) fn run(arguments: &Arguments, format: Format) -> Result<Answer, Failure> {
    let (file, connection) = (read_file(&arguments.file)?, &arguments.connection);
    let rules = &file.policy().rules;
    let totals = Vec::from_iter(
        rules
            .iter()
            .filter(|rule| rule.total.is_some())
            .map(|rule| &rule.name),
    );
    if let Some(name) = arguments
        .counts
        .as_ref()
        .filter(|name| !totals.contains(name))
    {
        let failure = Failure::new(
            &usage::COMMAND_LINE,
            format!("the file has no rule {name:?} with a total"),
            "--counts",
        );
        return Err(failure.with_fix(vec![format!("give one of {totals:?}")]));
    }
    let (mut client, groups) = connection.open()?;
    file.check_directory(&connection.nodes.directory(&mut client)?)
        .map_err(|error| mistake(&arguments.file, error))?;
    let now = rulebook::audit::close_time(&mut client, groups)
        .map_err(|error| connection.failure(error))?;
    let now = now.max(SystemClock.wall()) + 1;
    let days = if arguments.counts.is_some() {
        0
    } else {
        arguments.days
    };
    let times = now.saturating_sub(DAY.saturating_mul(days.into()))..now;
    let tried = trial::run(
        &mut client,
        groups,
        file.policy(),
        times,
        arguments.count as usize,
    );
    let tried = tried.map_err(|error| connection.failure(error))?;
    Ok(Answer::done(match &arguments.counts {
        Some(rule) if format == Format::Json => {
            counts(&file, rule, &tried)?.format(format, "counts")
        }
        Some(rule) => counts(&file, rule, &tried)?.to_csv(),
        None => render(&file, &tried, format),
    }))
}

fn counts(file: &File, rule: &str, tried: &Trial) -> Result<Table, Failure> {
    if (tried.unknown.iter()).any(|at| file.policy().rules[*at].name == rule) {
        let cause = format!(
            "what rule {rule:?} has not counted depends on the clients, and a stored transfer does not name its client"
        );
        let fix =
            "write the list for `quorate rules count` from the records of those clients".to_owned();
        return Err(Failure::new(&usage::COMMAND_LINE, cause, "--counts").with_fix(vec![fix]));
    }
    let mut table = Table::new(&["id", "account_id", "ledger", "amount"]);
    for used in tried.used.iter().filter(|used| used.rule == rule) {
        table.push([used.id, used.account.0, used.account.1.into(), used.value].map(Cell::Number));
    }
    Ok(table)
}

fn render(file: &File, tried: &Trial, format: Format) -> String {
    let mut rules = Table::new(&["rule", "refused"]);
    for (rule, count) in file
        .policy()
        .rules
        .iter()
        .zip(&tried.refusals)
        .filter(|(rule, _)| rule.can_refuse())
    {
        rules.push([Cell::Text(rule.name.clone()), Cell::of(*count)]);
    }
    let mut refused = Table::new(&["id", "time", "rule", "cause"]);
    for one in &tried.refused {
        let time = Cell::Time(display_instant(one.time_ns));
        refused.push([
            Cell::of(one.id),
            time,
            Cell::Text(one.rule.clone()),
            Cell::Text(one.cause.clone()),
        ]);
    }
    let count = tried.refusals.iter().sum::<u64>();
    if count > refused.len() as u64 {
        let (listed, all) = (refused.len(), grouped(count.into()));
        log::warn!(
            "only the first {listed} of {all} refused transfers are listed; a higher --count lists more"
        );
    }
    let mut totals = Table::new(&["tried", "refused"]);
    totals.push([tried.tried, count].map(Cell::of));
    let summary = format!(
        "The file would have refused {} of {} transfers.\n",
        grouped(count.into()),
        grouped(tried.tried.into())
    );
    match format {
        Format::Json => table::document(&[
            ("totals", &totals),
            ("rules", &rules),
            ("refused", &refused),
        ]),
        Format::Csv => refused.to_csv(),
        Format::Text if refused.len() == 0 => format!("{summary}\n{LIMITS}"),
        Format::Text => format!(
            "{summary}\n{}\n{}\n{LIMITS}",
            rules.to_text(),
            refused.to_text()
        ),
    }
}
