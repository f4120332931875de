//! Tests how a shard refuses invalid or misdirected requests, and how it handles full disks and
//! clients that do not read.

use net::request::Status;

use crate::leadership::led_by_the_first;
use crate::sealed_segments::TINY;
use crate::snapshots::{SMALL, noise, payload};
use crate::tally::{ADD, WAITING_MAX};
use crate::world::{SECOND, World};

/// Sends a request, and checks the status of its reply.
#[track_caller]
fn check(world: &mut World, node: u32, group: u64, operation: u8, body: &[u8], status: Status) {
    let id = world.request(node, group, operation, body, false);
    assert_eq!(world.await_reply(SECOND, id).0.status, status);
}

#[test]
fn each_wrong_request_has_its_own_answer() {
    let mut world = World::new(1, 2);
    world.elect();
    check(&mut world, 1, 9, ADD, b"x", Status::UnknownGroup);
    check(&mut world, 1, 0, ADD, b"", Status::Malformed);
    check(&mut world, 1, 0, 77, b"x", Status::UnknownOperation);
    check(&mut world, 1, 1, ADD, b"x", Status::Ok);
}

#[test]
fn only_a_leader_says_that_an_operation_is_unknown() {
    let mut world = World::new(3, 1);
    let leader = world.elect();
    world.add(0, b"x");
    let emptied = leader % 3 + 1;
    world.kill(emptied, wal::device::memory::Crash::Everything);
    world.replace_disk(emptied);
    world.start(emptied);
    check(&mut world, emptied, 0, 77, b"x", Status::NotLeader);
    check(&mut world, leader, 0, 77, b"x", Status::UnknownOperation);
}

#[test]
fn a_full_disk_refuses_and_recovers_without_a_restart() {
    let mut world = World::new(1, 1);
    world.elect();
    world.disks[0].set_slots_max(Some(2));
    let mut acknowledged = 0;
    let in_doubt = loop {
        let id = world.request(1, 0, ADD, &noise(7, 60_000), false);
        world.run_for(SECOND / 5);
        match world.status(id) {
            Some(Status::Ok) => acknowledged += 1,
            None => break id,
            other => panic!("{other:?}"),
        }
        assert!(acknowledged < 400, "two segments are never full");
    };
    check(&mut world, 1, 0, ADD, b"more", Status::StorageFull);
    world.disks[0].set_slots_max(None);
    assert_eq!(world.await_reply(2 * SECOND, in_doubt).0.status, Status::Ok);
    check(&mut world, 1, 0, ADD, &[8; 60_000], Status::Ok);
    assert_eq!(
        world.settle(0).len(),
        acknowledged + 2,
        "nothing is lost, nothing refused took effect"
    );
}

#[test]
fn a_log_that_waits_for_files_in_the_making_makes_clients_wait_and_refuses_none() {
    let mut world = World::retention(1, 1, SMALL, Some(TINY), None);
    world.elect();
    world.stores[0].set_latency_ns(SECOND / 2, SECOND / 2);
    let taken = |world: &mut World, numbers: std::ops::Range<u32>| {
        let mut ids = Vec::new();
        for number in numbers {
            ids.push(world.request(1, 0, ADD, &payload(number, 30_000), false));
            world.run_for(SECOND / 1_000);
        }
        let is_over = |world: &World| ids.iter().all(|id| world.reply(*id).is_some());
        world.run_until(60 * SECOND, "answers", is_over);
        for id in ids {
            let status = world.status(id).expect("just seen");
            assert_eq!(status, Status::Ok);
        }
    };
    for first in (0..200).step_by(5) {
        taken(&mut world, first..first + 5);
    }
    let refused = world.shard(1).log_stats().storage_full;
    assert!(refused > 0, "its log was never full");
    // When snapshots cannot be written, clients must be refused instead of waiting.
    world.stores[0].set_full(true);
    let refused = (200..600).any(|number| {
        let id = world.request(1, 0, ADD, &payload(number, 30_000), false);
        // The request that filled the log gets no reply, because its outcome is still open.
        world.run_for(SECOND);
        let status = world.status(id);
        status == Some(Status::StorageFull)
    });
    assert!(refused, "a log holds no more than this");
    world.stores[0].set_full(false);
    world.run_for(10 * SECOND);
    taken(&mut world, 700..701);
}

