//! Tests that several regions can be operated as one bank: viewed from any node, changed without a restart, traced and
//! planned. Each region is a cluster of real processes.

mod maps;
mod plans;
mod shortcuts;
mod stale_reads;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use ledger::account::Account;
use ledger::transfer::Transfer;
use rustix::process::Signal;
use serde_json::Value;

use crate::processes::{outcome, quorate, until};
use crate::regions::bank::{Bank, CREATED, MAP, PAYER, Plan};

const DE: usize = 0;
const US: usize = 1;

/// Runs a command, and returns its exit code with its output and its errors.
fn run(words: &[&str]) -> (Option<i32>, String) {
    outcome(&mut quorate(words))
}

fn address_of(bank: &Bank, at: usize) -> String {
    format!("--addresses={}", bank[at].address(0))
}

/// Returns the text of a region's trouble of one kind, if it has one.
fn trouble(bank: &Bank, at: usize, what: &str) -> Option<String> {
    let status = bank.document(at, "status");
    let found = crate::shell::trouble(&status, what, "");
    Some(found?["text"].as_str()?.to_owned())
}

fn until_healthy(bank: &Bank) -> Value {
    let is_healthy = |_, view: &Value| view["healthy"] == true && view["same_map"] == true;
    bank.remote(DE).until("status --bank", is_healthy)
}

