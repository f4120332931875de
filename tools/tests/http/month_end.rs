//! Tests the trial balance by value date and in pages, and statements after a backdated import.

use std::collections::BTreeMap;

use foundation::split_mix::SplitMix64;
use serde_json::{Value, json};

use super::client::{Http, column};
use super::details::{books, deposit};
use super::statements::all_lines;
use super::{flagged, transfer};

/// Returns the signed balance in a line of a trial balance.
fn balance_in(line: &Value) -> i128 {
    let number = |name: &str| {
        line[name]
            .to_string()
            .trim_matches('"')
            .parse()
            .unwrap_or(0_i128)
    };
    number("credit") - number("debit")
}

/// Returns the balance of each account in all pages, and checks that the last page has the totals.
fn all_accounts(
    http: &mut Http,
    path: &str,
    meanwhile: &mut dyn FnMut(&mut Http),
) -> BTreeMap<String, i128> {
    let (mut balances, mut page) = (BTreeMap::new(), http.get(path));
    loop {
        let lines = page["lines"].as_array().expect("a list");
        assert!(lines.len() <= 2, "{page}");
        for (id, line) in column(&page["lines"], "account_id").into_iter().zip(lines) {
            assert_eq!(balances.insert(id, balance_in(line)), None);
        }
        let Some(cursor) = page["cursor"].as_str() else {
            let credits: i128 = balances.values().filter(|one| **one > 0).sum();
            assert_eq!([&page["debit"], &page["credit"]], [&credits.to_string(); 2]);
            return balances;
        };
        meanwhile(http);
        page = http.get(&format!("{path}&after={cursor}"));
    }
}

#[test]
fn a_trial_balance_by_value_date_agrees_with_the_statements() {
    let (cluster, mut http) = books();
    let accounts = (1..=7).map(|id| json!({ "id": id, "ledger": 3, "code": 1 + id % 2 }));
    http.post("/v1/accounts", &accounts.collect());
    let mut random = SplitMix64::new(1);
    let tomorrow = tables::notation::to_iso(engine::clock::SystemClock.wall() + 86_400_000_000_000);
    let dates = [
        "2020-05-31",
        "2020-06-30",
        "2020-07-01",
        &tomorrow,
        "2200-01-01",
    ];
    let payment = |id: u64| {
        let (debit, step) = (random.below(7), 1 + random.below(6));
        let mut event = transfer(id, 1 + debit, 1 + (debit + step) % 7, 1 << (id % 40), 3);
        event["value_date"] = json!(dates.get(random.below(6) as usize));
        if id.is_multiple_of(9) {
            flagged(event, "pending")
        } else {
            event
        }
    };
    http.pay(&Vec::from_iter((1..=60).map(payment)));
    let mut next = 100;
    for end in ["2020-05", "2020-06", "2100-01", "2250-01"] {
        let closing = |id: u8| {
            let page = http.get(&format!(
                "/v1/accounts/{id}/statement?by_value_date=true&timestamp_max={end}&limit=1000"
            ));
            let balance = page["closing_balance"]
                .as_str()
                .and_then(|text| text.parse().ok());
            (id.to_string(), balance.expect("a number"))
        };
        let mut expected: BTreeMap<String, i128> = (1..=7).map(closing).collect();
        expected.retain(|_, balance| *balance != 0);
        let printed = (cluster.remote()).json(&format!("trial-balance --by-value-date --at {end}"));
        let lines = printed["lines"].as_array().expect("a list").iter();
        let own = lines.filter(|line| line["ledger"] == 3 && line["type"] == "account");
        assert_eq!(
            BTreeMap::from_iter(own.map(|line| (line["account"].to_string(), balance_in(line)))),
            expected
        );

        let path = format!("/v1/ledgers/3/trial-balance?by_value_date=true&timestamp={end}");
        let credits: i128 = expected.values().filter(|one| **one > 0).sum();
        assert_eq!(http.get(&path)["credit"], credits.to_string());
        // A backdated payment that is booked between the reads of two pages must appear in neither page.
        let mut pay = |http: &mut Http| {
            next += 1;
            let mut event = transfer(next, 1, 7, 1, 3);
            event["value_date"] = dates[0].into();
            assert_eq!(http.pay(&[event]), ["created"]);
        };
        assert_eq!(
            all_accounts(
                &mut http,
                &format!("{path}&by_account=true&limit=2"),
                &mut pay
            ),
            expected
        );
    }
}

