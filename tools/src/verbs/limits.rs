//! `quorate cluster limits` shows how full the tables of each group are, and raises their limits while the
//! cluster runs.

use std::fmt::Write;
use std::time::Duration;

use clap::{Args, value_parser};
use engine::GroupId;
use engine::client::ClientError;
use ledger::capacity::{Capacity, TableRows};
use ledger::instruction::operation;
use ledger::limits::{ROWS_MAX, TRANSFERS_MAX};
use net::request::Status;
use serde::Serialize;
use zerocopy::{FromBytes, IntoBytes};

use crate::answer::{Answer, SCHEMA_VERSION, to_json};
use crate::catalogue::cluster;
use crate::choices::Output;
use crate::failure::Failure;
use crate::nodes::Nodes;
use crate::quantity::parse_positive_duration;

const EXAMPLES: &str = "\
Examples:
  quorate cluster limits --cluster 1 --addresses 127.0.0.1:4000
  quorate cluster limits --cluster 1 --addresses 127.0.0.1:4000 --accounts-max 20000000

Limits are never lowered, so a group that already has a higher limit keeps it. If the command is \
interrupted, run it again.";

/// Flags of `quorate cluster limits`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) nodes: Nodes,

    /// Raise the maximum number of accounts per group; each takes 146 bytes of memory on every node
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..=ROWS_MAX as u64))]
    pub(crate) accounts_max: Option<u64>,

    /// Raise the maximum number of transfers per group; transfers take disk space
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..=TRANSFERS_MAX as u64))]
    pub(crate) transfers_max: Option<u64>,

    /// Raise the maximum number of open pending transfers per group; each takes 200 bytes of memory
    /// on every node
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..=ROWS_MAX as u64))]
    pub(crate) pendings_max: Option<u64>,

    /// How long to wait for a group's answer
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_positive_duration)]
    pub(crate) timeout: Duration,
}

#[derive(Serialize)]
struct LimitsReport {
    schema_version: u32,
    groups: Vec<Group>,
}

#[derive(Serialize)]
struct Group {
    group: u64,
    accounts: u64,
    accounts_max: u64,
    transfers: u64,
    transfers_max: u64,
    pendings: u64,
    pendings_max: u64,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let mut client = arguments.nodes.client(arguments.timeout)?;
    let all = 0..arguments.nodes.directory(&mut client)?.groups();
    let wanted = TableRows {
        accounts: arguments.accounts_max.unwrap_or(0).into(),
        transfers: arguments.transfers_max.unwrap_or(0).into(),
        pendings: arguments.pendings_max.unwrap_or(0).into(),
    };
    let (operation, body) = match wanted == TableRows::default() {
        true => (operation::GET_LIMITS, &[][..]),
        false => (operation::RAISE_LIMITS, wanted.as_bytes()),
    };
    let mut groups = Vec::new();
    for group in all {
        let location = || format!("group {group} at {}", arguments.nodes.addresses_text());
        let reply = client.request(GroupId(group), operation, body.to_vec());
        let reply = reply.map_err(|error| failure(&error, location()))?;
        let Capacity { used, most } = Capacity::read_from_bytes(&reply).map_err(|_| {
            Failure::new(
                &cluster::LIMITS_FIXED,
                "the group keeps no ledger",
                location(),
            )
        })?;
        groups.push(Group {
            group,
            accounts: used.accounts.get(),
            accounts_max: most.accounts.get(),
            transfers: used.transfers.get(),
            transfers_max: most.transfers.get(),
            pendings: used.pendings.get(),
            pendings_max: most.pendings.get(),
        });
    }
    Ok(Answer::done(match output {
        Output::Text => render(&groups),
        Output::Json => to_json(&LimitsReport {
            schema_version: SCHEMA_VERSION,
            groups,
        }),
    }))
}

fn failure(error: &ClientError, location: String) -> Failure {
    match error {
        ClientError::Refused(Status::UnknownOperation) => Failure::new(
            &cluster::LIMITS_FIXED,
            "the group keeps no ledger",
            location,
        ),
        _ => crate::client::unanswered(error, location),
    }
}

fn render(groups: &[Group]) -> String {
    let mut text = String::new();
    for one in groups {
        _ = writeln!(
            text,
            "group {}: {} of {} accounts, {} of {} transfers, {} of {} pending",
            one.group,
            one.accounts,
            one.accounts_max,
            one.transfers,
            one.transfers_max,
            one.pendings,
            one.pendings_max,
        );
    }
    text
}
