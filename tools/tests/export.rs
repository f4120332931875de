//! Tests that `quorate export` writes every transfer exactly once, and that the exported balances equal the sums of
//! those transfers.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parquet::file::reader::SerializedFileReader;
use parquet::record::Field;
use serde_json::json;

use crate::cluster::Cluster;
use crate::http::client::Http;
use crate::http::{alone, flagged, open_accounts, transfer};
use crate::processes::{KillOnDrop, document_of, files_below, outcome, quorate, until};

pub(crate) type Row = BTreeMap<String, Field>;

fn open(file: &Path) -> SerializedFileReader<File> {
    SerializedFileReader::new(File::open(file).expect("it exists")).expect("it is Parquet")
}

pub(crate) fn rows_in(file: &Path) -> impl Iterator<Item = Row> + use<> {
    let rows = open(file).into_iter();
    rows.map(|row| Row::from_iter(row.expect("it is intact").into_columns()))
}

fn rows(dir: &Path) -> Vec<Row> {
    files_below(dir)
        .iter()
        .flat_map(|file| rows_in(file))
        .collect()
}

/// Returns an id or an amount from whichever column holds it. A very large amount is in a second column.
pub(crate) fn number(row: &Row, name: &str) -> u128 {
    let bytes = match &row[name] {
        Field::Decimal(decimal) => decimal.data(),
        Field::Bytes(bytes) => bytes.data(),
        _ => return number(row, &format!("{name}_exact")),
    };
    u128::from_be_bytes(bytes.try_into().expect("it has sixteen bytes"))
}

/// Checks that the posted balances are the sums of the transfers, and returns the transfers' ids.
pub(crate) fn check(lake: &Path) -> Vec<u128> {
    let transfers = rows(&lake.join("transfers"));
    let is_posted = |row: &&Row| {
        ["single_phase", "two_phase_posted"]
            .map(|name| Field::Str(name.into()))
            .contains(&row["type"])
    };
    for account in rows(&lake.join("accounts")) {
        for side in ["debit", "credit"] {
            let own = transfers
                .iter()
                .filter(|row| row[&format!("{side}_account_id")] == account["id"]);
            let sum: u128 = own.filter(is_posted).map(|row| number(row, "amount")).sum();
            assert_eq!(
                sum,
                number(&account, &format!("{side}s_posted")),
                "{account:?}"
            );
        }
    }
    let mut ids = Vec::from_iter(transfers.iter().map(|row| number(row, "id")));
    ids.sort_unstable();
    ids
}

fn command(source: &str, lake: &Path) -> Command {
    let mut command = quorate(&["export", source, "--out"]);
    command.arg(lake).stderr(Stdio::piped());
    command
}

fn export(source: &str, lake: &Path) -> String {
    outcome(&mut command(source, lake)).1
}

fn pay(http: &mut Http, ids: std::ops::Range<u64>) {
    let payment = |id: u64| transfer(id, 1 + id % 2 * 2, 2 + id % 2 * 2, id, 1 + id as u32 % 2);
    let statuses = http.write("/v1/transfers", &ids.map(payment).collect());
    assert!(statuses.iter().all(|status| status == "created"));
}

#[test]
fn the_nodes_and_the_store_give_the_same_files_and_a_second_export_adds_only_what_is_new() {
    let mut cluster = Cluster::of(1).groups(2).with_http().formatted();
    let [store, lake, copy] = ["store", "lake", "copy"].map(|name| cluster.path(name));
    fs::create_dir(&store).expect("it is new");
    let store = format!("file://{}", store.display());
    cluster.start(0, &format!("--cold {store} --cold-every 50ms"));
    let (mut http, nodes, store) = (
        Http::of(&cluster, 0),
        format!("--addresses={}", cluster.at()),
        format!("--store={store}"),
    );
    open_accounts(&mut http);
    pay(&mut http, 10..6_000);
    let mut huge = transfer(6_000, 3, 4, 0, 2);
    huge["amount"] = (u128::MAX / 2).to_string().into();
    let post = flagged(
        json!({ "id": 6_002, "pending_id": 6_001, "amount": 3 }),
        "post_pending_transfer",
    );
    let events = json!([
        huge,
        flagged(transfer(6_001, 1, 2, 9, 1), "pending"),
        post,
        transfer(7, 1, 99, 1, 1)
    ]);
    http.post("/v1/transfers", &events);
    assert!(export(&nodes, &lake).starts_with("wrote 5,993 new transfers and 4 accounts"));
    assert!(export(&nodes, &lake).starts_with("wrote 0 new transfers and 0 accounts"));
    pay(&mut http, 6_003..6_100);
    assert!(export(&nodes, &lake).starts_with("wrote 97 new transfers"));
    assert_eq!(check(&lake), Vec::from_iter(10..6_100));
    let newest = files_below(&lake.join("transfers"))
        .pop()
        .expect("there are files");
    fs::write(&newest, "damaged").expect("it is ours");
    assert!(export(&nodes, &lake).contains("remove it to export its rows again"));
    fs::remove_file(newest).expect("it is ours");

    until("the store has a moment", || {
        export(&store, &copy).starts_with("wrote")
    });
    let follower = command(&store, &copy)
        .args(["--follow", "--interval", "50ms"])
        .env("TMPDIR", cluster.folder())
        .spawn();
    let mut follower = KillOnDrop(follower.expect("the binary runs"));
    for ids in [6_100..6_110, 6_110..6_120] {
        pay(&mut http, ids.clone());
        assert!(export(&nodes, &lake).starts_with("wrote"));
        until("the follower has the balances", || {
            assert!(matches!(follower.0.try_wait(), Ok(None)));
            rows(&copy.join("accounts")) == rows(&lake.join("accounts"))
        });
        assert_eq!(check(&copy), Vec::from_iter(10..u128::from(ids.end)));
    }
    assert_eq!(rows(&copy.join("transfers")), rows(&lake.join("transfers")));
    assert!(export(&nodes, &copy).contains("another export is writing"));
}

