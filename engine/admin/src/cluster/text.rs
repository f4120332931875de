//! Writes the health of a cluster as text for people.

use std::fmt::Write;

use super::{Cluster, Node, Verdict};
use crate::load::LoadTable;
use crate::summary::Summary;
use crate::words::{display_nanos, display_size, percent, printable, thousands};

/// The report shows the load of at most this many groups, and of at most this many ledgers.
const LOAD_ROWS_MAX: usize = 10;

/// Returns the report. With `has_load` it includes the load and the round trips.
#[must_use]
pub fn render(cluster: &Cluster, has_load: bool) -> String {
    let (mut out, has_ledger) = (String::new(), cluster.application.is_none());
    let verdict = format!("{:?}", cluster.verdict).to_lowercase();
    let mut line = |text: String| {
        writeln!(out, "{}", printable(&text)).expect("memory takes every line");
    };
    line(format!("{verdict}: {}", safety(cluster)));
    for found in &cluster.troubles {
        line(format!("{:10}{found}", ""));
        line(format!("{:10}  do: {}", "", found.trouble.what_to_do));
    }
    if let Some(application) = &cluster.application {
        line(format!("runs      {application}"));
    }
    line(format!(
        "groups    {}, {} without a leader",
        cluster.groups,
        cluster.groups_without_leader.len()
    ));
    if let Some(backup) = &cluster.backup {
        line(format!("backup    {backup}"));
    }
    for node in &cluster.nodes {
        let name = node.node.map_or("?".to_owned(), |id| id.to_string());
        let led = node
            .node
            .and_then(|id| cluster.leaders.get(&id))
            .copied()
            .unwrap_or(0);
        line(match &node.trouble {
            Some(trouble) => format!("node {name:<4} {:<22} {trouble}", node.address),
            None => format!(
                "node {name:<4} {:<22} leads {led}, {} entries behind, storage {}",
                node.address,
                node.behind,
                node.storage.as_deref().unwrap_or("?")
            ),
        });
        let load = node
            .summary
            .iter()
            .filter(|_| has_load)
            .flat_map(|summary| load_lines(summary, has_ledger));
        for detail in load.chain(counter_line(node)).chain(history_lines(node)) {
            line(format!("{:10}{detail}", ""));
        }
    }
    if has_load {
        let tables = cluster.load.tables(LOAD_ROWS_MAX, has_ledger);
        tables.iter().flat_map(table_lines).for_each(line);
    }
    out
}

/// Says how many nodes may fail.
fn safety(cluster: &Cluster) -> String {
    match (cluster.failures_tolerated, cluster.nodes.len()) {
        (None, _) if cluster.verdict == Verdict::Unknown => {
            "too few nodes answer this command, but the others may be running".to_owned()
        }
        (Some(0), 1) if cluster.healthy => {
            "a single node: no other takes over if it fails".to_owned()
        }
        (Some(0), _) if cluster.healthy => {
            "no node may fail; that needs a cluster of three or more".to_owned()
        }
        (Some(count), _) if cluster.verdict != Verdict::Unavailable => {
            format!("{count} more node(s) may fail")
        }
        _ => "some groups cannot write".to_owned(),
    }
}

/// Returns the line with an application's counters on a node, if it has any.
fn counter_line(node: &Node) -> Option<String> {
    let counters = node.application()?.counters.into_iter();
    let counters =
        Vec::from_iter(counters.map(|(name, value)| format!("{name} {}", thousands(value))));
    (!counters.is_empty()).then(|| format!("counters: {}", counters.join("; ")))
}

/// Returns an empty line and the lines of a table, or nothing if the table has no rows.
fn table_lines(table: &LoadTable) -> Vec<String> {
    if table.rows.is_empty() {
        return Vec::new();
    }
    let head = Vec::from_iter(table.columns.iter().map(|name| name.to_lowercase()));
    let rows = || std::iter::once(&head).chain(&table.rows);
    let width = |column: usize| rows().map(|row| row[column].len()).fold(6, usize::max);
    let widths = Vec::from_iter((0..head.len()).map(width));
    let mut lines = vec![String::new()];
    lines.extend(rows().map(|row| {
        let cells = row
            .iter()
            .zip(&widths)
            .map(|(cell, width)| format!("{cell:>width$}"));
        Vec::from_iter(cells).join("  ")
    }));
    if table.omitted > 0 {
        lines.push(format!(
            "and {} more, which --output json lists",
            table.omitted
        ));
    }
    lines
}

