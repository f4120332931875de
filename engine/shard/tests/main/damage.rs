//! Tests that a replica whose disk has lost durable writes recovers them from its peers, and that
//! nothing acknowledged is discarded.

use raft::config::Damage;
use shard::mutants::{Mutant, plant};
use wal::DamageKind;
use wal::device::memory::{Crash, MemoryDisk};

use crate::snapshots::noise;
use crate::world::{ELECTION_NS, SECOND, World};

pub(crate) const PAGE: usize = 4096;

/// Returns the file slot and the offset at which these bytes are on a disk.
pub(crate) fn locate(disk: &MemoryDisk, wanted: &[u8]) -> (u32, usize) {
    let snapshot = disk.image();
    let found = snapshot.iter().find_map(|(&slot, bytes)| {
        let at = bytes
            .windows(wanted.len())
            .position(|window| window == wanted)?;
        Some((slot, at))
    });
    found.expect("it was written")
}

fn payload(number: u8) -> Vec<u8> {
    let mut bytes = noise(u64::from(number) + 1, 3_000);
    bytes[..4].copy_from_slice(b"add ");
    bytes
}

/// Returns a cluster of three nodes that have applied `count` payloads, spread over two groups.
fn world(count: u8) -> World {
    let mut world = World::new(3, 2);
    world.elect();
    for number in 0..count {
        world.add(u64::from(number % 2), &payload(number));
    }
    world.settle(0);
    world.settle(1);
    // Wait until the idle log writes its end marker, which proves that the last records were durable.
    world.run_for(ELECTION_NS);
    world
}

fn damage_of(world: &World, node: u32, group: usize) -> Damage {
    world.shard(node).replicas()[group].raft.damage()
}

fn all_of(group: u8, count: u8) -> Vec<Vec<u8>> {
    (0..count)
        .filter(|number| number % 2 == group)
        .map(payload)
        .collect()
}

#[test]
fn a_damaged_entry_is_named_and_fetched_from_the_peers() {
    let mut world = world(12);
    world.kill(3, Crash::Everything);
    let (slot, at) = locate(&world.disks[2], &payload(4));
    world.disks[2].flip(slot, at as u64 + 1_500, 3);
    world.start(3);
    let found = world.found[2].clone();
    assert_eq!(found.len(), 1);
    assert_eq!(
        (found[0].kind, found[0].group),
        (DamageKind::Payload, Some(0))
    );
    assert!(found[0].first.is_some_and(|index| index > 1), "{found:?}");
    assert_eq!(damage_of(&world, 3, 0), Damage::Entries);
    assert_eq!(
        damage_of(&world, 3, 1),
        Damage::None,
        "the other group is whole"
    );
    world.run_until(10 * SECOND, "the repair", |world| {
        damage_of(world, 3, 0) == Damage::None
    });
    assert_eq!(world.settle(0), all_of(0, 12));
    assert_eq!(world.payloads(3, 0), all_of(0, 12));
    world.run_for(SECOND);
    world.restart(3, Crash::Everything);
    assert_eq!(world.found[2], found, "the corruption is still there");
    assert_eq!(
        damage_of(&world, 3, 0),
        Damage::None,
        "and nothing depends on it"
    );
}

#[test]
fn a_damaged_replica_votes_only_for_who_has_what_it_had() {
    for lags in [false, true] {
        let mut world = world(4);
        if lags {
            world.kill(2, Crash::Everything);
        }
        for number in 4..8 {
            world.add(u64::from(number % 2), &payload(number));
        }
        world.kill_all(Crash::Everything);
        let (slot, at) = locate(&world.disks[2], &payload(6));
        world.disks[2].flip(slot, at as u64 + 10, 0);
        world.start(2);
        world.start(3);
        world.run_for(20 * ELECTION_NS);
        let expected = if lags { None } else { Some(2) };
        assert_eq!(world.leader(0), expected, "lags: {lags}");
        world.start(1);
        world.add(0, b"after");
        let mut expected = all_of(0, 8);
        expected.push(b"after".to_vec());
        assert_eq!(world.settle(0), expected, "lags: {lags}");
    }
}

