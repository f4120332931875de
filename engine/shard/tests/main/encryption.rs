//! Tests what a node without keys does when its peers encrypt.

use machine::ids::{Index, NodeId};
use shard::metrics::kinds::KEYS_MISSING;
use shard::peers::encryption::Encryption;
use wal::device::memory::Crash;

use crate::accepted_loss::troubles;
use crate::sealed_segments::TINY;
use crate::snapshots::{SMALL, payload};
use crate::vault::Vault;
use crate::world::{SECOND, World};

fn encryption(has_keys: bool, is_optional: bool) -> Encryption {
    let mut encryption = Encryption::default();
    (encryption.of_disk, encryption.of_objects) = (has_keys, has_keys);
    encryption.is_optional = is_optional;
    encryption
}

fn restart(world: &mut World, node: u32, has_keys: bool) {
    world.restart(node, Crash::Seeded(1));
    world
        .shard_mut(node)
        .set_encryption(encryption(has_keys, false));
    world.run_for(SECOND);
}

#[test]
fn a_leader_without_keys_uploads_nothing_while_a_peer_encrypts() {
    for is_optional in [false, true] {
        let vault = Vault::default();
        let mut world = World::retention(3, 1, SMALL, Some(TINY), Some(vault.clone()));
        let leader = world.elect();
        world
            .shard_mut(leader)
            .set_encryption(encryption(false, is_optional));
        world.add(0, b"clear");
        let follower = leader % 3 + 1;
        restart(&mut world, follower, true);
        for nth in 0..40 {
            world.add(0, &payload(nth, 30_000));
        }
        // The leader remembers that the peer encrypts, even while that peer is down.
        world.kill(follower, Crash::Seeded(1));
        world.run_for(30 * SECOND);
        assert_eq!(world.leader(0), Some(leader));
        assert!(troubles(&world, leader).contains(&KEYS_MISSING.to_owned()));
        assert_eq!(world.shard(leader).lacks_keys_of(), None);
        assert_eq!(vault.steps() > 0, is_optional);

        restart(&mut world, follower, false);
        world.run_until(60 * SECOND, "it uploads", |_| !vault.files(0).is_empty());
        assert!(!troubles(&world, leader).contains(&KEYS_MISSING.to_owned()));
    }
}

#[test]
fn a_new_disk_without_keys_takes_no_entry_from_encrypted_peers() {
    let mut world = World::new(3, 1);
    for node in 1..=3 {
        world
            .shard_mut(node)
            .set_encryption(encryption(true, false));
    }
    world.add(0, b"secret");
    let new = world.elect() % 3 + 1;
    world.kill(new, Crash::Seeded(1));
    world.replace_disk(new);
    world.start(new);
    world.run_for(5 * SECOND);
    let shard = world.shard(new);
    assert!(
        shard
            .lacks_keys_of()
            .is_some_and(|peer| peer != NodeId(new))
    );
    assert_eq!(shard.replicas()[0].raft.last_index(), Index(0));
}
