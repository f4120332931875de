//! Tests that a starting node never removes the only copy of any data, and reports the real cause
//! when it cannot start.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

use crate::cluster::Cluster;

use crate::processes::{
    CHAPTER_ROWS, archive_files, create_accounts, create_transfers, credits, large_transfers,
    limited, wrapped,
};

const BATCH: u128 = CHAPTER_ROWS / 2;
const FLAGS: &str = "--snapshot-after 32KiB --log-keep 1MiB";

/// Pays until every node's snapshot needs this many chapters, and returns the amount paid.
fn fill(cluster: &Cluster, chapters: usize) -> u128 {
    let mut client = cluster.client(1);
    create_accounts(&mut client);
    let mut paid = 0;
    let has_chapters = |node| {
        archive_files(&cluster.folder_of(node), "manifest")
            .iter()
            .any(|path| {
                // The number of chapters is at offset 52.
                fs::read(path).is_ok_and(|bytes| usize::from(bytes[52]) >= chapters)
            })
    };
    while !(0..cluster.count()).all(has_chapters) {
        create_transfers(&mut client, &large_transfers(1 + paid, BATCH));
        paid += BATCH;
    }
    paid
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
#[ignore = "slow"]
fn a_start_that_lacks_a_resource_names_it_and_keeps_every_file() {
    let mut cluster = Cluster::of(1).formatted();
    cluster.start(0, FLAGS);
    let (paid, folder) = (fill(&cluster, 1), cluster.folder_of(0));
    cluster.kill(0);
    let newest = ["manifest", "image", "chapter"].map(|kind| archive_files(&folder, kind));
    let manifest = newest[0].last().expect("there is one");
    let image = PathBuf::from(
        manifest
            .display()
            .to_string()
            .replace("manifest-", "image-"),
    );
    let chapter = newest[2].first().expect("there is one");
    let needed = [manifest, &image, chapter];

    for path in needed.into_iter().chain([&folder.join("core-000/marks")]) {
        let before = fs::metadata(path).expect("it is there").permissions();
        fs::set_permissions(path, fs::Permissions::from_mode(0o000)).expect("it is ours");
        let mut log = cluster.start_as(unprivileged(), 0, "");
        log.says("error[E3001]");
        log.says("lacks the permission");
        cluster.kill(0);
        fs::set_permissions(path, before).expect("it is still there");
    }

    // Each limit on open files that is too low makes the start fail at a different file.
    let first = 8;
    let enough = (first..200).find(|limit| {
        let mut log = cluster.start_as(limited(&format!("ulimit -n {limit}")), 0, "");
        let line = log.says_one_of(&["error[", "is running"]);
        assert!(needed.iter().all(|path| path.exists()), "{limit}: {line}");
        assert!(
            line.contains("is running") || line.contains("E2106"),
            "{limit}: {line}"
        );
        line.contains("is running")
    });
    assert!(enough > Some(first), "{enough:?}");
    cluster.kill(0);

    // A sparse file of a tebibyte does not fit into the address space.
    let open = |path| fs::File::options().write(true).open(path);
    let file = open(&image).expect("it is there");
    let length = file.metadata().expect("it is there").len();
    file.set_len(1 << 40).expect("it can grow");
    let mut log = cluster.start_as(limited("ulimit -v 500000000"), 0, "");
    log.says("error[E2109]");
    log.says("bytes of address space: 512000000000");
    cluster.kill(0);
    file.set_len(length).expect("it can shrink");

    cluster.start(0, FLAGS);
    assert_eq!(credits(&mut cluster.client(2)), paid);
}

#[test]
fn a_chapter_that_is_longer_than_its_manifest_says_is_not_read() {
    let mut cluster = Cluster::of(1).formatted();
    cluster.start(0, FLAGS);
    fill(&cluster, 1);
    cluster.stop(&[0]);
    let chapters = archive_files(&cluster.folder_of(0), "chapter");
    let file = fs::File::options().write(true).open(&chapters[0]);
    // Reading this sparse file would take hours.
    (file.expect("it is there").set_len(1 << 43)).expect("it can grow");
    cluster.start(0, FLAGS).says("it holds 8796093022208 bytes");
}
