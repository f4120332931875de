//! Exhaustive crash tests, which simulate a power failure at every write and every file operation
//! of one small run.
//!
//! - The run appends entries, rotates log segments, takes snapshots, writes chapters, seals,
//!   uploads, applies receipts, deletes files and truncates the log. A recovery follows each crash.
//! - Each crash point is tried with every subset of the writes in flight, and with each write torn
//!   at several sectors. Of the pending file operations and uploads, either none, all or only the
//!   first take effect.
//! - Some crashes are followed by a second power failure while the log is opened, and at every step
//!   until the group has a leader again. `QUORATE_SEEDS_FACTOR=0` does that for all crashes, and
//!   `QUORATE_SEEDS_PART=k/n` runs one part of them.
//! - After each recovery, every acknowledged payload must be present, no payload that was never
//!   sent may appear, and every entry of the archived log must be readable.

use std::collections::BTreeMap;

use shard::group::sealed_segments::History;
use shard::setup::RetentionOptions;
use wal::device::memory::{Crash, MemoryDisk};

use crate::sealed_segments::{TINY, is_without_gap, whole_archived_log};
use crate::snapshots::{SMALL, numbers, payload};
use crate::tally::ADD;
use crate::vault::Vault;
use crate::world::{SECOND, World, WorldOptions};

const BYTES: usize = 24_000;
const COUNT: u32 = 36;
/// By default, one in this many crashes is followed by further crashes during the recovery.
const SECOND_ONE_OF: u64 = 48;

const TERMS: WorldOptions = WorldOptions {
    retention: RetentionOptions {
        snapshot_bytes: 96 << 10,
        log_bytes: 256 << 10,
        ..SMALL.retention
    },
    chapter: 8,
    segment_bytes: 128 << 10,
    ..SMALL
};

/// Returns the numbers of log writes, file operations and uploads so far. A change of any of them
/// is a new crash point.
fn crash_point(world: &World) -> (u64, u64, u64) {
    let vault = world.vault.as_ref().map_or(0, Vault::steps);
    (
        world.disks[0].writes_begun(),
        world.stores[0].steps(),
        vault,
    )
}

/// Lists the ways in which a crash can keep, drop or tear the log writes in flight.
fn rules(world: &World) -> Vec<Crash> {
    let sectors = world.disks[0].sectors_in_flight();
    let mut rules: Vec<Crash> = (0..1_u64 << sectors.len().min(4))
        .map(Crash::Subset)
        .collect();
    for (nth, count) in sectors.iter().enumerate() {
        for sector in [1, count / 2, count - 1] {
            if 0 < sector && sector < *count {
                rules.push(Crash::Torn(nth, sector));
                rules.push(Crash::TornFront(nth, sector));
            }
        }
    }
    rules
}

/// Restarts the node, and checks that it has all acknowledged payloads in order, and none that was
/// not sent.
fn check(mut world: World, acknowledged: u32, sent: u32, what: &str) {
    world.start(1);
    let faults = world.shard(1).faults();
    assert!(faults.is_empty(), "{what}: {faults:?}");
    world.elect();
    world.run_for(SECOND / 50);
    let found = numbers(&world.payloads(1, 0));
    let count = found.len() as u32;
    assert!(
        acknowledged <= count && count <= sent,
        "{what}: {count} of {acknowledged} to {sent}"
    );
    assert_eq!(found, (0..count).collect::<Vec<u32>>(), "{what}");
    if world.archives_log() {
        let sealed = whole_archived_log(&world, 1, 0);
        assert!(is_without_gap(&sealed), "{what}: {sealed:?}");
    }
}

/// The numbers of payloads that were acknowledged and sent before a crash, and its description for
/// failure messages.
struct Case {
    acknowledged: u32,
    sent: u32,
    what: String,
}

