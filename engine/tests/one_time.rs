//! Tests that all groups share one time: if one group's time is ahead, the groups on other cores
//! and nodes follow it, so that chains and the backup go on.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use engine::clock::SystemClock;
use engine::history::{ArchiveOptions, ColdOptions};
use engine::{
    Account, Admission, Client, Command, FormatOptions, GroupId, Io, Layout, Node, Options,
    Refusal, Server, StateMachine, Transfer, TransferFlags, format,
};
use ledger::instruction::operation::CLOSE_TIME;

use crate::cluster::wait_until;
use crate::counter::number;
use crate::ports::free_nodes;

const MONTH_NS: u64 = 30 * 86_400 * 1_000_000_000;

/// A state machine that answers each command with the command's timestamp. The field is the
/// machine's current time.
struct Stamper(u64);

impl StateMachine for Stamper {
    fn admit(&self, _operation: u8, _body: &[u8]) -> Result<Admission, Refusal> {
        Ok(Admission::Write)
    }

    fn apply(&mut self, command: Command<'_>, reply: &mut Vec<u8>) {
        self.0 = self.0.max(command.time);
        reply.extend(command.time.to_le_bytes());
    }

    fn query(&self, _operation: u8, _body: &[u8], _reply: &mut Vec<u8>) {}

    fn digest(&self) -> u128 {
        0
    }

    fn time(&self) -> u64 {
        self.0
    }
}

#[test]
fn groups_of_other_cores_and_nodes_follow_one_that_is_ahead() {
    let dir = tempfile::tempdir().expect("a folder");
    let layout = Layout::new(9, free_nodes(3, 2), 2, 2);
    let ahead = SystemClock.wall() + MONTH_NS;
    // Only node 3's replica of group 0 starts with a time in the future.
    let start = |id: u32| {
        let path = dir.path().join(id.to_string());
        format(&path, &FormatOptions::new(layout.clone(), id)).expect("a new folder");
        let options = Options {
            io: Io::Threads,
            ..Options::default()
        };
        let machine = move |group, _| Stamper(ahead * u64::from(id == 3 && group == GroupId(0)));
        Node::start(&path, &options, machine).expect("a formatted node")
    };
    let _nodes = [1, 2, 3].map(start);
    let mut client = Client::new(layout.clone(), 1);
    wait_until("group 1 follows", || {
        let reply = client.request(GroupId(1), 1, vec![0]).expect("an answer");
        number(&reply) >= ahead
    });
}

#[test]
fn chains_keep_their_order_and_moments_go_on_when_one_group_is_a_month_ahead() {
    let dir = tempfile::tempdir().expect("a folder");
    let (path, store) = (dir.path().join("node"), dir.path().join("store"));
    let (layout, ahead) = (
        Layout::new(9, free_nodes(1, 2), 2, 2),
        SystemClock.wall() + MONTH_NS,
    );
    format(&path, &FormatOptions::new(layout.clone(), 1)).expect("a new folder");
    let mut options = Options {
        io: Io::Threads,
        ..Options::default()
    };
    // Only the log of group 0 gets an entry whose timestamp is in the future.
    let machine = move |group, _| Stamper(ahead * u64::from(group == GroupId(0)));
    let node = Node::start(&path, &options, machine).expect("a formatted node");
    let closed = Client::new(layout, 1).request(GroupId(0), CLOSE_TIME, vec![0; 8]);
    closed.expect("an answer");
    node.stop().expect("a running node");

    options.history = Some(ArchiveOptions {
        cold: Some(ColdOptions::at(format!("file://{}", store.display()))),
        ..ArchiveOptions::default()
    });
    let server = Server::builder(&path).configure(|defaults| *defaults = options);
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
