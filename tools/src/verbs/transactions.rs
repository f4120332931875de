//! `quorate payments transactions` lists the open cross-group transactions of a cluster, and the payments
//! that another region has lost in a restore.

use std::fmt::Write;
use std::time::Duration;

use clap::Args;
use engine::GroupId;
use engine::client::{Client, ClientError};
use engine::clock::SystemClock;
use engine::region::reconcile::Cluster;
use ledger::instruction::operation;
use ledger::partners::PartnerPayment;
use ledger::transaction::{OpenFilter, OpenTransaction};
use net::request::Status;
use serde::Serialize;
use transaction::address;
use zerocopy::{FromBytes, Immutable, IntoBytes};

use crate::answer::{Answer, SCHEMA_VERSION, formatted};
use crate::choices::Output;
use crate::failure::Failure;
use crate::instants::display_instant;
use crate::nodes::Nodes;
use crate::quantity::{parse_cluster, parse_positive_duration};

const EXAMPLES: &str = "\
Examples:
  quorate payments transactions --cluster 49 --addresses 127.0.0.1:4000
  quorate payments transactions --cluster 49 --addresses 127.0.0.1:4000 --dismiss 1

A linked chain of transfers that spans several groups or regions runs as a transaction with \
two-phase commit. It is open in a group from the time when the group accepts its part until \
the group learns the decision, which normally takes milliseconds.";

/// The maximum number of open transactions in one reply.
const PAGE: u32 = 8_000;
/// The maximum number of lines in the table. The JSON output lists all transactions.
const LINES_MAX: usize = 100;

/// Flags of `quorate payments transactions`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) nodes: Nodes,

    /// Stop reporting the payments that this cluster has lost in a restore, if you have settled
    /// the difference without `quorate payments reconcile`. This changes no balance, and no later
    /// reconciliation books those payments
    #[arg(long, value_name = "CLUSTER", value_parser = parse_cluster)]
    pub(crate) dismiss: Option<u64>,

    /// How long to wait for a group's answer
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_positive_duration)]
    pub(crate) timeout: Duration,
}

#[derive(Default, Serialize)]
struct TransactionsReport {
    schema_version: u32,
    /// The open transactions, oldest first.
    transactions: Vec<Open>,
    missing_payments: Vec<Missing>,
    /// The number of missing payments that this command has dismissed.
    #[serde(skip_serializing_if = "Option::is_none")]
    dismissed: Option<usize>,
}

#[derive(Serialize)]
struct Open {
    number: String,
    group: u64,
    age_ms: u64,
    decider_cluster: u32,
    decider_group: u64,
    waits_for: String,
}

#[derive(Serialize)]
struct Missing {
    number: String,
    group: u64,
    posted_at: String,
    partner_cluster: u32,
    partner_group: u64,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let mut client = arguments.nodes.client(arguments.timeout)?;
    let (local_cluster, groups) = (
        client.layout().cluster as u32,
        arguments.nodes.directory(&mut client)?.groups(),
    );
    let mut report = TransactionsReport {
        schema_version: SCHEMA_VERSION,
        dismissed: arguments.dismiss.map(|_| 0),
        ..TransactionsReport::default()
    };
    for group in 0..groups {
        let added = add_open(&mut client, local_cluster, group, &mut report)
            .and_then(|()| add_missing(&mut client, group, arguments.dismiss, &mut report));
        let location = || format!("group {group} at {}", arguments.nodes.addresses_text());
        added.map_err(|error| crate::client::unanswered(&error, location()))?;
    }
    if report
        .transactions
        .iter()
        .any(|open| open.decider_cluster != local_cluster)
    {
        let cluster = Cluster::new(arguments.nodes.discover(arguments.timeout)?);
        // A client's certificate is not allowed to read the map of regions. `waits_for` then keeps its
        // generic text.
        for (successor, former) in cluster.lineage(arguments.timeout).unwrap_or_default() {
            for open in &mut report.transactions {
                if former.iter().any(|old| *old as u32 == open.decider_cluster) {
                    let old = open.decider_cluster;
                    open.waits_for = format!(
                        "quorate payments reconcile, because cluster {old} was restored as {successor}"
                    );
                }
            }
        }
    }
    report
        .transactions
        .sort_by_key(|open| std::cmp::Reverse(open.age_ms));
    Ok(Answer::done(formatted(output, &report, render)))
}

