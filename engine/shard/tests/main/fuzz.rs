//! Runs this crate's parsers on random bytes, with the same checks as the fuzz targets in
//! `tools/fuzz`.

use machine::sessions::snapshot::check as check_sessions;
use shard::fuzz::check_record;

/// Returns random bytes that are mostly zero or small, like valid input. Uniform bytes would never
/// pass a parser's first check.
fn bytes(random: &mut u64, length: usize) -> Vec<u8> {
    let byte = |random: &mut u64| {
        *random = random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        match *random >> 60 {
            0..11 => 0,
            11..15 => (*random >> 40) as u8 % 4,
            _ => (*random >> 48) as u8,
        }
    };
    (0..length).map(|_| byte(random)).collect()
}

#[test]
fn no_record_panics() {
    let mut random = 1;
    for length in 0..200 {
        for _ in 0..30 {
            let record = bytes(&mut random, length);
            let bulk = bytes(&mut random, length % 17);
            check_record(&record, &bulk);
        }
    }
}

#[test]
fn no_sessions_of_a_snapshot_panic() {
    let mut random = 2;
    for length in 0..300 {
        for cut in [1, 7, 40, 300] {
            check_sessions(&bytes(&mut random, length), cut);
        }
    }
    // Build a valid encoding of two sessions with three-byte replies, and then flip each of its
    // bits.
    let row = |client: u8, session: u8, used_at: u8| {
        let mut row = [0; 40];
        (row[0], row[16], row[20], row[24], row[32]) = (client, session, 1, used_at, 3);
        [&row[..], b"abc"].concat()
    };
    let mut sound = vec![2, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0];
    sound.extend(row(1, 1, 5));
    sound.extend(row(2, 2, 6));
    for at in 0..sound.len() {
        for bit in 0..8 {
            let mut damaged = sound.clone();
            damaged[at] ^= 1 << bit;
            check_sessions(&damaged, 1 + at % 50);
            check_sessions(&damaged[..at], 13);
        }
    }
    check_sessions(&sound, 9);
}
