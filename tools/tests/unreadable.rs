//! Makes a chapter (an immutable file of transfers) unreadable while its node has it mapped, and checks
//! that the process survives, reports the file and fetches it from a peer.

use std::fs::{self, OpenOptions};

use engine::GroupId;
use ledger::instruction::operation;
use zerocopy::IntoBytes;

use crate::cluster::Cluster;
use crate::processes::{CHAPTER_ROWS, archive_files, create_accounts, large_transfers, until};

/// The number of transfers in a request.
const BATCH: u128 = CHAPTER_ROWS / 8;
/// The number of requests, which together have more transfers than a chapter holds.
const BATCHES: u128 = 12;

#[test]
fn a_chapter_that_fails_under_its_reader_is_put_right() {
    // Scrubbing is off, so only a read of the chapter can notice the damage.
    let flags = "--snapshot-after 16KiB --scrub-rate 0";
    let cluster = Cluster::of(3).flags(flags).started();
    let mut admin = cluster.client(1);
    create_accounts(&mut admin);
    let mut send = |nth: u128| {
        let body = large_transfers(1 + nth * BATCH, BATCH).as_bytes().to_vec();
        let sent = admin.request(GroupId(0), operation::CREATE_TRANSFERS, body);
        sent.expect("a quorum is there")
    };
    let answers: Vec<Vec<u8>> = (0..BATCHES).map(|nth| send(nth).to_vec()).collect();
    let mut chapter = None;
    until("every node has a state with a chapter", || {
        let chapters = archive_files(&cluster.folder_of(2), "chapter-");
        chapter = chapters.into_iter().next();
        chapter.is_some() && (0..3).all(|node| cluster.group(node)["image"].as_u64() > Some(0))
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
        let (one, repaired) = (cluster.group(0), cluster.group(2));
        let is_level = repaired["damage"] == "none" && one["applied"] == repaired["applied"];
        if whole && is_level {
            assert_eq!(one["digest"], repaired["digest"]);
        }
        whole && is_level
    });
}
