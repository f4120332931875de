//! Tests that a request with a wrong key, unit or ledger gets a truthful answer, and harms no other client.

use engine::{LedgerClient, LedgerDefinition};
use ledger::status::PutStatus;
use serde_json::{Value, json};

use super::client::{Http, JSON, column};
use super::details::{book, books, deposit, leg};
use super::{flagged, transfer};
use crate::processes::results_of;

fn balance(http: &mut Http) -> Value {
    http.get("/v1/accounts/@shop/available")["balance"].take()
}

#[test]
fn a_key_under_which_a_transfer_is_booked_is_a_conflict_and_no_refusal() {
    let (_cluster, mut http) = books();
    http.pay(&[deposit(
        1,
        json!({ "id": "@order", "description": "Goods" }),
    )]);
    for amount in ["1", "1", "2"] {
        let reply = book(&mut http, "@order", &[leg("bank", "shop", amount)]);
        assert_eq!(reply["status"], 409, "{reply}");
        let is_explained = reply
            .to_string()
            .contains("a transfer with this id is booked");
        assert_eq!(is_explained, amount == "1", "{reply}");
    }
    assert_eq!(http.request("GET /v1/transactions/@order", "", "").0, 404);
    assert_eq!(balance(&mut http), "10100");
}

#[test]
fn the_header_idempotency_key_is_the_id_of_a_transaction_and_is_refused_elsewhere() {
    let (_cluster, mut http) = books();
    let mut send = |path: &str, key: &str, body: &Value| {
        let headers = format!("{JSON}Idempotency-Key: {key}\r\n");
        http.request(&format!("POST /v1/{path}"), &headers, &body.to_string())
    };
    let mut body = json!({ "legs": [leg("bank", "shop", "5")] });
    let booked = send("transactions", "order-1", &body);
    assert_eq!(
        [&booked.1["status"], &booked.1["name"]],
        ["booked", "order-1"]
    );
    assert_eq!(send("transactions", "\"order-1\"", &body), booked);
    let other = json!({ "legs": [leg("bank", "shop", "6")] });
    assert_eq!(send("transactions", "order-1", &other).0, 409);
    body["id"] = "@order-1".into();
    assert_eq!(send("transactions", "order-1", &body), booked);
    for (path, key, body) in [
        ("transactions", "order-2", &body),
        ("transactions", "\"\"", &other),
        ("transfers", "order-3", &json!([deposit(1, json!({}))])),
        ("transactions/@first/reversal", "order-4", &json!({})),
    ] {
        let (status, problem) = send(path, key, body);
        assert_eq!(status, 400, "{path}: {problem}");
        assert_contains!(problem.to_string(), "Idempotency-Key");
    }
    assert_eq!(send("lookup/accounts", "any", &json!([1])).0, 200);
    assert_eq!(balance(&mut http), "10005");
}

#[test]
fn a_number_with_a_point_needs_a_ledger_that_is_known_to_have_no_decimal_places() {
    let (_cluster, mut http) = books();
    for (ledger, expected) in [(978, 422), (7, 422), (392, 200)] {
        let mut event = transfer(1, 1, 2, 0, ledger);
        event["amount"] = 12.0.into();
        let (status, reply) = http.request("POST /v1/transfers", JSON, &json!([event]).to_string());
        assert_eq!(status, expected, "{ledger}: {reply}");
    }
}

#[test]
fn the_currency_of_a_ledger_changes_only_until_it_has_accounts() {
    let (cluster, mut http) = books();
    let mut define = |ledger: u32, currency: &str| {
        let body = json!({ "name": "Renamed", "currency": currency, "scale": 2 }).to_string();
        http.request(&format!("PUT /v1/ledgers/{ledger}"), JSON, &body)
            .0
    };
    assert_eq!([define(1, "USD"), define(1, "EUR")], [409, 200]);
    assert_eq!([define(3, "UDS"), define(3, "USD")], [200, 200]);
    let line =
        |ledger: u32| format!("account ledger {ledger} --name Pound --currency GBP --scale 2");
    cluster.remote().refused(&line(1), &["another currency"]);
    cluster.remote().text(&line(3));
    let client = LedgerClient::new(cluster.layout()).expect("a client");
    let dollar = LedgerDefinition::new(1, "Dollar", "USD", 2).expect("it is valid");
    let results = results_of(client.define_ledger(&dollar));
    assert_eq!(
        results[0].put_status(),
        Some(PutStatus::CurrencyMustNotChange)
    );
    assert_eq!(
        column(&http.get("/v1/ledgers"), "currency"),
        ["EUR", "JPY", "GBP"]
    );
}

