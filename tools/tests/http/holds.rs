//! Tests holds that are raised, extended and captured in parts, over HTTP and with the commands.

use foundation::split_mix::SplitMix64;
use serde_json::{Value, json};

use super::client::{Http, JSON, column};
use super::details::books;
use crate::processes::until;

/// Reserves this many cents of the shop's 10,000 for an hour.
fn reserve(http: &mut Http, name: &str, amount: u64) {
    let hold = json!({
        "id": name, "debit_account_id": "@shop", "credit_account_id": "@bank", "amount": amount, "ledger": 1,
        "code": 7, "flags": ["pending"], "timeout": 3_600, "description": "Hotel", "user_data_64": 5,
    });
    assert_eq!(http.pay(&[hold]), ["created"]);
}

/// Sends a request to `changes` or `captures` of the hold `@card`, and returns the reply, which may be an error.
fn send(http: &mut Http, kind: &str, body: &Value) -> Value {
    let line = format!("POST /v1/holds/@card/{kind}");
    http.request(&line, JSON, &body.to_string()).1
}

/// Replaces the names in a command's arguments by their ids, because the test's `Shell` would expand a word such as
/// `@card` to the address of a store.
pub(super) fn with_ids(line: &str) -> String {
    let part = |part: &str| match part.strip_prefix('@') {
        Some(name) => engine::id_of_name(name).to_string(),
        None => part.to_owned(),
    };
    let word = |word: &str| Vec::from_iter(word.split(':').map(part)).join(":");
    Vec::from_iter(line.split(' ').map(word)).join(" ")
}

/// Returns the state of the hold `@card`, its captured and its reserved amount, and what the shop may spend.
fn standing(http: &mut Http) -> Value {
    let (hold, shop) = (
        http.get("/v1/holds/@card"),
        http.get("/v1/accounts/@shop/available"),
    );
    json!([
        hold["state"],
        hold["captured_amount"],
        hold["reserved_amount"],
        shop["available"]
    ])
}

#[test]
fn a_hold_is_raised_extended_and_captured_in_parts_and_keeps_its_name() {
    let (cluster, mut http) = books();
    reserve(&mut http, "@card", 3_000);
    let end = |http: &mut Http| {
        let hold = http.get("/v1/holds/@card");
        let digits = hold["expires_at"].as_str().expect("it is open");
        digits.parse::<u64>().expect("a time")
    };
    let first_end = end(&mut http);
    let raise = json!({ "id": "@raise", "amount": 8_000 });
    let raised = send(&mut http, "changes", &raise);
    assert_eq!(
        [&raised["status"], &raised["name"]],
        ["booked", "raise"],
        "{raised}"
    );
    assert_eq!(raised["hold_id"], http.get("/v1/holds/@card")["id"]);
    assert!((first_end..first_end + 1_800_000_000_000).contains(&end(&mut http)));
    send(
        &mut http,
        "changes",
        &json!({ "id": "@extend", "timeout": 86_400 }),
    );
    assert!(end(&mut http) > first_end + 80_000_000_000_000);

    cluster.remote().text("cluster split --ledgers 1");
    let night = json!({ "id": "@night", "amount": 2_500, "description": "First night" });
    let captured = send(&mut http, "captures", &night);
    assert_eq!(column(&captured["legs"], "amount"), ["2500", "5500"]);
    assert_eq!(standing(&mut http), json!(["open", "2500", "5500", "2000"]));
    let open = http.get("/v1/accounts/@shop/holds?details=true");
    assert_eq!(
        json!([
            column(&open, "name"),
            open[0]["description"],
            open[0]["code"],
            open[0]["user_data_64"]
        ]),
        json!([["card"], "Hotel", 7, "5"])
    );
    let by_successor = format!("/v1/holds/{}", column(&open, "id")[0]);
    assert_eq!(http.get(&by_successor), http.get("/v1/holds/@card"));

    end_after_repetitions(&mut http, &raise, &night);
}

