//! Tests that the pages of a list have every row once, and that no implausible value is silently
//! accepted.

use serde_json::{Value, json};

use super::client::{Http, JSON};
use super::{alone, flagged, open_accounts, transfer};

const SECOND: u64 = 1_760_000_000_000_000_000;

/// Returns the rows of all pages of a list.
fn paged(http: &mut Http, path: &str, limit: usize) -> Vec<Value> {
    let (mut rows, mut after) = (Vec::new(), Some(String::new()));
    while let Some(cursor) = after {
        let sent = http.send(&format!("GET /v1/{path}&limit={limit}{cursor}"), "", "");
        let (status, headers, body) = sent.and_then(|()| http.receive_whole()).expect("an answer");
        assert_eq!(status, 200, "{path}{cursor}");
        let mut page: Vec<Value> = serde_json::from_slice(&body).expect("a list");
        assert!(page.len() <= limit && rows.len() < 100, "{path}{cursor}");
        // In a list of sums, the field `next` depends on where a page ends, so it is left out of the
        // comparison.
        page.iter_mut().for_each(|row| drop(row["next"].take()));
        rows.extend(page);
        after = headers
            .get("next-cursor")
            .map(|next| format!("&after={next}"));
    }
    rows
}

/// Imports accounts and transfers whose timestamps are the same in both groups, and sets three credit limits.
fn import_twins(http: &mut Http) {
    let imported = |mut event: Value, flags: &[&str], time: u64| {
        event["flags"] = json!([flags, &["imported"]].concat());
        event["timestamp"] = (SECOND + time).to_string().into();
        event
    };
    let flags = ["history", "credits_must_not_exceed_debits"];
    let account = |id: u64| {
        imported(
            json!({ "id": id, "ledger": id.div_ceil(2), "code": 1 }),
            &flags[..1 + usize::from(id == 1)],
            2 - id % 2,
        )
    };
    assert_eq!(
        http.write("/v1/accounts", &(1..=4).map(account).collect()),
        ["created"; 4]
    );
    let payment = |id: u64| {
        let (debit, credit, ledger) = [(1, 2, 1), (3, 4, 2)][id as usize % 2];
        imported(
            transfer(id, debit, credit, 1, ledger),
            &[],
            id / 2 * 1_000_000_000,
        )
    };
    assert_eq!(
        http.write("/v1/transfers", &(10..20).map(payment).collect()),
        ["created"; 10]
    );
    let limit = |id| json!({ "id": id, "account_id": 1, "ledger": 1, "amount": id });
    assert_eq!(
        http.write("/v1/credit-limits", &(20..23).map(limit).collect()),
        ["created"; 3]
    );
}

#[test]
fn the_pages_of_every_list_have_each_row_once_although_groups_share_timestamps() {
    let (_cluster, mut http) = alone("");
    import_twins(&mut http);
    let range = format!(
        "timestamp_min={}&timestamp_max={}",
        SECOND + 6_000_000_000,
        SECOND + 8_000_000_000
    );
    let mut lists = vec![
        ("accounts/1/sums?interval=1000000000".to_owned(), 5),
        ("accounts/1/credit-limits?ledger=1".to_owned(), 3),
    ];
    for order in ["reversed=false", "reversed=true"] {
        let all = [
            ("accounts", 4),
            ("transfers", 10),
            ("accounts/1/transfers", 5),
            ("accounts/1/balances", 5),
        ];
        lists.extend(all.map(|(path, rows)| (format!("{path}?{order}"), rows)));
        lists.push((format!("transfers?{order}&{range}"), 6));
    }
    for (path, rows) in lists {
        let whole = paged(&mut http, &path, 100);
        assert_eq!(whole.len(), rows, "{path}");
        for limit in 1..=3 {
            assert_eq!(
                paged(&mut http, &path, limit),
                whole,
                "{path}, {limit} at a time"
            );
        }
    }
    assert_eq!(
        http.request("GET /v1/transfers?reversed=true&after=f5-1", "", "")
            .0,
        409
    );
}

