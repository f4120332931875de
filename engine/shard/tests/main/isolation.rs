//! Tests that reads under one client certificate neither delay nor falsify the reads of other clients.

use net::frame::Kind;
use net::inspect::{InspectHead, Topic};
use net::request::{CORE, RequestHead, Status};
use net::tls::name::{Holder, Label};
use net::transport::{ConnectionId, Outgoing, Remote, Transport};
use shard::limits::{
    HISTORY_REPLY_BYTES, PAYLOAD_COPY_MAX, READ_DEAF_NS, READ_REPLY_BYTES_MAX,
    UNSENT_REPORT_BYTES_MAX,
};
use shard::log_archive::ENTRIES;
use shard::operations::{NODES, ORDER, SESSION_OF};
use shard::shard::reads::claims::Action;

use crate::reads::{MIB, answer, client, connect, endless, is_taken, scan, send};
use crate::snapshots::add_many;
use crate::tally::{ADD, LOOK, SCANS};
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

/// Returns the body of a read. `bytes` is the size of that body, and `reply_bytes` is the size of the reply.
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

/// Fills the memory for lookups with replies of this size that the client never reads.
fn flood(world: &mut World, node: u32, holder: Option<Holder>, reply_bytes: u32) {
    for _ in 0..9 {
        let connection =
            holder.map_or_else(|| connect(world, node), |it| connect_as(world, node, it));
        for number in 1..=u64::from(8 * MIB / reply_bytes) {
            send(
                world,
                connection,
                &head(LOOK, number),
                &body(4, reply_bytes),
            );
        }
    }
    world.run_for(SECOND / 20);
}

#[test]
fn unread_replies_hold_up_none_of_the_reads_that_a_payment_needs() {
    let (mut world, leader) = unread();
    flood(&mut world, leader, None, SMALL);
    assert_eq!(world.shard(leader).reads_open().1, READ_REPLY_BYTES_MAX);
    let [payer, node] = [payer(), Holder::Node(2)].map(|it| connect_as(&world, leader, it));
    let mut request = |connection, operation| {
        promptly(
            &mut world,
            connection,
            &head(operation, 999),
            &body(16, SMALL),
        )
    };
    assert_eq!(
        [request(payer, LOOK), request(payer, LOOK)],
        [Some(Status::Ok), None]
    );
    assert_eq!(request(payer, SESSION_OF), Some(Status::Ok));
    assert_eq!(
        [request(node, LOOK), request(node, LOOK)],
        [Some(Status::Ok); 2]
    );
}

#[test]
fn neither_auditors_nor_another_client_take_the_memory_for_a_large_lookup() {
    let (mut world, leader) = unread();
    let name = |number: u32| Label::new(&format!("n{number}")).expect("a name");
    let is_served = |world: &mut World, holder| {
        let connection = connect_as(world, leader, holder);
        promptly(world, connection, &head(LOOK, 999), &body(128 << 10, MIB)) == Some(Status::Ok)
    };
    flood(&mut world, leader, Some(auditor()), MIB);
    assert_eq!(world.shard(leader).reads_open().1, READ_REPLY_BYTES_MAX / 2);
    assert!(!is_served(&mut world, auditor()));
    assert!(is_served(&mut world, Holder::Auditor(name(0))));
    for number in 1..8 {
        flood(&mut world, leader, Some(Holder::Auditor(name(number))), MIB);
    }
    assert_eq!(world.shard(leader).reads_open().1, READ_REPLY_BYTES_MAX);
    flood(&mut world, leader, Some(Holder::Client(name(0))), MIB);
    assert!(is_served(&mut world, payer()));
    assert_eq!(world.shard(leader).reply_counts().deaf, 0);
}

#[test]
fn a_lookup_waits_for_one_slice_of_an_auditor_with_any_number_of_connections() {
    let mut world = World::new(1, 1);
    let leader = world.elect();
    for number in 1..=200 {
        let holder = if number == 100 { payer() } else { auditor() };
        let connection = connect_as(&world, leader, holder);
        send(&world, connection, &head(LOOK, number), &body(4, 8));
    }
    world.run_until(SECOND, "all answers", |world| world.replies.len() == 200);
    let mut ids = world.replies.iter().map(|(head, _)| head.id);
    assert!(matches!(ids.position(|id| id == scan(100).id), Some(0 | 1)));
}

#[test]
fn requests_behind_unread_replies_lose_their_memory_to_others() {
    let (mut world, leader) = unread();
    let (lookup, large) = (head(LOOK, 999), body(MIB - 512, MIB));
    for _ in 0..2 {
        let connection = connect_as(&world, leader, auditor());
        for _ in 0..9 {
            promptly(&mut world, connection, &head(LOOK, 1), &large);
        }
    }
    let request = |world: &mut World, holder| {
        promptly(world, connect_as(world, leader, holder), &lookup, &large)
    };
    assert_eq!(request(&mut world, auditor()), Some(Status::Busy));
    assert_eq!(request(&mut world, payer()), Some(Status::Ok));
    world.run_for(READ_DEAF_NS);
    let statuses = [(); 2].map(|()| request(&mut world, auditor()));
    assert_eq!(statuses, [Some(Status::Busy), Some(Status::Ok)]);
    let deaf = world.shard(leader).reply_counts().deaf;
    assert_eq!(deaf, 2, "the payer has not read its reply either");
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
    // The oversized membership change did not wait behind the other reports.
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
fn only_a_node_can_claim_a_read() {
    let mut world = World::new(1, 1);
    let leader = world.elect();
    let holders = [auditor(), payer(), Holder::Node(2), Holder::Node(3)];
    let answers = holders.map(|holder| {
        let connection = connect_as(&world, leader, holder);
        is_taken(&mut world, connection, Action::Take)
    });
    let refused = Err(Status::UnknownGroup);
    assert_eq!(answers, [refused, refused, Ok(false), Ok(true)]);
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
