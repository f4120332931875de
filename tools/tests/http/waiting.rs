//! Tests writes that have to wait: they take effect later, and hold up no others meanwhile.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::client::{Http, JSON};
use super::{flagged, open_accounts, transfer};
use crate::cluster::Cluster;

fn account(id: u64, ledger: u32) -> Value {
    json!([{ "id": id, "ledger": ledger, "code": 1 }])
}

#[test]
fn a_duplicate_account_waits_until_the_founding_nodes_have_met_and_is_refused() {
    let mut cluster = Cluster::of(3).groups(2).with_http().formatted();
    cluster.start(0, "");
    cluster.start(1, "");
    let (mut http, duplicate) = (Http::of(&cluster, 0), account(505, 2));
    assert_eq!(http.write("/v1/accounts", &account(505, 1)), ["created"]);
    let (status, answer) = http.request(
        "POST /v1/accounts?timeout_ms=1000",
        JSON,
        &duplicate.to_string(),
    );
    assert_eq!(status, 504, "{answer}");
    cluster.start(2, "");
    assert_eq!(
        http.write("/v1/accounts", &duplicate),
        ["exists_with_different_ledger"]
    );
}

#[test]
fn requests_that_wait_for_the_founding_nodes_hold_up_no_plain_transfer() {
    let mut cluster = Cluster::of(3).groups(2).with_http().formatted();
    cluster.start(0, "");
    cluster.start(1, "");
    let mut http = Http::of(&cluster, 0);
    open_accounts(&mut http);
    // The API's client has four sessions, so five of each kind would take them all.
    for id in (10..60).step_by(10) {
        let first = flagged(transfer(id, 1, 2, 1, 1), "linked");
        let chain = json!([first, transfer(id + 1, 3, 4, 1, 2)]);
        let ledger = json!({ "name": "Euro", "currency": "EUR", "scale": 2 });
        for (route, body) in [("POST /v1/transfers", chain), ("PUT /v1/ledgers/1", ledger)] {
            let line = format!("{route}?timeout_ms=1000");
            assert_eq!(http.request(&line, JSON, &body.to_string()).0, 504);
        }
    }
    assert_eq!(http.pay(&[transfer(1, 1, 2, 1, 1)]), ["created"]);
}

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
