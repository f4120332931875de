//! Tests the batching client against real nodes whose state machine does not detect repeated requests itself.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use engine::machine::batch::{COMMAND_BYTES_MAX, REPLY_BYTES_MAX};
use engine::machine::hooks::{Health, Hooks};
use engine::{
    Admission, Command, Discovery, EngineError, GroupId, Io, Layout, Refusal, StateMachine, Status,
};
use futures_lite::future::block_on;
use node::client::batcher::SESSIONS;
use node::client::batching::PendingReplies;
use node::client::queue::QUEUE_BYTES_MAX;
use node::{BatchClient, CallError, Commands};

use crate::cluster::{Cluster, TIMEOUT, small_layout, wait_until};
use crate::counter::number;

/// Takes the next ticket, and answers with it. An optional u32 gives the length of the answer.
pub(crate) const TAKE: u8 = 1;
/// Answers with the number of tickets.
pub(crate) const TAKEN: u8 = 2;
/// Answers with the number of log entries that have taken tickets.
const ENTRIES: u8 = 3;
const FAIL: u8 = 4;
pub(crate) const GROUP: GroupId = GroupId(0);

/// A state machine that hands out *tickets*, which are consecutive numbers from 1 on. A command that is executed twice
/// leaves a gap in the tickets that clients see.
#[derive(Default)]
struct Tickets {
    taken: u64,
    entries: u64,
    last_index: u64,
    has_failed: bool,
}

impl StateMachine for Tickets {
    fn admit(&self, operation: u8, payload: &[u8]) -> Result<Admission, Refusal> {
        match (operation, payload.len()) {
            (TAKE | FAIL, 0 | 4) => Ok(Admission::Write),
            (TAKE, _) => Err(Refusal::MalformedBody),
            (TAKEN | ENTRIES, _) => Ok(Admission::Read),
            _ => Err(Refusal::UnknownOperation),
        }
    }

    fn apply(&mut self, command: Command<'_>, reply: &mut Vec<u8>) {
        self.has_failed |= command.operation == FAIL;
        self.taken += 1;
        self.entries += u64::from(self.last_index != command.index.0);
        self.last_index = command.index.0;
        reply.extend(self.taken.to_le_bytes());
        let length = command.payload.try_into().map_or(8, u32::from_le_bytes);
        reply.resize(length as usize, 0);
    }

    fn query(&self, operation: u8, _: &[u8], reply: &mut Vec<u8>) {
        let counts = [self.entries, self.taken];
        reply.extend(counts[usize::from(operation == TAKEN)].to_le_bytes());
    }

    fn digest(&self) -> u128 {
        self.taken.into()
    }

    fn hooks(&self) -> Hooks<'_> {
        Hooks {
            health: self,
            ..Hooks::NONE
        }
    }
}

impl Health for Tickets {
    fn failure(&self) -> Option<&str> {
        self.has_failed.then_some("out of paper")
    }
}

/// Formats a cluster that hands out tickets.
pub(crate) fn tickets(layout: Layout) -> Cluster {
    Cluster::new(Io::Threads, layout, None, |_, _| Tickets::default())
}

pub(crate) fn client_of(layout: &Layout) -> BatchClient {
    BatchClient::new(Discovery::known(layout.clone(), None)).expect("its thread starts")
}

fn count(client: &BatchClient, group: GroupId, operation: u8) -> u64 {
    let reply = client.query(group, operation, &[]).wait_for(TIMEOUT);
    number(&reply.expect("it is answered"))
}

fn taking(payloads: &[&[u8]]) -> Commands {
    let mut commands = Commands::default();
    payloads.iter().for_each(|one| commands.push(TAKE, one));
    commands
}

/// Occupies each of the client's sessions with one command. No node may be running.
fn occupy_sessions(client: &BatchClient) -> [PendingReplies; SESSIONS] {
    [(); SESSIONS].map(|()| {
        let call = client.submit_all(GROUP, taking(&[&[]]));
        wait_until("it is taken", || client.room() == QUEUE_BYTES_MAX);
        call
    })
}

#[test]
fn the_commands_of_many_threads_share_entries_and_run_once_while_every_node_restarts() {
    let mut cluster = tickets(small_layout(3, 2, 2));
    cluster.start_all();
    let (client, done) = (client_of(&cluster.layout), std::sync::OnceLock::new());
    let take = |group: u64| {
        let mut taken = Vec::new();
        while done.get().is_none() {
            let calls = Vec::from_iter((0..50).map(|_| client.submit(GroupId(group), TAKE, &[])));
            let replies = calls.into_iter().map(block_on);
            taken.extend(replies.map(|reply| (group, number(&reply.expect("it is executed")))));
        }
        taken
    };
    let await_progress = || {
        for group in [0, 1].map(GroupId) {
            let before = count(&client, group, TAKEN);
            wait_until("it goes on", || count(&client, group, TAKEN) > before);
        }
    };
    let taken = thread::scope(|scope| {
        let threads = [0, 1, 0, 1, 0, 1].map(|group| scope.spawn(move || take(group)));
        // A new cluster begins only when all of its nodes have met.
        await_progress();
        for node in [1, 2, 3] {
            cluster.stop(node);
            await_progress();
            cluster.start(node);
        }
        done.get_or_init(|| ());
        threads.map(|one| one.join().expect("it ends")).concat()
    });
    let [all, entries] =
        [TAKEN, ENTRIES].map(|it| [0, 1].map(|at| count(&client, GroupId(at), it)));
    let expected = (0..)
        .zip(all)
        .flat_map(|(group, last)| (1..=last).map(move |one| (group, one)));
    assert_eq!(taken.len() as u64, all[0] + all[1]);
    assert_eq!(BTreeSet::from_iter(taken), BTreeSet::from_iter(expected));
    assert!(entries[0] < all[0], "{entries:?} entries for {all:?}");
}

