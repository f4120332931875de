//! `quorate status --bank` shows all regions, as one node of the given cluster sees them.

use std::time::Duration;

use admin::bank::{cause, headline, is_healthy, of_nodes, open_payments, rate};
use admin::cluster::Obstacle;
use admin::words::{display_nanos, printable};
use engine::monitor::ANNEX;
use engine::region::bank::{Bank, Health, RegionView};
use net::inspect::{InspectHead, Topic};
use serde::Serialize;

use super::Arguments;
use crate::answer::{Answer, SCHEMA_VERSION, formatted};
use crate::catalogue::usage;
use crate::choices::Output;
use crate::failure::Failure;
use crate::nodes::{Nodes, QueryError, in_parallel, unanswered};
use crate::table::columns;

#[derive(Serialize)]
struct BankReport {
    schema_version: u32,
    healthy: bool,
    same_map: bool,
    #[serde(flatten)]
    bank: Bank,
}

pub(super) fn look(
    arguments: &Arguments,
    output: Output,
) -> Result<(Answer, Vec<Obstacle>), Failure> {
    let bank = fetch(&arguments.nodes, arguments.timeout)?.ok_or_else(|| in_no_region("--bank"))?;
    let report = BankReport {
        schema_version: SCHEMA_VERSION,
        healthy: is_healthy(&bank),
        same_map: bank.has_one_map(),
        bank,
    };
    let is_reached = match arguments.until.as_deref() {
        Some("same-map") => report.same_map,
        _ => report.healthy,
    };
    let text = formatted(output, &report, |report| render(&report.bank));
    let obstacle = (!is_reached).then(|| Obstacle::of(&headline(&report.bank)));
    Ok((Answer::looked(text, is_reached), Vec::from_iter(obstacle)))
}

/// Returns the failure of a command that needs a bank, but has found a cluster without a map of
/// regions.
pub(crate) fn in_no_region(location: &str) -> Failure {
    let cause = "the nodes have no view of a bank, because they were started without --map";
    let fix = "name the nodes of a region, which `quorate start --map` has started";
    Failure::new(&usage::CONFIGURATION, cause, location).with_fix(vec![fix.to_owned()])
}

/// Asks the given nodes for their views of the bank, and returns the view of the node that hears from the most regions.
/// Returns `None` if the nodes belong to no region.
pub(crate) fn fetch(nodes: &Nodes, timeout: Duration) -> Result<Option<Bank>, Failure> {
    let contact = nodes.contact()?;
    let query = |address| {
        let mut connection = contact.connect(address, timeout)?;
        connection.ask(&InspectHead {
            id: 0,
            topic: Topic::Status,
            argument: ANNEX,
        })?;
        let body = connection.receive(timeout)?.bulk;
        // A node answers with a plain status page if it is in no region, or is still reading its
        // log.
        let page: serde_json::Value =
            serde_json::from_slice(&body).map_err(|_| QueryError::Report)?;
        match page["storage"] == "starting" {
            true => Err(QueryError::Report),
            false => Ok(serde_json::from_value::<Bank>(page).ok()),
        }
    };
    let answers = in_parallel(&contact.addresses, |host| Nodes::query_at(host, query));
    if answers.iter().all(Result::is_err) {
        let silences = answers.into_iter().filter_map(Result::err);
        return Err(unanswered(contact.addresses.iter().zip(silences)));
    }
    let silent = |bank: &Bank| {
        bank.regions
            .iter()
            .filter(|one| one.health == Health::Silent)
            .count()
    };
    Ok(answers
        .into_iter()
        .filter_map(|answer| answer.ok()?.1)
        .min_by_key(silent))
}

/// Describes which cluster decides whether payments from the node's own region to `region` commit.
fn route(bank: &Bank, region: &RegionView) -> Option<String> {
    let own = bank
        .region(&bank.seen_from)
        .filter(|own| own.name != region.name);
    match bank.routes.get(&region.name) {
        _ if region.decides => Some("(decides)".to_owned()),
        Some(route) if route.is_shortcut => Some(format!("{}, shortcut", route.decider)),
        Some(route) => Some(route.decider.clone()),
        None => own?.decider.clone(),
    }
}

fn render(bank: &Bank) -> String {
    let own = bank.region(&bank.seen_from);
    let head = [
        "region",
        "state",
        "nodes",
        "round trip",
        "sent/s",
        "received/s",
        "open",
        "route",
        "version",
        "sites",
    ];
    let mut rows = vec![head.map(str::to_owned)];
    let mut causes = String::new();
    for region in &bank.regions {
        let from = own.filter(|own| own.name != region.name);
        let last_report = if region.health == Health::Silent {
            0
        } else {
            region.nodes.len()
        };
        let cells = [
            Some(region.name.clone()),
            Some(region.health.name().to_owned()),
            Some(format!("{last_report}/{}", region.ports)),
            from.and_then(|own| bank.round_trip_ns(own, region))
                .map(display_nanos),
            from.map(|own| rate(bank.payments_per_second(own, region))),
            from.map(|own| rate(bank.payments_per_second(region, own))),
            open_payments(region),
            route(bank, region),
            Some(of_nodes(region, |node| &node.version)),
            Some(of_nodes(region, |node| &node.site)),
        ];
        rows.push(cells.map(|cell| {
            cell.filter(|text| !text.is_empty())
                .unwrap_or_else(|| "-".to_owned())
        }));
        if let Some(cause) = cause(bank, region) {
            causes += &(printable(&format!("{}: {cause}", region.name)) + "\n");
        }
    }
    let (headline, own) = (printable(&headline(bank)), printable(&bank.seen_from));
    let gap = if causes.is_empty() { "" } else { "\n" };
    format!(
        "{headline}\nround trips, payments and routes are those of region {own}\n\n{}{gap}{causes}",
        columns(&rows)
    )
}
