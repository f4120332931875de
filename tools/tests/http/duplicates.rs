//! Tests when an id can come to exist in two groups, and that it then stays readable and is reported as a duplicate.

use engine::{Account, Client, GroupId, Transfer};
use ledger::instruction::operation::{CREATE_ACCOUNTS, CREATE_TRANSFERS};
use serde_json::{Value, json};
use zerocopy::IntoBytes;

use super::client::column;
use super::{alone, open_accounts, transfer};
use crate::processes::{output_of, quorate, until};

#[test]
fn a_duplicate_of_an_earlier_release_is_shown_and_the_trial_balance_adds_up() {
    let (cluster, mut http) = alone("");
    open_accounts(&mut http);
    let again = json!([{ "id": 1, "ledger": 2, "code": 1 }]);
    assert_eq!(
        http.write("/v1/accounts", &again),
        ["exists_with_different_ledger"]
    );
    // A request sent directly to one group skips the check whether another group has the id.
    let (layout, address) = (cluster.layout(), cluster.address(0));
    let second = Transfer::new(9, 2, 1).between(1, 3).with_amount(5);
    let mut client = Client::new(layout, 1);
    let mut send = |operation, body: &[u8]| client.request(GroupId(0), operation, body.to_vec());
    send(CREATE_ACCOUNTS, Account::new(1, 2, 1).as_bytes()).expect("an answer");
    let first = json!([transfer(9, 1, 2, 70, 1)]);
    assert_eq!(http.write("/v1/transfers", &first), ["created"]);
    send(CREATE_TRANSFERS, second.as_bytes()).expect("an answer");

    for (path, field) in [
        ("accounts/1", "debits_posted"),
        ("accounts/1/balance", "debits_posted"),
        ("transfers/9", "amount"),
    ] {
        let found = http.get(&format!("/v1/{path}"));
        assert_eq!(found[field], "5", "{path}");
        assert_eq!(column(&found["duplicates"], field), ["70"], "{path}");
    }
    let sums = http.get("/v1/accounts/1/sums?ledger=1");
    assert_eq!(column(&sums, "debits_posted"), ["70"]);
    let found = http.post("/v1/lookup/accounts", &json!([1, 1, 2, 2]));
    assert_eq!(column(&found, "id"), ["1", "1", "2", "2"]);
    let has_duplicates = [0, 1, 2, 3].map(|at| found[at].get("duplicates").is_some());
    assert_eq!(has_duplicates, [true, true, false, false]);

    let run = |line: &str| {
        let line = format!("{line} --addresses {address} --output json");
        let mut command = quorate(&Vec::from_iter(line.split(' ')));
        let output = output_of(
            command
                .env("QUORATE_LOG", "warn")
                .stderr(std::process::Stdio::piped()),
        );
        let warning = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success() && warning.contains("the ledgers 1 and 2"),
            "{line}: {output:?}"
        );
        serde_json::from_slice::<Value>(&output.stdout).expect("JSON")
    };
    let balances = run("account balance 1");
    let debits = [0, 1].map(|at| &balances["accounts"][at]["debits_posted"]);
    assert_eq!(debits, [5, 70]);
    run("trial-balance");
    for (line, rows) in [
        ("account show 1", "accounts"),
        ("transfer show 9", "transfers"),
    ] {
        assert_eq!(run(line)[rows].as_array().map(Vec::len), Some(2), "{line}");
    }
    let statement = run("account statement 1 --ledger 1");
    assert!(
        statement["lines"][1]["balance"].to_string().contains("-70"),
        "{statement}"
    );
}

#[test]
fn an_id_is_paid_in_a_second_ledger_only_while_an_operator_exempts_numeric_ids() {
    let (cluster, mut http) = alone("");
    open_accounts(&mut http);
    let setting = |flags: &str| {
        let address = cluster.address(0);
        let line = format!("cluster unique-ids --addresses {address} --output json {flags}");
        let output = output_of(&mut quorate(&Vec::from_iter(line.split_whitespace())));
        serde_json::from_slice::<Value>(&output.stdout).expect("JSON")["unique_ids"].clone()
    };
    let mut ids = 1..;
    let mut second_status = || {
        let id = ids.next().expect("they are endless");
        let first = json!([transfer(id, 1, 2, 70, 1)]);
        assert_eq!(http.write("/v1/transfers", &first), ["created"]);
        let second = json!([transfer(id, 3, 4, 70, 2)]);
        http.write("/v1/transfers", &second).remove(0)
    };
    let refused = "exists_with_different_debit_account_id";
    assert_eq!(setting(""), "all");
    assert_eq!(second_status(), refused);
    for (flags, shown, status) in [
        ("--only names", "names", "created"),
        ("--all", "all", refused),
    ] {
        assert_eq!(setting(flags), shown);
        // The node's client picks up the new setting when it next confirms its session.
        until(flags, || second_status() == status);
    }
}

#[test]
fn an_account_is_found_only_under_its_own_ledger_whichever_group_has_the_named_one() {
    let (_cluster, mut http) = alone("");
    open_accounts(&mut http);
    assert_eq!(http.pay(&[transfer(9, 1, 2, 70, 1)]), ["created"]);
    // Ledger 3 is in the group of ledger 1, and ledger 2 is not.
    for (ledger, rows, status) in [(1, 1, 200), (2, 0, 404), (3, 0, 404)] {
        for list in ["transfers", "balances", "sums"] {
            let found = http.get(&format!("/v1/accounts/2/{list}?ledger={ledger}"));
            assert_eq!(
                found.as_array().map(Vec::len),
                Some(rows),
                "{list} {ledger}"
            );
        }
        for resource in ["balance", "statement"] {
            let line = format!("GET /v1/accounts/2/{resource}?ledger={ledger}");
            assert_eq!(http.request(&line, "", "").0, status, "{line}");
        }
    }
}
