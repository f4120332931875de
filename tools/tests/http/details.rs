//! Tests names, details, transactions and statements, over HTTP and with the commands.

use engine::GroupId;
use ledger::instruction::operation::{CREATE_TRANSFERS, PUT_ATTACHMENTS};
use ledger::pieces::Events;
use serde_json::{Value, json};
use zerocopy::IntoBytes;

use super::client::{Http, JSON, column};
use super::{alone, flagged};
use crate::cluster::Cluster;
use crate::processes::{files_below, until};
use crate::rules::border::has_bytes;

/// Starts a node with euros in the ledger 1 and yen in the ledger 2. The shop has 100 euros, and may not overdraw.
pub(super) fn books() -> (Cluster, Http) {
    let (cluster, mut http) = alone("");
    cluster.remote().await_health();
    cluster
        .remote()
        .text("account ledger 1 --name Euro --currency EUR --scale 2");
    assert_eq!(
        http.request(
            "PUT /v1/ledgers/2",
            JSON,
            r#"{"name":"Yen","currency":"JPY","scale":0}"#
        )
        .0,
        200
    );
    let mut accounts = [
        ("@bank", 1),
        ("@shop", 1),
        ("@bank-yen", 2),
        ("@shop-yen", 2),
    ]
    .map(|(id, ledger)| json!({ "id": id, "ledger": ledger, "code": 1 }));
    accounts[1]["flags"] = json!(["debits_must_not_exceed_credits"]);
    assert_eq!(http.write("/v1/accounts", &json!(accounts)), ["created"; 4]);
    assert_eq!(
        book(&mut http, "@first", &[leg("bank", "shop", "100")])["status"],
        "booked"
    );
    (cluster, http)
}

pub(super) fn leg(payer: &str, payee: &str, amount: &str) -> Value {
    json!({ "debit_account_id": format!("@{payer}"), "credit_account_id": format!("@{payee}"), "amount": amount })
}

pub(super) fn book(http: &mut Http, key: &str, legs: &[Value]) -> Value {
    let body = json!({ "id": key, "description": "Goods", "legs": legs });
    http.request(
        "POST /v1/transactions?amounts=decimal",
        JSON,
        &body.to_string(),
    )
    .1
}

/// Returns a transfer of one euro to the shop, with these further members.
pub(super) fn deposit(id: u64, members: Value) -> Value {
    let mut transfer = json!({ "id": id, "debit_account_id": "@bank", "credit_account_id": "@shop", "amount": 100, "ledger": 1, "code": 1 });
    members
        .as_object()
        .into_iter()
        .flatten()
        .for_each(|(name, value)| transfer[name] = value.clone());
    transfer
}

#[test]
fn a_transaction_has_one_outcome_and_is_reversed_once() {
    let (_cluster, mut http) = books();
    let exchange = [
        leg("bank-yen", "shop-yen", "24000"),
        leg("shop", "bank", "150.00"),
    ];
    let refused = book(&mut http, "@early", &exchange);
    assert_eq!(
        (&refused["reason"], &refused["refused_leg"]),
        (&json!("exceeds_credits"), &json!(1))
    );
    book(&mut http, "@second", &[leg("bank", "shop", "50.01")]);
    assert_eq!(book(&mut http, "@early", &exchange), refused);
    let numeric_id = refused["id"].as_str().expect("an id");
    assert_eq!(book(&mut http, numeric_id, &exchange), refused);
    assert_eq!(refused["name"], "early");
    let booked = book(&mut http, "@late", &exchange);
    let detailed = http.get("/v1/transactions/@late?amounts=decimal&details=true");
    assert_eq!(detailed["legs"][1]["debit_balance"]["balance"], "0.01");
    assert_eq!(book(&mut http, "@late", &exchange), booked);
    assert_eq!(http.get("/v1/transactions/@late?amounts=decimal"), booked);
    for key in ["@first", "@early", "@late"] {
        assert_eq!(book(&mut http, key, &exchange[..1])["status"], 409);
    }
    let reversals = [(); 2].map(|()| {
        http.request("POST /v1/transactions/@late/reversal", "", "")
            .1
    });
    assert_eq!(
        (&reversals[0]["reverses"], &reversals[0]),
        (&booked["id"], &reversals[1])
    );
    assert_eq!(
        http.get("/v1/transactions/@late")["reversed_by"],
        reversals[0]["id"]
    );
    let trial = http.get("/v1/ledgers/1/trial-balance?amounts=decimal");
    assert_eq!([&trial["debit"], &trial["credit"]], ["150.01"; 2]);
}

