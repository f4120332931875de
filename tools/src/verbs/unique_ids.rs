//! `quorate cluster unique-ids` shows and chooses the transfers whose ids are checked against all groups.

use std::time::Duration;

use clap::{Args, ValueEnum};
use engine::GroupId;
use engine::client::ClientError;
use ledger::id_check::UniqueIds;
use ledger::instruction::operation::{GET_UNIQUE_IDS, SET_UNIQUE_IDS};
use net::request::Status;
use serde::Serialize;

use crate::answer::{Answer, SCHEMA_VERSION, to_json};
use crate::catalogue::cluster;
use crate::choices::Output;
use crate::failure::Failure;
use crate::nodes::Nodes;
use crate::quantity::parse_positive_duration;

const EXAMPLES: &str = "\
Examples:
  quorate cluster unique-ids --addresses 10.0.0.1:4000
  quorate cluster unique-ids --addresses 10.0.0.1:4000 --only names

With `--only names`, a numeric id that is sent again with the accounts of another group's ledger is \
paid again. Clients follow a change within about a second.";

/// Flags of `quorate cluster unique-ids`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    nodes: Nodes,

    /// Check only these ids against all groups, which makes the other transfers faster
    #[arg(long, value_name = "IDS", conflicts_with = "all")]
    only: Option<Only>,

    /// Check every id against all groups again, as a new cluster does
    #[arg(long)]
    all: bool,

    /// How long to wait for the answer
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_positive_duration)]
    timeout: Duration,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Only {
    /// The ids of transfers that have a name or other details
    Names,
}

#[derive(Serialize)]
struct Report {
    schema_version: u32,
    unique_ids: &'static str,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let mut client = arguments.nodes.client(arguments.timeout)?;
    let (operation, body) = match (arguments.only, arguments.all) {
        (Some(Only::Names), _) => (SET_UNIQUE_IDS, vec![UniqueIds::Names as u8]),
        (None, true) => (SET_UNIQUE_IDS, vec![UniqueIds::All as u8]),
        (None, false) => (GET_UNIQUE_IDS, Vec::new()),
    };
    let location = || format!("group 0 at {}", arguments.nodes.addresses_text());
    let lacks_setting = || {
        let cause = "the cluster does not check ids against all groups yet";
        Failure::new(&cluster::NOT_UPGRADED, cause, location())
    };
    let reply = match client.request(GroupId(0), operation, body) {
        Ok(reply) => reply,
        Err(ClientError::Refused(Status::UnknownOperation)) => return Err(lacks_setting()),
        Err(error) => return Err(crate::client::unanswered(&error, location())),
    };
    let (unique_ids, text) = match UniqueIds::decode(&reply).ok_or_else(lacks_setting)? {
        UniqueIds::All => ("all", "every transfer's id is used once in the cluster\n"),
        _ => (
            "names",
            "a name is used once in the cluster, and a numeric id only once in its group\n",
        ),
    };
    Ok(Answer::done(match output {
        Output::Text => text.to_owned(),
        Output::Json => to_json(&Report {
            schema_version: SCHEMA_VERSION,
            unique_ids,
        }),
    }))
}
