//! Tests the HTTP API of regions: its answers are truthful, and a waiting request does not block other requests.

use bench::testbed::{MapEntry, Regions, map_text};
use serde_json::{Value, json};

use super::client::{Http, JSON, column};
use super::{flagged, transfer};
use crate::cluster::Cluster;
use crate::processes::{quorate, until};

/// Starts two regions without `--tigerbeetle`, which are formatted with these further flags. One
/// keeps the ledgers 1 and 10, the other 2 and 20.
fn two_regions(format_flags: &str) -> (Regions, [Cluster; 2]) {
    let files = Regions::new(quorate(&[]), &["de", "us"], None).expect("certificates");
    let mut entries = Vec::new();
    let regions = [("de", 1_u32, "us", 1), ("us", 2, "de", 3)];
    let mut clusters = regions.map(|(name, id, partner, receivable)| {
        let plan = Cluster::of(1).id(id.into()).groups(2).with_http();
        let cluster = plan.format_flags(format_flags).formatted();
        entries.push(MapEntry {
            ledgers: vec![id..=id, 10 * id..=10 * id],
            accounts_of: vec![(partner.to_owned(), vec![receivable])],
            ..MapEntry::of(name, &cluster)
        });
        cluster
    });
    let map = map_text("patience = '1h'", &entries);
    files.write_map("map", &map).expect("the folder is ours");
    for (cluster, entry) in clusters.iter_mut().zip(&entries) {
        cluster.start(0, &files.flags(&entry.name, "map").join(" "));
    }
    (files, clusters)
}

#[test]
fn a_node_without_a_gateway_of_the_user_pays_another_region() {
    let (_files, clusters) = two_regions("");
    let [mut de, mut us] = [0, 1].map(|at| Http::of(&clusters[at], 0));
    let accounts =
        json!([1, 2, 3, 4].map(|id| json!({ "id": id, "ledger": (id + 1) / 2, "code": 1 })));
    let (own, foreign) = ("created", "ledger_must_not_be_zero");
    assert_eq!(
        de.write("/v1/accounts", &accounts),
        [own, own, foreign, foreign]
    );
    assert_eq!(
        us.write("/v1/accounts", &accounts),
        [foreign, foreign, own, own]
    );
    let payment = json!([
        flagged(transfer(10, 2, 1, 50, 1), "linked"),
        transfer(11, 3, 4, 60, 2)
    ]);
    assert_eq!(
        de.request("POST /v1/transfers?copies=1", JSON, &payment.to_string())
            .0,
        409
    );
    assert_eq!(de.write("/v1/transfers", &payment), ["created"; 2]);
    until("the payee has the money", || {
        us.get("/v1/accounts/4")["credits_posted"] == "60"
    });
}

#[test]
fn a_decimal_amount_for_another_region_has_the_scale_that_its_ledger_has_there() {
    let (_files, clusters) = two_regions("");
    let [mut de, mut us] = [0, 1].map(|at| Http::of(&clusters[at], 0));
    let accounts =
        json!([1, 2, 3, 4].map(|id| json!({ "id": id, "ledger": (id + 1) / 2, "code": 1 })));
    de.write("/v1/accounts", &accounts);
    us.write("/v1/accounts", &accounts);
    let define = |http: &mut Http, ledger: u32, scale: u8| {
        let body = json!({ "name": "Dollar", "currency": "USD", "scale": scale }).to_string();
        (http.request(&format!("PUT /v1/ledgers/{ledger}"), JSON, &body)).0
    };
    // The payer's region has guessed the scale before the ledger's own region defines it.
    assert_eq!([define(&mut de, 1, 2), define(&mut de, 2, 0)], [200; 2]);
    assert_eq!([define(&mut us, 20, 2), define(&mut us, 2, 3)], [200; 2]);
    until("the scale is reported", || {
        de.get("/v1/ledgers/2")["scale"] == 3
    });
    // The command, like every other client, gets the same answers.
    let shell = clusters[0].remote();
    assert_eq!(shell.json("account ledger 2")["ledgers"][0]["scale"], 3);
    let wrong = "account ledger 20 --name Dollar --currency USD --scale 0";
    shell.refused(wrong, &["another scale"]);
    assert_eq!([define(&mut de, 20, 0), define(&mut de, 20, 2)], [409, 200]);
    assert_eq!([define(&mut de, 2, 0), define(&mut de, 2, 3)], [409, 200]);
    let payment = json!([
        flagged(transfer(10, 2, 1, 50, 1), "linked"),
        transfer(11, 3, 4, 60, 2)
    ]);
    let statuses = de.write("/v1/transfers?amounts=decimal", &payment);
    assert_eq!(statuses, ["created"; 2]);
    until("the payee has the money", || {
        us.get("/v1/accounts/4")["credits_posted"] == "60000"
    });
}

