//! Tests the HTTP API on real nodes: its operations, its errors, its limits and its stream.

pub(crate) mod client;
mod closed_periods;
mod details;
mod duplicates;
mod erasures;
mod holds;
mod lists;
mod mistakes;
mod month_end;
mod outages;
mod refunds;
mod regions;
pub(crate) mod roles;
mod statements;
mod tokens;
mod waiting;

use std::process::Stdio;

use serde_json::{Value, json};

use self::client::{Http, JSON, column};
use crate::cluster::Cluster;
use crate::processes::{output_of, quorate, until};

pub(crate) fn transfer(id: u64, debit: u64, credit: u64, amount: u64, ledger: u32) -> Value {
    json!({
        "id": id, "debit_account_id": debit, "credit_account_id": credit, "amount": amount,
        "ledger": ledger, "code": 1,
    })
}

pub(crate) fn flagged(mut event: Value, flag: &str) -> Value {
    event["flags"] = json!([flag]);
    event
}

/// Creates the accounts 1 and 2 in ledger 1, and 3 and 4 in ledger 2. Account 2 has a limit.
pub(crate) fn open_accounts<S: std::io::Read + std::io::Write>(http: &mut Http<S>) {
    let mut accounts =
        [1, 2, 3, 4].map(|id| json!({ "id": id, "ledger": (id + 1) / 2, "code": 1 }));
    accounts[1]["flags"] = json!(["debits_must_not_exceed_credits", "history"]);
    assert_eq!(http.write("/v1/accounts", &json!(accounts)), ["created"; 4]);
}

/// Starts a single node with two groups and these further flags, and connects to its API.
pub(crate) fn alone(flags: &str) -> (Cluster, Http) {
    let cluster = Cluster::of(1).groups(2).flags(flags).with_http().started();
    let http = Http::of(&cluster, 0);
    (cluster, http)
}

/// Checks the lists after the writes of the next test.
fn check_lists(http: &mut Http) {
    assert_eq!(http.post("/v1/lookup/transfers", &json!([])), json!([]));
    for (path, name, expected) in [
        ("/v1/accounts?ledger=2&reversed=true", "id", &["4", "3"][..]),
        ("/v1/transfers?amount_min=55&limit=2", "id", &["11", "14"]),
        (
            "/v1/accounts/2/transfers?credits=false",
            "id",
            &["14", "15"],
        ),
        (
            "/v1/accounts/2/balances",
            "debits_pending",
            &["0", "70", "0"],
        ),
        ("/v1/accounts/2/sums", "debits_posted", &["70"]),
        ("/v1/accounts/2/credit-limits", "amount", &["20"]),
    ] {
        assert_eq!(column(&http.get(path), name), expected, "{path}");
    }
}

#[test]
fn any_node_serves_every_operation() {
    let cluster = Cluster::of(3).groups(2).with_http().started();
    let [mut one, mut two, mut three] = [0, 1, 2].map(|node| Http::of(&cluster, node));
    open_accounts(&mut one);
    let exchange = json!([
        flagged(transfer(10, 1, 2, 50, 1), "linked"),
        transfer(11, 3, 4, 60, 2)
    ]);
    let made = two.post("/v1/transfers?copies=3", &exchange);
    assert_eq!(column(&made, "status"), ["created"; 2]);
    assert_eq!(three.write("/v1/transfers", &exchange)[0], "exists");
    assert_eq!(one.pay(&[transfer(12, 2, 1, 70, 1)]), ["exceeds_credits"]);
    let limit = json!([{ "id": 13, "account_id": 2, "ledger": 1, "amount": "20" }]);
    assert_eq!(
        two.write("/v1/credit-limits?copy_on=3", &limit),
        ["created"]
    );
    let post = flagged(
        json!({ "id": 15, "pending_id": 14, "amount": "max" }),
        "post_pending_transfer",
    );
    let both = json!([flagged(transfer(14, 2, 1, 70, 1), "pending"), post]);
    assert_eq!(three.write("/v1/transfers", &both), ["created"; 2]);

    let account = two.get("/v1/accounts/2?max_staleness_ms=0");
    assert_eq!(
        (&account["debits_posted"], &account["ledger"]),
        (&json!("70"), &json!(1))
    );
    assert_eq!(
        account["flags"],
        json!(["debits_must_not_exceed_credits", "history"])
    );
    assert_eq!(
        three.get("/v1/transfers/15?max_staleness_ms=500")["amount"],
        "70"
    );
    let then = &column(&made, "timestamp")[0];
    let past = one.get(&format!("/v1/accounts/2/balance?timestamp={then}"));
    assert_eq!(
        (&past["credits_posted"], &past["debits_posted"]),
        (&json!("50"), &json!("0"))
    );
    let queries = json!([{ "account_id": 2, "timestamp": then }, { "account_id": 9 }]);
    assert_eq!(two.post("/v1/lookup/balances", &queries), json!([past]));
    assert_eq!(
        column(
            &two.post("/v1/lookup/accounts", &json!([4, "9", "1"])),
            "id"
        ),
        ["4", "1"]
    );
    assert_eq!(
        column(&two.post("/v1/lookup/transfers", &json!([11, 12])), "id"),
        ["11"]
    );
    check_lists(&mut three);
    assert_eq!(one.get("/v1/groups/1/audit")["conservation_holds"], true);
    assert_eq!(one.get("/v1/groups/0/limits")["accounts"], "2");
    assert_eq!(one.get("/openapi.json")["openapi"], "3.1.0");
}

