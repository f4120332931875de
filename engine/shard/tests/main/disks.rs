//! Tests nodes that start on a new, rolled-back or truncated disk without any command-line flag that announces the
//! fault.
//!
//! In whatever order the nodes start, they must never form a quorum that lacks an acknowledged write. They must recover
//! without an operator whenever an intact copy is left.

use machine::ids::GroupId;
use raft::config::Damage;
use shard::setup::Accepted;
use wal::Device;
use wal::archive::memory::MemoryStore;
use wal::device::memory::Crash;

use crate::accepted_loss::filled;
use crate::snapshots::noise;
use crate::world::{ELECTION_NS, SECOND, World};

/// The fault that hits the disk of node 3 while all nodes are stopped.
#[derive(Clone, Copy, Debug)]
enum Fate {
    /// The end of the log is overwritten with zeros.
    Erased,
    /// The end of the log is overwritten with zeros, and the machine lost power some time after the
    /// last write.
    ErasedWithoutPower,
    /// The log and its watermarks (the file that records how far the log was durable) are replaced by
    /// earlier copies.
    PutBack,
    /// The log is replaced by an earlier copy, but the watermarks beside it are not.
    LogPutBack,
    /// All segments are deleted. The node starts, and loses power before it has written a record.
    Deleted,
    /// Like `Deleted`, but after an earlier power failure. The watermarks that the node writes during its short run
    /// reach the disk.
    DeletedWithoutPower,
    New,
}

const FATES: [Fate; 7] = [
    Fate::Erased,
    Fate::ErasedWithoutPower,
    Fate::PutBack,
    Fate::LogPutBack,
    Fate::Deleted,
    Fate::DeletedWithoutPower,
    Fate::New,
];

pub(crate) fn payload(number: u8) -> Vec<u8> {
    noise(u64::from(number) + 1, 1_000)
}

pub(crate) fn whole(world: &World, node: u32) -> bool {
    let replicas = world.shard(node).replicas().iter();
    replicas
        .map(|one| (one.raft.damage(), one.raft.is_unconfirmed()))
        .all(|memory| memory == (Damage::None, false))
}

/// Runs until no replica is damaged or unconfirmed.
pub(crate) fn await_whole(world: &mut World, limit_ns: u64) {
    let nodes = world.disks.len() as u32;
    let are_whole = |world: &World| (1..=nodes).all(|node| whole(world, node));
    world.run_until(limit_ns, "all are whole", are_whole);
}

/// Returns a stopped cluster in which only nodes 1 and 3 acknowledged the last writes, and the
/// fault `fate` then hit the disk of node 3.
fn struck(fate: Fate) -> World {
    let mut world = filled(3, 4);
    let disk = world.disks[2].clone();
    let (earlier, watermarks) = (disk.image(), disk.marks());
    world.kill(2, Crash::Everything);
    (4..8).for_each(|number| world.add(0, &payload(number)));
    world.run_for(SECOND);
    world.kill(1, Crash::Everything);
    world.kill(3, Crash::Everything);
    match fate {
        Fate::Erased | Fate::ErasedWithoutPower => {
            if matches!(fate, Fate::ErasedWithoutPower) {
                disk.lose_power();
            }
            disk.edit(0, |bytes| {
                let end = bytes.iter().rposition(|byte| *byte > 0).expect("written");
                let from = (end - 4 * 4_096).next_multiple_of(4_096);
                bytes[from..].fill(0);
            });
        }
        Fate::PutBack => disk.exchange_all(earlier, watermarks),
        Fate::LogPutBack => {
            for (slot, bytes) in earlier {
                disk.edit(slot, |now| now.copy_from_slice(&bytes));
            }
        }
        Fate::Deleted | Fate::DeletedWithoutPower => {
            let is_second_failure = matches!(fate, Fate::DeletedWithoutPower);
            if is_second_failure {
                disk.lose_power();
            }
            disk.image().into_keys().for_each(|slot| disk.remove(slot));
            world.start(3);
            world.kill(3, Crash::Everything);
            if is_second_failure {
                disk.device().marks().expect("it has them").write_back();
            }
            disk.lose_power();
        }
        Fate::New => {
            disk.exchange(Default::default());
            world.stores[2].exchange(&MemoryStore::new(0));
        }
    }
    world
}

#[test]
fn no_quorum_forms_without_what_was_acknowledged() {
    for fate in FATES {
        let mut world = struck(fate);
        world.start(3);
        world.start(2);
        world.run_for(20 * ELECTION_NS);
        assert_eq!(world.leader(0), None, "{fate:?}: node 1 alone has it all");
        world.start(1);
        world.add(0, b"after");
        let mut expected: Vec<Vec<u8>> = (0..8).map(payload).collect();
        expected.push(b"after".to_vec());
        assert_eq!(world.settle(0), expected, "{fate:?}");
        await_whole(&mut world, 10 * SECOND);
        // Node 3 counts in quorums again, so it can commit with node 2 alone.
        world.kill(1, Crash::Everything);
        world.add(0, b"later");
        expected.push(b"later".to_vec());
        world.run_until(10 * SECOND, "node 3 has it", |world| {
            world.payloads(3, 0) == expected
        });
    }
}

