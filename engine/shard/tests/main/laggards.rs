//! Tests that a replica which needs truncated entries catches up from a snapshot, despite crashes,
//! leader changes and damage.

use machine::ids::GroupId;
use shard::group::manifest::chapter_name;
use shard::setup::RetentionOptions;
use shard::snapshot::restoring::FaultKind;
use wal::archive::FileKind;
use wal::device::memory::Crash;

use crate::snapshots::{SMALL, add_many, numbers, payload};
use crate::world::{ELECTION_NS, SECOND, World, WorldOptions};

pub(crate) const BYTES: usize = 9_000;

/// Creates a cluster of three nodes. One node is killed early, and misses more entries than the other nodes' logs keep.
/// Returns the cluster, that node and the number of payloads.
fn one_is_left_behind(terms: WorldOptions) -> (World, u32, u32) {
    let mut world = World::with(3, 1, terms);
    let leader = world.elect();
    add_many(&mut world, 0..30, BYTES);
    world.settle(0);
    let away = leader % 3 + 1;
    world.kill(away, Crash::Everything);
    add_many(&mut world, 30..300, BYTES);
    world.run_for(SECOND);
    for node in (1..=3).filter(|node| *node != away) {
        let raft = &world.shard(node).replicas()[0].raft;
        assert!(raft.first_index().0 > 60, "its log begins later");
    }
    (world, away, 300)
}

pub(crate) fn settled(world: &mut World, end: u32) {
    let found = numbers(&world.settle(0));
    assert_eq!(found, (0..end).collect::<Vec<_>>());
}

/// Adds payloads until the node has installed a snapshot, and returns the next payload number.
pub(crate) fn add_until_installed(world: &mut World, node: u32, mut next: u32) -> u32 {
    for _ in 0..400 {
        if world.shard(node).maintenance_counts().installs > 0 {
            return next;
        }
        world.add(0, &payload(next, BYTES));
        next += 1;
    }
    panic!(
        "no state was installed: {:?}",
        world.shard(node).maintenance_counts()
    );
}

#[test]
fn an_empty_disk_is_filled() {
    let (mut world, away, end) = one_is_left_behind(SMALL);
    world.replace_disk(away);
    world.start(away);
    let end = add_until_installed(&mut world, away, end);
    settled(&mut world, end);
    world.run_for(SECOND);
    let chapters = |node| world.files(node, FileKind::Chapter).len();
    assert_eq!(chapters(away), chapters(away % 3 + 1));
}

#[test]
fn only_what_is_not_there_is_moved() {
    let (mut world, away, end) = one_is_left_behind(SMALL);
    world.start(away);
    let end = add_until_installed(&mut world, away, end);
    settled(&mut world, end);
    let first = world.shard(away).maintenance_counts();
    assert!(
        first.spared_bytes > 0,
        "the chapters that it had were not moved: {first:?}"
    );
    world.kill(away, Crash::Everything);
    add_many(&mut world, end..end + 150, BYTES);
    world.start(away);
    let after = add_until_installed(&mut world, away, end + 150);
    settled(&mut world, after);
    let second = world.shard(away).maintenance_counts();
    let grown = u64::from(after - end) * BYTES as u64;
    assert!(
        second.fetched_bytes < grown * 3 / 2 && second.spared_bytes * 4 > first.fetched_bytes * 3,
        "{second:?}, the state grew by {grown}"
    );
}

#[test]
fn a_crash_at_any_step_of_an_installation_is_gone_on_from() {
    for seed in 0..3_u64 {
        let (mut world, away, mut end) = one_is_left_behind(SMALL);
        world.start(away);
        let mut crashes = 0;
        while world.shard(away).maintenance_counts().installs == 0 {
            // Vary the crash point, so that it falls on different file operations and between them.
            let steps = world.stores[away as usize - 1].steps() + crashes / 2 % 7;
            let deadline = world.now() + 20 * SECOND;
            while world.stores[away as usize - 1].steps() <= steps
                && world.shard(away).maintenance_counts().installs == 0
            {
                world.run_for(50_000 * (1 + seed));
                assert!(world.now() < deadline, "seed {seed}, crash {crashes}");
            }
            if world.shard(away).maintenance_counts().installs > 0 {
                break;
            }
            crashes += 1;
            world.restart(away, Crash::Seeded(seed * 100 + crashes));
            assert!(world.shard(away).faults().is_empty());
            if crashes % 10 == 0 {
                world.add(0, &payload(end, BYTES));
                end += 1;
            }
            assert!(crashes < 500, "it gets ahead");
            let has_base = world.shard(away).replicas()[0].applied.0 > 60;
            if has_base {
                break;
            }
        }
        assert!(crashes > 5, "seed {seed}: {crashes}");
        settled(&mut world, end);
    }
}

