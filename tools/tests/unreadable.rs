//! Makes a chapter unreadable while its node has it mapped, and checks that the process survives,
//! reports the file and fetches it from a peer.

use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};

use engine::GroupId;
use ledger::instruction::operation;
use zerocopy::IntoBytes;

use crate::processes::{
    Nodes, client, create_accounts, layout, signal, transfers, try_status, until,
};

/// The number of transfers in a request, which take about a mebibyte.
const BATCH: u128 = 8_000;
/// The number of requests, which together have more transfers than a chapter holds.
const BATCHES: u128 = 12;

fn first_chapter(folder: &str) -> Option<PathBuf> {
    let archive = Path::new(folder).join("core-000/archive");
    let mut names: Vec<PathBuf> = fs::read_dir(archive)
        .ok()?
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.to_string_lossy().contains("chapter-") && path.extension().is_none())
        .collect();
    names.sort_unstable();
    names.into_iter().next()
}

fn is_put_right(io: &str) {
    let base = tempfile::tempdir().expect("a temporary folder");
    let (layout, folders) = layout(base.path());
    // Scrubbing is off, so only a read of the chapter can notice the damage.
    let flags = ["--snapshot-after", "8MiB", "--scrub-rate", "0"];
    let nodes = Nodes::start(&folders, io, &flags);
    let mut admin = client(&layout, 1);
    create_accounts(&mut admin);
    let mut send = |nth: u128| {
        let body = transfers(1 + nth * BATCH, BATCH).as_bytes().to_vec();
        let sent = admin.request(GroupId(0), operation::CREATE_TRANSFERS, body);
        sent.expect("a quorum is there")
    };
    let answers: Vec<Vec<u8>> = (0..BATCHES).map(|nth| send(nth).to_vec()).collect();
    let mut chapter = None;
    until("every node has a state with a chapter", || {
        chapter = first_chapter(&folders[2]);
        let has_image = |node: &engine::NodeAddress| {
            let said = try_status(node.address).expect("it serves");
            said["groups"][0]["image"].as_u64() > Some(0)
        };
        chapter.is_some() && layout.nodes.iter().all(has_image)
    });
    let chapter = chapter.expect("just seen");
    let length = fs::metadata(&chapter).expect("it is there").len();
    // A truncated file fails for its readers like one with a bad sector.
    let file = OpenOptions::new().write(true).open(&chapter);
    let cut = file.and_then(|file| file.set_len(4096));
    cut.expect("it can be cut");

    // Repeating the first batch makes every node search the chapter for its ids.
    let again = send(0);
    assert_eq!(again.len(), answers[0].len());
    assert_ne!(again.to_vec(), answers[0], "they exist");
    until("the file is whole again, and the node has all", || {
        let whole = fs::metadata(&chapter).is_ok_and(|file| file.len() == length);
        let group =
            |node: usize| Some(try_status(layout.nodes[node].address)?["groups"][0].clone());
        let (Some(one), Some(repaired)) = (group(0), group(2)) else {
            return false;
        };
        let is_level = repaired["damage"] == "none" && one["applied"] == repaired["applied"];
        if whole && is_level {
            assert_eq!(one["digest"], repaired["digest"]);
        }
        whole && is_level
    });
    signal(nodes.pid(3), "-0");
}

#[test]
fn a_chapter_that_fails_under_its_reader_is_put_right_under_glommio() {
    is_put_right("glommio");
}

#[test]
fn a_chapter_that_fails_under_its_reader_is_put_right_under_threads() {
    is_put_right("threads");
}
