//! Tests `quorate bench world`: regions pay each other, one is disconnected, and the balances are
//! verified.

use serde_json::Value;
use tempfile::TempDir;

use crate::processes::{output_of, quorate};

const SITES: &str = "name,iso2,lat,lon\nEast,EA,0,90\nWest,WE,0,-90\n<North>,NO,60,0\n";
const ROUND_TRIPS: &str =
    "from,to,p50_ms,source\nEast,West,20,told\nEast,<North>,10,told\nWest,<North>,10,told\n";
const TWO_REGIONS: &str = "--regions ea,we --replicas 1 --decision-nodes 1 --rate 40";

/// Creates a folder with the sites and round-trip times of the world `small`.
pub(crate) fn distances() -> TempDir {
    folder_of(SITES)
}

fn folder_of(sites: &str) -> TempDir {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let file = |kind: &str| folder.path().join(format!("small_{kind}.csv"));
    std::fs::write(file("sites"), sites).expect("writable");
    std::fs::write(file("rtt"), ROUND_TRIPS).expect("writable");
    folder
}

/// Runs the world benchmark, asserts that its verification passed, and returns its report.
fn run(folder: &TempDir, regions: &str, more: &str) -> Value {
    let flags = format!("bench world --world small --output json {regions} {more}");
    let flags: Vec<&str> = flags.split(' ').collect();
    let mut bench = quorate(&flags);
    bench.current_dir(folder.path());
    let output = output_of(bench.env("QUORATE_RTT", folder.path()));
    let report: Value = serde_json::from_slice(&output.stdout).expect("a document");
    assert!(output.status.success(), "{report:#}");
    assert_eq!(report["faults"], Value::Array(Vec::new()));
    report
}

/// Runs the benchmark with one region, whose three replicas are at the three sites.
fn run_in_one_country(more: &str) -> Value {
    let folder = folder_of(&SITES.replace("WE", "EA").replace("NO", "EA"));
    run(&folder, "--regions ea --replicas 3", more)
}

/// Returns the bytes carried by each link between two different clusters.
fn bytes_between_clusters(report: &Value) -> Vec<u64> {
    let links = report["links"].as_array().expect("a list").iter();
    let remote = links.filter(|link| link["between"][0] != link["between"][1]);
    remote.filter_map(|link| link["bytes"].as_u64()).collect()
}

#[test]
fn only_reports_leave_a_region_whose_customers_pay_at_home() {
    let regions = TWO_REGIONS.replace("--rate 40", "--rate 40000");
    let report = run(&distances(), &regions, "--abroad 0 --duration 1s");
    // Each region has 5 MB of transfers, and a handshake or a report has a few kilobytes.
    let remote = bytes_between_clusters(&report);
    assert!(
        remote.len() == 3 && remote.iter().all(|bytes| *bytes < 40_000),
        "{remote:?}"
    );
}

/// The compact encoding of rows must meet the bound on its own, because relaying and compression are turned on by
/// measured times, which a test cannot rely on.
#[test]
fn long_links_carry_at_most_half_of_the_transfers_bytes() {
    let report = run_in_one_country("--abroad 0 --rate 50000 --duration 2s");
    let created = report["pairs"][0]["created"].as_u64().expect("a number");
    let carried = report["links"][0]["bytes"].as_u64().expect("a number");
    let for_two_followers = 2 * 128 * created;
    assert!(
        (created..for_two_followers / 2).contains(&carried),
        "{carried} bytes for {created} transfers"
    );
}

#[test]
#[ignore = "slow"]
fn a_lost_region_is_restored_and_the_books_agree() {
    let more = "--lose ea --abroad 50 --duration 4s";
    let report = run(&distances(), TWO_REGIONS, more);
    assert_eq!(report["outages"][0]["what"], "ea lost");
    assert_eq!(report["outages"][0]["paid"][1]["at_home"]["refused"], 0);
    assert!(report["loss"]["reconciled_s"].is_f64(), "{report:#}");
}

#[test]
#[ignore = "slow"]
fn each_site_goes_dark_in_turn_and_the_report_has_every_second() {
    let report = run_in_one_country("--abroad 0 --rate 40 --cut sites --duration 7s");
    let outages = report["outages"].as_array().expect("a list");
    let mut dark = Vec::from_iter(outages.iter().filter_map(|outage| outage["what"].as_str()));
    dark.sort_unstable();
    assert_eq!(dark, ["<North> dark", "East dark", "West dark"]);
    assert_eq!(report["pairs"][0]["refused"], 0);
    assert_eq!(report["seconds"].as_array().map(Vec::len), Some(7));
}

#[test]
#[ignore = "slow"]
fn a_small_world_pays_and_proves_its_books() {
    let folder = distances();
    let report = run(
        &folder,
        TWO_REGIONS,
        "--cut we --kill-deciders --abroad 25 --duration 6s --picture world.svg",
    );
    assert!(!bytes_between_clusters(&report).contains(&0));
    assert_eq!(report["outages"][1]["paid"][0]["at_home"]["refused"], 0);
    let picture = std::fs::read_to_string(folder.path().join("world.svg")).expect("it was drawn");
    assert_contains!(
        picture,
        "proven: ",
        "we cut off",
        "most deciders dead",
        "&lt;North&gt;",
        "<circle cx='850.0'",
    );
    assert_eq!(report["sites"][2], "decisions: <North>");
    let pairs = report["pairs"].as_array().expect("a list");
    assert_eq!(pairs.len(), 4);
    for pair in pairs {
        assert!(pair["created"].as_u64() > Some(0), "{pair}");
    }
}

#[test]
fn without_files_the_world_has_built_in_cities_and_says_so() {
    let empty = tempfile::tempdir().expect("a temporary folder");
    let line = "bench world --replicas 1 --duration 1s --abroad 50 --output json";
    let mut command = quorate(&Vec::from_iter(line.split(' ')));
    let output = output_of(command.current_dir(&empty).env_remove("QUORATE_RTT"));
    assert!(output.status.success(), "{output:?}");
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("a document");
    assert_eq!(report["round_trips_modelled"], true);
    assert_eq!(report["sites"][1], "us: New York");
    // The model gives 128 ms for the 6,190 km from Frankfurt to New York.
    let round_trip = report["pairs"][1]["round_trip_ms"].as_f64();
    assert!(
        round_trip.is_some_and(|ms| (125.0..131.0).contains(&ms)),
        "{report:#}"
    );
}
