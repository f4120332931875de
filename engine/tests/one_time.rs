//! Tests that all groups share one time: if one group's time is ahead, the groups on other cores
//! and nodes follow it.

use engine::clock::SystemClock;
use engine::{
    Admission, Client, Command, FormatOptions, GroupId, Io, Layout, Node, Options, Refusal,
    StateMachine, format,
};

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
    let deadline = SystemClock.now().plus(100_000_000_000);
    let mut time = || {
        let told = client.request(GroupId(1), 1, vec![0]).expect("an answer");
        u64::from_le_bytes(told[..].try_into().expect("eight bytes"))
    };
    while time() < ahead {
        assert!(SystemClock.now() < deadline, "group 1 stays behind");
    }
}