/// Ends the hold of the test above, repeats its requests, and refunds its first capture.
fn end_after_repetitions(http: &mut Http, raise: &Value, night: &Value) {
    let last = json!({ "id": "@last", "amount": 500, "final": true });
    assert_eq!(
        column(&send(http, "captures", &last)["legs"], "amount"),
        ["500"]
    );
    for (kind, body) in [("changes", raise), ("captures", night), ("captures", &last)] {
        assert_eq!(send(http, kind, body)["status"], "booked", "{body}");
    }
    assert_eq!(
        send(http, "captures", &json!({ "id": "@night", "amount": 1 }))["status"],
        409
    );
    let late = send(http, "captures", &json!({ "id": "@late", "amount": 1 }));
    assert_eq!(late["reason"], "pending_transfer_already_posted");
    assert_eq!(standing(http), json!(["posted", "3000", "0", "7000"]));
    assert_eq!(
        http.get("/v1/accounts/@shop/statement")["closing_balance"],
        "7000"
    );

    let refund = http.post(
        "/v1/transactions/@night/reversals",
        &json!({ "id": "@refund" }),
    );
    assert_eq!(column(&refund["legs"], "amount"), ["2500"], "{refund}");
    assert_eq!(
        http.get("/v1/transactions/@night")["reversed_by"],
        refund["id"]
    );
}

#[test]
fn a_refused_change_leaves_the_hold_as_it_was_and_is_final() {
    let (_cluster, mut http) = books();
    reserve(&mut http, "@card", 3_000);
    let excess = json!({ "id": "@excess", "amount": 3_001 });
    let refused = send(
        &mut http,
        "changes",
        &json!({ "id": "@high", "amount": 10_001 }),
    );
    assert_eq!(refused["reason"], "exceeds_credits");
    assert_eq!(
        send(&mut http, "captures", &excess)["reason"],
        "exceeds_pending_transfer_amount"
    );
    assert_eq!(standing(&mut http), json!(["open", "0", "3000", "7000"]));
    send(
        &mut http,
        "changes",
        &json!({ "id": "@all", "amount": 10_000 }),
    );
    assert_eq!(
        send(&mut http, "captures", &excess)["reason"],
        "exceeds_pending_transfer_amount"
    );
    for (body, status) in [
        (json!({ "id": "@nothing" }), 422),
        (json!({ "id": "@most", "amount": "max" }), 422),
        (json!({ "id": "@first", "amount": 1 }), 409),
        (json!({ "id": "@card", "amount": 1 }), 409),
    ] {
        assert_eq!(
            send(&mut http, "changes", &body)["status"],
            status,
            "{body}"
        );
    }
    assert_eq!(http.request("GET /v1/holds/@first", "", "").0, 404);
    send(
        &mut http,
        "changes",
        &json!({ "id": "@short", "timeout": 1 }),
    );
    until("the hold has expired", || {
        standing(&mut http)[0] == "expired"
    });
    let late = send(
        &mut http,
        "changes",
        &json!({ "id": "@late", "timeout": 60 }),
    );
    assert_eq!(late["reason"], "pending_transfer_expired");
    assert_eq!(standing(&mut http), json!(["expired", "0", "0", "10000"]));
}

#[test]
fn a_post_or_a_void_that_names_a_changed_hold_ends_it_as_it_is_now() {
    let (cluster, mut http) = books();
    for name in ["@one", "@two", "@three"] {
        reserve(&mut http, name, 1_000);
        let raise = json!({ "id": format!("{name}-raised"), "amount": 2_000 });
        assert_eq!(
            http.post(&format!("/v1/holds/{name}/changes"), &raise)["status"],
            "booked"
        );
    }
    let mut post =
        json!({ "pending_id": "@one", "amount": 1_500, "flags": ["post_pending_transfer"] });
    let transaction = json!({ "id": "@paid", "legs": [post] });
    (post["id"], post["pending_id"]) = (1.into(), "@two".into());
    for expected in ["created", "exists"] {
        assert_eq!(
            http.post("/v1/transactions", &transaction)["status"],
            "booked"
        );
        assert_eq!(http.pay(std::slice::from_ref(&post)), [expected]);
        cluster
            .remote()
            .ends(&with_ids("transfer void @three --id 2"), 0, &[expected]);
    }
    assert_eq!(
        http.get("/v1/accounts/@shop/available")["available"],
        "7000"
    );
    post["id"] = 3.into();
    assert_eq!(http.pay(&[post]), ["pending_transfer_already_posted"]);
}

