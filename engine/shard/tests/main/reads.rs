//! Tests that reads run in time slices alongside writes, stay within their memory limits, and end when their client
//! disconnects.

use machine::ids::Time;
use net::frame::Kind;
use net::inspect::{InspectHead, Topic};
use net::request::{Consistency, RequestHead, Status};
use net::tls::name::{Holder, Label};
use net::transport::{ConnectionId, Outgoing, Remote, Transport};
use shard::limits::{
    CONNECTION_REPORTS_MAX, READ_DEAF_NS, READ_QUEUE_BYTES_MAX, READ_REPLY_BYTES_MAX,
};
use shard::shard::reads::claims::{Action, CLAIM_NS, TAKEN};
use shard::shard::reads::{CANCEL, CLAIM, IN_PROGRESS, PROBE, about};

use crate::laggards::{BYTES, add_until_installed};
use crate::snapshots::{SMALL, add_many, payload};
use crate::tally::{ADD, CHECK, CHECK_SLICES, CHECK_STEPS, SCAN, SCANS, SCANS_END};
use crate::wire::WireEnd;
use crate::world::{CLIENT, SECOND, World};

pub(crate) const MIB: u32 = 1 << 20;

pub(crate) fn connect(world: &World, node: u32) -> ConnectionId {
    let (client, node) = ((CLIENT, Remote::Client), (node, Remote::Client));
    world.wire.connect(client, node).0
}

pub(crate) fn client(world: &World) -> WireEnd {
    world.wire.end(CLIENT)
}

pub(crate) fn send(world: &World, connection: ConnectionId, head: &RequestHead, body: &[u8]) {
    let frame = Outgoing {
        bulk: vec![body.to_vec().into()],
        bulk_crc: crc32fast::hash(body),
        ..Outgoing::bare(Kind::REQUEST, &head.encode())
    };
    client(world).send(connection, frame).expect("open");
}

/// Returns the head of a scan. Its request id is higher than any that the client of `World` uses.
pub(crate) fn scan(number: u64) -> RequestHead {
    RequestHead {
        id: 1 << 40 | number,
        operation: SCAN,
        client: 77,
        number,
        ..RequestHead::default()
    }
}

/// Starts a cluster in which scans do not end until the test lets them, and returns its leader.
pub(crate) fn endless(mut world: World) -> (World, u32) {
    SCANS_END.set(false);
    world.run_for(3 * SECOND);
    world.add(0, &[0; 8]);
    let leader = world.elect();
    (world, leader)
}

pub(crate) fn answer(world: &mut World, id: u64) -> (Status, u64, Vec<u8>) {
    let (head, body) = world.await_reply(SECOND, id);
    (head.status, head.index, body)
}

#[test]
fn writes_and_lookups_pass_a_long_read_which_outlasts_its_leader() {
    let (mut world, leader) = endless(World::new(3, 1));
    let (connection, before) = (
        connect(&world, leader),
        world.shard(leader).replicas()[0].applied,
    );
    send(&world, connection, &scan(1), &8_u32.to_le_bytes());
    world.run_until(SECOND, "it begins", |_| SCANS.get() == 1);
    let term = world.shard(leader).replicas()[0].raft.term();
    for count in 2..30 {
        world.add(0, b"y");
        world.run_for(SECOND / 20);
        assert_eq!(world.look(leader, 0, false), Some((Status::Ok, count)));
    }
    assert_eq!(world.shard(leader).replicas()[0].raft.term(), term);
    let now = Time(world.now());
    world.shard_mut(leader).leave(now);
    world.run_until(SECOND, "another leader", |world| {
        world.leader(0).is_some_and(|other| other != leader)
    });
    send(&world, connection, &about(&scan(1), PROBE, 9 << 40), &[]);
    assert_eq!(answer(&mut world, 9 << 40).2, IN_PROGRESS);
    SCANS_END.set(true);
    let first = 1_u64.to_le_bytes().to_vec();
    assert_eq!(
        answer(&mut world, scan(1).id),
        (Status::Ok, before.0, first)
    );
    assert_eq!(SCANS.get(), 1);
}

#[test]
fn a_check_for_a_write_is_throttled_only_if_its_sender_may_not_write() {
    let name = Label::new("anna").expect("a name");
    let [client, auditor] = [Holder::Client(name), Holder::Auditor(name)].map(|holder| {
        // The scan uses up the reads' share of every turn, and makes its kind of reads pause.
        let (mut world, leader) = endless(World::new(1, 1));
        (world.wire.0.borrow_mut().holders).insert(ConnectionId(2), holder);
        send(
            &world,
            connect(&world, leader),
            &scan(1),
            &8_u32.to_le_bytes(),
        );
        world.add(0, b"y");
        CHECK_STEPS.set(80);
        let check = world.request(leader, 0, CHECK, &[], false);
        assert_eq!(answer(&mut world, check).0, Status::Ok);
        CHECK_SLICES.take()
    });
    assert!(client == 1 && auditor > 10, "{client}, {auditor}");
}