fn get(admin: SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(admin).expect("the admin port is open");
    let request = format!("GET {path} HTTP/1.1\r\nHost: {admin}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("it is sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("it is answered");
    answer
}

/// Waits until commands, metrics and the console of `de` say that `us` and `north` are down.
fn until_named(bank: &Bank, admin: SocketAddr) {
    until("both are troubles", || {
        trouble(bank, DE, "region_silent").as_deref() == Some("region us does not answer")
            && trouble(bank, DE, "decider_down").as_deref()
                == Some("decision cluster north does not answer")
    });
    until("the first node has noticed both", || {
        let (code, text) = run(&["status", "--bank", &address_of(bank, DE)]);
        code == Some(3) && text.starts_with("3 of 5 clusters healthy; silent: us, north\n")
    });
    assert_eq!(run(&["status", &address_of(bank, DE)]).0, Some(3));
    assert_eq!(
        run(&["status", "--until=replicated", &address_of(bank, DE)]).0,
        Some(0)
    );
    let metrics = [
        "up{region=\"us\"} 0",
        "up{region=\"jp\"} 1",
        "{what=\"region_silent\"} 2",
        "{what=\"decider_down\"} 2",
    ];
    let page = ["Degraded", ">us silent</text>", "&lt;Dallas&gt;"];
    for (path, parts) in [
        ("/metrics", &metrics[..]),
        ("/bank", &page),
        ("/", &["region us does not answer"]),
    ] {
        until(path, || {
            let answer = get(admin, path);
            parts.iter().all(|part| answer.contains(part))
        });
    }
    until("the node is ready all the same", || {
        get(admin, "/ready").starts_with("HTTP/1.1 200")
    });
}

#[test]
#[ignore = "slow"]
fn a_stopped_region_and_a_decider_that_is_down_are_named_everywhere() {
    let plan = Plan {
        nodes: 3,
        ..Plan::SMALL
    };
    let deciders = [("north", 9001), ("south", 9002)];
    let mut bank = Bank::open(plan, &[("de", 49), ("us", 1), ("jp", 81)], &deciders);
    let admin = bank[DE].ports[2].admin;
    bank.regions[DE].more_flags[2] = format!("--admin={admin}");
    bank.regions[US].more_flags[0] = "--location=<Dallas> --coordinates=32.8,-96.8".into();
    bank.start_node(DE, 2, MAP);
    bank.start(US, MAP);
    let view = until_healthy(&bank);
    assert_eq!(
        view["regions"][DE]["nodes"].as_array().map(Vec::len),
        Some(3)
    );
    assert_eq!(view["regions"][DE]["decider"], "north");
    let (mut client, mut sent) = (bank.client(DE), Vec::new());
    until("the payments show as traffic", || {
        sent.push(bank.payment(1 + sent.len() as u128, DE, &[US], 5));
        client.create_transfers(&sent[sent.len() - 1]);
        let view = bank.document(2, "status --bank");
        view["regions"][US]["links"]["de"]["incoming_per_second"].as_f64() > Some(0.0)
    });
    bank.check(&sent);

    bank[US].signal(0, Signal::STOP);
    bank[3].kill(0);
    until_named(&bank, admin);
    assert_eq!(
        bank.document(DE, "status --bank")["regions"][DE]["decider"],
        "south"
    );
    sent.push(bank.payment(5_000, DE, &[2], 5));
    assert_eq!(client.create_transfers(&sent[sent.len() - 1]), [CREATED; 2]);

    bank[US].signal(0, Signal::CONT);
    bank.start(3, MAP);
    until_healthy(&bank);
    bank.check(&sent);
}

#[test]
fn a_trace_follows_a_payment_through_its_regions_and_its_decider() {
    let mut bank = Bank::open(Plan::SMALL, &[("de", 49), ("us", 1)], &[("north", 9001)]);
    until_healthy(&bank);
    let (mut client, payment) = (bank.client(DE), bank.payment(7, DE, &[US], 5));
    let local = Transfer::new(99, bank.regions[DE].ledger(), 1).between(PAYER, PAYER + 1);
    assert_eq!(client.create_transfers(&[local]), [CREATED]);
    assert_eq!(client.create_transfers(&payment), [CREATED; 2]);
    assert_eq!(bank.check(std::slice::from_ref(&payment)), 1);
    let flags = [(DE, "de"), (US, "us"), (2, "north")]
        .map(|(at, name)| format!("--region={name}={}", bank[at].address(0)));
    let trace = |id: &str, regions: usize| {
        let words = ["payments", "trace", id, "--output=json", "--timeout=1s"]
            .into_iter()
            .chain(flags[..regions].iter().map(String::as_str));
        let (code, text) = run(&Vec::from_iter(words));
        (
            code,
            serde_json::from_str::<Value>(&text).expect("a document"),
        )
    };
    let (code, found) = trace(&payment[0].id.to_string(), 3);
    let steps = found["steps"].as_array().expect("a list").iter();
    let mut steps = Vec::from_iter(
        steps.map(|one| format!("{} {}", one["region"], one["step"]).replace('"', "")),
    );
    // The payee and the decider reserve at the same time.
    steps[1..3].sort();
    let expected = [
        "de reserved",
        "north reserved",
        "us reserved",
        "north posted",
        "de posted",
        "us posted",
    ];
    assert_eq!(
        (code, steps),
        (Some(0), expected.map(str::to_owned).to_vec()),
        "{found}"
    );
    assert_eq!(found["steps"][3]["decides"], true);
    for id in [
        &payment[1].id.to_string(),
        found["transaction"].as_str().expect("a number"),
    ] {
        assert_eq!(trace(id, 3).1, found);
    }
    assert_eq!(
        trace("112", 1).1["clusters_not_asked"],
        serde_json::json!([1, 9001])
    );
    assert_eq!([trace("99", 3).0, trace("98", 3).0], [Some(3); 2]);
    bank[2].kill(0);
    let (_, partial) = trace("112", 3);
    assert_eq!(partial["steps"].as_array().map(Vec::len), Some(4));
    assert!(
        partial["unanswered"][0]
            .as_str()
            .is_some_and(|one| one.starts_with("north: ")),
        "{partial}"
    );
}

#[test]
fn a_bundle_has_the_bank_but_no_secret_account_or_amount() {
    const ACCOUNT: u128 = 731_905_517_733_190_551;
    const AMOUNT: u128 = 864_200_119_753_112_357;
    const TOKEN: &str = "a-token-that-nobody-may-see";
    let mut bank = Bank::open(Plan::SMALL, &[("de", 49), ("us", 1)], &[]);
    let base = bank.path("");
    let file = |name: &str| base.join(name);
    std::fs::write(file("token"), TOKEN).expect("writable");
    let (admin, token) = (bank[DE].ports[0].admin, file("token"));
    bank.regions[DE].more_flags[0] =
        format!("--admin={admin} --admin-token-file={}", token.display());
    bank.start(DE, MAP);
    until_healthy(&bank);
    let (mut client, mut payment) = (bank.client(DE), bank.payment(7, DE, &[US], AMOUNT));
    assert_eq!(
        client.create_accounts(&[Account::new(ACCOUNT, bank.regions[DE].ledger(), 1)]),
        [CREATED]
    );
    payment[0].debit_account_id = ACCOUNT.into();
    assert_eq!(client.create_transfers(&payment), [CREATED; 2]);
    // This map of regions is invalid, and the resulting error message quotes the account's id.
    let wrong = bank
        .map()
        .replace("\"us\" = [", &format!("\"us\" = [\"{ACCOUNT}x\", "));
    bank.write(MAP, &wrong);
    until("the map is refused", || {
        trouble(&bank, DE, "map_not_taken").is_some()
    });

    let out = format!("--out={}", file("bundle.json").display());
    let words = ["debug", "bundle", &out, &address_of(&bank, DE)];
    assert_eq!(
        [run(&words).0, run(&words).0],
        [Some(0), Some(2)],
        "no file is overwritten"
    );
    let text = std::fs::read_to_string(file("bundle.json")).expect("it was written");
    let bundle: Value = serde_json::from_str(&text).expect("a document");
    assert_eq!(bundle["bank"]["regions"][US]["health"], "healthy");
    assert_eq!(bundle["status"]["troubles"][0]["what"], "map_not_taken");
    let core = &bundle["cores"][bank[DE].address(0).to_string()][0];
    assert!(
        core["status"]["groups"][0]["commit"].as_u64() > Some(0)
            && core["histograms_base64"].is_string(),
        "{core}"
    );
    let key = std::fs::read_to_string(file("tls/region-de/key.pem")).expect("the region has a key");
    let key = key.lines().nth(1).expect("it has a second line").to_owned();
    for hidden in [
        ACCOUNT.to_string(),
        AMOUNT.to_string(),
        TOKEN.to_owned(),
        key,
    ] {
        assert!(!text.contains(&hidden), "{hidden}");
    }
}
