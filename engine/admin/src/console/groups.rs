//! The console's list of this node's groups, with filters and a hundred groups per page.

use maud::{Html, html};
use node::monitor::{GroupReport, Monitor, TableFill};

use crate::access::Request;
use crate::console::{ROWS, View, badge, card, or_dash, pictures, tab, table};
use crate::words::{display_size, percent, ratio, thousands};

/// A value of the query parameter `show`, its label, and the predicate that selects groups.
type Filter = (&'static str, &'static str, fn(&GroupReport) -> bool);

const FILTERS: [Filter; 5] = [
    ("all", "All", |_| true),
    ("leaderless", "No leader", |group| group.leader.is_none()),
    ("behind", "Behind", |group| group.applied < group.commit),
    ("damaged", "Damaged", |group| group.is_damaged),
    ("full", "Half full", |group| {
        fullest(group).is_some_and(|table| table.percent() >= 50)
    }),
];

/// One page of the groups that match a request.
pub(crate) struct Selection {
    show: &'static str,
    pub(crate) rows: Vec<GroupReport>,
    /// The first group of the next page, if there is one.
    pub(crate) next: Option<u64>,
}

impl Selection {
    pub(crate) fn of(request: &Request<'_>, monitor: &Monitor) -> Result<Self, &'static str> {
        let from = request.parameter("from").filter(|from| !from.is_empty());
        let from: u64 = from
            .unwrap_or("0")
            .parse()
            .map_err(|_| "the parameter from must be the number of a group")?;
        let filter = FILTERS
            .iter()
            .find(|filter| filter.0 == request.parameter("show").unwrap_or("all"));
        let (show, _, is_shown) =
            *filter.ok_or("the parameter show must be all, leaderless, behind, damaged or full")?;
        let mut rows: Vec<GroupReport> = Vec::new();
        monitor.read(|core| {
            let rest = &core.groups[core.groups.partition_point(|group| group.group < from)..];
            rows.extend(rest.iter().filter(|group| is_shown(group)).take(ROWS + 1));
        });
        rows.sort_by_key(|group| group.group);
        let next = rows.get(ROWS).map(|group| group.group);
        rows.truncate(ROWS);
        Ok(Self { show, rows, next })
    }
}

fn fullest(group: &GroupReport) -> Option<&TableFill> {
    let share = |table: &TableFill| ratio(table.rows, table.rows_max);
    group
        .tables
        .iter()
        .flatten()
        .rev()
        .max_by(|one, other| share(one).total_cmp(&share(other)))
}

pub(super) fn page(view: &View<'_>) -> Html {
    let Selection { show, rows, next } = match Selection::of(view.request, view.monitor) {
        Ok(selection) => selection,
        Err(why) => {
            return card(
                "Groups",
                &html! { a href="groups" { "Show all" } },
                &html! { p { (why) } },
            );
        }
    };
    let choices = html! {
        nav aria-label="Which groups" { @for (value, name, _) in FILTERS { (tab(&format!("?show={value}"), name, value == show)) } }
        form { label { "From group " input name="from" type="number" min="0"; } button { "Go" } }
    };
    let columns = [
        "Group",
        "State",
        "Leader",
        "Term",
        "Committed",
        "Behind",
        "Log",
        "Fullest table",
    ];
    let content = html! {
        @if rows.is_empty() { p.soft { "No such groups." } } @else {
            (table("Groups", &columns, &html! { @for group in &rows { (row(group)) } }))
        }
        @if let Some(next) = next { a href={ "?show=" (show) "&from=" (next) } { "Next groups" } }
    };
    card("Groups on this node", &choices, &content)
}

fn row(group: &GroupReport) -> Html {
    let (tone, word) = match group.spare_voters {
        _ if group.is_damaged => ("bad", "damaged"),
        _ if group.leader.is_none() => ("bad", "no leader"),
        ..0 => ("bad", "no quorum"),
        _ if !group.has_caught_up => ("warn", "catching up"),
        0 => ("warn", "no spare"),
        _ if group.is_elsewhere => ("good", "on other nodes"),
        _ => ("good", "healthy"),
    };
    html! {
        tr {
            th scope="row" { (group.group) }
            td { (badge(tone, word)) }
            td { (or_dash(group.leader.map(|node| format!("node {node}")))) }
            @for number in [group.term, group.commit, group.commit.saturating_sub(group.applied)] { td { (thousands(number)) } }
            td { (display_size(group.log_bytes)) }
            td {
                @if let Some(table) = fullest(group) {
                    @let share = ratio(table.rows, table.rows_max);
                    (percent(share)) " " small { "(" (thousands(table.rows)) " " (table.name) ")" } (pictures::gauge(share))
                }
            }
        }
    }
}
