//! Moves a cluster to an empty store, and starts other clusters with that store's address.

use crate::cluster::Cluster;
use crate::processes::{
    create_accounts, create_transfers, files_below, large_transfers, status, until,
};

const FLAGS: &str =
    "--cold-every 200ms --snapshot-after 4MiB --log-keep 4MiB --transfer-memory 1MiB";

#[test]
fn an_empty_store_gets_a_whole_backup_and_then_takes_nothing_from_another_history() {
    let mut cluster = Cluster::of(1).flags(FLAGS).formatted();
    let (new, address) = (cluster.path("new"), cluster.address(0));
    cluster.start(0, "--cold @old");
    let mut first = cluster.client(1);
    create_accounts(&mut first);
    let mut pay =
        |nth: u128| create_transfers(&mut first, &large_transfers(1 + nth * 8_000, 8_000));
    // At most two chapter files' worth of transfers wait in memory, so these batches force such a file
    // to disk.
    let mut batches = 0..;
    for nth in batches.by_ref().take(18) {
        pay(nth);
    }
    let applied = status(address)["groups"][0]["applied"].as_u64();
    let applied = applied.expect("an index");
    until("a snapshot with that chapter replaces the log", || {
        pay(batches.next().expect("endless"));
        let released = status(address)["counters"]["entries_released"].as_u64();
        released.expect("a counter") > applied
    });
    // While the node has its whole log, a new store's first restore point needs no snapshot.
    let first_segment =
        cluster.path("node-1/core-000/archive/sealed-00000000-00000000000000000001");
    until("only the old store has the start of the log", || {
        !first_segment.exists()
    });

    cluster.start(0, "--cold @new");
    until("there is a moment", || {
        cluster.status(0)["beside"]["backup"]["newest_ns"].is_u64()
    });
    cluster.kill(0);
    assert!(!files_below(&new.join("v2/0000000000000000/chapters")).is_empty());
    assert!(!files_below(&new.join("v2/0000000000000000/states")).is_empty());
    cluster.local().text("cold verify --replay --cold @new");

    let before = files_below(&new);
    cluster.format(0);
    cluster.start(0, "--cold @new");
    create_accounts(&mut cluster.client(2));
    until("the store is refused", || {
        let troubles = cluster.status(0)["troubles"].to_string();
        troubles.contains("the backup of another cluster 5")
            && troubles.contains("new, empty prefix")
    });
    assert_eq!(files_below(&new), before);
}
