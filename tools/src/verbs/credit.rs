//! `quorate account credit` shows the credit limit of an account and its history, and sets a new limit.

use std::fmt::Write;
use std::time::Duration;

use clap::Args;
use ledger::credit_limit::CreditLimit;
use ledger::status::{CreateResult, CreditLimitStatus};
use serde::Serialize;

use crate::answer::{Answer, SCHEMA_VERSION, to_json};
use crate::catalogue::cluster;
use crate::choices::Output;
use crate::client::{Ledger, fresh_id};
use crate::failure::Failure;
use crate::instants::display_instant;
use crate::names::display_id;
use crate::nodes::Nodes;
use crate::quantity::parse_positive_duration;

const EXAMPLES: &str = "\
Examples:
  quorate account credit --cluster 1 --addresses 127.0.0.1:4000 --ledger 978 --account 7
  quorate account credit --cluster 1 --addresses 127.0.0.1:4000 --ledger 978 --account 7 --set 500000

The account must have the flag debits_must_not_exceed_credits or credits_must_not_exceed_debits. \
A limit of 0 withdraws the credit.";

/// Flags of `quorate account credit`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) nodes: Nodes,

    /// Ledger of the account
    #[arg(long, value_name = "LEDGER")]
    pub(crate) ledger: u32,

    /// Id of the account
    #[arg(long, value_name = "ID", value_parser = parse_id_or_name)]
    pub(crate) account: u128,

    /// Set the credit limit, which is the amount by which the account may be overdrawn
    #[arg(long, value_name = "AMOUNT")]
    pub(crate) set: Option<u128>,

    /// Idempotency key of this change [default: derived from the clock]
    #[arg(long, value_name = "ID", requires = "set", value_parser = parse_id_or_name)]
    pub(crate) id: Option<u128>,

    /// Maximum number of past changes to show, newest first
    #[arg(long, value_name = "N", default_value_t = 10)]
    pub(crate) count: u32,

    /// How long to wait for an answer
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_positive_duration)]
    pub(crate) timeout: Duration,
}

#[derive(Serialize)]
struct CreditReport {
    schema_version: u32,
    ledger: u32,
    account: u128,
    /// The current credit limit.
    limit: u128,
    /// The changes of the limit, newest first.
    changes: Vec<Change>,
}

#[derive(Serialize)]
struct Change {
    id: u128,
    limit: u128,
    time_ns: u64,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let ledger = Ledger::connect(&arguments.nodes, arguments.timeout)?;
    if let Some(amount) = arguments.set {
        set(arguments, &ledger, amount)?;
    }
    let changes = changes(arguments, &ledger)?;
    Ok(Answer::done(match output {
        Output::Text => render(arguments.account, &changes),
        Output::Json => to_json(&report(arguments, &changes)),
    }))
}

/// Returns the latest changes of the account's limit, newest first.
fn changes(arguments: &Arguments, ledger: &Ledger) -> Result<Vec<CreditLimit>, Failure> {
    let mut changes = ledger.credit_limits(arguments.account, arguments.ledger)?;
    let (shown, all) = (arguments.count.max(1) as usize, changes.len());
    if all > shown {
        log::warn!("only the newest {shown} changes are shown; --count {all} shows more");
    }
    changes.truncate(shown);
    Ok(changes)
}

/// Returns the current limit, which is 0 if none was ever set.
fn newest(changes: &[CreditLimit]) -> u128 {
    changes.first().map_or(0, |change| change.amount.get())
}

fn report(arguments: &Arguments, changes: &[CreditLimit]) -> CreditReport {
    let change = |change: &CreditLimit| Change {
        id: change.id.get(),
        limit: change.amount.get(),
        time_ns: change.timestamp.get(),
    };
    CreditReport {
        schema_version: SCHEMA_VERSION,
        ledger: arguments.ledger,
        account: arguments.account,
        limit: newest(changes),
        changes: changes.iter().map(change).collect(),
    }
}

fn set(arguments: &Arguments, ledger: &Ledger, amount: u128) -> Result<(), Failure> {
    let id = fresh_id(arguments.account);
    let change = CreditLimit {
        id: arguments.id.unwrap_or(id).into(),
        account_id: arguments.account.into(),
        amount: amount.into(),
        ledger: arguments.ledger.into(),
        ..CreditLimit::default()
    };
    let results = ledger.request(|client| client.set_credit_limits(&[change]))?;
    let status = results.first().and_then(CreateResult::credit_limit_status);
    match status {
        Some(CreditLimitStatus::Created | CreditLimitStatus::Exists) => Ok(()),
        status => {
            let cause = status.map_or("an unknown status", CreditLimitStatus::name);
            let location = format!("account {}", display_id(arguments.account));
            Err(Failure::new(&cluster::LIMIT_REFUSED, cause, location))
        }
    }
}

fn render(account: u128, changes: &[CreditLimit]) -> String {
    let mut text = format!(
        "account {}: limit {}\n",
        display_id(account),
        newest(changes)
    );
    for change in changes {
        let at = display_instant(change.timestamp.get());
        let (limit, id) = (change.amount.get(), display_id(change.id.get()));
        _ = writeln!(text, "  {at}  {limit}  (id {id})");
    }
    text
}

fn parse_id_or_name(text: &str) -> Result<u128, String> {
    text.parse()
        .or_else(|_| crate::verbs::balance::parse_id(text))
}