#[test]
fn the_commands_judge_a_post_by_the_hold_as_it_is_now() {
    let (cluster, mut http) = books();
    let shell = cluster.remote();
    for (name, amount) in [
        ("@one", 2_000),
        ("@two", 2_000),
        ("@up", 2_000),
        ("@down", 500),
    ] {
        reserve(&mut http, name, 1_000);
        let change = json!({ "id": format!("{name}-changed"), "amount": amount });
        let changed = http.post(&format!("/v1/holds/{name}/changes"), &change);
        assert_eq!(changed["status"], "booked");
    }
    for expected in ["created", "exists"] {
        shell.ends(&with_ids("transfer post @one @two --id 1"), 0, &[expected]);
    }
    let another = with_ids("transfer post @one @up --id 1");
    shell.ends(&another, 1, &["exists_with_different_chain"]);
    let write = |hold: &str, amount: u64| {
        let rows = format!("id,pending_id,amount,flags\n7,{hold},{amount},post_pending_transfer\n");
        std::fs::write(cluster.path("posts.csv"), rows).expect("a file");
    };
    let load = "transfer load posts.csv --ledger 1";
    write("@down", 800);
    shell.refused(
        &format!("{load} --dry-run"),
        &["exceeds_pending_transfer_amount"],
    );
    write("@up", 1_500);
    shell.text(load);
    assert_eq!(http.get("/v1/holds/@up")["captured_amount"], "1500");
}

#[test]
fn concurrent_captures_and_their_copies_stay_within_the_hold() {
    let (cluster, mut http) = books();
    reserve(&mut http, "@card", 1_000);
    // Each command is a process of its own, so no queue in a node serializes these captures.
    let capture = |at: usize| {
        let line = format!("transfer capture @card --amount 300 --id=@part-{}", at / 2);
        cluster.remote().run(&with_ids(&line)).0
    };
    let codes = std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..8).map(|at| scope.spawn(move || capture(at))));
        Vec::from_iter(threads.into_iter().map(|one| one.join().expect("it ends")))
    });
    assert!(
        codes.chunks(2).all(|copies| copies[0] == copies[1]),
        "{codes:?}"
    );
    assert_eq!(codes.iter().filter(|code| **code == Some(0)).count(), 2 * 3);
    assert_eq!(standing(&mut http), json!(["open", "900", "100", "9000"]));
}

/// The reference model of the hold `@card`, in an account that has 10,000 cents.
struct Model {
    captured: u64,
    reserved: u64,
}

impl Model {
    fn capture(&mut self, amount: u64) -> &'static str {
        if amount > self.reserved {
            return "exceeds_pending_transfer_amount";
        }
        (self.captured, self.reserved) = (self.captured + amount, self.reserved - amount);
        "booked"
    }

    fn change(&mut self, total: u64) -> &'static str {
        if total > 10_000 {
            return "exceeds_credits";
        }
        self.reserved = total - self.captured;
        "booked"
    }
}

