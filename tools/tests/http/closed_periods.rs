//! Tests the closing and the reopening of a ledger's period, over HTTP and with the commands.

use serde_json::{Value, json};

use super::client::Http;
use super::details::{books, deposit, leg};
use super::holds::with_ids;

const JUNE_END: &str = "2026-06-30T23:59:59.999999999Z";

fn dated(id: u64, value_date: &str) -> Value {
    deposit(id, json!({ "value_date": value_date }))
}

/// Sends `close` or `reopen` with its query to ledger 1.
fn change(http: &mut Http, request: &str) -> Value {
    let line = format!("POST /v1/ledgers/1/{request}&times=iso");
    http.request(&line, "", "").1
}

#[test]
fn a_closed_month_refuses_its_value_dates_everywhere_also_after_a_split_and_a_restart() {
    let (mut cluster, mut http) = books();
    let order =
        json!({ "id": "@order", "value_date": "2026-06-15", "legs": [leg("bank", "shop", "5")] });
    assert_eq!(http.post("/v1/transactions", &order)["status"], "booked");
    let open = http.get("/v1/ledgers/1/closed-period?times=iso");
    assert_eq!(open, json!({ "ledger": 1 }));
    let closed = change(&mut http, "close?timestamp_max=2026-06");
    assert_eq!(closed["closed_through"], JUNE_END);
    assert_eq!(closed.get("reopened_at"), None);
    assert_eq!(
        change(&mut http, "close?timestamp_max=2026-05")["closed_through"],
        JUNE_END
    );
    assert_eq!(
        change(&mut http, "close?timestamp_max=2200-01")["status"],
        409
    );
    assert_eq!(change(&mut http, "close?details=false")["status"], 422);
    let month_end = "/v1/ledgers/1/trial-balance?by_value_date=true&timestamp=2026-06";
    assert_eq!(http.get(month_end)["debit"], "5");

    cluster.remote().text("cluster split --ledgers 1");
    cluster.stop(&[0]);
    cluster.start(0, "");
    let shell = cluster.remote();
    shell.await_health();
    let mut http = Http::of(&cluster, 0);
    let transfers = [
        dated(1, "2026-06-30"),
        dated(2, "2026-07-01"),
        deposit(3, json!({})),
    ];
    assert_eq!(
        http.pay(&transfers),
        ["period_closed", "created", "created"]
    );
    assert_eq!(http.post("/v1/transactions", &order)["status"], "booked");
    let legs = [leg("bank-yen", "shop-yen", "1"), leg("bank", "shop", "1")];
    let exchange = json!({ "id": "@exchange", "value_date": "2026-06-01", "legs": legs });
    let refused = http.post("/v1/transactions", &exchange);
    assert_eq!(
        json!([refused["reason"], refused["refused_leg"]]),
        json!(["period_closed", 1])
    );
    let correction = http.post("/v1/transactions/@order/reversal", &json!({}));
    assert_eq!(correction["reason"], "period_closed");
    shell.text(&with_ids("transfer refund @order"));
    let make = "transfer make --debit=@bank --credit=@shop --amount 1 --value-date 2026-06-30";
    shell.ends(make, 1, &["period_closed"]);
    let rows = "id,debit,credit,amount,value_date\n9,@bank,@shop,1,2026-06-30\n";
    std::fs::write(cluster.path("june.csv"), rows).expect("a file");
    let load = format!(
        "transfer load {} --ledger 1 --code 1",
        cluster.path("june.csv").display()
    );
    shell.refused(&load, &["period_closed"]);
    assert_eq!(http.get(month_end)["debit"], "5");

    let reopened = shell.json("account ledger 1 --reopen 2026-06")["ledgers"][0].take();
    assert_eq!(reopened["changed_at"], reopened["reopened_at"]);
    shell.text(&load);
    assert_eq!(http.pay(&[dated(4, "2026-05-31")]), ["period_closed"]);
    shell.text("account ledger 1 --close 2026-06");
    assert_eq!(
        http.get("/v1/ledgers/1/closed-period?times=iso")["closed_through"],
        JUNE_END
    );
    shell.ends("account ledger", 0, &["2026-06-30"]);
}