#[test]
fn a_group_that_goes_on_takes_the_node_back_without_a_word() {
    for fate in FATES {
        let mut world = struck(fate);
        world.start(1);
        world.start(2);
        world.add(0, b"meanwhile");
        world.start(3);
        await_whole(&mut world, 10 * SECOND);
        let mut expected: Vec<Vec<u8>> = (0..8).map(payload).collect();
        expected.push(b"meanwhile".to_vec());
        assert_eq!(world.settle(0), expected, "{fate:?}");
        assert_eq!(world.payloads(3, 0), expected, "{fate:?}");
    }
}

/// The log loses its last writes unnoticed, as on a disk that acknowledges writes from a volatile
/// cache.
#[test]
fn an_end_that_neither_marks_nor_peers_recorded_is_sent_again() {
    let mut world = World::new(3, 1);
    world.elect();
    world.add(0, &payload(0));
    world.run_for(SECOND);
    let disk = world.disks[2].clone();
    let mut expected = vec![payload(0)];
    // The watermarks and the peers record log positions only at intervals, so some of these rounds
    // lose a write that neither has recorded.
    for number in 1..6 {
        let earlier = disk.image();
        world.add(0, &payload(number));
        world.settle(0);
        world.kill(3, Crash::Everything);
        disk.lose_power();
        for (slot, bytes) in earlier {
            disk.edit(slot, |now| now.copy_from_slice(&bytes));
        }
        world.start(3);
        expected.push(payload(number));
        world.run_until(10 * SECOND, "node 3 has it again", |world| {
            world.payloads(3, 0) == expected && world.shard(3).remembers_all()
        });
        world.run_for(SECOND + u64::from(number) * SECOND / 30);
    }
}

#[test]
fn peers_with_younger_disks_do_not_vouch_for_a_new_one() {
    let mut world = World::new(5, 1);
    world.elect();
    world.add(0, &payload(0));
    world.run_for(SECOND);
    let renew = |world: &mut World, node: u32| {
        world.kill(node, Crash::Everything);
        world.disks[node as usize - 1].exchange(Default::default());
        world.stores[node as usize - 1].exchange(&MemoryStore::new(0));
    };
    renew(&mut world, 5);
    for node in [4, 3, 2, 1] {
        renew(&mut world, node);
        world.start(node);
        world.run_until(20 * SECOND, "it is whole", |world| {
            world.shard(node).remembers_all()
        });
    }
    (1..=4).for_each(|node| world.kill(node, Crash::Everything));
    (3..=5).for_each(|node| world.start(node));
    world.run_for(20 * ELECTION_NS);
    assert!(!whole(&world, 5), "nobody here knows what it has promised");
    world.start(2);
    world.run_until(20 * SECOND, "a leader proves itself", |world| {
        whole(world, 5)
    });
    world.start(1);
    assert_eq!(world.settle(0), [payload(0)]);
}

/// All nodes of an idle cluster are copied to other machines, so no original is left and all copies
/// agree.
#[test]
fn a_cluster_that_was_moved_as_copies_goes_on() {
    let mut world = filled(3, 4);
    for node in 1..=3 {
        world.kill(node, Crash::Everything);
        let disk = &world.disks[node as usize - 1];
        disk.exchange_all(disk.image(), disk.marks());
    }
    world.start(1);
    world.start(2);
    world.run_for(20 * ELECTION_NS);
    assert_eq!(world.leader(0), None, "the third may know more");
    world.start(3);
    world.add(0, b"after");
    assert_eq!(world.settle(0).len(), 5);
}

#[test]
fn a_lone_node_goes_on_from_a_copy() {
    let mut world = World::new(1, 1);
    world.elect();
    world.add(0, &payload(1));
    world.kill(1, Crash::Everything);
    let disk = &world.disks[0];
    disk.exchange_all(disk.image(), disk.marks());
    world.start(1);
    world.add(0, b"after");
    assert_eq!(world.settle(0).len(), 2);
}

#[test]
fn machines_that_lose_their_power_together_go_on_with_any_two() {
    let mut world = World::new(3, 1);
    world.elect();
    (0..4).for_each(|number| world.add(0, &payload(number)));
    for node in 1..=3 {
        world.kill(node, Crash::Nothing);
        world.disks[node as usize - 1].lose_power();
    }
    world.start(2);
    world.start(3);
    world.add(0, b"after");
    world.start(1);
    assert_eq!(world.settle(0).len(), 5);
}

/// Returns the file slot and the offset at which the payload with this number is on a node's disk.
pub(crate) fn locate(world: &World, node: u32, number: u8) -> (u32, usize) {
    crate::damage::locate(&world.disks[node as usize - 1], &payload(number))
}