/// Returns `n` such that one in `n` crashes is followed by further crashes. A larger
/// `QUORATE_SEEDS_FACTOR` selects more of them, and 0 selects all.
fn second_one_of() -> u64 {
    let factor = std::env::var("QUORATE_SEEDS_FACTOR").ok();
    match factor.and_then(|factor| factor.parse::<u64>().ok()) {
        Some(0) => 1,
        factor => (SECOND_ONE_OF / factor.unwrap_or(1)).max(1),
    }
}

/// Parses `QUORATE_SEEDS_PART` as `k/n`. Of the crashes that were selected for further crashes, this run then takes
/// every `n`-th, beginning with the `k`-th. Without the variable it takes all of them.
fn part() -> (u64, u64) {
    let part = std::env::var("QUORATE_SEEDS_PART").unwrap_or_default();
    let numbers = part.split_once('/');
    let numbers = numbers.and_then(|(k, n)| Some((k.parse().ok()?, n.parse().ok()?)));
    numbers.unwrap_or((0, 1))
}

fn is_followed(crash: u64) -> bool {
    let (one_of, (k, n)) = (second_one_of(), part());
    crash.is_multiple_of(one_of) && (crash / one_of) % n == k
}

/// Returns the log's files after only the first `sectors` sectors of a write have reached them.
fn torn(
    mut snapshot: BTreeMap<u32, Vec<u8>>,
    write: &(u32, u64, Vec<u8>),
    sectors: usize,
) -> BTreeMap<u32, Vec<u8>> {
    let (slot, offset, bytes) = write;
    let bytes = &bytes[..bytes.len().min(sectors * 512)];
    if let Some(into) = snapshot.get_mut(slot) {
        into[*offset as usize..*offset as usize + bytes.len()].copy_from_slice(bytes);
    }
    snapshot
}

/// Simulates power failures while the log is being opened. Each write of that phase is dropped or torn in turn, both
/// with and without the phase's file deletions. Returns the number of crashes.
fn crashes_while_opening(world: &World, case: &Case) -> u64 {
    let before = (world.disks[0].image(), world.stores[0].copy());
    let mut opened = world.after_crash(Crash::Nothing, 0, 0);
    opened.disks[0].record();
    opened.start(1);
    let writes = opened.disks[0].recorded();
    assert!(!writes.is_empty(), "an opening writes");
    let mut crashes = 0;
    for nth in 0..writes.len() {
        let mut snapshot = before.0.clone();
        for write in &writes[..nth] {
            snapshot = torn(snapshot, write, usize::MAX / 512);
        }
        for sectors in [0, 1, writes[nth].2.len() / 512 - 1] {
            for has_removed in [false, true] {
                let mut world = world.after_crash(Crash::Nothing, 0, 0);
                let snapshot = torn(snapshot.clone(), &writes[nth], sectors);
                world.disks[0] = MemoryDisk::from_image(TERMS.segment_bytes, snapshot);
                world.disks[0].set_latency_ns(50_000, 150_000);
                let store = if has_removed {
                    &opened.stores[0]
                } else {
                    &before.1
                };
                world.stores[0] = store.copy();
                world.stores[0].set_latency_ns(50_000, 500_000);
                let what = format!("{}, then opening {nth} {sectors} {has_removed}", case.what);
                check(world, case.acknowledged, case.sent, &what);
                crashes += 1;
            }
        }
    }
    crashes
}

/// Simulates a power failure at every write and file operation from the opening until the group has
/// a leader. Returns the number of crashes.
fn crashes_until_led(world: &World, case: &Case) -> u64 {
    let mut world = world.after_crash(Crash::Nothing, 0, 0);
    world.start(1);
    let mut crashes = 0;
    let mut last = crash_point(&world);
    let mut again = |world: &World, last| {
        for rule in [Crash::Nothing, Crash::Everything, Crash::Torn(0, 1)] {
            let happened = if rule == Crash::Everything {
                world.stores[0].steps_waiting()
            } else {
                0
            };
            let what = format!("{}, then {last:?}, {rule:?}, {happened}", case.what);
            let after = world.after_crash(rule, happened, happened);
            check(after, case.acknowledged, case.sent, &what);
            crashes += 1;
        }
    };
    again(&world, last);
    while world.leader(0).is_none() {
        world.step();
        if crash_point(&world) != last {
            last = crash_point(&world);
            again(&world, last);
        }
    }
    crashes
}

