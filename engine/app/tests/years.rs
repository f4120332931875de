//! Tests the example application `Books` with history that only the object store has: on a new member, and after a
//! restore.

use node::NodeId;
use quorate_app::{ByteSize, Client, Host, HostBuilder, RestoreOptions};

use crate::books::{Books, Entry, Reply};
use crate::cluster::{CLUSTER, Cluster, audit, done, pay, quick, wait_until};
use crate::faults::{change_members, prepare_to_replace_the_first};
use crate::ports::free_address;

fn store(cluster: &Cluster, name: &str) -> String {
    let folder = cluster.dir.path().join(name);
    std::fs::create_dir_all(&folder).expect("a folder");
    format!("file://{}", folder.display())
}

fn evicting(builder: HostBuilder<Books>, store: &str) -> Host<Books> {
    let builder = builder.cold(store).cold_disk(ByteSize(0));
    builder.start().expect("the node starts")
}

/// Pays until every node has evicted records from its disk, and returns the number of payments.
fn pay_until_evicted(cluster: &Cluster, client: &Client<Books>) -> u64 {
    let (mut status, mut paid) = (node::Client::new(cluster.layout.clone(), 1), 0);
    wait_until("every node has evicted records", || {
        let statuses = cluster
            .layout
            .nodes
            .iter()
            .map(|node| status.status_of(NodeId(node.id)));
        let places =
            Vec::from_iter(statuses.map(|status| status.unwrap_or_default()["history"].clone()));
        if places
            .iter()
            .any(|places| places["rows_below_horizon"] == 0)
        {
            pay(client, paid..paid + 200);
            paid += 200;
        } else {
            // A chapter (a file of old records) stays on the disk until no snapshot needs it, so send refused
            // entries that cause new snapshots.
            let legs = vec![("x".repeat(8 << 10), -1), ("bank/cash".to_owned(), 1)];
            assert_eq!(done(client.submit(Entry { legs })), Ok(Reply::Overdrawn));
        }
        places
            .iter()
            .all(|places| places["rows_elsewhere"].as_u64() > Some(0))
    });
    paid
}

#[test]
fn a_new_member_serves_history_that_no_disk_has() {
    let cluster = Cluster::new(3, 1);
    let store = store(&cluster, "store");
    let mut hosts = Vec::from_iter((1..=3).map(|node| evicting(cluster.builder(node), &store)));
    let paid = pay_until_evicted(&cluster, &hosts[1].client());

    let target = prepare_to_replace_the_first(&cluster, 4);
    let new = evicting(quick(&cluster.folder(4)), &store);
    change_members(&cluster, &target);
    hosts.drain(..2).for_each(drop);
    pay(&new.client(), paid..paid + 10);
    audit(&new.client(), paid + 10);
}

#[test]
fn the_books_are_restored_with_their_evicted_history_when_all_disks_are_gone() {
    let cluster = Cluster::new(1, 1);
    let from = store(&cluster, "store");
    let host = evicting(cluster.builder(1), &from);
    let paid = pay_until_evicted(&cluster, &host.client());
    pay(&host.client(), paid..paid + 10);
    host.stop().expect("the backup is complete");
    std::fs::remove_dir_all(cluster.folder(1)).expect("the disk is lost");

    let nodes = vec![(1, free_address(1).into())];
    Host::<Books>::verify(&from, None).expect("the backup is intact");
    for (folder, is_in_place) in [(2, true), (3, false)] {
        let dir = cluster.folder(folder);
        let mut options = RestoreOptions::new(&dir, &from, CLUSTER + 1, 1, nodes.clone());
        (options.is_in_place, options.segment_bytes) = (is_in_place, Some(4 << 20));
        Host::<Books>::restore(&options, None).expect("it is restored");
        let builder = match is_in_place {
            true => quick(&dir).cold_previous(from.clone()),
            false => quick(&dir),
        };
        let host = evicting(builder, &store(&cluster, &format!("next-{folder}")));
        audit(&host.client(), paid + 10);
        pay(&host.client(), paid + 10..paid + 20);
    }
}