/// Every replica has lost different entries. Each entry has an intact copy somewhere, so the group
/// recovers without an operator.
#[test]
fn damage_in_a_different_place_on_each_replica_is_made_good() {
    // Each case lists the damaged payloads of nodes 1, 2 and 3, and whether entire pages are wiped
    // instead of single bits flipped.
    let cases: [([&[u8]; 3], bool); 6] = [
        ([&[1], &[3], &[5]], false),
        ([&[5], &[3], &[1]], false),
        ([&[1, 6], &[2, 7], &[3, 8]], false),
        ([&[0], &[1], &[2]], true),
        ([&[8], &[9], &[0, 1, 2]], true),
        ([&[9], &[8, 0], &[7]], true),
    ];
    for (damaged, wipes) in cases {
        let mut world = filled(3, 10);
        world.kill_all(Crash::Everything);
        for (node, numbers) in (1..=3).zip(damaged) {
            for &number in numbers {
                let (slot, at) = locate(&world, node, number);
                let disk = &world.disks[node as usize - 1];
                if wipes {
                    let page = at / 4_096 * 4_096;
                    disk.edit(slot, |bytes| bytes[page..page + 4_096].fill(0));
                } else {
                    disk.flip(slot, at as u64 + 7, 1);
                }
            }
        }
        world.start_all();
        for node in 1..=3 {
            let damage = world.shard(node).replicas()[0].raft.damage();
            assert_eq!(damage, Damage::Entries, "{damaged:?}: node {node}");
        }
        world.run_until(20 * SECOND, "a leader", |world| world.leader(0).is_some());
        world.add(0, b"after");
        let mut expected: Vec<Vec<u8>> = (0..10).map(payload).collect();
        expected.push(b"after".to_vec());
        assert_eq!(world.settle(0), expected, "{damaged:?}");
        await_whole(&mut world, 10 * SECOND);
        (1..=3).for_each(|node| assert_eq!(world.payloads(node, 0), expected));
    }
}

/// If no intact copy of an entry is left, the group halts and reports that entry.
#[test]
fn an_entry_without_a_good_copy_halts_its_group() {
    let mut world = World::new(3, 2);
    world.elect();
    (0..6).for_each(|number| world.add(0, &payload(number)));
    world.add(1, b"other");
    world.settle(0);
    world.settle(1);
    world.run_for(SECOND);
    world.kill_all(Crash::Everything);
    for node in 1..=3 {
        let (slot, at) = locate(&world, node, 3);
        world.disks[node as usize - 1].flip(slot, at as u64 + 7, 1);
    }
    world.start_all();
    world.run_for(20 * SECOND);
    assert_eq!(world.leader(0), None);
    assert!(world.leader(1).is_some(), "the other group goes on");
    world.add(1, b"after");
    assert_eq!(world.settle(1).len(), 2);
    // The report names entry 5, which is the fourth payload after the leader's empty first entry.
    for node in 1..=3 {
        let lacks = world.shard(node).replicas()[0].missing_entries();
        assert_eq!(lacks.map(|(first, _)| first.0), Some(5), "node {node}");
        let mut report = shard::metrics::report::CoreReport::default();
        world
            .shard(node)
            .report(&mut report, machine::ids::Time(0), 1);
        let reported = &report.troubles[0];
        assert!(
            reported
                .text
                .starts_with("group 0: this replica lost entries 5 to"),
            "{reported:?}"
        );
        assert!(reported.what_to_do.contains("--accept-loss") && reported.since_ns.is_some());
    }
    // Once the loss is accepted on two nodes, the group continues without that entry and the later
    // ones.
    world.accepts = Accepted::Groups(vec![GroupId(0)]);
    for node in [1, 2] {
        world.restart(node, Crash::Everything);
    }
    world.accepts = Accepted::Nothing;
    world.add(0, b"after");
    let mut expected: Vec<Vec<u8>> = (0..3).map(payload).collect();
    expected.push(b"after".to_vec());
    assert_eq!(world.settle(0), expected);
    await_whole(&mut world, 10 * SECOND);
    world.kill_all(Crash::Everything);
    world.start_all();
    world.run_until(SECOND, "no second acceptance is needed", |world| {
        (1..=3).all(|node| world.payloads(node, 0) == expected)
    });
}

/// A single node has no peer to recover from, so it continues only when an operator accepts the
/// loss.
#[test]
fn a_lone_node_goes_on_when_its_loss_is_accepted() {
    let mut world = World::new(1, 1);
    world.elect();
    (0..4).for_each(|number| world.add(0, &payload(number)));
    world.kill(1, Crash::Everything);
    let (slot, at) = locate(&world, 1, 2);
    world.disks[0].flip(slot, at as u64 + 7, 1);
    world.start(1);
    world.run_for(20 * SECOND);
    assert_eq!(world.leader(0), None);
    world.kill(1, Crash::Everything);
    world.accepts = Accepted::Everything;
    world.start(1);
    world.accepts = Accepted::Nothing;
    world.add(0, b"after");
    let expected = [payload(0), payload(1), b"after".to_vec()];
    assert_eq!(world.payloads(1, 0), expected);
    world.restart(1, Crash::Everything);
    world.run_until(SECOND, "a leader", |world| world.payloads(1, 0) == expected);
}
