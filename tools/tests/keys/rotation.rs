//! Tests that a rotation reaches every folder and object that has a wrapped key.

use std::collections::BTreeSet;
use std::fs;

use cold::kinds::{Content, Kind};

use super::bank::Bank;
use crate::processes::{KillOnDrop, objects_below, until};

/// Returns a name or a pattern in which each number or placeholder is a `#`.
fn shape(text: &str) -> String {
    let is_variable =
        |part: &str| part.starts_with('{') || part.bytes().all(|it| it.is_ascii_hexdigit());
    let parts = text.split(['/', '-']);
    Vec::from_iter(parts.map(|part| if is_variable(part) { "#" } else { part })).join(" ")
}

/// Checks every object in the bank's store against the table of object kinds, and returns the kinds
/// found.
fn kinds_in_store(bank: &Bank) -> BTreeSet<Kind> {
    let (store, mut kinds) = (bank.path().join("cold"), BTreeSet::new());
    for path in objects_below(&store) {
        let name = &path.to_string_lossy()[store.as_os_str().len() + 1..];
        let bytes = bank.read(&format!("cold/{name}"));
        let row = Kind::of(name).expect(name).row();
        let pattern = row.place.to_owned() + row.rest;
        let patterns = [
            pattern.split('[').next(),
            Some(&pattern.replace(['[', ']'], "")),
        ]
        .map(|it| it.map(shape));
        assert!(patterns.contains(&Some(shape(name))), "{name}");
        let has_key = cold::object::read_head(&bytes).is_ok_and(|head| head.key.is_some());
        assert_eq!(has_key, row.content == Content::Ledger, "{name}");
        kinds.insert(row.kind);
    }
    kinds
}

#[test]
#[ignore = "slow"]
fn the_new_key_alone_opens_every_kind_of_object_a_standby_and_a_copy_that_was_set_aside() {
    let mut bank = Bank::new();
    let cold = bank.cold();
    let flags =
        format!("{cold} --snapshot-after 32KiB --cold-every 100ms --cold-retention expire:8s");
    let node = bank.start_with(Some("file:k"), &flags);
    bank.open_accounts();
    until("the store has a state with a chapter", || {
        bank.pay();
        bank.has("/chapters/") && bank.has("/states/") && bank.has("/moments/")
    });
    let from = cold.replace("--cold", "--store");
    let follow = format!(
        "backup restore --follow {from} --keys file:k --cluster 9 --node 2 --nodes 2=127.0.0.1:1 --segment 4MiB --data-dir s"
    );
    let standby = KillOnDrop(
        bank.command(&follow)
            .stderr(std::process::Stdio::null())
            .spawn()
            .expect("the binary runs"),
    );
    until("the standby has keys", || bank.has("/s/keyring"));
    drop(node);
    bank.shell(
        "mkdir -p n/set-aside/1-core-000 && cp n/keyring* n/quorate.toml n/set-aside/1-core-000",
    );

    let old = bank.read("k");
    bank.run("keys new k");
    bank.write("new", &bank.read("k")[old.len()..]);
    bank.fails("keys check --keys file:new --data-dir s", &["is missing"]);
    bank.fails(
        &format!("keys check --keys file:new {cold}"),
        &["/chapters/", "Destroy NO key"],
    );
    let unrotated = bank.read("n/keyring");
    for flags_of_store in ["--data-dir n", "--data-dir s", &cold] {
        bank.run(&format!("keys rotate --keys file:k {flags_of_store}"));
        bank.run(&format!("keys check --keys file:new {flags_of_store}"));
    }
    drop(standby);
    bank.run("backup restore --take-over --keys file:new --data-dir s");
    let written = [
        Kind::Owner,
        Kind::RewrappedKey,
        Kind::Segment,
        Kind::Edit,
        Kind::Moment,
        Kind::State,
        Kind::Block,
        Kind::Chapter,
    ];
    let kinds = kinds_in_store(&bank);
    assert!(kinds.is_superset(&written.into()), "{kinds:?}");

    fs::remove_file(bank.path().join("n/set-aside/1-core-000/keyring.copy")).expect("it is there");
    bank.write("n/set-aside/1-core-000/keyring", &unrotated);
    bank.fails(
        "keys check --keys file:new --data-dir n",
        &["set-aside", "is missing"],
    );
    bank.write("cold/v2/novel", b"");
    bank.fails(
        &format!("keys check --keys file:new {cold}"),
        &["v2/novel", "no such kind"],
    );
}
