//! `quorate rules mark`, `unmark` and `count` take effect at once, without a new version of the rules.
//! A *mark* is a label on an account or an owner, such as `frozen`. `count` adds to a *total*, a sum of
//! payments that a rule limits.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use clap::Args;

use engine::{Client, ClientError};
use ledger::amendment::Amendment;
use ledger::customers::{MarkedFilter, Name};
use ledger::status::{AmendmentStatus, CreateResult};
use rulebook::stored;
use rules::policy::Policy;
use rules::trail::Subject;
use tables::events::Options;
use tables::fields::{Count, Customer, Event};

use super::customers::{check_mark, marked_owners};
use super::{Connection, parse_name};
use crate::answer::{Answer, Exit};
use crate::catalogue::usage;
use crate::choices::Output;
use crate::client::{fresh_id, rules_if_readable};
use crate::failure::Failure;
use crate::statuses;
use crate::table::{self, Cell, Table};
use crate::verbs::books::{load, parse_number};

/// Flags of `quorate rules unmark`, which `quorate rules mark` has too.
#[derive(Clone, Debug, Args)]
pub(super) struct Customers {
    /// Name of the mark, which a version of the rules must have named
    #[arg(value_name = "MARK", value_parser = parse_name)]
    name: Name,

    /// Ids of the accounts, or of the owners
    #[arg(value_name = "ID", value_parser = parse_number)]
    ids: Vec<u128>,

    /// Ledger of the accounts
    #[arg(long, value_name = "LEDGER", required_unless_present = "owner")]
    ledger: Option<u32>,

    /// Take the ids as those of owners, whose mark covers every account with that user_data_128
    #[arg(long, conflicts_with = "ledger")]
    owner: bool,

    /// Number of the case, for the audit trail
    #[arg(long, value_name = "N", default_value = "0", value_parser = parse_number)]
    case: u128,

    #[command(flatten)]
    connection: Connection,
}

/// Flags of `quorate rules mark`.
#[derive(Clone, Debug, Args)]
pub(super) struct MarkArguments {
    /// CSV or JSON lines with the id of everybody who must have the mark, or - for standard input. The
    /// mark is removed from all others
    #[arg(long, value_name = "FILE", conflicts_with = "ids")]
    list: Option<PathBuf>,

    /// Only say what the list would change
    #[arg(long, requires = "list")]
    dry_run: bool,

    /// Columns of the list to leave out, separated by commas
    #[arg(long, value_name = "NAMES", value_delimiter = ',', requires = "list")]
    ignore: Vec<String>,

    /// Accept long numbers that look as if a spreadsheet had rounded them
    #[arg(long, requires = "list")]
    exact: bool,

    #[command(flatten)]
    text: load::Text,

    #[command(flatten)]
    customers: Customers,
}

/// Flags of `quorate rules count`.
#[derive(Clone, Debug, Args)]
pub(super) struct CountArguments {
    /// Name of the rule that has the total
    #[arg(value_name = "RULE", value_parser = parse_name)]
    name: Name,

    /// CSV or JSON lines with id, account_id, ledger and amount, or - for standard input. A row uses up
    /// its id as a transfer does, and is never counted twice
    #[arg(value_name = "FILE")]
    file: PathBuf,

    /// Ledger of the rows that name none
    #[arg(long, value_name = "LEDGER")]
    ledger: Option<u32>,

    /// Accept long numbers that look as if a spreadsheet had rounded them
    #[arg(long)]
    exact: bool,

    #[command(flatten)]
    text: load::Text,

    #[command(flatten)]
    connection: Connection,
}

fn amendment(
    subject: Subject,
    id: u128,
    account: (u128, u32),
    name: Name,
    value: u128,
) -> Amendment {
    Amendment::new(subject, id, account, name.as_str(), value).expect("the name has been checked")
}

impl Customers {
    /// Returns the amendments that set the mark of some customers, and then remove it from others.
    fn amendments(&self, to_mark: &[u128], to_unmark: &[u128]) -> Vec<Amendment> {
        let (mark, unmark) = match self.owner {
            true => (Subject::MarkOwner, Subject::UnmarkOwner),
            false => (Subject::Mark, Subject::Unmark),
        };
        let all =
            (to_mark.iter().map(|id| (mark, *id))).chain(to_unmark.iter().map(|id| (unmark, *id)));
        let one = |((subject, id), position)| {
            amendment(
                subject,
                fresh_id(position),
                (id, self.ledger.unwrap_or(0)),
                self.name,
                self.case,
            )
        };
        all.zip(1..).map(one).collect()
    }

