//! Tests of complete clusters in one process: acknowledged writes survive restarts on every node,
//! under both drivers.

use engine::{ByteSize, Client, EngineError, GroupId, Io, Layout, NodeId};

use crate::cluster::{Cluster, wait_until};
use crate::counter::{self, ADD, Counter, READ, await_sum, number, read, summing};
use crate::ports::free_nodes;

const CORES: u16 = 2;
const GROUPS: u64 = 5;

/// The size limit of each core's log.
const LOG_BYTES_MAX: u64 = 10 * engine::config::SEGMENT_BYTES_MIN;

fn formatted(io: Io, nodes: u32) -> Cluster {
    let mut layout = Layout::new(9, free_nodes(nodes, CORES), CORES, GROUPS);
    layout.segment_bytes = engine::config::SEGMENT_BYTES_MIN;
    let mut cluster = Cluster::new(io, layout, None, |_, _| Counter::with_snapshots());
    // On a busy machine a short timeout would only add elections.
    cluster.options.election_timeout_ms = 500;
    cluster.options.log_bytes_max = ByteSize(LOG_BYTES_MAX);
    cluster.options.log_keep_bytes = ByteSize(2 * engine::config::SEGMENT_BYTES_MIN);
    cluster.options.image_after_bytes = ByteSize(engine::config::SEGMENT_BYTES_MIN);
    cluster
}

/// Returns the status of every running core, for failure messages.
fn states(cluster: &Cluster) -> String {
    let mut states = String::new();
    for node in cluster.nodes.iter().flatten() {
        for core in 0..CORES {
            let state = cluster.core_status(node.id(), core);
            states.push_str(&format!("\nnode {}, core {core}: {state:?}", node.id().0));
        }
    }
    states
}

fn add(client: &mut Client, group: u64, amount: u64) -> u64 {
    counter::add(client, group, amount).expect("a majority runs")
}

on_both_drivers! {
    acknowledged_writes_survive_restarts_on_every_node
    a_node_that_was_away_is_sent_entries_from_the_disk
    a_node_that_missed_more_than_the_log_keeps_is_given_the_state
}

/// Alternates the drivers between restarts, to show that each reads the log that the other wrote.
fn acknowledged_writes_survive_restarts_on_every_node(first: Io) {
    let second = match first {
        Io::Glommio => Io::Threads,
        _ => Io::Glommio,
    };
    let mut cluster = formatted(first, 3);
    let mut expected = [0; GROUPS as usize];
    for (round, io) in [first, second, first].into_iter().enumerate() {
        cluster.options.io = io;
        cluster.start_all();
        let mut client = cluster.client();
        for group in 0..GROUPS {
            assert_eq!(
                read(&mut client, group),
                expected[group as usize],
                "round {round}, group {group}"
            );
            for amount in 1..=5 {
                expected[group as usize] += amount + group;
                assert_eq!(
                    add(&mut client, group, amount + group),
                    expected[group as usize]
                );
            }
        }
        for id in 1..=3 {
            for group in 0..GROUPS {
                let sum = expected[group as usize];
                assert_eq!(await_sum(&mut client, id, group, sum), sum);
            }
        }
        cluster.stop_all();
    }
}

fn a_node_that_was_away_is_sent_entries_from_the_disk(io: Io) {
    let mut cluster = summing(io, 3, None);
    cluster.start_all();
    let mut client = cluster.client();
    add(&mut client, 0, 1);
    cluster.stop(1);
    for _ in 0..50 {
        // The entries are so large that the other nodes cannot keep them in memory.
        let sum = client.request(GroupId(0), ADD, counter::much(2, 900_000));
        sum.expect("two of three are a quorum");
    }
    cluster.start(1);
    assert_eq!(await_sum(&mut client, 1, 0, 101), 101);
}

/// Writes more than a log can hold while a node is down, so that the node can catch up only from a
/// snapshot.
fn a_node_that_missed_more_than_the_log_keeps_is_given_the_state(io: Io) {
    const BODY_BYTES: usize = 900_000;
    let mut cluster = formatted(io, 3);
    cluster.start_all();
    let mut client = cluster.client();
    let away = 3;
    let mut expected = add(&mut client, 0, 1);
    assert_eq!(await_sum(&mut client, away, 0, expected), expected);
    cluster.stop(away);
    let much = |cluster: &Cluster, client: &mut Client, amount: u64| {
        let body = counter::much(amount, BODY_BYTES);
        let sum = client.request(GroupId(0), ADD, body);
        match sum {
            Ok(sum) => number(&sum),
            Err(error) => panic!(
                "a majority runs, and its log has room: {error}{}",
                states(cluster)
            ),
        }
    };
    let missed = LOG_BYTES_MAX.div_ceil(BODY_BYTES as u64) + 5;
    for amount in 0..missed {
        expected += amount;
        assert_eq!(much(&cluster, &mut client, amount), expected);
    }
    cluster.start(away);
    expected += 5;
    assert_eq!(much(&cluster, &mut client, 5), expected);
    wait_until("the node is given the state", || {
        // The node answers no reads while it installs the snapshot.
        let sum = client.read_local(NodeId(away), GroupId(0), READ, Vec::new());
        sum.is_ok_and(|sum| number(&sum) == expected)
    });
    cluster.stop_all();
    cluster.start_all();
    let mut client = cluster.client();
    assert_eq!(await_sum(&mut client, away, 0, expected), expected);
    cluster.stop_all();
}

#[test]
fn a_second_node_on_one_folder_is_told_who_has_it() {
    let mut cluster = formatted(Io::Threads, 1);
    cluster.start(1);
    match cluster.try_start(1) {
        Err(EngineError::FolderInUse { pid, .. }) => assert_eq!(pid, Some(std::process::id())),
        other => panic!("the folder is in use: {:?}", other.map(|_| "started")),
    }
    cluster.stop(1);
    cluster.start(1);
    let mut client = cluster.client();
    assert_eq!(add(&mut client, 0, 3), 3);
    cluster.stop(1);
}

#[test]
fn a_node_of_another_cluster_does_not_start() {
    let mut cluster = formatted(Io::Threads, 1);
    cluster.options.cluster = Some(10);
    match cluster.try_start(1) {
        Err(EngineError::WrongCluster {
            found: 9,
            asked: 10,
            ..
        }) => {}
        other => panic!("another cluster: {:?}", other.map(|_| "started")),
    }
}

#[test]
fn dropping_a_node_stops_it_before_its_folder_is_free() {
    let cluster = formatted(Io::Glommio, 1);
    for _ in 0..5 {
        let node = cluster.try_start(1).expect("folder and ports are free");
        drop(node);
    }
}