#[test]
fn payments_that_depend_on_one_abroad_hold_up_no_others() {
    let (_files, [de, us]) = two_regions("");
    drop(us);
    let mut http = Http::of(&de, 0);
    let mut accounts = [(1, 1), (2, 1), (5, 10), (6, 10)]
        .map(|(id, ledger)| json!({ "id": id, "ledger": ledger, "code": 1 }));
    accounts[1]["flags"] = json!(["debits_must_not_exceed_credits"]);
    http.post("/v1/accounts", &json!(accounts));
    http.post("/v1/transfers", &json!([transfer(9, 1, 2, 100, 1)]));
    let send = |events: serde_json::Value| {
        let (mut http, line) = (Http::of(&de, 0), "POST /v1/transfers?timeout_ms=60000");
        http.send(line, JSON, &events.to_string())
            .expect("it is open");
        http
    };
    let _remote = send(json!([
        flagged(transfer(10, 2, 1, 100, 1), "linked"),
        transfer(11, 3, 4, 60, 2)
    ]));
    // This event is invalid, so it is normally refused at once. Once the open payment holds its id, it has to wait.
    let probe = json!([transfer(10, 2, 2, 1, 1)]).to_string();
    until("the payment is open", || {
        http.request("POST /v1/transfers?timeout_ms=1000", JSON, &probe)
            .0
            == 504
    });

    // Each round has a payment and an exchange that need the same money as the open payment, and a
    // third request that does not.
    let rounds = Vec::from_iter((1..=12).map(|round| {
        let dependent = |id| transfer(100 * round + id, 2, 1, 50, 1);
        let other_group = |id| transfer(100 * round + id, 5, 6, 1, 10);
        [
            send(json!([other_group(1), dependent(2)])),
            send(json!([flagged(dependent(3), "linked"), other_group(4)])),
            send(json!([transfer(100 * round, 1, 2, 0, 1), other_group(5)])),
        ]
    }));
    for [.., mut unrelated] in rounds {
        let (_, results) = unrelated.receive().expect("it is answered");
        assert_eq!(column(&results, "status"), ["created"; 2]);
    }
    assert_eq!(http.get("/v1/accounts/2")["debits_posted"], "0");
    // After this deposit, the balance covers the twelve payments and the twelve exchanges, however the
    // open payment ends in the other region.
    http.post("/v1/transfers", &json!([transfer(8, 1, 2, 1_200, 1)]));
    until("the payments are made", || {
        http.get("/v1/accounts/2")["debits_posted"] == "1200"
    });
    until("each event is executed once", || {
        http.get("/v1/accounts/6")["credits_posted"] == "36"
    });
}

/// Creates accounts, each given by its id and its ledger, and returns their statuses.
fn create_accounts(http: &mut Http, accounts: &[(u64, u32)]) -> Vec<String> {
    let accounts = accounts
        .iter()
        .map(|(id, ledger)| json!({ "id": id, "ledger": ledger, "code": 1 }));
    http.write("/v1/accounts", &Value::from_iter(accounts))
}

#[test]
fn a_repeated_payment_that_begins_abroad_answers_exists_first() {
    let (_files, clusters) = two_regions("");
    let [mut de, mut us] = [0, 1].map(|at| Http::of(&clusters[at], 0));
    create_accounts(&mut de, &[(1, 1), (2, 1)]);
    create_accounts(&mut us, &[(3, 2), (4, 2)]);
    let payment = json!([
        flagged(transfer(11, 3, 4, 60, 2), "linked"),
        transfer(10, 2, 1, 50, 1)
    ]);
    assert_eq!(de.write("/v1/transfers", &payment), ["created"; 2]);
    assert_eq!(
        de.write("/v1/transfers", &payment),
        ["exists", "linked_event_failed"]
    );
}