#[test]
fn an_endless_check_holds_up_neither_writes_nor_lookups() {
    let (mut world, leader) = endless(World::new(1, 1));
    CHECK_STEPS.set(u64::MAX);
    let check = world.request(leader, 0, CHECK, &[], false);
    world.run_until(SECOND, "it begins", |_| CHECK_SLICES.get() > 0);
    world.add(0, b"y");
    assert_eq!(world.look(leader, 0, false), Some((Status::Ok, 2)));
    CHECK_STEPS.set(0);
    assert_eq!(answer(&mut world, check).0, Status::Ok);
    world.run_for(SECOND / 50);
    assert_eq!(world.shard(leader).reads_open(), (0, 0));
}

#[test]
fn a_running_read_ends_when_its_connection_closes_or_it_is_cancelled() {
    let (mut world, leader) = endless(World::new(1, 1));
    let [closed, cancelled] = [(); 2].map(|()| connect(&world, leader));
    send(&world, closed, &scan(1), &8_u32.to_le_bytes());
    send(&world, cancelled, &scan(2), &8_u32.to_le_bytes());
    world.run_until(SECOND, "both begin", |_| SCANS.get() == 2);
    client(&world).close(closed);
    world.run_for(SECOND / 50);
    assert_eq!(world.shard(leader).reads_open().0, 1);
    send(&world, cancelled, &about(&scan(2), CANCEL, 0), &[]);
    assert_eq!(answer(&mut world, scan(2).id).0, Status::Unavailable);
    assert_eq!(world.shard(leader).reads_open(), (0, 0));
}

/// Sends a request about a read lease (one gateway's right to execute a read), and returns whether
/// another gateway holds the lease.
pub(crate) fn is_taken(
    world: &mut World,
    gateway: ConnectionId,
    action: Action,
) -> Result<bool, Status> {
    let head = RequestHead {
        group: CLAIM,
        ..scan(1)
    };
    world.replies.clear();
    send(world, gateway, &head, &action.body(1));
    match answer(world, head.id) {
        (Status::Ok, _, body) => Ok(body == TAKEN),
        (status, ..) => Err(status),
    }
}

#[test]
fn a_claim_outlasts_its_leader_and_ends_with_its_gateway() {
    let (mut world, first) = endless(World::new(3, 1));
    let [one, other] = [(); 2].map(|()| [1, 2, 3].map(|node| connect(&world, node)));
    let (at, follower) = (first as usize - 1, first as usize % 3);
    let refused = is_taken(&mut world, one[follower], Action::Take);
    assert_eq!(refused, Err(Status::NotLeader));
    assert_eq!(is_taken(&mut world, one[at], Action::Take), Ok(false));
    assert_eq!(is_taken(&mut world, other[at], Action::Take), Ok(true));
    for connection in one {
        assert_eq!(is_taken(&mut world, connection, Action::Renew), Ok(false));
    }
    let now = Time(world.now());
    world.shard_mut(first).leave(now);
    world.run_until(SECOND, "another leader", |world| {
        world.leader(0).is_some_and(|next| next != first)
    });
    let at = world.leader(0).expect("just seen") as usize - 1;
    assert_eq!(is_taken(&mut world, other[at], Action::Release), Ok(true));
    assert_eq!(is_taken(&mut world, other[at], Action::Take), Ok(true));
    world.run_for(CLAIM_NS);
    let at = world.leader(0).expect("it still leads") as usize - 1;
    assert_eq!(is_taken(&mut world, other[at], Action::Take), Ok(false));
    assert_eq!(is_taken(&mut world, one[at], Action::Take), Ok(true));
    client(&world).close(other[at]);
    assert_eq!(is_taken(&mut world, one[at], Action::Take), Ok(false));
}

#[test]
fn a_read_that_loses_its_client_before_its_read_index_never_begins() {
    let (mut world, leader) = endless(World::new(3, 1));
    let [closed, cancelled] = [(); 2].map(|()| connect(&world, leader));
    send(&world, closed, &scan(1), &8_u32.to_le_bytes());
    client(&world).close(closed);
    send(&world, cancelled, &scan(2), &8_u32.to_le_bytes());
    send(&world, cancelled, &about(&scan(2), CANCEL, 0), &[]);
    assert_eq!(answer(&mut world, scan(2).id).0, Status::Unavailable);
    assert_eq!((world.shard(leader).reads_open(), SCANS.get()), ((0, 0), 0));
}

