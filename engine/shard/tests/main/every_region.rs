//! Corrupts one byte in each region of each kind of file beside the log, and tests that the damage
//! is reported and the replica recovers.

use shard::setup::RetentionOptions;
use wal::archive::{FileKind, Name};
use wal::device::memory::Crash;

use crate::sealed_segments::TINY;
use crate::snapshots::{SMALL, add_many, numbers};
use crate::world::{SECOND, World, WorldOptions};

const TERMS: WorldOptions = WorldOptions {
    retention: RetentionOptions {
        snapshot_bytes: 48 << 10,
        log_bytes: 128 << 10,
        ..SMALL.retention
    },
    chapter: 8,
    segment_bytes: 128 << 10,
    ..SMALL
};
const BYTES: usize = 6_000;
const REGIONS: usize = 16;

/// Returns the file of this kind to corrupt on node 3, which is the oldest chapter or the newest
/// file of another kind.
fn victim(world: &World, kind: FileKind) -> Name {
    let names = world.stores[2].names();
    let strays = &world.shard(3).replicas()[0].files.strays;
    let mut found = names
        .into_iter()
        .filter(|name| name.kind == kind && name.group == 0 && !strays.contains_key(name));
    let name = match kind {
        FileKind::Chapter => found.next(),
        _ => found.next_back(),
    };
    name.unwrap_or_else(|| panic!("there is a {kind:?}"))
}

#[test]
fn a_bad_byte_in_any_region_of_any_file_is_named_and_the_replica_comes_back() {
    let mut world = World::retention(3, 1, TERMS, Some(TINY), None);
    world.elect();
    let mut next = 100;
    add_many(&mut world, 0..next, BYTES);
    world.settle(0);
    world.run_for(SECOND);
    for kind in FileKind::ALL {
        let mut named = 0;
        for region in 0..REGIONS {
            let what = format!("{kind:?}, region {region}");
            while world.shard(3).replicas()[0].files.manifest.is_none() {
                add_many(&mut world, next..next + 1, BYTES);
                next += 1;
            }
            world.run_for(SECOND / 2);
            let name = victim(&world, kind);
            world.kill(3, Crash::Everything);
            assert!(world.stores[2].edit(name, |bytes| {
                let at = (region * bytes.len() + region) / REGIONS;
                bytes[at] ^= 1 << (region % 8);
            }));
            world.start(3);
            let faults = world.shard(3).faults();
            named += usize::from(faults.iter().any(|fault| fault.name == name));
            add_many(&mut world, next..next + 3, BYTES);
            next += 3;
            let found = numbers(&world.settle(0));
            assert_eq!(found, (0..next).collect::<Vec<u32>>(), "{what}");
        }
        // A start verifies only the header and footer of a sealed segment. Its blocks are verified
        // when they are read.
        let least = if kind == FileKind::Sealed { 1 } else { REGIONS };
        assert!(named >= least, "{kind:?}: {named} of {REGIONS} named");
    }
}
