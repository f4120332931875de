//! Tests marks (labels such as `sanctioned`) on owners, daily lists of marked owners, releases of held
//! transfers and the lookups, by command and over HTTP.

use serde_json::json;

use super::{Office, node};
use crate::http::client::{Http, column};
use crate::http::{flagged, transfer};

fn open(http: &mut Http, id: u64, ledger: u32, owner: u64) {
    let account = json!([{ "id": id, "ledger": ledger, "code": 200, "user_data_128": owner }]);
    assert_eq!(http.write("/v1/accounts", &account), ["created"]);
}

fn pay(http: &mut Http, id: u64, accounts: (u64, u64), ledger: u32) -> String {
    let payment = json!([transfer(id, accounts.0, accounts.1, 5, ledger)]);
    http.write("/v1/transfers", &payment).remove(0)
}

#[test]
fn a_daily_list_of_owners_covers_their_present_and_future_accounts_in_all_groups() {
    let (_cluster, office, mut http) = node();
    let example = rulebook::examples::EUROPEAN_UNION;
    office.put(
        1,
        &example[example.find("[[rule]]").expect("it has rules")..],
    );
    open(&mut http, 11, 1, 7);
    let load = |owners: std::ops::Range<u64>, more: &str| {
        let rows = String::from_iter(owners.map(|owner| format!("{owner},\"Doe, J.\"\r\n")));
        std::fs::write(
            office.shell.base.join("list.csv"),
            format!("owner,name\r\n{rows}"),
        )
        .expect("it is writable");
        let reply = office.json(&format!(
            "rules mark sanctioned --owner --list list.csv --ignore name{more}"
        ));
        let difference = &reply["difference"][0];
        json!([
            difference["to_mark"],
            difference["to_unmark"],
            reply["totals"][0]["created"]
        ])
    };
    assert_eq!(load(1..20_001, ""), json!([20_000, 0, 20_000]));
    open(&mut http, 12, 2, 7);
    let closed = [
        "debit_account_already_closed",
        "credit_account_already_closed",
    ];
    assert_eq!(
        [
            pay(&mut http, 101, (11, 1), 1),
            pay(&mut http, 102, (3, 12), 2)
        ],
        closed
    );
    office.expect("rules try r.toml", 0, "refused 0 of 0");
    assert_eq!(load(11..20_004, " --dry-run"), json!([3, 10, 0]));
    assert_eq!(load(11..20_004, ""), json!([3, 10, 13]));
    assert_eq!(
        [
            pay(&mut http, 103, (11, 1), 1),
            pay(&mut http, 104, (3, 12), 2)
        ],
        ["created"; 2]
    );
    refuse_wrong_lists(&office, &office.shell.base.join("list.csv"));
    look_up_the_marked(&office, &mut http);
}

/// Each of these lists would remove the mark from somebody who must keep it.
fn refuse_wrong_lists(office: &Office, file: &std::path::Path) {
    office.expect("rules mark sanctioned 3 --ledger 2", 0, "");
    for (list, flags, code, words) in [
        ("owner\n", "--owner", 2, "list.csv"),
        ("11\nowner\n12\n", "--owner", 2, "above the header"),
        ("account_id\n11\n", "--owner", 2, "no header"),
        ("owner\n111,112\n", "--owner", 2, "is not one id"),
        (
            "owner;a\n11;\"\n12;\"\n",
            "--owner --ignore a",
            2,
            "hides the rows",
        ),
        ("id\n999\n999\n", "--ledger 2", 1, "no mark was removed"),
    ] {
        std::fs::write(file, list).expect("it is writable");
        office.expect(
            &format!("rules mark sanctioned --list list.csv {flags}"),
            code,
            words,
        );
    }
}

/// Lists 19,993 marked owners and one account, and then removes the rule that uses their mark.
fn look_up_the_marked(office: &Office, http: &mut Http) {
    let listed = office.expect(
        "rules marked sanctioned --output csv",
        0,
        "owner,20003,\naccount,3,2\n",
    );
    let (mut ids, mut after) = (Vec::new(), Some("0".to_owned()));
    while let Some(cursor) = after {
        let page = http.get(&format!("/v1/marks/s%61nctioned?after={cursor}"));
        ids.extend(column(&page["marked"], "id"));
        after = page["cursor"].as_str().map(str::to_owned);
    }
    assert_eq!((ids.len(), listed.lines().count()), (19_994, 19_995));
    assert_eq!(http.request("GET /v1/marks/Sanctioned", "", "").0, 404);
    office.expect("rules marked Sanctioned", 2, "same capitals");
    office.put(2, "");
    office.expect("rules mark sanctioned 1 --ledger 1", 0, "has no effect now");
}

