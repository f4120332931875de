//! Tests the periods, the directions and the extremes of statements, over HTTP and with the commands.

use serde_json::{Value, json};

use super::client::{Http, column};
use super::details::{books, deposit};
use super::{alone, flagged, transfer};
use crate::cluster::Cluster;

/// Imports the accounts 1 and 2, and a transfer at each of these times. A positive amount credits account 2.
fn imported(transfers: &[(&str, i64)]) -> (Cluster, Http) {
    let (cluster, mut http) = alone("");
    cluster.remote().await_health();
    let at = |mut event: Value, time: &str| {
        event["timestamp"] = time.into();
        flagged(event, "imported")
    };
    let account = |id| {
        at(
            json!({ "id": id, "ledger": 1, "code": 1 }),
            &format!("2020-01-0{id}"),
        )
    };
    assert_eq!(
        http.write("/v1/accounts", &json!([1, 2].map(account))),
        ["created"; 2]
    );
    let events = Vec::from_iter((1..).zip(transfers).map(|(id, (time, amount))| {
        let (debit, credit) = if *amount < 0 { (2, 1) } else { (1, 2) };
        at(transfer(id, debit, credit, amount.unsigned_abs(), 1), time)
    }));
    assert!(http.pay(&events).iter().all(|status| status == "created"));
    (cluster, http)
}

/// Returns the lines of all pages, and checks that each page begins with the balance at which the last one has ended.
pub(super) fn all_lines(http: &mut Http, path: &str) -> Value {
    let (mut lines, mut page) = (Vec::new(), http.get(path));
    let mut ends = ["opening_balance", "closing_balance"];
    if path.contains("reversed=true") {
        ends.reverse();
    }
    loop {
        lines.extend(page["lines"].as_array().expect("a list").iter().cloned());
        let Some(cursor) = page["cursor"].as_str() else {
            return lines.into();
        };
        let next = http.get(&format!("{path}&after={cursor}"));
        assert_eq!(next[ends[0]], page[ends[1]], "{path}");
        assert_ne!(next["lines"], json!([]), "{path}");
        page = next;
    }
}

#[test]
fn routes_and_commands_read_a_period_alike() {
    let (cluster, mut http) = imported(&[
        ("2026-05-31T23:59:59.5+02:00", 1),
        ("2026-06-01T00:00:00+02:00", 2),
        ("2026-06-30T23:59:59.5+02:00", 4),
        ("2026-07-01T00:00:00+02:00", 8),
    ]);
    let (june, all) = (&["2", "3"][..], &["1", "2", "3", "4"][..]);
    for (flags, expected) in [
        (
            "since=2026-06-01T00:00:00+02:00 to=2026-06-30T23:59:59+02:00",
            june,
        ),
        ("since=2026-06 to=2026-06 time-zone=Europe/Berlin", june),
        ("since=2026-06-01 before=2026-07-01 time-zone=+02:00", june),
        ("since=0001-01-01T00:00:00Z to=9999-12-31", all),
        ("since=1970-01-01 to=18446744073709551615", all),
        ("since=0 to=0", all),
    ] {
        let query = (flags.replace('+', "%2B").replace("time-zone", "time_zone"))
            .replace("since=", "timestamp_min=")
            .replace(" to=", " timestamp_max=")
            .replace("before=", "timestamp_before=")
            .replace(' ', "&");
        let statement = http.get(&format!("/v1/accounts/2/statement?{query}"));
        assert_eq!(column(&statement["lines"], "id"), expected, "{query}");
        for list in ["transfers", "accounts/2/transfers"] {
            assert_eq!(
                column(&http.get(&format!("/v1/{list}?{query}")), "id"),
                expected,
                "{query}"
            );
        }
        let printed = (cluster.remote()).json(&format!(
            "account statement 2 --{}",
            flags.replace(' ', " --")
        ));
        let lines = printed["lines"].as_array().expect("a list").iter().skip(1);
        let ids = Vec::from_iter(lines.map(|line| line["transfer"].to_string()));
        assert_eq!(ids, expected, "{flags}");
    }
    let end = "timestamp=2026-06&time_zone=Europe/Berlin";
    assert_eq!(
        http.get(&format!("/v1/accounts/2/balance?{end}"))["credits_posted"],
        "7"
    );
    assert_eq!(
        http.get(&format!("/v1/ledgers/1/trial-balance?{end}"))["credit"],
        "7"
    );
    check_wrong_periods(&mut http);
}

fn check_wrong_periods(http: &mut Http) {
    for (query, status, words) in [
        ("timestamp_max=2026-06-30+02:00", 422, "plus sign"),
        ("timestamp_max=1969-12-31", 422, "before 1970"),
        ("timestamp_min=2026-07&timestamp_max=2026-06", 422, "swap"),
        (
            "timestamp_min=2026-10-25T02:30&time_zone=Europe/Berlin",
            422,
            "twice",
        ),
        ("time_zone=local", 422, "Europe/Berlin"),
        (
            "timestamp_max=2026-06&timestamp_before=2026-07",
            422,
            "either",
        ),
    ] {
        let (found, problem) =
            http.request(&format!("GET /v1/accounts/2/statement?{query}"), "", "");
        assert!(
            found == status && problem.to_string().contains(words),
            "{query}: {problem}"
        );
    }
}