#[test]
fn a_transaction_whose_later_leg_has_outlived_its_first_is_not_called_refused() {
    let legs = [leg("bank", "shop", "1"), leg("bank-yen", "shop-yen", "2")];
    let (_original, mut http) = books();
    let id = book(&mut http, "@halved", &legs)["legs"][1]["id"].take();
    // The second cluster simulates a restore that has kept only the second leg.
    let (_restored, mut http) = books();
    let survivor = json!({ "id": id, "debit_account_id": "@bank-yen", "credit_account_id": "@shop-yen", "amount": 2, "ledger": 2, "code": 1 });
    assert_eq!(http.pay(&[survivor]), ["created"]);
    for _ in 0..2 {
        let reply = book(&mut http, "@halved", &legs);
        assert_eq!(reply["status"], 409, "{reply}");
        assert_contains!(reply.to_string(), "leg 1 was booked earlier");
    }
    assert_eq!(http.get("/v1/accounts/@shop/available")["balance"], "10000");
}

#[test]
fn a_late_copy_of_a_refused_reversal_books_nothing() {
    let (_cluster, mut http) = books();
    let reverse = |http: &mut Http, query: &str| {
        http.request(
            &format!("POST /v1/transactions/@first/reversal{query}"),
            "",
            "",
        )
        .1
    };
    book(&mut http, "@spent", &[leg("shop", "bank", "1")]);
    let refused = reverse(&mut http, "");
    assert_eq!(refused["reason"], "exceeds_credits");
    book(&mut http, "@salary", &[leg("bank", "shop", "500")]);
    assert_eq!(reverse(&mut http, ""), refused);
    assert_eq!(http.get("/v1/transactions/@first")["refused_reversals"], 1);
    assert_eq!(reverse(&mut http, "?attempt=2")["status"], 409);
    let booked = reverse(&mut http, "?attempt=1");
    assert_eq!(booked["status"], "booked");
    assert_eq!(reverse(&mut http, "?attempt=2")["status"], 409);
    assert_eq!(
        http.get("/v1/transactions/@first")["reversed_by"],
        booked["id"]
    );
    assert_eq!(http.get("/v1/accounts/@shop/available")["balance"], "49900");
}

