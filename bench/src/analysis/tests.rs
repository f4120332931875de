//! Tests the merging, the comparison and the drawing of saved reports.

use serde_json::{Value, json};

use super::*;
use crate::generator::workload::mix;
use crate::measurement::stages::{encode, latencies};

/// Returns the JSON report of a run that begins at `second`, lasts two seconds and has 1,000 requests.
fn run(id: &str, second: u64, rates: &[f64], latency_ns: u64) -> Value {
    let mut times = latencies();
    times.record_n(latency_ns, 1_000).unwrap();
    let rate = rates[0] as u64;
    json!({
        "schema_version": 1, "headline": id, "passed": true, "run": { "id": id, "duration_s": 2.0 },
        "claim": { "tx_per_s": rate, "batch": 1, "offered_tx_per_s": 500, "accepted": 2 * rate, "tx_by_second": [rate, rate] },
        "latency": { "valid": true, "why_not": null },
        "repeats": { "tx_per_s": rates },
        "details": {
            "workload": "plain", "protocol": "native", "window_unix_ms": 1_000 * second, "threads": [], "runs": [],
            "histograms": { CLIENT_E2E: encode(&times) },
        },
    })
}

fn saved(json: &Value) -> (String, SavedReport) {
    (
        "a file".to_owned(),
        SavedReport::parse(&json.to_string()).unwrap(),
    )
}

#[test]
fn runs_at_the_same_time_add_up_and_consecutive_ones_are_averaged() {
    for (start, rate, by_second, runs) in [
        (10, 800.0, &[800, 800][..], 1),
        (11, 1_600.0 / 3.0, &[500, 800, 300], 1),
        (99, 400.0, &[500, 500, 300, 300], 2),
    ] {
        let both = [
            run("b", start, &[300.0], 2_000),
            run("a", 10, &[500.0], 1_000),
        ];
        let merged = merge(&both.each_ref().map(saved)).unwrap();
        let again = saved(&json!(merged)).1;
        assert!((again.claim.tx_per_s - rate).abs() < 0.01, "{again}");
        assert_eq!(
            (&again.claim.tx_by_second[..], again.details.runs.len()),
            (by_second, runs)
        );
        let latency = &again.latency.client_e2e;
        assert_eq!(
            (latency.count, latency.p50_ns, latency.p99_ns),
            (2_000, 1_000, 2_000)
        );
        let twice = merge(&[saved(&json!(merged)), saved(&both[1])]);
        assert!(twice.unwrap_err().contains("count twice"));
    }
}

#[test]
fn reports_of_other_conditions_are_not_merged_and_a_failure_stays_one() {
    let (first, mut other) = (run("a", 0, &[1.0], 1), run("b", 0, &[1.0], 1));
    other["passed"] = false.into();
    assert!(
        merge(&[saved(&first), saved(&other)])
            .unwrap()
            .headline
            .starts_with("FAILED")
    );
    other["claim"]["batch"] = 7.into();
    assert!(
        merge(&[saved(&first), saved(&other)])
            .unwrap_err()
            .contains("batch 1, but a file has 7")
    );
}

#[test]
fn only_runs_at_the_same_time_may_bring_different_shares_of_the_load() {
    let with = |id, second, clients: &str, zipf: &str| {
        let mut json = run(id, second, &[500.0], 1);
        json["details"]["settings"] = json!({ "clients": clients, "zipf": zipf });
        saved(&json)
    };
    let first = || with("a", 0, "32", "none");
    let together = merge(&[first(), with("b", 1, "1", "none")]).unwrap();
    assert_eq!(together.details.settings["clients"], "1 + 32");
    for (other, setting) in [
        (with("b", 9, "1", "none"), "clients"),
        (with("b", 0, "32", "0.99"), "zipf"),
    ] {
        let notes = compare([&first().1, &other.1]).notes;
        assert!(notes.len() == 1 && notes[0].contains(setting), "{notes:?}");
        assert!(merge(&[first(), other]).unwrap_err().contains(setting));
    }
}

#[test]
fn only_figures_that_their_report_calls_valid_are_judged() {
    let report = |p99: u64, is_valid: bool, has_passed: bool| {
        let mut json = run("a", 0, &[1.0], 1);
        let figures = |nth: u64| json!({ "tx_per_s": 9.0, "p99_ns": p99 + nth });
        json["details"]["runs"] = Vec::from_iter((0..5).map(figures)).into();
        (json["latency"]["valid"], json["passed"]) = (is_valid.into(), has_passed.into());
        saved(&json).1
    };
    let judged = |second: SavedReport| {
        let comparison = compare([&report(100, true, true), &second]);
        (
            comparison.figures.len(),
            comparison.differ,
            comparison.worse,
        )
    };
    assert_eq!(judged(report(900, true, true)), (2, Some(true), true));
    assert_eq!(judged(report(900, false, true)), (1, Some(false), false));
    assert_eq!(judged(report(900, true, false)), (0, None, false));
}

#[test]
fn a_difference_counts_only_beyond_the_spread_of_the_runs() {
    let first = saved(&run("a", 0, &[100.0, 104.0, 96.0, 110.0, 90.0], 1)).1;
    for (rates, verdict, differ) in [
        (&[111.0, 120.0, 115.0, 130.0][..], "better", Some(true)),
        (&[70.0, 80.0, 85.0, 91.0, 60.0], "worse", Some(true)),
        (
            &[105.0, 95.0, 120.0, 108.0, 99.0],
            "within noise",
            Some(false),
        ),
        (&[900.0, 901.0, 902.0], "too few runs", None),
    ] {
        let comparison = compare([&first, &saved(&run("b", 0, rates, 1)).1]);
        assert_eq!(
            (comparison.figures[0].verdict, comparison.differ),
            (verdict, differ),
            "{comparison}"
        );
    }
}

#[test]
fn equal_programs_differ_in_about_one_comparison_of_twenty() {
    let report = |seed: u64| {
        let mut report = saved(&run("a", 0, &[1.0], 1)).1;
        report.details.runs = (0..7)
            .map(|nth| RunFigures::new((mix(7 * seed + nth) >> 40) as f64, None, None))
            .collect();
        report
    };
    let alarms = (0..400)
        .filter(|seed| compare([&report(2 * seed), &report(2 * seed + 1)]).differ == Some(true));
    assert!((5..=30).contains(&alarms.count()));
}

#[test]
fn the_page_loads_nothing_and_text_stays_text() {
    let mut json = run("<script>", 0, &[500.0], 1_000);
    json["latency"]["why_not"] = "<img src=x>".into();
    let page = html("<b>title</b>\nrest", &[saved(&json)], None);
    assert!(page.contains("<polyline") && page.contains("&lt;b&gt;title"));
    for foreign in ["<script", "<img", "<b>", "href=", "url(", "NaN"] {
        assert!(!page.contains(foreign), "{foreign}");
    }
}

#[test]
fn no_damaged_report_makes_anything_panic() {
    let whole = run("a", 3, &[500.0, 1.0, 2.0, 3.0], 1_000)
        .to_string()
        .into_bytes();
    let mut accepted = 0;
    for seed in 0..2_000 {
        let (mut bytes, at) = (whole.clone(), mix(seed) as usize % whole.len());
        let new = ["9", "0", "e300", "-", "A", "/", "99999999999999", "\""]
            [(mix(seed) >> 40) as usize % 8];
        bytes.splice(at..at + (seed % 2) as usize, new.bytes());
        accepted += usize::from(fuzz(&bytes));
    }
    assert!((100..1_900).contains(&accepted), "{accepted}");
}