#[test]
fn a_ledger_that_a_new_map_gives_to_another_region_gets_no_accounts_here() {
    let (files, clusters) = two_regions("");
    let (mut de, map) = (Http::of(&clusters[0], 0), files.folder().join("map"));
    create_accounts(&mut de, &[(1, 1)]);
    let wider = std::fs::read_to_string(&map)
        .expect("it was written")
        .replace("20..20", "20..29");
    std::fs::write(&map, wider).expect("the folder is ours");
    // The probe has an invalid code, so that it creates no account while the old map of regions is
    // still in force.
    let probe = json!([{ "id": 7, "ledger": 25, "code": 0 }]);
    until("the API follows the map", || {
        de.write("/v1/accounts", &probe) == ["ledger_must_not_be_zero"]
    });
    assert_eq!(
        create_accounts(&mut de, &[(7, 25)]),
        ["ledger_must_not_be_zero"]
    );
}

#[test]
fn faulty_requests_and_exchanges_that_wait_hold_up_no_others() {
    let (_files, [de, us]) = two_regions("");
    drop(us);
    let mut http = Http::of(&de, 0);
    create_accounts(&mut http, &[(1, 1), (2, 1), (5, 10), (6, 10)]);
    let waits = |events: &Value| {
        let line = "POST /v1/transfers?timeout_ms=1000";
        Http::of(&de, 0).request(line, JSON, &events.to_string()).0 == 504
    };
    assert!(waits(&json!([
        flagged(transfer(10, 2, 1, 1, 1), "linked"),
        transfer(11, 3, 4, 1, 2)
    ])));
    until("the payment is open", || {
        waits(&json!([transfer(10, 2, 2, 1, 1)]))
    });
    // These requests must wait: an import needs exclusive use of its group, and the open payment holds the
    // id 10.
    let requests = Vec::from_iter((1..=4).flat_map(|round| {
        let mut import = flagged(transfer(100 * round, 1, 2, 1, 1), "imported");
        import["timestamp"] = json!(5);
        let repeated = flagged(transfer(10, 2, 1, 1, 1), "linked");
        [
            json!([import, transfer(100 * round + 1, 5, 6, 1, 10)]),
            json!([repeated, transfer(100 * round + 2, 5, 6, 1, 10)]),
        ]
    }));
    // The requests arrive one after the other, so that each could occupy a session of its own.
    std::thread::scope(|scope| {
        for events in &requests {
            scope.spawn(|| assert!(waits(events)));
            std::thread::park_timeout(std::time::Duration::from_millis(100));
        }
    });
    let plain = json!([transfer(20, 5, 6, 1, 10), transfer(21, 1, 2, 1, 1)]);
    assert_eq!(http.write("/v1/transfers", &plain), ["created"; 2]);
    let exchange = json!([
        flagged(transfer(22, 5, 6, 1, 10), "linked"),
        transfer(23, 1, 2, 1, 1)
    ]);
    assert_eq!(http.write("/v1/transfers", &exchange), ["created"; 2]);
}

#[test]
fn a_full_table_refuses_one_chain_and_the_answer_shows_the_others_as_booked() {
    let (_files, clusters) = two_regions("--transfers-max=50");
    let [mut de, mut us] = [0, 1].map(|at| Http::of(&clusters[at], 0));
    create_accounts(&mut de, &[(1, 1), (2, 1)]);
    create_accounts(&mut us, &[(3, 2), (4, 2)]);
    clusters[0]
        .remote()
        .text("cluster limits --transfers-max=100000");
    let hold = |id| flagged(transfer(id, 2, 1, 1, 1), "pending");
    de.write("/v1/transfers", &Value::from_iter((100..150).map(hold)));
    assert_eq!(de.pay(&[hold(150)]), ["pendings_full"]);
    let mut linked_hold = hold(12);
    linked_hold["flags"] = json!(["linked", "pending"]);
    let events = json!([
        flagged(transfer(10, 2, 1, 700, 1), "linked"),
        transfer(11, 3, 4, 700, 2),
        linked_hold,
        transfer(13, 3, 4, 5, 2),
    ]);
    assert_eq!(
        de.write("/v1/transfers", &events),
        ["created", "created", "pendings_full", "linked_event_failed"]
    );
}

