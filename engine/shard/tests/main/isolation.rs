//! Tests that the reads of one certificate's holder neither hold up nor falsify those of others.

use net::frame::Kind;
use net::inspect::{InspectHead, Topic};
use net::request::{CORE, RequestHead, Status};
use net::tls::name::{Holder, Label};
use net::transport::{ConnectionId, Outgoing, Remote, Transport};
use shard::history::ENTRIES;
use shard::limits::{
    HISTORY_REPLY_BYTES, PAYLOAD_COPY_MAX, READ_DEAF_NS, READ_REPLY_BYTES_MAX,
    UNSENT_REPORT_BYTES_MAX,
};
use shard::operations::{NODES, ORDER, SESSION_OF};

use crate::reads::{MIB, answer, client, connect, endless, scan, send};
use crate::snapshots::add_many;
use crate::tally::{ADD, LOOK, SCANS, SCANS_END};
use crate::world::{CLIENT, SECOND, WALL, World};

/// The size of the largest small reply.
const SMALL: u32 = 64 << 10;

fn auditor() -> Holder {
    Holder::Auditor(Label::new("a").expect("a name"))
}

fn payer() -> Holder {
    Holder::Client(Label::new("b").expect("a name"))
}

fn connect_as(world: &World, node: u32, holder: Holder) -> ConnectionId {
    let ends = ((CLIENT, Remote::Client), (node, Remote::Client));
    let (own, of_node) = world.wire.connect(ends.0, ends.1);
    world.wire.0.borrow_mut().holders.insert(of_node, holder);
    own
}

fn head(operation: u8, number: u64) -> RequestHead {
    RequestHead {
        operation,
        ..scan(number)
    }
}

/// Returns the body of a read with these sizes of its body and of its reply.
fn body(bytes: u32, reply_bytes: u32) -> Vec<u8> {
    let mut body = vec![0; bytes as usize];
    body[..4].copy_from_slice(&reply_bytes.to_le_bytes());
    body
}

/// Sends a request, and returns the status of its reply if that comes within 10 ms.
fn promptly(
    world: &mut World,
    connection: ConnectionId,
    head: &RequestHead,
    body: &[u8],
) -> Option<Status> {
    world.replies.clear();
    send(world, connection, head, body);
    world.run_for(SECOND / 100);
    world.reply(head.id).map(|(head, _)| head.status)
}

fn inspection() -> Outgoing {
    let head = InspectHead {
        id: 1,
        topic: Topic::Status,
        argument: 0,
    };
    Outgoing::bare(Kind::INSPECT, &head.encode())
}

/// Starts a node whose clients read none of their replies.
fn unread() -> (World, u32) {
    let mut world = World::new(1, 1);
    let leader = world.elect();
    world.wire.0.borrow_mut().unsent = Some(Vec::new());
    (world, leader)
}

#[test]
fn unread_replies_hold_up_none_of_the_reads_that_a_payment_needs() {
    let (mut world, leader) = unread();
    for _ in 0..9 {
        let connection = connect_as(&world, leader, auditor());
        for number in 1..=128 {
            send(&world, connection, &head(LOOK, number), &body(4, SMALL));
        }
    }
    world.run_for(SECOND);
    assert_eq!(world.shard(leader).reads_open().1, READ_REPLY_BYTES_MAX);
    let [payer, node] = [payer(), Holder::Node(2)].map(|it| connect_as(&world, leader, it));
    let mut ask = |connection, operation| {
        promptly(
            &mut world,
            connection,
            &head(operation, 999),
            &body(16, SMALL),
        )
    };
    assert_eq!(
        [ask(payer, LOOK), ask(payer, LOOK)],
        [Some(Status::Ok), None]
    );
    assert_eq!(ask(payer, SESSION_OF), Some(Status::Ok));
    assert_eq!([ask(node, LOOK), ask(node, LOOK)], [Some(Status::Ok); 2]);
}

#[test]
fn requests_behind_unread_replies_lose_their_memory_to_others() {
    let (mut world, leader) = unread();
    let (lookup, large) = (head(LOOK, 999), body(MIB - 512, MIB));
    for _ in 0..4 {
        let connection = connect_as(&world, leader, auditor());
        for _ in 0..9 {
            promptly(&mut world, connection, &head(LOOK, 1), &large);
        }
    }
    let [payer, node] = [payer(), Holder::Node(2)].map(|it| connect_as(&world, leader, it));
    assert_eq!(
        promptly(&mut world, payer, &lookup, &large),
        Some(Status::Busy)
    );
    assert_eq!(
        promptly(&mut world, node, &lookup, &large),
        Some(Status::Ok)
    );
    world.run_for(READ_DEAF_NS);
    let statuses = [(); 2].map(|()| promptly(&mut world, payer, &lookup, &large));
    assert_eq!(statuses, [Some(Status::Busy), Some(Status::Ok)]);
}

