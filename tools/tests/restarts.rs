//! Tests that a starting node never removes the only copy of any data, and reports the real cause
//! when it cannot start.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use engine::{Client, GroupId, Layout};
use ledger::account::Account;
use ledger::instruction::operation;
use zerocopy::{FromBytes, IntoBytes};

use crate::operator::{Node, format, lone};
use crate::ports::free_address;
use crate::processes::{
    Nodes, client, create_accounts, create_transfers, large_transfers, layout, try_status, until,
};

const BATCH: u128 = 8_000;
const FLAGS: [&str; 4] = ["--snapshot-after", "4MiB", "--log-keep", "1MiB"];

fn archive(folder: &str) -> PathBuf {
    Path::new(folder).join("core-000/archive")
}

/// Lists the finished files of a node's archive whose names begin with `kind`.
fn files(folder: &str, kind: &str) -> BTreeSet<PathBuf> {
    let paths = fs::read_dir(archive(folder))
        .into_iter()
        .flatten()
        .flatten();
    let paths = paths.filter(|entry| entry.file_name().to_string_lossy().starts_with(kind));
    let paths = paths.map(|entry| entry.path());
    paths.filter(|path| path.extension().is_none()).collect()
}

/// Pays until every node's snapshot needs this many chapters, and returns the amount paid.
fn fill(layout: &Layout, folders: &[String], chapters: usize) -> u128 {
    let mut client = client(layout, 1);
    create_accounts(&mut client);
    let mut paid = 0;
    let has_chapters = |folder: &String| {
        files(folder, "manifest").iter().any(|path| {
            // The number of chapters is at offset 52.
            fs::read(path).is_ok_and(|bytes| usize::from(bytes[52]) >= chapters)
        })
    };
    while !folders.iter().all(has_chapters) {
        create_transfers(&mut client, &large_transfers(1 + paid, BATCH));
        paid += BATCH;
    }
    paid
}

fn credits(client: &mut Client) -> u128 {
    let body = 2_u128.as_bytes().to_vec();
    let found = client.request(GroupId(0), operation::LOOKUP_ACCOUNTS, body);
    let payee = Account::read_from_bytes(&found.expect("an answer")).expect("the account");
    payee.credits_posted.get()
}

#[test]
fn a_wrong_bit_in_a_different_chapter_of_each_node_is_repaired() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let (layout, folders) = layout(base.path());
    let nodes = Nodes::start(&folders, "threads", &FLAGS);
    let paid = fill(&layout, &folders, 3);
    drop(nodes);
    let mut intact = Vec::new();
    for (nth, folder) in folders.iter().enumerate() {
        let path = files(folder, "chapter")
            .into_iter()
            .nth(nth)
            .expect("there are three");
        let bytes = fs::read(&path).expect("it can be read");
        let file = fs::File::options()
            .write(true)
            .open(&path)
            .expect("it can be written");
        file.write_all_at(&[bytes[5_000] ^ 1], 5_000)
            .expect("it can be written");
        intact.push((path, bytes));
    }
    let _nodes = Nodes::start(&folders, "threads", &FLAGS);
    assert_eq!(credits(&mut client(&layout, 2)), paid);
    for ((path, bytes), node) in intact.iter().zip(&layout.nodes) {
        until("the chapter is as it was", || {
            let is_reported = |status: serde_json::Value| status["troubles_total"] != 0;
            !try_status(node.address).is_none_or(is_reported)
                && fs::read(path).is_ok_and(|found| found == *bytes)
        });
    }
}

/// Returns a command that runs `wrapper` with the path of `quorate` as its next argument.
fn wrapped(wrapper: &[&str]) -> Command {
    let mut command = Command::new(wrapper[0]);
    command
        .args(&wrapper[1..])
        .arg(env!("CARGO_BIN_EXE_quorate"));
    command.env("QUORATE_ADMIN", "none").stdin(Stdio::null());
    command
}

/// Returns a command that runs `quorate` subject to file permissions. Under root, it drops the
/// capabilities that override them.
fn unprivileged() -> Command {
    match rustix::process::geteuid().is_root() {
        true => wrapped(&["setpriv", "--bounding-set=-dac_override,-dac_read_search"]),
        false => wrapped(&["env"]),
    }
}

#[test]
fn a_start_that_lacks_a_resource_names_it_and_keeps_every_file() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let (address, folder) = (free_address(1), base.path().display().to_string());
    format(base.path(), "1", &format!("1={address}"), &[]);
    let (layout, folders) = (lone(address), [folder.clone()]);
    let nodes = Nodes::start(&folders, "threads", &FLAGS);
    let paid = fill(&layout, &folders, 1);
    drop(nodes);
    let newest = ["manifest", "image", "chapter"].map(|kind| files(&folder, kind));
    let manifest = newest[0].last().expect("there is one");
    let image = PathBuf::from(
        manifest
            .display()
            .to_string()
            .replace("manifest-", "image-"),
    );
    let chapter = newest[2].first().expect("there is one");
    let needed = [manifest, &image, chapter];

    for path in needed
        .into_iter()
        .chain([&base.path().join("core-000/marks")])
    {
        let before = fs::metadata(path).expect("it is there").permissions();
        fs::set_permissions(path, fs::Permissions::from_mode(0o000)).expect("it is ours");
        let mut node = Node::start_as(unprivileged(), base.path(), &[]);
        node.says("error[E3001]");
        node.says("lacks the permission");
        drop(node);
        fs::set_permissions(path, before).expect("it is still there");
    }

    // Each limit on open files that is too low makes the start fail at a different file.
    let first = 8;
    let enough = (first..200).find(|limit| {
        let script = format!("ulimit -n {limit} && exec \"$0\" \"$@\"");
        let mut node = Node::start_as(wrapped(&["sh", "-c", &script]), base.path(), &[]);
        let line = node.says_one_of(&["error[", "is running"]);
        assert!(needed.iter().all(|path| path.exists()), "{limit}: {line}");
        assert!(
            line.contains("is running") || line.contains("E2106"),
            "{limit}: {line}"
        );
        line.contains("is running")
    });
    assert!(enough > Some(first), "{enough:?}");

    // A sparse file of a tebibyte does not fit into the address space.
    let file = fs::File::options()
        .write(true)
        .open(chapter)
        .expect("it is there");
    let length = file.metadata().expect("it is there").len();
    file.set_len(1 << 40).expect("it can grow");
    let script = "ulimit -v 500000000 && exec \"$0\" \"$@\"";
    let mut node = Node::start_as(wrapped(&["sh", "-c", script]), base.path(), &[]);
    node.says("error[E2109]");
    node.says("bytes of address space: 512000000000");
    drop(node);
    file.set_len(length).expect("it can shrink");

    let _nodes = Nodes::start(&folders, "threads", &FLAGS);
    assert_eq!(credits(&mut client(&layout, 2)), paid);
}