#[test]
fn only_the_own_group_of_a_ledger_corrects_its_currency() {
    let (cluster, mut http) = books();
    let shell = cluster.remote();
    shell.text("cluster split --ledgers 1,3");
    let define = |ledger: u32, name: &str, currency: &str| {
        shell.text(&format!(
            "account ledger {ledger} --name {name} --currency {currency} --scale 2"
        ));
    };
    define(3, "Dollar", "UDS");
    define(3, "Dollar", "USD");
    // Send a change of ledger 1's currency straight to group 0. That group has none of the ledger's accounts, so it
    // cannot tell that the ledger's own group never accepted the change.
    let client = LedgerClient::new(cluster.layout()).expect("a client");
    let mut events = ledger::pieces::Events::default();
    let dollar = LedgerDefinition::new(1, "Euro", "USD", 2).expect("it is valid");
    events.definition(&dollar, true);
    let sent = client.submit_events(ledger::instruction::operation::PUT_ATTACHMENTS, events);
    let results: Vec<engine::CreateResult> = results_of(sent);
    assert_eq!(results[0].put_status(), Some(PutStatus::Created));
    let expected = ["EUR", "JPY", "USD"];
    assert_eq!(column(&http.get("/v1/ledgers"), "currency"), expected);
    define(1, "Renamed", "EUR");
    shell.text("cluster assign --ledgers 3 --group 0");
    let all = http.get("/v1/ledgers");
    assert_eq!(column(&all, "currency"), expected);
    assert_eq!(all[0]["name"], "Renamed");
}

#[test]
fn a_ledger_without_a_scale_neither_stops_decimal_readers_nor_passes_for_decimals() {
    let (_cluster, mut http) = books();
    let now = http.get("/v1/changes?after=now")["cursor"].take();
    let strays = [1, 2].map(|id| json!({ "id": id, "ledger": 987, "code": 1 }));
    http.post("/v1/accounts", &json!(strays));
    assert_eq!(
        column(&http.get("/v1/accounts?amounts=decimal"), "id").len(),
        6
    );
    http.pay(&[transfer(7, 1, 2, 1_250, 987), deposit(8, json!({}))]);
    let after = now.as_str().expect("a cursor");
    let changes = http.get(&format!("/v1/changes?amounts=decimal&after={after}"))["changes"].take();
    let types = ["account", "account", "unscaled", "single_phase"];
    assert_eq!(column(&changes, "type"), types);
    assert!(changes[2]["transfer"].is_null());
    assert_eq!(changes[2]["unscaled"]["transfer"]["amount"], "1250");
    assert_eq!(changes[3]["transfer"]["amount"], "1.00");
}

#[test]
fn the_errors_of_a_transaction_name_their_real_causes() {
    let (_cluster, mut http) = books();
    for (hold, words) in [("@first", "is no hold"), ("@none", "was not found")] {
        let post = flagged(
            json!({ "pending_id": hold, "amount": "1" }),
            "post_pending_transfer",
        );
        assert_contains!(book(&mut http, "@capture", &[post]).to_string(), words);
    }
    let dated = json!({ "id": "@first", "description": "Goods", "value_date": "2026-06-02", "legs": [leg("bank", "shop", "10000")] });
    let (_, problem) = http.request("POST /v1/transactions", JSON, &dated.to_string());
    assert_contains!(problem.to_string(), "value date");
}

#[test]
fn a_description_keeps_its_text_in_csv() {
    let (cluster, mut http) = books();
    let texts = [
        "first\r\nsecond \u{200f}\u{5e9}",
        "'24 season",
        "24 rolls",
        "=1;-2",
    ];
    let events = (1..)
        .zip(texts)
        .map(|(id, text)| deposit(id, json!({ "description": text })));
    http.pay(&Vec::from_iter(events));
    let shop = engine::id_of_name("shop");
    let csv = (cluster.remote()).text(&format!("account statement {shop} --details --output csv"));
    for cell in [texts[0], texts[1], texts[2], "'=1;'-2"] {
        assert!(csv.contains(&format!(",\"{cell}\",")), "{cell:?}: {csv:?}");
    }
}
