//! Tests the consistency options: reads that bypass the leader, and writes that wait for more
//! copies.

use net::demand::{Demand, Durability, Freshness};
use net::request::Status;
use wal::device::memory::Crash;

use crate::tally::ADD;
use crate::wire::DELAY_NS;
use crate::world::{ELECTION_NS, SECOND, World};

/// Returns a cluster of three nodes with one payload, in which node 1 leads.
fn settled() -> World {
    let mut world = World::new(3, 1);
    world.run_for(3 * SECOND);
    world.add(0, b"x");
    world.settle(0);
    assert_eq!(world.leader(0), Some(1));
    world
}

fn read(world: &mut World, node: u32, freshness: Freshness) -> Option<u64> {
    let (status, count) = world.look(node, Demand::Fresh(freshness).encode(0), false)?;
    (status == Status::Ok).then_some(count)
}

#[test]
fn a_quorum_answers_while_nobody_leads_and_a_minority_does_not() {
    let mut world = settled();
    world.kill(1, Crash::Everything);
    assert_eq!(read(&mut world, 3, Freshness::Quorum), Some(1));
    assert_eq!(world.leader(0), None);
    world.kill(2, Crash::Everything);
    assert_eq!(read(&mut world, 3, Freshness::Quorum), None);
}

#[test]
fn a_read_on_a_follower_does_not_wait_for_a_delayed_commit_update() {
    let quorum = Demand::Fresh(Freshness::Quorum).encode(0);
    for (group, is_acknowledged) in [(0, true), (quorum, true), (quorum, false)] {
        let mut world = settled();
        let id = world.request(1, 0, ADD, b"y", false);
        match is_acknowledged {
            true => drop(world.await_reply(SECOND, id)),
            // The read finds the entry in the logs before it is committed.
            false => world.run_for(DELAY_NS / 2),
        }
        let began = world.now();
        assert_eq!(world.look(3, group, false), Some((Status::Ok, 2)));
        assert!(world.now() - began <= 8 * DELAY_NS, "group field {group}");
    }
}

#[test]
fn a_node_that_is_cut_off_answers_until_its_state_is_too_old() {
    let mut world = settled();
    let two_seconds = Freshness::WithinMs(2_000);
    assert_eq!(read(&mut world, 3, two_seconds), Some(1));
    // The node keeps confirming its freshness in advance of the next read.
    world.run_for(5 * SECOND);
    world.wire.cut(3, 1);
    world.wire.cut(3, 2);
    world.request(1, 0, ADD, b"y", false);
    world.run_for(SECOND);
    assert_eq!(read(&mut world, 3, two_seconds), Some(1));
    world.run_for(SECOND);
    assert_eq!(read(&mut world, 3, two_seconds), None);
    assert_eq!(read(&mut world, 2, two_seconds), Some(2));
}

#[test]
fn a_write_waits_for_its_copy_and_others_do_not() {
    for durability in [Durability::CopyOn(3), Durability::Copies(3)] {
        let mut world = settled();
        let group = Demand::Durable(durability).encode(0);
        world.disks[2].set_latency_ns(SECOND / 4, SECOND / 4);
        let ids = [group, 0].map(|group| world.request(1, group, ADD, b"y", false));
        world.run_for(SECOND / 5);
        assert_eq!(ids.map(|id| world.status(id)), [None, Some(Status::Ok)]);
        world.run_for(SECOND);
        assert_eq!(world.status(ids[0]), Some(Status::Ok));

        world.kill(3, Crash::Everything);
        for refusal in [Status::Unavailable, Status::Busy] {
            let id = world.request(1, group, ADD, b"z", false);
            world.run_for(SECOND + ELECTION_NS);
            assert_eq!(world.status(id), Some(refusal));
        }
    }
}
