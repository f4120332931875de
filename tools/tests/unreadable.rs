//! Damages the file of a chapter (an immutable file of transfers) under a running node, and checks that
//! no answer changes and that the node repairs the file.

use std::fs;

use engine::{Client, GroupId};
use ledger::instruction::operation;
use zerocopy::IntoBytes;

use crate::cluster::Cluster;
use crate::processes::{CHAPTER_ROWS, archive_files, create_accounts, large_transfers, until};

/// The number of transfers in a request.
const BATCH: u128 = CHAPTER_ROWS / 8;
/// The number of requests, which together have more transfers than a chapter holds.
const BATCHES: u128 = 12;

#[test]
fn a_single_node_pays_nothing_twice_and_repairs_a_damaged_chapter() {
    let mut cluster = Cluster::of(1).flags("--snapshot-after 16KiB").started();
    let mut admin = cluster.client(1);
    create_accounts(&mut admin);
    let send = |admin: &mut Client, nth: u128| {
        let body = large_transfers(1 + nth * BATCH, BATCH).as_bytes().to_vec();
        let sent = admin.request(GroupId(0), operation::CREATE_TRANSFERS, body);
        sent.expect("an answer").to_vec()
    };
    let created = Vec::from_iter((0..BATCHES).map(|nth| send(&mut admin, nth)));
    let mut chapter = None;
    until("there is a state with a chapter", || {
        let chapters = archive_files(&cluster.folder_of(0), "chapter-");
        chapter = chapters.into_iter().next();
        chapter.is_some() && cluster.group(0)["image"].as_u64() > Some(0)
    });
    let chapter = chapter.expect("just seen");
    let (intact, exists) = (
        fs::read(&chapter).expect("it is there"),
        send(&mut admin, 0),
    );
    assert_ne!(exists, created[0]);

    // A truncated file fails like one with a bad sector.
    for damaged in [Vec::from_iter(intact.iter().map(|byte| byte ^ 1)), vec![]] {
        fs::write(&chapter, damaged).expect("room");
        assert_eq!(send(&mut admin, 0), exists);
        until("the file is whole again", || {
            fs::read(&chapter).is_ok_and(|file| file == intact)
        });
    }
    cluster.start(0, "");
    assert_eq!(send(&mut cluster.client(1), 0), exists);
}