#[test]
fn waiting_requests_pin_no_receive_buffer() {
    let (mut world, leader) = endless(World::new(1, 1));
    let connection = connect(&world, leader);
    let of_core = |operation, number| RequestHead {
        group: CORE,
        ..head(operation, number)
    };
    world.wire.0.borrow_mut().buffers = Some(Vec::new());
    client(&world).send(connection, inspection()).expect("open");
    send(
        &world,
        connection,
        &scan(1),
        &body(PAYLOAD_COPY_MAX as u32 + 1, 8),
    );
    send(&world, connection, &of_core(NODES, 2), &body(MIB, 0));
    send(&world, connection, &of_core(ORDER, 3), &body(100, 0));
    send(&world, connection, &of_core(ORDER, 4), &body(MIB, 0));
    let buffers = world.wire.0.borrow_mut().buffers.take().expect("recorded");
    world.run_until(SECOND, "it begins", |_| SCANS.get() == 1);
    assert!(buffers.iter().all(|one| one.is_empty() || one.is_unique()));
    assert_eq!(answer(&mut world, scan(3).id).0, Status::Malformed);
    // The oversized order did not wait behind the other reports.
    let replies = world.replies.iter().filter(|(head, _)| head.group == CORE);
    let replies: Vec<_> = replies.map(|(head, _)| (head.id, head.status)).collect();
    let expected = [
        (4, Status::Malformed),
        (2, Status::Ok),
        (3, Status::Malformed),
    ];
    assert_eq!(
        replies,
        expected.map(|(number, status)| (scan(number).id, status))
    );
}

#[test]
fn a_query_never_joins_one_that_another_holder_began_in_its_name() {
    let (mut world, leader) = endless(World::new(1, 1));
    for holder in [auditor(), payer()] {
        let early = RequestHead {
            id: 9 << 40,
            ..scan(1)
        };
        send(
            &world,
            connect_as(&world, leader, holder),
            &early,
            &body(4, 8),
        );
    }
    world.run_until(SECOND, "both begin", |_| SCANS.get() == 2);
    world.add(0, b"y");
    for node in [2, 3] {
        let gateway = connect_as(&world, leader, Holder::Node(node));
        send(&world, gateway, &scan(1), &body(4, 8));
    }
    world.run_for(SECOND / 10);
    SCANS_END.set(true);
    assert_eq!(answer(&mut world, scan(1).id).2, 2_u64.to_le_bytes());
    assert_eq!(SCANS.get(), 3, "the gateways share one execution");
}

#[test]
fn the_oldest_unread_reports_and_entries_make_room_for_new_ones() {
    let mut world = World::new(1, 1);
    let leader = world.elect();
    add_many(&mut world, 0..16, 50_000);
    let from = [1_u64, 0].map(u64::to_le_bytes).concat();
    let read_entries = |world: &mut World| {
        let connection = connect_as(world, leader, auditor());
        world.replies.clear();
        send(world, connection, &head(ENTRIES, 1), &from);
        let (status, _, entries) = answer(world, scan(1).id);
        assert!(status == Status::Ok && entries.len() > HISTORY_REPLY_BYTES - 1024);
        connection
    };
    let reader = read_entries(&mut world);
    world.wire.0.borrow_mut().unsent = Some(Vec::new());
    let watcher = connect_as(&world, leader, auditor());
    client(&world).send(watcher, inspection()).expect("open");
    let fitting = UNSENT_REPORT_BYTES_MAX / HISTORY_REPLY_BYTES;
    let deaf: Vec<_> = (0..fitting + 3).map(|_| read_entries(&mut world)).collect();
    let nodes = RequestHead {
        group: CORE,
        ..head(NODES, 2)
    };
    assert_eq!(promptly(&mut world, reader, &nodes, &[]), Some(Status::Ok));
    let is_open = |connection| client(&world).send(connection, inspection()).is_ok();
    assert!(!is_open(watcher));
    assert_eq!(deaf.into_iter().position(is_open), Some(3));
}

#[test]
fn a_request_is_busy_until_its_sender_may_reach_the_time_that_it_needs() {
    let mut world = World::new(3, 1);
    let leader = world.elect();
    world.ahead[leader as usize % 3] = SECOND / 2;
    world.run_for(15 * SECOND);
    let needed = (WALL + world.now() + SECOND / 4).to_le_bytes();
    let [auditor, payer] = [auditor(), payer()].map(|it| connect_as(&world, leader, it));
    let add = head(ADD, 1);
    assert_eq!(promptly(&mut world, payer, &add, &needed), Some(Status::Ok));
    assert_eq!(
        promptly(&mut world, auditor, &add, &needed),
        Some(Status::Busy)
    );
    world.run_for(SECOND / 4);
    assert_eq!(
        promptly(&mut world, auditor, &add, &needed),
        Some(Status::Ok)
    );
    assert_eq!(world.payloads(leader, 0).len(), 2);
}