#[test]
fn a_trial_balance_has_pages_of_one_instant_and_names() {
    let (cluster, mut http) = books();
    let accounts = (1..=5).map(|id| json!({ "id": id, "ledger": 3, "code": 1 }));
    http.post("/v1/accounts", &accounts.collect());
    http.pay(&Vec::from_iter((1..5).map(|id| transfer(id, 5, id, id, 3))));
    let mut ids = 10..;
    let mut pay =
        |http: &mut Http| drop(http.pay(&[transfer(ids.next().expect("endless"), 1, 5, 7, 3)]));
    let balances = all_accounts(
        &mut http,
        "/v1/ledgers/3/trial-balance?by_account=true&limit=2",
        &mut pay,
    );
    assert_eq!(Vec::from_iter(balances.into_values()), [1, 2, 3, 4, -10]);

    let mut names = column(
        &http.get("/v1/ledgers/1/trial-balance?by_account=true&details=true")["lines"],
        "name",
    );
    names.sort_unstable();
    assert_eq!(names, ["bank", "shop"]);
    cluster
        .remote()
        .ends("trial-balance --ledger 1 --details", 0, &["bank", "shop"]);
}

#[test]
fn the_pages_of_a_backdated_import_are_the_same_with_the_index_and_without() {
    let (cluster, mut http) = books();
    let event = |id: u64| {
        let date = format!("2020-{:02}-{:02}", 1 + id * 7 % 12, 1 + id * 5 % 28);
        deposit(id, json!({ "amount": id, "value_date": date }))
    };
    http.pay(&Vec::from_iter((1..=2_400).map(event)));
    // The command does not have the API's index of value dates.
    let shop = engine::id_of_name("shop");
    let june = format!("account statement {shop} --by-value-date --since 2020-06 --to 2020-06");
    let mut expected = column(&cluster.remote().json(&june)["lines"], "balance").split_off(1);
    assert_eq!(expected.len(), 200);
    let path = "/v1/accounts/@shop/statement?by_value_date=true&timestamp_min=2020-06&timestamp_max=2020-06&limit=70";
    for reversed in [false, true] {
        let lines = all_lines(&mut http, &format!("{path}&reversed={reversed}"));
        assert_eq!(column(&lines, "balance"), expected, "{reversed}");
        expected.reverse();
    }
    http.pay(&[deposit(9_000, json!({ "value_date": "2020-06-01" }))]);
    assert!(column(&all_lines(&mut http, path), "id").contains(&"9000".to_owned()));
}

#[test]
fn the_balances_after_an_ordered_import_count_each_transfer_once() {
    let (_cluster, mut http) = books();
    let event = |nth: u64| {
        let date = format!("2020-{:02}-{:02}", 1 + nth / 100, 1 + nth % 100 / 4);
        deposit(1 + nth, json!({ "amount": 1, "value_date": date }))
    };
    http.pay(&Vec::from_iter((0..700).map(event)));
    let path = "/v1/accounts/@shop/statement?by_value_date=true";
    let may = format!("{path}&timestamp_min=2020-05&timestamp_max=2020-05&limit=70");
    let mut expected = Vec::from_iter((401..=500).map(|one: u64| one.to_string()));
    for reversed in [false, true] {
        let lines = all_lines(&mut http, &format!("{may}&reversed={reversed}"));
        assert_eq!(column(&lines, "balance"), expected, "{reversed}");
        expected.reverse();
    }
    // The shop's first payment has no value date.
    for (reversed, expected) in [(false, ["1", "2"]), (true, ["10700", "700"])] {
        let page = http.get(&format!("{path}&limit=2&reversed={reversed}"));
        assert_eq!(column(&page["lines"], "balance"), expected);
    }
}