#[test]
fn a_mark_of_an_owner_that_only_one_group_refuses_is_no_refusal() {
    let (_cluster, office, mut http) = node();
    office.put(1, super::RULES);
    assert_eq!(
        [
            pay(&mut http, 101, (1, 2), 1),
            pay(&mut http, 102, (3, 4), 2)
        ],
        ["created"; 2]
    );
    // Group 1 gets the request first. Id 101 is already used there, and id 102 in group 0.
    let marks = [101, 102, 103].map(|id| json!({ "id": id, "kind": "mark_owner", "account_id": 7, "ledger": 0, "name": "frozen" }));
    assert_eq!(
        http.write("/v1/amendments", &json!(marks)),
        ["id_already_taken", "partly_made", "created"]
    );
}

#[test]
fn a_customer_learns_what_is_left_and_the_trail_has_each_release() {
    let (_cluster, office, mut http) = node();
    let rules = "\
        [[rule]]\nname = 'deposits'\nwhen = { ledgers = [1], credit_codes = [200] }\n\
        total = { most = 12, per = 'credit_owner', last = '30 days' }\n\
        [[rule]]\nname = 'held'\nwhen = { amount_above = 100 }\nreleased_by = ['local']\n";
    office.put(1, rules);
    open(&mut http, 11, 1, 7);
    open(&mut http, 12, 1, 7);
    let deposits = [(101, 11), (102, 12), (103, 11)].map(|(id, to)| pay(&mut http, id, (1, to), 1));
    assert_eq!(deposits, ["created", "created", "exceeds_credits"]);
    for customer in ["12", "7 --owner"] {
        office.expect(
            &format!("rules totals {customer} --output csv"),
            0,
            "\"deposits\",credit_owner,7,10,12,2,",
        );
    }
    for path in ["/v1/accounts/11/totals", "/v1/owners/7/totals"] {
        assert_eq!(column(&http.get(path), "left"), ["2"]);
    }
    office.expect("rules totals 1", 0, "No total in force applies");
    office.expect("rules totals 99", 2, "no account 99");

    let hold = |id| flagged(transfer(id, 3, 4, 500, 2), "pending");
    let post = |id: u64, held: u64, flags: &[&str]| {
        let flags = [&["post_pending_transfer"], flags].concat();
        json!({ "id": id, "pending_id": held, "ledger": 2, "amount": 500, "flags": flags })
    };
    assert_eq!(http.pay(&[hold(201), hold(202), hold(203)]), ["created"; 3]);
    for (chain, first) in [
        (json!([post(211, 201, &[])]), "created"),
        (
            json!([post(212, 202, &["linked"]), transfer(213, 1, 2, 1, 1)]),
            "created",
        ),
        (
            json!([post(214, 203, &["linked"]), transfer(215, 3, 99, 1, 2)]),
            "linked_event_failed",
        ),
    ] {
        assert_eq!(http.write("/v1/transfers", &chain)[0], first);
    }
    let log = office.expect("rules log", 0, "local released transfer 201 of account 3");
    assert!(
        log.contains("released transfer 202") && !log.contains("released transfer 203"),
        "{log}"
    );
}

#[test]
fn a_client_that_may_pay_but_not_read_posts_without_a_ledger_and_sees_no_foreign_sum() {
    let (_cluster, office, mut http) = node();
    open(&mut http, 11, 4, 7);
    office.put(
        1,
        "[clients]\nlocal = { read = [4], pay = '*' }\n[[rule]]\nname = 'all'\nwhen = { ledgers = [2, 4] }\n\
         total = { most = 900, per = 'owner', last = '30 days' }\n",
    );
    let hold = flagged(transfer(201, 1, 2, 5, 1), "pending");
    let post = |id: u64, held: u64| json!([{ "id": id, "pending_id": held, "amount": 5, "flags": ["post_pending_transfer"] }]);
    assert_eq!(http.pay(&[hold]), ["created"]);
    assert_eq!(http.write("/v1/transfers", &post(202, 201)), ["created"]);
    for status in ["pending_transfer_not_found", "id_already_failed"] {
        assert_eq!(http.write("/v1/transfers", &post(203, 999)), [status]);
    }
    let totals = http.get("/v1/accounts/11/totals");
    assert_eq!(
        (&totals[0]["most"], totals[0].get("used")),
        (&json!("900"), None)
    );
}