/// Simulates and checks every way in which the power can fail at the current point of the run.
fn crashes_at(world: &World, point: u64, case: &Case, counts: &mut (u64, u64)) {
    let waiting = world.stores[0].steps_waiting();
    let in_flight = world.vault.as_ref().map_or(0, Vault::in_flight);
    for (nth, rule) in rules(world).into_iter().enumerate() {
        // Try each crash rule without any pending file operation or upload taking effect. Then let all
        // of them take effect, or, for every second rule, only the first of them.
        let some = |all: usize| [all, all.min(1)][nth % 2];
        let mut happens = vec![(0, 0), (some(waiting), 0), (0, some(in_flight))];
        happens.dedup();
        happens.truncate(if in_flight == 0 { 2 } else { 3 });
        for (happened, arrived) in happens {
            let case = Case {
                what: format!("point {point}, {rule:?}, {happened} steps, {arrived} files"),
                ..*case
            };
            let after = world.after_crash(rule, happened, arrived);
            counts.0 += 1;
            if is_followed(counts.0) {
                counts.1 += crashes_while_opening(&after, &case);
                counts.1 += crashes_until_led(&after, &case);
            }
            check(after, case.acknowledged, case.sent, &case.what);
        }
    }
}

#[expect(clippy::print_stdout, reason = "how many there were is the result")]
fn every_crash_of(archived_log: Option<History>, vault: Option<Vault>) {
    let mut world = World::retention(1, 1, TERMS, archived_log, vault);
    world.elect();
    let (mut points, mut counts, mut carried) = (0, (0, 0), 0);
    let mut last = (crash_point(&world), 0);
    for number in 0..COUNT {
        let id = world.request(1, 0, ADD, &payload(number, BYTES), false);
        while world.reply(id).is_none() {
            world.step();
            let in_flight = world.vault.as_ref().map_or(0, Vault::in_flight);
            if (crash_point(&world), in_flight) == last {
                continue;
            }
            last = (crash_point(&world), in_flight);
            points += 1;
            carried += u64::from(in_flight > 0);
            let case = Case {
                acknowledged: number + u32::from(world.reply(id).is_some()),
                sent: number + 1,
                what: String::new(),
            };
            crashes_at(&world, points, &case, &mut counts);
        }
    }
    let (maintenance, sealing) = (
        world.shard(1).maintenance_counts(),
        world.shard(1).seal_counts(),
    );
    assert!(counts.0 > 700 && counts.1 > 300, "{counts:?} crashes");
    println!("{} crashes, {} more after some of them", counts.0, counts.1);
    assert!(
        points > 100
            && maintenance.snapshots > 2
            && maintenance.chapters > 2
            && maintenance.entries_released > 8
    );
    let log = world.shard(1).log_stats();
    let files = (log.segments_free + log.segments_retired + log.segments_used) as u64;
    let begun = log.segments_recycled + log.segments_used as u64;
    assert!(
        begun > files,
        "some files were written a second time: {log:?}"
    );
    if archived_log.is_some() {
        assert!(sealing.sealed_files > 1, "{sealing:?}");
    }
    if world.vault.is_some() {
        assert!(
            sealing.receipts > 0 && sealing.sealed_files_gone > 0 && carried > 0,
            "{sealing:?}, {carried}"
        );
    }
}

#[test]
fn every_crash_while_the_log_is_given_up() {
    every_crash_of(None, None);
}

#[test]
#[ignore = "slow"]
fn every_crash_while_the_log_is_sealed_and_stored() {
    every_crash_of(Some(TINY), Some(Vault::default()));
}
