//! Tests that the table of object kinds matches the documentation, and that the store enforces the table.

#![allow(
    clippy::unwrap_used,
    reason = "a failed unwrap in a helper fails its test"
)]

use cold::kinds::{Content, Deleter, Enforced, Kind, TABLE};
use cold::limits::LIST_MAX;
use cold::object::Encoder;
use cold::rewrap::{check, rewrap};
use cold::store::memory::Memory;
use cold::store::{Outcome, Task};

use crate::driving::{file, key_provider, perform};

/// Returns the task that creates an object in the format for ledger data, encrypted under this key if
/// there is one.
fn create(name: &str, key: Option<u8>) -> Task {
    let (segment, content) = file(1, 10);
    let key = key.map(|key| key_provider(&[key]).generate().unwrap());
    let mut encoder = Encoder::new(&segment, key.as_ref().map(|key| (&key.0, &key.1)));
    assert!(encoder.step(&content, 1 << 20));
    let (name, pieces) = (name.to_owned(), encoder.finish());
    Task::Create { name, pieces }
}

fn example(kind: Kind) -> String {
    kind.prefix(3)
        + if kind.row().rest.is_empty() {
            ""
        } else {
            "7-0"
        }
}

#[test]
fn the_manual_has_the_same_table() {
    let page = include_str!("../../../docs/internals/formats-backup.md");
    let lines = page.lines().skip_while(|line| !line.starts_with("| kind"));
    let lines = lines.skip(2).take_while(|line| !line.is_empty());
    let written = Vec::from_iter(lines.map(|line| line.replace(' ', "")));
    let rows = TABLE.iter().map(|row| {
        let (kind, directory, rest) = (row.kind, row.place, row.rest);
        let treatment = format!("{:?}|{:?}|{:?}", row.content, row.lock, row.deleter);
        let (check, moves) = (row.check, row.moves);
        format!("|{kind:?}|`{directory}{rest}`|{treatment}|{check:?}|{moves:?}|").to_lowercase()
    });
    assert_eq!(written, Vec::from_iter(rows));
}

#[test]
fn a_node_changes_its_store_only_as_the_table_allows() {
    let mut store = Enforced::new(Memory::new(), true);
    for row in TABLE {
        let name = example(row.kind);
        let is_refused = perform(&mut store, create(&name, None)).is_err();
        assert_eq!(is_refused, row.content == Content::Ledger, "{name}");
        assert_eq!(store.objects().has(&name), !is_refused, "{name}");
        if is_refused {
            perform(&mut store, create(&name, Some(1))).unwrap();
        }
        let is_refused = perform(&mut store, Task::Delete { name: name.clone() }).is_err();
        assert_eq!(is_refused, row.deleter == Deleter::Nobody, "{name}");
        assert_eq!(store.objects().has(&name), is_refused, "{name}");
    }
    for name in ["v2/0000000000000003/novels/1", "v1/3/segments/1", "owners"] {
        let refusal = perform(&mut store, create(name, Some(1))).unwrap_err();
        assert!(refusal.to_string().contains("no known kind"), "{refusal}");
        assert!(!store.objects().has(name));
    }
}

#[test]
fn rotation_covers_every_kind_with_a_key_and_fails_on_an_unknown_one() {
    let mut store = Memory::new().with_keeper(key_provider(&[1, 2]));
    let secret = TABLE.iter().filter(|row| row.content == Content::Ledger);
    let count = secret.clone().count();
    for row in secret {
        perform(&mut store, create(&example(row.kind), Some(1))).unwrap();
    }
    for number in 0..3 * LIST_MAX as u64 {
        perform(&mut store, create(&cold::name::edit(3, number), None)).unwrap();
    }
    let rotated = rewrap(&mut |task| perform(&mut store, task), 0).unwrap();
    assert_eq!((rotated.opened, rotated.unreadable), (count as u64, vec![]));
    let kinds = store.objects().map(|(name, _)| Kind::of(name));
    let keys = kinds.filter(|kind| *kind == Some(Kind::RewrappedKey));
    assert_eq!((keys.count(), store.tasks_done("list")), (count, 2));

    perform(&mut store, create("v3/novels/1", Some(1))).unwrap();
    let checked = check(&mut |task| perform(&mut store, task)).unwrap();
    assert!(matches!(&checked.unreadable[..], [line] if line.starts_with("v3/novels/1: ")));
}

#[test]
fn only_the_highest_copy_of_old_history_needs_a_key() {
    let mut store = Memory::new().with_keeper(key_provider(&[2]));
    let name = |rest: &str| Kind::Volume.prefix(3) + rest;
    for (rest, key) in [("1-0", 1), ("1-1", 2), ("10-0", 1), ("2-0", 2), ("2-1", 1)] {
        perform(&mut store, create(&name(rest), Some(key))).unwrap();
    }
    for (rest, key) in [("3-9", 1), ("3-10", 1), ("3-11", 2)] {
        perform(&mut store, create(&name(rest), Some(key))).unwrap();
    }
    let checked = check(&mut |task| perform(&mut store, task)).unwrap();
    let lines = ["10-0", "2-1"].map(|rest| name(rest) + ": the key k1 is missing");
    assert_eq!(checked.unreadable, lines);
}

#[test]
fn a_rewrapped_key_is_locked_as_long_as_the_owner() {
    let mut store = Memory::new().with_keeper(key_provider(&[1, 2]));
    store.has_locks = true;
    for (kind, until) in [(Kind::Owner, 900), (Kind::Chapter, 500)] {
        let name = example(kind);
        perform(&mut store, create(&name, Some(1))).unwrap();
        perform(&mut store, Task::Lock { name, until }).unwrap();
    }
    rewrap(&mut |task| perform(&mut store, task), 100).unwrap();
    let name = store.objects().next().unwrap().0.to_owned();
    assert_eq!(Kind::of(&name), Some(Kind::RewrappedKey));
    let lock = perform(&mut store, Task::LockOf { name });
    assert_eq!(lock, Ok(Outcome::LockedUntil(900)));
}
