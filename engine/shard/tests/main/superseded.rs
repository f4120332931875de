//! Tests that a superseded entry does not come back when the record that superseded it is lost.

use machine::ids::{GroupId, Index};
use raft::config::Damage;
use shard::group::entry::EntryHead;
use wal::device::memory::Crash;
use wal::{Kind, Record, Wal};
use zerocopy::IntoBytes;

use crate::damage::{PAGE, locate};
use crate::tally::ADD;
use crate::world::World;

/// Returns a payload that names the entry's index and term.
fn payload(index: u64, term: u64) -> Vec<u8> {
    format!("entry {index} of term {term}").into_bytes()
}

/// Returns a stopped single node whose log has these entries, each in its own block. An entry is given as its index,
/// term and commit index.
///
/// The parameter `anew` is the index at which the group's log is discarded and started again.
fn world(entries: &[(u64, u64, u64)], anew: u64) -> World {
    let mut world = World::new(1, 1);
    world.kill(1, Crash::Everything);
    world.replace_disk(1);
    let device = world.disks[0].device();
    let (mut wal, _) =
        Wal::open(device, world.options(1), 0, &mut |_| {}).expect("an empty disk opens");
    let mut now = 0;
    for &(index, term, commit) in entries {
        let payload = payload(index, term);
        let head = EntryHead::command(Index(commit), 1, 1, index, ADD);
        let record = Record {
            group: 0,
            index,
            term,
            kind: Kind::Entry,
            head: head.as_bytes(),
            payload: &payload,
            payload_crc: crc32fast::hash(&payload),
        };
        if index == anew {
            wal.restart(0);
        }
        wal.append(&record).expect("there is room");
        while !wal.idle() {
            now += 1_000_000;
            wal.submit(now);
            wal.poll(now);
        }
    }
    world
}

#[test]
fn a_log_that_is_read_twice_ends_at_the_loss_both_times() {
    // Entry 2 appears again after it was committed, which forces a second replay. The record that
    // is lost is entry 3 of term 2.
    let mut world = world(
        &[
            (1, 1, 0),
            (2, 1, 1),
            (3, 1, 2),
            (2, 1, 2),
            (3, 1, 2),
            (3, 2, 2),
            (4, 2, 3),
        ],
        0,
    );
    let (slot, at) = locate(&world.disks[0], &payload(3, 2));
    world.disks[0].edit(slot, |bytes| {
        bytes[at / PAGE * PAGE..][..PAGE].fill(0);
    });
    world.start(1);
    assert_eq!(world.payloads(1, 0), [payload(1, 1), payload(2, 1)]);
    let raft = &world.shard(1).replicas()[0].raft;
    assert_eq!(
        (raft.last_index(), raft.damage()),
        (Index(2), Damage::Entries)
    );
}

#[test]
fn entries_before_a_place_where_the_log_began_anew_are_offered_to_nobody() {
    let mut world = world(&[(1, 1, 0), (2, 1, 1), (3, 1, 2), (4, 1, 3)], 3);
    world.start(1);
    let held = world.shard(1).log_of(GroupId(0));
    assert_eq!(held, Some((Index(3), Index(4))), "the log itself");
    let raft = &world.shard(1).replicas()[0].raft;
    assert_eq!(
        (raft.first_index(), raft.last_index()),
        (Index(3), Index(4))
    );
}