#[test]
fn a_late_copy_of_a_change_with_a_version_does_not_undo_an_erasure() {
    let (_cluster, mut http) = books();
    let read = |http: &mut Http| http.get("/v1/accounts/@shop?details=true");
    let version = read(&mut http)["attachment_version"].take();
    let path = "/v1/accounts/@shop/attachment";
    let put = format!(
        "PUT {path}?attachment_version={}",
        version.as_str().expect("a number")
    );
    let describe = |http: &mut Http| http.request(&put, JSON, r#"{"description":"Alice"}"#).0;
    assert_eq!([describe(&mut http), describe(&mut http)], [200; 2]);
    assert_eq!(http.request(&format!("DELETE {path}"), JSON, "").0, 200);
    assert_eq!(describe(&mut http), 409);
    assert!(read(&mut http)["description"].is_null());

    // The second erasure finds nothing to erase.
    let version = read(&mut http)["attachment_version"].take();
    let late = format!(
        "PUT {path}?attachment_version={}",
        version.as_str().expect("a number")
    );
    assert_eq!(http.request(&format!("DELETE {path}"), JSON, "").0, 200);
    assert_eq!(
        http.request(&late, JSON, r#"{"description":"Alice"}"#).0,
        409
    );
}

#[test]
fn a_number_with_a_point_is_no_count_of_cents_and_a_date_needs_no_unit() {
    let (_cluster, mut http) = books();
    let mut post = |query: &str, transfer: Value| {
        http.request(
            &format!("POST /v1/transfers{query}"),
            JSON,
            &json!([transfer]).to_string(),
        )
    };
    let (status, reply) = post("", deposit(1, json!({ "amount": 12.0 })));
    assert_eq!(status, 422, "{reply}");
    assert_contains!(reply.to_string(), "amounts=decimal");
    let yen = json!({ "amount": 12.0, "ledger": 2, "debit_account_id": "@bank-yen", "credit_account_id": "@shop-yen" });
    assert_eq!(post("", deposit(2, yen)).1[0]["status"], "created");
    let old = json!({ "amount": 12.0, "value_date": "1970-01-02" });
    assert_eq!(
        post("?amounts=decimal", deposit(3, old)).1[0]["status"],
        "created"
    );
    let statement =
        http.get("/v1/accounts/@shop/statement?by_value_date=true&timestamp_max=1971-01-01");
    assert_eq!(statement["closing_balance"], "1200");
}

#[test]
fn copies_of_a_transaction_that_race_with_its_cover_all_get_the_same_outcome() {
    let (cluster, mut http) = books();
    book(&mut http, "@empty", &[leg("shop", "bank", "100")]);
    for round in 0..10 {
        let legs = [leg("bank-yen", "shop-yen", "1"), leg("shop", "bank", "2")];
        let copy = || book(&mut Http::of(&cluster, 0), &format!("@race-{round}"), &legs);
        let replies = std::thread::scope(|scope| {
            let copies = [(); 4].map(|()| scope.spawn(copy));
            book(
                &mut http,
                &format!("@cover-{round}"),
                &[leg("bank", "shop", "1")],
            );
            copies.map(|one| one.join().expect("it ends"))
        });
        assert_eq!(replies, [(); 4].map(|()| copy()));
    }
}

#[test]
fn details_are_compared_read_and_streamed() {
    let (_cluster, mut http) = books();
    let now = http.get("/v1/changes?after=now")["cursor"].take();
    let version = http.get("/v1/accounts/@shop/available")["version"].take();
    let first = deposit(
        1,
        json!({ "description": "é".repeat(2_000), "metadata": { "id": "7" }, "credit_account_version": version }),
    );
    let events = [
        first.clone(),
        first.clone(),
        deposit(1, json!({ "description": "other" })),
        deposit(2, json!({ "credit_account_version": version })),
    ];
    assert_eq!(
        http.pay(&events),
        [
            "created",
            "exists",
            "exists_with_different_attachment",
            "credit_account_changed"
        ]
    );
    let stored = http.get("/v1/transfers/1?details=true&id_form=uuid&times=iso");
    assert_eq!(
        [&stored["description"], &stored["metadata"]],
        [&first["description"], &first["metadata"]]
    );
    assert_eq!(stored["id"], "00000000-0000-0000-0000-000000000001");
    assert!(
        stored["timestamp"]
            .as_str()
            .is_some_and(|time| time.parse::<jiff::Timestamp>().is_ok())
    );
    assert!(http.get("/v1/transfers/1")["description"].is_null());
    for (filter, count) in [
        ("account_id=@shop", 1),
        ("account_id=@shop-yen", 0),
        ("ledger=1", 1),
        ("ledger=2", 0),
    ] {
        let page = http.get(&format!(
            "/v1/changes?details=true&{filter}&after={}",
            now.as_str().expect("a cursor")
        ));
        assert_eq!(
            page["changes"].as_array().map(Vec::len),
            Some(count),
            "{filter}: {page}"
        );
        assert_eq!(page.to_string().contains("ééé"), count == 1);
    }
}

#[test]
fn the_attachment_of_an_account_is_replaced_and_erased() {
    let (cluster, mut http) = books();
    let mut page = http.get("/v1/changes");
    for (method, body, expected, kind) in [
        (
            "PUT",
            r#"{"description":"A shop"}"#,
            json!(["shop", "A shop"]),
            "attachment_replaced",
        ),
        ("DELETE", "", json!([null, null]), "attachment_erased"),
    ] {
        assert_eq!(
            http.request(
                &format!("{method} /v1/accounts/@shop/attachment"),
                JSON,
                body
            )
            .0,
            200
        );
        let account = http.get("/v1/accounts/@shop?details=true");
        assert_eq!(json!([account["name"], account["description"]]), expected);
        let cursor = page["cursor"].as_str().expect("it is text");
        page = http.get(&format!("/v1/changes?details=true&after={cursor}"));
        assert_eq!(column(&page["changes"], "type"), [kind]);
        let changed = &page["changes"][0]["attachment"];
        assert_eq!(changed["account_id"], account["id"]);
        assert_eq!(json!([changed["name"], changed["description"]]), expected);
    }
    let kinds = ["attachment_replaced", "attachment_erased"];
    cluster.remote().ends("changes --all --details", 0, &kinds);
}

#[test]
fn the_key_of_an_erased_attachment_leaves_the_disks_of_an_idle_cluster() {
    let mut cluster = Cluster::of(3).groups(2).with_http().formatted();
    for (node, flags) in ["", "", "--snapshot-after 0"].into_iter().enumerate() {
        cluster.start(node, flags);
    }
    cluster.remote().await_health();
    cluster.remote().text("account create 1 --ledger 1");
    let (secret, mut events) = (*b"a secret of 16 B", Events::default());
    events.replacement(1, 1, b"Erika Mustermann", secret, 0);
    let mut client = cluster.client(1);
    (client.request(GroupId(1), PUT_ATTACHMENTS, events.bytes)).expect("it is answered");
    // The extra event that carries the key ends with the ledger, the length 0, the flag `linked` and the tag of all
    // such events.
    let end = [1, 1 << 16, 0, 0xDE7A_1150].map(u32::to_le_bytes).concat();
    let key_in = |log: Vec<u8>| {
        let at = memchr::memmem::find(&log, &end)?;
        log[at - 24..].first_chunk::<16>().copied()
    };
    let mut key = None;
    until("the first log has the key", || {
        let files = files_below(&cluster.folder_of(0));
        key = (files.iter()).find_map(|file| key_in(std::fs::read(file).ok()?));
        key.is_some()
    });
    let traces = [secret, key.expect("it was found")];
    let has_traces = |node: usize| has_bytes(&cluster.folder_of(node), &traces);
    until("all logs have the key", || (0..3).all(has_traces));
    assert!(!has_bytes(&cluster.folder_of(0), &[secret]));
    let erased = Http::of(&cluster, 0).request("DELETE /v1/accounts/1/attachment", JSON, "");
    assert_eq!(erased.0, 200);
    until("no disk has the key", || !(0..3).any(has_traces));
    cluster.remote().await_health();
}

#[test]
fn no_log_has_an_attachment_in_clear() {
    let texts = ["Erika Mustermann", "Erika Musterfrau"];
    // With one group, the account is created by an ordinary request. With two, it is created in a cross-group
    // transaction.
    for groups in [1, 2] {
        let flags = "--cold @store --cold-compression none --cold-every 50ms";
        let plan = Cluster::of(1).groups(groups).flags(flags);
        let cluster = plan.with_http().started();
        cluster.remote().await_health();
        let mut http = Http::of(&cluster, 0);
        let accounts =
            [1, 2].map(|id| json!([{ "id": id, "ledger": 1, "code": 1, "description": texts[0] }]));
        for account in &accounts {
            assert_eq!(http.write("/v1/accounts", account), ["created"]);
            assert_eq!(http.write("/v1/accounts", account), ["exists"]);
        }
        let body = json!({ "description": texts[1] }).to_string();
        let replaced = http.request("PUT /v1/accounts/2/attachment", JSON, &body);
        assert_eq!(replaced.0, 200);
        let is_exported = |text: &&str| {
            let files = files_below(&cluster.path("lake").join("account_details"));
            let mut rows = files.iter().flat_map(|file| crate::export::rows_in(file));
            rows.any(|row| format!("{row:?}").contains(text))
        };
        until("a replay of the backup gives both texts", || {
            cluster.local().succeeds("export --store @store --out lake")
                && cluster.path("lake").join("account_details").exists()
                && texts.iter().all(is_exported)
        });
        let values = texts.map(|text| text.as_bytes().try_into().expect("it has 16 bytes"));
        assert!(!has_bytes(&cluster.path("store"), &values));
        assert!(!has_bytes(&cluster.folder_of(0), &values));
    }
}

#[test]
fn a_hold_shows_its_state_and_what_has_ended_it() {
    let (cluster, mut http) = books();
    let holds = [0, 0, 0, 1].into_iter().zip(1..).map(|(timeout, id)| {
        flagged(
            deposit(id, json!({ "timeout": timeout, "description": "Hotel" })),
            "pending",
        )
    });
    let ends = [(2, "post_pending_transfer"), (3, "void_pending_transfer")]
        .map(|(hold, flag)| flagged(deposit(hold + 10, json!({ "pending_id": hold })), flag));
    assert_eq!(http.pay(&Vec::from_iter(holds.chain(ends))), ["created"; 6]);
    until("the hold has expired", || {
        http.get("/v1/transfers/4")["state"] == "expired"
    });
    let all = http.post("/v1/lookup/transfers?details=true", &json!([1, 2, 3, 4]));
    assert_eq!(
        column(&all, "state"),
        ["open", "posted", "voided", "expired"]
    );
    assert_eq!([&all[1]["ended_by"], &all[2]["ended_by"]], ["12", "13"]);
    let page = http.get("/v1/changes?details=true");
    let expiry = page["changes"].as_array().and_then(|all| all.last());
    let expiry = expiry.expect("there are changes");
    assert_eq!(
        [&expiry["type"], &expiry["transfer"]["description"]],
        ["two_phase_expired", "Hotel"]
    );
    assert_eq!(column(&http.get("/v1/accounts/@shop/holds"), "id"), ["1"]);
    assert_eq!(
        http.get("/v1/accounts/@bank/available")["available"],
        "-10200"
    );
    cluster
        .remote()
        .ends("transfer show 4 --details", 0, &["expired"]);
}

#[test]
fn a_statement_by_value_date_adds_up_over_its_pages() {
    let (_cluster, mut http) = books();
    let dates = [
        (1, "2020-03-02"),
        (2, "2200-01-01"),
        (3, "2020-02-29"),
        (4, "2020-03-01"),
        (5, "2020-03-01"),
        (6, "2020-03-31T23:00:00Z"),
    ];
    http.pay(&dates.map(|(id, date)| deposit(id, json!({ "value_date": date }))));
    let march = "/v1/accounts/@shop/statement?by_value_date=true&timestamp_min=2020-03-01&timestamp_max=2020-03-31&amounts=decimal&limit=3";
    let first = http.get(march);
    let second = http.get(&format!(
        "{march}&after={}",
        first["cursor"].as_str().expect("a cursor")
    ));
    let both = |name| {
        [&first, &second]
            .map(|page| column(&page["lines"], name))
            .concat()
    };
    assert_eq!(both("id"), ["4", "5", "1", "6"]);
    assert_eq!(both("balance"), ["2.00", "3.00", "4.00", "5.00"]);
    // A cursor begins with the time of the account's last change, which a restore can remove.
    let (owner, cursor) = first["cursor"]
        .as_str()
        .and_then(|it| it.rsplit_once('.'))
        .expect("two parts");
    let (until, rest) = cursor.split_once('-').expect("a time");
    let until = u64::from_str_radix(until, 16).expect("a time");
    for removed in [until - 1_000, until + 1] {
        let line = format!("GET {march}&after={owner}.{removed:x}-{rest}");
        assert_eq!(http.request(&line, "", "").0, 409);
    }
    for (query, credits) in [
        ("by_value_date=true&timestamp=2020-03-01", "300"),
        ("by_value_date=true", "10500"),
        ("by_value_date=false", "10600"),
    ] {
        assert_eq!(
            http.get(&format!("/v1/accounts/@shop/balance?{query}"))["credits_posted"],
            credits,
            "{query}"
        );
    }
}

#[test]
fn a_file_with_details_reaches_the_api_the_statement_and_the_export() {
    let (cluster, mut http) = books();
    let file = "id,debit_account_id,credit_account_id,amount,ledger,code,description,metadata,value_date\r\n\
        @rent,@shop,@bank,12.50,1,1,\"=1+1, \"\"May\"\"\",\"{\"\"flat\"\": 4}\",2020-05-01\r\n";
    std::fs::write(cluster.path("rows.csv"), file).expect("it is writable");
    let shell = cluster.remote();
    for existed in 0..2 {
        assert_eq!(
            shell.json("transfer load rows.csv --decimals ledger")["ledgers"][0]["existed"],
            existed
        );
    }
    let stored = http.get("/v1/transfers/@rent?details=true");
    assert_eq!(
        json!([stored["amount"], stored["description"], stored["metadata"]]),
        json!(["1250", "=1+1, \"May\"", { "flat": 4 }])
    );
    let shop = ledger::details::id_of_name("shop");
    shell.ends(
        &format!(
            "account statement {shop} --details --decimals ledger --by-value-date --output csv"
        ),
        0,
        &["-12.50", "87.50", "'=1+1"],
    );
    shell.ends("changes --all --details", 0, &["flat"]);
    shell.text("export --out lake");
    for (table, part) in [
        ("transfer_details", "=1+1"),
        ("account_details", "shop-yen"),
        ("ledgers", "JPY"),
    ] {
        let files = files_below(&cluster.path("lake").join(table));
        assert!(
            files
                .iter()
                .flat_map(|file| crate::export::rows_in(file))
                .any(|row| format!("{row:?}").contains(part)),
            "{table}"
        );
    }
}

#[test]
fn a_transaction_keeps_its_conditions_its_value_date_and_its_key_in_any_spelling() {
    let (_cluster, mut http) = books();
    let mut guarded = leg("shop", "bank", "1");
    guarded["debit_account_version"] = http.get("/v1/accounts/@shop/available")["version"].take();
    let mut body = json!({ "id": "@fee", "value_date": "2200-01-01", "metadata": { "a": [1.5] }, "legs": [guarded, guarded] });
    let booked = http.post("/v1/transactions", &body);
    assert_eq!(booked["metadata"], body["metadata"], "{booked}");
    body["id"] = booked["id"].clone();
    assert_eq!(http.post("/v1/transactions", &body), booked);
    body["id"] = "@stale".into();
    assert_eq!(
        http.post("/v1/transactions", &body)["reason"],
        "debit_account_changed"
    );
    assert_eq!(
        http.request(
            "POST /v1/transactions/@fee/reversal",
            JSON,
            r#"{"amount":1}"#
        )
        .0,
        400
    );
    assert_eq!(
        http.post("/v1/transactions/@fee/reversal", &json!({}))["value_date"],
        booked["value_date"]
    );
}

#[test]
fn a_change_after_a_long_run_of_attachments_is_not_missed() {
    let (_cluster, mut http) = books();
    let accounts = (100..200)
        .map(|id| json!({ "id": id, "ledger": 1, "code": 1, "description": "x".repeat(3_000) }));
    http.post("/v1/accounts", &accounts.collect());
    let end = http.get("/v1/changes?limit=2000")["cursor"].take();
    let next = format!("/v1/changes?after={}", end.as_str().expect("a cursor"));
    assert_eq!(http.get(&next)["changes"], json!([]));
    http.pay(&[deposit(1, json!({}))]);
    assert_eq!(http.get(&next)["changes"][0]["transfer"]["id"], "1");
}

#[test]
fn commands_neither_guess_nor_drop_details() {
    let (cluster, mut http) = books();
    let shell = cluster.remote();
    let load = |rows: &[u8], code, part| {
        std::fs::write(
            cluster.path("rows.csv"),
            [b"id,debit,credit,amount,flags,description\n", rows].concat(),
        )
        .expect("it is writable");
        shell.ends("transfer load rows.csv --ledger 1 --code 1", code, &[part]);
    };
    load(
        b"1,@bank,@shop,1,linked,a\n2,@bank,@shop,1,,b\n",
        0,
        "created",
    );
    load(
        b"1,@bank,@shop,1,linked,a\n2,@bank,@shop,1,,c\n",
        1,
        "exists_with_different_chain",
    );
    std::fs::write(
        cluster.path("old.csv"),
        b"id,debit,credit,amount\n@caf\xe9,@bank,@shop,1\n",
    )
    .expect("it is writable");
    shell.refused(
        "transfer load old.csv --ledger 1 --code 1",
        &["not in UTF-8", "--encoding"],
    );
    shell.text("transfer load old.csv --ledger 1 --code 1 --encoding windows-1252");
    assert_eq!(http.get("/v1/transfers/@caf%C3%A9")["amount"], "1");
    let files: [(&[u8], &str); 2] = [
        (b"id;debit;credit;amount;description\n1234567890123450000;@bank;@shop;1;Caf\xe9\n", "probably rounded"),
        (b"@r1;@bank;@shop;1;\"rent; June\"\nid;debit;credit;amount;description\n@r2;@bank;@shop;1;a\n", "above the header"),
    ];
    for (content, part) in files {
        std::fs::write(cluster.path("odd.csv"), content).expect("it is writable");
        shell.refused(
            "transfer load odd.csv --ledger 1 --code 1 --encoding windows-1252",
            &[part],
        );
    }
    for (amount, part) in [
        ("1.5 --decimals 3", "is defined with 2"),
        ("1.5USD --decimals ledger", "is defined in EUR"),
    ] {
        shell.refused(
            &format!("transfer make --debit=@bank --credit=@shop --amount {amount}"),
            &[part],
        );
    }
    let shop = engine::id_of_name("shop");
    for flag in ["--metadata {\"floor\":1}", "--description Corner"] {
        shell.text(&format!("account describe {shop} {flag}"));
    }
    shell.ends(
        &format!("account show {shop} --details"),
        0,
        &["shop", "floor", "Corner"],
    );
}

#[test]
fn the_stream_from_now_has_nothing_old_after_a_split() {
    let (cluster, mut http) = books();
    http.post(
        "/v1/accounts",
        &json!([{ "id": 7, "ledger": 3, "code": 1 }]),
    );
    cluster.remote().text("cluster split --ledgers 1");
    assert_eq!(http.get("/v1/changes?after=now")["changes"], json!([]));
    assert_eq!(http.get("/v1/transactions/@first")["description"], "Goods");
}

#[test]
fn the_stream_of_one_account_has_its_creation_once_after_splits() {
    let (cluster, mut http) = books();
    cluster.remote().text("cluster split --ledgers 1,3");
    http.write(
        "/v1/accounts",
        &json!([{ "id": 7, "ledger": 3, "code": 1 }]),
    );
    http.request("DELETE /v1/accounts/@shop/attachment", "", "");
    cluster.remote().text("cluster split --ledgers 1");
    http.pay(&[deposit(1, json!({}))]);
    let mut types = |id: &str| {
        column(
            &http.get(&format!("/v1/changes?account_id={id}"))["changes"],
            "type",
        )
    };
    assert_eq!(
        types("@shop"),
        [
            "account",
            "single_phase",
            "attachment_erased",
            "single_phase"
        ]
    );
    assert_eq!(types("7"), ["account"]);
}

#[test]
fn a_post_that_names_only_its_hold_keeps_its_ledger_and_its_transactions_conditions() {
    let cluster = Cluster::of(1).groups(2).with_http().started();
    let mut http = Http::of(&cluster, 0);
    let accounts = [(1, 1), (2, 1), (3, 2), (4, 2)]
        .map(|(id, ledger)| json!({ "id": id, "ledger": ledger, "code": 1 }));
    http.write("/v1/accounts", &json!(accounts));
    let hold = flagged(super::transfer(9, 1, 2, 50, 1), "pending");
    assert_eq!(http.pay(&[hold]), ["created"]);
    let version = http.get("/v1/accounts/1/available")["version"].take();
    let post = json!({ "pending_id": 9, "amount": 40, "flags": ["post_pending_transfer"] });
    let fee = json!({ "debit_account_id": 1, "credit_account_id": 2, "amount": 1, "debit_account_version": version });
    let capture = json!({ "id": "@capture", "legs": [post, fee] });
    let booked = http.post("/v1/transactions", &capture);
    assert_eq!(booked["status"], "booked", "{booked}");
    // Only a write that goes straight to a group can repeat the hold's id in another ledger.
    let twin = engine::Transfer::new(9, 2, 1).between(3, 4).pending(0);
    let (mut client, body) = (engine::Client::new(cluster.layout(), 1), twin.as_bytes());
    (client.request(GroupId(0), CREATE_TRANSFERS, body.to_vec())).expect("an answer");
    assert!(http.get("/v1/transfers/9")["duplicates"].is_array());
    assert_eq!(http.post("/v1/transactions", &capture), booked);
}
