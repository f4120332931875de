//! Tests that the JSON of a report matches `docs/reference/report.md`.

use crate::fake::Fault;
use crate::life::{run, short};
use bench::report::Prepared;
use bench::{Options, Report};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

type Tables = BTreeMap<String, BTreeMap<String, String>>;

/// Parses the page into its sections, each with the types of its fields.
fn documented() -> Tables {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/report.md");
    let text = std::fs::read_to_string(path).expect("the document is there");
    let mut tables = Tables::new();
    let mut current = String::new();
    for line in text.lines() {
        if let Some(name) = line.strip_prefix("## `") {
            current = name.trim_end_matches('`').to_owned();
        } else if let Some((field, rest)) = line
            .strip_prefix("- `")
            .and_then(|field| field.split_once('`'))
        {
            let kind = rest.split(':').next().unwrap_or_default().trim();
            let table = tables.entry(current.clone()).or_default();
            table.insert(field.to_owned(), kind.to_owned());
        }
    }
    tables
}

fn check(value: &Value, kind: &str, tables: &Tables, at: &str) {
    if let Some(kind) = kind.strip_suffix('?') {
        return if value.is_null() {
        } else {
            check(value, kind, tables, at)
        };
    }
    if let Some(kind) = kind
        .strip_prefix('[')
        .and_then(|kind| kind.strip_suffix(']'))
    {
        let items = value
            .as_array()
            .unwrap_or_else(|| panic!("{at} is no list: {value}"));
        return items.iter().for_each(|item| check(item, kind, tables, at));
    }
    if let Some(kind) = kind
        .strip_prefix('{')
        .and_then(|kind| kind.strip_suffix('}'))
    {
        return object(value, at)
            .iter()
            .for_each(|(key, item)| check(item, kind, tables, &format!("{at}.{key}")));
    }
    let holds = match kind {
        "string" => value.is_string(),
        "integer" => value.is_u64(),
        "number" => value.is_number(),
        "boolean" => value.is_boolean(),
        table => return check_table(value, &tables[table], tables, at),
    };
    assert!(holds, "{at} is no {kind}: {value}");
}

fn check_table(value: &Value, fields: &BTreeMap<String, String>, tables: &Tables, at: &str) {
    let object = object(value, at);
    for (field, kind) in fields.iter().filter(|(field, _)| *field != "...") {
        let value = object
            .get(field)
            .unwrap_or_else(|| panic!("{at}.{field} is documented, but not there"));
        check(value, kind, tables, &format!("{at}.{field}"));
    }
    for field in object.keys().filter(|_| !fields.contains_key("...")) {
        assert!(fields.contains_key(field), "{at}.{field} is not documented");
    }
}

fn object<'a>(value: &'a Value, at: &str) -> &'a Map<String, Value> {
    value
        .as_object()
        .unwrap_or_else(|| panic!("{at} is no object: {value}"))
}

fn check_report(report: &Report) -> Value {
    let value: Value = serde_json::from_str(&report.to_json()).expect("it is JSON");
    check(&value, "report", &documented(), "report");
    value
}

#[test]
fn a_report_has_the_documented_fields_and_no_others() {
    let closed = check_report(&run(Fault::None, 1, &short()));
    assert_eq!(closed["claim"]["unit"], "transfer");
    assert_eq!(closed["durability"]["mode"], "fsync");
    assert_eq!(closed["correctness"]["conservation"], true);
    assert_eq!(closed["correctness"]["lost_acks"], 0);
    assert_eq!(closed["replication"]["replicas"], 3);
    assert!(
        closed["claim"]["tx_per_s"]
            .as_f64()
            .is_some_and(|rate| rate > 0.0)
    );
    assert!(
        closed["latency"]["client_e2e"]["p99_ns"]
            .as_u64()
            .is_some_and(|p99| p99 > 0)
    );
}

#[test]
fn what_was_made_ready_and_what_that_is_worth_is_told() {
    let mut report = run(Fault::None, 1, &short());
    assert!(
        check_report(&report)["prepared"].is_null(),
        "nobody prepared these replicas"
    );
    let mut describe = |without| {
        report.prepared = Some(Prepared {
            reserve_transfers: 9_000_000,
            preallocate_bytes: 3 << 30,
            tx_per_s_without: without,
        });
        check_report(&report);
        report.to_text()
    };
    let text = describe(None);
    assert!(
        text.contains("9,000,000 transfers per group prefaulted, 3.0 GiB of log per core"),
        "{text}"
    );
    assert!(text.contains("not measured"), "{text}");
    let text = describe(Some(812_345.6));
    assert!(text.contains("812,345 transfers/s"), "{text}");
}

#[test]
fn so_has_one_of_open_loop_and_one_of_a_failed_run() {
    let options = Options {
        rate: Some(20_000.0),
        ..short()
    };
    let open = check_report(&run(Fault::Refuse, 2, &options));
    assert_eq!(open["generator"]["open_loop"], true);
    let chains = Options {
        across: 500,
        batch: 1,
        ..short()
    };
    let across = &check_report(&run(Fault::None, 2, &chains))["across"];
    assert_eq!(across["per_thousand"], 500);
    let failed = check_report(&run(Fault::Alter, 1, &short()));
    assert_eq!(failed["passed"], false);
    assert_eq!(failed["correctness"]["findings"][0]["kind"], "altered");
}

#[test]
fn every_warning_is_a_sentence() {
    for warning in bench::warning::Warning::ALL {
        assert!(!warning.sentence().is_empty());
    }
}

#[test]
fn interval_logs_hold_every_stage() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("run.hlog");
    let options = Options {
        hlog: Some(path.clone()),
        ..short()
    };
    let report = run(Fault::None, 1, &options);
    assert_eq!(report.files, [path.display().to_string()]);
    let log = std::fs::read_to_string(&path).expect("it was written");
    for tag in [
        "client.e2e",
        "client.lag",
        "hiccup",
        "persist",
        "server.e2e",
    ] {
        assert!(log.contains(&format!("Tag={tag},")), "{tag}: {log}");
    }
}
