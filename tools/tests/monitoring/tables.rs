//! Checks that the manual's tables and the Prometheus alerts match the code. With
//! `QUORATE_REWRITE=1` the test regenerates the tables.

use std::collections::{BTreeMap, BTreeSet};

use admin::kinds::{Finder, KINDS};

use super::*;
use crate::processes::outcome;

const MARKER: &str = "<!-- From here on written by tools/tests/monitoring/tables.rs. -->\n";

fn tables() -> String {
    let (mut reloaded, mut restarted) = (Vec::new(), Vec::new());
    for paragraph in outcome(&mut quorate(&["config", "default"]))
        .1
        .split("\n\n")
        .skip(1)
    {
        let key = paragraph
            .lines()
            .last()
            .and_then(|line| line[1..].split(' ').next())
            .expect("a key");
        let list = if paragraph.replace("\n#", "").contains("A reload changes it") {
            &mut reloaded
        } else {
            &mut restarted
        };
        list.push(format!("`{key}`"));
    }
    let mut text = format!(
        "\n| changed by | settings |\n|---|---|\n| reload | {} |\n| restart | {} |\n",
        reloaded.join(", "),
        restarted.join(", ")
    );
    text += "\n| trouble | |\n|---|---|\n";
    text.extend(
        KINDS
            .iter()
            .map(|(what, _, title)| format!("| `{what}` | {title} |\n")),
    );
    let mut events: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for name in admin::events::names() {
        events
            .entry(name.split('.').next().unwrap_or(name))
            .or_default()
            .insert(format!("`{name}`"));
    }
    text += "\n| events |\n|---|\n";
    text.extend(
        events
            .into_values()
            .map(|names| format!("| {} |\n", Vec::from_iter(names).join(", "))),
    );
    text += "\n| metric | |\n|---|---|\n";
    for (name, labels, help) in admin::metrics::catalogue() {
        text += &format!("| `{name}{{{labels}}}` | {help} |\n").replace("{}", "");
    }
    text
}

#[test]
fn the_manual_lists_every_setting_trouble_event_and_metric() {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../docs/reference/monitoring.md"
    );
    let page = fs::read_to_string(path).expect("the page is there");
    let (written, generated) = page.split_once(MARKER).expect("the mark is there");
    if std::env::var_os("QUORATE_REWRITE").is_some() {
        return fs::write(path, [written, MARKER, &tables()].concat()).expect("writable");
    }
    assert!(
        generated == tables(),
        "docs/reference/monitoring.md is out of date: run this test with QUORATE_REWRITE=1"
    );
}

#[test]
fn every_trouble_of_a_node_has_an_alert_and_every_alert_a_test() {
    let read = |name| {
        fs::read_to_string(format!("{}/packaging/{name}", env!("CARGO_MANIFEST_DIR")))
            .expect("a file")
    };
    let (rules, tests) = (
        read("chart/files/quorate.rules.yml"),
        read("prometheus/quorate.rules.test.yml"),
    );
    let selected = |start: &str| -> BTreeSet<&str> {
        let selectors = rules.split(start).skip(1);
        let lists = selectors.filter_map(|rest| rest.split('"').nth(1));
        lists.flat_map(|names| names.split('|')).collect()
    };
    // The catch-all alert excludes some kinds of troubles. Each of those needs an alert of its own.
    let (named, left) = (selected("troubles{what="), selected("troubles{what!~"));
    assert!(!left.is_empty() && left.is_subset(&named), "{left:?}");
    for name in named {
        let is_reported = |kind: &(&str, Finder, &str)| kind.0 == name && kind.1 != Finder::Status;
        assert!(KINDS.iter().any(is_reported), "{name}");
    }
    for alert in rules
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- alert: "))
    {
        assert!(tests.contains(alert), "{alert}");
    }
}