#[test]
fn a_read_is_refused_when_a_snapshot_replaces_its_state() {
    let (mut world, leader) = endless(World::with(3, 1, SMALL));
    let behind = leader % 3 + 1;
    let head = RequestHead {
        consistency: Consistency::Local,
        ..scan(1)
    };
    send(&world, connect(&world, behind), &head, &8_u32.to_le_bytes());
    world.run_until(SECOND, "it begins", |_| SCANS.get() == 1);
    let others = [leader, behind % 3 + 1];
    others
        .iter()
        .for_each(|other| world.wire.cut(behind, *other));
    for number in 0..300 {
        world.request(leader, 0, ADD, &payload(number, BYTES), false);
        world.run_for(SECOND / 1_000);
    }
    world.run_for(SECOND / 5);
    assert!(world.reply(head.id).is_none());
    others
        .iter()
        .for_each(|other| world.wire.heal(behind, *other));
    add_many(&mut world, 300..301, BYTES);
    add_until_installed(&mut world, behind, 301);
    assert_eq!(answer(&mut world, head.id).0, Status::Unavailable);
}

#[test]
fn pipelined_reads_wait_for_memory_and_are_all_answered() {
    let mut world = World::new(1, 1);
    let leader = world.elect();
    let connection = connect(&world, leader);
    world.wire.0.borrow_mut().unsent = Some(Vec::new());
    for number in 1..=40 {
        send(&world, connection, &scan(number), &MIB.to_le_bytes());
    }
    world.run_for(SECOND);
    assert_eq!(SCANS.get() << 20, READ_QUEUE_BYTES_MAX as u64);
    assert_eq!(world.shard(leader).reads_open(), (39, READ_QUEUE_BYTES_MAX));
    // Other kinds of reads on the same connection are not held up.
    send(&world, connection, &scan(41), &8_u32.to_le_bytes());
    assert_eq!(answer(&mut world, scan(41).id).0, Status::Ok);
    world.wire.report_sent();
    world.run_until(SECOND, "all answers", |world| {
        assert!(world.shard(leader).reads_open().1 <= READ_QUEUE_BYTES_MAX + (8 << 10));
        world.replies.len() == 41
    });
    let mut replies = world.replies.iter();
    assert!(replies.all(|(head, _)| head.status == Status::Ok));
    assert_eq!(world.shard(leader).reply_counts().deaf, 0);
}

/// A reply's size is charged to a memory limit before the reply is built.
#[test]
fn clients_that_do_not_read_share_one_bound_and_lose_it_to_others() {
    let mut world = World::new(1, 1);
    let leader = world.elect();
    world.wire.0.borrow_mut().unsent = Some(Vec::new());
    for first in (0..10).map(|client| 1 + 10 * client) {
        let connection = connect(&world, leader);
        for number in first..first + 10 {
            send(&world, connection, &scan(number), &MIB.to_le_bytes());
        }
    }
    world.run_for(SECOND);
    assert_eq!(world.shard(leader).reads_open().1, READ_REPLY_BYTES_MAX);
    assert_eq!(SCANS.get() << 20, READ_REPLY_BYTES_MAX as u64);
    send(
        &world,
        connect(&world, leader),
        &scan(200),
        &MIB.to_le_bytes(),
    );
    assert_eq!(world.look(leader, 0, false), Some((Status::Ok, 0)));
    world.run_for(SECOND / 2);
    assert!(world.reply(scan(200).id).is_none());
    world.run_for(READ_DEAF_NS);
    assert_eq!(answer(&mut world, scan(200).id).0, Status::Ok);
    assert!(world.shard(leader).reply_counts().deaf > 0);
}

#[test]
fn a_turn_makes_one_report_and_a_flood_of_requests_for_them_loses_its_connection() {
    let mut world = World::new(1, 1);
    let leader = world.elect();
    let head = InspectHead {
        id: 1,
        topic: Topic::Status,
        argument: 0,
    };
    for (count, closed) in [(CONNECTION_REPORTS_MAX, 0), (CONNECTION_REPORTS_MAX + 1, 1)] {
        let (connection, turns) = (connect(&world, leader), world.shard(leader).counts().turns);
        for _ in 0..count {
            let frame = Outgoing::bare(Kind::INSPECT, &head.encode());
            client(&world).send(connection, frame).expect("open");
        }
        world.run_for(SECOND / 100);
        assert_eq!(world.shard(leader).reply_counts().deaf, closed);
        let turns = world.shard(leader).counts().turns - turns;
        assert_eq!(turns >= count as u64, closed == 0);
    }
}
