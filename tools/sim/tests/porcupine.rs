//! Tests that the linearizability checker agrees with the results of the Porcupine checker on its
//! test histories.
//!
//! The comparison is skipped with a notice if those histories are missing.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use sim::linear::{Interval, Model, are_linearizable, is_linearizable};

use crate::histories::{Act, Object};

/// The model of one key in a key-value store of strings.
struct Text;

#[derive(Clone, Debug)]
enum Edit {
    Get(String),
    Put(String),
    Append(String),
}

impl Model for Text {
    type State = String;
    type Operation = Edit;

    fn begin(&self) -> String {
        String::new()
    }

    fn step(&self, state: &String, edit: &Edit) -> Option<String> {
        match edit {
            Edit::Get(value) => (value == state).then(|| state.clone()),
            Edit::Put(value) => Some(value.clone()),
            Edit::Append(value) => Some(format!("{state}{value}")),
        }
    }
}

fn data() -> Option<PathBuf> {
    let named = std::env::var_os("QUORATE_TESTDATA").map(PathBuf::from);
    let folder = named.unwrap_or_else(|| "testdata".into()).join("porcupine");
    if !folder.is_dir() {
        crate::skipping::skip(
            "QUORATE_TESTDATA",
            format!("there is no {}", folder.display()),
        );
        return None;
    }
    Some(folder)
}

fn expected(folder: &Path) -> BTreeMap<String, bool> {
    let table = fs::read_to_string(folder.join("EXPECTED.tsv")).expect("the table of verdicts");
    let rows = table
        .lines()
        .skip(1)
        .filter_map(|line| line.split_once('\t'));
    rows.map(|(file, verdict)| (file.to_owned(), verdict.trim() == "true"))
        .collect()
}

/// Parses a register's history from a Jepsen log.
fn register(text: &str) -> Vec<Interval<Act>> {
    let mut open: BTreeMap<&str, (usize, Vec<&str>)> = BTreeMap::new();
    let mut history = Vec::new();
    for (at, line) in text.lines().enumerate() {
        let Some(rest) = line.split("jepsen.util - ").nth(1) else {
            continue;
        };
        let words: Vec<&str> = rest.split_whitespace().collect();
        let [process, kind, ..] = words[..] else {
            continue;
        };
        if kind == ":invoke" {
            open.insert(process, (at, words[2..].to_vec()));
            continue;
        }
        let Some((called, invoked)) = open.remove(process) else {
            continue;
        };
        let (act, returned) = match kind {
            ":ok" => (access(&invoked, &words[2..], Some(true)), Some(at)),
            ":fail" if invoked[0] == ":cas" => (access(&invoked, &invoked, Some(false)), Some(at)),
            // A failed read has no result.
            ":fail" => continue,
            _ => (access(&invoked, &invoked, None), None),
        };
        history.extend(act.map(|act| interval(called, returned, act)));
    }
    for (called, invoked) in open.into_values() {
        history
            .extend(access(&invoked, &invoked, None).map(|access| interval(called, None, access)));
    }
    history
}

fn interval<O>(called: usize, returned: Option<usize>, operation: O) -> Interval<O> {
    Interval {
        called,
        returned,
        operation,
    }
}

fn access(invoked: &[&str], answered: &[&str], known: Option<bool>) -> Option<Act> {
    let number = |word: &str| word.trim_matches(['[', ']']).parse::<u64>().ok();
    match invoked[0] {
        ":read" => known.map(|_| Act::Read(Vec::from_iter(number(answered[1])))),
        ":write" => Some(Act::Write(number(invoked[1]).expect("a number"))),
        _ => Some(Act::Cas(
            number(invoked[1]).expect("from"),
            number(invoked[2]).expect("to"),
            known,
        )),
    }
}

/// Parses a history of the key-value store, and splits it by key.
fn texts(text: &str) -> BTreeMap<String, Vec<Interval<Edit>>> {
    let mut open: BTreeMap<String, (usize, String)> = BTreeMap::new();
    let mut histories: BTreeMap<String, Vec<Interval<Edit>>> = BTreeMap::new();
    for (at, line) in text
        .lines()
        .enumerate()
        .filter(|(_, line)| line.starts_with('{'))
    {
        let field = |name: &str| {
            let rest = line
                .split(name)
                .nth(1)
                .expect("every line has every field")
                .trim_start();
            let quoted = rest
                .strip_prefix('"')
                .and_then(|rest| rest.split('"').next());
            quoted.map_or_else(
                || rest.split([',', '}']).next().unwrap_or("").to_owned(),
                ToOwned::to_owned,
            )
        };
        let (process, kind, value) = (field(":process"), field(":type"), field(":value"));
        if kind == ":invoke" {
            open.insert(process, (at, value));
            continue;
        }
        let (called, invoked) = open.remove(&process).expect("a return has its call");
        let edit = match field(":f").as_str() {
            ":get" => Edit::Get(value),
            ":put" => Edit::Put(invoked),
            _ => Edit::Append(invoked),
        };
        histories
            .entry(field(":key"))
            .or_default()
            .push(interval(called, Some(at), edit));
    }
    histories
}

#[test]
fn every_verdict_is_the_same() {
    let Some(folder) = data() else { return };
    let expected = expected(&folder);
    let mut checked = 0;
    for (file, verdict) in &expected {
        let Ok(text) = fs::read_to_string(folder.join(file)) else {
            continue;
        };
        let ours = if file.starts_with("jepsen") {
            is_linearizable(&Object, &register(&text))
        } else {
            let histories = texts(&text);
            are_linearizable(
                &Text,
                &histories.values().map(Vec::as_slice).collect::<Vec<_>>(),
            )
        };
        assert_eq!(ours, *verdict, "{file}");
        checked += 1;
    }
    assert!(checked > 50, "only {checked} histories were found");
}

#[test]
fn small_histories_are_judged_by_hand() {
    let read = |called, returned, found: &[u64]| {
        interval(called, Some(returned), Act::Read(found.to_vec()))
    };
    let write = |returned| interval(0, returned, Act::Write(1));
    let is_valid = |history: &[Interval<Act>]| is_linearizable(&Object, history);
    // A read that starts after a write has returned must see that write.
    assert!(is_valid(&[write(Some(1)), read(2, 3, &[1])]));
    assert!(!is_valid(&[write(Some(1)), read(2, 3, &[])]));
    // While the write is in progress, a read may return either value, but not the old one after the
    // new one.
    assert!(is_valid(&[
        write(Some(9)),
        read(1, 2, &[]),
        read(3, 4, &[1])
    ]));
    assert!(!is_valid(&[
        write(Some(9)),
        read(1, 2, &[1]),
        read(3, 4, &[])
    ]));
    // The outcome of a write without a return is unknown.
    assert!(is_valid(&[write(None), read(1, 2, &[]), read(3, 4, &[1])]));
    assert!(is_valid(&[write(None), read(1, 2, &[])]));
    assert!(is_valid(&[]));
}