#[test]
fn a_list_runs_in_order_and_each_command_fails_alone() {
    let mut cluster = tickets(small_layout(1, 1, 1));
    cluster.start(1);
    let client = client_of(&cluster.layout);
    let [long, too_long] = [0, 1].map(|more| (REPLY_BYTES_MAX as u32 + more).to_le_bytes());
    let huge = vec![0; COMMAND_BYTES_MAX + 1];
    let mut commands = taking(&[&[], b"bad", &too_long, &huge, &long, &long, &long, &long]);
    commands.push(TAKEN, &[]);
    commands.push(TAKE, &[]);
    let replies = block_on(client.submit_all(GROUP, commands)).expect("it has no timeout");
    let tickets = Vec::from_iter(replies.iter().map(|one| one.map(|it| number(&it[..8]))));
    let refused = |status| Err(CallError::Refused(status));
    let first = [
        Ok(1),
        refused(Status::Malformed),
        Err(CallError::ReplyTooLong),
        refused(Status::TooLarge),
    ];
    let last = [
        Ok(3),
        Ok(4),
        Ok(5),
        Ok(6),
        refused(Status::UnknownOperation),
        Ok(7),
    ];
    assert_eq!(tickets, [&first[..], &last].concat());

    let elsewhere = client.submit(GroupId(9), TAKE, &[]).wait_for(TIMEOUT);
    assert_eq!(elsewhere, Err(CallError::Refused(Status::UnknownGroup)));
    let as_read = client.query(GROUP, TAKE, &[]).wait_for(TIMEOUT);
    assert_eq!(as_read, Err(CallError::Refused(Status::UnknownOperation)));
    let none = client.submit_all(GROUP, Commands::default()).wait();
    assert!(none.is_ok_and(|replies| replies.is_empty()));
    assert_eq!(count(&client, GROUP, TAKEN), 7);
}

#[test]
fn short_lists_share_entries_and_keep_their_order_beside_refused_and_long_commands() {
    let mut cluster = tickets(small_layout(1, 1, 1));
    let client = client_of(&cluster.layout);
    let first = occupy_sessions(&client);
    let long = (REPLY_BYTES_MAX as u32).to_le_bytes();
    let middle = |list| match list {
        100 => &b"bad"[..],
        200..210 => &long,
        _ => &[],
    };
    let submit = |list| client.submit_all(GROUP, taking(&[&[], middle(list), &[]]));
    let lists = Vec::from_iter((0..500).map(submit));
    cluster.start(1);
    let (mut all, mut refused) = (BTreeSet::new(), Vec::new());
    for (list, call) in lists.into_iter().chain(first).enumerate() {
        let replies = call.wait_for(TIMEOUT).expect("it is answered");
        let tickets = Vec::from_iter(replies.iter().flatten().map(|one| number(&one[..8])));
        assert!(tickets.is_sorted() && tickets.iter().all(|ticket| all.insert(*ticket)));
        refused.extend(replies.iter().filter_map(|one| Some((list, one.err()?))));
    }
    assert_eq!(refused, [(100, CallError::Refused(Status::Malformed))]);
    assert_eq!(all, BTreeSet::from_iter(1..=count(&client, GROUP, TAKEN)));
    let entries = count(&client, GROUP, ENTRIES);
    assert!(entries < 100, "{entries} entries for 500 lists");
}

#[test]
fn a_call_waits_for_room_and_is_not_sent_if_its_caller_gives_up_before() {
    let mut cluster = tickets(small_layout(1, 1, 1));
    let client = client_of(&cluster.layout);
    let first = occupy_sessions(&client);
    let filling = client.submit(GROUP, TAKE, &vec![0; QUEUE_BYTES_MAX]);
    assert_eq!(client.room(), 0);
    let impatient = client.submit(GROUP, TAKE, &[]).wait_for(Duration::ZERO);
    assert_eq!(impatient, Err(CallError::TimedOut));
    let (blocking, awaited) = (
        client.submit(GROUP, TAKE, &[]),
        client.submit(GROUP, TAKE, &[]),
    );
    let threads = [
        thread::spawn(|| blocking.wait()),
        thread::spawn(|| block_on(awaited)),
    ];
    cluster.start(1);
    assert!(
        threads
            .map(|one| one.join().expect("it ends"))
            .iter()
            .all(Result::is_ok)
    );
    assert_eq!(filling.wait(), Err(CallError::Refused(Status::TooLarge)));
    assert!(first.into_iter().all(|one| one.wait().is_ok()));
    assert_eq!(count(&client, GROUP, TAKEN), 6);
}

#[test]
fn the_calls_of_a_client_that_is_dropped_end() {
    let client = client_of(&small_layout(1, 1, 1));
    let calls = [(); 9].map(|()| client.submit_all(GROUP, taking(&[&[]])));
    drop(client);
    for call in calls {
        let replies = call.wait().expect("it has no timeout");
        assert_eq!(replies.get(0), Err(CallError::Closed));
    }
}

#[test]
fn a_state_machine_that_fails_ends_its_node_without_a_reply() {
    let cluster = tickets(small_layout(1, 1, 1));
    let (node, client) = (cluster.try_start(1), client_of(&cluster.layout));
    let call = client.submit(GROUP, FAIL, &[]);
    let is_it = |error: EngineError| {
        error
            .to_string()
            .ends_with("group 0 has failed: out of paper")
    };
    assert!(node.expect("it starts").wait().is_err_and(is_it));
    drop(client);
    assert_eq!(call.wait(), Err(CallError::Closed));
    assert!(
        cluster
            .try_start(1)
            .and_then(engine::Node::wait)
            .is_err_and(is_it)
    );
}
