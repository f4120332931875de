//! Tests on real processes that different histories never mix. The histories come from two separately founded clusters,
//! from a copied cluster and its original, or from two different state machines.

use std::fs;

use crate::cluster::Cluster;
use crate::processes::{copy, create_accounts, create_transfers, credits, transfers, until};
use crate::shell::trouble;

fn paid(nodes: u32, flags: &str, count: u128) -> Cluster {
    let cluster = Cluster::of(nodes).flags(flags).started();
    let mut client = cluster.client(1);
    create_accounts(&mut client);
    create_transfers(&mut client, &transfers(1, count));
    cluster.remote().await_health();
    cluster
}

fn await_trouble(cluster: &Cluster, kind: &str, words: &str) {
    (cluster.remote()).status_when(|status| trouble(status, kind, words).is_some());
}

#[test]
fn a_node_at_the_address_of_another_clusters_node_is_refused() {
    let (mut one, mut other) = (paid(3, "", 25), paid(3, "", 3));
    let mut client = one.client(2);
    let paid_once = credits(&mut client);
    let others_credits = credits(&mut other.client(2));
    one.kill(2);
    let mut log = other.start(2, &format!("--listen {}", one.address(2)));
    log.says("another cluster with the same number");
    create_transfers(&mut client, &transfers(26, 25));
    assert!(credits(&mut client) > paid_once);
    other.start(2, "");
    other.kill(0);
    assert_eq!(credits(&mut other.client(3)), others_credits);
}

#[test]
fn a_founder_whose_store_has_a_history_does_not_begin_again() {
    let mut cluster = paid(1, "", 1);
    cluster.start(0, "--cold @store");
    until("a backup", || {
        cluster.local().succeeds("backup verify --cold @store")
    });
    cluster.kill(0);
    cluster.format(0);
    cluster.start(0, "--cold @store");
    await_trouble(&cluster, "not_founded", "has a history of this cluster");
    assert_eq!(cluster.group(0)["term"], 0);
    cluster.start(0, "--cold @empty --cold-previous @store");
    await_trouble(&cluster, "not_founded", "has a history of this cluster");
    cluster.start(0, "--cold @empty");
    cluster.remote().await_health();
}

#[test]
fn a_copy_of_a_running_sole_node_with_several_groups_needs_an_accepted_loss() {
    let mut cluster = Cluster::of(1).groups(2).started();
    cluster.remote().await_health();
    cluster.signal(0, rustix::process::Signal::STOP);
    copy(cluster.path("node-1"), cluster.path("running"));
    // The original folder must still start after a crash.
    cluster.start(0, "").says("is running");
    cluster.stop(&[0]);
    copy(cluster.path("node-1"), cluster.path("stopped"));
    let put_back = |cluster: &Cluster, name: &str| {
        fs::remove_dir_all(cluster.path("node-1")).expect("it is ours");
        fs::rename(cluster.path(name), cluster.path("node-1")).expect("it is ours");
    };
    put_back(&cluster, "stopped");
    cluster.start(0, "").says("is running");
    cluster.kill(0);
    put_back(&cluster, "running");
    for _ in 0..2 {
        let parts = ["E3055", "--accept-loss"];
        cluster.local().ends("start --data-dir node-1", 1, &parts);
    }
    for flags in ["--accept-loss", ""] {
        cluster.start(0, flags).says("is running");
        cluster.remote().await_health();
    }
}

#[test]
fn a_copy_writes_to_the_originals_store_only_when_it_takes_over() {
    let mut cluster = paid(1, "--cold @store", 1);
    until("the store is known", || {
        fs::read_to_string(cluster.path("node-1/cold-store")).is_ok_and(|it| it.contains("origin"))
    });
    cluster.stop(&[0]);
    fs::rename(cluster.path("node-1"), cluster.path("original")).expect("it is ours");
    copy(cluster.path("original"), cluster.path("node-1"));
    let objects = |cluster: &Cluster| crate::processes::files_below(&cluster.path("store"));
    let before = objects(&cluster);
    // The copy must be detected at every start, although at the second start the folder looks like an original, and at
    // the third its record of being a copy is deleted.
    for id in [2, 3, 4] {
        if id == 4 {
            cluster.stop(&[0]);
            fs::remove_file(cluster.path("node-1/founding")).expect("it is ours");
        }
        cluster.start(0, "");
        create_transfers(&mut cluster.client(id), &transfers(id, 1));
        await_trouble(&cluster, "store_fails", "--take-over");
    }
    assert_eq!(objects(&cluster), before);
    cluster.start(0, "--take-over");
    until("an upload", || objects(&cluster).len() > before.len());
    cluster.start(0, "");
    cluster.remote().await_health();
}

#[test]
fn a_flag_that_stays_in_a_unit_lets_no_later_copy_take_over() {
    let mut cluster = paid(1, "--cold @store", 1);
    until("the store is known", || {
        fs::read_to_string(cluster.path("node-1/cold-store")).is_ok_and(|it| it.contains("origin"))
    });
    cluster.start(0, "--take-over");
    cluster.remote().await_health();
    cluster.stop(&[0]);
    fs::rename(cluster.path("node-1"), cluster.path("original")).expect("it is ours");
    copy(cluster.path("original"), cluster.path("node-1"));
    for _ in 0..2 {
        cluster
            .start(0, "--take-over")
            .says("--take-over is ignored");
        await_trouble(&cluster, "store_fails", "copied data folder");
    }
    cluster.start(0, "");
    await_trouble(&cluster, "store_fails", "copied data folder");
    cluster.start(0, "--take-over");
    cluster.remote().await_health();
}

#[test]
fn the_folder_of_another_state_machine_is_left_alone() {
    use engine::{Admission, Command, Node, Options, Refusal, StateMachine};

    struct Idle;
    impl StateMachine for Idle {
        fn admit(&self, _: u8, _: &[u8]) -> Result<Admission, Refusal> {
            Ok(Admission::Write)
        }
        fn apply(&mut self, _: Command<'_>, _: &mut Vec<u8>) {}
        fn query(&self, _: u8, _: &[u8], _: &mut Vec<u8>) {}
        fn digest(&self) -> u128 {
            0
        }
    }

    let cluster = Cluster::of(1).formatted();
    let options = Options {
        io: engine::config::Io::Threads,
        ..Options::default()
    };
    let node = Node::start(&cluster.path("node-1"), &options, |_, _| Idle).expect("it starts");
    let written = cluster.client(1).request(engine::GroupId(0), 1, vec![1]);
    written.expect("it is applied");
    node.stop().expect("it stops");
    let files = || {
        let paths = crate::processes::files_below(&cluster.path("node-1/core-000"));
        Vec::from_iter(paths.iter().map(|path| fs::read(path).expect("it is ours")))
    };
    let before = files();
    (cluster.local()).refused("start --data-dir node-1", &["E3006", "`unnamed`"]);
    assert!(files() == before);
}