#[test]
fn a_value_date_is_a_day_whatever_zone_the_period_names() {
    let (cluster, mut http) = books();
    let dates = [
        (1, "2020-05-31"),
        (2, "2020-06-01"),
        (3, "2020-06-30"),
        (4, "2020-07-01"),
    ];
    http.pay(&dates.map(|(id, date)| deposit(id, json!({ "value_date": date }))));
    let [since, to] = ["2020-06-01T00:00:00-04:00", "2020-06-30T23:59:59-04:00"];
    for query in [
        &*format!("timestamp_min={since}&timestamp_max={to}"),
        "timestamp_min=2020-06&timestamp_max=2020-06&time_zone=America/New_York",
    ] {
        let page = http.get(&format!(
            "/v1/accounts/@shop/statement?by_value_date=true&{query}"
        ));
        assert_eq!(column(&page["lines"], "id"), ["2", "3"], "{query}");
    }
    let shop = engine::id_of_name("shop");
    let line = format!("account statement {shop} --by-value-date --since {since} --to {to}");
    let lines = cluster.remote().json(&line)["lines"].take();
    assert_eq!(column(&lines, "balance"), ["100", "200", "300"]);
    assert_eq!(lines[1]["transfer"], 2);
}

#[test]
fn a_reversed_statement_has_the_same_lines_in_the_opposite_order() {
    let (cluster, mut http) = books();
    let event = |id: u64| {
        let date = ["2020-03-02", "2200-01-01", "2020-02-29"].get(id as usize % 4);
        let event = deposit(id, json!({ "amount": id, "value_date": date }));
        if id.is_multiple_of(5) {
            flagged(event, "pending")
        } else {
            event
        }
    };
    http.pay(&Vec::from_iter((1..=11).map(event)));
    for (query, count) in [
        ("by_value_date=false", 12),
        ("by_value_date=true", 12),
        (
            "by_value_date=true&timestamp_min=2020-03&timestamp_before=2200-01",
            6,
        ),
    ] {
        let path = format!("/v1/accounts/@shop/statement?{query}");
        let mut expected = all_lines(&mut http, &path);
        expected.as_array_mut().expect("a list").reverse();
        assert_eq!(column(&expected, "id").len(), count, "{query}");
        for limit in [1, 2, 5, 12] {
            let path = format!("{path}&reversed=true&limit={limit}");
            assert_eq!(all_lines(&mut http, &path), expected, "{path}");
        }
    }
    let path = "/v1/accounts/@shop/statement?limit=1";
    let cursor = http.get(&format!("{path}&reversed=true"))["cursor"].take();
    let forward = format!("GET {path}&after={}", cursor.as_str().expect("a cursor"));
    assert_eq!(http.request(&forward, "", "").0, 409);

    let shop = engine::id_of_name("shop");
    let lines = |flags: &str| {
        cluster
            .remote()
            .json(&format!("account statement {shop} {flags}"))["lines"]
            .take()
    };
    let mut expected = lines("--details");
    expected.as_array_mut().expect("a list").reverse();
    assert_eq!(lines("--details --reversed"), expected);
    let newest = lines("--reversed --limit 2");
    assert_eq!(column(&newest, "type"), ["transfer", "pending", "opening"]);
    assert_eq!(column(&newest, "balance"), ["10051", "10040", "10040"]);
}

#[test]
fn the_extremes_have_every_high_and_low_however_briefly_it_lasted() {
    let (_cluster, mut http) = imported(&[
        ("2021-01-01", 1_000),
        ("2022-06-01T00:00:00Z", 250_000),
        ("2022-06-01T00:00:01Z", -255_000),
        ("2022-06-01T00:00:02Z", 5_000),
        ("2024-01-01", 200),
    ]);
    for (query, lowest, highest, closing) in [
        ("limit=1", &["-4000"][..], &["251000"][..], &["1200"][..]),
        ("limit=1&reversed=true", &["-4000"], &["251000"], &["1200"]),
        (
            "limit=3&reversed=true",
            &["1200", "-4000", "1000"],
            &["1200", "251000", "1000"],
            &["1200", "1000", "1000"],
        ),
        ("timestamp_min=2023-01", &["1200"], &["1200"], &["1200"]),
    ] {
        let lines = http.get(&format!("/v1/accounts/2/extremes?{query}"))["lines"].take();
        let found =
            ["lowest", "highest", "closing"].map(|name| column(&lines, &format!("{name}_balance")));
        assert_eq!(found, [lowest, highest, closing], "{query}");
    }
}

#[test]
#[ignore = "slow"]
fn the_extremes_of_a_long_history_come_in_pages() {
    let (_cluster, mut http) = imported(&[]);
    for first in (1..=104_000).step_by(8_000) {
        http.pay(&Vec::from_iter(
            (first..first + 8_000).map(|id| transfer(id, 1, 2, 1, 1)),
        ));
    }
    let lines = all_lines(&mut http, "/v1/accounts/2/extremes?limit=1&reversed=true");
    assert_eq!(column(&lines, "lowest_balance"), ["4001", "1"]);
    assert_eq!(column(&lines, "highest_balance"), ["104000", "4000"]);
}