#[test]
fn random_changes_captures_and_repetitions_agree_with_the_model() {
    let (_cluster, mut http) = books();
    reserve(&mut http, "@card", 1_000);
    let mut model = Model {
        captured: 0,
        reserved: 1_000,
    };
    let (mut random, mut sent) = (SplitMix64::new(99), Vec::new());
    for id in 1..=25 {
        // Both requests leave some amount reserved, because the hold would otherwise end.
        let amount = Some(random.below(600)).filter(|amount| *amount != model.reserved);
        let (kind, amount, expected) = match amount.filter(|_| random.below(2) == 0) {
            Some(amount) => ("captures", amount, model.capture(amount)),
            None => {
                let total = model.captured + 1 + random.below(2) * 9_700 + random.below(600);
                ("changes", total, model.change(total))
            }
        };
        sent.push((kind, json!({ "id": id, "amount": amount }), expected));
        for (kind, body, expected) in [&sent[id - 1], &sent[random.below(id as u64) as usize]] {
            let reply = send(&mut http, kind, body);
            assert_eq!(
                reply.get("reason").unwrap_or(&reply["status"]),
                expected,
                "{body}"
            );
        }
        let amounts = [
            model.captured,
            model.reserved,
            10_000 - model.captured - model.reserved,
        ];
        let [captured, reserved, available] = amounts.map(|amount| amount.to_string());
        assert_eq!(
            standing(&mut http),
            json!(["open", captured, reserved, available])
        );
    }
}

#[test]
fn the_commands_change_holds_and_book_refund_and_list_transactions() {
    let (cluster, mut http) = books();
    let shell = cluster.remote();
    reserve(&mut http, "@card", 3_000);
    let raise = "transfer hold @card --amount 45.00 --decimals ledger --expires 2h --id=@raise";
    shell.ends(&with_ids(raise), 0, &["card", "open", "45.00"]);
    shell.ends(
        &with_ids("transfer hold @card --amount 20000"),
        1,
        &["exceeds_credits"],
    );
    shell.text(&with_ids(
        "transfer capture @card --amount 1000 --id=@night",
    ));
    let hold = shell.json(&with_ids("transfer hold @card"))["holds"][0].take();
    assert_eq!([&hold["captured"], &hold["reserved"]], [1_000, 3_500]);

    shell.text(&with_ids(
        "transfer chain @bank:@shop:700 @bank-yen:@shop-yen:9 --transaction --id=@order",
    ));
    let refund = "transfer refund @order 0:2.50 --decimals ledger --id=@refund --description Torn";
    for _ in 0..2 {
        shell.ends(&with_ids(refund), 0, &["booked", "2.50", "Torn"]);
    }
    shell.ends(
        &with_ids("transfer refund @order 0:451"),
        1,
        &["exceeds_reversible_amount"],
    );
    shell.refused(&with_ids("transfer refund @none"), &["no transaction"]);
    let order = http.get("/v1/transactions/@order");
    assert_eq!(column(&order["legs"], "reversed_amount"), ["250", "0"]);
    let names = |flags: &str| {
        column(
            &shell.json(&format!("transfer transactions {flags}"))["legs"],
            "name",
        )
    };
    assert_eq!(names("--reversed --limit 2"), ["refund", "order", "order"]);
    assert_eq!(names("--account=@shop-yen"), ["order", "order"]);
    assert!(names("--to 2020-01").is_empty());
    let all = [
        "first", "raise", "raise", "night", "night", "order", "order", "refund",
    ];
    assert_eq!(names("--ledger 1"), all);
}

#[test]
fn the_first_reply_to_a_transaction_equals_that_to_its_repetition() {
    let (_cluster, mut http) = books();
    let leg = json!({ "debit_account_id": "@bank", "credit_account_id": "@shop", "amount": "7" });
    let mut hold = leg.clone();
    hold["flags"] = json!(["pending"]);
    for (nth, query) in ["", "?amounts=decimal&times=iso&id_form=uuid"]
        .into_iter()
        .enumerate()
    {
        let body = json!({
            "id": format!("@order-{nth}"), "legs": [leg, hold], "description": "A \"b\"",
            "metadata": { "id": "1", "amount": "2" }, "value_date": "2026-06-30",
        });
        let [first, second] =
            [(); 2].map(|()| http.post(&format!("/v1/transactions{query}"), &body));
        assert_eq!(first["status"], "booked");
        assert_eq!(first, second);
    }
}
