//! Tests clusters in which a node lacks the keys of the others.

use std::fs;
use std::path::Path;

use super::bank::{self, Bank};
use super::leaks;
use crate::operator::format;
use crate::processes::{Nodes, client, create_accounts, layout, try_status, until};

#[test]
fn encryption_is_turned_on_node_by_node_and_missing_or_different_keys_show() {
    let bank = Bank::new();
    let (layout, folders) = layout(bank.path());
    let start = |node: usize, keys: &str| {
        let keys = keys.replace("file:", &format!("file:{}/", bank.path().display()));
        let flags: Vec<&str> = keys.split_whitespace().collect();
        Some(Nodes::start(&folders[node..=node], "threads", &flags))
    };
    let status = |node: usize| try_status(layout.nodes[node].address).unwrap_or_default();
    let has = |node, trouble: &str| status(node)["troubles"].to_string().contains(trouble);
    let has_entries = |node| status(node)["groups"][0]["commit"].as_u64() > Some(0);
    let mut nodes = [0, 1, 2].map(|node| start(node, ""));
    let mut client = client(&layout, 1);
    create_accounts(&mut client);
    until("all have entries", || (0..3).all(has_entries));

    drop(nodes[0].take());
    nodes[0] = start(0, "--keys file:k");
    until("the others notice", || {
        has(1, "keys_missing") && has(2, "keys_missing")
    });
    bank::pay(&mut client, 0, 10);

    bank.run("keys new other");
    drop(nodes[1].take());
    nodes[1] = start(1, "--keys file:other");
    until("both notice the other's key", || {
        has(0, "keys_differ") && has(1, "keys_differ")
    });
    bank.shell("umask 077; cat k other > both; cp both copy; mv both k; mv copy other");
    until("the keys are equal, without a restart", || {
        !has(0, "keys_") && !has(1, "keys_")
    });

    // A node with a new disk is refused before it stores anything, unless that is intended.
    drop(nodes[2].take());
    let folder = Path::new(&folders[2]);
    fs::remove_dir_all(folder).expect("it is ours");
    let names = layout
        .nodes
        .iter()
        .map(|it| format!("{}={}", it.id, it.address));
    format(folder, "3", &Vec::from_iter(names).join(","), &[]);
    for _ in 0..2 {
        let line = "start --data-dir node-3 --reserve-transfers 0";
        bank.fails(line, &["E3085", "this node has no keys"]);
    }
    assert_eq!(leaks(folder), [""; 0]);
    nodes[2] = start(2, "--keys none");
    until("it has joined", || has(2, "keys_missing") && has_entries(2));
}
