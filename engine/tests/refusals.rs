//! Tests with real nodes on the loopback: other clusters are refused with the reason, a full log is
//! reported, and a lagging node catches up.

use std::path::Path;
use std::time::Duration;

use engine::config::size::ByteSize;
use engine::{
    Admission, Client, Command, EngineError, FormatOptions, GroupId, Io, NodeId, Refusal,
    StateMachine, format,
};

use crate::cluster::{Cluster, small_layout};
use crate::counter::{self, ADD, READ, add, await_sum, number, read};
use crate::full_disks::is_full;

/// A state machine that sums the number in the first eight bytes of each command, and ignores the
/// rest.
#[derive(Default)]
struct Sum(u64);

impl StateMachine for Sum {
    fn admit(&self, operation: u8, payload: &[u8]) -> Result<Admission, Refusal> {
        match operation {
            ADD if payload.len() >= 8 => Ok(Admission::Write),
            ADD => Err(Refusal::MalformedBody),
            READ => Ok(Admission::Read),
            _ => Err(Refusal::UnknownOperation),
        }
    }

    fn apply(&mut self, command: Command<'_>, reply: &mut Vec<u8>) {
        let number = command
            .payload
            .first_chunk()
            .copied()
            .map_or(0, u64::from_le_bytes);
        self.0 = self.0.wrapping_add(number);
        reply.extend_from_slice(&self.0.to_le_bytes());
    }

    fn query(&self, _operation: u8, _payload: &[u8], reply: &mut Vec<u8>) {
        reply.extend_from_slice(&self.0.to_le_bytes());
    }

    fn digest(&self) -> u128 {
        self.0.into()
    }
}

/// Formats a cluster with one group that keeps a [`Sum`] and takes no snapshots.
pub(crate) fn summing(io: Io, nodes: u32, first_disk: Option<&Path>) -> Cluster {
    let layout = small_layout(nodes, 1, 1);
    Cluster::new(io, layout, first_disk, |_, _| Sum::default())
}

fn a_node_that_was_away_catches_up(io: Io) {
    let mut cluster = summing(io, 3, None);
    cluster.start_all();
    let mut client = cluster.client(9);
    add(&mut client, 0, 1).expect("acknowledged");
    cluster.stop(1);
    for _ in 0..50 {
        // The entries are so large that the other nodes cannot keep them in memory, and must read
        // them from disk.
        let body = counter::much(2, 900_000);
        client
            .request(GroupId(0), ADD, body)
            .expect("two of three are a quorum");
    }
    cluster.start(1);
    assert_eq!(await_sum(&mut client, 1, 0, 101), 101);
}

fn a_log_that_may_not_grow_says_storage_full(io: Io) {
    let mut cluster = summing(io, 1, None);
    cluster.options.log_bytes_max = ByteSize(4 * cluster.layout.segment_bytes);
    cluster.start_all();
    let mut client = cluster.client(9);
    client.set_patience(Duration::from_secs(6));
    let mut acknowledged = 0;
    let refusal = loop {
        let body = counter::much(1, 1_000_000);
        match client.request(GroupId(0), ADD, body) {
            Ok(_) => acknowledged += 1,
            Err(error) => break error,
        }
        assert!(acknowledged < 100, "16 MB hold no more than this");
    };
    // The outcome of the write that first found the log full is unknown. Later writes are refused
    // with `StorageFull`.
    let next = add(&mut client, 0, 1).expect_err("the log is full");
    assert!(
        is_full(&next) || is_full(&refusal),
        "{refusal:?}, then {next:?}"
    );
    assert_eq!(read(&mut cluster.client(9), 0), acknowledged, "reads go on");
}

fn a_client_of_another_cluster_is_refused_by_name(io: Io) {
    let mut cluster = summing(io, 1, None);
    cluster.start_all();
    let mut layout = cluster.layout.clone();
    layout.cluster = 78;
    let mut stranger = Client::new(layout, 1);
    stranger.set_patience(Duration::from_secs(3));
    let error = add(&mut stranger, 0, 1).expect_err("another cluster");
    assert!(format!("{error:?}").contains("Cluster"), "{error:?}");
    assert_eq!(
        add(&mut cluster.client(9), 0, 5).expect("its own client is served"),
        5
    );
}

fn a_peer_of_another_layout_is_not_let_in(io: Io) {
    let mut cluster = summing(io, 3, None);
    let mut other = cluster.layout.clone();
    other.groups = 2;
    std::fs::remove_dir_all(cluster.dir(3)).expect("ours");
    format(&cluster.dir(3), &FormatOptions::new(other, 3)).expect("empty again");
    cluster.start_all();
    let mut client = cluster.client(9);
    assert_eq!(add(&mut client, 0, 5).expect("two of three agree"), 5);
    let stray = client
        .read_local(NodeId(3), GroupId(0), READ, Vec::new())
        .expect("it answers for itself");
    assert_eq!(number(&stray), 0, "nothing was replicated to it");
}

fn a_folder_of_a_newer_format_is_refused(io: Io) {
    let cluster = summing(io, 1, None);
    let path = cluster.dir(1).join("quorate.toml");
    let text = std::fs::read_to_string(&path).expect("the description");
    let newer = text.replacen("format 1", "format 9", 1);
    assert_ne!(text, newer, "the description names its format");
    std::fs::write(&path, newer).expect("ours");
    let started = cluster.try_start(1).map(drop);
    assert!(
        matches!(started, Err(EngineError::FolderNewer { found: 9, .. })),
        "{started:?}"
    );
}

on_both_drivers! {
    a_node_that_was_away_catches_up
    a_log_that_may_not_grow_says_storage_full
    a_client_of_another_cluster_is_refused_by_name
    a_peer_of_another_layout_is_not_let_in
    a_folder_of_a_newer_format_is_refused
}
