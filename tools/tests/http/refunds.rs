//! Tests partial reversals, the list of transactions, and the data that is kept for a refused transaction.

use serde_json::{Value, json};

use super::client::{Http, JSON, column};
use super::details::{book, books, deposit, leg};

/// Reverses these amounts of the legs of `@order`, or all that is left if there are none.
fn refund(http: &mut Http, key: &str, amounts: &[(u8, &str)]) -> Value {
    let mut body = json!({ "id": key, "description": key, "value_date": "2026-07-01" });
    if !amounts.is_empty() {
        body["legs"] = (amounts.iter())
            .map(|(leg, amount)| json!({ "leg": leg, "amount": amount }))
            .collect();
    }
    let line = "POST /v1/transactions/@order/reversals?amounts=decimal&times=iso";
    http.request(line, JSON, &body.to_string()).1
}

#[test]
fn a_transaction_is_reversed_in_parts_and_never_by_more_than_its_amounts() {
    let (_cluster, mut http) = books();
    book(
        &mut http,
        "@order",
        &[
            leg("bank", "shop", "10"),
            leg("bank-yen", "shop-yen", "500"),
        ],
    );
    let first = refund(&mut http, "@one", &[(0, "2.50")]);
    assert_eq!(
        [&first["status"], &first["description"]],
        ["booked", "@one"],
        "{first}"
    );
    assert_eq!(first["value_date"], "2026-07-01T00:00:00.000000000Z");
    assert_eq!(column(&first["legs"], "amount"), ["2.50"]);
    assert_eq!(refund(&mut http, "@one", &[(0, "2.50")]), first);
    assert_eq!(refund(&mut http, "@one", &[(0, "2.51")])["status"], 409);
    let excess = refund(&mut http, "@two", &[(0, "7.51"), (1, "1")]);
    assert_eq!(
        json!([excess["reason"], excess["refused_leg"]]),
        json!(["exceeds_reversible_amount", 1])
    );
    for (key, amounts, status) in [
        ("@first", (0, "1"), 409),
        ("@bad", (2, "1"), 422),
        ("@bad", (0, "0"), 422),
    ] {
        assert_eq!(
            refund(&mut http, key, &[amounts])["status"],
            status,
            "{key}"
        );
    }
    assert_eq!(
        http.request("POST /v1/transactions/@order/reversal", "", "")
            .0,
        409
    );
    let order = http.get("/v1/transactions/@order?amounts=decimal");
    assert_eq!(column(&order["legs"], "reversed_amount"), ["2.50", "0"]);
    assert!(order["reversed_by"].is_null());

    let rest = refund(&mut http, "@rest", &[]);
    assert_eq!(column(&rest["legs"], "amount"), ["500", "7.50"]);
    assert_eq!(refund(&mut http, "@rest", &[]), rest);
    assert_eq!(
        refund(&mut http, "@more", &[])["reason"],
        "exceeds_reversible_amount"
    );
    let order = http.get("/v1/transactions/@order");
    assert_eq!(order["reversals"], json!([first["id"], rest["id"]]));
    assert_eq!(
        [&order["reversed_by"], &rest["reverses"]],
        [&rest["id"], &order["id"]]
    );
    assert_eq!(http.get("/v1/accounts/@shop/available")["balance"], "10000");
}

#[test]
fn a_refused_reversal_frees_its_amount_and_a_whole_one_leaves_none() {
    let (_cluster, mut http) = books();
    book(&mut http, "@order", &[leg("bank", "shop", "10")]);
    book(&mut http, "@spent", &[leg("shop", "bank", "110")]);
    assert_eq!(
        http.post("/v1/transactions/@order/reversal", &json!({}))["status"],
        "refused"
    );
    let refused = refund(&mut http, "@one", &[(0, "10")]);
    assert_eq!(refused["reason"], "exceeds_credits");
    book(&mut http, "@salary", &[leg("bank", "shop", "500")]);
    assert_eq!(refund(&mut http, "@one", &[(0, "10")]), refused);
    assert_eq!(refund(&mut http, "@two", &[(0, "10")])["status"], "booked");

    assert_eq!(
        http.post("/v1/transactions/@first/reversal", &json!({}))["status"],
        "booked"
    );
    let part = json!({ "id": "@three", "legs": [{ "leg": 0, "amount": 1 }] });
    assert_eq!(
        http.post("/v1/transactions/@first/reversals", &part)["reason"],
        "exceeds_reversible_amount"
    );
}

