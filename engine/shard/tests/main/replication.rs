//! Tests the replication of requests, with and without network faults.

use net::request::Status;
use wal::archive::FileKind;
use wal::device::memory::Crash;

use crate::leadership::transfers;
use crate::snapshots::{SMALL, add_many};
use crate::tally::{ADD, LOOK};
use crate::world::{ELECTION_NS, SECOND, World};

#[test]
fn one_replica_alone_acknowledges_what_is_durable() {
    let mut world = World::new(1, 1);
    world.elect();
    world.disks[0].hold(true);
    let id = world.request(1, 0, ADD, b"held", false);
    world.run_for(SECOND);
    assert!(world.reply(id).is_none(), "not durable, not acknowledged");
    world.disks[0].hold(false);
    world.disks[0].release_write(0);
    world.run_until(SECOND, "the answer", |world| world.reply(id).is_some());
}

#[test]
fn leaders_spread_over_the_nodes() {
    let mut world = World::new(3, 30);
    world.elect();
    world.run_for(8 * SECOND);
    let mut led = [0; 4];
    for group in 0..30 {
        led[world.leader(group).expect("a leader") as usize] += 1;
    }
    assert_eq!(led, [0, 10, 10, 10]);
}

#[test]
fn a_late_node_gets_its_leaders_soon_evenly_and_not_all_at_once() {
    const GROUPS: u64 = 900;
    let mut world = World::new(3, GROUPS);
    world.elect();
    world.kill(3, Crash::Everything);
    world.elect();
    world.start(3);
    let from = world.now();
    let mut before = transfers(&world);
    while world.now() < from + 5 * SECOND {
        // In one heartbeat, each of the two other nodes may transfer the leadership of a hundredth of
        // the groups.
        world.run_for(ELECTION_NS / 6);
        let after = transfers(&world);
        assert!(
            after - before <= 2 * GROUPS / 100,
            "{} at once",
            after - before
        );
        before = after;
    }
    let mut led = [0; 4];
    for group in 0..GROUPS {
        led[world.leader(group).expect("a leader") as usize] += 1;
    }
    assert_eq!(led, [0, 300, 300, 300]);
}

/// Returns the virtual time in which a follower gets 3,000 entries from a leader whose disk has this latency.
fn catch_up_ns(latency_ns: u64) -> u64 {
    let mut world = World::new(3, 1);
    let leader = world.elect();
    let away = leader % 3 + 1;
    world.kill(away, Crash::Everything);
    for number in 0..3_000_u32 {
        world.add(0, &number.to_le_bytes());
        world.replies.clear();
    }
    world.disks[leader as usize - 1].set_latency_ns(latency_ns, latency_ns);
    let began = world.now();
    world.start(away);
    assert_eq!(world.settle(0).len(), 3_000);
    world.now() - began
}

/// With the slower disk, reading the entries of one append takes longer than the leader waits for its answer.
#[test]
fn a_slow_disk_reads_the_entries_for_a_follower_only_once() {
    let [fast, slow] = [2_000_000, 20_000_000].map(catch_up_ns);
    assert!(
        slow > 6 * ELECTION_NS && slow <= 11 * fast,
        "{fast}, {slow}"
    );
}

/// A replica that lacks a chapter stores entries without applying them. While its peers are silent, it asks them
/// alternately for that chapter and for their newest snapshot.
#[test]
fn the_entries_that_a_snapshot_covers_leave_the_memory_at_once() {
    let mut installs = 0;
    for silence in [3, 6, 9, 12] {
        let mut world = World::with(3, 1, SMALL);
        let leader = world.elect();
        let [away, other] = [leader % 3 + 1, (leader + 1) % 3 + 1];
        add_many(&mut world, 0..150, 9_000);
        world.run_for(SECOND);
        world.kill(away, Crash::Everything);
        let chapter = world.files(away, FileKind::Chapter)[0];
        assert!(world.stores[away as usize - 1].lose(chapter));
        add_many(&mut world, 150..170, 9_000);
        for peer in [leader, other] {
            world.wire.cut(away, peer);
        }
        world.start(away);
        assert!(world.shard(away).replicas()[0].is_void);
        world.run_for(silence * SECOND);
        for peer in [leader, other] {
            world.wire.heal(away, peer);
        }
        world.reconnect(away);
        world.run_until(10 * SECOND, "the replica has a state", |world| {
            !world.shard(away).replicas()[0].is_void
        });
        let replica = &world.shard(away).replicas()[0];
        assert!(replica.window.first() > replica.applied.min(replica.durable));
        installs += world.shard(away).maintenance_counts().installs;
    }
    assert!(installs > 0);
}

#[test]
fn requests_of_many_sessions_share_a_write() {
    let mut world = World::new(1, 1);
    world.elect();
    let before = world.shard(1).log_stats().writes;
    let ids: Vec<u64> = (0..64u8)
        .map(|number| world.request(1, 0, ADD, &[number], false))
        .collect();
    world.run_until(SECOND, "all answers", |world| {
        ids.iter().all(|id| world.reply(*id).is_some())
    });
    let writes = world.shard(1).log_stats().writes - before;
    assert!(
        writes <= 2,
        "64 requests that arrive together are {writes} writes"
    );
}

