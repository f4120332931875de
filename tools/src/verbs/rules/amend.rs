//! `quorate rules mark`, `unmark` and `count` change accounts at once, without a new version.

use std::path::PathBuf;

use clap::Args;
use ledger::amendment::Amendment;
use ledger::status::AmendmentStatus;
use rules::trail::Subject;
use tables::fields::Count;

use super::Connection;
use crate::answer::{Answer, Exit};
use crate::choices::Output;
use crate::client::fresh_id;
use crate::failure::Failure;
use crate::statuses;
use crate::table::{self, Cell, Table};
use crate::verbs::books::{load, parse_number};

/// Flags of `quorate rules mark` and `quorate rules unmark`.
#[derive(Clone, Debug, Args)]
pub(super) struct MarkArguments {
    /// Name of the mark, which a version of the rules must have named
    #[arg(value_name = "MARK", value_parser = parse_name)]
    name: String,

    /// Ids of the accounts
    #[arg(value_name = "ACCOUNT", required = true, value_parser = parse_number)]
    accounts: Vec<u128>,

    /// Ledger of the accounts
    #[arg(long, value_name = "LEDGER")]
    ledger: u32,

    /// Number of the case, for the audit trail
    #[arg(long, value_name = "N", default_value = "0", value_parser = parse_number)]
    case: u128,

    #[command(flatten)]
    connection: Connection,
}

/// Flags of `quorate rules count`.
#[derive(Clone, Debug, Args)]
pub(super) struct CountArguments {
    /// Name of the rule that has the total
    #[arg(value_name = "RULE", value_parser = parse_name)]
    name: String,

    /// CSV or JSON lines with id, account_id, ledger and amount, or - for standard input. A row whose id
    /// has been counted is not counted again
    #[arg(value_name = "FILE")]
    file: PathBuf,

    /// Ledger of the rows that name none
    #[arg(long, value_name = "LEDGER")]
    ledger: Option<u32>,

    /// Accept long numbers that look as if a spreadsheet had rounded them
    #[arg(long)]
    exact: bool,

    #[command(flatten)]
    connection: Connection,
}

fn parse_name(text: &str) -> Result<String, &'static str> {
    let name = text.trim();
    rules::flaws::is_name(name)
        .then(|| name.to_owned())
        .ok_or("expected a name from the file of rules, which has at most 64 bytes")
}

fn amendment(
    subject: Subject,
    id: u128,
    account: (u128, u32),
    name: &str,
    value: u128,
) -> Amendment {
    Amendment::new(subject, id, account, name, value).expect("the name has been checked")
}

pub(super) fn mark(
    arguments: &MarkArguments,
    is_set: bool,
    output: Output,
) -> Result<Answer, Failure> {
    let subject = if is_set {
        Subject::Mark
    } else {
        Subject::Unmark
    };
    let one = |(account, place): (&u128, u128)| {
        amendment(
            subject,
            fresh_id(place),
            (*account, arguments.ledger),
            &arguments.name,
            arguments.case,
        )
    };
    send(
        &arguments.connection,
        &Vec::from_iter(arguments.accounts.iter().zip(1..).map(one)),
        output,
    )
}

pub(super) fn count(arguments: &CountArguments, output: Output) -> Result<Answer, Failure> {
    let mut options = tables::events::Options::default();
    (options.ledger, options.is_exact) = (arguments.ledger, arguments.exact);
    let rows = load::read_file::<Count>(&arguments.file, &options)?;
    let one = |row: &Count| {
        amendment(
            Subject::Count,
            row.id.get(),
            (row.account_id.get(), row.ledger.get()),
            &arguments.name,
            row.amount.get(),
        )
    };
    send(
        &arguments.connection,
        &Vec::from_iter(rows.all.iter().map(one)),
        output,
    )
}

fn send(
    connection: &Connection,
    amendments: &[Amendment],
    output: Output,
) -> Result<Answer, Failure> {
    let (mut client, _) = connection.open()?;
    let results = client.amend_accounts(amendments).map_err(|error| {
        connection
            .failure(error)
            .leaving_open("run the same command again")
    })?;
    let (mut refused, mut causes) = (Table::new(&["account", "id", "status"]), Vec::new());
    let (mut created, mut existed) = (0_u64, 0_u64);
    for (one, result) in amendments.iter().zip(results) {
        match AmendmentStatus::from_number(result.status.get()) {
            Some(AmendmentStatus::Created) => created += 1,
            Some(AmendmentStatus::Exists) => existed += 1,
            status => {
                refused.push([
                    Cell::of(one.account_id),
                    Cell::of(one.id),
                    Cell::Word(status.map_or("unknown", AmendmentStatus::name)),
                ]);
                causes.extend(status.filter(|status| !causes.contains(status)));
            }
        }
    }
    let mut totals = Table::new(&["created", "existed", "refused"]);
    totals.push([created, existed, refused.len() as u64].map(Cell::of));
    let known = causes
        .iter()
        .flat_map(|status| statuses::named(status.name()))
        .filter(|one| one.of == "amendments");
    let explained = known.map(|one| format!("{}: {} {}\n", one.name, one.meaning, one.fix));
    let text = match output {
        Output::Json => table::document(&[("totals", &totals), ("refused", &refused)]),
        Output::Text if refused.len() == 0 => totals.to_text(),
        Output::Text => format!(
            "{}{}\n{}",
            refused.to_text(),
            String::from_iter(explained),
            totals.to_text()
        ),
    };
    let exit = if refused.len() == 0 {
        Exit::Done
    } else {
        Exit::Failed
    };
    Ok(Answer { text, exit })
}
