//! Tests that if one group's time is ahead, the groups on other cores and nodes catch up with it, so that cross-group
//! chains and the backup keep working.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use engine::archive::{ArchiveOptions, ColdOptions};
use engine::clock::SystemClock;
use engine::{Account, GroupId, Io, Node, Server, Transfer, TransferFlags};

use crate::cluster::{Cluster, quick_options, small_layout, wait_until};
use crate::counter::{Counter, READ, STAMP, number};

const MONTH_NS: u64 = 30 * 86_400 * 1_000_000_000;

#[test]
fn groups_of_other_cores_and_nodes_follow_one_that_is_ahead() {
    let ahead = SystemClock.wall() + MONTH_NS;
    let cluster = Cluster::new(Io::Threads, small_layout(3, 2, 2), None, |_, _| {
        Counter::default()
    });
    // Only node 3's replica of group 0 starts with a time in the future.
    let _nodes = [1, 2, 3].map(|id| {
        let machine =
            move |group, _| Counter::at_time(ahead * u64::from(id == 3 && group == GroupId(0)));
        Node::start(&cluster.dir(id), &cluster.options, machine).expect("a formatted node")
    });
    let mut client = cluster.client();
    wait_until("group 1 follows", || {
        let reply = client
            .request(GroupId(1), STAMP, vec![0; 8])
            .expect("an answer");
        number(&reply) >= ahead
    });
}

#[test]
fn chains_keep_their_order_and_moments_go_on_when_one_group_is_a_month_ahead() {
    let dir = tempfile::tempdir().expect("a folder");
    let (store, ahead) = (dir.path().join("store"), SystemClock.wall() + MONTH_NS);
    // Only the log of group 0 gets an entry whose timestamp is in the future.
    let machine = move |group, _| Counter::at_time(ahead * u64::from(group == GroupId(0)));
    let mut cluster = Cluster::new(Io::Threads, small_layout(1, 2, 2), None, machine);
    cluster.start(1);
    let led = cluster.client().request(GroupId(1), READ, Vec::new());
    led.expect("group 1 has a leader");
    let closed = cluster.client().request(GroupId(0), STAMP, vec![0; 8]);
    closed.expect("an answer");
    cluster.stop(1);
    // The file that names the folder's state machine is removed, so that the folder opens with any state machine.
    std::fs::remove_file(cluster.dir(1).join("founding")).expect("the first start has written it");

    let mut options = quick_options(Io::Threads);
    options.history = Some(ArchiveOptions {
        cold: Some(ColdOptions::at(format!("file://{}", store.display()))),
        ..ArchiveOptions::default()
    });
    let server = Server::builder(cluster.dir(1)).configure(|defaults| *defaults = options);
    let server = server
        .cold_every(Duration::from_millis(100))
        .start()
        .expect("it starts");
    let client = server.client().expect("a client");
    let accounts = [(1, 2), (2, 2), (3, 1), (4, 1)].map(|(id, ledger)| Account::new(id, ledger, 1));
    client
        .create_accounts(&accounts)
        .expect("room")
        .wait()
        .expect("an answer");
    let mut chain = [
        Transfer::new(1, 2, 1).between(1, 2),
        Transfer::new(2, 1, 1).between(3, 4),
    ];
    chain[0].flags = TransferFlags::LINKED.0.into();
    let results = client
        .create_transfers(&chain)
        .expect("room")
        .wait()
        .expect("an answer");
    assert!(
        results.iter().all(|result| result.is_created()),
        "{results:?}"
    );
    let [decided, posted] = [0, 1].map(|nth| results[nth].timestamp.get());
    assert!(SystemClock.wall() + MONTH_NS / 2 < decided && decided < posted);

    wait_until("a restore point has the chain", || {
        newest_restore_point(&store) >= Some(posted)
    });
}

fn newest_restore_point(store: &Path) -> Option<u64> {
    let files = |folder: PathBuf| {
        fs::read_dir(folder)
            .into_iter()
            .flatten()
            .flatten()
            .map(|it| it.path())
    };
    let restore_points = files(store.join(backup::name::MOMENTS)).flat_map(files);
    let time =
        |path: PathBuf| backup::name::time_of_moment(path.strip_prefix(store).ok()?.to_str()?);
    restore_points.filter_map(time).max()
}