#[test]
fn the_next_append_carries_the_commit_index_and_the_last_one_follows_alone() {
    let mut world = World::new(3, 1);
    world.run_for(3 * SECOND);
    assert_eq!(world.leader(0), Some(1));
    let before = world.shard(1).counts();
    for number in 0..50 {
        world.add(0, &[number]);
    }
    let after = world.shard(1).counts();
    assert_eq!(after.messages_out - before.messages_out, 2 * 50);
    let applied = |world: &World| [2, 3].map(|node| world.payloads(node, 0).len());
    assert_eq!(applied(&world), [49; 2], "the client's reply came first");
    world.run_for(SECOND / 400);
    assert_eq!(applied(&world), [50; 2]);
}

#[test]
fn followers_apply_a_large_batch_while_the_leader_does() {
    let mut world = World::new(3, 1);
    world.run_for(3 * SECOND);
    world.add(0, &vec![7; 300 * 1024]);
    assert_eq!([1, 2, 3].map(|node| world.payloads(node, 0).len()), [1; 3]);
}

#[test]
fn a_follower_refuses_and_names_the_leader() {
    let mut world = World::new(3, 1);
    let leader = world.elect();
    let follower = leader % 3 + 1;
    let id = world.request(follower, 0, ADD, b"x", false);
    let (head, _) = world.await_reply(SECOND, id);
    assert_eq!((head.status, head.leader), (Status::NotLeader, leader));
}

#[test]
fn a_leader_that_is_cut_off_answers_no_linearizable_read() {
    let mut world = World::new(3, 1);
    let leader = world.elect();
    world.add(0, b"before");
    for other in (1..=3).filter(|node| *node != leader) {
        world.wire.cut(leader, other);
    }
    let id = world.request(leader, 0, LOOK, &[], false);
    world.run_for(4 * ELECTION_NS);
    let answer = world.status(id);
    assert_ne!(answer, Some(Status::Ok));
}

#[test]
fn idle_groups_say_nothing() {
    let mut world = World::new(3, 200);
    world.elect();
    world.run_for(5 * SECOND);
    let before: Vec<_> = (1..=3).map(|node| world.shard(node).counts()).collect();
    world.run_for(10 * SECOND);
    for (node, before) in (1..=3).zip(before) {
        let after = world.shard(node).counts();
        assert_eq!(after.messages_out, before.messages_out, "no group speaks");
        let envelopes = after.envelopes_out - before.envelopes_out;
        assert!(
            envelopes <= 2 * (10 * SECOND).div_ceil(ELECTION_NS / 6) + 2,
            "{envelopes} heartbeats"
        );
    }
}

#[test]
fn a_node_that_lags_in_many_groups_catches_up_in_all_of_them() {
    let groups = 3 * shard::limits::CATCH_UP_READS_MAX as u64;
    let mut world = World::new(3, groups);
    world.elect();
    world.kill(3, Crash::Everything);
    world.elect();
    for number in 0..6u8 {
        for group in 0..groups {
            world.add(group, &[number; 3000]);
        }
    }
    world.start(3);
    for group in 0..groups {
        assert_eq!(world.settle(group).len(), 6);
    }
}

#[test]
fn a_request_in_the_log_of_a_deposed_leader_is_in_doubt() {
    let mut world = World::new(3, 1);
    let leader = world.elect();
    for other in (1..=3).filter(|node| *node != leader) {
        world.wire.cut(leader, other);
    }
    let id = world.request(leader, 0, ADD, b"in doubt", false);
    let (head, _) = world.await_reply(10 * SECOND, id);
    assert_eq!(head.status, Status::Unavailable);
}

#[test]
fn windows_let_go_of_receive_buffers_when_none_is_free() {
    let mut world = World::new(3, 1);
    let follower = world.elect() % 3 + 1;
    world.add(0, b"held");
    world.run_for(SECOND);
    assert!(world.shard(follower).memory().windows > 0);
    world.wire.0.borrow_mut().counters.starved += 1;
    world.run_for(SECOND);
    assert_eq!(world.shard(follower).memory().windows, 0);
}

#[test]
fn groups_of_a_core_take_turns_and_a_small_request_waits_for_none() {
    let mut world = World::new(1, 3);
    world.elect();
    let large = vec![7; shard::limits::APPLY_BYTES_PER_TURN];
    let [first, second, third, other] =
        [0, 0, 0, 1].map(|group| world.request(1, group, ADD, &large, false));
    let small = world.request(1, 2, ADD, b"small", false);
    world.run_for(SECOND);
    let done = world
        .replies
        .iter()
        .filter(|(head, _)| head.status == Status::Ok);
    let order: Vec<u64> = done.map(|(head, _)| head.id).collect();
    assert_eq!(order, [first, small, other, second, third]);
}