#[test]
fn concurrent_reversals_and_their_copies_stay_within_the_amount() {
    let (cluster, mut http) = books();
    book(&mut http, "@order", &[leg("bank", "shop", "10")]);
    let send = |at: usize| {
        refund(
            &mut Http::of(&cluster, 0),
            &format!("@part-{}", at / 2),
            &[(0, "3")],
        )
    };
    let replies = std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..12).map(|at| scope.spawn(move || send(at))));
        Vec::from_iter(threads.into_iter().map(|one| one.join().expect("it ends")))
    });
    assert!(
        replies.chunks(2).all(|copies| copies[0] == copies[1]),
        "{replies:?}"
    );
    assert_eq!(
        replies
            .iter()
            .filter(|one| one["status"] == "booked")
            .count(),
        2 * 3
    );
    assert_eq!(http.get("/v1/accounts/@shop/available")["balance"], "10100");
}

#[test]
fn a_refused_transaction_keeps_its_legs_and_its_details() {
    let (_cluster, mut http) = books();
    let legs = [
        leg("bank-yen", "shop-yen", "5"),
        leg("shop", "bank", "150.00"),
    ];
    let body =
        json!({ "id": "@large", "description": "Sofa", "value_date": "2026-06-30", "legs": legs });
    let refused = http.post("/v1/transactions?amounts=decimal", &body);
    assert_eq!(
        [&refused["status"], &refused["description"]],
        ["refused", "Sofa"]
    );
    assert_eq!(column(&refused["legs"], "amount"), ["5", "150.00"]);
    assert_eq!(refused["legs"][1]["id"], refused["refused_leg_id"]);
    assert_eq!(http.get("/v1/transactions/@large?amounts=decimal"), refused);
    let detailed = http.get("/v1/transactions/@large?details=true");
    let payers = column(&detailed["legs"], "debit_account_name");
    assert_eq!(payers, ["bank-yen", "shop"]);
}

#[test]
fn the_pages_of_transactions_have_each_once_in_both_directions() {
    let (_cluster, mut http) = books();
    let (euros, yen) = (leg("bank", "shop", "1"), leg("bank-yen", "shop-yen", "1"));
    book(&mut http, "@twice", &[euros.clone(), euros.clone()]);
    http.pay(&Vec::from_iter((1..=9).map(|id| deposit(id, json!({})))));
    book(&mut http, "@yen", std::slice::from_ref(&yen));
    book(&mut http, "@refused", &[leg("shop", "bank", "999")]);
    book(&mut http, "@exchange", &[yen, euros]);
    for (filter, mut expected) in [
        ("details=true", vec!["first", "twice", "yen", "exchange"]),
        ("ledger=2", vec!["yen", "exchange"]),
        ("account_id=@shop", vec!["first", "twice", "exchange"]),
        ("timestamp_max=2020-01", vec![]),
    ] {
        for reversed in [false, true] {
            for limit in [1, 2, 100] {
                let path = format!("/v1/transactions?{filter}&reversed={reversed}&limit={limit}");
                let mut page = http.get(&path);
                let mut names = column(&page["transactions"], "name");
                while let Some(cursor) = page["cursor"].as_str() {
                    page = http.get(&format!("{path}&after={cursor}"));
                    names.extend(column(&page["transactions"], "name"));
                }
                assert_eq!(names, expected, "{path}");
            }
            expected.reverse();
        }
    }
}

#[test]
fn each_change_says_whether_it_ends_its_transaction() {
    let (_cluster, mut http) = books();
    let now = http.get("/v1/changes?after=now")["cursor"].take();
    let euros = |amount| leg("bank", "shop", amount);
    book(&mut http, "@pair", &[euros("1"), euros("2")]);
    book(
        &mut http,
        "@exchange",
        &[euros("3"), leg("bank-yen", "shop-yen", "4")],
    );
    let page = http.get(&format!(
        "/v1/changes?after={}",
        now.as_str().expect("a cursor")
    ));
    let changes = page["changes"].as_array().expect("a list").iter();
    let mut ends = Vec::from_iter(
        changes.map(|one| json!([one["transfer"]["amount"], one["ends_transaction"]]).to_string()),
    );
    ends.sort_unstable();
    assert_eq!(
        ends,
        [
            r#"["100",false]"#,
            r#"["200",true]"#,
            r#"["300",false]"#,
            r#"["4",true]"#
        ]
    );
}
