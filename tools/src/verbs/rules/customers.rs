//! `quorate rules marked` and `quorate rules totals` look up customers' marks (labels such as `frozen`)
//! and the sums of their payments that rules limit.

use std::collections::BTreeMap;

use clap::Args;
use engine::Client;
use engine::clock::SystemClock;
use ledger::customers::{MarkedPage, Name, TotalsFilter};
use rulebook::customers;
use rulebook::words::grouped;

use super::{Connection, parse_name};
use crate::answer::Answer;
use crate::catalogue::usage;
use crate::choices::Format;
use crate::failure::Failure;
use crate::instants::display_instant;
use crate::names::display_id;
use crate::table::{Cell, Table};
use crate::verbs::books::parse_number;

/// Flags of `quorate rules marked`.
#[derive(Clone, Debug, Args)]
pub(super) struct MarkedArguments {
    /// Name of the mark
    #[arg(value_name = "MARK", value_parser = parse_name)]
    name: Name,

    #[command(flatten)]
    connection: Connection,
}

/// Flags of `quorate rules totals`.
#[derive(Clone, Debug, Args)]
pub(super) struct TotalsArguments {
    /// Id of the account, whose owner's totals are shown too
    #[arg(value_name = "ID", value_parser = parse_number)]
    id: u128,

    /// Take the id as that of an owner, which is the user_data_128 of its accounts
    #[arg(long)]
    owner: bool,

    #[command(flatten)]
    connection: Connection,
}

/// Fails if no version of the rules has named this mark, and warns if no rule in force names it.
pub(super) fn check_mark(mark: Name, page: &MarkedPage) -> Result<(), Failure> {
    let mark = mark.as_str();
    if page.is_known == 0 {
        let cause = format!("no version of the rules has named the mark {mark:?}");
        let fix = "write it as `quorate rules show` does, with the same capitals".to_owned();
        return Err(Failure::new(&usage::COMMAND_LINE, cause, "MARK").with_fix(vec![fix]));
    }
    if page.is_in_force == 0 {
        log::warn!("no rule in force names the mark {mark:?}, so it has no effect now");
    }
    Ok(())
}

/// Returns each marked owner with the number of groups in which it has the mark. Also returns the
/// header of group 0's reply.
pub(super) fn marked_owners(
    connection: &Connection,
    client: &mut Client,
    mark: Name,
) -> Result<(BTreeMap<u128, u64>, MarkedPage), Failure> {
    let (mut owners, mut head) = (BTreeMap::new(), MarkedPage::default());
    for group in (0..connection.nodes.directory(client)?.groups()).rev() {
        let found = customers::marked(client, group, mark, true);
        let (page, found) = found.map_err(|error| connection.failure(error))?;
        (found.iter()).for_each(|one| *owners.entry(one.id.get()).or_default() += 1);
        head = page;
    }
    Ok((owners, head))
}

pub(super) fn marked(arguments: &MarkedArguments, format: Format) -> Result<Answer, Failure> {
    let (connection, mark) = (&arguments.connection, arguments.name);
    let (mut client, groups) = connection.open()?;
    let (owners, page) = marked_owners(connection, &mut client, mark)?;
    check_mark(mark, &page)?;
    if page.is_partial != 0 {
        log::warn!(
            "owners are left out, and so are the ledgers in which this client may not set marks"
        );
    }
    let mut uneven = owners.iter().filter(|(_, count)| **count < groups);
    if let Some((owner, _)) = uneven.next() {
        let others = grouped(uneven.count() as u128);
        log::warn!(
            "owner {owner} and {others} more have the mark in some groups only, because a command was interrupted or still runs; mark or unmark them again"
        );
    }
    let (mut table, mut accounts) = (Table::new(&["type", "id", "ledger"]), Vec::new());
    (owners.keys())
        .for_each(|owner| table.push([Cell::Word("owner"), Cell::of(*owner), Cell::Empty]));
    for group in 0..groups {
        let found = customers::marked(&mut client, group, mark, false);
        accounts.extend(found.map_err(|error| connection.failure(error))?.1);
    }
    accounts.sort_unstable();
    for account in accounts {
        table.push([
            Cell::Word("account"),
            Cell::of(account.id),
            Cell::of(account.ledger),
        ]);
    }
    Ok(Answer::done(match format {
        Format::Text if table.len() == 0 && page.is_partial == 0 => {
            format!("Nobody has the mark {:?}.\n", mark.as_str())
        }
        _ => table.format(format, "marked"),
    }))
}

pub(super) fn totals(arguments: &TotalsArguments, format: Format) -> Result<Answer, Failure> {
    let (connection, id) = (&arguments.connection, arguments.id);
    let (mut client, groups) = connection.open()?;
    let filter = TotalsFilter::new(id, arguments.owner, SystemClock.wall());
    let found = customers::totals(&mut client, groups, &filter);
    let found = found
        .map_err(|error| connection.failure(error))?
        .ok_or_else(|| {
            let fix =
                "check the id and the client's right to read its ledger; for an owner, add --owner";
            let failure = Failure::new(
                &usage::COMMAND_LINE,
                format!("there is no account {}", display_id(id)),
                "ID",
            );
            failure.with_fix(vec![fix.to_owned()])
        })?;
    let mut table = Table::new(&[
        "rule", "per", "customer", "used", "most", "left", "since", "until",
    ]);
    for one in found {
        let [used, left] = one.used_and_left().map_or_else(|| {
            log::warn!("the sum of rule {:?} is left out, because this client may not read all of its ledgers", one.rule.as_str());
            [Cell::Empty, Cell::Empty]
        }, |both| both.map(Cell::of));
        table.push([
            Cell::Text(one.rule.as_str().to_owned()),
            Cell::Word(one.per()),
            Cell::of(one.customer),
            used,
            Cell::of(one.most),
            left,
            Cell::Time(display_instant(one.since.get())),
            Cell::Time(display_instant(one.until.get())),
        ]);
    }
    Ok(Answer::done(match format {
        Format::Text if table.len() == 0 => {
            "No total in force applies to this customer.\n".to_owned()
        }
        _ => table.format(format, "totals"),
    }))
}