#[test]
fn a_timeout_says_that_the_outcome_is_unknown_and_a_repetition_pays_nothing_twice() {
    let mut cluster = Cluster::of(3).with_http().started();
    let (mut one, mut two) = (Http::of(&cluster, 0), Http::of(&cluster, 1));
    open_accounts(&mut one);
    cluster.kill(2);
    let payment = json!([transfer(10, 1, 2, 50, 1)]);
    let (status, problem) = one.request(
        "POST /v1/transfers?copies=3&timeout_ms=1000",
        JSON,
        &payment.to_string(),
    );
    assert_eq!(
        (status, &problem["type"]),
        (504, &json!("/problems/outcome-unknown"))
    );
    let again = two.write("/v1/transfers?timeout_ms=60000", &payment);
    assert!(again == ["exists"] || again == ["created"], "{again:?}");
    // The write that is waiting for its third copy does not block other writes.
    assert_eq!(one.pay(&[transfer(11, 1, 2, 1, 1)]), ["created"]);
    assert_eq!(one.get("/v1/accounts/2")["credits_posted"], "51");
}

#[test]
fn mistakes_and_web_pages_are_refused_with_their_cause_and_change_nothing() {
    let (_cluster, mut http) = alone("");
    open_accounts(&mut http);
    let (pay, valid) = (
        "POST /v1/transfers",
        json!([transfer(10, 1, 2, 50, 1)]).to_string(),
    );
    let half_valid = valid.replace("}]", r#"}, {"id": 11, "amount": 1.5}]"#);
    let (too_many, too_long) = (json!(vec![1; 8190]).to_string(), " ".repeat(9 << 20));
    let with = |header: &str| format!("{JSON}{header}\r\n");
    let mut refuses = |line: &str, headers: &str, body: &str, status, cause| {
        let (found, problem) = http.request(line, headers, body);
        let detail = problem["detail"].as_str().unwrap_or_default();
        assert!(
            found == status && detail.contains(cause),
            "{line}: {problem}"
        );
    };
    refuses(
        pay,
        "Content-Type: text/plain\r\n",
        &valid,
        415,
        JSON.trim(),
    );
    for header in ["Origin: https://shop.example", "Sec-Fetch-Site: cross-site"] {
        refuses(pay, &with(header), &valid, 403, "a web page");
    }
    for host in ["a.example", "portal", "portal:8400", "localhost.example"] {
        refuses(pay, &with(&format!("Host: {host}")), &valid, 403, host);
    }
    refuses(
        pay,
        &with("Content-Encoding: gzip"),
        &valid,
        415,
        "with `gzip`",
    );
    refuses(pay, JSON, &half_valid, 400, "/1/amount");
    refuses(pay, JSON, &too_long, 413, "8 MiB");
    refuses("POST /v1/lookup/accounts", JSON, &too_many, 413, "8189");
    refuses(&format!("{pay}?copies=2"), JSON, &valid, 409, "nodes [1]");
    refuses(&format!("{pay}?copeis=1"), JSON, &valid, 400, "use copies");
    refuses("DELETE /v1/transfers/10", "", "", 405, "use GET");
    refuses("GET /v1/transfers/ten", "", "", 400, "`ten`");
    refuses("GET /v1/transfer", "", "", 404, "/openapi.json");
    refuses("GET /v1/groups/2/audit", "", "", 404, "0 to 1");
    refuses(
        "GET /v1/changes?after=1__5-0000000a",
        "",
        "",
        409,
        "group 1",
    );
    refuses("GET /v1/transfers/10", "", "", 404, "the id 10");
}

#[test]
fn without_tls_the_api_listens_only_on_the_loopback() {
    let cluster = Cluster::of(1).formatted();
    let open = format!("0.0.0.0:{}", cluster.ports[0].http.port());
    for verb in [&["start"][..], &["config", "check"]] {
        let mut command = quorate(verb);
        command
            .env("QUORATE_DATA_DIR", cluster.folder_of(0))
            .env("QUORATE_HTTP", &open);
        let output = output_of(command.stderr(Stdio::piped()));
        assert_contains!(String::from_utf8_lossy(&output.stderr), "E1102");
    }
}

#[test]
fn requests_beyond_the_memory_of_their_kind_get_429_and_payments_go_on() {
    let (cluster, mut http) = alone("");
    open_accounts(&mut http);
    let announce = || {
        let mut http = Http::of(&cluster, 0);
        let headers = format!(
            "{JSON}Expect: 100-continue\r\nContent-Length: {}\r\n",
            8 << 20
        );
        (
            http.request("POST /v1/lookup/accounts", &headers, "").0,
            http,
        )
    };
    let waiting = Vec::from_iter((0..16).map(|_| announce()));
    assert!(waiting.iter().all(|(status, _)| *status == 100));
    assert_eq!(
        (announce().0, http.request("GET /v1/accounts", "", "").0),
        (429, 429)
    );
    assert_eq!(http.pay(&[transfer(10, 1, 2, 50, 1)]), ["created"]);
    drop(waiting);
    until("the memory is free", || {
        http.request("GET /v1/accounts", "", "").0 == 200
    });
}

#[test]
fn pages_events_and_the_command_give_the_same_complete_stream() {
    let (cluster, mut http) = alone("");
    open_accounts(&mut http);
    let payments = (10..60).map(|id| match id % 3 {
        0 => transfer(id, 1, 2, id, 1),
        1 => transfer(id, 3, 4, id, 2),
        _ => transfer(id, 3, 99, id, 2),
    });
    http.post("/v1/transfers", &payments.collect());
    http.post(
        "/v1/credit-limits",
        &json!([{ "id": 60, "account_id": 2, "ledger": 1, "amount": 5 }]),
    );
    let (mut paged, mut cursor) = (Vec::new(), "start".to_owned());
    while paged.len() < 55 {
        let page = http.get(&format!("/v1/changes?limit=7&after={cursor}"));
        let changes = page["changes"]
            .as_array()
            .filter(|changes| !changes.is_empty());
        paged.extend(changes.expect("some are left").clone());
        cursor = page["cursor"].as_str().expect("a cursor").to_owned();
    }
    let count = |name: &str| paged.iter().filter(|change| change["type"] == name).count();
    assert_eq!(
        ["account", "single_phase", "id_failed", "credit_limit"].map(count),
        [4, 33, 17, 1]
    );

    let command = |more: &[&str]| {
        let mut command = quorate(&["changes", "--addresses", &cluster.at()]);
        let output = output_of(command.args(more).stderr(Stdio::piped()));
        let lines = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
        let lines = Vec::from_iter(lines.map(|line| line.expect("it is JSON")));
        (lines, String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let mut lines = command(&["--all", "--count", "20"]).0;
    let resumed = command(&["--after", lines[19]["cursor"].as_str().expect("a cursor")]);
    lines.extend(resumed.0);
    assert_eq!(lines[54]["cursor"], cursor);
    (lines.iter_mut().filter_map(Value::as_object_mut))
        .for_each(|line| drop(line.remove("cursor")));
    assert_eq!(lines, paged);
    assert!(command(&[]).1.contains("only the changes of group 0 of 2"));

    let (mut events, mut poll) = (Http::of(&cluster, 0), Http::of(&cluster, 0));
    let headers = format!("Accept: text/event-stream\r\nLast-Event-ID: {cursor}\r\n");
    assert_eq!(events.request("GET /v1/changes", &headers, "").0, 200);
    let line = format!("GET /v1/changes?wait_ms=60000&after={cursor}");
    poll.send(&line, "", "").expect("it is open");
    http.post("/v1/transfers", &json!([transfer(61, 3, 4, 1, 2)]));
    let (_, page) = poll.receive().expect("the change has come");
    assert_eq!(page["changes"][0]["transfer"]["id"], "61");
    let mut field = |name| {
        let mut lines = std::iter::repeat_with(|| events.line().expect("the stream goes on"));
        lines
            .find_map(|line| Some(line.strip_prefix(name)?.to_owned()))
            .expect("it is endless")
    };
    assert_eq!(page["cursor"], field("id: "));
    assert_eq!(
        page["changes"][0],
        field("data: ").parse::<Value>().expect("it is JSON")
    );
}