#[test]
fn an_attachment_leaves_its_region_only_if_the_rules_permit_it() {
    let (_files, clusters) = two_regions("");
    let [mut de, mut us] = [0, 1].map(|at| Http::of(&clusters[at], 0));
    let accounts =
        json!([1, 2, 3, 4].map(|id| json!({ "id": id, "ledger": (id + 1) / 2, "code": 1 })));
    for http in [&mut de, &mut us] {
        http.post("/v1/accounts", &accounts);
    }
    let payment = |id| {
        let mut legs = [
            flagged(transfer(id, 2, 1, 50, 1), "linked"),
            transfer(id + 1, 3, 4, 60, 2),
        ];
        legs[1]["description"] = "a secret purpose".into();
        legs
    };
    assert_eq!(
        de.pay(&payment(10)),
        ["linked_event_failed", "attachment_must_not_leave_region"]
    );
    let legs = [(2, 1, 1), (3, 4, 2)].map(|(debit, credit, ledger)| json!({ "debit_account_id": debit, "credit_account_id": credit, "amount": 5, "ledger": ledger }));
    let booked = de.post(
        "/v1/transactions",
        &json!({ "id": "@abroad", "description": "a secret purpose", "legs": legs }),
    );
    assert_eq!(booked["status"], "booked");
    let regions = [0, 1].map(|at| booked["legs"][at]["region"].as_str());
    assert_eq!(regions, [None, Some("us")]);
    let backwards = json!({ "id": 7, "legs": [legs[1], legs[0]] }).to_string();
    assert_eq!(de.request("POST /v1/transactions", JSON, &backwards).0, 422);
    until("the payee has the money", || {
        us.get("/v1/accounts/4")["credits_posted"] == "5"
    });
    let has_it = |at: usize| {
        crate::rules::border::has_bytes(&clusters[at].path("node-1"), &[*b"a secret purpose"])
    };
    assert_eq!([0, 1].map(has_it), [true, false]);
    crate::rules::Office::open(clusters[0].remote(), 1)
        .put(1, "[residency]\nattachments_to = [2]\n");
    assert_eq!(de.pay(&payment(20)), ["created"; 2]);
    until("the payee has the description", || {
        us.request("GET /v1/transfers/21?details=true", "", "").1["description"]
            == "a secret purpose"
    });
}

#[test]
fn a_restored_region_does_not_refuse_a_transaction_that_another_region_has_booked() {
    let (files, [mut de, mut us]) = two_regions("");
    let pay = |de: &Cluster, id: u64| {
        let leg = |debit, ledger| json!({ "debit_account_id": debit, "credit_account_id": debit + 1, "amount": 5, "ledger": ledger });
        let body = json!({ "id": id, "legs": [leg(1, 1), leg(3, 2)] });
        Http::of(de, 0).request("POST /v1/transactions", JSON, &body.to_string())
    };
    let credited = |us: &Cluster| Http::of(us, 0).get("/v1/accounts/4")["credits_posted"].clone();
    create_accounts(&mut Http::of(&de, 0), &[(1, 1), (2, 1)]);
    create_accounts(&mut Http::of(&us, 0), &[(3, 2), (4, 2), (9, 2)]);
    let (booked, new) = (70, 71);
    assert_eq!(pay(&de, booked).1["status"], "booked");
    until("the payee has the money", || credited(&us) == "5");

    // The restored cluster has lost the payer's accounts too, so it cannot book the first leg.
    de.kill(0);
    us.kill(0);
    de.target.cluster = 50;
    de.format(0);
    let map = std::fs::read_to_string(files.folder().join("map")).expect("it was written");
    let map = map
        .replace("cluster = 1\n", "cluster = 50\nsucceeds = 1\n")
        .replace("cluster = 2\n", "cluster = 2\nsuspense = [9]\n");
    files.write_map("map", &map).expect("the folder is ours");
    de.start(0, &files.flags("de", "map").join(" "));
    us.start(0, &files.flags("us", "map").join(" "));
    let read = |id| Http::of(&de, 0).request(&format!("GET /v1/transactions/{id}"), "", "");
    for id in [booked, new] {
        let (status, problem) = pay(&de, id);
        assert_eq!(status, 504, "{problem}");
        assert_contains!(problem.to_string(), "quorate payments reconcile");
        assert_eq!(read(id).1["status"], "unfinished");
    }

    let (map, de_at, us_at) = (files.folder().join("map"), de.address(0), us.address(0));
    de.local().text(&format!(
        "payments reconcile --map {} --region de={de_at} --region us={us_at}",
        map.display()
    ));
    assert_eq!([pay(&de, booked).0, read(booked).0], [409; 2]);
    for (_, refused) in [pay(&de, new), read(new)] {
        assert_eq!(refused["reason"], "debit_account_not_found", "{refused}");
    }
    assert_eq!(credited(&us), "5");
}