#[test]
fn requests_wait_for_a_chapter_and_are_told_when_none_comes() {
    let mut world = World::retention(1, 1, SMALL, None, None);
    world.elect();
    world.stores[0].set_latency_ns(SECOND, SECOND);
    let mut number = 0;
    let mut request = |world: &mut World| {
        number += 1;
        let id = world.request(1, 0, ADD, &payload(number, 100), false);
        world.run_for(SECOND / 200);
        id
    };

    // Try two limits on the payloads in memory. The second is less than one chapter file holds, and requests must still
    // get through.
    for most in [40, 8] {
        WAITING_MAX.set(most);
        let ids: Vec<u64> = (0..100).map(|_| request(&mut world)).collect();
        let answered = ids.iter().filter(|id| world.reply(**id).is_some());
        let answered = answered.count() as u64;
        assert!(
            answered <= most.max(24),
            "{answered} went on without a chapter"
        );
        let is_over = |world: &World| ids.iter().all(|id| world.reply(*id).is_some());
        world.run_until(60 * SECOND, "answers", is_over);
        let is_taken = |id: &u64| world.status(*id) == Some(Status::Ok);
        assert!(ids.iter().all(is_taken), "none is refused");
    }
    world.stores[0].set_full(true);
    let is_reported = (0..100).any(|_| {
        let id = request(&mut world);
        world.run_for(SECOND / 4);
        world.status(id) == Some(Status::Busy)
    });
    assert!(is_reported, "no chapter comes, and nobody says so");
    world.stores[0].set_full(false);
    world.run_for(5 * SECOND);
    let id = request(&mut world);
    world.run_until(10 * SECOND, "an answer", |world| world.reply(id).is_some());
    assert_eq!(world.status(id), Some(Status::Ok));
}

#[test]
fn a_leader_with_a_full_disk_hands_over_and_is_given_nothing_back_while_it_is_full() {
    let mut world = led_by_the_first();
    world.disks[0].set_slots_max(Some(2));
    let (mut acknowledged, mut tries) = (0, 0);
    while world.leader(0) == Some(1) {
        let id = world.request(1, 0, ADD, &noise(7, 60_000), false);
        world.run_for(SECOND / 5);
        let status = world.status(id);
        acknowledged += usize::from(status == Some(Status::Ok));
        tries += 1;
        assert!(tries < 400, "it holds on to what it cannot serve");
    }
    world.run_until(2 * SECOND, "another leads", |world| {
        world.leader(0).is_some_and(|leader| leader != 1)
    });
    let (leader, transfers) = (world.leader(0), world.shard(1).counts().transfers);
    assert_eq!(transfers, 1);
    for number in 0..20 {
        world.add(0, &[number; 60_000]);
        world.run_for(SECOND);
        assert_eq!(world.leader(0), leader, "it stays away from the full disk");
    }
    world.disks[0].set_slots_max(None);
    world.run_until(30 * SECOND, "it leads again", |world| {
        world.leader(0) == Some(1)
    });
    let payloads = world.settle(0).len();
    assert!(
        payloads >= acknowledged + 20,
        "{payloads} of {acknowledged} and 20"
    );
}

#[test]
fn a_client_that_does_not_read_is_disconnected() {
    let mut world = World::new(1, 1);
    world.elect();
    world.wire.0.borrow_mut().deaf.insert(1000);
    world.request(1, 0, ADD, b"x", false);
    world.run_for(SECOND);
    assert_eq!(world.shard(1).reply_counts().deaf, 1);
    assert_eq!(
        world.payloads(1, 0).len(),
        1,
        "its command was durable all the same"
    );
}
