//! Tests encrypted logs: what is visible on disk, which keys open them, forgeries, and the
//! uniqueness of nonces.
//!
//! With `QUORATE_LOG_KEYS=on`, the tests of crashes, corruption and repair also use encrypted logs.

mod files;

use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, any, proptest};
use wal::cipher::DataKeys;
use wal::cipher::log::{LogKeys, OVERHEAD_BYTES};
use wal::device::memory::{MemoryDevice, MemoryDisk};
use wal::identity::Life;
use wal::{DamageKind, Options, RECORD_PAYLOAD_MAX, WalError};

use crate::support::{
    Made, Opened, SEGMENT_BYTES, identity, open_as_it_is, options, put, report_cases, settle, shown,
};

fn keys(salt: u8) -> LogKeys {
    LogKeys::new(DataKeys::new(&[1; _], &[]), [salt; _])
}

fn open(disk: &MemoryDisk, keys: Option<LogKeys>) -> Opened<MemoryDevice> {
    let options = Options {
        scrub_bytes_per_second: 1 << 20,
        ..options()
    };
    open_as_it_is(disk.device().with_keys(keys), options).expect("it opens")
}

fn made(index: u64) -> Made {
    Made::entry(1, index, 1, 64)
}

/// Appends entries, each in a block of its own.
fn append(opened: &mut Opened<MemoryDevice>, indexes: &[u64]) {
    for &index in indexes {
        put(&mut opened.wal, &made(index));
        settle(&mut opened.wal);
    }
}

#[test]
fn a_log_goes_from_clear_to_one_key_to_the_next_and_each_part_is_read_and_repaired() {
    let disk = MemoryDisk::new(SEGMENT_BYTES, 1);
    append(&mut open(&disk, None), &[1]);
    append(&mut open(&disk, Some(keys(1).accepting_clear())), &[2]);
    let rotated = LogKeys::new(DataKeys::new(&[2; _], &[[1; _]]), [2; _]);
    let mut opened = open(&disk, Some(rotated.accepting_clear()));
    append(&mut opened, &[3]);
    assert_eq!(shown(&opened), [1, 2].map(made));
    let image = disk.image();
    let is_there = |index| {
        image[&0]
            .windows(16)
            .any(|it| *it == made(index).payload[..16])
    };
    assert_eq!([1, 2, 3].map(is_there), [true, false, false]);

    let (wal, records) = (
        &mut opened.wal,
        [1, 2, 3].map(|index| made(index).record().to_owned_record()),
    );
    for index in 1..=3 {
        let (slot, offset, bytes) = wal.place_of(1, index).expect("it is held");
        disk.edit(slot, |all| {
            all[offset as usize..][..bytes as usize].fill(0xEE)
        });
    }
    for now_ns in (1..2_000).map(|ms| ms * 1_000_000) {
        wal.submit(now_ns);
        wal.poll(now_ns);
        if let Some((block, _)) = wal.next_corrupt() {
            assert!(wal.repair(&block, &records[block.entries[0].1 as usize - 1..][..1]));
            settle(wal);
            assert_eq!(wal.next_repaired(), Some((block, true)));
        }
    }
    assert!(
        disk.image() == image,
        "the same bytes, although their salts were lost"
    );
    wal.read(1, 1, 3, u64::MAX, 7).expect("they are held");
    settle(wal);
    assert_eq!(wal.next_read(), Some((7, Ok(records.to_vec()))));
}

#[test]
fn without_its_key_a_log_is_refused_and_left_as_it_is() {
    let disk = MemoryDisk::new(SEGMENT_BYTES, 1);
    append(&mut open(&disk, Some(keys(1))), &[1]);
    let image = disk.image();
    for keys in [
        None,
        Some(LogKeys::new(DataKeys::new(&[2; _], &[]), [2; _])),
    ] {
        let opened = open_as_it_is(disk.device().with_keys(keys), options());
        assert_eq!(opened.err(), Some(WalError::KEY_MISSING));
        assert!(disk.image() == image);
    }
}

#[test]
fn the_largest_record_fits_with_keys_too() {
    let (disk, made) = (
        MemoryDisk::new(2 << 20, 1),
        Made::entry(1, 4, 1, RECORD_PAYLOAD_MAX),
    );
    let open = |salt| {
        open_as_it_is(
            disk.device().with_keys(Some(keys(salt))),
            Options::new(identity()),
        )
        .expect("it opens")
    };
    let mut opened = open(1);
    put(&mut opened.wal, &made);
    settle(&mut opened.wal);
    assert!(shown(&open(2)) == [made]);
}

/// Recomputes all checksums of the last block, whose only record has no head and starts at offset
/// `at`.
fn reseal(all: &mut [u8], at: usize, bytes: usize, life: Life) {
    let (seeds, block) = (life.seeds(1, 1), at - 96);
    for (seed, covered, field) in [
        (0, at + 40..at + bytes, at + 28),
        (seeds.record(at as u32), at..at + 36, at + 36),
        (0, at + 36..at + 40, block + 80),
        (seeds.block(block as u32), block + 8..at, block + 4),
    ] {
        let mut hasher = crc32fast::Hasher::new_with_initial(seed);
        hasher.update(&all[covered]);
        all[field..field + 4].copy_from_slice(&hasher.finalize().to_le_bytes());
    }
}

