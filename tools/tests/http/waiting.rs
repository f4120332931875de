//! Tests that writes which have to wait hold up no others.

use std::collections::BTreeSet;

use serde_json::Value;

use super::client::{Http, JSON};
use super::{flagged, open_accounts, transfer};
use crate::cluster::Cluster;

#[test]
fn writes_that_wait_at_a_full_table_leave_memory_for_other_groups() {
    let plan = Cluster::of(1).groups(2).format_flags("--transfers-max=50");
    let cluster = plan.with_http().started();
    let mut http = Http::of(&cluster, 0);
    open_accounts(&mut http);
    let payments = |ids: std::ops::Range<u64>, debit, credit, ledger| {
        Vec::from_iter(ids.map(|id| transfer(id, debit, credit, 1, ledger)))
    };
    let filled = http.write("/v1/transfers", &payments(1..61, 1, 2, 1).into());
    assert_eq!(filled[59], "transfers_full");

    // Each request begins with a chain over both groups, which cannot end while one group's table of
    // transfers is full.
    let load = |first: u64| {
        let mut events = payments(first..first + 8_000, 1, 2, 1);
        events[0] = flagged(events[0].take(), "linked");
        events[1] = transfer(first + 1, 3, 4, 1, 2);
        let (mut loader, body) = (Http::of(&cluster, 0), Value::from(events).to_string());
        let sent = loader.send("POST /v1/transfers?timeout_ms=1000", JSON, &body);
        sent.map(|()| loader).expect("it is sent")
    };
    let loaders = Vec::from_iter((1..=20).map(|nth| load(nth * 10_000)));
    let status = |mut loader: Http| loader.receive().expect("an answer").0;
    let statuses = BTreeSet::from_iter(loaders.into_iter().map(status));
    assert_eq!(statuses, [429, 504].into());
    let others = payments(1_000..9_000, 3, 4, 2).into();
    assert_eq!(
        http.write("/v1/transfers?timeout_ms=60000", &others)[0],
        "created"
    );
}
