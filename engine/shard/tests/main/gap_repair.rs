//! Replicas that fill each other's gaps: a crash during the repair loses nothing.

use raft::config::Damage;
use wal::device::memory::Crash;

use crate::disks::{payload, place_of};
use crate::world::{SECOND, Terms, World};

/// Old holes go into a snapshot, and recent ones are written again, before the others' logs are overwritten.
#[test]
fn the_first_leader_after_damage_on_all_replicas_has_everything_on_its_disk() {
    for (damaged, snapshots) in [([1, 3, 5], true), ([199, 198, 197], false)] {
        let terms = Terms {
            chapter: 1_000,
            segment_bytes: 128 << 10,
            segments_max: 64,
            ..Terms::default()
        };
        let mut world = World::with(3, 1, terms);
        world.elect();
        (0..200).for_each(|number| world.add(0, &payload(number)));
        world.settle(0);
        (1..=3).for_each(|node| world.kill(node, Crash::Everything));
        for (node, number) in (1..=3).zip(damaged) {
            let (slot, at) = place_of(&world, node, number);
            world.disks[node as usize - 1].flip(slot, at as u64 + 7, 1);
        }
        (1..=3).for_each(|node| world.start(node));
        world.run_until(10 * SECOND, "a leader", |world| world.leader(0).is_some());
        let leader = world.leader(0).expect("just seen");
        (1..=3).for_each(|node| world.kill(node, Crash::Nothing));
        world.start(leader);
        let replica = &world.shard(leader).replicas()[0];
        assert_eq!(replica.raft.damage(), Damage::None, "{damaged:?}");
        assert_eq!(replica.files.manifest.is_some(), snapshots, "{damaged:?}");
        (1..=3)
            .filter(|node| *node != leader)
            .for_each(|node| world.start(node));
        world.add(0, b"after");
        let (found, expected) = (world.settle(0), (0..200).map(payload));
        let is_all = found
            .iter()
            .cloned()
            .eq(expected.chain([b"after".to_vec()]));
        assert!(is_all, "{damaged:?}: {} entries", found.len());
    }
}