    fn ids(&self) -> Result<&[u128], Failure> {
        let failure = || Failure::new(&usage::COMMAND_LINE, "no account or owner is given", "ID");
        let ids = Some(&self.ids[..]).filter(|ids| !ids.is_empty());
        ids.ok_or_else(|| {
            failure().with_fix(vec!["give at least one id after the mark".to_owned()])
        })
    }

    /// Returns each customer that has the mark. The `bool` is false for an owner that has the mark in only some of the
    /// groups.
    fn marked(&self, client: &mut Client) -> Result<BTreeMap<u128, bool>, Failure> {
        let (connection, directory) = (&self.connection, self.connection.nodes.directory(client)?);
        let (page, marked) = if let Some(ledger) = self.ledger {
            let found =
                rulebook::customers::marked(client, directory.group_of(ledger), self.name, false);
            let (page, mut accounts) = found.map_err(|error| connection.failure(error))?;
            accounts.retain(|account| account.ledger == ledger);
            (
                page,
                BTreeMap::from_iter(accounts.iter().map(|one| (one.id.get(), true))),
            )
        } else {
            let (owners, page) = marked_owners(connection, client, self.name)?;
            (
                page,
                BTreeMap::from_iter(
                    owners
                        .iter()
                        .map(|(id, count)| (*id, *count == directory.groups())),
                ),
            )
        };
        if self.owner && page.is_partial != 0 {
            log::warn!(
                "the marked owners are not known, because this client may not set marks in all ledgers"
            );
        }
        check_mark(self.name, &page).map(|()| marked)
    }
}

pub(super) fn mark(arguments: &MarkArguments, output: Output) -> Result<Answer, Failure> {
    if let Some(list) = &arguments.list {
        return mark_list(arguments, list, output);
    }
    let customers = &arguments.customers;
    let amendments = customers.amendments(customers.ids()?, &[]);
    let (mut client, _) = customers.connection.open()?;
    let answer = send(
        &customers.connection,
        &mut client,
        &amendments,
        None,
        output,
    )?;
    // The marks are already set, so do not fail if the node cannot say whether any rule uses them.
    let filter = MarkedFilter::new(customers.name, true, u32::MAX);
    if let Ok((page, _)) = rulebook::customers::marked_page(&mut client, 0, &filter) {
        _ = check_mark(customers.name, &page);
    }
    Ok(answer)
}

pub(super) fn unmark(customers: &Customers, output: Output) -> Result<Answer, Failure> {
    let amendments = customers.amendments(&[], customers.ids()?);
    let (mut client, _) = customers.connection.open()?;
    send(
        &customers.connection,
        &mut client,
        &amendments,
        None,
        output,
    )
}

fn read_list<T: Event>(list: &Path, options: &Options) -> Result<BTreeSet<u128>, Failure> {
    Ok(load::read_file::<T>(list, options)?
        .all
        .iter()
        .map(T::id)
        .collect())
}

/// Sets and removes the mark so that exactly the customers in the list have it.
fn mark_list(arguments: &MarkArguments, list: &Path, output: Output) -> Result<Answer, Failure> {
    let (customers, mut options) = (&arguments.customers, Options::default());
    options.encoding = arguments.text.encoding;
    (options.ignored, options.is_exact) = (arguments.ignore.clone(), arguments.exact);
    let listed = match customers.owner {
        true => read_list::<Customer<true>>(list, &options)?,
        false => read_list::<Customer<false>>(list, &options)?,
    };
    if listed.is_empty() {
        let cause = "the list is empty, and would remove the mark from everybody";
        let fix = "check that the file is complete; `quorate rules unmark` removes the last marks";
        let failure = Failure::new(&usage::FILE_REFUSED, cause, list.display().to_string());
        return Err(failure.with_fix(vec![fix.to_owned()]));
    }
    let (mut client, _) = customers.connection.open()?;
    let marked = customers.marked(&mut client)?;
    let to_mark = Vec::from_iter(
        listed
            .iter()
            .copied()
            .filter(|id| marked.get(id) != Some(&true)),
    );
    let to_unmark = Vec::from_iter(marked.keys().copied().filter(|id| !listed.contains(id)));
    let mut difference = Table::new(&["listed", "to_mark", "to_unmark"]);
    difference
        .push([listed.len(), to_mark.len(), to_unmark.len()].map(|count| Cell::of(count as u64)));
    let amendments = match arguments.dry_run {
        true => Vec::new(),
        false => customers.amendments(&to_mark, &to_unmark),
    };
    send(
        &customers.connection,
        &mut client,
        &amendments,
        Some(&difference),
        output,
    )
}

