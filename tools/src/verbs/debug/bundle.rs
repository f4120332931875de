//! `quorate debug bundle` collects what support needs to understand a cluster, in one JSON file.
//!
//! The bundle is made only from the nodes' reports about themselves, which an operator's certificate may read. It never
//! reads the ledger, the map of regions, log lines or the values of settings, so it contains no accounts, amounts or
//! secrets.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use admin::words::{display_size, printable, timestamp};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use engine::clock::SystemClock;
use net::inspect::{InspectHead, Topic};
use serde_json::{Value, json};

use crate::answer::{Answer, SCHEMA_VERSION, formatted, to_json};
use crate::catalogue::usage;
use crate::choices::Output;
use crate::failure::Failure;
use crate::nodes::{Contact, Nodes};
use crate::quantity::parse_positive_duration;
use crate::verbs::status;

const EXAMPLES: &str = "\
Examples:
  quorate debug bundle --config node.toml
  quorate debug bundle --addresses 10.0.0.1:4000 --tls tls/operator-admin --out case-88.json

The file has the cluster's health and troubles, the view of all regions, and the status, counters \
and latency histograms of every core. It names hosts, sites, folders and buckets, but no account, \
amount or secret.";

/// Flags of `quorate debug bundle`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Arguments {
    #[command(flatten)]
    nodes: Nodes,

    /// The file to create [default: quorate-bundle-TIME.json]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,

    /// How long to wait for a node's answer
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = parse_positive_duration)]
    timeout: Duration,
}

pub(super) fn run(bundle: &Arguments, output: Output) -> Result<Answer, Failure> {
    let (nodes, timeout, now) = (&bundle.nodes, bundle.timeout, timestamp(SystemClock.wall()));
    let health = json!(status::health(nodes, timeout)?);
    let contact = nodes.contact()?;
    let addresses = health["nodes"].as_array().into_iter().flatten();
    let addresses = addresses.filter_map(|node| node["address"].as_str());
    let cores = BTreeMap::from_iter(
        addresses.map(|address| (address, cores_of(contact, address, timeout))),
    );
    let text = to_json(&json!({
        "schema_version": SCHEMA_VERSION,
        "time": now,
        "version": env!("CARGO_PKG_VERSION"),
        "status": health,
        "bank": status::bank::fetch(nodes, timeout).ok(),
        "cores": cores,
    }));
    let digits: String = now.chars().filter(char::is_ascii_digit).take(14).collect();
    let path =
        (bundle.out.clone()).unwrap_or_else(|| format!("quorate-bundle-{digits}.json").into());
    let written = crate::private::write_new(&path, text.as_bytes());
    written.map_err(|error| {
        let cause = format!("{} cannot be created: {error}", path.display());
        let fix = "name a new file in a folder that you may write to".to_owned();
        Failure::new(&usage::CONFIGURATION, cause, "--out").with_fix(vec![fix])
    })?;
    let (file, bytes) = (path.display().to_string(), text.len() as u64);
    let report = json!({ "schema_version": SCHEMA_VERSION, "file": file, "bytes": bytes });
    let line = format!("wrote {} with {}\n", printable(&file), display_size(bytes));
    Ok(Answer::done(formatted(output, &report, |_| line.clone())))
}

/// For each core of a node, returns the first page of its status and its histograms.
fn cores_of(contact: &Contact, address: &str, timeout: Duration) -> Vec<Value> {
    let host = address.parse::<engine::addresses::place::Place>().ok();
    let first =
        host.and_then(|host| Nodes::query_at(&host, |at| Ok(contact.connect(at, timeout)?)).ok());
    let Some((mut address, _)) = first else {
        return Vec::new();
    };
    let mut all: Vec<Value> = Vec::new();
    let cores = |all: &[Value]| {
        all.first()
            .and_then(|core| core["status"]["cores"].as_u64())
            .unwrap_or(1)
    };
    while (all.len() as u64) < cores(&all).min(u16::MAX.into()) {
        let core = contact.connect(address, timeout).and_then(|mut connection| {
            let mut query = |topic| {
                connection.ask(&InspectHead { id: 0, topic, argument: 0 })?;
                connection.receive(timeout).map(|frame| frame.bulk)
            };
            let status: Value = serde_json::from_slice(&query(Topic::Status)?).unwrap_or_default();
            Ok(json!({ "status": status, "histograms_base64": STANDARD.encode(query(Topic::Histograms)?) }))
        });
        all.push(core.unwrap_or_else(|error| json!({ "error": error.to_string() })));
        address.set_port(address.port().saturating_add(1));
    }
    all
}