/// Reads a list from a group.
fn list<T: FromBytes + Immutable + Clone>(
    client: &mut Client,
    group: u64,
    operation: u8,
    body: &[u8],
) -> Result<Vec<T>, ClientError> {
    let reply = client.request(GroupId(group), operation, body.to_vec())?;
    <[T]>::ref_from_bytes(&reply)
        .map(<[T]>::to_vec)
        .map_err(|_| ClientError::Refused(Status::Malformed))
}

fn add_open(
    client: &mut Client,
    local_cluster: u32,
    group: u64,
    report: &mut TransactionsReport,
) -> Result<(), ClientError> {
    let mut filter = OpenFilter {
        before: u64::MAX.into(),
        limit: PAGE.into(),
        ..OpenFilter::default()
    };
    loop {
        let page: Vec<OpenTransaction> = list(
            client,
            group,
            operation::GET_OPEN_TRANSACTIONS,
            filter.as_bytes(),
        )?;
        report
            .transactions
            .extend(page.iter().map(|open| describe(open, local_cluster, group)));
        match page.get(PAGE as usize - 1) {
            Some(last) => filter.from = last.number + 1,
            None => return Ok(()),
        }
    }
}

fn describe(open: &OpenTransaction, local_cluster: u32, group: u64) -> Open {
    let decider_group = address::group(open.first_group.get());
    let (decider_cluster, waits_for) = match address::cluster(open.first_group.get()) {
        cluster if cluster != 0 && cluster != local_cluster => {
            (cluster, format!("the decision of cluster {cluster}"))
        }
        _ if decider_group == group => (local_cluster, "its coordinator, or its expiry".to_owned()),
        _ => (
            local_cluster,
            format!("the decision of group {decider_group}"),
        ),
    };
    Open {
        number: open.number.get().to_string(),
        group,
        age_ms: SystemClock.wall().saturating_sub(open.since.get()) / 1_000_000,
        decider_cluster,
        decider_group,
        waits_for,
    }
}

fn add_missing(
    client: &mut Client,
    group: u64,
    dismiss: Option<u64>,
    report: &mut TransactionsReport,
) -> Result<(), ClientError> {
    let payments: Vec<PartnerPayment> = list(client, group, operation::GET_PARTNER_PAYMENTS, &[])?;
    let is_dismissed = |payment: &PartnerPayment| {
        dismiss.is_some_and(|cluster| cluster as u32 == address::cluster(payment.partner.get()))
    };
    for payment in payments.iter().filter(|payment| payment.is_missing()) {
        if is_dismissed(payment) {
            let mut settlement = payment.marked(PartnerPayment::SETTLED);
            // The ledger's time may be ahead of this machine's clock.
            let times = payments.iter().map(|one| one.timestamp.get());
            (settlement.timestamp).set(times.fold(SystemClock.wall(), u64::max));
            let marks = [settlement, payment.marked(PartnerPayment::DISMISSED)];
            let body = marks.as_bytes().to_vec();
            client.request(GroupId(group), operation::MARK_PARTNER_PAYMENTS, body)?;
            report.dismissed = report.dismissed.map(|count| count + 1);
            continue;
        }
        report.missing_payments.push(Missing {
            number: payment.number.get().to_string(),
            group,
            posted_at: display_instant(payment.timestamp.get()),
            partner_cluster: address::cluster(payment.partner.get()),
            partner_group: address::group(payment.partner.get()),
        });
    }
    Ok(())
}

fn render(report: &TransactionsReport) -> String {
    let mut text = String::new();
    if report.transactions.is_empty() {
        text += "no transaction is open\n";
    } else {
        _ = writeln!(
            text,
            "{:<39}  {:>5}  {:>10}  waits for",
            "transaction", "group", "age"
        );
    }
    for open in report.transactions.iter().take(LINES_MAX) {
        let age = format!("{:.1} s", open.age_ms as f64 / 1_000.0);
        _ = writeln!(
            text,
            "{:<39}  {:>5}  {age:>10}  {}",
            open.number, open.group, open.waits_for
        );
    }
    if let more @ 1.. = report.transactions.len().saturating_sub(LINES_MAX) {
        _ = writeln!(text, "and {more} younger ones; --output json lists all");
    }
    for one in &report.missing_payments {
        _ = writeln!(
            text,
            "cluster {} went back in time: its group {} lacks transaction {}, which group {} posted at {}",
            one.partner_cluster, one.partner_group, one.number, one.group, one.posted_at
        );
    }
    match report.dismissed {
        Some(0) => {
            text += "nothing was dismissed: no payment is reported as missing in that cluster\n"
        }
        Some(count) => _ = writeln!(text, "missing payments dismissed: {count}"),
        None => {}
    }
    text
}