#[test]
fn a_damaged_snapshot_or_manifest_is_named_and_fetched_again() {
    for kind in [FileKind::Snapshot, FileKind::Manifest] {
        for is_lost in [false, true] {
            let (mut world, away, end) = one_is_left_behind(SMALL);
            world.start(away);
            settled(&mut world, end);
            world.run_for(SECOND);
            world.kill(away, Crash::Everything);
            let name = world.files(away, kind)[0];
            let store = &world.stores[away as usize - 1];
            if is_lost {
                assert!(store.lose(name));
            } else {
                assert!(store.edit(name, |bytes| bytes[2] ^= 0x80));
            }
            world.start(away);
            let faults = world.shard(away).faults().to_vec();
            let is_silent = is_lost && kind == FileKind::Manifest;
            assert_eq!(
                faults.len(),
                usize::from(!is_silent),
                "{kind:?}: {faults:?}"
            );
            assert!(faults.iter().all(|fault| fault.name == name), "{faults:?}");
            let raft = &world.shard(away).replicas()[0].raft;
            assert_eq!(raft.damage(), raft::config::Damage::Entries, "{kind:?}");
            assert!(raft.term().0 > 0, "term and vote are not forgotten");
            let end = add_until_installed(&mut world, away, end);
            settled(&mut world, end);
            world.run_for(SECOND);
            let raft = &world.shard(away).replicas()[0].raft;
            assert_eq!(raft.damage(), raft::config::Damage::None, "{kind:?}");
            world.restart(away, Crash::Everything);
            assert!(world.shard(away).faults().is_empty());
            let raft = &world.shard(away).replicas()[0].raft;
            assert_eq!(raft.damage(), raft::config::Damage::None, "{kind:?}");
        }
    }
}

#[test]
fn the_mark_of_a_loss_survives_until_everything_is_back() {
    let (mut world, away, end) = one_is_left_behind(SMALL);
    world.start(away);
    settled(&mut world, end);
    world.run_for(SECOND);
    world.kill(away, Crash::Everything);
    world.stores[away as usize - 1].wipe();
    for _ in 0..5 {
        world.start(away);
        let raft = &world.shard(away).replicas()[0].raft;
        assert_eq!(raft.damage(), raft::config::Damage::Entries);
        world.run_for(1_000_000);
        world.kill(away, Crash::Nothing);
    }
    world.start(away);
    settled(&mut world, end);
}

#[test]
fn a_peer_with_a_corrupt_file_is_found_out_and_another_serves() {
    let (mut world, away, end) = one_is_left_behind(SMALL);
    let leader = world.leader(0).expect("a leader");
    world.replace_disk(away);
    let name = chapter_name(0, 3);
    assert!(world.stores[leader as usize - 1].edit(name, |bytes| bytes[100] ^= 1));
    world.start(away);
    let end = add_until_installed(&mut world, away, end);
    settled(&mut world, end);
    let counts = world.shard(away).maintenance_counts();
    assert!(counts.corrupt_files > 0, "{counts:?}");
}

