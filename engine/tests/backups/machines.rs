//! Tests the backup of a node that runs a custom state machine.

use std::path::Path;

use engine::archive::{ArchiveOptions, ColdOptions};
use engine::clock::SystemClock;
use engine::restore::{self, RestoreFailure, RestoreOptions, Restorer};
use engine::{Client, EngineError, Io, Layout, Node, Server};

use crate::cluster::{Cluster, TIMEOUT, quick_options, small_layout};
use crate::counter::{Counter, add, read};
use crate::ports::free_nodes;

fn address(dir: &Path) -> String {
    format!("file://{}", dir.join("store").display())
}

/// Starts a node with two groups, whose store is in `dir`.
fn started(dir: &Path, counter: fn() -> Counter) -> Cluster {
    let layout = small_layout(1, 2, 2);
    let mut cluster = Cluster::new(Io::Threads, layout, None, move |_, _| counter());
    cluster.options.history = Some(ArchiveOptions {
        cold: Some(ColdOptions::at(address(dir))),
        ..ArchiveOptions::default()
    });
    cluster.start(1);
    cluster
}

fn options(dir: &Path, folder: &str) -> (RestoreOptions, Layout) {
    let layout = Layout::new(99, free_nodes(1, 2), 2, 2);
    let nodes = vec![(1, layout.nodes[0].address.into())];
    let mut options = RestoreOptions::new(dir.join(folder), address(dir), 99, 1, nodes);
    options.segment_bytes = Some(4 << 20);
    (options, layout)
}

#[test]
fn a_state_machine_with_snapshots_is_restored_to_any_time_and_only_by_itself() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = started(dir.path(), Counter::with_snapshots);
    let mut client = cluster.client();
    for group in [0, 1] {
        add(&mut client, group, 1 + group).unwrap();
    }
    let between = SystemClock.wall();
    cluster.await_status(|status| status["beside"]["backup"]["newest_ns"].is_u64());
    for group in [0, 1] {
        add(&mut client, group, 10).unwrap();
    }
    cluster.stop(1);

    let restorer = Restorer::new(|_, _| Counter::with_snapshots());
    let verified = restorer.verify(&address(dir.path()), None).unwrap();
    assert!(verified.newest > between);
    for (at, expected) in [(Some(between), [1, 2]), (None, [11, 12])] {
        let (options, layout) = options(dir.path(), &expected[0].to_string());
        let refusal = restore::restore(&options, at, &|_| {}).unwrap_err();
        assert!(matches!(refusal, RestoreFailure::OtherApplication { .. }));
        assert!(!options.dir.exists());

        restorer.restore(&options, at, &|_| {}).unwrap();
        let refusal = Server::builder(&options.dir).start().unwrap_err();
        assert!(matches!(refusal, EngineError::WrongMachine { .. }));
        let counter = |_, _| Counter::with_snapshots();
        let _node = Node::start(&options.dir, &quick_options(Io::Threads), counter).unwrap();
        let mut client = Client::new(layout, 1);
        client.set_patience(TIMEOUT);
        assert_eq!([0, 1].map(|group| read(&mut client, group)), expected);
        assert_eq!(add(&mut client, 1, 100).unwrap(), expected[1] + 100);
    }
}

#[test]
fn a_state_machine_without_snapshots_fails_its_status_and_has_no_backup() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = started(dir.path(), Counter::default);
    add(&mut cluster.client(), 0, 1).unwrap();
    let trouble = cluster.status()["beside"]["backup"]["trouble"].take();
    assert_eq!(trouble["is_failure"], true);
    assert_eq!(
        trouble["text"],
        "the object store has no backup: the state machine has no snapshots"
    );
    let restorer = Restorer::new(|_, _| Counter::default());
    let refusal = restorer.restore(&options(dir.path(), "new").0, None, &|_| {});
    assert!(refusal.is_err() && !dir.path().join("new").exists());
}