#[test]
fn an_implausible_value_is_refused_and_null_is_no_value() {
    let (_cluster, mut http) = alone("");
    open_accounts(&mut http);
    let with = |name: &str, value: Value| {
        let mut event = transfer(10, 1, 2, 5, 1);
        event[name] = value;
        json!([event]).to_string()
    };
    let in_seconds = json!([flagged(
        json!({ "id": 9, "ledger": 1, "code": 1, "timestamp": 1_760_000_000 }),
        "imported"
    )]);
    let queries = [
        ("transfers?code=0", "every row"),
        ("transfers?amount_max=0", "every row"),
        ("accounts?user_data_128=0", "every row"),
        ("transfers?timestamp_min=1760000000000", "count nanoseconds"),
        ("transfers?timestamp_max=2026", "count nanoseconds"),
        (
            "transfers?timestamp_max=9223372036854775808",
            "beyond the last",
        ),
        ("transfers?amount_min=9&amount_max=5", "swap them"),
        ("accounts/1/balance?timestamp=20261231", "count nanoseconds"),
        ("accounts/1/sums?interval=86400", "less than a second"),
        (
            "accounts/1/transfers?debits=false&credits=false",
            "both false",
        ),
        ("accounts/0/transfers", "no account can have"),
    ];
    let bodies = [
        (
            "transfers",
            with("amount", json!("max")),
            "/0/amount: max would move",
        ),
        (
            "transfers",
            with("timeout", json!(1_760_000_000)),
            "/0/timeout",
        ),
        ("accounts", in_seconds.to_string(), "/0/timestamp"),
        (
            "lookup/balances",
            r#"[{"account_id": 1, "timestamp": 1760000000}]"#.to_owned(),
            "/0/timestamp",
        ),
    ];
    let queries = queries.map(|(path, words)| (format!("GET /v1/{path}"), String::new(), words));
    let bodies = bodies.map(|(path, body, words)| (format!("POST /v1/{path}"), body, words));
    for (line, body, words) in queries.into_iter().chain(bodies) {
        let (status, problem) = http.request(&line, JSON, &body);
        assert!(
            status == 422 && problem.to_string().contains(words),
            "{line}: {problem}"
        );
    }
    let crowded = format!("{{{}\"id\":1}}", "\"a\":0,".repeat(1000));
    for (line, body, words) in [
        ("POST /v1/transfers", with("metadata", json!(1)), "object"),
        ("POST /v1/transactions", crowded, "`a`"),
    ] {
        let (status, problem) = http.request(line, JSON, &body);
        assert!(status == 400 && problem.to_string().contains(words));
    }
    let (_, results) = http.request("POST /v1/transfers", JSON, &with("flags", Value::Null));
    assert_eq!(results[0]["status"], "created");
}

#[test]
fn a_page_of_changes_ends_between_chains_even_if_one_exceeds_the_limit() {
    let (_cluster, mut http) = alone("");
    open_accounts(&mut http);
    let start = http.get("/v1/changes")["cursor"].take();
    let leg = |id: u64| match id % 3 {
        0 => transfer(id, 1, 2, 1, 1),
        _ => flagged(transfer(id, 1, 2, 1, 1), "linked"),
    };
    http.pay(&Vec::from_iter((10..=18).map(leg)));
    for (limit, expected) in [(5, &[3, 3, 3][..]), (8, &[6, 3]), (2, &[3, 3, 3])] {
        let (mut cursor, mut sizes) = (start.clone(), Vec::new());
        while sizes.iter().sum::<usize>() < 9 && sizes.len() < 9 {
            let after = cursor.as_str().expect("a cursor");
            let mut page = http.get(&format!("/v1/changes?limit={limit}&after={after}"));
            sizes.push(page["changes"].as_array().map_or(0, Vec::len));
            cursor = page["cursor"].take();
        }
        assert_eq!(sizes, expected, "limit {limit}");
    }
}