/// Returns a cluster in which node 3 found a corrupt entry while it ran alone. The corruption has
/// vanished when the node restarts after a power failure.
fn corruption_gone() -> World {
    let mut world = world(8);
    world.kill_all(Crash::Everything);
    let (slot, at) = locate(&world.disks[2], &payload(6));
    world.disks[2].flip(slot, at as u64 + 10, 0);
    world.start(3);
    world.run_for(SECOND);
    world.kill(3, Crash::Nothing);
    world.disks[2].flip(slot, at as u64 + 10, 0);
    world.disks[2].lose_power();
    world.start(3);
    assert_eq!(world.found[2], []);
    world
}

#[test]
fn a_log_that_reaches_its_recorded_end_again_is_whole() {
    assert_eq!(damage_of(&corruption_gone(), 3, 0), Damage::None);
}

#[test]
fn the_mark_stays_until_the_repair_is_done_even_if_the_corruption_is_gone() {
    // Write the hard state as the first release did, without the log's former end.
    plant(Some(Mutant::LostEndUnwritten));
    let mut world = corruption_gone();
    plant(None);
    assert_eq!(damage_of(&world, 3, 0), Damage::Entries);
    world.start(1);
    world.start(2);
    world.run_until(10 * SECOND, "the repair", |world| {
        damage_of(world, 3, 0) == Damage::None
    });
    world.run_for(SECOND);
    world.restart(3, Crash::Nothing);
    assert_eq!(damage_of(&world, 3, 0), Damage::None);
    assert_eq!(world.settle(0), all_of(0, 8));
}

#[test]
fn a_crash_during_the_repair_leaves_the_replica_damaged() {
    for step in 1..12 {
        let mut world = world(16);
        world.kill(3, Crash::Everything);
        let (slot, at) = locate(&world.disks[2], &payload(2));
        world.disks[2].flip(slot, at as u64 + 10, 0);
        world.start(3);
        world.run_for(step * 150_000);
        let was = damage_of(&world, 3, 0);
        world.restart(3, Crash::Seeded(step));
        let is_healed = was == Damage::None;
        assert!(
            is_healed || damage_of(&world, 3, 0) == Damage::Entries,
            "moment {step}: half a repair is none"
        );
        assert_eq!(world.settle(0), all_of(0, 16), "moment {step}");
        world.run_until(10 * SECOND, "the repair", |world| {
            damage_of(world, 3, 0) == Damage::None
        });
    }
}

#[test]
fn damage_that_no_peer_can_repair_stops_its_group_alone() {
    let mut world = World::new(1, 2);
    world.elect();
    for number in 0..6 {
        world.add(u64::from(number % 2), &payload(number));
    }
    world.kill(1, Crash::Everything);
    let (slot, at) = locate(&world.disks[0], &payload(2));
    world.disks[0].flip(slot, at as u64 + 10, 0);
    world.start(1);
    let found = world.found[0][0];
    assert_eq!((found.kind, found.group), (DamageKind::Payload, Some(0)));
    world.run_for(20 * ELECTION_NS);
    assert_eq!(world.leader(0), None);
    world.add(1, b"after");
    let mut expected = all_of(1, 6);
    expected.push(b"after".to_vec());
    assert_eq!(world.settle(1), expected);
}

#[test]
fn every_page_of_a_log_wiped_once_is_repaired() {
    let mut healed = 0;
    let whole = {
        let mut world = world(10);
        world.kill(3, Crash::Everything);
        world.disks[2].image()
    };
    for (&slot, bytes) in &whole {
        for at in (0..bytes.len()).step_by(PAGE) {
            if bytes[at..at + PAGE].iter().all(|&byte| byte == 0) {
                continue;
            }
            let mut world = world(10);
            world.kill(3, Crash::Everything);
            world.disks[2].edit(slot, |bytes| bytes[at..at + PAGE].fill(0xEE));
            world.start(3);
            world.add(0, b"after");
            world.add(1, b"after");
            for group in 0..2u8 {
                let mut expected = all_of(group, 10);
                expected.push(b"after".to_vec());
                assert_eq!(world.settle(u64::from(group)), expected, "{slot}, {at}");
            }
            world.run_for(2 * SECOND);
            for group in 0..2 {
                let damage = damage_of(&world, 3, group);
                assert_eq!(damage, Damage::None, "page {at} of file {slot}");
                healed += 1;
            }
        }
    }
    assert!(healed > 20, "{healed}");
}
