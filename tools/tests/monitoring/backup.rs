//! Tests that status, console and metrics show the age of the backup.

use super::*;
use crate::processes::{create_accounts, until};

const SETTINGS: &str = "cold_every = '200ms'\ncold = 'file://";

fn status(cluster: &Cluster, output: &str) -> String {
    cluster.remote().run(&format!("status --output {output}")).1
}

/// Polls `read` until the newest restore point is later than this call, and the backup's age is
/// low.
fn catches_up(mut read: impl FnMut() -> Value) {
    let now = engine::clock::SystemClock.wall();
    until("the backup has caught up", || {
        let backup = read();
        let is_young = backup["age_ns"]
            .as_u64()
            .is_some_and(|age| age < 5_000_000_000);
        is_young && backup["newest_ns"].as_u64() >= Some(now)
    });
}

#[test]
#[ignore = "slow"]
fn the_age_is_small_until_the_store_fails_and_then_a_trouble() {
    let cluster = Cluster::of(1).groups(2).formatted();
    let store = cluster.path("store");
    let node = Node::start(&cluster, 1, &format!("{SETTINGS}{}'", store.display()));
    let (mut client, mut batches) = (cluster.client(1), 0..);
    create_accounts(&mut client);
    let mut backup = || {
        pay(&mut client, batches.next().expect("endless"));
        let status: Value = serde_json::from_str(&status(&cluster, "json")).unwrap_or_default();
        status["backup"].clone()
    };
    catches_up(&mut backup);
    assert!(status(&cluster, "text").contains("s behind, newest restore point 20"));
    node.shows("/", &["Backup", "s behind, newest restore point 20"]);
    node.shows(
        "/metrics",
        &[
            "quorate_troubles{what=\"backup_old\"} 0",
            "\nquorate_backup_age_seconds ",
        ],
    );

    let aside = cluster.path("aside");
    fs::rename(&store, &aside).expect("the store is there");
    while fs::write(&store, "not a folder").is_err() {
        // An upload has created the folder again.
        let _ = fs::remove_dir_all(&store);
    }
    backup();
    let text = until_has(&["the backup lacks the last"], || status(&cluster, "text"));
    assert_contains!(text, "store");
    assert!(backup()["age_ns"].as_u64() >= Some(10_000_000_000));
    node.shows("/", &["The backup is old", "the backup lacks the last"]);
    node.shows("/metrics", &["quorate_troubles{what=\"backup_old\"} 1"]);
    assert!(node.metric("quorate_backup_age_seconds") >= 10.0);

    fs::remove_file(&store).expect("the file is there");
    fs::rename(&aside, &store).expect("the place is free");
    catches_up(&mut backup);
}

#[test]
fn every_node_knows_the_age_also_after_the_leader_has_changed() {
    let cluster = Cluster::of(3).groups(3).formatted();
    let settings = format!("{SETTINGS}{}'", cluster.path("store").display());
    let start = |node| {
        (
            cluster.address(node),
            Node::start(&cluster, node + 1, &settings),
        )
    };
    let mut nodes = Vec::from_iter((0..3).map(start));
    let (mut client, mut batches) = (cluster.client(1), 0..);
    create_accounts(&mut client);
    let backup =
        |address| processes::try_status(address).unwrap_or_default()["beside"]["backup"].clone();
    for _ in 0..2 {
        for (address, node) in &nodes {
            catches_up(|| {
                pay(&mut client, batches.next().expect("endless"));
                backup(*address)
            });
            node.shows("/", &["s behind, newest restore point 20"]);
        }
        until("the maker is found and ended", || {
            let maker = nodes
                .iter()
                .position(|(address, _)| backup(*address)["is_maker"] == true);
            maker.map(|maker| nodes.remove(maker)).is_some()
        });
    }
}