/// Returns the lines about a node's rows, its sealed segments and its use of the object store.
fn history_lines(node: &Node) -> Vec<String> {
    let mut lines = Vec::new();
    let (sealed, locations) = (node.sealed, node.history);
    if locations.rows > 0 {
        lines.push(format!(
            "rows: {} in memory, {} on this disk, {} only elsewhere; {} in the store",
            thousands(locations.rows_in_memory),
            thousands(locations.rows_on_disk),
            thousands(locations.rows_elsewhere),
            thousands(locations.rows_stored)
        ));
    }
    if locations.rows_given_up > 0 {
        let rows = thousands(locations.rows_given_up);
        lines.push(format!(
            "lost rows: {rows} were given up; `quorate backup accept-loss` lists them"
        ));
    }
    if locations.rows_below_horizon > 0 {
        lines.push(format!(
            "old rows: {} on the disk; cache {} of {}, {} hits; {} reads of {} from elsewhere",
            display_size(locations.disk_bytes),
            display_size(locations.cache_bytes),
            display_size(locations.cache_bytes_max),
            locations.hit_ratio().map_or("no".to_owned(), percent),
            thousands(locations.remote_reads),
            display_size(locations.remote_bytes)
        ));
    }
    if sealed.files > 0 || sealed.stored_entries > 0 {
        lines.push(format!(
            "archived log: {} sealed segments here with {} bytes, {} of them only here; {} entries stored",
            sealed.files, sealed.bytes, sealed.local_only_bytes, sealed.stored_entries
        ));
    }
    if let Some(store) = &node.store {
        let count = |name: &str| {
            store
                .get(name)
                .and_then(serde_json::Value::as_u64)
                .unwrap_or(0)
        };
        lines.push(format!(
            "store: {} bytes stored, {} downloaded; {} requests, {} repeated, {} jobs failed",
            count("uploaded_bytes"),
            count("downloaded_bytes"),
            count("requests"),
            count("repeated"),
            count("failed")
        ));
        lines.push(format!(
            "store: cache {} hits, {} misses; {} bytes prefetched, {} of them unused",
            count("cache_hits"),
            count("cache_misses"),
            count("guessed_bytes"),
            count("guessed_wasted_bytes")
        ));
        if let Some(error) = store.get("last_error").and_then(serde_json::Value::as_str) {
            lines.push(format!(
                "store: last error, at second {}: {error}",
                count("last_error_at")
            ));
        }
    }
    lines
}

/// Returns the lines about a node's load and its round-trip times to its peers.
fn load_lines(summary: &Summary, has_ledger: bool) -> Vec<String> {
    let location = if summary.location.is_empty() {
        String::new()
    } else {
        format!("{}: ", summary.location)
    };
    let transfers =
        has_ledger.then(|| format!("{} transfers/s", thousands(summary.transfers_per_second)));
    let p99 = (summary.request_p99_ns).map(|p99| format!("p99 {}", display_nanos(p99)));
    let (busy, disk) = (
        percent(summary.busy_ratio),
        percent(summary.disk_used_ratio),
    );
    let figures = [transfers, p99, Some(format!("busy {busy}, disk {disk}"))];
    let figures = Vec::from_iter(figures.into_iter().flatten());
    let mut lines = vec![format!("{location}{}", figures.join(", "))];
    let trips: Vec<String> = summary
        .round_trips_ns
        .iter()
        .map(|(node, trip)| format!("{} to node {node}", display_nanos(*trip)))
        .collect();
    lines.extend((!trips.is_empty()).then(|| format!("round trip {}", trips.join(", "))));
    lines
}
