//! The console page that shows the load of each node, core, group and ledger.

use maud::{Html, html};

use crate::console::{ROWS, View, card, table};
use crate::load::{ClusterLoad, LoadTable};

pub(super) fn page(view: &View<'_>) -> Html {
    let reports = view
        .nodes
        .iter()
        .filter_map(|node| Some((node.current?, node.load)));
    let has_ledger = view.watch.reading.has_ledger();
    html! {
        p.soft {
            "This is the load of the last two seconds, on all nodes that answer. "
            "A percentage is a share of one core's time."
            @if has_ledger { " The rates of ledgers are estimated from a sample." }
        }
        @for one in ClusterLoad::of(reports).tables(ROWS, has_ledger) { (card(one.title, &html! {}, &content(&one))) }
    }
}

fn content(load: &LoadTable) -> Html {
    let rows = html! {
        @for row in &load.rows {
            tr { th scope="row" { (row[0]) } @for cell in &row[1..] { td { (cell) } } }
        }
    };
    html! {
        @if load.rows.is_empty() { p.soft { "No load was measured." } } @else { (table(load.title, &load.columns, &rows)) }
        @if load.omitted > 0 { p.soft { "A further " (load.omitted) " have less load." } }
    }
}