#[test]
fn balances_fit_the_transfers_under_load_and_another_history_is_refused() {
    let (cluster, mut http) = alone("");
    let (address, lake) = (cluster.at(), cluster.path("lake"));
    open_accounts(&mut http);
    let mut next = 10;
    for _ in 0..3 {
        let mut run = command(&format!("--addresses={address}"), &lake)
            .spawn()
            .expect("the binary runs");
        while next == 10 || run.try_wait().expect("it is ours").is_none() {
            pay(&mut http, next..next + 2);
            next += 2;
        }
        assert!(run.wait().expect("it has ended").success());
        check(&lake);
    }
    export(&format!("--addresses={address}"), &lake);
    let (other, mut http) = alone("");
    let address = other.at();
    open_accounts(&mut http);
    assert!(export(&format!("--addresses={address}"), &lake).contains("E3014"));
    assert_eq!(check(&lake), Vec::from_iter(10..u128::from(next)));
}

/// Books exchanges between the two groups until told to stop. Each has the ids `2n` and `2n + 1`, and the amount 1.
fn exchange(mut http: Http, next: &AtomicU64, is_over: &AtomicBool) {
    // The limit on ids ends this thread even if the reader has failed and never sets the flag.
    while !is_over.load(Ordering::Relaxed) && next.load(Ordering::Relaxed) < 6_000 {
        let id = next.fetch_add(2, Ordering::Relaxed);
        let mut legs = [transfer(id, 1, 2, 1, 1), transfer(id + 1, 3, 4, 1, 2)];
        legs.rotate_left(id as usize / 2 % 2);
        legs[0]["flags"] = json!(["linked"]);
        assert_eq!(http.write("/v1/transfers", &json!(legs)), ["created"; 2]);
    }
}

#[test]
fn exports_and_trial_balances_have_both_sides_of_every_exchange() {
    let (cluster, mut http) = alone("");
    let (nodes, lake) = (
        format!("--addresses={}", cluster.at()),
        cluster.path("lake"),
    );
    open_accounts(&mut http);
    let (next, is_over) = (&AtomicU64::new(10), &AtomicBool::new(false));
    std::thread::scope(|scope| {
        for http in [(); 3].map(|()| Http::of(&cluster, 0)) {
            scope.spawn(move || exchange(http, next, is_over));
        }
        for _ in 0..6 {
            export(&nodes, &lake);
            let ids = check(&lake);
            let is_whole = |legs: &[u128]| legs.len() == 2 && legs[0] + 1 == legs[1];
            assert!(ids.chunk_by(|one, next| one / 2 == next / 2).all(is_whole));
            let report = document_of(&mut quorate(&["trial-balance", &nodes, "--output=json"]));
            let lines = report["lines"].as_array().expect("it has lines").iter();
            let totals = Vec::from_iter(lines.filter(|line| line["type"] == "total"));
            let credits = [0, 1].map(|at| totals.get(at).map(|line| &line["credit"]));
            assert_eq!(credits[0], credits[1]);
        }
        is_over.store(true, Ordering::Relaxed);
    });
    export(&nodes, &lake);
    let end = u128::from(next.load(Ordering::Relaxed));
    assert_eq!(check(&lake), Vec::from_iter(10..end));
}

#[test]
fn each_day_has_its_own_files() {
    const DAY: u64 = 86_400_000_000_000;
    const NEW_YEAR_2020: u64 = 18_262 * DAY;
    let (cluster, mut http) = alone("");
    let (address, lake) = (cluster.at(), cluster.path("lake"));
    let mut import = |path, mut event: serde_json::Value, time: u64| {
        event["timestamp"] = (NEW_YEAR_2020 + time).to_string().into();
        assert_eq!(
            http.write(path, &json!([flagged(event, "imported")])),
            ["created"]
        );
    };
    for id in [1, 2] {
        import(
            "/v1/accounts",
            json!({ "id": id, "ledger": 2, "code": 1 }),
            id,
        );
    }
    for times in [&[DAY - 1, DAY][..], &[2 * DAY - 1, 2 * DAY], &[40 * DAY]] {
        for time in times {
            import("/v1/transfers", transfer(*time, 1, 2, 5, 2), *time);
        }
        assert!(export(&format!("--addresses={address}"), &lake).starts_with("wrote"));
    }
    // The first two rows record the creation of the accounts.
    let expected = [("01-01", 2), ("01-02", 3), ("01-03", 5), ("02-10", 6)];
    let path = |(day, first)| {
        lake.join(format!(
            "transfers/group=0/day=2020-{day}/{first:020}.parquet"
        ))
    };
    assert_eq!(files_below(&lake.join("transfers")), expected.map(path));
    assert_eq!(check(&lake).len(), 5);
}