/// Fails if two different totals have this name, and warns of rows that the total will never use.
/// `policies` has the version in force and the one that is not yet in force.
fn check_counts(name: &str, policies: &[Policy], rows: &[Count]) -> Result<(), Failure> {
    let rules = policies.iter().flat_map(|policy| &policy.rules);
    let rules = Vec::from_iter(rules.filter(|rule| rule.name == name && rule.total.is_some()));
    if let [in_force, waiting] = rules[..]
        && !waiting.continues(in_force)
    {
        let cause = format!(
            "rule {name:?} has another total in the version that waits, and the rows would count in both"
        );
        let fix = "run the command when that version is in force".to_owned();
        return Err(Failure::new(&usage::COMMAND_LINE, cause, "RULE").with_fix(vec![fix]));
    }
    let ledgers = rules.last().map(|rule| rule.customer_ledgers());
    let mut outside = rows.iter().filter(|row| {
        ledgers
            .as_ref()
            .is_some_and(|all| !all.contains(row.ledger.get()))
    });
    if let Some(first) = outside.next() {
        log::warn!(
            "row {} and {} more are in a ledger to which rule {name:?} does not apply, and may have no effect",
            first.id,
            outside.count()
        );
    }
    Ok(())
}

pub(super) fn count(arguments: &CountArguments, output: Output) -> Result<Answer, Failure> {
    let mut options = Options::default();
    options.encoding = arguments.text.encoding;
    (options.ledger, options.is_exact) = (arguments.ledger, arguments.exact);
    let rows = load::read_file::<Count>(&arguments.file, &options)?;
    let one = |row: &Count| {
        amendment(
            Subject::Count,
            row.id.get(),
            (row.account_id.get(), row.ledger.get()),
            arguments.name,
            row.amount.get(),
        )
    };
    let (mut client, _) = arguments.connection.open()?;
    let policies =
        rules_if_readable(stored::active(&mut client), &arguments.connection.nodes)?.policies;
    check_counts(arguments.name.as_str(), &policies, &rows.all)?;
    let amendments = Vec::from_iter(rows.all.iter().map(one));
    send(
        &arguments.connection,
        &mut client,
        &amendments,
        None,
        output,
    )
}

/// Sends amendments, and returns the results of those that were sent. With `--list`, marks are
/// removed only after all new marks were set, because a refused row suggests that the list is the
/// wrong file.
fn amend(client: &mut Client, amendments: &[Amendment]) -> Result<Vec<CreateResult>, ClientError> {
    let (marks, removals) =
        amendments.split_at(amendments.partition_point(|one| !one.is_removal()));
    let mut results = client.amend_accounts(marks)?;
    let successes =
        [AmendmentStatus::Created, AmendmentStatus::Exists].map(AmendmentStatus::number);
    if results
        .iter()
        .all(|result| successes.contains(&result.status.get()))
    {
        results.extend(client.amend_accounts(removals)?);
    } else if !removals.is_empty() {
        log::warn!("no mark was removed, because some rows of the list were refused");
    }
    Ok(results)
}

/// Sends amendments and reports their results. With `--list`, the report begins with `difference`, the
/// table of the changes that the list makes.
fn send(
    connection: &Connection,
    client: &mut Client,
    amendments: &[Amendment],
    difference: Option<&Table>,
    output: Output,
) -> Result<Answer, Failure> {
    let results = amend(client, amendments).map_err(|error| {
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
    let mut tables = vec![("totals", &totals), ("refused", &refused)];
    tables.extend(difference.map(|difference| ("difference", difference)));
    let before = difference.map_or_else(String::new, |table| table.to_text() + "\n");
    let text = match output {
        Output::Json => table::document(&tables),
        Output::Text if refused.len() == 0 => before + &totals.to_text(),
        Output::Text => format!(
            "{before}{}{}\n{}",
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