/// Forges a record in many ways. Returns the number of forgeries, and how many of them recovery
/// accepts.
fn forgeries(keys: Option<&LogKeys>) -> (usize, usize) {
    let disk = MemoryDisk::new(SEGMENT_BYTES, 1);
    let mut opened = open(&disk, keys.cloned());
    append(&mut opened, &[5, 10]);
    let life = Life {
        identity: identity(),
        birth: opened.wal.birth(),
    };
    let (slot, at, bytes) = opened.wal.place_of(1, 10).expect("it is held");
    let (at, bytes) = (at as usize, bytes as usize);
    let is_shown = |forge: &dyn Fn(&mut [u8])| {
        let forged = MemoryDisk::from_image(SEGMENT_BYTES, disk.image());
        forged.edit(slot, |all| {
            forge(all);
            reseal(all, at, bytes, life);
        });
        let opened = open_as_it_is(forged.device().with_keys(keys.cloned()), options());
        opened.is_ok_and(|opened| {
            assert_eq!(opened.shown.len() == 2, opened.report.damage.is_empty());
            opened.shown.len() == 2
        })
    };
    assert!(is_shown(&|_| {}));
    let flipped = (0..24)
        .chain(40..bytes)
        .map(|nth| is_shown(&|all| all[at + nth] ^= 1));
    let moved = is_shown(&|all| all.copy_within(at - 4096..at - 4096 + bytes, at));
    let (as_metadata, as_clear) = (
        is_shown(&|all| all[at + 34] = 2),
        is_shown(&|all| all[at + 35] &= !4),
    );
    let all: Vec<bool> = flipped.chain([moved, as_metadata, as_clear]).collect();
    (all.len(), all.iter().filter(|is_shown| **is_shown).count())
}

#[test]
fn records_that_are_changed_or_moved_behind_right_checksums_pass_only_without_keys() {
    assert_eq!(forgeries(None), (91, 91));
    assert_eq!(
        forgeries(Some(&keys(1).accepting_clear())),
        (91 + OVERHEAD_BYTES, 0)
    );
}

#[test]
fn clear_records_count_as_damaged_unless_they_are_expected() {
    let disk = MemoryDisk::new(SEGMENT_BYTES, 1);
    append(&mut open(&disk, None), &[1]);
    let opened = open(&disk, Some(keys(1)));
    assert_eq!(
        (shown(&opened), opened.report.damage[0].kind),
        (vec![], DamageKind::Payload)
    );
}

const RECORDS_OF_A_LIFE: u64 = 2_000;

/// Restarts repeatedly from one disk image and writes different payloads at the same offsets.
/// Returns how often one key stream encrypted two different plaintexts.
///
/// Each payload starts with zeros, so its ciphertext starts with the key stream.
fn repeated_key_streams(lives: u64, salt_of: fn(u64) -> u64, has_one_checksum: bool) -> usize {
    let disk = MemoryDisk::new(SEGMENT_BYTES, 1);
    append(&mut open(&disk, Some(keys(1))), &[1]);
    let mut streams: Vec<[u8; 16]> = Vec::new();
    for life in 0..lives {
        let (copy, mut salt) = (MemoryDisk::from_image(SEGMENT_BYTES, disk.image()), [0; 12]);
        salt[..8].copy_from_slice(&salt_of(life).to_le_bytes());
        let mut wal = open(&copy, Some(LogKeys::new(DataKeys::new(&[1; _], &[]), salt))).wal;
        let mut made = Made::entry(2, 0, 1, 0);
        for index in 1..=RECORDS_OF_A_LIFE {
            let text = (life * RECORDS_OF_A_LIFE + index) as u32;
            (made.index, made.payload) = (index, [&[0; 12][..], &text.to_le_bytes()].concat());
            if has_one_checksum {
                made.payload
                    .extend(crc32fast::hash(&made.payload).to_le_bytes());
            }
            put(&mut wal, &made);
        }
        settle(&mut wal);
        let image = copy.image();
        for index in 1..=RECORDS_OF_A_LIFE {
            let (slot, at, _) = wal.place_of(2, index).expect("it is held");
            streams.push(
                *image[&slot][at as usize + 40..]
                    .first_chunk()
                    .expect("a payload"),
            );
        }
    }
    streams.sort_unstable();
    streams
        .windows(2)
        .filter(|two| two[0][..12] == two[1][..12] && two[0] != two[1])
        .count()
}

#[test]
fn no_key_stream_covers_two_texts_in_restored_images_and_cloned_processes() {
    let records =
        std::env::var("QUORATE_NONCES").map_or(100_000, |it| it.parse().expect("a number"));
    // Each salt is shared by four restarts, which simulates clones of a running process.
    assert_eq!(
        repeated_key_streams(records / RECORDS_OF_A_LIFE, |life| life / 4, false),
        0
    );
    report_cases("key streams", records);
    assert_eq!(repeated_key_streams(2, |life| life, true), 0);
    let planted = repeated_key_streams(2, |_| 0, true);
    assert_eq!(
        planted as u64, RECORDS_OF_A_LIFE,
        "with one salt, head and checksum the judge finds them"
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn nothing_is_read_but_what_was_encrypted(
        clear in vec(any::<u8>(), 0..300), edits in vec(any::<(u32, u8)>(), 0..3), cut in 0..3_u8,
    ) {
        wal::cipher::fuzz::check(&clear, &edits, cut);
    }
}
