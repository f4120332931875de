//! Property tests with random bytes; the fuzz targets in `tools/fuzz` use the same checks.

use ledger::lost_rows::LostRows;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use crate::hostile::{check_chapter, check_instruction, check_snapshot, sample};
use crate::script::cases;

/// Runs a check at least `times` times, each time on up to `length_max` random bytes.
fn drive(seed: u64, times: u64, length_max: u64, check: fn(&[u8])) {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    for _ in 0..cases(times) {
        let length = 1 + random.next_u64() % length_max;
        let mut input = vec![0; length as usize];
        random.fill_bytes(&mut input);
        check(&input);
    }
}

#[test]
fn no_snapshot_with_sound_checksums_panics() {
    drive(1, 750, 40, check_snapshot);
}

#[test]
fn no_chapter_with_sound_checksums_panics() {
    drive(2, 750, 40, check_chapter);
}

#[test]
fn no_head_of_a_volume_with_a_sound_checksum_panics() {
    drive(4, 50, 120, crate::hostile_volumes::check_volume);
}

#[test]
fn no_request_panics() {
    let mut random = ChaCha8Rng::seed_from_u64(3);
    for operation in 0..=255_u8 {
        for bytes in [0, 16, 32, 64, 128, 256, 384, 100, size_of::<LostRows>()] {
            let mut input = vec![operation; 1 + bytes];
            for byte in &mut input[1..] {
                // Most bytes are zero, because otherwise every event would fail the first
                // validation rule.
                *byte = if random.next_u32() % 8 == 0 {
                    random.next_u32() as u8 % 4
                } else {
                    0
                };
            }
            check_instruction(&input);
        }
    }
}

#[test]
fn the_sample_has_a_bit_of_everything() {
    let (ledger, chapters, snapshot) = sample();
    let audit = ledger.audit();
    assert!(chapters.len() == 2 && snapshot.len() > 1_000);
    assert!(audit.pendings_open.get() > 0 && audit.ids_spent.get() == 2);
}
