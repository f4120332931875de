//! Tests that a cluster's format level rises by itself only to that of the version that formatted it,
//! and further only through `quorate cluster upgrade`.

use std::fs;
use std::path::Path;

use net::handshake::LEVEL_MAX;

use crate::cluster::Cluster;
use crate::processes::{create_accounts, create_transfers, transfers, until};

#[test]
fn a_new_cluster_whose_third_node_is_late_offers_all_operations_without_a_write() {
    let mut cluster = Cluster::of(3).formatted();
    cluster.start(0, "");
    cluster.start(1, "");
    until("two nodes have elected", || {
        cluster.group(0)["applied"].as_u64() > Some(0)
    });
    cluster.start(2, "");
    until("all report the level", || {
        (0..3).all(|node| cluster.group(node)["level"] == LEVEL_MAX)
    });
    cluster.remote().json("limits --accounts-max 50000000");
}

/// Rewrites a folder's `quorate.toml` as if a version with this level had formatted the folder.
pub(crate) fn describe_as_level(folder: &Path, level: u8) {
    let path = folder.join("quorate.toml");
    let text = fs::read_to_string(&path).expect("it is formatted");
    let (text, _) = text.split_once("# crc32").expect("it has a checksum");
    let text = text.replace(&format!("# level {LEVEL_MAX}"), &format!("# level {level}"));
    let checksum = crc32fast::hash(text.as_bytes());
    fs::write(path, format!("{text}# crc32 {checksum:08x}\n")).expect("it can be written");
}

#[test]
fn a_cluster_of_level_4_keeps_it_through_new_disks_until_the_upgrade() {
    let mut cluster = Cluster::of(3).formatted();
    (0..3).for_each(|node| describe_as_level(&cluster.folder_of(node), 4));
    cluster.start_all("");
    until("all report level 4", || {
        (0..3).all(|node| cluster.group(node)["level"] == 4)
    });
    let mut client = cluster.client(1);
    create_accounts(&mut client);
    let mut paid = 0;
    for at in 0..3 {
        cluster.kill(at);
        cluster.format(at);
        cluster.start(at, "--lost-disk");
        until("the new disk is filled while payments go on", || {
            paid += 1;
            create_transfers(&mut client, &transfers(paid, 1));
            cluster.group(at)["damage"] == "none"
        });
    }
    let answer = cluster.remote().json("upgrade --timeout 1m");
    assert_eq!(
        (&answer["level_before"], &answer["level"]),
        (&4.into(), &LEVEL_MAX.into())
    );
}