#[test]
fn a_peer_whose_state_is_older_than_ones_own_ends_no_fetch() {
    let mut world = World::with(5, 1, SMALL);
    let leader = world.elect();
    let [older, laggard, third, fourth] = [0, 1, 2, 3].map(|nth| (leader + nth) % 5 + 1);
    add_many(&mut world, 0..30, BYTES);
    world.settle(0);
    world.kill(older, Crash::Everything);
    add_many(&mut world, 30..60, BYTES);
    world.settle(0);
    world.kill(laggard, Crash::Everything);
    add_many(&mut world, 60..300, BYTES);
    world.run_for(SECOND);
    assert_eq!(world.leader(0), Some(leader), "nobody else led meanwhile");
    // Isolate the node `older`, so that its snapshot stays older than the state of the node
    // `laggard`.
    for other in [leader, third, fourth] {
        world.wire.cut(older, other);
    }
    world.start(older);
    world.start(laggard);
    world.run_until(SECOND, "a state is asked for", |world| {
        world.shard(laggard).transfers_open().0 == 1
    });
    // Cut the link to the leader, so that the fetch moves on to the next peer, which is `older`.
    world.wire.cut(laggard, leader);
    world.run_for(10 * SECOND);
    for other in [leader, third, fourth] {
        world.wire.heal(older, other);
    }
    world.wire.heal(laggard, leader);
    settled(&mut world, 300);
}

#[test]
fn no_more_is_moved_than_the_rate_and_nothing_is_kept_for_ever() {
    let rate = 512 << 10;
    let slow = WorldOptions {
        retention: RetentionOptions {
            fetch_bytes_per_second: rate,
            ..SMALL.retention
        },
        ..SMALL
    };
    let (mut world, away, end) = one_is_left_behind(slow);
    world.replace_disk(away);
    world.start(away);
    let from = world.now();
    let before = world.shard(away).maintenance_counts().fetched_bytes;
    world.run_for(2 * SECOND);
    let moved = world.shard(away).maintenance_counts().fetched_bytes - before;
    let seconds = (world.now() - from) / SECOND + 1;
    assert!(moved > 0 && moved <= rate * seconds + rate / 2, "{moved}");
    let leader = world.leader(0).expect("a leader");
    assert_eq!(world.shard(leader).transfers_open(), (0, 1));
    assert_eq!(world.shard(away).transfers_open().0, 1);
    world.run_for(20 * SECOND);
    settled(&mut world, end);
    assert_eq!(world.shard(away).transfers_open().0, 0);
    world.run_for(2 * shard::limits::PIN_NS);
    for node in 1..=3 {
        assert_eq!(world.shard(node).transfers_open(), (0, 0));
        let names = world.files(node, FileKind::Snapshot);
        assert_eq!(names.len(), 1, "node {node}: {names:?}");
    }
}

#[test]
fn a_replica_that_lost_its_state_does_not_answer_from_an_empty_one() {
    let (mut world, away, end) = one_is_left_behind(SMALL);
    world.start(away);
    settled(&mut world, end);
    world.kill(away, Crash::Everything);
    world.stores[away as usize - 1].wipe();
    for other in (1..=3).filter(|node| *node != away) {
        world.wire.cut(away, other);
    }
    world.start(away);
    let fault = world.shard(away).faults().first().map(|fault| fault.why);
    assert_eq!(fault, None::<FaultKind>, "nothing is there to be wrong");
    let (status, _) = world.look(away, 0, true).expect("an answer");
    assert_eq!(status, net::request::Status::Unavailable);
    world.run_for(10 * ELECTION_NS);
    assert_eq!(world.shard(away).leader_of(GroupId(0)), None);
    assert!(world.is_up(away));
}

#[test]
fn a_follower_counts_as_caught_up_only_when_it_has_applied_most() {
    let mut world = World::new(3, 1);
    let leader = world.elect();
    let follower = leader % 3 + 1;
    world.kill(follower, Crash::Nothing);
    // These payloads pack so well that all of them fit into one append.
    (0..100).for_each(|_| world.add(0, &vec![7; 512 << 10]));
    world.start(follower);
    world.run_until(10 * SECOND, "its leader knows that it has all", |world| {
        // Let each turn take virtual time, so that applying the backlog is not instantaneous.
        world.wire.0.borrow_mut().now += 200_000;
        let raft = &world.shard(leader).replicas()[0].raft;
        raft.peers().all(|peer| peer.matched == raft.last_index())
    });
    let applied = world.shard(follower).replicas()[0].applied;
    assert!((100 - 64..100).contains(&applied.0), "{applied:?}");
}
